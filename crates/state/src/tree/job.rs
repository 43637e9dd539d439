//! Writes a run in the background.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use super::merge::Inputs;
use crate::error::{Result, StoredError};
use crate::run::Run;

/// Less input than this is merged at once, because a thread would cost more.
const INLINE_BYTES: usize = 256 << 10;

/// A run that may not be written yet.
pub(super) type Pending = Arc<OnceLock<Result<Arc<Run>>>>;

/// A merge. Dropping it stops its thread.
pub(super) struct Job {
    pub result: Pending,
    cancelled: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Job {
    pub fn start(inputs: Inputs) -> Self {
        let mut job = Self { result: Pending::default(), cancelled: Arc::default(), thread: None };
        let is_inline = !inputs.pool.has_threads() || inputs.bytes() < INLINE_BYTES;
        let (result, cancelled) = (job.result.clone(), job.cancelled.clone());
        let work = move || {
            let written = catch_unwind(AssertUnwindSafe(|| inputs.write(&cancelled)));
            let _ = result.set(written.unwrap_or_else(|_| Err(StoredError::io("merging state files panicked"))));
        };
        if is_inline {
            work();
        } else {
            match std::thread::Builder::new().name("squall-state".to_owned()).spawn(work) {
                Ok(thread) => job.thread = Some(thread),
                Err(error) => _ = job.result.set(Err(StoredError::io(format_args!("cannot start a thread: {error}")))),
            }
        }
        job
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.cancelled.store(true, Ordering::Relaxed);
        // The thread catches its own panics.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
