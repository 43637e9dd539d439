//! The state of the coordinator that heartbeats and metrics report.

use std::time::Duration;

use squall_component::checkpoint::CheckpointError;
use squall_component::health::Issue;
use squall_proto::v1;
use squall_runtime::PEER_LOST;
use squall_runtime::checkpoint::{CheckpointStats, CoordinatorHandle};
use squall_types::Message;
use squall_types::cluster::{AssignmentVersion, Revision, SlotId};
use tokio::time::Instant;

use super::rounds::Rounds;

/// The longest cause that is reported. The slot's log has the rest.
const MAX_CAUSE_BYTES: usize = 1 << 10;
/// Component failures that are less than this far apart form a streak.
const STREAK_GAP: Duration = Duration::from_secs(30);
/// The length at which a streak is reported as a failure loop.
const LOOPING: u32 = 3;

/// A shadow reports a wait from this length on.
const LONG_WAIT: Duration = Duration::from_secs(5);

/// The origin of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A slot or a connection was lost.
    Peer,
    /// A component failed, or could not restore its state.
    Component,
    /// The store failed. Retrying does not help if it is `permanent`.
    Store { permanent: bool },
}

/// The reason why a generation ended.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub origin: Origin,
    pub cause: String,
    /// The cause for those who may not see rows.
    pub public_cause: String,
    next_step: &'static str,
}

impl Failure {
    pub(super) fn slot_lost(slot: &SlotId) -> Self {
        let cause = format!("{PEER_LOST} to slot {slot}");
        Self { origin: Origin::Peer, public_cause: cause.clone(), cause, next_step: "" }
    }

    pub(super) fn in_slot(slot: &SlotId, cause: &str) -> Self {
        let origin = if cause.starts_with(PEER_LOST) { Origin::Peer } else { Origin::Component };
        let summary = if origin == Origin::Peer { PEER_LOST } else { "a task failed" };
        let public_cause = Message::with_hidden_details(&format!("slot {slot}: {summary}"));
        Self { origin, cause: format!("slot {slot}: {cause}"), public_cause, next_step: "" }
    }

    pub(super) fn brief(&self) -> String {
        self.cause[..self.cause.floor_char_boundary(MAX_CAUSE_BYTES)].to_owned()
    }
}

impl From<CheckpointError> for Failure {
    fn from(error: CheckpointError) -> Self {
        let origin = Origin::Store { permanent: error.is_permanent() };
        let code = error.code();
        let public_cause = Message::with_hidden_details(&format!("{code}: a checkpoint cannot be saved or restored"));
        Self { origin, cause: format!("{code}: {error}"), public_cause, next_step: error.next_step() }
    }
}

/// The failures since the last commit.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    pub count: u32,
    /// The failures that components caused, which another version of the program might avoid.
    pub by_components: u32,
    pub last: Option<Failure>,
}

/// Component failures in quick succession. A commit does not end a streak, because a checkpoint can commit without any
/// new row having been processed.
#[derive(Default)]
struct Streak {
    count: u32,
    last: Option<(Instant, Failure)>,
}

impl Streak {
    fn recent(&self, now: Instant) -> Option<&Failure> {
        self.last.as_ref().filter(|(at, _)| now.duration_since(*at) < STREAK_GAP).map(|(_, failure)| failure)
    }

    fn record(&mut self, failure: Failure, now: Instant) {
        self.count = if self.recent(now).is_some() { self.count.saturating_add(1) } else { 1 };
        self.last = Some((now, failure));
    }

    /// Returns the latest failure if the topology is in a failure loop.
    fn crash_loop(&self, now: Instant) -> Option<&Failure> {
        self.recent(now).filter(|_| self.count >= LOOPING)
    }
}

/// The coordinator's progress.
#[derive(Default)]
pub(super) struct Status {
    /// The newest assignment that is complete in this slot. It is complete once the slot no longer coordinates a
    /// generation with an earlier layout.
    pub done: AssignmentVersion,
    /// The newest upgrade step that is complete here.
    pub upgraded: Revision,
    /// The reason why this new version cannot restore the state. Empty if there is none.
    pub misread: String,
    /// True if this slot coordinates the topology.
    pub leads: bool,
    /// The time at which the next generation began to wait, and the reason.
    pub waiting: Option<(Instant, String)>,
    /// The slot that has not accepted its session, if that is the reason.
    unanswered: Option<SlotId>,
    pub running: Option<CoordinatorHandle>,
    /// Set while the slot coordinates a shadow.
    pub shadow: Option<Rounds>,
    /// The statistics of the last generation that ended.
    earlier: Option<CheckpointStats>,
    failures: Failures,
    streak: Streak,
    rollbacks: u64,
}

impl Status {
    /// Returns the failures since the last commit.
    pub(super) fn failures(&self) -> Failures {
        let has_committed = self.running.as_ref().is_some_and(|handle| handle.stats().completed > 0);
        if has_committed || !self.leads { Failures::default() } else { self.failures.clone() }
    }

    /// Records the end of a generation, or of the attempt to start one.
    pub(super) fn end(&mut self, failure: Option<Failure>) {
        self.failures = self.failures();
        if let Some(handle) = self.running.take() {
            self.earlier = Some(CheckpointStats { late: None, idle: false, ..handle.stats() });
            self.rollbacks += u64::from(failure.is_some());
        }
        if let Some(failure) = failure {
            if failure.origin == Origin::Component {
                self.streak.record(failure.clone(), Instant::now());
            }
            self.failures.count = self.failures.count.saturating_add(1);
            let by_component =
                u32::from(matches!(failure.origin, Origin::Component | Origin::Store { permanent: true }));
            self.failures.by_components = self.failures.by_components.saturating_add(by_component);
            (self.failures.last, self.waiting) = (Some(failure), None);
        }
    }

    /// Records that this slot does not coordinate, or no longer does.
    pub(super) fn step_down(&mut self) {
        (self.leads, self.waiting, self.earlier, self.failures, self.streak) = Default::default();
    }

    /// Forgets the rounds of a shadow, whose statistics must not pass for those of the version.
    pub(super) fn end_shadow(&mut self) {
        if self.shadow.take().is_some() {
            self.step_down();
            self.rollbacks = 0;
        }
    }

    /// Records the reason why the next generation has not started yet.
    pub(super) fn wait_for(&mut self, reason: String, unanswered: Option<SlotId>) {
        self.unanswered = unanswered;

        let since = self.waiting.take().map_or_else(Instant::now, |(since, _)| since);
        self.waiting = Some((since, reason));
    }

    fn checkpoints(&self) -> Option<CheckpointStats> {
        self.running
            .as_ref()
            .map(CoordinatorHandle::stats)
            .or_else(|| self.earlier.clone())
            .filter(|_| self.leads && self.shadow.is_none())
    }

    /// Returns the coordinator's warnings.
    pub(super) fn warnings(&self) -> Vec<Issue> {
        self.checkpoints().map_or_default(|stats| stats.warnings().collect())
    }

    /// Returns the progress of the shadow that this slot coordinates.
    pub(super) fn shadow_stats(&self) -> Option<v1::ShadowStats> {
        let running = self.running.as_ref().and_then(|handle| handle.stats().replay);
        let mut stats = self.shadow.as_ref()?.stats(running);

        if let Some(failure) = self.failures().last {
            stats.problem = failure.public_cause;
        } else if let Some((_, reason)) = self.waiting.as_ref().filter(|(since, _)| since.elapsed() >= LONG_WAIT) {
            stats.problem = format!("waiting for {reason}");
        }
        Some(stats)
    }

    /// Returns the statistics, if this slot is the coordinator.
    pub(super) fn stats(&self) -> Option<v1::CheckpointStats> {
        let leads = self.leads && self.shadow.is_none();
        let mut stats = leads.then(|| v1::CheckpointStats { rollbacks: self.rollbacks, ..Default::default() })?;
        if let Some(latest) = self.checkpoints() {
            (stats.number, stats.generation, stats.bytes) = (latest.checkpoint, latest.generation, latest.bytes);
            (stats.duration_ms, stats.pause_ms) = (millis(latest.duration), millis(latest.pause));
            stats.age_ms = latest.committed_at.map_or(0, |at| millis(at.elapsed()));
            stats.idle = latest.idle;
            stats.rebuild = latest.rebuild;
            stats.history = latest.history.into_iter().collect();
            stats.late = latest.late.unwrap_or_default();
        }
        if let Failures { count, last: Some(last), .. } = self.failures() {
            (stats.failures, stats.last_error, stats.next_step) = (count, last.brief(), last.next_step.to_owned());
            stats.permanent = last.origin == Origin::Store { permanent: true };
            stats.public_error = last.public_cause;
        }
        if let Some(last) = self.streak.crash_loop(Instant::now())
            && !stats.permanent
            && self.streak.count > stats.failures
        {
            (stats.failures, stats.last_error) = (self.streak.count, last.brief());
            last.next_step.clone_into(&mut stats.next_step);
            stats.public_error.clone_from(&last.public_cause);
        }
        if let Some((since, reason)) = &self.waiting {
            (stats.waiting_for, stats.waiting_ms) = (reason.clone(), millis(since.elapsed()));
            stats.unanswered = self.unanswered.as_ref().map(Into::into);
        }
        Some(stats)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::duty::tests::slot;
    use super::*;

    #[test]
    fn a_failure_loop_is_reported_despite_commits_until_it_ends() {
        let mut status = Status { leads: true, ..Status::default() };
        for reported in [0, 0, 3, 4] {
            status.end(Some(Failure::in_slot(&slot(0), "bad row")));
            // A commit has this effect.
            status.failures = Failures::default();
            assert_eq!(status.stats().unwrap().failures, reported);
        }
        assert!(status.stats().unwrap().last_error.contains("bad row"));
        assert!(status.stats().unwrap().public_error.contains("a task failed (details hidden"));
        assert!(status.streak.crash_loop(Instant::now() + STREAK_GAP).is_none());
    }
}
