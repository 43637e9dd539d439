//! The interactive shell of `squall sql`, and its commands.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use liner::{Buffer, Completer, Context, Editor, Emacs, Event, EventKind, KeyMap as _, Prompt};
use squall_pipeline::{NamedInput, Session, split_statements};
use termion::input::{Keys, TermRead as _};
use termion::raw::IntoRawMode as _;

use super::execute::Executor;
use crate::error::{CliError, PipelineError, report};
use crate::output::{Table, write, write_stderr};

/// The size limit of a script on standard input.
const MAX_SCRIPT_BYTES: u64 = 1 << 20;
const COMMANDS: [&str; 6] = [".describe", ".functions", ".help", ".quit", ".save", ".tables"];
const HELP: &str = "\
End a query with a semicolon. Tab completes names, Ctrl-R searches the history, and Ctrl-C stops a query.

.tables          list the sources, tables, bolts and files
.describe NAME   list the columns of one of them; write a file's path in single quotes
.functions       list the functions
.save FILE       write the last query as a pipeline file
.quit            leave, as Ctrl-D does
";

/// Reads statements from standard input, without a prompt.
pub(super) fn read_script() -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let read = io::stdin().take(MAX_SCRIPT_BYTES + 1).read_to_end(&mut bytes);
    read.map_err(|source| CliError::System { what: "read standard input", source })?;
    let script = String::from_utf8(bytes).ok().filter(|script| script.len() as u64 <= MAX_SCRIPT_BYTES);
    script
        .ok_or_else(|| PipelineError::Command("standard input is not a SQL script of at most 1 MiB".to_owned()).into())
}

/// Runs a query, or a command that needs no shell. Returns `false` if it was stopped.
pub(super) fn run_statement(executor: &Executor<'_>, statement: &str) -> Result<bool, CliError> {
    let (session, text) = (executor.session, statement.trim());
    let (command, argument) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let printed = match command {
        ".help" => HELP.to_owned(),
        ".functions" => session.functions().join("\n") + "\n",
        ".tables" => {
            let mut table = Table::new(["NAME", "KIND"]);
            session.inputs().into_iter().for_each(|input| table.row([input.sql, input.kind.to_owned()]));
            table.text("no data files in this folder; name others by their paths")
        }
        ".describe" => {
            let sql = format!("SELECT * FROM {argument}");
            let columns = match session.inputs_of(&sql).pop() {
                Some(NamedInput { columns, .. }) => columns,
                // Prepare the name as a query, so that its error explains why it is unknown.
                None => session.prepare(&sql)?.columns().to_vec(),
            };
            let mut table = Table::new(["COLUMN", "TYPE"]);
            columns.into_iter().for_each(|column| table.row([column.name, column.data_type.to_string()]));
            table.text("no columns")
        }
        _ if command.starts_with('.') => {
            return Err(PipelineError::Command(format!("the command {command:?} is not available here")).into());
        }
        _ if ["describe", "show"].iter().any(|word| command.eq_ignore_ascii_case(word)) => {
            let cause = format!("{command} is not supported; use .tables or .describe NAME");
            return Err(PipelineError::Command(cause).into());
        }
        _ => return executor.execute(statement),
    };
    write(&printed).map(|()| true)
}

/// Completes the word before the cursor.
struct Completion<'a> {
    session: &'a Session,
    /// The earlier lines of the statement.
    earlier: &'a str,
    line: String,
}

impl Completer for Completion<'_> {
    fn completions(&mut self, word: &str) -> Vec<String> {
        if self.earlier.is_empty() && self.line.starts_with('.') && !self.line.contains(' ') {
            return COMMANDS.iter().filter(|it| it.starts_with(&self.line)).map(|it| it[1..].to_owned()).collect();
        }
        self.session.complete(&format!("{}{}", self.earlier, self.line), word)
    }

    fn on_event<W: Write>(&mut self, event: Event<'_, '_, W>) {
        if matches!(event.kind, EventKind::BeforeComplete) {
            self.line = event.editor.current_buffer().to_string();
        }
    }
}

/// Returns the ranges of the words and the quoted texts in a line, counted in characters.
fn words(line: &Buffer) -> Vec<(usize, usize)> {
    let (mut words, mut start, mut is_quoted) = (Vec::new(), None, false);
    for (at, letter) in line.chars().enumerate() {
        is_quoted ^= *letter == '\'';
        if is_quoted || letter.is_alphanumeric() || matches!(letter, '_' | '\'' | '"') {
            start = start.or(Some(at));
        } else {
            words.extend(start.take().map(|start| (start, at)));
        }
    }
    words.extend(start.map(|start| (start, line.num_chars())));
    words
}

/// Creates the history file, which only its owner can read. Returns `None` if there is no place for it.
fn history_file() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?.join("squall");
    fs::create_dir_all(&folder).ok()?;
    let path = folder.join("sql_history");
    OpenOptions::new().append(true).create(true).mode(0o600).open(&path).ok().map(|_| path)
}

/// Reads one line. The caller must pass the same `keys` for the next line, because the key decoder reads ahead in
/// pasted text.
fn read_line(context: &mut Context, keys: &mut Keys<io::Stdin>, mut completion: Completion<'_>) -> io::Result<String> {
    let prompt = Prompt::from(if completion.earlier.is_empty() { "squall> " } else { "   ...> " });
    let terminal = io::stdout().into_raw_mode()?;
    let (mut editor, mut keymap) = (Editor::new(terminal, prompt, None, context)?, Emacs::new());
    keymap.init(&mut editor);
    for key in keys {
        match key {
            Ok(key) if keymap.handle_key(key, &mut editor, &mut completion)? => return Ok(editor.into()),
            // Ignore `ErrorKind::Other`, with which the decoder reports an unknown escape sequence.
            Err(error) if error.kind() != ErrorKind::Other => return Err(error),
            _ => {}
        }
    }
    Err(ErrorKind::UnexpectedEof.into())
}

/// Reads and runs statements until Ctrl-D. An error is printed and does not end the shell.
pub(super) fn run(executor: &Executor<'_>) -> Result<ExitCode, CliError> {
    let mut context = Context::new();
    context.word_divider_fn = Box::new(words);
    // If the history file cannot be used, the shell runs without one.
    context.history.inc_append =
        history_file().is_some_and(|it| context.history.set_file_name_and_load_history(it).is_ok());
    write_stderr("End a query with a semicolon. Enter .help for help.\n");
    let (mut keys, mut text, mut last) = (io::stdin().keys(), String::new(), None::<String>);
    loop {
        let completion = Completion { session: executor.session, earlier: &text, line: String::new() };
        match read_line(&mut context, &mut keys, completion) {
            Ok(line) => text += &(line + "\n"),
            Err(error) if error.kind() == ErrorKind::Interrupted => text.clear(),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(ExitCode::SUCCESS),
            Err(source) => return Err(CliError::System { what: "read from the terminal", source }),
        }
        // Users of other shells type these without a dot, and would get a prompt for the rest of a query.
        if matches!(text.trim().trim_end_matches(';'), "help" | "quit" | "exit") {
            text = format!(".{}", text.trim());
        }
        let statements = match split_statements(&text) {
            _ if text.trim_start().starts_with('.') => vec![text.trim().trim_end_matches(';')],
            (statements, None) => statements,
            (_, Some(_)) => continue,
        };
        if !statements.is_empty() {
            // Join the lines, so that the history entry can be edited. Drop `--` comments, which would otherwise extend
            // to the end of the entry.
            let lines: Vec<_> = text.lines().filter(|line| !line.trim_start().starts_with("--")).collect();
            let _ = context.history.push(lines.join(" ").into());
        }
        for statement in statements {
            let done = match (statement.split_once(' ').unwrap_or((statement, "")), &last) {
                ((".quit" | ".exit", _), _) => return Ok(ExitCode::SUCCESS),
                ((".save", _), None) => Err(PipelineError::Command("there is no query to save".to_owned()).into()),
                ((".save", file), Some(sql)) => {
                    super::save(executor.session, sql, Path::new(file.trim().trim_matches('\'')), executor.output)
                        .map(|()| true)
                }
                _ => run_statement(executor, statement),
            };
            if !statement.starts_with('.') {
                last = Some(statement.to_owned());
            }
            if done.map_err(|error| report(&error, Some(executor.output))) != Ok(true) {
                break;
            }
        }
        text.clear();
    }
}
