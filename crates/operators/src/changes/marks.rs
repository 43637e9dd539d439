//! The places in a partition from which an updating `OVER` can resume, so that a change does not read the earlier rows.
//!
//! Marks are not stored. A partition that has none is read from its first row, which creates them.

use hashbrown::HashMap;
use squall::{Collector, SortKey, Value};
use squall_sql::physical::{Accumulator, Edge, OverCall, OverWindow, RangeUnit};
use squall_state::IndexMemory;

use super::collected::{Collected, collects, removable};
use super::edges::frame;
use super::frames::{Past, are_peers};
use super::in_order::ARGUMENT_BYTES;
use super::partition::{Entries, order_key, rows};
use super::pending::row_bytes;
use crate::values::own_key;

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

/// The marks of one partition.
#[derive(Default)]
pub(super) struct Marked {
    /// In ascending order.
    marks: Vec<Mark>,
    /// The states of all rows. It has none unless there are marks.
    pub collected: Collected,
    /// The number of rows for which `memory` has room in those states.
    charged_rows: usize,
    memory: Option<IndexMemory>,
}

/// The partitions of one task that have marks.
#[derive(Default)]
pub(super) struct Marks(HashMap<Box<[Value]>, Marked>);

impl Marks {
    /// Removes and returns the marks of a partition that remain valid after a change of `row` or of a later one. The
    /// partition is out of the map while it changes, so that an error cannot leave it half updated.
    pub fn take(&mut self, over: &OverWindow, key: &[Value], row: &[Value]) -> Marked {
        let Some(mut marked) = self.0.remove(key) else { return Marked::default() };

        let changed = order_key(over, row, SortKey::new());
        marked.marks.retain(|mark| mark.guard < changed);
        if marked.marks.is_empty() { Marked::default() } else { marked }
    }

    /// Adds marks for `entries`, which are all rows from the latest start on, and puts the partition back. Its
    /// collected states must lack these rows.
    pub fn put(
        &mut self,
        over: &OverWindow,
        key: &[Value],
        mut marked: Marked,
        entries: &Entries,
        out: &mut Collector<'_>,
    ) {
        if marked.marks.is_empty() && (entries.len() <= SPACING || !can_resume(over)) {
            return;
        }

        if marked.extend(over, key, entries, out).is_none() {
            // The partitions that are still in use get new marks.
            self.0 = HashMap::new();
        } else if !marked.marks.is_empty() {
            self.0.insert(own_key(key), marked);
        }
    }
}

impl Marked {
    /// Returns the latest start.
    pub fn start(&self) -> Start {
        self.marks.last().map_or_default(|mark| mark.start.clone())
    }

    /// Adds the rows from the latest start on. Returns `None` if too little memory is free.
    fn extend(&mut self, over: &OverWindow, key: &[Value], entries: &Entries, out: &mut Collector<'_>) -> Option<()> {
        let (sorts, rows) = rows(over, entries);
        let Start { context, mut past, .. } = self.start();
        let all_rows = past.ranks.rows() + rows.len().saturating_sub(context);
        let mut forgotten = 0;
        let mut due = context + SPACING;

        for current in context..rows.len() {
            let is_peer = current > context && are_peers(over, rows[current - 1], rows[current]);
            if current >= due && !is_peer {
                let (first, guard) = reach(over, &rows, current);
                let Some(guard) = rows.get(guard) else { break };

                // The copies of a row are read together.
                let first = sorts.partition_point(|sort| *sort < sorts[first]).max(forgotten);
                rows[forgotten..first].iter().for_each(|row| past.skip(over, row));
                forgotten = first;
                due = current + SPACING;

                let start = Start { sort: sorts[first].clone(), context: current - first, past: past.clone() };
                self.push(over, key, start, guard, out)?;
            }
            past.ranks.advance(is_peer);
        }

        self.collect(over, entries, all_rows, out)
    }

    fn push(
        &mut self,
        over: &OverWindow,
        key: &[Value],
        start: Start,
        guard: &[Value],
        out: &mut Collector<'_>,
    ) -> Option<()> {
        // The two sort keys, and the values in the past, are each assumed to be as large as this row.
        let values = row_bytes(key) + 3 * row_bytes(guard);
        let mut memory = IndexMemory::new(out);
        if !memory.grow(size_of::<Mark>() + over.calls.len() * size_of::<Accumulator>() + values) {
            return None;
        }

        // The gaps double with the distance from the end, so a partition has a logarithmic number of marks.
        let number = self.marks.last().map_or(1, |mark| mark.number + 1);
        self.marks.retain(|mark| (number - mark.number) >> mark.number.trailing_zeros() < 2);
        self.marks.push(Mark { start, guard: order_key(over, guard, SortKey::new()), number, _memory: memory });
        Some(())
    }

    /// Adds the last rows of a partition that has `all_rows` to the collected states.
    fn collect(
        &mut self,
        over: &OverWindow,
        entries: &Entries,
        all_rows: usize,
        out: &mut Collector<'_>,
    ) -> Option<()> {
        let calls = over.calls.iter().filter(|call| collects(call)).count();
        if calls == 0 || self.marks.is_empty() {
            return Some(());
        }

        let new_rows = entries.values().rev().take(all_rows.saturating_sub(self.charged_rows));
        let bytes = new_rows.map(|entry| calls * ARGUMENT_BYTES + row_bytes(&entry.row)).sum();
        if !self.memory.get_or_insert_with(|| IndexMemory::new(out)).grow(bytes) {
            return None;
        }
        self.charged_rows = self.charged_rows.max(all_rows);

        if self.collected.0.is_empty() {
            self.collected = Collected::new(over);
        }
        self.collected.add(over, entries);
        Some(())
    }
}

/// Returns `true` if a mark gives exactly the results of a computation from the first row.
fn can_resume(over: &OverWindow) -> bool {
    let is_resumable = |(call, unit): (&OverCall<usize>, &RangeUnit)| {
        let Some(frame) = call.frame() else { return true };
        if collects(call) && removable(over, call).is_none() {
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
