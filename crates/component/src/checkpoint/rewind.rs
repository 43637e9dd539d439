//! The interface through which a lane saves and restores a spout task.

use super::format::TaskEntry;

/// The result of [`Rewindable::save`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveOutcome {
    /// The entry has the positions of all splits that belong to the task.
    Complete,
    /// Some of the task's splits may not be assigned yet, so they are missing from the entry.
    Partial,
    /// The task has reported a fatal error, and its position is unknown.
    Halted,
}

/// A spout that can resume from a checkpoint. The driver of sources and the test kit's mock implement it.
pub trait Rewindable {
    /// Resumes from the entries of all tasks of the component. Called after `open` and before the first `next`.
    ///
    /// # Errors
    /// Returns a message if the entries cannot be read.
    fn restore(&mut self, tasks: &[TaskEntry]) -> Result<(), String>;

    /// Returns the number of records since the last barrier, if the spout is inside a transaction of its input.
    fn open_transaction(&self) -> Option<u64> {
        None
    }

    /// Stops reading until [`save`](Self::save), once no transaction is open. Returns `false` while `next` still has
    /// rows to emit.
    fn hold(&mut self) -> bool;

    /// Records the position behind the emitted rows, and resumes reading.
    fn save(&mut self, entry: &mut TaskEntry) -> SaveOutcome;

    /// Called once the checkpoint of the latest [`save`](Self::save) is durable.
    fn commit(&mut self);
}
