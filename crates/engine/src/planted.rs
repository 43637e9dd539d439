//! Injected bugs, used to verify that the simulation detects them. Production builds do not include them.
//!
//! The selection is thread-local, because each simulation runs on one thread.

use std::cell::Cell;

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A slot's earlier life is let in though a later one has been.
    StaleLifeLetIn,
    /// A ledger counts acks of roots of an earlier life of its spout.
    EarlierAckCounted,
    /// A mark comes before the rows that it closes.
    MarkOvertakes,
    /// Rows for a task that is nowhere are dropped, where they should wait.
    HeldRowsDropped,
    /// Roots that were lost with a slot are left to their timeout.
    LostRootsLeft,
    /// Who comes again on another line finds what it had taken of its receiver's room still taken.
    CreditLost,
    /// A lane hands over what its tasks hold before the last mark of the routes that lead there is in.
    HandedEarly,
}

thread_local! {
    static HERE: Cell<Option<Planted>> = const { Cell::new(None) };
}

/// Plants a bug in this thread, or pulls it out.
pub fn plant(bug: Option<Planted>) {
    HERE.set(bug);
}

/// Whether this bug is planted.
pub fn has(bug: Planted) -> bool {
    HERE.get() == Some(bug)
}
