//! The states of an updating `OVER`'s percentiles, modes and calls with `DISTINCT` whose frames have no start.
//!
//! Such a state is too large to copy into each mark. A partition has one, which subtracts the rows after a mark instead.

use squall_sql::physical::{Edge, OverCall, OverWindow};

use super::moving::Removable;
use super::partition::{Entries, Entry};

/// The state of each such call, by the call's position. The default has none.
#[derive(Default)]
pub(super) struct Collected(pub Vec<Option<Removable>>);

/// Returns `true` for an aggregate whose state grows with all earlier rows of its partition.
pub(super) fn collects(call: &OverCall<usize>) -> bool {
    matches!(call, OverCall::Aggregate(aggregate, frame, _) if aggregate.is_collection() && frame.start == Edge::Unbounded)
}

/// Returns the empty state of a call that [`collects`], if its results do not depend on how that state came about.
pub(super) fn removable(over: &OverWindow, call: &OverCall<usize>) -> Option<Removable> {
    match call {
        OverCall::Aggregate(aggregate, ..) if collects(call) && (over.has_exact_frames || !aggregate.rounds()) => {
            Removable::new(aggregate)
        }
        _ => None,
    }
}

impl Collected {
    /// Returns the states of no rows.
    pub fn new(over: &OverWindow) -> Self {
        Self(over.calls.iter().map(|call| removable(over, call)).collect())
    }

    pub fn add(&mut self, over: &OverWindow, entries: &Entries) {
        self.change(over, entries, 1);
    }

    pub fn subtract(&mut self, over: &OverWindow, entries: &Entries) {
        self.change(over, entries, -1);
    }

    fn change(&mut self, over: &OverWindow, entries: &Entries, sign: i64) {
        for (call, state) in over.calls.iter().zip(&mut self.0) {
            let (OverCall::Aggregate(aggregate, _, column), Some(state)) = (call, state) else { continue };

            for Entry { row, copies } in entries.values() {
                for _ in 0..*copies {
                    state.add(aggregate, &row[*column], sign);
                }
            }
        }
    }
}
