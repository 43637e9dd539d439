//! Writes a run in the background, and tries again while the disk is full.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::merge::Inputs;
use crate::error::{DISK_FULL, Result, StoredError};
use crate::pool::Pool;
use crate::run::Run;

/// Less input than this is merged at once, because a thread would cost more.
const INLINE_BYTES: usize = 256 << 10;

/// A merge of more input than this is a large one.
const LARGE_BYTES: usize = 256 << 20;

/// A job that has found the disk full looks for room at this interval.
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Even without room for all its input, such a job tries again after this many times the duration of its attempt. Its
/// output may be smaller.
const RETRY_FACTOR: u32 = 10;

/// A run that may not be written yet.
pub(super) type Pending = Arc<OnceLock<Result<Arc<Run>>>>;

struct Shared {
    /// Locked during an attempt, and `None` once the job has a result.
    inputs: Mutex<Option<Inputs>>,
    input_bytes: usize,
    pool: Arc<Pool>,
    result: Pending,
    cancelled: AtomicBool,
}

impl Shared {
    /// Writes the run, or waits for the thread that does. Fails, and sets no result, only if the disk is full.
    fn attempt(&self) -> Result {
        let mut unwritten = self.inputs.lock();
        let Some(inputs) = unwritten.as_ref() else { return Ok(()) };
        let _span = tracing::debug_span!("merge", runs = inputs.runs.len(), input_bytes = self.input_bytes).entered();
        let began = Instant::now();

        let written = catch_unwind(AssertUnwindSafe(|| inputs.write(&self.cancelled)));
        match written.unwrap_or_else(|_| Err(StoredError::io("merging state files panicked"))) {
            Err(error) if error.code() == DISK_FULL => Err(error),
            written => {
                match &written {
                    Ok(run) => tracing::debug!(bytes = run.bytes(), duration = ?began.elapsed(), "wrote a run"),
                    Err(error) => tracing::debug!(code = %error.code(), "a merge failed or was cancelled"),
                }
                *unwritten = None;
                let _ = self.result.set(written);
                self.pool.disk.job_ended();
                Ok(())
            }
        }
    }

    /// Repeats the attempt until the job has a result.
    fn run(&self) {
        let (mut full_disk, mut began) = (None, Instant::now());
        while let Err(error) = self.attempt() {
            full_disk.get_or_insert_with(|| self.pool.report_full_disk(&error.to_string()));
            let retry_at = Instant::now() + began.elapsed() * RETRY_FACTOR;
            loop {
                std::thread::sleep(POLL_EVERY);
                began = Instant::now();
                let has_room = self.pool.free_bytes() >= self.input_bytes as u64;
                if has_room || began >= retry_at || self.cancelled.load(Ordering::Relaxed) {
                    break;
                }
            }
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
        let shared = Arc::new(Shared {
            inputs: Some(inputs).into(),
            input_bytes: bytes,
            pool: pool.clone(),
            result: result.clone(),
            cancelled: false.into(),
        });
        let (queued, is_inline) = (shared.clone(), !pool.has_threads() || bytes < INLINE_BYTES);
        let has_ended = is_inline && shared.attempt().is_ok();
        // If no thread can be started, the task does the work.
        if !has_ended && workers.run(move || queued.run()).is_err() {
            shared.run();
        }
        Self { result, shared }
    }

    /// Blocks until the job has a result. Returns `false` if the disk is full before that.
    pub fn wait(&self) -> bool {
        self.shared.pool.disk.wait_for_job(|| self.result.get().is_some())
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.shared.cancelled.store(true, Ordering::Relaxed);
        self.shared.run();
    }
}
