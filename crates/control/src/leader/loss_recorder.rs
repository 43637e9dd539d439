//! Commits the losses of keyed state that the failure detector finds.
//!
//! The next leader finds a loss only while the lost slot is still assigned. A loss must therefore be in the log before
//! the command that frees the slot.

use super::protocol::{Action, Job, Proposal};
use crate::Command;

/// Proposes losses, one batch at a time.
#[derive(Debug, Default)]
pub(super) struct LossRecorder {
    queued: Vec<Command>,
    is_proposing: bool,
}

impl LossRecorder {
    /// Queues `losses`, and proposes the queue unless a batch is in flight.
    pub fn record(&mut self, losses: Vec<Command>, actions: &mut Vec<Action>) {
        self.queued.extend(losses);
        if self.is_proposing || self.queued.is_empty() {
            return;
        }

        self.is_proposing = true;
        actions.push(Action::Propose(Proposal::independent(Job::Loss, std::mem::take(&mut self.queued))));
    }

    /// Ends the batch in flight. A failed batch is not retried, because a refused command would block every failover.
    pub const fn proposed(&mut self) {
        self.is_proposing = false;
    }

    /// Returns `true` if a batch is in flight.
    pub const fn is_proposing(&self) -> bool {
        self.is_proposing
    }
}
