//! Commits losses of keyed state before the commands that would hide them.
//!
//! The next leader finds a loss only while the lost slot is still assigned, and its old incarnation is still recorded.
//! A loss must therefore be in the log before a command that frees the slot or records a new incarnation.

use std::collections::VecDeque;
use std::time::Duration;

use super::protocol::{Action, Job, Proposal};
use crate::Command;

/// The pause after a failed proposal.
const RETRY: Duration = Duration::from_millis(250);
/// The number of consecutive failures after which other work stops waiting, so that no loss blocks every failover.
const MAX_BLOCKING_FAILURES: u32 = 4;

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
    failures: u32,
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
    pub fn flush(&mut self, now: Duration, actions: &mut Vec<Action>) {
        let is_due = match self.phase {
            Phase::Idle => true,
            Phase::Proposing => false,
            Phase::RetryAt(at) => at <= now,
        };
        if let Some(loss) = self.losses.front().filter(|_| is_due) {
            self.phase = Phase::Proposing;
            actions.push(Action::Propose(Proposal::independent(Job::Loss, vec![loss.clone()])));
        }

        if !self.is_blocking() {
            actions.extend(self.incarnations.drain(..).map(Action::Record));
        }
    }

    /// Ends the proposal in flight.
    pub fn proposed(&mut self, now: Duration, succeeded: bool) {
        if succeeded {
            self.losses.pop_front();
            self.phase = Phase::Idle;
            self.failures = 0;
        } else {
            self.phase = Phase::RetryAt(now + RETRY);
            self.failures = self.failures.saturating_add(1);
        }
    }

    /// Returns the time of the next retry.
    pub const fn deadline(&self) -> Option<Duration> {
        match self.phase {
            Phase::RetryAt(at) => Some(at),
            Phase::Idle | Phase::Proposing => None,
        }
    }

    /// Returns `true` if commands that could hide a loss must wait.
    pub fn is_blocking(&self) -> bool {
        !self.losses.is_empty() && self.failures < MAX_BLOCKING_FAILURES
    }
}
