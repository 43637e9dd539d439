//! Cluster events and their display text. Every command that changes the state emits at least one.

use std::fmt;

use serde::{Deserialize, Serialize};
use squall_types::Message;
use squall_types::cluster::{
    AssignmentVersion, BlobId, Epoch, FeatureLevel, MasterName, RaftId, RequestId, Revision, Role, TopologyName,
    TopologyVersion, UnixMillis, UserName, WorkerIncarnation, WorkerName,
};

use crate::registry::RegistryEvent;
use crate::scaling::Decision;
use crate::{Advance, Audit, Autoscale, Line, LivenessChange, RecoveryKind, RollbackReason, TokenId, UpgradeStep};

/// A cluster event, identical on every master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The revision that emitted the event.
    pub revision: Revision,
    /// The cluster time of the event.
    pub at: UnixMillis,
    /// The event's kind and data.
    pub what: EventKind,
    /// The requesting user, or `None` for an internal command.
    pub actor: Option<UserName>,
    /// The origin of the request, or `None` for an internal command.
    pub origin: Option<Line>,
    /// The request that caused the event, or `None` for a membership change without an author.
    pub request: Option<RequestId>,
}

/// An event's kind and data. Its text is rendered on read, so the wording is not replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// A topology was submitted or updated.
    TopologySubmitted {
        /// The topology.
        name: TopologyName,
        /// The new version.
        version: TopologyVersion,
        /// For a rollback, the version whose content was restored.
        rolled_back_to: Option<TopologyVersion>,
    },
    /// A topology was activated, so its spouts may emit.
    TopologyActivated(TopologyName),
    /// A topology's spouts were stopped.
    TopologyDeactivated(TopologyName),
    /// A topology was rebalanced.
    TopologyRebalanced {
        /// The topology.
        name: TopologyName,
        /// Whether an even spread was requested.
        evenly: bool,
    },
    /// A topology was killed, and its wait has started.
    TopologyKilled {
        /// The topology.
        name: TopologyName,
        /// The time at which the topology is stopped and removed.
        stops_at: UnixMillis,
    },
    /// A topology was removed.
    TopologyForgotten(TopologyName),
    /// A topology has a new assignment.
    TopologyAssigned {
        /// The topology.
        name: TopologyName,
        /// The assignment version.
        version: AssignmentVersion,
        /// The number of placed executors.
        placed: u32,
        /// The number of unplaced executors.
        unplaced: u32,
    },
    /// A worker registered or updated its registration.
    WorkerRegistered {
        /// The worker.
        name: WorkerName,
        /// The daemon's incarnation.
        incarnation: WorkerIncarnation,
    },
    /// A worker is being drained.
    WorkerDraining(WorkerName),
    /// A drained worker accepts work again.
    WorkerOpened(WorkerName),
    /// A worker was removed.
    WorkerForgotten(WorkerName),
    /// A worker's liveness changed.
    WorkerLiveness {
        /// The worker.
        name: WorkerName,
        /// The liveness change.
        liveness_change: LivenessChange,
    },
    /// A worker was quarantined.
    WorkerQuarantined {
        /// The worker.
        name: WorkerName,
        /// The end of the quarantine.
        until: UnixMillis,
    },
    /// A worker's quarantine was lifted.
    WorkerReleased(WorkerName),
    /// A master became a member.
    MasterJoined {
        /// The master's name.
        name: MasterName,
        /// The master's Raft ID, which changes when its disk is replaced.
        raft_id: RaftId,
        /// Whether the master is a voter.
        voter: bool,
    },
    /// A master became a voter or a learner.
    MasterVote {
        /// The master's name.
        name: MasterName,
        /// Whether the master is now a voter.
        voter: bool,
    },
    /// A master was removed from the membership.
    MasterLeft {
        /// The master's name.
        name: MasterName,
        /// The master's Raft ID, which changes when its disk is replaced.
        raft_id: RaftId,
    },
    /// A master reported a new name, address or feature level.
    MasterReported {
        /// The master's name.
        name: MasterName,
        /// The highest feature level that the master supports.
        level: FeatureLevel,
    },
    /// A package was stored.
    BlobStored {
        /// The package.
        id: BlobId,
        /// The package's size in bytes.
        size: u64,
    },
    /// An unused package was garbage-collected.
    BlobCollected(BlobId),
    /// A token was created.
    TokenCreated {
        /// The token.
        id: TokenId,
        /// The token's owner.
        user: UserName,
        /// The role that the token grants.
        role: Role,
    },
    /// A token was revoked.
    TokenRevoked {
        /// The token.
        id: TokenId,
        /// The token's owner.
        user: UserName,
    },
    /// The cluster's feature level was raised.
    LevelRaised(FeatureLevel),
    /// The cluster began a new epoch.
    EpochBegun {
        /// The new epoch.
        epoch: Epoch,
        /// The kind of recovery.
        by: RecoveryKind,
    },
    /// An audited action that changed no other state.
    Audited(Audit),
    /// A package is missing from a master's disk.
    BlobLost {
        /// The package.
        id: BlobId,
        /// The master.
        by: MasterName,
    },
    /// A live migration took a step.
    TopologyMoving {
        /// The topology.
        name: TopologyName,
        /// The assignment version that the step created.
        version: AssignmentVersion,
        /// The number of executors whose slot or tasks change.
        executors: u32,
        /// The step, or `None` when the migration starts.
        to: Option<Advance>,
    },
    /// A blue-green upgrade took a step.
    TopologyUpgrading {
        /// The topology.
        name: TopologyName,
        /// The old version.
        from: TopologyVersion,
        /// The new version.
        version: TopologyVersion,
        /// The step, or `None` when the upgrade starts.
        to: Option<UpgradeStep>,
        /// For a rollback after the switch, how long the new version ran, in milliseconds.
        ran_ms: Option<u64>,
    },
    /// The cluster time was set back, because a wrong clock had moved it ahead.
    ClockRewound {
        /// The cluster time before the rewind.
        from: UnixMillis,
        /// The corrected time.
        to: UnixMillis,
    },
    /// A topology's autoscaling was changed, paused or resumed.
    AutoscalingChanged(Box<Autoscale>),
    /// The leader changed a topology's parallelism or placement to follow its load.
    TopologyScaled {
        /// The topology.
        name: TopologyName,
        /// The change and its reason.
        decision: Box<Decision>,
    },
    /// The registry has changed.
    Registry(Box<RegistryEvent>),
}

/// The object that an event, health issue or revision refers to. Displayed as, for example, `topology word-count`.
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
    /// Returns the event kind's name, such as `topology-submitted`.
    pub const fn kind(&self) -> &'static str {
        self.what.kind()
    }

    /// Returns the object that the event refers to.
    pub fn subject(&self) -> Subject {
        self.what.subject()
    }

    /// Returns the event's display text.
    pub fn text(&self) -> String {
        self.what.to_string()
    }

    /// Returns the display text without the words of slots, which may quote rows.
    ///
    /// The text is rendered from a copy without them, so this also covers events that earlier releases have stored.
    pub fn redacted_text(&self) -> String {
        let mut what = self.what.clone();
        if let Some(quoted) = what.quoted_mut().filter(|it| !it.as_str().is_empty()) {
            *quoted = Line::lossy(Message::HIDDEN);
        }
        what.to_string()
    }
}

impl EventKind {
    /// Returns the part of the event that may come from a slot.
    fn quoted_mut(&mut self) -> Option<&mut Line> {
        match self {
            Self::TopologyUpgrading { to: Some(UpgradeStep::Undo(reason)), .. } => match reason {
                RollbackReason::Late { message, .. }
                | RollbackReason::Failing { message, .. }
                | RollbackReason::Unreadable { message, .. }
                | RollbackReason::Degraded(message) => Some(message),
                RollbackReason::Lost(_) | RollbackReason::Manual | RollbackReason::Killed => None,
            },
            Self::Audited(Audit::Healing { cause, .. }) => Some(cause),
            Self::Registry(event) => match &mut **event {
                RegistryEvent::SecretFailed(_, _, cause) => Some(cause),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the event kind's name, such as `topology-submitted`.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::TopologySubmitted { rolled_back_to: None, .. } => "topology-submitted",
            Self::TopologySubmitted { rolled_back_to: Some(_), .. } => "topology-rolled-back",
            Self::TopologyActivated(_) => "topology-activated",
            Self::TopologyDeactivated(_) => "topology-deactivated",
            Self::TopologyRebalanced { .. } => "topology-rebalanced",
            Self::Registry(event) => event.kind(),
            Self::AutoscalingChanged(_) => "autoscaling-changed",
            Self::TopologyScaled { .. } => "topology-scaled",
            Self::TopologyKilled { .. } => "topology-killed",
            Self::TopologyForgotten(_) => "topology-forgotten",
            Self::TopologyAssigned { placed: 0, unplaced: 0, .. } => "topology-finished",
            Self::TopologyAssigned { .. } => "topology-assigned",
            Self::WorkerRegistered { .. } => "worker-registered",
            Self::WorkerDraining(_) => "worker-draining",
            Self::WorkerOpened(_) => "worker-opened",
            Self::WorkerForgotten(_) => "worker-forgotten",
            Self::WorkerLiveness { liveness_change: LivenessChange::Dead { .. }, .. } => "worker-dead",
            Self::WorkerLiveness { liveness_change: LivenessChange::Unreachable, .. } => "worker-cut-off",
            Self::WorkerLiveness { liveness_change: LivenessChange::Back, .. } => "worker-back",
            Self::WorkerLiveness { liveness_change: LivenessChange::Left, .. } => "worker-left",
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
            Self::Audited(Audit::Healing { .. }) => "healing",
            Self::Audited(Audit::HealingFailed { .. }) => "healing-failed",
            Self::TopologyUpgrading { to, .. } => match to {
                None => "upgrade-begun",
                Some(UpgradeStep::Drain) => "upgrade-draining",
                Some(UpgradeStep::Transfer) => "upgrade-handing",
                Some(UpgradeStep::Switch) => "upgrade-switched",
                Some(UpgradeStep::Finish) => "upgrade-finished",
                Some(UpgradeStep::Undo(_)) => "upgrade-undone",
            },
        }
    }

    /// Returns the object that the event refers to.
    pub fn subject(&self) -> Subject {
        match self {
            Self::Registry(event) => event.topology().cloned().map_or(Subject::Cluster, Subject::Topology),
            Self::AutoscalingChanged(change) => Subject::Topology(change.name.clone()),
            Self::TopologySubmitted { name, .. }
            | Self::TopologyScaled { name, .. }
            | Self::TopologyActivated(name)
            | Self::TopologyDeactivated(name)
            | Self::TopologyRebalanced { name, .. }
            | Self::TopologyKilled { name, .. }
            | Self::TopologyForgotten(name)
            | Self::TopologyMoving { name, .. }
            | Self::TopologyUpgrading { name, .. }
            | Self::TopologyAssigned { name, .. }
            | Self::Audited(
                Audit::StateLost { topology: name, .. }
                | Audit::Healing { topology: name, .. }
                | Audit::HealingFailed { topology: name, .. },
            ) => Subject::Topology(name.clone()),
            Self::WorkerRegistered { name, .. }
            | Self::WorkerDraining(name)
            | Self::WorkerOpened(name)
            | Self::WorkerForgotten(name)
            | Self::WorkerLiveness { name, .. }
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
            Self::Registry(event) => event.fmt(f),
            Self::AutoscalingChanged(change) => fmt_autoscale(f, change),
            Self::TopologyScaled { name, decision } => write!(f, "{name} was scaled: {decision}"),
            Self::TopologyKilled { name, stops_at } => write!(f, "{name} was killed; it stops at {}", stops_at.utc()),
            Self::TopologyForgotten(name) => write!(f, "{name} was stopped and removed"),
            Self::TopologyAssigned { name, placed: 0, unplaced: 0, .. } => {
                write!(f, "{name} has finished: its input has ended, and its slots are free")
            }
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
                        "is receiving rows and state in its target slot",
                        "are receiving rows and state in their target slots",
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
                fmt_upgrade_step(f, name, *from, *version, to.as_ref(), *ran_ms)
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
            Self::Audited(audit) => fmt_audit(f, audit),
            Self::WorkerRegistered { .. }
            | Self::WorkerDraining(_)
            | Self::WorkerOpened(_)
            | Self::WorkerForgotten(_)
            | Self::WorkerLiveness { .. }
            | Self::WorkerQuarantined { .. }
            | Self::WorkerReleased(_) => self.fmt_worker_event(f),
        }
    }
}

/// Formats an action that changes no state.
fn fmt_audit(f: &mut fmt::Formatter<'_>, audit: &Audit) -> fmt::Result {
    match audit {
        Audit::BackupTaken => write!(f, "a backup was taken"),
        Audit::LeadershipTransferred { to } => write!(f, "leadership was transferred to {to}"),
        Audit::AccessDenied { call } => write!(f, "permission denied for {call}"),
        Audit::StateLost { topology, slot, components } => {
            write!(f, "{topology} lost the keyed state of {components} in slot {slot}: the slot's process is gone")
        }
        Audit::Healing { topology, worker, cause } => {
            write!(f, "{topology} made no progress on {worker}, and is moved to other workers: {cause}")
        }
        Audit::HealingFailed { topology, worker } => {
            write!(f, "moving {topology} off {worker} did not help, so that worker is not the cause")
        }
    }
}

/// Formats a change to the autoscaling settings.
fn fmt_autoscale(f: &mut fmt::Formatter<'_>, Autoscale { name, ranges, paused }: &Autoscale) -> fmt::Result {
    let verb = paused.map_or("changed", |paused| if paused { "paused" } else { "resumed" });
    write!(f, "autoscaling of {name} was {verb}")?;
    ranges.iter().try_for_each(|(component, range)| match range {
        Some(range) => write!(f, "; {component} scales within {range}"),
        None => write!(f, "; {component} no longer scales"),
    })
}

/// Formats a step of an upgrade.
fn fmt_upgrade_step(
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
        Some(UpgradeStep::Transfer) => {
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
                // If the old version ran in the lost slot, that slot's state is gone.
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

impl fmt::Display for RollbackReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = |message: &Line| if message.as_str().is_empty() { String::new() } else { format!(" ({message})") };
        match self {
            Self::Late { slot, message } => write!(f, "slot {slot} wasn't ready in time{}", suffix(message)),
            Self::Failing { slot, message } => {
                write!(f, "the new version's process in slot {slot} keeps failing{}", suffix(message))
            }
            Self::Lost(slot) => write!(f, "slot {slot} was lost before the keyed state transfer finished"),
            Self::Unreadable { slot, message } => {
                write!(f, "the new version can't continue from the old one's state in slot {slot}{}", suffix(message))
            }
            Self::Degraded(message) => {
                write!(f, "the new version does not process rows as well as the old one ({message})")
            }
            Self::Manual => f.write_str("an operator requested it"),
            Self::Killed => f.write_str("the topology was killed"),
        }
    }
}

impl EventKind {
    fn fmt_worker_event(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WorkerRegistered { name, incarnation } => {
                write!(f, "{name} registered with incarnation {incarnation}")
            }
            Self::WorkerDraining(name) => write!(f, "{name} is being drained"),
            Self::WorkerOpened(name) => write!(f, "{name} accepts work again"),
            Self::WorkerForgotten(name) => write!(f, "{name} was forgotten"),
            Self::WorkerLiveness { name, liveness_change: LivenessChange::Dead { silent_ms } } => {
                write!(f, "{name} is dead: no response from its daemon or slots for {silent_ms} ms")
            }
            Self::WorkerLiveness { name, liveness_change: LivenessChange::Unreachable } => {
                write!(f, "{name} is unreachable: the masters receive no heartbeats, but it is not confirmed dead")
            }
            Self::WorkerLiveness { name, liveness_change: LivenessChange::Back } => {
                write!(f, "{name} is reachable again")
            }
            Self::WorkerLiveness { name, liveness_change: LivenessChange::Left } => write!(f, "{name} left"),
            Self::WorkerQuarantined { name, until } => write!(f, "{name} is quarantined until {}", until.utc()),
            Self::WorkerReleased(name) => write!(f, "{name} is no longer quarantined"),
            _ => Ok(()),
        }
    }
}
