//! The parts of a sink's entry that describe output which has not reached its target.

use serde::{Deserialize, Serialize};

use super::Section;

/// Describes the tables in which a sink's task keeps rows back, and remembers the keys that it has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutboxEntry {
    /// A hash of the target and the key, if the task remembers the keys that it has written.
    pub remembers: Option<u64>,
    /// Whether the target may have keys from this sink that the task does not remember.
    pub lacks_keys: bool,
    /// A hash of the names of the input's columns and of the key.
    pub form: u64,
    /// The number of rows that wait.
    pub rows: u64,
    /// Their size in memory.
    pub bytes: u64,
    /// The number of deletions among them.
    pub deletions: u64,
    /// The number of keys that a rebuild deletes with this checkpoint.
    pub deleted: u64,
    /// Whether some of them are stored by key.
    pub has_keyed_rows: bool,
    /// Whether the counts are estimates, as after a rescale.
    pub is_estimate: bool,
}

/// The output that a task has staged at an earlier checkpoint, and may not have committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwedOutput {
    /// The number of that checkpoint.
    pub checkpoint: u64,
    /// The index of the task that has staged it.
    pub index: u16,
    /// The output.
    pub staged: Section,
    /// Whether it is known to be committed, so that the sink only verifies it.
    pub is_committed: bool,
    /// Whether a rescale has since given some of its keys to other tasks, whose rows must not overtake it.
    #[serde(default)]
    pub is_rescaled: bool,
}

impl OwedOutput {
    /// Returns `true` if the sink's other tasks must write nothing yet.
    pub fn holds_others(&self) -> bool {
        self.is_rescaled && !self.is_committed
    }
}
