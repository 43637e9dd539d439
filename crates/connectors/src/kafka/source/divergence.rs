//! Uses leader epochs to find the offset at which a partition differs from the log that was read. All calls block.
//!
//! A log is truncated only when its leader changes, and each message has the epoch of the leader that wrote it. So a
//! message before a position was not read if its epoch is later than the position's. Compaction only removes messages,
//! and therefore never leaves such a message.

use std::ops::Range;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::{Message, Offset, bindings};

use super::monitor::Monitor;
use super::position::Position;
use crate::kafka::client::Detached;
use crate::kafka::link::Link;
use crate::outage::Fault;

const POLL_TIMEOUT: Duration = Duration::from_millis(2);
/// The time limit for finding the epoch of one message.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings of the temporary consumer. They replace the user's, and make a fetch return one batch from the leader.
const SETTINGS: &[(&str, &str)] = &[
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("enable.partition.eof", "true"),
    ("auto.offset.reset", "error"),
    // An aborted message is evidence too, and an open transaction must not delay the search.
    ("isolation.level", "read_uncommitted"),
    ("client.rack", ""),
    ("max.partition.fetch.bytes", "1"),
    ("queued.min.messages", "1"),
    ("fetch.queue.backoff.ms", "5"),
    ("fetch.wait.max.ms", "10"),
];

/// The result of comparing a partition with a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    /// No later leader has written a message before the position.
    Intact,
    /// The log was truncated, and the messages from this offset on were not read.
    DivergesAt(i64),
    /// The brokers, the position or the messages have no usable epoch.
    Unknown,
}

/// The offset and the leader epoch of a message. The epoch is negative if the message has none.
#[derive(Clone, Copy)]
struct Sample {
    offset: i64,
    epoch: i32,
}

impl Sample {
    #[allow(unsafe_code, reason = "rdkafka has no safe call for a message's epoch")]
    fn of(message: &BorrowedMessage<'_>) -> Self {
        // SAFETY: The pointer is valid while `message` is borrowed, and the call only reads from it. librdkafka
        // requires a consumed message without an error, and `poll` returns no other kind as `Ok`.
        let epoch = unsafe { bindings::rd_kafka_message_leader_epoch(message.ptr()) };
        Self { offset: message.offset(), epoch }
    }
}

/// Compares a partition that holds the offsets `log` with a position. The topic must have just been identified.
pub(super) fn compare(
    monitor: Monitor<'_>,
    number: i32,
    position: &Position,
    log: Range<i64>,
) -> Result<Comparison, Fault> {
    let current = monitor.shared.topic.lock().epochs.get(&number).copied();
    let epoch = match position.epoch.zip(current) {
        Some((saved, current)) if saved == current => return Ok(Comparison::Intact),
        Some((saved, current)) if saved < current => saved,
        _ => return Ok(Comparison::Unknown),
    };
    let options = &monitor.shared.options;
    let group = ("group.id", options.group.as_deref().unwrap_or("squall"));
    let consumer = Detached::new(options.client.create_auxiliary(&[SETTINGS, &[group]].concat())?);
    let sample = |from| {
        let failure = |error: KafkaError| consumer.context().fault(monitor.topic(), error.rdkafka_error_code());
        first_message(monitor, &consumer, number, from).map_err(failure)
    };
    Ok(match search(log.start..log.end.min(position.offset), epoch, sample)? {
        Comparison::Intact if log.end < position.offset => Comparison::DivergesAt(log.end),
        comparison => comparison,
    })
}

/// Finds the first message in `offsets` whose epoch is later than `epoch`. `sample` returns the first message at or
/// after an offset.
///
/// The search starts at the end and doubles its step, because a log is usually intact or has lost little.
fn search<E>(
    offsets: Range<i64>,
    epoch: i32,
    mut sample: impl FnMut(i64) -> Result<Option<Sample>, E>,
) -> Result<Comparison, E> {
    let (Range { mut start, mut end }, mut step, mut comparison) = (offsets, 1_i64, Comparison::Intact);
    while start < end {
        let from = end.saturating_sub(step).max(start.midpoint(end));
        match sample(from)?.filter(|message| message.offset < end) {
            Some(message) if message.epoch < 0 => return Ok(Comparison::Unknown),
            Some(message) if message.epoch <= epoch => start = message.offset + 1,
            Some(message) => (comparison, end) = (Comparison::DivergesAt(message.offset), from),
            None => end = from,
        }
        step = step.saturating_mul(2);
    }
    Ok(comparison)
}

/// Returns the first message of a partition at or after `from`, or `None` if there is none.
fn first_message(
    monitor: Monitor<'_>,
    consumer: &BaseConsumer<Link>,
    number: i32,
    from: i64,
) -> KafkaResult<Option<Sample>> {
    consumer.assign(&monitor.list([(number, Offset::Offset(from))])?)?;

    let began = Instant::now();
    while began.elapsed() < SAMPLE_TIMEOUT && monitor.shared.sleep(Duration::ZERO) {
        match consumer.poll(POLL_TIMEOUT) {
            Some(Ok(message)) if message.offset() >= from => return Ok(Some(Sample::of(&message))),
            Some(Err(KafkaError::PartitionEOF(_))) => return Ok(None),
            // Retention has just deleted the offset. librdkafka retries after other errors.
            Some(Err(error)) if error.rdkafka_error_code() == Some(RDKafkaErrorCode::AutoOffsetReset) => {
                return Err(error);
            }
            _ => {}
        }
    }

    Err(KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches the offsets before `end` for an epoch after 1. Also returns the number of samples.
    fn search_in(log: &[Sample], end: i64) -> (Comparison, usize) {
        let mut samples = 0;
        let found = search::<()>(0..end, 1, |from| {
            samples += 1;
            Ok(log.iter().find(|message| message.offset >= from).copied())
        });
        (found.unwrap(), samples)
    }

    #[test]
    fn the_first_later_message_is_found_among_any_gaps() {
        for present in 0..1_u32 << 9 {
            for first_later in 0..=9 {
                let offsets = (0..9_i64).filter(|offset| (present >> *offset) & 1 == 1);
                let sample = |offset| Sample { offset, epoch: 1 + i32::from(offset >= first_later) };
                let log = Vec::from_iter(offsets.map(sample));
                let unread = log.iter().find(|it| (first_later..8).contains(&it.offset));
                let expected = unread.map_or(Comparison::Intact, |it| Comparison::DivergesAt(it.offset));
                assert_eq!(search_in(&log, 8).0, expected, "{present:b}, {first_later}");
            }
        }
    }

    #[test]
    fn a_long_intact_log_needs_few_samples() {
        let end = 1 << 40;
        let log = [Sample { offset: end - 2, epoch: 1 }, Sample { offset: end, epoch: 2 }];
        assert_eq!(search_in(&log, end), (Comparison::Intact, 2));
    }

    #[test]
    fn a_message_without_an_epoch_proves_nothing() {
        assert_eq!(search_in(&[Sample { offset: 3, epoch: -1 }], 8).0, Comparison::Unknown);
    }
}
