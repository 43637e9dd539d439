//! Tracks the writes that wait for room on a full disk.
//!
//! Such a write is repeated in the background, and tasks keep their changes in memory meanwhile. The pool's owner
//! bounds those changes by pausing the input.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::pool::Pool;

type Listener = Box<dyn Fn(Option<&str>) + Send>;

#[derive(Default)]
struct Waiting {
    writes: usize,
    listener: Option<Listener>,
}

/// The disk of a pool. It counts as full while any write waits for room.
#[derive(Default)]
pub(crate) struct Disk {
    waiting: Mutex<Waiting>,
    /// Notified when the disk becomes full, and when a job ends.
    changed: Condvar,
}

impl Disk {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    pub fn is_full(&self) -> bool {
        self.lock().writes > 0
    }

    /// Blocks until a job has ended. Returns `false` if the disk is full before that.
    pub fn wait_for_job(&self, has_ended: impl Fn() -> bool) -> bool {
        self.changed.wait_while(&mut self.lock(), |waiting| waiting.writes == 0 && !has_ended());
        has_ended()
    }

    /// Wakes the callers of [`wait_for_job`](Self::wait_for_job).
    pub fn job_ended(&self) {
        // The lock keeps the notification from falling between a caller's check and its wait.
        let _waiting = self.lock();
        self.changed.notify_all();
    }
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Disk").finish_non_exhaustive()
    }
}

impl Pool {
    /// Sets a function that is called with the cause when the disk becomes full, and with `None` when all writes have
    /// found room. It may be called on any thread, and must not use the pool.
    pub fn on_full_disk(&self, listener: impl Fn(Option<&str>) + Send + 'static) {
        self.disk.lock().listener = Some(Box::new(listener));
    }

    /// Records that a write waits for room, until the returned guard is dropped.
    #[must_use]
    pub fn report_full_disk(self: &Arc<Self>, cause: &str) -> FullDisk {
        let mut waiting = self.disk.lock();
        waiting.writes += 1;
        if waiting.writes == 1 {
            waiting.listener.iter().for_each(|listener| listener(Some(cause)));
            self.disk.changed.notify_all();
        }
        FullDisk(self.clone())
    }
}

/// A write that waits for room on a pool's disk.
pub struct FullDisk(Arc<Pool>);

impl Drop for FullDisk {
    fn drop(&mut self) {
        let mut waiting = self.0.disk.lock();
        waiting.writes -= 1;
        if waiting.writes == 0 {
            waiting.listener.iter().for_each(|listener| listener(None));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use crate::{Pool, PoolOptions};

    #[test]
    fn the_disk_is_full_from_the_first_waiting_write_to_the_last_and_blocks_no_task() {
        let (pool, (sender, changes)) = (Pool::new(PoolOptions::default()), channel());
        pool.on_full_disk(move |cause| sender.send(cause.map(str::to_owned)).unwrap());
        let (first, second) = std::thread::scope(|scope| {
            let task = scope.spawn(|| pool.disk.wait_for_job(|| false));
            let writes = (pool.report_full_disk("first"), pool.report_full_disk("second"));
            assert!(!task.join().unwrap());
            writes
        });
        drop(first);
        assert!(pool.disk.is_full() && changes.try_iter().eq([Some("first".to_owned())]));
        drop(second);
        assert!(!pool.disk.is_full() && changes.try_iter().eq([None]));
    }
}
