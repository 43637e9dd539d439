//! Holds the oracle topology in one step of a migration or an upgrade, so that a test never races for a short state.
//!
//! The test creates the file `hold-POINT` in the oracle's folder. A task that gets to that point creates `held-POINT`,
//! and does not continue until the first file is gone.

use std::path::{Path, PathBuf};

use crate::until;
use crate::whole::SOON;

/// A place in the oracle's code where it can be held.
#[derive(Clone, Copy, Debug)]
pub enum Point {
    /// New sink tasks do not return from `prepare`.
    Prepare,
    /// Sinks do not ack, so spouts cannot drain.
    Ack,
    /// Keyed state does not finish serialising. A migration gets here while it is prepared, to verify the state.
    Snapshot,
    /// Counters do not return from `cleanup`, so a migration cannot finish their release.
    Cleanup,
}

/// An active hold. Dropping it releases the topology.
#[derive(Debug)]
pub struct Hold {
    request: PathBuf,
    reply: PathBuf,
}

impl Hold {
    pub(crate) fn new(dir: &Path, point: Point) -> Self {
        let hold = Self { request: dir.join(format!("hold-{point:?}")), reply: dir.join(format!("held-{point:?}")) };
        assert!(!hold.reply.exists(), "a test can hold each point only once");
        std::fs::write(&hold.request, "").expect("the oracle's folder is writable");
        hold
    }

    /// Waits until a task is held.
    ///
    /// # Panics
    /// If no task gets to the point.
    pub async fn reached(&self) {
        until("a task at the hold point", SOON, || async { self.reply.metadata() }).await;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        // If this fails, the test times out on the step that is still held.
        let _ = std::fs::remove_file(&self.request);
    }
}
