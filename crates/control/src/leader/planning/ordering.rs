//! Orders the assignments of a plan whose target slots are still held by other topologies.
//!
//! The planner treats a slot as free once its topology is planned to leave it, but the slot stays occupied until that
//! topology has migrated. Topologies can therefore wait for each other.
//!
//! Invariant: no running executor is restarted to end such a wait, unless checkpoints hold its state.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::{SlotId, TopologyName};

use super::decisions::{Assignments, Blocked, Decisions};
use super::rules::feasible_assignments;
use crate::plan::Input;
use crate::{Assignment, Deployed, State, Unplaced};

/// Holds back the migrations whose target slots are occupied. The end of any migration triggers a new plan.
pub(super) fn order(state: &State, input: &Input, decisions: Decisions) -> Decisions {
    let Decisions { now, moves, interim, mut again, .. } = decisions;
    let current = Owners { state, input, slots: state.slots().clone() };
    let conflicts = |(name, goal): (&TopologyName, &Assignment)| {
        let (slot, holder) = current.conflicts(name, goal).into_iter().next()?;
        Some(Blocked { topology: name.clone(), slot, holder })
    };
    let blocked: Vec<Blocked> = now.iter().chain(&moves).filter_map(conflicts).collect();
    let (now, claimed) = avoid_occupied_slots(current.clone(), now);
    let is_free = |(name, goal): &(TopologyName, Assignment)| {
        current.conflicts(name, goal).is_empty() && claimed.conflicts(name, goal).is_empty()
    };
    let (moves, waiting): (Assignments, Assignments) = moves.into_iter().partition(is_free);
    // Ask for another plan, because an immediate assignment does not trigger one.
    again |= !now.is_empty() && (!blocked.is_empty() || !waiting.is_empty());
    let mut decisions = Decisions { now, moves, interim, again, blocked: Vec::new() };
    if decisions.is_empty() && !blocked.is_empty() && state.migrations().next().is_none() {
        break_deadlock(current, waiting, &mut decisions);
        if decisions.is_empty() {
            decisions.blocked = blocked;
        }
    }
    decisions
}

/// Makes immediate assignments independent of migrations. An executor whose slot is occupied starts in another slot of
/// the same worker, or stays unplaced. Returns the remaining assignments, and the owner of each slot once they are
/// applied.
///
/// This affects only executors that are not running, because an immediate assignment moves no others.
fn avoid_occupied_slots(mut owners: Owners<'_>, now: Assignments) -> (Assignments, Owners<'_>) {
    let state = owners.state;
    owners.slots.retain(|slot, owner| {
        let is_changing = state.migration(owner).is_some() || state.standby(owner).is_some();
        is_changing || now.get(owner).is_none_or(|goal| goal.places.values().any(|it| it == slot))
    });
    now.iter().for_each(|(name, goal)| owners.claim(name, goal));
    let adjust = |(name, goal): (TopologyName, Assignment)| {
        if owners.conflicts(&name, &goal).is_empty() {
            return Some((name, goal));
        }
        let mut goal = owners.redirect(&name, goal);
        let occupied = owners.conflicts(&name, &goal);
        let slots = owners.input.workers.values().map(|it| u32::from(it.slots)).sum();
        let without_slot = goal.places.extract_if(.., |_, slot| occupied.contains_key(slot));
        goal.unplaced.extend(without_slot.map(|(executor, _)| (executor, Unplaced::NoFreeSlot { slots })));
        owners.claim(&name, &goal);
        (!is_current(state, &name, &goal)).then_some((name, goal))
    };
    let now = now.into_iter().filter_map(adjust).collect();
    (now, owners)
}

/// Resolves migrations that only wait for each other, if that loses no state.
fn break_deadlock(mut owners: Owners<'_>, mut waiting: Assignments, decisions: &mut Decisions) {
    let (state, input, none) = (owners.state, owners.input, Assignments::new());
    let mut redirected = Assignments::new();
    for (name, goal) in &waiting {
        let goal = owners.redirect(name, goal.clone());
        if owners.conflicts(name, &goal).is_empty() {
            owners.claim(name, &goal);
            redirected.insert(name.clone(), goal);
        }
    }
    // A goal that now equals the current placement moves nothing, so it needs no migration.
    (decisions.now, decisions.moves) = feasible_assignments(input, &none, redirected)
        .into_iter()
        .partition(|(name, goal)| is_current(state, name, goal));
    if decisions.is_empty() {
        // Topologies with checkpoints can restart in each other's slots, if they need no slot of any other.
        waiting.retain(|name, _| state.topology(name).is_some_and(Deployed::has_checkpoints));
        while let Some(name) = first_dependent(state, &waiting) {
            waiting.remove(&name);
        }
        decisions.now =
            Some(feasible_assignments(input, &none, waiting.clone())).filter(|it| *it == waiting).unwrap_or_default();
    }
    decisions.again |= !decisions.now.is_empty();
}

/// Returns a topology whose goal needs a slot of a topology outside `goals`.
fn first_dependent(state: &State, goals: &Assignments) -> Option<TopologyName> {
    let is_outside = |slot| state.slots().get(slot).is_some_and(|owner| !goals.contains_key(owner));
    goals.iter().find(|(_, goal)| goal.places.values().any(is_outside)).map(|(name, _)| name.clone())
}

/// Returns `true` if `goal` would not change the topology's assignment.
fn is_current(state: &State, name: &TopologyName, goal: &Assignment) -> bool {
    let current = state.topology(name).and_then(Deployed::assignment);
    current.is_some_and(|it| (it.topology, &it.places, &it.unplaced) == (goal.topology, &goal.places, &goal.unplaced))
}

/// The topology that holds each slot.
#[derive(Clone)]
struct Owners<'a> {
    state: &'a State,
    input: &'a Input,
    slots: BTreeMap<SlotId, TopologyName>,
}

impl Owners<'_> {
    /// Returns the slots of `goal` that other topologies hold.
    fn conflicts(&self, name: &TopologyName, goal: &Assignment) -> BTreeMap<SlotId, TopologyName> {
        let held = goal.places.values().filter_map(|slot| self.slots.get_key_value(slot));
        held.filter(|(_, owner)| *owner != name).map(|(slot, owner)| (slot.clone(), owner.clone())).collect()
    }

    /// Reserves the free slots of `goal`.
    fn claim(&mut self, name: &TopologyName, goal: &Assignment) {
        for slot in goal.places.values() {
            self.slots.entry(slot.clone()).or_insert_with(|| name.clone());
        }
    }

    /// Replaces each occupied slot of `goal` with an available one on the same worker, where there is one. Placement
    /// rules apply to workers, so the result satisfies the same rules.
    fn redirect(&self, name: &TopologyName, mut goal: Assignment) -> Assignment {
        let own: BTreeSet<&SlotId> = self.state.topology(name).into_iter().flat_map(Deployed::slots).collect();
        for occupied in self.conflicts(name, &goal).into_keys() {
            let Some(worker) = self.input.workers.get(&occupied.worker) else { continue };
            let usable = (0..worker.slots).filter(|number| worker.can_run(*number));
            let substitute = usable.map(|number| SlotId { worker: occupied.worker.clone(), number }).find(|slot| {
                let is_available = self.slots.get(slot).is_none_or(|owner| owner == name && own.contains(slot));
                is_available && goal.places.values().all(|it| it != slot)
            });
            let Some(substitute) = substitute else { continue };
            goal.places.values_mut().filter(|slot| **slot == occupied).for_each(|slot| *slot = substitute.clone());
        }
        goal
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::planning;
    use crate::leader::tests::history::{History, slot, topology};
    use crate::plan::WorkerStatus;
    use crate::{Assign, Command};

    /// Pairs of a topology and a worker. The goal is to run all the topology's executors in slot 0 of that worker.
    type Goals<'a> = &'a [(&'a str, &'a str)];

    /// Runs `a`, `b` and `c` in slot 0 of `w1`, `w2` and `w3`. `w4` is empty.
    fn cluster(with_checkpoints: &[&str]) -> History {
        let mut history = History::new(1);
        ["w1", "w2", "w3", "w4"].iter().for_each(|name| history.registers(name, 1, "w:7500"));
        for (name, worker) in [("a", "w1"), ("b", "w2"), ("c", "w3")] {
            match with_checkpoints.contains(&name) {
                true => history.submits_with_checkpoints(name),
                false => history.submits(name, None),
            }
            history.assigns(name, &[slot(worker, 0)]);
        }
        history
    }

    /// Orders the goals on workers with `slots` slots each, applies the result, and describes it.
    fn ordered(history: &mut History, slots: u16, now: Goals<'_>, moves: Goals<'_>) -> String {
        let mut input = planning::input(&history.state, &BTreeMap::new(), history.now);
        input.workers.values_mut().for_each(|it| (it.status, it.slots) = (WorkerStatus::Open, slots));
        let goals = |goals: Goals<'_>| {
            goals.iter().flat_map(|(name, worker)| history.places(name, &[slot(worker, 0)]).assignments).collect()
        };
        let decisions = Decisions { now: goals(now), moves: goals(moves), ..Decisions::default() };
        let Decisions { now, moves, again, blocked, .. } = order(&history.state, &input, decisions);
        let mut lines = Vec::new();
        for (verb, command, assignments) in
            [("assign", Command::Assign as fn(Assign) -> Command, now), ("migrate", Command::Prepare, moves)]
        {
            for (name, goal) in &assignments {
                let to = goal.places.values().next().map_or_else(|| "nowhere".to_owned(), ToString::to_string);
                lines.push(format!("{verb} {name} {to}"));
            }
            if !assignments.is_empty() {
                history.done(command(Assign { planned_at: history.state.revision(), assignments }));
            }
        }
        lines.extend(blocked.iter().map(|it| format!("{} waits for {} in {}", it.topology, it.holder, it.slot)));
        lines.extend(again.then(|| "plan again".to_owned()));
        lines.join(", ")
    }

    const SWAP: Goals<'static> = &[("a", "w2"), ("b", "w1")];
    const ROTATION: Goals<'static> = &[("a", "w2"), ("b", "w3"), ("c", "w1")];

    #[test]
    fn a_migration_waits_until_its_target_slot_is_free() {
        assert_eq!(ordered(&mut cluster(&[]), 1, &[], &[("a", "w4"), ("b", "w1"), ("c", "w2")]), "migrate a w4/0");
        assert_eq!(ordered(&mut cluster(&[]), 1, &[("a", "w4")], &[("b", "w1")]), "assign a w4/0, plan again");
    }

    #[test]
    fn topologies_that_wait_for_each_other_migrate_to_free_slots() {
        assert_eq!(ordered(&mut cluster(&[]), 2, &[], SWAP), "migrate a w2/1, migrate b w1/1");
        assert_eq!(ordered(&mut cluster(&[]), 2, &[], ROTATION), "migrate a w2/1, migrate b w3/1, migrate c w1/1");
    }

    #[test]
    fn topologies_that_would_swap_slots_on_one_worker_keep_their_own() {
        let mut history = cluster(&[]);
        history.assigns("b", &[slot("w1", 1)]);
        let mut input = planning::input(&history.state, &BTreeMap::new(), history.now);
        input.workers.values_mut().for_each(|it| (it.status, it.slots) = (WorkerStatus::Open, 2));
        let goals = |a, b| {
            let goals = [("a", a), ("b", b)].map(|(name, number)| history.places(name, &[slot("w1", number)]));
            goals.into_iter().flat_map(|it| it.assignments).collect::<Assignments>()
        };
        let decisions = order(&history.state, &input, Decisions { moves: goals(1, 0), ..Decisions::default() });
        assert_eq!((decisions.now, decisions.moves), (goals(0, 1), Assignments::new()));
    }

    #[test]
    fn without_a_free_slot_topologies_with_state_in_memory_stay_and_are_reported() {
        for with_checkpoints in [&[][..], &["a"], &["b", "c"]] {
            let mut history = cluster(with_checkpoints);
            let before = history.state.revision();
            assert_eq!(ordered(&mut history, 1, &[], SWAP), "a waits for b in w2/0, b waits for a in w1/0");
            assert!(ordered(&mut history, 1, &[], ROTATION).starts_with("a waits for b"));
            assert_eq!(history.state.revision(), before);
        }
    }

    #[test]
    fn without_a_free_slot_topologies_with_checkpoints_restart_in_each_others_slots() {
        assert_eq!(ordered(&mut cluster(&["a", "b"]), 1, &[], SWAP), "assign a w2/0, assign b w1/0, plan again");
    }

    #[test]
    fn an_immediate_assignment_never_evicts_a_running_topology() {
        let (now, moves) = SWAP.split_at(1);
        assert_eq!(ordered(&mut cluster(&[]), 2, now, moves), "assign a w2/1, plan again");
        let mut full = cluster(&[]);
        assert_eq!(ordered(&mut full, 1, now, moves), "assign a nowhere, plan again");
        assert_eq!(ordered(&mut full, 1, now, moves), "migrate b w1/0");
        assert_eq!(full.state.slots()[&slot("w2", 0)], topology("b"));
    }

    #[test]
    fn nothing_is_a_deadlock_while_a_migration_is_in_progress() {
        let mut history = cluster(&["a", "b"]);
        history.moves("c", &[slot("w4", 0)]);
        assert_eq!(ordered(&mut history, 1, &[], SWAP), "");
    }
}
