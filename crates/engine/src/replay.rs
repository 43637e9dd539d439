//! The retry queue behind the `Replay` spout: buffers rows until they are acked and schedules failed rows for replay.

mod isolation;

use std::collections::BTreeSet;
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use squall_types::Backoff;

use crate::ledger::FailureKind;
use isolation::Isolation;

/// A row is blamed for a crash once it has been lost this many times while it was the only row in flight. A single loss
/// may have had another cause.
const SOLO_LOSSES: u32 = 2;

/// The maximum retry delay while draining.
const MAX_DRAIN_DELAY_NS: u64 = 1_000_000_000;

/// The retry policy for failed rows: exponential backoff with jitter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReplayPolicy {
    /// The delay after a row's first failure. It doubles with each further failure.
    pub base: Duration,
    /// The maximum delay.
    pub max: Duration,
    /// The randomized fraction of each delay, from 0 to 1. At 0.2, a delay of 10 s becomes 8 to 10 s.
    pub jitter: f64,
    /// The number of failures after which a row is abandoned. `u32::MAX` retries forever; 0 and 1 disable retries.
    pub max_failures: u32,
}

impl Default for ReplayPolicy {
    /// Backs off from 100 ms to 10 s with 20% jitter, and abandons a row on its fifth failure.
    fn default() -> Self {
        Self { base: Duration::from_millis(100), max: Duration::from_secs(10), jitter: 0.2, max_failures: 5 }
    }
}

impl ReplayPolicy {
    /// Returns `true` if a row that was just lost must be replayed alone. The first two losses are retried in bulk.
    fn isolates(&self, failures: u32) -> bool {
        let from = self.max_failures.saturating_sub(SOLO_LOSSES).max(3).min(self.max_failures);
        self.max_failures > 1 && failures >= from
    }

    /// Returns the retry delay in nanoseconds after at least one failure. `random` must be uniform over `u64`.
    fn delay_ns(&self, failures: u32, random: u64) -> u64 {
        let delay_ns = nanos(Backoff::new(self.base, self.max).delay_after(failures.saturating_sub(1)));
        let share = self.jitter.clamp(0.0, 1.0) * (random as f64 / u64::MAX as f64);
        delay_ns - (delay_ns as f64 * share) as u64
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Identifies a buffered row across all its attempts. IDs are never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplayId(u64);

/// The decision about a failed row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict<Row> {
    /// The row will be retried: [`due`](ReplayQueue::due) returns it again.
    Retry {
        /// The time of the retry, in nanoseconds.
        due_ns: u64,
    },
    /// The row has failed too often, and becomes a dead letter.
    GiveUp {
        /// The row.
        row: Row,
        /// The number of failures.
        failures: u32,
        /// The kind of the last failure.
        last: FailureKind,
    },
}

#[derive(Debug)]
struct Kept<Row> {
    row: Row,
    failures: u32,
    solo_losses: u32,
    /// The time of the next attempt, or `None` while the row is in flight.
    due_ns: Option<u64>,
}

/// The rows that have been emitted and not yet acked.
///
/// A row is either in flight or waiting for a retry, so it is never in flight twice. An ack or failure of an unknown
/// row is ignored, and so is a failure of a waiting one.
#[derive(Debug)]
pub struct ReplayQueue<Row> {
    policy: ReplayPolicy,
    rows: HashMap<ReplayId, Kept<Row>, FixedState>,
    /// The waiting rows: exactly those with a `due_ns`.
    waiting: BTreeSet<(u64, ReplayId)>,
    isolation: Isolation,
    next: ReplayId,
    /// The upper limit on future retry delays, in nanoseconds.
    longest_ns: u64,
}

impl<Row> ReplayQueue<Row> {
    /// Creates an empty queue.
    pub fn new(policy: ReplayPolicy) -> Self {
        let rows = HashMap::with_hasher(FixedState::default());
        Self {
            policy,
            rows,
            waiting: BTreeSet::new(),
            isolation: Isolation::default(),
            next: ReplayId::default(),
            longest_ns: u64::MAX,
        }
    }

    /// Buffers a row that is being emitted.
    pub fn keep(&mut self, row: Row) -> ReplayId {
        let id = self.next;
        self.next = ReplayId(id.0 + 1);
        self.rows.insert(id, Kept { row, failures: 0, solo_losses: 0, due_ns: None });
        id
    }

    /// Removes an acked row and returns it, or `None` if it is unknown.
    pub fn acked(&mut self, id: ReplayId) -> Option<Row> {
        let kept = self.rows.remove(&id)?;
        self.isolation.settle(id);
        if let Some(due_ns) = kept.due_ns {
            self.waiting.remove(&(due_ns, id));
        }
        Some(kept.row)
    }

    /// Records a failure, and decides whether to retry. Returns `None` if the row is not in flight. `random` must be
    /// uniform over `u64`.
    pub fn failed(&mut self, id: ReplayId, kind: FailureKind, now_ns: u64, random: u64) -> Option<Verdict<Row>> {
        let kept = self.rows.get_mut(&id).filter(|kept| kept.due_ns.is_none())?;
        kept.failures = kept.failures.saturating_add(1);
        let failures = kept.failures;
        let may_retry = self.policy.max_failures == u32::MAX || failures < self.policy.max_failures;
        let alone = self.isolation.settle(id);
        let suspect = kind == FailureKind::Lost && self.policy.isolates(failures);
        kept.solo_losses += u32::from(alone && suspect);
        if !may_retry && (!suspect || kept.solo_losses >= SOLO_LOSSES) {
            if alone {
                self.end_isolation();
            }
            let Kept { row, .. } = self.rows.remove(&id)?;
            return Some(Verdict::GiveUp { row, failures, last: kind });
        }
        let due_ns = now_ns.saturating_add(self.policy.delay_ns(failures, random).min(self.longest_ns));
        kept.due_ns = Some(due_ns);
        if suspect {
            self.isolation.suspect(id, due_ns);
        } else {
            self.waiting.insert((due_ns, id));
        }
        if alone && kind == FailureKind::TimedOut {
            // Stop isolating rows, because a bolt may be waiting for a full batch.
            self.end_isolation();
        }
        Some(Verdict::Retry { due_ns })
    }

    /// Moves the rows that are suspected of causing a crash back to the ordinary retry queue.
    fn end_isolation(&mut self) {
        let suspects = self.isolation.end().into_iter();
        self.waiting.extend(suspects.filter_map(|id| Some((self.rows.get(&id)?.due_ns?, id))));
    }

    /// Returns `true` while rows are replayed alone to find the cause of a crash. New rows must wait meanwhile.
    pub fn is_isolating(&self) -> bool {
        self.isolation.is_active()
    }

    fn in_flight(&self) -> usize {
        self.rows.len() - self.waiting()
    }

    /// Returns the row that has been due for longest, and marks it as in flight.
    pub fn due(&mut self, now_ns: u64) -> Option<(ReplayId, &Row)> {
        let id = if self.is_isolating() {
            self.isolation.take_due(self.in_flight(), now_ns)?
        } else {
            self.next_due().filter(|due_ns| *due_ns <= now_ns)?;
            self.waiting.pop_first()?.1
        };
        let kept = self.rows.get_mut(&id)?;
        kept.due_ns = None;
        Some((id, &kept.row))
    }

    /// Prepares for shutdown. Waiting rows become due now, and rows that fail later are retried within a second,
    /// regardless of the policy.
    pub fn retry_now(&mut self, now_ns: u64) {
        self.longest_ns = MAX_DRAIN_DELAY_NS;
        self.isolation.retry_now();
        let waiting = std::mem::take(&mut self.waiting);
        for (due_ns, id) in waiting {
            let due_ns = due_ns.min(now_ns);
            if let Some(kept) = self.rows.get_mut(&id) {
                kept.due_ns = Some(due_ns);
                self.waiting.insert((due_ns, id));
            }
        }
    }

    /// Removes all rows, and returns them in their original order with their number of failures.
    pub fn release_all(&mut self) -> Vec<(Row, u32)> {
        self.waiting.clear();
        self.isolation.end();
        let mut rows: Vec<_> = self.rows.drain().collect();
        rows.sort_unstable_by_key(|(id, _)| *id);
        rows.into_iter().map(|(_, kept)| (kept.row, kept.failures)).collect()
    }

    /// Returns the time at which [`due`](Self::due) next has a row, in nanoseconds.
    pub fn next_due(&self) -> Option<u64> {
        if self.is_isolating() {
            return self.isolation.next_due(self.in_flight());
        }
        self.waiting.first().map(|&(due_ns, _)| due_ns)
    }

    /// Returns the number of rows that are in flight or waiting.
    pub fn outstanding(&self) -> usize {
        self.rows.len()
    }

    /// Returns the number of rows that are waiting for a retry.
    pub fn waiting(&self) -> usize {
        self.waiting.len() + self.isolation.waiting()
    }
}

#[cfg(test)]
mod tests;
