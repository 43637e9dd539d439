//! Commits losses of keyed state before the commands that would hide them.
//!
//! The next leader finds a loss only while the lost slot is still assigned, and its old incarnation is still recorded.
//! A loss must therefore be in the log before a command that frees the slot or records a new incarnation.
//!
//! Those commands wait without limit. The state accepts every loss that its feature level supports, so a proposal fails
//! only while the log is unavailable or overloaded, and then they could not be committed either.

use std::collections::VecDeque;
use std::time::Duration;

use super::protocol::{Action, Context, Job, Proposal};
use crate::Command;

/// The pause after a failed proposal.
const RETRY: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Proposing,
    RetryAt(Duration),
}

/// Proposes losses one at a time, and retries each until it is committed.
#[derive(Debug, Default)]
pub(super) struct LossRecorder {
    /// The uncommitted losses. They are distinct, so the number of slots bounds the queue.
    losses: VecDeque<Command>,
    /// The records of new incarnations that wait for those losses.
    incarnations: Vec<Command>,
    phase: Phase,
    is_blocking: bool,
}

impl LossRecorder {
    /// Queues the losses that are not queued yet.
    pub fn add_losses(&mut self, losses: impl IntoIterator<Item = Command>) {
        for loss in losses {
            if !self.losses.contains(&loss) {
                self.losses.push_back(loss);
            }
        }
    }

    /// Queues records of new incarnations. Call [`add_losses`](Self::add_losses) for the old ones before the next flush.
    pub fn add_incarnations(&mut self, records: Vec<Command>) {
        self.incarnations.extend(records);
    }

    /// Proposes the next loss if one is due, and releases the incarnations unless a loss blocks them.
    pub fn flush(&mut self, cx: Context<'_>, actions: &mut Vec<Action>) {
        // A loss that needs a higher feature level must not block the command that raises the level.
        let next = self.losses.front().filter(|loss| cx.state.admits(loss).is_ok());
        self.is_blocking = next.is_some();

        let is_due = match self.phase {
            Phase::Idle => true,
            Phase::Proposing => false,
            Phase::RetryAt(at) => at <= cx.now,
        };
        if let Some(loss) = next.filter(|_| is_due) {
            self.phase = Phase::Proposing;
            actions.push(Action::Propose(Proposal::independent(Job::Loss, vec![loss.clone()])));
        }

        if !self.is_blocking {
            actions.extend(self.incarnations.drain(..).map(Action::Record));
        }
    }

    /// Ends the proposal in flight.
    pub fn proposed(&mut self, now: Duration, succeeded: bool) {
        if succeeded {
            self.losses.pop_front();
            self.phase = Phase::Idle;
        } else {
            self.phase = Phase::RetryAt(now + RETRY);
        }
    }

    /// Returns the time of the next retry.
    pub const fn deadline(&self) -> Option<Duration> {
        match self.phase {
            Phase::RetryAt(at) => Some(at),
            Phase::Idle | Phase::Proposing => None,
        }
    }

    /// Returns `true` if commands that could hide a loss must wait, as of the last flush.
    pub const fn is_blocking(&self) -> bool {
        self.is_blocking
    }
}
