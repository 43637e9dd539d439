//! Moves the expressions of a query's first node to the threads that decode its input.

use std::fmt;

use squall::Value;
use squall_component::source::Precompute;
use squall_sql::Expr;
use squall_sql::physical::{Item, Operator, PhysicalNode, Step, Transform, forget_repeats};

/// The filters and expressions of a node that a source can evaluate.
pub struct Precomputation {
    filters: Vec<Expr>,
    expressions: Vec<Expr>,
    shares_repeats: bool,
}

impl Precomputation {
    /// Returns `None` if the node has no expression, or does more than filter before it computes its columns.
    pub fn of(node: &PhysicalNode) -> Option<Self> {
        let is_first_step = matches!(node.operator, Operator::Map | Operator::Partial(_));
        if !is_first_step || node.inputs.len() != 1 || node.input.is_retract() || node.output.is_retract() {
            return None;
        }

        let sharing = node.transform.sharing_repeats();
        let transform = sharing.as_ref().unwrap_or(&node.transform);

        let mut filters = Vec::new();
        for step in &transform.steps {
            let Step::Filter(condition) = step else { return None };
            filters.push(condition.clone());
        }

        let mut expressions = Vec::new();
        for item in &transform.items {
            expressions.extend(precomputed(item).cloned());
        }

        if expressions.is_empty() {
            return None;
        }
        Some(Self { filters, expressions, shares_repeats: sharing.is_some() })
    }

    /// Returns the columns that the first filter reads.
    pub fn tested_columns(&self) -> Vec<usize> {
        self.filters.iter().take(1).flat_map(Expr::columns).copied().collect()
    }

    #[inline]
    fn begin_row(&self) {
        if self.shares_repeats {
            forget_repeats();
        }
    }
}

impl fmt::Debug for Precomputation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Precomputation").field("values", &self.values()).finish_non_exhaustive()
    }
}

impl Precompute for Precomputation {
    fn values(&self) -> usize {
        self.expressions.len()
    }

    fn test(&self, row: &[Value]) -> Option<bool> {
        self.begin_row();
        self.filters.first().map_or(Some(true), |filter| filter.test(row).ok())
    }

    fn compute(&self, row: &[Value], has_passed: bool, values: &mut Vec<Value>) -> bool {
        if !has_passed {
            self.begin_row();
        }

        for filter in self.filters.iter().skip(usize::from(has_passed)) {
            if !matches!(filter.test(row), Ok(true)) {
                return false;
            }
        }

        for expression in &self.expressions {
            let Ok(value) = expression.eval(row) else { return false };
            values.push(value);
        }
        true
    }
}

/// Returns the expression of an item if a source computes it. Only the reader numbers its rows.
fn precomputed(item: &Item) -> Option<&Expr> {
    match item {
        Item::Expr(expr) if !expr.is_arrival() => Some(expr),
        _ => None,
    }
}

/// Returns the work that remains of `transform` for a row that ends with the results of its [`Precomputation`].
pub(crate) fn remainder(transform: &Transform) -> Transform {
    let mut remainder = Transform { steps: Vec::new(), ..transform.clone() };

    // The first appended field only marks the row.
    let mut column = transform.input.len();
    for item in &mut remainder.items {
        if precomputed(item).is_some() {
            column += 1;
            *item = Item::Column(column);
        }
    }
    remainder
}
