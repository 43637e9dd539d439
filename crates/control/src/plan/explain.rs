//! Explains an executor's placement by ranking its candidate slots with the planner's own filters and scores.

use squall_types::cluster::{ExecutorId, SlotId, TopologyName};

use super::capacity::{CapacityTable, Obstacle, WorkerCapacity};
use super::explanation::{Candidate, Comparison, Drawback, Exclusion, Explanation, Refused, Unit, UnitMember};
use super::keep::{Retained, check_stay, keep, shared_slot};
use super::place::Placer;
use super::placements::SlotIndex;
use super::pool::{Score, entry, opened};
use super::units::{Piece, Pieces};
use super::unplaced::unplaced_reason;
use super::{Input, Reason, Topology};
use crate::Unplaced;

/// Ranks every slot for one executor, with all other placements fixed. Returns `None` if the executor does not exist.
///
/// If the executor's unit shares a slot, or is unplaced and fits in one, the whole unit is explained.
pub fn explain(input: &Input, name: &TopologyName, executor: ExecutorId) -> Option<Explanation> {
    let topology = input.topologies.get(name)?;
    let found = topology.components.iter().map(|it| it.executors.binary_search(&executor).ok());
    let (component, number) = found.enumerate().find_map(|(place, number)| Some((place, number?)))?;
    let query = Query { input, name, topology, component, number };
    let pieces = Pieces::of(topology);
    let unit = pieces.whole_of(component);
    if !unit.is_unit() {
        return query.explain(unit);
    }
    let peers = query.peers(unit);
    let placed = unit.members.iter().any(|&it| query.place(it).is_some());
    let is_together = shared_slot(topology, unit, number).is_some();
    let whole = query.explain(unit)?;
    if is_together && whole.leaves.is_none() || (is_together || !placed) && !whole.candidates.is_empty() {
        return Some(Explanation { unit: Some(Unit::Together(peers)), ..whole });
    }
    let apart = query.explain(&pieces.alone[component])?;
    if !placed {
        return Some(apart);
    }
    Some(Explanation { unit: Some(Unit::Split { peers, nowhere: whole.nowhere }), ..apart })
}

/// The executor to explain.
struct Query<'a> {
    input: &'a Input,
    name: &'a TopologyName,
    topology: &'a Topology,
    component: usize,
    number: usize,
}

impl Query<'_> {
    fn explain(&self, piece: &Piece) -> Option<Explanation> {
        let without = self.without(piece);
        let pieces: Vec<Pieces> = without.topologies.values().map(Pieces::of).collect();
        let mut table = CapacityTable::new(&without);
        let topology = table.topologies.iter().position(|(it, _)| it == &self.name)?;
        let keep = |(number, pieces): (usize, &Pieces)| keep(&mut table, number, pieces);
        let mut kept: Vec<_> = pieces.iter().enumerate().map(keep).collect();
        let mut kept = kept.swap_remove(topology);
        keep_draining(&table, &mut kept);
        let at = self.place(self.component).cloned();
        let leaves = at.as_ref().and_then(|slot| check_stay(&table, topology, &kept.placements, piece, slot).err());
        let placer = Placer::new(&table, topology, &pieces[topology], kept);
        let refused = table.workers.iter().filter_map(|capacity| refused(&table, &placer, piece, capacity)).collect();
        let neighbour_slot = placer.neighbour_slot(&table, piece, self.number);
        let candidates = candidates(&table, &placer, piece, neighbour_slot.filter(|_| !piece.is_unit()));
        let nowhere = candidates.is_empty().then(|| unplaced_reason(&table, &placer, piece));
        Some(Explanation { at, leaves, candidates, nowhere, refused, unit: None })
    }

    fn place(&self, component: usize) -> Option<&SlotId> {
        self.topology.current.as_ref()?.places.get(&self.topology.components[component].executors[self.number])
    }

    /// Returns a copy of the input in which `piece` is unplaced.
    fn without(&self, piece: &Piece) -> Input {
        let mut without = self.input.clone();
        if let Some(current) = without.topologies.get_mut(self.name).and_then(|it| it.current.as_mut()) {
            for &member in &piece.members {
                let executor = self.topology.components[member].executors[self.number];
                // Mark the executor as unplaced. Omitting it would look like a rebalance, which is planned differently.
                if current.places.remove(&executor).is_some() {
                    current.unplaced.insert(executor, Unplaced::NoWorkers);
                }
            }
        }
        without
    }

    /// Returns the other members of the executor's unit.
    fn peers(&self, unit: &Piece) -> Vec<UnitMember> {
        let peer = |&member: &usize| UnitMember {
            component: self.topology.components[member].id.clone(),
            executor: self.topology.components[member].executors[self.number],
            at: self.place(member).cloned(),
        };
        unit.members.iter().filter(|member| **member != self.component).map(peer).collect()
    }
}

/// Keeps executors on draining workers in their slots, where they stay until another slot can take them.
fn keep_draining(table: &CapacityTable<'_>, kept: &mut Retained) {
    for it in kept.leaving.iter().filter(|it| matches!(it.reason, Reason::Drained(_))) {
        let slot = it.from.as_ref().and_then(|slot| Some((table.worker_index(&slot.worker)?, slot.number)));
        if let Some(at) = slot {
            kept.placements.assign(table, at, it.component, it.executor);
        }
    }
}

/// Returns the candidate slots, best first. A slot that holds the rest of the unit ranks above all others.
fn candidates(
    table: &CapacityTable<'_>,
    placer: &Placer<'_>,
    piece: &Piece,
    neighbour_slot: Option<SlotIndex>,
) -> Vec<Candidate> {
    let own = (0..placer.placements.slots.len()).filter_map(|slot| placer.own(table, piece, slot));
    let own = own.map(|(score, slot)| (score, placer.placements.slots[slot].at, false));
    let new = (0..table.workers.len()).filter_map(|worker_index| score_new_slot(table, placer, piece, worker_index));
    let apart = |at: SlotIndex| neighbour_slot.is_some_and(|neighbour_slot| neighbour_slot != at);
    let mut all: Vec<(bool, Score, SlotIndex, bool)> =
        own.chain(new).map(|(score, at, opens)| (apart(at), score, at, opens)).collect();
    all.sort_unstable();
    let best = all.first().map(|(_, score, at, _)| (*score, *at));
    let behind = |apart: bool, score: Score, at: SlotIndex| match best {
        Some((_, best)) if best == at => None,
        Some(_) if apart => Some(Drawback::Apart),
        Some((best, _)) => Some(drawback(&score, &best)),
        None => None,
    };
    let candidate = |(apart, score, (worker_index, number), opens): (bool, Score, SlotIndex, bool)| Candidate {
        slot: SlotId { worker: table.workers[worker_index].name.clone(), number },
        opens,
        behind: behind(apart, score, (worker_index, number)),
    };
    all.into_iter().map(candidate).collect()
}

/// Scores the slot that would be opened on a worker where the topology has none.
fn score_new_slot(
    table: &CapacityTable<'_>,
    placer: &Placer<'_>,
    piece: &Piece,
    number: usize,
) -> Option<(Score, SlotIndex, bool)> {
    let capacity = &table.workers[number];
    let free = capacity.free_slot().filter(|_| !placer.placements.on(number))?;
    if placer.obstacle(table, piece, capacity).is_some() {
        return None;
    }
    let score =
        opened(entry(table, placer.number, number, piece.needs, placer.seed), placer.placements.zones[capacity.zone]);
    Some((score, (number, free), true))
}

/// Returns the first field, in comparison order, in which two scores differ.
fn drawback(score: &Score, best: &Score) -> Drawback {
    let small = |here: u32, best: u32| Comparison { here, best };
    if score.status_rank != best.status_rank {
        Drawback::Quarantined
    } else if score.overloaded != best.overloaded {
        Drawback::Overloaded
    } else if score.over_share != best.over_share {
        Drawback::Share
    } else if score.neighbour_rank != best.neighbour_rank {
        Drawback::Neighbours
    } else if score.own != best.own {
        Drawback::Component(small(score.own, best.own))
    } else if score.all != best.all {
        Drawback::Topology(small(score.all, best.all))
    } else if score.zone != best.zone {
        Drawback::Zone(small(score.zone, best.zone))
    } else if score.load != best.load {
        Drawback::Load(Comparison { here: score.load, best: best.load })
    } else {
        Drawback::Name
    }
}

fn refused(
    table: &CapacityTable<'_>,
    placer: &Placer<'_>,
    piece: &Piece,
    capacity: &WorkerCapacity<'_>,
) -> Option<Refused> {
    let obstacle = placer.obstacle(table, piece, capacity)?;
    let why = match obstacle {
        Obstacle::WorkerStatus => Exclusion::WorkerStatus(capacity.worker.status),
        Obstacle::Tags => Exclusion::Tags(piece.tags.difference(&capacity.worker.tags).cloned().collect()),
        // `conflict` returns a topology here, because anti-affinity is the obstacle.
        Obstacle::AntiAffinity => Exclusion::AntiAffinity(table.conflict(capacity, placer.number)?.clone()),
        Obstacle::NoFreeSlot => Exclusion::NoFreeSlot { slots: capacity.worker.slots },
        Obstacle::Ceiling => Exclusion::Ceiling { max_slots: placer.topology.options.max_slots },
        Obstacle::Memory => {
            Exclusion::Memory { needed_mib: piece.needs.memory_mib.into(), left_mib: capacity.memory_left() }
        }
        Obstacle::Cpu => {
            Exclusion::Cpu { needed_percent: piece.needs.cpu_percent.into(), left_percent: capacity.cpu_left() }
        }
    };
    Some(Refused { worker: capacity.name.clone(), why })
}
