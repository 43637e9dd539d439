//! The routing table, which maps each task to a local lane or a link to another slot.
//!
//! A table is immutable. Lanes check for a newer one between batches, during slow batches and while blocked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use squall_engine::nearness::Nearness;
use squall_types::cluster::AssignmentVersion;
use squall_types::{Batch, TaskId};
use tokio::sync::Notify;

use super::acks::AckRoutes;
use super::senders::Senders;
use crate::inbox::Inbox;
use crate::transport::LaneNumber;

/// The way to a task.
#[derive(Clone)]
pub struct Destination {
    /// The inbox of its lane, or of the link that leads there.
    pub inbox: Arc<Inbox<Batch>>,
    /// Its place among the tasks of its lane.
    pub at: u16,
    /// Whether its lane has others.
    pub shared: bool,
    /// How far it is.
    pub nearness: Nearness,
    /// How its lane calls its senders.
    pub names: Names,
}

/// How a lane calls its senders, by input: as it numbers them; in another slot, where lanes are known by their own number, by that (`None`).
#[derive(Clone, Default)]
pub struct Names(pub Option<Arc<[Arc<Senders>]>>);

impl Names {
    /// What a lane with these tasks is called.
    pub fn sender(&self, input: u16, lane: LaneNumber, tasks: &[TaskId]) -> u16 {
        match &self.0 {
            None => lane.0,
            Some(senders) => {
                let number = senders[usize::from(input)].number(None, lane, tasks);
                number.expect("lanes here and elsewhere are fewer than tasks, and those fit u16")
            }
        }
    }

    /// What it is called by its marks, if it speaks for some of its tasks only. `None`: for none of them.
    pub fn speaker(
        &self,
        input: u16,
        lane: LaneNumber,
        tasks: &[TaskId],
        gone: Option<&BTreeSet<TaskId>>,
    ) -> Option<u16> {
        let Some(gone) = gone else { return Some(self.sender(input, lane, tasks)) };
        let left: Vec<TaskId> = tasks.iter().filter(|task| !gone.contains(task)).copied().collect();
        match left.len() {
            0 => None,
            all if all == tasks.len() => Some(self.sender(input, lane, tasks)),
            _ => Some(self.sender(input, lane.for_marks(), &left)),
        }
    }
}

/// Tasks that a change has moved, while what their old places have sent may still be on its way.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Moving {
    /// Which change: a later one has a higher number. Zero: there is none.
    pub change: AssignmentVersion,
    /// The tasks.
    pub tasks: BTreeSet<TaskId>,
}

/// The ways to all tasks of a topology.
#[derive(Clone)]
pub struct RoutingTable {
    by_task: Vec<Option<Destination>>,
    /// By component: whether its rows stay in the slot that they are made in.
    local: Arc<[bool]>,
    /// By component: whether lanes of before a change go on sending there as they did, for who takes it in their stead takes it within its
    /// lanes; and the version that prepared the change's own lanes. Empty: there is no such change.
    pub kept: (Arc<[bool]>, AssignmentVersion),
    /// The tasks of this slot's lanes that have left them, or do: rows for these went elsewhere before a mark came, so the lane's marks are in
    /// the name of the others.
    pub gone: Arc<BTreeMap<LaneNumber, BTreeSet<TaskId>>>,
    /// The tasks that are on the move.
    pub moving: Arc<Moving>,
    /// What is for a task that isn't to be found waits for this.
    pub nowhere: Arc<Inbox<Batch>>,
    /// What lanes of before a change have for those that they go on sending to, and that are lost: nobody takes it in their stead, so it fails.
    pub lost: Arc<Inbox<Batch>>,
    /// Where ledgers are.
    pub acks: AckRoutes,
}

impl RoutingTable {
    /// Ways to tasks that are numbered up to `tasks`.
    pub fn new(tasks: u16, local: Arc<[bool]>, acks: AckRoutes) -> Self {
        Self {
            by_task: vec![None; usize::from(tasks) + 1],
            local,
            kept: (Arc::default(), AssignmentVersion::ZERO),
            gone: Arc::default(),
            moving: Arc::default(),
            nowhere: Arc::new(Inbox::held()),
            lost: Arc::new(Inbox::held()),
            acks,
        }
    }

    /// The way to a task.
    pub fn set(&mut self, task: TaskId, way: Destination) {
        self.by_task[task.index()] = Some(way);
    }

    /// The way to a task, if it is to be found.
    pub fn to(&self, task: TaskId) -> Option<&Destination> {
        self.by_task.get(task.index()).and_then(Option::as_ref)
    }

    /// Whether a lane that a version has prepared goes on sending to a component as it did.
    pub fn keeps(&self, component: usize, prepared: AssignmentVersion) -> bool {
        let (kept, since) = &self.kept;
        prepared < *since && kept.get(component).copied().unwrap_or(false)
    }

    /// Whether a component's rows stay in the slot that they are made in.
    pub fn is_local(&self, component: usize) -> bool {
        self.local[component]
    }
}

/// The ways that hold now, for all lanes of a slot.
pub struct SharedRoutes {
    version: AtomicU64,
    routing: Mutex<Arc<RoutingTable>>,
    /// The versions that lanes follow.
    subscribers: Mutex<Vec<Weak<AtomicU64>>>,
    /// There are other ways.
    routes_changed: Notify,
    /// A lane has taken other ways, or has ended.
    followed: Notify,
}

impl SharedRoutes {
    /// The first ways.
    pub fn new(routing: RoutingTable) -> Self {
        Self {
            version: AtomicU64::new(0),
            routing: Mutex::new(Arc::new(routing)),
            subscribers: Mutex::default(),
            routes_changed: Notify::new(),
            followed: Notify::new(),
        }
    }

    /// Which ways hold now: higher is newer.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Whether all lanes follow the ways of this version, or newer ones: they send nothing by older ones any more.
    pub fn is_followed(&self, version: u64) -> bool {
        let mut subscribers = self.subscribers.lock().unwrap_or_else(PoisonError::into_inner);
        subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        subscribers.iter().filter_map(Weak::upgrade).all(|seen| seen.load(Ordering::Acquire) >= version)
    }

    /// Returns once a lane has taken other ways or has ended since this was last called.
    pub async fn followed(&self) {
        self.followed.notified().await;
    }

    /// The ways that hold now.
    pub fn now(&self) -> Arc<RoutingTable> {
        self.routing.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Has lanes take other ways, and lets those go that wait for somebody to be found. Others notice when they are woken.
    pub fn publish(&self, routing: RoutingTable) {
        let before =
            std::mem::replace(&mut *self.routing.lock().unwrap_or_else(PoisonError::into_inner), Arc::new(routing));
        self.version.fetch_add(1, Ordering::Release);
        self.routes_changed.notify_waiters();
        // What takes all that it gets goes on to.
        if !Arc::ptr_eq(&before.nowhere, &before.lost) {
            before.nowhere.leave();
        }
    }
}

/// A lane's look at the signpost.
pub struct RouteSubscriber {
    shared_routes: Arc<SharedRoutes>,
    seen: u64,
    follows: Arc<AtomicU64>,
}

impl RouteSubscriber {
    /// Of a lane that was made with the ways that hold now. Returns these too.
    pub fn new(shared_routes: Arc<SharedRoutes>) -> (Self, Arc<RoutingTable>) {
        // The version first: ways that are newer than it are taken again.
        let seen = shared_routes.version();
        let follows = Arc::new(AtomicU64::new(seen));
        shared_routes.subscribers.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&follows));
        let routing = shared_routes.now();
        (Self { shared_routes, seen, follows }, routing)
    }

    /// The ways that hold now, if they are others than before.
    #[inline]
    pub fn newer(&mut self) -> Option<Arc<RoutingTable>> {
        let version = self.shared_routes.version.load(Ordering::Acquire);
        if version == self.seen {
            return None;
        }
        self.seen = version;
        Some(self.shared_routes.now())
    }

    /// The lane follows the ways that it took last.
    pub fn follow(&self) {
        self.follows.store(self.seen, Ordering::Release);
        self.shared_routes.followed.notify_one();
    }

    /// Returns once there are other ways than those that the lane took last.
    pub fn routes_changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let (shared_routes, seen) = (self.shared_routes.clone(), self.seen);
        async move {
            loop {
                let routes_changed = shared_routes.routes_changed.notified();
                if shared_routes.version() != seen {
                    return;
                }
                routes_changed.await;
            }
        }
    }
}

impl Drop for RouteSubscriber {
    fn drop(&mut self) {
        self.follows.store(u64::MAX, Ordering::Release);
        self.shared_routes.followed.notify_one();
    }
}
