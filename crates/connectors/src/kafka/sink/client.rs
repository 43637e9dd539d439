//! The transactional producer of one writer, and its single transactions. All calls block.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, Producer as _, PurgeConfig};
use squall::{SinkError, Value};
use tokio::runtime::Handle;

use super::markers::{Markers, REQUEST_TIMEOUT, Receipt, spans};
use super::message::{Buffers, Layout};
use super::outcome::{self, PATIENCE, State, TIMED_OUT};
use super::producer::{self, Producer, QUEUE_FULL_DELAY, is_bad_row};
use super::watchdog::{Step, Watchdog};
use super::{KafkaSinkOptions, partitioner};
use crate::kafka::link::{Placed, kind_of};
use crate::outage::Fault;

/// The number of consecutive rows without a key that go to one partition.
const KEYLESS_RUN: usize = 256;
/// The time for which a restored commit waits for other producers, before it ends the transactions of its own sink.
const RELEASE_AFTER: Duration = Duration::from_secs(6);

/// The reason for each refused row, by its index in the batch.
pub(super) type Refused = BTreeMap<usize, String>;

/// The rows of one commit.
pub(super) struct Batch<'a> {
    pub layout: &'a Layout,
    pub rows: &'a [&'a [Value]],
    pub refused: Refused,
    /// The messages of the transaction that is to be committed.
    pub placed: Vec<Placed>,
    /// Chooses the first partition for rows without a key.
    pub seed: u64,
    pub partitions: usize,
    /// The partitions of the rows of a repair, by row.
    pub pinned: BTreeMap<usize, i32>,
}

impl Batch<'_> {
    /// Returns the partition of a row that has no key. Unlike librdkafka's choice, it is the same in every attempt.
    fn spread(&self, row: usize) -> i32 {
        (self.seed.wrapping_add((row / KEYLESS_RUN) as u64) % self.partitions as u64) as i32
    }

    /// Finds the rows that a transaction has sent to the `lost` partitions, and returns the partition of each.
    ///
    /// Returns `None` unless this layout and some partitioner give the receipt's checksums.
    pub fn locate(&self, rows: Range<usize>, receipt: &Receipt, lost: &BTreeSet<i32>) -> Option<BTreeMap<usize, i32>> {
        partitioner::HASHES.into_iter().find_map(|hash| {
            let mut buffers = Buffers::default();
            let place = |row: usize| {
                let partition = match self.layout.partition(self.rows[row]) {
                    Some(number) => i32::try_from(number).ok()?,
                    None => match self.layout.key_bytes(self.rows[row], &mut buffers).ok()? {
                        Some(key) => (hash(key) as usize % self.partitions) as i32,
                        None => self.spread(row),
                    },
                };
                lost.contains(&partition).then_some(Placed { row, partition, offset: 0 })
            };
            let placed = Vec::from_iter(rows.clone().filter(|row| !self.refused.contains_key(row)).filter_map(place));
            let found = spans(&placed);
            let is_same =
                |number: &i32| found.get(number).map(|it| it.rows) == receipt.spans.get(number).map(|it| it.rows);
            lost.iter().all(is_same).then(|| placed.iter().map(|it| (it.row, it.partition)).collect())
        })
    }
}

/// The way in which a transaction is meant to end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    Commit,
    Abort,
}

/// Creating another client for the same writer fences this one.
pub(super) struct Client {
    pub producer: Producer,
    pub markers: Markers,
    pub watchdog: Arc<Watchdog>,
    pub topic: String,
    pub writer: String,
    options: KafkaSinkOptions,
    /// Whether some partition may not have received the writer's last abort.
    pub has_aborted: AtomicBool,
    /// Whether [`release_siblings`](Self::release_siblings) is allowed, and has not run yet.
    pub may_release: AtomicBool,
}

impl Client {
    /// Fences the writer's earlier producers, and ends their transaction.
    pub fn open(options: &KafkaSinkOptions, writer: &str, watchdog: Arc<Watchdog>) -> Result<Self, SinkError> {
        let producer = producer::create(options, ("transactional.id", writer), &watchdog.link);
        let client = Self {
            producer: producer.map_err(Fault::into_retry)?,
            markers: Markers::new(&options.client, writer).map_err(Fault::into_retry)?,
            watchdog,
            topic: options.client.topic.clone(),
            writer: writer.to_owned(),
            options: options.clone(),
            has_aborted: true.into(),
            may_release: false.into(),
        };
        let initialize = || {
            client.enter(Step::InitTransactions)?;
            client.producer.init_transactions(REQUEST_TIMEOUT)
        };
        initialize().map_err(|error| client.failure(&error))?;
        Ok(client)
    }

    /// Starts a step, unless the sink has given up on this producer.
    pub fn enter(&self, step: Step) -> KafkaResult<()> {
        self.watchdog.enter(step);
        if self.watchdog.link.is_abandoned() { Err(KafkaError::Canceled) } else { Ok(()) }
    }

    pub fn failure(&self, error: &KafkaError) -> SinkError {
        use RDKafkaErrorCode as Code;
        let Self { watchdog, topic, writer, .. } = self;
        let code = match error {
            KafkaError::Transaction(error) => Some(error.code()),
            other => other.rdkafka_error_code(),
        };
        let fault = match code {
            Some(Code::OperationTimedOut | Code::MessageTimedOut | Code::CoordinatorNotAvailable) => watchdog.fault(),
            Some(Code::TransactionalIdAuthorizationFailed | Code::GroupAuthorizationFailed) => Fault::outage(format!(
                "permission denied for the Kafka transaction `{writer}`; allow transactional IDs and groups with the \
                 prefix `squall-`, or set `exactly_once = false`"
            )),
            Some(Code::TopicAuthorizationFailed)
                if matches!(error, KafkaError::ConsumerCommit(_) | KafkaError::MessageConsumption(_)) =>
            {
                Fault::outage(format!(
                    "permission denied for the Kafka topic `{topic}`; allow `Read` on it, which the sink needs to record \
                     and verify its transactions, or set `exactly_once = false`"
                ))
            }
            Some(Code::InvalidRecord | Code::InvalidTimestamp | Code::TopicAuthorizationFailed) => {
                producer::describe(&watchdog.link, topic, code)
            }
            _ => Fault::new(kind_of(code), format!("the Kafka transaction `{writer}` has failed: {error}")),
        };
        fault.into_retry()
    }

    pub fn abort(&self) -> KafkaResult<()> {
        self.enter(Step::EndTransaction)?;
        self.has_aborted.store(true, Relaxed);
        self.producer.abort_transaction(REQUEST_TIMEOUT)
    }

    /// Begins a transaction and calls `send`. The caller ends the transaction.
    pub fn transaction<T>(&self, intent: Intent, mut send: impl FnMut() -> KafkaResult<T>) -> KafkaResult<T> {
        let mut attempt = || {
            if intent == Intent::Commit {
                self.await_aborts()?;
            }
            self.producer.begin_transaction()?;
            send()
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

    /// Returns the time for which to wait for the transactions of other producers.
    fn patience(&self) -> Duration {
        if self.may_release.load(Relaxed) { RELEASE_AFTER } else { REQUEST_TIMEOUT }
    }

    /// Waits until no partition has an aborted transaction of this writer open, because a commit would publish its rows.
    ///
    /// Clients cannot see whose transaction is open. So this waits for all, while the writer has none that could block
    /// another task's wait.
    fn await_aborts(&self) -> KafkaResult<()> {
        let wait = |limit| {
            self.enter(Step::Verify)?;
            outcome::wait_for_all(&self.markers, self.watchdog.link.counts().1, limit)
        };
        while self.has_aborted.load(Relaxed) {
            let open = wait(PATIENCE)?;
            if !open.is_empty() {
                self.close_open(&open)?;
            }
            if open.is_empty() || wait(self.patience())?.is_empty() {
                self.has_aborted.store(false, Relaxed);
            } else {
                self.release_siblings()?;
            }
        }
        Ok(())
    }

    /// Waits until the outcome of a transaction is visible. Returns `false` if it stays open in some partition.
    pub fn wait_until_ended(&self, receipt: &Receipt) -> KafkaResult<bool> {
        loop {
            self.enter(Step::Verify)?;
            match outcome::wait_until_ended(&self.markers, &receipt.spans, self.patience())? {
                State::Hidden => self.release_siblings()?,
                state => return Ok(state == State::Ended),
            }
        }
    }

    /// Aborts the transactions that the sink's other writers have left open. Fails if that is not allowed or was done.
    ///
    /// After a scale-down, a task repeats the commits of several writers in turn, so the one that blocks it may not be
    /// running. No rows are lost: until the restored checkpoint is committed everywhere, each writer reads the outcome of
    /// its own transaction.
    fn release_siblings(&self) -> KafkaResult<()> {
        if !self.may_release.swap(false, Relaxed) {
            return Err(TIMED_OUT);
        }
        for writer in self.markers.siblings(&self.writer)? {
            self.enter(Step::Verify)?;
            tracing::info!(
                "an open transaction delays `{}` in `{}`; ending that of `{writer}`",
                self.writer,
                self.topic
            );
            let watchdog = Arc::new(Watchdog::new(&self.options.client.brokers));
            let sibling = Self::open(&self.options, &writer, watchdog).map_err(|_| TIMED_OUT)?;
            let open = outcome::wait_for_all(&self.markers, self.watchdog.link.counts().1, Duration::ZERO)?;
            if open.is_empty() {
                break;
            }
            sibling.close_open(&open)?;
        }
        Ok(())
    }

    /// Aborts a transaction in the partitions where it is still open, by aborting another one that includes them.
    ///
    /// The coordinator starts that one only after it has finished the first, so a commit that is merely slow is safe.
    pub fn close_open(&self, partitions: &[i32]) -> KafkaResult<()> {
        self.transaction(Intent::Abort, || {
            self.enter(Step::Deliver)?;
            for partition in partitions {
                // A compacted topic needs a key.
                let message = BaseRecord::with_opaque_to(&self.topic, 0).key(&self.writer).payload("");
                self.producer.send(message.partition(*partition)).map_err(|(error, _)| error)?;
            }
            let failed = Handle::current().block_on(self.watchdog.link.delivered(partitions.len()));
            self.watchdog.link.take_placed();
            failed.first().map_or(Ok(()), |(_, code)| Err(KafkaError::MessageProduction(*code)))
        })?;
        self.abort()
    }

    /// Delivers the rows of `part` that are not known to be refused. Returns a broker's refusal of a message.
    pub fn deliver(
        &self,
        batch: &mut Batch<'_>,
        part: impl Iterator<Item = usize>,
    ) -> KafkaResult<Option<RDKafkaErrorCode>> {
        self.enter(Step::Deliver)?;
        let (layout, rows, link) = (batch.layout, batch.rows, &self.watchdog.link);
        let (mut buffers, mut sent, mut stopped) = (Buffers::default(), 0, None);
        for number in part {
            let (spread, pinned) = (batch.spread(number), batch.pinned.get(&number).copied());
            let refused = &mut batch.refused;
            while stopped.is_none() && !refused.contains_key(&number) {
                let mut message = layout.message(rows[number], number, &mut buffers);
                if let Ok(BaseRecord { key, partition, .. }) = &mut message {
                    *partition = pinned.or(*partition).or(key.is_none().then_some(spread));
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
    pub fn find_refused(&self, batch: &mut Batch<'_>, rows: Range<usize>) -> KafkaResult<()> {
        let mut parts = Vec::from_iter(Some(rows));
        while let Some(part) = parts.pop() {
            let refusal = self.transaction(Intent::Abort, || self.deliver(batch, part.clone()))?;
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
