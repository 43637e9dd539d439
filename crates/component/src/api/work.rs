//! A run of rows that a bolt processes in one call.
//!
//! The row loop is a provided method of the bolt's trait, so it is compiled for each bolt with `execute` inlined. A row
//! costs no indirect call, and loop invariants stay in registers.

use std::sync::Arc;

use squall_types::{Behind, EdgeId, KeyGroup, Route, Schema, TaskId, Tuple, Value, Verified};

use crate::api::{Collector, Failure};
use crate::output::NO_HEAD;

/// A row's receiving task, key group and source task, and the chain's input row from which it descends.
#[derive(Clone, Copy)]
pub struct At {
    /// The index of the receiving task in its lane.
    pub task: u16,
    /// The row's key group.
    pub group: KeyGroup,
    /// The task that emitted the row.
    pub source: TaskId,
    /// The index of the chain's input row.
    pub head: u32,
}

/// The routing data of a run of rows, by row index.
pub enum Places<'a> {
    /// A batch without routes. All rows come from this task, and go to the lane's first task.
    One(TaskId),
    /// A batch with routes, and the source tasks that the routes refer to.
    Routed(&'a [Route], &'a [TaskId]),
    /// Rows passed within a chain. The fields are the receiving task, each row's head (if tuples are tracked), each
    /// row's source index (if there are several sources), and the source tasks.
    Chained(u16, &'a [u32], &'a [u16], &'a [TaskId]),
}

impl Places<'_> {
    /// Returns the routing data of one row.
    #[inline]
    pub fn at(&self, row: usize) -> At {
        match self {
            Self::One(source) => At { task: 0, group: KeyGroup::NONE, source: *source, head: row as u32 },
            Self::Routed(routes, sources) => {
                let route = routes[row];
                let source = sources[usize::from(route.source)];
                At { task: route.task, group: route.group, source, head: row as u32 }
            }
            Self::Chained(task, heads, emitters, sources) => At {
                task: *task,
                group: KeyGroup::NONE,
                source: sources[emitters.get(row).map_or(0, |index| usize::from(*index))],
                head: heads.get(row).copied().unwrap_or(NO_HEAD),
            },
        }
    }
}

impl Places<'_> {
    /// Returns the end of the run of rows from `row` that go to the same task, at most `end`.
    #[inline]
    pub fn run_end(&self, row: usize, end: usize) -> usize {
        match self {
            Self::One(_) | Self::Chained(..) => end,
            Self::Routed(routes, _) => {
                let task = routes[row].task;
                row + routes[row..end].iter().take_while(|route| route.task == task).count()
            }
        }
    }
}

/// The rows that a node works on.
pub struct Rows<'a> {
    /// The values, row after row.
    pub values: &'a [Value],
    /// The schema of the rows' stream.
    pub schema: &'a Arc<Schema>,
    /// The number of rows.
    pub rows: usize,
    /// The routing data of each row.
    pub places: Places<'a>,
    /// The rows that were behind their split's watermark, in ascending order.
    pub behind: &'a [(u32, Behind)],
}

impl Rows<'_> {
    /// Returns the end of the run that starts at `row`, which is at most `end`. A row that was behind its split's
    /// watermark forms a run of its own, and is returned with the split's state.
    #[inline]
    pub fn split_at_behind(&self, row: usize, end: usize) -> (usize, Option<Behind>) {
        match self.behind.get(self.behind.partition_point(|(at, _)| (*at as usize) < row)) {
            Some((at, behind)) if *at as usize == row => (row + 1, Some(*behind)),
            Some((at, _)) => (end.min(*at as usize), None),
            None => (end, None),
        }
    }
}

/// A task's counters for the current run.
#[derive(Default)]
pub struct RunCounts {
    /// Rows executed.
    pub rows: u64,
    /// Rows emitted.
    pub emitted: u64,
    /// Copies of rows sent to other tasks.
    pub transferred: u64,
    /// Rows acked.
    pub acked: u64,
    /// Rows failed.
    pub failed: u64,
}

/// Consecutive rows of the current run that go to one task.
pub struct Work<'a> {
    rows: &'a Rows<'a>,
    /// The index of the current or next row. The caller owns it, so that it survives a panic.
    cursor: &'a mut usize,
    /// The end of the rows to process. A failed call sets it to 0, so that the node handles the failure first.
    end: usize,
    width: usize,
    /// The field list that was last checked against the schema. It is loaded once per run, not per row.
    verified: Verified,
    tracked: bool,
    /// The value of `Outputs::appended` when the last call began. If it has not changed, that call emitted nothing, and
    /// the outputs need no check.
    seen: usize,
    collector: Collector<'a>,
    counts: &'a mut RunCounts,
    /// The failed call, which the node must handle before it continues.
    failed: Option<Failed>,
}

/// A call that failed, or that emitted an invalid row.
pub struct Failed {
    /// The index of the chain's input row from which the tuple descends.
    pub head: u32,
    /// Whether the call took a token for its tuple.
    pub kept: bool,
    /// The error that the call returned, if any.
    pub failure: Option<Failure>,
}

impl<'a> Work<'a> {
    /// Selects the rows from the cursor up to `end`, which must all go to the same task.
    #[inline]
    pub fn new(
        rows: &'a Rows<'a>,
        (cursor, end): (&'a mut usize, usize),
        collector: Collector<'a>,
        counts: &'a mut RunCounts,
    ) -> Self {
        let tracked = !collector.run.heads.anchors.is_empty();
        let width = rows.schema.fields().len();
        let verified = rows.schema.verified();
        Self { rows, cursor, end, width, verified, tracked, seen: usize::MAX, collector, counts, failed: None }
    }

    /// Returns the next row and the collector for its call.
    #[inline(always)]
    pub fn next_row(&mut self) -> Option<(Tuple<'a>, &mut Collector<'a>)> {
        let row = *self.cursor;
        if row >= self.end {
            return None;
        }
        let outputs = &mut *self.collector.outputs;
        if outputs.appended != self.seen {
            if outputs.is_full() {
                return None;
            }
            outputs.begin();
            self.seen = outputs.appended;
        }
        let at = self.rows.places.at(row);
        // Update single fields, because the others do not change and a whole `Row` would be copied through memory.
        let Collector { run, row: current, .. } = &mut self.collector;
        current.head = at.head;
        current.group = at.group;
        if self.tracked {
            (current.anchor, current.sum) = (run.begin(at.head), EdgeId::ZERO);
        }
        (current.kept, current.failed) = (false, false);
        let values = &self.rows.values[row * self.width..][..self.width];
        Some((Tuple::known(values, self.rows.schema, self.verified, at.source, at.group), &mut self.collector))
    }

    /// Records the result of the current row, and advances the cursor.
    #[inline(always)]
    pub fn done(&mut self, result: Result<(), Failure>) {
        let Collector { outputs, run, row, .. } = &mut self.collector;
        *self.cursor += 1;
        // Skip the update of the head row's anchor if the call created no edges.
        if self.tracked && !(row.sum.is_zero() && run.more.is_empty()) {
            run.end(row.head, row.sum);
        }
        if result.is_err() || row.failed || outputs.error.is_some() {
            // A kept tuple is counted when its token returns, which happens during the call or later.
            self.counts.failed += u64::from(!row.kept || !row.anchor.root.is_some());
            self.end = 0;
            self.failed = Some(Failed { head: row.head, kept: row.kept, failure: result.err() });
        } else if self.tracked {
            self.counts.acked += u64::from(!row.kept && row.anchor.root.is_some());
        }
    }

    /// Counts rows that the current row has carried as executed.
    pub fn count_carried(&mut self, rows: usize) {
        self.counts.rows += rows as u64;
        self.counts.acked += if self.tracked { rows as u64 } else { 0 };
    }

    /// Ends a successful call without advancing the cursor. The row is returned again once the outputs have room, so a
    /// bolt can emit more rows for it than fit in memory.
    pub fn repeat(&mut self) {
        let Collector { run, row, .. } = &mut self.collector;
        if self.tracked {
            run.end(row.head, row.sum);
        }
    }

    /// Returns the failed call, if any. All rows before it are done.
    #[inline]
    pub fn into_failed(self) -> Option<Failed> {
        self.failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_at_the_first_row_for_another_task() {
        let routes = [3, 3, 5, 5, 5, 3].map(|task| Route { task, ..Route::FIRST });
        let places = Places::Routed(&routes, &[]);
        assert_eq!([0, 1, 2, 4, 5].map(|row| places.run_end(row, 6)), [2, 2, 5, 5, 6]);
        assert_eq!(places.run_end(2, 4), 4, "no further than asked");
        assert_eq!(Places::One(TaskId::new(1)).run_end(2, 9), 9);
        assert_eq!(Places::Chained(0, &[], &[], &[]).run_end(2, 9), 9);
    }
}
