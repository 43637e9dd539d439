//! The inputs and the results of one commit, and the record that a marker keeps of it.

use std::time::Duration;

use squall::{CommitId, SinkError};
use squall_component::sink::CompleteResult;
use squall_types::Backoff;

use super::held::History;
use crate::marker::Marker;

/// The table in which each sink task records the last checkpoint that it has committed.
pub(crate) const MARKER_TABLE: &str = "squall_commits";
/// The time for which a row waits for the transaction of another task, where the wait has a limit.
pub(crate) const SPLIT_PATIENCE: Duration = Duration::from_secs(30);
/// The delay between two checks for another task's commit.
pub(crate) const POLL: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));

/// One attempt to commit a task's output.
#[derive(Clone, Copy)]
pub(crate) struct Commit<'a> {
    /// The checkpoint, if the commit must set a marker.
    pub id: Option<&'a CommitId>,
    pub history: History<'a>,
    /// Whether the previous attempt held the rows.
    pub was_held: bool,
    /// The complete result whose stale keys the transaction must delete, so that readers never see both.
    pub replaces: Option<&'a CompleteResult>,
    /// Whether the output consists of the rows that the checkpoint's marker lists as refused.
    pub resumes: bool,
}

/// A row that was not written.
pub(crate) struct Refusal {
    pub reason: String,
    /// Whether the transaction of another task may still make the row acceptable.
    pub can_wait: bool,
    /// Whether the table may be at fault, so that the sink would hold the row if it got it again.
    pub is_suspect: bool,
}

/// The reason for each refused row, with the row's index in the task's output, in order.
pub(crate) type Refused = Vec<(usize, String)>;

/// A task's row in the marker table.
pub(crate) struct StoredMarker {
    pub checkpoint: i64,
    refused: Refused,
}

impl StoredMarker {
    /// Reads the columns `checkpoint` and `rejected`.
    pub(crate) fn new(checkpoint: i64, rejected: &str) -> Self {
        // An operator who resets a marker may also clear `rejected`.
        Self { checkpoint, refused: serde_json::from_str(rejected).unwrap_or_default() }
    }

    /// Returns the value of the column `rejected`.
    pub(crate) fn rejected(refused: &Refused) -> String {
        serde_json::json!(refused).to_string()
    }
}

/// The way in which a transaction has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// All rows are committed except for the refused ones.
    Written,
    /// An earlier transaction has done that.
    Repeated,
    /// No row is committed, because a sink with `on_error = "fail"` has a refused row.
    RolledBack,
}

/// The result of a commit for the task's own output.
pub(crate) struct Committed {
    pub ending: Ending,
    /// The refused rows, with their indexes in order.
    pub refused: Vec<(usize, Refusal)>,
    /// The number of suspect rows that were refused since the last written row.
    pub suspects: usize,
}

impl Committed {
    /// Creates a result whose refusals are final.
    pub(crate) fn new(ending: Ending, refused: Refused, history: History<'_>) -> Self {
        let refused =
            refused.into_iter().map(|(row, reason)| (row, Refusal { reason, can_wait: false, is_suspect: false }));
        Self { ending, refused: refused.collect(), suspects: history.suspects }
    }

    /// Returns the result of a commit that has nothing to write, or `None` if its rows must be written.
    ///
    /// The transaction that has read `stored` must exclude all other instances of the task. `server` is for messages.
    pub(crate) fn without_writing(
        marker: &Marker,
        stored: Option<StoredMarker>,
        is_empty: bool,
        commit: Commit<'_>,
        server: &str,
    ) -> Result<Option<Self>, SinkError> {
        let is_repeated = marker.is_committed(stored.as_ref().map(|it| it.checkpoint), server)?;

        Ok(match stored {
            Some(stored) if is_repeated && commit.resumes && !stored.refused.is_empty() => None,
            // Rejected rows belong to the next checkpoint, so a repeated commit must reject them again.
            Some(stored) if is_repeated => Some(Self::new(Ending::Repeated, stored.refused, commit.history)),
            _ if is_empty => Some(Self::new(Ending::Written, Refused::new(), commit.history)),
            _ => None,
        })
    }
}
