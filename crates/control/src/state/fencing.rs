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

use super::{Done, Reply, State};
use crate::{Assignment, Supported};

/// The assignment that last reset each slot, and the slot's last incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotHistory {
    /// By which assignment each has begun anew with its topology.
    by: BTreeMap<TopologyName, BTreeMap<SlotId, AssignmentVersion>>,
    /// The life that each ran last.
    ran: BTreeMap<SlotId, LastIncarnation>,
}

/// The incarnation and topology version that a slot last ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LastIncarnation {
    name: TopologyName,
    version: TopologyVersion,
    life: SlotIncarnation,
}

impl SlotHistory {
    pub(super) fn is_empty(&self) -> bool {
        self.by.is_empty() && self.ran.is_empty()
    }

    /// Whether it is written as it would be.
    pub(super) fn is_canonical(&self) -> bool {
        self.by.values().all(|slots| !slots.is_empty())
    }

    /// The topologies that it speaks of.
    pub(super) fn names(&self) -> impl Iterator<Item = &TopologyName> {
        self.by.keys().chain(self.ran.values().map(|ran| &ran.name))
    }

    /// A topology is no more.
    pub(super) fn forget(&mut self, name: &TopologyName) {
        self.by.remove(name);
        self.ran.retain(|_, ran| ran.name != *name);
    }
}

impl State {
    /// The assignment by which a slot has begun anew with a topology; none: it has had all that it runs from the start, or was handed it.
    pub fn begun(&self, name: &TopologyName, slot: &SlotId) -> Option<AssignmentVersion> {
        self.begun.by.get(name)?.get(slot).copied()
    }

    /// The slots of a topology, on either side of a change.
    pub(super) fn slots_of(&self, name: &TopologyName) -> BTreeSet<SlotId> {
        let now = self.topologies.get(name).and_then(|deployed| deployed.assignment.as_deref());
        let other = self.changes.get(name).map(|change| &*change.other);
        now.into_iter().chain(other).flat_map(|it| it.places.values()).cloned().collect()
    }

    /// A topology that had these slots has others. `lost`: those that have something no more, and didn't hand it over.
    pub(super) fn begin_anew(&mut self, name: &TopologyName, had: &BTreeSet<SlotId>, lost: BTreeSet<SlotId>) {
        // Masters of an earlier release know nothing of it, and all have the same state.
        if self.level < Supported::UPGRADES {
            return;
        }
        let Some(version) = self.topologies.get(name).map(super::Deployed::parent) else { return };
        let now = self.slots_of(name);
        let mut begun = self.begun.by.remove(name).unwrap_or_default();
        begun.retain(|slot, _| now.contains(slot));
        // Where a topology has its first slots there was nothing.
        let come = now.difference(had).filter(|_| !had.is_empty());
        begun.extend(come.chain(lost.intersection(&now)).map(|slot| (slot.clone(), version)));
        if !begun.is_empty() {
            self.begun.by.insert(name.clone(), begun);
        }
        self.let_go();
    }

    /// The life in which a slot has run a version of a topology last; none: it never has, since it was given to it.
    pub fn ran(&self, name: &TopologyName, version: TopologyVersion, slot: &SlotId) -> Option<SlotIncarnation> {
        let ran = self.begun.ran.get(slot)?;
        (ran.name == *name && ran.version == version).then_some(ran.life)
    }

    /// Slots run these lives.
    pub(super) fn record_lives(
        &mut self,
        name: &TopologyName,
        version: TopologyVersion,
        lives: &BTreeMap<SlotId, SlotIncarnation>,
    ) -> Done {
        self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
        for (slot, life) in lives {
            let ran = LastIncarnation { name: name.clone(), version, life: *life };
            self.begun.ran.insert(slot.clone(), ran);
        }
        self.let_go();
        Ok((Reply::Done, Vec::new()))
    }

    /// What ran in slots that are another topology's now, or none's, is forgotten: what comes there later has lost nothing.
    fn let_go(&mut self) {
        let Self { begun, slots, .. } = self;
        begun.ran.retain(|slot, ran| slots.get(slot) == Some(&ran.name));
    }
}

/// The slots that have something by one assignment and no more by the next.
pub(super) fn losers(before: &Assignment, next: &Assignment) -> BTreeSet<SlotId> {
    let lost = before.places.iter().filter(|(executor, slot)| next.places.get(*executor) != Some(*slot));
    lost.map(|(_, slot)| slot.clone()).collect()
}
