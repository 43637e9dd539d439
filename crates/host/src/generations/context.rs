//! The data that all generations of a slot process share.

use std::sync::Arc;

use squall_component::checkpoint::storage::{Storage, Watched};
use squall_component::health::Health;
use squall_component::program::Program;
use squall_runtime::{Membership, Options};
use squall_types::cluster::TopologyVersion;

/// The inputs that all generations of a process share.
pub struct Setup {
    /// The topology, with its store.
    pub program: Program,
    /// The options of each generation's slot.
    pub options: Options,
    /// The slot's identity and transport. Each generation replaces the placement in it with its own.
    pub membership: Membership,
    /// The address at which peers reach this process.
    pub address: String,
    /// The topology's version.
    pub version: TopologyVersion,
    /// Identifies the version, package and settings. Only processes with the same one form a generation.
    pub fingerprint: String,
}

/// The setup, the checkpoint store and the health that the coordinator and the member share.
pub(super) struct Context {
    pub setup: Setup,
    pub storage: Storage,
    /// The external store of `storage`, if it has one.
    pub external: Option<Arc<Watched>>,
    pub health: Health,
}
