//! One sample of each replicated command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_control::scaling::{Change, Decision, DecisionKind, Trial};
use squall_control::{
    Advance, Assign, Assignment, Audit, Autoscale, CellScope, Command, Line, LivenessChange, MoveShadow, NewToken,
    Options, Rebalance, RecoveryKind, ReplaceCell, RollbackReason, Scale, Submit, SwapCell, Target, TokenId, Unplaced,
    Upgrade, UpgradeStep, WorkerRecord,
};
use squall_types::ComponentId;
use squall_types::cluster::{
    AssignmentVersion, FeatureLevel, Revision, SlotIncarnation, TopologyVersion, UnixMillis, WorkerIncarnation,
};

use super::{blob, executor, name, raft_id, registration, slot, store, submission, token, worker};

/// Returns the name of a command's kind. Adding a kind without a name here is a compile error, and adding one without a
/// sample fails a test.
pub fn kind(command: &Command) -> &'static str {
    match command {
        Command::Submit(_) => "submit",
        Command::Activate(_) => "activate",
        Command::Deactivate(_) => "deactivate",
        Command::Rebalance(_) => "rebalance",
        Command::Kill { .. } => "kill",
        Command::FinishKill(_) => "finish-kill",
        Command::Rollback { .. } => "rollback",
        Command::Assign(_) => "assign",
        Command::RegisterWorker { .. } => "register-worker",
        Command::Drain(_) => "drain",
        Command::Undrain(_) => "undrain",
        Command::ForgetWorker(_) => "forget-worker",
        Command::RecordWorkers(_) => "record-workers",
        Command::ReportMember { .. } => "report-member",
        Command::StoreBlob { .. } => "store-blob",
        Command::CollectBlobs(_) => "collect-blobs",
        Command::CreateToken(_) => "create-token",
        Command::RevokeToken(_) => "revoke-token",
        Command::RaiseLevel(_) => "raise-level",
        Command::BeginEpoch(_) => "begin-epoch",
        Command::Audit(_) => "audit",
        Command::Quarantine { .. } => "quarantine",
        Command::LoseBlobs { .. } => "lose-blobs",
        Command::Prepare(_) => "prepare",
        Command::Advance { .. } => "advance",
        Command::Upgrade(_) => "upgrade",
        Command::StepUpgrade { .. } => "step-upgrade",
        Command::RecordIncarnations { .. } => "record-lives",
        Command::SwapCell(_) => "swap-cell",
        Command::ReplaceCell(_) => "replace-cell",
        Command::MoveShadow(_) => "move-shadow",
        Command::RewindClock(_) => "rewind-clock",
        Command::Registry(_) => "registry",
        Command::Autoscale(_) => "autoscale",
        Command::Scale(_) => "scale",
    }
}

/// Returns a sample of each kind up to level 5, in the order in which the kinds were added. Applied in this order, most
/// are accepted.
pub fn all() -> Vec<Command> {
    let mut all = vec![
        store(1, &[1, 2]),
        Command::Submit(Box::new(Submit {
            package: Some(blob(1)),
            config: BTreeMap::from([("count.limit".to_owned(), "10".to_owned())]),
            options: Options {
                max_slots: Some(3),
                anti_affinity: BTreeSet::from([name("other")]),
                hard_memory: true,
                hard_cpu: false,
            },
            ..submission("words")
        })),
        Command::Submit(Box::new(Submit { update: true, inactive: true, ..submission("words") })),
        Command::RegisterWorker { name: worker("w1"), registration: registration(3, 4) },
        Command::Activate(name("words")),
        Command::Deactivate(name("words")),
        Command::Rebalance(Rebalance {
            name: name("words"),
            parallelism: BTreeMap::from([(ComponentId::from("count"), 3)]),
            max_slots: Some(0),
            evenly: true,
        }),
        Command::Rollback { name: name("words"), to: Some(TopologyVersion::new(1)) },
        Command::Assign(Assign {
            planned_at: Revision::new(8),
            assignments: BTreeMap::from([(name("words"), assignment())]),
        }),
        Command::Drain(worker("w1")),
        Command::Undrain(worker("w1")),
        Command::RecordWorkers(vec![WorkerRecord {
            worker: worker("w1"),
            incarnation: WorkerIncarnation::new(3),
            liveness_change: LivenessChange::Dead { silent_ms: 3_100 },
        }]),
        Command::Quarantine { worker: worker("w1"), until: Some(UnixMillis::new(1_790_000_060_000)), strikes: 2 },
        Command::ForgetWorker(worker("w1")),
        Command::ReportMember {
            raft_id: raft_id(2),
            name: "b".parse().unwrap(),
            address: Line::lossy("b:7401"),
            level: FeatureLevel::new(2),
        },
        Command::RaiseLevel(FeatureLevel::new(2)),
        Command::CreateToken(NewToken { expires_at: Some(UnixMillis::new(1_800_000_000_000)), ..token(7, 9) }),
        Command::CreateToken(token(8, 10)),
        Command::RevokeToken(TokenId::new(7)),
        Command::BeginEpoch(RecoveryKind::Restored),
        Command::Audit(Audit::AccessDenied { call: Line::lossy("Cluster/Drain") }),
        Command::Audit(Audit::LeadershipTransferred { to: raft_id(3) }),
        Command::Kill { name: name("words"), wait: Some(Duration::from_millis(1_500)) },
        Command::CollectBlobs(BTreeSet::from([blob(1)])),
        Command::FinishKill(name("words")),
        Command::LoseBlobs { master: raft_id(2), ids: BTreeSet::from([blob(1)]) },
        Command::Prepare(Assign {
            planned_at: Revision::new(9),
            assignments: BTreeMap::from([(name("words"), assignment())]),
        }),
        Command::Advance { name: name("words"), parent: AssignmentVersion::new(3), to: Advance::Undo },
    ];
    all.extend(upgrades());
    all
}

/// Returns the samples of level 6, which have their own golden file.
pub fn level_6() -> Vec<Command> {
    let scope = CellScope { worker: worker("w1"), topology: name("words"), store_id: 3 };
    let swap =
        SwapCell { scope, key: "positions/words".to_owned(), expected: Revision::new(9), value: [0, 255].into() };
    vec![Command::SwapCell(Box::new(swap))]
}

/// Returns the samples of level 13, which have their own golden file.
pub fn level_13() -> Vec<Command> {
    let key = "rejected/index".to_owned();
    let replacement = ReplaceCell { topology: name("words"), key, expected: Revision::new(9), value: [0, 255].into() };
    vec![Command::ReplaceCell(Box::new(replacement))]
}

/// Returns the samples of level 14, which have their own golden file.
pub fn level_14() -> Vec<Command> {
    let shadow = MoveShadow { name: name("words"), since: Revision::new(31), assignment: assignment() };
    vec![Command::MoveShadow(Box::new(shadow))]
}

/// Returns the samples of level 7, which have their own golden file.
pub fn level_7() -> Vec<Command> {
    let to = UpgradeStep::Undo(RollbackReason::Degraded(Line::lossy("9 of 9 tuples failed")));
    vec![
        Command::RewindClock(UnixMillis::new(1_790_000_000_000)),
        Command::StepUpgrade { name: name("words"), since: Revision::new(31), to },
    ]
}

fn upgrades() -> [Command; 5] {
    [
        Command::Upgrade(Box::new(Upgrade {
            name: name("words"),
            to: Target::Submitted(Submit { update: true, ..submission("words") }),
            assignment: Some(assignment()),
            standby_period: Duration::from_secs(60),
        })),
        Command::Upgrade(Box::new(Upgrade {
            name: name("words"),
            to: Target::Earlier(Some(TopologyVersion::new(2))),
            assignment: None,
            standby_period: Duration::ZERO,
        })),
        Command::StepUpgrade { name: name("words"), since: Revision::new(30), to: UpgradeStep::Switch },
        Command::StepUpgrade {
            name: name("words"),
            since: Revision::new(31),
            to: UpgradeStep::Undo(RollbackReason::Unreadable {
                slot: slot("w1", 2),
                message: Line::lossy("SQ2307: no"),
            }),
        },
        Command::RecordIncarnations {
            name: name("words"),
            version: TopologyVersion::new(2),
            incarnations: BTreeMap::from([(slot("w1", 0), SlotIncarnation::new(7))]),
        },
    ]
}

/// Returns a sample of each kind of level 8, and of each kind of decision.
pub fn level_8() -> Vec<Command> {
    let ranges = BTreeMap::from([("count".into(), Some("1..8".parse().unwrap())), ("words".into(), None)]);
    let trial = Trial { component: "count".into(), before: 600, expected: 6_000 };
    let kinds = [
        DecisionKind::Grow(Some(trial.clone())),
        DecisionKind::Shrink,
        DecisionKind::Undo,
        DecisionKind::Spread { workers: 9 },
        DecisionKind::Clamp,
        DecisionKind::Hold { trial, step: BTreeMap::from([("count".into(), Change { from: 1, to: 2 })]) },
    ];
    let scale = |kind| {
        let changes = BTreeMap::from([("count".into(), Change { from: 1, to: 4 })]);
        let decision = Decision { kind, changes, reason: Line::lossy("load 300%") };
        let (revision, assignment) = (Revision::new(3), AssignmentVersion::new(2));
        Command::Scale(Box::new(Scale { name: name("words"), revision, assignment, decision }))
    };
    let autoscale = Command::Autoscale(Autoscale { name: name("words"), ranges, paused: Some(true) });
    [autoscale].into_iter().chain(kinds.map(scale)).collect()
}

fn assignment() -> Assignment {
    Assignment {
        version: AssignmentVersion::new(1),
        parent: AssignmentVersion::ZERO,
        topology: TopologyVersion::new(3),
        places: [(1, 0), (2, 0), (3, 1)].map(|(task, number)| (executor(task, task), slot("w1", number))).into(),
        unplaced: BTreeMap::from([(executor(4, 4), Unplaced::NoMemory { needed_mib: 128, most_mib: 64 })]),
    }
}
