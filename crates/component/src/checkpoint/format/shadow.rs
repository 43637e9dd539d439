//! The parts of a manifest that only a rebuild's shadow writes.

use serde::{Deserialize, Serialize};

use super::{Checkpoint, Section};

/// The round of a shadow in which a checkpoint was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShadowEntry {
    /// The running version's checkpoint that the previous round has reached.
    pub from: Option<Checkpoint>,
    /// The one that this round reads up to.
    pub to: Checkpoint,
    /// The records that the replay has rejected so far. Each section has one record, a list of changes.
    pub rejected: Vec<Section>,
    /// The number of records and stored rows that earlier generations have read.
    pub read_before: u64,
}

/// The progress of one task in a round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplayEntry {
    /// Whether the task has work left.
    pub is_behind: bool,
    /// The next key group of the running version's state that it must compare.
    pub next_group: u16,
    /// The records or stored rows that it has read in this generation, as far as it knows.
    pub read: u64,
    /// The number that it has yet to read.
    pub left: u64,
}
