//! Derives seeds and root id ranges that differ between slots and between incarnations of a slot.

use squall_component::spout_task::RootIdSpace;
use squall_engine::edges::EdgeIds;
use squall_types::cluster::{AssignmentVersion, SlotId, SlotIncarnation};
use squall_types::{Incarnation, Sequence, TaskId};

use crate::transport::LaneNumber;

/// The seeds and id ranges of one slot process.
///
/// A root id has 12 bits for its spout task's incarnation. The upper 8 bits derive from the slot's incarnation and the
/// assignment's version, so they do not repeat for 255 changes of either. The lower 4 bits count restarts within the
/// process.
///
/// A task that moves to another slot gets the same bits once in 256 moves. To keep the roots of the two incarnations
/// apart, its sequence numbers also start at a hashed position among the 2³⁶. The hash includes the lane, because a
/// slot that starts during a migration can have two lanes for one task: its current one and its future one.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdSpace {
    /// The seed for edge ids and hash maps.
    pub seed: u64,
    /// The slot's incarnation, the assignment version, and a hash of these two and the slot's name. `None` in a
    /// standalone slot.
    of: Option<(u64, u64, u64)>,
}

impl IdSpace {
    /// Returns the id space of a standalone slot.
    pub fn alone(seed: u64) -> Self {
        Self { seed, of: None }
    }

    /// Returns the id space of a slot in a cluster. It differs between slots even if they all have the same seed.
    pub fn among_others(seed: u64, slot: &SlotId, incarnation: SlotIncarnation, version: AssignmentVersion) -> Self {
        let worker = slot.worker.as_str().bytes().fold(u64::from(slot.number), |hash, byte| mix(hash, u64::from(byte)));
        let own = mix(mix(worker, incarnation.get()), version.get());
        Self { seed: mix(seed, own), of: Some((incarnation.get(), version.get(), own)) }
    }

    /// Returns the id space of a spout task in one of the slot's lanes.
    pub fn of(&self, lane: LaneNumber, task: TaskId) -> RootIdSpace {
        self.of.map_or_else(RootIdSpace::default, |(incarnation, version, own)| {
            // With odd factors, each counter takes all 256 values before it repeats.
            let start = incarnation.wrapping_mul(37).wrapping_add(version.wrapping_mul(101)) as u8;
            RootIdSpace {
                incarnation: Incarnation::new(u16::from(start) << 4),
                first: Sequence::new(mix(own, u64::from(lane.0) << 32 | u64::from(task.get()))),
            }
        })
    }
}

/// Mixes a seed with a number, so that consecutive numbers give unrelated results.
pub fn mix(seed: u64, number: u64) -> u64 {
    EdgeIds::new(seed ^ number.wrapping_mul(0xD6E8_FEB8_6659_FD93)).next().to_bits()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn id_space(worker: &str, incarnation: u64, version: u64) -> RootIdSpace {
        let slot = SlotId { worker: worker.parse().unwrap(), number: 1 };
        let (incarnation, version) = (SlotIncarnation::new(incarnation), AssignmentVersion::new(version));
        IdSpace::among_others(7, &slot, incarnation, version).of(LaneNumber(0), TaskId::new(3))
    }

    #[test]
    fn a_standalone_slot_counts_from_zero() {
        assert_eq!(IdSpace::alone(5).of(LaneNumber(1), TaskId::new(3)), RootIdSpace::default());
    }

    #[test]
    fn consecutive_starts_of_a_slot_have_different_incarnations() {
        let by_daemon: BTreeSet<u16> = (0..256).map(|n| id_space("a", n, 4).incarnation.get()).collect();
        let by_masters: BTreeSet<u16> = (0..256).map(|n| id_space("a", 4, n).incarnation.get()).collect();
        assert_eq!((by_daemon.len(), by_masters.len()), (256, 256));
        assert!(
            by_daemon.iter().all(|incarnation| incarnation % 16 == 0),
            "16 restarts within the process fit between"
        );
        assert_ne!(id_space("a", 4, 5).incarnation, id_space("a", 5, 4).incarnation);
    }

    #[test]
    fn each_start_of_a_task_has_a_different_first_sequence_number() {
        let starts: BTreeSet<u64> = ["a", "b", "c"]
            .iter()
            .flat_map(|worker| {
                (0..10).flat_map(move |n| (0..10).map(move |version| id_space(worker, n, version).first.get()))
            })
            .collect();
        assert_eq!(starts.len(), 300);
    }

    #[test]
    fn two_lanes_of_one_task_use_different_root_numbers() {
        let (slot, version) = (SlotId { worker: "a".parse().unwrap(), number: 1 }, AssignmentVersion::new(4));
        let id_space = IdSpace::among_others(7, &slot, SlotIncarnation::new(1), version);
        let [now, later] = [0, 1].map(|lane| id_space.of(LaneNumber(lane), TaskId::new(3)).first);
        assert_ne!(now, later);
    }
}
