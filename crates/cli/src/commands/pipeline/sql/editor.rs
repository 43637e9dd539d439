//! The line editor of the SQL shell, with its history and completion.

use std::borrow::Cow;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hinter, HistoryHinter};
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor, Helper};
use squall_pipeline::Session;

const COMMANDS: [&str; 6] = [".describe", ".functions", ".help", ".quit", ".save", ".tables"];
const MAX_HISTORY_ENTRIES: usize = 1_000;

/// The user's answer to a prompt.
pub(super) enum Input {
    Line(String),
    /// Ctrl-C.
    Cancelled,
    /// Ctrl-D.
    End,
}

/// Reads lines from the terminal.
pub(super) struct LineEditor<'a> {
    editor: Editor<Completion<'a>, FileHistory>,
    /// `None` if the history cannot be stored. The shell then keeps it in memory.
    history_file: Option<PathBuf>,
}

impl<'a> LineEditor<'a> {
    pub fn new(session: &'a Session) -> io::Result<Self> {
        let config = Config::builder()
            .max_history_size(MAX_HISTORY_ENTRIES)
            .map_err(io::Error::other)?
            .completion_type(CompletionType::List)
            .completion_show_all_if_ambiguous(true)
            // A pasted script must arrive line by line, because a command such as `.tables` ends with its line.
            .bracketed_paste(false)
            .build();

        let mut editor = Editor::with_config(config).map_err(io::Error::other)?;
        editor.set_helper(Some(Completion { session, earlier: String::new() }));

        let history_file = history_file().filter(|path| editor.load_history(path).is_ok());
        Ok(Self { editor, history_file })
    }

    /// Reads the next line of a statement that starts with the lines in `earlier`.
    pub fn read_line(&mut self, earlier: &str) -> io::Result<Input> {
        if let Some(completion) = self.editor.helper_mut() {
            earlier.clone_into(&mut completion.earlier);
        }

        match self.editor.readline(if earlier.is_empty() { "squall> " } else { "   ...> " }) {
            Ok(line) => Ok(Input::Line(line)),
            Err(ReadlineError::Interrupted) => Ok(Input::Cancelled),
            Err(ReadlineError::Eof) => Ok(Input::End),
            // Input that is not UTF-8 must not end the shell.
            Err(ReadlineError::Io(error)) if error.kind() == ErrorKind::InvalidData => Ok(Input::Cancelled),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Adds an entry to the history. A failure to store it is ignored.
    pub fn remember(&mut self, entry: &str) {
        let _ = self.editor.add_history_entry(entry);
        if let Some(path) = &self.history_file {
            let _ = self.editor.append_history(path);
        }
    }
}

/// Creates the history file, which only its owner can read. Returns `None` if there is no place for it.
fn history_file() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?.join("squall");
    fs::create_dir_all(&folder).ok()?;
    let path = folder.join("sql_history");
    OpenOptions::new().append(true).create(true).mode(0o600).open(&path).ok().map(|_| path)
}

/// Completes the word before the cursor, and suggests the rest of a line from the history.
struct Completion<'a> {
    session: &'a Session,
    /// The earlier lines of the statement.
    earlier: String,
}

impl Completer for Completion<'_> {
    type Candidate = String;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let typed = &line[..cursor];
        if self.earlier.is_empty() && typed.starts_with('.') && !typed.contains(' ') {
            let commands = COMMANDS.into_iter().filter(|command| command.starts_with(typed));
            return Ok((0, commands.map(str::to_owned).collect()));
        }

        let start = last_word_start(typed);
        Ok((start, self.session.complete(&format!("{}{line}", self.earlier), &typed[start..])))
    }
}

impl Hinter for Completion<'_> {
    type Hint = String;

    fn hint(&self, line: &str, cursor: usize, context: &Context<'_>) -> Option<String> {
        HistoryHinter::new().hint(line, cursor, context)
    }
}

impl Highlighter for Completion<'_> {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        format!("\x1b[2m{hint}\x1b[0m").into()
    }
}

impl Validator for Completion<'_> {}

impl Helper for Completion<'_> {}

/// Returns the offset of the word or the quoted text at the end of `text`.
fn last_word_start(text: &str) -> usize {
    let mut start = 0;
    let mut is_quoted = false;
    for (offset, letter) in text.char_indices() {
        is_quoted ^= letter == '\'';
        if !(is_quoted || letter.is_alphanumeric() || matches!(letter, '_' | '\'' | '"')) {
            start = offset + letter.len_utf8();
        }
    }

    start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_includes_its_quotes() {
        for (text, word) in
            [("", ""), ("a ", ""), ("t.na", "na"), ("é×\"Pa", "\"Pa"), ("FROM 'my data/t", "'my data/t")]
        {
            assert_eq!(&text[last_word_start(text)..], word);
        }
    }
}
