//! Records the slot history that the leader needs to fence stale processes and detect state loss.
//!
//! An unreachable slot may never learn that its executors were restarted elsewhere. If it gets them back, its keyed
//! state is stale. The state therefore records the last assignment that took executors from a slot without a state
//! transfer, or gave executors to an empty slot. A process that reports only earlier assignments must stop.
//!
//! The state also records each slot's last incarnation. If a new leader first sees a different one, the previous
//! incarnation's keyed state was lost.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use squall_types::cluster::{AssignmentVersion, SlotId, SlotIncarnation, TopologyName, TopologyVersion};

use super::{CommandResult, Reply, State};
use crate::{Assignment, Supported};

/// The assignment that last reset each slot, and the slot's last incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotHistory {
    /// The assignment that last reset each slot, by topology.
    reset_by: BTreeMap<TopologyName, BTreeMap<SlotId, AssignmentVersion>>,
    /// The last incarnation of each slot.
    incarnations: BTreeMap<SlotId, LastIncarnation>,
}

/// The incarnation and topology version that a slot last ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LastIncarnation {
    name: TopologyName,
    version: TopologyVersion,
    incarnation: SlotIncarnation,
}

impl SlotHistory {
    pub(super) fn is_empty(&self) -> bool {
        self.reset_by.is_empty() && self.incarnations.is_empty()
    }

    /// Returns `true` if no topology has an empty entry, which the encoder never writes.
    pub(super) fn is_canonical(&self) -> bool {
        self.reset_by.values().all(|slots| !slots.is_empty())
    }

    /// Returns the topologies that the history refers to.
    pub(super) fn names(&self) -> impl Iterator<Item = &TopologyName> {
        self.reset_by.keys().chain(self.incarnations.values().map(|last| &last.name))
    }

    /// Removes a topology's history.
    pub(super) fn forget(&mut self, name: &TopologyName) {
        self.reset_by.remove(name);
        self.incarnations.retain(|_, last| last.name != *name);
    }
}

impl State {
    /// Returns the assignment that last reset a slot. Returns `None` if the slot has had all its executors from the
    /// start, or received them with a state transfer.
    pub fn last_reset(&self, name: &TopologyName, slot: &SlotId) -> Option<AssignmentVersion> {
        self.slot_history.reset_by.get(name)?.get(slot).copied()
    }

    /// Returns a topology's slots, including both the sources and the targets of a migration.
    pub(super) fn slots_of(&self, name: &TopologyName) -> BTreeSet<SlotId> {
        let now = self.topologies.get(name).and_then(|deployed| deployed.assignment.as_deref());
        let other = self.changes.get(name).map(|change| &*change.other);
        now.into_iter().chain(other).flat_map(|it| it.places.values()).cloned().collect()
    }

    /// Records the slots that a new assignment resets: those not in `had`, the topology's previous slots, and those in
    /// `lost`, which lost executors without a state transfer.
    pub(super) fn record_slot_resets(&mut self, name: &TopologyName, had: &BTreeSet<SlotId>, lost: BTreeSet<SlotId>) {
        // Older masters do not keep this history, and all masters must have the same state.
        if self.level < Supported::UPGRADES {
            return;
        }
        let Some(version) = self.topologies.get(name).map(super::Deployed::parent) else { return };
        let now = self.slots_of(name);
        let mut resets = self.slot_history.reset_by.remove(name).unwrap_or_default();
        resets.retain(|slot, _| now.contains(slot));
        // A topology's first slots cannot hold stale state.
        let come = now.difference(had).filter(|_| !had.is_empty());
        resets.extend(come.chain(lost.intersection(&now)).map(|slot| (slot.clone(), version)));
        if !resets.is_empty() {
            self.slot_history.reset_by.insert(name.clone(), resets);
        }
    }

    /// Returns the last incarnation that ran a topology version in a slot, or `None` if none has since the topology got
    /// the slot.
    pub fn running_incarnation(
        &self,
        name: &TopologyName,
        version: TopologyVersion,
        slot: &SlotId,
    ) -> Option<SlotIncarnation> {
        let last = self.slot_history.incarnations.get(slot)?;
        (last.name == *name && last.version == version).then_some(last.incarnation)
    }

    /// Records the incarnation that each slot runs.
    pub(super) fn record_incarnations(
        &mut self,
        name: &TopologyName,
        version: TopologyVersion,
        incarnations: &BTreeMap<SlotId, SlotIncarnation>,
    ) -> CommandResult {
        self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
        for (slot, incarnation) in incarnations {
            let last = LastIncarnation { name: name.clone(), version, incarnation: *incarnation };
            self.slot_history.incarnations.insert(slot.clone(), last);
        }
        self.prune_incarnations();
        Ok((Reply::Done, Vec::new()))
    }

    /// Forgets the incarnations of slots that are free or have changed owner, so that a later process there does not
    /// appear to have lost state.
    pub(super) fn prune_incarnations(&mut self) {
        let Self { slot_history, slots, .. } = self;
        slot_history.incarnations.retain(|slot, last| slots.get(slot) == Some(&last.name));
    }
}

/// Returns the slots that lose an executor between two assignments.
pub(super) fn slots_losing_executors(before: &Assignment, next: &Assignment) -> BTreeSet<SlotId> {
    let lost = before.places.iter().filter(|(executor, slot)| next.places.get(*executor) != Some(*slot));
    lost.map(|(_, slot)| slot.clone()).collect()
}
