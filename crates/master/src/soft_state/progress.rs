//! Follows each component's successes and failures across metric samples.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use squall_proto::live::REJECTION_METRIC;
use squall_proto::v1;
use squall_types::cluster::SlotId;
use tokio::time::Instant;

/// The number of samples with finished tuples that make up the recent failure rate. Slots send one a second.
const RECENT_SAMPLES: usize = 30;

/// Counts of finished tuples: roots for a spout, and inputs for a bolt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcomes {
    pub finished: u64,
    pub failed: u64,
}

impl Outcomes {
    /// Reads the cumulative counts. Roots that were lost with a process say nothing about the code, and are left out.
    const fn of(stats: &v1::ComponentStats) -> Self {
        let failed = stats.failed.saturating_add(stats.timed_out);
        Self { finished: if stats.is_spout { stats.acked.saturating_add(failed) } else { stats.executed }, failed }
    }

    /// Reads the cumulative counts of input records, with the rejected ones as failures.
    fn of_records(stats: &v1::ComponentStats) -> Self {
        let count = |name| stats.counters.get(name).copied().unwrap_or_default();
        Self { finished: if stats.is_spout { count("records") } else { stats.executed }, failed: count("rejected") }
    }

    fn since(self, earlier: Self) -> Self {
        let failed = self.failed.saturating_sub(earlier.failed);
        // A bolt can fail a tuple that it received in an earlier sample.
        Self { finished: self.finished.saturating_sub(earlier.finished).max(failed), failed }
    }

    const fn plus(self, other: Self) -> Self {
        Self {
            finished: self.finished.saturating_add(other.finished),
            failed: self.failed.saturating_add(other.failed),
        }
    }

    /// Returns the share of failures, or 0 if nothing has finished.
    pub(crate) fn failure_rate(self) -> f64 {
        self.failed as f64 / self.finished.max(1) as f64
    }
}

/// Outcomes over a long and a short period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trend {
    /// The outcomes of the last 30 seconds that had any.
    pub recent: Outcomes,
    /// The outcomes of the last second that had any.
    pub latest: Outcomes,
}

impl Trend {
    const fn plus(self, other: Self) -> Self {
        Self { recent: self.recent.plus(other.recent), latest: self.latest.plus(other.latest) }
    }
}

/// Turns cumulative counts into a [`Trend`].
#[derive(Debug, Default)]
struct Samples {
    total: Outcomes,
    recent: VecDeque<Outcomes>,
}

impl Samples {
    /// Adds the cumulative counts of a sample, and returns their increase.
    fn add(&mut self, total: Outcomes) -> Outcomes {
        let new = total.since(std::mem::replace(&mut self.total, total));
        if new.finished > 0 {
            if self.recent.len() == RECENT_SAMPLES {
                self.recent.pop_front();
            }
            self.recent.push_back(new);
        }
        new
    }

    fn trend(&self) -> Trend {
        let recent = self.recent.iter().copied().fold(Outcomes::default(), Outcomes::plus);
        Trend { recent, latest: self.recent.back().copied().unwrap_or_default() }
    }
}

/// A component's progress over all slots of one topology version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ComponentProgress {
    pub is_spout: bool,
    pub tuples: Trend,
    /// Input records, with the rejected ones as failures. A rejected record's tuple succeeds.
    pub records: Trend,
    /// The time since the last rejected record.
    pub since_rejection: Option<Duration>,
    /// The reason for the last rejected record.
    pub last_rejection: String,
    /// The time since the last success, or since the first sample.
    pub since_success: Duration,
    /// The time from the first to the last failure since the last success.
    pub failing_for: Duration,
    /// The time since the last of those failures.
    pub since_failure: Option<Duration>,
    /// A spout's pending roots.
    pub pending: u64,
    /// The time for which roots have been pending without an ack.
    pub pending_for: Duration,
    /// The time since a sink last wrote rows while it had more than a second of work queued.
    pub since_slow_write: Option<Duration>,
    /// The last error of a failing component.
    pub last_error: String,
    /// The fatal error that the component reports.
    pub fatal: Option<String>,
    /// The issues that the component has raised. Several slots may have one with the same code.
    pub issues: Vec<v1::ComponentIssue>,
}

impl ComponentProgress {
    fn merge(&mut self, other: Self) {
        (self.tuples, self.records) = (self.tuples.plus(other.tuples), self.records.plus(other.records));
        self.since_rejection = self.since_rejection.into_iter().chain(other.since_rejection).min();
        if self.last_rejection.is_empty() {
            self.last_rejection = other.last_rejection;
        }
        self.since_success = self.since_success.min(other.since_success);
        self.failing_for = self.failing_for.max(other.failing_for);
        self.since_failure = self.since_failure.into_iter().chain(other.since_failure).min();
        self.pending = self.pending.saturating_add(other.pending);
        self.pending_for = self.pending_for.max(other.pending_for);
        self.since_slow_write = self.since_slow_write.into_iter().chain(other.since_slow_write).min();
        if self.last_error.is_empty() {
            self.last_error = other.last_error;
        }
        self.fatal = self.fatal.take().or(other.fatal);
        self.issues.extend(other.issues);
    }
}

/// The progress of one topology version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VersionProgress {
    pub components: BTreeMap<String, ComponentProgress>,
    /// The slots that have sent several samples, with the incarnation that sent them.
    pub steady: BTreeMap<SlotId, u64>,
}

#[derive(Debug)]
struct ComponentHistory {
    tuples: Samples,
    records: Samples,
    rejected_at: Option<Instant>,
    succeeded_at: Instant,
    /// The first and last failure since `succeeded_at`.
    failing: Option<(Instant, Instant)>,
    pending_since: Option<Instant>,
    /// The rows that a sink has committed.
    written: u64,
    slow_write_at: Option<Instant>,
}

impl ComponentHistory {
    fn new(now: Instant) -> Self {
        let (tuples, records, written, slow_write_at) = Default::default();
        Self {
            tuples,
            records,
            rejected_at: None,
            succeeded_at: now,
            failing: None,
            pending_since: None,
            written,
            slow_write_at,
        }
    }

    fn add(&mut self, now: Instant, stats: &v1::ComponentStats) {
        if self.records.add(Outcomes::of_records(stats)).failed > 0 {
            self.rejected_at = Some(now);
        }
        let new = self.tuples.add(Outcomes::of(stats));
        if new.finished > new.failed {
            (self.succeeded_at, self.failing, self.pending_since) = (now, None, None);
        } else if new.failed > 0 {
            self.failing = Some((self.failing.map_or(now, |(first, _)| first), now));
        }
        self.pending_since = (stats.is_spout && stats.pending > 0).then(|| self.pending_since.unwrap_or(now));
        let count = |name| stats.counters.get(name).copied().unwrap_or_default();
        let written = count("written").saturating_sub(std::mem::replace(&mut self.written, count("written")));
        let queued =
            ["written", "rejected", "skipped"].map(count).into_iter().fold(stats.executed, u64::saturating_sub);
        if written > 0 && queued > written {
            self.slow_write_at = Some(now);
        }
    }

    fn progress(&self, now: Instant, stats: &v1::ComponentStats) -> ComponentProgress {
        ComponentProgress {
            is_spout: stats.is_spout,
            tuples: self.tuples.trend(),
            records: self.records.trend(),
            since_rejection: self.rejected_at.map(|at| now.duration_since(at)),
            last_rejection: stats.texts.get(REJECTION_METRIC).cloned().unwrap_or_default(),
            since_success: now.duration_since(self.succeeded_at),
            failing_for: self.failing.map_or(Duration::ZERO, |(first, last)| last.duration_since(first)),
            since_failure: self.failing.map(|(_, last)| now.duration_since(last)),
            pending: if stats.is_spout { stats.pending } else { 0 },
            pending_for: self.pending_since.map_or(Duration::ZERO, |since| now.duration_since(since)),
            since_slow_write: self.slow_write_at.map(|at| now.duration_since(at)),
            last_error: if self.tuples.total.failed > 0 { stats.last_error.clone() } else { String::new() },
            fatal: stats.problem.as_ref().filter(|it| it.fatal).map(|it| it.cause.clone()),
            issues: stats.issues.clone(),
        }
    }
}

/// The history of one slot incarnation.
#[derive(Debug, Default)]
pub(crate) struct SlotHistory {
    components: BTreeMap<String, ComponentHistory>,
    samples: u32,
}

impl SlotHistory {
    /// Adds a sample.
    pub(crate) fn add(&mut self, now: Instant, stats: &v1::SlotStats) {
        self.samples = self.samples.saturating_add(1);
        let mut before = std::mem::take(&mut self.components);
        for component in &stats.components {
            let known = before.remove_entry(&component.component);
            let (name, mut history) =
                known.unwrap_or_else(|| (component.component.clone(), ComponentHistory::new(now)));
            history.add(now, component);
            self.components.insert(name, history);
        }
    }

    /// Adds this slot's share to a version's progress. `stats` is the latest sample.
    pub(crate) fn report(&self, now: Instant, slot: &SlotId, stats: &v1::SlotStats, to: &mut VersionProgress) {
        if self.samples > 1 {
            to.steady.insert(slot.clone(), stats.incarnation);
        }
        for component in stats.components.iter().filter(|it| it.tasks > 0) {
            let Some(history) = self.components.get(&component.component) else { continue };
            let progress = history.progress(now, component);
            match to.components.get_mut(&component.component) {
                Some(sum) => sum.merge(progress),
                None => _ = to.components.insert(component.component.clone(), progress),
            }
        }
    }
}

#[cfg(test)]
impl VersionProgress {
    /// Replays one slot's samples of the spout `words`, a second apart. Each gives the acked and failed roots of that
    /// second, and the pending roots at its end.
    pub(crate) fn replay(slot: &SlotId, seconds: &[(u64, u64, u64)]) -> Self {
        Self::replay_with(slot, seconds, |spout, &(acked, failed, pending)| {
            (spout.acked, spout.failed, spout.pending) = (spout.acked + acked, spout.failed + failed, pending);
        })
    }

    /// Like [`replay`](Self::replay), but each sample gives the accepted and rejected records of that second.
    pub(crate) fn replay_records(slot: &SlotId, seconds: &[(u64, u64)]) -> Self {
        Self::replay_with(slot, seconds, |spout, &(accepted, rejected)| {
            spout.acked += accepted + rejected;
            spout.counters.insert("records".to_owned(), spout.acked);
            *spout.counters.entry("rejected".to_owned()).or_default() += rejected;
            spout.texts.insert(REJECTION_METRIC.to_owned(), "division by zero".to_owned());
        })
    }

    /// Replays a sink's samples, each with the rows that it received and wrote in that second.
    pub(crate) fn replay_sink(slot: &SlotId, seconds: &[(u64, u64)]) -> Self {
        Self::replay_with(slot, seconds, |sink, &(received, written)| {
            (sink.component, sink.is_spout, sink.executed) = ("out".to_owned(), false, sink.executed + received);
            *sink.counters.entry("written".to_owned()).or_default() += written;
        })
    }

    fn replay_with<T>(slot: &SlotId, seconds: &[T], update: impl Fn(&mut v1::ComponentStats, &T)) -> Self {
        let (mut history, mut now, mut progress) = (SlotHistory::default(), Instant::now(), Self::default());
        let spout =
            v1::ComponentStats { component: "words".to_owned(), is_spout: true, tasks: 1, ..Default::default() };
        let mut stats = v1::SlotStats { components: vec![spout], ..Default::default() };
        for second in seconds {
            update(&mut stats.components[0], second);
            now += Duration::from_secs(1);
            history.add(now, &stats);
        }
        history.report(now, slot, &stats, &mut progress);
        progress
    }
}
