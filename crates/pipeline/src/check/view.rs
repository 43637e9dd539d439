//! Checks a `[view.NAME]` section against the columns of its input.

use squall::{Column, DataType, View};
use squall_sql::StreamSchema;

use super::Checker;
use super::graph::Declared;
use crate::document::Node;
use crate::keys::{ViewKeys, ViewType};
use crate::model::Kind;

/// The keys that name columns.
const COLUMN_KEYS: [&str; 6] = ["x", "y", "series", "columns", "key", "window"];
/// A bar chart shows only the latest window if its input has one of these columns.
const WINDOW_COLUMNS: [&str; 2] = ["window_end", "window_start"];

impl ViewType {
    /// Returns the type's name, and its required and optional keys among [`COLUMN_KEYS`].
    fn keys(self) -> (&'static str, &'static [&'static str], &'static [&'static str]) {
        match self {
            Self::Line => ("line", &["x", "y"], &["series", "window"]),
            Self::Bar => ("bar", &["x", "y"], &["window"]),
            Self::Table => ("table", &[], &["columns", "key", "window"]),
            Self::Number => ("number", &["y"], &["window"]),
        }
    }
}

impl Checker<'_> {
    pub(super) fn view(&mut self, it: &Declared<'_>) -> Option<(&'static str, Kind)> {
        let keys = self.reader.read::<ViewKeys>(&it.entry.node, &[])?;
        let schema = self.catalog.streams.get(&it.inputs().first()?.0)?.clone();
        let (type_name, required, optional) = keys.kind.keys();
        let before = self.reader.problems.len();
        for key in COLUMN_KEYS {
            match it.entry.node.get(key) {
                None if required.contains(&key) => {
                    let problem = self.reader.problems.at(&it.entry.span, format!("a {type_name} view needs `{key}`"));
                    problem.suggest("", schema.columns.iter().map(|column| column.name.as_str()));
                }
                None => {}
                Some(node) if required.contains(&key) || optional.contains(&key) => {
                    self.check_view_columns(keys.kind, key, node, &schema.columns);
                }
                Some(node) => {
                    let message = format!("`{key}` has no effect on a {type_name} view");
                    self.reader.problems.at(&node.span, message).help(format!("remove `{key}`"));
                }
            }
        }
        (self.reader.problems.len() == before).then(|| (type_name, Kind::View(Box::new(definition(&keys, &schema)))))
    }

    fn check_view_columns(&mut self, kind: ViewType, key: &str, node: &Node, columns: &[Column]) {
        let (names, problems) = (node.one_or_many(), &mut self.reader.problems);
        // A line chart also uses `x` and `series`.
        let most =
            if key == "y" { if kind == ViewType::Line { View::MAX_FIELDS - 2 } else { 1 } } else { View::MAX_FIELDS };
        if names.len() > most || (names.is_empty() && key != "key") {
            let count = if most == 1 { "one column".to_owned() } else { format!("1 to {most} columns") };
            problems.at(&node.span, format!("`{key}` must name {count}"));
        }
        for (name, span) in names.iter().filter_map(|node| Some((node.as_text()?, &node.span))) {
            let Some(column) = columns.iter().find(|column| column.name == name) else {
                let known = columns.iter().map(|column| column.name.as_str());
                problems.at(span, format!("unknown column `{name}`")).suggest(name, known);
                continue;
            };
            let is_number = matches!(column.data_type.base(), DataType::Int | DataType::Float);
            let needed = match (kind, key) {
                (ViewType::Line | ViewType::Bar, "y") if !is_number => "a number",
                (ViewType::Line, "x") if !is_number && column.data_type.base() != DataType::Timestamp => {
                    "a timestamp or number"
                }
                _ => continue,
            };
            let message = format!("`{key}` must be {needed}, but `{name}` has type {}", column.data_type);
            problems.at(span, message).help("choose another column, or convert it with CAST in a query");
        }
    }
}

/// Builds a view from valid keys.
fn definition(keys: &ViewKeys, schema: &StreamSchema) -> View {
    let (x, y) = (keys.x.as_deref().unwrap_or_default(), keys.y.as_ref().map_or(&[][..], |y| y.as_slice()));
    let value = y.first().map_or("", String::as_str);
    let update_key =
        || schema.unique_keys().take(1).flatten().map(|index| schema.columns[*index].name.clone()).collect();
    let mut view = match keys.kind {
        ViewType::Line => View::line(x, y),
        ViewType::Bar => View::bar(x, value),
        ViewType::Table => View::table().columns(&keys.columns).key(keys.key.clone().unwrap_or_else(update_key)),
        ViewType::Number => View::number(value),
    };
    let is_window = |name: &&str| keys.kind == ViewType::Bar && schema.columns.iter().any(|it| it.name == *name);
    if let Some(window) = keys.window.as_deref().or_else(|| WINDOW_COLUMNS.into_iter().find(is_window)) {
        view = view.window(window);
    }
    if let Some(series) = &keys.series {
        view = view.series(series);
    }
    if let Some(title) = &keys.title {
        view = view.title(title);
    }
    match keys.limit {
        Some(limit) => view.limit(limit),
        None => view,
    }
}
