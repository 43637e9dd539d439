//! The places in a partition from which an updating `OVER` can resume, so that a change does not read the earlier rows.
//!
//! Marks are not stored. A partition that has none is read from its first row, which creates them.

use hashbrown::HashMap;
use squall::{Collector, SortKey, Value};
use squall_sql::physical::{Accumulator, Edge, OverCall, OverWindow, RangeUnit};
use squall_state::IndexMemory;

use super::edges::frame;
use super::frames::{Past, are_peers};
use super::partition::{Entries, order_key, rows};
use super::pending::row_bytes;

/// The least number of rows between two marks.
const SPACING: usize = 32;

/// The start of a computation of results. The default is a partition's first row.
#[derive(Clone, Default)]
pub(super) struct Start {
    /// The sort key of the first row to read.
    pub sort: SortKey,
    /// The number of rows from there that only serve the frames of later ones.
    pub context: usize,
    pub past: Past,
}

struct Mark {
    start: Start,
    /// The mark is valid while all changes have a greater [`order_key`] than this.
    guard: SortKey,
    /// One more than the number of the mark that was newest when this one was added.
    number: u64,
    _memory: IndexMemory,
}

/// The marks of one task's partitions, each in ascending order.
#[derive(Default)]
pub(super) struct Marks(HashMap<Box<[Value]>, Vec<Mark>>);

impl Marks {
    /// Drops the marks that a change of `row` or of a later one invalidates, and returns the latest start that remains.
    pub fn rewind(&mut self, over: &OverWindow, key: &[Value], row: &[Value]) -> Start {
        let Some(marks) = self.0.get_mut(key) else { return Start::default() };
        let changed = order_key(over, row, SortKey::new());
        marks.retain(|mark| mark.guard < changed);

        if let Some(mark) = marks.last() {
            return mark.start.clone();
        }
        self.0.remove(key);
        Start::default()
    }

    /// Adds marks for `entries`, which are all rows from the start that [`rewind`](Self::rewind) has returned.
    pub fn extend(
        &mut self,
        over: &OverWindow,
        key: &[Value],
        from: Start,
        entries: &Entries,
        out: &mut Collector<'_>,
    ) {
        if entries.len() <= SPACING || !can_resume(over) {
            return;
        }

        let (sorts, rows) = rows(over, entries);
        let mut past = from.past;
        let mut forgotten = 0;
        let mut due = from.context + SPACING;

        for current in from.context..rows.len() {
            let is_peer = current > from.context && are_peers(over, rows[current - 1], rows[current]);
            if current >= due && !is_peer {
                let (first, guard) = reach(over, &rows, current);
                let Some(guard) = rows.get(guard) else { return };

                // The copies of a row are read together.
                let first = sorts.partition_point(|sort| *sort < sorts[first]).max(forgotten);
                rows[forgotten..first].iter().for_each(|row| past.forget(over, row));
                forgotten = first;
                due = current + SPACING;

                let start = Start { sort: sorts[first].clone(), context: current - first, past: past.clone() };
                self.push(over, key, start, guard, out);
            }
            past.ranks.advance(is_peer);
        }
    }

    fn push(&mut self, over: &OverWindow, key: &[Value], start: Start, guard: &[Value], out: &mut Collector<'_>) {
        // The two sort keys, and the values in the past, are each assumed to be as large as this row.
        let values = row_bytes(key) + 3 * row_bytes(guard);
        let mut memory = IndexMemory::new(out);
        if !memory.grow(size_of::<Mark>() + over.calls.len() * size_of::<Accumulator>() + values) {
            // The partitions that are still in use get new marks.
            self.0 = HashMap::new();
            return;
        }

        let mut key: Box<[Value]> = key.into();
        Value::release_sparse_blocks(&mut key);
        let marks = self.0.entry(key).or_default();
        let number = marks.last().map_or(1, |mark| mark.number + 1);

        // The gaps double with the distance from the end, so a partition has a logarithmic number of marks.
        marks.retain(|mark| (number - mark.number) >> mark.number.trailing_zeros() < 2);
        marks.push(Mark { start, guard: order_key(over, guard, SortKey::new()), number, _memory: memory });
    }
}

/// Returns `true` if a mark is small, and gives exactly the results of a computation from the first row.
fn can_resume(over: &OverWindow) -> bool {
    let is_resumable = |(call, unit): (&OverCall<usize>, &RangeUnit)| {
        let Some(frame) = call.frame() else { return true };
        let collects = matches!(call, OverCall::Aggregate(aggregate, ..) if aggregate.is_collection());
        if collects && frame.start == Edge::Unbounded {
            return false;
        }

        // In the first revision, the frames of wide decimals do not move forward with their rows.
        let has_distance = [frame.start, frame.end].iter().any(|edge| matches!(edge, Edge::Range(it) if *it != 0));
        over.has_exact_frames || !unit.has_exact_key || !has_distance
    };

    over.limit.is_none() && over.calls.iter().zip(&over.units).all(is_resumable)
}

/// Returns the first row that the results from `current` on must read, and the first that no earlier result reads.
fn reach(over: &OverWindow, rows: &[&[Value]], current: usize) -> (usize, usize) {
    let mut first = current;
    let mut guard = current;

    for (edges, unit) in over.calls.iter().zip(&over.units).filter_map(|(call, unit)| Some((call.frame()?, *unit))) {
        let own = frame(over, rows, current, edges, unit);

        // The past covers a frame without a start, but `last_value` reads that frame's last row.
        first = first.min(if edges.start == Edge::Unbounded { own.end.saturating_sub(1) } else { own.start });
        guard = guard.max(frame(over, rows, current - 1, edges, unit).end);
    }

    (first, guard)
}
