//! The state that a worker persists across daemon restarts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{ClusterId, SlotIncarnation, WorkerIncarnation};

use super::desired::{DesiredSlot, StateVersion};

/// A worker's persisted state. Its field names are stored on disk as JSON and must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersistedState {
    /// The cluster that the worker belongs to, or `None` before it has joined one.
    pub cluster: Option<ClusterId>,
    /// The worker's incarnation.
    pub incarnation: WorkerIncarnation,
    /// The version of the last applied desired state.
    pub age: StateVersion,
    /// The desired slots, by slot number.
    pub wanted: BTreeMap<u16, DesiredSlot>,
    /// The latest incarnation of each slot.
    pub incarnations: BTreeMap<u16, SlotIncarnation>,
    /// The port of each slot, which its next incarnation reuses.
    pub ports: BTreeMap<u16, u16>,
    /// The master addresses discovered from the cluster.
    pub masters: Vec<String>,
}

impl PersistedState {
    /// Begins a new worker incarnation: the wall-clock time in milliseconds, or the last incarnation plus one if that
    /// is higher.
    ///
    /// The number therefore increases even after the disk is lost. If two daemons share a name, the masters accept the
    /// one that started last.
    pub fn begin_incarnation(&mut self, now_ms: u64) {
        let next = self.incarnation.get().saturating_add(1);
        self.incarnation = WorkerIncarnation::new(next.max(now_ms));
    }

    /// Allocates a slot's next incarnation. It is at least `latest`, the one that the masters know, because another
    /// daemon may have used this worker's name.
    pub fn next_slot_incarnation(&mut self, number: u16, latest: Option<SlotIncarnation>) -> SlotIncarnation {
        let first = SlotIncarnation::new(self.incarnation.get());
        let next = self.incarnations.get(&number).map_or(first, |last| last.next());
        let next = latest.map_or(next, |latest| next.max(latest));
        self.incarnations.insert(number, next);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incarnations_increase_even_after_disk_loss() {
        let mut persisted = PersistedState::default();
        persisted.begin_incarnation(1_000);
        let first = persisted.next_slot_incarnation(3, None);
        assert_eq!(
            (persisted.incarnation.get(), first.get(), persisted.next_slot_incarnation(3, None).get()),
            (1_000, 1_000, 1_001)
        );
        // The clock was set back.
        persisted.begin_incarnation(500);
        assert_eq!((persisted.incarnation.get(), persisted.next_slot_incarnation(3, None).get()), (1_001, 1_002));
        let mut lost = PersistedState::default();
        lost.begin_incarnation(9_000);
        assert!(lost.incarnation > persisted.incarnation && lost.next_slot_incarnation(3, None) > first);
        // The original daemon restarts after another one has used its name.
        persisted.begin_incarnation(9_500);
        assert!(persisted.incarnation > lost.incarnation);
        let latest = SlotIncarnation::new(20_000);
        assert_eq!(persisted.next_slot_incarnation(3, Some(latest)), latest, "the masters know a later incarnation");
    }
}
