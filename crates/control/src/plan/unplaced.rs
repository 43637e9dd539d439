//! Determines why an executor cannot be placed.

use super::capacity::{CapacityTable, Obstacle, WorkerCapacity};
use super::place::Placer;
use super::units::Piece;
use crate::Unplaced;

/// Returns the reason why `piece` cannot be placed. It is the obstacle on the workers that meet the most constraints.
pub(super) fn unplaced_reason(table: &CapacityTable<'_>, placer: &Placer<'_>, piece: &Piece) -> Unplaced {
    let met: Vec<_> = table
        .workers
        .iter()
        .filter_map(|capacity| Some((placer.obstacle(table, piece, capacity)?, capacity)))
        .collect();
    let Some(furthest) = met.iter().map(|(obstacle, _)| *obstacle).max() else { return Unplaced::NoWorkers };
    let closest: Vec<&WorkerCapacity<'_>> =
        met.iter().filter(|(obstacle, _)| *obstacle == furthest).map(|(_, capacity)| *capacity).collect();
    match furthest {
        Obstacle::WorkerStatus => Unplaced::NoWorkers,
        Obstacle::Tags => Unplaced::NoWorkerWithTags(piece.tags.iter().cloned().collect()),
        Obstacle::AntiAffinity => Unplaced::AntiAffinity { worker: closest[0].name.clone() },
        Obstacle::NoFreeSlot => {
            Unplaced::NoFreeSlot { slots: closest.iter().map(|capacity| u32::from(capacity.worker.slots)).sum() }
        }
        Obstacle::Ceiling => Unplaced::Ceiling { max_slots: placer.topology.options.max_slots },
        Obstacle::Memory => Unplaced::NoMemory {
            needed_mib: piece.needs.memory_mib.into(),
            most_mib: closest.iter().map(|capacity| capacity.memory_left()).max().unwrap_or(0),
        },
        Obstacle::Cpu => Unplaced::NoCpu {
            needed_percent: piece.needs.cpu_percent,
            most_percent: u32::try_from(closest.iter().map(|capacity| capacity.cpu_left()).max().unwrap_or(0))
                .unwrap_or(u32::MAX),
        },
    }
}
