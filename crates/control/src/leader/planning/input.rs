//! Builds the planner's input from the replicated state and the workers' status.

use std::sync::Arc;

use squall_types::cluster::{Step, TopologyName, UnixMillis, WorkerName};
use squall_types::topology::settings::LISTENS;

use super::usage;
use crate::leader::platforms;
use crate::leader::workers::{WorkerView, Workers, effective_status};
use crate::plan::{self, Input};
use crate::{Assignment, Deployed, State, Worker};

/// Returns the planner's input at the cluster time `now`.
pub fn input(state: &State, workers: &Workers, now: UnixMillis) -> Input {
    let planned = state.workers().iter().map(|(name, it)| (name.clone(), planned_worker(it, workers.get(name), now)));
    let topologies = state.topologies().iter().filter(|(_, it)| !it.is_restored());
    let topologies = topologies.map(|(name, it)| (name.clone(), planned_current_version(state, it)));
    let mut input = Input { workers: planned.collect(), topologies: topologies.collect() };
    for (name, standby) in state.upgrades() {
        add_standby(&mut input, name, standby.other());
    }
    add_avoided(&mut input, workers);
    platforms::tag_workers(&mut input);
    usage::add_measured(&mut input, state, workers);
    usage::mark_relocations(&mut input, state);
    input
}

/// Adds a standby version as a topology with its own slots. Anti-affinity with the topology also applies to it.
pub(super) fn add_standby(input: &mut Input, name: &TopologyName, version: &Deployed) {
    for topology in input.topologies.values_mut() {
        if topology.options.anti_affinity.contains(name) {
            topology.options.anti_affinity.insert(name.beside());
        }
    }

    let mut planned = planned_topology(version);
    if let Some(running) = input.topologies.get(name) {
        inherit_listeners(&mut planned, running);
    }
    input.topologies.insert(name.beside(), planned);
}

/// Tells each topology the workers that it avoids. Its standby version avoids them too.
pub(super) fn add_avoided(input: &mut Input, workers: &Workers) {
    for (worker, view) in workers {
        for name in view.blame.avoided_by.keys().flat_map(|name| [name.clone(), name.beside()]) {
            if let Some(topology) = input.topologies.get_mut(&name) {
                topology.options.avoided.insert(worker.clone());
            }
        }
    }
}

/// Gives the listeners of a new version the workers of their predecessors. A renamed one follows the first listener.
fn inherit_listeners(new: &mut plan::Topology, running: &plan::Topology) {
    for (index, workers) in new.options.listeners.iter_mut().filter(|(_, workers)| workers.is_empty()) {
        // Releases before 0.5 do not mark their listeners, so the name is compared with every component's.
        let same = running.components.iter().position(|it| it.id == new.components[*index].id);
        if let Some(predecessor) = same.or_else(|| running.options.listeners.keys().next().copied()) {
            *workers = workers_of(running, predecessor);
        }
    }
}

/// Returns the workers of a component's executors, in order.
fn workers_of(topology: &plan::Topology, component: usize) -> Vec<WorkerName> {
    let Some(current) = &topology.current else { return Vec::new() };
    let slots = topology.components[component].executors.iter().filter_map(|id| current.places.get(id));
    slots.map(|slot| slot.worker.clone()).collect()
}

/// Returns the target of a topology's migration, while it is being prepared.
pub(super) fn prepared<'s>(state: &'s State, name: &TopologyName) -> Option<&'s Arc<Assignment>> {
    state.migration(name).filter(|migration| migration.step == Step::Prepare).map(|migration| &migration.other)
}

fn planned_worker(worker: &Worker, view: Option<&WorkerView>, now: UnixMillis) -> plan::Worker {
    let registration = &worker.registration;
    plan::Worker {
        slots: registration.slots,
        cpu_percent: registration.capacity.cpu_percent.into(),
        memory_mib: registration.capacity.memory_mib,
        tags: registration.tags.iter().map(ToString::to_string).collect(),
        zone: registration.zone.to_string(),
        status: effective_status(worker, view, now),
        lost: view.map_or_default(|view| view.lost.clone()),
        kept: view.map_or_default(|view| view.kept.clone()),
    }
}

fn planned_current_version(state: &State, topology: &Deployed) -> plan::Topology {
    let mut planned = planned_topology(topology);
    planned.evenly = topology.evenly_since().is_some();
    if topology.is_finished() {
        planned.components.clear();
    }
    // Plans assume that a migration in preparation succeeds.
    if let Some(target) = prepared(state, topology.name()) {
        planned.current = Some((**target).clone());
        planned.evenly = false;
    }
    planned
}

/// Describes a version's requirements and current assignment.
pub(in crate::leader) fn planned_topology(version: &Deployed) -> plan::Topology {
    let options = version.options();
    let options = plan::Options {
        max_slots: version.slot_limit().unwrap_or(0),
        anti_affinity: options.anti_affinity.clone(),
        hard_cpu: options.hard_cpu,
        hard_memory: options.hard_memory,
        ..plan::Options::default()
    };
    let mut planned = plan::Topology::new(version.shape().checked(), version.current().version, options);
    for (component, index) in planned.components.iter_mut().zip(version.shape().checked().topological_order()) {
        component.needs = version.needs(*index);
    }
    planned.current = version.assignment().map(|it| (**it).clone());

    let checked = version.shape().checked();
    for (place, index) in checked.topological_order().iter().enumerate() {
        if LISTENS.get(&checked.component(*index).config) == Some(true) {
            let workers = workers_of(&planned, place);
            planned.options.listeners.insert(place, workers);
        }
    }

    if let Some(platform) = version.shape().platform() {
        planned.components.iter_mut().for_each(|component| _ = component.tags.insert(platform.tag()));
    }
    planned
}
