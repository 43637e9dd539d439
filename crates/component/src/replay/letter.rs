//! Dead letters: rows that will not be replayed again.

use squall_engine::ledger::FailureKind;
use squall_types::OwnedTuple;

/// A row that [`Replay`](super::Replay) abandoned without an ack.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// The row, with its stream and fields.
    pub row: OwnedTuple,
    /// The number of failed attempts.
    pub failures: u32,
    /// The reason the row was abandoned.
    pub why: Undelivered,
    /// The last error message. `None` if the bolt returned no error, the row timed out, or the bolt runs in another
    /// slot.
    pub error: Option<String>,
}

/// The reason a row was abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undelivered {
    /// The row reached the policy's failure limit. Contains the kind of the last failure.
    GivenUp(FailureKind),
    /// The topology ended before it was acked.
    Ended,
}
