//! Sends a task's batches, and waits for the brokers to acknowledge every message.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{Producer, ThreadedProducer};
use squall::{BoltContext, CommitId, HealthReporter, Rejects, Rows, Sink, SinkError, Value};

use super::message::{Buffers, Layout};
use super::transaction::Transactor;
use super::{Compression, KafkaSinkOptions};
use crate::kafka::link::Link;
use crate::marker::{Marker, StagedRows};
use crate::outage::{Fault, report_if_slow, report_open};

const SETTINGS: &[(&str, &str)] = &[
    // Retries neither repeat nor reorder messages, and all in-sync replicas must acknowledge them.
    ("enable.idempotence", "true"),
    // A key goes to the same partition as from the Java client.
    ("partitioner", "murmur2_random"),
    ("queue.buffering.max.kbytes", "32768"),
];
/// A message that timed out may still have been written, so a producer without transactions retries without a limit.
/// The next batch waits, which is the back-pressure.
const RETRY_FOREVER: (&str, &str) = ("message.timeout.ms", "0");
pub(super) const QUEUE_FULL_DELAY: Duration = Duration::from_millis(5);
/// librdkafka's default for `message.max.bytes`.
const MAX_MESSAGE_BYTES: usize = 1_000_000;

/// Creates a producer with one more setting, and checks that the topic exists. Blocks.
pub(super) fn create_producer(
    options: &KafkaSinkOptions,
    setting: (&str, &str),
) -> Result<ThreadedProducer<Link>, Fault> {
    let codec = match options.compression {
        Compression::None => "none",
        Compression::Gzip => "gzip",
        Compression::Snappy => "snappy",
        Compression::Lz4 => "lz4",
        Compression::Zstd => "zstd",
    };
    let settings = [SETTINGS, &[("compression.codec", codec), setting]].concat();
    let link = Link::new(&options.client.brokers, drop);
    link.set_without_acks(options.client.disables_acks());
    let producer: ThreadedProducer<Link> = options.client.create(&settings, link.clone())?;
    link.count_partitions(producer.client(), &options.client.topic).map(|_| producer)
}

pub(super) struct KafkaSink {
    options: Arc<KafkaSinkOptions>,
    layout: Arc<Layout>,
    health: Option<HealthReporter>,
    producer: Option<ThreadedProducer<Link>>,
    /// Whether the sink commits after checkpoints.
    uses_transactions: bool,
    /// The transactor of the last commit, and its writer's name. After a restore, a task also commits for others.
    transactor: Option<(String, Transactor)>,
    /// The values of the rows written since the last `stage`.
    rows: Vec<Value>,
}

impl KafkaSink {
    pub(super) fn new(options: Arc<KafkaSinkOptions>, layout: Arc<Layout>) -> Self {
        Self {
            options,
            layout,
            health: None,
            producer: None,
            uses_transactions: false,
            transactor: None,
            rows: Vec::new(),
        }
    }

    async fn connect(&self) -> Result<ThreadedProducer<Link>, Fault> {
        let options = self.options.clone();
        let connect = move || create_producer(&options, RETRY_FOREVER);
        tokio::task::spawn_blocking(connect).await.map_err(|error| Fault::outage(error.to_string()))?
    }

    /// Commits rows in a transaction. A commit without rows only reads the marker, and only the first time.
    async fn transact(&mut self, marker: Marker, values: &[Value], rejects: &mut Rejects) -> Result<(), SinkError> {
        let (options, layout, owned) = (self.options.clone(), self.layout.clone(), values.to_vec());
        // The transactor is put back only after a success, so a retry ends the transaction and reads the marker again.
        let last = self.transactor.take();
        let commit = tokio::task::spawn_blocking(move || {
            let mut transactor = match last.filter(|(writer, _)| *writer == marker.writer) {
                Some((_, transactor)) => transactor,
                None => Transactor::open(&options, &marker.writer)?,
            };
            let refused = transactor.commit(&marker, &layout, &owned)?;
            Ok::<_, SinkError>(((marker.writer, transactor), refused))
        });
        let brokers = &self.options.client.brokers;
        let problem =
            || format!("Kafka at {brokers} has not answered a transaction; check the brokers and the network");
        let committed = report_if_slow(self.health.as_ref(), problem, commit).await;
        let (transactor, refused) = committed.map_err(SinkError::fatal)??;
        self.transactor = Some(transactor);
        let width = self.layout.input.len();
        refused.into_iter().for_each(|(index, reason)| rejects.push(&values[index * width..][..width], reason));
        Ok(())
    }

    /// Returns the reason why a row cannot be sent, if that is known without the brokers.
    fn refusal(&self, row: &[Value], buffers: &mut Buffers) -> Option<String> {
        let message = match self.layout.message(row, 0, buffers) {
            Ok(message) => message,
            Err(reason) => return Some(reason),
        };
        let size: usize = [message.key, message.payload].iter().flatten().map(|bytes| bytes.len()).sum();
        let is_too_large =
            size > MAX_MESSAGE_BYTES && !self.options.client.properties.contains_key("message.max.bytes");
        is_too_large.then(|| format!("the message is too large: {size} bytes; raise the property `message.max.bytes`"))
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
        let is_bad_row = |code, row: &[Value]| is_bad_row(&self.layout, code, row);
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

/// Returns `true` if an error is caused by the row's message.
pub(super) fn is_bad_row(layout: &Layout, code: RDKafkaErrorCode, row: &[Value]) -> bool {
    match code {
        RDKafkaErrorCode::UnknownPartition => layout.partition(row).is_some(),
        RDKafkaErrorCode::MessageSizeTooLarge
        | RDKafkaErrorCode::MessageBatchTooLarge
        | RDKafkaErrorCode::InvalidRecord
        | RDKafkaErrorCode::InvalidTimestamp => true,
        _ => false,
    }
}

fn failure(producer: &ThreadedProducer<Link>, topic: &str, code: Option<RDKafkaErrorCode>) -> Fault {
    match producer.client().fatal_error() {
        Some((_, cause)) => Fault::outage(format!("the Kafka producer for the topic `{topic}` has failed: {cause}")),
        None => producer.context().fault(topic, code),
    }
}

impl Sink for KafkaSink {
    type Staged = StagedRows;

    fn is_transactional(&self) -> bool {
        self.options.exactly_once
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health = Some(context.health());
        self.uses_transactions = self.options.exactly_once && context.has_checkpoints();
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        // A transactional producer would fence the running version during an update, so the first commit creates it.
        let producer = self.connect().await.map(|producer| (!self.uses_transactions).then_some(producer));
        report_open(self.health.as_ref(), producer.map(|producer| self.producer = producer))
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        crate::columns::check_fields(&rows, &self.layout.input)?;
        let mut buffers = Buffers::default();
        for row in rows.iter() {
            // A bad row is kept out of the checkpoint.
            match self.uses_transactions.then(|| self.refusal(row, &mut buffers)).flatten() {
                Some(reason) => rejects.push(row, reason),
                None => self.rows.extend_from_slice(row),
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<StagedRows, SinkError> {
        Ok(StagedRows::new(&self.layout.input, std::mem::take(&mut self.rows)))
    }

    async fn commit(
        &mut self,
        id: Option<CommitId>,
        staged: &StagedRows,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        let values = staged.values(&self.layout.input);
        if let Some(id) = id {
            return self.transact(Marker::new(&id), &values, rejects).await;
        }
        // The producer is put back only after a success, so a retry sees no reports of this attempt.
        let producer = match self.producer.take() {
            Some(producer) => producer,
            None => self.connect().await.map_err(|fault| SinkError::retry(fault.message))?,
        };
        let delivery = self.deliver(&producer, values.chunks(self.layout.input.len()).collect(), rejects);
        let problem = || producer.context().unreachable().message;
        report_if_slow(self.health.as_ref(), problem, delivery).await.map_err(|it| SinkError::retry(it.message))?;
        self.producer = Some(producer);
        Ok(())
    }
}
