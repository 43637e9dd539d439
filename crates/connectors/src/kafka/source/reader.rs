//! The thread that polls a task's consumer.
//!
//! Under back-pressure it blocks on the decoding queue, and librdkafka stops fetching once its own queue is full. The
//! consumer is not a group member, so it cannot be evicted for that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::{Message, Offset};
use squall::{ProblemKind, RecordBatch};
use squall_formats::pool::Jobs;
use squall_types::Backoff;

use super::divergence::{self, Comparison};
use super::messages::{Chunk, Layout};
use super::monitor::{Monitor, PROBE_SETTINGS};
use super::position::{Fingerprint, Position, Read};
use super::task::{Event, Shared};
use crate::backoff::jittered;
use crate::kafka::client::Detached;
use crate::kafka::link::{Link, kind_of, offsets};
use crate::outage::Fault;

const POLL_TIMEOUT: Duration = Duration::from_millis(50);
const FIRST_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_secs(2);
/// A fetch error is reported until it has not recurred for this long.
const ERROR_SHOWN_FOR: Duration = Duration::from_secs(5);

const SETTINGS: &[(&str, &str)] = &[
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("enable.partition.eof", "true"),
    ("auto.offset.reset", "error"),
    // These bound the prefetched messages of a task.
    ("queued.min.messages", "30000"),
    ("queued.max.messages.kbytes", "4096"),
    ("fetch.max.bytes", "4194304"),
    // By default, a full queue stops fetching for a second.
    ("fetch.queue.backoff.ms", "5"),
    ("fetch.wait.max.ms", "100"),
];

/// Runs the consumer and its monitor threads until the task stops.
pub(super) fn run(shared: &Arc<Shared>, layout: Arc<Layout>, jobs: Jobs<(i32, Event)>) {
    let Some((consumer, probe)) = create_clients(shared) else { return };
    let probe = Detached::new(probe);
    let monitor = Monitor { consumer: &consumer, probe: &probe, shared };
    thread::scope(|scope| {
        scope.spawn(move || monitor.watch());
        if let Some(group) = &shared.options.group {
            scope.spawn(move || monitor.commit(group));
        }
        let (partitions, backoff) = (BTreeMap::new(), jittered(FIRST_DELAY, MAX_DELAY));
        let mut reader = Reader { monitor, layout, jobs, partitions, chunk: None, failed_at: None, backoff };
        // The scope waits for the monitor threads, so a panic would otherwise go unnoticed until the task stops.
        if std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| reader.run())).is_err() {
            shared
                .fetch_health
                .fatal_of(ProblemKind::Local, "the thread that reads from Kafka has panicked; see the log");
        }
    });
    // Dropping the consumer does the same, but in steps of 100 ms.
    if consumer.close_queue().is_ok() {
        while !consumer.closed() {
            consumer.poll(Duration::from_millis(2));
        }
    }
}

/// Creates the consumer and the probe. Retries until the secrets can be read, and returns `None` if the task stops first.
fn create_clients(shared: &Arc<Shared>) -> Option<(BaseConsumer<Link>, BaseConsumer<Link>)> {
    let options = &shared.options;
    // librdkafka needs a group name even if it never commits.
    let settings = [SETTINGS, &[("group.id", options.group.as_deref().unwrap_or("squall"))]].concat();
    let mut backoff = jittered(FIRST_DELAY, MAX_DELAY);
    loop {
        let reporter = shared.clone();
        let link = Link::new(&options.client.brokers, move |fault| reporter.report(Err(fault)));
        let probe = || options.client.create_auxiliary(PROBE_SETTINGS);
        match options.client.create(&settings, link).and_then(|consumer| Ok((consumer, probe()?))) {
            Ok(clients) => return Some(clients),
            Err(fault) => shared.report(Err(fault)),
        }
        if !shared.sleep(backoff.delay()) {
            return None;
        }
    }
}

/// The progress of comparing a position with the log, which is done each time fetching starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    Done,
    /// The last message that was read is being fetched again.
    AwaitsLast,
    /// That message is gone and the leader epochs show no truncation, so timestamps are compared from this offset.
    From(i64),
}

struct Partition {
    /// The position after the last message that was passed on.
    position: Position,
    stop: Option<i64>,
    paused: bool,
    /// Whether the consumer is fetching it. A pause unassigns it, so that it resumes exactly at `position`.
    fetching: bool,
    /// Whether the position has had a topic ID from the start, so that it cannot belong to an earlier topic.
    is_identified: bool,
    /// The leader epoch when fetching started. The position takes it once the log is found to match.
    epoch: Option<i32>,
    check: Check,
    /// Whether it is finished, or cannot be read because of a loss.
    ended: bool,
}

struct Reader<'a> {
    monitor: Monitor<'a>,
    layout: Arc<Layout>,
    jobs: Jobs<(i32, Event)>,
    partitions: BTreeMap<i32, Partition>,
    /// The open chunk, and the offset at which its partition stops.
    chunk: Option<(Chunk, i64)>,
    failed_at: Option<Instant>,
    backoff: Backoff,
}

impl Reader<'_> {
    fn run(&mut self) {
        let Monitor { consumer, shared, .. } = self.monitor;
        while shared.sleep(Duration::ZERO) {
            if shared.changed.swap(false, Ordering::Acquire) {
                self.follow_assignment();
            }
            let mut timeout = POLL_TIMEOUT;
            if !self.partitions.values().any(|partition| partition.fetching) {
                // An assignment can interrupt this wait, but not a poll.
                thread::park_timeout(POLL_TIMEOUT);
                timeout = Duration::ZERO;
            }
            let mut error = None;
            while let Some(polled) = consumer.poll(std::mem::take(&mut timeout)) {
                match polled {
                    Ok(message) if self.receive(&message) && !shared.changed.load(Ordering::Relaxed) => {}
                    Ok(_) => break,
                    Err(failure) => {
                        error = Some(failure);
                        break;
                    }
                }
            }
            self.flush();
            match error {
                Some(error) => self.handle(&error),
                None if self.failed_at.take_if(|at| at.elapsed() > ERROR_SHOWN_FOR).is_some() => {
                    shared.fetch_health.clear();
                    self.backoff.reset();
                }
                None => {}
            }
        }
    }

    /// Adds a message to the open chunk. Returns `false` if the chunk must be flushed.
    fn receive(&mut self, message: &BorrowedMessage<'_>) -> bool {
        let number = message.partition();
        if self.chunk.as_ref().is_some_and(|(chunk, _)| !chunk.fits(message)) {
            self.flush();
        }
        let (chunk, stop) = match &mut self.chunk {
            Some(open) => open,
            closed => match self.partitions.get_mut(&number).filter(|it| it.fetching && !it.ended) {
                Some(it) if message.offset() >= it.position.offset && it.check == Check::AwaitsLast => {
                    self.look_back(number);
                    return false;
                }
                Some(it) if message.offset() >= it.position.offset => {
                    it.check = Check::Done;
                    closed.insert((Chunk::new(self.layout.clone(), number), it.stop.unwrap_or(i64::MAX)))
                }
                Some(it) if it.position.contradicts(Fingerprint::of(message)) => {
                    self.recover(Some((number, message.offset())));
                    return false;
                }
                Some(it) if it.check == Check::AwaitsLast => {
                    it.check = Check::Done;
                    self.adopt_epoch(number);
                    return true;
                }
                _ => return true,
            },
        };
        if message.offset() < *stop {
            chunk.push(message);
        }
        // Offsets have gaps, so the message just before the stop may not exist.
        if message.offset() + 1 < *stop {
            return !chunk.is_full();
        }
        self.flush();
        self.finish(number);
        false
    }

    fn flush(&mut self) {
        let Some((chunk, _)) = self.chunk.take() else { return };
        let (number, Some(last)) = (chunk.partition, chunk.last()) else { return };
        if !self.wait_until_prepared(&chunk) {
            return;
        }
        let Some(Partition { position, .. }) = self.partitions.get_mut(&number) else { return };
        (position.offset, position.last) = (last.offset + 1, Some(last));
        position.read = position.read.into_iter().chain(chunk.read()).reduce(Read::then);
        let position = position.clone();
        self.monitor.shared.tombstones.add(chunk.skipped_tombstones());
        let decoder = chunk.decoder();
        // This fails only when the task stops, which the main loop notices.
        self.jobs.submit(chunk.bytes(), move || {
            let (batch, messages) = chunk.decode(decoder);
            (number, Event::Records(batch, messages, position))
        });
    }

    /// Retries until the chunk can be decoded. Returns `false` if the task stops first.
    fn wait_until_prepared(&self, chunk: &Chunk) -> bool {
        let (shared, mut delay) = (self.monitor.shared, Duration::ZERO);
        let mut backoff = jittered(FIRST_DELAY, MAX_DELAY);
        while shared.sleep(delay) {
            let outcome = chunk.prepare();
            if outcome.is_err() || !delay.is_zero() {
                shared.report_registry(outcome.as_ref().err());
            }
            if outcome.is_ok() {
                if shared.options.schema_registry.is_some() {
                    shared.registry_health.prove();
                }
                return true;
            }
            delay = backoff.delay();
        }
        false
    }

    /// Changes a partition's position without a record.
    fn reposition(&mut self, number: i32, change: impl FnOnce(&mut Position)) {
        let Some(Partition { position, .. }) = self.partitions.get_mut(&number) else { return };
        let before = position.clone();
        change(position);
        if *position != before {
            let batch = RecordBatch::new(self.layout.width());
            self.jobs.send((number, Event::Records(batch, Vec::new(), position.clone())));
        }
    }

    /// Moves a partition's position over offsets that have no messages.
    fn advance(&mut self, number: i32, offset: i64) {
        self.reposition(number, |position| position.offset = position.offset.max(offset));
    }

    /// Records that the log still matches a partition's position.
    fn adopt_epoch(&mut self, number: i32) {
        let epoch = self.partitions.get(&number).and_then(|partition| partition.epoch);
        self.reposition(number, |position| position.epoch = epoch);
    }

    fn finish(&mut self, number: i32) {
        let Some(partition) = self.partitions.get_mut(&number).filter(|partition| !partition.ended) else { return };
        partition.ended = true;
        let stop = partition.stop.unwrap_or_default();
        self.advance(number, stop);
        self.jobs.send((number, Event::Finished));
        self.monitor.shared.changed.store(true, Ordering::Release);
    }

    fn follow_assignment(&mut self) {
        let assigned = self.monitor.shared.assigned.lock().clone();
        for (number, wanted) in assigned {
            let (position, stop) = (wanted.from, wanted.stop);
            let is_identified = position.topic_id.is_some();
            let (paused, fetching, ended, epoch, check) = (false, false, false, None, Check::Done);
            let new = Partition { position, stop, paused, fetching, is_identified, epoch, check, ended };
            self.partitions.entry(number).or_insert(new).paused = wanted.paused;
        }
        if let Err(fault) = self.check_topic_id().and_then(|_| self.follow_leaders()) {
            return self.retry(fault.kind, &fault.message);
        }
        let count = self.monitor.shared.topic.lock().partitions;
        for number in self.open_partitions() {
            if self.partitions.get(&number).is_some_and(|it| it.stop == Some(it.position.offset)) {
                self.finish(number);
            } else if number as usize >= count {
                // The recreated topic has no such partition.
                self.jobs.send((number, Event::Drained));
            }
        }
        if let Err(error) = self.fetch_only(|number, it| !it.paused && !it.ended && (number as usize) < count) {
            self.retry(kind_of(error.rdkafka_error_code()), &error.to_string());
        }
    }

    /// Compares positions with the log again after a change of leader, which may have truncated it.
    fn follow_leaders(&mut self) -> Result<(), Fault> {
        let topic = self.monitor.shared.topic.lock().clone();
        for number in self.open_partitions().into_iter().filter(|number| (*number as usize) < topic.partitions) {
            let Some(partition) = self.partitions.get_mut(&number) else { continue };
            let epoch = topic.epochs.get(&number).copied();
            let has_changed = std::mem::replace(&mut partition.epoch, epoch) != epoch;
            if has_changed {
                partition.check = Check::Done;
            }
            let must_restart = has_changed && partition.fetching;
            match (partition.position.last, partition.position.epoch) {
                // The last message is compared when fetching starts.
                (Some(_), _) => {}
                (None, Some(saved)) if Some(saved) < epoch => self.compare_epochs(number)?,
                (None, _) => partition.position.epoch = epoch,
            }
            if must_restart {
                self.restart_fetching();
            }
        }
        Ok(())
    }

    /// Returns the numbers of the partitions that have not ended.
    fn open_partitions(&self) -> Vec<i32> {
        self.partitions.iter().filter(|(_, it)| !it.ended).map(|(number, _)| *number).collect()
    }

    /// Makes the consumer fetch the partitions that pass `test`, and no others.
    fn fetch_only(&mut self, test: impl Fn(i32, &Partition) -> bool) -> KafkaResult<()> {
        let consumer = self.monitor.consumer;
        for (number, partition) in self.partitions.iter_mut().filter(|(number, it)| test(**number, it) != it.fetching) {
            let from = if let Check::From(offset) = partition.check { offset } else { partition.position.fetch_from() };
            let list = self.monitor.list([(*number, Offset::Offset(from))])?;
            if partition.check == Check::Done && partition.position.last.is_some() && !partition.fetching {
                partition.check = Check::AwaitsLast;
            }
            if partition.fetching {
                consumer.incremental_unassign(&list)?;
            } else {
                consumer.incremental_assign(&list)?;
            }
            partition.fetching = !partition.fetching;
        }
        Ok(())
    }

    fn handle(&mut self, error: &KafkaError) {
        match (error, error.rdkafka_error_code()) {
            (KafkaError::PartitionEOF(number), _) => self.reached_end(*number),
            (_, Some(RDKafkaErrorCode::AutoOffsetReset)) => self.recover(None),
            // The monitor reports the connection and the group, and librdkafka retries.
            (
                KafkaError::MessageConsumption(_),
                Some(
                    RDKafkaErrorCode::BrokerTransportFailure
                    | RDKafkaErrorCode::AllBrokersDown
                    | RDKafkaErrorCode::Resolve
                    | RDKafkaErrorCode::Authentication
                    | RDKafkaErrorCode::SSL
                    | RDKafkaErrorCode::OperationTimedOut
                    | RDKafkaErrorCode::GroupAuthorizationFailed,
                ),
            ) => {}
            _ => self.retry(kind_of(error.rdkafka_error_code()), &error.to_string()),
        }
    }

    /// Reports an error, and fetches again from the last messages received. librdkafka may skip a batch that it cannot
    /// read.
    fn retry(&mut self, kind: ProblemKind, cause: &str) {
        let shared = self.monitor.shared;
        shared.fetch_health.problem_of(kind, &format!("cannot read the topic `{}`: {cause}", self.monitor.topic()));
        self.failed_at = Some(Instant::now());
        for number in self.open_partitions() {
            self.jobs.send((number, Event::Blocked));
        }
        self.restart_fetching();
        shared.sleep(self.backoff.delay());
    }

    fn restart_fetching(&mut self) {
        let shared = self.monitor.shared;
        if let Err(error) = self.fetch_only(|_, _| false) {
            shared
                .fetch_health
                .fatal_of(ProblemKind::Local, &format!("the Kafka consumer has failed: {error}; restart the topology"));
        }
        shared.changed.store(true, Ordering::Release);
    }

    fn reached_end(&mut self, number: i32) {
        let Some(partition) = self.partitions.get(&number).filter(|partition| !partition.ended) else { return };
        if partition.check == Check::AwaitsLast {
            return self.look_back(number);
        }
        if partition.stop.is_some() {
            return self.finish(number);
        }
        // The consumer's position also counts transaction markers, which are not messages.
        let positions = self.monitor.consumer.position().and_then(|list| offsets(&list)).unwrap_or_default();
        self.advance(number, positions.get(&number).copied().unwrap_or_default());
        self.jobs.send((number, Event::Drained));
    }

    /// Handles a log that lacks the last message that was read, after either compaction or a truncation.
    fn look_back(&mut self, number: i32) {
        match self.compare_epochs(number) {
            Ok(()) => self.restart_fetching(),
            Err(fault) => self.retry(fault.kind, &fault.message),
        }
    }

    /// Checks a position that no message confirms, and applies `on_loss` unless the log is known to be intact.
    fn compare_epochs(&mut self, number: i32) -> Result<(), Fault> {
        let monitor = self.monitor;
        monitor.identify()?;
        if self.check_topic_id()? {
            return Ok(());
        }
        let Some(partition) = self.partitions.get_mut(&number).filter(|it| !it.ended) else { return Ok(()) };
        let (log, next) = (monitor.extent(number)?, partition.position.offset);
        let comparison = divergence::compare(monitor, number, &partition.position, log.clone())?;
        let newer = monitor.first_unread(number, &partition.position)?.map_or(next, |newer| newer.min(next));
        match comparison {
            Comparison::DivergesAt(offset) => self.lose_end(number, next, offset, log.end),
            Comparison::Intact => {
                // A cluster that is restored from a backup can repeat an epoch. Only timestamps reveal that.
                partition.check = Check::From(newer);
                self.adopt_epoch(number);
            }
            Comparison::Unknown => {
                let cause = format!(
                    "{}/{number} may have been truncated or replaced from offset {newer} or earlier: the last message \
                     that was read is gone, and no leader epoch shows whether compaction removed it",
                    monitor.topic()
                );
                self.lose(number, &cause, 0, newer, log.end);
            }
        }
        Ok(())
    }

    /// Handles a position that its partition no longer has, and fetches again.
    ///
    /// `changed` is the partition and the offset of a message that contradicts the position. Without it, librdkafka has
    /// refused an offset, and its error does not name the partition.
    fn recover(&mut self, changed: Option<(i32, i64)>) {
        match self.find_losses(changed) {
            Ok(()) => self.restart_fetching(),
            Err(fault) => self.retry(fault.kind, &fault.message),
        }
    }

    fn find_losses(&mut self, changed: Option<(i32, i64)>) -> Result<(), Fault> {
        let monitor = self.monitor;
        let count = monitor.identify()?;
        if self.check_topic_id()? {
            return Ok(());
        }
        let numbers = Vec::from_iter(self.open_partitions().into_iter().filter(|number| (*number as usize) < count));
        let (lows, highs) = (monitor.query(numbers.clone(), Offset::Beginning)?, monitor.high_watermarks(numbers)?);
        for ((number, low), high) in lows.into_iter().zip(highs.into_values()) {
            let Some(partition) = self.partitions.get_mut(&number) else { continue };
            let Position { offset: next, last, .. } = partition.position;
            let changed = changed.filter(|(it, _)| *it == number).map(|(_, offset)| offset);
            if next < low {
                let name = format!("{}/{number}", monitor.topic());
                let cause = format!("offsets {next} to {} of {name} were deleted before they were read", low - 1);
                self.lose(number, &cause, (low - next).cast_unsigned(), low, high);
            } else if changed.is_some() || next > high {
                let resume = match (divergence::compare(monitor, number, &partition.position, low..high)?, last) {
                    (Comparison::DivergesAt(offset), _) => offset,
                    (_, Some(_)) => monitor.first_unread(number, &partition.position)?.unwrap_or(high),
                    (_, None) if partition.is_identified => high,
                    // The topic may as well have been recreated.
                    (_, None) => low,
                };
                self.lose_end(number, next, resume.min(changed.unwrap_or(high)).max(low), high);
            } else {
                partition.position.last = last.filter(|last| last.offset >= low);
                partition.check = Check::Done;
            }
        }
        Ok(())
    }

    /// Handles the positions that belong to an earlier topic with the same name. Returns `true` if there were any.
    fn check_topic_id(&mut self) -> Result<bool, Fault> {
        let topic = self.monitor.shared.topic.lock().clone();
        let Some(id) = topic.id else { return Ok(false) };
        let mut outdated = Vec::new();
        for (number, partition) in self.partitions.iter_mut().filter(|(_, it)| !it.ended) {
            if *partition.position.topic_id.get_or_insert_with(|| id.clone()) != id {
                outdated.push(*number);
            } else {
                partition.position.is_final = false;
            }
        }
        if outdated.is_empty() {
            return Ok(false);
        }
        let highs =
            self.monitor.high_watermarks(outdated.iter().copied().filter(|it| (*it as usize) < topic.partitions))?;
        let cause = format!(
            "the topic `{}` was deleted and created again, so its unread messages are lost",
            self.monitor.topic()
        );
        for number in outdated {
            let high = highs.get(&number).copied().unwrap_or_default();
            if self.partitions.get(&number).is_some_and(|it| it.position.is_final) {
                self.resume(number, 0, high);
            } else {
                self.lose(number, &cause, 0, 0, high);
            }
        }
        self.restart_fetching();
        Ok(true)
    }

    /// Applies `on_loss` to a partition that was truncated at `resume`, before its position `next`.
    fn lose_end(&mut self, number: i32, next: i64, resume: i64, high: i64) {
        let name = format!("{}/{number}", self.monitor.topic());
        let cause = format!("{name} was truncated or replaced from offset {resume}, before the position {next}");
        self.lose(number, &cause, 0, resume, high);
    }

    /// Applies `on_loss` to a partition that ends at `high`. It either continues at `resume`, or ends.
    fn lose(&mut self, number: i32, cause: &str, count: u64, resume: i64, high: i64) {
        let shared = self.monitor.shared;
        let Some(partition) = self.partitions.get_mut(&number) else { return };
        self.jobs.send((number, Event::Blocked));
        if !shared.losses.report(cause, count) {
            partition.ended = true;
            return;
        }
        self.resume(number, resume, high);
    }

    /// Continues at an offset of the present log, which ends at `high`.
    fn resume(&mut self, number: i32, offset: i64, high: i64) {
        let Some(partition) = self.partitions.get_mut(&number) else { return };
        partition.stop = partition.stop.map(|stop| stop.min(high));
        let resumed = self.monitor.shared.topic.lock().position(number, offset);
        partition.is_identified = resumed.topic_id.is_some();
        partition.check = Check::Done;
        self.reposition(number, |position| *position = resumed);
    }
}
