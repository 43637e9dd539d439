//! Computes each worker's resource usage and whether it can take more executors.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::{ExecutorId, SlotId, TopologyName, WorkerName};
use squall_types::topology::Resources;

use super::{Assignments, Violation, components, is_draining};
use crate::plan::{Component, Input, Topology};

/// The requirements that a worker must meet.
#[derive(Clone, Copy)]
pub(super) struct Demand<'a> {
    pub needs: Resources,
    pub tags: &'a BTreeSet<String>,
}

impl<'a> Demand<'a> {
    /// Returns the requirements of one executor of `component`.
    pub const fn of(component: &'a Component) -> Self {
        Self { needs: component.needs, tags: &component.tags }
    }
}

/// The resources in use on one worker.
#[derive(Default)]
pub(super) struct WorkerUsage<'a> {
    cpu: u64,
    memory: u64,
    hard_cpu: bool,
    hard_memory: bool,
    /// The owning topology of each slot in use.
    slots: BTreeMap<u16, &'a TopologyName>,
}

/// The resources in use on every worker.
pub(super) struct ClusterUsage<'a> {
    pub input: &'a Input,
    usage: BTreeMap<&'a WorkerName, WorkerUsage<'a>>,
    empty: WorkerUsage<'a>,
}

impl<'a> ClusterUsage<'a> {
    /// Sums the usage of the placed executors for which `counts` returns `true`.
    pub fn new(
        input: &'a Input,
        places: &Assignments<'a>,
        counts: impl Fn(&TopologyName, ExecutorId, &SlotId) -> bool,
    ) -> Self {
        let mut usage: BTreeMap<&'a WorkerName, WorkerUsage<'a>> = BTreeMap::new();
        for (name, assignment) in places {
            let Some(topology) = input.topologies.get(*name) else { continue };
            let component_of = components(topology);
            for (executor, slot) in &assignment.places {
                let Some(component) = component_of.get(executor).filter(|_| counts(name, *executor, slot)) else {
                    continue;
                };
                usage.entry(&slot.worker).or_default().put(name, topology, slot, component.needs);
            }
        }
        Self { input, usage, empty: WorkerUsage::default() }
    }

    /// Returns a worker's usage.
    pub fn on(&self, worker: &WorkerName) -> &WorkerUsage<'a> {
        self.usage.get(worker).unwrap_or(&self.empty)
    }

    /// Returns `true` if the worker meets the tags, anti-affinity and hard limits for an additional demand. Ignores
    /// slots and the worker's status.
    pub fn fits(&self, name: &TopologyName, topology: &Topology, demand: Demand<'_>, worker: &WorkerName) -> bool {
        let (Some(worker_info), worker_usage) = (self.input.workers.get(worker), self.on(worker)) else { return false };
        let left = |capacity: u64, used: u64, needed: u32| used.saturating_add(u64::from(needed)) <= capacity;
        let cpu = left(worker_info.cpu_percent, worker_usage.cpu, demand.needs.cpu_percent);
        let memory = left(worker_info.memory_mib, worker_usage.memory, demand.needs.memory_mib);
        demand.tags.is_subset(&worker_info.tags)
            && (memory || !(worker_usage.hard_memory || topology.options.hard_memory))
            && (cpu || !(worker_usage.hard_cpu || topology.options.hard_cpu))
            && self.conflict_of(name, worker_usage).is_none()
    }

    /// Returns `true` if the worker can take an additional demand, either in one of the topology's slots or, if
    /// `may_open` is set, in a free slot.
    pub fn can_take(
        &self,
        name: &TopologyName,
        topology: &Topology,
        demand: Demand<'_>,
        worker: &WorkerName,
        may_open: bool,
    ) -> bool {
        let (Some(it), worker_usage) = (self.input.workers.get(worker), self.on(worker)) else { return false };
        let free = |number: u16| worker_usage.owner(number).is_none() && it.can_run(number);
        it.status.accepts_work()
            && self.fits(name, topology, demand, worker)
            && (worker_usage.runs(name) || (may_open && (0..it.slots).any(free)))
    }

    /// Finds workers that exceed a hard resource limit. Ignores draining workers, whose executors are about to leave.
    pub fn overcommitted(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for (worker, worker_usage) in self.non_draining() {
            let Some(worker_info) = self.input.workers.get(*worker) else { continue };
            if worker_usage.hard_memory && worker_usage.memory > worker_info.memory_mib {
                found.push(Violation::Memory((*worker).clone()));
            }
            if worker_usage.hard_cpu && worker_usage.cpu > worker_info.cpu_percent {
                found.push(Violation::Cpu((*worker).clone()));
            }
        }
        found
    }

    /// Finds topologies that share a worker despite anti-affinity. Reports each pair once for each worker.
    pub fn conflicts(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for (worker, worker_usage) in self.non_draining() {
            let names: BTreeSet<_> = worker_usage.slots.values().copied().collect();
            for one in &names {
                let others = names.iter().filter(|other| one < other && self.have_anti_affinity(one, other));
                found.extend(
                    others.map(|other| Violation::AntiAffinity((*one).clone(), (*other).clone(), (*worker).clone())),
                );
            }
        }
        found
    }

    fn non_draining(&self) -> impl Iterator<Item = (&&'a WorkerName, &WorkerUsage<'a>)> {
        self.usage.iter().filter(|(worker, _)| !is_draining(self.input, worker))
    }

    fn conflict_of(&self, name: &TopologyName, worker_usage: &WorkerUsage<'a>) -> Option<&'a TopologyName> {
        worker_usage.slots.values().copied().find(|other| self.have_anti_affinity(name, other))
    }

    fn have_anti_affinity(&self, one: &TopologyName, other: &TopologyName) -> bool {
        let excludes = |topology: &TopologyName, excluded: &TopologyName| {
            self.input.topologies.get(topology).is_some_and(|it| it.options.anti_affinity.contains(excluded))
        };
        one != other && (excludes(one, other) || excludes(other, one))
    }
}

impl<'a> WorkerUsage<'a> {
    fn put(&mut self, name: &'a TopologyName, topology: &Topology, slot: &SlotId, needs: Resources) {
        self.cpu += u64::from(needs.cpu_percent);
        self.memory += u64::from(needs.memory_mib);
        self.hard_cpu |= topology.options.hard_cpu;
        self.hard_memory |= topology.options.hard_memory;
        self.slots.entry(slot.number).or_insert(name);
    }

    /// Returns the topology that owns a slot.
    pub fn owner(&self, number: u16) -> Option<&'a TopologyName> {
        self.slots.get(&number).copied()
    }

    /// Returns `true` if the topology has a slot on this worker.
    pub fn runs(&self, name: &TopologyName) -> bool {
        self.slots.values().any(|owner| *owner == name)
    }
}
