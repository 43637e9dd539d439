//! Work that a source does for its only reader, on the threads that decode its records.

use std::fmt::Debug;

use squall_types::topology::Fields;
use squall_types::vector::Block;

/// The filters and expressions of a source's reader, in a form that runs over columns.
///
/// The source's stream has additional [fields](precomputed_fields). They are null in a plain row, which the reader
/// evaluates itself. So only the reader rejects a row, and a source may leave out the work for any batch.
pub trait Precompute: Debug + Send + Sync {
    /// Returns the number of additional fields after the first.
    fn values(&self) -> usize;

    /// Returns the rows that have the same effect on the reader as those of `block`, or `None` if a row fails.
    fn reduce(&self, block: &Block) -> Option<Reduction>;
}

/// The rows that replace a whole batch.
#[derive(Clone, Debug)]
pub struct Reduction {
    /// The rows, with the source's own fields and the additional ones.
    pub rows: Block,
    /// The number of further rows that they carry in an additional field. Metrics count these too.
    pub carried: usize,
}

/// Returns the names of the fields that a source appends to its own.
pub fn precomputed_fields(work: &dyn Precompute) -> Vec<String> {
    let mut fields = vec![Fields::PRECOMPUTED.to_owned()];
    for number in 1..=work.values() {
        fields.push(format!("{}.{number}", Fields::PRECOMPUTED));
    }
    fields
}
