//! The commands that change the replicated state.
//!
//! A command is encoded as its variant index followed by its fields in order. Add variants only at the end, with a
//! higher [`level`](Command::level). Never reorder or remove a variant, or change its fields.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::ComponentId;
use squall_types::cluster::{
    AssignmentVersion, BlobId, FeatureLevel, MasterName, RaftId, RequestId, Revision, Role, TopologyName,
    TopologyVersion, UnixMillis, UserName, WorkerIncarnation, WorkerName,
};
use squall_types::cluster::{SlotId, SlotIncarnation};

use crate::registry::RegistryCommand;
use crate::scaling::{Decision, Range};
use crate::{Assignment, Line, SecretHash, TokenId};

/// A command with the request metadata needed to apply it deterministically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The ID that deduplicates retries.
    pub request: RequestId,
    /// The leader's wall-clock time when it received the command. The cluster time is the latest such timestamp.
    pub at: UnixMillis,
    /// The requesting user, or `None` for an internal command.
    pub actor: Option<UserName>,
    /// The origin of the request, or `None` for an internal command.
    pub origin: Option<Line>,
    /// A precondition: the command is refused unless its subject was last modified at this revision. [`Revision::ZERO`]
    /// requires that the subject does not exist.
    pub expected: Option<Revision>,
    /// The command to apply.
    pub command: Command,
}

/// A change to the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Submits a new topology, or a new version of an existing one.
    Submit(Box<Submit>),
    /// Lets the spouts of a topology emit.
    Activate(TopologyName),
    /// Stops the spouts of a topology.
    Deactivate(TopologyName),
    /// Changes a topology's parallelism or placement.
    Rebalance(Rebalance),
    /// Stops a topology's spouts now, and the whole topology after a wait. A second kill can only shorten the wait.
    Kill {
        /// The topology.
        name: TopologyName,
        /// The time allowed for tuples in flight to finish. Defaults to the topology's message timeout.
        wait: Option<Duration>,
    },
    /// Removes a killed topology whose wait has elapsed. Proposed by the leader.
    FinishKill(TopologyName),
    /// Rolls back by creating a new version with an earlier version's content.
    Rollback {
        /// The topology.
        name: TopologyName,
        /// The version to restore. Defaults to the previous version.
        to: Option<TopologyVersion>,
    },
    /// Applies a plan's assignments. Proposed by the leader.
    Assign(Assign),
    /// Registers a worker, or updates its registration.
    RegisterWorker {
        /// The worker's name.
        name: WorkerName,
        /// The properties that the worker reports.
        registration: Registration,
    },
    /// Stops assigning work to a worker. The planner then moves its executors elsewhere.
    Drain(WorkerName),
    /// Lets a drained worker accept work again.
    Undrain(WorkerName),
    /// Removes a worker that is permanently gone.
    ForgetWorker(WorkerName),
    /// Emits events for changes in worker liveness, which is not itself replicated. Proposed by the leader.
    RecordWorkers(Vec<WorkerRecord>),
    /// Records a master's name, address and feature level. Each master reports at startup, and must be a member.
    ReportMember {
        /// The master's Raft ID, which changes when its disk is replaced.
        raft_id: RaftId,
        /// The master's name.
        name: MasterName,
        /// The master's listen address.
        address: Line,
        /// The highest feature level that the master supports.
        level: FeatureLevel,
    },
    /// Records that masters have stored a package on disk.
    StoreBlob {
        /// The package.
        id: BlobId,
        /// The package's size in bytes.
        size: u64,
        /// The masters that hold the package.
        held_by: BTreeSet<RaftId>,
    },
    /// Atomically removes packages that have been unreferenced for
    /// [`UNUSED_BLOB_RETENTION`](crate::UNUSED_BLOB_RETENTION). Proposed by the leader.
    CollectBlobs(BTreeSet<BlobId>),
    /// Creates an access token.
    CreateToken(NewToken),
    /// Revokes an access token.
    RevokeToken(TokenId),
    /// Raises the cluster's feature level. Every member must have reported support for it. Proposed by the leader.
    RaiseLevel(FeatureLevel),
    /// Starts a new cluster epoch.
    BeginEpoch(RecoveryKind),
    /// Emits an audit event without changing any other state.
    Audit(Audit),
    /// Quarantines a faulty worker. The planner uses it for new work only if an executor would otherwise be unplaced.
    /// Proposed by the leader.
    Quarantine {
        /// The worker.
        worker: WorkerName,
        /// The end of the quarantine, or `None` to lift it now.
        until: Option<UnixMillis>,
        /// The number of consecutive quarantines.
        strikes: u32,
    },
    /// Records that packages are missing from a master's disk. Proposed by the leader.
    LoseBlobs {
        /// The master.
        master: RaftId,
        /// The packages.
        ids: BTreeSet<BlobId>,
    },
    /// Starts a live migration. The target executors start, but receive no tuples yet. Proposed by the leader.
    Prepare(Assign),
    /// Advances a live migration by one step. Proposed by the leader.
    Advance {
        /// The topology.
        name: TopologyName,
        /// The assignment version that must be current.
        parent: AssignmentVersion,
        /// The step.
        to: Advance,
    },
    /// Starts a blue-green upgrade, or submits the topology if it does not exist.
    Upgrade(Box<Upgrade>),
    /// Advances a blue-green upgrade by one step. Proposed by the leader.
    StepUpgrade {
        /// The topology.
        name: TopologyName,
        /// The revision of the previous step.
        since: Revision,
        /// The step.
        to: UpgradeStep,
    },
    /// Records the slot incarnations that run a topology version. Proposed by the leader.
    RecordIncarnations {
        /// The topology.
        name: TopologyName,
        /// The topology version.
        version: TopologyVersion,
        /// The incarnation of each slot.
        incarnations: BTreeMap<SlotId, SlotIncarnation>,
    },
    /// Replaces the value of one of a topology's cells. Proposed by the leader for a worker.
    SwapCell(Box<SwapCell>),
    /// Sets the cluster time back, after a wrong clock has moved it ahead. Proposed by the leader.
    RewindClock(UnixMillis),
    /// Changes, pauses or resumes a topology's autoscaling.
    Autoscale(Autoscale),
    /// Applies an autoscaling decision. Proposed by the leader.
    Scale(Box<Scale>),
    /// Changes secrets, runtimes, nodes, the addresses of slots, or the settings of a topology's processes.
    Registry(Box<RegistryCommand>),
    /// Like [`SwapCell`](Self::SwapCell), for a topology without a slot. Proposed by the leader for an operator.
    ReplaceCell(Box<ReplaceCell>),
    /// Gives other slots to a new version that is rebuilding beside the old one. Proposed by the leader.
    MoveShadow(Box<MoveShadow>),
}

/// The arguments of [`Command::MoveShadow`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveShadow {
    /// The topology.
    pub name: TopologyName,
    /// The revision of the upgrade's previous step.
    pub since: Revision,
    /// The next assignment of the new version.
    pub assignment: Assignment,
}

impl From<RegistryCommand> for Command {
    fn from(command: RegistryCommand) -> Self {
        Self::Registry(Box::new(command))
    }
}

/// A change to a topology's autoscaling settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autoscale {
    /// The topology.
    pub name: TopologyName,
    /// The new range of each listed component. `None` stops scaling it.
    pub ranges: BTreeMap<ComponentId, Option<Range>>,
    /// Whether to pause decisions. `None` keeps the current setting.
    pub paused: Option<bool>,
}

/// An autoscaling decision, and the state that it is based on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scale {
    /// The topology.
    pub name: TopologyName,
    /// The revision of the last change by an operator. The decision is refused if an operator has made another change
    /// since.
    pub revision: Revision,
    /// The assignment version that must be current.
    pub assignment: AssignmentVersion,
    /// The decision.
    pub decision: Decision,
}

/// Identifies a topology's cells and the worker that accesses them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellScope {
    /// The worker, which must have a slot of the topology.
    pub worker: WorkerName,
    /// The topology.
    pub topology: TopologyName,
    /// The topology's [`store_id`](crate::Deployed::store_id), as the slot knows it.
    pub store_id: u64,
}

/// A compare-and-swap of one cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwapCell {
    /// The topology and the requesting worker.
    pub scope: CellScope,
    /// The cell's key.
    pub key: String,
    /// The version that the cell must have. [`Revision::ZERO`] requires that it does not exist.
    pub expected: Revision,
    /// The new value.
    pub value: Arc<[u8]>,
}

/// A compare-and-swap of one cell that names no worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceCell {
    /// The topology.
    pub topology: TopologyName,
    /// The cell's key.
    pub key: String,
    /// The version that the cell must have. It must exist, so the version also tells its topology from a later one of
    /// the same name.
    pub expected: Revision,
    /// The new value.
    pub value: Arc<[u8]>,
}

/// The target version and placement of a blue-green upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    /// The topology.
    pub name: TopologyName,
    /// The content of the new version.
    pub to: Target,
    /// The new version's placement, with the topology's latest assignment as its parent. `None` if the topology does
    /// not exist.
    pub assignment: Option<Assignment>,
    /// How long the old version stays on standby after the switch, ready to resume if the new one fails.
    pub standby_period: Duration,
}

/// The content that a topology is upgraded to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// A newly submitted version.
    Submitted(Submit),
    /// An earlier version's content. `None` selects the previous version.
    Earlier(Option<TopologyVersion>),
}

/// A step of a blue-green upgrade.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UpgradeStep {
    /// The new version is ready. The old version stops its spouts, finishes its tuple trees and closes the spouts.
    Drain,
    /// The old version is paused and transfers its keyed state.
    Transfer,
    /// The new version has received the state and opens its spouts. The old version goes on standby.
    Switch,
    /// Ends the upgrade. Normally this stops the old version once the new one is healthy. If the upgrade was rolled
    /// back after the switch, it records that the new version has stopped, so that the old one resumes.
    Finish,
    /// Rolls back to the old version.
    Undo(RollbackReason),
}

/// The reason an upgrade was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RollbackReason {
    /// A slot did not complete its step in time.
    Late {
        /// The slot.
        slot: SlotId,
        /// The slot's last message.
        message: Line,
    },
    /// A process of the new version keeps failing.
    Failing {
        /// The process's slot.
        slot: SlotId,
        /// The slot's last message.
        message: Line,
    },
    /// A slot was lost before the keyed state transfer finished.
    Lost(SlotId),
    /// The new version cannot read the old version's keyed state.
    Unreadable {
        /// The slot that failed to restore the state.
        slot: SlotId,
        /// The restore error.
        message: Line,
    },
    /// An operator requested the rollback.
    Manual,
    /// The topology was killed.
    Killed,
    /// The new version processes tuples worse than the old one did. The text describes how.
    Degraded(Line),
}

/// A step of a live executor migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Advance {
    /// The targets are ready: tuples are routed to them, and the sources transfer their state. This cannot be undone.
    Switch,
    /// All state has been transferred.
    Finish,
    /// Cancels a migration before the switch, leaving the placement unchanged.
    Undo,
}

/// A topology submission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submit {
    /// The topology's name, which overrides the name in the description.
    pub name: TopologyName,
    /// The JSON description produced by the topology's program.
    pub description: Arc<str>,
    /// The topology's program. Without one, the topology cannot run on workers.
    pub package: Option<BlobId>,
    /// Overrides for the description's settings, keyed by `KEY` or `COMPONENT.KEY`. A value that is not valid JSON is
    /// treated as a string.
    pub config: BTreeMap<String, String>,
    /// The placement options.
    pub options: Options,
    /// Whether to keep the spouts stopped.
    pub inactive: bool,
    /// Whether to update an existing topology of this name. If `false`, the name must be unused.
    pub update: bool,
}

/// A topology's placement options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// The maximum number of slots, or `None` for up to one per executor.
    pub max_slots: Option<u32>,
    /// The topologies that must not share a worker with this one.
    pub anti_affinity: BTreeSet<TopologyName>,
    /// Whether memory requests are a hard limit for placement.
    pub hard_memory: bool,
    /// Whether CPU requests are a hard limit for placement.
    pub hard_cpu: bool,
}

/// A change to a topology's parallelism or placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    /// The topology.
    pub name: TopologyName,
    /// The new executor count of each listed component. Other components are unchanged.
    pub parallelism: BTreeMap<ComponentId, u32>,
    /// The new slot limit. `None` keeps the current limit, and zero removes it.
    pub max_slots: Option<u32>,
    /// Whether to move executors to spread them evenly over the workers.
    pub evenly: bool,
}

/// The assignments of one plan, applied atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assign {
    /// The revision that the plan was computed from. The plan fulfils all requests for an even spread up to that
    /// revision. Zero if the command applies only part of a plan, which leaves those requests pending.
    pub planned_at: Revision,
    /// The new assignments, by topology.
    pub assignments: BTreeMap<TopologyName, Assignment>,
}

/// The properties that a worker reports when it registers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The daemon's incarnation. A daemon whose incarnation is lower than the registered one is stale.
    pub incarnation: WorkerIncarnation,
    /// The daemon's listen address.
    pub address: Line,
    /// The worker's rack or zone, or empty if unspecified.
    pub zone: Line,
    /// The worker's tags.
    pub tags: BTreeSet<Line>,
    /// The number of slots.
    pub slots: u16,
    /// The total capacity of all slots.
    pub capacity: Capacity,
}

/// CPU and memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Capacity {
    /// CPU in hundredths of a core.
    pub cpu_percent: u32,
    /// Memory in MiB.
    pub memory_mib: u64,
}

/// A liveness change of one worker incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerRecord {
    /// The worker.
    pub worker: WorkerName,
    /// The daemon's incarnation.
    pub incarnation: WorkerIncarnation,
    /// The liveness change.
    pub liveness_change: LivenessChange,
}

/// A change in a worker's liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LivenessChange {
    /// Neither the daemon nor its slots respond.
    Dead {
        /// The time without a response, in milliseconds.
        silent_ms: u64,
    },
    /// The worker sends no heartbeats, but it answers probes or no live worker has confirmed its death.
    Unreachable,
    /// The worker sends heartbeats again.
    Back,
    /// The worker shut down gracefully.
    Left,
}

/// A token to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewToken {
    /// The token's public ID.
    pub id: TokenId,
    /// The token's owner.
    pub user: UserName,
    /// The role that the token grants.
    pub role: Role,
    /// The SHA-256 (FIPS 180-4) hash of the secret. The cluster never stores the secret itself.
    pub hash: SecretHash,
    /// The expiry time, or `None` if the token never expires.
    pub expires_at: Option<UnixMillis>,
}

/// The kind of disaster recovery that started a cluster epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecoveryKind {
    /// The cluster was restored from a backup.
    Restored,
    /// The cluster was recovered from one surviving master.
    Recovered,
}

/// An action that is recorded as an event but changes no other state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audit {
    /// A backup of the state was taken.
    BackupTaken,
    /// Leadership was transferred on request.
    LeadershipTransferred {
        /// The new leader.
        to: RaftId,
    },
    /// A call was denied for lack of permission.
    AccessDenied {
        /// The name of the call.
        call: Line,
    },
    /// A slot's process is gone, and its tasks' keyed state with it.
    StateLost {
        /// The topology that owned the slot.
        topology: TopologyName,
        /// The slot.
        slot: SlotId,
        /// The keyed components that had tasks in the slot.
        components: Line,
    },
    /// The leader moves a topology off a worker on which it makes no progress.
    Healing {
        /// The topology.
        topology: TopologyName,
        /// The worker that it leaves.
        worker: WorkerName,
        /// The evidence against the worker.
        cause: Line,
    },
    /// A topology still makes no progress after it has left a worker.
    HealingFailed {
        /// The topology.
        topology: TopologyName,
        /// The worker that it has left.
        worker: WorkerName,
    },
}
