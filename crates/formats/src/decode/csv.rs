//! Matches CSV headers with the declared fields.

use crate::dialect::{Cells, Dialect};

/// The position of each declared field in the records of one CSV input.
#[derive(Debug)]
pub(crate) struct Header {
    pub dialect: Dialect,
    /// The header line, so that repeats of it can be skipped. Empty if the names come from the options.
    pub line: String,
    pub names: Vec<String>,
    /// The number of columns, without unnamed ones at the end.
    pub width: usize,
    /// The matching columns of each field, in the order of its alternatives.
    pub columns: Vec<Vec<usize>>,
    /// The fields that match a column by its name rather than by its number.
    pub named: Vec<usize>,
    /// A name that matches several columns.
    pub repeated: Option<String>,
}

impl Header {
    /// Matches `names` with the alternative names of each field.
    pub fn new(dialect: Dialect, line: &str, names: &[impl AsRef<str>], fields: &[Vec<String>]) -> Self {
        let names: Vec<String> = names.iter().map(|name| name.as_ref().trim().trim_matches('"').to_owned()).collect();
        let folded: Vec<String> = names.iter().map(|name| fold(name)).collect();
        let lookup = |wanted: &str| {
            let matches = |names: &[String], wanted: &str| -> Vec<usize> {
                (0..names.len()).filter(|&at| !wanted.is_empty() && names[at] == wanted).collect()
            };
            let exact = matches(&names, wanted);
            if exact.is_empty() { matches(&folded, &fold(wanted)) } else { exact }
        };
        let (mut columns, mut named, mut repeated) = (vec![Vec::new(); fields.len()], Vec::new(), None);
        for (field, alternatives) in fields.iter().enumerate() {
            for wanted in alternatives {
                let found = lookup(wanted);
                if found.len() > 1 {
                    repeated = Some(wanted.clone());
                }
                let (column, is_named) = match numbered(wanted).filter(|_| found.is_empty()) {
                    Some(("", index)) => ((index < names.len()).then_some(index), false),
                    Some((name, index)) => (lookup(name).get(index).copied(), true),
                    None => (found.first().copied(), true),
                };
                columns[field].extend(column);
                named.extend(column.filter(|_| is_named).map(|_| field));
            }
        }
        named.dedup();
        let width = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        Self { dialect, line: line.to_owned(), names, width, columns, named, repeated }
    }

    /// Returns `true` if every field has a column.
    pub fn is_complete(&self) -> bool {
        self.columns.iter().all(|columns| !columns.is_empty())
    }

    /// Checks that a record has as many cells as the header. Extra empty cells are allowed.
    pub fn check(&self, cells: &Cells<'_>) -> Result<(), String> {
        let is_extra = |at| !cells.get(at).trim().is_empty();
        if cells.len() < self.width || (self.names.len()..cells.len()).any(is_extra) {
            let (found, expected, delimiter) = (cells.len(), self.width, char::from(self.dialect.delimiter));
            let help = format!("quote values that contain {delimiter:?}, or set `delimiter`");
            return Err(format!("expected {expected} columns, found {found}; {help}"));
        }
        Ok(())
    }
}

/// Splits a path such as `name#2` or `#2` into the name and an index that counts from 0.
fn numbered(path: &str) -> Option<(&str, usize)> {
    let (name, number) = path.rsplit_once('#')?;
    Some((name, number.parse::<usize>().ok()?.checked_sub(1)?))
}

/// Normalizes a column name, so that `Created At` matches `created_at`.
pub(crate) fn fold(name: &str) -> String {
    let is_separator = |c: char| c.is_whitespace() || matches!(c, '_' | '-' | '\u{200b}' | '\u{feff}');
    name.chars().filter(|&c| !is_separator(c)).flat_map(char::to_lowercase).collect()
}
