//! Interprets the messages that a JetStream consumer delivers.

use async_nats::StatusCode;
use serde_json::Value as Json;
use squall::Timestamp;

use crate::broker::{MessageId, Span};
use crate::outage::Fault;

/// One delivery of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Delivery {
    /// Whether the message was delivered before.
    pub is_repeat: bool,
    /// The message's sequence in the stream.
    pub sequence: u64,
    /// The number of this delivery among all of the consumer's.
    pub number: u64,
    /// The time at which the message was stored, in nanoseconds since 1970.
    pub stored_at: u64,
}

impl Delivery {
    /// Parses the short form, or the long one that also names a domain and an account.
    pub(super) fn parse(reply: &str) -> Option<Self> {
        let is_short = reply.bytes().filter(|byte| *byte == b'.').count() == 8;
        let mut tokens = reply.split('.').skip(if is_short { 4 } else { 6 });
        let mut next = || tokens.next()?.parse::<u64>().ok();

        Some(Self { is_repeat: next()? > 1, sequence: next()?, number: next()?, stored_at: next()? })
    }

    pub(super) fn id(self) -> MessageId {
        MessageId(self.sequence.into())
    }

    /// Returns the time at which the message was stored.
    pub(super) fn time(self) -> Timestamp {
        Timestamp::from_micros((self.stored_at / 1_000).cast_signed())
    }

    /// Returns the sequences that this delivery stands for, given the task's `previous` one.
    ///
    /// A consumer makes first deliveries in order. If two follow each other, its filter excludes the messages between.
    pub(super) fn span(self, previous: Option<Self>) -> Span {
        let is_adjacent = |previous: &Self| {
            !previous.is_repeat
                && !self.is_repeat
                && previous.number + 1 == self.number
                && previous.sequence < self.sequence
        };
        let first = previous.filter(is_adjacent).map_or(self.sequence, |previous| previous.sequence + 1);
        Span { first: MessageId(first.into()), last: self.id() }
    }
}

/// Checks the status with which the server has ended a pull.
pub(super) fn check_status(status: StatusCode, description: &str) -> Result<(), Fault> {
    let is_full = description.contains("Exceeds MaxBytes") || description.contains("Batch Completed");
    if matches!(status, StatusCode::NOT_FOUND | StatusCode::TIMEOUT) || is_full {
        return Ok(());
    }
    Err(Fault::outage(format!("the server refused to deliver messages: {status} {description}")))
}

/// Returns the subjects that a consumer with this configuration selects, in an order that does not depend on the server.
pub(super) fn selection(config: &Json) -> String {
    let several = config["filter_subjects"].as_array().into_iter().flatten();
    let mut subjects: Vec<_> = several.chain([&config["filter_subject"]]).filter_map(Json::as_str).collect();

    subjects.retain(|subject| !subject.is_empty());
    subjects.sort_unstable();
    subjects.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_first_deliveries_cover_the_sequences_between_them() {
        let delivery = |is_repeat, sequence, number| Delivery { is_repeat, sequence, number, stored_at: 0 };
        for (previous, next, first) in [
            (delivery(false, 10, 1), delivery(false, 20, 2), 11),
            (delivery(false, 10, 1), delivery(false, 20, 3), 20),
            (delivery(true, 10, 1), delivery(false, 20, 2), 20),
            (delivery(false, 10, 1), delivery(true, 20, 2), 20),
            (delivery(false, 30, 1), delivery(false, 20, 2), 20),
        ] {
            assert_eq!(next.span(Some(previous)), Span { first: MessageId(first), last: MessageId(20) });
        }
    }

    #[test]
    fn both_forms_of_a_reply_subject_are_parsed() {
        let delivery = Delivery { is_repeat: true, sequence: 7, number: 9, stored_at: 1_700_000_000_123_456_789 };
        for reply in [
            "$JS.ACK.stream.consumer.2.7.9.1700000000123456789.0",
            "$JS.ACK._.account.stream.consumer.2.7.9.1700000000123456789.0",
            "$JS.ACK._.account.stream.consumer.2.7.9.1700000000123456789.0.token",
        ] {
            assert_eq!(Delivery::parse(reply), Some(delivery), "{reply}");
        }
        assert_eq!(Delivery::parse("_INBOX.1"), None);
    }
}
