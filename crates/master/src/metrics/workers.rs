//! The workers' metrics, which the leader exports from their heartbeats, so that Prometheus needs only the masters.
//!
//! Each series has the name that it has on the worker, and the further label `worker`.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use squall_control::State;
use squall_proto::v1;

use crate::soft_state::{DaemonReport, View};

/// The most values of the label `kind` that one worker can have in a family.
const MAX_KINDS: usize = 8;
/// The longest label value that a worker can choose.
const MAX_LABEL_BYTES: usize = 64;

/// A registered worker.
#[derive(Debug)]
struct Worker {
    name: String,
    cpu_capacity_percent: u32,
    /// `None` while the worker is not connected.
    report: Option<Arc<DaemonReport>>,
    /// The topology of each assigned slot.
    topologies: Vec<(u16, String)>,
}

/// A value, with its labels other than `worker`.
type Sample = (Vec<(&'static str, String)>, f64);

/// A family of series.
struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    /// Returns a worker's samples, or `None` if it has not reported them.
    read: fn(&Worker) -> Option<Vec<Sample>>,
}

const fn gauge(name: &'static str, help: &'static str, read: fn(&Worker) -> Option<Vec<Sample>>) -> Family {
    Family { name, help, kind: MetricType::Gauge, read }
}

const fn counter(name: &'static str, help: &'static str, read: fn(&Worker) -> Option<Vec<Sample>>) -> Family {
    Family { name, help, kind: MetricType::Counter, read }
}

const FAMILIES: [Family; 20] = [
    gauge("linked", "1 if the worker is connected to the leader, otherwise 0.", |it| one(it.report.is_some().into())),
    gauge("build_info", "The worker's release.", |it| {
        let release = Some(&it.report.as_ref()?.release).filter(|release| is_label(release))?;
        Some(vec![(vec![("version", release.clone())], 1.0)])
    }),
    gauge(
        "certificate_expiry_timestamp_seconds",
        "Unix time at which the worker's certificate or its CA expires.",
        |it| by_kind(&it.metrics()?.certificate_expiry),
    ),
    gauge("slots", "Slots in use, by state.", |it| by_kind(&it.metrics()?.slots)),
    counter("slot_starts", "Slot processes started.", |it| one(it.metrics()?.slot_starts)),
    counter("slot_failures", "Slot processes that exited unexpectedly.", |it| one(it.metrics()?.slot_failures)),
    gauge("revision", "Log revision of the applied desired state.", |it| one(it.metrics()?.revision)),
    gauge("packages", "Packages on the worker's disk.", |it| one(it.metrics()?.packages)),
    gauge("package_size_bytes", "Size of the packages on the worker's disk.", |it| one(it.metrics()?.package_bytes)),
    counter("connections_refused", "Connections refused before a request, by port.", |it| {
        by_kind(&it.metrics()?.connections_refused)
    }),
    gauge("cpu_cores", "Cores that the daemon and its slots use.", |it| {
        Some(vec![(Vec::new(), cores(it.usage()?.total?.cpu_percent))])
    }),
    gauge("cpu_capacity_cores", "Cores that the worker offers.", |it| {
        Some(vec![(Vec::new(), cores(it.cpu_capacity_percent))])
    }),
    gauge("memory_bytes", "Proportional memory of the daemon and its slots.", |it| {
        one(it.usage()?.total?.memory_bytes)
    }),
    gauge("memory_available_bytes", "Memory left on the machine or in the cgroup.", |it| {
        one(it.usage()?.memory_available_bytes)
    }),
    gauge("disk_bytes", "Size of the packages, and of the running slots' state and logs.", |it| {
        one(it.usage()?.total?.disk_bytes)
    }),
    gauge("disk_available_bytes", "Free space in the data directory's file system.", |it| {
        one(it.usage()?.disk_available_bytes)
    }),
    gauge("disk_size_bytes", "Size of the data directory's file system.", |it| one(it.usage()?.disk_size_bytes)),
    gauge("slot_cpu_cores", "Cores that a slot and its child processes use.", |it| {
        it.by_slot(|slot| cores(slot.cpu_percent))
    }),
    gauge("slot_memory_bytes", "Proportional memory of a slot and its child processes.", |it| {
        it.by_slot(|slot| slot.memory_bytes as f64)
    }),
    gauge("slot_disk_bytes", "Size of a slot's state files and logs.", |it| it.by_slot(|slot| slot.disk_bytes as f64)),
];

fn one(value: u64) -> Option<Vec<Sample>> {
    Some(vec![(Vec::new(), value as f64)])
}

fn cores(percent: u32) -> f64 {
    f64::from(percent) / 100.0
}

fn by_kind(values: &HashMap<String, u64>) -> Option<Vec<Sample>> {
    let mut kinds: Vec<_> = values.iter().filter(|(kind, _)| is_label(kind)).collect();
    kinds.sort();
    kinds.truncate(MAX_KINDS);
    Some(kinds.into_iter().map(|(kind, value)| (vec![("kind", kind.clone())], *value as f64)).collect())
}

/// Returns `true` if a worker's text is a plain label value. One malformed line would fail the whole scrape.
fn is_label(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-+".contains(&byte);
    (1..=MAX_LABEL_BYTES).contains(&text.len()) && text.bytes().all(is_plain)
}

impl Worker {
    fn metrics(&self) -> Option<&v1::WorkerMetrics> {
        self.report.as_ref()?.metrics.as_ref()
    }

    fn usage(&self) -> Option<&v1::WorkerUsage> {
        self.report.as_ref()?.usage.as_ref()
    }

    fn by_slot(&self, read: fn(&v1::Usage) -> f64) -> Option<Vec<Sample>> {
        let measured = &self.usage()?.slots;
        let mut samples = Vec::new();
        for (number, topology) in &self.topologies {
            if let Some(usage) = measured.get(&u32::from(*number)) {
                samples.push((vec![("topology", topology.clone()), ("slot", number.to_string())], read(usage)));
            }
        }
        Some(samples)
    }
}

/// A shared handle to the workers' metrics. It is empty unless this master leads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exported(Arc<Mutex<Vec<Worker>>>);

impl Exported {
    /// Replaces all series. `view` is `None` on a follower.
    pub(crate) fn set(&self, state: &State, view: Option<&View>) {
        let mut workers = Vec::new();
        if let Some(view) = view {
            for (name, worker) in state.workers() {
                let topologies = state.slots_on(name).map(|(slot, topology)| (slot.number, topology.to_string()));
                workers.push(Worker {
                    name: name.to_string(),
                    cpu_capacity_percent: worker.registration.capacity.cpu_percent,
                    report: view.daemons.get(name).cloned(),
                    topologies: topologies.collect(),
                });
            }
        }
        *self.0.lock() = workers;
    }
}

impl Collector for Exported {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let workers = self.0.lock();
        for family in &FAMILIES {
            let mut samples = Vec::new();
            for worker in workers.iter() {
                for (mut labels, value) in (family.read)(worker).unwrap_or_default() {
                    labels.insert(0, ("worker", worker.name.clone()));
                    samples.push((labels, value));
                }
            }
            if samples.is_empty() {
                continue;
            }

            let mut out = out.encode_descriptor(family.name, family.help, None, family.kind)?;
            for (labels, value) in samples {
                let mut out = out.encode_family(&labels)?;
                match family.kind {
                    MetricType::Counter => out.encode_counter::<NoLabelSet, _, u64>(&value, None)?,
                    _ => out.encode_gauge(&value)?,
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;
    use crate::testing::{History, slot, worker};

    #[test]
    fn only_the_leader_exports_workers_and_a_silent_one_has_no_measurements() {
        let mut history = History::new(1);
        history.registers("w1", 1, "w1:7500");
        history.registers("w2", 1, "w2:7500");
        history.submits("words", None);
        history.assigns("words", &[slot("w1", 0)]);

        let used = v1::Usage { cpu_percent: 150, memory_bytes: 7, disk_bytes: 9 };
        let usage = v1::WorkerUsage { total: Some(used), slots: [(0, used), (1, used)].into(), ..Default::default() };
        let slots = [("running".to_owned(), 1), ("a\"b".to_owned(), 1)].into();
        let reported = v1::WorkerMetrics { slots, slot_failures: 2, ..Default::default() };
        let report = DaemonReport { usage: Some(usage), release: "1.2.3".to_owned(), metrics: Some(reported) };
        let view = View { daemons: [(worker("w1"), Arc::new(report))].into(), ..View::default() };

        let metrics = Metrics::new("1");
        metrics.by_worker.set(&history.state, Some(&view));
        let text = metrics.text();
        for line in [
            r#"squall_worker_linked{worker="w1"} 1.0"#,
            r#"squall_worker_linked{worker="w2"} 0.0"#,
            r#"squall_worker_slots{worker="w1",kind="running"} 1.0"#,
            r#"squall_worker_slot_failures_total{worker="w1"} 2.0"#,
            r#"squall_worker_slot_cpu_cores{worker="w1",topology="words",slot="0"} 1.5"#,
        ] {
            assert!(text.lines().any(|it| it == line), "no {line} in\n{text}");
        }
        for absent in [r#"slot="1""#, r#"kind="a"#, r#"memory_bytes{worker="w2"}"#] {
            assert!(!text.contains(absent), "{absent} in\n{text}");
        }

        metrics.by_worker.set(&history.state, None);
        assert!(!metrics.text().contains("squall_worker_"));
    }
}
