//! The upgrades whose new version replays the history before the old one stops. That can take hours, so such an upgrade
//! outlasts the loss of a worker.

use std::sync::Arc;

use squall_types::cluster::{SlotId, TopologyName};
use squall_types::topology::rebuild::REBUILD;

use super::assign::check_executors;
use super::{CommandResult, Deployed, Reply, Stage, State};
use crate::{EventKind, MoveShadow, Refusal, Supported};

impl State {
    /// Returns `true` if a topology has an upgrade whose new version rebuilds its results beside the old one.
    pub fn has_shadow(&self, name: &TopologyName) -> bool {
        let Some((standby, current)) = self.standby(name).zip(self.topology(name)) else { return false };
        let rebuild = |it: &Deployed| REBUILD.get(&it.shape().checked().topology().config).unwrap_or_default();
        let new = if standby.is_new() { standby.other() } else { current };

        self.level >= Supported::SHADOWS
            && standby.stage() != Stage::Return
            && rebuild(new).has_shadow
            && rebuild(current).number != rebuild(standby.other()).number
    }

    /// Returns `true` if that version has yet to catch up, so that the old one runs undisturbed.
    pub fn is_replaying(&self, name: &TopologyName) -> bool {
        self.standby(name).is_some_and(|it| it.stage() == Stage::Prepare) && self.has_shadow(name)
    }

    /// Reassigns the new version. If the old one was stopping, it resumes.
    pub(super) fn move_shadow(&mut self, MoveShadow { name, since, assignment }: &MoveShadow) -> CommandResult {
        let overtaken = || Refusal::ClusterChanged { name: name.clone() };
        let standby = self.standby(name).filter(|it| it.since() == *since && it.is_new() && self.has_shadow(name));
        let other = standby.ok_or_else(overtaken)?.other();

        let is_next = assignment.parent == other.parent()
            && assignment.version == other.parent().next()
            && assignment.topology == other.current.version;
        let is_free = |slot: &SlotId| {
            self.check_slot(slot).is_ok() && (!self.slots.contains_key(slot) || other.slots().any(|it| it == slot))
        };
        let is_complete = assignment.unplaced.is_empty() && check_executors(other, assignment).is_ok();
        if !is_next || !is_complete || !assignment.places.values().all(is_free) {
            return Err(overtaken());
        }

        if let Some(standby) = self.upgrades.standbys.get_mut(name) {
            standby.other.assignment = Some(Arc::new(assignment.clone()));
        }
        self.next_stage(name, Stage::Prepare);
        self.release_slots(name);
        self.claim_slots(name);

        let placed = u32::try_from(assignment.places.len()).unwrap_or(u32::MAX);
        let event =
            EventKind::TopologyAssigned { name: name.clone(), version: assignment.version, placed, unplaced: 0 };
        Ok((Reply::Done, vec![event]))
    }
}
