//! Commits the rows of a checkpoint in Kafka transactions. All calls block.
//!
//! The marker is the offset of a private consumer group on partition 0 of the sink's topic. No transaction stays open
//! between commits, because librdkafka cannot resume one in another process.
//!
//! A commit is normally one transaction. Brokers abort a transaction at a fixed age, so a slow commit is divided into
//! several, and the marker counts the rows that they have covered.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerGroupMetadata};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{Producer as _, PurgeConfig};
use rdkafka::{Offset, TopicPartitionList};
use squall::{SinkError, Value};
use tokio::runtime::Handle;

use super::KafkaSinkOptions;
use super::message::{Buffers, Layout};
use super::producer::{self, Producer, QUEUE_FULL_DELAY, SMALL_BATCH_BYTES, is_bad_row, is_too_large};
use super::watchdog::{Step, Watchdog};
use crate::kafka::client::Detached;
use crate::kafka::link::Link;
use crate::marker::Marker;
use crate::pace::Pace;

/// The time limit of each request. After it, the commit continues with a new producer.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A word of the marker's metadata if the brokers refused rows of its checkpoint.
const HAS_REFUSED: &str = "refused";
/// Precedes the number of committed rows in the metadata of an incomplete commit.
const PARTIAL: &str = "rows-of-next=";

/// The reason for each refused row, by its index in the batch.
pub(super) type Refused = BTreeMap<usize, String>;

/// The reason why a transactor must be replaced.
pub(super) enum CommitError {
    /// The topic may refuse the size of the producer's batches rather than that of a row.
    BatchTooLarge,
    Failed(SinkError),
}

impl From<SinkError> for CommitError {
    fn from(error: SinkError) -> Self {
        Self::Failed(error)
    }
}

/// Returns the age at which the brokers abort a transaction.
pub(super) fn transaction_timeout(options: &KafkaSinkOptions) -> Duration {
    Duration::from_millis(options.client.number("transaction.timeout.ms").unwrap_or(60_000))
}

/// The content of a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Committed {
    checkpoint: i64,
    /// The number of rows that are committed or refused, unless all are.
    rows: Option<usize>,
    has_refused: bool,
}

impl Committed {
    fn decode(offset: i64, metadata: &str) -> Self {
        let rows = metadata.split(' ').find_map(|word| word.strip_prefix(PARTIAL)?.parse().ok());
        let has_refused = metadata.split(' ').any(|word| word == HAS_REFUSED);
        Self { checkpoint: offset + i64::from(rows.is_some()), rows, has_refused }
    }

    /// Returns the offset and the metadata. An incomplete commit has the offset before its checkpoint, so that an older
    /// release would repeat its rows instead of skipping the rest.
    fn encode(self) -> (i64, String) {
        let words =
            [self.rows.map(|rows| format!("{PARTIAL}{rows}")), self.has_refused.then(|| HAS_REFUSED.to_owned())];
        (self.checkpoint - i64::from(self.rows.is_some()), Vec::from_iter(words.into_iter().flatten()).join(" "))
    }
}

/// The producer of one sink task. Creating another for the same task fences it.
pub(super) struct Transactor {
    client: Client,
    group: ConsumerGroupMetadata,
    /// The marker. It can change only through this producer, or after this producer is fenced.
    committed: Option<Committed>,
    has_small_batches: bool,
    /// A transaction takes no further rows at this age.
    max_age: Duration,
    pace: Pace,
}

struct Client {
    producer: Producer,
    watchdog: Arc<Watchdog>,
    topic: String,
    writer: String,
}

impl Transactor {
    /// Fences the task's earlier producers, ends their transaction, and then reads the marker.
    pub(super) fn open(options: &KafkaSinkOptions, writer: &str, watchdog: Arc<Watchdog>) -> Result<Self, SinkError> {
        let producer = producer::create(options, ("transactional.id", writer), &watchdog.link);
        let producer = producer.map_err(|fault| SinkError::retry(fault.message))?;
        let client = Client { producer, watchdog, topic: options.client.topic.clone(), writer: writer.to_owned() };
        let fail = |error| client.failure(&error);
        client.enter(Step::InitTransactions).map_err(fail)?;
        client.producer.init_transactions(REQUEST_TIMEOUT).map_err(fail)?;

        // Only `read_committed`, the default, waits for the offsets of a transaction that is being completed.
        client.enter(Step::ReadMarker).map_err(fail)?;
        let mut reading = options.client.clone();
        reading.properties.remove("isolation.level");
        let settings = [("group.id", writer), ("enable.auto.commit", "false")];
        let consumer = reading.create::<BaseConsumer<Link>>(&settings, Link::new(&reading.brokers, drop));
        let consumer = Detached::new(consumer.map_err(|fault| SinkError::retry(fault.message))?);
        let mut wanted = TopicPartitionList::new();
        wanted.add_partition(&client.topic, 0);
        let found = consumer.committed_offsets(wanted, REQUEST_TIMEOUT).map_err(fail)?;
        let found =
            found.find_partition(&reading.topic, 0).ok_or_else(|| SinkError::retry("Kafka returned no offset"))?;
        found.error().map_err(fail)?;
        let committed = match found.offset() {
            Offset::Offset(offset) => Some(Committed::decode(offset, found.metadata())),
            _ => None,
        };
        let group = consumer.group_metadata().ok_or_else(|| SinkError::fatal("the Kafka consumer has no group"))?;
        // The last part of a transaction can take several times as long as the one before it.
        let max_age = transaction_timeout(options) / 6;
        let has_small_batches = producer::batch_size(options) <= SMALL_BATCH_BYTES;
        Ok(Self { client, group, committed, has_small_batches, max_age, pace: Pace::new(max_age / 2) })
    }

    pub(super) fn watchdog(&self) -> Arc<Watchdog> {
        self.client.watchdog.clone()
    }

    /// Returns `true` if the marker is from before the end of this commit. A marker that has expired shows nothing.
    pub(super) fn is_behind(&self, marker: &Marker) -> bool {
        self.committed.is_some_and(|it| it.encode().0 < marker.checkpoint)
    }

    /// Writes the rows that the marker does not cover, and returns the rows that Kafka refuses.
    ///
    /// After an error, the transactor must be dropped.
    pub(super) fn commit(
        &mut self,
        marker: &Marker,
        layout: &Layout,
        values: &[Value],
    ) -> Result<Refused, CommitError> {
        let target = format!("the Kafka topic `{}`", self.client.topic);
        let has_begun = marker.is_committed(self.committed.map(|it| it.checkpoint), &target)?;
        let rows: Vec<_> = values.chunks(layout.input.len()).collect();
        let mut batch = Batch { layout, rows: &rows, refused: Refused::new() };
        let begun = self.committed.filter(|_| has_begun);
        let mut done = begun.map_or(0, |it| it.rows.unwrap_or(usize::MAX).min(rows.len()));
        if begun.is_some_and(|it| it.has_refused) {
            // The rejected rows belong to the next checkpoint, so they were rolled back and must be found again.
            self.find_refused_again(&mut batch, done)?;
        }
        while done < rows.len() {
            match self.write(&mut batch, marker, done).map_err(|error| self.client.failure(&error))? {
                Attempt::Committed(end) => done = end,
                Attempt::Refused(part, code) => self.find_cause(&mut batch, part, code)?,
            }
        }
        Ok(batch.refused)
    }

    /// Runs one transaction, with as many rows from `start` on as it has time for.
    fn write(&mut self, batch: &mut Batch<'_>, marker: &Marker, start: usize) -> KafkaResult<Attempt> {
        let Self { client, pace, max_age, .. } = self;
        let attempt = client.transaction(|| {
            let (began, mut end) = (Instant::now(), start);
            loop {
                let (count, bytes) = pace.next_part(batch.rows[end..].iter().copied());
                let (part, sent_at) = (end..end + count, Instant::now());
                if let Some(code) = client.deliver(batch, part.clone())? {
                    return Ok(Attempt::Refused(part, code));
                }
                pace.record(bytes, sent_at.elapsed());
                end = part.end;
                if end == batch.rows.len() || began.elapsed() >= *max_age {
                    return Ok(Attempt::Committed(end));
                }
            }
        })?;
        let Attempt::Committed(end) = attempt else { return client.abort().map(|()| attempt) };
        let rows = Some(end).filter(|end| *end < batch.rows.len());
        let committed = Committed { checkpoint: marker.checkpoint, rows, has_refused: !batch.refused.is_empty() };
        let ((offset, metadata), mut offsets) = (committed.encode(), TopicPartitionList::new());
        let mut entry = offsets.add_partition(&client.topic, 0);
        entry.set_offset(Offset::Offset(offset))?;
        if !metadata.is_empty() {
            entry.set_metadata(metadata);
        }
        client.enter(Step::EndTransaction)?;
        client.producer.send_offsets_to_transaction(&offsets, &self.group, REQUEST_TIMEOUT)?;
        client.enter(Step::EndTransaction)?;
        client.producer.commit_transaction(REQUEST_TIMEOUT)?;
        client.watchdog.link.succeeded();
        self.committed = Some(committed);
        Ok(attempt)
    }

    /// Finds the rows for which the brokers have refused `part`.
    fn find_cause(&self, batch: &mut Batch<'_>, part: Range<usize>, code: RDKafkaErrorCode) -> Result<(), CommitError> {
        let known = batch.refused.len();
        if !is_too_large(code) || self.has_small_batches {
            self.client.find_refused(batch, part).map_err(|error| self.client.failure(&error))?;
        }
        match batch.refused.len() > known {
            true => Ok(()),
            false if is_too_large(code) => Err(CommitError::BatchTooLarge),
            false => Err(self.client.failure(&KafkaError::MessageProduction(code)).into()),
        }
    }

    /// Finds the refused rows among the first `end`, which an earlier attempt has committed.
    fn find_refused_again(&mut self, batch: &mut Batch<'_>, end: usize) -> Result<(), SinkError> {
        let mut start = 0;
        while start < end {
            let ((count, bytes), began) = (self.pace.next_part(batch.rows[start..end].iter().copied()), Instant::now());
            self.client.find_refused(batch, start..start + count).map_err(|error| self.client.failure(&error))?;
            self.pace.record(bytes, began.elapsed());
            start += count;
        }
        Ok(())
    }
}

/// The rows of one commit.
struct Batch<'a> {
    layout: &'a Layout,
    rows: &'a [&'a [Value]],
    refused: Refused,
}

/// The outcome of a transaction.
enum Attempt {
    /// The rows before this index are delivered.
    Committed(usize),
    /// A broker has refused a message of these rows, so the transaction can only be aborted.
    Refused(Range<usize>, RDKafkaErrorCode),
}

impl Client {
    /// Starts a step, unless the sink has given up on this producer.
    fn enter(&self, step: Step) -> KafkaResult<()> {
        self.watchdog.enter(step);
        if self.watchdog.link.is_abandoned() { Err(KafkaError::Canceled) } else { Ok(()) }
    }

    fn failure(&self, error: &KafkaError) -> SinkError {
        use RDKafkaErrorCode as Code;
        let Self { watchdog, topic, writer, .. } = self;
        let code = match error {
            KafkaError::Transaction(error) => Some(error.code()),
            other => other.rdkafka_error_code(),
        };
        SinkError::retry(match code {
            Some(Code::OperationTimedOut | Code::MessageTimedOut | Code::CoordinatorNotAvailable) => {
                watchdog.describe()
            }
            Some(Code::TransactionalIdAuthorizationFailed | Code::GroupAuthorizationFailed) => format!(
                "permission denied for the Kafka transaction `{writer}`; allow transactional IDs and groups with the \
                 prefix `squall-`, or set `exactly_once = false`"
            ),
            Some(Code::InvalidRecord | Code::InvalidTimestamp) => {
                producer::describe(&watchdog.link, topic, code).message
            }
            _ => format!("the Kafka transaction `{writer}` has failed: {error}"),
        })
    }

    fn abort(&self) -> KafkaResult<()> {
        self.enter(Step::EndTransaction)?;
        self.producer.abort_transaction(REQUEST_TIMEOUT)
    }

    /// Begins a transaction and calls `send`. The caller ends the transaction.
    fn transaction<T>(&self, mut send: impl FnMut() -> KafkaResult<T>) -> KafkaResult<T> {
        self.producer.begin_transaction()?;
        match send() {
            // An earlier refusal leaves a gap in a partition's sequence numbers. That fails the next transaction on the
            // partition, whose abort resets them.
            Err(KafkaError::MessageProduction(code)) if code != RDKafkaErrorCode::MessageTimedOut => {
                self.abort()?;
                self.producer.begin_transaction()?;
                send()
            }
            result => result,
        }
    }

    /// Delivers the rows of `part` that are not known to be refused. Returns a broker's refusal of a message.
    fn deliver(&self, batch: &mut Batch<'_>, part: Range<usize>) -> KafkaResult<Option<RDKafkaErrorCode>> {
        self.enter(Step::Deliver)?;
        let (Batch { layout, rows, refused }, link) = (batch, &self.watchdog.link);
        let (mut buffers, mut sent, mut stopped) = (Buffers::default(), 0, None);
        for number in part {
            while stopped.is_none() && !refused.contains_key(&number) {
                let message = layout.message(rows[number], number, &mut buffers);
                match message.map(|it| self.producer.send(it).map_err(|(error, _)| error.rdkafka_error_code())) {
                    Ok(Ok(())) => {
                        sent += 1;
                        break;
                    }
                    Ok(Err(Some(RDKafkaErrorCode::QueueFull))) if !link.is_abandoned() => {
                        std::thread::sleep(QUEUE_FULL_DELAY);
                    }
                    Ok(Err(Some(code))) if is_bad_row(layout, link, code, rows[number]) => {
                        refused.insert(number, format!("cannot send the message: {code}"));
                    }
                    Ok(Err(code)) => stopped = Some(code.unwrap_or(RDKafkaErrorCode::Unknown)),
                    Err(reason) => drop(refused.insert(number, reason)),
                }
            }
        }
        Handle::current().block_on(link.first_failure(sent));
        // librdkafka sends nothing after a failure, but queues the batches that were in flight again until they expire.
        while link.is_awaiting_reports() {
            self.producer.purge(PurgeConfig::default().queue());
            std::thread::sleep(QUEUE_FULL_DELAY);
        }
        let failed = Handle::current().block_on(link.delivered(0));
        // The reports of an abandoned producer are incomplete.
        self.enter(Step::Deliver)?;
        // One refusal also fails the other messages of the transaction, with local codes, which are negative.
        let refusal = failed.iter().find(|(number, code)| is_bad_row(layout, link, *code, rows[*number]));
        match (refusal, failed.iter().map(|(_, code)| *code).min_by_key(|code| (*code as i32) < 0).or(stopped)) {
            (Some((_, code)), _) => Ok(Some(*code)),
            (None, Some(code)) => Err(KafkaError::MessageProduction(code)),
            (None, None) => Ok(None),
        }
    }

    /// Finds the rows that the brokers refuse, by sending ever smaller parts in transactions that are aborted.
    fn find_refused(&self, batch: &mut Batch<'_>, rows: Range<usize>) -> KafkaResult<()> {
        let mut parts = Vec::from_iter(Some(rows));
        while let Some(part) = parts.pop() {
            let refusal = self.transaction(|| self.deliver(batch, part.clone()))?;
            self.abort()?;
            let middle = part.start.midpoint(part.end);
            match refusal {
                Some(code) if part.len() == 1 => {
                    batch.refused.insert(part.start, format!("Kafka refused the message: {code}"));
                }
                Some(_) => parts.extend([middle..part.end, part.start..middle]),
                None => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_a_marker_is_stable() {
        for (offset, metadata, rows, has_refused) in [
            (7, "", None, false),
            (7, "refused", None, true),
            (6, "rows-of-next=40", Some(40), false),
            (6, "rows-of-next=40 refused", Some(40), true),
        ] {
            let committed = Committed { checkpoint: 7, rows, has_refused };
            assert_eq!(Committed::decode(offset, metadata), committed);
            assert_eq!(committed.encode(), (offset, metadata.to_owned()));
        }
    }
}
