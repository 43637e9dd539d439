//! Transport between hosts: one message stream per peer, and one call per snapshot.

mod peers;
mod service;

use tonic::transport::Channel;

pub(crate) use self::peers::Peers;
pub use self::service::RaftService;

/// Opens connections to peers.
pub trait Dial: Send + Sync + 'static {
    /// Returns a channel to `host:port`, which connects lazily and reconnects as needed.
    fn channel(&self, address: &str) -> Channel;
}

/// The maximum message size in bytes: the largest command plus overhead.
pub(crate) const MAX_MESSAGE_BYTES: usize = 24 << 20;
