//! Tests that disaster recovery starts a newer epoch and preserves the rest of the state.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::common::{
    Log, START, blob, deployed_slots, name, raft_id, raft_member, register, slot, store, submit, with_package,
};
use squall_control::{Command, EventKind, Line, NewEpoch, RecoveryKind, Refusal, State, Supported};
use squall_types::cluster::{AssignmentVersion, Epoch, Revision, UnixMillis};

fn new_epoch(at: u64) -> NewEpoch {
    NewEpoch {
        by: RecoveryKind::Restored,
        at: UnixMillis::new(at),
        random: u128::from(at) + 77,
        actor: Some("root".parse().unwrap()),
        origin: Line::lossy("offline on a"),
        master: (raft_id(9), raft_member("a", true)),
        packages: BTreeSet::from([blob(1)]),
        latest_epoch: Epoch::ZERO,
    }
}

/// Returns a log with three masters, two workers, an assigned and an unassigned topology, a token and two packages.
fn populated() -> Log {
    let mut log = Log::with_words();
    log.assign("words", &[slot("w1", 0), slot("w2", 1)]).reply.unwrap();
    log.done(store(1, &[1, 2]));
    log.done(store(2, &[1, 3]));
    log.done(with_package("second", 1, false));
    log.done(Command::CreateToken(crate::common::token(7, 9)));
    log
}

/// Continues `log` with a recovered state.
fn continue_with(state: State, log: &Log) -> Log {
    let revision = state.revision().get();
    Log { state, revision, now: log.now, requests: log.requests }
}

#[test]
fn recovery_preserves_everything_except_the_membership() {
    let log = populated();
    let before = log.state;
    let after = before.clone().into_new_epoch(new_epoch(START + 60_000));
    assert_eq!(after.cluster(), before.cluster());
    assert_eq!(after.members().keys().collect::<Vec<_>>(), [&raft_id(9)]);
    assert_eq!(after.workers(), before.workers());
    assert!(after.tokens().eq(before.tokens()));
    assert_eq!(after.slots(), before.slots());
    let (old, new) = (&before.topologies()[&name("words")], &after.topologies()[&name("words")]);
    assert_eq!((old.current(), old.lifecycle(), old.revision()), (new.current(), new.lifecycle(), new.revision()));
    assert_eq!(deployed_slots(old), deployed_slots(new));
    assert_eq!(State::decode(&after.encode(), Supported::newest()).unwrap(), after);
}

#[test]
fn recovery_advances_all_counters_far_beyond_the_old_epoch() {
    const FAR: u64 = 1_000_000_000;
    let log = populated();
    let after = log.state.clone().into_new_epoch(new_epoch(START + 60_000));
    assert!(after.epoch() > log.state.epoch());
    assert!(after.revision().get() > log.state.revision().get() + FAR);
    assert!(after.retired().get() > log.state.retired().get() + FAR);
    for (name, new) in after.topologies() {
        let old = &log.state.topologies()[name];
        assert!(new.parent().get() > old.parent().get() + FAR, "{name}");
        assert_eq!(new.assignment().map(|it| it.parent), old.assignment().map(|it| it.version), "{name}");
    }
    // A topology submitted now must not be confused with one submitted after the backup in the old epoch.
    let mut log = continue_with(after, &log);
    log.done(submit("third"));
    assert!(log.deployed("third").parent() > AssignmentVersion::new(FAR));
}

#[test]
fn restoring_a_backup_from_before_the_last_recovery_starts_a_newer_epoch() {
    let log = populated();
    let recovered =
        log.state.clone().into_new_epoch(NewEpoch { by: RecoveryKind::Recovered, ..new_epoch(START + 60_000) });
    let mut recovered = continue_with(recovered, &log);
    recovered.assign("words", &[slot("w1", 1)]).reply.unwrap();
    recovered.done(submit("third"));
    let last = &recovered.state;
    let restored = log.state.into_new_epoch(new_epoch(START + 60_001));
    assert!(restored.epoch() > last.epoch(), "{} {}", last.epoch(), restored.epoch());
    assert!(restored.revision() > last.revision(), "{} {}", last.revision(), restored.revision());
    let version = |state: &State| state.topologies()[&name("words")].parent();
    assert!(version(&restored) > version(last) && restored.retired() > version(last), "{}", version(&restored));
    // A watcher of the intervening epoch gets a compaction error.
    let began = Revision::new(restored.revision().get() - 1);
    let lost = restored.events_since(last.revision().next()).err();
    assert_eq!(lost.map(|it| it.oldest), Some(began));
}

#[test]
fn a_slow_clock_still_starts_an_epoch_after_all_known_ones() {
    let log = populated();
    let recovered = log.state.clone().into_new_epoch(new_epoch(START + 60_000));
    assert!(recovered.clone().into_new_epoch(new_epoch(0)).epoch() > recovered.epoch());
    assert_eq!(log.state.clone().into_new_epoch(new_epoch(0)).now(), log.state.now());
    let restored = log.state.into_new_epoch(NewEpoch { latest_epoch: recovered.epoch(), ..new_epoch(0) });
    assert!(restored.epoch() > recovered.epoch(), "the epoch exceeds those known to other masters");
}

#[test]
fn epochs_that_start_in_the_same_millisecond_differ_by_their_random_bits() {
    let state = populated().state;
    let [one, other] =
        [1, 2].map(|random| state.clone().into_new_epoch(NewEpoch { random, ..new_epoch(START + 60_000) }));
    assert_ne!(one.epoch(), other.epoch());
    assert!(one.revision().get() < 1 << 53, "the revision fits in a JSON number");
}

#[test]
fn after_recovery_only_the_new_master_holds_packages() {
    let after = populated().state.into_new_epoch(new_epoch(START));
    assert_eq!(after.blobs()[&blob(1)].held_by, BTreeSet::from([raft_id(9)]));
    assert_eq!(after.blobs()[&blob(2)].held_by, BTreeSet::new());
    assert!(after.blobs()[&blob(1)].unused_since.is_none(), "a topology refers to it");
    assert_eq!(after.lost_blobs().map(|(id, _)| id).collect::<Vec<_>>(), [blob(2)]);
    assert_eq!(after.missing_blobs(raft_id(9)).count(), 0, "a package without holders cannot be copied");
}

#[test]
fn the_recovery_event_records_its_actor_and_origin() {
    let log = populated();
    let after = log.state.clone().into_new_epoch(new_epoch(START + 60_000));
    let event = after.events_since(after.revision()).unwrap().next().unwrap();
    assert!(
        matches!(event.what, EventKind::EpochBegun { by: RecoveryKind::Restored, epoch } if epoch == after.epoch())
    );
    assert_eq!(event.actor.as_ref().map(squall_types::cluster::UserName::as_str), Some("root"));
    assert_eq!(event.origin.as_ref().map(Line::as_str), Some("offline on a"));
    let kinds: Vec<_> =
        after.events_since(log.state.revision().next()).unwrap().map(squall_control::Event::kind).collect();
    assert_eq!(kinds, ["master-joined", "master-left", "master-left", "master-left", "epoch-begun"]);
}

#[test]
fn a_watcher_from_the_previous_epoch_resumes_only_if_no_events_can_be_missing() {
    let log = populated();
    let last = log.state.revision();
    let after = log.state.into_new_epoch(new_epoch(START));
    let began = Revision::new(after.revision().get() - 1);
    for good in [Revision::new(1), last, last.next(), began, after.revision(), after.revision().next()] {
        assert!(after.events_since(good).is_ok(), "{good}");
    }
    for lost in [last.next().next(), Revision::new(last.get() + 1_000), Revision::new(began.get() - 1)] {
        assert_eq!(after.events_since(lost).err().map(|it| it.oldest), Some(began), "{lost}");
    }
}

#[test]
fn assignments_after_a_recovery_must_follow_the_new_epoch() {
    let log = populated();
    let stale = crate::common::next_assignment(log.deployed("words"), &[slot("w1", 1)]);
    let mut log = continue_with(log.state.clone().into_new_epoch(new_epoch(START)), &log);
    let refused = log.refused(crate::common::assignment_of("words", stale, 1));
    assert!(matches!(refused, Refusal::StaleAssignment { .. }), "a plan from the old epoch is stale: {refused}");
    log.assign("words", &[slot("w1", 1)]).reply.unwrap();
    log.done(register("w3", 1, 2));
}

#[test]
fn requests_are_deduplicated_across_a_recovery() {
    let mut log = populated();
    let envelope = log.envelope(submit("fourth"));
    let first = log.apply(&envelope);
    let mut log = continue_with(log.state.clone().into_new_epoch(new_epoch(log.now + 1_000)), &log);
    let again = log.apply(&envelope);
    assert!(again.repeated && again.reply == first.reply);
    assert!(log.state.now().since(UnixMillis::new(START)) < Duration::from_secs(120));
}
