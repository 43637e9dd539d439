//! Decides how a window can pass on rows that come after idleness has closed it.

use std::collections::BTreeSet;

use squall_sql::Query;

/// The stream on which a query with [`Corrections::Both`] emits complete results.
pub const COMPLETE: &str = "complete";

/// The output of a window that gets more rows after idleness has closed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Corrections {
    /// Nothing. The rows are late.
    #[default]
    None,
    /// The complete new result, for readers that replace rows by key. It needs [`can_complete`]. Other queries must also
    /// remove rows, and need [`Query::with_retractions`].
    Complete,
    /// A result for the new rows alone, for readers that append. It needs [`additive_columns`].
    Additive,
    /// Additive results on the default stream, and complete ones on [`COMPLETE`]. The query must end with its window.
    Both,
}

type Columns = BTreeSet<usize>;

/// Returns `true` if every new result of a window reaches the query's output, where it can replace the previous one.
pub fn can_complete(query: &Query) -> bool {
    query.lowered().can_complete()
}

/// Returns the output columns that add up over several results for one window, or `None` if such results would be wrong.
pub fn additive_columns(query: &Query) -> Option<Columns> {
    query.lowered().additive_columns()
}

/// Returns the output columns that still add up if these columns of the stream `input` do. They are empty if the query
/// sums them itself. Returns `None` if the query needs complete values.
pub fn additive_columns_through(query: &Query, input: &str, columns: &Columns) -> Option<Columns> {
    query.lowered().additive_columns_through(input, columns)
}
