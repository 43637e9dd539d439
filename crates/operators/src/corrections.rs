//! Decides how a window can pass on rows that come after idleness has closed it.

use std::collections::BTreeSet;

use squall_sql::stage::{Aggregate, Aggregation, Item, Operator, StageInput, Step, Transform, Window};
use squall_sql::{Expr, Query};

/// The stream on which a query with [`Corrections::Both`] emits complete results.
pub const COMPLETE: &str = "complete";

/// The number of columns between the keys and the aggregates of a window's result.
const WINDOW_COLUMNS: usize = 3;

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
    // For each stage, whether its rows come from a window.
    let mut windowed = Vec::new();
    query.stages().iter().all(|stage| {
        let reads_window = stage.inputs.iter().any(|input| matches!(input, StageInput::Stage(from) if windowed[*from]));
        windowed.push(reads_window || matches!(stage.operator, Operator::Window(..)));
        match stage.operator {
            _ if stage.is_weighted => false,
            // Stages before the window emit no corrections.
            Operator::Map | Operator::Call(_) | Operator::Watermark
                if !reads_window && stage.keys == 0 && query.is_stateful() =>
            {
                true
            }
            Operator::Combine(..) => !reads_window,
            Operator::Window(_, Window::Fixed(_)) => stage.transform.steps.is_empty(),
            Operator::Map | Operator::Call(_) => {
                stage.transform.steps.iter().all(|step| !matches!(step, Step::Filter(_)))
            }
            _ => false,
        }
    })
}

/// Returns the output columns that add up over several results for one window, or `None` if such results would be wrong.
pub fn additive_columns(query: &Query) -> Option<Columns> {
    trace(query, None).filter(|columns| !columns.is_empty())
}

/// Returns the output columns that still add up if these columns of the stream `input` do. They are empty if the query
/// sums them itself. Returns `None` if the query needs complete values.
pub fn additive_columns_through(query: &Query, input: &str, columns: &Columns) -> Option<Columns> {
    trace(query, Some((input, columns)))
}

/// Follows partial values through the stages. They come from `input`, or else from the query's own windows.
fn trace(query: &Query, input: Option<(&str, &Columns)>) -> Option<Columns> {
    let mut outputs: Vec<Columns> = Vec::new();
    (!query.output().has_changes).then_some(())?;
    for stage in query.stages() {
        let of = |from: &StageInput| match from {
            StageInput::Stream(name) => input.filter(|(own, _)| own == name).map(|(_, columns)| columns.clone()),
            StageInput::Stage(index) => Some(outputs[*index].clone()),
        };
        let partial: Columns = stage.inputs.iter().filter_map(of).flatten().collect();
        let output = match &stage.operator {
            Operator::Window(calls, _) if input.is_none() => {
                calls.aggregates.iter().all(Aggregate::is_additive).then_some(())?;
                let first = calls.keys + WINDOW_COLUMNS;
                project(&stage.transform, &(first..first + calls.aggregates.len()).collect())?
            }
            _ if partial.is_empty() => partial,
            Operator::Map | Operator::Call(_) => project(&stage.transform, &partial)?,
            Operator::Combine(calls, _) => sums(calls, calls.keys + 1, &project(&stage.transform, &partial)?)?,
            Operator::Group(calls) => sums(calls, calls.keys, &partial)?,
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

/// Returns the output columns that copy a partial one. Fails if there is none, or if anything is computed from one.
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
