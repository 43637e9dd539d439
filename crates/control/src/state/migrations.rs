//! Applies the steps of a live executor migration.
//!
//! Each step is a separate assignment in the topology's chain. Before the switch, the assignment holds the source
//! placement and the migration holds the target. After the switch, the assignment holds the target and the migration
//! holds the source.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{AssignmentVersion, Revision, Step, TopologyName};

use super::assign::check_executors;
use super::{CommandResult, Reply, State};
use crate::command::{Advance, Assign};
use crate::{Assignment, EventKind, Refusal, Supported};

/// A migration in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The current step.
    pub step: Step,
    /// The target placement before the switch, and the source placement after it.
    pub other: Arc<Assignment>,
}

impl Migration {
    /// Returns the number of executors whose slot or tasks change.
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
    /// Returns a topology's migration, if one is in progress.
    pub fn migration(&self, name: &TopologyName) -> Option<&Migration> {
        self.changes.get(name)
    }

    /// Returns all migrations in progress.
    pub fn migrations(&self) -> impl Iterator<Item = (&TopologyName, &Migration)> {
        self.changes.iter()
    }

    /// Starts all migrations of a plan atomically.
    pub(super) fn prepare(&mut self, assign: &Assign) -> CommandResult {
        for name in assign.assignments.keys() {
            let deployed = self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
            let current = deployed.parent();
            if self.changes.contains_key(name) {
                return Err(Refusal::Moving { name: name.clone(), current });
            }
            self.require_no_upgrade(name)?;
            let version = deployed.current.version;
            if deployed.assignment.as_ref().is_none_or(|it| it.topology != version) {
                return Err(Refusal::StaleAssignment { name: name.clone(), parent: current, current });
            }
            if self.level >= Supported::UPGRADES && deployed.evenly_since.is_some_and(|since| assign.planned_at < since)
            {
                return Err(Refusal::ClusterChanged { name: name.clone() });
            }
        }
        let now = |name: &TopologyName| self.topologies.get(name).and_then(|deployed| deployed.assignment.as_deref());
        self.check_assignments(assign, now, check_executors)?;
        let mut event_kinds = Vec::new();
        for (name, goal) in &assign.assignments {
            let change = Migration { step: Step::Prepare, other: Arc::new(goal.clone()) };
            event_kinds.extend(self.step(name, None, Some(change), None));
            if self.level < Supported::UPGRADES {
                self.clear_even_spread(name, assign.planned_at);
            }
        }
        Ok((Reply::Done, event_kinds))
    }

    /// Advances a migration by one step.
    pub(super) fn advance(&mut self, name: &TopologyName, parent: AssignmentVersion, to: Advance) -> CommandResult {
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
                // A request for an even spread is cleared only at the switch, because the migration can be cancelled
                // until then.
                self.clear_even_spread(name, self.revision);
                let goal = change.other;
                self.step(name, Some(&goal), Some(Migration { step: Step::Switch, other: now }), Some(to))
            }
            (Step::Switch, Advance::Finish) | (Step::Prepare, Advance::Undo) => self.step(name, None, None, Some(to)),
            (Step::Prepare, Advance::Finish) | (Step::Switch, Advance::Switch | Advance::Undo) => return Err(moving),
        };
        Ok((Reply::Done, what.into_iter().collect()))
    }

    /// Clears a pending request for an even spread, if it was made at or before `planned_at`.
    pub(super) fn clear_even_spread(&mut self, name: &TopologyName, planned_at: Revision) {
        if let Some(deployed) = self.topologies.get_mut(name) {
            deployed.evenly_since = deployed.evenly_since.filter(|since| planned_at < *since);
        }
    }

    /// Appends an assignment to the topology's chain, and returns the event of the migration step. The assignment uses
    /// the placement in `places`, if given.
    fn step(
        &mut self,
        name: &TopologyName,
        places: Option<&Assignment>,
        change: Option<Migration>,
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
        // A migration transfers state, so no slot loses any.
        self.record_slot_resets(name, &had, BTreeSet::new());
        self.prune_incarnations();
        Some(EventKind::TopologyMoving { name: name.clone(), version, executors: moved, to })
    }

    /// Discards a migration without a step, because its topology version was replaced.
    pub(super) fn drop_migration(&mut self, name: &TopologyName) {
        if self.changes.remove(name).is_some() {
            self.release_slots(name);
            self.claim_slots(name);
        }
    }

    /// Fails if the topology has a migration in progress.
    pub(super) fn require_no_migration(&self, name: &TopologyName) -> Result<(), Refusal> {
        match (self.changes.contains_key(name), self.topologies.get(name)) {
            (true, Some(deployed)) => Err(Refusal::Moving { name: name.clone(), current: deployed.parent() }),
            (true | false, _) => Ok(()),
        }
    }

    /// Returns `true` if each migration belongs to an existing topology, and is for the same version as its assignment.
    pub(super) fn migrations_are_consistent(&self) -> bool {
        self.changes.iter().all(|(name, change)| {
            let now = self.topologies.get(name).and_then(|deployed| deployed.assignment.as_ref());
            now.is_some_and(|now| now.topology == change.other.topology)
        })
    }
}
