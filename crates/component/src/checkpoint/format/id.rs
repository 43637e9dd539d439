//! Identifiers of checkpoints, and the file names derived from them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The prefix of the section names of files that hold sorted runs.
pub(super) const RUN_SECTION: &str = "run";
/// The section name of the files that came from a savepoint.
pub(super) const IMPORTED_SECTION: &str = "imported";

/// Identifies one history of checkpoints. A new topology, or one restored from a savepoint, gets a random lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lineage(u64);

impl Lineage {
    /// Creates a lineage from its number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// Formats the lineage as 16 hexadecimal digits.
impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Identifies one attempt at a checkpoint. At most one attempt at each number commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CheckpointId {
    /// The history that the checkpoint belongs to.
    pub lineage: Lineage,
    /// The generation that wrote it.
    pub generation: u64,
    /// The checkpoint's number, from 1. Numbers continue across generations.
    pub number: u64,
}

impl CheckpointId {
    /// Returns the name of one of the checkpoint's files.
    pub(super) fn file_name(self, section: &str, ordinal: usize) -> String {
        format!("{}-{}-{}-{section}-{ordinal}", self.lineage, self.number, self.generation)
    }

    /// Returns `true` if later checkpoints may refer to the file with this name.
    pub(crate) fn may_share(name: &str) -> bool {
        name.split('-').nth(3).is_some_and(|section| section.starts_with(RUN_SECTION) || section == IMPORTED_SECTION)
    }

    /// Returns the checkpoint that a file belongs to, or `None` for any other name.
    pub(crate) fn of_file(name: &str) -> Option<Self> {
        let [lineage, number, generation, _, _] = name.split('-').collect::<Vec<_>>()[..] else { return None };
        let lineage = Lineage(u64::from_str_radix(lineage, 16).ok().filter(|_| lineage.len() == 16)?);
        Some(Self { lineage, generation: generation.parse().ok()?, number: number.parse().ok()? })
    }
}
