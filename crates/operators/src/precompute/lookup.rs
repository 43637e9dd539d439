//! Joins a block with a table.

use squall::Value;
use squall_sql::physical::Lookup;
use squall_types::vector::Vector;

use super::{Selected, positions};
use crate::table_index::Index;

/// A block may grow by this factor. The bolt expands larger results row by row, within its limits.
const MAX_GROWTH: usize = 4;
const MAX_BYTES: usize = 4 << 20;

/// Returns `false` if a condition decides whether a row counts as matched.
pub(super) fn is_supported(lookup: &Lookup) -> bool {
    !lookup.stream_keys.is_empty() && (!lookup.outer || lookup.conditions.is_empty())
}

/// Appends the table's columns to the rows that match. `needed` marks the columns that later steps read.
pub(super) fn run(lookup: &Lookup, index: &Index, needed: &[bool], selected: &mut Selected) -> Option<()> {
    let block = &selected.block;
    let keys: Vec<_> = lookup.stream_keys.iter().map(|key| key.eval_block(block)).collect::<Option<_>>()?;

    let mut rows = Vec::with_capacity(block.rows());
    let mut matches = Vec::with_capacity(block.rows());
    for (row, key) in (0..).zip(index.numbers(&keys)) {
        let found = index.positions(key as usize);
        if matches.len() + found.len() > MAX_GROWTH * block.rows() {
            return None;
        }

        if found.is_empty() && lookup.outer {
            rows.push(row);
            matches.push(index.rows() as u32);
        }
        for position in found {
            rows.push(row);
            matches.push(position);
        }
    }

    let tested = Vec::from_iter(lookup.conditions.iter().flat_map(squall_sql::Expr::columns).copied());
    let is_needed = |column: usize| needed[column] || tested.contains(&column);
    let first = block.columns().len();
    selected.keep(rows, is_needed);
    for column in 0..lookup.width {
        selected.block.push(match is_needed(first + column) {
            true => index.column(column).gather(&matches),
            false => Vector::constant(Value::Null, matches.len()),
        });
    }

    for condition in &lookup.conditions {
        let rows = positions(&condition.test_block(&selected.block)?);
        selected.keep(rows, is_needed);
    }
    (selected.block.bytes() <= MAX_BYTES).then_some(())
}
