//! Tells a task on a cluster that another process has replaced it.
//!
//! A process that is cut off from the masters keeps running, and only the servers that it shares with its successor
//! can tell it so. Each owner of a task therefore shows its assignment version on the server, and looks for a higher
//! one.

use std::sync::atomic::{AtomicU64, Ordering};

use squall::Fencing;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::outage::Fault;

/// A process's claim to one task.
pub(crate) struct Ownership {
    fencing: Fencing,
    id: u64,
    /// The highest version that any owner has shown.
    highest: AtomicU64,
}

impl Ownership {
    /// Returns the claim to a task of `component`, or `None` outside a cluster.
    ///
    /// Versions are compared for each task, because a slot that has missed an assignment still owns its other tasks.
    pub(crate) fn new(fencing: Fencing, component: &str, task_index: usize) -> Option<Self> {
        // All releases must agree on the ID.
        let id = xxh3_64_with_seed(format!("{component} {task_index}").as_bytes(), fencing.scope()?);
        Some(Self { fencing, id, highest: AtomicU64::new(0) })
    }

    /// Returns a hash that is the same for all owners of the task.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Returns this process's assignment version, which is higher than that of all earlier owners.
    pub(crate) fn version(&self) -> u64 {
        (self.fencing.token().number() >> 64) as u64
    }

    /// Records a version that was found on the server, and then calls [`check`](Self::check).
    pub(crate) fn observe(&self, version: u64) -> Result<(), Fault> {
        self.highest.fetch_max(version, Ordering::Relaxed);
        self.check()
    }

    /// Fails if a later owner has been seen, even if it has since left the server.
    ///
    /// The error is not fatal. A task that returns to this process, as in a rollback, comes with a higher version.
    pub(crate) fn check(&self) -> Result<(), Fault> {
        if self.highest.load(Ordering::Relaxed) > self.version() {
            return Err(Fault::outage("another process has taken over this task, so this one has stopped".to_owned()));
        }
        Ok(())
    }
}
