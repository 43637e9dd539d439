//! The threads that write and merge runs.
//!
//! They live as long as their pool. With a thread for each job, the allocator would keep a heap for each finished job
//! whose run is still in use, which takes many times the memory of the run.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

type Work = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Queue {
    work: VecDeque<Work>,
    threads: usize,
    idle: usize,
    is_closed: bool,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Waits for work. Returns `None` once the queue is closed.
    fn next(&self) -> Option<Work> {
        let mut queue = self.queue();
        queue.idle += 1;
        self.changed.wait_while(&mut queue, |queue| queue.work.is_empty() && !queue.is_closed);
        queue.idle -= 1;
        queue.work.pop_front()
    }
}

/// Up to one thread for each core, started on demand. The threads end when this is dropped.
#[derive(Default)]
pub(crate) struct Workers(Arc<Shared>);

impl Workers {
    /// Queues work that does not panic. Each store bounds the number of its own jobs.
    pub fn run(&self, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut queue = self.0.queue();
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        if queue.idle <= queue.work.len() && queue.threads < cores() {
            let shared = self.0.clone();
            let serve = move || std::iter::from_fn(|| shared.next()).for_each(|work| work());
            std::thread::Builder::new().name("squall-state".to_owned()).spawn(serve)?;
            queue.threads += 1;
        }
        queue.work.push_back(Box::new(work));
        self.0.changed.notify_one();
        Ok(())
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.0.queue().is_closed = true;
        self.0.changed.notify_all();
    }
}

impl std::fmt::Debug for Workers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Workers({})", self.0.queue().threads)
    }
}
