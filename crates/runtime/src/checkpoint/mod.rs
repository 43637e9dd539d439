//! Checkpoints: consistent copies of a topology's state, from which it restarts after a failure.
//!
//! A *generation* runs from one restore to the next failure or stop. It has one [`Coordinator`], and one
//! [`Participant`] in each slot. They exchange [`Command`]s and [`Report`]s over channels: directly in a [`LocalRun`],
//! and over the network in a cluster. Starting a new generation from the newest committed checkpoint is always correct.

mod cleanup;
mod coordinator;
mod local;
mod splits;
mod stats;
#[cfg(test)]
mod tests;

pub use coordinator::{Coordinator, CoordinatorHandle, claim};
pub use local::LocalRun;
pub use squall_component::checkpoint::{
    CheckpointError, Command, Generation, Participant, Report, Rewindable, SaveOutcome, format, storage,
};
pub use squall_engine::checkpoint::Ended;
pub use stats::CheckpointStats;
