//! The status of workers, as the leader sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::ServerAddress;
use squall_types::cluster::{SlotId, TopologyName, UnixMillis, WorkerName};

use crate::plan::WorkerStatus;
use crate::{Admin, Capacity, Worker};

/// A worker as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerView {
    /// The worker's status.
    pub status: WorkerStatus,
    /// The time since the worker's last message.
    pub silent: Duration,
    /// The slots whose process died with no daemon left to restart it.
    pub lost: BTreeSet<u16>,
    /// The slots occupied by a process from an earlier cluster epoch.
    pub kept: BTreeSet<u16>,
    /// Whether the worker is shutting down.
    pub leaving: bool,
    /// The last measured use of each slot.
    pub usage: BTreeMap<u16, Capacity>,
    /// The faults that healing has found on the worker, or suspects.
    pub blame: Blame,
}

/// The faults that healing has found on a worker, or suspects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blame {
    /// Whether the worker is quarantined until it can write to its data directory.
    pub is_unwritable: bool,
    /// The servers that only this worker cannot reach. It is quarantined until it can.
    pub cut_off_from: Vec<ServerAddress>,
    /// The topologies that are placed on the worker only if no other open one has room.
    pub avoided_by: BTreeMap<TopologyName, Avoidance>,
}

/// The reason why a topology avoids a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Avoidance {
    /// The topology was stuck there, and nothing shows that the worker was at fault.
    Experiment,
    /// Its process failed to start there with this error, and runs on another worker.
    CannotStart(String),
}

/// All monitored workers.
pub type Workers = BTreeMap<WorkerName, WorkerView>;

/// Returns `true` if a slot's executors are permanently lost.
pub(super) fn is_lost(workers: &Workers, slot: &SlotId) -> bool {
    workers.get(&slot.worker).is_some_and(|it| {
        !it.status.keeps_executors() || it.lost.contains(&slot.number) || it.kept.contains(&slot.number)
    })
}

/// Combines a worker's liveness status with its drain or quarantine. Both are ignored while the worker is not
/// responding.
pub(super) fn effective_status(worker: &Worker, view: Option<&WorkerView>, now: UnixMillis) -> WorkerStatus {
    let liveness = view.map_or(WorkerStatus::Unreported, |view| view.status);
    let is_draining = worker.admin == Admin::Draining || view.is_some_and(|view| view.leaving);
    match liveness {
        WorkerStatus::Open | WorkerStatus::Quarantined if is_draining => WorkerStatus::Draining,
        WorkerStatus::Open if worker.quarantine.is_some_and(|it| now < it.until) => WorkerStatus::Quarantined,
        status => status,
    }
}
