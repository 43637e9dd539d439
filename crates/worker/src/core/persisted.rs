//! The state that a worker persists across daemon restarts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{ClusterId, SlotIncarnation, WorkerIncarnation};

use super::desired::{DesiredSlot, StateVersion};

/// A worker's persisted state. Its field names are stored on disk as JSON and must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersistedState {
    /// The cluster that it obeys; none: it has met none yet.
    pub cluster: Option<ClusterId>,
    /// Its own life.
    pub incarnation: WorkerIncarnation,
    /// The newest state that it has obeyed.
    pub age: StateVersion,
    /// What it is to run.
    pub wanted: BTreeMap<u16, DesiredSlot>,
    /// The latest life of each of its slots.
    pub incarnations: BTreeMap<u16, SlotIncarnation>,
    /// The port of each of its slots, which its next life gets too.
    pub ports: BTreeMap<u16, u16>,
    /// Where masters were last, besides those that are configured.
    pub masters: Vec<String>,
}

impl PersistedState {
    /// A new life of the worker. Its number is the wall time in milliseconds, or the next where that isn't later: so a worker whose disk was lost is
    /// still newer than it was before, and of two daemons that use one name the one that was started last has it.
    pub fn begin_incarnation(&mut self, now_ms: u64) {
        let next = self.incarnation.get().saturating_add(1);
        self.incarnation = WorkerIncarnation::new(next.max(now_ms));
    }

    /// The next life of a slot: newer than its last, and no earlier than what masters call its latest, as another daemon may have had this name.
    pub fn next_slot_incarnation(&mut self, number: u16, told: Option<SlotIncarnation>) -> SlotIncarnation {
        let first = SlotIncarnation::new(self.incarnation.get());
        let next = self.incarnations.get(&number).map_or(first, |last| last.next());
        let next = told.map_or(next, |told| next.max(told));
        self.incarnations.insert(number, next);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_life_is_newer_than_the_one_before_also_when_the_disk_was_lost() {
        let mut memory = PersistedState::default();
        memory.begin_incarnation(1_000);
        let first = memory.next_slot_incarnation(3, None);
        assert_eq!(
            (memory.incarnation.get(), first.get(), memory.next_slot_incarnation(3, None).get()),
            (1_000, 1_000, 1_001)
        );
        // The clock was set back.
        memory.begin_incarnation(500);
        assert_eq!((memory.incarnation.get(), memory.next_slot_incarnation(3, None).get()), (1_001, 1_002));
        let mut lost = PersistedState::default();
        lost.begin_incarnation(9_000);
        assert!(lost.incarnation > memory.incarnation && lost.next_slot_incarnation(3, None) > first);
        // That one had the name for a while; now this one is started again.
        memory.begin_incarnation(9_500);
        assert!(memory.incarnation > lost.incarnation);
        let told = SlotIncarnation::new(20_000);
        assert_eq!(memory.next_slot_incarnation(3, Some(told)), told, "masters know of a later one");
    }
}
