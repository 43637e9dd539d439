//! Follows each component's successes and failures across metric samples.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use squall_proto::live::{PUBLIC_REJECTION_METRIC, REJECTION_METRIC};
use squall_proto::v1;
use squall_types::cluster::SlotId;
use tokio::time::Instant;

use super::lag::{Growth, LagHistory};

/// The number of samples with finished tuples that make up the recent failure rate. Slots send one a second.
const RECENT_SAMPLES: usize = 30;

/// Counts of finished tuples: roots for a spout, and inputs for a bolt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcomes {
    pub finished: u64,
    pub failed: u64,
}

impl Outcomes {
    /// Reads the cumulative counts. Leaves out roots that were lost with a process, because they do not indicate a
    /// fault in the topology's code.
    const fn of(stats: &v1::ComponentStats) -> Self {
        let failed = stats.failed.saturating_add(stats.timed_out);
        Self { finished: if stats.is_spout { stats.acked.saturating_add(failed) } else { stats.executed }, failed }
    }

    /// Reads the cumulative counts of input records. The records that the counter `bad` counts are treated as failures.
    fn of_records(stats: &v1::ComponentStats, bad: &str) -> Self {
        let count = |name| stats.counters.get(name).copied().unwrap_or_default();
        Self { finished: if stats.is_spout { count("records") } else { stats.executed }, failed: count(bad) }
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
    /// The outcomes of the last 30 seconds in which any tuple finished.
    pub recent: Outcomes,
    /// The outcomes of the last second in which any tuple finished.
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

/// A counter's total since the running processes started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub total: u64,
    /// The time since the counter last increased.
    pub since: Option<Duration>,
}

impl Count {
    fn merge(&mut self, other: Self) {
        self.total = self.total.saturating_add(other.total);
        self.since = self.since.into_iter().chain(other.since).min();
    }
}

/// Turns a cumulative counter into a [`Count`].
#[derive(Debug, Default)]
struct Tally {
    total: u64,
    rose_at: Option<Instant>,
}

impl Tally {
    fn add(&mut self, now: Instant, total: u64) {
        if total > std::mem::replace(&mut self.total, total) {
            self.rose_at = Some(now);
        }
    }

    fn count(&self, now: Instant) -> Count {
        Count { total: self.total, since: self.rose_at.map(|at| now.duration_since(at)) }
    }
}

/// A component's progress over all slots of one topology version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ComponentProgress {
    pub is_spout: bool,
    pub tuples: Trend,
    /// The outcomes of input records, counting rejected records as failures. The tuple of a rejected record succeeds,
    /// so tuple outcomes do not show these.
    pub records: Trend,
    /// The outcomes of input records, counting skipped records as failures.
    pub skips: Trend,
    pub rejected: Count,
    pub skipped: Count,
    pub late: Count,
    /// A bolt's failed tuples.
    pub failed: Count,
    /// A spout's failed roots that it does not replay.
    pub abandoned: Count,
    /// The rise of a source's lag, in the slots where it keeps growing.
    pub lag_growth: Option<Growth>,
    /// The longest time for which a bolt has had rows queued in a slot without taking one.
    pub stuck_for: Duration,
    /// The first line of the reason for the last rejected record. Further lines, such as a traceback, are left out.
    pub last_rejection: String,
    /// The form of `last_rejection` for callers that may not see rows. Empty if the slot sends none.
    pub public_rejection: String,
    /// The time since the last success, or since the first sample.
    pub since_success: Duration,
    /// The time from the first to the last failure since the last success.
    pub failing_for: Duration,
    /// The time since the last failure, if there has been one since the last success.
    pub since_failure: Option<Duration>,
    /// A spout's pending roots.
    pub pending: u64,
    /// The time for which roots have been pending without an ack.
    pub pending_for: Duration,
    /// The time since a sink last wrote rows while it had more than a second of work queued.
    pub since_slow_write: Option<Duration>,
    /// The last error of a failing component.
    pub last_error: String,
    /// The most severe problem that the component reports.
    pub problem: Option<v1::TaskProblem>,
    /// Whether a row has proved the component's options, or `None` if opening proves them.
    pub is_proven: Option<bool>,
    /// The reason to suspect a mistyped name.
    pub doubt: Option<String>,
    /// Whether the component's tasks are stopped in a slot, as between generations.
    pub is_stopped: bool,
    /// The issues that the component has raised. Several slots may have one with the same code.
    pub issues: Vec<v1::ComponentIssue>,
}

impl ComponentProgress {
    /// Returns the fatal error that the component reports.
    pub(crate) fn fatal(&self) -> Option<&str> {
        self.problem.as_ref().filter(|it| it.fatal).map(|it| it.cause.as_str())
    }

    fn merge(&mut self, other: Self) {
        (self.tuples, self.records) = (self.tuples.plus(other.tuples), self.records.plus(other.records));
        self.skips = self.skips.plus(other.skips);
        self.rejected.merge(other.rejected);
        self.skipped.merge(other.skipped);
        self.late.merge(other.late);
        self.failed.merge(other.failed);
        self.abandoned.merge(other.abandoned);
        self.lag_growth = self.lag_growth.into_iter().chain(other.lag_growth).reduce(|one, other| Growth {
            from: one.from.saturating_add(other.from),
            to: one.to.saturating_add(other.to),
        });
        self.stuck_for = self.stuck_for.max(other.stuck_for);
        if self.last_rejection.is_empty() {
            self.last_rejection = other.last_rejection;
            self.public_rejection = other.public_rejection;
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
        self.problem = self.problem.take().into_iter().chain(other.problem).min_by_key(|it| !it.fatal);
        self.is_proven = self.is_proven.max(other.is_proven);
        self.doubt = self.doubt.take().or(other.doubt);
        self.is_stopped |= other.is_stopped;
        self.issues.extend(other.issues);
    }
}

/// The progress of one topology version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VersionProgress {
    pub components: BTreeMap<String, ComponentProgress>,
    /// The slots that have a recent sample, with the incarnation that sent it.
    pub reporting: BTreeMap<SlotId, u64>,
    /// The slots that have sent several samples, with the incarnation that sent them.
    pub steady: BTreeMap<SlotId, u64>,
    /// The components that have not finished their first attempt to open.
    pub opening: Vec<String>,
    /// The number of the latest rebuild that has finished, or 0 if none is known.
    pub rebuild: u64,
}

#[derive(Debug)]
struct ComponentHistory {
    tuples: Samples,
    records: Samples,
    skips: Samples,
    rejected: Tally,
    skipped: Tally,
    late: Tally,
    failed: Tally,
    abandoned: Tally,
    lag: LagHistory,
    /// The rows that a bolt has taken, and the last time at which that count rose or its queue was empty.
    taken: (u64, Instant),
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
        let (tuples, records, skips, written, slow_write_at) = Default::default();
        let (rejected, skipped, late, failed, abandoned) = Default::default();
        Self {
            tuples,
            records,
            skips,
            rejected,
            skipped,
            late,
            failed,
            abandoned,
            lag: LagHistory::new(now),
            taken: (0, now),
            succeeded_at: now,
            failing: None,
            pending_since: None,
            written,
            slow_write_at,
        }
    }

    fn add(&mut self, now: Instant, stats: &v1::ComponentStats) {
        let count = |name| stats.counters.get(name).copied().unwrap_or_default();

        // No row of a snapshot is acked before its end, so reading more of it counts as progress.
        let read = self.records.add(Outcomes::of_records(stats, "rejected"));
        if read.finished > 0 && is_in_snapshot(stats) {
            self.pending_since = None;
        }

        self.skips.add(Outcomes::of_records(stats, "skipped"));
        self.rejected.add(now, count("rejected"));
        self.skipped.add(now, count("skipped"));
        self.late.add(now, count("late"));
        self.failed.add(now, stats.failed);
        self.abandoned.add(now, stats.given_up);
        self.lag.add(now, stats);
        if stats.queued_rows == 0 || stats.executed != self.taken.0 {
            self.taken = (stats.executed, now);
        }
        let new = self.tuples.add(Outcomes::of(stats));
        if new.finished > new.failed {
            (self.succeeded_at, self.failing, self.pending_since) = (now, None, None);
        } else if new.failed > 0 {
            self.failing = Some((self.failing.map_or(now, |(first, _)| first), now));
        }
        self.pending_since = (stats.is_spout && stats.pending > 0).then(|| self.pending_since.unwrap_or(now));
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
            skips: self.skips.trend(),
            rejected: self.rejected.count(now),
            skipped: self.skipped.count(now),
            late: self.late.count(now),
            failed: self.failed.count(now),
            abandoned: self.abandoned.count(now),
            lag_growth: self.lag.growth(stats),
            stuck_for: now.duration_since(self.taken.1),
            last_rejection: stats.texts.get(REJECTION_METRIC).and_then(|it| it.lines().next()).unwrap_or("").to_owned(),
            public_rejection: stats.texts.get(PUBLIC_REJECTION_METRIC).cloned().unwrap_or_default(),
            since_success: now.duration_since(self.succeeded_at),
            failing_for: self.failing.map_or(Duration::ZERO, |(first, last)| last.duration_since(first)),
            since_failure: self.failing.map(|(_, last)| now.duration_since(last)),
            pending: if stats.is_spout { stats.pending } else { 0 },
            pending_for: self.pending_since.map_or(Duration::ZERO, |since| now.duration_since(since)),
            since_slow_write: self.slow_write_at.map(|at| now.duration_since(at)),
            last_error: if self.tuples.total.failed > 0 { stats.last_error.clone() } else { String::new() },
            problem: stats.problem.clone(),
            is_proven: stats.proven,
            doubt: stats.doubt.clone(),
            is_stopped: stats.stopped,
            issues: stats.issues.clone(),
        }
    }
}

/// Returns `true` if a source is loading the existing rows of its tables.
pub(crate) fn is_in_snapshot(stats: &v1::ComponentStats) -> bool {
    stats.gauges.get("in_snapshot").is_some_and(|it| *it > 0)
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
        to.reporting.insert(slot.clone(), stats.incarnation);
        to.rebuild = to.rebuild.max(stats.checkpoints.as_ref().map_or(0, |it| it.rebuild));
        if self.samples > 1 {
            to.steady.insert(slot.clone(), stats.incarnation);
        }
        for component in stats.components.iter().filter(|it| it.tasks > 0) {
            let Some(history) = self.components.get(&component.component) else { continue };
            to.opening.extend(component.opening.then(|| component.component.clone()));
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
            spout.texts.insert(REJECTION_METRIC.to_owned(), "division by zero\nTraceback".to_owned());
        })
    }

    /// Replays a sink's samples, each with the rows that it received and wrote in that second.
    pub(crate) fn replay_sink(slot: &SlotId, seconds: &[(u64, u64)]) -> Self {
        Self::replay_with(slot, seconds, |sink, &(received, written)| {
            (sink.component, sink.is_spout, sink.executed) = ("out".to_owned(), false, sink.executed + received);
            *sink.counters.entry("written".to_owned()).or_default() += written;
        })
    }

    /// Replays samples of the spout `words`, each of which `update` derives from the one before.
    pub(crate) fn replay_with<T>(slot: &SlotId, seconds: &[T], update: impl Fn(&mut v1::ComponentStats, &T)) -> Self {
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
