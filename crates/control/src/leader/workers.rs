//! The status of workers, as the leader sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::{SlotId, UnixMillis, WorkerName};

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
