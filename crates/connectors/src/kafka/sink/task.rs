//! Sends a task's batches, and waits for the brokers to acknowledge every message.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::Producer as _;
use squall::{
    Batching, BoltContext, CommitId, HealthReporter, OnError, Rejects, Rows, Sink, SinkError, StagedParts, Value,
};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::KafkaSinkOptions;
use super::client::Refused;
use super::markers::REQUEST_TIMEOUT;
use super::message::{Buffers, Layout};
use super::producer::{self, DEFAULT_MAX_BYTES, Producer, QUEUE_FULL_DELAY, SMALL_BATCH_BYTES, is_bad_row};
use super::transaction::{CommitError, Part, Transactor, transaction_timeout};
use super::watchdog::{Step, Watchdog};
use crate::marker::{Marker, StagedRows};
use crate::outage::{Fault, SLOW, report_open};

/// A message that timed out may still have been written, so a producer without transactions retries without a limit.
/// The next batch waits, which is the back-pressure.
const RETRY_FOREVER: (&str, &str) = ("message.timeout.ms", "0");
/// A transactional producer that has lost a connection is replaced after this long without progress.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// A failed connection is reported after this long, although librdkafka keeps trying until its request times out.
const REPORT_AFTER: Duration = Duration::from_secs(2);

pub(super) struct KafkaSink {
    options: Arc<KafkaSinkOptions>,
    layout: Arc<Layout>,
    on_error: OnError,
    health: Option<HealthReporter>,
    producer: Option<(Producer, Arc<Watchdog>)>,
    /// Whether the sink commits after checkpoints.
    uses_transactions: bool,
    /// Whether the task has staged a checkpoint. Until then, its commits repeat those of a restored one.
    has_staged: bool,
    /// Whether the last attempt to commit in a transaction has failed.
    has_failed: bool,
    /// The transactor of the last commit, and its writer's name. After a restore, a task also commits for others.
    transactor: Option<(String, Transactor)>,
    /// The values of the rows written since the last `stage`.
    rows: Vec<Value>,
}

impl KafkaSink {
    pub(super) fn new(options: Arc<KafkaSinkOptions>, layout: Arc<Layout>, on_error: OnError) -> Self {
        Self {
            options,
            layout,
            on_error,
            health: None,
            producer: None,
            uses_transactions: false,
            has_staged: false,
            has_failed: false,
            transactor: None,
            rows: Vec::new(),
        }
    }

    async fn connect(&self) -> Result<(Producer, Arc<Watchdog>), Fault> {
        let watchdog = Arc::new(Watchdog::new(&self.options.client.brokers));
        let options = self.options.clone();
        let layout = self.layout.clone();
        let link = watchdog.link.clone();
        let mut connecting = tokio::task::spawn_blocking(move || {
            layout.load_schema()?;
            producer::create(&options, RETRY_FOREVER, &link)
        });

        let joined = match tokio::time::timeout(REPORT_AFTER, &mut connecting).await {
            Ok(joined) => joined,
            Err(_) => {
                if let Some(health) = self.health.as_ref().filter(|_| watchdog.link.has_failed()) {
                    watchdog.fault().report_problem(health);
                }
                connecting.await
            }
        };
        let producer = joined.map_err(|error| Fault::local(error.to_string()))??;
        Ok((producer, watchdog))
    }

    /// Commits rows in transactions, and returns the place of the part that follows them. A commit without rows only
    /// reads the marker, and only the first time.
    async fn transact(
        &mut self,
        marker: &Marker,
        staged: &StagedRows,
        part: Part,
        rejects: &mut Rejects,
    ) -> Result<Part, SinkError> {
        // An update may have removed a column since the rows were staged.
        let widened = staged.with_removed(&self.layout.input).and_then(|(columns, values)| {
            Some((Arc::new(self.layout.widened(&self.options, &columns)?), Arc::new(values)))
        });
        let (layout, values) =
            widened.unwrap_or_else(|| (self.layout.clone(), staged.shared_values(&self.layout.input)));
        let refused = loop {
            match self.try_transact(marker.clone(), layout.clone(), values.clone(), part).await {
                Ok(refused) => break refused,
                Err(CommitError::BatchTooLarge) if producer::shrink_batches(Arc::make_mut(&mut self.options)) => {}
                Err(CommitError::BatchTooLarge) => {
                    let message = "Kafka refuses the size of messages that it has just accepted";
                    return Err(Fault::outage(message.to_owned()).into_retry());
                }
                Err(CommitError::Failed(error)) => return Err(error),
            }
        };
        let follows_refused = part.follows_refused || !refused.is_empty();
        for (index, reason) in refused {
            // A rejected row has the columns of the input, which come first.
            rejects.push(&values[index * layout.input.len()..][..self.layout.input.len()], reason);
        }
        Ok(Part { first: part.first + values.len() / layout.input.len(), follows_refused, ..part })
    }

    /// Runs one attempt on a thread. If it is stuck, the next attempt fences its producer, and the thread ends when its
    /// current request times out.
    async fn try_transact(
        &mut self,
        marker: Marker,
        layout: Arc<Layout>,
        values: Arc<Vec<Value>>,
        part: Part,
    ) -> Result<Refused, CommitError> {
        // The transactor is put back only after a success, so a retry ends the transaction and reads the marker again.
        let last = self.transactor.take().filter(|(writer, _)| *writer == marker.writer).map(|(_, it)| it);
        if last.is_none() {
            tracing::debug!(checkpoint = marker.checkpoint, "connecting a transactional producer to Kafka");
        }
        let new_watchdog = || Arc::new(Watchdog::new(&self.options.client.brokers));
        let watchdog = last.as_ref().map_or_else(new_watchdog, Transactor::watchdog);
        let (options, watched) = (self.options.clone(), watchdog.clone());
        let (health, is_restored) = (self.health.clone(), !self.has_staged);
        let is_retry = std::mem::replace(&mut self.has_failed, true);
        let on_error = self.on_error;
        let commit = move || {
            let mut transactor =
                last.map_or_else(|| Transactor::open(&options, &marker.writer, watched, health, is_retry), Ok)?;
            let refused = transactor.commit(&marker, &layout, &values, part, is_restored, on_error)?;
            Ok::<_, CommitError>(((marker.writer, transactor), refused))
        };
        let ((send, result), runtime) = (oneshot::channel(), Handle::current());
        let thread = std::thread::Builder::new().name("kafka-commit".to_owned()).spawn(move || {
            let _entered = runtime.enter();
            drop(send.send(commit()));
        });
        thread.map_err(|error| {
            Fault::local(format!("cannot start a thread for the Kafka transaction: {error}")).into_retry()
        })?;

        let delivery_timeout = transaction_timeout(&self.options);
        let is_stuck = |idle| match watchdog.step() {
            // Nothing fences this request, so it must end before the next attempt starts. librdkafka gives up sooner.
            Step::WriteMarker => idle >= 4 * REQUEST_TIMEOUT,
            _ if watchdog.link.has_failed() => idle >= RECOVERY_TIMEOUT,
            // A broker that enforces a quota stays connected, and can be silent until the messages expire.
            Step::Deliver => idle >= delivery_timeout + SLOW,
            _ => idle >= REQUEST_TIMEOUT + SLOW,
        };
        let (transactor, refused) = match watchdog.watch(self.health.as_ref(), is_stuck, result).await {
            Some(Ok(result)) => result?,
            Some(Err(_)) => {
                let fault = Fault::local("the Kafka transaction has panicked; see the log".to_owned());
                return Err(fault.into_fatal().into());
            }
            None => {
                let fault = watchdog.fault();
                let message = format!("{}; replacing the producer", fault.message);
                return Err(Fault { message, ..fault }.into_retry().into());
            }
        };
        self.transactor = Some(transactor);
        self.has_failed = false;
        Ok(refused)
    }

    /// Returns the reason why a row cannot be sent, if that is known without the brokers.
    fn refusal(&self, row: &[Value], buffers: &mut Buffers) -> Option<String> {
        if self.layout.certainly_fits(row, DEFAULT_MAX_BYTES) {
            return None;
        }

        let message = match self.layout.message(row, 0, buffers) {
            Ok(message) => message,
            Err(reason) => return Some(reason),
        };
        let size: usize = [message.key, message.payload].iter().flatten().map(|bytes| bytes.len()).sum();
        let is_too_large =
            size as u64 > DEFAULT_MAX_BYTES && !self.options.client.properties.contains_key("message.max.bytes");
        is_too_large.then(|| format!("the message is too large: {size} bytes; raise the property `message.max.bytes`"))
    }

    /// Delivers every row or rejects it. Returns `true` if the producer's batches should be smaller.
    ///
    /// A broker refuses a whole batch for one bad message, so refused rows are sent again in halves.
    async fn deliver(&self, producer: &Producer, rows: Vec<&[Value]>, rejects: &mut Rejects) -> Result<bool, Fault> {
        let (mut exceeded_limit, mut rejected_any) = (false, false);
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
                        rejected_any = true;
                    }
                    Some(Outcome::Refused(code)) => {
                        exceeded_limit |= producer::is_too_large(*code);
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
        Ok(exceeded_limit && (!rejected_any || producer::batch_size(&self.options) > SMALL_BATCH_BYTES))
    }

    /// Sends rows and waits for their delivery reports. Returns the rows that were not delivered, by index.
    async fn send(
        &self,
        producer: &Producer,
        rows: &[&[Value]],
        rejects: &mut Rejects,
    ) -> Result<BTreeMap<usize, Outcome>, Fault> {
        let (link, topic) = (producer.context(), &self.options.client.topic);
        let is_bad_row = |code, row: &[Value]| is_bad_row(&self.layout, link, code, row);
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
        link.take_placed();
        link.succeeded();
        Ok(outcomes)
    }
}

/// The outcome for a row that was not delivered.
enum Outcome {
    /// It was not sent, and has been rejected.
    Rejected,
    /// The broker refused the batch that held it.
    Refused(RDKafkaErrorCode),
}

fn failure(producer: &Producer, topic: &str, code: Option<RDKafkaErrorCode>) -> Fault {
    match producer.client().fatal_error() {
        Some((_, cause)) => Fault::outage(format!("the Kafka producer for the topic `{topic}` has failed: {cause}")),
        None => producer::describe(producer.context(), topic, code),
    }
}

impl Sink for KafkaSink {
    type Staged = StagedRows;

    fn batching(&self) -> Batching {
        crate::batching::for_messages()
    }

    fn is_transactional(&self) -> bool {
        self.options.exactly_once
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health = Some(context.health());
        self.uses_transactions = self.options.exactly_once && context.has_checkpoints();
        Ok(())
    }

    fn commit_due_in(&self) -> Option<Duration> {
        // The checkpoints of an idle topology are frequent enough to renew the marker.
        None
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
        self.has_staged = true;
        Ok(StagedRows::new(&self.layout.input, std::mem::take(&mut self.rows)))
    }

    async fn commit(
        &mut self,
        id: Option<CommitId>,
        staged: &StagedRows,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        if let Some(id) = id {
            return self.transact(&Marker::new(&id), staged, Part::default(), rejects).await.map(drop);
        }
        let values = staged.values(&self.layout.input);
        // The producer is put back only after a success, so a retry sees no reports of this attempt.
        let (producer, watchdog) = match self.producer.take() {
            Some(producer) => producer,
            None => self.connect().await.map_err(Fault::into_retry)?,
        };
        watchdog.enter(Step::Deliver);
        let delivery = self.deliver(&producer, values.chunks(self.layout.input.len()).collect(), rejects);
        // Replacing this producer could write its rows twice.
        let delivered = watchdog.watch(self.health.as_ref(), |_| false, delivery).await;
        let must_shrink = delivered.ok_or_else(|| watchdog.fault().into_retry())?;
        let must_shrink = must_shrink.map_err(Fault::into_retry)?;
        if !(must_shrink && producer::shrink_batches(Arc::make_mut(&mut self.options))) {
            self.producer = Some((producer, watchdog));
        }
        Ok(())
    }

    fn staged_payload(_: &StagedRows) -> Option<&[u8]> {
        // Any value that can be encoded can be decoded, so the runtime need not check that.
        Some(&[])
    }

    fn stages_in_parts(&self) -> bool {
        true
    }

    async fn commit_parts(
        &mut self,
        id: CommitId,
        parts: &mut StagedParts<StagedRows>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        let (marker, mut index, mut part) = (Marker::new(&id), 0, Part { is_partial: true, ..Part::default() });
        while let Some(staged) = parts.get(index).await? {
            part = self.transact(&marker, staged, part, rejects).await?;
            if self.on_error == OnError::Fail && !rejects.is_empty() {
                break;
            }
            index += 1;
        }
        Ok(())
    }
}
