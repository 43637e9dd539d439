//! Groups rejected records by their cause.

use std::collections::BTreeMap;

use super::{Entry, Retry};

/// Further causes of a component are counted together.
const MAX_CAUSES: usize = 50;
const MAX_CAUSE_BYTES: usize = 200;
const OTHER_CAUSES: &str = "other causes";

/// The entries of one component that have the same cause, and the same obstacle to a resend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// The first line of the reason. If the entries differ in the values that it quotes, it has `…` for those.
    pub cause: String,
    /// The reason why the latest request has not resent them.
    pub obstacle: Option<String>,
    /// The number of entries.
    pub records: u64,
    /// The number of entries that a sink's target still lacks.
    pub awaited: u64,
    /// The time of the oldest entry, in Unix microseconds.
    pub oldest: i64,
    /// The time of the newest entry.
    pub newest: i64,
}

/// Counts the entries of one component by cause.
#[derive(Debug, Default)]
pub struct Causes(BTreeMap<(String, Option<String>), Cause>);

impl Causes {
    /// Counts an entry.
    pub fn add(&mut self, entry: &Entry) {
        let mut key = (cause_of(&entry.reason), entry.obstacle.clone());
        if self.0.len() >= MAX_CAUSES && !self.0.contains_key(&key) {
            key = (OTHER_CAUSES.to_owned(), None);
        }

        let line = entry.reason.lines().next().unwrap_or_default();
        let line = &line[..line.floor_char_boundary(MAX_CAUSE_BYTES)];
        if let Some(group) = self.0.get_mut(&key).filter(|group| group.cause != line) {
            group.cause.clone_from(&key.0);
        }

        let at = entry.id.at;
        let group = self.0.entry(key).or_insert_with_key(|(_, obstacle)| Cause {
            cause: line.to_owned(),
            obstacle: obstacle.clone(),
            records: 0,
            awaited: 0,
            oldest: at,
            newest: at,
        });
        group.records += 1;
        group.awaited += u64::from(entry.retry != Retry::Never);
        group.oldest = group.oldest.min(at);
        group.newest = group.newest.max(at);
    }

    /// Returns the causes, most frequent first.
    pub fn into_sorted(self) -> Vec<Cause> {
        let mut causes = Vec::from_iter(self.0.into_values());
        causes.sort_by_key(|cause| std::cmp::Reverse(cause.records));
        causes
    }
}

/// Returns the first line of a reason, with `…` for its numbers and for text in double quotes. Names in backticks stay.
///
/// This only groups a listing. Nothing is decided from it.
pub(super) fn cause_of(reason: &str) -> String {
    let mut cause = String::new();
    let mut chars = reason.lines().next().unwrap_or_default().chars().peekable();

    while let Some(next) = chars.next() {
        match next {
            '`' => {
                cause.push('`');
                cause.extend(chars.by_ref().take_while(|it| *it != '`'));
                cause.push('`');
            }
            '"' => {
                while let Some(quoted) = chars.next().filter(|it| *it != '"') {
                    if quoted == '\\' {
                        chars.next();
                    }
                }
                cause.push_str("\"…\"");
            }
            '0'..='9' if !cause.ends_with(|it: char| it.is_alphanumeric() || it == '-' && cause.ends_with("UTF-")) => {
                // In a timestamp, `T` precedes the hour.
                while chars.next_if(|it| it.is_ascii_digit() || matches!(it, '.' | 'T')).is_some() {}
                cause.push('…');
            }
            other => cause.push(other),
        }
    }

    cause.truncate(cause.floor_char_boundary(MAX_CAUSE_BYTES));
    cause
}
