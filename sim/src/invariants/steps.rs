//! Checks that a migration switches only after all slots have reported that they are ready.

use std::collections::BTreeMap;

use squall_control::{Advance, EventKind};
use squall_types::cluster::{AssignmentVersion, SlotId, TopologyName};

use super::{StateChanges, Violation};

/// No executor starts in its new slot before all slots have reported that they are ready.
#[derive(Debug, Default)]
pub struct Steps {
    /// The newest assignment whose step each slot has completed.
    taken: BTreeMap<(SlotId, TopologyName), AssignmentVersion>,
}

impl Steps {
    /// Records that a slot has completed the step of this assignment.
    pub fn taken(&mut self, slot: SlotId, topology: TopologyName, version: AssignmentVersion) {
        let newest = self.taken.entry((slot, topology)).or_default();
        *newest = version.max(*newest);
    }

    /// Checks one master's new state.
    pub fn see(&self, fresh: &StateChanges) -> Result<(), Violation> {
        for event in &fresh.events {
            let EventKind::TopologyMoving { name, version, to: Some(Advance::Switch), .. } = &event.what else {
                continue;
            };
            let now = fresh.assignments.iter().find(|(it, now)| it == name && now.version == *version);
            let change = fresh.changes.iter().find(|(it, _)| it == name);
            let Some(((_, now), (_, change))) = now.zip(change) else { continue };
            let taken = |slot: &SlotId| self.taken.get(&(slot.clone(), name.clone())).copied().unwrap_or_default();
            let mut slots = now.places.values().chain(change.other.places.values());
            if let Some(slot) = slots.find(|slot| taken(slot) < now.parent) {
                return Err(format!("{name} is switched to {version}, and {slot} isn't prepared for it"));
            }
        }
        Ok(())
    }
}
