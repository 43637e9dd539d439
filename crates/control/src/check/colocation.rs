//! Finds co-located executors that a plan separates unnecessarily.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::{ExecutorId, SlotId, TopologyName, WorkerName};
use squall_types::topology::Resources;

use super::usage::{ClusterUsage, Demand};
use super::{Violation, counted_slots};
use crate::Assignment;
use crate::plan::{Input, Plan, Topology};

/// Finds units that the plan splits although one worker has room for the whole unit. Also finds executors that are
/// placed away from the rest of their unit although the unit's slot has room. A unit that was already split may stay
/// split. Reports at most one unit for each tree of components.
pub(super) fn needlessly_split(input: &Input, plan: &Plan, usage: &ClusterUsage<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for (name, next) in &plan.assignments {
        let Some(topology) = input.topologies.get(name) else { continue };
        for members in topology.trees().into_iter().filter(|members| members.len() > 1) {
            let tree = Tree { usage, name, topology, next, members: &members, rejoined: OnceCell::new() };
            found.extend(tree.needlessly_split());
        }
    }
    found
}

/// A tree of components joined by local edges. Their executors with the same index should share a slot.
struct Tree<'a> {
    usage: &'a ClusterUsage<'a>,
    name: &'a TopologyName,
    topology: &'a Topology,
    next: &'a Assignment,
    members: &'a [usize],
    /// Whether the planner may move split units to rejoin them.
    rejoined: OnceCell<bool>,
}

impl Tree<'_> {
    fn needlessly_split(&self) -> Option<Violation> {
        let mut searched = false;
        for number in 0..self.topology.components[self.members[0]].executors.len() {
            let (before, after) = (self.slots(number, false), self.slots(number, true));
            if after.iter().all(|slot| *slot == after[0]) {
                continue;
            }
            let was_whole = before.iter().all(|slot| *slot == before[0]);
            let all_move = before.iter().zip(&after).all(|(before, after)| before.is_none() || before != after);
            let first = self.executor(self.members[0], number);
            let place = match was_whole || all_move {
                // All units of a tree have the same requirements, so one search is enough.
                true if std::mem::replace(&mut searched, true) => None,
                true => self.worker_for_unit(number).map(|worker| (first, worker)),
                false => self.neighbour_with_room(number),
            };
            if let Some((executor, worker)) = place {
                return Some(Violation::SplitUnit(self.name.clone(), executor, worker.clone()));
            }
        }
        None
    }

    fn executor(&self, component: usize, number: usize) -> ExecutorId {
        self.topology.components[component].executors[number]
    }

    fn slot(&self, component: usize, number: usize, after: bool) -> Option<&SlotId> {
        let before = self.topology.current.as_ref();
        let places = if after { Some(&self.next.places) } else { before.map(|it| &it.places) };
        places?.get(&self.executor(component, number))
    }

    fn slots(&self, number: usize, after: bool) -> Vec<Option<&SlotId>> {
        self.members.iter().map(|&it| self.slot(it, number, after)).collect()
    }

    /// Returns a worker that could take the whole unit.
    fn worker_for_unit(&self, number: usize) -> Option<&WorkerName> {
        let tags: BTreeSet<String> =
            self.members.iter().flat_map(|&it| &self.topology.components[it].tags).cloned().collect();
        let mut already_placed: BTreeMap<&WorkerName, Resources> = BTreeMap::new();
        let zero = Resources { cpu_percent: 0, memory_mib: 0 };
        for &member in self.members {
            if let Some(slot) = self.slot(member, number, true) {
                let sum = already_placed.entry(&slot.worker).or_insert(zero);
                add(sum, self.topology.components[member].needs);
            }
        }
        let mut all = zero;
        self.members.iter().for_each(|&it| add(&mut all, self.topology.components[it].needs));
        let may_open = counted_slots(self.usage.input, self.next.places.values()).len() < self.topology.ceiling();
        self.usage.input.workers.keys().find(|worker| {
            // Members already on this worker are counted in its usage, so do not count them twice.
            let has = already_placed.get(*worker).unwrap_or(&zero);
            let cpu_percent = all.cpu_percent.saturating_sub(has.cpu_percent);
            let memory_mib = all.memory_mib.saturating_sub(has.memory_mib);
            let demand = Demand { needs: Resources { cpu_percent, memory_mib }, tags: &tags };
            self.usage.can_take(self.name, self.topology, demand, worker, may_open)
        })
    }

    /// Returns a newly placed executor, and the worker of an unmoved neighbour in its unit that has room for it.
    fn neighbour_with_room(&self, number: usize) -> Option<(ExecutorId, &WorkerName)> {
        let before: BTreeSet<_> = self.slots(number, false).into_iter().flatten().collect();
        if before.len() > 1 && *self.rejoined.get_or_init(|| self.topology.should_rejoin_units()) {
            return None;
        }
        self.members.iter().find_map(|&member| {
            let after = self.slot(member, number, true).filter(|it| self.slot(member, number, false) != Some(*it))?;
            let neighbours = || {
                let joined = |one: usize, other: usize| self.topology.local_parent(one) == Some(other);
                self.members.iter().copied().filter(move |&it| joined(it, member) || joined(member, it))
            };
            if neighbours().any(|peer| self.slot(peer, number, true) == Some(after)) {
                return None;
            }
            let stays = |&peer: &usize| self.slot(peer, number, true) == self.slot(peer, number, false);
            let slots = neighbours().filter(stays).filter_map(|peer| self.slot(peer, number, true));
            let component = &self.topology.components[member];
            let mut slots = slots.filter(|slot| slot.worker != after.worker);
            let can_take = |slot: &&SlotId| {
                self.usage.can_take(self.name, self.topology, Demand::of(component), &slot.worker, false)
            };
            slots.find(can_take).map(|slot| (self.executor(member, number), &slot.worker))
        })
    }
}

fn add(sum: &mut Resources, needs: Resources) {
    sum.cpu_percent = sum.cpu_percent.saturating_add(needs.cpu_percent);
    sum.memory_mib = sum.memory_mib.saturating_add(needs.memory_mib);
}
