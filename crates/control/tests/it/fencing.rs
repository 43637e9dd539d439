//! Tests the slot history that fences processes whose executors were reassigned.

use std::collections::BTreeMap;

use crate::common::{Log, kill, name, next_assignment, register, slot, submit};
use squall_control::{Advance, Assign, Command, State, Supported};
use squall_types::cluster::{AssignmentVersion, Revision, SlotId, SlotIncarnation, TopologyVersion};

/// Returns a log with `words` on w1 and w2 at assignment 1.
fn placed(level: u64) -> Log {
    let mut log = Log::at_level(level);
    for worker in ["w1", "w2", "w3"] {
        log.done(register(worker, 1, 4));
    }
    log.done(submit("words"));
    log.assign("words", &at(&["w1", "w2"])).reply.unwrap();
    log
}

fn at(workers: &[&str]) -> Vec<SlotId> {
    workers.iter().map(|worker| slot(worker, 0)).collect()
}

/// Returns the assignment that last reset slot 0 of each worker, or 0 if none did.
fn begun(state: &State) -> [u64; 3] {
    ["w1", "w2", "w3"].map(|worker| state.begun(&name("words"), &slot(worker, 0)).map_or(0, AssignmentVersion::get))
}

fn moves(log: &mut Log, workers: &[&str]) {
    let goal = next_assignment(log.deployed("words"), &at(workers));
    let assignments = BTreeMap::from([(name("words"), goal)]);
    log.done(Command::Prepare(Assign { planned_at: Revision::new(1), assignments }));
    for to in [Advance::Switch, Advance::Finish] {
        log.done(Command::Advance { name: name("words"), parent: log.deployed("words").parent(), to });
    }
}

#[test]
fn who_loses_something_or_comes_to_it_has_begun_anew() {
    let mut log = placed(5);
    assert_eq!(begun(&log.state), [0; 3], "where a topology has its first slots there was nothing");
    log.assign("words", &at(&["w3", "w2"])).reply.unwrap();
    assert_eq!(begun(&log.state), [0, 0, 2], "what has none of it has nothing to go on with");
    log.assign("words", &at(&["w1", "w2"])).reply.unwrap();
    assert_eq!(begun(&log.state), [3, 0, 0], "a process there that knows only assignments before 3 is of another time");
    log.assign("words", &at(&["w2", "w1"])).reply.unwrap();
    assert_eq!(begun(&log.state), [4, 4, 0], "they have lost what they had, and have what the other had");
}

#[test]
fn who_hands_over_goes_on_with_the_rest() {
    let mut log = placed(5);
    moves(&mut log, &["w2", "w2"]);
    assert_eq!(begun(&log.state), [0; 3]);
    moves(&mut log, &["w1", "w2"]);
    assert_eq!(begun(&log.state), [5, 0, 0], "nothing was there when that was prepared");
}

#[test]
fn the_life_that_a_slot_ran_last_is_known_for_as_long_as_it_is_the_topologys() {
    let mut log = placed(5);
    let (words, one, life) = (name("words"), slot("w1", 0), SlotIncarnation::new(7));
    let lives = BTreeMap::from([(one.clone(), life), (slot("w3", 0), life)]);
    log.done(Command::RecordLives { name: words.clone(), version: TopologyVersion::new(1), lives });
    let ran = |state: &State, version, at: &SlotId| state.ran(&words, TopologyVersion::new(version), at);
    assert_eq!(ran(&log.state, 1, &one), Some(life));
    assert_eq!(ran(&log.state, 2, &one), None, "another version has kept nothing there");
    assert_eq!(ran(&log.state, 1, &slot("w3", 0)), None, "it isn't its slot any more");
    assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);
    log.assign("words", &at(&["w3", "w2"])).reply.unwrap();
    log.assign("words", &at(&["w1", "w2"])).reply.unwrap();
    assert_eq!(ran(&log.state, 1, &one), None, "what comes there now has lost nothing");
}

#[test]
fn it_is_written_with_the_state_and_forgotten_with_the_topology() {
    let mut log = placed(5);
    log.assign("words", &at(&["w3", "w2"])).reply.unwrap();
    let read = State::decode(&log.state.encode(), Supported::newest()).unwrap();
    assert_eq!((begun(&read), &read), ([0, 0, 2], &log.state));
    log.done(kill("words", 0));
    log.passes(1);
    log.done(Command::FinishKill(name("words")));
    assert_eq!(begun(&log.state), [0; 3]);
    assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);
}

#[test]
fn masters_of_a_release_that_knows_nothing_of_it_have_the_same_state() {
    let mut log = placed(4);
    log.assign("words", &at(&["w3", "w2"])).reply.unwrap();
    assert_eq!(begun(&log.state), [0; 3]);
}
