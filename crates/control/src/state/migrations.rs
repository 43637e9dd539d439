//! Applies the steps of a live executor migration.
//!
//! Each step is a separate assignment in the topology's chain. Before the switch, the assignment holds the source
//! placement and the migration holds the target. After the switch, the assignment holds the target and the migration
//! holds the source.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{AssignmentVersion, Revision, Step, TopologyName};

use super::assign::executors;
use super::{Done, Reply, State};
use crate::command::{Advance, Assign};
use crate::{Assignment, EventKind, Refusal, Supported};

/// A migration in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// How far it has come.
    pub step: Step,
    /// Where executors will be, or were.
    pub other: Arc<Assignment>,
}

impl Change {
    /// How many executors come to another place, or with other tasks.
    fn moved(&self, now: &Assignment) -> u32 {
        let (before, after) = match self.step {
            Step::Prepare => (now, &*self.other),
            Step::Switch => (&*self.other, now),
        };
        let moved = after.places.iter().filter(|(executor, slot)| before.places.get(executor) != Some(slot));
        u32::try_from(moved.count()).unwrap_or(u32::MAX)
    }
}

impl State {
    /// The change of where a topology's executors are that is under way.
    pub fn change(&self, name: &TopologyName) -> Option<&Change> {
        self.changes.get(name)
    }

    /// All changes that are under way.
    pub fn changes(&self) -> impl Iterator<Item = (&TopologyName, &Change)> {
        self.changes.iter()
    }

    /// Begins changes: all, or none.
    pub(super) fn prepare(&mut self, assign: &Assign) -> Done {
        for name in assign.assignments.keys() {
            let deployed = self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
            let current = deployed.parent();
            if self.changes.contains_key(name) {
                return Err(Refusal::Moving { name: name.clone(), current });
            }
            self.is_not_upgraded(name)?;
            let version = deployed.current.version;
            if deployed.assignment.as_ref().is_none_or(|it| it.topology != version) {
                return Err(Refusal::StaleAssignment { name: name.clone(), parent: current, current });
            }
            if self.level >= Supported::UPGRADES && deployed.evenly_since.is_some_and(|since| assign.planned_at < since)
            {
                return Err(Refusal::Overtaken { name: name.clone() });
            }
        }
        let now = |name: &TopologyName| self.topologies.get(name).and_then(|deployed| deployed.assignment.as_deref());
        self.fits(assign, now, executors)?;
        let mut whats = Vec::new();
        for (name, goal) in &assign.assignments {
            let change = Change { step: Step::Prepare, other: Arc::new(goal.clone()) };
            whats.extend(self.step(name, None, Some(change), None));
            if self.level < Supported::UPGRADES {
                self.spread(name, assign.planned_at);
            }
        }
        Ok((Reply::Done, whats))
    }

    /// Takes the next step of a change.
    pub(super) fn advance(&mut self, name: &TopologyName, parent: AssignmentVersion, to: Advance) -> Done {
        let deployed = self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
        let current = deployed.parent();
        let moving = Refusal::Moving { name: name.clone(), current };
        let (Some(change), Some(now)) = (self.changes.get(name).cloned(), deployed.assignment.clone()) else {
            return Err(moving);
        };
        if parent != current {
            return Err(Refusal::StaleAssignment { name: name.clone(), parent, current });
        }
        let what = match (change.step, to) {
            (Step::Prepare, Advance::Switch) => {
                // Until then it may be undone, and an even spread is still to come.
                self.spread(name, self.revision);
                let goal = change.other;
                self.step(name, Some(&goal), Some(Change { step: Step::Switch, other: now }), Some(to))
            }
            (Step::Switch, Advance::Finish) | (Step::Prepare, Advance::Undo) => self.step(name, None, None, Some(to)),
            (Step::Prepare, Advance::Finish) | (Step::Switch, Advance::Switch | Advance::Undo) => return Err(moving),
        };
        Ok((Reply::Done, what.into_iter().collect()))
    }

    /// A topology is as an even spread that was asked for has it, if that was known when this was planned.
    pub(super) fn spread(&mut self, name: &TopologyName, planned_at: Revision) {
        if let Some(deployed) = self.topologies.get_mut(name) {
            deployed.evenly_since = deployed.evenly_since.filter(|since| planned_at < *since);
        }
    }

    /// Makes the next assignment of a topology's chain, with other places if there are any, and says so.
    fn step(
        &mut self,
        name: &TopologyName,
        places: Option<&Assignment>,
        change: Option<Change>,
        to: Option<Advance>,
    ) -> Option<EventKind> {
        let had = self.slots_of(name);
        let deployed = self.topologies.get_mut(name)?;
        let parent = deployed.parent();
        let now = deployed.assignment.clone()?;
        let next = Assignment { version: parent.next(), parent, ..places.unwrap_or(&now).clone() };
        let before = self.changes.remove(name);
        let moved = change.as_ref().or(before.as_ref()).map_or(0, |change| match change.step {
            Step::Prepare => change.moved(&now),
            Step::Switch => change.moved(&next),
        });
        let version = next.version;
        deployed.assignment = Some(Arc::new(next));
        self.changes.extend(change.map(|change| (name.clone(), change)));
        self.release_slots(name);
        self.claim_slots(name);
        // Who lets something go step by step hands it over.
        self.begin_anew(name, &had, BTreeSet::new());
        Some(EventKind::TopologyMoving { name: name.clone(), version, executors: moved, to })
    }

    /// Ends a change without a step: what it was about is no more.
    pub(super) fn drop_change(&mut self, name: &TopologyName) {
        if self.changes.remove(name).is_some() {
            self.release_slots(name);
            self.claim_slots(name);
        }
    }

    /// Refuses what can't be done while executors move.
    pub(super) fn is_still(&self, name: &TopologyName) -> Result<(), Refusal> {
        match (self.changes.contains_key(name), self.topologies.get(name)) {
            (true, Some(deployed)) => Err(Refusal::Moving { name: name.clone(), current: deployed.parent() }),
            (true | false, _) => Ok(()),
        }
    }

    /// Changes are only of topologies that are there, and speak of the version that its assignment does.
    pub(super) fn changes_fit(&self) -> bool {
        self.changes.iter().all(|(name, change)| {
            let now = self.topologies.get(name).and_then(|deployed| deployed.assignment.as_ref());
            now.is_some_and(|now| now.topology == change.other.topology)
        })
    }
}
