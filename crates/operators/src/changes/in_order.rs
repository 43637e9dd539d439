//! `OVER` for rows that are emitted once, in the order of their event time or their arrival.
//!
//! The state has the rows that later frames can reach. Reading them all for each watermark would cost a busy key as much
//! as its frame, so a large partition also stays in memory, with the state of its aggregates.

use std::iter::repeat_n;
use std::time::Duration;

use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use squall::{Collector, Result, SortKey, Timestamp, Value, ValueState};
use squall_sql::physical::{Edge, OverCall, OverWindow};
use squall_state::IndexMemory;

use super::Output;
use super::frames::{Pass, Past, emit_results};
use super::partition::{Entry, Partitions, sort_key};
use super::pending::row_bytes;
use crate::expiry;
use crate::transform::timestamp;

/// A partition stays in memory if reading it again would take more rows and arguments than this.
const MAX_REREAD: usize = 64;
/// The assumed memory of one argument in the state of one aggregate.
pub(super) const ARGUMENT_BYTES: usize = 96;

/// With a time to live, the stored rows outlive their partition's progress by this long. A partition that is in memory
/// therefore need not write them again for each batch. It is a constant, so that an update can shorten the TTL.
pub(super) const ROW_GRACE: Duration = Duration::from_secs(60);
/// It also writes them after this fraction of the TTL, because releases up to 0.4 allow no grace after a rollback.
const RENEWALS_PER_TTL: u32 = 64;

/// The progress of a partition whose rows are processed in the order of time. Stored in keyed state.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The time of the last processed row. Stored rows up to it only serve the frames of later ones.
    pub last: Option<i64>,
    pub past: Past,
}

/// Returns a row's time, which is its first sort key.
pub(super) fn time_of(row: &[Value]) -> i64 {
    row[0].as_timestamp().map_or(i64::MIN, Timestamp::micros)
}

/// The rows before the current one that the calls can read.
struct Reach {
    rows: usize,
    micros: i64,
    /// `last_value` over a frame without a start can read the newest row before a range.
    reads_before_range: bool,
    /// Whether nothing of a partition is needed once `micros` have passed.
    is_only_time: bool,
}

impl Reach {
    fn of(over: &OverWindow) -> Self {
        let mut rows = 0;
        let mut micros = 0;
        for frame in over.calls.iter().filter_map(OverCall::frame) {
            for edge in [frame.start, frame.end] {
                match edge {
                    Edge::Rows(distance) => rows = rows.max(usize::try_from(-distance).unwrap_or(0)),
                    Edge::Range(distance) => micros = micros.max(-distance),
                    Edge::Unbounded => {}
                }
            }
        }

        let reads_back =
            |call: &OverCall<usize>| matches!(call, OverCall::Last(frame, _) if frame.start == Edge::Unbounded);
        let is_ranged = |call: &OverCall<usize>| call.frame().is_some_and(|it| matches!(it.start, Edge::Range(_)));
        Self {
            rows,
            micros,
            reads_before_range: over.calls.iter().any(reads_back),
            is_only_time: over.limit.is_none() && over.calls.iter().all(is_ranged) && !over.by_arrival,
        }
    }

    /// Returns the number of the last `rows` that the frames of rows from the time `next` on can read.
    fn needed(&self, rows: &[Vec<Value>], next: i64) -> usize {
        let unreachable = rows.partition_point(|row| time_of(row) < next.saturating_sub(self.micros));
        self.rows.max(rows.len() - unreachable + usize::from(self.reads_before_range))
    }
}

/// The processed rows of a partition since it was read from the state.
struct Loaded {
    /// Each copy of each row, in order. The pass refers to their positions, so none is ever removed.
    rows: Vec<Vec<Value>>,
    /// The number of first rows that the state no longer has.
    forgotten: usize,
    /// The number of arguments of earlier rows with which the pass began.
    inherited: usize,
    pass: Pass,
    /// The memory of the inherited arguments and the first `charged` rows, once the partition has been kept.
    memory: Option<IndexMemory>,
    charged: usize,
    /// With a time to live, the time at which all stored rows were last written.
    renewed: Option<Timestamp>,
}

impl Loaded {
    fn new(over: &OverWindow, past: &Past) -> Self {
        Self {
            rows: Vec::new(),
            forgotten: 0,
            inherited: past.arguments(),
            pass: Pass::new(over, past.clone(), true),
            memory: None,
            charged: 0,
            renewed: None,
        }
    }

    /// Returns the rows that the state has.
    fn stored(&self) -> &[Vec<Value>] {
        &self.rows[self.forgotten..]
    }

    /// Returns `true` if the partition is large, and not mostly forgotten. Reading it again then frees the forgotten
    /// rows, and costs no more than processing them did.
    fn is_worth_keeping(&self) -> bool {
        let size = self.stored().len() + self.inherited;
        size > MAX_REREAD && self.forgotten <= size
    }

    /// Reserves memory for the new rows. Returns `false` if too little is free.
    fn charge(&mut self, calls: usize, out: &mut Collector<'_>) -> bool {
        let mut bytes = if self.memory.is_none() { self.inherited * ARGUMENT_BYTES } else { 0 };
        for row in &self.rows[self.charged..] {
            bytes += size_of_val(row) + row_bytes(row) + calls * ARGUMENT_BYTES;
        }

        self.charged = self.rows.len();
        self.memory.get_or_insert_with(|| IndexMemory::new(out)).grow(bytes)
    }
}

/// Emits the results of one task's partitions.
pub(super) struct InOrder {
    over: OverWindow,
    /// The same without the limit, because the ranks of the stored rows do not start at 1.
    unlimited: OverWindow,
    reach: Reach,
    partitions: Partitions,
    progress: ValueState<Progress>,
    /// If the store expires the rows, the longest time for which those in use may remain unwritten.
    renewal: Option<Duration>,
    large: HashMap<Box<[Value]>, Loaded>,
}

impl InOrder {
    pub fn new(
        over: &OverWindow,
        partitions: Partitions,
        progress: ValueState<Progress>,
        ttl: Option<Duration>,
    ) -> Self {
        Self {
            over: over.clone(),
            unlimited: OverWindow { limit: None, ..over.clone() },
            reach: Reach::of(over),
            partitions,
            progress,
            renewal: ttl.map(|ttl| ROW_GRACE.min(ttl / RENEWALS_PER_TTL)),
            large: HashMap::new(),
        }
    }

    /// Emits the rows of a partition that are before `until`, and forgets those that no later frame can reach. Returns
    /// the time after which the partition must advance again.
    pub fn advance(
        &mut self,
        key: &[Value],
        until: i64,
        output: &mut Output,
        out: &mut Collector<'_>,
    ) -> Result<Option<i64>> {
        let end = self.position(until);
        let last = self.progress.get(out, key)?.and_then(|progress| progress.last);

        // The partition is out of the map while it changes, so that an error cannot leave it half updated.
        let kept = if self.large.is_empty() { None } else { self.large.remove(key) };
        let start = match (&kept, last) {
            (Some(_), Some(last)) => self.position(last + 1),
            _ => SortKey::new(),
        };
        let entries = self.partitions.load(&self.unlimited, key, &start..&end, out)?;

        let mut past = self.progress.get_mut(out, key)?.map_or_default(|it| std::mem::take(&mut it.past));
        let mut loaded = kept.filter(|_| last.is_some()).unwrap_or_else(|| Loaded::new(&self.over, &past));
        for Entry { row, copies } in entries.into_values() {
            loaded.rows.extend(repeat_n(row, copies as usize));
        }

        let first = loaded.rows.partition_point(|row| Some(time_of(row)) <= last);
        for (row, results) in loaded.pass.evaluate(&self.over, &loaded.rows, first) {
            emit_results(output, &loaded.rows[row], &results, 1, out);
        }
        past.ranks = loaded.pass.ranks();
        let last = loaded.rows.last().map(|row| time_of(row)).max(last);

        // After a pause, rows from the watermark's floor on can still come, but none before the last one.
        let floor = out.watermark_floor().map_or(until, |floor| floor.micros().min(until));
        let after_last = last.map_or(i64::MIN, |last| last + 1);
        let next = if self.over.by_arrival { after_last } else { floor.max(after_last) };
        self.forget(key, &mut loaded, next, &mut past, out)?;

        let has_rows = !loaded.stored().is_empty();
        if self.reach.is_only_time && !has_rows && self.reach.micros > 0 {
            self.progress.remove(out, key)?;
        } else {
            self.progress.insert(out, key, Progress { last, past })?;
        }
        self.renew(key, &mut loaded, out)?;
        if loaded.is_worth_keeping() {
            self.keep(key, loaded, out);
        }

        let waiting = self.partitions.0.scan(out, key, end.., 1)?.pop();
        let waiting = waiting.and_then(|(sort, _)| sort.reader().ordered(false)?.as_timestamp()).map(Timestamp::micros);
        let expiry = last.filter(|_| self.reach.is_only_time && has_rows).map(|last| last + self.reach.micros);
        Ok(waiting.or(expiry.filter(|at| *at >= until)))
    }

    /// Returns the sort key before all rows of a time.
    fn position(&self, time: i64) -> SortKey {
        sort_key(&self.over, &[timestamp(time)])
    }

    /// Moves the rows that no frame from the time `next` on can reach from the state to `past`.
    fn forget(
        &self,
        key: &[Value],
        loaded: &mut Loaded,
        next: i64,
        past: &mut Past,
        out: &mut Collector<'_>,
    ) -> Result {
        let stored = &loaded.rows[loaded.forgotten..];
        let mut excess = stored.len().saturating_sub(self.reach.needed(stored, next));

        // The copies of a row are one entry.
        for copies in stored.chunk_by(|a, b| a == b) {
            if copies.len() > excess {
                break;
            }

            for row in copies {
                past.forget(&self.over, row);
            }
            self.partitions.0.remove(out, key, &sort_key(&self.over, &copies[0]))?;
            excess -= copies.len();
            loaded.forgotten += copies.len();
        }
        Ok(())
    }

    /// Writes a partition's rows again if they could otherwise expire before its progress.
    fn renew(&self, key: &[Value], loaded: &mut Loaded, out: &mut Collector<'_>) -> Result {
        let Some(renewal) = self.renewal else { return Ok(()) };
        let now = expiry::now(out);
        if loaded.renewed.is_some_and(|renewed| now < renewed + renewal) {
            return Ok(());
        }

        loaded.renewed = Some(now);
        for copies in loaded.stored().chunk_by(|a, b| a == b) {
            self.partitions.0.insert(out, key, &sort_key(&self.over, &copies[0]), &(copies.len() as i64))?;
        }
        Ok(())
    }

    fn keep(&mut self, key: &[Value], mut loaded: Loaded, out: &mut Collector<'_>) {
        if loaded.charge(self.over.calls.len(), out) {
            self.large.insert(key.into(), loaded);
        } else {
            // The partitions that are still in use are loaded again.
            self.large = HashMap::new();
        }
    }
}
