//! Errors for rejected commands, with their codes, messages and suggested next steps.

mod advice;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{
    AssignmentVersion, BlobId, ExecutorId, FeatureLevel, MasterName, RaftId, Revision, SlotId, TopologyName,
    TopologyVersion, UnixMillis, WorkerIncarnation, WorkerName,
};
use squall_types::topology::StateFormat;
use squall_types::{Code, ComponentId};

use crate::{Phase, Step, Subject, TokenId};

/// The reason a command was rejected without taking effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// There is no such topology.
    #[error("topology {name} not found{}", Suggestion(.nearest))]
    UnknownTopology {
        /// The name that was given.
        name: TopologyName,
        /// The one that was probably meant.
        nearest: Option<TopologyName>,
    },
    /// There is no such worker.
    #[error("worker {name} not found{}", Suggestion(.nearest))]
    UnknownWorker {
        /// The name that was given.
        name: WorkerName,
        /// The one that was probably meant.
        nearest: Option<WorkerName>,
    },
    /// The topology has no such component.
    #[error("topology {name} has no component {component:?}{}", Suggestion(.nearest))]
    UnknownComponent {
        /// The topology.
        name: TopologyName,
        /// The component that was given.
        component: ComponentId,
        /// The one that was probably meant.
        nearest: Option<ComponentId>,
    },
    /// The request is older than requests are remembered.
    #[error(
        "request expired: it was created {} s before the cluster's current time and may already have been applied",
        seconds(.made_at, .now)
    )]
    RequestTooOld {
        /// When the request was made, by its maker's clock.
        made_at: UnixMillis,
        /// The cluster's time.
        now: UnixMillis,
    },
    /// The request was made further in the future than requests are remembered.
    #[error("the request's timestamp is {} s ahead of the cluster's time", seconds(.now, .made_at))]
    RequestFromTheFuture {
        /// When the request was made, by its maker's clock.
        made_at: UnixMillis,
        /// The cluster's time.
        now: UnixMillis,
    },
    /// What was to be changed is not as the caller has seen it.
    #[error("{subject} was last changed at revision {actual}, not {expected}")]
    NotAsExpected {
        /// What was to be changed.
        subject: Subject,
        /// The revision that the caller has seen.
        expected: Revision,
        /// The revision of its last change; zero: it isn't there.
        actual: Revision,
    },
    /// The topology is in a phase where this can't be done.
    #[error("topology {name} is {phase}, so this operation is not allowed: {step}")]
    NotNow {
        /// The topology.
        name: TopologyName,
        /// Where in its life it is.
        phase: Phase,
        /// What was asked for.
        step: Step,
    },
    /// The topology's wait is not over.
    #[error("the kill wait of topology {name} lasts until {}; the current time is {}", stops_at.utc(), now.utc())]
    WaitNotOver {
        /// The topology.
        name: TopologyName,
        /// When its wait is over.
        stops_at: UnixMillis,
        /// The cluster's time.
        now: UnixMillis,
    },
    /// The topology has no such version any more, or never had.
    #[error(
        "topology {name} has no {} to roll back to; the oldest retained version is {oldest} and the current \
         version is {current}", Earlier(*.version)
    )]
    UnknownVersion {
        /// The topology.
        name: TopologyName,
        /// The version that was asked for; none: the one before the current.
        version: TopologyVersion,
        /// The oldest that is kept.
        oldest: TopologyVersion,
        /// The current one.
        current: TopologyVersion,
    },
    /// The topology's name is taken.
    #[error("topology {0} already exists")]
    NameTaken(TopologyName),
    /// A new version has another number of key groups.
    #[error(
        "topology {name} has {current} key groups, but the new version has {asked}; the number of key groups \
         cannot change"
    )]
    KeyGroupsChanged {
        /// The topology.
        name: TopologyName,
        /// Key groups it has.
        current: u16,
        /// Key groups of the new version.
        asked: u16,
    },
    /// The description is no topology in JSON.
    #[error("cannot parse the description of topology {name} at line {line}, column {column}")]
    Unreadable {
        /// The topology.
        name: TopologyName,
        /// Counted from 1.
        line: u32,
        /// Counted from 1.
        column: u32,
    },
    /// The topology is not valid.
    #[error("topology {name} is not valid: {problem}{}", Others(*.others))]
    Invalid {
        /// The topology.
        name: TopologyName,
        /// The code of the first problem.
        problem: Code,
        /// How many more problems there are.
        others: u32,
    },
    /// The cluster has no such package.
    #[error("package {} not found", .0.short())]
    UnknownBlob(BlobId),
    /// The package is in use, or was until just now.
    #[error("cannot delete package {} yet: {blocker}", .id.short())]
    BlobInUse {
        /// The package.
        id: BlobId,
        /// What keeps it.
        blocker: BlobUse,
    },
    /// The assignment was derived from one that is not the current.
    #[error("the assignment of topology {name} is based on version {parent}, but the current version is {current}")]
    StaleAssignment {
        /// The topology.
        name: TopologyName,
        /// What it was derived from.
        parent: AssignmentVersion,
        /// The current one.
        current: AssignmentVersion,
    },
    /// The assignment does not fit what it assigns.
    #[error("invalid assignment for topology {name}: {misfit}")]
    Misfit {
        /// The topology.
        name: TopologyName,
        /// What does not fit.
        misfit: Misfit,
    },
    /// The worker's daemon is one of the past.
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
    /// Not all masters understand the feature level, or the cluster has it already.
    #[error("cannot raise the cluster's feature level from {current} to {asked}: {blocker}")]
    Level {
        /// The level that was asked for.
        asked: FeatureLevel,
        /// The level that the cluster has.
        current: FeatureLevel,
        /// What stands in the way.
        blocker: LevelBlocker,
    },
    /// There is no such token.
    #[error("token {0} not found")]
    UnknownToken(TokenId),
    /// There is a token with this id or this secret.
    #[error("a token with the same ID or secret as {0} already exists")]
    TokenTaken(TokenId),
    /// There is too much of something.
    #[error("too many {what}: the limit is {most}")]
    TooMuch {
        /// Of what.
        what: Limit,
        /// The most that there may be.
        most: u64,
    },
    /// The command's place in the log is not after the last.
    #[error("the command has log revision {given}, but revision {current} is already applied")]
    NotNewer {
        /// Where the command stands.
        given: Revision,
        /// Where the state is.
        current: Revision,
    },
    /// The topology's executors are moving, or the change that moves them isn't at this step.
    #[error("executors of topology {name} are migrating (current assignment: {current})")]
    Moving {
        /// The topology.
        name: TopologyName,
        /// Its assignment.
        current: AssignmentVersion,
    },
    /// The topology is being upgraded, or its upgrade isn't at this step.
    #[error("topology {name} is being upgraded from version {from} to {to}")]
    Upgrading {
        /// The topology.
        name: TopologyName,
        /// The version that ran.
        from: TopologyVersion,
        /// The new version.
        to: TopologyVersion,
    },
    /// The new version can't be started beside the old one: not all of its executors have a place.
    #[error(
        "not enough capacity to run both versions of topology {name}: {unplaced} executor(s) of the new version \
     cannot be placed"
    )]
    NoRoomBeside {
        /// The topology.
        name: TopologyName,
        /// Executors without a place.
        unplaced: u32,
    },
    /// What the new version was placed by has changed meanwhile.
    #[error("the cluster changed while the new version of topology {name} was being placed")]
    Overtaken {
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
        /// The version of the state that is kept.
        kept: u32,
        /// The oldest that the new version reads.
        reads_from: u32,
        /// The newest that the new version reads.
        reads_to: u32,
    },
    /// A component is keyed otherwise in the new version, so its state would be filed under other keys.
    #[error(
        "component {component:?} of topology {name} is keyed differently in the new version, so its keyed state \
         would be unreachable"
    )]
    KeyedOtherwise {
        /// The topology.
        name: TopologyName,
        /// The component.
        component: ComponentId,
    },
    /// The command came with a feature level that the cluster doesn't have yet.
    #[error(
        "this operation requires feature level {needed}, but the cluster is at level {current}: not all masters \
     support it yet"
    )]
    NotYetKnown {
        /// The level that the command came with.
        needed: FeatureLevel,
        /// The level that the cluster has.
        current: FeatureLevel,
    },
    /// A table of a component has other entries in the new version.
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
        /// What its entries are.
        kept: String,
        /// What the new version takes them for.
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
}

/// The reason an assignment is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Misfit {
    /// It is for another version of the topology.
    #[error("it is for topology version {given}, but the current version is {current}")]
    Version {
        /// The version that it places.
        given: TopologyVersion,
        /// The current version.
        current: TopologyVersion,
    },
    /// Its own version is not the one after its parent's.
    #[error("it has version {given}, but version {next} must follow its parent")]
    Gap {
        /// Its version.
        given: AssignmentVersion,
        /// The one that it should have.
        next: AssignmentVersion,
    },
    /// It says nothing of an executor.
    #[error("executor {0} is listed as neither placed nor unplaced")]
    Missing(ExecutorId),
    /// It speaks of an executor that the topology doesn't have.
    #[error("the topology has no executor {0}")]
    Unknown(ExecutorId),
    /// It both places an executor and says that it is unplaced.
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
        /// How many its worker has.
        slots: u16,
    },
    /// A slot holds another topology.
    #[error("slot {slot} belongs to topology {topology}")]
    SlotTaken {
        /// The slot.
        slot: SlotId,
        /// Whose it is.
        topology: TopologyName,
    },
}

/// The reason a package cannot be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BlobUse {
    /// A version of a topology refers to it.
    #[error("{topology}@{version} refers to it")]
    Referred {
        /// The topology.
        topology: TopologyName,
        /// Its version.
        version: TopologyVersion,
    },
    /// Something referred to it within the last hour.
    #[error("it has been unused only since {}", .0.utc())]
    Recent(UnixMillis),
}

/// The reason the feature level cannot be raised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LevelBlocker {
    /// A member does not understand it.
    #[error("master {name} has reported level {reported}")]
    Member {
        /// The member.
        name: MasterName,
        /// The level that it has reported; zero: none yet.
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
    /// Topologies.
    #[error("topologies in the cluster")]
    Topologies,
    /// Topologies that one keeps away from.
    #[error("topologies in an anti-affinity list")]
    AntiAffinity,
    /// Workers.
    #[error("workers in the cluster")]
    Workers,
    /// A worker's tags.
    #[error("tags on a worker")]
    Tags,
    /// Slots of a worker.
    #[error("slots on a worker")]
    Slots,
    /// Packages.
    #[error("packages in the cluster")]
    Blobs,
    /// Tokens.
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
}

/// The name that was probably meant.
struct Suggestion<'a, T>(&'a Option<T>);

impl<T: std::fmt::Display> std::fmt::Display for Suggestion<'_, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.as_ref().map_or(Ok(()), |name| write!(f, "; did you mean {name}?"))
    }
}

/// A version that was asked for; or, with none named, any before the current.
struct Earlier(TopologyVersion);

impl std::fmt::Display for Earlier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0 == TopologyVersion::ZERO { f.write_str("earlier version") } else { write!(f, "version {}", self.0) }
    }
}

/// How many more there are, if any.
struct Others(u32);

impl std::fmt::Display for Others {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0 == 0 { Ok(()) } else { write!(f, " and {} more", self.0) }
    }
}

fn seconds(earlier: &UnixMillis, later: &UnixMillis) -> u64 {
    later.since(*earlier).as_secs()
}
