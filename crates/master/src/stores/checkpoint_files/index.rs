//! The names and sizes of one topology's files on this master.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::retention::lineage_of;

/// A file counts as at least this size, which limits the number of files.
pub(super) const MIN_FILE_BYTES: u64 = 64 << 10;

/// The files of one topology. Running totals keep the cost of a write independent of their number.
#[derive(Default)]
pub(super) struct Files {
    sizes: BTreeMap<String, u64>,
    /// The bytes that count towards the quota, by lineage.
    totals: BTreeMap<Option<u64>, u64>,
}

impl Files {
    pub fn insert(&mut self, name: String, size: u64) {
        self.remove(&name);
        *self.totals.entry(lineage_of(&name)).or_default() += size.max(MIN_FILE_BYTES);
        self.sizes.insert(name, size);
    }

    pub fn remove(&mut self, name: &str) {
        let Some(size) = self.sizes.remove(name) else { return };
        *self.totals.entry(lineage_of(name)).or_default() -= size.max(MIN_FILE_BYTES);
        self.totals.retain(|_, total| *total > 0);
    }

    pub fn size(&self, name: &str) -> Option<u64> {
        self.sizes.get(name).copied()
    }

    pub fn len(&self) -> usize {
        self.sizes.len()
    }

    /// Iterates over the names that follow `after`, in ascending order.
    pub fn names_after(&self, after: &str) -> impl Iterator<Item = String> {
        self.sizes.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).map(|(name, _)| name.clone())
    }

    /// Returns the bytes that count towards the quota once a file is written, or 0 if its lineage is exempt.
    pub fn usage_with(&self, name: &str, size: u64, exempt: &BTreeSet<u64>) -> u64 {
        let counts = |lineage: Option<u64>| lineage.is_none_or(|lineage| !exempt.contains(&lineage));
        if !counts(lineage_of(name)) {
            return 0;
        }

        let total: u64 = self.totals.iter().filter(|(lineage, _)| counts(**lineage)).map(|(_, total)| total).sum();
        let replaced = self.size(name).map_or(0, |size| size.max(MIN_FILE_BYTES));
        total - replaced + size.max(MIN_FILE_BYTES)
    }
}
