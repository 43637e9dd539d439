//! Applies the steps of a blue-green upgrade: the new version starts alongside the old one, which transfers its keyed
//! state and then stays on standby.
//!
//! The old version is current until the switch, and the new one afterwards. The standby version has its own executors
//! and slots. The versions share no slots and do not route to each other, so no tuple crosses versions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{
    AssignmentVersion, Revision, SlotId, Step, TopologyName, TopologyVersion, UnixMillis, UserName,
};

use super::assign::check_executors;
use super::compatibility::takes_over;
use super::{CommandResult, Deployed, MAX_RETAINED_VERSIONS, Migration, Reply, State, Version};
use crate::command::{RollbackReason, Submit, Target, Upgrade, UpgradeStep};
use crate::{Assignment, EventKind, Refusal, Supported, Unplaced};

/// The stage of a blue-green upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// The new version starts with its spouts closed, while the old version runs.
    Prepare,
    /// The old version stops its spouts, finishes its tuple trees and closes the spouts.
    Drain,
    /// The old version is paused and transfers its keyed state.
    Transfer,
    /// The new version runs. The old version is on standby, ready to resume if the new one fails.
    Wait,
    /// The new version is stopping after a rollback. The old version resumes once it has stopped.
    Return,
}

/// The standby version of a topology during a blue-green upgrade.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StandbyVersion {
    pub(super) stage: Stage,
    pub(super) since: Revision,
    pub(super) since_at: UnixMillis,
    pub(super) drained: Revision,
    pub(super) standby_period: Duration,
    pub(super) other: Deployed,
}

/// The upgrade state of all topologies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Upgrades {
    /// The upgrades in progress.
    pub(super) standbys: BTreeMap<TopologyName, StandbyVersion>,
    /// Each topology's highest rolled-back version number, which must never be reused.
    pub(super) rolled_back: BTreeMap<TopologyName, TopologyVersion>,
}

impl Upgrades {
    pub(crate) fn is_empty(&self) -> bool {
        self.standbys.is_empty() && self.rolled_back.is_empty()
    }
}

impl StandbyVersion {
    /// Returns the current stage.
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// Returns the revision at which this stage began. Slots report it once they have completed the stage.
    pub const fn since(&self) -> Revision {
        self.since
    }

    /// Returns the time at which this stage began.
    pub const fn since_at(&self) -> UnixMillis {
        self.since_at
    }

    /// Returns the revision at which the old version's spouts were stopped, or zero if they still run. A process that
    /// does not report this drain has been restarted since, and has lost its keyed state.
    pub const fn drained(&self) -> Revision {
        self.drained
    }

    /// Returns how long the old version stays on standby after the switch.
    pub const fn standby_period(&self) -> Duration {
        self.standby_period
    }

    /// Returns the version on standby: the new one before the switch, the old one after it, and the new one again after
    /// a rollback.
    pub const fn other(&self) -> &Deployed {
        &self.other
    }

    /// Returns `true` if the standby version is the newer of the two.
    pub const fn is_new(&self) -> bool {
        match self.stage {
            Stage::Prepare | Stage::Drain | Stage::Transfer | Stage::Return => true,
            Stage::Wait => false,
        }
    }
}

impl State {
    /// Returns a topology's standby version, if an upgrade is in progress.
    pub fn standby(&self, name: &TopologyName) -> Option<&StandbyVersion> {
        self.upgrades.standbys.get(name)
    }

    /// Returns all upgrades in progress.
    pub fn upgrades(&self) -> impl Iterator<Item = (&TopologyName, &StandbyVersion)> {
        self.upgrades.standbys.iter()
    }

    /// Returns the standby version if it owns `slot`, and the topology's current version otherwise.
    pub fn version_in(&self, slot: &SlotId, name: &TopologyName) -> Option<&Deployed> {
        let standby = self.standby(name).map(|it| &it.other).filter(|other| other.slots().any(|it| it == slot));
        standby.or_else(|| self.topology(name))
    }

    /// Returns a topology's next version number.
    pub fn next_version(&self, deployed: &Deployed) -> TopologyVersion {
        let rolled_back = self.upgrades.rolled_back.get(&deployed.name).copied().unwrap_or_default();
        let standby = self.standby(&deployed.name).map_or_default(|it| it.other.current.version);
        deployed.current.version.max(rolled_back).max(standby).next()
    }

    /// Returns the unassigned version that `upgrade` would start, so that it can be planned. Returns `None` if the
    /// upgrade submits a new topology.
    ///
    /// # Errors
    /// Fails if the topology cannot be upgraded to that target now.
    pub fn candidate(&self, upgrade: &Upgrade) -> Result<Option<Deployed>, Refusal> {
        let found = match &upgrade.to {
            Target::Submitted(submit) if !self.topologies.contains_key(&submit.name) => return Ok(None),
            Target::Submitted(submit) => self.submitted_version(submit, None)?,
            Target::Earlier(to) => (self.rollback_version(&upgrade.name, *to, None)?, false),
        };
        self.new_standby(&upgrade.name, found).map(Some)
    }

    /// Starts an upgrade.
    pub(super) fn upgrade(&mut self, upgrade: &Upgrade, by: Option<&UserName>) -> CommandResult {
        let name = &upgrade.name;
        let found = match &upgrade.to {
            Target::Submitted(submit) => {
                self.check_submission(submit)?;
                if submit.name != *name {
                    return Err(self.unknown_topology(name));
                }
                if !self.topologies.contains_key(name) {
                    return self.submit(submit, by);
                }
                self.submitted_version(submit, by)?
            }
            Target::Earlier(to) => (self.rollback_version(name, *to, by)?, false),
        };
        let mut other = self.new_standby(name, found)?;
        let assignment = upgrade.assignment.as_ref().ok_or_else(|| Refusal::ClusterChanged { name: name.clone() })?;
        self.check_standby_assignment(&other, assignment)?;
        other.assignment = Some(Arc::new(assignment.clone()));
        let version = other.current.version;
        self.add_blob_references(name, &other.current);
        let standby = StandbyVersion {
            stage: Stage::Prepare,
            since: self.revision,
            since_at: self.now,
            drained: Revision::ZERO,
            standby_period: upgrade.standby_period,
            other,
        };
        self.upgrades.standbys.insert(name.clone(), standby);
        self.claim_slots(name);
        if let Some(deployed) = self.topologies.get_mut(name) {
            deployed.revision = self.revision;
        }
        let what = self.upgrade_event(name, version, None, None);
        Ok((Reply::Version(version), what.into_iter().collect()))
    }

    fn submitted_version(&self, submit: &Submit, by: Option<&UserName>) -> Result<(Version, bool), Refusal> {
        if !submit.update {
            return Err(Refusal::NameTaken(submit.name.clone()));
        }
        let step = if submit.inactive { crate::Step::UpdateInactive } else { crate::Step::Update };
        let deployed = self.require_phase(&submit.name, step)?;
        Ok((self.version(submit, self.next_version(deployed), by), submit.inactive))
    }

    fn rollback_version(
        &self,
        name: &TopologyName,
        to: Option<TopologyVersion>,
        by: Option<&UserName>,
    ) -> Result<Version, Refusal> {
        let deployed = self.require_phase(name, crate::Step::Update)?;
        let earlier = deployed.earlier_version(to)?.clone();
        let version = self.next_version(deployed);
        let (revision, submitted_at, submitted_by) = (self.revision, self.now, by.cloned());
        Ok(Version { version, revision, submitted_at, submitted_by, ..earlier })
    }

    /// Checks that an upgrade can start, and builds its unassigned standby version.
    fn new_standby(&self, name: &TopologyName, (version, inactive): (Version, bool)) -> Result<Deployed, Refusal> {
        self.require_no_upgrade(name)?;
        self.require_no_migration(name)?;
        let deployed = self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
        if self.level < Supported::UPGRADES || deployed.assignment.is_none() {
            return Err(Refusal::ClusterChanged { name: name.clone() });
        }
        let shape = version.shape(name, &BTreeMap::new())?;
        takes_over(name, deployed.shape.checked(), shape.checked(), self.level)?;
        Ok(Deployed {
            shape: Arc::new(shape),
            lifecycle: if inactive { deployed.lifecycle.deactivated() } else { deployed.lifecycle },
            revision: self.revision,
            earlier: Vec::new(),
            options: version.options.clone(),
            current: version,
            parallelism: BTreeMap::new(),
            evenly_since: None,
            base_assignment: deployed.parent(),
            assignment: None,
            name: name.clone(),
        })
    }

    /// Checks that the standby version's assignment is current and places every executor in a free slot.
    fn check_standby_assignment(&self, other: &Deployed, assignment: &Assignment) -> Result<(), Refusal> {
        let name = &other.name;
        let overtaken = || Refusal::ClusterChanged { name: name.clone() };
        let derived = assignment.parent == other.base_assignment
            && assignment.version == other.base_assignment.next()
            && assignment.topology == other.current.version;
        if !derived || check_executors(other, assignment).is_err() {
            return Err(overtaken());
        }
        if !assignment.unplaced.is_empty() {
            let unplaced = u32::try_from(assignment.unplaced.len()).unwrap_or(u32::MAX);
            return Err(Refusal::NoRoomForStandby { name: name.clone(), unplaced });
        }
        let is_free = |slot: &SlotId| !self.slots.contains_key(slot) && self.check_slot(slot).is_ok();
        if assignment.places.values().all(is_free) { Ok(()) } else { Err(overtaken()) }
    }

    /// Advances an upgrade by one step.
    pub(super) fn step_upgrade(&mut self, name: &TopologyName, since: Revision, to: &UpgradeStep) -> CommandResult {
        self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
        let Some(standby) = self.upgrades.standbys.get(name) else {
            return Err(Refusal::ClusterChanged { name: name.clone() });
        };
        if standby.since != since {
            return self.require_no_upgrade(name).map(|()| (Reply::Done, Vec::new()));
        }
        let version =
            if standby.is_new() { standby.other.current.version } else { self.topologies[name].current.version };
        let stage = standby.stage;
        let ran_ms = match (stage, to) {
            (Stage::Prepare, UpgradeStep::Drain) => {
                self.require_no_migration(name)?;
                self.next_stage(name, Stage::Drain);
                None
            }
            (Stage::Drain, UpgradeStep::Transfer) => {
                self.next_stage(name, Stage::Transfer);
                None
            }
            (Stage::Transfer, UpgradeStep::Switch) => {
                self.switch_versions(name);
                self.next_stage(name, Stage::Wait);
                None
            }
            (Stage::Wait, UpgradeStep::Finish) => {
                self.drop_standby(name);
                None
            }
            (Stage::Return, UpgradeStep::Finish) => {
                let what = self.upgrade_event(name, version, Some(to.clone()), Some(0));
                self.retire_standby(name);
                return Ok((Reply::Done, what.into_iter().collect()));
            }
            (Stage::Prepare | Stage::Drain | Stage::Transfer | Stage::Wait, UpgradeStep::Undo(why)) => {
                return Ok((Reply::Done, self.undo_upgrade(name, why.clone())));
            }
            _ => return self.require_no_upgrade(name).map(|()| (Reply::Done, Vec::new())),
        };
        let what = self.upgrade_event(name, version, Some(to.clone()), ran_ms);
        Ok((Reply::Done, what.into_iter().collect()))
    }

    pub(super) fn next_stage(&mut self, name: &TopologyName, stage: Stage) {
        let (revision, now) = (self.revision, self.now);
        if let Some(standby) = self.upgrades.standbys.get_mut(name) {
            (standby.stage, standby.since, standby.since_at) = (stage, revision, now);
            if stage == Stage::Drain {
                standby.drained = revision;
            }
        }
    }

    /// Makes the new version current and opens its executors in their slots. The old version goes on standby.
    fn switch_versions(&mut self, name: &TopologyName) {
        let Some((deployed, standby)) = self.topologies.get_mut(name).zip(self.upgrades.standbys.get_mut(name)) else {
            return;
        };
        let parent = deployed.parent().max(standby.other.parent());
        std::mem::swap(deployed, &mut standby.other);
        let old = &standby.other;
        deployed.earlier = old.versions().cloned().collect();
        deployed.revision = self.revision;
        deployed.base_assignment = old.base_assignment;
        let surplus = deployed.earlier.len().saturating_sub(MAX_RETAINED_VERSIONS - 1);
        // Trim the history now. The old version on standby has its own copy.
        let dropped: Vec<_> = deployed.earlier.drain(..surplus).collect();
        self.renumber(name, parent);
        self.begin_opening(name);
        for version in &dropped {
            self.remove_blob_references(name, version);
        }
    }

    /// Renumbers the topology's assignment to follow `parent`, the latest assignment of either version.
    fn renumber(&mut self, name: &TopologyName, parent: AssignmentVersion) {
        let Some(deployed) = self.topologies.get_mut(name) else { return };
        if let Some(now) = deployed.assignment.take() {
            deployed.assignment = Some(Arc::new(Assignment { version: parent.next(), parent, ..(*now).clone() }));
        }
    }

    /// Starts all the topology's executors, by recording a switched migration from an empty placement.
    fn begin_opening(&mut self, name: &TopologyName) {
        let Some(now) = self.topologies.get(name).and_then(|deployed| deployed.assignment.as_ref()) else { return };
        let change = Migration { step: Step::Switch, other: Arc::new(all_unplaced(now)) };
        self.changes.insert(name.clone(), change);
        self.release_slots(name);
        self.claim_slots(name);
    }

    /// Rolls back to the old version, and returns the events.
    pub(super) fn undo_upgrade(&mut self, name: &TopologyName, why: RollbackReason) -> Vec<EventKind> {
        let Some(standby) = self.upgrades.standbys.get(name) else { return Vec::new() };
        let stage = standby.stage;
        let ran_ms = (stage == Stage::Wait)
            .then(|| u64::try_from(self.now.since(standby.since_at).as_millis()).unwrap_or(u64::MAX));
        let version = if standby.is_new() {
            standby.other.current.version
        } else {
            self.topologies.get(name).map_or(standby.other.current.version, |it| it.current.version)
        };
        match stage {
            Stage::Prepare | Stage::Drain | Stage::Transfer => {
                let what = self.upgrade_event(name, version, Some(UpgradeStep::Undo(why)), None);
                self.retire_standby(name);
                what.into_iter().collect()
            }
            Stage::Wait => {
                self.changes.remove(name);
                self.restore_old_version(name);
                self.next_stage(name, Stage::Return);
                self.upgrade_event(name, version, Some(UpgradeStep::Undo(why)), ran_ms).into_iter().collect()
            }
            // The upgrade is already rolled back.
            Stage::Return => Vec::new(),
        }
    }

    /// Makes the old version current again.
    fn restore_old_version(&mut self, name: &TopologyName) {
        let Some((deployed, standby)) = self.topologies.get_mut(name).zip(self.upgrades.standbys.get_mut(name)) else {
            return;
        };
        let parent = deployed.parent().max(standby.other.parent());
        std::mem::swap(deployed, &mut standby.other);
        deployed.revision = self.revision;
        // Versions that were dropped from the history at the switch stay dropped.
        let kept = &standby.other.earlier;
        deployed.earlier.retain(|it| kept.iter().any(|kept| kept.version == it.version));
        standby.other.earlier.clear();
        self.renumber(name, parent);
        self.release_slots(name);
        self.claim_slots(name);
    }

    /// Removes the standby version and ensures that its number is never reused.
    fn retire_standby(&mut self, name: &TopologyName) {
        let Some(version) = self.standby(name).map(|standby| standby.other.current.version) else { return };
        self.upgrades.rolled_back.insert(name.clone(), version);
        self.drop_standby(name);
    }

    /// Removes the standby version.
    fn drop_standby(&mut self, name: &TopologyName) {
        let Some(standby) = self.upgrades.standbys.remove(name) else { return };
        let version = standby.other.current.version;
        let kept = self.topologies.get(name).is_some_and(|it| it.versions().any(|it| it.version == version));
        if !kept {
            self.remove_blob_references(name, &standby.other.current);
        }
        self.release_slots(name);
        self.claim_slots(name);
    }

    /// Ends the upgrade of a killed topology, which needs no standby version.
    pub(super) fn end_upgrade(&mut self, name: &TopologyName) -> Vec<EventKind> {
        match self.standby(name).map(StandbyVersion::stage) {
            None => Vec::new(),
            Some(Stage::Prepare | Stage::Drain | Stage::Transfer) => self.undo_upgrade(name, RollbackReason::Killed),
            Some(Stage::Return) => {
                self.retire_standby(name);
                Vec::new()
            }
            Some(Stage::Wait) => {
                let version = self.topologies.get(name).map_or_default(|it| it.current.version);
                let what = self.upgrade_event(name, version, Some(UpgradeStep::Finish), None);
                self.drop_standby(name);
                what.into_iter().collect()
            }
        }
    }

    /// Ends all upgrades, because their progress is unknown in a new cluster epoch.
    pub(super) fn end_upgrades(&mut self) {
        let names: Vec<_> = self.upgrades.standbys.keys().cloned().collect();
        for name in names {
            let is_new = self.standby(&name).is_some_and(StandbyVersion::is_new);
            if is_new { self.retire_standby(&name) } else { self.drop_standby(&name) }
        }
    }

    /// Discards the upgrade state of a removed topology.
    pub(super) fn forget_upgrades(&mut self, name: &TopologyName) {
        self.drop_standby(name);
        self.upgrades.rolled_back.remove(name);
    }

    fn upgrade_event(
        &self,
        name: &TopologyName,
        version: TopologyVersion,
        to: Option<UpgradeStep>,
        ran_ms: Option<u64>,
    ) -> Option<EventKind> {
        let deployed = self.topologies.get(name)?;
        let standby = self.standby(name).map(|it| it.other.current.version);
        let versions = [Some(deployed.current.version), standby];
        // If the standby version is already removed, take the old version from the history.
        let before = deployed.earlier.last().map(|it| it.version);
        let from = versions.into_iter().flatten().find(|it| *it != version).or(before).unwrap_or(version);
        Some(EventKind::TopologyUpgrading { name: name.clone(), from, version, to, ran_ms })
    }

    /// Fails if the topology has an upgrade in progress.
    pub(super) fn require_no_upgrade(&self, name: &TopologyName) -> Result<(), Refusal> {
        match (self.topologies.get(name), self.standby(name)) {
            (Some(deployed), Some(standby)) => {
                let (one, other) = (deployed.current.version, standby.other.current.version);
                Err(Refusal::Upgrading { name: name.clone(), from: one.min(other), to: one.max(other) })
            }
            (_, None) | (None, Some(_)) => Ok(()),
        }
    }

    /// Returns `true` if decoded upgrades are consistent with their topologies.
    pub(super) fn upgrades_are_consistent(&self) -> bool {
        let fits = |(name, standby): (&TopologyName, &StandbyVersion)| {
            self.topologies.get(name).is_some_and(|deployed| {
                let apart = |slot: &SlotId| deployed.slots().all(|it| it != slot);
                standby.other.name == *name
                    && standby.other.current.version != deployed.current.version
                    && standby.other.slots().all(apart)
            })
        };
        self.upgrades.standbys.iter().all(fits)
            && self.upgrades.rolled_back.keys().all(|name| self.topologies.contains_key(name))
    }
}

/// Returns a copy of the assignment with every executor unplaced.
fn all_unplaced(now: &Assignment) -> Assignment {
    let executors = now.places.keys().chain(now.unplaced.keys());
    let unplaced = executors.map(|executor| (*executor, Unplaced::NoWorkers)).collect();
    Assignment { places: BTreeMap::new(), unplaced, ..now.clone() }
}
