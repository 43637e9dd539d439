//! The total of a percentile or of `mode` whose arguments are in a table.

use serde::{Deserialize, Serialize};
use squall::Value;

use super::nearby::Nearby;

/// The argument that a percentile or `mode` has selected. Checkpoints store this type.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Selection {
    /// Tells the call's entries from those of the group's other calls.
    pub number: i64,
    /// The arguments and copies that the table and the other fields do not include yet.
    pub pending: Vec<(Value, i64)>,
    /// The number of arguments.
    pub count: i64,
    /// The selected argument, or null if there is none.
    pub argument: Value,
    /// For a percentile, the number of arguments before the selected one. For `mode`, the copies of that one.
    pub rank: i64,
    pub result: Value,
    /// For a percentile, the entries after the selected one in the forward and in the backward order.
    #[serde(skip)]
    pub nearby: [Nearby; 2],
}
