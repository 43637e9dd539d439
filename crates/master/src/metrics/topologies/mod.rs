//! Metrics by topology and component, which the leader sums up from the slots' samples.
//!
//! A plain sum of the slots' counters would drop whenever one slot restarts, and Prometheus would read the drop as a
//! reset followed by a burst. The leader therefore adds up each slot's increase since its previous sample.

mod encode;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_proto::v1::{self, ComponentStats};
use squall_types::Spread;

pub(crate) use encode::Exported;

/// The maximum number of exported components, over all topologies.
const MAX_COMPONENTS: usize = 1_000;
/// The maximum number of user metrics of each kind (counter, gauge, histogram) per component.
const MAX_USER_METRICS: usize = 16;

/// A number in a component's sample.
struct Field {
    name: &'static str,
    help: &'static str,
    read: fn(&ComponentStats) -> u64,
}

const fn field(name: &'static str, help: &'static str, read: fn(&ComponentStats) -> u64) -> Field {
    Field { name, help, read }
}

/// The fields that are exported as counters. For names that end in `_seconds`, the sample's value is in nanoseconds.
const COUNTERS: [Field; 12] = [
    field("executed", "Rows received by a bolt, or calls to a spout.", |it| it.executed),
    field("emitted", "Rows emitted.", |it| it.emitted),
    field("acked", "Rows acked by a bolt, or completed roots of a spout.", |it| it.acked),
    field("failed", "Rows failed by a bolt, or failed roots of a spout.", |it| it.failed),
    field("timed_out", "Roots that timed out.", |it| it.timed_out),
    field("lost", "Roots that were lost with a slot.", |it| it.lost),
    field("abandoned", "Failed roots that are not replayed.", |it| it.given_up),
    field("errors", "Calls that returned an error.", |it| it.errors),
    field("panics", "Calls that panicked.", |it| it.panics),
    field("restarts", "Restarts after a panic.", |it| it.restarts),
    field("busy_seconds", "Time spent in the component's code, over all tasks.", |it| it.busy_ns),
    field("blocked_seconds", "Time spent waiting for downstream queues, over all lanes.", |it| it.blocked_ns),
];

const GAUGES: [Field; 5] = [
    field("tasks", "Running tasks.", |it| it.tasks.into()),
    field("lanes", "Running lanes.", |it| it.lanes.into()),
    field("pending_roots", "Roots that are neither acked nor failed.", |it| it.pending),
    field("queued_rows", "Rows that are queued or being processed.", |it| it.queued_rows),
    field("queue_capacity_rows", "Capacity of the queues, or 0 for a chained bolt.", |it| it.bound_rows),
];

type ReadSpread = fn(&ComponentStats) -> Option<&v1::Spread>;

const LATENCIES: [(&str, &str, ReadSpread); 3] = [
    ("execute_latency_seconds", "Time in `execute` per row.", |it| it.execute.as_ref()),
    ("process_latency_seconds", "Time from a row's delivery to its ack.", |it| it.process.as_ref()),
    ("complete_latency_seconds", "Time from a root's emission to its ack.", |it| it.complete.as_ref()),
];

/// One component's metrics over all slots.
#[derive(Debug, Default)]
struct Component {
    counters: [u64; COUNTERS.len()],
    latencies: [Spread; LATENCIES.len()],
    user_counters: BTreeMap<String, u64>,
    user_histograms: BTreeMap<String, Spread>,
    current: Current,
}

/// The gauges, which are recomputed from the latest samples instead of accumulated.
#[derive(Debug, Default)]
struct Current {
    gauges: [u64; GAUGES.len()],
    user_gauges: BTreeMap<String, i64>,
    /// The lowest watermark of the active tasks, in microseconds.
    watermark: Option<i64>,
}

/// The metrics of all topologies. Empty unless this master leads.
#[derive(Debug, Default)]
pub(crate) struct Topologies {
    /// The metrics of each component, by topology and component.
    components: BTreeMap<(String, String), Component>,
    /// The previous sample of each slot, by worker and slot number.
    previous: BTreeMap<(String, u32), v1::SlotStats>,
    /// The number of components and user metrics that the last update left out.
    omitted: u64,
    /// The checkpoints of each topology's newest generation.
    checkpoints: BTreeMap<String, v1::CheckpointStats>,
    cluster_health: Option<v1::Health>,
    health: BTreeMap<String, v1::Health>,
    /// The number of health issues, by error code and severity.
    issues: BTreeMap<(String, v1::Health), u64>,
}

impl Topologies {
    /// Replaces the health of the cluster and of the named topologies.
    pub(crate) fn set_health(&mut self, names: impl Iterator<Item = String>, issues: &[v1::Concern]) {
        self.cluster_health = Some(issues.iter().map(v1::Concern::health).max().unwrap_or(v1::Health::Green));
        self.health = names.map(|name| (name, v1::Health::Green)).collect();
        self.issues.clear();
        for issue in issues {
            *self.issues.entry((issue.code.clone(), issue.health())).or_default() += 1;
            if let Some(health) = crate::health::issues::topology_of(issue).and_then(|name| self.health.get_mut(name)) {
                *health = issue.health().max(*health);
            }
        }
    }

    /// Adds a round of samples. `leading` is the time since this master became the leader.
    pub(crate) fn add(&mut self, samples: Vec<v1::SlotStats>, silent: &[v1::SilentSlot], leading: Duration) {
        let id = |slot: &Option<v1::Slot>| slot.as_ref().map_or_default(|it| (it.worker.clone(), it.number));
        let mut previous = std::mem::take(&mut self.previous);
        self.previous.extend(silent.iter().filter_map(|it| previous.remove_entry(&id(&it.slot))));
        self.components.values_mut().for_each(|it| it.current = Current::default());
        self.omitted = 0;
        self.checkpoints.clear();
        for sample in samples {
            if let Some(report) = &sample.checkpoints
                && self.checkpoints.get(&sample.topology).is_none_or(|known| known.generation < report.generation)
            {
                self.checkpoints.insert(sample.topology.clone(), report.clone());
            }
            let same_process =
                |it: &v1::SlotStats| (it.incarnation, &it.topology) == (sample.incarnation, &sample.topology);
            let before = previous.remove(&id(&sample.slot)).filter(|it| same_process(it) && it.at_ns <= sample.at_ns);
            // Count only the increase of a process that is older than this term, because the previous leader counted
            // its totals.
            let is_old = Duration::from_nanos(sample.at_ns) > leading;
            self.add_slot(&sample, before.as_ref().or(is_old.then_some(&sample)));
            self.previous.insert(id(&sample.slot), sample);
        }
        let running: BTreeSet<_> = self
            .previous
            .values()
            .flat_map(|slot| slot.components.iter().map(|it| (&slot.topology, &it.component)))
            .collect();
        self.components.retain(|(topology, component), _| running.contains(&(topology, component)));
    }

    fn add_slot(&mut self, sample: &v1::SlotStats, before: Option<&v1::SlotStats>) {
        let before: BTreeMap<_, _> =
            before.iter().flat_map(|it| &it.components).map(|it| (&it.component, it)).collect();
        let zero = ComponentStats::default();
        for now in &sample.components {
            let key = (sample.topology.clone(), now.component.clone());
            self.omitted += match bounded(&mut self.components, &key, MAX_COMPONENTS) {
                Some(component) => component.add(now, before.get(&now.component).copied().unwrap_or(&zero)),
                None => 1,
            };
        }
    }
}

impl Component {
    /// Returns the number of user metrics that exceed the limit.
    fn add(&mut self, now: &ComponentStats, before: &ComponentStats) -> u64 {
        for (total, field) in self.counters.iter_mut().zip(&COUNTERS) {
            *total = total.saturating_add((field.read)(now).saturating_sub((field.read)(before)));
        }
        for (total, field) in self.current.gauges.iter_mut().zip(&GAUGES) {
            *total = total.saturating_add((field.read)(now));
        }
        for (total, (_, _, read)) in self.latencies.iter_mut().zip(&LATENCIES) {
            total.merge(&increase(read(now), read(before)));
        }
        let watermark = now.event_time.filter(|it| !it.idle).and_then(|it| it.watermark).filter(|it| *it < i64::MAX);
        self.current.watermark = self.current.watermark.into_iter().chain(watermark).min();

        let mut exported = 0;
        for (name, value) in sorted(&now.counters) {
            let Some(total) = bounded(&mut self.user_counters, name, MAX_USER_METRICS) else { continue };
            *total = total.saturating_add(value.saturating_sub(before.counters.get(name).copied().unwrap_or(0)));
            exported += 1;
        }
        for (name, value) in sorted(&now.gauges) {
            let Some(total) = bounded(&mut self.current.user_gauges, name, MAX_USER_METRICS) else { continue };
            *total = total.saturating_add(*value);
            exported += 1;
        }
        for (name, spread) in sorted(&now.histograms) {
            let Some(total) = bounded(&mut self.user_histograms, name, MAX_USER_METRICS) else { continue };
            total.merge(&increase(Some(spread), before.histograms.get(name)));
            exported += 1;
        }
        (now.counters.len() + now.gauges.len() + now.histograms.len() - exported) as u64
    }
}

/// Sorts metrics by name, so that a limit on their number selects the same ones in every round.
fn sorted<'a, T: 'a>(metrics: impl IntoIterator<Item = (&'a String, &'a T)>) -> BTreeMap<&'a String, &'a T> {
    metrics.into_iter().collect()
}

/// Returns the entry for `key`, and creates it unless the map is full.
fn bounded<'a, K: Ord + Clone, V: Default>(map: &'a mut BTreeMap<K, V>, key: &K, limit: usize) -> Option<&'a mut V> {
    if map.len() < limit && !map.contains_key(key) {
        map.insert(key.clone(), V::default());
    }
    map.get_mut(key)
}

fn increase(now: Option<&v1::Spread>, before: Option<&v1::Spread>) -> Spread {
    let [now, before] = [now, before].map(|it| it.map_or_default(Spread::from));
    now.since(&before)
}
