//! Places the new version of an upgrade alongside the running one.

use std::collections::BTreeMap;

use squall_types::cluster::{TopologyName, UnixMillis};

use super::input::{add_avoided, add_standby, input};
use super::rules::{PlanError, checked_plan, fits_alone};
use crate::leader::platforms;
use crate::leader::workers::Workers;
use crate::plan::Plan;
use crate::{Assignment, Deployed, State, Upgrade};

/// The placement of an upgrade's new version.
#[derive(Debug)]
pub struct StandbyPlacement {
    /// The new version.
    pub candidate: Deployed,
    /// The standby version's assignment, which is proposed with the upgrade.
    pub assignment: Assignment,
    /// The plan that contains the assignment.
    pub plan: Plan,
}

/// Places the version that an upgrade would start.
///
/// # Errors
/// Fails if the upgrade would be refused, or if the version fits only after other executors have migrated.
pub fn place_standby(
    state: &State,
    workers: &Workers,
    upgrade: &Upgrade,
    now: UnixMillis,
) -> Result<StandbyPlacement, PlanError> {
    let candidate = state.candidate(upgrade)?.ok_or_else(|| state.unknown_topology(&upgrade.name))?;
    let mut input = input(state, workers, now);
    add_standby(&mut input, &upgrade.name, &candidate);
    add_avoided(&mut input, workers);
    platforms::tag_workers(&mut input);
    let plan = checked_plan(&input)?;
    let (name, parent) = (upgrade.name.beside(), candidate.parent());
    let (places, unplaced) = match plan.assignments.get(&name) {
        Some(planned) if !fits_alone(&input, &name, planned) => return Err(PlanError::NoCapacityYet),
        Some(planned) => (planned.places.clone(), planned.unplaced.clone()),
        None => (BTreeMap::new(), BTreeMap::new()),
    };
    let topology = candidate.current().version;
    let assignment = Assignment { version: parent.next(), parent, topology, places, unplaced };
    Ok(StandbyPlacement { candidate, assignment, plan })
}

/// Returns the next assignment of a topology's standby version, if it differs and places every executor.
pub(in crate::leader) fn replace_standby(
    state: &State,
    workers: &Workers,
    name: &TopologyName,
    now: UnixMillis,
) -> Option<Assignment> {
    let standby = state.standby(name)?.other();
    let input = input(state, workers, now);
    let plan = checked_plan(&input).ok()?;

    let planned = plan.assignments.get(&name.beside())?;
    let is_same = standby.assignment().is_some_and(|current| current.places == planned.places);
    if is_same || !planned.unplaced.is_empty() || !fits_alone(&input, &name.beside(), planned) {
        return None;
    }

    let parent = standby.parent();
    Some(Assignment {
        version: parent.next(),
        parent,
        topology: standby.current().version,
        places: planned.places.clone(),
        unplaced: BTreeMap::new(),
    })
}
