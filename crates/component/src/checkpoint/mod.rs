//! The parts of checkpoints that tasks use: the stored format, the storage protocol and each slot's participant.
//!
//! A *generation* runs from one restore to the next failure or stop. It has one [`Participant`] in each slot, which
//! receives the coordinator's [`Command`]s and answers with [`Report`]s.

mod deletions;
mod error;
pub mod format;
mod message;
mod participant;
pub mod rebuild;
mod rewind;
mod serve;
pub mod storage;

pub use crate::retry_store_operation as retry;
pub use deletions::{carry_rejections, check_deletions};
pub(crate) use error::UNSUPPORTED;
pub use error::{CheckpointError, LATE, LONG_PAUSES, PAUSED_CAUSE, Retries, STATE_FAILED, TRANSACTION_CAUSE};
pub use message::{Command, Generation, Outage, Owing, Report};
pub use participant::{LaneReport, LaneStatus, Participant, Progress, SealedTask};
pub use rewind::{Rewindable, SaveOutcome};
