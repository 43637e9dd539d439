//! The harness for cluster tests: real master processes, a network that tests can partition, and a linearizability
//! checker.
//!
//! Invariants:
//! - dropping a cluster kills its processes and waits for them;
//! - tests wait for conditions with a deadline, and never sleep for a fixed time;
//! - the checker knows only the semantics of the API, and nothing of Raft.

pub mod binary;
pub mod books;
pub mod chaos;
pub mod client;
pub mod cluster;
pub mod curve;
mod daemon;
pub mod hold;
pub mod hosts;
pub mod linear;
mod network;
mod rng;
mod sockets;
mod until;
pub mod whole;
pub mod workload;

pub use binary::{program, squall};
pub use cluster::Cluster;
pub use daemon::Daemon;
pub use network::{Line, Network};
pub use rng::Rng;
pub use until::{until, until_at};
