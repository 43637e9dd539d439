//! Checkpoints in a source's lane, where barriers begin.

use std::sync::atomic::Ordering;

use squall_component::checkpoint::{STATE_FAILED, SaveOutcome};
use squall_component::output::FlushPolicy;
use squall_component::program::StartError;
use squall_types::Mark;

use super::checkpoint::{HeadEntries, LaneCheckpoints};
use super::driver::Lane;
use super::spout::SpoutHead;

impl Lane<SpoutHead> {
    /// Gives each task the restored entries of its component.
    pub(super) fn restore_sources(&mut self, checkpoints: &LaneCheckpoints) -> Result<(), StartError> {
        let (component, _) = checkpoints.locate(self.chain.nodes[0].outputs.task_ids[0]);
        let name = checkpoints.topology.component(component).stored_name();
        let manifest = checkpoints.participant.generation().manifest_of(&checkpoints.topology, component);
        let tasks = manifest.map_or(&[][..], |manifest| manifest.tasks_of(name));

        self.head.cells.iter_mut().try_for_each(|cell| {
            cell.restore(tasks).map_err(|cause| checkpoints.restore_error(cell.task(), STATE_FAILED, &cause))
        })
    }

    /// Applies the coordinator's latest commands. Returns `true` if it sent a barrier.
    pub(super) async fn follow_checkpoints(&mut self) -> bool {
        let Some(progress) = self.progress() else { return false };
        self.commit_sources();
        let is_due = !self.has_failed() && progress.barrier > self.head.barrier;
        self.head.awaits_commit = is_due && (self.await_transactions() || progress.last && self.await_last_trees());
        if !self.head.awaits_commit {
            self.head.quiesce_by_ns = None;
        }
        if !is_due || self.head.awaits_commit {
            return false;
        }
        self.head.barrier = progress.barrier;
        self.pass_mark(Mark::Barrier(progress.barrier)).await;
        true
    }

    /// Returns `true` if a task is inside a transaction of its input. Each task is told to stop reading as soon as its
    /// transaction ends.
    fn await_transactions(&mut self) -> bool {
        let records = self.head.cells.iter_mut().filter_map(|cell| cell.open_transaction()).reduce(|a, b| a + b);
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.status.transaction_records.store(records.unwrap_or(0), Ordering::Relaxed);
        }
        if records.is_some() {
            self.head.cells.iter_mut().for_each(|cell| _ = cell.hold());
        }
        records.is_some()
    }

    /// Sends the next barrier of a topology without checkpoints. Returns `true` if one was due.
    pub(super) async fn follow_barriers(&mut self) -> bool {
        // A source's first load begins when it is activated. An earlier barrier would let other lanes' rows pass it.
        if !self.head.has_begun {
            return false;
        }

        let due = self.control.barriers.as_ref().map(|barriers| barriers.due(self.chain.now_ns()));
        if due <= Some(self.head.barrier) {
            return false;
        }

        // Without checkpoints, a source delays barriers only during its first load.
        self.head.awaits_commit = self.head.cells.iter_mut().any(|cell| cell.open_transaction().is_some());
        if self.head.awaits_commit {
            return false;
        }

        self.head.barrier += 1;
        self.pass_mark(Mark::Barrier(self.head.barrier)).await;
        self.control.barriers.iter().for_each(|barriers| barriers.sent(self.head.barrier));
        true
    }

    /// Commits the saved positions if their checkpoint has become durable.
    pub(super) fn commit_sources(&mut self) {
        if let Some(progress) = self.progress().filter(|progress| progress.committed > self.head.committed) {
            self.head.committed = progress.committed;
            let now_ns = self.chain.now_ns();
            self.head.cells.iter_mut().for_each(|cell| cell.commit(now_ns));
        }
    }

    /// Ends the generation if a task has had an error. Returns `true` if the generation has failed.
    fn has_failed(&self) -> bool {
        let Some(participant) = &self.control.participant else { return false };
        for cell in &self.head.cells {
            cell.first_error()
                .into_iter()
                .for_each(|error| participant.fail_task(&cell.info().component, cell.task(), error));
        }
        participant.has_failed()
    }

    /// Emits the rows that the tasks have already read, and records their positions. Returns `None` if the slot stops
    /// or a task fails.
    pub(super) async fn save_sources(&mut self, checkpoints: &LaneCheckpoints) -> Option<HeadEntries> {
        let mut saved = HeadEntries { entries: Vec::new(), all_assigned: true };
        for index in 0..self.head.cells.len() {
            while !self.has_failed() && !self.head.cells[index].hold() {
                if !self.call_spout(index).await {
                    return None;
                }
                self.send(FlushPolicy::All).await;
            }
            let mut entry = checkpoints.entry(self.head.cells[index].task());
            match self.head.cells[index].save(&mut entry) {
                SaveOutcome::Complete => {}
                SaveOutcome::Partial => saved.all_assigned = false,
                SaveOutcome::Halted => {
                    // Stop the other tasks too. The barrier will never come, and sinks accept unlimited rows while they
                    // wait for it.
                    self.head.cells.iter_mut().for_each(|cell| _ = cell.hold());
                    return None;
                }
            }
            saved.entries.push(entry);
        }
        (!self.has_failed()).then_some(saved)
    }
}
