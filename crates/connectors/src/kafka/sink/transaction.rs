//! Commits the rows of a checkpoint in Kafka transactions. All calls block.
//!
//! No transaction stays open between commits, because librdkafka cannot resume one in another process. A transaction
//! counts as committed only once its [outcome](super::outcome) is visible in every partition. Until then, the rows stay
//! in the latest checkpoint, and a [receipt](super::markers) tells a later attempt where to look.
//!
//! A commit is normally one transaction. Brokers abort a transaction at a fixed age, so a slow commit is divided into
//! several, and the marker counts the rows that they have covered. Output that was staged in parts is committed in
//! the same way, one part after another. Its marker counts the rows of all parts, and keeps that form after the last.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::Producer as _;
use squall::{Code, HealthReporter, OnError, Severity, SinkError, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::KafkaSinkOptions;
use super::client::{Batch, Client, Intent, Refused};
use super::markers::{Committed, Header, REQUEST_TIMEOUT, Receipt, spans};
use super::message::Layout;
use super::outcome::{self, Outcome};
use super::producer::{self, SMALL_BATCH_BYTES, is_too_large};
use super::watchdog::{Step, Watchdog};
use crate::marker::Marker;
use crate::outage::Fault;
use crate::pace::Pace;

/// A sink cannot tell whether Kafka has the rows of a commit.
const UNKNOWN_OUTCOME: Code = Code::new(9013);
/// Brokers are assumed to keep a marker for at least this long.
const MARKER_LIFETIME: Duration = Duration::from_secs(3_600);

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

/// The place of a commit's rows in the output of their checkpoint.
#[derive(Clone, Copy, Default)]
pub(super) struct Part {
    /// The number of rows in earlier parts.
    pub first: usize,
    /// Whether the checkpoint's output has other parts.
    pub is_partial: bool,
    /// Whether Kafka has refused a row of an earlier part.
    pub follows_refused: bool,
}

impl Part {
    /// Returns the number of this part's `rows` that are among the first `count` rows of the checkpoint.
    fn covered(self, count: usize, rows: usize) -> usize {
        count.saturating_sub(self.first).min(rows)
    }
}

/// The producer of one sink task. Creating another for the same task fences it.
pub(super) struct Transactor {
    client: Client,
    health: Option<HealthReporter>,
    committed: Option<Committed>,
    /// The receipt of an earlier producer, if the marker does not cover it.
    unverified: Option<Receipt>,
    /// The serial number of the latest receipt.
    serial: u64,
    /// Whether the current commit belongs to a restored checkpoint.
    is_restored: bool,
    /// The place of the current commit's rows.
    part: Part,
    has_small_batches: bool,
    /// A transaction takes no further rows at this age.
    max_age: Duration,
    pace: Pace,
}

impl Transactor {
    /// Fences the task's earlier producers, ends their transaction, and then reads the marker and the receipt.
    ///
    /// `is_retry` is set after a failed attempt, whose cause may be a revoked permission.
    pub(super) fn open(
        options: &KafkaSinkOptions,
        writer: &str,
        watchdog: Arc<Watchdog>,
        health: Option<HealthReporter>,
        is_retry: bool,
    ) -> Result<Self, SinkError> {
        let client = Client::open(options, writer, watchdog)?;
        let fail = |error| client.failure(&error);
        client.enter(Step::ReadMarker).map_err(fail)?;
        let committed = client.markers.read_marker().map_err(fail)?;
        let receipt = client.markers.read_receipt(client.watchdog.link.counts().1).map_err(fail)?;

        // Otherwise every attempt would write its rows, fail at the receipt, and leave an aborted copy.
        if committed.is_none() || is_retry {
            client.markers.check_permissions().map_err(fail)?;
        }

        // Release 0.2.0 wrote no receipts, so a commit that it has lost could not be repaired after an abort.
        client.has_aborted.store(committed.is_none() || receipt.is_some(), Relaxed);
        let serial = receipt.as_ref().map_or(0, |it| it.header.serial);
        let unverified = receipt.filter(|it| Some(it.header.marker.progress()) > committed.map(Committed::progress));
        // The last part of a transaction can take several times as long as the one before it.
        let max_age = transaction_timeout(options) / 6;
        let has_small_batches = producer::batch_size(options) <= SMALL_BATCH_BYTES;
        let pace = Pace::new(max_age / 2);
        let (is_restored, part) = (false, Part::default());
        Ok(Self { client, health, committed, unverified, serial, is_restored, part, has_small_batches, max_age, pace })
    }

    pub(super) fn watchdog(&self) -> Arc<Watchdog> {
        self.client.watchdog.clone()
    }

    /// Writes the rows that are not in the topic yet, and returns the rows that Kafka refuses. Under
    /// [`OnError::Fail`], the transaction of such a row is aborted, and no other follows.
    ///
    /// The parts of a checkpoint must come in order. After an error, the transactor must be dropped.
    pub(super) fn commit(
        &mut self,
        marker: &Marker,
        layout: &Layout,
        values: &[Value],
        part: Part,
        is_restored: bool,
        on_error: OnError,
    ) -> Result<Refused, CommitError> {
        (self.is_restored, self.part) = (is_restored, part);
        self.client.may_release.store(is_restored, Relaxed);
        let target = format!("the Kafka topic `{}`", self.client.topic);
        let receipt = self.unverified.take();
        let latest = receipt.as_ref().map(|it| it.header.marker).or(self.committed);
        let has_begun = marker.is_committed(latest.map(|it| it.checkpoint), &target)?;
        let begun = latest.filter(|_| has_begun);

        let rows: Vec<_> = values.chunks(layout.input.len()).collect();
        // A transaction has rows of only one part, and is verified with that part.
        let mut receipt = receipt.filter(|it| has_begun && it.header.start >= part.first);
        self.unverified = receipt.take_if(|it| part.is_partial && it.header.start >= part.first + rows.len());
        let seed = xxh3_64_with_seed(marker.writer.as_bytes(), marker.checkpoint.cast_unsigned());
        let (refused, placed, pinned) = Default::default();
        let mut batch = Batch { layout, rows: &rows, refused, placed, seed, partitions: 1, pinned };
        if !rows.is_empty() {
            self.client.enter(Step::Connect).map_err(|error| self.client.failure(&error))?;
            let count = self.client.watchdog.link.count_partitions(self.client.producer.client(), &self.client.topic);
            batch.partitions = count.map_err(Fault::into_retry)?;
        }
        if is_restored && latest.is_none() && !rows.is_empty() {
            self.check_expiry(marker, &batch).map_err(|error| self.client.failure(&error))?;
        }
        let fails = on_error == OnError::Fail;
        let mut done = begun.map_or(0, |it| part.covered(it.progress().1, rows.len()));
        if begun.is_some_and(|it| it.has_refused) {
            // The rejected rows belong to the next checkpoint, so they were rolled back and must be found again.
            self.find_refused_again(&mut batch, done)?;
            if fails && batch.refused.is_empty() {
                // The marker does not tell which rows they were.
                let cause = "an earlier run has committed it without the rows that Kafka refused then";
                self.doubt(marker.checkpoint, cause, "find those rows in that run's log, and send them again");
            }
        }
        if let Some(receipt) = receipt {
            done = self.settle(&batch, receipt, false).map_err(|error| self.error(&error))?;
        }
        while done < rows.len() && (!fails || batch.refused.is_empty()) {
            match self.write(&mut batch, marker, done, fails).map_err(|error| self.error(&error))? {
                Attempt::Committed(end) => done = end,
                Attempt::Refused(part, code) => self.find_cause(&mut batch, part, code)?,
                Attempt::Failed => {}
            }
        }
        Ok(batch.refused)
    }

    /// Turns the status amber, because the guarantee may not hold for a checkpoint.
    fn doubt(&self, checkpoint: i64, cause: &str, next_step: &str) {
        let Client { writer, topic, .. } = &self.client;
        let cause = format!("checkpoint {checkpoint} of `{writer}` in the Kafka topic `{topic}`: {cause}");
        tracing::warn!("{cause}; {next_step}; see `squall explain {UNKNOWN_OUTCOME}`");
        self.health.as_ref().inspect(|health| health.raise(Severity::Amber, UNKNOWN_OUTCOME, &cause, next_step));
    }

    /// Reports that a restored commit has no marker, unless the topic is too young for a marker to have expired.
    fn check_expiry(&self, marker: &Marker, batch: &Batch<'_>) -> KafkaResult<()> {
        let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(MARKER_LIFETIME);
        if outcome::has_messages_before(&self.client.markers, batch.partitions, since.as_millis() as i64)? {
            let cause = "Kafka has no marker, so it is unknown whether the commit never began or its marker has expired; \
                 its rows are written, and may be repeated";
            let next_step = "if the topology was stopped for longer than the brokers' `offsets.retention.minutes`, remove \
                             the repeated rows downstream and raise that setting";
            self.doubt(marker.checkpoint, cause, next_step);
        }
        Ok(())
    }

    /// Reports the partitions that no longer show a transaction's outcome.
    fn check_evidence(&self, receipt: &Receipt, outcomes: &BTreeMap<i32, Outcome>) {
        let unknown =
            Vec::from_iter(outcomes.iter().filter(|(_, it)| **it == Outcome::Unknown).map(|(number, _)| *number));
        if unknown.is_empty() {
            return;
        }
        let offsets = receipt.spans.iter().filter(|(number, _)| unknown.contains(number)).take(8);
        let offsets = Vec::from_iter(offsets.map(|(number, span)| format!("{number}@{}-{}", span.first, span.last)));
        let cause = format!(
            "retention or compaction has removed its messages from the partitions {unknown:?}, so it is unknown whether \
             they were committed; their rows are written again, and may be repeated"
        );
        let next_step =
            format!("if consumers have read the offsets {}, remove the repeated rows downstream", offsets.join(", "));
        self.doubt(receipt.header.marker.checkpoint, &cause, &next_step);
    }

    /// Runs one transaction, with as many rows from `start` on as it has time for.
    fn write(&mut self, batch: &mut Batch<'_>, marker: &Marker, start: usize, fails: bool) -> KafkaResult<Attempt> {
        let Self { client, pace, max_age, .. } = self;
        let attempt = client.transaction(Intent::Commit, || {
            batch.placed.clear();
            let (began, mut end) = (Instant::now(), start);
            loop {
                let (count, bytes) = pace.next_part(batch.rows[end..].iter().copied());
                let (part, sent_at) = (end..end + count, Instant::now());
                if let Some(code) = client.deliver(batch, part.clone())? {
                    return Ok(Attempt::Refused(part, code));
                }
                if fails && !batch.refused.is_empty() {
                    return Ok(Attempt::Failed);
                }
                pace.record(bytes, sent_at.elapsed());
                end = part.end;
                if end == batch.rows.len() || began.elapsed() >= *max_age {
                    return Ok(Attempt::Committed(end));
                }
            }
        })?;
        let Attempt::Committed(end) = attempt else { return client.abort().map(|()| attempt) };
        let Part { first, is_partial, follows_refused } = self.part;
        let rows = (is_partial || end < batch.rows.len()).then_some(first + end);
        let has_refused = follows_refused || !batch.refused.is_empty();
        let marker = Committed { checkpoint: marker.checkpoint, rows, has_refused };
        self.serial += 1;
        let header = Header { serial: self.serial, start: first + start, marker, partitions: batch.partitions };
        let receipt = Receipt { header, spans: spans(&batch.placed), routing: Some(batch.layout.routing()) };
        self.end_transaction(&receipt)?;
        // During a restore, another task may abort what a partition has left open.
        self.settle(batch, receipt, !self.is_restored).map(Attempt::Committed)
    }

    fn end_transaction(&self, receipt: &Receipt) -> KafkaResult<()> {
        self.client.enter(Step::WriteMarker)?;
        self.client.markers.write_receipt(receipt)?;
        self.client.enter(Step::EndTransaction)?;
        self.client.producer.commit_transaction(REQUEST_TIMEOUT)
    }

    /// Verifies a transaction, and repairs it if it has committed in only some partitions. Returns the number of the
    /// batch's rows that are then committed.
    ///
    /// `is_acknowledged` tells that this producer has just committed it. No abort has followed, so its end is a commit.
    fn settle(&mut self, batch: &Batch<'_>, mut receipt: Receipt, mut is_acknowledged: bool) -> KafkaResult<usize> {
        let Header { start, marker, .. } = receipt.header;
        let [start, end] = [start, marker.progress().1].map(|count| self.part.covered(count, batch.rows.len()));
        loop {
            if self.client.wait_until_ended(&receipt)? && is_acknowledged {
                break;
            }
            is_acknowledged = false;
            self.client.enter(Step::Verify)?;
            let Some(outcomes) = outcome::read(&self.client.markers, &receipt.spans)? else {
                self.client.close_open(&Vec::from_iter(receipt.spans.keys().copied()))?;
                continue;
            };
            let lost = outcome::lost(&outcomes);
            self.check_evidence(&receipt, &outcomes);
            if lost.is_empty() {
                break;
            }
            if lost.len() == outcomes.len() || !self.repair(batch, &mut receipt, &lost, start..end)? {
                return Ok(start.min(end));
            }
        }
        self.client.enter(Step::WriteMarker)?;
        self.client.markers.write_marker(marker)?;
        self.client.watchdog.link.succeeded();
        self.committed = Some(marker);
        Ok(end)
    }

    /// Commits those of a transaction's rows again that were in the `lost` partitions, with the keys and the partitions
    /// that they had. Returns `false` if they cannot be told from the others.
    fn repair(
        &self,
        batch: &Batch<'_>,
        receipt: &mut Receipt,
        lost: &BTreeSet<i32>,
        rows: Range<usize>,
    ) -> KafkaResult<bool> {
        let (client, Header { marker, partitions, .. }) = (&self.client, receipt.header);
        // The current layout serves if a column has been renamed.
        let earlier = receipt.routing.as_ref().and_then(|routing| batch.layout.with_routing(routing));
        let located = earlier.iter().chain([batch.layout]).find_map(|layout| {
            let (refused, placed, pinned) = (batch.refused.clone(), Vec::new(), BTreeMap::new());
            let again = Batch { layout, rows: batch.rows, refused, placed, seed: batch.seed, partitions, pinned };
            Some(Batch { pinned: again.locate(rows.clone(), receipt, lost)?, ..again })
        });
        let give_up = |obstacle: &str| {
            let cause = format!(
                "Kafka does not show the commit in the partitions {lost:?}, and {obstacle}; all {} rows are written again, \
                 so those of the other partitions are repeated",
                rows.len()
            );
            self.doubt(marker.checkpoint, &cause, "remove the repeated rows downstream");
            false
        };
        let Some(mut again) = located else { return Ok(give_up("it is unknown which rows they had")) };
        tracing::warn!(
            "Kafka does not show the commit of checkpoint {} from `{}` in the partitions {lost:?} of `{}`; writing their \
             rows again",
            marker.checkpoint,
            client.writer,
            client.topic,
        );
        let numbers = Vec::from_iter(again.pinned.keys().copied());
        let refusal = client.transaction(Intent::Commit, || {
            again.placed.clear();
            client.deliver(&mut again, numbers.iter().copied())
        })?;
        match refusal {
            Some(code) if is_too_large(code) && !self.has_small_batches => Err(KafkaError::MessageProduction(code)),
            None if again.refused.len() == batch.refused.len() => {
                receipt.spans.extend(spans(&again.placed));
                self.end_transaction(receipt).map(|()| true)
            }
            _ => client.abort().map(|()| give_up("now refuses some of their rows")),
        }
    }

    /// Returns the error of a commit. A repair that exceeds the topic's size limit is repeated with smaller batches.
    fn error(&self, error: &KafkaError) -> CommitError {
        match error {
            KafkaError::MessageProduction(code) if is_too_large(*code) && !self.has_small_batches => {
                CommitError::BatchTooLarge
            }
            _ => self.client.failure(error).into(),
        }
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

/// The outcome of a transaction.
enum Attempt {
    /// The rows before this index are delivered.
    Committed(usize),
    /// A broker has refused a message of these rows, so the transaction can only be aborted.
    Refused(Range<usize>, RDKafkaErrorCode),
    /// A row could not be sent, and the sink may not commit the others.
    Failed,
}
