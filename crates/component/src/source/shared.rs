//! State that the tasks of one source share within a slot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_engine::event_time::Alignment;
use squall_types::topology::{Checked, Kind};
use squall_types::{ComponentId, Timestamp};
use tokio::sync::watch;

use super::align::{Consumers, MAX_LEAD};
use super::positions::Positions;
use super::rate::RateLimiter;
use super::throttle::Backlog;
use crate::api::SpoutWaker;
use crate::checkpoint::Participant;
use crate::store::{MemoryStore, Store};

/// The shared state of one source.
pub struct Shared {
    pub(super) positions: Arc<Positions>,
    /// Whether the positions outlive the slot.
    pub(super) durable: bool,
    /// The bytes of unacked batches, over all tasks.
    pub(super) unacked_bytes: AtomicUsize,
    /// Becomes `true` when any component of the slot reports a fatal error.
    pub(super) slot_failed: watch::Receiver<bool>,
    /// Whether a task that cannot replay has crashed with unacked rows. If so, its replacement must not read any more
    /// input.
    pub(super) restarted_with_unacked_rows: AtomicBool,
    /// Whether a row has got its arrival time from the clock.
    pub(super) has_clock_arrivals: AtomicBool,
    /// Whether a row has got its arrival time from the server.
    pub(super) has_server_arrivals: AtomicBool,
    pub(super) participant: Option<Participant>,
    limiter: Mutex<RateLimiter>,
    alignment: Mutex<Alignment>,
    backlogs: Mutex<Vec<Arc<Backlog>>>,
    followed: Mutex<Followed>,
}

/// The lanes whose watermarks a source follows, and the tasks that wait for them.
#[derive(Default)]
struct Followed {
    lanes: BTreeMap<u16, Consumers>,
    waiting: BTreeMap<usize, SpoutWaker>,
}

/// The slot's sources that follow the watermark of one lane.
pub struct Followers {
    sources: Vec<Arc<Shared>>,
    lane: u16,
    lead: Duration,
}

impl Followers {
    /// Publishes the lane's watermark, and wakes the tasks that wait for it.
    pub fn publish(&self, watermark: Option<Timestamp>) {
        let progress = Consumers { watermark: watermark.unwrap_or(Timestamp::MIN), lead: self.lead };
        for source in &self.sources {
            let mut followed = source.followed();
            followed.lanes.insert(self.lane, progress);
            std::mem::take(&mut followed.waiting).values().for_each(SpoutWaker::wake);
        }
    }
}

impl Drop for Followers {
    fn drop(&mut self) {
        self.sources.iter().for_each(|source| _ = source.followed().lanes.remove(&self.lane));
    }
}

impl Shared {
    /// Records progress that the next periodic checkpoint, or the next save of the positions, must not skip.
    pub(super) fn mark_changed(&self) {
        match &self.participant {
            Some(participant) => participant.mark_changed(),
            None => self.positions.mark_changed(),
        }
    }

    /// Returns the backlogs of the sink lanes that limit the source's rate.
    pub fn backlogs(&self) -> MutexGuard<'_, Vec<Arc<Backlog>>> {
        self.backlogs.lock()
    }

    fn followed(&self) -> MutexGuard<'_, Followed> {
        self.followed.lock()
    }

    /// Returns the progress of the bolts that the source follows, if the slot runs any.
    pub(super) fn consumers(&self) -> Option<Consumers> {
        let slower = |a: Consumers, b: Consumers| Consumers {
            watermark: a.watermark.min(b.watermark),
            lead: a.lead.min(b.lead),
        };
        self.followed().lanes.values().copied().reduce(slower)
    }

    /// Wakes a task when a bolt that the source follows next receives a mark.
    pub(super) fn wake_on_progress(&self, task: usize, waker: &SpoutWaker) {
        self.followed().waiting.entry(task).or_insert_with(|| waker.clone());
    }

    pub(super) fn alignment(&self) -> MutexGuard<'_, Alignment> {
        self.alignment.lock()
    }

    pub(super) fn limiter(&self) -> MutexGuard<'_, RateLimiter> {
        self.limiter.lock()
    }
}

/// The shared state of a slot's sources.
pub struct SourceRegistry {
    store: Arc<dyn Store>,
    durable: bool,
    slot_failed: watch::Receiver<bool>,
    participant: Option<Participant>,
    sources: Mutex<BTreeMap<ComponentId, Arc<Shared>>>,
}

impl SourceRegistry {
    /// Creates a registry. Without a store, positions survive only the restart of a task.
    pub fn new(
        store: Option<Arc<dyn Store>>,
        slot_failed: watch::Receiver<bool>,
        participant: Option<Participant>,
    ) -> Self {
        let durable = store.is_some();
        let store = store.unwrap_or_else(|| Arc::new(MemoryStore::default()));
        Self { store, durable, slot_failed, participant, sources: Mutex::default() }
    }

    /// Returns the slot's store.
    pub fn store(&self) -> Arc<dyn Store> {
        self.store.clone()
    }

    /// Saves the acked positions of all sources, and retries until the store has them.
    pub async fn flush_positions(&self) {
        let sources: Vec<_> = self.sources.lock().values().cloned().collect();
        for source in sources {
            source.positions.flush().await;
        }
    }

    /// Makes a bolt's upstream sources follow the watermark of one of its lanes, if the bolt has
    /// [`LEAD_SETTING`](super::LEAD_SETTING).
    ///
    /// Sources do not follow a bolt that is downstream of another stateful bolt, because its watermark lags behind even
    /// the slowest source.
    pub fn followers(&self, topology: &Checked, bolt: usize, lane: u16) -> Option<Followers> {
        let lead = MAX_LEAD.get(&topology.component(bolt).config)?;
        let (mut upstream, mut unvisited) = (BTreeSet::new(), vec![bolt]);
        while let Some(component) = unvisited.pop() {
            let inputs = 0..topology.component(component).inputs.len();
            let senders = inputs.map(|input| topology.source(component, input).component);
            unvisited.extend(senders.filter(|sender| upstream.insert(*sender)));
        }
        let upstream = || upstream.iter().map(|component| topology.component(*component));
        if upstream().any(|component| !component.keeps.is_empty()) {
            return None;
        }
        let sources =
            upstream().filter(|component| component.kind == Kind::Spout).map(|spout| self.get(spout.stored_name()));
        let followers = Followers { sources: sources.collect(), lane, lead };
        followers.publish(None);
        Some(followers)
    }

    /// Returns the state of the source with this stored name, creating it if needed.
    pub fn get(&self, stored_name: &str) -> Arc<Shared> {
        let component = &ComponentId::from(stored_name);
        let create = || Shared {
            positions: Arc::new(Positions::new(self.store.clone(), component)),
            durable: self.durable,
            unacked_bytes: AtomicUsize::new(0),
            slot_failed: self.slot_failed.clone(),
            restarted_with_unacked_rows: AtomicBool::new(false),
            has_clock_arrivals: AtomicBool::new(false),
            has_server_arrivals: AtomicBool::new(false),
            participant: self.participant.clone(),
            limiter: Mutex::default(),
            alignment: Mutex::default(),
            backlogs: Mutex::default(),
            followed: Mutex::default(),
        };
        let mut sources = self.sources.lock();
        sources.entry(component.clone()).or_insert_with(|| Arc::new(create())).clone()
    }
}
