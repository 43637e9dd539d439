//! Finds the messages that a rebuild must read again.
//!
//! The tasks of a source share one consumer or group, so no single position tells what the source has counted. The first
//! task's split therefore replays the messages of all, in the order of their IDs.

use serde_json::Value as Json;
use squall_component::source::ReplayedSplit;

use super::counted::{Counted, IdSet, Span};
use super::position::Position;

const UNKNOWN: &str = "the history of the stream is unknown: the source has run in release 0.5 or earlier or without \
                       checkpoints, or its stream or its place on the server was replaced";
const RESCALED: &str = "the source has lost tasks during the rebuild; start the rebuild again";

/// The reason a stream cannot be replayed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    UnknownHistory,
    Rescaled,
}

impl Obstacle {
    /// `option` names the source's place on the server.
    pub(super) fn describe(&self, option: &str) -> String {
        match self {
            Self::UnknownHistory => with_next_step(UNKNOWN, option),
            Self::Rescaled => RESCALED.to_owned(),
        }
    }
}

/// Adds the next step to the reason why a history cannot be read. `option` names the source's place on the server.
pub(crate) fn with_next_step(cause: &str, option: &str) -> String {
    format!(
        "{cause}; to compute the results from only the messages that are left, use --reset on the source, with new or \
         emptied targets and a new `{option}`"
    )
}

/// The work of one replay.
#[derive(Clone, Debug)]
pub(crate) struct Replay {
    /// The messages that the old version has counted.
    pub(super) counted: IdSet,
    /// Those that have been replayed before.
    pub(super) done: IdSet,
    /// The [cursor](super::Task::cursor) of each task of the old version.
    pub cursors: Vec<Json>,
    /// See [`Task::set_selection`](super::Task::set_selection).
    pub selection: String,
    /// Whether the rows have arrival times, which the server must then have stored.
    pub has_arrival_times: bool,
}

impl Replay {
    /// Plans the replay of all `splits` of a source whose IDs have this `scope`.
    pub(super) fn plan(
        splits: &[ReplayedSplit<Position>],
        scope: &str,
        has_arrival_times: bool,
    ) -> Result<Self, Obstacle> {
        if splits.iter().any(|split| split.beyond_end > 0) {
            return Err(Obstacle::UnknownHistory);
        }
        let ends = merge(splits.iter().map(|split| &split.end), scope)?;

        Ok(Self {
            counted: ends.all(),
            done: done(splits, scope)?,
            cursors: splits.iter().map(|split| split.end.cursor.clone()).collect(),
            selection: ends.history.unwrap_or_default().selection,
            has_arrival_times,
        })
    }

    /// Returns the messages that are left to read.
    pub(super) fn remaining(&self) -> IdSet {
        self.counted.without(&self.done)
    }

    /// Returns the IDs among which no message may be missing, or `None` if nothing is left to read.
    ///
    /// The last is that of a message, so a reader that has received it need not ask whether there are more.
    pub(crate) fn range(&self) -> Option<Span> {
        Some(Span { first: self.remaining().hull()?.first, last: self.counted.hull()?.last })
    }
}

/// Combines the positions of several tasks.
fn merge<'a>(positions: impl Iterator<Item = &'a Position>, scope: &str) -> Result<Counted, Obstacle> {
    let mut merged = Counted::new(scope.to_owned(), 1);
    for position in positions {
        if position.counted.as_ref().is_some_and(|counted| counted.scope != scope) {
            return Err(Obstacle::UnknownHistory);
        }
        position.add_to(&mut merged);
    }

    if merged.history.is_some() { Ok(merged) } else { Err(Obstacle::UnknownHistory) }
}

/// Returns the messages before the starts of the splits.
fn done(splits: &[ReplayedSplit<Position>], scope: &str) -> Result<IdSet, Obstacle> {
    let starts = || splits.iter().filter_map(|split| split.start.as_ref());

    // The other splits have no part in a replay, so they can be ahead of its position.
    if let Some(replayed) = starts().find_map(|start| start.replayed.clone()) {
        return Ok(replayed);
    }

    // The start of a removed task is missing, and its messages would count twice.
    let mut histories = starts().filter_map(|start| start.counted.as_ref()?.history.as_ref());
    if histories.any(|history| history.tasks > splits.len()) {
        return Err(Obstacle::Rescaled);
    }
    Ok(merge(starts(), scope)?.all())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn position(acked: &str, ids: &str) -> Position {
        let counted = json!({ "scope": "s", "ids": ids, "history": { "acked": acked, "tasks": 2 } });
        serde_json::from_value(json!({ "chunk": 1, "cursor": null, "counted": counted })).unwrap()
    }

    fn remaining(splits: &[(Option<Position>, Position)]) -> Result<String, Obstacle> {
        let split = |(start, end): (Option<Position>, Position)| ReplayedSplit {
            is_resumed: false,
            id: String::new(),
            start,
            end,
            beyond_end: 0,
            records: 0,
            stops_itself: false,
        };
        let splits: Vec<_> = splits.iter().cloned().map(split).collect();
        Ok(Replay::plan(&splits, "s", false)?.remaining().to_string())
    }

    #[test]
    fn rounds_cover_each_counted_message_once() {
        // The messages 11 and 12 are pending, but no task has counted them yet.
        let first = [position("3-5", "10-10"), position("6-9", "13-15")];
        let second = [position("3-17", "20-21"), position("6-9", "11-15 18-19")];

        let whole = [(Some(Position::default()), first[0].clone()), (None, first[1].clone())];
        assert_eq!(remaining(&whole).unwrap(), "3-9 10-10 13-15");

        let next = [(Some(first[0].clone()), second[0].clone()), (Some(first[1].clone()), second[1].clone())];
        assert_eq!(remaining(&next).unwrap(), "a-f 11-12 16-19 20-21");
    }

    #[test]
    fn a_replay_continues_from_its_own_position() {
        let end = [position("1-5", ""), position("6-9", "")];
        let middle = Position::in_replay(position("", "1-3").counted.unwrap().ids);

        let splits = [(Some(middle), end[0].clone()), (Some(end[1].clone()), end[1].clone())];
        assert_eq!(remaining(&splits).unwrap(), "4-9");
    }

    #[test]
    fn a_replay_needs_the_history_of_every_task() {
        let released = [r#"{"chunk":7,"cursor":null,"counted":{"scope":"s","ids":""}}"#, "7"];
        for stored in released {
            let splits = [(None, position("1-5", "")), (None, serde_json::from_str(stored).unwrap())];
            assert_eq!(remaining(&splits), Err(Obstacle::UnknownHistory), "{stored}");
        }

        assert_eq!(remaining(&[(None, position("1-5", "")), (None, Position::default())]).unwrap(), "1-5");
        assert_eq!(remaining(&[(Some(position("1-2", "")), position("1-5", ""))]), Err(Obstacle::Rescaled));
    }
}
