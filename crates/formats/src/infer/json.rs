//! Collects the paths and the values of a JSON sample.

use std::collections::BTreeMap;
use std::ops::Range;

use jiter::{Jiter, Peek};

use super::MAX_RECORDS;
use super::class::Class;
use super::observed::{Columns, Observed};
use super::sample::Sample;
use super::structure::Structure;
use crate::decode::json;
use crate::decode::shape::{self, Shape};
use crate::error::quote;
use crate::read::layout;
use crate::read::scan::{Framing, Scanner};

/// Objects below this depth become one field.
pub(super) const FLATTENED_DEPTH: usize = 3;

/// Returns `true` if the sample is JSON. With `may_unwrap`, sets `records` for a wrapped array.
pub(super) fn recognize(text: &str, end: bool, may_unwrap: bool, sample: &mut Sample) -> bool {
    let has_elements = |keys: &[String]| {
        count_paths(&records(text, Scanner::new(Framing::Json, 0, 1).with_array(keys, false), end)) > 0
    };
    if let Some(path) = &sample.options.records {
        return json::parse_path(path).is_some_and(|keys| has_elements(&keys));
    }

    let framing = layout::json(text.as_bytes(), true).unwrap_or(Framing::Lines);
    let whole = records(text, Scanner::new(framing, 0, 1), end);
    let paths = count_paths(&whole);
    let mut array = None;
    if may_unwrap && whole.len() <= 1 {
        // An object that the sample cuts off is searched up to that point.
        let _ = find_array(&mut Jiter::new(text.as_bytes()), &mut Vec::new(), &mut array);
    }
    let Some((_, keys)) = array else { return paths > 0 };

    let path = json::format_path(&keys);
    if paths > 1 {
        let help = "to read its elements as rows, set `records` to that path and declare their fields";
        sample.notes.push(format!("the sample is one record with the array {}; {help}", quote(&path)));
    } else if has_elements(&keys) {
        sample.notes.push(format!("each element of {} is a row; values outside that array are not read", quote(&path)));
        sample.options.records = Some(path);
        return true;
    }
    paths > 0
}

fn records(text: &str, mut scanner: Scanner, end: bool) -> Vec<&str> {
    let records = std::iter::from_fn(|| scanner.next(text.as_bytes(), end)).filter_map(|it| text.get(it.range));
    records.filter(|record| !record.trim().is_empty()).take(MAX_RECORDS).collect()
}

/// Sets `longest` to the length and the keys of the longest array of objects. Stops at invalid or truncated JSON.
fn find_array(
    parser: &mut Jiter<'_>,
    keys: &mut Vec<String>,
    longest: &mut Option<(usize, Vec<String>)>,
) -> Option<()> {
    let mut next = parser.next_object().ok()?.map(str::to_owned);
    while let Some(key) = next {
        let (peek, start) = (parser.peek().ok()?, parser.current_index());
        keys.push(key);
        if peek == Peek::Object && keys.len() < FLATTENED_DEPTH {
            find_array(parser, keys, longest)?;
        } else {
            let has_objects =
                peek == Peek::Array && parser.clone().known_array().is_ok_and(|it| it == Some(Peek::Object));
            let skipped = parser.known_skip(peek).ok();
            let length = skipped.map_or(usize::MAX, |()| parser.current_index() - start);
            if has_objects && longest.as_ref().is_none_or(|(known, _)| length > *known) {
                *longest = Some((length, keys.clone()));
            }
            skipped?;
        }
        keys.pop();
        next = parser.next_key().ok()?.map(str::to_owned);
    }
    Some(())
}

/// Returns the number of distinct paths, or 0 if most records are not objects.
fn count_paths(records: &[&str]) -> usize {
    let mut walker = Walker::default();
    let mut columns = Columns::default();
    records.iter().for_each(|record| walker.observe(record, &mut columns));
    if walker.invalid * 2 > records.len() { 0 } else { columns.all.len() }
}

/// Adds the values of records to their columns. One walker must always get the same columns.
#[derive(Default)]
pub(super) struct Walker {
    shape: Shape,
    /// The value of each column in the current record.
    slots: Vec<Range<usize>>,
    path: String,
    /// The paths of the current record, one after another.
    paths: String,
    /// The place in `paths` and the place in the record of each value.
    leaves: Vec<(Range<usize>, Range<usize>)>,
    invalid: usize,
}

impl Walker {
    pub fn observe(&mut self, record: &str, columns: &mut Columns) {
        // A record with a known shape has no new keys.
        if !self.shape.matches(record.as_bytes(), &mut self.slots) && self.parse(record, columns).is_none() {
            self.invalid += 1;
            return;
        }

        for (column, slot) in columns.all.iter_mut().zip(&mut self.slots).filter(|it| !it.0.is_ignored) {
            column.add_json(&record[std::mem::take(slot)]);
        }
    }

    /// Fills the slots. Returns `None`, and adds no column, if the record is not a valid object.
    fn parse(&mut self, record: &str, columns: &mut Columns) -> Option<()> {
        self.slots.fill(0..0);
        self.path.clear();
        self.paths.clear();
        self.leaves.clear();

        let mut parser = Jiter::new(record.as_bytes()).with_allow_inf_nan();
        self.object(&mut parser, FLATTENED_DEPTH)?;
        parser.finish().ok()?;

        for (path, value) in self.leaves.drain(..) {
            let Some(index) = columns.index(&self.paths[path]) else { continue };
            self.slots.resize(columns.all.len(), 0..0);
            // A slot with an array or an object rules out the fast path, which would not show changes inside it.
            if columns.all[index].is_ignored && record[value.start..].starts_with(['{', '[']) {
                columns.all[index].add_example(Class::Nested, "");
            } else {
                self.slots[index] = value;
            }
        }
        if shape::is_simple(record) {
            self.shape.learn(record.as_bytes(), &self.slots);
        }
        Some(())
    }

    fn object(&mut self, parser: &mut Jiter<'_>, depth: usize) -> Option<()> {
        let parent = self.path.len();
        let mut next = parser.next_object().ok()?;
        while let Some(key) = next {
            // A path cannot hold a quote inside quotes.
            let has_path = !(key.starts_with('"') || (key.contains('"') && key.contains(['.', '['])));
            self.path.truncate(parent);
            json::push_key(&mut self.path, key);

            let peek = parser.peek().ok()?;
            let start = parser.current_index();
            if has_path && peek == Peek::Object && depth > 1 {
                self.object(parser, depth - 1)?;
            } else {
                parser.known_skip(peek).ok()?;
                let path = self.paths.len()..self.paths.len() + self.path.len();
                self.paths += &self.path;
                self.leaves.extend(has_path.then_some((path, start..parser.current_index())));
            }
            next = parser.next_key().ok()?;
        }
        Some(())
    }
}

/// Handles the values that are objects in only some records. The fields inside cover them, or they must be JSON.
pub(super) fn resolve_parents(columns: &mut Vec<Observed>) {
    let paths: Vec<String> = columns.iter().map(|column| column.path.clone()).collect();
    columns.retain_mut(|column| {
        let is_parent = paths.iter().any(|it| it.strip_prefix(&column.path).is_some_and(|rest| rest.starts_with('.')));
        let keep = !is_parent || !column.examples.is_empty();
        if is_parent {
            column.add_example(Class::Nested, "");
            column.structure = Structure::MIXED;
        }
        keep
    });
}

/// Returns the path and the structure of each object whose members are columns.
pub(super) fn parents(columns: &Columns) -> BTreeMap<String, Structure> {
    let mut parents = BTreeMap::<String, Structure>::new();

    for column in &columns.all {
        let keys = json::parse_path(&column.path).unwrap_or_default();
        for depth in 1..keys.len() {
            let parent = parents.entry(json::format_path(&keys[..depth])).or_default();
            // The keys beyond the limit are not known.
            if columns.overflow.is_some() {
                *parent = Structure::MIXED;
            }
            keys[depth..].iter().fold(parent, |object, key| object.member(key)).merge(column.structure.clone());
        }
    }
    parents
}
