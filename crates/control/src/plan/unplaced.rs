//! Determines why an executor cannot be placed.

use super::capacity::{CapacityTable, Obstacle, WorkerCapacity};
use super::place::Placing;
use super::units::Piece;
use crate::Unplaced;

/// Returns the reason `piece` cannot be placed, taken from the workers that meet the most constraints.
pub(super) fn why_not(table: &CapacityTable<'_>, placing: &Placing<'_>, piece: &Piece) -> Unplaced {
    let met: Vec<_> =
        table.workers.iter().filter_map(|room| Some((placing.obstacle(table, piece, room)?, room))).collect();
    let Some(furthest) = met.iter().map(|(obstacle, _)| *obstacle).max() else { return Unplaced::NoWorkers };
    let closest: Vec<&WorkerCapacity<'_>> =
        met.iter().filter(|(obstacle, _)| *obstacle == furthest).map(|(_, room)| *room).collect();
    match furthest {
        Obstacle::WorkerStatus => Unplaced::NoWorkers,
        Obstacle::Tags => Unplaced::NoWorkerWithTags(piece.tags.iter().cloned().collect()),
        Obstacle::AntiAffinity => Unplaced::AntiAffinity { worker: closest[0].name.clone() },
        Obstacle::NoFreeSlot => {
            Unplaced::NoFreeSlot { slots: closest.iter().map(|room| u32::from(room.worker.slots)).sum() }
        }
        Obstacle::Ceiling => Unplaced::Ceiling { max_slots: placing.topology.options.max_slots },
        Obstacle::Memory => Unplaced::NoMemory {
            needed_mib: piece.needs.memory_mib.into(),
            most_mib: closest.iter().map(|room| room.memory_left()).max().unwrap_or(0),
        },
        Obstacle::Cpu => Unplaced::NoCpu {
            needed_percent: piece.needs.cpu_percent,
            most_percent: u32::try_from(closest.iter().map(|room| room.cpu_left()).max().unwrap_or(0))
                .unwrap_or(u32::MAX),
        },
    }
}
