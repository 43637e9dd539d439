//! The data that all generations of a slot process share.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_component::checkpoint::storage::{Storage, Watched};
use squall_component::health::Health;
use squall_component::program::{Program, ProgramExt as _};
use squall_component::spout_task::KeptSpouts;
use squall_runtime::{Membership, Options};
use squall_types::TaskId;
use squall_types::cluster::{Peer, Placement, TopologyVersion};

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

impl Context {
    /// Returns the plain spouts that stay open between this process's generations.
    pub(super) fn kept_spouts(&self) -> &KeptSpouts {
        self.setup.program.kept_spouts()
    }

    /// Returns the tasks that a placement gives to this slot.
    pub(super) fn own_tasks(&self, placement: &Placement) -> BTreeSet<TaskId> {
        placement.slots.get(&self.setup.membership.own).into_iter().flat_map(Peer::tasks).collect()
    }
}
