//! Writes command results to stdout as tables or JSON.
//!
//! Text may quote data, so bidirectional controls in it are escaped. They would reorder the rest of their line.

mod format;
mod numbers;
mod table;

use std::io::{self, Write as _};

pub use format::{
    ago, bytes, health, master_role, role, silence, size, slot, topology_state, usage, utc, worker_state,
};
pub use numbers::{Grouped, Micros};
pub use table::Table;

use squall_types::escape_bidi;

use crate::error::CliError;

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Human-readable table
    #[default]
    Table,
    /// Table with all columns
    Wide,
    /// Machine-readable JSON
    Json,
}

/// The value of `--output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputFlag {
    /// Human-readable table
    Table,
    /// Table with all columns
    Wide,
    /// Machine-readable JSON
    Json,
    /// Only `squall sql` has this format, and its help describes it.
    #[value(hide = true)]
    Csv,
}

impl OutputFlag {
    /// Returns the format if every command has it.
    pub fn common(self) -> Option<Output> {
        match self {
            Self::Table => Some(Output::Table),
            Self::Wide => Some(Output::Wide),
            Self::Json => Some(Output::Json),
            Self::Csv => None,
        }
    }
}

/// A command result that can be rendered as text or JSON.
pub trait View {
    /// Renders text, with all columns if `wide` is set.
    fn text(&self, wide: bool) -> String;

    /// Renders JSON. Keys are stable.
    fn json(&self) -> serde_json::Value;

    /// Returns a notice to print on stderr with text output. JSON output carries the same fact in a field.
    fn notice(&self) -> &'static str {
        ""
    }
}

/// Writes a result to stdout.
///
/// # Errors
/// Fails on a write error.
pub fn show(view: &impl View, output: Output) -> Result<(), CliError> {
    let text = match output {
        Output::Table => view.text(false),
        Output::Wide => view.text(true),
        Output::Json => format!("{:#}\n", view.json()),
    };
    if output != Output::Json {
        write_stderr(view.notice());
    }
    write(&text)
}

/// Writes to stderr, ignoring write errors.
pub fn write_stderr(text: &str) {
    let _ = io::stderr().lock().write_all(escape_bidi(text).as_bytes());
}

/// Writes text to stdout. A closed pipe is not an error.
///
/// # Errors
/// Fails on any other write error.
pub fn write(text: &str) -> Result<(), CliError> {
    write_on(text).map(drop)
}

/// Writes bytes to stdout unchanged.
///
/// # Errors
/// Fails on a write error.
pub fn write_bytes(bytes: &[u8]) -> Result<(), CliError> {
    write_exact(bytes).map(drop)
}

/// Writes part of an endless output. Returns `false` if the reader has closed stdout.
///
/// # Errors
/// Fails on any other write error.
pub fn write_on(text: &str) -> Result<bool, CliError> {
    write_exact(escape_bidi(text).as_bytes())
}

/// Writes bytes to stdout unchanged. Returns `false` if the reader has closed stdout.
///
/// # Errors
/// Fails on any other write error.
pub fn write_exact(bytes: &[u8]) -> Result<bool, CliError> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CliError::NoStdout(error)),
        written => Ok(written.is_ok()),
    }
}
