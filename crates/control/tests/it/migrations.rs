//! Tests the steps of a live executor migration.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{
    Log, blob, kill, name, next_assignment, parallel, raft_id, raft_member, rebalance, register, slot, submission,
    submit, update, words, worker,
};
use proptest::prelude::*;
use squall_control::{
    Advance, Assign, Assignment, Audit, Command, DecodeError, Envelope, Line, Migration, Misfit, NewEpoch, Rebalance,
    RecoveryKind, Refusal, State, Submit, Supported, Unplaced,
};
use squall_types::cluster::{AssignmentVersion, Epoch, FeatureLevel, Revision, SlotId, Step, TopologyName, UnixMillis};
use squall_types::{Code, codes};
use xxhash_rust::xxh3::xxh3_64;

/// Returns a log with `words` on w1, preparing a migration to w2.
fn preparing() -> Log {
    preparing_at(4)
}

fn preparing_at(level: u64) -> Log {
    let mut log = Log::at_level(level);
    log.done(register("w1", 1, 4));
    log.done(register("w2", 1, 4));
    log.done(submit("words"));
    log.assign("words", &[slot("w1", 0)]).reply.unwrap();
    log.done(prepare(&log.state, &[slot("w2", 0)]));
    log
}

fn prepare(state: &State, slots: &[SlotId]) -> Command {
    let goal = next_assignment(state.topology(&name("words")).unwrap(), slots);
    Command::Prepare(Assign { planned_at: Revision::new(1), assignments: BTreeMap::from([(name("words"), goal)]) })
}

fn advance(log: &Log, to: Advance) -> Command {
    Command::Advance { name: name("words"), parent: log.deployed("words").parent(), to }
}

/// Returns the assignment's slots, and the migration's step and slots.
fn sides(log: &Log) -> (Vec<SlotId>, Option<(Step, Vec<SlotId>)>) {
    let distinct = |slots: Vec<SlotId>| slots.into_iter().collect::<BTreeSet<_>>().into_iter().collect();
    let change = log.state.migration(&name("words"));
    let other = change.map(|it| (it.step, distinct(it.other.places.values().cloned().collect())));
    (distinct(log.deployed("words").slots().cloned().collect()), other)
}

#[test]
fn prepare_switch_and_finish_each_append_an_assignment() {
    let mut log = preparing();
    let (one, two) = (slot("w1", 0), slot("w2", 0));
    let version = |log: &Log| log.deployed("words").assignment().unwrap().version.get();
    assert_eq!((version(&log), sides(&log)), (2, (vec![one.clone()], Some((Step::Prepare, vec![two.clone()])))));
    assert_eq!(log.state.slots().len(), 2, "the topology owns both slots");
    let switched = log.run(advance(&log, Advance::Switch));
    assert_eq!(switched.events[0].kind(), "move-switched");
    assert!(
        switched.events[0].text().starts_with("4 executors of words are receiving rows"),
        "{}",
        switched.events[0].text()
    );
    assert_eq!((version(&log), sides(&log)), (3, (vec![two.clone()], Some((Step::Switch, vec![one])))));
    log.done(advance(&log, Advance::Finish));
    assert_eq!((version(&log), sides(&log)), (4, (vec![two], None)));
    assert_eq!(log.state.slots().len(), 1);
}

#[test]
fn a_cancelled_migration_leaves_the_placement_unchanged() {
    let mut log = preparing();
    log.done(advance(&log, Advance::Undo));
    assert_eq!(sides(&log), (vec![slot("w1", 0)], None));
    assert_eq!((log.state.slots().len(), log.deployed("words").parent().get()), (1, 3));
    log.done(prepare(&log.state, &[slot("w2", 0)]));
}

#[test]
fn migration_steps_cannot_be_skipped_repeated_or_reversed() {
    let mut log = preparing();
    assert_eq!(log.refused(advance(&log, Advance::Finish)).code(), codes::EXECUTORS_MOVING);
    let stale = Command::Advance { name: name("words"), parent: AssignmentVersion::new(1), to: Advance::Switch };
    assert_eq!(log.refused(stale).code(), codes::STALE_ASSIGNMENT);
    log.done(advance(&log, Advance::Switch));
    for to in [Advance::Switch, Advance::Undo] {
        assert_eq!(log.refused(advance(&log, to)).code(), codes::EXECUTORS_MOVING);
    }
    log.done(advance(&log, Advance::Finish));
    assert_eq!(log.refused(advance(&log, Advance::Finish)).code(), codes::EXECUTORS_MOVING);
}

#[test]
fn only_a_reassignment_a_new_version_or_removal_interrupts_a_migration() {
    let mut log = preparing();
    for command in [Command::Rebalance(rebalance("words")), prepare(&log.state, &[slot("w2", 1)])] {
        assert!(matches!(log.refused(command), Refusal::Moving { .. }));
    }
    log.done(advance(&log, Advance::Switch));
    // The target dies. Its executors restart elsewhere, and the source still has to transfer its state.
    log.assign("words", &[slot("w2", 2)]).reply.unwrap();
    assert_eq!(sides(&log), (vec![slot("w2", 2)], Some((Step::Switch, vec![slot("w1", 0)]))));
    log.done(update("words", &words(2)));
    assert_eq!(sides(&log).1, None);
    let mut log = preparing();
    log.assign("words", &[slot("w1", 1)]).reply.unwrap();
    assert_eq!(sides(&log), (vec![slot("w1", 1)], None), "the prepared migration is cancelled");
    let mut log = preparing();
    log.done(kill("words", 0));
    log.advance_secs(1);
    log.done(Command::FinishKill(name("words")));
    assert!(log.state.slots().is_empty());
}

#[test]
fn a_state_with_a_migration_round_trips_and_older_builds_reject_it() {
    let log = preparing();
    let bytes = log.state.encode();
    assert_eq!(State::decode(&bytes, Supported::newest()).unwrap(), log.state);
    let older = State::decode(&bytes, Supported::level(FeatureLevel::new(3))).unwrap_err();
    assert_eq!(older.code(), codes::WRITTEN_BY_NEWER);
    let mut undone = preparing();
    undone.done(advance(&undone, Advance::Undo));
    let bytes = undone.state.encode();
    assert_eq!(State::decode(&bytes, Supported::newest()).unwrap(), undone.state);
}

#[test]
fn a_migration_is_refused_below_its_feature_level() {
    let mut log = Log::with_words();
    log.assign("words", &[slot("w1", 0)]).reply.unwrap();
    assert!(log.state.level() < Supported::MOVES);
    let command = prepare(&log.state, &[slot("w2", 0)]);
    let needed = Supported::MOVES;
    assert_eq!(log.refused(command), Refusal::NeedsHigherLevel { needed, current: log.state.level() });
}

/// The migration stages at which another command can arrive.
const STAGES: [Option<Step>; 3] = [None, Some(Step::Prepare), Some(Step::Switch)];

/// Returns a log with the migration of `words` at `stage`. For `None`, the migration was cancelled.
fn at(stage: Option<Step>) -> Log {
    let mut log = preparing();
    match stage {
        None => drop(log.done(advance(&log, Advance::Undo))),
        Some(Step::Prepare) => {}
        Some(Step::Switch) => drop(log.done(advance(&log, Advance::Switch))),
    }
    log
}

fn stage(log: &Log) -> Option<Step> {
    log.state.migration(&name("words")).map(|change| change.step)
}

fn now(log: &Log) -> Assignment {
    Assignment::clone(log.deployed("words").assignment().unwrap())
}

/// Returns an assignment with the same placement, numbered as the successor of `parent`.
fn as_step(it: &Assignment, parent: AssignmentVersion) -> Assignment {
    Assignment { version: parent.next(), parent, ..it.clone() }
}

#[test]
fn each_command_has_the_expected_effect_at_each_migration_stage() {
    type Commands = fn(&Log) -> Command;
    type Expected = Result<Option<Step>, Code>;
    const MOVING: Expected = Err(codes::EXECUTORS_MOVING);
    let (prepare_at, switch_at) = (Ok(Some(Step::Prepare)), Ok(Some(Step::Switch)));
    let assigned: Commands = |log| {
        let goal = next_assignment(log.deployed("words"), &[slot("w1", 3)]);
        crate::common::assignment_of("words", goal, log.revision)
    };
    let table: [(&str, Commands, [Expected; 3]); 12] = [
        ("prepare", |log| prepare(&log.state, &[slot("w2", 1)]), [prepare_at, MOVING, MOVING]),
        ("switch", |log| advance(log, Advance::Switch), [MOVING, switch_at, MOVING]),
        ("finish", |log| advance(log, Advance::Finish), [MOVING, MOVING, Ok(None)]),
        ("undo", |log| advance(log, Advance::Undo), [MOVING, Ok(None), MOVING]),
        ("assign", assigned, [Ok(None), Ok(None), switch_at]),
        ("rebalance", |_| Command::Rebalance(rebalance("words")), [Ok(None), MOVING, MOVING]),
        ("activate", |_| Command::Activate(name("words")), [Ok(None), prepare_at, switch_at]),
        ("deactivate", |_| Command::Deactivate(name("words")), [Ok(None), prepare_at, switch_at]),
        ("kill", |_| kill("words", 0), [Ok(None), prepare_at, switch_at]),
        ("drain", |_| Command::Drain(worker("w2")), [Ok(None), prepare_at, switch_at]),
        ("update", |_| update("words", &words(2)), [Ok(None); 3]),
        ("new epoch", |_| Command::BeginEpoch(RecoveryKind::Recovered), [Ok(None), prepare_at, switch_at]),
    ];
    for (what, command, expected) in table {
        for (from, expected) in STAGES.into_iter().zip(expected) {
            let mut log = at(from);
            let command = command(&log);
            match expected {
                Ok(to) => {
                    log.done(command);
                    assert_eq!(stage(&log), to, "{what} at {from:?}");
                }
                Err(code) => {
                    assert_eq!(log.refused(command).code(), code, "{what} at {from:?}");
                    assert_eq!(stage(&log), from, "{what} at {from:?}");
                }
            }
        }
    }
}

#[test]
fn undo_restores_the_source_placement_and_finish_leaves_the_target_placement() {
    let mut log = Log::at_level(4);
    log.done(register("w1", 1, 4));
    log.done(register("w2", 1, 4));
    log.done(submit("words"));
    let without_place = |log: &Log, slots: &[SlotId], reason: Unplaced| {
        let mut goal = next_assignment(log.deployed("words"), slots);
        let (executor, _) = goal.places.pop_first().unwrap();
        goal.unplaced.insert(executor, reason);
        goal
    };
    let was = without_place(&log, &[slot("w1", 0), slot("w2", 1)], Unplaced::NoWorkers);
    log.done(crate::common::assignment_of("words", was.clone(), 1));
    let goal = without_place(&log, &[slot("w2", 3)], Unplaced::Ceiling { max_slots: 1 });
    let prepare = |log: &Log| {
        let goal = as_step(&goal, log.deployed("words").parent());
        Command::Prepare(Assign { planned_at: Revision::new(1), assignments: [(name("words"), goal)].into() })
    };
    log.done(prepare(&log));
    let prepared = now(&log);
    assert_eq!(prepared, as_step(&was, was.version));
    log.done(advance(&log, Advance::Undo));
    assert_eq!(now(&log), as_step(&was, prepared.version));
    log.done(prepare(&log));
    let prepared = now(&log);
    log.done(advance(&log, Advance::Switch));
    assert_eq!(now(&log), as_step(&goal, prepared.version));
    assert_eq!(*log.state.migration(&name("words")).unwrap().other, prepared);
    log.done(advance(&log, Advance::Finish));
    assert_eq!(now(&log), as_step(&goal, prepared.version.next()));
}

/// Returns a log with `words` on w1/0 and `other` on w1/1.
fn two() -> Log {
    let mut log = at(None);
    log.done(submit("other"));
    log.assign("other", &[slot("w1", 1)]).reply.unwrap();
    log
}

/// Returns one plan that assigns both topologies.
fn both(log: &Log, words: &SlotId, other: &SlotId) -> Assign {
    let goal = |of: &str, slot: &SlotId| (name(of), next_assignment(log.deployed(of), std::slice::from_ref(slot)));
    Assign { planned_at: Revision::new(log.revision), assignments: [goal("words", words), goal("other", other)].into() }
}

fn taken(of: &str, slot: SlotId, owner: &str) -> Refusal {
    Refusal::Misfit { name: name(of), misfit: Misfit::SlotTaken { slot, topology: name(owner) } }
}

#[test]
fn a_migration_reserves_its_source_slot_even_within_one_plan() {
    let (one, away) = (slot("w1", 0), slot("w2", 0));
    let mut log = two();
    let into_its_place = both(&log, &away, &one);
    assert_eq!(log.refused(Command::Prepare(into_its_place.clone())), taken("other", one.clone(), "words"));
    assert_eq!(log.state.migrations().count(), 0, "migrations start atomically");
    log.done(Command::Assign(into_its_place));

    let mut log = two();
    log.done(prepare(&log.state, std::slice::from_ref(&away)));
    log.done(advance(&log, Advance::Switch));
    let into_its_place = Command::Assign(both(&log, &away, &one));
    assert_eq!(
        log.refused(into_its_place),
        taken("other", one.clone(), "words"),
        "the source slot is still transferring state"
    );
    log.done(advance(&log, Advance::Finish));
    log.done(Command::Assign(both(&log, &away, &one)));

    let mut log = two();
    log.done(prepare(&log.state, &[away]));
    log.done(Command::Assign(both(&log, &slot("w2", 1), &one)));
    assert_eq!(log.state.migrations().count(), 0, "a cancelled migration reserves no slot");
}

#[test]
fn an_invalid_plan_starts_no_migration() {
    type Corrupt = fn(&mut Assignment);
    let log = two();
    let fine = |log: &Log| both(log, &slot("w2", 0), &slot("w2", 1));
    let corruptions: [(Corrupt, Code); 5] = [
        (|it| it.parent = AssignmentVersion::ZERO, codes::STALE_ASSIGNMENT),
        (|it| it.version = it.version.next(), codes::ASSIGNMENT_MISFIT),
        (|it| it.topology = it.topology.next(), codes::ASSIGNMENT_MISFIT),
        (|it| drop(it.places.pop_first()), codes::ASSIGNMENT_MISFIT),
        (|it| it.places.values_mut().for_each(|to| *to = slot("w2", 4)), codes::ASSIGNMENT_MISFIT),
    ];
    for (corrupt, code) in corruptions {
        let mut log = Log { state: log.state.clone(), ..log };
        let mut assign = fine(&log);
        assign.assignments.values_mut().next_back().iter_mut().for_each(|it| corrupt(it));
        assert_eq!(log.refused(Command::Prepare(assign)).code(), code);
        assert_eq!(log.state.migrations().count(), 0);
        let mut assign = fine(&log);
        assign.assignments.insert(name("nobody"), now(&log));
        assert_eq!(log.refused(Command::Prepare(assign)).code(), codes::UNKNOWN_TOPOLOGY);
        log.done(Command::Prepare(fine(&log)));
        assert_eq!(log.state.migrations().count(), 2);
    }
}

#[test]
fn a_migrations_source_and_target_workers_cannot_be_removed() {
    for step in [Step::Prepare, Step::Switch] {
        let mut log = at(Some(step));
        for of in ["w1", "w2"] {
            assert_eq!(log.refused(Command::ForgetWorker(worker(of))).code(), codes::WORKER_IN_USE);
        }
        let (end, left) = if step == Step::Prepare { (Advance::Undo, "w2") } else { (Advance::Finish, "w1") };
        log.done(advance(&log, end));
        log.done(Command::ForgetWorker(worker(left)));
    }
}

#[test]
fn a_topology_killed_during_a_migration_is_removed_and_its_name_can_be_reused() {
    for step in [Step::Prepare, Step::Switch] {
        let mut log = at(Some(step));
        log.done(kill("words", 0));
        assert_eq!(log.refused(submit("words")).code(), codes::NAME_TAKEN);
        let last = log.deployed("words").parent();
        log.advance_secs(1);
        log.done(Command::FinishKill(name("words")));
        assert_eq!((log.state.migrations().count(), log.state.slots().len(), log.state.retired()), (0, 0, last));
        let late = Command::Advance { name: name("words"), parent: last, to: Advance::Switch };
        assert_eq!(log.refused(late.clone()).code(), codes::UNKNOWN_TOPOLOGY);
        log.done(submit("words"));
        assert_eq!(log.refused(late).code(), codes::EXECUTORS_MOVING, "the new topology has no migration");
        log.assign("words", &[slot("w1", 0)]).reply.unwrap();
        assert_eq!(now(&log).version, last.next());

        let mut log = at(Some(step));
        log.done(kill("words", 60_000));
        let (end, to) = if step == Step::Prepare { (Advance::Undo, "w1") } else { (Advance::Finish, "w2") };
        log.done(advance(&log, end));
        assert_eq!(sides(&log), (vec![slot(to, 0)], None), "a killed topology can end its migration");
    }
}

#[test]
fn a_new_version_discards_a_migration_and_keeps_the_current_placement() {
    let new: [fn() -> Command; 2] =
        [|| update("words", &words(3)), || Command::Rollback { name: name("words"), to: None }];
    for (step, at_now) in [(Step::Prepare, "w1"), (Step::Switch, "w2")] {
        for new in new {
            let mut log = Log::at_level(4);
            log.done(register("w1", 1, 4));
            log.done(register("w2", 1, 4));
            log.done(submit("words"));
            log.done(update("words", &words(2)));
            log.assign("words", &[slot("w1", 0)]).reply.unwrap();
            log.done(prepare(&log.state, &[slot("w2", 0)]));
            if step == Step::Switch {
                log.done(advance(&log, Advance::Switch));
            }
            let before = now(&log);
            log.done(new());
            assert_eq!(sides(&log), (vec![slot(at_now, 0)], None));
            assert_eq!(now(&log), before, "the planner places the new version");
            assert_eq!(log.state.slots().len(), 1, "the migration's other slot is released");
            let early = prepare(&log.state, &[slot("w2", 1)]);
            assert_eq!(
                log.refused(early).code(),
                codes::STALE_ASSIGNMENT,
                "a version must be placed before it migrates"
            );
        }
    }
}

#[test]
fn recovery_discards_migrations_and_keeps_only_the_assigned_slots() {
    for (step, of) in [(Step::Prepare, "w1"), (Step::Switch, "w2")] {
        let log = at(Some(step));
        let last = now(&log);
        let new_epoch = NewEpoch {
            by: RecoveryKind::Recovered,
            at: UnixMillis::new(log.now + 1_000),
            random: 7,
            actor: None,
            origin: Line::lossy("offline on a"),
            master: (raft_id(9), raft_member("a", true)),
            packages: BTreeSet::new(),
            latest_epoch: Epoch::ZERO,
        };
        let state = log.state.clone().into_new_epoch(new_epoch);
        let mut log = Log { revision: state.revision().get(), state, now: log.now + 2_000, requests: log.requests };
        assert_eq!((sides(&log), log.state.slots().len()), ((vec![slot(of, 0)], None), 1));
        assert_eq!((now(&log).parent, &now(&log).places), (last.version, &last.places));
        let late = Command::Advance { name: name("words"), parent: last.version, to: Advance::Finish };
        assert_eq!(log.refused(late).code(), codes::EXECUTORS_MOVING);
        log.done(prepare(&log.state, &[slot("w2", 3)]));
    }
}

#[test]
fn an_even_spread_is_pending_until_the_migration_switches() {
    let mut log = preparing_at(5);
    log.done(advance(&log, Advance::Undo));
    log.done(Command::Rebalance(Rebalance { evenly: true, ..rebalance("words") }));
    let asked = log.deployed("words").evenly_since().unwrap();
    let prepare = |log: &Log, planned_at| {
        let goal = next_assignment(log.deployed("words"), &[slot("w2", 0)]);
        Command::Prepare(Assign { planned_at, assignments: [(name("words"), goal)].into() })
    };
    let unaware = prepare(&log, Revision::new(asked.get() - 1));
    assert_eq!(log.refused(unaware).code(), codes::STALE_ASSIGNMENT, "the plan predates the request");
    for (to, left) in [(Advance::Undo, Some(asked)), (Advance::Switch, None)] {
        log.done(prepare(&log, asked));
        assert_eq!(log.deployed("words").evenly_since(), Some(asked));
        log.done(advance(&log, to));
        assert_eq!(log.deployed("words").evenly_since(), left, "{to:?}");
    }
}

#[test]
fn a_migration_to_a_new_parallelism_can_be_cancelled_or_switched() {
    let mut log = at(None);
    let was = now(&log);
    log.done(parallel("words", "count", 1));
    assert!(!log.deployed("words").is_assignment_current());
    let command = prepare(&log.state, &[slot("w1", 0), slot("w2", 0)]);
    let prepared = log.run(command);
    let text = prepared.events[0].text();
    assert_eq!(
        text, "1 executor of words is starting in its target slot (assignment 4)",
        "only one of three executors moves"
    );
    assert!(!log.deployed("words").is_assignment_current(), "the assignment is outdated until the switch");
    let before = log.state.clone();
    log.done(advance(&log, Advance::Undo));
    assert_eq!(now(&log).places, was.places);
    let mut log = Log { state: before, ..log };
    log.done(advance(&log, Advance::Switch));
    assert!(log.deployed("words").is_assignment_current());
}

#[test]
fn executors_from_before_a_rebalance_can_be_reassigned_but_not_migrated() {
    let mut log = Log::at_level(5);
    log.done(register("w1", 1, 4));
    log.done(register("w2", 1, 4));
    log.done(submit("words"));
    log.assign("words", &[slot("w1", 0)]).reply.unwrap();
    let elsewhere = next_assignment(log.deployed("words"), &[slot("w2", 0)]);
    log.done(parallel("words", "count", 1));
    let assign = |assignment: &Assignment| Assign {
        planned_at: Revision::ZERO,
        assignments: [(name("words"), assignment.clone())].into(),
    };
    assert_eq!(log.done(Command::Assign(assign(&elsewhere))), ["topology-assigned"]);
    assert!(!log.deployed("words").is_assignment_current(), "the new executors are not assigned yet");
    let (parent, version) = (elsewhere.version, elsewhere.version.next());
    let back = Assignment { parent, version, ..elsewhere };
    assert_eq!(log.refused(Command::Prepare(assign(&back))).code(), codes::ASSIGNMENT_MISFIT);
}

#[test]
fn finished_and_cancelled_migrations_have_event_text() {
    let ends = [(vec![Advance::Undo], "move-undone"), (vec![Advance::Switch, Advance::Finish], "move-finished")];
    let texts = ends.map(|(steps, kind)| {
        let mut log = preparing();
        let outcomes: Vec<_> = steps.into_iter().map(|to| log.run(advance(&log, to))).collect();
        let last = &outcomes.last().unwrap().events[0];
        assert_eq!((last.kind(), last.subject().to_string().as_str()), (kind, "topology words"));
        last.text()
    });
    let undone =
        "4 executors of words did not move: the migration was not ready in time and was cancelled (assignment 3)";
    assert_eq!(texts, [undone, "4 executors of words have moved (assignment 4)"]);
}

#[test]
fn level_4_commands_are_refused_below_level_4() {
    let lost = Audit::StateLost { topology: name("words"), slot: slot("w1", 0), components: Line::lossy("count") };
    for level in 1..=4 {
        let mut log = Log::at_level(level);
        log.done(register("w1", 1, 4));
        log.done(submit("words"));
        log.assign("words", &[slot("w1", 0)]).reply.unwrap();
        let prepared = prepare(&log.state, &[slot("w1", 1)]);
        let commands = [
            prepared.clone(),
            advance(&log, Advance::Switch),
            Command::LoseBlobs { master: raft_id(1), ids: BTreeSet::from([blob(1)]) },
            Command::Audit(lost.clone()),
        ];
        for command in commands {
            let needed = FeatureLevel::new(4);
            let not_yet = (level < 4).then(|| Refusal::NeedsHigherLevel { needed, current: FeatureLevel::new(level) });
            assert_eq!(log.state.may_propose(&command).err(), not_yet);
            let bytes = log.envelope(command.clone()).encode().unwrap();
            let read = Envelope::decode(&bytes, Supported::level(FeatureLevel::new(level)));
            assert_eq!(read.is_ok(), level == 4, "a build held at a lower level cannot decode it");
            if let Some(not_yet) = not_yet {
                assert_eq!(log.refused(command), not_yet, "apply also checks the level");
            }
        }
        assert_eq!(log.run(prepared).reply.is_ok(), level == 4);
        assert_eq!(log.state.migrations().count(), usize::from(level == 4));
    }
}

/// Encodes the state with `changes` appended as a trailing section.
fn with_changes(state: &State, changes: &BTreeMap<TopologyName, Migration>) -> Vec<u8> {
    with_checksum([state.encode(), postcard::to_vec(changes).unwrap()].concat())
}

/// Recomputes the checksum in the header.
fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let sum = xxh3_64(&bytes[21..]);
    bytes[13..21].copy_from_slice(&sum.to_le_bytes());
    bytes
}

#[test]
fn an_inconsistent_migration_section_fails_to_decode() {
    let still = at(None).state;
    let moving = preparing().state;
    let change = moving.migration(&name("words")).unwrap().clone();
    let of = |of: &str, change: &Migration| BTreeMap::from([(name(of), change.clone())]);
    let fails = |bytes: &[u8]| {
        matches!(State::decode(bytes, Supported::newest()).unwrap_err(), DecodeError::Malformed { what: "state", .. })
    };
    assert!(State::decode(&with_changes(&still, &of("words", &change)), Supported::newest()).is_ok());
    assert!(fails(&with_changes(&still, &BTreeMap::new())), "an empty section is never written");
    assert!(fails(&with_changes(&still, &of("nobody", &change))));
    assert!(fails(&with_changes(&moving, &of("words", &change))), "the section appears only once");
    let other = Assignment { topology: change.other.topology.next(), ..Assignment::clone(&change.other) };
    let newer = Migration { other: other.into(), ..change };
    assert!(fails(&with_changes(&still, &of("words", &newer))), "a migration cannot change the topology version");
    let mut old = Log::at_level(3);
    old.done(register("w1", 1, 4));
    old.done(submit("words"));
    old.assign("words", &[slot("w1", 0)]).reply.unwrap();
    assert!(fails(&with_changes(&old.state, &of("words", &change))), "migrations require level 4");
    let mut new = Log::at_level(4);
    new.done(Command::Submit(Box::new(Submit { inactive: true, ..submission("words") })));
    assert!(fails(&with_changes(&new.state, &of("words", &change))), "an unassigned topology cannot migrate");
}

proptest! {
    #[test]
    fn a_mutated_migration_section_is_rejected_or_stays_usable(
        switched: bool,
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let log = at(Some(if switched { Step::Switch } else { Step::Prepare }));
        let mut bytes = log.state.encode();
        // The migration is at the end of the encoding.
        let from = bytes.len() - 150;
        for (place, byte) in changes {
            let place = from + place.index(bytes.len() - from);
            bytes[place] = byte;
        }
        if let Ok(state) = State::decode(&with_checksum(bytes), Supported::newest()) {
            let mut log = Log { state, ..log };
            for to in [Advance::Undo, Advance::Switch, Advance::Finish] {
                log.run(advance(&log, to));
                let again = State::decode(&log.state.encode(), Supported::newest()).unwrap();
                prop_assert_eq!(again.digest(), log.state.digest());
            }
        }
    }
}
