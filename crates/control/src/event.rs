//! Cluster events and their display text. Every command that changes the state emits at least one.

use std::fmt;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{
    AssignmentVersion, BlobId, Epoch, FeatureLevel, MasterName, RaftId, RequestId, Revision, Role, TopologyName,
    TopologyVersion, UnixMillis, UserName, WorkerIncarnation, WorkerName,
};

use crate::{Advance, Audit, Line, LivenessChange, RecoveryKind, RollbackReason, TokenId, UpgradeStep};

/// Something that has happened. The same on every master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Where in the log.
    pub revision: Revision,
    /// When, by the state's time.
    pub at: UnixMillis,
    /// What.
    pub what: EventKind,
    /// Who wanted it; none: the cluster itself.
    pub actor: Option<UserName>,
    /// Where from; none: the cluster itself.
    pub origin: Option<Line>,
    /// The request; none where Raft changed its members by itself.
    pub request: Option<RequestId>,
}

/// An event's kind and data. Its text is rendered on read, so the wording is not replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// A topology was submitted, or given a new version.
    TopologySubmitted {
        /// The topology.
        name: TopologyName,
        /// Its version now.
        version: TopologyVersion,
        /// The earlier version whose content it has, if it was rolled back.
        rolled_back_to: Option<TopologyVersion>,
    },
    /// A topology's spouts may emit.
    TopologyActivated(TopologyName),
    /// A topology's spouts were stopped.
    TopologyDeactivated(TopologyName),
    /// A topology is to be spread otherwise.
    TopologyRebalanced {
        /// The topology.
        name: TopologyName,
        /// Whether workers are to be evenly filled.
        evenly: bool,
    },
    /// A topology's end has begun.
    TopologyKilled {
        /// The topology.
        name: TopologyName,
        /// When it will be stopped and forgotten.
        stops_at: UnixMillis,
    },
    /// A topology is no more.
    TopologyForgotten(TopologyName),
    /// A topology has a new assignment.
    TopologyAssigned {
        /// The topology.
        name: TopologyName,
        /// The assignment.
        version: AssignmentVersion,
        /// Executors with a place.
        placed: u32,
        /// Executors without.
        unplaced: u32,
    },
    /// A worker came, or says of itself what it didn't before.
    WorkerRegistered {
        /// The worker.
        name: WorkerName,
        /// The daemon's incarnation.
        incarnation: WorkerIncarnation,
    },
    /// A worker is being drained.
    WorkerDraining(WorkerName),
    /// A worker takes work again.
    WorkerOpened(WorkerName),
    /// A worker was forgotten.
    WorkerForgotten(WorkerName),
    /// What became of a worker.
    WorkerFate {
        /// The worker.
        name: WorkerName,
        /// What.
        fate: LivenessChange,
    },
    /// New work is held off a worker.
    WorkerQuarantined {
        /// The worker.
        name: WorkerName,
        /// Until when.
        until: UnixMillis,
    },
    /// New work is no longer held off a worker.
    WorkerReleased(WorkerName),
    /// A master became a member.
    MasterJoined {
        /// Its name.
        name: MasterName,
        /// Its Raft ID, which changes when its disk is replaced.
        raft_id: RaftId,
        /// Whether it has a vote.
        voter: bool,
    },
    /// A master was given a vote, or lost it.
    MasterVote {
        /// Its name.
        name: MasterName,
        /// Whether it has one.
        voter: bool,
    },
    /// A master is no member any more.
    MasterLeft {
        /// Its name.
        name: MasterName,
        /// Its Raft ID, which changes when its disk is replaced.
        raft_id: RaftId,
    },
    /// A master said what it is.
    MasterReported {
        /// Its name.
        name: MasterName,
        /// The commands that it understands.
        level: FeatureLevel,
    },
    /// A package came.
    BlobStored {
        /// The package.
        id: BlobId,
        /// Its length in bytes.
        size: u64,
    },
    /// A package was forgotten.
    BlobCollected(BlobId),
    /// A token was made.
    TokenCreated {
        /// The token.
        id: TokenId,
        /// Whose it is.
        user: UserName,
        /// What its holder may do.
        role: Role,
    },
    /// A token was ended.
    TokenRevoked {
        /// The token.
        id: TokenId,
        /// Whose it was.
        user: UserName,
    },
    /// Commands up to a level may be proposed.
    LevelRaised(FeatureLevel),
    /// The cluster began a new epoch.
    EpochBegun {
        /// Its number.
        epoch: Epoch,
        /// Why.
        by: RecoveryKind,
    },
    /// Something that changed no replicated state.
    Audited(Audit),
    /// A master has a package no more.
    BlobLost {
        /// The package.
        id: BlobId,
        /// The master.
        by: MasterName,
    },
    /// Executors of a topology move: a step of that.
    TopologyMoving {
        /// The topology.
        name: TopologyName,
        /// The assignment that is the step.
        version: AssignmentVersion,
        /// Executors that come to another place, or with other tasks.
        executors: u32,
        /// The step; none: it is being prepared.
        to: Option<Advance>,
    },
    /// A topology is given a new version beside the one that runs: a step of that.
    TopologyUpgrading {
        /// The topology.
        name: TopologyName,
        /// The version that ran.
        from: TopologyVersion,
        /// The new version.
        version: TopologyVersion,
        /// The step; none: the new version is being started.
        to: Option<UpgradeStep>,
        /// For how long, in milliseconds, the new version has run, if an upgrade is undone that was switched to.
        ran_ms: Option<u64>,
    },
    /// The cluster time was set back, because a wrong clock had moved it ahead.
    ClockRewound {
        /// The time before.
        from: UnixMillis,
        /// The corrected time.
        to: UnixMillis,
    },
}

/// What an event, a concern or a revision is about. Written as `topology word-count`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// The cluster as a whole.
    Cluster,
    /// A topology.
    Topology(TopologyName),
    /// A worker.
    Worker(WorkerName),
    /// A master.
    Master(MasterName),
    /// A package.
    Blob(BlobId),
    /// A token.
    Token(TokenId),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Topology(name) => write!(f, "topology {name}"),
            Self::Worker(name) => write!(f, "worker {name}"),
            Self::Master(name) => write!(f, "master {name}"),
            Self::Blob(id) => write!(f, "blob {}", id.short()),
            Self::Token(id) => write!(f, "token {id}"),
        }
    }
}

impl Event {
    /// What kind of thing happened, as `topology-submitted`.
    pub const fn kind(&self) -> &'static str {
        self.what.kind()
    }

    /// What it is about.
    pub fn subject(&self) -> Subject {
        self.what.subject()
    }

    /// It in words.
    pub fn text(&self) -> String {
        self.what.to_string()
    }
}

impl EventKind {
    /// The kind, as `topology-submitted`.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::TopologySubmitted { rolled_back_to: None, .. } => "topology-submitted",
            Self::TopologySubmitted { rolled_back_to: Some(_), .. } => "topology-rolled-back",
            Self::TopologyActivated(_) => "topology-activated",
            Self::TopologyDeactivated(_) => "topology-deactivated",
            Self::TopologyRebalanced { .. } => "topology-rebalanced",
            Self::TopologyKilled { .. } => "topology-killed",
            Self::TopologyForgotten(_) => "topology-forgotten",
            Self::TopologyAssigned { .. } => "topology-assigned",
            Self::WorkerRegistered { .. } => "worker-registered",
            Self::WorkerDraining(_) => "worker-draining",
            Self::WorkerOpened(_) => "worker-opened",
            Self::WorkerForgotten(_) => "worker-forgotten",
            Self::WorkerFate { fate: LivenessChange::Dead { .. }, .. } => "worker-dead",
            Self::WorkerFate { fate: LivenessChange::CutOff, .. } => "worker-cut-off",
            Self::WorkerFate { fate: LivenessChange::Back, .. } => "worker-back",
            Self::WorkerFate { fate: LivenessChange::Left, .. } => "worker-left",
            Self::WorkerQuarantined { .. } => "worker-quarantined",
            Self::WorkerReleased(_) => "worker-released",
            Self::MasterJoined { .. } => "master-joined",
            Self::MasterVote { .. } => "master-vote",
            Self::MasterLeft { .. } => "master-left",
            Self::MasterReported { .. } => "master-reported",
            Self::BlobStored { .. } => "blob-stored",
            Self::BlobCollected(_) => "blob-collected",
            Self::BlobLost { .. } => "blob-lost",
            Self::TokenCreated { .. } => "token-created",
            Self::TokenRevoked { .. } => "token-revoked",
            Self::LevelRaised(_) => "level-raised",
            Self::ClockRewound { .. } => "clock-rewound",
            Self::EpochBegun { .. } => "epoch-begun",
            Self::Audited(Audit::BackupTaken) => "backup-taken",
            Self::Audited(Audit::LeadershipTransferred { .. }) => "leadership-transferred",
            Self::Audited(Audit::AccessDenied { .. }) => "access-denied",
            Self::TopologyMoving { to: None, .. } => "move-prepared",
            Self::TopologyMoving { to: Some(Advance::Switch), .. } => "move-switched",
            Self::TopologyMoving { to: Some(Advance::Finish), .. } => "move-finished",
            Self::TopologyMoving { to: Some(Advance::Undo), .. } => "move-undone",
            Self::Audited(Audit::StateLost { .. }) => "state-lost",
            Self::TopologyUpgrading { to, .. } => match to {
                None => "upgrade-begun",
                Some(UpgradeStep::Drain) => "upgrade-draining",
                Some(UpgradeStep::Hand) => "upgrade-handing",
                Some(UpgradeStep::Switch) => "upgrade-switched",
                Some(UpgradeStep::Finish) => "upgrade-finished",
                Some(UpgradeStep::Undo(_)) => "upgrade-undone",
            },
        }
    }

    /// What it is about.
    pub fn subject(&self) -> Subject {
        match self {
            Self::TopologySubmitted { name, .. }
            | Self::TopologyActivated(name)
            | Self::TopologyDeactivated(name)
            | Self::TopologyRebalanced { name, .. }
            | Self::TopologyKilled { name, .. }
            | Self::TopologyForgotten(name)
            | Self::TopologyMoving { name, .. }
            | Self::TopologyUpgrading { name, .. }
            | Self::TopologyAssigned { name, .. }
            | Self::Audited(Audit::StateLost { topology: name, .. }) => Subject::Topology(name.clone()),
            Self::WorkerRegistered { name, .. }
            | Self::WorkerDraining(name)
            | Self::WorkerOpened(name)
            | Self::WorkerForgotten(name)
            | Self::WorkerFate { name, .. }
            | Self::WorkerQuarantined { name, .. }
            | Self::WorkerReleased(name) => Subject::Worker(name.clone()),
            Self::MasterJoined { name, .. }
            | Self::MasterVote { name, .. }
            | Self::MasterLeft { name, .. }
            | Self::MasterReported { name, .. } => Subject::Master(name.clone()),
            Self::BlobStored { id, .. } | Self::BlobCollected(id) | Self::BlobLost { id, .. } => Subject::Blob(*id),
            Self::TokenCreated { id, .. } | Self::TokenRevoked { id, .. } => Subject::Token(*id),
            Self::LevelRaised(_) | Self::EpochBegun { .. } | Self::ClockRewound { .. } | Self::Audited(_) => {
                Subject::Cluster
            }
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TopologySubmitted { name, version, rolled_back_to: None } => {
                write!(f, "{name} was submitted as version {version}")
            }
            Self::TopologySubmitted { name, version, rolled_back_to: Some(to) } => {
                write!(f, "{name} was rolled back to version {to}, as version {version}")
            }
            Self::TopologyActivated(name) => write!(f, "{name} was activated"),
            Self::TopologyDeactivated(name) => write!(f, "{name} was deactivated"),
            Self::TopologyRebalanced { name, evenly: false } => write!(f, "{name} was rebalanced"),
            Self::TopologyRebalanced { name, evenly: true } => write!(f, "{name} was rebalanced evenly"),
            Self::TopologyKilled { name, stops_at } => write!(f, "{name} was killed; it stops at {}", stops_at.utc()),
            Self::TopologyForgotten(name) => write!(f, "{name} was stopped and removed"),
            Self::TopologyAssigned { name, version, placed, unplaced: 0 } => {
                write!(f, "{name} has assignment {version}: all {placed} executors are placed")
            }
            Self::TopologyAssigned { name, version, placed, unplaced } => {
                write!(f, "{name} has assignment {version}: {placed} executors are placed, {unplaced} are not")
            }
            Self::TopologyMoving { name, version, executors, to } => {
                let (one, several) = match to {
                    None => ("is starting in its target slot", "are starting in their target slots"),
                    Some(Advance::Switch) => (
                        "is receiving tuples and state in its target slot",
                        "are receiving tuples and state in their target slots",
                    ),
                    Some(Advance::Finish) => ("has moved", "have moved"),
                    Some(Advance::Undo) => (
                        "did not move: the migration was not ready in time and was cancelled",
                        "did not move: the migration was not ready in time and was cancelled",
                    ),
                };
                let (noun, step) = if *executors == 1 { ("executor", one) } else { ("executors", several) };
                write!(f, "{executors} {noun} of {name} {step} (assignment {version})")
            }
            Self::TopologyUpgrading { name, from, version, to, ran_ms } => {
                upgrading(f, name, *from, *version, to.as_ref(), *ran_ms)
            }
            Self::MasterJoined { name, voter: true, .. } => write!(f, "{name} joined as a voter"),
            Self::MasterJoined { name, voter: false, .. } => write!(f, "{name} joined as a learner"),
            Self::MasterVote { name, voter: true } => write!(f, "{name} became a voter"),
            Self::MasterVote { name, voter: false } => write!(f, "{name} is no longer a voter"),
            Self::MasterLeft { name, raft_id } => write!(f, "{name} ({raft_id}) is no longer a member"),
            Self::MasterReported { name, level } => write!(f, "{name} supports feature level {level}"),
            Self::BlobStored { id, size } => write!(f, "package {} of {size} bytes was stored", id.short()),
            Self::BlobCollected(id) => write!(f, "unused package {} was deleted", id.short()),
            Self::BlobLost { id, by } => write!(f, "package {} is missing from {by}'s disk", id.short()),
            Self::TokenCreated { id, user, role } => write!(f, "token {id} was created for {user} with role {role}"),
            Self::TokenRevoked { id, user } => write!(f, "token {id} of {user} was revoked"),
            Self::LevelRaised(level) => write!(f, "the cluster's feature level is {level}"),
            Self::ClockRewound { from, .. } => write!(f, "the cluster time was set back from {}", from.utc()),
            Self::EpochBegun { epoch, by: RecoveryKind::Restored } => write!(f, "epoch {epoch} began from a backup"),
            Self::EpochBegun { epoch, by: RecoveryKind::Recovered } => {
                write!(f, "epoch {epoch} began from a surviving master's data")
            }
            Self::Audited(Audit::BackupTaken) => write!(f, "a backup was taken"),
            Self::Audited(Audit::LeadershipTransferred { to }) => write!(f, "leadership was transferred to {to}"),
            Self::Audited(Audit::AccessDenied { call }) => write!(f, "permission denied for {call}"),
            Self::Audited(Audit::StateLost { topology, slot, components }) => {
                write!(f, "{topology} lost the keyed state of {components} in slot {slot}: the slot's process is gone")
            }
            Self::WorkerRegistered { .. }
            | Self::WorkerDraining(_)
            | Self::WorkerOpened(_)
            | Self::WorkerForgotten(_)
            | Self::WorkerFate { .. }
            | Self::WorkerQuarantined { .. }
            | Self::WorkerReleased(_) => self.of_worker(f),
        }
    }
}

/// A step of an upgrade in words.
fn upgrading(
    f: &mut fmt::Formatter<'_>,
    name: &TopologyName,
    from: TopologyVersion,
    version: TopologyVersion,
    to: Option<&UpgradeStep>,
    ran_ms: Option<u64>,
) -> fmt::Result {
    match to {
        None => write!(f, "version {version} of {name} is starting alongside version {from}"),
        Some(UpgradeStep::Drain) => {
            write!(f, "version {version} of {name} is ready; version {from} is stopping its spouts and draining")
        }
        Some(UpgradeStep::Hand) => {
            write!(f, "version {from} of {name} is paused and is transferring its keyed state to version {version}")
        }
        Some(UpgradeStep::Switch) => write!(f, "version {version} of {name} is running; version {from} is on standby"),
        Some(UpgradeStep::Finish) if ran_ms.is_some() => {
            write!(f, "version {version} of {name} has stopped; version {from} is running again")
        }
        Some(UpgradeStep::Finish) => {
            write!(f, "version {version} of {name} continues; standby version {from} has stopped")
        }
        Some(UpgradeStep::Undo(why)) => {
            write!(f, "the upgrade of {name} to version {version} was rolled back: {why}; ")?;
            match ran_ms {
                // What that slot had is lost, if the version from before ran there.
                None if matches!(why, RollbackReason::Lost(_)) => write!(f, "version {from} continues"),
                None => write!(f, "version {from} continues, and nothing is lost"),
                Some(ran) => write!(
                    f,
                    "version {from} resumes, and the writes of version {version} to external systems remain; if \
                     version {from} has checkpoints, it continues from the newest one; otherwise the state changes \
                     that version {version} made in {:.1} s are discarded",
                    std::time::Duration::from_millis(ran).as_secs_f64()
                ),
            }
        }
    }
}

/// Why an upgrade is undone.
impl fmt::Display for RollbackReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ends = |said: &Line| if said.as_str().is_empty() { String::new() } else { format!(" ({said})") };
        match self {
            Self::Late { slot, said } => write!(f, "slot {slot} wasn't ready in time{}", ends(said)),
            Self::Failing { slot, said } => {
                write!(f, "the new version's process in slot {slot} keeps failing{}", ends(said))
            }
            Self::Lost(slot) => write!(f, "slot {slot} was lost before the keyed state transfer finished"),
            Self::Unreadable { slot, said } => {
                write!(f, "the new version can't read the old one's keyed state in slot {slot}{}", ends(said))
            }
            Self::Degraded(said) => {
                write!(f, "the new version does not process tuples as well as the old one ({said})")
            }
            Self::ByHand => f.write_str("an operator requested it"),
            Self::Killed => f.write_str("the topology was killed"),
        }
    }
}

impl EventKind {
    fn of_worker(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WorkerRegistered { name, incarnation } => {
                write!(f, "{name} registered with incarnation {incarnation}")
            }
            Self::WorkerDraining(name) => write!(f, "{name} is being drained"),
            Self::WorkerOpened(name) => write!(f, "{name} accepts work again"),
            Self::WorkerForgotten(name) => write!(f, "{name} was forgotten"),
            Self::WorkerFate { name, fate: LivenessChange::Dead { silent_ms } } => {
                write!(f, "{name} is dead: no response from its daemon or slots for {silent_ms} ms")
            }
            Self::WorkerFate { name, fate: LivenessChange::CutOff } => {
                write!(f, "{name} is unreachable: the masters receive no heartbeats, but it is not confirmed dead")
            }
            Self::WorkerFate { name, fate: LivenessChange::Back } => write!(f, "{name} is reachable again"),
            Self::WorkerFate { name, fate: LivenessChange::Left } => write!(f, "{name} left"),
            Self::WorkerQuarantined { name, until } => {
                write!(f, "{name} is flapping and is quarantined until {}", until.utc())
            }
            Self::WorkerReleased(name) => write!(f, "{name} is no longer quarantined"),
            _ => Ok(()),
        }
    }
}
