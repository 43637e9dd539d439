//! Adds the workers' measurements to messages about topologies.

use std::collections::BTreeSet;

use squall_control::Deployed;
use squall_proto::v1;

use crate::soft_state::View;

fn of_slot(view: &View, slot: &v1::Slot) -> Option<v1::Usage> {
    view.daemons.get(&slot.worker.parse().ok()?)?.usage.as_ref()?.slots.get(&slot.number).copied()
}

/// Adds the use of each slot that has a process.
pub(crate) fn add_to_slots(view: &View, slots: &mut [v1::SlotStatus]) {
    for status in slots.iter_mut().filter(|status| status.pid != 0) {
        status.usage = status.slot.as_ref().and_then(|slot| of_slot(view, slot));
    }
}

/// Returns the summed use of a topology's slots.
pub(crate) fn of_topology(view: &View, topology: &Deployed) -> Option<v1::Usage> {
    let slots: BTreeSet<_> = topology.slots().collect();
    slots.into_iter().filter_map(|slot| of_slot(view, &super::link::slot(slot))).reduce(|sum, it| v1::Usage {
        cpu_percent: sum.cpu_percent.saturating_add(it.cpu_percent),
        memory_bytes: sum.memory_bytes.saturating_add(it.memory_bytes),
        disk_bytes: sum.disk_bytes.saturating_add(it.disk_bytes),
    })
}
