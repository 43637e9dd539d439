//! Makes an aggregate by its rows' window emit each group once, when that window closes.

use crate::plan::nodes::{GroupBy, Grouping, Kind, Operand, Plan};

/// Aggregates a plan, by window if a key identifies that.
pub(in crate::plan) fn aggregate(input: Plan, mut group_by: GroupBy) -> Plan {
    let window = |(index, key): (usize, &Operand)| Some(Grouping::WindowKey(index, input.time_of(&key.item).window?));
    group_by.grouping = group_by.keys.iter().enumerate().find_map(window).unwrap_or(group_by.grouping);

    Kind::Aggregate(input, group_by).plan()
}
