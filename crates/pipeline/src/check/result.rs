//! Checks a `[result.NAME]` section against the columns of its input.

use squall::{Column, DataType};
use squall_operators::ResultInput;
use squall_sql::StreamSchema;
use squall_types::result::{FORMAT, Layout};

use super::graph::Declared;
use super::{Checker, MAX_NAME, is_valid_name, name_rule};
use crate::document::{Entry, Item, Node};
use crate::keys::{CommonKeys, ResultKeys};
use crate::model::{Component, DeclaredResult, IMPLIED_KEY, Kind};
use crate::options::{keys_of, schema_of};
use crate::problem::Problems;

/// The column that tells rows apart if the input has no key.
const ROW_ID: &str = "_row";
/// Ends the name of a result's component if another component has the result's name.
const SUFFIX: &str = "-result";

/// Lets a result have the name of another component, which is then its default input. Its section gets another name.
pub(super) fn separate_names(root: &mut Node) {
    let sections = ["table", "spout", "bolt", "sink", "view"];
    let taken = Vec::from_iter(sections.iter().flat_map(|section| root.section(section)).map(|it| it.key.clone()));

    let results = root.entries_mut().iter_mut().filter(|section| section.key == "result");
    for result in results.flat_map(|section| section.node.entries_mut()) {
        let Some(other) = taken.iter().find(|name| name.eq_ignore_ascii_case(&result.key)) else { continue };
        let Item::Table(options) = &mut result.node.item else { continue };

        for (key, value) in [("name", &result.key), ("input", other)] {
            if options.iter().all(|option| option.key != key) {
                let node = Node::new(Item::Text(value.clone()), result.span.clone());
                options.push(Entry { key: key.to_owned(), span: result.span.clone(), node });
            }
        }
        result.key.truncate(result.key.floor_char_boundary(MAX_NAME - SUFFIX.len()));
        result.key.push_str(SUFFIX);
    }
}

/// Checks the rules that involve several results, or the checkpoints.
pub(super) fn check(components: &[Component], root: &Node, problems: &mut Problems) {
    let results = Vec::from_iter(components.iter().filter_map(|it| Some((it, it.result()?))));

    for (index, (component, result)) in results.iter().enumerate() {
        if results[..index].iter().any(|(_, other)| other.name.eq_ignore_ascii_case(&result.name)) {
            problems.at(&component.span, format!("two results have the name `{}`", result.name)).help("rename one");
        }
    }

    let Some((_, first)) = results.first() else { return };
    let setting = |key: &str| root.get("checkpoints")?.get(key);
    if let Some(node) = setting("enabled").filter(|it| it.item == Item::Bool(false)) {
        let message = format!("the result `{}` is read from checkpoints", first.name);
        problems.at(&node.span, message).help("remove `enabled = false`");
    }
    if let Some(node) = setting("s3") {
        let message = format!("the result `{}` is read from the checkpoints that the masters store", first.name);
        problems.at(&node.span, message).help("remove `s3`; to keep checkpoints in a bucket, give the cluster one");
    }
}

impl Checker<'_> {
    pub(super) fn result(&mut self, it: &Declared<'_>) -> Option<(&'static str, Kind)> {
        let node = &it.entry.node;
        let mut others = keys_of(&schema_of::<CommonKeys>());
        others.push(IMPLIED_KEY.to_owned());
        let keys = self.reader.read::<ResultKeys>(node, &others)?;

        let problems = &mut self.reader.problems;
        let before = problems.len();
        if node.get("input").is_none() {
            let problem = problems.at(&it.entry.span, format!("the result `{}` needs `input`", it.id()));
            problem.suggest(it.id(), self.catalog.streams.keys().map(String::as_str).filter(|it| !it.contains('.')));
        }
        let (input, _) = it.inputs().first()?;
        let schema = self.catalog.streams.get(input)?;

        let name = keys.name.unwrap_or_else(|| it.id().to_owned());
        if !is_valid_name(&name) {
            problems.at(&node.span_of(["name"]), format!("invalid name `{name}`")).help(name_rule());
        }

        let keep = keys.keep.map(|keep| keep.0);
        if keep.is_some_and(|keep| keep.as_secs() == 0) {
            problems.at(&node.span_of(["keep"]), "`keep` must be at least 1s");
        } else if keep.is_none() && !schema.is_updating() {
            let message = format!("`{input}` only appends rows, so the result `{name}` would grow for ever");
            problems.at(&it.entry.span, message).help("set `keep`, for example to \"7d\"");
        }
        if schema.is_updating() && schema.unique_keys().next().is_none() {
            let problem = problems.at(&node.span_of(["input"]), format!("no columns identify a row of `{input}`"));
            problem.help("select the keys of the query's GROUP BY, PARTITION BY or joined tables, or add DISTINCT");
        }

        let key = node.get("key").map(|key| positions(key, &schema.columns, problems));
        let order = node.get("order").and_then(|order| positions(order, &schema.columns, problems).pop());
        if key.as_ref().zip(order).is_some_and(|(key, order)| key.contains(&order)) {
            let problem = problems.at(&node.span_of(["order"]), "`order` is part of `key`, so it sorts nothing");
            problem.help("remove the column from `key`, or remove `order`");
        }

        let (layout, input) = layout(schema, key, order);
        let result = DeclaredResult { name, layout, input, keep, is_implied: node.get(IMPLIED_KEY).is_some() };
        (problems.len() == before).then(|| ("result", Kind::Result(Box::new(result))))
    }
}

/// Returns the positions of the columns that an option names.
fn positions(option: &Node, columns: &[Column], problems: &mut Problems) -> Vec<usize> {
    let mut found = Vec::new();
    for node in option.one_or_many() {
        let name = node.as_text().unwrap_or_default();
        match columns.iter().position(|column| column.name == name) {
            Some(position) if found.contains(&position) => {
                _ = problems.at(&node.span, format!("`{name}` is listed twice"));
            }
            Some(position) => found.push(position),
            None => {
                let known = columns.iter().map(|column| column.name.as_str());
                problems.at(&node.span, format!("unknown column `{name}`")).suggest(name, known);
            }
        }
    }
    found
}

fn layout(schema: &StreamSchema, key: Option<Vec<usize>>, order: Option<usize>) -> (Layout, ResultInput) {
    let is_given = |column: &&usize| key.iter().flatten().chain(&order).any(|it| it == *column);
    let candidates = schema.unique_keys().chain(schema.row_keys());
    let unique = candidates.min_by_key(|columns| columns.iter().filter(|it| !is_given(it)).count());

    let key = key.unwrap_or_else(|| unique.into_iter().flatten().copied().filter(|it| Some(*it) != order).collect());
    let mut identity = key.clone();
    for column in order.iter().chain(unique.into_iter().flatten()) {
        if !identity.contains(column) {
            identity.push(*column);
        }
    }

    let mut columns = schema.columns.clone();
    let input = match unique {
        Some(_) if schema.is_updating() => ResultInput::Upserts,
        Some(_) => ResultInput::Identified,
        None => {
            let mut name = ROW_ID.to_owned();
            while columns.iter().any(|column| column.name.eq_ignore_ascii_case(&name)) {
                name.push('_');
            }
            identity.push(columns.len());
            columns.push(Column::new(name, DataType::Text));
            ResultInput::Anonymous
        }
    };
    (Layout { format: FORMAT, columns, key, order, identity }, input)
}
