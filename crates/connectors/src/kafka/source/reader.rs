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
use squall::RecordBatch;
use squall_formats::pool::Jobs;

use super::chunk::{Chunk, Layout};
use super::monitor::{Monitor, offsets};
use super::task::{Event, Shared};
use crate::OnLoss;
use crate::kafka::link::{Link, lock};

const POLL_TIMEOUT: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_secs(1);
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
    let Some(consumer) = create_consumer(shared) else { return };
    let monitor = Monitor { consumer: &consumer, shared };
    thread::scope(|scope| {
        scope.spawn(move || monitor.watch());
        if let Some(group) = &shared.options.group {
            scope.spawn(move || monitor.commit(group));
        }
        let mut reader = Reader { monitor, layout, jobs, partitions: BTreeMap::new(), chunk: None, failed_at: None };
        // The scope waits for the monitor threads, so a panic would otherwise go unnoticed until the task stops.
        if std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| reader.run())).is_err() {
            shared.fetch_health.fatal("the thread that reads from Kafka has panicked; see the log");
        }
    });
    // Dropping the consumer does the same, but in steps of 100 ms.
    if consumer.close_queue().is_ok() {
        while !consumer.closed() {
            consumer.poll(Duration::from_millis(2));
        }
    }
}

/// Retries until the secrets can be read. Returns `None` if the task stops first.
fn create_consumer(shared: &Arc<Shared>) -> Option<BaseConsumer<Link>> {
    let options = &shared.options;
    // librdkafka needs a group name even if it never commits.
    let settings = [SETTINGS, &[("group.id", options.group.as_deref().unwrap_or("squall"))]].concat();
    loop {
        let reporter = shared.clone();
        let link = Link::new(&options.client.brokers, move |fault| reporter.report(Err(fault)));
        match options.client.create(&settings, link) {
            Ok(consumer) => return Some(consumer),
            Err(fault) => shared.report(Err(fault)),
        }
        if !shared.sleep(RETRY_DELAY) {
            return None;
        }
    }
}

struct Partition {
    /// The offset after the last message that was passed on.
    next: i64,
    stop: Option<i64>,
    paused: bool,
    /// Whether the consumer is fetching it. A pause unassigns it, so that it resumes exactly at `next`.
    fetching: bool,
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
}

impl Reader<'_> {
    fn run(&mut self) {
        let Monitor { consumer, shared } = self.monitor;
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
                    Ok(message) if self.receive(&message) => {}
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
                }
                None => {}
            }
        }
    }

    /// Adds a message to the open chunk. Returns `false` if the chunk must be flushed.
    fn receive(&mut self, message: &BorrowedMessage<'_>) -> bool {
        let number = message.partition();
        if self.chunk.as_ref().is_some_and(|(chunk, _)| chunk.partition != number) {
            self.flush();
        }
        let (chunk, stop) = match &mut self.chunk {
            Some(open) => open,
            closed => match self.partitions.get(&number).filter(|it| !it.ended && message.offset() >= it.next) {
                Some(it) => closed.insert((Chunk::new(self.layout.clone(), number), it.stop.unwrap_or(i64::MAX))),
                None => return true,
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
        let (number, Some(next)) = (chunk.partition, chunk.next_offset()) else { return };
        if !self.wait_for_schemas(&chunk) {
            return;
        }
        self.partitions.entry(number).and_modify(|partition| partition.next = next);
        self.monitor.shared.tombstones.add(chunk.skipped_tombstones());
        // This fails only when the task stops, which the main loop notices.
        self.jobs.submit(chunk.bytes(), move || {
            let (batch, offsets) = chunk.decode();
            (number, Event::Records(batch, offsets, next))
        });
    }

    /// Retries until the chunk's schemas are loaded. Returns `false` if the task stops first.
    fn wait_for_schemas(&self, chunk: &Chunk) -> bool {
        let (shared, mut delay) = (self.monitor.shared, Duration::ZERO);
        while shared.sleep(delay) {
            let outcome = chunk.load_schemas();
            if outcome.is_err() || !delay.is_zero() {
                shared.report_registry(outcome.as_ref().err());
            }
            if outcome.is_ok() {
                return true;
            }
            delay = RETRY_DELAY;
        }
        false
    }

    /// Moves a partition's position without a record.
    fn move_to(&mut self, number: i32, next: i64) {
        if let Some(partition) = self.partitions.get_mut(&number).filter(|partition| partition.next != next) {
            partition.next = next;
            self.jobs.send((number, Event::Records(RecordBatch::new(self.layout.width()), Vec::new(), next)));
        }
    }

    fn finish(&mut self, number: i32) {
        let Some(partition) = self.partitions.get_mut(&number).filter(|partition| !partition.ended) else { return };
        partition.ended = true;
        let end = partition.next.max(partition.stop.unwrap_or_default());
        self.move_to(number, end);
        self.jobs.send((number, Event::Finished));
        self.monitor.shared.changed.store(true, Ordering::Release);
    }

    fn follow_assignment(&mut self) {
        let assigned = lock(&self.monitor.shared.assigned).clone();
        for (number, wanted) in assigned {
            let new = Partition { next: wanted.from, stop: wanted.stop, paused: false, fetching: false, ended: false };
            let partition = self.partitions.entry(number).or_insert(new);
            partition.paused = wanted.paused;
            if partition.stop == Some(partition.next) {
                self.finish(number);
            }
        }
        if let Err(error) = self.fetch_only(|partition| !partition.paused && !partition.ended) {
            self.retry(&error.to_string());
        }
    }

    /// Makes the consumer fetch the partitions that pass `test`, and no others.
    fn fetch_only(&mut self, test: impl Fn(&Partition) -> bool) -> KafkaResult<()> {
        let consumer = self.monitor.consumer;
        for (number, partition) in self.partitions.iter_mut().filter(|(_, it)| test(it) != it.fetching) {
            let list = self.monitor.list([(*number, Offset::Offset(partition.next))])?;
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
            (_, Some(RDKafkaErrorCode::AutoOffsetReset)) => self.find_losses(),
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
            _ => self.retry(&error.to_string()),
        }
    }

    /// Reports an error, and fetches again from the last messages received. librdkafka may skip a batch that it cannot
    /// read.
    fn retry(&mut self, cause: &str) {
        let shared = self.monitor.shared;
        shared.fetch_health.problem(&format!("cannot read the topic `{}`: {cause}", self.monitor.topic()));
        self.failed_at = Some(Instant::now());
        self.restart_fetching();
        shared.sleep(RETRY_DELAY);
    }

    fn restart_fetching(&mut self) {
        let shared = self.monitor.shared;
        if let Err(error) = self.fetch_only(|_| false) {
            shared.fetch_health.fatal(&format!("the Kafka consumer has failed: {error}; restart the topology"));
        }
        shared.changed.store(true, Ordering::Release);
    }

    fn reached_end(&mut self, number: i32) {
        let Some(partition) = self.partitions.get(&number).filter(|partition| !partition.ended) else { return };
        if partition.stop.is_some() {
            return self.finish(number);
        }
        // The consumer's position also counts transaction markers, which are not messages.
        let positions = self.monitor.consumer.position().and_then(|list| offsets(&list)).unwrap_or_default();
        self.move_to(number, partition.next.max(positions.get(&number).copied().unwrap_or_default()));
        self.jobs.send((number, Event::CaughtUp));
    }

    /// Finds the partitions that no longer hold their next offset. The error does not name them.
    fn find_losses(&mut self) {
        let Monitor { shared, .. } = self.monitor;
        let numbers: Vec<i32> = self.partitions.iter().filter(|(_, it)| !it.ended).map(|(number, _)| *number).collect();
        let query = |which| self.monitor.query(numbers.iter().copied(), which);
        let (lows, ends) = match query(Offset::Beginning).and_then(|lows| Ok((lows, query(Offset::End)?))) {
            Ok(range) => range,
            Err(fault) => return self.retry(&fault.message),
        };
        for ((number, low), end) in lows.into_iter().zip(ends.into_values()) {
            let Some(partition) = self.partitions.get_mut(&number) else { continue };
            let Some(loss) = describe_loss(self.monitor.topic(), number, partition.next, low, end) else { continue };
            if shared.options.on_loss == OnLoss::Skip {
                shared.logger.warn(&format!("{loss}; continuing at offset {low}"));
                self.move_to(number, low);
            } else {
                partition.ended = true;
                shared.loss_health.fatal(&format!("{loss}; set `on_loss = \"skip\"` to continue at offset {low}"));
            }
        }
        self.restart_fetching();
    }
}

/// Returns `None` if a partition that holds the offsets `low..end` can be read from `next`.
fn describe_loss(topic: &str, number: i32, next: i64, low: i64, end: i64) -> Option<String> {
    if next < low {
        return Some(format!("offsets {next} to {} of {topic}/{number} were deleted before they were read", low - 1));
    }
    (next > end).then(|| format!("{topic}/{number} ends at offset {end}, before {next}: it was truncated or recreated"))
}
