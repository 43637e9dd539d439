//! Lets a pipeline read a result of another by its name, as in `FROM shop.totals`.
//!
//! [`add_sources`] declares a `result` source for each such name. The portable file has those sources, so a slot needs no
//! catalog. Queries keep their text, and [`Followed`] redirects their trees to the sources.

mod columns;
mod names;

use std::collections::{BTreeMap, BTreeSet};

use squall_formats::FieldType;
use squall_types::contract::{ResultCatalog, ResultSchema};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::names::{Followed, is_result_name};
use crate::codes;
use crate::document::{Entry, Item, Node};
use crate::model::NOMINAL_KEY;
use crate::problem::{Problem, Problems, Span};

/// The longest name of a source.
const MAX_NAME: usize = 64;

/// The results that a pipeline can read by name.
#[derive(Clone, Debug, Default)]
pub struct OtherResults {
    /// The results of each known pipeline.
    pub catalog: ResultCatalog,
    /// Whether the catalog has all pipelines of a cluster.
    pub is_of_cluster: bool,
}

/// The input of [`add_sources`].
#[derive(Clone, Default)]
pub(crate) struct Resolver {
    pub results: OtherResults,
    /// Whether a source gets the columns that are not in use too.
    pub reads_all_columns: bool,
}

/// Returns the name of the source that reads `PIPELINE.RESULT`. State is stored under it, so it must not change.
pub(crate) fn source_name(result: &str) -> String {
    let name = result.replace('.', "-");
    if name.len() <= MAX_NAME {
        return name;
    }
    format!("{}-{:08x}", &name[..name.floor_char_boundary(MAX_NAME - 9)], xxh3_64(result.as_bytes()) >> 32)
}

/// Returns the pipelines whose results a document names without a source, and those that its sources read.
pub(crate) fn pipelines_read(root: &Node) -> (BTreeSet<String>, BTreeSet<String>) {
    let pipeline = |name: &str| crate::model::owner(name).to_owned();
    let named = names::undeclared(root, "").into_iter().map(|(name, _)| pipeline(&name));
    (named.collect(), Followed::of(root).results().map(pipeline).collect())
}

/// Adds a source for each result that the document names. `text` is the file.
pub(crate) fn add_sources(root: &mut Node, text: &str, resolver: &Resolver, problems: &mut Problems) {
    let mut added = BTreeMap::new();
    for (name, span) in names::undeclared(root, text) {
        let Some((result, schema)) = resolver.results.find(&name) else {
            // A misspelt stream of one of the file's own components is reported with the other inputs.
            if !names::has_component(root, crate::model::owner(&name)) {
                resolver.results.explain(&name, problems.at(&span, "").code(codes::UNREADABLE_RESULT));
            }
            continue;
        };

        let id = source_name(&result);
        if added.get(&id).is_some_and(|(known, _)| *known == result) {
            continue;
        }

        // A section without a type adds options to the source.
        let is_options = root.get("spout").and_then(|it| it.get(&id)).is_some_and(|it| it.get("type").is_none());
        if names::has_component(root, &id) && !is_options {
            let problem = problems.at(&span, format!("the source that reads `{result}` needs the name `{id}`"));
            problem.help(format!("rename `{id}`, or declare a `result` source for `{result}`"));
            continue;
        }

        let source = child(child(root, "spout", &span), &id, &span);
        *child(source, "type", &span) = text_node("result", &span);
        *child(source, "result", &span) = text_node(&result, &span);
        added.insert(id, (result, (schema, span)));
    }

    Followed::of(root).redirect_inputs(root);
    for (id, (result, (schema, span))) in added {
        let fields = if resolver.reads_all_columns { schema.columns.clone() } else { columns::used(root, &id, schema) };
        declare_fields(root, &id, &fields, schema, &span);
        adapt_fixtures(root, &id, &result, |name| {
            fields.iter().any(|it| it.name == name) || schema.columns.iter().all(|it| it.name != name)
        });
    }
}

fn declare_fields(root: &mut Node, id: &str, fields: &[squall::Column], schema: &ResultSchema, span: &Span) {
    let source = child(child(root, "spout", span), id, span);
    let key = schema.identity.iter().map(|name| text_node(name, span));
    child(source, "key", span).item = Item::Array(key.collect());

    let declared = child(source, "fields", span);
    declared.item = Item::Table(Vec::new());
    for column in fields {
        let field = child(declared, &column.name, span);
        let kind = text_node(&squall::DataType::from(FieldType::of(column.data_type)).to_string(), span);
        if column.name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_') {
            *field = kind;
        } else {
            *child(field, "type", span) = kind;
            *child(field, "path", span) = text_node(&column.name, span);
        }
    }

    for column in fields.iter().filter(|column| schema.local.contains(&column.name)) {
        let entry = text_node(&format!("{id}.{}", column.name), span);
        match &mut child(root, NOMINAL_KEY, span).item {
            Item::Array(entries) => entries.push(entry),
            other => *other = Item::Array(vec![entry]),
        }
    }
}

/// Gives the rows of each test's `input.PIPELINE.RESULT` to the source `id`, with only the values that `is_kept` accepts.
fn adapt_fixtures(root: &mut Node, id: &str, result: &str, is_kept: impl Fn(&str) -> bool) {
    let (pipeline, name) = result.split_once('.').unwrap_or_default();
    let tests = root.entries_mut().iter_mut().filter(|it| it.key == "test").flat_map(|it| it.node.entries_mut());

    for input in tests.flat_map(|test| test.node.entries_mut()).filter(|it| it.key == "input") {
        let Item::Table(inputs) = &mut input.node.item else { continue };
        let Some(position) = inputs.iter().position(|it| it.key == pipeline) else { continue };
        let Item::Table(results) = &mut inputs[position].node.item else { continue };
        let Some(mut rows) = results.extract_if(.., |it| it.key == name).next() else { continue };
        if results.is_empty() {
            inputs.remove(position);
        }

        if let Item::Array(rows) = &mut rows.node.item {
            for row in rows {
                if let Item::Table(values) = &mut row.item {
                    values.retain(|value| is_kept(&value.key));
                }
            }
        }
        inputs.push(Entry { key: id.to_owned(), ..rows });
    }
}

fn text_node(text: &str, span: &Span) -> Node {
    Node::new(Item::Text(text.to_owned()), span.clone())
}

/// Returns the value of a key, which is an empty table if it is new. Any other value than a table becomes one.
fn child<'n>(node: &'n mut Node, key: &str, span: &Span) -> &'n mut Node {
    if node.get(key).is_none() {
        let entry =
            Entry { key: key.to_owned(), span: span.clone(), node: Node::new(Item::Table(Vec::new()), span.clone()) };
        match &mut node.item {
            Item::Table(entries) => entries.push(entry),
            other => *other = Item::Table(vec![entry]),
        }
    }
    &mut node.entries_mut().iter_mut().find(|entry| entry.key == key).expect("the key has been added").node
}

/// Finds an entry by its name. An exact match takes precedence over other cases.
fn find_in<'m, T>(map: &'m BTreeMap<String, T>, name: &str) -> Option<(&'m String, &'m T)> {
    map.get_key_value(name).or_else(|| map.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)))
}

impl OtherResults {
    /// Returns the exact name and the schema of the result that `name` refers to.
    fn find(&self, name: &str) -> Option<(String, &ResultSchema)> {
        let (pipeline, result) = name.split_once('.')?;
        let (pipeline, results) = find_in(&self.catalog, pipeline)?;
        let (result, schema) = find_in(results, result)?;
        Some((format!("{pipeline}.{result}"), schema))
    }

    /// Describes why `name` refers to no result.
    fn explain(&self, name: &str, problem: &mut Problem) {
        let (pipeline, result) = name.split_once('.').unwrap_or_default();

        if let Some((pipeline, results)) = find_in(&self.catalog, pipeline) {
            problem.message = format!("the pipeline {pipeline} has no result `{result}`");
            problem
                .help(format!("declare that result in {pipeline}"))
                .suggest(result, results.keys().map(String::as_str));
        } else if self.is_of_cluster {
            problem.message = format!("there is no pipeline {pipeline}, so `{name}` cannot be read");
            match squall_types::nearest(pipeline, self.catalog.keys().map(String::as_str)) {
                Some(nearest) => problem.help(format!("did you mean `{nearest}.{result}`?")),
                None => problem.help(format!("apply {pipeline} first, or in the same command")),
            };
        } else {
            problem.message =
                format!("`{name}` is not in this file, and the results of a pipeline {pipeline} are unknown");
            problem.help(format!(
                "pass `squall check` or `squall test` a folder that also has {pipeline}, or ask a cluster with `squall apply \
                 FILE --dry-run`; for `squall run`, declare a `result` source with `url`"
            ));
        }
    }
}
