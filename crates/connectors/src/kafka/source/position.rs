//! The saved position of a partition.

use rdkafka::Message;
use serde::{Deserialize, Serialize};

/// The next offset to read, and the log to which that offset refers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub(super) struct Position {
    pub offset: i64,
    /// Changes when the topic is recreated. Brokers before Kafka 2.8 have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
    /// The last message that was read. No other message lies between it and `offset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Fingerprint>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    /// Release 0.2.0 saved only the offset.
    Offset(i64),
    Position {
        offset: i64,
        topic_id: Option<String>,
        last: Option<Fingerprint>,
    },
}

impl From<Stored> for Position {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Offset(offset) => Self { offset, topic_id: None, last: None },
            Stored::Position { offset, topic_id, last } => Self { offset, topic_id, last },
        }
    }
}

/// Recognizes a message when it is fetched again.
///
/// It serves the purpose of the message's leader epoch, which rdkafka cannot read or set through its safe calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub offset: i64,
    /// In milliseconds.
    pub timestamp: i64,
    /// The size of the value.
    pub bytes: usize,
}

impl Fingerprint {
    #[inline]
    pub(super) fn of(message: &impl Message) -> Self {
        let timestamp = message.timestamp().to_millis().unwrap_or(-1);
        Self { offset: message.offset(), timestamp, bytes: message.payload().map_or(0, <[u8]>::len) }
    }
}

impl Position {
    /// Returns the offset from which to fetch. The last message is fetched again, to check that it is unchanged.
    pub(super) fn fetch_from(&self) -> i64 {
        self.last.map_or(self.offset, |last| last.offset)
    }

    /// Returns `true` if a fetched message shows that the log no longer has what was read from it.
    pub(super) fn contradicts(&self, message: Fingerprint) -> bool {
        self.last.is_some_and(|last| (last.offset..self.offset).contains(&message.offset) && message != last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: Fingerprint = Fingerprint { offset: 7, timestamp: 1_500, bytes: 8 };

    #[test]
    fn both_stored_forms_are_read() {
        let position = |json| serde_json::from_str::<Position>(json).unwrap();
        assert_eq!(position("9"), Position { offset: 9, topic_id: None, last: None });
        assert_eq!(position(r#"{"offset":9}"#), position("9"));
        let json = r#"{"offset":9,"topic_id":"id","last":{"offset":7,"timestamp":1500,"bytes":8}}"#;
        assert_eq!(position(json), Position { offset: 9, topic_id: Some("id".to_owned()), last: Some(LAST) });
        assert_eq!(serde_json::to_string(&position(json)).unwrap(), json);
    }

    #[test]
    fn a_changed_last_message_or_one_in_place_of_a_marker_is_a_contradiction() {
        let position = Position { offset: 9, topic_id: None, last: Some(LAST) };
        assert!(!position.contradicts(LAST) && !position.contradicts(Fingerprint { offset: 9, ..LAST }));
        assert!(position.contradicts(Fingerprint { timestamp: 1_501, ..LAST }));
        assert!(position.contradicts(Fingerprint { offset: 8, ..LAST }));
    }
}
