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

/// Who a slot is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Its cluster.
    pub cluster: ClusterId,
    /// What it runs a part of.
    pub topology: TopologyName,
    /// Its place.
    pub slot: SlotId,
    /// Its life.
    pub incarnation: SlotIncarnation,
}

/// What a slot knows of those that send to it.
#[derive(Clone, Debug)]
pub struct Fence {
    own: Identity,
    placement: Placement,
    /// The latest lives of other slots. Those that no assignment names any more are remembered too.
    latest: BTreeMap<SlotId, SlotIncarnation>,
    /// What slots had before the change whose end the placement is: the last that they have sent may still be on its way.
    former: BTreeMap<SlotId, BTreeSet<ExecutorId>>,
    /// The last change has been carried out, and no other has begun.
    carried_out: bool,
}

impl Fence {
    /// Of a slot that was told this placement.
    pub fn new(own: Identity, placement: Placement) -> Self {
        let none = Placement::new(placement.version, BTreeMap::new());
        let (latest, former) = (BTreeMap::new(), BTreeMap::new());
        let mut fence = Self { own, placement: none, latest, former, carried_out: false };
        fence.learn(placement);
        fence
    }

    /// The slot that this fences.
    pub fn own(&self) -> &Identity {
        &self.own
    }

    /// The newest placement.
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Whether the last change has been carried out, and no other has begun.
    pub fn has_carried_out(&self) -> bool {
        self.carried_out
    }

    /// Takes a placement. An older one teaches nothing. Says whether this one is what holds now.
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
            // Work is elsewhere because whoever had it was lost: what that one had before is none of its business any more.
            (_, None) if self.placement.version > before.version => self.former.clear(),
            (_, None) => {}
        }
        true
    }

    /// A life of a slot was seen.
    pub fn see(&mut self, slot: &SlotId, incarnation: SlotIncarnation) {
        match self.latest.get_mut(slot) {
            Some(latest) => *latest = incarnation.max(*latest),
            None => _ = self.latest.insert(slot.clone(), incarnation),
        }
    }

    /// Nothing leads here from a slot. If it has no work any more, what it had left to send is lost with its connection, and it may have been
    /// given up since: it isn't let in for that again.
    pub fn parts_from(&mut self, slot: &SlotId) {
        self.former.remove(slot);
    }

    /// The latest life of a slot that was seen.
    pub fn latest(&self, slot: &SlotId) -> Option<SlotIncarnation> {
        self.latest.get(slot).copied()
    }

    /// Somebody says who it is, and whom it means. If it may go on, its life counts as seen.
    ///
    /// # Errors
    /// Why not.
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
        // A slot that owns nothing has nothing to say, not even acks.
        self.admit(&from.slot, from.incarnation, version, [])?;
        self.see(&from.slot, from.incarnation);
        Ok(())
    }

    /// A slot sends for these tasks; it knew this assignment when it said hello. Also to be asked again when something was learnt.
    ///
    /// # Errors
    /// Why it may not.
    pub fn admit(
        &self,
        from: &SlotId,
        incarnation: SlotIncarnation,
        version: AssignmentVersion,
        tasks: impl IntoIterator<Item = TaskId>,
    ) -> Result<(), Refusal> {
        let later = self.latest(from).filter(|latest| *latest > incarnation);
        #[cfg(feature = "planted")]
        let later = later.filter(|_| !crate::planted::has(crate::planted::Planted::StaleLifeLetIn));
        if let Some(seen) = later {
            return Err(Refusal::Stale { seen });
        }
        let known = self.placement.version;
        let former = self.former.get(from);
        let had = |task| former.is_some_and(|all| all.iter().any(|it| it.first <= task && task <= it.last));
        // While a change is under way what comes and what has left counts too: the one gets ready, the other finishes what it was sent.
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
