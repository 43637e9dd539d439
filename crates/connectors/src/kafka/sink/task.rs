//! Sends a task's batches, and waits for the brokers to acknowledge every message.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{Producer, ThreadedProducer};
use squall::{BoltContext, CommitId, HealthReporter, Rejects, Rows, Sink, SinkError, Value};

use super::message::{Buffers, Layout};
use super::{Compression, KafkaSinkOptions};
use crate::kafka::link::Link;
use crate::outage::{Fault, report_if_slow, report_open};

const SETTINGS: &[(&str, &str)] = &[
    // Retries neither repeat nor reorder messages, and all in-sync replicas must acknowledge them.
    ("enable.idempotence", "true"),
    // A key goes to the same partition as from the Java client.
    ("partitioner", "murmur2_random"),
    // A message that timed out may still have been written, so the producer retries without a limit. The next batch
    // waits, which is the back-pressure.
    ("message.timeout.ms", "0"),
    ("queue.buffering.max.kbytes", "32768"),
];
const QUEUE_FULL_DELAY: Duration = Duration::from_millis(5);

pub(super) struct KafkaSink {
    options: Arc<KafkaSinkOptions>,
    layout: Arc<Layout>,
    health: Option<HealthReporter>,
    producer: Option<ThreadedProducer<Link>>,
    /// The values of the rows written since the last `stage`.
    rows: Vec<Value>,
}

impl KafkaSink {
    pub(super) fn new(options: Arc<KafkaSinkOptions>, layout: Arc<Layout>) -> Self {
        Self { options, layout, health: None, producer: None, rows: Vec::new() }
    }

    /// Creates a producer, and checks that the topic exists.
    async fn connect(&self) -> Result<ThreadedProducer<Link>, Fault> {
        let codec = match self.options.compression {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        };
        let (options, settings) = (self.options.clone(), [SETTINGS, &[("compression.codec", codec)]].concat());
        let connect = move || {
            let link = Link::new(&options.client.brokers, drop);
            let producer: ThreadedProducer<Link> = options.client.create(&settings, link.clone())?;
            link.count_partitions(producer.client(), &options.client.topic).map(|_| producer)
        };
        tokio::task::spawn_blocking(connect).await.map_err(|error| Fault::outage(error.to_string()))?
    }

    /// Delivers every row or rejects it.
    ///
    /// A broker refuses a whole batch for one bad message, so refused rows are sent again in halves.
    async fn deliver(
        &self,
        producer: &ThreadedProducer<Link>,
        rows: Vec<&[Value]>,
        rejects: &mut Rejects,
    ) -> Result<(), Fault> {
        // The next part is the last one, which keeps the rows in order.
        let mut parts = vec![rows];
        while let Some(part) = parts.pop() {
            let outcomes = self.send(producer, &part, rejects).await?;
            let mut again = Vec::new();
            let mut refused_keys = HashSet::new();
            for (number, row) in part.iter().enumerate().skip(outcomes.keys().next().copied().unwrap_or(part.len())) {
                match outcomes.get(&number) {
                    Some(Outcome::Refused(code)) if part.len() == 1 => {
                        rejects.push(row, format!("Kafka refused the message: {code}"));
                    }
                    Some(Outcome::Refused(_)) => {
                        refused_keys.extend(self.layout.key(row));
                        again.push(*row);
                    }
                    // A delivered row is repeated if an older row with its key will be written after it.
                    None if self.layout.key(row).is_some_and(|key| refused_keys.contains(&key)) => again.push(*row),
                    Some(Outcome::Rejected) | None => {}
                }
            }
            let second = again.split_off(again.len() / 2);
            parts.extend([second, again].into_iter().filter(|part| !part.is_empty()));
        }
        Ok(())
    }

    /// Sends rows and waits for their delivery reports. Returns the rows that were not delivered, by index.
    async fn send(
        &self,
        producer: &ThreadedProducer<Link>,
        rows: &[&[Value]],
        rejects: &mut Rejects,
    ) -> Result<BTreeMap<usize, Outcome>, Fault> {
        let (link, topic) = (producer.context(), &self.options.client.topic);
        let is_bad_row = |code, row: &[Value]| match code {
            RDKafkaErrorCode::UnknownPartition => self.layout.partition(row).is_some(),
            code => is_bad_message(code),
        };
        let (mut outcomes, mut buffers) = (BTreeMap::new(), Buffers::default());
        for (number, row) in rows.iter().enumerate() {
            let reason = loop {
                let sent = match self.layout.message(row, number, &mut buffers) {
                    Ok(message) => producer.send(message).map_err(|(error, _)| error.rdkafka_error_code()),
                    Err(reason) => break Some(reason),
                };
                match sent {
                    Ok(()) => break None,
                    Err(Some(RDKafkaErrorCode::QueueFull)) => tokio::time::sleep(QUEUE_FULL_DELAY).await,
                    Err(Some(code)) if is_bad_row(code, row) => break Some(format!("cannot send the message: {code}")),
                    Err(code) => return Err(failure(producer, topic, code)),
                }
            };
            if let Some(reason) = reason {
                rejects.push(row, reason);
                outcomes.insert(number, Outcome::Rejected);
            }
        }
        for (number, code) in link.delivered(rows.len() - outcomes.len()).await {
            if !is_bad_row(code, rows[number]) {
                return Err(failure(producer, topic, Some(code)));
            }
            outcomes.insert(number, Outcome::Refused(code));
        }
        link.succeeded();
        Ok(outcomes)
    }
}

/// The fate of a row that was not delivered.
enum Outcome {
    /// It was not sent, and has been rejected.
    Rejected,
    /// The broker refused the batch that held it.
    Refused(RDKafkaErrorCode),
}

fn is_bad_message(code: RDKafkaErrorCode) -> bool {
    matches!(
        code,
        RDKafkaErrorCode::MessageSizeTooLarge
            | RDKafkaErrorCode::MessageBatchTooLarge
            | RDKafkaErrorCode::InvalidRecord
            | RDKafkaErrorCode::InvalidTimestamp
    )
}

fn failure(producer: &ThreadedProducer<Link>, topic: &str, code: Option<RDKafkaErrorCode>) -> Fault {
    match producer.client().fatal_error() {
        Some((_, cause)) => Fault::outage(format!("the Kafka producer for the topic `{topic}` has failed: {cause}")),
        None => producer.context().fault(topic, code),
    }
}

impl Sink for KafkaSink {
    type Staged = Vec<Value>;

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health = Some(context.health());
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        let producer = self.connect().await;
        report_open(self.health.as_ref(), producer.map(|producer| self.producer = Some(producer)))
    }

    async fn write(&mut self, rows: Rows<'_>, _: &mut Rejects) -> Result<(), SinkError> {
        crate::columns::check_fields(&rows, &self.layout.input)?;
        rows.iter().for_each(|row| self.rows.extend_from_slice(row));
        Ok(())
    }

    async fn stage(&mut self) -> Result<Vec<Value>, SinkError> {
        Ok(std::mem::take(&mut self.rows))
    }

    async fn commit(
        &mut self,
        _: Option<CommitId>,
        staged: &Vec<Value>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        // The producer is put back only after a success, so a retry sees no reports of this attempt.
        let producer = match self.producer.take() {
            Some(producer) => producer,
            None => self.connect().await.map_err(|fault| SinkError::retry(fault.message))?,
        };
        let delivery = self.deliver(&producer, staged.chunks(self.layout.input.len()).collect(), rejects);
        let problem = || producer.context().unreachable().message;
        report_if_slow(self.health.as_ref(), problem, delivery).await.map_err(|it| SinkError::retry(it.message))?;
        self.producer = Some(producer);
        Ok(())
    }
}
