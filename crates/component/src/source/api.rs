//! The [`Source`] trait and the types that its methods use.

use std::collections::VecDeque;

use squall_engine::ledger::FailureKind;
use squall_engine::state::StateValue;
use squall_types::Timestamp;

use super::RecordBatch;
use crate::api::{Next, Result, SpoutContext};
use crate::clock::Clock;

/// The number of records that a source may hand over before they are emitted.
const QUEUE_RECORDS: usize = 2_048;
/// The size of the records that a source may hand over before they are emitted.
const QUEUE_BYTES: usize = 2 << 20;

/// A connector that reads records from an external system.
///
/// The input consists of *splits*, such as files or partitions, and each is read in order. The runtime assigns splits
/// to tasks, saves their positions, derives watermarks and replays failed rows from memory.
///
/// No method may block. Do I/O on other threads, and wake the task with [`SpoutContext::waker`]. Report outages and
/// unrecoverable errors through [`SpoutContext::health`].
pub trait Source: Send + 'static {
    /// A place in a split from which reading can resume. It is stored as JSON.
    type Position: StateValue + Clone;

    /// Returns the field names of the rows. Called on a temporary instance when the topology is built.
    fn fields(&self) -> Vec<String>;

    /// Initializes the source. Also called on the new instance after a panic.
    ///
    /// # Errors
    /// An error prevents the topology from starting.
    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result;

    /// Returns `true` if the source needs [`saved_positions`](Self::saved_positions) to decide which splits to list.
    ///
    /// The start position of each of its splits must then be the same in every run.
    fn needs_saved_positions(&self) -> bool {
        false
    }

    /// Receives the saved positions of all tasks by split ID. Called once, before the first discovery.
    ///
    /// `is_durable` tells whether positions outlive the process. If they do and the topology has no checkpoints, all
    /// positions together must fit in 1 MiB.
    fn saved_positions(&mut self, positions: Vec<(String, Self::Position)>, is_durable: bool) {
        let _ = (positions, is_durable);
    }

    /// Lists the splits of all tasks. Called twice a second until the list is [complete](Discovery::complete).
    ///
    /// # Errors
    /// The runtime reports the error and retries with backoff.
    fn discover(&mut self) -> Result<Discovery<Self::Position>>;

    /// Starts reading a split of this task from its saved position, or else from its start position.
    ///
    /// # Errors
    /// The runtime reports the error and retries with backoff.
    fn assign(&mut self, split: SplitHandle, id: &str, from: Self::Position) -> Result;

    /// Hands over the batches that are ready, while `out` [has capacity](SourceCollector::has_capacity).
    ///
    /// The runtime polls only once a split is assigned, and may poll earlier than the result asks. [`Next::Done`]
    /// finishes all assigned splits.
    ///
    /// # Errors
    /// The runtime keeps the batches that were handed over, reports the error and retries with backoff.
    fn poll(&mut self, out: &mut SourceCollector<'_, Self::Position>) -> Result<Next>;

    /// Pauses or resumes a split that is far ahead of the others in event time. A source may ignore this, in which case
    /// windows use more memory.
    fn pause(&mut self, split: SplitHandle, paused: bool) {
        let _ = (split, paused);
    }

    /// Called when the topology is activated or deactivated. An inactive source is not polled, so one that reads on
    /// its own thread should stop taking records from its server.
    fn set_active(&mut self, is_active: bool) {
        let _ = is_active;
    }

    /// Called before [`assign`](Self::assign) if checkpoints wait for the source's
    /// [first load](super::SourceSettings::loads_first). It must then read that far without any commit.
    fn begin_first_load(&mut self) {}

    /// Called when a checkpoint saves the position of a new batch, before that checkpoint is durable.
    ///
    /// From then on, a later run may resume from `upto`, even if this instance never gets the [`commit`](Self::commit).
    fn prepare_commit(&mut self, split: SplitHandle, upto: &Self::Position) {
        let _ = (split, upto);
    }

    /// Called when all records before `upto` have been acked. It is called for every batch, so it must be cheap.
    ///
    /// With checkpoints, it is called once the checkpoint that holds `upto` is durable.
    fn commit(&mut self, split: SplitHandle, upto: &Self::Position) {
        let _ = (split, upto);
    }

    /// Offers the source a failed row that the runtime would replay. `end` is the position of the row's batch. Only the
    /// last row of a batch is offered, so a source that uses this should hand over one record at a time.
    ///
    /// Returns `true` if the source takes over the replay. The runtime then treats the row as acked.
    fn fail(&mut self, split: SplitHandle, end: &Self::Position, kind: FailureKind) -> bool {
        let _ = (split, end, kind);
        false
    }

    /// Returns the number of rows that [`fail`](Self::fail) has taken over and that the source will not replay.
    fn abandoned(&self) -> u64 {
        0
    }

    /// Returns the position after the first `records` records of a batch from the latest poll. `end` is the position
    /// that was handed over with the batch. With [`OnLate::Forward`](super::OnLate::Forward), a split that waits for
    /// others can be up to 16 MiB of batches behind the latest poll.
    ///
    /// Called when a checkpoint falls inside a batch. With `None`, the checkpoint saves the position before the batch
    /// and the number of records to skip. That is correct only if none of those records can disappear.
    fn position_in_batch(&self, split: SplitHandle, end: &Self::Position, records: usize) -> Option<Self::Position> {
        let _ = (split, end, records);
        None
    }

    /// Returns `true` if a split of the restored checkpoint must be assigned although [`discover`](Self::discover) does
    /// not list it. A source uses this to report a split that has disappeared with unread records.
    ///
    /// The task is chosen by [`unlisted_ordinal`](Self::unlisted_ordinal).
    fn needs_unlisted(&self, id: &str, position: &Self::Position) -> bool {
        let _ = (id, position);
        false
    }

    /// Returns the [ordinal](Split::ordinal) that a split would be listed with. If it is listed later with another one,
    /// two tasks read it.
    fn unlisted_ordinal(&self, id: &str) -> Option<u32> {
        let _ = id;
        None
    }

    /// Returns `true` if a replay could repeat a split's move from `before` to `after`. Without `before`, returns `true`
    /// if nothing has read the split before it started at `after`. Only pipelines call this.
    #[doc(hidden)]
    fn extends_history(&self, id: &str, before: Option<&Self::Position>, after: &Self::Position) -> bool {
        let _ = (id, before, after);
        false
    }

    /// Makes this instance replay `splits` for the rebuild of a pipeline. It must then confirm nothing to its server, and
    /// skip no lost input. Called before `open`, and may block for some seconds.
    ///
    /// The source sets any missing start.
    ///
    /// # Errors
    /// Fails if the records are gone or may have changed.
    #[doc(hidden)]
    fn prepare_replay(&mut self, splits: &mut [ReplayedSplit<Self::Position>], since: Option<Timestamp>) -> Result {
        let _ = (splits, since);
        Err("the source cannot read its input again".into())
    }

    /// Called once when the task stops or migrates.
    fn close(&mut self) {}
}

/// The part of a split that a rebuild reads again.
#[derive(Clone, Debug)]
pub struct ReplayedSplit<P> {
    /// The split's ID.
    pub id: String,
    /// The position of the first record, if it is known.
    pub start: Option<P>,
    /// The position that the old version has saved.
    pub end: P,
    /// The number of records after `end` that it had also read.
    pub beyond_end: u64,
    /// The number of records to read. It is only an estimate if `stops_itself` is set.
    pub records: u64,
    /// Whether the source finishes the split at `end`. Otherwise the runtime counts its records.
    pub stops_itself: bool,
    /// Whether the records before `start` have been replayed already. The source must then keep that start.
    pub is_resumed: bool,
}

impl<P> ReplayedSplit<P> {
    /// Converts the positions.
    pub(super) fn map<Q>(self, convert: impl Fn(P) -> Q) -> ReplayedSplit<Q> {
        let Self { id, start, end, beyond_end, records, stops_itself, is_resumed } = self;
        ReplayedSplit {
            id,
            start: start.map(&convert),
            end: convert(end),
            beyond_end,
            records,
            stops_itself,
            is_resumed,
        }
    }
}

/// An ordered part of a source's input.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Split<P> {
    /// The name under which the position is saved. It must be the same in every task and every run.
    pub id: String,
    /// The split belongs to task `ordinal % tasks`. Without an ordinal, a hash of the ID is used.
    pub ordinal: Option<u32>,
    /// The position from which to read if none is saved.
    pub start: P,
    /// The position that is used instead of `start` if the split appears after the source has saved its first
    /// positions.
    pub beginning: Option<P>,
}

impl<P> Split<P> {
    /// Creates a split that is read from `start` unless a position is saved.
    pub fn new(id: impl Into<String>, start: P) -> Self {
        Self { id: id.into(), ordinal: None, start, beginning: None }
    }

    /// Sets the ordinal, which spreads splits evenly over tasks. It must never change for a given split.
    #[must_use]
    pub fn ordinal(self, ordinal: u32) -> Self {
        Self { ordinal: Some(ordinal), ..self }
    }

    /// Sets the position of the first record. A source that starts at the latest record needs this, so that a split
    /// added later, even while the topology is stopped, is read in full.
    #[must_use]
    pub fn beginning(self, beginning: P) -> Self {
        Self { beginning: Some(beginning), ..self }
    }
}

/// The result of [`Source::discover`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Discovery<P> {
    /// The splits of all tasks, including those listed before.
    pub splits: Vec<Split<P>>,
    /// Whether no further split can appear.
    pub complete: bool,
    /// Whether the source has no answer yet.
    pub pending: bool,
}

impl<P> Discovery<P> {
    /// Lists the current splits. More may appear.
    pub fn open(splits: Vec<Split<P>>) -> Self {
        Self { splits, complete: false, pending: false }
    }

    /// Lists all splits. The source ends when they are finished.
    pub fn complete(splits: Vec<Split<P>>) -> Self {
        Self { splits, complete: true, pending: false }
    }

    /// Reports that the list is not available yet. The runtime asks again soon.
    pub fn pending() -> Self {
        Self { splits: Vec::new(), complete: false, pending: true }
    }
}

/// Identifies a split within the task to which it is assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SplitHandle(pub(super) usize);

impl SplitHandle {
    /// Returns the number of splits that were assigned to the task before this one.
    pub fn index(self) -> usize {
        self.0
    }
}

/// A report from a source about one of its splits.
#[derive(Debug)]
#[non_exhaustive]
pub enum SourceEvent<P> {
    /// Records and the position after them, from [`SourceCollector::batch`].
    Batch(P, RecordBatch),
    /// The source has called [`SourceCollector::caught_up`].
    CaughtUp,
    /// The source has called [`SourceCollector::behind`].
    Behind,
    /// The source has called [`SourceCollector::finished`].
    Finished,
    /// The source has called [`SourceCollector::restarted`].
    Restarted,
    /// The source has called [`SourceCollector::gone`].
    Gone,
}

/// The lag and progress of a split.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SplitGauges {
    pub lag: u64,
    pub done: u64,
    pub total: u64,
}

/// The reports that the runtime has not processed yet.
pub(super) struct Reports<P> {
    pub events: VecDeque<(SplitHandle, SourceEvent<P>)>,
    /// The gauges of each split.
    pub gauges: Vec<SplitGauges>,
}

/// Receives a source's batches and the state of its splits.
pub struct SourceCollector<'a, P> {
    reports: &'a mut Reports<P>,
    clock: &'a Clock,
    records: usize,
    bytes: usize,
}

impl<'a, P> SourceCollector<'a, P> {
    pub(super) fn new(reports: &'a mut Reports<P>, clock: &'a Clock) -> Self {
        Self { reports, clock, records: 0, bytes: 0 }
    }

    /// Returns `true` if the source should hand over another batch. This is a soft limit.
    pub fn has_capacity(&self) -> bool {
        self.records < QUEUE_RECORDS && self.bytes < QUEUE_BYTES
    }

    /// Hands over the next records of a split. Reading resumes from `position_after` once they are all acked.
    ///
    /// A batch without records only moves the position.
    pub fn batch(&mut self, split: SplitHandle, position_after: P, batch: RecordBatch) {
        self.records += batch.records().max(1);
        self.bytes += batch.bytes();
        self.reports.events.push_back((split, SourceEvent::Batch(position_after, batch)));
    }

    /// Reports that the source is connected and has handed over all records that the split currently holds. The split
    /// stays caught up until its next record or a call of [`behind`](Self::behind). Only a split that is caught up can
    /// become idle.
    pub fn caught_up(&mut self, split: SplitHandle) {
        self.reports.events.push_back((split, SourceEvent::CaughtUp));
    }

    /// Reports that the split may hold unread records, for example because the connection is lost. It then holds the
    /// watermark back.
    pub fn behind(&mut self, split: SplitHandle) {
        self.reports.events.push_back((split, SourceEvent::Behind));
    }

    /// Reports that the split does not exist, but may return. It holds no watermark back until its next record or a
    /// call of [`behind`](Self::behind).
    pub fn gone(&mut self, split: SplitHandle) {
        self.reports.events.push_back((split, SourceEvent::Gone));
    }

    /// Reports that the split has no further records.
    pub fn finished(&mut self, split: SplitHandle) {
        self.reports.events.push_back((split, SourceEvent::Finished));
    }

    /// Reports that the split's next records do not continue from its assigned position, for example because its file
    /// was replaced. The runtime then skips none of them as already read.
    pub fn restarted(&mut self, split: SplitHandle) {
        self.reports.events.push_back((split, SourceEvent::Restarted));
    }

    /// Sets the number of unread records or bytes in a split. The gauge `lag` is the sum over all splits.
    ///
    /// Back-pressure keeps a source from being polled. A source that measures its lag on another thread should instead
    /// set the [summed gauge](SpoutContext::summed_gauge) `lag` from there.
    pub fn lag(&mut self, split: SplitHandle, lag: u64) {
        self.reports.gauges[split.0].lag = lag;
    }

    /// Sets the progress of a bounded split, in any unit. The gauges `progress_done` and `progress_total` are the sums.
    pub fn progress(&mut self, split: SplitHandle, done: u64, total: u64) {
        let gauges = &mut self.reports.gauges[split.0];
        (gauges.done, gauges.total) = (done, total);
    }

    /// Removes and returns the reports of this poll, in order. A source that wraps another can use this to change or
    /// delay them.
    pub fn take_events(&mut self) -> Vec<(SplitHandle, SourceEvent<P>)> {
        (self.records, self.bytes) = (0, 0);
        self.reports.events.drain(..).collect()
    }

    /// Polls a wrapped source that has another position type, and returns its result and its reports. Its lag and
    /// progress count as those of the calling source.
    #[expect(clippy::type_complexity, reason = "the reports have the type that `take_events` returns")]
    pub fn poll_wrapped<S: Source>(
        &mut self,
        source: &mut S,
    ) -> (Result<Next>, Vec<(SplitHandle, SourceEvent<S::Position>)>) {
        let mut reports = Reports { events: VecDeque::new(), gauges: std::mem::take(&mut self.reports.gauges) };
        let next = source.poll(&mut SourceCollector::new(&mut reports, self.clock));
        self.reports.gauges = reports.gauges;
        (next, reports.events.into())
    }

    /// Returns the current time, which tests can simulate.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }
}
