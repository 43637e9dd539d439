//! Parameters: their defaults, overrides and substitution into parsed values.

use std::collections::BTreeMap;

use squall::{Timestamp, Value};

use super::{Item, Node};
use crate::problem::Problems;

/// The options that hold SQL, directly or in a list. Parameters are bound there as values, never substituted as text.
pub(crate) const SQL_OPTIONS: [&str; 6] = ["sql", "when", "clear", "message", "features", "label"];

/// Returns the SQL in a bolt's options.
pub(crate) fn sql_texts(bolt: &Node) -> Vec<&str> {
    let steps = bolt.get("steps").map_or(&[][..], Node::one_or_many);
    let options = [bolt].into_iter().chain(steps).flat_map(|node| SQL_OPTIONS.iter().filter_map(|key| node.get(key)));
    options.flat_map(Node::one_or_many).filter_map(Node::as_text).collect()
}

/// The most bytes that substitution may add to a document.
const MAX_EXPANSION: usize = 4 << 20;

/// The value of each parameter.
#[derive(Clone, Default)]
pub(crate) struct Params {
    values: BTreeMap<String, Item>,
}

impl Params {
    /// Reads the `[params]` table and applies the overrides, which must have the types of the defaults.
    pub fn new(root: &Node, overrides: &[(String, String)], problems: &mut Problems) -> Self {
        let mut values = BTreeMap::new();
        for entry in root.section("params") {
            let is_name = entry.key.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
                && entry.key.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
            if !is_name {
                let problem = problems.at(&entry.span, format!("invalid parameter name `{}`", entry.key));
                problem.help("use letters, digits and _, and do not start with a digit");
            }
            let item = if value(&entry.node.item).is_some() {
                entry.node.item.clone()
            } else {
                let problem = problems.at(&entry.node.span, format!("invalid default for parameter `{}`", entry.key));
                problem.help("use a string, a number, a boolean, or a date-time with an offset");
                Item::Text(String::new())
            };
            values.insert(entry.key.clone(), item);
        }
        for (name, text) in overrides {
            let Some(default) = values.get_mut(name) else {
                let problem = problems.general(format!("unknown parameter `{name}`"));
                problem.help("declare it in [params]").suggest(name, values.keys().map(String::as_str));
                continue;
            };
            match parse_like(default, text) {
                Some(item) => *default = item,
                None => {
                    let span = root.span_of(["params", name]);
                    let problem = problems.at(&span, format!("parameter `{name}` must be {}", default.kind()));
                    problem.help("pass a value of the same type as this default");
                }
            }
        }
        Self { values }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Item)> {
        self.values.iter()
    }

    /// Returns the values to bind in SQL.
    pub fn sql_values(&self) -> BTreeMap<String, Value> {
        self.values.iter().filter_map(|(name, item)| Some((name.clone(), value(item)?))).collect()
    }

    /// Replaces `${name}` in every string of the document, except in SQL, parameters and tests.
    pub fn substitute(&self, root: &mut Node, problems: &mut Problems) {
        let mut budget = MAX_EXPANSION;
        for section in root.entries_mut() {
            match section.key.as_str() {
                "params" | "test" => {}
                "bolt" => {
                    for bolt in section.node.entries_mut() {
                        self.visit_bolt(&mut bolt.node, &mut budget, problems);
                    }
                }
                _ => self.visit(&mut section.node, &mut budget, problems),
            }
        }
    }

    fn visit_bolt(&self, bolt: &mut Node, budget: &mut usize, problems: &mut Problems) {
        for option in bolt.entries_mut() {
            match (option.key.as_str(), &mut option.node.item) {
                ("steps", Item::Array(steps)) => steps.iter_mut().for_each(|it| self.visit_bolt(it, budget, problems)),
                (key, _) if SQL_OPTIONS.contains(&key) => {
                    option.node.one_or_many().iter().for_each(|sql| self.refuse_in_sql(sql, problems));
                }
                _ => self.visit(&mut option.node, budget, problems),
            }
        }
    }

    fn refuse_in_sql(&self, sql: &Node, problems: &mut Problems) {
        let text = sql.as_text().unwrap_or_default();
        let mut names = text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        if let Some(name) = names.find(|name| self.values.contains_key(*name)) {
            let problem = problems.at(&sql.span, format!("`${{{name}}}` is not substituted in SQL"));
            problem.help(format!("write ${name} without braces or quotes; it is bound as a value"));
        }
    }

    fn visit(&self, node: &mut Node, budget: &mut usize, problems: &mut Problems) {
        match &mut node.item {
            Item::Array(nodes) => nodes.iter_mut().for_each(|node| self.visit(node, budget, problems)),
            Item::Table(entries) => entries.iter_mut().for_each(|entry| self.visit(&mut entry.node, budget, problems)),
            Item::Text(text) => match self.expand(text, budget) {
                Ok(expanded) => {
                    // A string that is only a placeholder takes the parameter's type.
                    let name = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
                    let whole = name.and_then(|name| self.values.get(name));
                    node.is_param = whole.is_some();
                    node.item = whole.cloned().unwrap_or(Item::Text(expanded));
                }
                Err(Unexpanded::Unknown(name)) => {
                    let problem = problems.at(&node.span, format!("unknown parameter `{name}`"));
                    problem.help("declare it in [params]").suggest(&name, self.values.keys().map(String::as_str));
                }
                Err(Unexpanded::Unclosed) => {
                    problems.at(&node.span, "`${` has no closing `}`").help("write $${ for a literal ${");
                }
                Err(Unexpanded::TooLong) => {
                    problems.at(&node.span, format!("parameters expand to more than {} MiB", MAX_EXPANSION >> 20));
                }
            },
            Item::Bool(_) | Item::Int(_) | Item::Float(_) | Item::Datetime(_) => {}
        }
    }

    fn expand(&self, mut text: &str, budget: &mut usize) -> Result<String, Unexpanded> {
        let mut expanded = String::new();
        while let Some((before, after)) = text.split_once("${") {
            expanded.push_str(before);
            if before.ends_with('$') {
                expanded.push('{');
                text = after;
                continue;
            }
            let (name, after) = after.split_once('}').ok_or(Unexpanded::Unclosed)?;
            let value = self.values.get(name).and_then(Item::to_text);
            let value = value.ok_or_else(|| Unexpanded::Unknown(name.to_owned()))?;
            *budget = budget.checked_sub(value.len()).ok_or(Unexpanded::TooLong)?;
            expanded.push_str(&value);
            text = after;
        }
        Ok(expanded + text)
    }
}

enum Unexpanded {
    Unknown(String),
    Unclosed,
    TooLong,
}

fn parse_like(default: &Item, text: &str) -> Option<Item> {
    match default {
        Item::Bool(_) => text.parse().ok().map(Item::Bool),
        Item::Int(_) => text.parse().ok().map(Item::Int),
        Item::Float(_) => text.parse().ok().filter(|it: &f64| it.is_finite()).map(Item::Float),
        Item::Datetime(_) => text.parse::<Timestamp>().ok().map(|time| Item::Datetime(time.to_string())),
        Item::Text(_) | Item::Array(_) | Item::Table(_) => Some(Item::Text(text.to_owned())),
    }
}

fn value(item: &Item) -> Option<Value> {
    match item {
        Item::Bool(value) => Some(Value::Bool(*value)),
        Item::Int(value) => Some(Value::Int(*value)),
        Item::Float(value) => Some(Value::Float(*value)),
        Item::Text(text) => Some(Value::from(text.as_str())),
        Item::Datetime(text) => text.parse().ok().map(Value::Timestamp),
        Item::Array(_) | Item::Table(_) => None,
    }
}
