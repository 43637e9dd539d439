//! Chooses slots for the executors that need one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use squall_types::cluster::{ExecutorId, SlotId};

use super::capacity::{CapacityTable, Obstacle, WorkerCapacity, status_rank};
use super::keep::{Leaving, Retained, check_stay};
use super::placements::{Placements, SlotIndex};
use super::pool::{Pool, Score, hash, seed};
use super::units::{Piece, Pieces};
use super::{Reason, Topology};

/// The working state for placing one topology's executors.
pub(super) struct Placer<'a> {
    pub number: usize,
    pub topology: &'a Topology,
    pub pieces: &'a Pieces,
    pub placements: Placements,
    pub leaving: Vec<Leaving>,
    /// New executors that were placed in the slot where their tasks already run.
    pub kept_with_tasks: Vec<Leaving>,
    /// The executors that found no new slot, each with its component's index and the slot in which it may stay for now.
    pub without_slot: Vec<(usize, ExecutorId, Option<SlotId>)>,
    units: Vec<Vec<usize>>,
    parts: BTreeMap<usize, Vec<usize>>,
    member_slots: BTreeMap<(usize, usize), usize>,
    /// Whether the executors to place include split units that could have stayed in their slots.
    pub rejoins: bool,
    pools: Vec<Pool<'a>>,
    /// The seed of the topology's tie-breaking hashes.
    pub seed: u64,
}

impl<'a> Placer<'a> {
    pub fn new(table: &CapacityTable<'a>, number: usize, pieces: &'a Pieces, kept: Retained) -> Self {
        let (topology, seed) = (table.topologies[number].1, seed(table, number));
        let Retained { placements, leaving, units, parts, member_slots, rejoined, kept_with_tasks, .. } = kept;
        let rejoins = rejoined.into_inner().unwrap_or(false);
        let (without_slot, pools) = (Vec::new(), Vec::new());
        Self {
            number,
            topology,
            pieces,
            placements,
            leaving,
            kept_with_tasks,
            without_slot,
            units,
            parts,
            member_slots,
            rejoins,
            pools,
            seed,
        }
    }

    /// Places all executors that need a slot, starting with whole units. A unit that no worker can take is split, and
    /// its members are placed individually, as close together as possible.
    pub fn run(&mut self, table: &mut CapacityTable<'a>) {
        let pieces = self.pieces;
        let mut wholes: Vec<_> = std::mem::take(&mut self.units).into_iter().enumerate().collect();

        // Listeners go first, because the others could use up the slot limit on another worker.
        wholes.sort_by_key(|(whole, _)| !pieces.whole[*whole].listens(self.topology));
        for (whole, units) in wholes {
            self.place_all(table, &pieces.whole[whole], &units, false);
        }
        for (component, parts) in std::mem::take(&mut self.parts) {
            self.place_all(table, &pieces.alone[component], &parts, true);
        }
        self.pools = Vec::new();
    }

    /// Places all leaving executors of one piece. A slot's score changes only when executors are placed, so the
    /// topology's existing slots are kept in a heap with the best on top.
    fn place_all(&mut self, table: &mut CapacityTable<'a>, piece: &'a Piece, leaving: &[usize], is_split_unit: bool) {
        if leaving.is_empty() {
            return;
        }
        let mut own: BinaryHeap<Reverse<(Score, usize)>> =
            (0..self.placements.slots.len()).filter_map(|slot| self.own(table, piece, slot)).map(Reverse).collect();
        let pool = self.pool(table, piece);
        for &index in leaving {
            let preferred = if is_split_unit { self.preferred(table, piece, index) } else { None };
            let preferred = preferred.or_else(|| self.listener_slot(table, piece, self.leaving[index].number));
            let Some(at) = preferred.or_else(|| self.best(table, piece, pool, &mut own)) else {
                self.split_or_leave_unplaced(table, piece, index);
                continue;
            };
            table.put(at, self.number, piece.needs);
            let number = self.leaving[index].number;
            let slot = self.placements.assign_all(table, at, piece, number);
            if is_split_unit {
                self.member_slots.insert((piece.root(), number), slot);
            }
            own.extend(self.own(table, piece, slot).map(Reverse));
        }
    }

    /// Returns the preferred slot for a member of a split unit: its current slot if that is valid, or else a slot with
    /// a neighbour on a local edge.
    fn preferred(&self, table: &CapacityTable<'a>, piece: &Piece, index: usize) -> Option<SlotIndex> {
        let leaving = &self.leaving[index];
        let stays = leaving.from.as_ref().and_then(|slot| {
            let worker_index = check_stay(table, self.number, &self.placements, piece, slot).ok()?;
            Some((worker_index, slot.number))
        });
        stays.or_else(|| self.neighbour_slot(table, piece, leaving.number))
    }

    /// Returns a slot on the worker where clients expect a listener, if that worker is healthy and has room.
    pub fn listener_slot(&self, table: &CapacityTable<'a>, piece: &Piece, number: usize) -> Option<SlotIndex> {
        let listeners = &self.topology.options.listeners;
        let worker = piece.members.iter().find_map(|member| listeners.get(member)?.get(number))?;
        let index = table.worker_index(worker)?;

        let capacity = &table.workers[index];
        if status_rank(capacity, self.topology) > 0 || !table.fits(capacity, self.number, piece) {
            return None;
        }

        if let Some(own) = self.placements.slots.iter().find(|slot| slot.at.0 == index) {
            return Some(own.at);
        }
        let free = capacity.free_slot().filter(|_| self.placements.may_open(self.topology))?;
        Some((index, free))
    }

    /// Returns a slot in which a member of a split unit can join a neighbour.
    pub fn neighbour_slot(&self, table: &CapacityTable<'a>, piece: &Piece, number: usize) -> Option<SlotIndex> {
        let peers = self.pieces.peers(piece.root()).filter_map(|peer| self.member_slots.get(&(peer, number)));
        let slot = peers.copied().find(|slot| self.own(table, piece, *slot).is_some())?;
        Some(self.placements.slots[slot].at)
    }

    /// Returns the index of the pool of workers that match the piece's resources and tags. Creates the pool if
    /// necessary.
    fn pool(&mut self, table: &CapacityTable<'a>, piece: &'a Piece) -> usize {
        let alike = |it: &Pool<'_>| it.piece.needs == piece.needs && it.piece.tags == piece.tags;
        self.pools.iter().position(alike).unwrap_or_else(|| {
            self.pools.push(Pool::new(table, self.number, piece, &self.placements));
            self.pools.len() - 1
        })
    }

    fn best(
        &mut self,
        table: &CapacityTable<'a>,
        piece: &Piece,
        pool: usize,
        own: &mut BinaryHeap<Reverse<(Score, usize)>>,
    ) -> Option<SlotIndex> {
        let opened =
            if self.placements.may_open(self.topology) { self.pools[pool].best(&self.placements) } else { None };
        loop {
            let known = own.peek().map(|Reverse(it)| *it);
            let better = known.filter(|(score, _)| opened.is_none_or(|(other, _)| *score < other));
            let Some((score, slot)) = better else {
                let (_, worker_index) = opened?;
                return table.workers[worker_index].free_slot().map(|number| (worker_index, number));
            };
            own.pop();
            match self.own(table, piece, slot) {
                Some(now) if now.0 == score => return Some(self.placements.slots[slot].at),
                // The score is stale, because another slot on the same worker gained executors.
                now => own.extend(now.map(Reverse)),
            }
        }
    }

    /// Scores one of the topology's existing slots, or returns `None` if it cannot take `piece`.
    pub fn own(&self, table: &CapacityTable<'a>, piece: &Piece, number: usize) -> Option<(Score, usize)> {
        let slot = &self.placements.slots[number];
        let capacity = &table.workers[slot.at.0];
        if !table.fits(capacity, self.number, piece) {
            return None;
        }
        let own = slot.counts[piece.root()];
        let inputs = &self.topology.components[piece.root()].inputs;
        let neighbours: u64 = inputs.iter().filter(|edge| slot.counts[edge.from] > own).map(|edge| edge.weight).sum();
        let load = capacity.load_with(piece.needs);
        let score = Score {
            status_rank: status_rank(capacity, self.topology),
            overloaded: load > 1_000,
            over_share: own >= self.placements.share(piece.root()),
            neighbour_rank: u64::MAX - neighbours,
            own,
            all: slot.all,
            zone: 0,
            load,
            hash: hash(capacity.name.as_str(), self.seed),
        };
        Some((score, number))
    }

    /// Handles a piece that no slot can take. A unit is split so that its members can be placed individually. A single
    /// executor stays on its draining worker if it has one, and is otherwise unplaced.
    fn split_or_leave_unplaced(&mut self, table: &mut CapacityTable<'a>, piece: &Piece, index: usize) {
        if piece.is_unit() {
            for (at, member) in piece.members.iter().enumerate() {
                self.parts.entry(*member).or_default().push(index + at);
            }
            return;
        }
        let leaving = &self.leaving[index];
        let executor = leaving.executor;
        let stays = leaving.from.clone().filter(|_| matches!(leaving.reason, Reason::Drained(_)));
        if let Some((slot, worker_index)) =
            stays.as_ref().and_then(|slot| Some((slot, table.worker_index(&slot.worker)?)))
        {
            let at = (worker_index, slot.number);
            table.put(at, self.number, piece.needs);
            self.placements.assign(table, at, piece.root(), executor);
        }
        self.without_slot.push((piece.root(), executor, stays));
    }

    /// Returns the first constraint that excludes a worker for `piece`.
    pub fn obstacle(
        &self,
        table: &CapacityTable<'a>,
        piece: &Piece,
        capacity: &WorkerCapacity<'a>,
    ) -> Option<Obstacle> {
        let no_slot = || match (capacity.runs(self.number), capacity.free_slot()) {
            (true, _) => None,
            (false, None) => Some(Obstacle::NoFreeSlot),
            (false, Some(_)) => (!self.placements.may_open(self.topology)).then_some(Obstacle::Ceiling),
        };
        let static_obstacle = table.static_obstacle(capacity, self.number, &piece.tags);
        static_obstacle.or_else(no_slot).or_else(|| table.resource_obstacle(capacity, self.number, piece.needs))
    }
}
