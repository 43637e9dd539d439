//! SQL that is assembled from parts of a script and generated text.

use squall_sql::SqlError;

use crate::codes;
use crate::document::{Item, Node, Origin, span_in_origins};
use crate::problem::{Problems, Span};

/// A query or an expression, with the place in the script of each part that was copied.
#[derive(Clone, Debug)]
pub(crate) struct Sql {
    pub text: String,
    /// The place at which errors in generated text are reported.
    pub span: Span,
    origins: Vec<Origin>,
}

impl Sql {
    pub fn new(generated: impl Into<String>, span: &Span) -> Self {
        Self { text: generated.into(), span: span.clone(), origins: Vec::new() }
    }

    /// Appends generated text.
    pub fn push(&mut self, generated: &str) -> &mut Self {
        self.text.push_str(generated);
        self
    }

    /// Appends a part of the script.
    pub fn copy(&mut self, script: &str, span: Span) {
        self.origins.push(Origin { offset: self.text.len(), span: span.clone() });
        self.text.push_str(&script[span]);
    }

    pub fn append(&mut self, other: &Self) -> &mut Self {
        let shift = self.text.len();
        self.origins.extend(other.origins.iter().map(|it| Origin { offset: it.offset + shift, span: it.span.clone() }));
        self.push(&other.text)
    }

    /// Returns the SQL with double quotes around these words, which are in order.
    pub fn with_quotes(&self, words: &[Span]) -> Self {
        let mut quoted = Self::new("", &self.span);
        let mut start = 0;
        for end in words.iter().flat_map(|word| [word.start, word.end]) {
            quoted.append(&self.slice(start..end)).push("\"");
            start = end;
        }
        quoted.append(&self.slice(start..self.text.len()));
        quoted
    }

    fn slice(&self, range: Span) -> Self {
        let cut = |Origin { offset, span }: &Origin| {
            let start = range.start.max(*offset);
            let end = range.end.min(offset + span.len());
            (start < end).then(|| Origin {
                offset: start - range.start,
                span: span.start + start - offset..span.start + end - offset,
            })
        };
        let origins = self.origins.iter().filter_map(cut).collect();
        Self { text: self.text[range].to_owned(), span: self.span.clone(), origins }
    }

    /// Returns the place in the script of a range of the text.
    pub fn place(&self, range: Option<Span>) -> Span {
        range.and_then(|range| span_in_origins(&self.origins, &range)).unwrap_or_else(|| self.span.clone())
    }

    pub fn report(&self, error: &SqlError, problems: &mut Problems) {
        let span = self.place(error.byte_range(&self.text));
        problems.at(&span, &error.message).code(codes::INVALID_SQL).help.clone_from(&error.help);
    }

    pub fn to_node(&self) -> Node {
        Node { origins: Some(self.origins.clone()), ..Node::new(Item::Text(self.text.clone()), self.span.clone()) }
    }
}

/// Returns a name in double quotes.
pub(super) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns a string literal.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
