//! Validates a plan against its input, independently of the planner's algorithm.
//!
//! Every plan is checked, in tests and in production. A plan that breaks a rule is not applied.

mod colocation;
mod needless;
#[cfg(test)]
mod tests;
mod unplaced;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::{AssignmentVersion, ExecutorId, SlotId, TopologyName, WorkerName};

use crate::Assignment;
use crate::plan::{Component, Input, Plan, Topology, WorkerStatus};
use usage::ClusterUsage;

/// A rule that a plan violates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// The plan assigns a topology that does not exist.
    #[error("{0} is assigned but does not exist")]
    UnknownTopology(TopologyName),
    /// An executor is listed as neither placed nor unplaced.
    #[error("{0} {1} is missing")]
    Missing(TopologyName, ExecutorId),
    /// An executor is listed as both placed and unplaced.
    #[error("{0} {1} is listed twice")]
    Duplicate(TopologyName, ExecutorId),
    /// The assignment lists an executor that the topology does not have.
    #[error("{0} has no executor {1}")]
    UnknownExecutor(TopologyName, ExecutorId),
    /// The assignment is not the successor of the current one.
    #[error("{0}: version {1} with parent {2} doesn't follow the current assignment")]
    BrokenChain(TopologyName, AssignmentVersion, AssignmentVersion),
    /// The assignment is for another version of the topology.
    #[error("the assignment of {0} is not for its current version")]
    WrongVersion(TopologyName),
    /// An executor is placed in a slot that does not exist.
    #[error("{0} {1} is on {2}, which doesn't exist")]
    NoSuchSlot(TopologyName, ExecutorId, SlotId),
    /// Two topologies share a slot.
    #[error("{0} and {1} share {2}")]
    SharedSlot(TopologyName, TopologyName, SlotId),
    /// An executor is on a worker that is dead or has left, or in a slot that is lost or held by another process.
    #[error("{0} {1} is on {2}, where it can't run")]
    SlotUnavailable(TopologyName, ExecutorId, SlotId),
    /// An executor moves to a worker that does not accept work.
    #[error("{0} {1} moves to {2}, which does not accept work")]
    NotAcceptingWork(TopologyName, ExecutorId, WorkerName),
    /// A worker lacks a required tag.
    #[error("{0} {1} is on {2}, which lacks a tag")]
    Tags(TopologyName, ExecutorId, WorkerName),
    /// Two topologies share a worker despite anti-affinity.
    #[error("{0} and {1} share {2} despite anti-affinity")]
    AntiAffinity(TopologyName, TopologyName, WorkerName),
    /// A topology exceeds its slot limit.
    #[error("{0} uses {1} slots, but its limit is {2}")]
    Ceiling(TopologyName, usize, usize),
    /// A worker's executors exceed its memory under a hard limit.
    #[error("{0} has too little memory")]
    Memory(WorkerName),
    /// A worker's executors exceed its CPU under a hard limit.
    #[error("{0} has too little CPU")]
    Cpu(WorkerName),
    /// An executor leaves a valid placement for no reason.
    #[error("{0} {1} leaves {2} for no reason")]
    UnnecessaryMove(TopologyName, ExecutorId, SlotId),
    /// An executor is unplaced or stays on a draining worker, although another worker could take it.
    #[error("{0} {1} is unplaced, although {2} could take it")]
    UnnecessarilyUnplaced(TopologyName, ExecutorId, WorkerName),
    /// An executor is separated from its unit, although one worker could take the whole unit.
    #[error("{0} {1} is separated from its co-located executors, although {2} could take them all")]
    SplitUnit(TopologyName, ExecutorId, WorkerName),
}

/// Returns every rule that the plan violates. A topology that the plan does not assign is checked against its current
/// assignment, so missing changes are also found.
pub fn check(input: &Input, plan: &Plan) -> Vec<Violation> {
    let chains =
        plan.assignments.iter().filter_map(|(name, next)| broken_chain(name, input.topologies.get(name)?, next));
    let mut found: Vec<_> = chains.collect();
    let after = after(input, &plan.assignments);
    let usage = ClusterUsage::new(input, &after, |_, _, _| true);
    found.extend(constraint_violations(input, &plan.assignments, &after, &usage));
    found.extend(needless::needless_moves(input, plan));
    found.extend(unplaced::needlessly_unplaced(&after, &usage));
    found.extend(colocation::needlessly_split(input, plan, &usage));
    found
}

/// Returns the constraints that the placement violates once `assignments` apply. Unlike [`check`], does not consider
/// whether a better plan exists.
pub fn check_places(input: &Input, assignments: &BTreeMap<TopologyName, Assignment>) -> Vec<Violation> {
    let after = after(input, assignments);
    constraint_violations(input, assignments, &after, &ClusterUsage::new(input, &after, |_, _, _| true))
}

fn constraint_violations(
    input: &Input,
    assignments: &BTreeMap<TopologyName, Assignment>,
    after: &Assignments<'_>,
    usage: &ClusterUsage<'_>,
) -> Vec<Violation> {
    let unknown_topologies = assignments.keys().filter(|name| !input.topologies.contains_key(*name));
    let mut found: Vec<_> = unknown_topologies.cloned().map(Violation::UnknownTopology).collect();
    for (name, topology) in &input.topologies {
        match after.get(name) {
            Some(assignment) => found.extend(assignment_violations(input, name, topology, assignment)),
            None => found.extend(topology.executors().map(|(_, id)| Violation::Missing(name.clone(), id))),
        }
    }
    found.extend(shared_slots(after));
    found.extend(usage.overcommitted());
    found.extend(usage.conflicts());
    found
}

/// The assignment of each topology.
type Assignments<'a> = BTreeMap<&'a TopologyName, &'a Assignment>;

/// Returns each topology's assignment after `assignments` are applied.
fn after<'a>(input: &'a Input, assignments: &'a BTreeMap<TopologyName, Assignment>) -> Assignments<'a> {
    let mut places: Assignments<'a> =
        input.topologies.iter().filter_map(|(name, it)| Some((name, it.current.as_ref()?))).collect();
    places.extend(assignments);
    places
}

/// Returns an executor's previous slot. For an executor created by a rebalance, returns the slot of its first task.
fn previous_slot<'a>(current: &'a Assignment, next: &Assignment, executor: &ExecutorId) -> Option<&'a SlotId> {
    if current.topology == next.topology { current.slot_of_first_task(executor) } else { current.places.get(executor) }
}

fn broken_chain(name: &TopologyName, topology: &Topology, next: &Assignment) -> Option<Violation> {
    let parent = topology.current.as_ref().map_or(AssignmentVersion::ZERO, |current| current.version);
    let follows = next.parent == parent && next.version == parent.next();
    (!follows).then(|| Violation::BrokenChain(name.clone(), next.version, next.parent))
}

/// Returns the violations within one topology's assignment, ignoring other topologies.
fn assignment_violations(input: &Input, name: &TopologyName, topology: &Topology, next: &Assignment) -> Vec<Violation> {
    let mut found = Vec::new();
    if next.topology != topology.version {
        found.push(Violation::WrongVersion(name.clone()));
    }
    let component_of = components(topology);
    for executor in component_of.keys() {
        match (next.places.contains_key(executor), next.unplaced.contains_key(executor)) {
            (false, false) => found.push(Violation::Missing(name.clone(), *executor)),
            (true, true) => found.push(Violation::Duplicate(name.clone(), *executor)),
            _ => {}
        }
    }
    let unknown_executors =
        next.places.keys().chain(next.unplaced.keys()).filter(|executor| !component_of.contains_key(executor));
    found.extend(unknown_executors.map(|executor| Violation::UnknownExecutor(name.clone(), *executor)));
    let current = topology.current.as_ref();
    for (executor, slot) in &next.places {
        let Some(component) = component_of.get(executor) else { continue };
        let before = current.and_then(|current| previous_slot(current, next, executor));
        found.extend(placement_violation(input, name, *executor, component, slot, before));
    }
    let slots = counted_slots(input, next.places.values()).len();
    if slots > topology.ceiling() {
        found.push(Violation::Ceiling(name.clone(), slots, topology.ceiling()));
    }
    found
}

/// Maps each executor to its component.
fn components(topology: &Topology) -> BTreeMap<ExecutorId, &Component> {
    topology.components.iter().flat_map(|it| it.executors.iter().map(move |id| (*id, it))).collect()
}

/// Returns the slots that count towards the slot limit. Slots on draining workers do not count, because their executors
/// are about to leave.
fn counted_slots<'a>(input: &Input, slots: impl Iterator<Item = &'a SlotId>) -> BTreeSet<&'a SlotId> {
    slots.filter(|slot| !is_draining(input, &slot.worker)).collect()
}

fn is_draining(input: &Input, worker: &WorkerName) -> bool {
    input.workers.get(worker).is_some_and(|it| it.status == WorkerStatus::Draining)
}

fn placement_violation(
    input: &Input,
    name: &TopologyName,
    executor: ExecutorId,
    component: &Component,
    slot: &SlotId,
    before: Option<&SlotId>,
) -> Option<Violation> {
    let Some(worker) = input.workers.get(&slot.worker).filter(|worker| slot.number < worker.slots) else {
        return Some(Violation::NoSuchSlot(name.clone(), executor, slot.clone()));
    };
    if !worker.status.keeps_executors() || !worker.can_run(slot.number) {
        return Some(Violation::SlotUnavailable(name.clone(), executor, slot.clone()));
    }
    if before != Some(slot) && !worker.status.accepts_work() {
        return Some(Violation::NotAcceptingWork(name.clone(), executor, slot.worker.clone()));
    }
    let lacks = !component.tags.is_subset(&worker.tags);
    (lacks && worker.status != WorkerStatus::Draining)
        .then(|| Violation::Tags(name.clone(), executor, slot.worker.clone()))
}

fn shared_slots(after: &Assignments<'_>) -> Vec<Violation> {
    let mut owners: BTreeMap<&SlotId, &TopologyName> = BTreeMap::new();
    let mut shared = BTreeSet::new();
    for (name, assignment) in after {
        for slot in assignment.places.values() {
            let owner = *owners.entry(slot).or_insert(name);
            if owner != *name {
                shared.insert((owner, *name, slot));
            }
        }
    }
    shared
        .into_iter()
        .map(|(one, other, slot)| Violation::SharedSlot(one.clone(), other.clone(), slot.clone()))
        .collect()
}
