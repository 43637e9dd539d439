//! Finds unnecessary moves in a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use squall_types::cluster::{ExecutorId, SlotId, TopologyName};
use squall_types::topology::Resources;

use super::usage::{ClusterUsage, Demand};
use super::{Assignments, Violation, after, components, counted_slots, previous_slot};
use crate::Assignment;
use crate::plan::{Component, Input, Plan, Topology, WorkerStatus};

/// Finds executors that move or become unplaced although they could have stayed.
///
/// A move is justified only if the slot itself is unsuitable, or if the executors that stay leave no room. Making room
/// for a newly placed executor is not a reason. If a unit shares one slot, a reason for one member applies to all.
pub(super) fn needless_moves(input: &Input, plan: &Plan) -> Vec<Violation> {
    let before: Assignments<'_> =
        input.topologies.iter().filter_map(|(name, it)| Some((name, it.current.as_ref()?))).collect();
    let stays = |name: &TopologyName, executor: ExecutorId, slot: &SlotId| {
        plan.assignments.get(name).is_none_or(|next| next.places.get(&executor) == Some(slot))
    };
    let after = after(input, &plan.assignments);
    let stayed = |name: &TopologyName, executor: ExecutorId, slot: &SlotId| {
        before.get(name).is_some_and(|current| previous_slot(current, after[name], &executor) == Some(slot))
    };
    let staying = ClusterUsage::new(input, &after, stayed);
    let mut found = Vec::new();
    for (name, current) in &before {
        let topology = &input.topologies[*name];
        // An even spread may move any executor.
        if topology.evenly || !plan.assignments.contains_key(*name) {
            continue;
        }
        let component_of = components(topology);
        let kept = current.places.iter().filter(|(id, slot)| component_of.contains_key(id) && stays(name, **id, slot));
        let slots = counted_slots(input, kept.map(|(_, slot)| slot));
        let units = units(topology, current, |id, slot| !stays(name, id, slot));
        for (executor, slot) in current.places.iter().filter(|(id, slot)| !stays(name, **id, slot)) {
            let Some(component) = component_of.get(executor) else { continue };
            // A split unit may move to rejoin when an operator has already requested a new placement.
            if units.rejoined.contains(executor) {
                continue;
            }
            let demand = units.whole.get(executor).map_or_else(|| Demand::of(component), Unit::demand);
            if could_stay(&staying, (name, topology), demand, slot, &slots) {
                found.push(Violation::UnnecessaryMove((*name).clone(), *executor, slot.clone()));
            }
        }
    }
    found
}

/// The requirements of a unit that was in one slot: the resources of the members that leave the slot, and the tags of
/// all members.
struct Unit {
    needs: Resources,
    tags: BTreeSet<String>,
}

impl Unit {
    fn demand(self: &Rc<Self>) -> Demand<'_> {
        Demand { needs: self.needs, tags: &self.tags }
    }
}

/// A topology's units before the plan.
#[derive(Default)]
struct Units {
    /// The unit of each executor, for units that were in one slot and have a leaving member.
    whole: BTreeMap<ExecutorId, Rc<Unit>>,
    /// The members of split units that may be rejoined.
    rejoined: BTreeSet<ExecutorId>,
}

fn units(topology: &Topology, current: &Assignment, leaves: impl Fn(ExecutorId, &SlotId) -> bool) -> Units {
    let mut units = Units::default();
    let mut rejoins = None;
    for members in topology.trees().into_iter().filter(|members| members.len() > 1) {
        let members: Vec<&Component> = members.into_iter().map(|it| &topology.components[it]).collect();
        for number in 0..members[0].executors.len() {
            let ids = members.iter().map(|it| it.executors[number]);
            let slots: BTreeSet<_> = ids.clone().filter_map(|id| current.places.get(&id)).collect();
            if slots.len() > 1 && *rejoins.get_or_insert_with(|| topology.should_rejoin_units()) {
                units.rejoined.extend(ids);
                continue;
            }
            let Some(slot) = slots.first().filter(|_| slots.len() == 1) else { continue };
            if !ids.clone().all(|id| current.places.contains_key(&id)) || !ids.clone().any(|id| leaves(id, slot)) {
                continue;
            }
            let leaving = || members.iter().filter(|it| leaves(it.executors[number], slot)).map(|it| it.needs);
            let needs = Resources {
                cpu_percent: leaving().map(|it| it.cpu_percent).fold(0, u32::saturating_add),
                memory_mib: leaving().map(|it| it.memory_mib).fold(0, u32::saturating_add),
            };
            let tags = members.iter().flat_map(|it| &it.tags).cloned().collect();
            let unit = Rc::new(Unit { needs, tags });
            units.whole.extend(ids.map(|id| (id, Rc::clone(&unit))));
        }
    }
    units
}

fn could_stay(
    staying: &ClusterUsage<'_>,
    (name, topology): (&TopologyName, &Topology),
    demand: Demand<'_>,
    slot: &SlotId,
    slots: &BTreeSet<&SlotId>,
) -> bool {
    let Some(worker) = staying.input.workers.get(&slot.worker) else { return false };
    worker.status.keeps_executors()
        && worker.status != WorkerStatus::Draining
        && worker.can_run(slot.number)
        && staying.on(&slot.worker).owner(slot.number).is_none_or(|owner| owner == name)
        && staying.fits(name, topology, demand, &slot.worker)
        && (slots.contains(slot) || slots.len() < topology.ceiling())
}
