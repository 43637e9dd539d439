//! `OVER` for rows that are emitted once, in the order of their event time or their arrival.
//!
//! The state has the rows that wait for the watermark, and those that later frames can reach. Reading them for each
//! watermark would cost a key as much as its frame. A partition that is in use therefore also stays in memory, with the
//! state of its aggregates, and its stored rows are only written.

use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::mem;
use std::time::Duration;

use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use squall::{Collector, Result, SortKey, Timestamp, Value, ValueState};
use squall_sql::physical::{Edge, OverCall, OverWindow};
use squall_state::IndexMemory;

use super::Output;
use super::frames::{Pass, Past, emit_results};
use super::partition::{Entry, Net, Partitions, decode, sort_key};
use super::pending::row_bytes;
use crate::expiry;
use crate::transform::timestamp;
use crate::values::own_key;

/// A partition is large if reading it again would take more rows and arguments than this.
const MAX_REREAD: usize = 64;
/// The small partitions leave the memory each time this many partitions have entered it.
const MAX_NEW_PARTITIONS: usize = 16_384;
/// The assumed memory of an entry of a map.
const ENTRY_BYTES: usize = 64;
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

/// Like [`time_of`], for an encoded row.
pub(super) fn encoded_time(sort: &SortKey) -> i64 {
    sort.reader().ordered(false).map_or(i64::MIN, |time| time_of(&[time]))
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
    /// The copies of each stored row that has not been processed, if they are known.
    waiting: Option<BTreeMap<SortKey, i64>>,
    /// The memory of the inherited arguments, the waiting rows and the first `charged` rows, once the partition has been kept.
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
            waiting: None,
            memory: None,
            charged: 0,
            renewed: None,
        }
    }

    /// Returns the rows that the state has.
    fn stored(&self) -> &[Vec<Value>] {
        &self.rows[self.forgotten..]
    }

    /// Returns the number of rows and arguments that reading the partition again would take.
    fn size(&self) -> usize {
        self.stored().len() + self.inherited
    }

    /// Frees the forgotten rows if they are the most. Starting a new pass then costs no more than processing them did.
    fn compact(&mut self, over: &OverWindow, past: &Past) {
        if self.forgotten > self.size().max(MAX_REREAD / 4) {
            let rows = self.rows.split_off(self.forgotten);
            *self = Self { rows, waiting: self.waiting.take(), renewed: self.renewed, ..Self::new(over, past) };
        }
    }

    /// Reserves memory for the new rows. Returns `false` if too little is free.
    fn charge(&mut self, calls: usize, out: &mut Collector<'_>) -> bool {
        let mut bytes = 0;
        if self.memory.is_none() {
            bytes += size_of::<Self>() + (self.inherited + calls) * ARGUMENT_BYTES;
            bytes += self.waiting.iter().flatten().map(|(sort, _)| ENTRY_BYTES + sort.len()).sum::<usize>();
        }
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
    kept: HashMap<Box<[Value]>, Box<Loaded>>,
    /// The number of partitions that were read from the state since the small ones last left `kept`.
    new_partitions: usize,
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
            kept: HashMap::new(),
            new_partitions: 0,
        }
    }

    /// Stores rows until the partition advances. `last` is the time of its last processed row.
    pub fn add(&mut self, key: &[Value], rows: Net, last: Option<i64>, out: &mut Collector<'_>) -> Result {
        let follows = last.is_some() && rows.first().map(encoded_time) > last && !rows.has_removals();
        if !follows {
            self.kept.remove(key);
        }

        // The waiting rows are unknown while they change, so that an error cannot leave them half updated.
        let Some(loaded) = self.kept.get_mut(key) else { return self.partitions.add(key, &rows, out) };
        let Some(mut waiting) = loaded.waiting.take() else { return self.partitions.add(key, &rows, out) };

        let mut bytes = 0;
        for (sort, added) in rows.into_changes() {
            let stored = waiting.get(&sort).copied();
            let copies = stored.unwrap_or(0) + added;
            self.partitions.0.replace(out, key, &sort, stored.is_some(), Some(&copies))?;

            bytes += ENTRY_BYTES + sort.len();
            waiting.insert(sort, copies);
        }

        if loaded.memory.as_mut().is_some_and(|memory| memory.grow(bytes)) {
            loaded.waiting = Some(waiting);
        }
        Ok(())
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
        let (kept_key, mut kept) = self.kept.remove_entry(key).filter(|_| last.is_some()).unzip();
        let ready = self.take_ready(key, kept.as_deref_mut().zip(last), &end, out)?;

        let mut past = self.progress.get_mut(out, key)?.map_or_default(|it| mem::take(&mut it.past));
        let mut loaded = kept.unwrap_or_else(|| Box::new(Loaded::new(&self.over, &past)));
        for Entry { row, copies } in ready {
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

        loaded.compact(&self.over, &past);

        let has_rows = !loaded.stored().is_empty();
        let is_over = self.reach.is_only_time && !has_rows && self.reach.micros > 0;
        if is_over {
            self.progress.remove(out, key)?;
        } else {
            self.progress.insert(out, key, Progress { last, past })?;
        }
        self.renew(key, &mut loaded, out)?;

        let waiting = self.first_waiting(key, &mut loaded, end, out)?;
        if !is_over {
            self.new_partitions += usize::from(kept_key.is_none());
            self.keep(kept_key.unwrap_or_else(|| own_key(key)), loaded, out);
        }

        let expiry = last.filter(|_| self.reach.is_only_time && has_rows).map(|last| last + self.reach.micros);
        Ok(waiting.or(expiry.filter(|at| *at >= until)))
    }

    /// Returns the stored rows before `end`, except for the processed ones of a partition that is in memory. That comes
    /// with the time of its last.
    fn take_ready(
        &self,
        key: &[Value],
        kept: Option<(&mut Loaded, i64)>,
        end: &SortKey,
        out: &mut Collector<'_>,
    ) -> Result<Vec<Entry>> {
        let start = match kept {
            Some((Loaded { waiting: Some(waiting), .. }, _)) => {
                let mut ready = Vec::new();
                while let Some(first) = waiting.first_entry().filter(|first| first.key() < end) {
                    let (sort, copies) = first.remove_entry();
                    ready.push(Entry { row: decode(&self.over, &sort).collect(), copies });
                }
                return Ok(ready);
            }
            Some((_, last)) => self.position(last + 1),
            None => SortKey::new(),
        };
        Ok(self.partitions.load(&self.unlimited, key, &start..end, out)?.into_values().collect())
    }

    /// Returns the time of a partition's first row from `end` on. It also remembers those rows if they are few.
    fn first_waiting(
        &self,
        key: &[Value],
        loaded: &mut Loaded,
        end: SortKey,
        out: &mut Collector<'_>,
    ) -> Result<Option<i64>> {
        if let Some(waiting) = &loaded.waiting {
            return Ok(waiting.keys().next().map(encoded_time));
        }

        let waiting = self.partitions.0.scan(out, key, end.., MAX_REREAD)?;
        let first = waiting.first().map(|(sort, _)| encoded_time(sort));
        if waiting.len() < MAX_REREAD && waiting.iter().all(|(_, copies)| *copies > 0) {
            loaded.waiting = Some(waiting.into_iter().collect());
        }
        Ok(first)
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
            self.partitions.0.replace(out, key, &sort_key(&self.over, &copies[0]), true, None)?;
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

    fn keep(&mut self, key: Box<[Value]>, mut loaded: Box<Loaded>, out: &mut Collector<'_>) {
        // The partitions that are still in use are loaded again.
        if self.new_partitions >= MAX_NEW_PARTITIONS {
            self.kept.retain(|_, kept| kept.size() > MAX_REREAD);
            self.new_partitions = 0;
        }

        if loaded.charge(self.over.calls.len(), out) {
            self.kept.insert(key, loaded);
        } else if loaded.size() > MAX_REREAD {
            self.kept = HashMap::new();
        }
    }
}
