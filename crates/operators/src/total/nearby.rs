//! A copy of the stored arguments that follow a percentile's cursor.
//!
//! A scan reads a block from each run of the table. The cursor of a large group stays among the same few arguments for
//! many changes, so the copy saves most scans.

use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::RangeBounds as _;

use squall::SortKey;

/// All entries of a table from `start` to the last of `entries`, with their copies.
pub(crate) struct Nearby {
    start: Bound<SortKey>,
    entries: Vec<(SortKey, i64)>,
    /// The most entries that are kept.
    limit: usize,
}

impl Nearby {
    /// Keeps the result of a scan from `start`.
    pub fn new(start: Bound<SortKey>, entries: Vec<(SortKey, i64)>) -> Self {
        Self { start, limit: entries.len(), entries }
    }

    fn covers(&self, sort: &SortKey) -> bool {
        self.entries.last().is_some_and(|(last, _)| (self.start.as_ref(), Included(last)).contains(sort))
    }

    /// Returns the table's first entries from `start` on, or none if they are unknown.
    pub fn entries_from(&self, start: &Bound<SortKey>) -> &[(SortKey, i64)] {
        let is_covered = matches!(start, Included(sort) | Excluded(sort) if self.covers(sort));
        if !is_covered && *start != self.start {
            return &[];
        }

        let wanted = (start.as_ref(), Unbounded);
        &self.entries[self.entries.partition_point(|(sort, _)| !wanted.contains(sort))..]
    }

    /// Repeats a write to the table. An entry without copies is removed.
    pub fn write(&mut self, sort: &SortKey, copies: i64) {
        if !self.covers(sort) {
            return;
        }

        match self.entries.binary_search_by(|(other, _)| other.cmp(sort)) {
            Ok(index) if copies == 0 => drop(self.entries.remove(index)),
            Ok(index) => self.entries[index].1 = copies,
            Err(_) if copies == 0 => {}
            Err(index) => {
                self.entries.insert(index, (sort.clone(), copies));
                self.entries.truncate(self.limit);
            }
        }
    }
}

impl Default for Nearby {
    fn default() -> Self {
        Self::new(Unbounded, Vec::new())
    }
}
