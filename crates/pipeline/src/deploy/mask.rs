//! Finds the literal secrets in a pipeline's text, so that the text can be stored and shown without them.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::document::{self, Item, Node};
use crate::problem::{Problems, Span};
use crate::secrets::{is_secret_name, likely_secrets};
use crate::sql_file;

/// The literal secrets of a submission.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Literals {
    /// Ranges of bytes in the text, in order and without overlaps. Each is a whole value or a part of a comment.
    pub ranges: Vec<Range<usize>>,
    /// The parameters whose values are secret.
    pub params: BTreeSet<String>,
}

/// Finds the secrets in `text` and `overrides`. `hidden` has the places of the values that are secret after parameters
/// are substituted.
pub(super) fn find(text: &str, overrides: &[(String, String)], hidden: &[Span]) -> Literals {
    if sql_file::is_script("", text) {
        return Literals { ranges: sql_file::secrets::to_hide(text, hidden), params: BTreeSet::new() };
    }

    let mut literals = Literals::default();
    let Some(root) = document::parse(text, &mut Problems::default()) else { return literals };
    let mut values = Vec::new();
    leaves(&root, &mut values);

    let is_secret = |name: &str, value: &str| is_secret_name(name) || !likely_secrets(value).is_empty();
    let params = root.section("params");
    for value in values.iter().filter(|value| hidden.contains(&value.span)) {
        let written = value.as_text().unwrap_or_default();
        let mut is_only_placeholder = false;
        for param in params {
            let placeholder = format!("${{{}}}", param.key);
            is_only_placeholder |= written == placeholder;
            literals.params.extend(written.contains(&placeholder).then(|| param.key.clone()));
        }
        literals.ranges.extend((!is_only_placeholder).then(|| value.span.clone()));
    }

    for param in params {
        let overridden = overrides.iter().filter(|(name, _)| *name == param.key).map(|(_, value)| value.as_str());
        let default = param.node.as_text();

        // A parameter that nothing uses any more may have held a secret.
        let spellings = [format!("${}", param.key), format!("${{{}}}", param.key)];
        let is_used =
            values.iter().filter_map(|it| it.as_text()).any(|text| spellings.iter().any(|it| text.contains(it)));
        if default.is_some() && (!is_used || overridden.chain(default).any(|value| is_secret(&param.key, value))) {
            literals.params.insert(param.key.clone());
        }
        if literals.params.contains(&param.key) && default != Some("") {
            literals.ranges.push(param.node.span.clone());
        }
    }

    for comment in comments(text, &values) {
        let found = likely_secrets(&text[comment.clone()]);
        literals.ranges.extend(found.iter().map(|span| span.start).min().map(|at| comment.start + at..comment.end));
    }

    literals.ranges.sort_by_key(|range| range.start);
    literals.ranges.dedup_by(|later, earlier| later.start < earlier.end);
    literals
}

fn leaves<'a>(node: &'a Node, found: &mut Vec<&'a Node>) {
    match &node.item {
        Item::Array(nodes) => nodes.iter().for_each(|node| leaves(node, found)),
        Item::Table(entries) => entries.iter().for_each(|entry| leaves(&entry.node, found)),
        Item::Bool(_) | Item::Int(_) | Item::Float(_) | Item::Text(_) | Item::Datetime(_) => found.push(node),
    }
}

/// Returns the place of each comment, without its line ending.
fn comments(text: &str, values: &[&Node]) -> Vec<Span> {
    let mut outside_values = text.as_bytes().to_vec();
    for value in values {
        outside_values[value.span.clone()].fill(b' ');
    }

    let mut comments = Vec::new();
    let mut start = 0;
    for line in outside_values.split(|byte| matches!(byte, b'\r' | b'\n')) {
        comments.extend(line.iter().position(|byte| *byte == b'#').map(|at| start + at..start + line.len()));
        start += line.len() + 1;
    }
    comments
}
