//! The types of the registry: secrets, runtimes, admitted nodes, the addresses of slots, the restarts and log levels of
//! topologies, the checkpoints of killed ones, and the cluster's bucket.
//!
//! All of them are stored with postcard. Add variants only at the end, and never change their fields.

mod bucket;
mod event;
mod model;
mod refusal;
mod rollout;

pub use bucket::{Bucket, BucketChange, BucketCommand, BucketCredentials, BucketSettings};
pub use event::RegistryEvent;
pub use model::{
    Admission, Controls, Daemons, Deletion, InvalidLogLevel, JoinToken, KilledCheckpoint, LogLevel, Node,
    RegistryCommand, Runtime, SlotAddress, StoredSecret,
};
pub use refusal::RegistryRefusal;
pub use rollout::{NewSecret, Rollout, SecretKeyId, SecretStep, SecretSteps, SecretUse, UseStage};
