//! Joins the small files of a query as lookup tables.
//!
//! A join of two streams stores all rows of both. A recorded file cannot grow, so a small one is loaded first instead, and
//! the rows of the large input pass through.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use serde_json::Value as Json;
use squall::{Column, Value};
use squall_connectors::registry::OptionError;
use squall_connectors::table::read_file;
use squall_formats::Pushdown;
use squall_sql::physical::{Item, Lookup, Request, Step};

use super::input::{Input, Origin};
use super::query::AdHocQuery;
use crate::connectors::AnyTable;
use crate::model::Pipeline;

/// If all inputs are smaller than this, any join is fast, and another plan would cost more than it saves.
const MIN_STREAM_BYTES: u64 = 1 << 20;
/// The limits of a table's file, and of the memory of all tables' rows.
const MAX_FILE_BYTES: u64 = 64 << 20;
const MAX_ROW_BYTES: usize = 256 << 20;

/// A table whose rows have been read.
struct Loaded {
    declared: Arc<dyn AnyTable>,
    rows: Vec<Vec<Value>>,
}

impl AnyTable for Loaded {
    fn schema(&self) -> Json {
        self.declared.schema()
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        self.declared.check()
    }

    fn local_path(&self) -> Option<&Path> {
        self.declared.local_path()
    }

    fn load(&self) -> Result<Vec<Vec<Value>>, String> {
        Ok(self.rows.clone())
    }
}

/// Returns the size of an input. A folder, a pattern or a topic counts as large.
fn size(input: &Input) -> u64 {
    match &input.origin {
        Origin::File(path) if !path.contains(['*', '?', '[']) => {
            fs::metadata(path).ok().filter(fs::Metadata::is_file).map_or(u64::MAX, |file| file.len())
        }
        Origin::File(_) | Origin::Topic(_) => u64::MAX,
        Origin::Spooled(_) | Origin::Pipe(_) | Origin::Table(_) | Origin::Nothing => 0,
    }
}

fn is_column(item: &Item) -> bool {
    match item {
        Item::Float(item) | Item::Json(item) => is_column(item),
        other => other.as_column().is_some(),
    }
}

/// Returns `true` if a join has a key that cannot fail. A table computes its keys before any filter has run.
fn has_plain_key(lookup: &Lookup) -> bool {
    !lookup.table_keys.is_empty() && lookup.table_keys.iter().chain(&lookup.stream_keys).all(is_column)
}

impl AdHocQuery {
    /// Returns the inputs that can be tables. The smallest are tried first, and the largest stays a stream.
    pub(super) fn choose_tables(&self, request: &Request) -> BTreeSet<String> {
        let mut tables = BTreeSet::new();
        let mut inputs = Vec::from_iter(self.sources.inputs.iter().map(|input| (size(input), input)));
        inputs.sort_by_key(|(size, _)| *size);

        let has_event_time = inputs.iter().any(|(_, input)| input.event_time.is_some());
        let has_large_input = inputs.pop().is_some_and(|(size, _)| size >= MIN_STREAM_BYTES);
        if !has_large_input || has_event_time || !self.is_recorded() || self.sources.base.is_some() {
            return tables;
        }

        for (size, input) in inputs {
            let has_folders = input.options.fields.iter().any(|(_, field)| field.folder.is_some());
            if matches!(input.origin, Origin::File(_)) && size <= MAX_FILE_BYTES && !has_folders {
                tables.insert(input.id.clone());
                if !self.can_join(request, &tables) {
                    tables.remove(&input.id);
                }
            }
        }
        tables
    }

    fn can_join(&self, request: &Request, tables: &BTreeSet<String>) -> bool {
        let Ok(pipeline) = self.check_with_tables(request.clone(), false, tables) else { return false };

        let mut steps = self.planned(&pipeline).lowered().nodes.iter().flat_map(|node| &node.transform.steps);
        steps.all(|step| if let Step::Lookup(lookup) = step { has_plain_key(lookup) } else { true })
    }

    /// Returns the pipeline with its tables, and reads them. Returns `None` if it has none, or if one is too large or has a
    /// bad record, which only a source can reject.
    pub(super) fn with_loaded_tables(&self, request: &Request) -> Option<Pipeline> {
        let chosen = Some(self.choose_tables(request)).filter(|chosen| !chosen.is_empty())?;
        let mut pipeline = self.check_with_tables(request.clone(), false, &chosen).ok()?;

        for table in &mut pipeline.tables {
            let (input, used) = self.sources.inputs.iter().zip(&self.used).find(|(input, _)| input.id == table.id)?;
            if !input.conclude_audit(used, &|_| true) {
                return None;
            }

            let pushdown = Pushdown { used: Some(used.clone()), ..Pushdown::default() };
            let max_bytes = MAX_ROW_BYTES / chosen.len();
            let rows = read_file(table.connector.local_path()?, &input.options, &pushdown, max_bytes).ok()?;
            table.connector = Arc::new(Loaded { declared: Arc::clone(&table.connector), rows });
        }
        Some(pipeline)
    }
}
