//! The coordinator of one generation.
//!
//! At most one checkpoint is in progress, and it is never aborted. A failure ends the generation instead.

use std::collections::BTreeSet;

/// The checkpoint interval is at least this many times as long as the pause that a checkpoint causes, which keeps
/// pauses under 5% of the time. The shorter of the last two pauses is used, so that a single stall does not delay the
/// next checkpoint.
const PAUSE_FACTOR: u64 = 20;
/// The number of periodic checkpoints that follow a change. The first saves the change. The second records in the store
/// that the output of the first is committed, which a savepoint requires.
const CHECKPOINTS_PER_CHANGE: u8 = 2;
/// The shortest time between the starts of a checkpoint and an early one.
const MIN_EARLY_NS: u64 = 100_000_000;
/// Each byte of a checkpoint delays an early one by this time. Beyond 2 MB/s, the normal interval therefore returns.
const EARLY_NS_PER_BYTE: u64 = 500;
/// Early checkpoints are at least this many durations apart, so that the store and the sinks have idle time.
const EARLY_DURATION_FACTOR: u64 = 2;

/// A report from a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The participant has restored its state and can reach all its receivers.
    Ready,
    /// The participant's part of a checkpoint is durable.
    Saved {
        /// The checkpoint's number.
        checkpoint: u64,
        /// The longest time for which one of the participant's lanes took no rows.
        pause_ns: u64,
    },
    /// The participant's sinks have committed this checkpoint.
    Committed(u64),
    /// The participant needs another checkpoint as soon as possible.
    Request,
    /// The participant has something new to save or commit.
    Changed,
    /// All sources of the participant have sent their final watermark.
    Finished,
    /// The participant's transactional sinks are closed.
    Closed,
}

/// The reason a generation ended without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// All sources reached the end of their input.
    Finished,
    /// A stop was requested.
    Stopped,
}

/// A step that the coordinator's owner must perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Tell all participants to start their sources.
    Start,
    /// Tell all participants to send a barrier.
    Barrier {
        /// The checkpoint's number.
        checkpoint: u64,
        /// Whether sources must stop before the barrier.
        last: bool,
    },
    /// Write the manifest and swap the head, then call [`Coordinator::published`]. The swap is the commit point.
    Publish(u64),
    /// Tell all participants to commit.
    Commit(u64),
    /// Tell all participants that the last checkpoint is committed everywhere, and to close their sinks.
    Close(Ended),
    /// The generation is over.
    End(Ended),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Restoring,
    Running,
    Saving,
    Publishing,
    Published,
    Committing,
    Closing(Ended),
    Ended,
}

/// Decides when checkpoints begin and commit. Participants are numbered from 0.
#[derive(Clone, Debug)]
pub struct Coordinator {
    participants: usize,
    interval_ns: u64,
    idle_interval_ns: u64,
    /// The number of checkpoints that must begin before the topology is idle.
    until_idle: u8,
    phase: Phase,
    /// The checkpoint in progress, or else the latest.
    checkpoint: u64,
    /// The participants that have not completed the current phase.
    awaited: BTreeSet<usize>,
    finished: BTreeSet<usize>,
    began_ns: u64,
    pause_ns: u64,
    previous_pause_ns: u64,
    requested: bool,
    /// Whether output waits for the next checkpoint.
    has_output: bool,
    /// The interval while output waits, if the next checkpoint may be early.
    early_ns: Option<u64>,
    /// The shortest interval that the store can serve.
    least_ns: u64,
    stopping: bool,
    /// The reason for which the generation ends. Set once its last barrier has been sent.
    ending: Option<Ended>,
}

impl Coordinator {
    /// Creates a coordinator that continues after checkpoint `latest`, which is 0 if there is no earlier checkpoint.
    pub fn new(participants: usize, latest: u64, interval_ns: u64) -> Self {
        Self {
            participants,
            interval_ns,
            idle_interval_ns: interval_ns,
            until_idle: CHECKPOINTS_PER_CHANGE,
            phase: Phase::Restoring,
            checkpoint: latest,
            awaited: (0..participants).collect(),
            finished: BTreeSet::new(),
            began_ns: 0,
            pause_ns: 0,
            previous_pause_ns: 0,
            requested: false,
            has_output: false,
            early_ns: None,
            least_ns: 0,
            stopping: false,
            ending: None,
        }
    }

    /// Sets the interval that applies while no participant reports [`Event::Changed`], if it is the longer one.
    #[must_use]
    pub fn with_idle_interval(self, idle_interval_ns: u64) -> Self {
        Self { idle_interval_ns, ..self }
    }

    /// Records a report. Returns `false` and ignores it if it is a duplicate or belongs to another phase.
    pub fn report(&mut self, participant: usize, event: Event) -> bool {
        match (event, self.phase) {
            (Event::Ready, Phase::Restoring) | (Event::Closed, Phase::Closing(_)) => self.awaited.remove(&participant),
            (Event::Saved { checkpoint, pause_ns }, Phase::Saving) if checkpoint == self.checkpoint => {
                self.pause_ns = self.pause_ns.max(pause_ns);
                self.awaited.remove(&participant)
            }
            (Event::Committed(checkpoint), Phase::Committing) if checkpoint == self.checkpoint => {
                self.awaited.remove(&participant)
            }
            (Event::Request, _) => !std::mem::replace(&mut self.requested, true),
            (Event::Changed, _) => {
                std::mem::replace(&mut self.until_idle, CHECKPOINTS_PER_CHANGE) < CHECKPOINTS_PER_CHANGE
            }
            (Event::Finished, _) => participant < self.participants && self.finished.insert(participant),
            _ => false,
        }
    }

    /// Records that [`Action::Publish`] has succeeded.
    pub fn published(&mut self) {
        if self.phase == Phase::Publishing {
            self.phase = Phase::Published;
        }
    }

    /// Records that output waits for the next checkpoint.
    pub fn output_waits(&mut self) {
        self.has_output = true;
    }

    /// Lets waiting output bring the next checkpoint forward, as far as the cost of the current one allows. `least_ns` is
    /// the store's shortest interval.
    pub fn allow_early(&mut self, least_ns: u64, bytes: u64, pause_ns: u64) {
        let by_cost = bytes.saturating_mul(EARLY_NS_PER_BYTE).max(pause_ns.saturating_mul(PAUSE_FACTOR));
        self.early_ns = Some(by_cost.max(least_ns).max(MIN_EARLY_NS));
    }

    /// Keeps periodic and early checkpoints at least this far apart, because the store is busy.
    pub fn stretch(&mut self, least_ns: u64) {
        self.least_ns = least_ns;
    }

    /// Makes the next checkpoint the last one, and begins it as soon as possible.
    pub fn stop(&mut self) {
        self.stopping = true;
    }

    /// Returns the next step, if one is due. Call this until it returns `None`.
    pub fn poll(&mut self, now_ns: u64) -> Option<Action> {
        if !self.awaited.is_empty() {
            return None;
        }
        match self.phase {
            Phase::Restoring => {
                (self.phase, self.began_ns) = (Phase::Running, now_ns);
                if self.stopping { self.begin_if_due(now_ns) } else { Some(Action::Start) }
            }
            Phase::Running => self.begin_if_due(now_ns),
            Phase::Saving => {
                self.phase = Phase::Publishing;
                Some(Action::Publish(self.checkpoint))
            }
            Phase::Published => {
                self.await_all(Phase::Committing);
                Some(Action::Commit(self.checkpoint))
            }
            // A commit can reject rows. If so, take one more checkpoint before closing, so that the sink for rejected
            // rows commits them.
            Phase::Committing => match self.ending.filter(|_| !self.requested) {
                Some(ended) => {
                    self.await_all(Phase::Closing(ended));
                    Some(Action::Close(ended))
                }
                None => {
                    let by_duration = now_ns.saturating_sub(self.began_ns).saturating_mul(EARLY_DURATION_FACTOR);
                    self.early_ns = self.early_ns.map(|early_ns| early_ns.max(by_duration));

                    self.phase = Phase::Running;
                    self.begin_if_due(now_ns)
                }
            },
            Phase::Closing(ended) => {
                self.phase = Phase::Ended;
                Some(Action::End(ended))
            }
            Phase::Publishing | Phase::Ended => None,
        }
    }

    /// Returns the start time of the next periodic checkpoint, or `None` while one is in progress.
    pub fn deadline_ns(&self) -> Option<u64> {
        let idle_ns = if self.is_idle() { self.idle_interval_ns } else { 0 };
        let early_ns = self.early_ns.filter(|_| self.has_output).unwrap_or(u64::MAX);
        let interval_ns = self.effective_interval_ns().max(idle_ns).min(early_ns).max(self.least_ns);
        (self.phase == Phase::Running).then(|| self.began_ns.saturating_add(interval_ns))
    }

    /// Returns `true` if no reported change needs a further checkpoint.
    pub fn is_idle(&self) -> bool {
        self.until_idle == 0
    }

    /// Returns the interval, including any extension for long pauses.
    pub fn effective_interval_ns(&self) -> u64 {
        self.interval_ns.max(self.pause_ns.min(self.previous_pause_ns).saturating_mul(PAUSE_FACTOR))
    }

    /// Returns the participants that have not completed the current phase.
    pub fn awaited(&self) -> impl Iterator<Item = usize> {
        self.awaited.iter().copied()
    }

    /// Returns the longest pause that has been reported for the current checkpoint.
    pub fn pause_ns(&self) -> u64 {
        self.pause_ns
    }

    fn begin_if_due(&mut self, now_ns: u64) -> Option<Action> {
        let finished = self.finished.len() == self.participants;
        let last = finished || self.stopping;
        if !last && !self.requested && self.deadline_ns().is_some_and(|due_ns| now_ns < due_ns) {
            return None;
        }
        self.ending = last.then_some(if finished { Ended::Finished } else { Ended::Stopped });
        self.previous_pause_ns = self.pause_ns;
        self.has_output = false;
        self.early_ns = None;
        self.until_idle = self.until_idle.saturating_sub(1);
        (self.checkpoint, self.began_ns, self.pause_ns, self.requested) = (self.checkpoint + 1, now_ns, 0, false);
        self.await_all(Phase::Saving);
        Some(Action::Barrier { checkpoint: self.checkpoint, last })
    }

    fn await_all(&mut self, phase: Phase) {
        (self.phase, self.awaited) = (phase, (0..self.participants).collect());
    }
}
