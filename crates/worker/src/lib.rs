//! The worker daemon, which runs the slots that the masters assign and keeps them running during master outages.
//!
//! The pure state machine in [`core`] makes all decisions. The other modules connect to the leader through any master,
//! download packages, and supervise each slot process over a socket in its directory. Slot processes outlive the
//! daemon; a restarted daemon adopts them through their sockets.
//!
//! Invariants: the desired state is persisted before it is applied. A process is stopped only if [`core`] decides so or
//! it fails to identify itself. Slots receive neither the daemon's environment nor its private key.

mod bucket_probe;
mod cells;
pub mod config;
pub mod core;
mod daemon;
mod drain;
mod error;
mod java;
mod keys;
mod limits;
mod link;
mod live;
mod logs;
mod metrics;
mod neighbours;
mod node;
mod packages;
mod slots;
mod store;
mod token;
mod usage;
mod user;
#[cfg(not(feature = "planted"))]
mod wire;
#[cfg(feature = "planted")]
pub mod wire;

pub use error::WorkerError;
pub use node::{Node, Secured};
pub use store::known_masters;
pub use user::{InvalidUser, check_slot_user};
