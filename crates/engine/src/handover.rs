//! Tracks a migration after routing has switched: lanes that must release tasks, and tasks that await their state.
//!
//! A lane releases its tasks and transfers their state once every old route to it, local or remote, has drained or been
//! lost. An incoming task waits for that state. If the source slot is lost, the task starts with the state received so
//! far and the rest is lost.
//!
//! Invariant: a lane is told to release once, after its last old route ends, and a task is opened once.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::TaskId;
use squall_types::cluster::{SlotId, SlotIncarnation};

/// A route by which tuples reach a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    /// The route from the lanes of the same slot.
    Own,
    /// A channel from another slot. Its number is never reused.
    Channel(u64),
}

/// The slot process from which a task migrates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceSlot {
    /// The slot that the task leaves.
    pub slot: SlotId,
    /// The slot's incarnation. If `None`, it is set to the first incarnation that becomes known.
    pub incarnation: Option<SlotIncarnation>,
}

impl SourceSlot {
    /// Returns `true` if the process is gone. `now` holds the slot's latest known incarnation, or is `None` if the slot
    /// has left the placement.
    pub fn is_lost(&mut self, now: Option<Option<SlotIncarnation>>) -> bool {
        match (now, self.incarnation) {
            (None, _) => true,
            (Some(now), None) => {
                self.incarnation = now;
                false
            }
            (Some(now), Some(then)) => now.is_some_and(|now| now > then),
        }
    }
}

#[derive(Clone, Debug)]
struct Leaving {
    routes: BTreeSet<Route>,
    tasks: BTreeSet<TaskId>,
}

/// The remaining steps of a migration in one slot. Lanes are identified by number.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    /// Lanes that may still receive tuples over old routes.
    ending: BTreeMap<u16, Leaving>,
    /// Tasks whose lanes have been told to release them.
    releasing: BTreeSet<TaskId>,
    waiting: BTreeMap<TaskId, Option<SourceSlot>>,
}

impl Handover {
    /// Records that a lane must release `tasks` once `routes` have ended. Returns `true` if there are no routes, so
    /// that it can do so at once.
    pub fn leaves(&mut self, lane: u16, tasks: BTreeSet<TaskId>, routes: BTreeSet<Route>) -> bool {
        if routes.is_empty() {
            self.releasing.extend(tasks);
            return true;
        }
        self.ending.insert(lane, Leaving { routes, tasks });
        false
    }

    /// Records that a task waits for its state. If the task has no source slot, the next call of [`lost`](Self::lost)
    /// returns it.
    pub fn waits(&mut self, task: TaskId, source_slot: Option<SourceSlot>) {
        self.waiting.insert(task, source_slot);
    }

    /// Records that a lane has processed everything from a route. Returns the tasks that it must now release.
    pub fn ended(&mut self, lane: u16, route: Route) -> Option<BTreeSet<TaskId>> {
        let leaving = self.ending.get_mut(&lane)?;
        leaving.routes.remove(&route);
        if !leaving.routes.is_empty() {
            return None;
        }
        let tasks = self.ending.remove(&lane)?.tasks;
        self.releasing.extend(&tasks);
        Some(tasks)
    }

    /// Records that a lane has released a task.
    pub fn released(&mut self, task: TaskId) {
        self.releasing.remove(&task);
    }

    /// Records that all of a task's state has arrived. Returns `true` if the task was waiting, and must now be opened.
    pub fn handed(&mut self, task: TaskId) -> bool {
        self.waiting.remove(&task).is_some()
    }

    /// Returns `true` if a task is waiting for its state.
    pub fn is_waiting(&self, task: TaskId) -> bool {
        self.waiting.contains_key(&task)
    }

    /// Returns the waiting tasks whose source slot is gone or has restarted. They must be opened with the state that
    /// they have. `slot_incarnation` returns a slot's latest known incarnation, or `None` if the slot has left the placement.
    pub fn lost(&mut self, slot_incarnation: impl Fn(&SlotId) -> Option<Option<SlotIncarnation>>) -> BTreeSet<TaskId> {
        let is_lost = |source_slot: &mut Option<SourceSlot>| {
            source_slot.as_mut().is_none_or(|source_slot| source_slot.is_lost(slot_incarnation(&source_slot.slot)))
        };
        self.waiting.extract_if(.., |_, source_slot| is_lost(source_slot)).map(|(task, _)| task).collect()
    }

    /// Returns `true` if all outgoing tasks have been released.
    pub fn has_let_go(&self) -> bool {
        self.ending.is_empty() && self.releasing.is_empty()
    }

    /// Returns `true` if no step remains.
    pub fn is_done(&self) -> bool {
        self.has_let_go() && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn slot(number: u16) -> SlotId {
        SlotId { worker: "w".parse().unwrap(), number }
    }

    fn task(number: u16) -> TaskId {
        TaskId::new(number)
    }

    fn source_slot(number: u16, slot_incarnation: Option<u64>) -> Option<SourceSlot> {
        Some(SourceSlot { slot: slot(number), incarnation: slot_incarnation.map(SlotIncarnation::new) })
    }

    #[test]
    fn a_lane_releases_when_its_last_route_ends() {
        let routes = [Route::Own, Route::Channel(3), Route::Channel(4)];
        for last in routes {
            let mut handover = Handover::default();
            assert!(!handover.leaves(1, [task(5), task(6)].into(), routes.into()));
            for route in routes.into_iter().filter(|route| *route != last) {
                assert_eq!(handover.ended(1, route), None);
            }
            assert_eq!(handover.ended(2, last), None, "another lane's");
            assert_eq!(handover.ended(1, last), Some([task(5), task(6)].into()));
            assert_eq!(handover.ended(1, last), None, "once");
            assert!(!handover.is_done());
            [5, 6].into_iter().for_each(|number| handover.released(task(number)));
            assert!(handover.is_done());
        }
    }

    #[test]
    fn a_lane_without_routes_releases_at_once() {
        let mut handover = Handover::default();
        assert!(handover.leaves(1, [task(5)].into(), BTreeSet::new()));
        handover.waits(task(6), source_slot(1, Some(7)));
        assert!(!handover.has_let_go());
        handover.released(task(5));
        assert!(handover.has_let_go() && !handover.is_done(), "another still comes");
        handover.handed(task(6));
        assert!(handover.is_done());
    }

    #[test]
    fn a_task_waits_only_while_its_source_slot_lives() {
        let mut handover = Handover::default();
        for (number, of) in
            [(1, source_slot(1, Some(7))), (2, source_slot(2, None)), (3, source_slot(3, Some(1))), (4, None)]
        {
            handover.waits(task(number), of);
        }
        let incarnations = |two: u64, one: u64| {
            move |of: &SlotId| match of.number {
                1 => Some(Some(SlotIncarnation::new(one))),
                2 => Some(Some(SlotIncarnation::new(two))),
                _ => None,
            }
        };
        assert_eq!(handover.lost(incarnations(5, 7)), [task(3), task(4)].into(), "in no placement, and from nobody");
        assert_eq!(handover.lost(incarnations(5, 7)), [].into());
        assert_eq!(handover.lost(incarnations(6, 7)), [task(2)].into(), "the first life that was heard of counts");
        assert!(handover.handed(task(1)) && !handover.handed(task(1)));
        assert!(handover.is_done());
    }

    proptest! {
        /// In any order, each lane releases its tasks exactly when its last route has ended.
        #[test]
        fn lanes_release_when_all_routes_have_ended(
            lanes in prop::collection::vec(prop::collection::btree_set(0..6u64, 0..5), 1..4),
            order in prop::collection::vec((0..4usize, 0..6u64), 0..40),
        ) {
            let mut handover = Handover::default();
            let mut left = lanes.clone();
            for (lane, routes) in lanes.iter().enumerate() {
                let now = handover.leaves(lane as u16, [task(lane as u16)].into(), routes.iter().map(|it| Route::Channel(*it)).collect());
                prop_assert_eq!(now, routes.is_empty());
            }
            for (lane, route) in order {
                let Some(routes) = left.get_mut(lane) else { continue };
                let last = routes.remove(&route) && routes.is_empty();
                prop_assert_eq!(handover.ended(lane as u16, Route::Channel(route)).is_some(), last);
            }
            let all = left.iter().all(BTreeSet::is_empty);
            (0..lanes.len()).for_each(|lane| handover.released(task(lane as u16)));
            prop_assert_eq!(handover.is_done(), all);
        }
    }
}
