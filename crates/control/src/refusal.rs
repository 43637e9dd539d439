//! Errors for rejected commands, with their codes, messages and suggested next steps.

use serde::{Deserialize, Serialize};
use squall_types::cluster::{
    AssignmentVersion, BlobId, ExecutorId, FeatureLevel, MasterName, RaftId, Revision, SlotId, TopologyName,
    TopologyVersion, UnixMillis, WorkerIncarnation, WorkerName,
};
use squall_types::{Code, ComponentId, Retry, codes};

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
    /// The new version says that it can't read what a component of the old one keeps by key.
    #[error(
        "component {component:?} of topology {name} has state version {kept}, but the new version reads only \
         state versions {reads_from} to {reads_to}"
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

impl Refusal {
    /// The refusal's code.
    pub const fn code(&self) -> Code {
        match self {
            Self::UnknownTopology { .. } => codes::UNKNOWN_TOPOLOGY,
            Self::UnknownWorker { .. } => codes::UNKNOWN_WORKER,
            Self::UnknownComponent { .. } => codes::NO_SUCH_COMPONENT,
            Self::RequestTooOld { .. } => codes::REQUEST_TOO_OLD,
            Self::RequestFromTheFuture { .. } => codes::REQUEST_FROM_THE_FUTURE,
            Self::NotAsExpected { .. } => codes::NOT_AS_EXPECTED,
            Self::NotNow { .. } => codes::NOT_IN_THIS_PHASE,
            Self::WaitNotOver { .. } => codes::WAIT_NOT_OVER,
            Self::UnknownVersion { .. } => codes::UNKNOWN_VERSION,
            Self::NameTaken(_) => codes::NAME_TAKEN,
            Self::KeyGroupsChanged { .. } => codes::KEY_GROUPS_CHANGED,
            Self::Unreadable { .. } => codes::UNREADABLE_TOPOLOGY,
            Self::Invalid { .. } => codes::INVALID_TOPOLOGY,
            Self::UnknownBlob(_) => codes::UNKNOWN_BLOB,
            Self::BlobInUse { .. } => codes::BLOB_IN_USE,
            Self::StaleAssignment { .. } => codes::STALE_ASSIGNMENT,
            Self::Misfit { .. } => codes::ASSIGNMENT_MISFIT,
            Self::StaleWorker { .. } => codes::STALE_WORKER,
            Self::WorkerInUse { .. } => codes::WORKER_IN_USE,
            Self::UnknownMaster(_) => codes::UNKNOWN_MASTER,
            Self::Level { .. } | Self::NotYetKnown { .. } => codes::LEVEL_OUT_OF_REACH,
            Self::UnknownToken(_) => codes::UNKNOWN_TOKEN,
            Self::TokenTaken(_) => codes::TOKEN_TAKEN,
            Self::TooMuch { .. } => codes::TOO_MUCH,
            Self::NotNewer { .. } => codes::NOT_NEWER,
            Self::Moving { .. } => codes::EXECUTORS_MOVING,
            Self::Upgrading { .. } => codes::UPGRADE_UNDER_WAY,
            Self::NoRoomBeside { .. } => codes::NO_ROOM_BESIDE,
            Self::Overtaken { .. } => codes::STALE_ASSIGNMENT,
            Self::StateUnreadable { .. } | Self::KeyedOtherwise { .. } | Self::TableUnreadable { .. } => {
                codes::STATE_UNREADABLE
            }
        }
    }

    /// What to do about it.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::UnknownTopology { .. } => "check the name; `squall topologies` lists the topologies",
            Self::UnknownWorker { .. } => "check the name; `squall workers` lists the workers",
            Self::UnknownComponent { .. } => "check the name; `squall describe` lists the topology's components",
            Self::RequestTooOld { .. } => {
                "check whether the change was applied, and send a new request if not; if new requests fail too, \
                 correct this machine's clock"
            }
            Self::RequestFromTheFuture { .. } => "synchronise the clocks of this machine and the masters, then retry",
            Self::NotAsExpected { .. } => "review the current state, then retry with the current revision",
            Self::NotNow { phase: Phase::Killed, .. } => "wait until the topology is removed, then submit it again",
            Self::NotNow { .. } => "change the topology's state first; docs/concepts.md describes the lifecycle",
            Self::WaitNotOver { .. } => "wait, or kill the topology again with a shorter wait",
            Self::UnknownVersion { .. } => "choose a retained version; `squall versions` lists them",
            Self::NameTaken(_) => {
                "submit with --update to deploy a new version, or rename the topology in its source code"
            }
            Self::KeyGroupsChanged { .. } => "keep the number of key groups, or kill the topology and submit it again",
            Self::Unreadable { .. } => "submit the output of running the topology's program with --describe",
            Self::Invalid { .. } => "fix the topology; `squall explain` describes the problem's code",
            Self::UnknownBlob(_) => "upload the package again, then submit",
            Self::BlobInUse { .. } => "no action is needed: the package is deleted an hour after its last use",
            Self::StaleAssignment { .. } | Self::Misfit { .. } => "no action is needed: the leader plans again",
            Self::StaleWorker { .. } => {
                "two daemons use this name and the newer one holds it: rename one of them, or stop the newer one \
                 and restart the older one"
            }
            Self::WorkerInUse { .. } => "drain the worker, wait until its executors have moved, then forget it",
            Self::UnknownMaster(_) => "specify a current member; `squall masters` lists them",
            Self::Level { .. } | Self::NotYetKnown { .. } => {
                "upgrade the older masters (`squall -o wide masters`); the leader then raises the level automatically"
            }
            Self::UnknownToken(_) => "check the ID; `squall tokens` lists the tokens",
            Self::TokenTaken(_) => "request a new token",
            Self::TooMuch { .. } => "stay within the limit; docs/concepts.md lists the limits",
            Self::Moving { .. } => "retry in a few seconds, when the migration has finished or been cancelled",
            Self::Upgrading { .. } => {
                "wait for the upgrade to finish (`squall describe` shows its progress), or run `squall rollback` \
                 to return to the old version now"
            }
            Self::NoRoomBeside { .. } => {
                "free enough slots for the new version, start a worker, or replace the old version with \
                 --in-place, which loses its keyed state"
            }
            Self::Overtaken { .. } => "retry the request",
            Self::StateUnreadable { .. } | Self::KeyedOtherwise { .. } => {
                "make the new version read the old state, rename the component, or replace the old version with \
                 --in-place, which loses its keyed state"
            }
            Self::TableUnreadable { .. } => {
                "store the new type in a table with a different name; declare with state_version that the new \
                 version can read the old entries; or replace the old version with --in-place, which loses its \
                 keyed state"
            }
            Self::NotNewer { .. } => "restart this master; if the error recurs, replace the master and report a bug",
        }
    }

    /// Whether the same request may work later. One that may has not used its request id up.
    pub const fn retry(&self) -> Retry {
        match self {
            Self::WaitNotOver { .. }
            | Self::UnknownBlob(_)
            | Self::BlobInUse { .. }
            | Self::WorkerInUse { .. }
            | Self::Level { .. }
            | Self::NotYetKnown { .. }
            | Self::Moving { .. }
            | Self::Upgrading { .. }
            | Self::NoRoomBeside { .. }
            | Self::Overtaken { .. }
            | Self::RequestFromTheFuture { .. }
            | Self::UnknownMaster(_) => Retry::Later,
            Self::UnknownTopology { .. }
            | Self::UnknownWorker { .. }
            | Self::UnknownComponent { .. }
            | Self::RequestTooOld { .. }
            | Self::NotAsExpected { .. }
            | Self::NotNow { .. }
            | Self::UnknownVersion { .. }
            | Self::NameTaken(_)
            | Self::KeyGroupsChanged { .. }
            | Self::StateUnreadable { .. }
            | Self::KeyedOtherwise { .. }
            | Self::TableUnreadable { .. }
            | Self::Unreadable { .. }
            | Self::Invalid { .. }
            | Self::StaleAssignment { .. }
            | Self::Misfit { .. }
            | Self::StaleWorker { .. }
            | Self::UnknownToken(_)
            | Self::TokenTaken(_)
            | Self::TooMuch { .. }
            | Self::NotNewer { .. } => Retry::No,
        }
    }
}
