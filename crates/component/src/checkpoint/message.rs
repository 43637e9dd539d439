//! The messages between a coordinator and its participants. Only slots of the same program exchange them.

use serde::{Deserialize, Serialize};

use super::format::{CheckpointId, Lineage, Manifest, Section, TaskEntry};
use super::storage::{Claim, HeadStart};

/// Everything that a slot needs to take part in a generation.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Generation {
    /// The lineage of the generation's checkpoints.
    pub lineage: Lineage,
    /// The generation's number.
    pub number: u64,
    /// The number of its first checkpoint.
    pub first_checkpoint: u64,
    /// The checkpoint to restore. Without one, all state is empty. In a shadow, it is the running version's, and is only read.
    pub manifest: Option<Manifest>,
    /// Whether sinks must repeat the commits of the restored checkpoint.
    pub repeats_commits: bool,
    /// The output that was kept while its sink was removed, with the number of the checkpoint that holds it. Sinks
    /// commit this output first.
    pub resumed: Vec<(u64, TaskEntry)>,
    /// The work that a shadow has done for the generation's rebuild.
    pub head_start: Option<HeadStart>,
    /// Whether the generation is a round of a shadow.
    pub is_shadow: bool,
}

impl Generation {
    /// Returns the generation that a claim has begun.
    pub fn of(claim: &Claim) -> Self {
        let lineage = claim.lineage();
        let manifest = claim.restored().cloned();
        let is_own = manifest.as_ref().is_some_and(|manifest| manifest.id.lineage == lineage);

        Self {
            lineage,
            number: claim.generation(),
            first_checkpoint: claim.next_id().number,
            manifest,
            repeats_commits: is_own && !claim.is_at_rest(),
            resumed: claim.resumed().to_vec(),
            head_start: claim.head_start().cloned(),
            is_shadow: claim.round().is_some(),
        }
    }

    /// Returns a generation that only tests whether a checkpoint can be restored. It must never be started.
    pub fn trial(manifest: Option<Manifest>) -> Self {
        Self {
            lineage: Lineage::new(0),
            number: 0,
            first_checkpoint: manifest.as_ref().map_or(0, |it| it.id.number) + 1,
            manifest,
            repeats_commits: false,
            resumed: Vec::new(),
            head_start: None,
            is_shadow: false,
        }
    }

    /// Returns `true` for the result of [`trial`](Self::trial).
    pub fn is_trial(&self) -> bool {
        self.number == 0
    }

    /// Returns the ID of one of this generation's checkpoints.
    pub fn id(&self, checkpoint: u64) -> CheckpointId {
        CheckpointId { lineage: self.lineage, generation: self.number, number: checkpoint }
    }

    /// Returns the restored entries of a component.
    pub fn tasks_of(&self, component: &str) -> &[TaskEntry] {
        self.manifest.as_ref().map_or(&[], |manifest| manifest.tasks_of(component))
    }
}

/// The extent to which components that are retrying hold up rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Outage {
    /// No component has a problem.
    #[default]
    None,
    /// A component has a problem, but checkpoints continue.
    Partial,
    /// A component has a problem, and its slot holds up a checkpoint.
    Total,
}

/// The output from before the latest checkpoint that sinks have yet to commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owing {
    /// There is none.
    #[default]
    Nothing,
    /// Each task has only its own.
    Own,
    /// Some of it [holds other tasks](super::format::OwedOutput::holds_others).
    Rescaled,
}

impl Owing {
    /// Returns the output that the tasks of a checkpoint owe.
    pub fn of(manifest: &Manifest) -> Self {
        let mut owing = Self::Nothing;
        for output in manifest.tasks().iter().flat_map(|task| &task.owed) {
            if output.holds_others() {
                return Self::Rescaled;
            }
            owing = Self::Own;
        }
        owing
    }
}

/// A message from the coordinator to all participants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Start running. Every participant is ready.
    Start,
    /// Send a barrier from every source, and save every task.
    Barrier {
        /// The checkpoint's number.
        checkpoint: u64,
        /// Whether sources, ticks and timers stop before the barrier.
        last: bool,
    },
    /// Let sinks and sources commit this checkpoint, which is now durable.
    Commit(u64),
    /// Stop or resume the sources, because the store or a disk is full or has room again. It needs no answer.
    Pause(bool),
    /// The store has lost a file. Upload again all runs that were uploaded by checkpoints before this number. Needs no
    /// answer.
    Reupload(u64),
    /// Close the transactional sinks. The last checkpoint is committed everywhere.
    Close {
        /// Whether the input has ended, as opposed to a stop.
        finished: bool,
    },
    /// The worst outage of any slot has changed. Needs no answer.
    Outage(Outage),
    /// Tells whether a sink has yet to commit output from before the latest checkpoint. Needs no answer.
    Owing(Owing),
}

/// A message from a participant to the coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Report {
    /// The slot has restored its state and can reach all its receivers. The slot's owner sends this.
    Ready,
    /// The slot's part of a checkpoint is durable.
    Saved {
        /// The checkpoint's number.
        checkpoint: u64,
        /// One entry for each task.
        entries: Vec<TaskEntry>,
        /// The longest time for which a lane took no rows while it encoded state.
        pause_ns: u64,
        /// Whether every source task has been assigned all its listed splits.
        all_assigned: bool,
    },
    /// A shadow's slot has stored rejected records with the checkpoint that it is about to report.
    Rejected(Section),
    /// The slot's sinks have committed this checkpoint.
    Committed(u64),
    /// The slot needs another checkpoint as soon as possible.
    Request,
    /// The slot has something new to save or commit, so periodic checkpoints must not be skipped.
    Changed,
    /// The slot's sources have reached the end of their input.
    Finished,
    /// The slot's transactional sinks are closed.
    Closed,
    /// The slot is slow to answer the latest command.
    Waiting {
        /// A description that names the task or the store.
        cause: String,
        /// Whether the named task is itself only waiting for another.
        indirect: bool,
    },
    /// The store or the slot's own disk is full (`true`), or has room again (`false`).
    Full(bool),
    /// All lanes of the slot have passed the barrier, but its uploads are waiting for room in the store.
    Passed,
    /// A row or a state change may be lost, so the generation must end.
    Failed {
        /// The first failure.
        cause: String,
    },
    /// The slot's outage has changed.
    Outage(Outage),
    /// A sink has output that waits for the next checkpoint.
    Output,
}
