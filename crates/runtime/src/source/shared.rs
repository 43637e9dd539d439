//! State that the tasks of one source share within a slot.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use squall_types::ComponentId;
use tokio::sync::watch;

use super::event_time::Alignment;
use super::positions::Positions;
use super::rate::RateLimiter;
use super::throttle::Backlog;
use crate::store::{MemoryStore, Store};

/// The shared state of one source.
pub(crate) struct Shared {
    pub(super) positions: Arc<Positions>,
    /// Whether the positions outlive the slot.
    pub(super) durable: bool,
    /// The bytes of unacked batches, over all tasks.
    pub(super) unacked_bytes: AtomicUsize,
    /// Becomes `true` when any component of the slot reports a fatal error.
    pub(super) slot_failed: watch::Receiver<bool>,
    /// Whether a task without replay has crashed, so that its replacement must not read.
    pub(super) restarted_with_unacked_rows: AtomicBool,
    limiter: Mutex<RateLimiter>,
    alignment: Mutex<Alignment>,
    backlogs: Mutex<Vec<Arc<Backlog>>>,
}

impl Shared {
    /// Returns the backlogs of the sink lanes that limit the source's rate.
    pub(crate) fn backlogs(&self) -> MutexGuard<'_, Vec<Arc<Backlog>>> {
        self.backlogs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn alignment(&self) -> MutexGuard<'_, Alignment> {
        self.alignment.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn limiter(&self) -> MutexGuard<'_, RateLimiter> {
        self.limiter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The shared state of a slot's sources.
pub(crate) struct SourceRegistry {
    store: Arc<dyn Store>,
    durable: bool,
    slot_failed: watch::Receiver<bool>,
    sources: Mutex<BTreeMap<ComponentId, Arc<Shared>>>,
}

impl SourceRegistry {
    /// Creates a registry. Without a store, positions survive only the restart of a task.
    pub fn new(store: Option<Arc<dyn Store>>, slot_failed: watch::Receiver<bool>) -> Self {
        let durable = store.is_some();
        let store = store.unwrap_or_else(|| Arc::new(MemoryStore::default()));
        Self { store, durable, slot_failed, sources: Mutex::default() }
    }

    /// Returns the slot's store.
    pub fn store(&self) -> Arc<dyn Store> {
        self.store.clone()
    }

    /// Returns the state of a source, creating it if needed.
    pub fn get(&self, component: &ComponentId) -> Arc<Shared> {
        let create = || Shared {
            positions: Arc::new(Positions::new(self.store.clone(), component)),
            durable: self.durable,
            unacked_bytes: AtomicUsize::new(0),
            slot_failed: self.slot_failed.clone(),
            restarted_with_unacked_rows: AtomicBool::new(false),
            limiter: Mutex::default(),
            alignment: Mutex::default(),
            backlogs: Mutex::default(),
        };
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        sources.entry(component.clone()).or_insert_with(|| Arc::new(create())).clone()
    }
}
