//! The events of the registry.

use std::fmt;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{SecretName, TopologyName, WorkerName};

use super::bucket::BucketChange;
use super::model::{Daemons, Deletion, LogLevel, Runtime};
use crate::line::Line;

/// A change of the registry that has been applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistryEvent {
    /// A secret was created or changed.
    SecretSet(SecretName),
    /// A secret was deleted.
    SecretDeleted(SecretName),
    /// A topology got access to a secret, and keeps running.
    SecretGranted(TopologyName, SecretName),
    /// A topology's processes are replaced, on request or because a secret has changed.
    Restarted(TopologyName, Option<SecretName>),
    /// The level of a topology's logs has changed.
    LogLevelSet(TopologyName, Option<LogLevel>),
    /// A runtime was registered.
    RuntimeRegistered(Runtime),
    /// A join token for these daemons was created.
    JoinTokenCreated(Daemons),
    /// A node has used a join token.
    NodeAdmitted(WorkerName, Daemons),
    /// Keys of a node were revoked.
    NodeRevoked(WorkerName, Daemons),
    /// The last checkpoint of a killed topology is kept.
    CheckpointKept(TopologyName),
    /// The checkpoint of a killed topology was deleted.
    CheckpointDeleted(TopologyName, Deletion),
    /// A topology does not work with a secret's latest value, for this reason.
    SecretFailed(TopologyName, SecretName, Line),
    /// All topologies work with a secret's latest value, and the previous one is erased.
    SecretRolledOut(SecretName),
    /// The bucket with this URL has changed.
    Bucket(Line, BucketChange),
}

impl RegistryEvent {
    pub(crate) const fn kind(&self) -> &'static str {
        match self {
            Self::SecretSet(_) => "secret-set",
            Self::SecretDeleted(_) => "secret-deleted",
            Self::SecretGranted(..) => "secret-granted",
            Self::Restarted(..) => "topology-restarted",
            Self::LogLevelSet(..) => "log-level-set",
            Self::RuntimeRegistered(_) => "runtime-registered",
            Self::JoinTokenCreated(_) => "join-token-created",
            Self::NodeAdmitted(..) => "node-admitted",
            Self::NodeRevoked(..) => "node-revoked",
            Self::CheckpointKept(_) => "checkpoint-kept",
            Self::CheckpointDeleted(..) => "checkpoint-deleted",
            Self::SecretFailed(..) => "secret-failed",
            Self::SecretRolledOut(_) => "secret-rolled-out",
            Self::Bucket(_, BucketChange::Set) => "bucket-set",
            Self::Bucket(_, BucketChange::Removing) => "bucket-removing",
            Self::Bucket(_, BucketChange::Removed | BucketChange::Abandoned) => "bucket-removed",
            Self::Bucket(_, BucketChange::Pruned) => "bucket-pruned",
        }
    }

    /// Returns the topology whose slots the event affects.
    pub(crate) const fn topology(&self) -> Option<&TopologyName> {
        match self {
            Self::SecretGranted(name, _) | Self::Restarted(name, _) | Self::LogLevelSet(name, _) => Some(name),
            _ => None,
        }
    }
}

impl fmt::Display for RegistryEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SecretSet(name) => write!(f, "secret {name} was set"),
            Self::SecretDeleted(name) => write!(f, "secret {name} was deleted"),
            Self::SecretFailed(name, secret, cause) => {
                write!(f, "{name} returned to the previous value of secret {secret}: {cause}")
            }
            Self::SecretRolledOut(name) => write!(f, "the previous value of secret {name} was erased"),
            Self::Bucket(url, change) => match change {
                BucketChange::Set => write!(f, "large checkpoint files go to {url}"),
                BucketChange::Removing => write!(f, "the files in {url} are being copied to the masters"),
                BucketChange::Removed => write!(f, "the masters have the files of {url}, and no longer use it"),
                BucketChange::Abandoned => write!(f, "{url} was removed, and its files were given up"),
                BucketChange::Pruned => write!(f, "unused files of earlier epochs may be deleted from {url}"),
            },
            Self::SecretGranted(name, secret) => write!(f, "new processes of {name} get secret {secret}"),
            Self::Restarted(name, None) => write!(f, "{name} was restarted"),
            Self::Restarted(name, Some(secret)) => write!(f, "{name} was restarted, because secret {secret} changed"),
            Self::LogLevelSet(name, Some(level)) => write!(f, "{name} logs at level {level}"),
            Self::LogLevelSet(name, None) => write!(f, "{name} logs at the default level"),
            Self::RuntimeRegistered(Runtime { package, release, platform, .. }) => {
                write!(f, "package {} runs pipelines of release {release} on {platform}", package.short())
            }
            Self::JoinTokenCreated(daemons) => write!(f, "a join token was created for a {}", noun(*daemons)),
            Self::NodeAdmitted(name, daemons) => write!(f, "{name} was admitted as a {}", noun(*daemons)),
            Self::NodeRevoked(name, daemons) => write!(f, "{name} may no longer connect as a {}", noun(*daemons)),
            Self::CheckpointKept(name) => write!(f, "the last checkpoint of {name} is kept"),
            Self::CheckpointDeleted(name, reason) => {
                let reason = match reason {
                    Deletion::Requested => "on request",
                    Deletion::Expired => "because it has expired",
                    Deletion::NoRoom => "because the masters need the room",
                };
                write!(f, "the checkpoint of the killed topology {name} was deleted {reason}")
            }
        }
    }
}

const fn noun(daemons: Daemons) -> &'static str {
    match daemons {
        Daemons::Worker => "worker",
        Daemons::Master => "master",
        Daemons::Both => "master and worker",
    }
}
