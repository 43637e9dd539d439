//! The facts from which a lane decides whether checkpoints go on without a sink's writer.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The dependence of a task's commits on other tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coupling {
    /// It commits alone, with any number of tasks.
    Independent,
    /// It commits alone, but might not after a rescale.
    Alone,
    /// It may commit the output of several tasks at once. Checkpoints then wait for its target.
    Joint,
}

/// The state of a writer. The writer sets it, and its lane reads it.
#[derive(Debug, Default)]
pub struct Standing {
    is_ready: AtomicBool,
    can_wait: AtomicBool,
    is_independent: AtomicBool,
    is_unavailable: AtomicBool,
    committed: AtomicU64,
    reported: AtomicU64,
}

impl Standing {
    /// Returns `true` once the sink is open, and has finished the output of the restored checkpoint.
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    /// Returns `true` if the sink can commit a checkpoint's output after later checkpoints have replaced that.
    pub fn can_wait(&self) -> bool {
        self.can_wait.load(Ordering::Acquire)
    }

    /// Returns `true` if the sink is [independent](Coupling::Independent).
    pub fn is_independent(&self) -> bool {
        self.is_independent.load(Ordering::Acquire)
    }

    /// Returns `true` while the sink repeats a call that its target has failed.
    pub fn is_unavailable(&self) -> bool {
        self.is_unavailable.load(Ordering::Acquire)
    }

    /// Returns the latest checkpoint of this generation that the sink has committed, or 0.
    pub fn committed(&self) -> u64 {
        self.committed.load(Ordering::Acquire)
    }

    /// Returns `true` if the caller must answer the commit of a checkpoint. The lane answers for a writer that is behind.
    pub fn take_report(&self, checkpoint: u64) -> bool {
        self.reported.fetch_max(checkpoint, Ordering::AcqRel) < checkpoint
    }

    pub(super) fn set_ready(&self) {
        self.is_ready.store(true, Ordering::Release);
    }

    pub(super) fn set_can_wait(&self, can_wait: bool) {
        self.can_wait.store(can_wait, Ordering::Release);
    }

    pub(super) fn set_coupling(&self, coupling: Coupling) {
        self.is_independent.store(coupling == Coupling::Independent, Ordering::Release);
    }

    pub(super) fn set_unavailable(&self, is_unavailable: bool) {
        self.is_unavailable.store(is_unavailable, Ordering::Release);
    }

    pub(super) fn set_committed(&self, checkpoint: u64) {
        self.committed.store(checkpoint, Ordering::Release);
    }
}
