//! Checks placement rules on a whole plan, and again on the part of it that is proposed now.

use squall_control::Assignment;
use squall_control::check::{Violation, check, check_places};
use squall_control::plan::{Input, Plan};
use squall_types::cluster::TopologyName;
use squall_types::{Retry, codes};

use super::decisions::{Assignments, Decisions};
use crate::api::fault::{Answer, Fault};

/// The rules that a plan breaks, in words.
fn broken(input: &Input, plan: &Plan) -> Vec<String> {
    check(input, plan).iter().map(ToString::to_string).collect()
}

/// Leaves of a plan what is carried out: all of it, or nothing if it breaks a rule. Those that it breaks, in words.
pub(super) fn allow(input: &Input, plan: &mut Plan) -> Vec<String> {
    let broken = broken(input, plan);
    if !broken.is_empty() {
        plan.assignments.clear();
    }
    broken
}

/// The plan, if it breaks no rule.
pub(crate) fn sound(input: &Input, plan: Plan) -> Answer<Plan> {
    let Some(rule) = broken(input, &plan).into_iter().next() else { return Ok(plan) };
    let cause = format!("the plan for this change violates a placement rule: {rule}");
    let next_step = "report this bug with a backup: squall masters backup FILE";
    Err(Fault::new(tonic::Code::Internal, codes::PLAN_BREAKS_RULES, cause, next_step))
}

/// Whether an assignment may be proposed without the rest of its plan.
pub(crate) fn fits_alone(input: &Input, name: &TopologyName, assignment: &Assignment) -> Answer<()> {
    let alone = Assignments::from([(name.clone(), assignment.clone())]);
    if !fitting(input, &Assignments::new(), alone).is_empty() {
        return Ok(());
    }
    let cause = "not enough capacity until other executors have migrated";
    let fault = Fault::new(tonic::Code::FailedPrecondition, codes::PLAN_BREAKS_RULES, cause, "try again later");
    Err(fault.with_retry(Retry::Later))
}

/// Keeps the decisions that break no placement rule. The others wait for a later plan.
pub(super) fn held_to_rules(input: &Input, decisions: Decisions) -> Decisions {
    let Decisions { now, moves, interim, again, blocked } = decisions;
    let count = now.len() + moves.len();
    let now = fitting(input, &Assignments::new(), now);
    let moves = fitting(input, &now, moves);
    // Of what holds at once nothing calls for a plan.
    let waits = now.len() + moves.len() < count;
    Decisions { again: again || waits && !now.is_empty(), now, moves, interim, blocked }
}

/// Those of the proposed assignments that break no rule beside others that hold by then. What is broken already is no reason against them.
///
/// What is left out waits for executors that have yet to leave, and is planned again once they have.
pub(super) fn fitting(input: &Input, others: &Assignments, proposed: Assignments) -> Assignments {
    let before = check_places(input, others);
    let speaks = |it: &Violation| match it {
        // Whose a slot is, the state decides.
        Violation::SharedSlot(..) => false,
        Violation::Ceiling(name, slots, _) => {
            !before.iter().any(|it| matches!(it, Violation::Ceiling(same, had, _) if same == name && had >= slots))
        }
        _ => !before.contains(it),
    };
    let fits = |all: &Assignments| !check_places(input, all).iter().any(speaks);
    let mut all = others.clone();
    all.extend(proposed.clone());
    if fits(&all) {
        return proposed;
    }
    let (mut all, mut fit, mut left) = (others.clone(), Assignments::new(), proposed);
    // One may make room for the next.
    loop {
        let waiting = left.len();
        left.retain(|name, assignment| {
            let was = all.insert(name.clone(), assignment.clone());
            if fits(&all) {
                fit.insert(name.clone(), assignment.clone());
                return false;
            }
            match was {
                Some(was) => all.insert(name.clone(), was),
                None => all.remove(name),
            };
            true
        });
        if left.is_empty() || left.len() == waiting {
            return fit;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use squall_control::plan::WorkerStatus;
    use squall_types::cluster::SlotId;

    use super::*;
    use crate::leader::planner_input;
    use crate::testing::{History, slot, topology, worker};

    /// `words` on w1 and w3, whose memory is a limit; w1 has room for one of its two executors, and w3 is dead.
    fn lost() -> (History, Input) {
        let mut history = History::new(1);
        ["w1", "w2", "w3"].iter().for_each(|name| history.registers(name, 1, "w:7500"));
        history.submits("words", None);
        history.assigns("words", &[slot("w1", 0), slot("w3", 0)]);
        let mut input = planner_input(&history.state, &BTreeMap::new(), history.now);
        input.workers.values_mut().for_each(|worker| worker.standing = WorkerStatus::Open);
        input.workers.get_mut(&worker("w1")).unwrap().memory_mib = 64;
        input.workers.get_mut(&worker("w3")).unwrap().standing = WorkerStatus::Dead;
        input.topologies.get_mut(&topology("words")).unwrap().options.hard_memory = true;
        (history, input)
    }

    fn places(history: &History, slots: [SlotId; 2]) -> Assignments {
        let current = history.state.topology(&topology("words")).unwrap().assignment().unwrap();
        let places = current.places.keys().copied().zip(slots).collect();
        [(topology("words"), Assignment { places, ..(**current).clone() })].into()
    }

    #[test]
    fn what_is_lost_comes_up_first_only_where_there_is_room_beside_who_has_yet_to_move() {
        let (history, input) = lost();
        let decided = |first: [SlotId; 2]| {
            held_to_rules(&input, Decisions { now: places(&history, first), ..Decisions::default() }).now
        };
        assert_eq!(decided([slot("w1", 0), slot("w1", 0)]), Assignments::new(), "w1 has no room for both");
        let elsewhere = [slot("w1", 0), slot("w2", 0)];
        assert_eq!(decided(elsewhere.clone()), places(&history, elsewhere));
    }

    #[test]
    fn what_fits_only_once_others_have_moved_waits() {
        let (history, input) = lost();
        let moves = places(&history, [slot("w1", 0), slot("w1", 0)]);
        let decided = held_to_rules(&input, Decisions { moves: moves.clone(), ..Decisions::default() });
        assert!(decided.moves.is_empty() && !decided.again, "nothing was decided that it could follow");
        let name = topology("words");
        let fault = fits_alone(&input, &name, &moves[&name]).unwrap_err();
        assert_eq!((fault.code(), fault.failure().retry), (codes::PLAN_BREAKS_RULES, Retry::Later));
    }

    #[test]
    fn of_a_plan_that_breaks_a_rule_nothing_is_carried_out() {
        let (history, input) = lost();
        let mut sound = squall_control::plan::plan(&input);
        let all = sound.assignments.clone();
        assert_eq!((allow(&input, &mut sound), !all.is_empty()), (vec![], true));
        assert_eq!(sound.assignments, all);
        let assignments = places(&history, [slot("w1", 0), slot("w1", 0)]);
        let mut unsound = Plan { assignments, ..Plan::default() };
        assert!(!allow(&input, &mut unsound).is_empty() && unsound.assignments.is_empty());
    }

    #[test]
    fn a_plan_that_breaks_a_rule_is_shown_to_nobody() {
        let (history, input) = lost();
        assert!(sound(&input, squall_control::plan::plan(&input)).is_ok());
        let assignments = places(&history, [slot("w1", 0), slot("w1", 0)]);
        let fault = sound(&input, Plan { assignments, ..Plan::default() }).unwrap_err();
        assert_eq!(fault.code(), codes::PLAN_BREAKS_RULES);
    }
}
