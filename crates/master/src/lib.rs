//! The master daemon, which stores the cluster's state and serves its API.
//!
//! Masters make decisions with the pure functions of [`squall_control`], replicate them with [`squall_raft`] and serve
//! them over gRPC ([`squall_proto`]). This crate adds the I/O, configuration, authentication, package storage and
//! metrics.
//!
//! Invariants: generated protobuf types never reach the replicated state; decisions take time, environment and
//! randomness as arguments; plain text is served on non-loopback addresses only if the configuration allows it.

mod api;
mod bootstrap;
pub mod config;
mod core;
mod env;
mod error;
mod health;
#[cfg(feature = "simulation")]
mod injected_bugs;
mod key_file;
mod leader;
pub mod manifests;
pub mod metrics;
mod node;
pub mod offline;
mod pipelines;
pub mod results;
#[cfg(feature = "simulation")]
mod simulated;
mod soft_state;
mod stores;
#[cfg(test)]
mod testing;
pub mod tokens;

#[cfg(feature = "simulation")]
pub use api::convert::link::{desired_state, slot_report};
pub use env::{BoxFuture, Bytes, Clock, Connection, Disks, Env, Incoming, Network, NoS3, Owner, Planning, Random, S3};
pub use error::NodeError;
#[cfg(feature = "simulation")]
pub use injected_bugs::InjectedBug;
pub use key_file::KeyFile;
pub use node::{Node, Secured, run};
pub use pipelines::protocol as compile;
#[cfg(feature = "simulation")]
pub use simulated::SlotEvidence;
use squall_daemon::{certs, http};
pub use stores::blobs;
