//! Splits a plan: lost executors are reassigned at once, and running ones migrate.
//!
//! Invariant: failover never reassigns a surviving executor, because its slot would restart and lose its keyed state.

use std::collections::BTreeMap;

use squall_types::cluster::{ExecutorId, SlotId, Step};

use super::decisions::{Assignments, Decisions};
use super::rules::fits_alone;
use crate::leader::workers::{Workers, is_lost};
use crate::plan::Input;
use crate::{Assignment, Deployed, State};

pub(super) fn split(state: &State, input: &Input, workers: &Workers, goals: Assignments) -> Decisions {
    let mut decisions = Decisions::default();
    let is_lost = |slot: &SlotId| is_lost(workers, slot);
    // A standby version never moves. If it loses a slot, its upgrade ends.
    for (name, mut goal) in goals.into_iter().filter(|(name, _)| !name.is_beside()) {
        let topology = state.topology(&name);
        // Renumber the goal, because the planner does not know the versions used by migration steps or by a removed
        // topology of the same name.
        if let Some(topology) = topology {
            (goal.parent, goal.version) = (topology.parent(), topology.parent().next());
        }
        let movable = topology
            .and_then(|topology| Some((topology, topology.assignment()?)))
            .filter(|(topology, current)| has_same_tasks(topology, current, &goal));
        let Some((topology, current)) = movable else {
            decisions.now.insert(name, goal);
            continue;
        };
        // A preparation that has lost a slot is undone first.
        let step = state.migration(&name).map(|migration| migration.step);
        if step == Some(Step::Prepare) {
            continue;
        }
        let live_slot = |executor: &ExecutorId| current.places.get(executor).filter(|slot| !is_lost(slot));
        let executors = || current.places.keys().chain(current.unplaced.keys());
        let has_same_executors = executors().all(|it| goal.has(it));
        let is_moved = |it: &ExecutorId| live_slot(it).is_some_and(|slot| goal.places.get(it) != Some(slot));
        if has_same_executors && !executors().any(is_moved) {
            decisions.now.insert(name, goal);
            continue;
        }
        let needs_failover = match has_same_executors {
            true => executors().any(|it| live_slot(it).is_none() && goal.places.get(it) != current.places.get(it)),
            // After a rebalance, the old executors run until the new ones take over their tasks, so lost ones must
            // still be restarted.
            false => current.places.values().any(&is_lost),
        };
        let checked = topology.shape().checked();
        let restarted =
            || Some(current.with_failover(checked, &goal, live_slot)).filter(|it| fits_alone(input, &name, it));
        // Lost executors that fit only once the survivors have moved stay unplaced, and start in that migration.
        let nowhere = Assignment { places: BTreeMap::new(), ..goal.clone() };
        let unplaced =
            || current.places.values().any(&is_lost).then(|| current.with_failover(checked, &nowhere, live_slot));
        if let Some(interim) = needs_failover.then(|| restarted().or_else(unplaced)).flatten() {
            decisions.again |= step.is_none();
            decisions.interim = true;
            decisions.now.insert(name, interim);
        } else if step.is_none() && state.standby(&name).is_none() {
            decisions.moves.insert(name, goal);
        }
    }
    decisions
}

/// Returns `true` if two assignments cover the same tasks, even if they group them into different executors. A live
/// migration requires this.
pub fn has_same_tasks(topology: &Deployed, current: &Assignment, goal: &Assignment) -> bool {
    let checked = topology.shape().checked();
    let executors = || current.places.keys().chain(current.unplaced.keys());
    let is_within_one_component = |it: &ExecutorId| {
        let component = checked.component_of(it.first);
        component.is_some() && component == checked.component_of(it.last)
    };
    current.topology == goal.topology
        && executors().all(is_within_one_component)
        && executors().min().is_some_and(|it| it.first.get() == 1)
        && executors().max().is_some_and(|it| it.last.get() == checked.task_count())
}
