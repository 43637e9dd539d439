//! Errors for rejected commands, with their codes, messages and suggested next steps.

mod advice;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{
    AssignmentVersion, BlobId, ExecutorId, FeatureLevel, MasterName, RaftId, Revision, SlotId, TopologyName,
    TopologyVersion, UnixMillis, WorkerIncarnation, WorkerName,
};
use squall_types::topology::{LayoutMismatch, StateFormat};
use squall_types::{Code, ComponentId};

use crate::registry::RegistryRefusal;
use crate::{Phase, Step, Subject, TokenId};

/// The reason a command was rejected without taking effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The topology does not exist.
    #[error("topology {name} not found{}", Suggestion(.nearest))]
    UnknownTopology {
        /// The requested name.
        name: TopologyName,
        /// The closest existing name, as a suggestion.
        nearest: Option<TopologyName>,
    },
    /// The worker is not registered.
    #[error("worker {name} not found{}", Suggestion(.nearest))]
    UnknownWorker {
        /// The requested name.
        name: WorkerName,
        /// The closest existing name, as a suggestion.
        nearest: Option<WorkerName>,
    },
    /// The topology has no such component.
    #[error("topology {name} has no component {component:?}{}", Suggestion(.nearest))]
    UnknownComponent {
        /// The topology.
        name: TopologyName,
        /// The requested component.
        component: ComponentId,
        /// The closest existing name, as a suggestion.
        nearest: Option<ComponentId>,
    },
    /// The request is older than the deduplication window.
    #[error(
        "request expired: it was created {} s before the cluster's current time and may already have been applied",
        seconds(.made_at, .now)
    )]
    RequestTooOld {
        /// The request's creation time, by the client's clock.
        made_at: UnixMillis,
        /// The cluster time.
        now: UnixMillis,
    },
    /// The request's creation time is further ahead than the deduplication window allows.
    #[error("the request's timestamp is {} s ahead of the cluster's time", seconds(.now, .made_at))]
    RequestFromTheFuture {
        /// The request's creation time, by the client's clock.
        made_at: UnixMillis,
        /// The cluster time.
        now: UnixMillis,
    },
    /// The subject was not last modified at the expected revision.
    #[error("{subject} was last changed at revision {actual}, not {expected}")]
    RevisionMismatch {
        /// The object that the command would change.
        subject: Subject,
        /// The revision that the caller expected.
        expected: Revision,
        /// The revision of the last change, or zero if the subject does not exist.
        actual: Revision,
    },
    /// The topology's lifecycle phase does not allow the operation.
    #[error("topology {name} is {phase}, so this operation is not allowed: {step}")]
    NotAllowedInPhase {
        /// The topology.
        name: TopologyName,
        /// The current phase.
        phase: Phase,
        /// The requested operation.
        step: Step,
    },
    /// The killed topology's wait has not elapsed.
    #[error("the kill wait of topology {name} lasts until {}; the current time is {}", stops_at.utc(), now.utc())]
    WaitNotOver {
        /// The topology.
        name: TopologyName,
        /// The end of the wait.
        stops_at: UnixMillis,
        /// The cluster time.
        now: UnixMillis,
    },
    /// The version never existed or is no longer retained.
    #[error(
        "topology {name} has no {} to roll back to; the oldest retained version is {oldest} and the current \
         version is {current}", Earlier(*.version)
    )]
    UnknownVersion {
        /// The topology.
        name: TopologyName,
        /// The requested version. Defaults to the one before the current version.
        version: TopologyVersion,
        /// The oldest retained version.
        oldest: TopologyVersion,
        /// The current version.
        current: TopologyVersion,
    },
    /// A topology with this name already exists.
    #[error("topology {0} already exists")]
    NameTaken(TopologyName),
    /// The new version has a different number of key groups.
    #[error(
        "topology {name} has {current} key groups, but the new version has {asked}; the number of key groups \
         cannot change"
    )]
    KeyGroupsChanged {
        /// The topology.
        name: TopologyName,
        /// The current number of key groups.
        current: u16,
        /// The new version's number of key groups.
        asked: u16,
    },
    /// The description cannot be parsed as a topology.
    #[error("cannot parse the description of topology {name} at line {line}, column {column}")]
    Unreadable {
        /// The topology.
        name: TopologyName,
        /// The line of the error, starting at 1.
        line: u32,
        /// The column of the error, starting at 1.
        column: u32,
    },
    /// The topology is not valid.
    #[error("topology {name} is not valid: {problem}{}", Others(*.others))]
    Invalid {
        /// The topology.
        name: TopologyName,
        /// The code of the first problem.
        problem: Code,
        /// The number of further problems.
        others: u32,
    },
    /// The cluster has no such package.
    #[error("package {} not found", .0.short())]
    UnknownBlob(BlobId),
    /// The package is in use, or was used too recently.
    #[error("cannot delete package {} yet: {blocker}", .id.short())]
    BlobInUse {
        /// The package.
        id: BlobId,
        /// The reason.
        blocker: BlobUse,
    },
    /// The assignment's parent is not the current assignment.
    #[error("the assignment of topology {name} is based on version {parent}, but the current version is {current}")]
    StaleAssignment {
        /// The topology.
        name: TopologyName,
        /// The assignment's parent.
        parent: AssignmentVersion,
        /// The current assignment version.
        current: AssignmentVersion,
    },
    /// The assignment is invalid for the current state.
    #[error("invalid assignment for topology {name}: {misfit}")]
    Misfit {
        /// The topology.
        name: TopologyName,
        /// The reason.
        misfit: Misfit,
    },
    /// The request comes from an older incarnation of the worker's daemon.
    #[error("worker {name} sent incarnation {given}, but {known} is registered")]
    StaleWorker {
        /// The worker.
        name: WorkerName,
        /// The registered incarnation.
        known: WorkerIncarnation,
        /// The incarnation in the request.
        given: WorkerIncarnation,
    },
    /// Executors are placed on the worker.
    #[error("cannot forget worker {name}: executors of topology {topology} are placed on it")]
    WorkerInUse {
        /// The worker.
        name: WorkerName,
        /// A topology with executors on it.
        topology: TopologyName,
    },
    /// There is no such master.
    #[error("no master has Raft ID {0}")]
    UnknownMaster(RaftId),
    /// Not all masters support the feature level, or the cluster has already reached it.
    #[error("cannot raise the cluster's feature level from {current} to {asked}: {blocker}")]
    Level {
        /// The requested level.
        asked: FeatureLevel,
        /// The cluster's current level.
        current: FeatureLevel,
        /// The reason.
        blocker: LevelBlocker,
    },
    /// There is no such token.
    #[error("token {0} not found")]
    UnknownToken(TokenId),
    /// A token with this ID or secret already exists.
    #[error("a token with the same ID or secret as {0} already exists")]
    TokenTaken(TokenId),
    /// A limit would be exceeded.
    #[error("too many {what}: the limit is {most}")]
    LimitExceeded {
        /// The limited quantity.
        what: Limit,
        /// The maximum allowed.
        most: u64,
    },
    /// The command's revision is not after the last applied revision.
    #[error("the command has log revision {given}, but revision {current} is already applied")]
    NotNewer {
        /// The command's revision.
        given: Revision,
        /// The last applied revision.
        current: Revision,
    },
    /// A migration is in progress, or the requested migration step is out of order.
    #[error("executors of topology {name} are migrating (current assignment: {current})")]
    Moving {
        /// The topology.
        name: TopologyName,
        /// The current assignment version.
        current: AssignmentVersion,
    },
    /// An upgrade is in progress, or the requested upgrade step is out of order.
    #[error("topology {name} is being upgraded from version {from} to {to}")]
    Upgrading {
        /// The topology.
        name: TopologyName,
        /// The old version.
        from: TopologyVersion,
        /// The new version.
        to: TopologyVersion,
    },
    /// The upgrade cannot start, because not all executors of the new version fit alongside the old one.
    #[error(
        "not enough capacity to run both versions of topology {name}: {unplaced} executor(s) of the new version \
     cannot be placed"
    )]
    NoRoomForStandby {
        /// The topology.
        name: TopologyName,
        /// The number of unplaced executors.
        unplaced: u32,
    },
    /// The state changed after the placement was planned.
    #[error("the cluster changed while the new version of topology {name} was being placed")]
    ClusterChanged {
        /// The topology.
        name: TopologyName,
    },
    /// The target of an update or rollback cannot read a component's keyed state.
    #[error(
        "component {component:?} of topology {name} cannot keep its state: {}",
        StateFormat { version: *reads_to, reads_from: *reads_from }.mismatch(*kept)
    )]
    StateUnreadable {
        /// The topology.
        name: TopologyName,
        /// The component.
        component: ComponentId,
        /// The version of the stored state.
        kept: u32,
        /// The oldest state version that the new topology version can read.
        reads_from: u32,
        /// The newest state version that the new topology version can read.
        reads_to: u32,
    },
    /// A component is keyed differently in the new version, so its state would be unreachable.
    #[error(
        "component {component:?} of topology {name} is keyed differently in the new version, so its keyed state \
         would be unreachable"
    )]
    KeyingChanged {
        /// The topology.
        name: TopologyName,
        /// The component.
        component: ComponentId,
    },
    /// The command requires a feature level that the cluster has not reached.
    #[error(
        "this operation requires feature level {needed}, but the cluster is at level {current}: not all masters \
     support it yet"
    )]
    NeedsHigherLevel {
        /// The required feature level.
        needed: FeatureLevel,
        /// The cluster's current level.
        current: FeatureLevel,
    },
    /// A component's table has a different entry type in the new version.
    #[error(
        "component {component:?} of topology {name} stores {kept} in table {table:?}, but the new version expects {reads}"
    )]
    TableUnreadable {
        /// The topology.
        name: TopologyName,
        /// The component.
        component: ComponentId,
        /// The table.
        table: String,
        /// The stored entry type.
        kept: String,
        /// The entry type that the new version expects.
        reads: String,
    },
    /// The description's list of attachments is invalid.
    #[error("the description of topology {0} has an invalid list of attachments")]
    InvalidAttachments(TopologyName),
    /// A cell does not have the expected version.
    #[error("a cell of topology {0} has changed since it was read")]
    CellChanged(TopologyName),
    /// A worker asked for the cells of a topology that it does not run.
    #[error("permission denied: topology {name} is not assigned to worker {worker}, or was removed")]
    NotAssigned {
        /// The worker.
        worker: WorkerName,
        /// The topology.
        name: TopologyName,
    },
    /// The registry refused a change.
    #[error(transparent)]
    Registry(#[from] RegistryRefusal),
    /// The target of an update or rollback gives a component's keyed state another meaning.
    #[error("component {component:?} of topology {name} cannot keep its state: {mismatch}")]
    LayoutUnreadable {
        /// The topology.
        name: TopologyName,
        /// The component.
        component: ComponentId,
        /// The difference.
        mismatch: LayoutMismatch,
    },
}

/// The reason an assignment is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Misfit {
    /// The assignment is for a different topology version.
    #[error("it is for topology version {given}, but the current version is {current}")]
    Version {
        /// The topology version in the assignment.
        given: TopologyVersion,
        /// The current version.
        current: TopologyVersion,
    },
    /// The assignment's version does not directly follow its parent's.
    #[error("it has version {given}, but version {next} must follow its parent")]
    Gap {
        /// The assignment's version.
        given: AssignmentVersion,
        /// The expected version.
        next: AssignmentVersion,
    },
    /// An executor is listed as neither placed nor unplaced.
    #[error("executor {0} is listed as neither placed nor unplaced")]
    Missing(ExecutorId),
    /// The assignment lists an executor that the topology does not have.
    #[error("the topology has no executor {0}")]
    Unknown(ExecutorId),
    /// An executor is listed as both placed and unplaced.
    #[error("executor {0} is both placed and unplaced")]
    Twice(ExecutorId),
    /// A worker is not registered.
    #[error("worker {0} is not registered")]
    NoWorker(WorkerName),
    /// A worker has no such slot.
    #[error("slot {slot} does not exist: the worker has {slots} slot(s)")]
    NoSlot {
        /// The slot.
        slot: SlotId,
        /// The worker's number of slots.
        slots: u16,
    },
    /// A slot holds another topology.
    #[error("slot {slot} belongs to topology {topology}")]
    SlotTaken {
        /// The slot.
        slot: SlotId,
        /// The topology that owns the slot.
        topology: TopologyName,
    },
}

/// The reason a package cannot be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BlobUse {
    /// A topology version refers to the package.
    #[error("{topology}@{version} refers to it")]
    Referred {
        /// The topology.
        topology: TopologyName,
        /// The version that refers to the package.
        version: TopologyVersion,
    },
    /// The package became unused less than an hour ago, at this time.
    #[error("it has been unused only since {}", .0.utc())]
    Recent(UnixMillis),
}

/// The reason the feature level cannot be raised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LevelBlocker {
    /// A member does not support the level.
    #[error("master {name} has reported level {reported}")]
    Member {
        /// The member.
        name: MasterName,
        /// The member's reported level, or zero if it has not reported.
        reported: FeatureLevel,
    },
    /// The level is not above the current one.
    #[error("the level can only increase")]
    NotHigher,
}

/// A quantity that the cluster limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Limit {
    /// Bytes of a topology's description.
    #[error("bytes in a topology's description")]
    Description,
    /// Bytes of all descriptions.
    #[error("bytes in the descriptions of all versions of all topologies")]
    AllDescriptions,
    /// Bytes of a command.
    #[error("bytes in a command")]
    Command,
    /// Bytes of a topology's settings.
    #[error("bytes in a topology's settings")]
    Config,
    /// Topologies in the cluster.
    #[error("topologies in the cluster")]
    Topologies,
    /// Topologies in an anti-affinity list.
    #[error("topologies in an anti-affinity list")]
    AntiAffinity,
    /// Workers in the cluster.
    #[error("workers in the cluster")]
    Workers,
    /// A worker's tags.
    #[error("tags on a worker")]
    Tags,
    /// Slots of a worker.
    #[error("slots on a worker")]
    Slots,
    /// Packages in the cluster.
    #[error("packages in the cluster")]
    Blobs,
    /// Tokens in the cluster.
    #[error("tokens in the cluster")]
    Tokens,
    /// Bytes of a cell's key.
    #[error("bytes in a cell's key")]
    CellKey,
    /// Bytes of a cell's value.
    #[error("bytes in a cell's value")]
    CellValue,
    /// Cells of one topology.
    #[error("cells in a topology")]
    TopologyCells,
    /// Bytes of one topology's cells.
    #[error("bytes in a topology's cells")]
    TopologyCellBytes,
    /// Bytes of all cells.
    #[error("bytes in the cells of all topologies")]
    AllCellBytes,
    /// Stored secrets.
    #[error("secrets")]
    Secrets,
    /// Bytes of the secrets that one topology gets.
    #[error("bytes in the secrets of one topology")]
    TopologySecretBytes,
}

/// Displays a "did you mean" suffix, if there is a suggestion.
struct Suggestion<'a, T>(&'a Option<T>);

impl<T: std::fmt::Display> std::fmt::Display for Suggestion<'_, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.as_ref().map_or(Ok(()), |name| write!(f, "; did you mean {name}?"))
    }
}

/// Displays a requested version, or "earlier version" for version zero.
struct Earlier(TopologyVersion);

impl std::fmt::Display for Earlier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0 == TopologyVersion::ZERO { f.write_str("earlier version") } else { write!(f, "version {}", self.0) }
    }
}

/// Displays an "and N more" suffix, unless the count is zero.
struct Others(u32);

impl std::fmt::Display for Others {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0 == 0 { Ok(()) } else { write!(f, " and {} more", self.0) }
    }
}

fn seconds(earlier: &UnixMillis, later: &UnixMillis) -> u64 {
    later.since(*earlier).as_secs()
}
