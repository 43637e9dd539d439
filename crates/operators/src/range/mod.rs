//! Indexes by which a join on inequalities finds a row's partners among many rows with the same key.

mod cache;
mod intervals;

pub(crate) use cache::{Location, RangeIndexes};
pub(crate) use intervals::Intervals;

/// A key with fewer rows is scanned.
pub(crate) const MIN_INDEXED_ROWS: usize = 64;
