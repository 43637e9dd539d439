//! Chooses between nearby tasks and all tasks as an edge's receivers, for groupings that allow either.

use squall_types::cluster::{Placement, SlotId};
use squall_types::topology::Grouping;

/// The distance between two slots, from nearest to farthest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Nearness {
    /// The same slot.
    Slot,
    /// Another slot of the same worker.
    Worker,
    /// Another worker of the same zone.
    Zone,
    /// Elsewhere.
    Cluster,
}

impl Nearness {
    /// Returns the distance from `from` to `to`. Workers without a zone never share one.
    pub fn between(placement: &Placement, from: &SlotId, to: &SlotId) -> Self {
        let zone = |slot| placement.slots.get(slot).map(|peer| &*peer.zone).filter(|zone| !zone.is_empty());
        match (zone(from), zone(to)) {
            _ if from == to => Self::Slot,
            _ if from.worker == to.worker => Self::Worker,
            (Some(here), Some(there)) if here == there => Self::Zone,
            _ => Self::Cluster,
        }
    }
}

/// Returns `true` if both slots have a zone, and the zones differ.
pub fn are_zones_apart(placement: &Placement, from: &SlotId, to: &SlotId) -> bool {
    let zone = |slot| placement.slots.get(slot).map(|peer| &*peer.zone).filter(|zone| !zone.is_empty());
    matches!((zone(from), zone(to)), (Some(here), Some(there)) if here != there)
}

/// Returns the positions of the tasks among which an edge balances its rows. `tasks` holds the distance of each
/// reachable task. A local edge uses the tasks in this slot, local-or-shuffle uses the nearest tasks, and other
/// groupings use all tasks.
pub fn balanced_tasks(grouping: &Grouping, local: bool, tasks: &[Option<Nearness>]) -> Vec<u16> {
    let farthest = match grouping {
        _ if local => Some(Nearness::Slot),
        Grouping::LocalOrShuffle => tasks.iter().flatten().min().copied(),
        _ => Some(Nearness::Cluster),
    };
    let within = |task: &Option<Nearness>| task.is_some_and(|nearness| Some(nearness) <= farthest);
    (0..).zip(tasks).filter(|(_, task)| within(task)).map(|(place, _)| place).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use squall_types::cluster::{AssignmentVersion, Peer};

    use super::Nearness::{Cluster, Slot, Worker, Zone};
    use super::*;

    fn slot(worker: &str, number: u16) -> SlotId {
        SlotId { worker: worker.parse().unwrap(), number }
    }

    #[test]
    fn nearness_ranks_slot_then_worker_then_zone() {
        let zones = [("a", "east"), ("b", "east"), ("c", "west"), ("d", ""), ("e", "")];
        let peer = |zone: &str| Peer { zone: zone.to_owned(), ..Peer::default() };
        let slots: BTreeMap<SlotId, Peer> =
            zones.iter().flat_map(|(worker, zone)| [0, 1].map(|number| (slot(worker, number), peer(zone)))).collect();
        let placement = Placement::new(AssignmentVersion::new(1), slots);
        let between = |from, to| Nearness::between(&placement, &from, &to);
        assert_eq!(between(slot("a", 0), slot("a", 0)), Slot);
        assert_eq!(between(slot("a", 0), slot("a", 1)), Worker);
        assert_eq!(between(slot("a", 0), slot("b", 0)), Zone);
        assert_eq!(between(slot("a", 0), slot("c", 0)), Cluster);
        assert_eq!(between(slot("d", 0), slot("e", 0)), Cluster, "no zone is no zone in common");
        assert_eq!(between(slot("a", 0), slot("gone", 0)), Cluster);
        let apart = |to| are_zones_apart(&placement, &slot("a", 0), &slot(to, 1));
        assert_eq!(["a", "b", "c", "d", "gone"].map(apart), [false, false, true, false, false]);
        assert!(!are_zones_apart(&placement, &slot("d", 0), &slot("a", 0)));
    }

    #[test]
    fn local_or_shuffle_takes_the_nearest_and_a_shuffle_all_that_can_be_reached() {
        let tasks = [Some(Cluster), None, Some(Worker), Some(Zone), Some(Worker)];
        assert_eq!(balanced_tasks(&Grouping::LocalOrShuffle, false, &tasks), [2, 4]);
        assert_eq!(balanced_tasks(&Grouping::Shuffle, false, &tasks), [0, 2, 3, 4]);
        assert_eq!(balanced_tasks(&Grouping::None, false, &tasks), [0, 2, 3, 4]);
        assert_eq!(balanced_tasks(&Grouping::LocalOrShuffle, false, &tasks[..2]), [0]);
        assert_eq!(balanced_tasks(&Grouping::LocalOrShuffle, false, &[Some(Slot), Some(Worker)]), [0]);
    }

    #[test]
    fn a_local_edge_never_leaves_its_slot() {
        for grouping in [Grouping::LocalOrShuffle, Grouping::Shuffle, Grouping::None] {
            assert_eq!(balanced_tasks(&grouping, true, &[Some(Worker), Some(Slot), None, Some(Slot)]), [1, 3]);
            assert_eq!(balanced_tasks(&grouping, true, &[Some(Worker)]), [0u16; 0]);
        }
    }
}
