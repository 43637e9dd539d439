//! Orders migrations whose target slots are still occupied by other topologies.

use std::collections::BTreeMap;

use squall_control::{Assignment, State};
use squall_types::cluster::TopologyName;

use super::decisions::Decisions;

/// Holds back what would move into a slot that another topology has: it follows once that has left, for then a plan is made again.
///
/// Those that only wait for each other would wait forever, so they don't move: they begin anew where they are to be, at once.
pub(super) fn in_turn(state: &State, decisions: Decisions) -> Decisions {
    let Decisions { mut now, moves, interim, mut again } = decisions;
    let owners = |name: &TopologyName, goal: &Assignment| -> Vec<TopologyName> {
        let owners = goal.places.values().filter_map(|slot| state.slots().get(slot));
        owners.filter(|owner| *owner != name).cloned().collect()
    };
    let (waiting, moves): (BTreeMap<_, _>, BTreeMap<_, _>) =
        moves.into_iter().partition(|(name, goal)| !owners(name, goal).is_empty());
    let is_held_up = |(name, goal)| owners(name, goal).iter().any(|owner| waiting.contains_key(owner));
    let goes_on = !moves.is_empty() || state.changes().next().is_some();
    if !goes_on && (now.is_empty() || now.iter().any(is_held_up)) {
        now.extend(waiting);
    } else {
        // Of what holds at once nothing calls for a plan.
        again |= !waiting.is_empty() && !now.is_empty();
    }
    Decisions { now, moves, interim, again }
}

#[cfg(test)]
mod tests {
    use squall_control::{Assign, Command, Envelope, Line, RaftMember, Registration, Seed, Submit, Supported};
    use squall_types::cluster::{
        AssignmentVersion, ClusterId, ExecutorId, RaftId, RequestId, Revision, SlotId, UnixMillis,
    };

    use squall_types::topology::{Component, Kind, Topology};

    use super::*;

    const START: UnixMillis = UnixMillis::new(1_790_000_000_000);

    fn run(state: &mut State, command: Command) {
        let revision = state.revision().next();
        let request = RequestId::new(START, revision.get().into());
        let envelope = Envelope { request, at: START, actor: None, origin: None, expected: None, command };
        state.apply(revision, &envelope).reply.unwrap();
    }

    fn name(text: &str) -> TopologyName {
        text.parse().unwrap()
    }

    /// All executors of a topology in one slot of `w`.
    fn goal(state: &State, of: &str, number: u16) -> (TopologyName, Assignment) {
        let deployed = state.topology(&name(of)).unwrap();
        let at = |executor: &ExecutorId| (*executor, SlotId { worker: "w".parse().unwrap(), number });
        let goal = Assignment {
            version: deployed.parent().next(),
            parent: deployed.parent(),
            topology: deployed.current().version,
            places: deployed.shape().executors().keys().map(at).collect(),
            unplaced: BTreeMap::new(),
        };
        (name(of), goal)
    }

    /// `a`, `b` and `c` in slots 0, 1 and 2 of four.
    fn state() -> State {
        let seat = RaftMember { name: "m".parse().unwrap(), address: Line::lossy("m:1"), voter: true };
        let members = [(RaftId::new(1).unwrap(), seat)].into();
        let cluster = ClusterId::new(7).unwrap();
        let mut state = State::new(Seed { cluster, at: START, level: Supported::NEWEST, members });
        let registration = Registration {
            incarnation: squall_types::cluster::WorkerIncarnation::new(1),
            address: Line::lossy("w:1"),
            zone: Line::lossy(""),
            tags: [].into(),
            slots: 4,
            capacity: squall_control::Capacity { cpu_percent: 800, memory_mib: 1_000 },
        };
        run(&mut state, Command::RegisterWorker { name: "w".parse().unwrap(), registration });
        let mut described = Topology::new("t");
        described.components = vec![Component::new("s".into(), Kind::Spout)];
        let described = serde_json::to_string(&described).unwrap();
        for (number, of) in (0..).zip(["a", "b", "c"]) {
            let submit = Submit {
                name: name(of),
                description: described.clone().into(),
                package: None,
                config: BTreeMap::new(),
                options: squall_control::Options::default(),
                inactive: false,
                update: false,
            };
            run(&mut state, Command::Submit(Box::new(submit)));
            let assignments = [goal(&state, of, number)].into();
            run(&mut state, Command::Assign(Assign { planned_at: Revision::ZERO, assignments }));
        }
        state
    }

    /// What holds at once, what moves, and whether there is another plan; all of it is taken.
    fn turned(now: &[(&str, u16)], moves: &[(&str, u16)]) -> (Vec<String>, Vec<String>, bool) {
        let mut state = state();
        let goals = |of: &[(&str, u16)]| of.iter().map(|(of, number)| goal(&state, of, *number)).collect();
        let turned = in_turn(&state, Decisions { now: goals(now), moves: goals(moves), ..Decisions::default() });
        let names = |it: &BTreeMap<TopologyName, Assignment>| it.keys().map(ToString::to_string).collect();
        let said = (names(&turned.now), names(&turned.moves), turned.again);
        for (command, assignments) in
            [(Command::Assign as fn(Assign) -> Command, turned.now), (Command::Prepare, turned.moves)]
        {
            if !assignments.is_empty() {
                run(&mut state, command(Assign { planned_at: Revision::ZERO, assignments }));
            }
        }
        assert!(state.topologies().values().all(|it| it.parent() > AssignmentVersion::ZERO));
        said
    }

    fn names(of: &[&str]) -> Vec<String> {
        of.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn what_moves_into_anothers_place_waits_until_that_has_left() {
        assert_eq!(turned(&[], &[("a", 3), ("b", 0), ("c", 1)]), (vec![], names(&["a"]), false));
        assert_eq!(turned(&[], &[("a", 3), ("b", 1)]), (vec![], names(&["a", "b"]), false));
        assert_eq!(turned(&[("a", 3)], &[("b", 0)]), (names(&["a"]), vec![], true));
    }

    #[test]
    fn who_only_wait_for_each_other_begin_anew() {
        assert_eq!(turned(&[], &[("a", 1), ("b", 0)]), (names(&["a", "b"]), vec![], false));
        assert_eq!(turned(&[], &[("a", 1), ("b", 2), ("c", 0)]), (names(&["a", "b", "c"]), vec![], false));
        assert_eq!(turned(&[("a", 1)], &[("b", 0)]), (names(&["a", "b"]), vec![], false));
        assert_eq!(turned(&[], &[("a", 1), ("b", 0), ("c", 3)]), (vec![], names(&["c"]), false), "not while one moves");
    }

    #[test]
    fn nobody_begins_anew_while_a_move_is_under_way() {
        let mut state = state();
        let assignments = [goal(&state, "c", 3)].into();
        run(&mut state, Command::Prepare(Assign { planned_at: Revision::ZERO, assignments }));
        let moves = [goal(&state, "a", 1), goal(&state, "b", 0)].into();
        let turned = in_turn(&state, Decisions { moves, ..Decisions::default() });
        assert!(turned.now.is_empty() && turned.moves.is_empty() && !turned.again, "its end calls for a plan");
    }
}
