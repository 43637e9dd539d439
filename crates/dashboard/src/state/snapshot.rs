//! Builds the API's responses from a sample.

use std::collections::{BTreeMap, BTreeSet};

use squall_api::bottleneck::bottleneck;
use squall_api::model::{TopologyMetrics, Upgrade, Usage, all};
use squall_api::names::{optional_utc, slot_state};
use squall_api::rates;
use squall_proto::v1;

use super::errors::ErrorLog;
use super::graph::Declared;
use super::history::{Point, Recorder};
use super::sample::Sample;
use super::smooth::Smoother;
use crate::types::{Assignment, Checkpoints, Cluster, TopologyDetail, TopologyOverview};

/// The state that all viewers share.
pub(crate) struct Snapshot {
    pub cluster: Cluster,
    pub topologies: BTreeMap<String, TopologyDetail>,
    /// The topologies whose details are current. The others have current summaries and metrics.
    pub refreshed: BTreeSet<String>,
    /// The topologies that may have an `alert` bolt.
    pub alerting: Vec<String>,
}

impl Snapshot {
    pub(super) fn new(
        sample: &Sample,
        (live, smoother): (&rates::History, &Smoother),
        errors: &ErrorLog,
        recorder: &Recorder,
        at_ms: u64,
    ) -> Self {
        let mut measured = rates::topologies(live);
        measured.iter_mut().for_each(|topology| smoother.apply(topology));
        let (mut overviews, mut topologies) = (Vec::new(), BTreeMap::new());
        let mut alerting = Vec::new();
        for (topology, summary) in sample.topologies.iter().filter_map(|it| Some((it, it.summary.as_ref()?))) {
            let rates = measured.iter().find(|it| it.name == summary.name);
            let Declared { delivery, graph, views, lacks_alerts } = Declared::of(topology);
            if !lacks_alerts {
                alerting.push(summary.name.clone());
            }

            let (rejected, rejected_per_s) = rates.map(|it| smoother.rejected(it)).unzip();
            let lags = rates.iter().flat_map(|it| &it.components).filter_map(rates::Component::lag);
            let total = rates.map_or_default(Point::of_topology);
            overviews.push(TopologyOverview {
                summary: summary.into(),
                emitted_per_s: total.emitted.get().map(f64::from),
                failed_per_s: total.failed.get().map(f64::from),
                rejected_per_s,
                rejected,
                lag: lags.reduce(i64::saturating_add),
                complete_p99_ns: total.p99_ns.get().map(f64::from),
                sparkline: recorder.sparkline(&summary.name),
                views: views.clone(),
            });
            let has_several = |id: &str| graph.nodes.iter().any(|node| node.component == id && node.tasks > 1);
            let tasks = smoother.tasks(&summary.name).filter(|it| has_several(&it.component)).collect();
            let detail = TopologyDetail {
                at_ms,
                summary: summary.into(),
                delivery,
                guarantees: all(&topology.guarantees),
                concerns: all(&topology.concerns),
                graph,
                metrics: rates.map(TopologyMetrics::from),
                bottleneck: rates.and_then(bottleneck).map(|component| component.id.clone()),
                tasks,
                scaling: topology.scaling.as_ref().map(Into::into),
                errors: errors.groups(&summary.name),
                executors: all(&topology.executors),
                slots: all(&topology.slots),
                moving: topology.moving,
                upgrade: topology.beside.as_ref().map(Upgrade::from),
                stops_at: optional_utc(topology.stops_at_ms),
                checkpoints: checkpoints(&sample.slots, &summary.name),
                views,
                log_level: topology.log_level.clone(),
                stale: topology.stale,
            };
            topologies.insert(summary.name.clone(), detail);
        }
        let cluster = Cluster {
            at_ms,
            status: (&sample.status).into(),
            topologies: overviews,
            workers: all(&sample.workers),
            assignments: sample.topologies.iter().flat_map(|it| assignments(it, &sample.workers)).collect(),
            masters: all(&sample.masters),
        };
        Self { cluster, topologies, refreshed: sample.refreshed.clone(), alerting }
    }
}

fn checkpoints(slots: &[v1::SlotStats], topology: &str) -> Option<Checkpoints> {
    super::checkpoints::latest(slots, topology).map(|it| Checkpoints {
        number: it.number,
        age_ms: it.age_ms,
        bytes: it.bytes,
        duration_ms: it.duration_ms,
        pause_ms: it.pause_ms,
        generation: it.generation,
        rollbacks: it.rollbacks,
        idle: it.idle,
        late_task: Some(it.late.clone()).filter(|late| !late.is_empty()),
    })
}

/// Returns the slots of a topology, including those of a standby version.
fn assignments(topology: &v1::Topology, workers: &[v1::Worker]) -> Vec<Assignment> {
    let name = topology.summary.as_ref().map_or_default(|it| it.name.clone());
    let standby = topology.beside.iter().map(|it| (&it.executors, &it.slots));
    let mut found = BTreeMap::new();
    for (executors, statuses) in [(&topology.executors, &topology.slots)].into_iter().chain(standby) {
        for (executor, slot) in executors.iter().filter_map(|it| Some((it, it.slot.as_ref()?))) {
            let assignment = found.entry((&slot.worker, slot.number)).or_insert_with(|| {
                let status = statuses.iter().find(|it| it.slot.as_ref() == Some(slot)).cloned().unwrap_or_default();
                let (topology, state) = (name.clone(), slot_state(&status));
                // The status may come from the cache, but the workers are always current.
                let worker = workers.iter().find(|it| it.name == slot.worker);
                let measured = worker.and_then(|it| it.usage.as_ref()?.slots.get(&slot.number));
                let usage = measured.or(status.usage.as_ref()).map(Usage::from);
                Assignment { slot: slot.into(), topology, state, executors: 0, components: Vec::new(), usage }
            });
            assignment.executors += 1;
            if !assignment.components.contains(&executor.component) {
                assignment.components.push(executor.component.clone());
            }
        }
    }
    found.into_values().collect()
}
