//! Translates a table that queries read.

use std::time::Duration;

use super::connectors;
use super::connectors::shape::{self, Reading, SourceKind};
use super::nodes;
use super::options::Options;
use super::settings::Settings;
use super::syntax::ast::{ColumnKind, Dialect, Table, Watermark};
use super::text::{Sql, identifier};
use crate::document::Node;
use crate::keys::IMPLICIT_ARRIVAL;
use crate::source_text::UNLIMITED;

/// A period that does not end, but that can still be added to a clock.
const NEVER: &str = "36500d";

/// The ways in which the queries read a table.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub is_temporal: bool,
    pub reads_rejected: bool,
}

pub(super) struct Source {
    pub kind: SourceKind,
    /// The table's columns, if they differ from the source's fields.
    pub columns: Option<Projection>,
    /// The `event_time` of a computed column, which needs a bolt.
    pub computed_time: Option<Node>,
}

/// Computes the columns of a table from the fields of its source.
pub(super) struct Projection {
    source: String,
    /// The select list of the columns that computed columns can read.
    stored: String,
    /// The select list of all columns.
    declared: Sql,
    has_arrival: bool,
}

impl Projection {
    /// Returns the query. With `keeps_clock`, it passes on the hidden column that `now()` reads.
    pub fn query(&self, keeps_clock: bool) -> Sql {
        let Self { source, stored, declared, has_arrival } = self;
        let needs_clock = keeps_clock || calls_clock(&format!("SELECT {}", declared.text));
        let clock =
            if needs_clock && !has_arrival { format!(", {}", identifier(IMPLICIT_ARRIVAL)) } else { String::new() };

        let mut query = Sql::new("SELECT ", &declared.span);
        query.append(declared).push(if keeps_clock { &clock } else { "" });
        query.push(&format!(" FROM (SELECT {stored}{clock} FROM {source}) AS {source}"));
        query
    }
}

/// Returns `true` if a query calls `now()` or another function of the arrival time.
pub(super) fn calls_clock(query: &str) -> bool {
    squall_sql::uses_proctime(query, &|_| false)
}

/// Writes the section of a source or a lookup table.
pub(super) fn translate(table: &Table, usage: Usage, settings: Settings, options: &mut Options<'_>) -> Option<Source> {
    let reading = connectors::source(table, usage.is_temporal, options)?;
    if table.physical().next().is_none() {
        options.refuse(&table.name.span, format!("`{}` has no columns", table.name.text), "list them after its name");
    }
    if usage.reads_rejected {
        options.set("on_error", "reject");
    }

    // Flink's keys are only promises, but RisingWave replaces rows.
    if let Some(key) = table.key.first()
        && table.dialect == Dialect::RisingWave
        && reading.kind == SourceKind::Appending
    {
        let help = "use FORMAT UPSERT, or remove the key and use DISTINCT ON in a view";
        options.refuse(&key.span, "a source that only appends cannot replace rows by key", help);
    }

    let columns = projection(table, &reading, options);
    if reading.kind == SourceKind::Lookup && columns.is_some() {
        let message = "a jdbc table that is read can only have plain columns, named with letters, digits and _";
        options.refuse(&table.name.span, message, "compute other columns in the query");
    }

    let computed_time = event_time(table, &reading, settings, options);
    Some(Source { kind: reading.kind, columns, computed_time })
}

fn projection(table: &Table, reading: &Reading, options: &mut Options<'_>) -> Option<Projection> {
    let mut stored = Vec::new();
    let mut declared = Sql::new("", &table.name.span);
    let mut is_plain = true;
    let mut arrival = None;

    for column in &table.columns {
        let name = identifier(&column.name.text);
        let expression = reading.expressions.get(&column.name.text);
        let mut value = expression.cloned().unwrap_or_else(|| identifier(&column.field()));
        match &column.kind {
            ColumnKind::Metadata { key, .. } if !reading.has_metadata => {
                options.refuse(&key.span, "only a Kafka table has metadata", "remove this column");
            }
            ColumnKind::Arrival if reading.kind == SourceKind::Appending => {
                let field = arrival.get_or_insert_with(|| column.field());
                options.set("arrival_column", field.as_str());
                value = identifier(field);
            }
            ColumnKind::Arrival => {
                options.warnings.push(format!("has no column {name}, because only appended rows have an arrival time"));
                continue;
            }
            _ => {}
        }
        is_plain &= value == name && matches!(column.kind, ColumnKind::Physical(_));

        if !declared.text.is_empty() {
            declared.push(", ");
        }
        if let ColumnKind::Computed(expression) = &column.kind {
            declared.append(expression).push(" AS ");
        } else {
            stored.push(if value == name { value } else { format!("{value} AS {name}") });
        }
        declared.push(&name);
    }

    let source = identifier(&table.name.text);
    (!is_plain).then(|| Projection { source, stored: stored.join(", "), declared, has_arrival: arrival.is_some() })
}

/// Writes the source's `event_time`, or returns it if a query must compute its column.
fn event_time(table: &Table, reading: &Reading, settings: Settings, options: &mut Options<'_>) -> Option<Node> {
    let idle_timeout = options.duration(&["scan.watermark.idle-timeout"]).or(settings.idle_timeout);
    options.unsupported("watermark_field", "write WATERMARK FOR column AS column - INTERVAL '5' SECOND");

    let named = options.text(&["event_time_field"]);
    let named = named.map(|column| Watermark { column: column.clone(), delay: Duration::from_secs(1) });
    let watermark = table.watermark.clone().or(named)?;
    let column = shape::column(table, &watermark.column, options)?;

    let is_cdc = table.option("connector").is_some_and(|connector| connector.value.is("postgres-cdc"));
    if is_cdc || reading.kind == SourceKind::Lookup {
        options.warnings.push("ignores its WATERMARK, because a database table is not in the order of time".to_owned());
        return None;
    }

    let is_computed =
        matches!(column.kind, ColumnKind::Computed(_)) || reading.expressions.contains_key(&column.name.text);
    let mut keys = nodes::table(&watermark.column.span);
    nodes::set(&mut keys, &["field"], if is_computed { column.name.text.clone() } else { column.field() });
    if settings.is_batch {
        nodes::set(&mut keys, &["max_delay"], UNLIMITED);
    } else {
        nodes::set(&mut keys, &["max_delay"], watermark.delay);
    }
    nodes::set(&mut keys, &["max_future"], NEVER);
    nodes::set(&mut keys, &["advance_when_idle"], false);

    match idle_timeout {
        Some(timeout) if !timeout.is_zero() => nodes::set(&mut keys, &["idle_after"], timeout),
        None if table.dialect != Dialect::Flink => {}
        _ => nodes::set(&mut keys, &["idle_after"], NEVER),
    }
    for (key, option) in options.remaining("squall.event_time.") {
        nodes::set(&mut keys, &[key], nodes::inferred(option));
    }

    if is_computed {
        return Some(keys);
    }
    options.set("event_time", keys);
    None
}
