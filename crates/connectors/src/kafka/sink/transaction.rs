//! Commits the rows of a checkpoint in one Kafka transaction. All calls block.
//!
//! The marker is the offset of a private consumer group on partition 0 of the sink's topic. No transaction stays open
//! between commits, because librdkafka cannot resume one in another process.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerGroupMetadata};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{Producer, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use squall::{SinkError, Value};
use tokio::runtime::Handle;

use super::KafkaSinkOptions;
use super::message::{Buffers, Layout};
use super::task::{QUEUE_FULL_DELAY, create_producer, is_bad_row};
use crate::kafka::ClientOptions;
use crate::kafka::link::Link;
use crate::marker::Marker;

/// The time limit of each request. After it, the commit starts again with a new producer.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The marker's metadata if the brokers refused rows of its checkpoint.
const HAS_REFUSED: &str = "refused";

/// The reason for each refused row, by its index in the batch.
pub(super) type Refused = BTreeMap<usize, String>;

/// The producer of one sink task. Creating another for the same task fences it.
pub(super) struct Transactor {
    producer: ThreadedProducer<Link>,
    group: ConsumerGroupMetadata,
    topic: String,
    writer: String,
    /// The marker. It can change only through this producer, or after this producer is fenced.
    committed: Option<i64>,
    has_refused: bool,
}

fn failure(link: &Link, writer: &str, error: &KafkaError) -> SinkError {
    let code = match error {
        KafkaError::Transaction(error) => Some(error.code()),
        other => other.rdkafka_error_code(),
    };
    SinkError::retry(match code {
        Some(RDKafkaErrorCode::OperationTimedOut | RDKafkaErrorCode::MessageTimedOut) => link.unreachable().message,
        Some(RDKafkaErrorCode::TransactionalIdAuthorizationFailed | RDKafkaErrorCode::GroupAuthorizationFailed) => {
            format!(
                "permission denied for the Kafka transaction `{writer}`; allow transactional IDs and groups with the \
                 prefix `squall-`, or set `exactly_once = false`"
            )
        }
        _ => format!("the Kafka transaction `{writer}` has failed: {error}"),
    })
}

impl Transactor {
    /// Fences the task's earlier producers, ends their transaction, and then reads the marker.
    pub(super) fn open(options: &KafkaSinkOptions, writer: &str) -> Result<Self, SinkError> {
        let producer = create_producer(options, ("transactional.id", writer));
        let producer = producer.map_err(|fault| SinkError::retry(fault.message))?;
        let fail = |error| failure(producer.context(), writer, &error);
        producer.init_transactions(TIMEOUT).map_err(fail)?;

        // Only `read_committed`, the default, waits for the offsets of a transaction that is being completed.
        let mut client = options.client.clone();
        client.properties.remove("isolation.level");
        let settings = [("group.id", writer), ("enable.auto.commit", "false")];
        let consumer = client.create::<BaseConsumer<Link>>(&settings, Link::new(&client.brokers, drop));
        let consumer = consumer.map_err(|fault| SinkError::retry(fault.message))?;
        let ClientOptions { topic, .. } = client;
        let mut wanted = TopicPartitionList::new();
        wanted.add_partition(&topic, 0);
        let found = consumer.committed_offsets(wanted, TIMEOUT).map_err(fail)?;
        let found = found.find_partition(&topic, 0).ok_or_else(|| SinkError::retry("Kafka returned no offset"))?;
        found.error().map_err(fail)?;
        let (committed, has_refused) = match found.offset() {
            Offset::Offset(checkpoint) => (Some(checkpoint), found.metadata() == HAS_REFUSED),
            _ => (None, false),
        };
        let group = consumer.group_metadata().ok_or_else(|| SinkError::fatal("the Kafka consumer has no group"))?;
        Ok(Self { producer, group, topic, writer: writer.to_owned(), committed, has_refused })
    }

    /// Writes the rows and the marker unless that has been done, and returns the rows that Kafka refuses.
    ///
    /// After an error, the transactor must be dropped.
    pub(super) fn commit(&mut self, marker: &Marker, layout: &Layout, values: &[Value]) -> Result<Refused, SinkError> {
        let is_committed = marker.is_committed(self.committed, &format!("the Kafka topic `{}`", self.topic))?;
        let mut refused = Refused::new();
        if values.is_empty() || is_committed && !self.has_refused {
            return Ok(refused);
        }
        let rows: Vec<_> = values.chunks(layout.input.len()).collect();
        let batch = Batch { producer: &self.producer, layout, rows: &rows };
        let result = if is_committed {
            // The rejected rows belong to the next checkpoint, so they were rolled back and must be found again.
            batch.find_refused(&mut refused)
        } else {
            self.write(&batch, marker, &mut refused)
        };
        result.map_err(|error| failure(self.producer.context(), &self.writer, &error))?;
        self.producer.context().succeeded();
        (self.committed, self.has_refused) = (Some(marker.checkpoint), !refused.is_empty());
        Ok(refused)
    }

    fn write(&self, batch: &Batch<'_>, marker: &Marker, refused: &mut Refused) -> KafkaResult<()> {
        while let Some(code) = batch.send(0..batch.rows.len(), refused)? {
            self.producer.abort_transaction(TIMEOUT)?;
            let known = refused.len();
            batch.find_refused(refused)?;
            if refused.len() == known {
                return Err(KafkaError::MessageProduction(code));
            }
        }
        let mut offsets = TopicPartitionList::new();
        let mut offset = offsets.add_partition(&self.topic, 0);
        offset.set_offset(Offset::Offset(marker.checkpoint))?;
        if !refused.is_empty() {
            offset.set_metadata(HAS_REFUSED);
        }
        self.producer.send_offsets_to_transaction(&offsets, &self.group, TIMEOUT)?;
        self.producer.commit_transaction(TIMEOUT)
    }
}

/// The rows of one commit.
struct Batch<'a> {
    producer: &'a ThreadedProducer<Link>,
    layout: &'a Layout,
    rows: &'a [&'a [Value]],
}

impl Batch<'_> {
    /// Begins a transaction, and delivers the rows of `part` that are not known to be refused.
    ///
    /// Returns a broker's refusal of a message, after which the transaction can only be aborted.
    fn send(&self, part: Range<usize>, refused: &mut Refused) -> KafkaResult<Option<RDKafkaErrorCode>> {
        match self.try_send(part.clone(), refused) {
            // An earlier refusal leaves a gap in a partition's sequence numbers. That fails the next transaction on the
            // partition, whose abort resets them.
            Err(KafkaError::MessageProduction(code)) if code != RDKafkaErrorCode::MessageTimedOut => {
                self.producer.abort_transaction(TIMEOUT)?;
                self.try_send(part, refused)
            }
            result => result,
        }
    }

    fn try_send(&self, part: Range<usize>, refused: &mut Refused) -> KafkaResult<Option<RDKafkaErrorCode>> {
        self.producer.begin_transaction()?;
        let (mut buffers, mut sent, mut stopped) = (Buffers::default(), 0, None);
        for number in part {
            while stopped.is_none() && !refused.contains_key(&number) {
                let (row, producer) = (self.rows[number], self.producer);
                let message = self.layout.message(row, number, &mut buffers);
                match message.map(|it| producer.send(it).map_err(|(error, _)| error.rdkafka_error_code())) {
                    Ok(Ok(())) => {
                        sent += 1;
                        break;
                    }
                    Ok(Err(Some(RDKafkaErrorCode::QueueFull))) => std::thread::sleep(QUEUE_FULL_DELAY),
                    Ok(Err(Some(code))) if is_bad_row(self.layout, code, row) => {
                        refused.insert(number, format!("cannot send the message: {code}"));
                    }
                    Ok(Err(code)) => stopped = Some(code.unwrap_or(RDKafkaErrorCode::Unknown)),
                    Err(reason) => drop(refused.insert(number, reason)),
                }
            }
        }
        // Messages expire with their transaction, so every report arrives.
        let failed = Handle::current().block_on(self.producer.context().delivered(sent));
        // One refusal also fails the other messages of the transaction, with other codes.
        let refusal = failed.iter().find(|(number, code)| is_bad_row(self.layout, *code, self.rows[*number]));
        match (refusal, failed.first().map(|(_, code)| *code).or(stopped)) {
            (Some((_, code)), _) => Ok(Some(*code)),
            (None, Some(code)) => Err(KafkaError::MessageProduction(code)),
            (None, None) => Ok(None),
        }
    }

    /// Finds the rows that the brokers refuse, by sending ever smaller parts in transactions that are aborted.
    fn find_refused(&self, refused: &mut Refused) -> KafkaResult<()> {
        let mut parts = Vec::from_iter(Some(0..self.rows.len()));
        while let Some(part) = parts.pop() {
            let refusal = self.send(part.clone(), refused)?;
            self.producer.abort_transaction(TIMEOUT)?;
            let middle = part.start.midpoint(part.end);
            match refusal {
                Some(code) if part.len() == 1 => {
                    refused.insert(part.start, format!("Kafka refused the message: {code}"));
                }
                Some(_) => parts.extend([middle..part.end, part.start..middle]),
                None => {}
            }
        }
        Ok(())
    }
}
