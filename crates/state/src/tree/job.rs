//! Writes a run in the background.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use super::merge::Inputs;
use crate::error::{Result, StoredError};
use crate::run::Run;

/// Less input than this is merged at once, because a thread would cost more.
const INLINE_BYTES: usize = 256 << 10;

/// A merge of more input than this is a large one.
const LARGE_BYTES: usize = 256 << 20;

/// A run that may not be written yet.
pub(super) type Pending = Arc<OnceLock<Result<Arc<Run>>>>;

struct Shared {
    /// Locked while the job runs, and `None` afterwards.
    inputs: Mutex<Option<Inputs>>,
    result: Pending,
    cancelled: AtomicBool,
}

impl Shared {
    /// Runs the job, or waits for the thread that does.
    fn run(&self) {
        let mut inputs = self.inputs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(inputs) = inputs.take() {
            let written = catch_unwind(AssertUnwindSafe(move || inputs.write(&self.cancelled)));
            let _ = self.result.set(written.unwrap_or_else(|_| Err(StoredError::io("merging state files panicked"))));
        }
    }
}

/// A merge. Dropping it cancels the merge, and waits until that has taken effect.
pub(super) struct Job {
    pub result: Pending,
    shared: Arc<Shared>,
}

impl Job {
    pub fn start(inputs: Inputs) -> Self {
        let (pool, bytes, result) = (inputs.pool.clone(), inputs.bytes(), Pending::default());
        let workers = match &inputs.buffer {
            Some(_) => &pool.flushes,
            None if bytes > LARGE_BYTES => &pool.large_merges,
            None => &pool.small_merges,
        };
        let shared = Arc::new(Shared { inputs: Some(inputs).into(), result: result.clone(), cancelled: false.into() });
        let queued = shared.clone();
        // If no thread can be started, the task does the work.
        if !pool.has_threads() || bytes < INLINE_BYTES || workers.run(move || queued.run()).is_err() {
            shared.run();
        }
        Self { result, shared }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.shared.cancelled.store(true, Ordering::Relaxed);
        self.shared.run();
    }
}
