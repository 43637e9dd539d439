//! A process-wide thread pool that runs decoding jobs on all cores and returns their results in order.
//!
//! ```
//! let (jobs, results) = squall_formats::pool::ordered(1 << 20, || {})?;
//! for n in 0..3 {
//!     jobs.submit(100, move || n * 2);
//! }
//! let mut doubled = Vec::new();
//! while doubled.len() < 3 {
//!     doubled.extend(results.try_next());
//! }
//! assert_eq!(doubled, [0, 2, 4]);
//! # Ok::<(), std::io::Error>(())
//! ```

use std::collections::VecDeque;
use std::io;
use std::num::NonZero;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};

use crossbeam_channel::Sender;
use parking_lot::{Condvar, Mutex};

/// The least memory counted for a job, which also bounds the number of jobs in a queue.
const MIN_JOB_BYTES: usize = 4096;

type Job = Box<dyn FnOnce() + Send>;

/// The threads. They stop when the last [`Jobs`] is dropped.
struct Pool {
    /// The ordered queues bound the number of jobs in this channel.
    jobs: Option<Sender<Job>>,
    threads: Vec<JoinHandle<()>>,
}

impl Pool {
    fn shared() -> io::Result<Arc<Self>> {
        static POOL: Mutex<Weak<Pool>> = Mutex::new(Weak::new());
        let mut shared = POOL.lock();
        if let Some(pool) = shared.upgrade() {
            return Ok(pool);
        }
        let (jobs, queue) = crossbeam_channel::unbounded::<Job>();
        let mut pool = Self { jobs: Some(jobs), threads: Vec::new() };
        for _ in 0..threads() {
            let queue = queue.clone();
            let thread = thread::Builder::new().name("squall-decode".to_owned());
            pool.threads.push(thread.spawn(move || queue.iter().for_each(|job| job()))?);
        }
        let pool = Arc::new(pool);
        *shared = Arc::downgrade(&pool);
        Ok(pool)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.jobs = None;
        for thread in self.threads.drain(..) {
            // Jobs catch their own panics.
            let _ = thread.join();
        }
    }
}

fn threads() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Returns a `max_bytes` for [`ordered`] that keeps all cores busy when `tasks` queues share the pool.
pub fn budget(tasks: usize) -> usize {
    (((threads().min(14) + 2) << 20) / tasks.max(1)).max(2 << 20)
}

/// Creates a queue whose jobs run in parallel, and whose results come out in the order of submission.
///
/// Jobs and results that are not yet taken hold at most `max_bytes`, plus one job. `wake` is called, on any thread,
/// when the next result becomes available.
///
/// # Errors
/// Fails if the pool's threads cannot be started.
pub fn ordered<T: Send + 'static>(
    max_bytes: usize,
    wake: impl Fn() + Send + Sync + 'static,
) -> io::Result<(Jobs<T>, Results<T>)> {
    let state = Mutex::new(State { slots: VecDeque::new(), taken: 0, bytes: 0, closed: false });
    let queue = Arc::new(Queue { state, room: Condvar::new(), max_bytes, wake: Box::new(wake) });
    Ok((Jobs { queue: queue.clone(), pool: Pool::shared()? }, Results { queue }))
}

struct Queue<T> {
    state: Mutex<State<T>>,
    room: Condvar,
    max_bytes: usize,
    wake: Box<dyn Fn() + Send + Sync>,
}

struct State<T> {
    /// The size of each job and, once it has run, its result.
    slots: VecDeque<(usize, Option<thread::Result<T>>)>,
    /// The number of results taken, which is the sequence number of the first slot.
    taken: u64,
    bytes: usize,
    closed: bool,
}

impl<T> Queue<T> {
    /// Waits for room and appends an empty slot. Returns its sequence number, or `None` if the queue is closed.
    fn reserve(&self, bytes: usize) -> Option<u64> {
        let mut state = self.state.lock();
        while state.bytes >= self.max_bytes.max(1) && !state.closed {
            self.room.wait(&mut state);
        }
        if state.closed {
            return None;
        }
        let bytes = bytes.max(MIN_JOB_BYTES);
        state.bytes += bytes;
        state.slots.push_back((bytes, None));
        Some(state.taken + state.slots.len() as u64 - 1)
    }

    fn complete(&self, sequence: u64, result: thread::Result<T>) {
        let mut state = self.state.lock();
        let index = (sequence - state.taken) as usize;
        let Some(slot) = state.slots.get_mut(index) else { return };
        slot.1 = Some(result);
        drop(state);
        if index == 0 {
            (self.wake)();
        }
    }
}

/// The submitting end of an [`ordered`] queue.
pub struct Jobs<T> {
    queue: Arc<Queue<T>>,
    pool: Arc<Pool>,
}

impl<T: Send + 'static> Jobs<T> {
    /// Returns `true` if the next call of [`submit`](Self::submit) or [`send`](Self::send) will not block.
    pub fn has_room(&self) -> bool {
        self.queue.state.lock().bytes < self.queue.max_bytes.max(1)
    }

    /// Runs `job` on the pool. `bytes` is the memory that the job and its result hold.
    ///
    /// Blocks while the queue is full. Returns `false` if the [`Results`] were dropped.
    pub fn submit(&self, bytes: usize, job: impl FnOnce() -> T + Send + 'static) -> bool {
        let Some(sequence) = self.queue.reserve(bytes) else { return false };
        let queue = self.queue.clone();
        let job = Box::new(move || queue.complete(sequence, panic::catch_unwind(AssertUnwindSafe(job))));
        self.pool.jobs.as_ref().is_some_and(|jobs| jobs.send(job).is_ok())
    }

    /// Adds a small value that needs no work, in order with the jobs. Blocks and returns as `submit` does.
    pub fn send(&self, value: T) -> bool {
        self.queue.reserve(0).map(|sequence| self.queue.complete(sequence, Ok(value))).is_some()
    }
}

/// The receiving end of an [`ordered`] queue. Dropping it unblocks the submitter.
pub struct Results<T> {
    queue: Arc<Queue<T>>,
}

impl<T> Results<T> {
    /// Returns the next result if it is ready. After `None`, `wake` announces the next one.
    ///
    /// # Panics
    /// Resumes the panic of a job.
    pub fn try_next(&self) -> Option<T> {
        let mut state = self.queue.state.lock();
        let result = state.slots.front_mut()?.1.take()?;
        state.bytes -= state.slots.pop_front().map_or(0, |(bytes, _)| bytes);
        state.taken += 1;
        // Waking the submitter for several jobs at once saves context switches.
        let has_room = state.bytes <= self.queue.max_bytes / 4 * 3;
        drop(state);
        if has_room {
            self.queue.room.notify_all();
        }
        Some(result.unwrap_or_else(|panic| panic::resume_unwind(panic)))
    }

    /// Returns `true` if every submitted result has been taken.
    pub fn is_empty(&self) -> bool {
        self.queue.state.lock().slots.is_empty()
    }
}

impl<T> Drop for Results<T> {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        (state.closed, state.bytes) = (true, 0);
        state.slots.clear();
        self.queue.room.notify_all();
    }
}
