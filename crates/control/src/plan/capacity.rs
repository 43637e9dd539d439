//! Tracks each worker's remaining slots, CPU and memory during planning.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::{TopologyName, WorkerName};
use squall_types::topology::Resources;

use super::units::Piece;
use super::{Input, Options, Topology, Worker, WorkerStatus};

/// A worker and the resources allocated on it so far.
pub(super) struct WorkerCapacity<'a> {
    pub name: &'a WorkerName,
    pub worker: &'a Worker,
    /// The index of the worker's zone.
    pub zone: usize,
    /// The slots in use, each with its topology's index.
    slots: Vec<(u16, usize)>,
    cpu: u64,
    memory: u64,
    /// Whether any topology on the worker makes CPU a hard limit. The limit then applies to all topologies on the
    /// worker.
    hard_cpu: bool,
    hard_memory: bool,
}

impl WorkerCapacity<'_> {
    /// Returns the index of the topology that owns a slot.
    pub fn owner(&self, number: u16) -> Option<usize> {
        self.slots.iter().find(|(it, _)| *it == number).map(|(_, owner)| *owner)
    }

    /// Returns the lowest free slot.
    pub fn free_slot(&self) -> Option<u16> {
        (0..self.worker.slots).find(|number| self.owner(*number).is_none() && self.worker.can_run(*number))
    }

    /// Returns `true` if the topology has a slot on this worker.
    pub fn runs(&self, topology: usize) -> bool {
        self.slots.iter().any(|(_, owner)| *owner == topology)
    }

    pub fn cpu_left(&self) -> u64 {
        self.worker.cpu_percent.saturating_sub(self.cpu)
    }

    pub fn memory_left(&self) -> u64 {
        self.worker.memory_mib.saturating_sub(self.memory)
    }

    /// Returns `true` if the CPU request fits. Under a hard limit, an overcommitted worker rejects even a request of
    /// zero.
    pub fn has_cpu(&self, needs: Resources, options: &Options) -> bool {
        !(self.hard_cpu || options.hard_cpu) || self.cpu + u64::from(needs.cpu_percent) <= self.worker.cpu_percent
    }

    pub fn has_memory(&self, needs: Resources, options: &Options) -> bool {
        !(self.hard_memory || options.hard_memory)
            || self.memory + u64::from(needs.memory_mib) <= self.worker.memory_mib
    }

    /// Returns the worker's load with `needs` added, in thousandths of its CPU or memory, whichever is higher.
    pub fn load_with(&self, needs: Resources) -> u64 {
        self.worker.load(self.cpu + u64::from(needs.cpu_percent), self.memory + u64::from(needs.memory_mib))
    }

    fn put(&mut self, number: u16, topology: usize, needs: Resources, options: &Options) {
        if self.owner(number).is_none() {
            self.slots.push((number, topology));
        }
        self.cpu += u64::from(needs.cpu_percent);
        self.memory += u64::from(needs.memory_mib);
        self.hard_cpu |= options.hard_cpu;
        self.hard_memory |= options.hard_memory;
    }
}

/// The capacity of all workers during planning. Workers and topologies are indexed in name order.
pub(super) struct CapacityTable<'a> {
    pub workers: Vec<WorkerCapacity<'a>>,
    pub topologies: Vec<(&'a TopologyName, &'a Topology)>,
    /// The number of zones.
    pub zones: usize,
    by_name: BTreeMap<&'a WorkerName, usize>,
    /// For each topology, the topologies that it must not share a worker with. The relation is symmetric.
    conflicts: Vec<BTreeSet<usize>>,
    /// The number of workers that accept work and have slots.
    pub available_workers: usize,
}

impl<'a> CapacityTable<'a> {
    pub fn new(input: &'a Input) -> Self {
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        for worker in input.workers.values() {
            let next = zones.len();
            zones.entry(&worker.zone).or_insert(next);
        }
        let capacity = |(name, worker): (&'a WorkerName, &'a Worker)| {
            let zone = zones[worker.zone.as_str()];
            WorkerCapacity {
                name,
                worker,
                zone,
                slots: Vec::new(),
                cpu: 0,
                memory: 0,
                hard_cpu: false,
                hard_memory: false,
            }
        };
        Self {
            workers: input.workers.iter().map(capacity).collect(),
            topologies: input.topologies.iter().collect(),
            zones: zones.len(),
            by_name: input.workers.keys().zip(0..).collect(),
            conflicts: conflicts(input),
            available_workers: input
                .workers
                .values()
                .filter(|worker| worker.status.accepts_work() && worker.slots > 0)
                .count(),
        }
    }

    /// Returns a worker's index.
    pub fn worker_index(&self, worker: &WorkerName) -> Option<usize> {
        self.by_name.get(worker).copied()
    }

    /// Allocates a slot and resources to a topology.
    pub fn put(&mut self, (worker_index, number): (usize, u16), topology: usize, needs: Resources) {
        let options = &self.topologies[topology].1.options;
        self.workers[worker_index].put(number, topology, needs, options);
    }

    /// Returns a topology on the worker that has anti-affinity with `topology`, in either direction.
    pub fn conflict(&self, capacity: &WorkerCapacity<'a>, topology: usize) -> Option<&'a TopologyName> {
        let conflicts = &self.conflicts[topology];
        if conflicts.is_empty() {
            return None;
        }
        capacity
            .slots
            .iter()
            .map(|(_, owner)| *owner)
            .filter(|owner| conflicts.contains(owner))
            .min()
            .map(|it| self.topologies[it].0)
    }

    /// Returns `true` if the worker meets all constraints for `piece`, ignoring slots.
    pub fn fits(&self, capacity: &WorkerCapacity<'a>, topology: usize, piece: &Piece) -> bool {
        self.static_obstacle(capacity, topology, &piece.tags).is_none()
            && self.resource_obstacle(capacity, topology, piece.needs).is_none()
    }

    /// Returns the constraint that excludes a worker regardless of its capacity: status, tags or anti-affinity.
    pub fn static_obstacle(
        &self,
        capacity: &WorkerCapacity<'a>,
        topology: usize,
        tags: &BTreeSet<String>,
    ) -> Option<Obstacle> {
        if !capacity.worker.status.accepts_work() {
            Some(Obstacle::WorkerStatus)
        } else if !tags.is_subset(&capacity.worker.tags) {
            Some(Obstacle::Tags)
        } else {
            self.conflict(capacity, topology).map(|_| Obstacle::AntiAffinity)
        }
    }

    /// Returns the hard resource limit that `needs` would exceed on the worker.
    pub fn resource_obstacle(
        &self,
        capacity: &WorkerCapacity<'a>,
        topology: usize,
        needs: Resources,
    ) -> Option<Obstacle> {
        let options = &self.topologies[topology].1.options;
        if !capacity.has_memory(needs, options) {
            Some(Obstacle::Memory)
        } else if !capacity.has_cpu(needs, options) {
            Some(Obstacle::Cpu)
        } else {
            None
        }
    }
}

/// A constraint that excludes a worker. Constraints are checked in this order, and the first failure is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    WorkerStatus,
    Tags,
    AntiAffinity,
    NoFreeSlot,
    Ceiling,
    Memory,
    Cpu,
}

fn conflicts(input: &Input) -> Vec<BTreeSet<usize>> {
    let numbers: BTreeMap<&TopologyName, usize> = input.topologies.keys().zip(0..).collect();
    let mut conflicts = vec![BTreeSet::new(); numbers.len()];
    for (one, topology) in input.topologies.values().enumerate() {
        for other in topology.options.anti_affinity.iter().filter_map(|name| numbers.get(name).copied()) {
            if other != one {
                conflicts[one].insert(other);
                conflicts[other].insert(one);
            }
        }
    }
    conflicts
}

/// Returns the rank of a worker for a topology. Lower is preferred, and quarantined workers come last.
pub(super) fn status_rank(capacity: &WorkerCapacity<'_>, topology: &Topology) -> u8 {
    match capacity.worker.status {
        WorkerStatus::Open => u8::from(topology.options.avoided.contains(capacity.name)),
        _ => 2,
    }
}
