//! Leaves out a `DISTINCT` over rows that have a unique key.

use super::window_key::aggregate;
use crate::plan::nodes::{GroupBy, Grouping, Operand, Plan};

/// Removes duplicate rows.
pub(in crate::plan) fn distinct(input: Plan) -> Plan {
    if !input.keys.is_empty() {
        return input;
    }
    let keys = (0..input.width()).map(|column| Operand::of_column(&input, column)).collect();
    aggregate(input, GroupBy { keys, calls: Vec::new(), grouping: Grouping::All })
}
