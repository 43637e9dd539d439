//! Decides which peers may send to a slot, based on task ownership rather than on equal assignment versions.
//!
//! A slot tracks its newest assignment and each peer's latest incarnation. Slots unaffected by a change keep streaming
//! even if they learn of it at different times. A peer is rejected as soon as this slot learns that the peer's tasks
//! were reassigned or that it has a newer incarnation.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::TaskId;
use squall_types::cluster::{
    AssignmentVersion, Change, ClusterId, ExecutorId, Placement, Refusal, SlotId, SlotIncarnation, Step, TopologyName,
};

/// The identity of a slot's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The process's cluster.
    pub cluster: ClusterId,
    /// The process's topology.
    pub topology: TopologyName,
    /// The process's slot.
    pub slot: SlotId,
    /// The process's incarnation.
    pub incarnation: SlotIncarnation,
}

/// A slot's knowledge of the peers that may send to it.
#[derive(Clone, Debug)]
pub struct Fence {
    own: Identity,
    placement: Placement,
    /// The latest incarnation of each peer, including peers that are no longer in the assignment.
    latest: BTreeMap<SlotId, SlotIncarnation>,
    /// Each slot's executors before the last completed migration. Their final rows may still be in flight.
    former: BTreeMap<SlotId, BTreeSet<ExecutorId>>,
    /// The last migration has completed, and no other has begun.
    carried_out: bool,
}

impl Fence {
    /// Creates the fence of slot `own`, with its initial placement.
    pub fn new(own: Identity, placement: Placement) -> Self {
        let none = Placement::new(placement.version, BTreeMap::new());
        let (latest, former) = (BTreeMap::new(), BTreeMap::new());
        let mut fence = Self { own, placement: none, latest, former, carried_out: false };
        fence.learn(placement);
        fence
    }

    /// Returns the identity of the fence's own slot.
    pub fn own(&self) -> &Identity {
        &self.own
    }

    /// Returns the newest placement.
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Returns `true` if the last migration has completed, and no other has begun.
    pub fn has_carried_out(&self) -> bool {
        self.carried_out
    }

    /// Applies a placement, unless it is older than the current one. Returns `true` if it is now current.
    pub fn learn(&mut self, placement: Placement) -> bool {
        if placement.version < self.placement.version {
            return false;
        }
        for (slot, peer) in &placement.slots {
            if let Some(incarnation) = peer.incarnation {
                self.see(slot, incarnation);
            }
        }
        let before = std::mem::replace(&mut self.placement, placement);
        match (before.change, self.placement.step()) {
            (Some(Change { step: Step::Switch, others, .. }), None) => (self.former, self.carried_out) = (others, true),
            (_, Some(_)) => {
                self.former.clear();
                self.carried_out = false;
            }
            // This is a failover, so the lost slot may no longer send for its former executors.
            (_, None) if self.placement.version > before.version => self.former.clear(),
            (_, None) => {}
        }
        true
    }

    /// Records that an incarnation of a slot was seen.
    pub fn see(&mut self, slot: &SlotId, incarnation: SlotIncarnation) {
        match self.latest.get_mut(slot) {
            Some(latest) => *latest = incarnation.max(*latest),
            None => _ = self.latest.insert(slot.clone(), incarnation),
        }
    }

    /// Records that a peer has disconnected from this slot. If the peer has no executors, it is not admitted again,
    /// because its unsent rows count as lost and their roots may already have been failed.
    pub fn parts_from(&mut self, slot: &SlotId) {
        self.former.remove(slot);
    }

    /// Returns the latest known incarnation of a slot.
    pub fn latest(&self, slot: &SlotId) -> Option<SlotIncarnation> {
        self.latest.get(slot).copied()
    }

    /// Checks a peer's hello, and records its incarnation if it is accepted.
    ///
    /// # Errors
    /// Returns the reason for rejecting the peer.
    pub fn greet(&mut self, from: &Identity, to: &SlotId, version: AssignmentVersion) -> Result<(), Refusal> {
        if from.cluster != self.own.cluster {
            return Err(Refusal::OtherCluster);
        }
        if from.topology != self.own.topology {
            return Err(Refusal::OtherTopology);
        }
        if *to != self.own.slot {
            return Err(Refusal::OtherSlot { here: self.own.slot.clone() });
        }
        // A slot without executors may send nothing, not even acks.
        self.admit(&from.slot, from.incarnation, version, [])?;
        self.see(&from.slot, from.incarnation);
        Ok(())
    }

    /// Checks that a peer may send for these tasks, given the assignment version in its hello. Call this again after
    /// each change to the fence's placement or incarnations.
    ///
    /// # Errors
    /// Returns the reason for rejecting the peer.
    pub fn admit(
        &self,
        from: &SlotId,
        incarnation: SlotIncarnation,
        version: AssignmentVersion,
        tasks: impl IntoIterator<Item = TaskId>,
    ) -> Result<(), Refusal> {
        let later = self.latest(from).filter(|latest| *latest > incarnation);
        #[cfg(feature = "planted")]
        let later = later.filter(|_| !crate::planted::has(crate::planted::InjectedBug::StaleLifeLetIn));
        if let Some(seen) = later {
            return Err(Refusal::Stale { seen });
        }
        let known = self.placement.version;
        let former = self.former.get(from);
        let had = |task| former.is_some_and(|all| all.iter().any(|it| it.first <= task && task <= it.last));
        // During a migration both sides count: new executors are preparing, and old ones are finishing their input.
        let peer = self.placement.slots.get(from);
        let has_work =
            peer.is_some_and(|peer| !peer.executors.is_empty() || self.placement.others(from).next().is_some());
        let has = |task| self.placement.has(from, [task]) || had(task);
        if (has_work || self.former.contains_key(from)) && tasks.into_iter().all(has) {
            Ok(())
        } else if version > known {
            Err(Refusal::NotYet { version: known })
        } else {
            Err(Refusal::NotOwner { version: known })
        }
    }
}

#[cfg(test)]
mod tests;
