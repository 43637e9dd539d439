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
fn resets(state: &State) -> [u64; 3] {
    ["w1", "w2", "w3"]
        .map(|worker| state.last_reset(&name("words"), &slot(worker, 0)).map_or(0, AssignmentVersion::get))
}

fn migrate(log: &mut Log, workers: &[&str]) {
    let goal = next_assignment(log.deployed("words"), &at(workers));
    let assignments = BTreeMap::from([(name("words"), goal)]);
    log.done(Command::Prepare(Assign { planned_at: Revision::new(1), assignments }));
    for to in [Advance::Switch, Advance::Finish] {
        log.done(Command::Advance { name: name("words"), parent: log.deployed("words").parent(), to });
    }
}

#[test]
fn reassignment_resets_slots_that_lose_executors_or_were_empty() {
    let mut log = placed(5);
    assert_eq!(resets(&log.state), [0; 3], "the first slots are not reset");
    log.assign("words", &at(&["w3", "w2"])).reply.unwrap();
    assert_eq!(resets(&log.state), [0, 0, 2], "a newly used slot is reset, and a released one has no entry");
    log.assign("words", &at(&["w1", "w2"])).reply.unwrap();
    assert_eq!(resets(&log.state), [3, 0, 0], "a process on w1 from before assignment 3 is stale");
    log.assign("words", &at(&["w2", "w1"])).reply.unwrap();
    assert_eq!(resets(&log.state), [4, 4, 0], "both slots lost their executors");
}

#[test]
fn a_migration_resets_only_slots_that_were_empty() {
    let mut log = placed(5);
    migrate(&mut log, &["w2", "w2"]);
    assert_eq!(resets(&log.state), [0; 3]);
    migrate(&mut log, &["w1", "w2"]);
    assert_eq!(resets(&log.state), [5, 0, 0], "the target slot was empty when the migration started");
}

#[test]
fn a_slots_last_incarnation_is_kept_while_the_topology_owns_the_slot() {
    let mut log = placed(5);
    let (words, one, incarnation) = (name("words"), slot("w1", 0), SlotIncarnation::new(7));
    let incarnations = BTreeMap::from([(one.clone(), incarnation), (slot("w3", 0), incarnation)]);
    log.done(Command::RecordIncarnations { name: words.clone(), version: TopologyVersion::new(1), incarnations });
    let ran =
        |state: &State, version, at: &SlotId| state.running_incarnation(&words, TopologyVersion::new(version), at);
    assert_eq!(ran(&log.state, 1, &one), Some(incarnation));
    assert_eq!(ran(&log.state, 2, &one), None, "no other version ran in the slot");
    assert_eq!(ran(&log.state, 1, &slot("w3", 0)), None, "the topology does not own the slot");
    assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);
    log.assign("words", &at(&["w3", "w2"])).reply.unwrap();
    log.assign("words", &at(&["w1", "w2"])).reply.unwrap();
    assert_eq!(ran(&log.state, 1, &one), None, "the incarnation was forgotten when the slot was released");
}

#[test]
fn a_plan_for_several_topologies_keeps_their_incarnations_from_level_9() {
    for (level, is_kept) in [(8, false), (9, true)] {
        let mut log = placed(level);
        log.done(submit("other"));
        let version = TopologyVersion::new(1);
        let incarnations = BTreeMap::from([(slot("w1", 0), SlotIncarnation::new(7))]);
        log.done(Command::RecordIncarnations { name: name("words"), version, incarnations });

        let assignments = BTreeMap::from([
            (name("other"), next_assignment(log.deployed("other"), &[slot("w3", 1)])),
            (name("words"), next_assignment(log.deployed("words"), &at(&["w1", "w3"]))),
        ]);
        log.done(Command::Assign(Assign { planned_at: Revision::new(1), assignments }));

        assert_eq!(log.state.running_incarnation(&name("words"), version, &slot("w1", 0)).is_some(), is_kept);
    }
}

#[test]
fn slot_history_round_trips_and_is_removed_with_the_topology() {
    let mut log = placed(5);
    log.assign("words", &at(&["w3", "w2"])).reply.unwrap();
    let read = State::decode(&log.state.encode(), Supported::newest()).unwrap();
    assert_eq!((resets(&read), &read), ([0, 0, 2], &log.state));
    log.done(kill("words", 0));
    log.advance_secs(1);
    log.done(Command::FinishKill(name("words")));
    assert_eq!(resets(&log.state), [0; 3]);
    assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);
}

#[test]
fn slot_history_is_not_recorded_below_level_5() {
    let mut log = placed(4);
    log.assign("words", &at(&["w3", "w2"])).reply.unwrap();
    assert_eq!(resets(&log.state), [0; 3]);
}
