//! Moves keyed state between slots during a migration: verifies it, sends it, and resends it after a failure.

use std::collections::BTreeSet;

use bytes::Bytes;
use squall_types::cluster::{AssignmentVersion, SlotId};
use squall_types::{KeyGroup, TaskId};

use super::{Migration, Progress, tasks};
use crate::lane::LaneCommand;
use crate::slot::peers::state::PeerMap;
use crate::transport::{Handed, LaneNumber, Part};

impl Migration {
    /// Asks the lanes to verify the state of the tasks that will leave. Returns the lanes that must confirm.
    pub(super) fn verify_state(&self, version: AssignmentVersion) -> BTreeSet<LaneNumber> {
        let topology = &self.common.topology;
        let has_state =
            |task: &TaskId| topology.component_of(*task).is_some_and(|it| !topology.component(it).keeps.is_empty());
        let leaving: BTreeSet<TaskId> = tasks(&self.moves.leaving(&self.own())).filter(has_state).collect();
        let mut asked = BTreeSet::new();
        for lane in self.common.lanes().iter().filter(|lane| lane.prepared < version) {
            let tasks: BTreeSet<TaskId> = lane.tasks().filter(|task| leaving.contains(task)).collect();
            if !tasks.is_empty() {
                lane.mailbox.send(LaneCommand::Verify(tasks, version));
                asked.insert(lane.number);
            }
        }
        asked
    }

    /// Sends one of a task's key groups, or its end marker, to the task's new slot.
    pub(super) fn send_state(&mut self, peers: &PeerMap, task: TaskId, what: Option<(KeyGroup, Bytes)>) {
        self.common.counts.record_state_part();
        let own = self.own();
        let Some(to) = self.moves.new_owner(task).cloned() else { return };
        if let Progress::Switching(switching) = &mut self.progress {
            switching.kept.entry(task).or_default().to = Some(to.clone());
        }
        if to == own {
            return self.receive_state(task, what);
        }
        let version = self.common.ask(|fence| fence.placement().version);
        if let Some(remote) = peers.get(&to) {
            let (group, part, bytes) = match what {
                Some((group, bytes)) => (group, Part::LastOfGroup, bytes),
                None => (KeyGroup::NONE, Part::LastOfTask, Bytes::new()),
            };
            remote.state.push(Handed { version, task, group, part, bytes });
        }
    }

    /// Sends all transferred state to a peer again.
    pub fn resend_state(&mut self, peers: &PeerMap, slot: &SlotId) {
        if let Some(remote) = peers.get(slot) {
            remote.state.clear();
        }
        self.resend_if(peers, |_, now| now == slot);
    }

    /// Resends the state of tasks whose new slot has changed, or that were unplaced and have been placed again.
    pub(super) fn resend_to_new_owners(&mut self, peers: &PeerMap) {
        self.resend_if(peers, |before, now| before != Some(now));
    }

    fn resend_if(&mut self, peers: &PeerMap, again: impl Fn(Option<&SlotId>, &SlotId) -> bool) {
        let Progress::Switching(switching) = &self.progress else { return };
        let tasks = switching
            .kept
            .iter()
            .filter(|(task, kept)| self.moves.new_owner(**task).is_some_and(|now| again(kept.to.as_ref(), now)));
        let tasks: Vec<_> = tasks.map(|(task, kept)| (*task, kept.groups.clone(), kept.whole)).collect();
        for (task, groups, whole) in tasks {
            groups.into_iter().for_each(|group| self.send_state(peers, task, Some(group)));
            if whole {
                self.send_state(peers, task, None);
            }
        }
    }

    /// Handles a key group, or the end marker, for an incoming task.
    pub fn receive_state(&mut self, task: TaskId, what: Option<(KeyGroup, Bytes)>) {
        let own = self.own();
        let Progress::Switching(switching) = &mut self.progress else { return };
        if self.moves.new_owner(task) == Some(&own) && !switching.met.contains(&task) {
            return switching.early.entry(task).or_default().push(what);
        }
        if !switching.handover.is_waiting(task) {
            return;
        }
        match what {
            Some((group, bytes)) => self.command_new_lane(task, LaneCommand::Restore(task, group, bytes, None)),
            None => {
                switching.handover.handed(task);
                self.open(task);
            }
        }
    }
}
