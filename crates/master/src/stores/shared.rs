//! Shares the replicated state between its one writer and its readers.

use std::cell::Cell;
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};
use squall_control::State;
use squall_types::cluster::{Revision, UnixMillis};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::leader::clocks::Clocks;
use crate::stores::cluster_time::ClusterTime;

/// The replicated state, for reading. Only the Raft host changes it.
#[derive(Clone)]
pub(crate) struct Shared {
    state: Arc<RwLock<State>>,
    applied: watch::Receiver<Revision>,
    time: Arc<ClusterTime>,
    pub clocks: Arc<Clocks>,
}

impl Shared {
    pub(crate) fn new(state: Arc<RwLock<State>>, applied: watch::Receiver<Revision>, time: Arc<ClusterTime>) -> Self {
        Self { state, applied, time, clocks: Arc::default() }
    }

    /// Locks the state for reading. Never hold the guard across an await or a second read: a writer that arrives
    /// between two reads would deadlock. With debug assertions, a nested read always panics.
    pub(crate) fn read(&self) -> StateGuard<'_> {
        StateGuard { _nesting: NestingCheck::new(), state: self.state.read() }
    }

    /// Returns the cluster time. This reads the state, so do not call it while holding a read guard.
    pub(crate) fn cluster_time(&self) -> UnixMillis {
        self.time.read(self.read().now(), Instant::now())
    }

    /// Returns a watch of the state's revision.
    pub(crate) fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.clone()
    }
}

/// A read guard of the state.
pub(crate) struct StateGuard<'a> {
    state: RwLockReadGuard<'a, State>,
    _nesting: NestingCheck,
}

impl Deref for StateGuard<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

thread_local!(static READS: Cell<bool> = const { Cell::new(false) });

const IS_TEST_BUILD: bool = cfg!(any(test, feature = "simulation"));

/// Detects nested reads on one thread, in test builds.
struct NestingCheck;

impl NestingCheck {
    fn new() -> Self {
        if IS_TEST_BUILD {
            assert!(!READS.replace(true), "nested read of the replicated state");
        }
        Self
    }
}

impl Drop for NestingCheck {
    fn drop(&mut self) {
        if IS_TEST_BUILD {
            READS.set(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::ClusterId;

    use super::*;
    use crate::stores::machine;

    fn shared() -> Shared {
        let (_, applied) = watch::channel(Revision::ZERO);
        Shared::new(Arc::new(RwLock::new(machine::empty(ClusterId::new(1).unwrap()))), applied, Arc::default())
    }

    #[test]
    fn the_state_can_be_read_again_after_its_guard_is_dropped() {
        let shared = shared();
        let first = shared.read().revision();
        assert_eq!(shared.read().revision(), first);
    }

    #[test]
    #[should_panic(expected = "nested read of the replicated state")]
    fn a_nested_read_panics_even_without_a_waiting_writer() {
        let shared = shared();
        let _held = shared.read();
        let _second = shared.read();
    }
}
