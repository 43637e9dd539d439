//! Decides which fields and records a source need not decode.

use std::collections::BTreeSet;

use squall::DataType;
use squall_formats::Pushdown;
use squall_sql::Expr;

use crate::document::{Item, Node};
use crate::keys::ErrorPolicy;
use crate::model::{Component, Kind, Pipeline};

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
    let validated: BTreeSet<usize> = (0..schema.columns.len()).filter(is_decoded).filter(can_fail).collect();
    // A bolt's rejected and late streams show the whole input row.
    if !readers.iter().any(|reader| is_read(&reader.id, "rejected") || is_read(&reader.id, "late")) {
        let used = queries.iter().flat_map(|query| query.used_columns(&source.id));
        pushdown.used = Some(used.filter(is_decoded).chain(validated.iter().copied()).collect());
    }
    let filters = queries.iter().map(|query| query.filter(&source.id)).collect::<Option<Vec<_>>>();
    // A skipped record advances event time only by a field that the decoder knows.
    let keeps_time = pushdown.event_time.is_some() || pipeline.event_time_of(source).is_none();
    let can_run = |filters: &Vec<Expr>| !filters.is_empty() && filters.iter().flat_map(Expr::columns).all(is_decoded);
    if let Some(filters) = filters.filter(|filters| keeps_time && can_run(filters)) {
        let columns: BTreeSet<usize> = filters.iter().flat_map(Expr::columns).copied().chain(validated).collect();
        pushdown.filter = Some((columns.into_iter().collect(), squall_operators::prefilter(filters)));
    }
    pushdown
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
        (pushdown.used.map(|used| used.into_iter().collect()), pushdown.filter.map(|(columns, _)| columns))
    }

    #[test]
    fn unused_text_is_skipped_and_typed_fields_are_still_validated() {
        assert_eq!(planned(""), (Some(vec![0, 1, 3, 4]), Some(vec![1, 3, 4])));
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
