//! Parses the statements that manage a session.

use squall_sql::sqlparser::tokenizer::Token;

use super::tokens::Tokens;
use crate::error::{Error, Kind, Result};

const WRITES: [&str; 11] =
    ["insert", "update", "delete", "merge", "create", "drop", "alter", "truncate", "grant", "revoke", "refresh"];

/// The checkpoints that the statements of a transaction read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// The same ones until the time limit, and then newer ones. Drivers begin transactions that never end.
    #[default]
    Unstated,
    /// The latest ones.
    ReadCommitted,
    /// The same ones until the time limit, and then none.
    RepeatableRead,
}

/// A statement that reads no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Begin(Option<Isolation>),
    /// Ends a transaction, and has this tag.
    End(&'static str),
    /// Sets the isolation of the current transaction, or else of all later ones.
    Isolate {
        isolation: Option<Isolation>,
        is_default: bool,
    },
    /// `None` restores the default.
    Set(String, Option<Vec<String>>),
    ResetAll,
    Show(String),
    /// `None` names all prepared statements.
    Deallocate(Option<String>),
    DiscardAll,
    /// Has no effect on a session that only reads, and has this tag.
    Ignored(&'static str),
}

impl Command {
    pub(super) fn parse(tokens: &Tokens) -> Result<Self> {
        let word = |at: usize| tokens.name(at).map_or_default(|name| name.text);
        let has = |wanted: &str| (0..tokens.len()).any(|at| tokens.is(at, &[wanted]));

        Ok(match word(0).as_str() {
            "begin" | "start" => Self::Begin(isolation(&has)),
            "commit" | "end" => Self::End("COMMIT"),
            "rollback" if has("to") => Self::Ignored("ROLLBACK"),
            "rollback" | "abort" => Self::End("ROLLBACK"),
            "savepoint" => Self::Ignored("SAVEPOINT"),
            "release" => Self::Ignored("RELEASE"),
            "unlisten" => Self::Ignored("UNLISTEN"),
            "close" if word(1) == "all" => Self::Ignored("CLOSE CURSOR ALL"),
            "discard" => Self::DiscardAll,
            "deallocate" if tokens.is(tokens.len() - 1, &["all"]) => Self::Deallocate(None),
            "deallocate" => Self::Deallocate(Some(word(tokens.len() - 1))),
            "reset" if word(1) == "all" => Self::ResetAll,
            "reset" => Self::Set(setting_name(tokens, 1).0, None),
            "show" => Self::Show(setting_name(tokens, 1).0),
            "set" if has("transaction") => {
                Self::Isolate { isolation: isolation(&has), is_default: has("characteristics") }
            }
            "set" => set(tokens),
            verb if WRITES.contains(&verb) => {
                let next_step = "change the pipeline's file, and apply it with `squall apply`";
                return Err(Error::new(Kind::ReadOnly, "results can only be read", next_step));
            }
            _ => {
                let cause = format!("a statement that begins with `{}` is not supported", tokens.get(0));
                return Err(Error::new(Kind::Unsupported, cause, "use SELECT; to follow changes, subscribe over HTTP"));
            }
        })
    }
}

fn isolation(has: &dyn Fn(&str) -> bool) -> Option<Isolation> {
    if has("repeatable") || has("serializable") {
        return Some(Isolation::RepeatableRead);
    }
    has("isolation").then_some(Isolation::ReadCommitted)
}

/// Returns the name of a setting, and the position after it.
fn setting_name(tokens: &Tokens, at: usize) -> (String, usize) {
    if tokens.is(at, &["time"]) && tokens.is(at + 1, &["zone"]) {
        return ("timezone".to_owned(), at + 2);
    }
    if tokens.is(at, &["transaction"]) {
        return ("transaction_isolation".to_owned(), at + 3);
    }

    let (parts, next) = tokens.path(at);
    (Vec::from_iter(parts.iter().map(|part| part.text.to_lowercase())).join("."), next)
}

fn set(tokens: &Tokens) -> Command {
    let (name, mut at) = setting_name(tokens, 1 + usize::from(tokens.is(1, &["session", "local"])));
    at += usize::from(tokens.is(at, &["to"]) || *tokens.get(at) == Token::Eq);
    if tokens.is(at, &["default"]) {
        return Command::Set(name, None);
    }

    let mut values = Vec::new();
    for at in (at..tokens.len()).filter(|at| *tokens.get(*at) != Token::Comma) {
        let text = tokens.string(at).map(str::to_owned).or_else(|| Some(tokens.name(at)?.text));
        values.push(text.unwrap_or_else(|| tokens.get(at).to_string()));
    }
    Command::Set(name, Some(values))
}
