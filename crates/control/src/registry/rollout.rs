//! The commands and records with which a new value of a secret replaces the previous one, a topology at a time.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use squall_types::cluster::{Revision, SecretName, TopologyName};

use crate::line::Line;

/// Identifies the key that encrypts secrets, without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretKeyId(pub u64);

/// The topologies that were running when a secret got its latest value. Any other topology gets that value.
pub type Rollout = BTreeMap<TopologyName, SecretUse>;

/// A topology's part in a roll-out. It decides which value the topology's new processes get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretUse {
    /// The last value with which the topology worked before the latest one, encrypted.
    pub previous: Vec<u8>,
    /// The progress of the latest value.
    pub stage: UseStage,
    /// The revision at which that stage began.
    pub since: Revision,
}

/// The stage of a [`SecretUse`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UseStage {
    /// The topology has the previous value.
    Waiting,
    /// It has the latest value, and has not opened yet.
    OnTrial,
    /// It has the latest value, but needs a row or an activation to prove it. Other topologies do not wait for that.
    Unproven,
    /// It has worked with the latest value.
    Passed,
    /// It has returned to the previous value, for this reason. The roll-out pauses.
    Failed(Line),
    /// It was refused after it had passed, and is trying the previous value.
    Returning,
}

impl UseStage {
    /// Returns `true` if new processes get the latest value.
    pub const fn has_latest(&self) -> bool {
        match self {
            Self::OnTrial | Self::Unproven | Self::Passed => true,
            Self::Waiting | Self::Failed(_) | Self::Returning => false,
        }
    }

    /// Returns `true` if the trial has failed.
    pub const fn is_failed(&self) -> bool {
        matches!(self, Self::Failed(_))
    }
}

/// A value for a secret, and the topologies that get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSecret {
    /// The secret's name.
    pub name: SecretName,
    /// The key that encrypted the value.
    pub key: SecretKeyId,
    /// The encrypted value. The proposer repeats the stored bytes of a value that the state already has.
    pub sealed: Vec<u8>,
    /// The topologies that get the secret.
    pub topologies: BTreeSet<TopologyName>,
    /// Whether to erase all previous values, and to restart the topologies without a trial.
    pub erases_previous: bool,
}

/// Steps for some of one topology's secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretSteps {
    /// The topology.
    pub topology: TopologyName,
    /// The revision on which the decision is based. A use that has changed since then ignores its step.
    pub seen: Revision,
    /// The step of each secret.
    pub steps: BTreeMap<SecretName, SecretStep>,
    /// Whether to restart the topology if a step changes one of its values.
    pub restarts: bool,
}

/// A change of a [`UseStage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretStep {
    /// Gives the topology the value that it does not have.
    Try,
    /// The value on trial works.
    Pass,
    /// The value on trial cannot be proved yet.
    Defer,
    /// The value on trial does not work, so the topology gets the other one again.
    Fail(Line),
    /// No process got the value on trial, because the update that was to try it did not succeed.
    Withdraw,
    /// The topology no longer uses the secret.
    Skip,
}
