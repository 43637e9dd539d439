//! The state that a slot's tasks share with the worker that stores their rejected records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;

use parking_lot::Mutex;
use squall_types::rejected::{Change, Edit, KEEPING, Keeping, LossKind, Stamp};
use squall_types::topology::Checked;
use squall_types::{TaskId, Timestamp};
use tokio::sync::watch;

use super::Replayed;
use super::offers::Queue;
use crate::clock::Clock;
use crate::store::{MemoryStore, Store, StoreError};
use crate::token::Notify;

/// Sources pause while this many bytes wait in memory.
const MAX_UNSAVED_BYTES: u64 = 32 << 20;
/// The room beyond a limit for the records that were on their way when the sources paused.
const RESERVE_BYTES: u64 = 128 << 20;
/// Changes of this size are staged without waiting for a barrier.
pub(super) const STAGE_BYTES: u64 = 4 << 20;

/// The number of changes that a slot had made at some time. See [`Keeper::is_saved`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub(super) u64);

/// The place of a slot's generation in the history of checkpoints.
#[derive(Clone, Debug)]
pub struct Resumption {
    /// The generation, with the number of the restored checkpoint or 0.
    pub own: Stamp,
    /// The restored checkpoint.
    pub restored: Option<Stamp>,
    /// The components that read all their input again, if the generation begins with a rebuild.
    pub rebuilt: Option<Vec<usize>>,
    /// The records that the shadow of that rebuild has rejected.
    pub replayed: Option<Replayed>,
}

/// The progress of the worker.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// Whether the slot runs. Until then, it may only be rehearsing a restore.
    pub is_started: bool,
    /// Whether the changes of earlier generations have been applied or dropped.
    pub is_loaded: bool,
    pub saved: Ticket,
    /// Whether acks may be waiting for a write.
    pub is_awaited: bool,
    /// The latest committed checkpoint whose changes have been applied.
    pub applied: u64,
}

#[derive(Default)]
pub(super) struct State {
    /// The changes that the worker has not taken yet, each with the checkpoint that it waits for.
    pub changes: Vec<(Option<u64>, Change)>,
    /// The size of those changes, and of the ones that the worker is writing.
    pub unsaved_bytes: u64,
    /// Whether a barrier waits for the changes.
    pub is_awaited: bool,
    pub committed: u64,
    pub stored_bytes: u64,
    pub has_staged: bool,
    pub accepts_overflow: bool,
    /// The error of the worker's latest attempt.
    pub error: Option<StoreError>,
    pub queues: Vec<Weak<Queue>>,
    /// The latest barrier that each task has passed, by its stored name and index.
    passed: BTreeMap<String, BTreeMap<usize, u64>>,
    serial: u64,
    lanes: Vec<Weak<dyn Notify>>,
    sources: BTreeMap<TaskId, Waker>,
}

pub(super) struct Inner {
    pub store: Arc<dyn Store>,
    pub topology: Arc<Checked>,
    pub settings: Keeping,
    pub resumption: Option<Resumption>,
    pub clock: Clock,
    pub state: Mutex<State>,
    pub progress: watch::Sender<Progress>,
    /// Wakes the worker.
    pub work: tokio::sync::Notify,
    /// The number of changes so far, and a copy of [`Progress::saved`], which lanes read for each ack.
    added: AtomicU64,
    saved: AtomicU64,
    is_store_full: AtomicBool,
    is_memory_full: AtomicBool,
}

/// Keeps the rejected records of one slot. Cheap to clone. It needs a task that polls [`run`](Self::run).
#[derive(Clone)]
pub struct Keeper(pub(super) Arc<Inner>);

impl Keeper {
    /// Creates a keeper, unless the topology keeps no records. `resumption` is set if it takes checkpoints.
    pub fn new(
        store: Arc<dyn Store>,
        topology: Arc<Checked>,
        resumption: Option<Resumption>,
        clock: Clock,
    ) -> Option<Self> {
        let settings = KEEPING.get(&topology.topology().config)?;
        let progress = Progress { is_started: resumption.is_none(), ..Progress::default() };
        // Two slots that drew the same number would still have to reject records in the same microsecond.
        let serial = getrandom::u64().unwrap_or_default();

        // A shadow neither sees nor changes the records of the running version.
        let shadow = resumption.as_ref().and_then(|it| it.replayed.as_ref()).filter(|it| it.is_shadow);
        let stored_bytes = shadow.map_or(0, |it| it.bytes);
        let store = if shadow.is_some() { Arc::new(MemoryStore::default()) } else { store };

        Some(Self(Arc::new(Inner {
            store,
            topology,
            settings,
            resumption,
            clock,
            state: Mutex::new(State { serial, stored_bytes, ..State::default() }),
            progress: watch::Sender::new(progress),
            work: tokio::sync::Notify::new(),
            added: AtomicU64::new(0),
            saved: AtomicU64::new(0),
            is_store_full: AtomicBool::new(false),
            is_memory_full: AtomicBool::new(false),
        })))
    }

    /// Returns the topology's settings.
    pub fn settings(&self) -> Keeping {
        self.0.settings
    }

    /// Returns `true` if changes commit with checkpoints.
    pub fn has_checkpoints(&self) -> bool {
        self.0.resumption.is_some()
    }

    /// Registers a lane, which is woken when changes have been stored or its tasks have offers.
    pub fn add_lane(&self, lane: &Arc<dyn Notify>) {
        let mut state = self.0.state.lock();
        state.lanes.retain(|lane| lane.strong_count() > 0);
        state.lanes.push(Arc::downgrade(lane));
    }

    /// Registers a source's task, which commits no position before its [`ticket`](Self::ticket) is saved.
    pub fn add_source(&self, task: TaskId, waker: Waker) {
        self.0.state.lock().sources.insert(task, waker);
    }

    /// Undoes [`add_source`](Self::add_source).
    pub fn remove_source(&self, task: TaskId) {
        self.0.state.lock().sources.remove(&task);
    }

    pub(super) fn local_sources(&self) -> BTreeSet<TaskId> {
        self.0.state.lock().sources.keys().copied().collect()
    }

    /// Returns a ticket for the changes so far.
    #[inline]
    pub fn ticket(&self) -> Ticket {
        Ticket(self.0.added.load(Ordering::Acquire))
    }

    /// Returns `true` if the changes before a ticket have been stored.
    #[inline]
    pub fn is_saved(&self, ticket: Ticket) -> bool {
        self.0.saved.load(Ordering::Acquire) >= ticket.0
    }

    /// Returns `true` if the store is full, and no operator has accepted that.
    #[inline]
    pub fn is_store_full(&self) -> bool {
        self.0.is_store_full.load(Ordering::Relaxed)
    }

    /// Returns `true` if records are rejected faster than they can be stored.
    #[inline]
    pub fn is_memory_full(&self) -> bool {
        self.0.is_memory_full.load(Ordering::Relaxed)
    }

    /// Returns `true` if the store stays on this machine, so that nobody can make room in it during the run.
    pub fn is_local(&self) -> bool {
        self.0.store.is_local() && !self.is_shadow()
    }

    /// Returns the error that keeps the records from being stored.
    pub fn error(&self) -> Option<StoreError> {
        self.0.state.lock().error.clone()
    }

    /// Returns `true` if the slot's tasks have taken every record that they were asked to resend.
    pub fn has_resent_all(&self) -> bool {
        let is_loaded = self.0.progress.borrow().is_loaded;
        is_loaded && self.queues().iter().all(|queue| queue.is_done())
    }

    /// Returns `true` if no change waits in memory or for a checkpoint.
    pub fn has_committed_all(&self) -> bool {
        self.is_saved(self.ticket()) && !self.0.state.lock().has_staged
    }

    /// Lets the worker begin, because the generation runs.
    pub(crate) fn start(&self) {
        self.0.progress.send_if_modified(|progress| !std::mem::replace(&mut progress.is_started, true));
    }

    /// Records that a task has passed a barrier. Its next changes belong to the following checkpoint.
    pub(crate) fn pass_barrier(&self, stored_name: &str, index: usize, checkpoint: u64) {
        let mut state = self.0.state.lock();
        match state.passed.get_mut(stored_name) {
            Some(tasks) => _ = tasks.insert(index, checkpoint),
            None => _ = state.passed.insert(stored_name.to_owned(), [(index, checkpoint)].into()),
        }
    }

    /// Waits until the changes so far are staged.
    ///
    /// It also waits until those of earlier generations are settled. That needs the restored checkpoint to be the latest.
    pub(crate) async fn stage(&self) {
        let ticket = self.ticket();
        if !self.is_saved(ticket) {
            self.0.state.lock().is_awaited = true;
            self.0.work.notify_one();
        }
        self.until(|progress| progress.is_loaded && progress.saved >= ticket).await;
    }

    /// Applies the changes of a checkpoint that has committed.
    pub(crate) async fn commit(&self, checkpoint: u64) {
        self.0.state.lock().committed = checkpoint;
        self.0.work.notify_one();
        self.until(|progress| progress.applied >= checkpoint).await;
    }

    pub(super) async fn until(&self, condition: impl FnMut(&Progress) -> bool) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.0.progress.subscribe().wait_for(condition).await;
    }

    pub(super) fn now(&self) -> Timestamp {
        self.0.clock.now()
    }

    pub(super) fn queues(&self) -> Vec<Arc<Queue>> {
        let mut state = self.0.state.lock();
        state.queues.retain(|queue| queue.strong_count() > 0);
        state.queues.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn next_serial(&self) -> u64 {
        let mut state = self.0.state.lock();
        state.serial = state.serial.wrapping_add(1);
        state.serial
    }

    /// Queues a change that commits with the next checkpoint of a task. Returns `false` if a new entry has no room, in
    /// which case it is counted instead.
    pub(super) fn change(&self, stored_name: &str, index: usize, edit: Edit) -> bool {
        let mut state = self.0.state.lock();
        let passed = state.passed.get(stored_name).and_then(|tasks| tasks.get(&index)).copied();
        let checkpoint = self.0.resumption.as_ref().map(|it| passed.unwrap_or(it.own.checkpoint) + 1);

        let edit = match edit {
            Edit::Add(entry) if !state.has_room(self.0.settings) => {
                Edit::Lose { kind: LossKind::NotKept, records: 1, at: entry.id.at }
            }
            Edit::Add(mut entry) => {
                let own = self.0.resumption.as_ref().map(|it| it.own);
                entry.stamp = own.zip(checkpoint).map(|(own, checkpoint)| Stamp { checkpoint, ..own });
                Edit::Add(entry)
            }
            other => other,
        };
        let is_kept = !matches!(edit, Edit::Lose { .. });
        self.push(&mut state, checkpoint, stored_name, edit);
        is_kept
    }

    /// Queues a change that no rollback undoes.
    pub(super) fn change_now(&self, stored_name: &str, edit: Edit) {
        self.push(&mut self.0.state.lock(), None, stored_name, edit);
    }

    fn push(&self, state: &mut State, checkpoint: Option<u64>, stored_name: &str, edit: Edit) {
        if let Edit::Add(entry) = &edit {
            state.unsaved_bytes += entry.bytes();
            self.publish_room(state);
        }
        if !state.count_again(checkpoint, stored_name, &edit) {
            state.changes.push((checkpoint, Change { stored_name: stored_name.to_owned(), edit }));
        }

        self.0.added.fetch_add(1, Ordering::AcqRel);
        if checkpoint.is_none() || state.unsaved_bytes >= STAGE_BYTES {
            self.0.work.notify_one();
        }
    }

    /// Tells the sources whether they must pause.
    pub(super) fn publish_room(&self, state: &State) {
        let is_full = state.stored_bytes + state.unsaved_bytes >= self.0.settings.limit;
        self.0.is_store_full.store(is_full && !state.accepts_overflow, Ordering::Relaxed);
        self.0.is_memory_full.store(state.unsaved_bytes >= MAX_UNSAVED_BYTES, Ordering::Relaxed);
    }

    pub(super) fn publish_saved(&self, ticket: Ticket) {
        self.0.saved.store(ticket.0, Ordering::Release);
        self.0.progress.send_modify(|progress| {
            progress.saved = ticket;
            progress.is_awaited = false;
        });
    }

    /// Wakes all lanes and sources.
    pub(super) fn wake_tasks(&self) {
        let state = self.0.state.lock();
        let lanes = Vec::from_iter(state.lanes.iter().filter_map(Weak::upgrade));
        let sources = Vec::from_iter(state.sources.values().cloned());
        drop(state);

        for source in sources {
            source.wake();
        }
        for lane in lanes {
            lane.notify();
        }
    }
}

impl State {
    /// Returns `true` if another entry can be kept.
    fn has_room(&self, settings: Keeping) -> bool {
        let reserve = if settings.pauses && !self.accepts_overflow { RESERVE_BYTES } else { 0 };
        let fits_store = self.stored_bytes + self.unsaved_bytes < settings.limit.saturating_add(reserve);
        fits_store && self.unsaved_bytes < MAX_UNSAVED_BYTES + RESERVE_BYTES
    }

    /// Adds a loss to a recent change that counts the same kind, so that a full store needs no memory for each record.
    fn count_again(&mut self, checkpoint: Option<u64>, stored_name: &str, edit: &Edit) -> bool {
        let Edit::Lose { kind, records, at } = *edit else { return false };

        for (waits_for, change) in self.changes.iter_mut().rev() {
            let Edit::Lose { kind: own_kind, records: total, at: latest } = &mut change.edit else { break };
            if *waits_for == checkpoint && change.stored_name == stored_name && *own_kind == kind {
                *total = total.saturating_add(records);
                *latest = at;
                return true;
            }
        }
        false
    }
}

impl std::fmt::Debug for Keeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keeper")
    }
}
