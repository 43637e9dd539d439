//! Writes the SQL that a bolt runs for an ad hoc query, and maps places in it back to the user's text.

use squall_sql::physical::JSON_SORT_KEY;

use super::statement::Statement;
use crate::problem::Span;

/// A key of the order that the query does not select.
pub(super) enum SortColumn {
    /// The place of an expression in `ORDER BY`.
    Written(Span),
    /// The name, as SQL, of a key by which a subquery sorts.
    Inherited(String),
}

/// The changes that are made to a query, besides naming its files.
#[derive(Default)]
pub(super) struct Edits<'a> {
    /// A final clause to leave out.
    pub cut: Option<Span>,
    /// The expressions to add to the select list.
    pub sort_columns: &'a [SortColumn],
    /// Text before a `SELECT *` that reads the query as a subquery.
    pub wrapper: Option<String>,
    /// The names of all columns as SQL, including the `sort_columns`.
    pub columns: &'a [String],
    /// The JSON columns whose sort keys are appended. Only the query can tell their `null` from NULL.
    pub json_keys: &'a [usize],
}

/// A rewritten query.
#[derive(Default)]
pub(super) struct Rewritten {
    pub sql: String,
    /// For each part that comes from the user's text: its place here and its place there.
    parts: Vec<(Span, Span)>,
}

impl Rewritten {
    /// Applies the edits. `names` has the SQL that replaces each mention of a file, in the order of the text.
    pub fn new(statement: &Statement, names: &[(Span, String)], edits: &Edits<'_>) -> Self {
        let mut out = Self::default();
        if let Some(wrapper) = &edits.wrapper {
            out.sql = format!("{wrapper}SELECT * FROM (\n");
        }
        if !edits.json_keys.is_empty() {
            let key = |(index, column): (usize, &usize)| {
                format!("\"{JSON_SORT_KEY}\"({}) AS squall_json_{index}", edits.columns[*column])
            };
            let keys = Vec::from_iter(edits.json_keys.iter().enumerate().map(key));
            out.sql += &format!("SELECT *, {} FROM (\n", keys.join(", "));
        }

        let end = edits.cut.as_ref().map_or(statement.end, |cut| statement.sql[..cut.start].trim_end().len());
        let select_end = statement.select_end.filter(|_| !edits.sort_columns.is_empty()).map_or(end, |at| at.min(end));
        out.copy(statement, names, 0..select_end);
        for (index, column) in edits.sort_columns.iter().enumerate() {
            out.sql += ", ";
            match column {
                SortColumn::Written(span) => out.copy(statement, names, span.clone()),
                SortColumn::Inherited(name) => out.sql += name,
            }
            out.sql += &format!(" AS squall_sort_{index} ");
        }
        out.copy(statement, names, select_end..end);
        if !edits.json_keys.is_empty() {
            out.sql += &format!("\n) AS unsorted({})", edits.columns.join(", "));
        }
        if edits.wrapper.is_some() {
            out.sql += "\n) AS result";
        }
        out
    }

    fn copy(&mut self, statement: &Statement, names: &[(Span, String)], span: Span) {
        let mut start = span.start;
        for (mention, name) in names.iter().filter(|(mention, _)| span.contains(&mention.start)) {
            self.push(&statement.sql[start..mention.start], start..mention.start);
            // The quotes may have been all that separated the path from its neighbours.
            if !self.sql.ends_with([' ', '\n', '(']) {
                self.sql.push(' ');
            }
            self.push(name, mention.clone());
            if statement.sql[mention.end..]
                .starts_with(|next: char| next.is_alphanumeric() || matches!(next, '_' | '"'))
            {
                self.sql.push(' ');
            }
            start = mention.end;
        }
        self.push(&statement.sql[start..span.end], start..span.end);
    }

    fn push(&mut self, text: &str, origin: Span) {
        self.parts.push((self.sql.len()..self.sql.len() + text.len(), origin));
        self.sql += text;
    }

    /// Returns the place in the user's text from which the bytes `span` come, if they come from there.
    pub fn origin(&self, span: &Span) -> Option<Span> {
        let (first, from) = self.parts.iter().find(|(part, _)| part.contains(&span.start))?;
        let start = if first.len() == from.len() { from.start + span.start - first.start } else { from.start };
        let (last, to) = self.parts.iter().rfind(|(part, _)| part.start < span.end)?;
        let end = if last.len() == to.len() { to.start + span.end.min(last.end) - last.start } else { to.end };
        Some(start..end.max(start))
    }
}
