//! Validates the planner's assignments against the current state and applies them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall_types::cluster::{SlotId, Step, TopologyName};

use super::fencing::slots_losing_executors;
use super::{CommandResult, Deployed, Reply, Stage, State};
use crate::command::{Assign, RollbackReason};
use crate::{Assignment, EventKind, Misfit, Refusal, Supported};

impl State {
    /// Applies all assignments of a plan atomically.
    pub(super) fn assign(&mut self, assign: &Assign) -> CommandResult {
        let transferring = |name: &TopologyName| self.changes.get(name).filter(|change| change.step == Step::Switch);
        self.check_assignments(
            assign,
            |name| transferring(name).map(|change| &*change.other),
            |deployed, assignment| {
                let may_stay = self.level >= Supported::TASKS_STAY && has_same_executors(deployed, assignment);
                let finishes = assignment.is_empty() && self.may_finish(deployed);
                if may_stay || finishes { Ok(()) } else { check_executors(deployed, assignment) }
            },
        )?;
        self.free_slots(assign);
        let taken = assign.assignments.iter().flat_map(|(name, it)| self.apply_assignment(name, it, assign)).collect();
        if self.level >= Supported::PRUNES_AFTER_PLAN {
            self.prune_incarnations();
        }
        Ok((Reply::Done, taken))
    }

    /// Returns `true` if a topology may give up its slots: its current version is assigned, and nothing is changing.
    pub fn may_finish(&self, deployed: &Deployed) -> bool {
        self.level >= Supported::FINISHED
            && deployed.is_assignment_current()
            && self.migration(&deployed.name).is_none()
            && self.standby(&deployed.name).is_none()
    }

    /// Checks that all assignments of a plan can be applied.
    ///
    /// The plan's topologies may take each other's slots, except the slots that `retained_slots` says a topology keeps
    /// after the plan. `check_listing` validates the executors that an assignment lists.
    pub(super) fn check_assignments<'s>(
        &'s self,
        assign: &'s Assign,
        retained_slots: impl Fn(&TopologyName) -> Option<&'s Assignment>,
        check_listing: impl Fn(&Deployed, &Assignment) -> Result<(), Misfit>,
    ) -> Result<(), Refusal> {
        let mut claimed = BTreeMap::new();
        for name in assign.assignments.keys() {
            let slots = retained_slots(name).into_iter().flat_map(|it| it.places.values());
            claimed.extend(slots.map(|slot| (slot, name)));
        }
        for (name, assignment) in &assign.assignments {
            let deployed = self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
            check_chain(deployed, assignment)?;
            let misfit = |misfit| Refusal::Misfit { name: name.clone(), misfit };
            check_listing(deployed, assignment).map_err(misfit)?;
            let standby: BTreeSet<_> = self.standby(name).into_iter().flat_map(|it| it.other.slots()).collect();
            for slot in assignment.places.values() {
                self.check_slot(slot).map_err(misfit)?;
                if standby.contains(slot) {
                    return Err(misfit(Misfit::SlotTaken { slot: slot.clone(), topology: name.clone() }));
                }
                let other = self.slots.get(slot).filter(|owner| !assign.assignments.contains_key(*owner));
                let owner = other.unwrap_or_else(|| claimed.entry(slot).or_insert(name));
                if owner != name {
                    return Err(misfit(Misfit::SlotTaken { slot: slot.clone(), topology: owner.clone() }));
                }
            }
        }
        Ok(())
    }

    fn free_slots(&mut self, assign: &Assign) {
        self.slots.retain(|_, owner| !assign.assignments.contains_key(owner));
    }

    fn apply_assignment(&mut self, name: &TopologyName, assignment: &Assignment, assign: &Assign) -> Vec<EventKind> {
        // A lost slot cannot transfer its state, so roll back an upgrade that is draining or transferring.
        let lost = self.standby(name).filter(|standby| matches!(standby.stage, Stage::Drain | Stage::Transfer));
        // A shadow takes the state from checkpoints.
        let lost =
            lost.filter(|_| !self.has_shadow(name)).and_then(|_| self.topologies.get(name)?.slots().next().cloned());
        let mut event_kinds = lost.map_or_else(Vec::new, |slot| self.undo_upgrade(name, RollbackReason::Lost(slot)));
        let had = self.slots_of(name);
        let Some(deployed) = self.topologies.get_mut(name) else { return event_kinds };
        let before = deployed.assignment.replace(Arc::new(assignment.clone()));
        self.clear_even_spread(name, assign.planned_at);
        // Cancel a migration that is being prepared. One that has switched continues its state transfer.
        if self.changes.get(name).is_some_and(|change| change.step == Step::Prepare) {
            self.changes.remove(name);
        }
        self.release_slots(name);
        self.claim_slots(name);
        // A new topology version runs in new processes, so the old ones need no fencing.
        let before = before.filter(|before| before.topology == assignment.topology);
        self.record_slot_resets(
            name,
            &had,
            before.map_or_else(BTreeSet::new, |before| slots_losing_executors(&before, assignment)),
        );
        // This also forgets the incarnations of the plan's later topologies, whose slots are still free. Older masters
        // do that, and all masters must have the same state.
        if self.level < Supported::PRUNES_AFTER_PLAN {
            self.prune_incarnations();
        }
        let count = |number| u32::try_from(number).unwrap_or(u32::MAX);
        event_kinds.push(EventKind::TopologyAssigned {
            name: name.clone(),
            version: assignment.version,
            placed: count(assignment.places.len()),
            unplaced: count(assignment.unplaced.len()),
        });
        event_kinds
    }

    /// Releases all slots of a topology.
    pub(super) fn release_slots(&mut self, name: &TopologyName) {
        self.slots.retain(|_, owner| owner != name);
    }

    /// Marks a topology as the owner of the slots in its assignment, its migration and its standby version.
    pub(super) fn claim_slots(&mut self, name: &TopologyName) {
        let now = self.topologies.get(name).and_then(|deployed| deployed.assignment.as_ref());
        let other = self.changes.get(name).map(|change| &change.other);
        let standby = self.upgrades.standbys.get(name).and_then(|standby| standby.other.assignment.as_ref());
        let slots = now.into_iter().chain(other).chain(standby).flat_map(|it| it.places.values());
        self.slots.extend(slots.map(|slot| (slot.clone(), name.clone())));
    }

    pub(super) fn check_slot(&self, slot: &SlotId) -> Result<(), Misfit> {
        let worker = self.workers.get(&slot.worker).ok_or_else(|| Misfit::NoWorker(slot.worker.clone()))?;
        let slots = worker.registration.slots;
        if slot.number < slots { Ok(()) } else { Err(Misfit::NoSlot { slot: slot.clone(), slots }) }
    }
}

/// Checks that the assignment is the next in the topology's chain, and is for the current topology version.
fn check_chain(deployed: &Deployed, assignment: &Assignment) -> Result<(), Refusal> {
    let (name, current) = (deployed.name.clone(), deployed.parent());
    if assignment.parent != current {
        return Err(Refusal::StaleAssignment { name, parent: assignment.parent, current });
    }
    let (given, next) = (assignment.version, current.next());
    if given != next {
        return Err(Refusal::Misfit { name, misfit: Misfit::Gap { given, next } });
    }
    let (given, current) = (assignment.topology, deployed.current.version);
    if given != current {
        return Err(Refusal::Misfit { name, misfit: Misfit::Version { given, current } });
    }
    Ok(())
}

/// Returns `true` if the assignment lists the same executors as the current one.
///
/// Such an assignment is valid even after a rebalance: the old executors run until the new ones take over their tasks,
/// and any that are lost meanwhile must be restarted elsewhere.
fn has_same_executors(deployed: &Deployed, assignment: &Assignment) -> bool {
    let executors = |it: &Assignment| {
        let mut executors: Vec<_> = it.places.keys().chain(it.unplaced.keys()).copied().collect();
        executors.sort();
        executors
    };
    deployed
        .assignment
        .as_ref()
        .is_some_and(|now| now.topology == assignment.topology && executors(now) == executors(assignment))
}

/// Checks that the assignment lists each of the topology's executors exactly once, and no others.
pub(super) fn check_executors(deployed: &Deployed, assignment: &Assignment) -> Result<(), Misfit> {
    let executors = deployed.shape.executors();
    for executor in executors.keys() {
        match (assignment.places.contains_key(executor), assignment.unplaced.contains_key(executor)) {
            (true, true) => return Err(Misfit::Twice(*executor)),
            (false, false) => return Err(Misfit::Missing(*executor)),
            (true, false) | (false, true) => {}
        }
    }
    let mut named = assignment.places.keys().chain(assignment.unplaced.keys());
    named.find(|executor| !executors.contains_key(executor)).map_or(Ok(()), |executor| Err(Misfit::Unknown(*executor)))
}
