//! Identifiers of checkpoints, and the file names derived from them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The prefix of the section names of files that hold sorted runs.
pub(super) const RUN_SECTION: &str = "run";
/// The section name of the files that came from a savepoint.
pub(super) const IMPORTED_SECTION: &str = "imported";

/// The prefix of the section names of a sink's staged output.
pub(super) const STAGED_SECTION: &str = "staged";
/// The generation of a shadow has this bit, and its version's number in the bits from [`VERSION_SHIFT`] on.
const SHADOW_BIT: u64 = 1 << 62;
const VERSION_SHIFT: u32 = 32;
/// Precedes the number in the file names of a shadow. Release 0.5 does not recognise those, and so never deletes them.
const SHADOW_MARK: &str = "s";

/// Returns the generation before the first one of a version's shadow.
pub(crate) const fn shadow_generation(version: u64) -> u64 {
    SHADOW_BIT | version << VERSION_SHIFT
}

/// Returns the version whose shadow has this generation, or `None` for the generation of a running version.
pub(crate) const fn shadow_version(generation: u64) -> Option<u64> {
    if generation & SHADOW_BIT == 0 { None } else { Some((generation & !SHADOW_BIT) >> VERSION_SHIFT) }
}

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
        let mark = if shadow_version(self.generation).is_some() { SHADOW_MARK } else { "" };
        format!("{}-{mark}{}-{}-{section}-{ordinal}", self.lineage, self.number, self.generation)
    }

    /// Returns `true` if later checkpoints may refer to the file with this name.
    pub(crate) fn may_share(name: &str) -> bool {
        let Some(section) = name.split('-').nth(3) else { return false };
        section.starts_with(RUN_SECTION) || section.starts_with(STAGED_SECTION) || section == IMPORTED_SECTION
    }

    /// Returns the checkpoint that a file belongs to, or `None` for any other name.
    pub(crate) fn of_file(name: &str) -> Option<Self> {
        let [lineage, number, generation, _, _] = name.split('-').collect::<Vec<_>>()[..] else { return None };
        let lineage = Lineage(u64::from_str_radix(lineage, 16).ok().filter(|_| lineage.len() == 16)?);
        let number = number.strip_prefix(SHADOW_MARK).unwrap_or(number);
        Some(Self { lineage, generation: generation.parse().ok()?, number: number.parse().ok()? })
    }
}
