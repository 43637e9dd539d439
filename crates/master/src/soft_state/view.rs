//! Snapshots of the leader's soft state, handed to its tasks and to the services.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_control::leader::planning::Blocked;
use squall_control::leader::{SlotReports, WorkerView};
use squall_control::plan::{Stuck, WorkerStatus};
use squall_control::scaling::Report;
use squall_control::{Deployed, State};
use squall_proto::v1;
use squall_types::cluster::{RaftId, SlotId, WorkerName};

use super::applied::Applied;
use super::flows::{Flows, Roots};
use super::progress::VersionProgress;
use crate::health::shortfall::Shortfall;

/// The event times and the problem that a component has recently reported from one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ComponentReport {
    pub slot: SlotId,
    pub topology: String,
    pub component: String,
    pub task_times: Vec<v1::TaskTime>,
    pub problem: Option<v1::TaskProblem>,
    /// Whether it is a sink that keeps its rows back, so that the other outputs go on.
    pub has_backlog: bool,
}

/// The checkpoint statistics that a topology's coordinator has recently reported.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CheckpointReport {
    pub slot: SlotId,
    pub topology: String,
    pub stats: v1::CheckpointStats,
}

/// A worker's latest report about itself.
#[derive(Debug, PartialEq)]
pub(crate) struct DaemonReport {
    pub usage: Option<v1::WorkerUsage>,
    pub release: String,
    pub metrics: Option<v1::WorkerMetrics>,
}

/// A snapshot of the leader's unreplicated state.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct View {
    /// Whether the view is for a caller that may not see rows. Issues then quote no stored text of slots either.
    pub hides_rows: bool,
    pub workers: BTreeMap<WorkerName, WorkerView>,
    /// The latest slot reports.
    pub reported: SlotReports,
    /// The latest health issues reported by each worker.
    pub concerns: BTreeMap<WorkerName, Vec<v1::Concern>>,
    /// The measurements and releases of the connected workers.
    pub daemons: BTreeMap<WorkerName, Arc<DaemonReport>>,
    /// The health issues of the masters' certificates.
    pub certificates: Vec<v1::Concern>,
    /// The issues of the masters' result servers.
    pub result_servers: Vec<v1::Concern>,
    /// The checkpoint files that each master cannot keep.
    pub shortfalls: BTreeMap<RaftId, Shortfall>,
    /// Daemons rejected because a newer one registered their name, with the reason.
    pub rejected: BTreeMap<WorkerName, String>,
    /// The secrets that authenticate this leader to connected workers.
    pub tickets: BTreeMap<WorkerName, String>,
    /// Root tuple outcomes per topology, over about one second.
    pub roots: BTreeMap<String, Roots>,
    /// The spouts, and the components that report a problem.
    pub components: Vec<ComponentReport>,
    /// The progress of each running version, by topology and version number.
    pub progress: BTreeMap<(String, u64), VersionProgress>,
    /// The desired state that each worker has applied.
    pub applied: BTreeMap<WorkerName, Applied>,
    /// Health issues about wrong clocks.
    pub clocks: Vec<v1::Concern>,
    /// The health issue of a bucket that the leader cannot use.
    pub bucket: Option<v1::Concern>,
    /// The coordinators of topologies with checkpoints.
    pub checkpoints: Vec<CheckpointReport>,
    /// The progress of rebuilds beside a running version, by their coordinator.
    pub shadows: BTreeMap<SlotId, v1::ShadowStats>,
    /// Rules that the last plan broke.
    pub violations: Vec<String>,
    /// Executors that cannot leave a draining worker.
    pub stuck: Vec<Stuck>,
    /// Topologies that wait for each other's slots.
    pub blocked: Vec<Blocked>,
    /// The latest advice on parallelism.
    pub scaling: Arc<Report>,
}

impl View {
    /// Returns a version's progress, if any of its slots has recent metrics.
    pub(crate) fn progress_of(&self, version: &Deployed) -> Option<&VersionProgress> {
        self.progress.get(&(version.name().to_string(), version.current().version.get()))
    }

    /// Returns whether the worker's daemon has a stream to this leader.
    pub(crate) fn is_connected(&self, worker: &WorkerName) -> bool {
        self.tickets.contains_key(worker)
    }

    /// Returns the number of workers that the load needs. Until the load is measured, returns the number of live
    /// workers.
    pub(crate) fn workers_wanted(&self, state: &State) -> u32 {
        if state.topologies().values().all(Deployed::is_finished) {
            return 1;
        }
        let is_complete = self.workers.values().all(|it| it.status != WorkerStatus::Unreported);
        let measured = self.scaling.workers_wanted.filter(|_| is_complete);
        measured.unwrap_or_else(|| u32::try_from(self.alive().max(1)).unwrap_or(u32::MAX))
    }

    /// Counts live workers. A worker that has not reconnected since an election counts as live until its lease expires.
    pub(crate) fn alive(&self) -> usize {
        use WorkerStatus::{Draining, Open, Quarantined, Unreported};
        let up = |seen: &&WorkerView| matches!(seen.status, Open | Quarantined | Draining | Unreported);
        self.workers.values().filter(up).count()
    }
}

/// Metrics of the requested slots.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlotMetrics {
    /// Slots with recent metrics, ordered by topology and slot.
    pub slots: Vec<v1::SlotStats>,
    /// Slots that should be reporting but are not.
    pub silent: Vec<v1::SilentSlot>,
    /// Backpressure in the reporting slots.
    pub flows: Flows,
}
