//! The commands and records of the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{BlobId, Fingerprint, Revision, SecretName, SlotId, TopologyName, UnixMillis, WorkerName};

use super::bucket::BucketCommand;
use super::rollout::{NewSecret, SecretKeyId, SecretSteps};
use crate::line::Line;
use crate::token::SecretHash;

/// A change to the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistryCommand {
    /// Selects the key that encrypts secrets. It cannot change while there are any.
    UseSecretKey(SecretKeyId),
    /// Creates or changes a secret, and restarts the topologies that need it and have checkpoints. From feature level 10,
    /// leaders propose [`RollOutSecret`](Self::RollOutSecret) instead.
    SetSecret {
        /// The secret's name.
        name: SecretName,
        /// The key that encrypted the value.
        key: SecretKeyId,
        /// The encrypted value. The proposer repeats the stored bytes if the value is unchanged.
        sealed: Vec<u8>,
        /// The topologies that get the secret.
        topologies: BTreeSet<TopologyName>,
    },
    /// Deletes a secret that no pipeline refers to.
    DeleteSecret(SecretName),
    /// Replaces all processes of a topology.
    Restart(TopologyName),
    /// Sets the level of a topology's logs. `None` restores the default.
    SetLogLevel(TopologyName, Option<LogLevel>),
    /// Makes a package the newest runtime of its platform.
    RegisterRuntime(Runtime),
    /// Creates a join token, given the hash of its secret.
    CreateJoinToken(SecretHash, JoinToken),
    /// Uses up a join token to admit a node.
    AdmitNode(Admission),
    /// Refuses the keys of a node from now on.
    RevokeNode(WorkerName, Daemons),
    /// Deletes the checkpoint of a killed topology, given its lineage. Does nothing if it is already gone.
    DeleteKilledCheckpoint(u64, Deletion),
    /// Records the addresses of slots that have started to run. Proposed by the leader.
    RecordSlotAddresses(BTreeMap<SlotId, SlotAddress>),
    /// Creates or changes a secret. Running topologies keep their value until they are given the new one on trial.
    RollOutSecret(NewSecret),
    /// Advances the roll-out of secrets in one topology. Proposed by the leader.
    StepSecrets(SecretSteps),
    /// Changes the cluster's bucket.
    Bucket(BucketCommand),
    /// Creates a token that can only read these results, of which there is at least one.
    CreateResultToken(crate::NewToken, Vec<String>),
}

/// The address at which a slot's process answers probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotAddress {
    /// The host and port.
    pub address: Line,
    /// The process's certificate, if it uses TLS.
    pub certificate: Option<Fingerprint>,
}

/// The last checkpoint of a killed topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KilledCheckpoint {
    /// The topology's name, which a new topology may have taken.
    pub topology: TopologyName,
    /// The random number that identifies the checkpoint and its files.
    pub lineage: u64,
    /// The time at which the topology was removed.
    pub killed_at: UnixMillis,
    /// The topology's last list of checkpoints.
    pub head: Arc<[u8]>,
}

/// The reason why the checkpoint of a killed topology is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deletion {
    /// An operator asked for it.
    Requested,
    /// It was kept for the configured time.
    Expired,
    /// The masters need the room.
    NoRoom,
}

/// An encrypted secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSecret {
    /// The encrypted value.
    pub sealed: Vec<u8>,
    /// The topologies that get the secret.
    pub topologies: BTreeSet<TopologyName>,
    /// The time of the last change.
    pub changed_at: UnixMillis,
}

/// The settings of a topology's processes that outlast its versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Controls {
    /// The revision of the last restart.
    pub restarted: Option<Revision>,
    /// The level of the slots' logs, unless it is the default.
    pub log_level: Option<LogLevel>,
}

/// The least severe messages that a slot logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogLevel {
    /// Errors.
    Error,
    /// Warnings.
    Warn,
    /// Notable events.
    Info,
    /// The steps of checkpoints, restores and reconnects.
    Debug,
    /// Everything.
    Trace,
}

/// The text does not name a log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected error, warn, info, debug or trace")]
pub struct InvalidLogLevel;

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        })
    }
}

impl FromStr for LogLevel {
    type Err = InvalidLogLevel;

    fn from_str(text: &str) -> Result<Self, InvalidLogLevel> {
        let levels = [Self::Error, Self::Warn, Self::Info, Self::Debug, Self::Trace];
        levels.into_iter().find(|level| level.to_string().eq_ignore_ascii_case(text)).ok_or(InvalidLogLevel)
    }
}

/// A `squall` binary that runs pipelines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runtime {
    /// The binary.
    pub package: BlobId,
    /// The binary's release.
    pub release: Line,
    /// The platform that the binary is built for.
    pub platform: Line,
    /// Whether this was a leader's own binary. Masters run no other package.
    pub is_trusted: bool,
}

/// The permission for one node to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// Whether the node may run a master.
    pub admits_master: bool,
    /// The end of the token's validity.
    pub expires_at: UnixMillis,
    /// The node that has used the token.
    pub used_by: Option<WorkerName>,
}

/// A node's request to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The hash of the join token's secret.
    pub token: SecretHash,
    /// The name of the node's daemons.
    pub name: WorkerName,
    /// The node's host and keys.
    pub node: Node,
    /// Whether this is the first node of its cluster, whose daemons are already running.
    pub is_founder: bool,
}

/// A machine whose certificates the masters issue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The host that the certificates name.
    pub host: Line,
    /// The SHA-256 of the worker's public key, unless it was revoked.
    pub worker_key: Option<Fingerprint>,
    /// The SHA-256 of the master's public key, if the node may run a master.
    pub master_key: Option<Fingerprint>,
}

/// Selects daemons of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Daemons {
    /// The worker.
    Worker,
    /// The master.
    Master,
    /// The worker and the master.
    Both,
}
