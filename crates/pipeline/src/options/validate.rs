//! Validates a value against the subset of JSON Schema that `schemars` generates.

use serde_json::Value;
use squall_types::nearest;

use crate::document::{Item, Node};
use crate::problem::{Problems, Span};

/// Collects the problems of one section.
pub(super) struct Validator<'a> {
    pub problems: Problems,
    /// The places of strings and stored secrets given for secret options.
    pub secrets: Vec<Span>,
    /// The places of parameters that were converted to text.
    pub coerced: Vec<Span>,
    /// Keys that the section may have besides those of its schema. They are offered as suggestions.
    other_keys: &'a [String],
}

fn list<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    schema[keyword].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the alternatives of a schema, with nested ones flattened. A schema without any is its own alternative.
fn alternatives(schema: &Value) -> Vec<&Value> {
    let inner: Vec<_> = list(schema, "anyOf").iter().chain(list(schema, "oneOf")).collect();
    match list(schema, "allOf") {
        _ if schema.get("properties").is_some() => vec![schema],
        [only] => alternatives(only),
        _ if inner.is_empty() => vec![schema],
        _ => inner.into_iter().flat_map(alternatives).collect(),
    }
}

/// Returns the properties of an object's schema, including those of flattened enums.
pub(super) fn properties(schema: &Value) -> Vec<(&str, &Value)> {
    let own = schema["properties"].as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value));
    let parts = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|keyword| list(schema, keyword));
    own.chain(parts.flat_map(properties)).collect()
}

fn types(schema: &Value) -> Vec<&str> {
    schema["type"].as_str().into_iter().chain(list(schema, "type").iter().filter_map(Value::as_str)).collect()
}

fn accepts(schema: &Value, item: &Item) -> bool {
    let names: &[&str] = match item {
        Item::Bool(_) => &["boolean"],
        Item::Int(_) => &["integer", "number"],
        Item::Float(_) => &["number"],
        Item::Text(_) | Item::Datetime(_) => &["string"],
        Item::Array(_) => &["array"],
        Item::Table(_) => &["object"],
    };
    let types = types(schema);
    types.is_empty() || types.iter().any(|name| names.contains(name))
}

/// Returns the strings that a schema allows. The list is empty if it allows any.
fn choices(schema: &Value) -> Vec<&str> {
    list(schema, "enum").iter().chain(schema.get("const")).filter_map(Value::as_str).collect()
}

/// Returns `true` if a schema or one of its alternatives lists `text` among its values.
pub(super) fn lists(schema: &Value, text: &str) -> bool {
    alternatives(schema).into_iter().any(|alternative| choices(alternative).contains(&text))
}

/// Returns `true` if `text` does not start with the word with which a schema's pattern starts.
fn misses_pattern(schema: &Value, text: &str) -> bool {
    let start = schema["pattern"].as_str().and_then(|pattern| pattern.strip_prefix('^')?.split_once('\\'));
    start.is_some_and(|(word, _)| word.chars().all(char::is_alphabetic) && !text.starts_with(word))
}

fn type_name(name: &str) -> Option<&'static str> {
    Some(match name {
        "boolean" => "a boolean",
        "integer" => "an integer",
        "number" => "a number",
        "string" => "a string",
        "array" => "an array",
        "object" => "a table",
        _ => return None,
    })
}

impl<'a> Validator<'a> {
    pub fn new(other_keys: &'a [String]) -> Self {
        Self { problems: Problems::default(), secrets: Vec::new(), coerced: Vec::new(), other_keys }
    }

    fn merge(&mut self, mut other: Validator<'_>) {
        self.secrets.append(&mut other.secrets);
        self.coerced.append(&mut other.coerced);
        self.problems.append(other.problems);
    }

    /// Validates the value of `key`, which is empty for the section itself. Converts parameters to text where needed.
    pub fn validate(&mut self, node: &mut Node, schema: &Value, key: &str) {
        let all = alternatives(schema);
        if node.is_param && !all.iter().any(|it| accepts(it, &node.item)) {
            let text = node.item.to_text().map(Item::Text).filter(|text| all.iter().any(|it| accepts(it, text)));
            if let Some(text) = text {
                node.item = text;
                self.coerced.push(node.span.clone());
            }
        }
        let fitting: Vec<_> = all.iter().copied().filter(|it| accepts(it, &node.item)).collect();
        if fitting.is_empty() {
            let mut expected: Vec<_> = all.iter().flat_map(|it| types(it)).filter_map(type_name).collect();
            expected.dedup();
            let message = format!("`{key}` must be {}, not {}", expected.join(" or "), node.item.kind());
            self.problems.at(&node.span, message);
            return;
        }
        let is_literal_or_stored = node.as_text().is_some() || node.get("secret").is_some();
        if is_literal_or_stored && all.iter().any(|it| it["properties"].get("env").is_some()) {
            self.secrets.push(node.span.clone());
        }
        if let Item::Text(text) = &node.item {
            let known: Vec<_> = fitting.iter().flat_map(|it| choices(it)).collect();
            if !known.is_empty()
                && fitting.iter().all(|it| !choices(it).is_empty() || misses_pattern(it, text))
                && !known.contains(&text.as_str())
            {
                self.problems.at(&node.span, format!("invalid value `{text}` for `{key}`")).suggest(text, known);
            }
            return;
        }
        // The alternative with the fewest problems is most likely the intended one.
        let attempts = fitting.into_iter().map(|schema| {
            let mut validator = Validator::new(if key.is_empty() { self.other_keys } else { &[] });
            let mut node = node.clone();
            validator.contents(&mut node, schema, key);
            (validator, node)
        });
        if let Some((best, converted)) = attempts.min_by_key(|(validator, _)| validator.problems.len()) {
            *node = converted;
            self.merge(best);
        }
    }

    fn contents(&mut self, node: &mut Node, schema: &Value, key: &str) {
        match &mut node.item {
            Item::Int(number) => self.range(*number as f64, &node.span, schema, key),
            Item::Float(number) => self.range(*number, &node.span, schema, key),
            Item::Array(nodes) => nodes.iter_mut().for_each(|node| self.validate(node, &schema["items"], key)),
            Item::Table(_) => self.table(node, schema),
            Item::Bool(_) | Item::Text(_) | Item::Datetime(_) => {}
        }
    }

    fn range(&mut self, number: f64, span: &Span, schema: &Value, key: &str) {
        if let Some(minimum) = schema["minimum"].as_f64().filter(|minimum| number < *minimum || number.is_nan()) {
            self.problems.at(span, format!("`{key}` must be at least {minimum}"));
        }
        if let Some(maximum) = schema["maximum"].as_f64().filter(|maximum| number > *maximum) {
            self.problems.at(span, format!("`{key}` must be at most {maximum}"));
        }
    }

    fn table(&mut self, node: &mut Node, schema: &Value) {
        let properties = properties(schema);
        let known = || properties.iter().map(|(key, _)| *key).chain(self.other_keys.iter().map(String::as_str));
        let additional = match schema.get("additionalProperties") {
            None if schema.get("properties").is_none() && properties.is_empty() && self.other_keys.is_empty() => {
                Some(&Value::Null)
            }
            other => other.filter(|it| **it != false),
        };
        let mut misspelled = Vec::new();
        for entry in node.entries_mut() {
            let declared = properties.iter().find(|(key, _)| *key == entry.key).map(|(_, schema)| *schema);
            if let Some(schema) = declared.or(additional) {
                let mut inner = Validator::new(&[]);
                inner.validate(&mut entry.node, schema, &entry.key);
                self.merge(inner);
            } else {
                misspelled.extend(nearest(&entry.key, known()));
                self.problems.at(&entry.span, format!("unknown key `{}`", entry.key)).suggest(&entry.key, known());
            }
        }
        for key in list(schema, "required").iter().filter_map(Value::as_str) {
            if node.get(key).is_none() && !misspelled.contains(&key) {
                let problem = self.problems.at(&node.span, format!("missing key `{key}`"));
                if let Some(description) = schema["properties"][key]["description"].as_str() {
                    let paragraph = description.split("\n\n").next().unwrap_or_default();
                    problem.help(format!("add `{key}`: {}", paragraph.replace('\n', " ")));
                }
            }
        }
    }
}
