//! The saved position of a source task.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::counted::{Counted, IdSet, Span};

/// The place of a task after a chunk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub(super) struct Position {
    /// The serial number of a chunk.
    pub chunk: u64,
    /// See [`Task::cursor`](super::Task::cursor).
    pub cursor: Json,
    /// `None` unless the task skips repeated messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counted: Option<Counted>,
    /// In a [replay](super::replay), all messages that it has read. The other fields are then empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replayed: Option<IdSet>,
    /// The way through the chunk, if the task skips repeated messages.
    #[serde(skip)]
    pub steps: Option<Arc<Steps>>,
}

/// Gives the positions inside a chunk. A rate limit or a slow sink can spread one chunk over many checkpoints.
#[derive(Debug, PartialEq)]
pub(super) struct Steps {
    /// The position before the chunk.
    pub start: Position,
    /// The IDs of each message, after the number of records that end with it.
    pub spans: Vec<(usize, Span)>,
}

impl Position {
    pub(super) fn in_replay(replayed: IdSet) -> Self {
        Self { replayed: Some(replayed), ..Self::default() }
    }

    /// Returns `true` if the task has read nothing, or lists all that it has read.
    pub(super) fn has_history(&self) -> bool {
        self.counted.as_ref().map_or(self.chunk == 0, |counted| counted.history.is_some())
    }

    /// Adds the messages before this position to those of another task.
    pub(super) fn add_to(&self, counted: &mut Counted) {
        match &self.counted {
            Some(own) => counted.inherit(own),
            None if self.has_history() => {}
            None => counted.history = None,
        }
    }

    /// Returns the position after the first `records` records of the chunk that ends here.
    ///
    /// A change event can give two records, and counts only with both. Repeating the first has no effect.
    pub(super) fn inside(&self, records: usize) -> Option<Self> {
        let steps = self.steps.as_ref()?;
        let mut position = steps.start.clone();

        let ids = match &mut position.replayed {
            Some(replayed) => replayed,
            None => &mut position.counted.as_mut()?.ids,
        };
        for (_, span) in steps.spans.iter().take_while(|(end, _)| *end <= records) {
            ids.insert(*span);
        }
        Some(position)
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    /// Release 0.2.0 saved only the serial number.
    Chunk(u64),
    Position {
        chunk: u64,
        cursor: Json,
        #[serde(default)]
        counted: Option<Counted>,
        #[serde(default)]
        replayed: Option<IdSet>,
    },
}

impl From<Stored> for Position {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Chunk(chunk) => Self { chunk, ..Self::default() },
            Stored::Position { chunk, cursor, counted, replayed } => {
                Self { chunk, cursor, counted, replayed, steps: None }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::counted::MessageId;

    fn position(json: &str) -> Position {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn all_stored_forms_of_a_position_are_read() {
        assert_eq!(position("7"), Position { chunk: 7, ..Position::default() });
        for json in
            [r#"{"chunk":7,"cursor":{"name":"a"}}"#, r#"{"chunk":7,"cursor":null,"counted":{"scope":"a","ids":"1-2"}}"#]
        {
            assert_eq!(serde_json::to_string(&position(json)).unwrap(), json);
        }
    }

    #[test]
    fn a_position_inside_a_chunk_counts_only_whole_messages() {
        let start = position(r#"{"chunk":7,"cursor":null,"counted":{"scope":"a","ids":"1-2"}}"#);
        let span = |id| Span { first: MessageId(id), last: MessageId(id) };
        let steps = Steps { start, spans: vec![(1, span(3)), (3, span(5))] };
        let end = Position { chunk: 8, steps: Some(Arc::new(steps)), ..Position::default() };

        for (records, ids) in [(0, "1-2"), (1, "1-3"), (2, "1-3"), (3, "1-3 5-5")] {
            let inside = end.inside(records).unwrap();
            assert_eq!((inside.chunk, inside.counted.unwrap().ids.to_string()), (7, ids.to_owned()));
        }
    }
}
