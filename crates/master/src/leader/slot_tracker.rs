//! Tracks the latest report and the fenced incarnations of each slot.

use std::collections::BTreeSet;

use squall_control::{Command, State};
use squall_proto::v1;
use squall_types::cluster::{TopologyName, WorkerName};

use super::desired::desired;
use super::fenced::FencedIncarnations;
use super::losses;
use crate::soft_state::SlotReports;

/// The reports and fenced incarnations of all slots.
#[derive(Debug, Default)]
pub(super) struct SlotTracker {
    pub reported: SlotReports,
    fenced: FencedIncarnations,
}

impl SlotTracker {
    /// A worker has reported all its slots. Returns the topologies whose slots are to be found elsewhere now, or in another life, and what is to
    /// be put on record of lives that have ended, and begun.
    pub fn hear(
        &mut self,
        state: &State,
        worker: &WorkerName,
        reports: &[v1::SlotReport],
    ) -> (BTreeSet<TopologyName>, Vec<Command>) {
        let renewed = self.reported.renewed(state, worker, reports);
        let begun = self.reported.begun(state, worker, reports);
        let moved = self.reported.take(worker, reports);
        // What was said before the worker heard that its slot is another's is no news of it.
        self.reported.let_go(worker, state);
        self.fenced.hear(state, worker, &self.reported);
        let lost = renewed.iter().filter_map(|(slot, topology)| losses::of_slot(state, slot, topology, &self.reported));
        (moved, lost.chain(begun).collect())
    }

    /// All that a worker has to run now.
    pub fn desired(&mut self, state: &State, worker: &WorkerName) -> v1::DesiredState {
        self.fenced.look(state, &self.reported);
        desired(state, (&self.reported, &self.fenced), worker)
    }
}
