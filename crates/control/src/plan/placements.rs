//! Tracks one topology's executor placements during planning.

use std::collections::BTreeMap;

use squall_types::cluster::{ExecutorId, SlotId};

use super::capacity::CapacityTable;
use super::units::Piece;
use super::{Topology, WorkerStatus};

/// A worker's index and a slot number on that worker.
pub(super) type SlotIndex = (usize, u16);

/// One slot of the topology.
pub(super) struct Slot {
    pub at: SlotIndex,
    /// The number of executors of each component in the slot.
    pub counts: Vec<u32>,
    /// The total number of executors in the slot.
    pub all: u32,
}

/// The placements of one topology's executors.
pub(super) struct Placements {
    /// The topology's index.
    topology: usize,
    pub slots: Vec<Slot>,
    numbers: BTreeMap<SlotIndex, usize>,
    /// The number of slots that count towards the slot limit, which excludes those on draining workers.
    counted_slots: usize,
    /// The number of the topology's slots in each zone.
    pub zones: Vec<u32>,
    places: Vec<(ExecutorId, usize)>,
    shares: Vec<Share>,
}

/// The distribution of a component's executors in an even spread.
struct Share {
    /// The minimum number of executors per slot.
    floor: u32,
    /// The number of slots that get one extra executor.
    extra: u32,
    /// The number of slots that already have the extra executor.
    taken: u32,
}

impl Share {
    fn new(executors: usize, slots: usize) -> Self {
        let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        Self { floor: number(executors / slots), extra: number(executors % slots), taken: 0 }
    }
}

impl Placements {
    pub fn new(table: &CapacityTable<'_>, topology: usize) -> Self {
        let it = table.topologies[topology].1;
        let executors: usize = it.components.iter().map(|component| component.executors.len()).sum();
        let slots = table.available_workers.min(it.ceiling()).min(executors).max(1);
        Self {
            topology,
            slots: Vec::new(),
            numbers: BTreeMap::new(),
            counted_slots: 0,
            zones: vec![0; table.zones],
            places: Vec::with_capacity(executors),
            shares: it.components.iter().map(|component| Share::new(component.executors.len(), slots)).collect(),
        }
    }

    /// Places an executor, and returns the slot's index in `slots`.
    pub fn assign(
        &mut self,
        table: &CapacityTable<'_>,
        at: SlotIndex,
        component: usize,
        executor: ExecutorId,
    ) -> usize {
        let next = self.slots.len();
        let number = *self.numbers.entry(at).or_insert(next);
        if number == next {
            self.slots.push(Slot { at, counts: vec![0; self.shares.len()], all: 0 });
            let capacity = &table.workers[at.0];
            self.zones[capacity.zone] += 1;
            self.counted_slots += usize::from(capacity.worker.status != WorkerStatus::Draining);
        }
        self.slots[number].counts[component] += 1;
        self.slots[number].all += 1;
        let share = &mut self.shares[component];
        share.taken += u32::from(self.slots[number].counts[component] == share.floor + 1);
        self.places.push((executor, number));
        number
    }

    /// Places all executors of a piece, and returns the slot's index in `slots`.
    pub fn assign_all(&mut self, table: &CapacityTable<'_>, at: SlotIndex, piece: &Piece, number: usize) -> usize {
        let mut slot = 0;
        for &component in &piece.members {
            slot = self.assign(table, at, component, self.executor(table, component, number));
        }
        slot
    }

    fn executor(&self, table: &CapacityTable<'_>, component: usize, number: usize) -> ExecutorId {
        table.topologies[self.topology].1.components[component].executors[number]
    }

    pub fn has(&self, at: SlotIndex) -> bool {
        self.numbers.contains_key(&at)
    }

    /// Returns `true` if the topology has a slot on this worker.
    pub fn on(&self, worker_index: usize) -> bool {
        self.numbers.range((worker_index, 0)..=(worker_index, u16::MAX)).next().is_some()
    }

    /// Returns `true` if the topology is below its slot limit.
    pub fn may_open(&self, topology: &Topology) -> bool {
        self.counted_slots < topology.ceiling()
    }

    /// Returns `true` if an even spread is still possible after adding an executor of `component` to this slot.
    pub fn is_even_with(&self, at: SlotIndex, component: usize) -> bool {
        let count = self.numbers.get(&at).map_or(0, |number| self.slots[*number].counts[component]);
        let share = &self.shares[component];
        count < share.floor || (count == share.floor && share.taken < share.extra)
    }

    /// Returns the maximum number of a component's executors per slot in an even spread.
    pub fn share(&self, component: usize) -> u32 {
        let share = &self.shares[component];
        share.floor + u32::from(share.extra > 0)
    }

    /// Returns the slot of each placed executor.
    pub fn into_places(self, table: &CapacityTable<'_>) -> BTreeMap<ExecutorId, SlotId> {
        let slots: Vec<_> = self
            .slots
            .iter()
            .map(|slot| SlotId { worker: table.workers[slot.at.0].name.clone(), number: slot.at.1 })
            .collect();
        self.places.into_iter().map(|(executor, number)| (executor, slots[number].clone())).collect()
    }
}
