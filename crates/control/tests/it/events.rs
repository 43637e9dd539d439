//! Tests event text, retention and delivery from a given revision.

use crate::common::{Log, blob, name, raft_id, register, submit, worker};
use squall_control::{
    Audit, Command, Compacted, EventKind, Line, LivenessChange, MAX_RETAINED_EVENTS, RecoveryKind, State, Subject,
    Supported, TokenId, WorkerRecord,
};
use squall_types::cluster::SlotId;
use squall_types::cluster::{
    AssignmentVersion, Epoch, FeatureLevel, Revision, Role, TopologyVersion, UnixMillis, WorkerIncarnation,
};
use squall_types::codes;

fn revisions(state: &State, from: u64) -> Result<Vec<u64>, Compacted> {
    let events = state.events_since(Revision::new(from))?;
    Ok(events.map(|event| event.revision.get()).collect())
}

/// Alternately deactivates and activates `words`, emitting `times` events.
fn toggle(log: &mut Log, times: usize) {
    for _ in 0..times / 2 {
        log.done(Command::Deactivate(name("words")));
        log.done(Command::Activate(name("words")));
    }
}

#[test]
fn an_event_records_its_kind_time_actor_and_origin() {
    let mut log = Log::new();
    let envelope = log.envelope(submit("words"));
    let outcome = log.apply(&envelope);
    let event = &outcome.events[0];
    assert_eq!((event.kind(), event.text().as_str()), ("topology-submitted", "words was submitted as version 1"));
    assert_eq!(
        (event.subject(), event.subject().to_string()),
        (Subject::Topology(name("words")), "topology words".into())
    );
    assert_eq!((event.revision, event.at), (Revision::new(1), envelope.at));
    assert_eq!(
        (&event.actor, &event.origin, event.request),
        (&envelope.actor, &envelope.origin, Some(envelope.request))
    );
    assert_eq!(log.state.events_since(Revision::new(1)).unwrap().collect::<Vec<_>>(), [event]);
}

#[test]
fn a_watcher_gets_the_events_since_a_revision() {
    let mut log = Log::new();
    for number in 0..5 {
        log.done(submit(&format!("t{number}")));
    }
    assert_eq!(revisions(&log.state, 0), Ok(vec![1, 2, 3, 4, 5]));
    assert_eq!(revisions(&log.state, 4), Ok(vec![4, 5]));
    assert_eq!(revisions(&log.state, 6), Ok(vec![]));
    assert_eq!(revisions(&log.state, 99), Ok(vec![]));
}

#[test]
fn refused_repeated_and_no_op_commands_emit_no_events() {
    let mut log = Log::with_words();
    let before = revisions(&log.state, 0);
    log.refused(submit("words"));
    log.done(register("w1", 1, 4));
    let envelope = log.envelope(Command::Activate(name("words")));
    log.apply(&envelope);
    log.apply(&envelope);
    assert_eq!(revisions(&log.state, 0), before);
}

#[test]
fn a_late_watcher_gets_the_oldest_retained_revision() {
    let mut log = Log::with_words();
    toggle(&mut log, MAX_RETAINED_EVENTS);
    let compacted = revisions(&log.state, 3).unwrap_err();
    assert_eq!(compacted, Compacted { from: Revision::new(3), oldest: Revision::new(4) });
    assert_eq!(compacted.code(), codes::EVENTS_COMPACTED);
    assert!(compacted.to_string().contains("COMPACTED"));
    let kept = revisions(&log.state, compacted.oldest.get()).unwrap();
    assert_eq!((kept.len(), kept[0]), (MAX_RETAINED_EVENTS, 4));
}

#[test]
fn the_events_of_one_revision_are_dropped_together() {
    let mut log = Log::with_words();
    let records = |count: usize| {
        let record = |_| WorkerRecord {
            worker: worker("w1"),
            incarnation: WorkerIncarnation::new(1),
            liveness_change: LivenessChange::Back,
        };
        Command::RecordWorkers((0..count).map(record).collect())
    };
    log.done(records(3));
    toggle(&mut log, MAX_RETAINED_EVENTS - 4);
    assert_eq!(revisions(&log.state, 4).unwrap().iter().filter(|revision| **revision == 4).count(), 3);
    toggle(&mut log, 2);
    let compacted = revisions(&log.state, 4).unwrap_err();
    assert_eq!(compacted.oldest, Revision::new(5), "all three events are dropped together");
}

#[test]
fn every_master_keeps_the_same_events_snapshots_included() {
    let mut log = Log::with_words();
    toggle(&mut log, 10);
    let restored = State::decode(&log.state.encode(), Supported::newest()).unwrap();
    let events = |state: &State| state.events_since(Revision::ZERO).unwrap().cloned().collect::<Vec<_>>();
    assert_eq!(events(&restored), events(&log.state));
}

/// Returns sample events with their expected kind, subject and text.
#[allow(clippy::too_many_lines, reason = "a table with one entry for each event")]
fn event_samples() -> Vec<(EventKind, &'static str, &'static str, &'static str)> {
    let (words, node) = (|| name("words"), || worker("node-1"));
    let (two, three) = (TopologyVersion::new(2), TopologyVersion::new(3));
    let (master, id) = (|| "b".parse().unwrap(), raft_id(2));
    let (user, token) = (|| "ann".parse().unwrap(), TokenId::new(0xab));
    let liveness_change = |liveness_change| EventKind::WorkerLiveness { name: worker("node-1"), liveness_change };
    let assigned = |unplaced| {
        let (name, version) = (name("words"), AssignmentVersion::new(4));
        EventKind::TopologyAssigned { name, version, placed: 6, unplaced }
    };
    let submitted =
        |version, rolled_back_to| EventKind::TopologySubmitted { name: name("words"), version, rolled_back_to };
    let (topology, worker, cluster) = ("topology words", "worker node-1", "cluster");
    vec![
        (submitted(two, None), "topology-submitted", topology, "words was submitted as version 2"),
        (
            submitted(three, Some(two)),
            "topology-rolled-back",
            topology,
            "words was rolled back to version 2, as version 3",
        ),
        (EventKind::TopologyActivated(words()), "topology-activated", topology, "words was activated"),
        (EventKind::TopologyDeactivated(words()), "topology-deactivated", topology, "words was deactivated"),
        (
            EventKind::TopologyRebalanced { name: words(), evenly: false },
            "topology-rebalanced",
            topology,
            "words was rebalanced",
        ),
        (
            EventKind::TopologyRebalanced { name: words(), evenly: true },
            "topology-rebalanced",
            topology,
            "words was rebalanced evenly",
        ),
        (
            EventKind::TopologyKilled { name: words(), stops_at: UnixMillis::new(5) },
            "topology-killed",
            topology,
            "words was killed; it stops at 1970-01-01T00:00:00.005Z",
        ),
        (EventKind::TopologyForgotten(words()), "topology-forgotten", topology, "words was stopped and removed"),
        (assigned(0), "topology-assigned", topology, "words has assignment 4: all 6 executors are placed"),
        (assigned(2), "topology-assigned", topology, "words has assignment 4: 6 executors are placed, 2 are not"),
        (
            EventKind::WorkerRegistered { name: node(), incarnation: WorkerIncarnation::new(3) },
            "worker-registered",
            worker,
            "node-1 registered with incarnation 3",
        ),
        (EventKind::WorkerDraining(node()), "worker-draining", worker, "node-1 is being drained"),
        (EventKind::WorkerOpened(node()), "worker-opened", worker, "node-1 accepts work again"),
        (EventKind::WorkerForgotten(node()), "worker-forgotten", worker, "node-1 was forgotten"),
        (
            liveness_change(LivenessChange::Dead { silent_ms: 3_100 }),
            "worker-dead",
            worker,
            "node-1 is dead: no response from its daemon or slots for 3100 ms",
        ),
        (
            liveness_change(LivenessChange::Unreachable),
            "worker-cut-off",
            worker,
            "node-1 is unreachable: the masters receive no heartbeats, but it is not confirmed dead",
        ),
        (liveness_change(LivenessChange::Back), "worker-back", worker, "node-1 is reachable again"),
        (liveness_change(LivenessChange::Left), "worker-left", worker, "node-1 left"),
        (
            EventKind::WorkerQuarantined { name: node(), until: UnixMillis::new(9) },
            "worker-quarantined",
            worker,
            "node-1 is quarantined until 1970-01-01T00:00:00.009Z",
        ),
        (EventKind::WorkerReleased(node()), "worker-released", worker, "node-1 is no longer quarantined"),
        (
            EventKind::MasterJoined { name: master(), raft_id: id, voter: false },
            "master-joined",
            "master b",
            "b joined as a learner",
        ),
        (
            EventKind::MasterJoined { name: master(), raft_id: id, voter: true },
            "master-joined",
            "master b",
            "b joined as a voter",
        ),
        (EventKind::MasterVote { name: master(), voter: true }, "master-vote", "master b", "b became a voter"),
        (EventKind::MasterVote { name: master(), voter: false }, "master-vote", "master b", "b is no longer a voter"),
        (
            EventKind::MasterLeft { name: master(), raft_id: id },
            "master-left",
            "master b",
            "b (0000000000000002) is no longer a member",
        ),
        (
            EventKind::MasterReported { name: master(), level: FeatureLevel::new(2) },
            "master-reported",
            "master b",
            "b supports feature level 2",
        ),
        (
            EventKind::BlobStored { id: blob(0xab), size: 12 },
            "blob-stored",
            "blob abababababab",
            "package abababababab of 12 bytes was stored",
        ),
        (
            EventKind::BlobCollected(blob(0xab)),
            "blob-collected",
            "blob abababababab",
            "unused package abababababab was deleted",
        ),
        (
            EventKind::BlobLost { id: blob(0xab), by: master() },
            "blob-lost",
            "blob abababababab",
            "package abababababab is missing from b's disk",
        ),
        (
            EventKind::TokenCreated { id: token, user: user(), role: Role::Operate },
            "token-created",
            "token 00000000000000ab",
            "token 00000000000000ab was created for ann with role operate",
        ),
        (
            EventKind::TokenRevoked { id: token, user: user() },
            "token-revoked",
            "token 00000000000000ab",
            "token 00000000000000ab of ann was revoked",
        ),
        (EventKind::LevelRaised(FeatureLevel::new(2)), "level-raised", cluster, "the cluster's feature level is 2"),
        (
            EventKind::EpochBegun { epoch: Epoch::new(2), by: RecoveryKind::Restored },
            "epoch-begun",
            cluster,
            "epoch 2 began from a backup",
        ),
        (
            EventKind::EpochBegun { epoch: Epoch::new(3), by: RecoveryKind::Recovered },
            "epoch-begun",
            cluster,
            "epoch 3 began from a surviving master's data",
        ),
        (EventKind::Audited(Audit::BackupTaken), "backup-taken", cluster, "a backup was taken"),
        (
            EventKind::Audited(Audit::LeadershipTransferred { to: id }),
            "leadership-transferred",
            cluster,
            "leadership was transferred to 0000000000000002",
        ),
        (
            EventKind::Audited(Audit::AccessDenied { call: Line::lossy("Cluster/Drain") }),
            "access-denied",
            cluster,
            "permission denied for Cluster/Drain",
        ),
        (
            EventKind::Audited(Audit::StateLost {
                topology: "words".parse().unwrap(),
                slot: SlotId { worker: "w1".parse().unwrap(), number: 2 },
                components: Line::lossy("count, top"),
            }),
            "state-lost",
            "topology words",
            "words lost the keyed state of count, top in slot w1/2: the slot's process is gone",
        ),
    ]
}

#[test]
fn each_event_has_a_kind_a_subject_and_text() {
    for (what, kind, subject, text) in event_samples() {
        assert_eq!((what.kind(), what.subject().to_string(), what.to_string()), (kind, subject.into(), text.into()));
    }
}

#[test]
fn event_kinds_round_trip() {
    for (what, ..) in event_samples() {
        let bytes = postcard::to_vec(&what).unwrap();
        assert_eq!(postcard::from_bytes::<EventKind>(&bytes).unwrap(), what);
    }
}
