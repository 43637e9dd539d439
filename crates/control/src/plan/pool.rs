//! Ranks the workers on which a topology could open a new slot.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use squall_types::topology::Resources;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::capacity::{CapacityTable, status_rank};
use super::placements::Placements;
use super::units::Piece;

/// A slot's score. Lower is better.
///
/// Fields are compared in order, preferring: no quarantine, no overload, room in the component's share, upstream
/// neighbours, fewer executors, a less used zone, and lower load. A hash breaks ties, so that equal workers are not
/// always chosen in name order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Score {
    pub status_rank: u8,
    pub overloaded: bool,
    pub over_share: bool,
    pub neighbour_rank: u64,
    pub own: u32,
    pub all: u32,
    pub zone: u32,
    pub load: u64,
    pub hash: u64,
}

/// The part of a new slot's score that does not depend on the zone: status rank, overload, load, hash and worker index.
pub(super) type Entry = (u8, bool, u64, u64, usize);

/// Scores a new slot on a worker for an executor that requests `needs`.
pub(super) fn entry(table: &CapacityTable<'_>, topology: usize, number: usize, needs: Resources, seed: u64) -> Entry {
    let capacity = &table.workers[number];
    let load = capacity.load_with(needs);
    (
        status_rank(capacity, table.topologies[topology].1),
        load > 1_000,
        load,
        hash(capacity.name.as_str(), seed),
        number,
    )
}

/// Completes an entry's score with the number of slots that the topology has in the worker's zone.
pub(super) const fn opened((status_rank, overloaded, load, hash, _): Entry, zone: u32) -> Score {
    Score { status_rank, overloaded, over_share: false, neighbour_rank: u64::MAX, own: 0, all: 0, zone, load, hash }
}

/// The workers that fit pieces with the same resources and tags.
///
/// A worker's score changes only when the topology opens a slot in its zone, and then only gets worse. Each zone
/// therefore has its own heap, and another heap ranks the best worker of each zone.
pub(super) struct Pool<'a> {
    pub piece: &'a Piece,
    zones: Vec<BinaryHeap<Reverse<Entry>>>,
    best: BinaryHeap<Reverse<(Score, usize)>>,
}

impl<'a> Pool<'a> {
    pub fn new(table: &CapacityTable<'_>, topology: usize, piece: &'a Piece, placements: &Placements) -> Self {
        let seed = seed(table, topology);
        let mut zones: Vec<Vec<Reverse<Entry>>> = (0..table.zones).map(|_| Vec::new()).collect();
        for (number, capacity) in table.workers.iter().enumerate() {
            if table.fits(capacity, topology, piece) && capacity.free_slot().is_some() && !placements.on(number) {
                zones[capacity.zone].push(Reverse(entry(table, topology, number, piece.needs, seed)));
            }
        }
        let mut pool =
            Self { piece, zones: zones.into_iter().map(BinaryHeap::from).collect(), best: BinaryHeap::new() };
        for zone in 0..pool.zones.len() {
            pool.best.extend(pool.head(zone, placements));
        }
        pool
    }

    /// Returns the best worker's score and index.
    pub fn best(&mut self, placements: &Placements) -> Option<(Score, usize)> {
        while let Some(Reverse((score, zone))) = self.best.pop() {
            while self.zones[zone].peek().is_some_and(|Reverse(head)| placements.on(head.4)) {
                self.zones[zone].pop();
            }
            let Some(now) = self.head(zone, placements) else { continue };
            let is_current = now.0.0 == score;
            self.best.push(now);
            if is_current {
                return self.zones[zone].peek().map(|Reverse(head)| (score, head.4));
            }
        }
        None
    }

    fn head(&self, zone: usize, placements: &Placements) -> Option<Reverse<(Score, usize)>> {
        let Reverse(head) = *self.zones[zone].peek()?;
        Some(Reverse((opened(head, placements.zones[zone]), zone)))
    }
}

/// Returns the seed of a topology's tie-breaking hashes.
pub(super) fn seed(table: &CapacityTable<'_>, topology: usize) -> u64 {
    xxh3_64(table.topologies[topology].0.as_str().as_bytes())
}

pub(super) fn hash(worker: &str, seed: u64) -> u64 {
    xxh3_64_with_seed(worker.as_bytes(), seed)
}
