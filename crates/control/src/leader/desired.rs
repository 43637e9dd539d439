//! Computes a worker's desired state: the slots that it must run, and where their peers are.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_types::cluster::{
    BlobId, Epoch, Fingerprint, Revision, SlotId, Step, TopologyName, TopologyVersion, WorkerName,
};

use super::fencing::Fences;
use super::reports::{SlotReport, SlotReports};
use crate::registry::Controls;
use crate::{Assignment, Deployed, Lifecycle, Migration, Shape, Stage, StandbyVersion, State};

/// All slots that a worker must run.
#[derive(Clone, Debug)]
pub struct DesiredState {
    /// The cluster's epoch.
    pub epoch: Epoch,
    /// The revision of the replicated state.
    pub revision: Revision,
    /// The slots. The worker stops any other.
    pub slots: Vec<DesiredSlot>,
    /// The finished topologies, whose logs the worker keeps.
    pub finished: Vec<TopologyName>,
}

/// The process that a worker must run in one slot.
#[derive(Clone, Debug)]
pub struct DesiredSlot {
    /// The slot's number.
    pub number: u16,
    /// The topology's name.
    pub topology: TopologyName,
    /// The topology's version.
    pub version: TopologyVersion,
    /// The version's program.
    pub package: Option<BlobId>,
    /// The version's components.
    pub shape: Arc<Shape>,
    /// The ID that gives access to the topology's cells.
    pub store_id: u64,
    /// The last restart and the log level.
    pub controls: Controls,
    /// Whether the topology gets stored secrets.
    pub has_secrets: bool,
    /// Whether spouts may emit.
    pub active: bool,
    /// The version's assignment.
    pub assignment: Arc<Assignment>,
    /// Whether the assignment's executors run. The executors of a new version are only prepared until the upgrade
    /// switches to it.
    pub runs_executors: bool,
    /// The migration in progress.
    pub migration: Option<Migration>,
    /// The version's slots, on both sides of a migration.
    pub peers: Vec<Peer>,
    /// The slot's part in an upgrade or a kill.
    pub upgrade: Option<UpgradePart>,
}

/// A slot that another slot exchanges data with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The slot.
    pub slot: SlotId,
    /// The zone of its worker.
    pub zone: String,
    /// The slot's current incarnation, or 0 if none is known.
    pub incarnation: u64,
    /// The slot's address, or empty if none is known.
    pub address: String,
    /// The slot's certificate, if it uses TLS.
    pub certificate: Option<Fingerprint>,
    /// Whether the worker must treat any incarnation of this slot that it knows as ended.
    pub fenced: bool,
}

/// A slot's task in the current stage of an upgrade or kill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradePart {
    /// The task.
    pub role: UpgradeRole,
    /// The revision at which the stage began. The slot reports this revision once it has completed its part.
    pub step: Revision,
    /// The slots of the other topology version, with which this slot may exchange state.
    pub others: Vec<Peer>,
}

/// The kinds of task in an upgrade or kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeRole {
    /// Close the spouts and finish the tuples in flight.
    Close,
    /// Keep the keyed state, and send it to the other version on request.
    Keep,
    /// Fetch the keyed state from the other version.
    Take,
    /// Finish the tuples in flight, because the topology was killed.
    Rest,
}

/// The data from which desired states are computed.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub state: &'a State,
    pub reports: &'a SlotReports,
    pub fences: &'a Fences,
}

impl Source<'_> {
    pub fn desired_state(self, worker: &WorkerName) -> DesiredState {
        let slots = self.state.slots_on(worker).filter_map(|(slot, name)| self.slot(slot, name)).collect();
        let finished = self.state.topologies().values().filter(|it| it.is_finished());
        let finished = finished.map(|it| it.name().clone()).collect();
        DesiredState { epoch: self.state.epoch(), revision: self.state.revision(), slots, finished }
    }

    /// Returns a slot's desired state, or `None` for a slot of a new version that is being rolled back.
    fn slot(self, slot: &SlotId, name: &TopologyName) -> Option<DesiredSlot> {
        let topology = self.state.version_in(slot, name)?;
        let standby = self.state.standby(name);
        let is_standby = standby.is_some_and(|standby| std::ptr::eq(standby.other(), topology));
        let incoming = standby.filter(|standby| is_standby && standby.is_new());
        if incoming.is_some_and(|standby| standby.stage() == Stage::Return) {
            return None;
        }
        let assignment = topology.assignment()?.clone();
        let migration = self.state.migration(name).filter(|_| !is_standby);
        let other_side = migration.into_iter().flat_map(|it| it.other.places.values());
        // Until the switch, a new version prepares as if it migrated from an empty placement.
        let preparation = incoming.map(|_| Migration { step: Step::Prepare, other: assignment.clone() });
        Some(DesiredSlot {
            number: slot.number,
            topology: name.clone(),
            version: topology.current().version,
            package: topology.current().package,
            shape: topology.shape().clone(),
            store_id: self.state.topology(name)?.store_id(),
            controls: self.state.controls(name),
            has_secrets: self.state.secrets_of(name).next().is_some(),
            active: topology.lifecycle() == Lifecycle::Active,
            assignment,
            runs_executors: incoming.is_none(),
            migration: preparation.or_else(|| migration.cloned()),
            peers: self.peers(name, topology.slots().chain(other_side)),
            upgrade: standby.and_then(|it| self.upgrade_part(it, is_standby)).or_else(|| kill_part(topology)),
        })
    }

    /// Returns the part that a slot of the standby or current version plays in an upgrade or a kill.
    fn upgrade_part(self, standby: &StandbyVersion, is_standby: bool) -> Option<UpgradePart> {
        let role = match (standby.stage(), is_standby) {
            (Stage::Drain, false) => UpgradeRole::Close,
            (Stage::Transfer | Stage::Return, false) | (Stage::Wait, true) => UpgradeRole::Keep,
            (Stage::Transfer, true) => UpgradeRole::Take,
            (Stage::Prepare, _) | (Stage::Drain | Stage::Return, true) | (Stage::Wait, false) => return None,
        };
        let name = standby.other().name();
        let other = if is_standby { self.state.topology(name)? } else { standby.other() };
        // A slot that is down has no state to send.
        let has_state = |slot: &&SlotId| !self.reports.of_version(slot, other).is_some_and(SlotReport::is_down);
        let others = match role {
            // With checkpoints, the state comes from the store.
            UpgradeRole::Take if !other.has_checkpoints() => self.peers(name, other.slots().filter(has_state)),
            UpgradeRole::Keep => self.peers(name, other.slots()),
            UpgradeRole::Take | UpgradeRole::Close | UpgradeRole::Rest => Vec::new(),
        };
        Some(UpgradePart { role, step: standby.since(), others })
    }

    fn peers<'s>(self, name: &TopologyName, slots: impl Iterator<Item = &'s SlotId>) -> Vec<Peer> {
        let peer = |slot: &SlotId| {
            let report = self.reports.of(slot, name);
            Peer {
                slot: slot.clone(),
                zone: self.state.worker(&slot.worker).map_or_else(String::new, |it| it.registration.zone.to_string()),
                incarnation: report.map_or(0, |report| self.fences.current(slot, report.incarnation)),
                address: report.map_or_else(String::new, |report| report.address.clone()),
                certificate: report.and_then(|report| report.certificate),
                fenced: self.fences.is_unreported(slot),
            }
        };
        slots.collect::<BTreeSet<_>>().into_iter().map(peer).collect()
    }
}

fn kill_part(topology: &Deployed) -> Option<UpgradePart> {
    let is_killed = matches!(topology.lifecycle(), Lifecycle::Killed { .. });
    is_killed.then(|| UpgradePart { role: UpgradeRole::Rest, step: topology.revision(), others: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::tests::history::{History, slot, worker};
    use crate::{RollbackReason, UpgradeStep};

    fn desired(history: &History, name: &str) -> DesiredState {
        let (reports, fences) = Default::default();
        Source { state: &history.state, reports: &reports, fences: &fences }.desired_state(&worker(name))
    }

    #[test]
    fn a_desired_state_lists_the_workers_slots_and_their_peers() {
        let mut history = History::new(1);
        (1..=3).for_each(|number| history.registers(&format!("w{number}"), 1, &format!("w{number}:7500")));
        ["one", "two"].iter().for_each(|name| history.submits(name, None));
        history.assigns("one", &[slot("w1", 0), slot("w2", 0)]);
        history.assigns("two", &[slot("w2", 3)]);
        let state = desired(&history, "w2");
        assert_eq!((state.epoch.get(), state.revision), (1, history.state.revision()));
        let slots: Vec<_> = state.slots.iter().map(|it| (it.number, it.topology.as_str(), it.active)).collect();
        assert_eq!(slots, [(0, "one", true), (3, "two", true)]);
        let peers = |index: usize| state.slots[index].peers.iter().map(|it| it.slot.clone()).collect::<Vec<_>>();
        assert_eq!(peers(0), [slot("w1", 0), slot("w2", 0)]);
        assert_eq!(peers(1), [slot("w2", 3)]);
        assert!(desired(&history, "w3").slots.is_empty());
    }

    /// A summary of a desired slot. The fields are its version, whether its executors run, its migration step and the
    /// number of executors on the other side, its upgrade role and the number of slots named with it, and its peers.
    type Summary = (u64, bool, Option<(Step, usize)>, Option<(UpgradeRole, usize)>, Vec<u16>);

    fn summary(history: &History, number: u16) -> Option<Summary> {
        let slot = desired(history, "w1").slots.into_iter().find(|slot| slot.number == number)?;
        let migration = slot.migration.map(|it| (it.step, it.other.places.len()));
        let part = slot.upgrade.map(|it| (it.role, it.others.len()));
        let peers = slot.peers.iter().map(|peer| peer.slot.number).collect();
        Some((slot.version.get(), slot.runs_executors, migration, part, peers))
    }

    #[test]
    fn two_versions_know_each_other_only_through_their_upgrade_parts() {
        use UpgradeRole::{Close, Keep, Take};
        let mut history = History::new(1);
        history.registers("w1", 1, "w1:7500");
        history.submits("one", None);
        history.assigns("one", &[slot("w1", 0), slot("w1", 1)]);
        let both = |history: &History| [0, 2].map(|number| summary(history, number));
        let old = |part| Some((1, true, None, part, vec![0, 1]));
        let incoming = |part| Some((2, false, Some((Step::Prepare, 2)), part, vec![2, 3]));
        assert_eq!(both(&history), [old(None), None]);
        history.upgrades("one", &[slot("w1", 2), slot("w1", 3)]);
        assert_eq!(both(&history), [old(None), incoming(None)]);
        history.steps("one", UpgradeStep::Drain);
        assert_eq!(both(&history), [old(Some((Close, 0))), incoming(None)]);
        history.steps("one", UpgradeStep::Transfer);
        assert_eq!(both(&history), [old(Some((Keep, 2))), incoming(Some((Take, 2)))]);
        history.steps("one", UpgradeStep::Switch);
        let running = Some((2, true, Some((Step::Switch, 0)), None, vec![2, 3]));
        assert_eq!(both(&history), [old(Some((Keep, 2))), running]);
        history.steps("one", UpgradeStep::Undo(RollbackReason::Manual));
        assert_eq!(both(&history), [old(Some((Keep, 2))), None], "the new version stops first");
        history.steps("one", UpgradeStep::Finish);
        assert_eq!(both(&history), [old(None), None]);
    }
}
