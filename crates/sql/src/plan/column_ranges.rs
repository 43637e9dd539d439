//! Decides from the least and greatest values of some rows that a filter drops them all.

use sqlparser::ast::{self, BinaryOperator};
use squall_types::result::{FORMAT, Layout};
use squall_types::{Column, Value};

use super::clauses::unparenthesized;
use super::key_ranges::{Bounds, Regions};
use super::predicate::conjuncts;
use crate::Expr;

/// The values that a row needs to pass a filter.
///
/// Only the comparisons with constants at the start of the filter count. A row that they drop cannot fail in a later part.
#[derive(Clone, Debug)]
pub struct ColumnRanges {
    columns: Vec<usize>,
    /// Alternative bounds for those columns.
    regions: Vec<Vec<Bounds>>,
}

/// Returns `false` if [`Regions`] could pass over a part of a condition.
fn is_examined_whole(syntax: &ast::Expr) -> bool {
    match unparenthesized(syntax) {
        ast::Expr::BinaryOp { left, op: BinaryOperator::Or, right } => {
            is_examined_whole(left) && is_examined_whole(right)
        }
        ast::Expr::BinaryOp { op: BinaryOperator::And, .. } => false,
        ast::Expr::BinaryOp { left: operand, .. } | ast::Expr::In { expr: operand, .. } => {
            !matches!(unparenthesized(operand), ast::Expr::Tuple(_))
        }
        _ => true,
    }
}

impl ColumnRanges {
    /// Returns the ranges of a filter over rows with these columns, if it has any.
    pub fn of(filter: &Expr, columns: &[Column]) -> Option<Self> {
        let key = Vec::from_iter(filter.columns().iter().copied());
        let layout = Layout { format: FORMAT, columns: columns.to_vec(), key, order: None, identity: Vec::new() };

        let parts = conjuncts(filter.syntax()?).into_iter().take_while(|part| is_examined_whole(part));
        let regions = Regions::of_parts(parts, filter, &layout).into_bounds()?;
        Some(Self { columns: layout.key, regions })
    }

    /// Returns `false` if the filter drops all of some rows. `extremes` has the least and the greatest value of each
    /// column for which they are known, and which has no nulls.
    pub fn may_pass(&self, extremes: &[Option<[Value; 2]>]) -> bool {
        let bounds = |column: &usize| match extremes.get(*column).cloned().flatten() {
            Some([low, high]) => Bounds { low: Some(low), high: Some(high) },
            None => Bounds::default(),
        };

        let known = Vec::from_iter(self.columns.iter().map(bounds));
        self.regions.iter().any(|region| region.iter().zip(&known).all(|(a, b)| a.intersection(b).is_some()))
    }
}

#[cfg(test)]
mod tests {
    use squall_types::DataType;

    use super::*;
    use crate::{Catalog, StreamSchema};

    #[test]
    fn only_comparisons_that_run_first_drop_rows() {
        let columns =
            vec![Column::new("x", DataType::Int), Column::new("n", DataType::Int), Column::new("t", DataType::Text)];
        let mut catalog = Catalog::default();
        catalog.streams.insert("s".into(), StreamSchema::new(columns.clone()));

        let extremes = [None, Some([10, 20].map(Value::Int)), Some(["b", "d"].map(Value::from))];
        let may_pass = |condition: &str| {
            let query = crate::plan(&format!("SELECT x FROM s WHERE {condition}"), &catalog).unwrap();
            ColumnRanges::of(&query.filter("s").unwrap(), &columns).is_none_or(|ranges| ranges.may_pass(&extremes))
        };

        for dropping in [
            "n > 21",
            "9 >= n",
            "n IN (1, 30) OR t = 'e'",
            "x = 1 AND n BETWEEN 21 AND 30 AND 1 / x > 0",
            "t LIKE 'e%'",
        ] {
            assert!(!may_pass(dropping), "{dropping}");
        }
        for passing in [
            "n >= 20",
            "n <> 5",
            "NOT n > 21",
            "n > 21 OR x = 1",
            "n > 19.5",
            "t LIKE 'd%'",
            "1 / x > 0 AND n > 21",
            "n > 21 OR (1 / x > 0 AND n < 5)",
        ] {
            assert!(may_pass(passing), "{passing}");
        }
    }
}
