//! The saved position of a partition.

use rdkafka::Message;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Returns the number of the partition that a split's ID names.
pub(super) fn partition_of(id: &str) -> Result<i32, std::num::ParseIntError> {
    id.rsplit('/').next().unwrap_or_default().parse()
}

/// Returns the topic that a split's ID names.
pub(super) fn topic_of(id: &str) -> &str {
    id.rsplit_once('/').map_or(id, |(topic, _)| topic)
}

/// The next offset to read, and the log to which that offset refers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub(super) struct Position {
    pub offset: i64,
    /// Changes when the topic is recreated. Brokers before Kafka 2.8 have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
    /// A leader epoch in which the log held all that was read. Brokers before Kafka 2.4 have none.
    ///
    /// It follows a change of leader about a second late, so a matching `last` takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i32>,
    /// The last message that was read. No other message lies between it and `offset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Fingerprint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read: Option<Read>,
    /// Whether the topic was deleted without unread messages, so that another topic with its name is no loss.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
}

/// Summarizes the messages that were read from one log. A newer message among their offsets belongs to another log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Read {
    /// The offset of the first.
    pub first: i64,
    /// The highest timestamp, in milliseconds.
    pub newest: i64,
}

impl Read {
    pub(super) fn then(self, later: Self) -> Self {
        Self { first: self.first, newest: self.newest.max(later.newest) }
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    /// Release 0.2.0 saved only the offset.
    Offset(i64),
    Position {
        offset: i64,
        topic_id: Option<String>,
        epoch: Option<i32>,
        last: Option<Fingerprint>,
        read: Option<Read>,
        #[serde(default)]
        is_final: bool,
    },
}

impl From<Stored> for Position {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Offset(offset) => Self::new(offset, None),
            Stored::Position { offset, topic_id, epoch, last, read, is_final } => {
                Self { offset, topic_id, epoch, last, read, is_final }
            }
        }
    }
}

/// Recognizes a message when it is fetched again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub offset: i64,
    /// In milliseconds.
    pub timestamp: i64,
    /// The size of the value.
    pub bytes: u32,
    /// A hash of the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<u16>,
}

impl Fingerprint {
    #[inline]
    pub(super) fn of(message: &impl Message) -> Self {
        let timestamp = message.timestamp().to_millis().unwrap_or(-1);
        let value = message.payload().unwrap_or_default();
        Self { offset: message.offset(), timestamp, bytes: value.len() as u32, hash: Some(xxh3_64(value) as u16) }
    }
}

impl Position {
    /// Creates a position from which nothing has been read.
    pub(super) fn new(offset: i64, topic_id: Option<String>) -> Self {
        Self { offset, topic_id, epoch: None, last: None, read: None, is_final: false }
    }

    /// Returns the timestamp that the messages of a rewritten log probably exceed, and the first offset that was read.
    pub(super) fn horizon(&self) -> Option<Read> {
        self.read.or(self.last.map(|last| Read { first: 0, newest: last.timestamp }))
    }

    /// Returns the offset from which to fetch. The last message is fetched again, to check that it is unchanged.
    pub(super) fn fetch_from(&self) -> i64 {
        self.last.map_or(self.offset, |last| last.offset)
    }

    /// Returns `true` if a fetched message shows that the log no longer has what was read from it.
    pub(super) fn contradicts(&self, message: Fingerprint) -> bool {
        let is_since = |offset: i64| (offset..self.offset).contains(&message.offset);
        let differs = |last: Fingerprint| message != Fingerprint { hash: last.hash.or(message.hash), ..last };
        self.last.is_some_and(|last| is_since(last.offset) && differs(last))
            || self.read.is_some_and(|read| is_since(read.first) && message.timestamp > read.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: Fingerprint = Fingerprint { offset: 7, timestamp: 1_500, bytes: 8, hash: None };

    #[test]
    fn both_stored_forms_are_read() {
        let position = |json| serde_json::from_str::<Position>(json).unwrap();
        assert_eq!(position("9"), Position::new(9, None));
        assert_eq!(position(r#"{"offset":9}"#), position("9"));
        let json = r#"{"offset":9,"topic_id":"id","epoch":4,"last":{"offset":7,"timestamp":1500,"bytes":8}}"#;
        assert_eq!(
            position(json),
            Position { epoch: Some(4), last: Some(LAST), ..Position::new(9, Some("id".to_owned())) }
        );
        assert_eq!(serde_json::to_string(&position(json)).unwrap(), json);
    }

    #[test]
    fn a_changed_last_message_or_one_in_place_of_a_marker_is_a_contradiction() {
        let position = Position { last: Some(LAST), ..Position::new(9, None) };
        assert!(!position.contradicts(LAST) && !position.contradicts(Fingerprint { offset: 9, ..LAST }));
        assert!(position.contradicts(Fingerprint { timestamp: 1_501, ..LAST }));
        assert!(position.contradicts(Fingerprint { offset: 8, ..LAST }));
    }

    #[test]
    fn another_value_or_a_newer_message_among_those_read_is_a_contradiction() {
        let last = Fingerprint { hash: Some(1), ..LAST };
        let position =
            Position { last: Some(last), read: Some(Read { first: 3, newest: 2_000 }), ..Position::new(9, None) };
        assert!(!position.contradicts(last) && position.contradicts(Fingerprint { hash: Some(2), ..last }));
        let contradicts = |offset, timestamp| position.contradicts(Fingerprint { offset, timestamp, ..last });
        assert!(contradicts(5, 2_001) && !contradicts(5, 2_000) && !contradicts(2, 2_001) && !contradicts(9, 2_001));
    }
}
