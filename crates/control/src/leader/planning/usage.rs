//! Brings the measured use of slots into the planner's input.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::{TopologyName, WorkerName};
use squall_types::topology::Resources;

use crate::leader::workers::Workers;
use crate::plan::{self, Input, WorkerStatus};
use crate::{Deployed, State};

/// Raises the needs of each compact pipeline to its measured use.
pub(super) fn add_measured(input: &mut Input, state: &State, workers: &Workers) {
    // A hard limit evicts whatever exceeds it, which must not depend on a passing peak.
    if input.topologies.values().any(|it| it.options.hard_cpu || it.options.hard_memory) {
        return;
    }

    for (name, deployed) in state.topologies().iter().filter(|(_, it)| it.is_compact()) {
        // The first component chooses the slot, and the others follow it.
        let Some(first) = input.topologies.get_mut(name).and_then(|it| it.components.first_mut()) else { continue };
        let measured = mean_of_slots(deployed, workers);

        first.needs.cpu_percent = first.needs.cpu_percent.max(measured.cpu_percent);
        first.needs.memory_mib = first.needs.memory_mib.max(measured.memory_mib);
    }
}

fn mean_of_slots(topology: &Deployed, workers: &Workers) -> Resources {
    let slots: BTreeSet<_> = topology.slots().collect();
    let usage: Vec<_> = slots.iter().filter_map(|slot| workers.get(&slot.worker)?.usage.get(&slot.number)).collect();
    let count = u32::try_from(usage.len()).unwrap_or(u32::MAX).max(1);

    Resources {
        cpu_percent: usage.iter().map(|it| it.cpu_percent / count).sum(),
        memory_mib: usage.iter().map(|it| u32::try_from(it.memory_mib).unwrap_or(u32::MAX) / count).sum(),
    }
}

/// An amount of CPU, in percent of a core, and of memory, in MiB.
#[derive(Clone, Copy, Default)]
struct Load {
    cpu: u64,
    memory: u64,
}

impl Load {
    const fn plus(self, other: Self) -> Self {
        Self { cpu: self.cpu + other.cpu, memory: self.memory + other.memory }
    }
}

/// Lets each topology of one slot that asks for an even spread move as a whole, if another worker would then be less
/// loaded than its own is now.
pub(super) fn mark_relocations(input: &mut Input, state: &State) {
    let candidates = input
        .topologies
        .iter()
        .filter(|(_, it)| it.evenly && it.options.max_slots == 1 && it.options.listeners.is_empty());
    let gaining = candidates.filter(|(name, _)| has_better_worker(input, state, name));
    let names: Vec<_> = gaining.map(|(name, _)| name.clone()).collect();

    for name in names {
        input.topologies.entry(name).and_modify(|topology| topology.options.relocates = true);
    }
}

fn has_better_worker(input: &Input, state: &State, name: &TopologyName) -> bool {
    let topology = &input.topologies[name];
    let all = loads(input.topologies.values());
    let Some((own_name, needs)) = loads([topology].into_iter()).pop_first() else { return false };
    let Some(own) = input.workers.get(own_name) else { return false };
    let own_load = own.load(all[own_name].cpu, all[own_name].memory);

    let conflicts = |other: &TopologyName| {
        topology.options.anti_affinity.contains(other)
            || input.topologies.get(other).is_some_and(|it| it.options.anti_affinity.contains(name))
    };
    input.workers.iter().any(|(name, worker)| {
        let after = all.get(name).copied().unwrap_or_default().plus(needs);

        worker.status == WorkerStatus::Open
            && worker.load(after.cpu, after.memory) < own_load
            && state.slots_on(name).count() < usize::from(worker.slots)
            && !state.slots_on(name).any(|(_, other)| conflicts(other))
            && topology.components.iter().all(|component| component.tags.is_subset(&worker.tags))
    })
}

/// Adds up the needs of the placed executors on each worker.
fn loads<'a>(topologies: impl Iterator<Item = &'a plan::Topology>) -> BTreeMap<&'a WorkerName, Load> {
    let mut loads = BTreeMap::<_, Load>::new();
    for topology in topologies {
        for (executor, slot) in topology.current.iter().flat_map(|it| &it.places) {
            let Some(component) = topology.component_of(*executor) else { continue };
            let needs = Load { cpu: component.needs.cpu_percent.into(), memory: component.needs.memory_mib.into() };

            let load = loads.entry(&slot.worker).or_default();
            *load = load.plus(needs);
        }
    }
    loads
}
