//! Finds the ways in which a plan can pass on rows that come after idleness has closed their window.

use std::collections::BTreeSet;

use super::nodes::{Aggregation, Input, Operator, Origin, PhysicalPlan, WINDOW_COLUMNS, WindowAggregate};
use super::transform::{Item, Step, Transform};
use super::window::Window;
use crate::Expr;
use crate::aggregate::Aggregate;

type Columns = BTreeSet<usize>;

impl PhysicalPlan {
    /// Returns `true` if every new result of a window reaches the output, where it can replace the previous one.
    pub fn can_complete(&self) -> bool {
        let is_stateful = self.nodes.iter().any(|node| node.keys > 0);
        // For each earlier node, whether its rows come from a window.
        let mut windowed: Vec<bool> = Vec::new();

        self.nodes.iter().all(|node| {
            let reads_window = node.inputs.iter().filter_map(Input::node).any(|from| windowed[from]);
            windowed.push(reads_window || matches!(node.operator, Operator::Window(_)));

            let steps = &node.transform.steps;
            match node.operator {
                _ if node.output.is_retract() => false,
                // Nodes before the window emit no corrections.
                Operator::Map | Operator::Call(_) | Operator::Watermark
                    if !reads_window && node.keys == 0 && is_stateful =>
                {
                    true
                }
                Operator::Combine(_) => !reads_window,
                Operator::Window(WindowAggregate { window: Window::Fixed(_), .. }) => steps.is_empty(),
                Operator::Map | Operator::Call(_) => steps.iter().all(|step| !matches!(step, Step::Filter(_))),
                _ => false,
            }
        })
    }

    /// Returns the output columns that add up over several results for one window, or `None` if such results would be
    /// wrong.
    pub fn additive_columns(&self) -> Option<Columns> {
        trace(self, None).filter(|columns| !columns.is_empty())
    }

    /// Returns the output columns that still add up if these columns of the stream `input` do. They are empty if the
    /// plan sums them itself. Returns `None` if it needs complete values.
    pub fn additive_columns_through(&self, input: &str, columns: &Columns) -> Option<Columns> {
        trace(self, Some((input, columns)))
    }
}

/// Follows partial values through the nodes. They come from `input`, or else from the query's own windows.
fn trace(plan: &PhysicalPlan, input: Option<(&str, &Columns)>) -> Option<Columns> {
    let mut outputs: Vec<Columns> = Vec::new();
    (!plan.nodes.last()?.output.is_retract()).then_some(())?;
    for node in &plan.nodes {
        let of = |own: &Input| match &own.from {
            Origin::Stream(name) => input.filter(|(own, _)| own == name).map(|(_, columns)| columns.clone()),
            Origin::Node(index) => Some(outputs[*index].clone()),
        };
        let partial: Columns = node.inputs.iter().filter_map(of).flatten().collect();
        let output = match &node.operator {
            // The rows after a pause can move a session's bounds, so its parts would look like different sessions.
            Operator::Window(WindowAggregate { window: Window::Session { .. }, .. }) if input.is_none() => return None,
            Operator::Window(WindowAggregate { aggregation: calls, .. }) if input.is_none() => {
                calls.aggregates.iter().all(Aggregate::is_additive).then_some(())?;
                let first = calls.keys + WINDOW_COLUMNS.len();
                project(&node.transform, &(first..first + calls.aggregates.len()).collect())?
            }
            _ if partial.is_empty() => partial,
            Operator::Map | Operator::Call(_) => project(&node.transform, &partial)?,
            Operator::Combine(it) => {
                sums(&it.aggregation, it.aggregation.keys + 1, &project(&node.transform, &partial)?)?
            }
            Operator::Aggregate(it) if node.output.is_upsert() => sums(&it.aggregation, it.aggregation.keys, &partial)?,
            _ => return None,
        };
        outputs.push(output);
    }
    outputs.pop()
}

/// Returns no columns if the partial ones are exactly the arguments from `first` on, and all are summed.
fn sums(calls: &Aggregation, first: usize, partial: &Columns) -> Option<Columns> {
    let are_arguments = partial.iter().copied().eq(first..first + calls.aggregates.len());
    (are_arguments && calls.aggregates.iter().all(Aggregate::is_sum)).then(Columns::new)
}

/// Returns the output columns that copy a partial aggregate.
///
/// Returns `None` if no output column does, or if the transform computes a value from a partial aggregate.
fn project(transform: &Transform, partial: &Columns) -> Option<Columns> {
    let reads = |expr: &Expr| expr.columns().iter().any(|column| partial.contains(column));
    let is_used = |step: &Step| match step {
        Step::Filter(expr) | Step::Unnest(expr) | Step::UnnestNumbered { list: expr, .. } => reads(expr),
        Step::Lookup(lookup) => {
            lookup.conditions.iter().any(reads)
                || lookup.stream_keys.iter().any(|key| copies(key, partial) != Some(false))
        }
        Step::Compute(item) => copies(item, partial) != Some(false),
        Step::Repeat(_) => true,
        Step::WindowTime { .. } | Step::Windows { .. } | Step::Spans { .. } => false,
    };
    let copied = transform.items.iter().map(|item| copies(item, partial)).collect::<Option<Vec<_>>>()?;
    let columns: Columns = (0..copied.len()).filter(|column| copied[*column]).collect();
    (!columns.is_empty() && !transform.steps.iter().any(is_used)).then_some(columns)
}

/// Returns whether an item is a partial column, or `None` if it computes something from one.
fn copies(item: &Item, partial: &Columns) -> Option<bool> {
    let is_free = |expr: &Expr| expr.columns().iter().all(|column| !partial.contains(column));
    match item {
        Item::Column(column) => Some(partial.contains(column)),
        Item::Constant(_) => Some(false),
        Item::Expr(expr) => is_free(expr).then_some(false),
        Item::Float(item) | Item::Number(_, item) | Item::Shifted(item, _) | Item::Json(item) => copies(item, partial),
        Item::Filtered(condition, item) => copies(item, partial).filter(|_| is_free(condition)),
        Item::Converted(..) | Item::Packed(..) => {
            item.columns().iter().all(|column| !partial.contains(column)).then_some(false)
        }
    }
}
