//! The state of `TUMBLE` and `HOP` for one key.
//!
//! A row is added to one pane, and a window is the merge of its panes. To make that take a constant number of merges on
//! average, the panes form a queue of two stacks: each older pane holds the total from itself to the end of the older
//! part, and one running total covers the newer part.

use std::collections::VecDeque;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use squall_sql::physical::{Accumulator, Aggregate, Aggregation, FixedWindow};

use super::{Closed, Merged, Wanted, Windows, merge};

/// The part of the queue to which a pane belongs.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Part {
    Folded,
    Totalled,
    Open,
}

/// A pane in the key's map. It is loaded before its part changes.
#[derive(Serialize, Deserialize)]
pub(crate) struct Pane {
    start: i64,
    part: Part,
    accumulators: Vec<Accumulator>,
}

/// Returns `true` if each window merges all its panes. Running totals of sets and sketches would multiply their memory
/// by the number of panes.
fn merges_all(calls: &Aggregation) -> bool {
    calls.aggregates.iter().any(Aggregate::is_collection)
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Panes {
    /// The panes that have rows, by start time.
    panes: VecDeque<(i64, Vec<Accumulator>)>,
    /// Each pane before this position includes the later panes before it.
    folded: usize,
    /// `total` covers the panes from `folded` up to this position.
    totalled: usize,
    total: Vec<Accumulator>,
    /// The end of the last window that was emitted.
    closed: Option<i64>,
}

impl Panes {
    /// Returns the merge of the first `count` panes, which must all be complete.
    fn merged(&mut self, count: usize, calls: &Aggregation) -> Merged<Vec<Accumulator>> {
        if merges_all(calls) {
            let mut result = self.panes[0].1.clone();
            return self.panes.range(1..count).try_for_each(|(_, pane)| merge(&mut result, pane)).map(|()| result);
        }
        if self.folded == 0 {
            for later in (1..count).rev() {
                let suffix = std::mem::take(&mut self.panes[later].1);
                merge(&mut self.panes[later - 1].1, &suffix)?;
                self.panes[later].1 = suffix;
            }
            (self.folded, self.totalled) = (count, count);
            self.total.clear();
            self.total.extend(calls.start());
        }
        self.panes.range(self.totalled..count).try_for_each(|(_, pane)| merge(&mut self.total, pane))?;
        self.totalled = count;
        let mut result = self.panes[0].1.clone();
        merge(&mut result, &self.total).map(|()| result)
    }
}

impl Windows for Panes {
    type Shape = FixedWindow;
    type Entry = Pane;

    fn has_passed(&self, window: FixedWindow, first: i64) -> bool {
        self.closed.is_some_and(|closed| first < closed && window.first_end(first) <= closed)
    }

    fn open(
        &mut self,
        window: FixedWindow,
        (first, _): (i64, i64),
        calls: &Aggregation,
    ) -> Merged<(&mut [Accumulator], Option<i64>)> {
        let start = first - first.rem_euclid(window.pane);
        let (position, timer) = match self.panes.binary_search_by_key(&start, |(start, _)| *start) {
            Ok(position) => (position, None),
            Err(position) => {
                self.panes.insert(position, (start, calls.start().collect()));
                (position, Some(window.first_end(start)))
            }
        };
        Ok((&mut self.panes[position].1, timer))
    }

    fn close(&mut self, window: FixedWindow, end: i64, calls: &Aggregation) -> Merged<(Option<Closed>, Option<i64>)> {
        let count = self.panes.partition_point(|(start, _)| *start < end);
        if count == 0 || self.closed >= Some(end) {
            return Ok((None, None));
        }
        self.closed = Some(end);
        let (start, next_end) = (end - window.size, end + window.slide);
        if window.size == window.slide {
            return Ok((self.panes.pop_front().map(|(_, accumulators)| Closed { start, accumulators }), None));
        }
        let accumulators = self.merged(count, calls)?;
        let expired = self.panes.partition_point(|(own, _)| *own < start + window.slide);
        self.panes.drain(..expired);
        (self.folded, self.totalled) = (self.folded.saturating_sub(expired), self.totalled.saturating_sub(expired));
        let has_next = self.panes.front().is_some_and(|(start, _)| *start < next_end);
        Ok((Some(Closed { start, accumulators }), has_next.then_some(next_end)))
    }

    fn complete(&mut self, calls: &Aggregation) {
        if self.panes.front().is_some_and(|(_, pane)| pane.len() != calls.aggregates.len()) {
            self.panes.iter_mut().map(|(_, pane)| pane).chain([&mut self.total]).for_each(|it| calls.complete(it));
        }
    }

    fn count(&self) -> usize {
        self.panes.len()
    }

    fn needed_to_open(&self, window: FixedWindow, (first, _): (i64, i64)) -> Option<Wanted> {
        let start = first - first.rem_euclid(window.pane);
        let is_missing = self.panes.binary_search_by_key(&start, |(start, _)| *start).is_err();
        is_missing.then_some(Wanted { from: start, until: start })
    }

    fn needed_to_close(&self, window: FixedWindow, end: i64, calls: &Aggregation) -> [Option<Wanted>; 2] {
        let earliest = self.panes.front().map(|(start, _)| *start);
        let Some(from) = earliest.filter(|start| *start < end && self.closed < Some(end)) else { return [None; 2] };
        match self.closed {
            // The panes that expire, and those that join the running total.
            Some(closed) if self.folded > 0 && !merges_all(calls) => {
                [Wanted { from, until: end - window.size + window.slide }, Wanted { from: closed, until: end }]
                    .map(Some)
            }
            _ => [Some(Wanted { from, until: end }), None],
        }
    }

    fn locate(pane: &Pane) -> (i64, i64) {
        (pane.start, pane.start)
    }

    fn load(&mut self, mut pane: Pane, calls: &Aggregation) {
        calls.complete(&mut pane.accumulators);
        self.folded += usize::from(pane.part == Part::Folded);
        self.totalled += usize::from(pane.part != Part::Open);
        let position = self.panes.partition_point(|(start, _)| *start < pane.start);
        self.panes.insert(position, (pane.start, pane.accumulators));
    }

    fn unload(&mut self, indexes: Range<usize>) -> Vec<Pane> {
        let (folded, totalled) = (self.folded, self.totalled);
        self.folded -= folded.clamp(indexes.start, indexes.end) - indexes.start;
        self.totalled -= totalled.clamp(indexes.start, indexes.end) - indexes.start;
        let part = |index: usize| match index {
            _ if index < folded => Part::Folded,
            _ if index < totalled => Part::Totalled,
            _ => Part::Open,
        };
        let panes = indexes.clone().zip(self.panes.drain(indexes));
        panes.map(|(index, (start, accumulators))| Pane { start, part: part(index), accumulators }).collect()
    }

    fn pinned(&self, calls: &Aggregation) -> usize {
        if merges_all(calls) { self.panes.partition_point(|(start, _)| Some(*start) < self.closed) } else { 0 }
    }
}
