//! The desired state of a slot process, as its worker sets it.

use squall_types::cluster::{Placement, Revision, SlotId};

/// The desired state of a slot process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The placement of the topology's executors.
    pub placement: Placement,
    /// Whether spouts may emit.
    pub active: bool,
    /// The slot's role in an upgrade, if one is in progress.
    pub part: Option<Part>,
}

/// A slot's role in an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Spouts stop, and are closed once their trees have finished.
    Close(Revision),
    /// The topology is paused, and its state may be copied.
    Keep(Revision),
    /// Copies the keyed state from the old version's slots at these addresses.
    Take(Revision, Vec<(SlotId, String)>),
    /// The topology is killed: spouts have stopped, and their trees finish.
    Rest(Revision),
}

impl Part {
    /// Returns the step of the upgrade.
    pub const fn step(&self) -> Revision {
        match self {
            Self::Close(step) | Self::Keep(step) | Self::Take(step, _) | Self::Rest(step) => *step,
        }
    }
}
