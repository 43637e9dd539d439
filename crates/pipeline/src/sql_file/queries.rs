//! Decides which queries become bolts, names them, and finds the tables that they read.
//!
//! State is stored under a component's name, so no name depends on the order of the statements.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use squall_sql::front::byte_range;
use squall_sql::front::script::{ColumnKind, Insert, Query, Script, Table, Times, View, Word};

use super::sources::Usage;
use crate::model::owner;
use crate::other_results::{is_result_name, source_name};
use crate::problem::Problems;

/// The query of a view or an insert.
pub(super) struct Bolt<'a> {
    pub name: Word,
    pub query: &'a Query,
    pub insert: Option<&'a Insert>,
    /// Whether the name depends on the query's text, and so changes with an edit.
    pub is_named_by_text: bool,
    /// Whether the bolt needs `flink_time`. It then runs all its views, except those that are materialized.
    pub has_flink_time: bool,
    /// The views that run inside this bolt, in the order of the script.
    pub inlined: Vec<&'a View>,
    /// The tables that the query and those views read.
    pub tables: BTreeSet<&'a str>,
}

/// The parts of a script that contribute to a result.
#[derive(Default)]
pub(super) struct Graph<'a> {
    pub bolts: Vec<Bolt<'a>>,
    /// The tables and views that queries read.
    pub read: BTreeMap<&'a str, Usage>,
}

/// A table or view in a query.
struct Input<'a> {
    name: &'a str,
    /// The rest of the stream's name, such as `.rejected`.
    suffix: String,
    is_temporal: bool,
}

/// The inputs of each query, by the query's offset in the script.
type Inputs<'a> = BTreeMap<usize, Vec<Input<'a>>>;

impl<'a> Bolt<'a> {
    fn new(name: Word, query: &'a Query) -> Self {
        Self {
            name,
            query,
            insert: None,
            is_named_by_text: false,
            has_flink_time: false,
            inlined: Vec::new(),
            tables: BTreeSet::new(),
        }
    }
}

impl<'a> Graph<'a> {
    /// `text` is that of the script. `with_flink_time` names the bolts that [need it](Bolt::has_flink_time).
    pub fn new(script: &'a Script, text: &str, with_flink_time: &BTreeSet<String>, problems: &mut Problems) -> Self {
        let inputs: Inputs<'_> =
            script.queries().map(|it| (it.span.start, inputs(script, text, it, problems))).collect();
        let clocks = arrival_columns(script);

        let materialized = script.views.iter().filter(|view| view.is_materialized);
        let mut pending = Vec::from_iter(materialized.map(|view| Bolt::new(view.name.clone(), &view.query)));
        for insert in &script.inserts {
            let Some(bolt) = insert_bolt(script, insert, &inputs, problems) else { continue };

            if bolt.is_named_by_text && pending.iter().any(|earlier| earlier.name.text == bolt.name.text) {
                let message = format!("the query repeats that of an earlier INSERT INTO `{}`", insert.table.text);
                problems.at(&insert.table.span, message).help("remove one, or combine both queries with UNION ALL");
            } else {
                pending.push(bolt);
            }
        }

        let mut graph = Self::default();
        let mut queued = BTreeSet::new();
        while let Some(mut bolt) = pending.pop() {
            bolt.has_flink_time = with_flink_time.contains(&bolt.name.text);
            let reads_clock =
                bolt.has_flink_time || !names_in(bolt.query).is_disjoint(&clocks) || bolt.query.times().is_implicit;

            for view in graph.resolve(script, &inputs, reads_clock, &mut bolt) {
                if !view.is_materialized && queued.insert(&view.name.text) {
                    pending.push(Bolt::new(view.name.clone(), &view.query));
                }
            }
            graph.bolts.push(bolt);
        }

        let uses = Vec::from_iter(script.queries().map(|query| (names_in(query), query.times())));
        for table in &script.tables {
            if let Some(usage) = graph.read.get_mut(table.name.text.as_str()) {
                usage.is_timed_by_arrival = is_timed_by_arrival(table, &uses);
            }
        }

        graph.bolts.sort_by_key(|bolt| bolt.query.span.start);
        graph
    }

    /// Records the inputs of a bolt, and returns the views that it reads from other bolts.
    fn resolve(
        &mut self,
        script: &'a Script,
        inputs: &Inputs<'a>,
        reads_clock: bool,
        bolt: &mut Bolt<'a>,
    ) -> Vec<&'a View> {
        let mut upstream = Vec::new();
        let mut pending = Vec::from_iter(&inputs[&bolt.query.span.start]);

        while let Some(input) = pending.pop() {
            let is_main = input.suffix.is_empty();
            match script.view(input.name) {
                // The planner follows arrival times, implicit event times and versions only within one query.
                Some(view) if is_main && !view.is_materialized && (reads_clock || input.is_temporal) => {
                    let is_known = bolt.inlined.iter().any(|known| known.name.is(input.name));
                    if !is_known {
                        bolt.inlined.push(view);
                        pending.extend(&inputs[&view.query.span.start]);
                    }
                }
                Some(view) => upstream.push(view),
                None if is_main => _ = bolt.tables.insert(input.name),
                // The rejected rows of a sink need no source.
                None if script.inserts.iter().any(|insert| insert.table.is(input.name)) => continue,
                None => {}
            }

            let usage = self.read.entry(input.name).or_default();
            usage.is_temporal |= input.is_temporal;
            usage.reads_rejected |= input.suffix == ".rejected";
        }

        bolt.inlined.sort_by_key(|view| view.name.span.start);
        upstream
    }
}

fn inputs<'a>(script: &'a Script, text: &str, query: &Query, problems: &mut Problems) -> Vec<Input<'a>> {
    let versioned = query.times().versioned;

    let mut inputs = Vec::new();
    // The check of the document resolves the results of other pipelines.
    for (stream, span) in query.parsed().inputs().into_iter().filter(|(stream, _)| !is_result_name(stream)) {
        let place = || byte_range(span, text).unwrap_or_else(|| query.span.clone());
        let Some(Word { text: name, .. }) = script.names().find(|name| name.is(owner(&stream))) else {
            let problem = problems.at(&place(), format!("unknown table or view `{stream}`"));
            problem.help("define it with CREATE TABLE").suggest(&stream, script.names().map(|name| name.text.as_str()));
            continue;
        };
        if script.view(name).is_some_and(|view| view.query.span.start >= query.span.start) {
            let message = format!("the view `{name}` is read before it is defined");
            problems.at(&place(), message).help("move its CREATE VIEW up; a view cannot read itself");
        }

        let is_temporal = versioned.iter().any(|table| table.eq_ignore_ascii_case(name));
        inputs.push(Input { name, suffix: stream[name.len()..].to_ascii_lowercase(), is_temporal });
    }
    inputs
}

fn as_name(word: &str) -> String {
    word.trim_matches(['"', '`']).to_ascii_lowercase()
}

/// Returns all words of a query, without quotes and in lower case.
fn names_in(query: &Query) -> BTreeSet<String> {
    query.words().into_iter().map(as_name).collect()
}

/// Returns `true` if a table has a watermark, but the windows that name one of its times all name its arrival time.
///
/// `uses` has the names and the times of each query.
fn is_timed_by_arrival(table: &Table, uses: &[(BTreeSet<String>, Times)]) -> bool {
    let Some(watermark) = &table.watermark else { return false };

    let name = table.name.text.to_ascii_lowercase();
    let readers = uses.iter().filter(|(names, _)| names.contains(&name));
    let times = Vec::from_iter(readers.flat_map(|(_, times)| times.columns.clone()));

    let is_arrival = |name: &String| table.column(name).is_some_and(|it| matches!(it.kind, ColumnKind::Arrival));
    times.iter().any(is_arrival) && !times.iter().any(|name| watermark.column.is(name))
}

/// Returns the names that tables and views give to `proctime()`, in lower case.
fn arrival_columns(script: &Script) -> BTreeSet<String> {
    let columns = script.tables.iter().flat_map(|table| &table.columns);
    let declared = columns.filter(|column| matches!(column.kind, ColumnKind::Arrival));
    let mut names = BTreeSet::from_iter(declared.map(|column| column.name.text.to_ascii_lowercase()));

    for view in &script.views {
        for call in view.query.words().windows(5) {
            if call[0].eq_ignore_ascii_case("proctime") && call[1] == "(" && call[3].eq_ignore_ascii_case("AS") {
                names.insert(as_name(call[4]));
            }
        }
    }
    names
}

fn insert_bolt<'a>(
    script: &Script,
    insert: &'a Insert,
    inputs: &Inputs<'_>,
    problems: &mut Problems,
) -> Option<Bolt<'a>> {
    let Word { text, span } = &insert.table;
    let Some(table) = script.table(text).map(|table| &table.name.text) else {
        let problem = problems.at(span, format!("unknown table `{text}`")).help("define it with CREATE TABLE");
        problem.suggest(text, script.tables.iter().map(|table| table.name.text.as_str()));
        return None;
    };

    let first_input = |insert: &Insert| match insert.query.parsed().inputs().first() {
        Some((result, _)) if is_result_name(result) => source_name(&result.to_ascii_lowercase()),
        _ => inputs[&insert.query.span.start].first().map_or_default(|input| input.name.to_owned()),
    };
    let siblings = Vec::from_iter(script.inserts.iter().filter(|other| other.table.is(table)));
    let shares_input = siblings.iter().filter(|other| first_input(other) == first_input(insert)).count() > 1;
    // A bolt counts the constant rows that it has emitted, so an edited list needs a new one.
    let is_named_by_text = shares_input || insert.is_constant;

    let name = if is_named_by_text {
        format!("{table}-{:08x}", xxh3_64(insert.query.words().join(" ").as_bytes()) >> 32)
    } else if siblings.len() > 1 {
        format!("{table}-from-{}", first_input(insert))
    } else {
        format!("{table}-query")
    };
    Some(Bolt { insert: Some(insert), is_named_by_text, ..Bolt::new(Word::new(name, span), &insert.query) })
}
