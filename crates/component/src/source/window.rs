//! The rows that a source task has read and that are not acked yet, in order.
//!
//! A failure rewinds the window to the failed root, and everything after it is emitted again, even if it was acked.
//! Receivers therefore see the newest value of a key last. A root that fails or times out also shrinks the number of
//! rows in flight, down to one, so that a bad row neither floods the sinks with duplicates nor blocks the rows before
//! it. Acks grow the number again.
//!
//! An unordered window gives each row its own root instead, and emits only failed rows again.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use squall_types::{Behind, Timestamp};

use super::RecordBatch;
use crate::api::SpoutCollector;
use crate::output::StreamHandle;

/// Identifies a root, which consists of consecutive rows of one stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Root {
    number: u64,
    pub rows: usize,
}

/// Consecutive rows for one stream.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub stream: StreamHandle,
    pub batch: Arc<RecordBatch>,
    pub rows: Range<usize>,
    /// The batch's rows that were behind the split's watermark, in ascending order. Some may be outside `rows`.
    pub behind: Arc<[(usize, Behind)]>,
    /// The number of further rows that the run's only row carries.
    pub carried: usize,
}

impl Run {
    /// Creates a run in which no row is behind.
    pub fn new(stream: StreamHandle, batch: Arc<RecordBatch>, rows: Range<usize>) -> Self {
        Self { stream, batch, rows, behind: Arc::default(), carried: 0 }
    }
}

#[derive(Debug)]
struct Entry<T> {
    run: Run,
    /// The task's watermark before these rows were read.
    watermark: Timestamp,
    /// The root of the latest attempt.
    root: u64,
    acked: bool,
    /// The value that is returned once this entry and all earlier ones are acked.
    end: Option<T>,
}

/// A queue of runs. The first `sent` have been emitted.
#[derive(Debug)]
pub(super) struct Window<T> {
    entries: VecDeque<Entry<T>>,
    sent: usize,
    next_root: u64,
    /// The rows in pending roots, including those of earlier attempts.
    in_flight: usize,
    max_in_flight: usize,
    ordered: bool,
    /// The failed roots of an unordered window. They keep their numbers when they are emitted again.
    retries: VecDeque<Root>,
}

impl<T> Window<T> {
    pub fn new(ordered: bool) -> Self {
        let (entries, retries) = Default::default();
        Self { entries, sent: 0, next_root: 1, in_flight: 0, max_in_flight: usize::MAX, ordered, retries }
    }

    /// Appends a run, which may be empty.
    pub fn push(&mut self, run: Run, watermark: Timestamp, end: Option<T>) {
        self.entries.push_back(Entry { run, watermark, root: 0, acked: false, end });
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn has_unsent(&self) -> bool {
        self.sent < self.entries.len() || !self.retries.is_empty()
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns the watermark from before the first unacked row if `unacked` is set, and otherwise from before the first
    /// unsent row.
    pub fn watermark(&self, unacked: bool) -> Option<Timestamp> {
        self.entries.get(if unacked { 0 } else { self.sent }).map(|entry| entry.watermark)
    }

    /// Lowers each entry's watermark to at most `to`, so that the rows that come next are not behind any of them.
    pub fn lower_watermarks(&mut self, to: Timestamp) {
        self.entries.iter_mut().for_each(|entry| entry.watermark = entry.watermark.min(to));
    }

    /// Emits as many of the next unsent rows as `out` has capacity for, and returns their root.
    ///
    /// Unless `may_replay` is set, the rows are moved rather than copied, so their root must not be sent again.
    pub fn emit(&mut self, may_replay: bool, out: &mut SpoutCollector<'_, Root>) -> Option<Root> {
        // Moving saves nothing for the single rows of an unordered window.
        let copies = may_replay || !self.ordered;
        let (root, run) = self.send(out.capacity())?;
        out.count_carried(run.carried);
        let Run { stream, rows, behind, .. } = run;
        let (stream, rows, behind) = (*stream, rows.clone(), behind.clone());
        let range = rows.clone();
        if copies {
            out.emit_root(stream, root, root.rows, |values| run.batch.copy_rows(range, values));
        } else {
            let batch = self.release_sent();
            out.emit_root(stream, root, root.rows, |values| match Arc::get_mut(batch) {
                Some(batch) => batch.move_rows(range, values),
                None => batch.copy_rows(range, values),
            });
        }
        if !behind.is_empty() {
            let [first, end] = [rows.start, rows.end].map(|at| behind.partition_point(|(row, _)| *row < at));
            let offsets = behind[first..end].iter().map(|(row, behind)| ((row - rows.start) as u32, *behind));
            out.mark_behind(stream, root.rows as u32, offsets);
        }
        Some(root)
    }

    /// Returns the batch of the entry that was sent last. If the next entry shares the batch, the sent entry drops its
    /// reference first.
    fn release_sent(&mut self) -> &mut Arc<RecordBatch> {
        let mut index = self.sent - 1;
        if self.entries.get(self.sent).is_some_and(|next| Arc::ptr_eq(&next.run.batch, &self.entries[index].run.batch))
        {
            self.entries[index].run.batch = Arc::default();
            index += 1;
        }
        &mut self.entries[index].run.batch
    }

    /// Opens a root for the next unsent rows, at most `max_rows` of them.
    fn send(&mut self, max_rows: usize) -> Option<(Root, &Run)> {
        if let Some(root) = self.retries.pop_front() {
            self.in_flight += root.rows;
            return self.find(root).map(|index| (root, &self.entries[index].run));
        }
        let max_rows = if self.ordered { max_rows } else { 1 };
        let max_rows = max_rows.min(self.max_in_flight.saturating_sub(self.in_flight));
        loop {
            let entry = self.entries.get_mut(self.sent)?;
            let rows = entry.run.rows.len().min(max_rows);
            (entry.root, entry.acked) = (self.next_root, entry.run.rows.is_empty());
            if rows == 0 && !entry.acked {
                return None;
            }
            self.next_root += 1;
            self.sent += 1;
            if entry.acked {
                continue;
            }
            let root = Root { number: entry.root, rows };
            if rows < entry.run.rows.len() {
                let middle = entry.run.rows.start + rows;
                let run = Run { rows: middle..entry.run.rows.end, ..entry.run.clone() };
                let rest = Entry { run, watermark: entry.watermark, root: 0, acked: false, end: entry.end.take() };
                entry.run.rows.end = middle;
                self.entries.insert(self.sent, rest);
            }
            self.in_flight += rows;
            return Some((root, &self.entries[self.sent - 1].run));
        }
    }

    /// Closes a root and returns its entry, unless the window was rewound past it.
    fn settle(&mut self, root: Root) -> Option<usize> {
        self.in_flight -= root.rows;
        self.find(root)
    }

    fn find(&self, root: Root) -> Option<usize> {
        let (mut low, mut high) = (0, self.sent);
        while low < high {
            let middle = low.midpoint(high);
            if self.entries[middle].root < root.number { low = middle + 1 } else { high = middle }
        }
        (low < self.sent && self.entries[low].root == root.number).then_some(low)
    }

    /// Returns the `end` value of a root that consists of a single row, unless the window was rewound past it.
    pub fn end_of_row(&self, root: Root) -> Option<&T> {
        self.entries[self.find(root).filter(|_| root.rows == 1)?].end.as_ref()
    }

    /// Records an ack. Returns `true` if it belongs to the latest attempt.
    pub fn ack(&mut self, root: Root) -> bool {
        let Some(index) = self.settle(root) else { return false };
        self.entries[index].acked = true;
        self.max_in_flight = self.max_in_flight.saturating_add(root.rows);
        true
    }

    /// Rewinds to a failed root. If `narrow` is set, also lowers the limit on rows in flight. Returns `false` if the
    /// root belongs to an earlier attempt.
    pub fn fail(&mut self, root: Root, narrow: bool) -> bool {
        let Some(index) = self.settle(root) else { return false };
        if !self.ordered {
            self.retries.push_back(root);
            return true;
        }
        self.sent = index;
        if narrow {
            self.max_in_flight = (self.max_in_flight.min(root.rows) / 2).max(1);
        }
        true
    }

    /// Removes acked entries from the front, up to and including the first that has an `end` value, and returns that
    /// value.
    pub fn pop_acked(&mut self) -> Option<T> {
        while self.sent > 0 && self.entries[0].acked {
            self.sent -= 1;
            if let Some(end) = self.entries.pop_front().and_then(|entry| entry.end) {
                return Some(end);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// In this model, the receiver processes roots in order and loses some, and its acks and failures arrive in any
        /// order.
        #[test]
        fn the_last_copies_of_all_rows_arrive_in_order_and_before_their_positions(
            sizes in prop::collection::vec(0..20usize, 1..8),
            steps in prop::collection::vec((1..12usize, 0..6u8, any::<prop::sample::Index>()), 0..200),
        ) {
            let (mut window, mut total) = (Window::new(true), 0);
            for size in &sizes {
                let run = Run::new(StreamHandle::DEFAULT, Arc::default(), total..total + size);
                total += size;
                window.push(run, Timestamp::MIN, Some(total));
            }
            let (mut received, mut answers, mut positions) = (Vec::new(), Vec::new(), Vec::new());
            let mut steps = steps.into_iter();
            while !window.is_empty() || !answers.is_empty() {
                let step = steps.next();
                let (max_rows, action) = step.map_or((5, 5), |(max_rows, action, _)| (max_rows, action));
                if let Some((root, run)) = window.send(max_rows) {
                    received.extend(run.rows.clone().filter(|_| action != 0));
                    answers.push((root, action != 0));
                }
                if action >= 3 && !answers.is_empty() {
                    let (root, acked) = answers.remove(step.map_or(0, |(.., index)| index.index(answers.len())));
                    if acked { window.ack(root) } else { window.fail(root, action == 3) };
                }
                while let Some(position) = window.pop_acked() {
                    prop_assert!((0..position).all(|row| received.contains(&row)));
                    positions.push(position);
                }
            }
            let last = |row| received.iter().rposition(|it| *it == row);
            prop_assert!((0..total).map(last).is_sorted());
            prop_assert!(positions.is_sorted() && positions.len() == sizes.len() && window.in_flight() == 0);
        }
    }
}
