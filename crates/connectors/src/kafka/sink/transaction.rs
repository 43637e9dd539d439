//! Commits the rows of a checkpoint in Kafka transactions. All calls block.
//!
//! No transaction stays open between commits, because librdkafka cannot resume one in another process. A transaction
//! counts as committed only once its [outcome](super::outcome) is visible in every partition. Until then, the rows stay
//! in the latest checkpoint, and a [receipt](super::markers) tells a later attempt where to look.
//!
//! A commit is normally one transaction. Brokers abort a transaction at a fixed age, so a slow commit is divided into
//! several, and the marker counts the rows that they have covered.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, Producer as _, PurgeConfig};
use squall::{SinkError, Value};
use tokio::runtime::Handle;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::markers::{Committed, Header, Markers, REQUEST_TIMEOUT, Receipt, spans};
use super::message::{Buffers, Layout};
use super::producer::{self, Producer, QUEUE_FULL_DELAY, SMALL_BATCH_BYTES, is_bad_row, is_too_large};
use super::watchdog::{Step, Watchdog};
use super::{KafkaSinkOptions, outcome};
use crate::kafka::link::Placed;
use crate::marker::Marker;
use crate::pace::Pace;

/// The number of consecutive rows without a key that go to one partition.
const KEYLESS_RUN: usize = 256;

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

/// The producer of one sink task. Creating another for the same task fences it.
pub(super) struct Transactor {
    client: Client,
    markers: Markers,
    committed: Option<Committed>,
    /// The receipt of an earlier producer, if the marker does not cover it.
    unverified: Option<Receipt>,
    /// The serial number of the latest receipt.
    serial: u64,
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
    /// Fences the task's earlier producers, ends their transaction, and then reads the marker and the receipt.
    pub(super) fn open(options: &KafkaSinkOptions, writer: &str, watchdog: Arc<Watchdog>) -> Result<Self, SinkError> {
        let producer = producer::create(options, ("transactional.id", writer), &watchdog.link);
        let producer = producer.map_err(|fault| SinkError::retry(fault.message))?;
        let markers = Markers::new(&options.client, writer).map_err(|fault| SinkError::retry(fault.message))?;
        let client = Client { producer, watchdog, topic: options.client.topic.clone(), writer: writer.to_owned() };
        let fail = |error| client.failure(&error);
        client.enter(Step::InitTransactions).map_err(fail)?;
        client.producer.init_transactions(REQUEST_TIMEOUT).map_err(fail)?;

        client.enter(Step::ReadMarker).map_err(fail)?;
        let committed = markers.read_marker().map_err(fail)?;
        let receipt = markers.read_receipt(client.watchdog.link.counts().1).map_err(fail)?;
        let serial = receipt.as_ref().map_or(0, |it| it.header.serial);
        let unverified = receipt.filter(|it| Some(it.header.marker.progress()) > committed.map(Committed::progress));
        // The last part of a transaction can take several times as long as the one before it.
        let max_age = transaction_timeout(options) / 6;
        let has_small_batches = producer::batch_size(options) <= SMALL_BATCH_BYTES;
        let pace = Pace::new(max_age / 2);
        Ok(Self { client, markers, committed, unverified, serial, has_small_batches, max_age, pace })
    }

    pub(super) fn watchdog(&self) -> Arc<Watchdog> {
        self.client.watchdog.clone()
    }

    /// Writes the rows that are not in the topic yet, and returns the rows that Kafka refuses.
    ///
    /// After an error, the transactor must be dropped.
    pub(super) fn commit(
        &mut self,
        marker: &Marker,
        layout: &Layout,
        values: &[Value],
    ) -> Result<Refused, CommitError> {
        let target = format!("the Kafka topic `{}`", self.client.topic);
        let receipt = self.unverified.take();
        let latest = receipt.as_ref().map(|it| it.header.marker).or(self.committed);
        let has_begun = marker.is_committed(latest.map(|it| it.checkpoint), &target)?;
        let (begun, receipt) = (latest.filter(|_| has_begun), receipt.filter(|_| has_begun));

        let rows: Vec<_> = values.chunks(layout.input.len()).collect();
        let seed = xxh3_64_with_seed(marker.writer.as_bytes(), marker.checkpoint.cast_unsigned());
        let mut batch = Batch { layout, rows: &rows, refused: Refused::new(), placed: Vec::new(), seed, partitions: 1 };
        if !rows.is_empty() {
            self.client.enter(Step::Connect).map_err(|error| self.client.failure(&error))?;
            let count = self.client.watchdog.link.count_partitions(self.client.producer.client(), &self.client.topic);
            batch.partitions = count.map_err(|fault| SinkError::retry(fault.message))?;
        }
        let mut done = begun.map_or(0, |it| it.progress().1.min(rows.len()));
        if begun.is_some_and(|it| it.has_refused) {
            // The rejected rows belong to the next checkpoint, so they were rolled back and must be found again.
            self.find_refused_again(&mut batch, done)?;
        }
        if let Some(receipt) = receipt {
            done = self.settle(&mut batch, receipt, false).map_err(|error| self.client.failure(&error))?;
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
        let attempt = client.transaction(batch, |batch| {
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
        let marker = Committed { checkpoint: marker.checkpoint, rows, has_refused: !batch.refused.is_empty() };
        self.serial += 1;
        let header = Header { serial: self.serial, start, marker, partitions: batch.partitions };
        let receipt = Receipt { header, spans: spans(&batch.placed) };
        self.end_transaction(&receipt)?;
        self.settle(batch, receipt, true).map(Attempt::Committed)
    }

    fn end_transaction(&self, receipt: &Receipt) -> KafkaResult<()> {
        self.client.enter(Step::WriteMarker)?;
        self.markers.write_receipt(receipt.header, &receipt.spans)?;
        self.client.enter(Step::EndTransaction)?;
        self.client.producer.commit_transaction(REQUEST_TIMEOUT)
    }

    /// Verifies a transaction, and repairs it if it has committed in only some partitions. Returns the number of the
    /// checkpoint's rows that are then committed.
    ///
    /// `is_acknowledged` tells that this producer has just committed it. No abort has followed, so its end is a commit.
    fn settle(&mut self, batch: &mut Batch<'_>, mut receipt: Receipt, mut is_acknowledged: bool) -> KafkaResult<usize> {
        let Header { start, marker, .. } = receipt.header;
        let end = marker.progress().1.min(batch.rows.len());
        loop {
            self.client.enter(Step::Verify)?;
            let has_ended = outcome::wait_until_ended(&self.markers, &receipt.spans)?;
            if has_ended && is_acknowledged {
                break;
            }
            is_acknowledged = false;
            self.client.enter(Step::Verify)?;
            let Some(outcomes) = outcome::read(&self.markers, &receipt.spans)? else {
                self.client.close_open(batch, &receipt)?;
                continue;
            };
            let lost = outcome::lost(&outcomes);
            if lost.is_empty() {
                break;
            }
            if lost.len() == outcomes.len() || !self.repair(batch, &mut receipt, &lost, start..end)? {
                return Ok(start.min(end));
            }
        }
        self.client.enter(Step::WriteMarker)?;
        self.markers.write_marker(marker)?;
        self.client.watchdog.link.succeeded();
        self.committed = Some(marker);
        Ok(end)
    }

    /// Commits those of a transaction's rows again that were in the `lost` partitions. Returns `false` if they cannot be
    /// told from the others.
    fn repair(
        &self,
        batch: &mut Batch<'_>,
        receipt: &mut Receipt,
        lost: &BTreeSet<i32>,
        rows: Range<usize>,
    ) -> KafkaResult<bool> {
        let Self { client, .. } = self;
        // Only librdkafka knows the partition of a key, so a transaction that is aborted finds it.
        let partitions = std::mem::replace(&mut batch.partitions, receipt.header.partitions);
        let refusal = client.transaction(batch, |batch| client.deliver(batch, rows.clone()))?;
        client.abort()?;
        let mut again: Vec<_> = batch.placed.iter().filter(|it| lost.contains(&it.partition)).copied().collect();
        let found = spans(&again);
        let is_same = |number| found.get(number).map(|it| it.rows) == receipt.spans.get(number).map(|it| it.rows);
        let is_exact = refusal.is_none() && lost.iter().all(is_same);
        tracing::warn!(
            "Kafka has lost the commit of checkpoint {} from `{}` in the partitions {lost:?} of `{}`; {}",
            receipt.header.marker.checkpoint,
            client.writer,
            client.topic,
            match is_exact {
                true => "writing their rows again",
                false => "the rows now go to other partitions, so all are written again, and some are repeated",
            }
        );
        if is_exact {
            again.sort_unstable_by_key(|it| it.row);
            let send = |batch: &mut Batch<'_>| client.deliver(batch, again.iter().map(|it| it.row));
            if let Some(code) = client.transaction(batch, send)? {
                return Err(KafkaError::MessageProduction(code));
            }
            receipt.spans.extend(spans(&batch.placed));
            self.end_transaction(receipt)?;
        }
        batch.partitions = partitions;
        Ok(is_exact)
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
    /// The messages of the current or last transaction.
    placed: Vec<Placed>,
    /// Chooses the first partition for rows without a key.
    seed: u64,
    partitions: usize,
}

impl Batch<'_> {
    /// Returns the partition of a row that has no key. Unlike librdkafka's choice, it is the same in every attempt.
    fn spread(&self, row: usize) -> i32 {
        (self.seed.wrapping_add((row / KEYLESS_RUN) as u64) % self.partitions as u64) as i32
    }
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
    fn transaction<T>(
        &self,
        batch: &mut Batch<'_>,
        mut send: impl FnMut(&mut Batch<'_>) -> KafkaResult<T>,
    ) -> KafkaResult<T> {
        let mut attempt = || {
            batch.placed.clear();
            self.producer.begin_transaction()?;
            send(batch)
        };
        match attempt() {
            // An earlier refusal leaves a gap in a partition's sequence numbers. That fails the next transaction on the
            // partition, whose abort resets them.
            Err(KafkaError::MessageProduction(code)) if code != RDKafkaErrorCode::MessageTimedOut => {
                self.abort()?;
                attempt()
            }
            result => result,
        }
    }

    /// Aborts a transaction in the partitions where it is still open, by aborting another one that includes them.
    ///
    /// The coordinator starts that one only after it has finished the first, so a commit that is merely slow is safe.
    fn close_open(&self, batch: &mut Batch<'_>, receipt: &Receipt) -> KafkaResult<()> {
        self.transaction(batch, |_| {
            self.enter(Step::Deliver)?;
            for partition in receipt.spans.keys() {
                // A compacted topic needs a key.
                let message = BaseRecord::with_opaque_to(&self.topic, 0).key(&self.writer).payload("");
                self.producer.send(message.partition(*partition)).map_err(|(error, _)| error)?;
            }
            let failed = Handle::current().block_on(self.watchdog.link.delivered(receipt.spans.len()));
            self.watchdog.link.take_placed();
            failed.first().map_or(Ok(()), |(_, code)| Err(KafkaError::MessageProduction(*code)))
        })?;
        self.abort()
    }

    /// Delivers the rows of `part` that are not known to be refused. Returns a broker's refusal of a message.
    fn deliver(
        &self,
        batch: &mut Batch<'_>,
        part: impl Iterator<Item = usize>,
    ) -> KafkaResult<Option<RDKafkaErrorCode>> {
        self.enter(Step::Deliver)?;
        let (layout, rows, link) = (batch.layout, batch.rows, &self.watchdog.link);
        let (mut buffers, mut sent, mut stopped) = (Buffers::default(), 0, None);
        for number in part {
            let (spread, refused) = (batch.spread(number), &mut batch.refused);
            while stopped.is_none() && !refused.contains_key(&number) {
                let mut message = layout.message(rows[number], number, &mut buffers);
                if let Ok(BaseRecord { key: None, partition: partition @ None, .. }) = &mut message {
                    *partition = Some(spread);
                }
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
        batch.placed.append(&mut link.take_placed());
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
            let refusal = self.transaction(batch, |batch| self.deliver(batch, part.clone()))?;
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
