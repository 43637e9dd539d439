//! The operators for updating results, which are streams of rows with weights.
//!
//! A removal can overtake the row that it removes. Every operator therefore sums weights, and treats a row whose sum is
//! not positive as absent.

mod batch;
mod candidates;
mod collected;
mod current;
mod delivery;
mod drain;
mod edges;
mod frames;
mod gathered;
mod held;
mod in_order;
mod marks;
mod moving;
mod multiset;
mod output;
mod over;
mod pace;
mod pair;
mod partition;
mod pending;
mod rows;
mod temporal;
mod top;
mod unmatched;
mod upserts;
mod values;
mod versions;

pub(crate) use batch::{Batch, JoinInput, split_weight};
pub(crate) use current::CurrentBolt;
pub use delivery::{BEFORE, DELETED, Delivery, OP, add_delivery};
pub(crate) use held::Stored;
pub(crate) use output::{MapChanges, Output};
pub(crate) use over::OverBolt;
pub(crate) use pace::Pace;
pub(crate) use pair::PairBolt;
pub(crate) use pending::row_bytes;
pub use rows::ChangesOptions;
pub(crate) use temporal::TemporalBolt;
pub(crate) use top::Top;
pub use upserts::{UpsertTable, add_upsert_router, add_upserts};
pub(crate) use values::Constants;

/// The stream that carries the changes of an updating result. Its fields are the result's columns and [`WEIGHT`].
pub const CHANGES: &str = "changes";

/// The last field of a change: an int that says how many copies of the row are added or, if it is negative, removed.
///
/// Changes from different tasks can arrive in any order, so a reader must sum the weights of equal rows.
pub const WEIGHT: &str = squall_sql::physical::WEIGHT;

/// Returns `true` if the topology sends barriers, with or without checkpoints.
fn has_barriers(context: &squall::BoltContext<'_>) -> bool {
    context.has_checkpoints() || squall_types::topology::settings::BARRIERS.is_set(context.config())
}

/// Returns the fields of a stream of changes.
pub(crate) fn with_weight(columns: &[String]) -> impl Iterator<Item = &str> {
    columns.iter().map(String::as_str).chain([WEIGHT])
}
