//! Tracks slot incarnations that must stop because their executors were reassigned.
//!
//! An unreachable slot may miss the reassignment and reconnect after its executors were assigned back, with stale
//! state. The leader therefore announces the slot's next incarnation as current: peers reject the old one, and the slot
//! restarts when it finds out. Fences set by an earlier leader are recovered from the replicated state and from slot
//! reports.
//!
//! To fence a slot that has never reported to it, the leader tells workers that the incarnation they know has ended,
//! and also fences the first incarnation reported afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall_control::{Assignment, Deployed, State};
use squall_types::cluster::{AssignmentVersion, SlotId, Step, TopologyName, WorkerName};

use crate::soft_state::SlotReports;

#[derive(Debug)]
struct Placed {
    assignment: Arc<Assignment>,
    /// Executors that moved step by step are there.
    switched: bool,
    /// All slots that it had, on either side of a change.
    slots: BTreeSet<SlotId>,
}

/// The last observed assignment of each topology, and the slot incarnations that must stop.
#[derive(Debug, Default)]
pub(crate) struct FencedIncarnations {
    placed: BTreeMap<TopologyName, Placed>,
    lives: BTreeMap<SlotId, u64>,
    /// Slots that were lost while nothing was known of them.
    unheard: BTreeSet<SlotId>,
}

impl FencedIncarnations {
    /// Looks at what is assigned now. To be called before anybody is told of it.
    pub(crate) fn look(&mut self, state: &State, reported: &SlotReports) {
        self.placed.retain(|name, _| state.topology(name).is_some());
        for (name, topology) in state.topologies() {
            let Some(now) = topology.assignment() else { continue };
            if self.placed.get(name).is_some_and(|before| before.assignment.version == now.version) {
                continue;
            }
            let change = state.change(name);
            let switched = change.is_some_and(|change| change.step == Step::Switch);
            let others = change.into_iter().flat_map(|change| change.other.places.values());
            let slots: BTreeSet<SlotId> = now.places.values().chain(others).cloned().collect();
            let placed = Placed { assignment: now.clone(), switched, slots: slots.clone() };
            let Some(before) = self.placed.insert(name.clone(), placed) else { continue };
            // Slots of another version are other processes, and what stood beside a topology has kept what it has.
            if before.assignment.topology != now.topology {
                continue;
            }
            // What runs already where nothing was to run is of before, whoever decided that it was lost.
            let mut over: BTreeSet<&SlotId> = slots.difference(&before.slots).collect();
            // What leaves a slot step by step is let go by it.
            if before.switched || !switched {
                let lost = lost(&before.assignment, topology);
                self.unheard.extend(lost.clone().filter(|slot| reported.of(slot, name).is_none()).cloned());
                over.extend(lost);
            }
            for slot in over {
                let life = reported.of(slot, name).map_or(0, |report| report.incarnation);
                self.lives.entry(slot.clone()).and_modify(|over| *over = life.max(*over)).or_insert(life);
            }
        }
    }

    /// A worker has reported all its slots.
    pub(crate) fn hear(&mut self, state: &State, worker: &WorkerName, reported: &SlotReports) {
        let mut over: BTreeSet<SlotId> = self.unheard.extract_if(.., |slot| slot.worker == *worker).collect();
        over.extend(
            state
                .slots_on(worker)
                .filter(|(slot, name)| is_of_before(state, slot, name, reported))
                .map(|it| it.0.clone()),
        );
        for slot in over {
            let life = reported.at(&slot).map_or(0, |report| report.incarnation);
            self.lives.entry(slot).and_modify(|over| *over = life.max(*over)).or_insert(life);
        }
    }

    /// Whether a slot was lost, and nothing was heard of it before or since.
    pub(crate) fn is_unheard(&self, slot: &SlotId) -> bool {
        self.unheard.contains(slot)
    }

    /// A slot's latest life: what it has reported, or the next if that is over. 0: it has none.
    pub(crate) fn latest(&self, slot: &SlotId, reported: u64) -> u64 {
        let over = self.lives.get(slot).copied().unwrap_or(0);
        if reported > 0 && reported <= over { over + 1 } else { reported }
    }
}

/// Whether a slot's process knows only assignments from before it was to begin anew.
fn is_of_before(state: &State, slot: &SlotId, name: &TopologyName, reported: &SlotReports) -> bool {
    let Some((report, begun)) = reported.of(slot, name).zip(state.begun(name, slot)) else { return false };
    let knows = AssignmentVersion::new(report.assignment_version);
    knows > AssignmentVersion::ZERO && knows < begun
}

/// The slots that have something no more.
fn lost<'a>(before: &'a Assignment, topology: &'a Deployed) -> impl Iterator<Item = &'a SlotId> + Clone {
    let now = topology.assignment();
    let places = before.places.iter();
    places.filter(move |(executor, slot)| now.is_none_or(|now| now.places.get(*executor) != Some(*slot))).map(|it| it.1)
}

#[cfg(test)]
mod tests {
    use squall_control::{Advance, Assign, Command};
    use squall_proto::v1;
    use squall_types::cluster::Revision;

    use super::*;
    use crate::testing::{History, slot, topology, worker};

    fn reported(lives: &[(&str, u64)]) -> SlotReports {
        let mut reported = SlotReports::default();
        for (name, incarnation) in lives {
            let report =
                v1::SlotReport { topology: "one".into(), incarnation: *incarnation, ..v1::SlotReport::default() };
            reported.take(&worker(name), &[report]);
        }
        reported
    }

    /// `one` in slot 0 of w1 and of w2, each in its life 5.
    fn placed() -> (History, FencedIncarnations, SlotReports) {
        let mut history = History::new(1);
        (1..=3).for_each(|number| history.registers(&format!("w{number}"), 1, &format!("w{number}:7500")));
        history.submits("one", None);
        history.assigns("one", &[slot("w1", 0), slot("w2", 0)]);
        let (mut fenced, reported) = (FencedIncarnations::default(), reported(&[("w1", 5), ("w2", 5)]));
        fenced.look(&history.state, &reported);
        (history, fenced, reported)
    }

    fn latest(fenced: &FencedIncarnations, reported: u64) -> [u64; 2] {
        ["w1", "w2"].map(|name| fenced.latest(&slot(name, 0), reported))
    }

    #[test]
    fn a_slot_that_gets_back_what_it_had_lost_is_to_live_another_life() {
        let (mut history, mut fenced, reported) = placed();
        assert_eq!(latest(&fenced, 5), [5, 5]);
        history.assigns("one", &[slot("w3", 0), slot("w2", 0)]);
        fenced.look(&history.state, &reported);
        history.assigns("one", &[slot("w1", 0), slot("w2", 0)]);
        fenced.look(&history.state, &reported);
        assert_eq!(latest(&fenced, 5), [6, 5]);
        assert_eq!(latest(&fenced, 6), [6, 6], "it does");
        assert_eq!(latest(&fenced, 0), [0, 0], "nothing is known of it");
    }

    #[test]
    fn what_runs_already_where_nothing_was_to_run_is_of_before() {
        let (mut history, _, reported) = placed();
        history.assigns("one", &[slot("w3", 0), slot("w2", 0)]);
        let mut next_leader = FencedIncarnations::default();
        next_leader.look(&history.state, &reported);
        assert_eq!(latest(&next_leader, 5), [5, 5]);
        history.assigns("one", &[slot("w1", 0), slot("w2", 0)]);
        next_leader.look(&history.state, &reported);
        assert_eq!(latest(&next_leader, 5), [6, 5]);
    }

    #[test]
    fn what_an_earlier_leader_has_taken_from_a_slot_is_no_secret_to_the_next() {
        let (mut history, ..) = placed();
        for back in ["w3", "w1"] {
            history.assigns("one", &[slot(back, 0), slot("w2", 0)]);
        }
        let says = |assignment_version| {
            let report =
                v1::SlotReport { assignment_version, ..reported(&[("w1", 5)]).at(&slot("w1", 0)).unwrap().clone() };
            let mut reported = SlotReports::default();
            reported.take(&worker("w1"), &[report]);
            let mut next_leader = FencedIncarnations::default();
            next_leader.look(&history.state, &reported);
            next_leader.hear(&history.state, &worker("w1"), &reported);
            latest(&next_leader, 5)[0]
        };
        assert_eq!([says(1), says(2)], [6; 2], "it has never heard that others had its work");
        assert_eq!([says(3), says(4)], [5; 2], "it began with what it has now");
        assert_eq!(says(0), 5, "nothing is known of what it knows");
    }

    /// A leader that has moved work off w1 and has never heard of it.
    fn unheard() -> (History, FencedIncarnations) {
        let (mut history, ..) = placed();
        let mut next_leader = FencedIncarnations::default();
        next_leader.look(&history.state, &SlotReports::default());
        history.assigns("one", &[slot("w3", 0), slot("w2", 0)]);
        next_leader.look(&history.state, &SlotReports::default());
        (history, next_leader)
    }

    #[test]
    fn what_was_lost_unheard_is_over_once_it_is_heard_and_only_then() {
        let (history, mut next_leader) = unheard();
        assert!(next_leader.is_unheard(&slot("w1", 0)) && !next_leader.is_unheard(&slot("w2", 0)));
        let late = reported(&[("w1", 5)]);
        next_leader.hear(&history.state, &worker("w1"), &late);
        assert!(!next_leader.is_unheard(&slot("w1", 0)));
        assert_eq!(latest(&next_leader, 5), [6, 5]);
        next_leader.hear(&history.state, &worker("w1"), &reported(&[("w1", 6)]));
        assert_eq!(latest(&next_leader, 6), [6, 6], "it has begun anew");
    }

    #[test]
    fn where_nothing_ran_that_was_lost_unheard_the_first_life_goes_on() {
        let (history, mut next_leader) = unheard();
        next_leader.hear(&history.state, &worker("w1"), &SlotReports::default());
        next_leader.hear(&history.state, &worker("w1"), &reported(&[("w1", 5)]));
        assert_eq!(latest(&next_leader, 5), [5, 5]);
    }

    #[test]
    fn what_nobody_was_told_of_has_not_been() {
        let (mut history, mut fenced, reported) = placed();
        history.assigns("one", &[slot("w3", 0), slot("w2", 0)]);
        history.assigns("one", &[slot("w1", 0), slot("w2", 0)]);
        fenced.look(&history.state, &reported);
        assert_eq!(latest(&fenced, 5), [5, 5]);
    }

    #[test]
    fn what_moves_step_by_step_ends_no_life_and_who_is_lost_meanwhile_does() {
        let (mut history, mut fenced, reported) = placed();
        let goal = |history: &History, at: [&str; 2]| {
            let now = history.state.topology(&topology("one")).unwrap().assignment().unwrap().clone();
            let places = now.places.keys().zip(at.iter().cycle()).map(|(executor, name)| (*executor, slot(name, 0)));
            let (version, parent) = (now.version.next(), now.version);
            let goal = Assignment { version, parent, places: places.collect(), ..(*now).clone() };
            Assign { planned_at: Revision::ZERO, assignments: [(topology("one"), goal)].into() }
        };
        let change = goal(&history, ["w3", "w2"]);
        history.done(Command::Prepare(change));
        fenced.look(&history.state, &reported);
        let parent = history.state.topology(&topology("one")).unwrap().parent();
        history.done(Command::Advance { name: topology("one"), parent, to: Advance::Switch });
        fenced.look(&history.state, &reported);
        assert_eq!(latest(&fenced, 5), [5, 5]);
        let failover = goal(&history, ["w3", "w1"]);
        history.done(Command::Assign(failover));
        fenced.look(&history.state, &reported);
        assert_eq!(latest(&fenced, 5), [5, 6]);
    }
}
