//! Decides which executors keep their slots, and records why the others must move.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use squall_types::cluster::{ExecutorId, SlotId};

use super::capacity::CapacityTable;
use super::placements::{Placements, SlotIndex};
use super::units::{Piece, Pieces};
use super::{Reason, Topology, WorkerStatus};

/// An executor that needs a slot.
pub(super) struct Leaving {
    /// The index of the executor's component.
    pub component: usize,
    /// The executor's index within its component.
    pub number: usize,
    pub executor: ExecutorId,
    pub from: Option<SlotId>,
    pub reason: Reason,
}

/// A topology's retained placements, and the executors that still need a slot.
pub(super) struct Retained {
    pub placements: Placements,
    pub leaving: Vec<Leaving>,
    /// For each piece in `whole`, the units that have no retained executor. A unit is stored as the index in `leaving`
    /// of its first executor, which its other executors follow directly.
    pub units: Vec<Vec<usize>>,
    /// For each component, the indexes in `leaving` of executors whose unit is partly retained.
    pub parts: BTreeMap<usize, Vec<usize>>,
    /// The slot index of each retained member of a partly retained unit, by component and executor index.
    pub member_slots: BTreeMap<(usize, usize), usize>,
    /// Whether split units are moved to rejoin them. Unset if no unit is split.
    pub rejoined: OnceCell<bool>,
    /// New executors that were placed in the slot where their tasks already run.
    pub kept_with_tasks: Vec<Leaving>,
    /// Whether the executors differ from those in the current assignment.
    reshaped: OnceCell<bool>,
}

/// Allocates a topology's valid placements in `table`, and returns them with the executors that still need a slot.
pub(super) fn keep(table: &mut CapacityTable<'_>, topology: usize, pieces: &Pieces) -> Retained {
    let mut kept = Retained {
        placements: Placements::new(table, topology),
        leaving: Vec::new(),
        units: vec![Vec::new(); pieces.whole.len()],
        parts: BTreeMap::new(),
        member_slots: BTreeMap::new(),
        rejoined: OnceCell::new(),
        kept_with_tasks: Vec::new(),
        reshaped: OnceCell::new(),
    };
    let it = table.topologies[topology].1;
    for (whole, piece) in pieces.whole.iter().enumerate() {
        for number in 0..it.components[piece.root()].executors.len() {
            kept.keep(table, topology, pieces, (whole, number));
        }
    }
    kept
}

impl Retained {
    /// Keeps or releases one unit. A unit in one slot stays or leaves as a whole, and the members of a split unit are
    /// checked individually.
    fn keep(
        &mut self,
        table: &mut CapacityTable<'_>,
        topology: usize,
        pieces: &Pieces,
        (whole, number): (usize, usize),
    ) {
        let it = table.topologies[topology].1;
        let piece = &pieces.whole[whole];
        let begin = self.leaving.len();
        if let Some(slot) = shared_slot(it, piece, number) {
            match check_stay(table, topology, &self.placements, piece, slot) {
                Ok(worker_index) => drop(self.assign(table, topology, piece, number, (worker_index, slot.number))),
                Err(reason) => {
                    self.leave(table, topology, pieces, (piece, number), (slot, reason));
                    self.units[whole].push(begin);
                }
            }
            return;
        }
        let rejoins = is_split(it, piece, number) && *self.rejoined.get_or_init(|| it.should_rejoin_units());
        let rejoins = rejoins.then_some(if it.evenly { Reason::Evenly } else { Reason::Joins });
        let mut member_slots = Vec::new();
        for &component in &piece.members {
            let alone = &pieces.alone[component];
            if let Some(at) = self.slot_with_tasks(table, topology, piece, number) {
                let executor = it.components[component].executors[number];
                self.kept_with_tasks.push(Leaving { component, number, executor, from: None, reason: Reason::Home });
                member_slots.push(((component, number), self.assign(table, topology, alone, number, at)));
                continue;
            }
            match keep_or_release(table, topology, &self.placements, alone, number, rejoins.as_ref()) {
                Ok(at) => member_slots.push(((component, number), self.assign(table, topology, alone, number, at))),
                Err((from, reason)) => {
                    let executor = it.components[component].executors[number];
                    self.leaving.push(Leaving { component, number, executor, from, reason });
                }
            }
        }
        if member_slots.is_empty() {
            return self.units[whole].push(begin);
        }
        for index in begin..self.leaving.len() {
            self.parts.entry(self.leaving[index].component).or_default().push(index);
        }
        self.member_slots.extend(member_slots);
    }

    /// Returns the slot that already runs a new executor's tasks and holds their state, if using it keeps the spread
    /// even. Does not apply to units, for which co-location takes priority.
    fn slot_with_tasks(
        &self,
        table: &CapacityTable<'_>,
        topology: usize,
        alone: &Piece,
        number: usize,
    ) -> Option<SlotIndex> {
        let it = table.topologies[topology].1;
        let (component, current) = (alone.root(), it.current.as_ref().filter(|_| !alone.is_unit())?);
        let executor = it.components[component].executors[number];
        let same = current.topology == it.version;
        if !same || !*self.reshaped.get_or_init(|| it.executors_changed()) || current.places.contains_key(&executor) {
            return None;
        }
        let slot = current.slot_of_first_task(&executor)?;
        let at = (check_stay(table, topology, &self.placements, alone, slot).ok()?, slot.number);
        self.placements.is_even_with(at, component).then_some(at)
    }

    fn assign(
        &mut self,
        table: &mut CapacityTable<'_>,
        topology: usize,
        piece: &Piece,
        number: usize,
        at: SlotIndex,
    ) -> usize {
        table.put(at, topology, piece.needs);
        self.placements.assign_all(table, at, piece, number)
    }

    /// Marks a piece's executors as leaving their slot. An executor without a reason of its own gets the reason of its
    /// unit.
    fn leave(
        &mut self,
        table: &CapacityTable<'_>,
        topology: usize,
        pieces: &Pieces,
        (piece, number): (&Piece, usize),
        (slot, reason): (&SlotId, Reason),
    ) {
        let components = &table.topologies[topology].1.components;
        let own: Vec<Option<Reason>> = match piece.is_unit() {
            true => {
                let alone = |&component: &usize| &pieces.alone[component];
                let own = piece.members.iter().map(alone);
                own.map(|alone| check_stay(table, topology, &self.placements, alone, slot).err()).collect()
            }
            false => vec![None],
        };
        let untagged = own.iter().position(|own| matches!(own, Some(Reason::Tags(_))));
        let shared = match (&reason, untagged) {
            (Reason::Tags(_), Some(which)) => Reason::Colocated(components[piece.members[which]].executors[number]),
            _ => reason,
        };
        for (&component, own) in piece.members.iter().zip(own) {
            let (executor, from) = (components[component].executors[number], Some(slot.clone()));
            let reason = own.unwrap_or_else(|| shared.clone());
            self.leaving.push(Leaving { component, number, executor, from, reason });
        }
    }
}

/// Returns the slot that holds all executors of a piece, if they share one.
pub(super) fn shared_slot<'a>(topology: &'a Topology, piece: &Piece, number: usize) -> Option<&'a SlotId> {
    let current = topology.current.as_ref()?;
    let place = |&component: &usize| current.places.get(&topology.components[component].executors[number]);
    let (first, rest) = piece.members.split_first()?;
    place(first).filter(|slot| rest.iter().all(|member| place(member) == Some(*slot)))
}

/// Returns `true` if the executors of a piece are in different slots.
fn is_split(topology: &Topology, piece: &Piece, number: usize) -> bool {
    let place =
        |&component: &usize| topology.current.as_ref()?.places.get(&topology.components[component].executors[number]);
    let mut slots = piece.members.iter().filter_map(place);
    slots.next().is_some_and(|first| slots.any(|slot| slot != first))
}

/// Returns the slot that an executor keeps, or its previous slot and the reason it needs a new one.
fn keep_or_release(
    table: &CapacityTable<'_>,
    topology: usize,
    placements: &Placements,
    alone: &Piece,
    number: usize,
    rejoins: Option<&Reason>,
) -> Result<SlotIndex, (Option<SlotId>, Reason)> {
    let it = table.topologies[topology].1;
    let executor = it.components[alone.root()].executors[number];
    let current = it.current.as_ref();
    let Some(slot) = current.and_then(|current| current.places.get(&executor)) else {
        let known = current.is_some_and(|current| current.unplaced.contains_key(&executor));
        return Err((None, if known { Reason::Found } else { Reason::New }));
    };
    match (check_stay(table, topology, placements, alone, slot), rejoins) {
        (Ok(_), Some(reason)) => Err((Some(slot.clone()), reason.clone())),
        (Ok(worker_index), None) => Ok((worker_index, slot.number)),
        (Err(reason), _) => Err((Some(slot.clone()), reason)),
    }
}

/// Returns the worker's index if `piece` can stay in `slot`, or the reason it cannot.
pub(super) fn check_stay(
    table: &CapacityTable<'_>,
    number: usize,
    placements: &Placements,
    piece: &Piece,
    slot: &SlotId,
) -> Result<usize, Reason> {
    let topology = table.topologies[number].1;
    let worker = || slot.worker.clone();
    let at = table.worker_index(&slot.worker).ok_or_else(|| Reason::Forgotten(worker()))?;
    let capacity = &table.workers[at];
    let refused = match capacity.worker.status {
        WorkerStatus::Dead => Some(Reason::Died(worker())),
        WorkerStatus::Left => Some(Reason::Left(worker())),
        _ if slot.number >= capacity.worker.slots => Some(Reason::SlotGone(slot.clone())),
        _ if capacity.worker.lost.contains(&slot.number) => Some(Reason::SlotLost(slot.clone())),
        _ if capacity.worker.kept.contains(&slot.number) => Some(Reason::SlotKept(slot.clone())),
        _ if capacity.owner(slot.number).is_some_and(|owner| owner != number) => Some(Reason::SlotTaken(slot.clone())),
        _ if !piece.tags.is_subset(&capacity.worker.tags) => Some(Reason::Tags(worker())),
        _ => None,
    };
    if let Some(reason) = refused {
        return Err(reason);
    }
    if let Some(conflict) = table.conflict(capacity, number) {
        return Err(Reason::AntiAffinity { worker: worker(), topology: conflict.clone() });
    }
    if !capacity.has_memory(piece.needs, &topology.options) {
        return Err(Reason::Memory(worker()));
    }
    if !capacity.has_cpu(piece.needs, &topology.options) {
        return Err(Reason::Cpu(worker()));
    }
    // Check draining before the slot limit, because slots on draining workers do not count towards it.
    if capacity.worker.status == WorkerStatus::Draining {
        return Err(Reason::Drained(worker()));
    }
    if !placements.has((at, slot.number)) && !placements.may_open(topology) {
        return Err(Reason::Ceiling(topology.options.max_slots));
    }
    let may_spread = topology.evenly && !piece.listens(topology);
    if may_spread && (topology.options.relocates || !placements.is_even_with((at, slot.number), piece.root())) {
        return Err(Reason::Evenly);
    }
    Ok(at)
}
