//! Decides which fields and records a source need not decode, and what it computes for its reader.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use squall::{DataType, Value};
use squall_formats::{Filter, Pushdown, RangeFilter};
use squall_sql::Expr;
use squall_sql::physical::{ColumnRanges, Operator};

use crate::document::{Item, Node};
use crate::keys::{Dialect, ErrorPolicy};
use crate::model::{Component, Kind, Pipeline};
use crate::plan::Plan;

/// Once this many consecutive rows have passed a filter, the next `PAUSED_ROWS` are not tested. That happens rarely
/// unless about nine rows in ten pass.
const PAUSE_AFTER: u32 = 32;
const PAUSED_ROWS: u32 = 1_024;

/// Returns the work that `source` may skip without changing any output.
pub(super) fn plan(pipeline: &Pipeline, source: &Component) -> Pushdown {
    let schema = pipeline.schema_of(source);
    let is_read = |id: &str, stream: &str| !pipeline.readers(&format!("{id}.{stream}")).is_empty();
    // The runtime adds the arrival time after the decoder has run.
    let is_decoded = |column: &usize| Some(*column) != schema.arrival_time;
    let mut pushdown = Pushdown { event_time: schema.event_time.filter(is_decoded), ..Pushdown::default() };
    // Late rows are passed on whole, and a skipped field could hide a bad record.
    if is_read(&source.id, "late") || is_read(&source.id, "rejected") || source.common.on_error == ErrorPolicy::Fail {
        return pushdown;
    }
    let readers = pipeline.readers(&source.id);
    let queries = readers.iter().map(|reader| match &reader.kind {
        Kind::Query { query, .. } => Some(query),
        _ => None,
    });
    let Some(queries) = queries.collect::<Option<Vec<_>>>() else { return pushdown };
    // An invalid or missing value can reject its record, so such fields are decoded even if nothing uses them.
    let can_fail = |index: &usize| {
        let column = &schema.columns[*index];
        let path = ["spout", &source.id, "fields", &column.name, "required"];
        let required = path.into_iter().try_fold(&pipeline.root, Node::get);
        column.data_type != DataType::Text || required.is_some_and(|node| node.item == Item::Bool(true))
    };
    pushdown.checked = (0..schema.columns.len()).filter(is_decoded).filter(can_fail).collect();
    // A node that keeps results finds them by the whole row. Without a key, nothing else has stored that row.
    let mut nodes = queries.iter().flat_map(|query| &query.lowered().nodes);
    let keeps_results = nodes.any(|node| matches!(node.operator, Operator::Keep));
    let needs_whole_rows = schema.has_changes && schema.unique_keys().next().is_none() && keeps_results;
    // A bolt's rejected and late streams show the whole input row.
    if !needs_whole_rows && !readers.iter().any(|reader| is_read(&reader.id, "rejected") || is_read(&reader.id, "late"))
    {
        let used = queries.iter().flat_map(|query| query.used_columns(&source.id));
        pushdown.used = Some(used.filter(is_decoded).collect());
    }
    let filters = queries.iter().map(|query| query.filter(&source.id)).collect::<Option<Vec<_>>>();
    // A skipped record advances event time only by a field that the decoder knows.
    let keeps_time = pushdown.event_time.is_some() || pipeline.event_time_of(source).is_none();
    let can_run = |filters: &Vec<Expr>| !filters.is_empty() && filters.iter().flat_map(Expr::columns).all(is_decoded);
    if let Some(filters) = filters.filter(|filters| keeps_time && can_run(filters)) {
        let columns: BTreeSet<usize> = filters.iter().flat_map(Expr::columns).copied().collect();
        let ranges = filters.iter().map(|filter| ColumnRanges::of(filter, &schema.columns)).collect::<Option<Vec<_>>>();
        let mut filter = squall_operators::prefilter(filters);

        // A row that passes can be late or lack its time, so with event time the filter must give one answer.
        if pipeline.event_time_of(source).is_none() {
            filter = pausing(filter);
            // Flink's dialect has its own comparisons.
            pushdown.ranges = ranges.filter(|_| pipeline.top.dialect != Some(Dialect::Flink)).map(any_range);
        }
        pushdown.filter = Some((columns.into_iter().collect(), filter));
    }
    pushdown
}

fn any_range(ranges: Vec<ColumnRanges>) -> RangeFilter {
    Arc::new(move |extremes| ranges.iter().any(|ranges| ranges.may_pass(extremes)))
}

/// Returns the query for which `source` may compute as it decodes, which must be its only reader, and the position of the
/// node that reads it.
pub(super) fn only_reader<'p>(
    pipeline: &'p Pipeline,
    plan: &Plan,
    source: &Component,
) -> Option<(&'p Component, usize)> {
    // The runtime appends the arrival time to the decoder's row, and late rows would show the extra fields.
    let has_late_reader = !pipeline.readers(&format!("{}.late", source.id)).is_empty();
    if has_late_reader || pipeline.schema_of(source).arrival_time.is_some() {
        return None;
    }

    let readers = pipeline.readers(&source.id);
    let [reader] = readers.as_slice() else { return None };
    if !matches!(reader.kind, Kind::Query { .. }) {
        return None;
    }

    let nodes = &plan.query(reader).physical.nodes;
    let reading = Vec::from_iter((0..nodes.len()).filter(|node| nodes[*node].reads_stream(&source.id)));
    let [node] = reading[..] else { return None };
    Some((reader, node))
}

/// Makes a filter pause while it drops almost nothing, because the queries test each row that passes again.
fn pausing(filter: Filter) -> Filter {
    thread_local! {
        /// The address of the filter that this thread has run last, and its number of consecutive rows that have passed.
        static STREAK: Cell<(usize, u32)> = const { Cell::new((0, 0)) };
    }

    Arc::new(move |row: &[Value]| {
        let own = Arc::as_ptr(&filter).addr();
        let (last, streak) = STREAK.get();
        let streak = if last == own && streak < PAUSE_AFTER + PAUSED_ROWS { streak } else { 0 };

        let passes = streak >= PAUSE_AFTER || filter(row);
        STREAK.set((own, if passes { streak + 1 } else { 0 }));
        passes
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the used columns and the filter's columns for a source with the fields a, b, c (text), n (int) and r
    /// (required text).
    fn planned(rest: &str) -> (Option<Vec<usize>>, Option<Vec<usize>>) {
        let file = format!(
            "name = 't'\n[spout.s]\ntype = 'stdin'\nformat = 'json'\n\
             fields = {{ a = 'text', b = 'text', c = 'text', n = 'int', r = {{ type = 'text', required = true }} }}\n\
             [bolt.q]\nsql = \"SELECT a FROM s WHERE b = 'x'\"\n[sink.out]\ntype = 'stdout'\ninput = 'q'\n{rest}"
        );
        let pipeline = Pipeline::parse("t.toml", file.as_bytes(), &[]).unwrap_or_else(|error| panic!("{error}"));
        let pushdown = plan(&pipeline, pipeline.component("s").unwrap());
        let with_checked = |columns: BTreeSet<usize>| Vec::from_iter(&columns | &pushdown.checked);
        let tested = pushdown.filter.as_ref().map(|(columns, _)| columns.iter().copied().collect());
        (pushdown.used.clone().map(with_checked), tested.map(with_checked))
    }

    #[test]
    fn unused_text_is_skipped_and_typed_fields_are_still_validated() {
        assert_eq!(planned(""), (Some(vec![0, 1, 3, 4]), Some(vec![1, 3, 4])));
    }

    #[test]
    fn a_filter_pauses_only_while_almost_all_rows_pass() {
        let filter = pausing(Arc::new(|row| row[0] == Value::Bool(true)));
        let passed = |passes: fn(u32) -> bool| (0..10_000).filter(|at| filter(&[passes(*at).into()])).count();

        assert_eq!(passed(|at| at % 4 > 0), 7_500);
        assert!(passed(|at| at % 50 > 0) > 9_980);
        assert!(passed(|_| false) <= PAUSED_ROWS as usize);
    }

    #[test]
    fn every_reader_is_taken_into_account() {
        assert_eq!(planned("[bolt.r]\nsql = 'SELECT c FROM s'"), (Some(vec![0, 1, 2, 3, 4]), None));
        assert_eq!(planned("[bolt.r]\nsql = \"SELECT a FROM s WHERE a = 'y'\"").1, Some(vec![0, 1, 3, 4]));
        assert_eq!(planned("[sink.all]\ntype = 'stdout'\ninput = 's'"), (None, None));
    }

    #[test]
    fn rejected_streams_that_are_read_limit_the_pushdown() {
        assert_eq!(planned("[sink.bad]\ntype = 'stdout'\ninput = 's.rejected'"), (None, None));
        assert_eq!(planned("[sink.bad]\ntype = 'stdout'\ninput = 'q.rejected'"), (None, Some(vec![1, 3, 4])));
    }
}
