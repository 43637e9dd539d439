//! Reports the faults that healing has found on a worker.

use squall_control::leader::{Avoidance, WorkerView};
use squall_proto::v1;
use squall_types::cluster::WorkerName;
use squall_types::codes;

use super::components::printable;
use super::issues::amber;
use crate::soft_state::View;

/// Returns the error with which a worker cannot write to its data directory.
pub(super) fn write_error<'v>(view: &'v View, worker: &WorkerName) -> Option<&'v str> {
    let usage = view.daemons.get(worker)?.usage.as_ref()?;
    Some(usage.write_error.as_str()).filter(|error| !error.is_empty())
}

/// Returns `true` if [`concerns`] explains the worker's quarantine.
pub(super) fn explains_quarantine(seen: &WorkerView) -> bool {
    seen.blame.is_unwritable || !seen.blame.cut_off_from.is_empty()
}

/// Returns the issues of one worker.
pub(super) fn concerns(view: &View, name: &WorkerName, seen: &WorkerView) -> Vec<v1::Concern> {
    let subject = || format!("worker {name}");
    let mut concerns = Vec::new();

    if let Some(error) = write_error(view, name) {
        let effect = if seen.blame.is_unwritable {
            "the worker is quarantined, because its disk fails"
        } else {
            "the worker's disk fails"
        };
        let next_step =
            "repair or remount the disk; the worker then takes work again, and squall balance moves work back to it";
        concerns.push(amber(subject(), codes::WORKER_DISK, format!("{effect}: {}", printable(error)), next_step));
    }

    for address in &seen.blame.cut_off_from {
        let cause =
            format!("the worker is quarantined, because it cannot connect to {address}, although other workers can");
        let next_step =
            "repair its route, firewall or DNS; the quarantine then ends, and squall balance moves work back to it";
        concerns.push(amber(subject(), codes::WORKER_AMBER, cause, next_step));
    }

    for (topology, reason) in &seen.blame.avoided_by {
        if let Avoidance::CannotStart(error) = reason {
            let cause =
                format!("{topology} avoids the worker, because it failed to start there and runs on another: {error}");
            let next_step = format!("check the worker's log, and that it has what {topology} needs");
            concerns.push(amber(subject(), codes::WORKER_AMBER, cause, next_step));
        }
    }
    concerns
}
