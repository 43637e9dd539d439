//! Reads a secret from standard input, which keeps it out of the process list.

use std::io::{self, IsTerminal as _, Read as _};

use squall_types::strip_bom;
use termion::input::TermRead as _;
use termion::raw::IntoRawMode as _;

use crate::error::CliError;

/// More than any secret may have, so that the recipient reports its own limit.
const MAX_BYTES: u64 = 1 << 20;

/// Reads one hidden line from a terminal, or else all input. A byte order mark and one final line ending are dropped.
///
/// # Errors
/// Fails if the input is not UTF-8, or the user cancels.
pub fn read_secret(label: &str) -> Result<String, CliError> {
    let read = if io::stdin().is_terminal() { ask(label) } else { io::read_to_string(io::stdin().take(MAX_BYTES)) };
    let text = read.map_err(|source| CliError::File { what: "read", path: "standard input".into(), source })?;

    let text = strip_bom(&text);
    Ok(text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text).to_owned())
}

fn ask(label: &str) -> io::Result<String> {
    eprint!("{label}: ");
    let without_echo = termion::get_tty()?.into_raw_mode()?;
    let line = io::stdin().lock().read_line();
    drop(without_echo);

    eprintln!();
    line?.ok_or_else(|| io::Error::other("cancelled"))
}
