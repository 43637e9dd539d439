//! The master daemon, which stores the cluster's state and serves its API.
//!
//! Masters make decisions with the pure functions of [`squall_control`], replicate them with [`squall_raft`] and serve
//! them over gRPC ([`squall_proto`]). This crate adds the I/O, configuration, authentication, package storage and
//! metrics.
//!
//! Invariants: generated protobuf types never reach the replicated state; decisions take time, environment and
//! randomness as arguments; plain text is served on non-loopback addresses only if the configuration allows it.

pub mod blobs;
mod bootstrap;
mod cells;
mod certificate_health;
mod checkpoint_files;
mod clocks;
mod cluster_time;
pub mod config;
mod convert;
mod core;
mod denials;
mod env;
mod error;
mod fault;
mod health;
mod health_issues;
#[cfg(feature = "simulation")]
mod injected_bugs;
mod leader;
mod leader_handle;
mod leadership;
mod machine;
pub mod metrics;
mod middleware;
mod node;
pub mod offline;
mod packages;
mod pending_reports;
mod platforms;
mod request_context;
mod services;
mod shared;
mod soft_state;
#[cfg(test)]
mod testing;
pub mod tokens;
mod trial;

pub use env::{BoxFuture, Bytes, Clock, Connection, Disks, Env, Incoming, Network, Planning, Random};
pub use error::NodeError;
#[cfg(feature = "simulation")]
pub use injected_bugs::Planted;
#[cfg(feature = "simulation")]
pub use leader::{BareLeader, Question};
pub use node::{Node, Secured, run};
use squall_daemon::{certs, http};
