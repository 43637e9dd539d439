//! Checks placement rules on a whole plan, and again on the part of it that is proposed now.

use squall_types::cluster::TopologyName;

use super::decisions::{Assignments, Decisions};
use crate::check::{Violation, check, check_places};
use crate::plan::{self, Input, Plan};
use crate::{Assignment, Refusal};

/// The reason why a requested change cannot be planned.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The planner has a bug.
    #[error("the plan for this change violates a placement rule: {0}")]
    Violation(String),
    /// The change fits only once other executors have migrated.
    #[error("not enough capacity until other executors have migrated")]
    NoCapacityYet,
    /// The replicated state would refuse the change.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Describes the rules that a plan violates.
pub(super) fn violations(input: &Input, plan: &Plan) -> Vec<String> {
    check(input, plan).iter().map(ToString::to_string).collect()
}

/// Computes a plan.
///
/// # Errors
/// Fails if the plan violates a placement rule.
pub fn checked_plan(input: &Input) -> Result<Plan, PlanError> {
    require_valid(input, plan::plan(input))
}

fn require_valid(input: &Input, plan: Plan) -> Result<Plan, PlanError> {
    violations(input, &plan).into_iter().next().map_or(Ok(plan), |rule| Err(PlanError::Violation(rule)))
}

/// Returns `true` if an assignment may be proposed without the rest of its plan.
pub(super) fn fits_alone(input: &Input, name: &TopologyName, assignment: &Assignment) -> bool {
    !feasible_assignments(input, &Assignments::new(), [(name.clone(), assignment.clone())].into()).is_empty()
}

/// Keeps the decisions that violate no placement rule. The others wait for a later plan.
pub(super) fn enforce(input: &Input, decisions: Decisions) -> Decisions {
    let Decisions { now, moves, interim, again, blocked } = decisions;
    let count = now.len() + moves.len();
    let now = feasible_assignments(input, &Assignments::new(), now);
    let moves = feasible_assignments(input, &now, moves);
    // Ask for another plan, because an immediate assignment does not trigger one.
    let has_dropped = now.len() + moves.len() < count;
    Decisions { again: again || has_dropped && !now.is_empty(), now, moves, interim, blocked }
}

/// Returns the proposed assignments that add no violation once `applied` has taken effect.
///
/// The other assignments need room that executors still occupy. They are planned again once those executors have left.
pub(super) fn feasible_assignments(input: &Input, applied: &Assignments, proposed: Assignments) -> Assignments {
    let before = check_places(input, applied);
    let is_new = |it: &Violation| match it {
        // No check is needed here, because the replicated state enforces the ownership of slots.
        Violation::SharedSlot(..) => false,
        Violation::Ceiling(name, slots, _) => {
            !before.iter().any(|it| matches!(it, Violation::Ceiling(same, had, _) if same == name && had >= slots))
        }
        _ => !before.contains(it),
    };
    let fits = |all: &Assignments| !check_places(input, all).iter().any(is_new);
    let mut all = applied.clone();
    all.extend(proposed.clone());
    if fits(&all) {
        return proposed;
    }
    let (mut all, mut accepted, mut remaining) = (applied.clone(), Assignments::new(), proposed);
    // One assignment may make room for another, so repeat until none is added.
    loop {
        let count = remaining.len();
        remaining.retain(|name, assignment| {
            let previous = all.insert(name.clone(), assignment.clone());
            if fits(&all) {
                accepted.insert(name.clone(), assignment.clone());
                return false;
            }
            match previous {
                Some(previous) => all.insert(name.clone(), previous),
                None => all.remove(name),
            };
            true
        });
        if remaining.is_empty() || remaining.len() == count {
            return accepted;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use squall_types::cluster::SlotId;

    use super::*;
    use crate::leader::planning;
    use crate::leader::tests::history::{History, slot, topology, worker};
    use crate::plan::WorkerStatus;

    /// Runs `words` on w1 and w3, with memory as a hard limit. w1 has room for one of its two executors, and w3 is dead.
    fn lost() -> (History, Input) {
        let mut history = History::new(1);
        ["w1", "w2", "w3"].iter().for_each(|name| history.registers(name, 1, "w:7500"));
        history.submits("words", None);
        history.assigns("words", &[slot("w1", 0), slot("w3", 0)]);
        let mut input = planning::input(&history.state, &BTreeMap::new(), history.now);
        input.workers.values_mut().for_each(|worker| worker.status = WorkerStatus::Open);
        input.workers.get_mut(&worker("w1")).unwrap().memory_mib = 64;
        input.workers.get_mut(&worker("w3")).unwrap().status = WorkerStatus::Dead;
        input.topologies.get_mut(&topology("words")).unwrap().options.hard_memory = true;
        (history, input)
    }

    fn places(history: &History, slots: [SlotId; 2]) -> Assignments {
        let current = history.state.topology(&topology("words")).unwrap().assignment().unwrap();
        let places = current.places.keys().copied().zip(slots).collect();
        [(topology("words"), Assignment { places, ..(**current).clone() })].into()
    }

    #[test]
    fn a_lost_executor_restarts_only_where_it_fits_before_others_move() {
        let (history, input) = lost();
        let decided = |first: [SlotId; 2]| {
            enforce(&input, Decisions { now: places(&history, first), ..Decisions::default() }).now
        };
        assert_eq!(decided([slot("w1", 0), slot("w1", 0)]), Assignments::new(), "w1 has no room for both");
        let elsewhere = [slot("w1", 0), slot("w2", 0)];
        assert_eq!(decided(elsewhere.clone()), places(&history, elsewhere));
    }

    #[test]
    fn a_migration_waits_if_it_fits_only_after_other_migrations() {
        let (history, input) = lost();
        let moves = places(&history, [slot("w1", 0), slot("w1", 0)]);
        let decided = enforce(&input, Decisions { moves: moves.clone(), ..Decisions::default() });
        assert!(decided.moves.is_empty() && !decided.again, "no decision could make room for it");
        let name = topology("words");
        assert!(!fits_alone(&input, &name, &moves[&name]));
    }

    #[test]
    fn a_plan_that_violates_a_rule_is_an_error() {
        let (history, input) = lost();
        assert!(!checked_plan(&input).unwrap().is_empty());
        let assignments = places(&history, [slot("w1", 0), slot("w1", 0)]);
        assert!(matches!(require_valid(&input, Plan { assignments, ..Plan::default() }), Err(PlanError::Violation(_))));
    }
}
