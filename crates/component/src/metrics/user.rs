//! User-defined counters, gauges, histograms and text metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use parking_lot::Mutex;
use squall_types::{Spread, TaskId};

use super::{Latency, LatencySnapshot};
use crate::health::{ComponentIssue, HealthRegistry, HealthReporter, Report};
use crate::live::Live;
use crate::task::TaskInfo;

/// The text metric that holds a component's first fatal error.
const FATAL_METRIC: &str = "squall.fatal";
/// The text metric that holds a component's open issues as JSON.
const ISSUES_METRIC: &str = "squall.issues";

/// A monotonically increasing counter.
#[derive(Clone, Debug, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    /// Adds one.
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A number that goes up and down.
#[derive(Clone, Debug, Default)]
pub struct Gauge {
    /// The value that any of the component's tasks in this slot set last.
    shared: Arc<AtomicI64>,
    /// The value that this task set last.
    own: Arc<AtomicI64>,
}

/// A gauge and the last value of each task that uses it, by lane and task.
#[derive(Debug, Default)]
struct GaugeEntry {
    shared: Arc<AtomicI64>,
    tasks: BTreeMap<(u16, TaskId), Arc<AtomicI64>>,
    /// Snapshots show the sum over the tasks instead of the value set last.
    summed: bool,
}

impl GaugeEntry {
    fn value(&self) -> i64 {
        let sum = || self.tasks.values().map(|own| own.load(Relaxed)).fold(0, i64::saturating_add);
        if self.summed { sum() } else { self.shared.load(Relaxed) }
    }
}

impl Gauge {
    /// Sets the value.
    pub fn set(&self, value: i64) {
        self.own.store(value, Relaxed);
        self.shared.store(value, Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> i64 {
        self.shared.load(Relaxed)
    }
}

/// A histogram of integers with a precision of two significant digits.
#[derive(Clone, Debug, Default)]
pub struct Histogram(Arc<Mutex<Latency>>);

impl Histogram {
    /// Records a value.
    pub fn record(&self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records a value `count` times.
    pub fn record_n(&self, value: u64, count: u64) {
        self.0.lock().record(value, count);
    }

    fn snapshot(&self) -> LatencySnapshot {
        LatencySnapshot::of(&self.0.lock())
    }

    fn spread(&self) -> Spread {
        self.0.lock().spread()
    }
}

/// A metric that holds a short string, such as a component's latest result.
#[derive(Clone, Debug, Default)]
pub struct Text(Arc<Mutex<String>>);

impl Text {
    /// The maximum length in bytes.
    pub const LONGEST: usize = 16 << 10;

    /// Sets the value, truncating it to [`LONGEST`](Self::LONGEST) bytes.
    pub fn set(&self, text: &str) {
        let mut kept = self.0.lock();
        kept.clear();
        kept.push_str(&text[..text.floor_char_boundary(Self::LONGEST)]);
    }

    /// Returns the current value.
    pub fn get(&self) -> String {
        self.0.lock().clone()
    }
}

#[derive(Debug, Default)]
struct Registry {
    counters: BTreeMap<String, Counter>,
    gauges: BTreeMap<String, GaugeEntry>,
    histograms: BTreeMap<String, Histogram>,
    texts: BTreeMap<String, Text>,
}

/// A component's user-defined metrics, shared by its tasks and identified by name.
#[derive(Clone, Debug, Default)]
pub struct UserMetrics {
    registry: Arc<Mutex<Registry>>,
    health: Arc<HealthRegistry>,
    live: Arc<Live>,
    lane: u16,
}

/// The values of user-defined metrics at one point in time.
#[derive(Clone, Debug, Default)]
pub struct UserSnapshot {
    /// Counters by name.
    pub counters: BTreeMap<String, u64>,
    /// Gauges by name.
    pub gauges: BTreeMap<String, i64>,
    /// Histograms by name.
    pub histograms: BTreeMap<String, LatencySnapshot>,
    /// Histogram buckets by name.
    pub spreads: BTreeMap<String, Spread>,
    /// Non-empty text metrics by name.
    pub texts: BTreeMap<String, String>,
}

impl UserSnapshot {
    /// Returns the problem that the component is retrying, if any, and the issues that it has not resolved.
    pub fn issues(&self) -> Vec<ComponentIssue> {
        self.texts.get(ISSUES_METRIC).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// Returns the first [fatal](HealthReporter::fatal) error of the component's tasks.
    pub fn fatal_error(&self) -> Option<&str> {
        self.texts.get(FATAL_METRIC).map(String::as_str)
    }
}

impl UserMetrics {
    fn with<T>(&self, f: impl FnOnce(&mut Registry) -> T) -> T {
        f(&mut self.registry.lock())
    }

    /// Returns the named counter, creating it if needed.
    pub fn counter(&self, name: &str) -> Counter {
        self.with(|r| r.counters.entry(name.to_owned()).or_default().clone())
    }

    /// Returns the named gauge, creating it if needed.
    pub fn gauge(&self, name: &str) -> Gauge {
        self.task_gauge(name, TaskId::new(0))
    }

    /// Returns a task's handle to the gauge with this name.
    pub(crate) fn task_gauge(&self, name: &str, task: TaskId) -> Gauge {
        self.with(|r| {
            let entry = r.gauges.entry(name.to_owned()).or_default();
            Gauge { shared: entry.shared.clone(), own: entry.tasks.entry((self.lane, task)).or_default().clone() }
        })
    }

    /// Returns the named histogram, creating it if needed.
    pub fn histogram(&self, name: &str) -> Histogram {
        self.with(|r| r.histograms.entry(name.to_owned()).or_default().clone())
    }

    /// Returns the named text metric, creating it if needed.
    pub fn text(&self, name: &str) -> Text {
        self.with(|r| r.texts.entry(name.to_owned()).or_default().clone())
    }

    /// Returns the metrics of the next generation, in which `tasks` continue with the handles that they have. Counts
    /// restart at zero, because their readers add up the generations.
    pub(crate) fn carry_over(&self, failed: tokio::sync::watch::Sender<bool>, tasks: &BTreeSet<TaskId>) -> Self {
        self.health.reopen(failed, tasks);
        self.with(|registry| {
            for counter in registry.counters.values() {
                counter.0.store(0, Relaxed);
            }
            for histogram in registry.histograms.values() {
                *histogram.0.lock() = Latency::default();
            }
            for gauge in registry.gauges.values_mut() {
                gauge.tasks.retain(|(_, task), _| tasks.contains(task));
            }
        });
        Self { live: Arc::default(), ..self.clone() }
    }

    /// Returns the current values.
    pub fn snapshot(&self) -> UserSnapshot {
        // The fatal error and the issues are stored among the texts, where released programs read them. `UserSnapshot`
        // cannot get another field, because users construct it.
        let issues = Some(self.health.open_issues()).filter(|issues| !issues.is_empty());
        let issues = issues.and_then(|issues| serde_json::to_string(&issues).ok());
        self.with(|r| UserSnapshot {
            counters: r.counters.iter().map(|(name, counter)| (name.clone(), counter.get())).collect(),
            gauges: r.gauges.iter().map(|(name, gauge)| (name.clone(), gauge.value())).collect(),
            histograms: r.histograms.iter().map(|(name, h)| (name.clone(), h.snapshot())).collect(),
            spreads: r.histograms.iter().map(|(name, h)| (name.clone(), h.spread())).collect(),
            texts: r
                .texts
                .iter()
                .map(|(name, text)| (name.clone(), text.get()))
                .filter(|(_, it)| !it.is_empty())
                .chain(self.health.first_fatal().map(|cause| (FATAL_METRIC.to_owned(), cause)))
                .chain(issues.map(|json| (ISSUES_METRIC.to_owned(), json)))
                .collect(),
        })
    }
}

/// The methods of [`UserMetrics`] that only the runtime calls.
pub trait UserMetricsExt {
    /// Creates empty metrics. `failed` is set when a task reports a fatal error.
    fn new(failed: tokio::sync::watch::Sender<bool>) -> Self;

    /// Returns the component's taps and view.
    fn live(&self) -> &Arc<Live>;

    /// Returns a new health reporter for a task.
    fn health(&self, info: &TaskInfo) -> HealthReporter;

    /// Returns the current fatal errors of this lane's tasks.
    fn fatal_errors(&self) -> Vec<(TaskId, String)>;

    /// Returns `true` if a task has rejected a row.
    fn has_rejected(&self) -> bool;

    /// Returns `true` if a task has not finished its first attempt to open.
    fn is_opening(&self) -> bool;

    /// Returns whether a row has proved the connection, or `None` if opening proves it.
    fn is_proven(&self) -> Option<bool>;

    /// Returns the reason to suspect a mistyped name.
    fn doubt(&self) -> Option<String>;

    /// Returns the most severe current health report.
    fn report(&self) -> Option<Report>;

    /// Returns the issues that were raised recently.
    fn recent_issues(&self) -> Vec<ComponentIssue>;

    /// Keeps the current problems for the final snapshot of a slot that is stopping.
    fn close(&self);

    /// Returns a handle to the same metrics for the tasks of one lane.
    fn for_lane(&self, lane: u16) -> Self;

    /// Returns a task's part of a gauge that snapshots sum over all tasks.
    fn summed_gauge(&self, name: &str, task: TaskId) -> Gauge;

    /// Withdraws the gauges and reports of a task that has left this lane, because its new slot reports them.
    fn retire(&self, task: TaskId);
}

impl UserMetricsExt for UserMetrics {
    fn new(failed: tokio::sync::watch::Sender<bool>) -> Self {
        Self { health: Arc::new(HealthRegistry::new(failed)), ..Self::default() }
    }

    fn has_rejected(&self) -> bool {
        self.with(|registry| registry.counters.get("rejected").is_some_and(|counter| counter.get() > 0))
    }

    fn live(&self) -> &Arc<Live> {
        &self.live
    }

    fn health(&self, info: &TaskInfo) -> HealthReporter {
        self.health.reporter(info.component.clone(), self.lane, info.task)
    }

    fn fatal_errors(&self) -> Vec<(TaskId, String)> {
        self.health.fatal_errors(self.lane)
    }

    fn is_opening(&self) -> bool {
        self.health.is_opening()
    }

    fn is_proven(&self) -> Option<bool> {
        self.health.is_proven()
    }

    fn doubt(&self) -> Option<String> {
        self.health.doubt()
    }

    fn report(&self) -> Option<Report> {
        self.health.worst()
    }

    fn recent_issues(&self) -> Vec<ComponentIssue> {
        self.health.recent_issues()
    }

    fn close(&self) {
        self.health.close();
    }

    fn for_lane(&self, lane: u16) -> Self {
        Self { lane, ..self.clone() }
    }

    fn summed_gauge(&self, name: &str, task: TaskId) -> Gauge {
        let Gauge { own, .. } = self.task_gauge(name, task);
        self.with(|r| r.gauges.entry(name.to_owned()).or_default().summed = true);
        Gauge { shared: own.clone(), own }
    }

    fn retire(&self, task: TaskId) {
        self.health.retire(self.lane, task);
        self.with(|r| {
            r.gauges.retain(|_, entry| {
                if let Some(own) = entry.tasks.remove(&(self.lane, task)) {
                    let other = entry.tasks.values().map(|value| value.load(Relaxed)).find(|value| *value != 0);
                    // Keep the value if another task has set it since.
                    let _ = entry.shared.compare_exchange(own.load(Relaxed), other.unwrap_or(0), Relaxed, Relaxed);
                }
                !entry.tasks.is_empty()
            });
        });
    }
}

/// The methods of [`UserSnapshot`] that only the runtime calls.
pub trait UserSnapshotExt {
    /// Sets the component's [fatal error](UserSnapshot::fatal_error).
    fn set_fatal_error(&mut self, cause: String);

    /// Returns the text metrics, without the entries that hold the fatal error and the issues.
    fn text_metrics(&self) -> impl Iterator<Item = (&String, &String)>;
}

impl UserSnapshotExt for UserSnapshot {
    fn set_fatal_error(&mut self, cause: String) {
        self.texts.insert(FATAL_METRIC.to_owned(), cause);
    }

    fn text_metrics(&self) -> impl Iterator<Item = (&String, &String)> {
        self.texts.iter().filter(|(name, _)| ![FATAL_METRIC, ISSUES_METRIC].contains(&name.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summed_gauge_leaves_out_tasks_that_have_migrated_away() {
        let metrics = UserMetrics::default();
        for task in 1..=3 {
            metrics.summed_gauge("lag", TaskId::new(task)).set(i64::from(task) * 10);
        }
        assert_eq!(metrics.snapshot().gauges["lag"], 60);
        metrics.retire(TaskId::new(2));
        assert_eq!(metrics.snapshot().gauges["lag"], 40);
    }

    #[test]
    fn a_text_keeps_its_last_value_truncated_at_a_character_boundary() {
        let metrics = UserMetrics::default();
        let text = metrics.text("found");
        assert!(metrics.snapshot().texts.is_empty());
        text.set("first");
        metrics.text("found").set(&"ä".repeat(Text::LONGEST));
        assert_eq!(metrics.snapshot().texts["found"], "ä".repeat(Text::LONGEST / 2));
    }
}
