//! Reads the splits of one task from an open [`Source`](super::Source), and emits their rows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use squall_engine::backoff::RestartPolicy;
use squall_engine::event_time::{Status, Tracker};
use squall_engine::ledger::FailureKind;
use squall_types::{Backoff, Mark, Message, Timestamp};
use tokio_util::task::AbortOnDropHandle;

use super::align::Aligner;
use super::api::{Reports, SourceEvent, SplitGauges};
use super::erased::{DynSource, Position};
use super::first_load::FirstLoad;
use super::intake::{Cursor, Intake, Times};
use super::limits::Limits;
use super::pieces::Pieces;
use super::rate::Permit;
use super::resend::Kept;
use super::rewind::Barrier;
use super::shared::Shared;
use super::splits::{Splits, Stop};
use super::throttle::{Pressure, Throttle};
use super::window::{Root, Window};
use super::{EventTime, SourceCollector, SourceSettings, SplitHandle, nanos};
use crate::api::{FailureExt as _, Next, Result, SpoutCollector, SpoutContext, SpoutWaker};
use crate::clock::Clock;
use crate::health::HealthReporter;
use crate::metrics::Gauge;

/// The interval at which watermarks and gauges are updated.
pub(super) const UPDATE_NS: u64 = 100_000_000;
/// A task that has no watermark to advance is quiet after this long without a batch.
const QUIET_AFTER_NS: u64 = 5_000_000_000;
/// A quiet task postpones each update by this long, unless it is woken.
const QUIET_DELAY_NS: u64 = 900_000_000;
/// A task reads no further batch while the source's tasks in the slot hold this many unacked bytes.
const MAX_UNACKED_BYTES: usize = 32 << 20;
/// The unacked bytes that a task may hold regardless of the shared limit, so that other tasks cannot starve it.
const MIN_UNACKED_BYTES: usize = 256 << 10;
/// The memory charged for a batch in addition to its rows.
const BATCH_OVERHEAD: usize = 512;
/// The delay before a row that failed alone is emitted again. It doubles up to the maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(5));
/// A row that has failed alone this often is reported as a problem.
const REPORT_AFTER: u32 = 3;

pub(super) const RESTARTED: &str =
    "the source restarted with unacked rows, and reading them again could count rows twice";
const ENDED: &str = "an earlier run reached the end of the input and closed all windows, so they were not read. \
    To process all input again, start with empty state and output. For input that keeps growing, also set \
    `follow = true`, which keeps the last windows open";

/// The end of a batch.
pub(super) struct BatchEnd {
    pub split: SplitHandle,
    pub position: Position,
    /// The split's highest event time.
    high: Timestamp,
    bytes: usize,
    /// Whether the batch ends a transaction.
    commits: bool,
    /// Whether the position can wait to be saved.
    is_heartbeat: bool,
}

/// Whether a source has ever reached its input, in this or an earlier run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    Pending,
    /// A checkpoint says that it has not, so its first contact is a change.
    SavedAsPending,
    Made,
}

/// An open source.
pub(super) struct Task {
    pub source: Box<dyn DynSource>,
    pub shared: Arc<Shared>,
    pub index: usize,
    pub clock: Clock,
    pub waker: SpoutWaker,
    pub settings: SourceSettings,
    tracked: bool,
    /// The task's state for barriers, if the topology takes checkpoints.
    pub barrier: Option<Barrier>,
    pub splits: Splits,
    /// The bounds of the input, if the task replays it for a rebuild.
    pub limits: Option<Limits>,
    /// Whether the source has ended its first transaction, which is its snapshot.
    pub has_loaded: bool,
    pub contact: Contact,
    pub first_load: Option<FirstLoad>,
    pub reports: Reports<Position>,
    pub aligner: Aligner,
    /// The batch that is partly read.
    pub current: Option<(Cursor, BatchEnd)>,
    pub intake: Intake,
    /// The task's part in keeping rejected records, if the topology keeps them.
    pub kept: Option<Kept>,
    pub tracker: Tracker,
    pub window: Window<BatchEnd>,
    unacked_bytes: usize,
    permit: Permit,
    throttle: Throttle,
    pieces: Pieces,
    /// Whether the source has answered a poll since the last update.
    pub polled: bool,
    /// The end of the backoff after an error from the source.
    retry_ns: Option<u64>,
    retries: RestartPolicy,
    /// The end of the backoff after a failed row. `failures` counts how often that row has failed.
    replay_ns: u64,
    failures: u32,
    update_ns: u64,
    /// The time of the last batch, or at which the task opened.
    batch_ns: u64,
    /// Reports the task as opening, until its first splits are assigned and polled.
    pub opening: Option<HealthReporter>,
    /// The last event-time mark sent. The next may be sent at `mark_ns`.
    pub mark: Mark,
    pub mark_ns: u64,
    /// The last floor sent.
    pub floor: Option<Timestamp>,
    /// Marks that must be sent before any more rows. Each call of `next` can send only one.
    pub outbox: VecDeque<Mark>,
    /// Whether the last call asked to wait, so that an ack must wake the task.
    waiting: bool,
    pub draining: bool,
    /// A fatal error has stopped the task from reading.
    pub halted: bool,
    pub closed: bool,
    source_health: HealthReporter,
    replay_health: HealthReporter,
    pub fatal: HealthReporter,
    /// The gauges `lag`, `progress_done` and `progress_total`, each with the value to which it was last set.
    gauges: [(Gauge, Option<u64>); 3],
    _saver: AbortOnDropHandle<()>,
}

impl Task {
    pub fn open(
        mut source: Box<dyn DynSource>,
        settings: &SourceSettings,
        shared: Arc<Shared>,
        context: &mut SpoutContext<'_>,
    ) -> Result<Self> {
        if let Some(rate) = settings.rate.filter(|rate| !(rate.is_finite() && *rate > 0.0)) {
            return Err(format!("rate must be a positive number of records per second, not {rate}").into());
        }
        let intake = Intake::new(settings.fields(source.fields()), settings, context)?;
        let opening = context.health();
        opening.begin_opening();
        source.open(context)?;
        let (positions, health) = (shared.positions.clone(), context.health());
        let saver = tokio::spawn(async move { positions.save_periodically(&health).await });
        Ok(Self {
            source,
            splits: Splits::new(shared.clone(), context),
            limits: None,
            has_loaded: false,
            contact: Contact::Pending,
            first_load: settings.loads_first.then(|| FirstLoad::new(context)),
            shared,
            index: context.task_index(),
            clock: context.clock(),
            waker: context.waker(),
            settings: settings.clone(),
            tracked: context.is_tracked(),
            barrier: context.has_checkpoints().then(|| Barrier::new(context.tasks())),
            reports: Reports { events: VecDeque::new(), gauges: Vec::new() },
            current: None,
            intake,
            kept: Kept::open(context),
            tracker: Tracker::new(settings.event_time.as_ref().map(EventTime::rules)),
            aligner: Aligner::default(),
            window: Window::new(settings.replay_in_order),
            unacked_bytes: 0,
            permit: Permit::default(),
            throttle: Throttle::new(context.counter("throttled_us")),
            pieces: Pieces::default(),
            polled: false,
            retry_ns: None,
            retries: RestartPolicy::default(),
            replay_ns: 0,
            failures: 0,
            update_ns: 0,
            batch_ns: context.clock().now_ns(),
            opening: Some(opening),
            mark: Mark::Watermark(Timestamp::MIN),
            mark_ns: 0,
            floor: None,
            outbox: VecDeque::new(),
            waiting: false,
            draining: false,
            halted: false,
            closed: false,
            source_health: context.health(),
            replay_health: context.health(),
            fatal: context.health(),
            gauges: ["lag", "progress_done", "progress_total"].map(|name| (context.summed_gauge(name), None)),
            _saver: AbortOnDropHandle::new(saver),
        })
    }

    pub fn next(&mut self, out: &mut SpoutCollector<'_, Root>) -> Next {
        if let Some(mark) = self.outbox.pop_front() {
            self.send(mark, out);
            return Next::More;
        }
        let now_ns = self.clock.now_ns();
        self.intake.has_late_reader = out.has_readers(self.intake.late_stream);
        if self.may_wait() {
            if self.aligner.waiting().len() > 0 {
                self.shared.wake_on_progress(self.index, &self.waker);
            }
            self.aligner.follow(self.shared.consumers().filter(|_| !self.draining), now_ns);
        }
        let polled_ns = self.may_poll().then(|| self.poll(now_ns));
        let mut wake_ns = self.emit(now_ns, out);
        self.update_first_load();
        // If the source was not polled but may be now, call again at once, because this call may have consumed its
        // wake-up.
        wake_ns = wake_ns.min(polled_ns.unwrap_or(if self.may_poll() { now_ns } else { u64::MAX }));
        let done = if self.draining { self.is_drained() } else { self.is_finished() };
        // A split may be waiting for this task's own watermark.
        let is_waiting = self.aligner.waiting().len() > 0;
        if now_ns >= self.update_ns || done || is_waiting && self.aligner.unmarked >= self.aligner.mark_records() / 2 {
            wake_ns = wake_ns.min(self.update(now_ns));
        }
        if self.outbox.is_empty() && (now_ns >= self.mark_ns || done || is_waiting) {
            self.queue_marks(now_ns);
        }
        self.outbox.pop_front().into_iter().for_each(|mark| self.send(mark, out));
        if !self.outbox.is_empty() {
            return Next::More;
        }
        let update_ns = self.update_ns + if self.is_quiet(now_ns) { QUIET_DELAY_NS } else { 0 };
        if done && !self.draining {
            self.end_resends();
        }
        let wait_ns = wake_ns.min(update_ns).saturating_sub(now_ns);
        self.waiting = wait_ns > 0;
        match wait_ns {
            _ if done => Next::Done,
            0 => Next::More,
            _ => Next::WaitFor(Duration::from_nanos(wait_ns)),
        }
    }

    fn send(&self, mark: Mark, out: &mut SpoutCollector<'_, Root>) {
        out.push_mark(self.limits.as_ref().map_or(mark, |limits| limits.lower(mark)));
    }

    /// Returns `true` if the task only waits for its source.
    fn is_quiet(&self, now_ns: u64) -> bool {
        let has_watermark = self.settings.event_time.is_some() && !self.splits.ids.is_empty();
        !has_watermark && now_ns >= self.batch_ns + QUIET_AFTER_NS && self.may_poll()
    }

    fn has_input(&self) -> bool {
        self.current.is_some()
            || !self.reports.events.is_empty()
            || self.aligner.ready(self.tracker.unfinished()).is_some()
    }

    /// Returns `true` if a fatal error or a barrier keeps the task from reading.
    pub fn is_held(&self) -> bool {
        self.halted || self.barrier.as_ref().is_some_and(Barrier::is_holding) && !self.is_in_first_load()
    }

    fn may_poll(&self) -> bool {
        let has_memory =
            self.unacked_bytes < MIN_UNACKED_BYTES || self.shared.unacked_bytes.load(Relaxed) < MAX_UNACKED_BYTES;
        let all_wait =
            (1..=self.aligner.waiting().len()).contains(&self.tracker.unfinished()) && self.splits.is_settled();
        let is_free = !self.is_held() && !self.has_input() && !self.window.has_unsent() && !self.waits_for_keeper();
        has_memory && !all_wait && !self.draining && is_free
    }

    /// Returns `true` if the task may read the records that the source has handed over. A draining task reads them all,
    /// unless it has a rate limit. It then only completes the current batch, which the next run would otherwise repeat.
    fn may_read(&self) -> bool {
        let limited = self.draining && self.settings.rate.is_some();
        let has_input = if limited { self.shared.durable && self.current.is_some() } else { self.has_input() };
        has_input && !self.is_held() && !self.kept.as_ref().is_some_and(Kept::has_rows_in_flight)
    }

    pub fn has_no_more_splits(&self) -> bool {
        self.splits.is_complete() && self.tracker.unfinished() == 0
    }

    pub fn is_finished(&self) -> bool {
        self.has_no_more_splits()
            && !self.has_input()
            && !self.halted
            && self.window.is_empty()
            && !self.tracker.is_settling()
            && self.kept.as_ref().is_none_or(Kept::is_finished)
    }

    pub fn is_drained(&self) -> bool {
        let gave_up = self.halted && !self.settings.replay || self.failures > 0 && *self.shared.slot_failed.borrow();
        gave_up || self.window.is_empty() && !self.may_read() && self.kept.as_ref().is_none_or(Kept::is_stored)
    }

    pub fn halt(&mut self, cause: &str) {
        if !std::mem::replace(&mut self.halted, true) {
            self.fatal.fatal(cause);
        }
    }

    /// Discovers splits and polls the source. Returns the time of the next poll.
    fn poll(&mut self, now_ns: u64) -> u64 {
        if let Some(retry_ns) = self.retry_ns.filter(|retry_ns| now_ns < *retry_ns) {
            return retry_ns;
        }
        let (tracker, gauges) = (&mut self.tracker, &mut self.reports.gauges);
        let discovered = self.splits.step(self.source.as_mut(), now_ns, |clock| {
            tracker.add(clock);
            self.aligner.add();
            gauges.push(SplitGauges::default());
        });
        let polled = if self.tracker.unfinished() == 0 {
            Ok(Next::Wait)
        } else {
            self.source.poll(&mut SourceCollector::new(&mut self.reports, &self.clock)).map_err(Stop::Retry)
        };
        let limited = self.limits.as_mut().map_or(Ok(()), |limits| {
            limits.apply(&mut self.reports.events, &self.splits.ids, self.source.as_mut()).map_err(Stop::Fatal)
        });

        let wake_ns = match limited.and(discovered).and(polled) {
            Ok(Next::More) => now_ns,
            Ok(Next::WaitFor(wait)) => now_ns.saturating_add(nanos(wait)),
            Ok(Next::Wait) => u64::MAX,
            Ok(Next::Done) => {
                let splits = (0..self.splits.ids.len()).map(SplitHandle);
                self.reports.events.extend(splits.map(|split| (split, SourceEvent::Finished)));
                u64::MAX
            }
            Err(Stop::Fatal(cause)) => {
                self.halt(&cause);
                return u64::MAX;
            }
            Err(Stop::Retry(failure)) => {
                self.source_health.problem(&failure.describe());
                let delay_ns = self.retries.after_panic(now_ns).max(RestartPolicy::FIRST_NS);
                return *self.retry_ns.insert(now_ns + delay_ns);
            }
        };
        self.polled = true;
        self.opening.take_if(|_| self.splits.is_settled());
        if self.retry_ns.take().is_some() {
            self.source_health.clear();
        }
        wake_ns.min(self.splits.due_ns().unwrap_or(u64::MAX))
    }

    /// Emits rows while `out` has capacity. Returns the time at which to continue, unless an ack comes first.
    fn emit(&mut self, now_ns: u64, out: &mut SpoutCollector<'_, Root>) -> u64 {
        if now_ns < self.replay_ns {
            return self.replay_ns;
        }
        let mut wake_ns = if out.capacity() == 0 { now_ns } else { u64::MAX };
        while out.capacity() > 0 {
            if let Some(root) = self.window.emit(self.tracked && self.settings.replay, out) {
                if !self.tracked {
                    self.window.ack(root);
                }
            } else if self.window.has_unsent() {
                break;
            } else if !self.resend(now_ns) {
                self.pieces.sent(now_ns);
                let has_emitted = wake_ns == now_ns;
                if !self.may_read() || has_emitted && out.pace().is_some() {
                    break;
                }
                self.pieces.cap(out.pace().unwrap_or(usize::MAX));
                match self.read(now_ns, out.is_tapped()) {
                    Ok(false) => continue,
                    Ok(true) => {}
                    Err(permit_ns) => {
                        wake_ns = wake_ns.min(permit_ns);
                        break;
                    }
                }
            }
            wake_ns = now_ns;
        }
        self.commit_acked();
        wake_ns
    }

    /// Processes the next report, and returns `true` if it had records. If the rate limit or a slow sink holds the
    /// records back, returns the time to try again as an error.
    fn read(&mut self, now_ns: u64, is_tapped: bool) -> Result<bool, u64> {
        if self.current.is_none() {
            self.take_report(now_ns);
        }
        let unread = self.current.as_ref().filter(|(cursor, _)| cursor.remaining() > 0).map(|(_, end)| end.split.0);
        if unread.is_some_and(|split| self.rewind_for(split)) {
            return Err(now_ns);
        }
        let Some((cursor, end)) = &mut self.current else { return Ok(false) };
        let (remaining, split) = (cursor.remaining(), end.split.0);
        let mut max_records = remaining;
        if self.barrier.is_some() && remaining > 0 {
            let admitted = self.throttle.admit(Pressure::of(&self.shared.backlogs()), now_ns)?;
            // Other sources cannot resume inside a batch.
            let piece = if self.settings.rewind == super::Rewind::Replayable { self.pieces.limit() } else { remaining };
            max_records = remaining.min(admitted).min(piece);
        }
        if let Some(rate) = self.settings.rate.filter(|_| remaining > 0 && !self.draining) {
            if self.permit.records == 0 {
                self.permit = self.shared.limiter().reserve(rate, now_ns);
            }
            if now_ns < self.permit.from_ns {
                return Err(self.permit.from_ns);
            }
            max_records = max_records.min(self.permit.records);
            self.permit.records -= max_records;
        }
        self.throttle.read = self.throttle.read.saturating_add(max_records);
        let (watermark, now) = (self.tracker.watermark, self.clock.timestamp(now_ns));
        let (clock, is_mostly_behind) = (self.tracker.clock(split), self.tracker.is_mostly_behind(split));
        let mut times = Times { clock, watermark, now, is_mostly_behind, behind: 0 };
        let needs_each_row = is_tapped || self.settings.rate.is_some();
        let reduced = if needs_each_row { None } else { self.intake.take_reduced(cursor, max_records, &mut times) };
        let mut sorted =
            reduced.unwrap_or_else(|| self.intake.sort(&self.splits.ids[split], cursor, max_records, &mut times));
        if remaining > 0 {
            let records = remaining - cursor.remaining();
            self.pieces.read(records, now_ns);
            self.splits.histories[split].iter_mut().for_each(|history| history.records += records as u64);
            self.tracker.read(split, times.clock, (records, times.behind));
            let size = (records, cursor.bytes() * records / (cursor.consumed() + cursor.remaining()));
            let sent = self.mark.watermark().unwrap_or(Timestamp::MIN);
            if self.aligner.read(split, size, [self.tracker.split_watermark(split), sent, now]) {
                (self.update_ns, self.mark_ns) = (now_ns, now_ns);
            }
        }
        (end.high, end.bytes) = (times.clock.high(), end.bytes + sorted.copied_bytes);
        self.halted |= sorted.failed;
        self.barrier.iter_mut().for_each(|barrier| barrier.records += (remaining - cursor.remaining()) as u64);
        let is_last = cursor.remaining() == 0 && !sorted.failed;
        let last = is_last.then(|| sorted.runs.pop().unwrap_or_else(|| cursor.empty_run()));
        sorted.runs.into_iter().for_each(|run| self.window.push(run, watermark, None));
        if let Some(run) = last
            && let Some((_, end)) = self.current.take()
        {
            self.barrier.iter_mut().filter(|_| end.commits).for_each(|it| _ = it.in_transaction.remove(&end.split));
            self.has_loaded |= end.commits;
            if end.commits {
                self.mark_loaded(end.split);
            }
            self.unacked_bytes += end.bytes;
            self.shared.unacked_bytes.fetch_add(end.bytes, Relaxed);
            self.window.push(run, watermark, Some(end));
        }
        Ok(remaining > 0)
    }

    /// Returns the next report of a split that need not wait.
    fn next_report(&mut self) -> Option<(SplitHandle, SourceEvent<Position>)> {
        if let Some(split) = self.aligner.ready(self.tracker.unfinished()).map(SplitHandle) {
            return Some((split, self.aligner.take(split.0, || self.source.pause(split, false))?));
        }
        let (split, event) = self.reports.events.pop_front()?;
        Some((split, self.aligner.admit(split.0, event, || self.source.pause(split, true))?))
    }

    fn take_report(&mut self, now_ns: u64) {
        let Some((split, event)) = self.next_report() else { return };
        if matches!(event, SourceEvent::CaughtUp | SourceEvent::Gone | SourceEvent::Finished) {
            self.mark_loaded(split);
        }

        let fields = self.intake.width() - usize::from(self.settings.arrival_field.is_some());
        match event {
            SourceEvent::Batch(_, batch) if !batch.is_empty() && batch.width() != fields => {
                let width = batch.width();
                self.halt(&format!("the source produced rows of {width} values, but it has {fields} fields"));
            }
            SourceEvent::Batch(position, mut batch) => {
                if self.settings.arrival_field.is_some() {
                    if batch.has_arrivals() {
                        self.shared.has_server_arrivals.store(true, Relaxed);
                    } else if !batch.is_empty() {
                        self.shared.has_clock_arrivals.store(true, Relaxed);
                    }
                    batch.append_arrival_times(self.clock.timestamp(now_ns));
                }
                self.batch_ns = now_ns;
                if batch.records() > 0 {
                    self.contact = Contact::Made;
                }
                let is_heartbeat = batch.is_heartbeat && batch.records() == 0;
                let commits = batch.commits;
                self.barrier.iter_mut().for_each(|barrier| barrier.in_transaction.extend(commits.map(|_| split)));
                let (mut cursor, skip) = (Cursor::new(batch), &mut self.splits.skips[split.0]);
                *skip -= cursor.skip(*skip);
                if self.tracker.has_ended() && cursor.remaining() > 0 {
                    return self.halt(&format!("{:?} has new records, but {ENDED}", self.splits.ids[split.0]));
                }
                let (bytes, commits) = (cursor.bytes() + BATCH_OVERHEAD, commits == Some(true));
                self.current =
                    Some((cursor, BatchEnd { split, position, high: Timestamp::MIN, bytes, commits, is_heartbeat }));
            }
            SourceEvent::CaughtUp => self.tracker.set_status(split.0, Status::CaughtUp),
            SourceEvent::Gone => self.tracker.set_gone(split.0),
            SourceEvent::Behind => self.tracker.set_status(split.0, Status::Behind),
            SourceEvent::Finished => self.tracker.set_status(split.0, Status::Finished),
            SourceEvent::Restarted => {
                self.splits.skips[split.0] = 0;
                self.splits.histories[split.0].take_if(|history| history.records > 0);
            }
        }
    }

    /// Updates the gauges and the event time. Returns `now_ns` if it resumed a split.
    fn update(&mut self, now_ns: u64) -> u64 {
        self.update_ns = now_ns + UPDATE_NS;
        let values: [fn(&SplitGauges) -> u64; 3] = [|it| it.lag, |it| it.done, |it| it.total];
        for ((gauge, last), value) in self.gauges.iter_mut().zip(values) {
            let sum = self.reports.gauges.iter().map(value).fold(0, u64::saturating_add);
            // Set the gauge only when the sum changes, because a source that reports no lag here may set the gauge
            // itself.
            if last.replace(sum) != Some(sum) {
                gauge.set(i64::try_from(sum).unwrap_or(i64::MAX));
            }
        }
        self.update_contact();
        self.intake.late.report();
        self.inspect_keeper();
        self.update_event_time(now_ns)
    }

    /// Records the first contact with the input.
    pub fn update_contact(&mut self) {
        if self.contact == Contact::Made || self.source_health.is_task_opening() {
            return;
        }
        if std::mem::replace(&mut self.contact, Contact::Made) == Contact::SavedAsPending {
            self.shared.mark_changed();
        }
    }

    pub fn ack(&mut self, root: Root) {
        if self.window.ack(root) && std::mem::take(&mut self.failures) >= REPORT_AFTER {
            self.replay_health.clear();
        }
        self.commit_acked();
        if std::mem::take(&mut self.waiting) {
            self.waker.wake();
        }
    }

    /// Returns the next batch whose rows are acked, and whose rejected records are stored.
    fn pop_committable(&mut self) -> Option<BatchEnd> {
        while let Some(end) = self.window.pop_acked() {
            self.unacked_bytes -= end.bytes;
            self.shared.unacked_bytes.fetch_sub(end.bytes, Relaxed);
            match self.kept.as_mut().filter(|_| self.barrier.is_none()) {
                Some(kept) => kept.hold(end),
                None => return Some(end),
            }
        }

        let kept = self.kept.as_mut()?;
        if self.window.is_empty() && kept.settle() {
            self.shared.mark_changed();
        }
        kept.release()
    }

    /// Commits the position up to which all rows are acked.
    fn commit_acked(&mut self) {
        while let Some(BatchEnd { split, position, high, is_heartbeat, .. }) = self.pop_committable() {
            self.splits.check_history(self.source.as_ref(), split.0, &position);
            match position.encode() {
                Ok(position) => self.splits.record(split.0, Some(position), high),
                Err(cause) => self.halt(&cause),
            }
            if !is_heartbeat {
                self.shared.mark_changed();
            }
            match &mut self.barrier {
                Some(barrier) => _ = barrier.unsaved.insert(split, position),
                None => self.source.commit(split, &position),
            }
        }
    }

    pub fn fail(&mut self, root: Root, kind: FailureKind, error: Option<&str>) {
        self.waker.wake();
        let (now_ns, slot_failed) = (self.clock.now_ns(), *self.shared.slot_failed.borrow());
        let offered = self.window.end_of_row(root).filter(|_| self.settings.replay && !slot_failed);
        if offered.is_some_and(|end| self.source.fail(end.split, &end.position, kind)) {
            return self.ack(root);
        }
        if !self.window.fail(root, kind != FailureKind::Lost) {
            return;
        }
        let cause = match (kind, error) {
            (FailureKind::Failed, Some(error)) => format!("failed in a bolt ({error})"),
            (FailureKind::Failed, None) => "failed in a bolt".to_owned(),
            (FailureKind::TimedOut, _) => "timed out".to_owned(),
            (FailureKind::Lost, _) => "was lost".to_owned(),
        };
        if !self.settings.replay {
            self.replay_ns = u64::MAX;
            let cause = format!("a row {cause}, and replaying it could count rows twice");
            // If the slot has failed already, that error is the cause and must stay the first.
            if slot_failed && !std::mem::replace(&mut self.halted, true) {
                self.replay_health.problem(&cause);
            }
            self.halt(&cause);
        } else if kind != FailureKind::Lost && (root.rows == 1 || slot_failed) {
            let retries = if slot_failed { u32::MAX } else { self.failures };
            self.replay_ns = now_ns + nanos(BACKOFF.delay_after(retries));
            self.failures = self.failures.saturating_add(1);
            if self.failures >= REPORT_AFTER {
                let text = format!("a row repeatedly {cause} and holds up the rows behind it");
                self.replay_health
                    .problem_with(&Message::new("a row keeps failing, and holds up the rows behind it", text));
            }
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.shared.unacked_bytes.fetch_sub(self.unacked_bytes, Relaxed);
        self.shared.limiter().local_tasks.remove(&self.index);
        let would_repeat = !self.window.is_empty() || self.current.is_some();
        if !self.closed && !self.settings.replay && would_repeat && self.barrier.is_none() {
            self.shared.restarted_with_unacked_rows.store(true, Relaxed);
            self.halt(RESTARTED);
        }
    }
}
