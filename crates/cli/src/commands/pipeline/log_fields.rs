//! Formats the fields of log messages for a terminal.

use std::fmt;

use tracing::field::{Field, Visit};
use tracing_subscriber::field::{RecordFields, VisitOutput as _};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};

/// The default format, except that the further lines of a `reason`, such as a traceback, are printed below the message.
pub(super) struct LogFields;

struct Visitor<'a> {
    inner: DefaultVisitor<'a>,
    /// The reason without its first line.
    details: String,
}

impl Visit for Visitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        match value.split_once('\n').filter(|_| field.name() == "reason") {
            Some((first, details)) => {
                self.inner.record_str(field, first);
                self.details = details.to_owned();
            }
            None => self.inner.record_str(field, value),
        }
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.inner.record_error(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.inner.record_debug(field, value);
    }
}

impl<'writer> FormatFields<'writer> for LogFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut visitor = Visitor { inner: DefaultVisitor::new(writer.by_ref(), true), details: String::new() };
        fields.record(&mut visitor);
        let Visitor { inner, details } = visitor;
        inner.finish()?;
        // A reason can quote the input, which must not control the terminal.
        let is_control = |letter: char| letter.is_control() || squall_types::is_bidi_control(letter);
        details.lines().try_for_each(|line| write!(writer, "\n      {}", line.replace(is_control, " ")))
    }
}
