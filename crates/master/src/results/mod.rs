//! The master's result server, which is a child process, so that no query can endanger the Raft log.
//!
//! The two talk gRPC over Unix sockets in a private folder. The master serves its feed on [`FEED_SOCKET`], and passes
//! clients' calls on to [`SERVER_SOCKET`]. The child's standard input is the listener for PostgreSQL's protocol.

mod chains;
mod handle;
mod protocol;

pub(crate) use chains::Chains;
pub(crate) use handle::{ResultServer, declared_results, declared_sources};
pub use protocol::{ARGUMENT, ChildSettings, FEED_SOCKET, SERVER_SOCKET};
