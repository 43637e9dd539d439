//! Reports topologies whose slots send no metrics. Every other check of a running topology relies on those metrics.

use std::collections::BTreeSet;

use squall_control::{Deployed, Lifecycle};
use squall_proto::v1;
use squall_types::cluster::SlotId;
use squall_types::codes;

use super::components::printable;
use crate::api::convert;
use crate::health::issues::amber;
use crate::soft_state::View;

/// Returns an issue if a slot that should run the topology has no recent metrics.
pub(super) fn concern(topology: &Deployed, view: &View) -> Option<v1::Concern> {
    if matches!(topology.lifecycle(), Lifecycle::Killed { .. }) || topology.current().package.is_none() {
        return None;
    }
    let slots: BTreeSet<_> = topology.slots().collect();
    let mut silent = slots.iter().filter_map(|slot| Some((slot, reason(slot, topology, view)?)));
    let (slot, reason) = silent.next()?;
    let which = match silent.count() {
        0 => format!("slot {slot} sends no metrics, so its state is unknown"),
        more => {
            format!("{} of its {} slots send no metrics, so their state is unknown; slot {slot}", more + 1, slots.len())
        }
    };
    let name = topology.name();
    let next_step = format!("wait if it is starting; otherwise check squall workers and squall logs {name}");
    Some(amber(format!("topology {name}"), codes::NO_METRICS, format!("{which}: {reason}"), next_step))
}

/// Returns the reason why a slot has no recent metrics, or `None` if it has some or is reported as failing.
fn reason(slot: &SlotId, topology: &Deployed, view: &View) -> Option<String> {
    if !view.workers.contains_key(&slot.worker) {
        return Some("no leader has heard from its worker".to_owned());
    }
    if !view.is_connected(&slot.worker) {
        return Some("its worker is not connected".to_owned());
    }
    let Some(report) = view.reported.of_version(slot, topology) else {
        return Some("its worker has not started it yet".to_owned());
    };
    let is_reporting = view.progress_of(topology).is_some_and(|it| it.reporting.get(slot) == Some(&report.incarnation));
    match report.is_running() {
        _ if report.is_failing() => None,
        true => (!is_reporting).then(|| "its process has just started or is not responding".to_owned()),
        false => Some(printable(&convert::process(report))),
    }
}
