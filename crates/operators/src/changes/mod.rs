//! Updating results, as streams of rows with weights.

mod latest;

pub(crate) use latest::Latest;

/// The stream that carries the changes of an updating result. Its fields are the result's columns and [`WEIGHT`].
pub const CHANGES: &str = "changes";

/// The last field of a change: an int that says how many copies of the row are added or, if it is negative, removed.
///
/// Changes from different tasks can arrive in any order, so a reader must sum the weights of equal rows.
pub const WEIGHT: &str = "squall.weight";

/// Returns the fields of a stream of changes.
pub(crate) fn with_weight(columns: &[String]) -> impl Iterator<Item = &str> {
    columns.iter().map(String::as_str).chain([WEIGHT])
}
