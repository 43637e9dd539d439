//! The decisions of the checkpoint protocol: when to send barriers and commit, and which senders an inbox holds back.
//!
//! The runtime performs the I/O. A seeded simulation runs both parts against crashes, zombies and rescaling.

mod alignment;
mod coordinator;
mod finished;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

pub use alignment::Alignment;
pub use coordinator::{Action, Coordinator, Ended, Event};
pub use finished::{FinishedRoots, Urgency};
