//! The routing table, which maps each task to a local lane or a link to another slot.
//!
//! A table is immutable. Lanes check for a newer one between batches, during slow batches and while blocked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use squall_engine::nearness::Nearness;
use squall_types::cluster::AssignmentVersion;
use squall_types::{Batch, TaskId};
use tokio::sync::Notify;

use super::LaneNumber;
use super::acks::AckRoutes;
use super::senders::Senders;
use crate::inbox::Inbox;

/// The route to a task.
#[derive(Clone)]
pub struct Destination {
    /// The inbox of the task's lane, or of the link to its slot.
    pub inbox: Arc<Inbox<Batch>>,
    /// The task's index in its lane.
    pub at: u16,
    /// Whether the task's lane has other tasks.
    pub shared: bool,
    /// The task's distance from this slot.
    pub nearness: Nearness,
    /// The numbering of its lane's senders.
    pub names: Names,
}

/// The tables that number a local lane's senders, one for each input. `None` for a remote lane, which identifies
/// senders by their lane numbers.
#[derive(Clone, Default)]
pub struct Names(pub Option<Arc<[Arc<Senders>]>>);

impl Names {
    /// Returns the sender number of a lane with these tasks.
    pub fn sender(&self, input: u16, lane: LaneNumber, tasks: &[TaskId]) -> u16 {
        match &self.0 {
            None => lane.0,
            Some(senders) => {
                let number = senders[usize::from(input)].number(None, lane, tasks);
                number.expect("lanes here and elsewhere are fewer than tasks, and those fit u16")
            }
        }
    }

    /// Returns the sender number for a lane's marks, which cover only its tasks that are not `gone`. Returns `None` if
    /// all are gone.
    pub fn mark_sender(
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

/// Tasks that a migration has moved, whose rows from the old location may still be in flight.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Moving {
    /// Identifies the migration. Later ones have higher numbers, and zero means none.
    pub change: AssignmentVersion,
    /// The tasks.
    pub tasks: BTreeSet<TaskId>,
}

/// The routes to all tasks of a topology.
#[derive(Clone)]
pub struct RoutingTable {
    by_task: Vec<Option<Destination>>,
    /// For each component, whether its input edge is local.
    local: Arc<[bool]>,
    /// The old routes that stay in use during a migration.
    ///
    /// The slice has an entry for each component, and is empty without a migration. An entry is `true` if old lanes
    /// keep their old routes to that component, because only the new lanes can reach it locally. The version is the
    /// assignment that prepared those new lanes.
    pub kept: (Arc<[bool]>, AssignmentVersion),
    /// The tasks that have left or are leaving each local lane. Their rows are already routed elsewhere, so the lane's
    /// marks cover only its other tasks.
    pub gone: Arc<BTreeMap<LaneNumber, BTreeSet<TaskId>>>,
    /// The migrating tasks.
    pub moving: Arc<Moving>,
    /// Rows for a task without a route wait on this inbox.
    pub nowhere: Arc<Inbox<Batch>>,
    /// The inbox for rows on a route in `kept` whose receiver is lost. That receiver is never replaced, so the rows
    /// fail.
    pub lost: Arc<Inbox<Batch>>,
    /// The routes to the ledgers.
    pub acks: AckRoutes,
}

impl RoutingTable {
    /// Creates an empty table for tasks numbered up to `tasks`.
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

    /// Sets the route to a task.
    pub fn set(&mut self, task: TaskId, way: Destination) {
        self.by_task[task.index()] = Some(way);
    }

    /// Returns the route to a task, if it has one.
    pub fn to(&self, task: TaskId) -> Option<&Destination> {
        self.by_task.get(task.index()).and_then(Option::as_ref)
    }

    /// Returns `true` if a lane created in assignment `prepared` keeps its old route to `component`.
    pub fn keeps(&self, component: usize, prepared: AssignmentVersion) -> bool {
        let (kept, since) = &self.kept;
        prepared < *since && kept.get(component).copied().unwrap_or(false)
    }

    /// Returns `true` if a component's input edge is local.
    pub fn is_local(&self, component: usize) -> bool {
        self.local[component]
    }
}

/// The current routing table, shared by all lanes of a slot.
pub struct SharedRoutes {
    version: AtomicU64,
    routing: Mutex<Arc<RoutingTable>>,
    /// The version that each lane follows.
    subscribers: Mutex<Vec<Weak<AtomicU64>>>,
    /// Notified when a new table is published.
    routes_changed: Notify,
    /// Notified when a lane switches tables or ends.
    followed: Notify,
}

impl SharedRoutes {
    /// Shares an initial table.
    pub fn new(routing: RoutingTable) -> Self {
        Self {
            version: AtomicU64::new(0),
            routing: Mutex::new(Arc::new(routing)),
            subscribers: Mutex::default(),
            routes_changed: Notify::new(),
            followed: Notify::new(),
        }
    }

    /// Returns the current table's version, which increases with each table.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns `true` if all lanes follow this version or a newer one, and so send nothing over older routes.
    pub fn is_followed(&self, version: u64) -> bool {
        let mut subscribers = self.subscribers.lock();
        subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        subscribers.iter().filter_map(Weak::upgrade).all(|seen| seen.load(Ordering::Acquire) >= version)
    }

    /// Waits until a lane has switched tables or ended since the last call.
    pub async fn followed(&self) {
        self.followed.notified().await;
    }

    /// Returns the current table.
    pub fn now(&self) -> Arc<RoutingTable> {
        self.routing.lock().clone()
    }

    /// Publishes a new table, and releases the lanes that wait for a missing route. Other lanes notice it when they
    /// next wake.
    pub fn publish(&self, routing: RoutingTable) {
        let before = std::mem::replace(&mut *self.routing.lock(), Arc::new(routing));
        self.version.fetch_add(1, Ordering::Release);
        self.routes_changed.notify_waiters();
        // Release the senders that wait for a route, but never close the `lost` inbox, which must accept everything.
        if !Arc::ptr_eq(&before.nowhere, &before.lost) {
            before.nowhere.leave();
        }
    }
}

/// A lane's subscription to the shared routes.
pub struct RouteSubscriber {
    shared_routes: Arc<SharedRoutes>,
    seen: u64,
    follows: Arc<AtomicU64>,
}

impl RouteSubscriber {
    /// Subscribes a new lane, and returns the current table too.
    pub fn new(shared_routes: Arc<SharedRoutes>) -> (Self, Arc<RoutingTable>) {
        // The version is read first, so that a table published in between is taken again.
        let seen = shared_routes.version();
        let follows = Arc::new(AtomicU64::new(seen));
        shared_routes.subscribers.lock().push(Arc::downgrade(&follows));
        let routing = shared_routes.now();
        (Self { shared_routes, seen, follows }, routing)
    }

    /// Returns the current table if it has changed.
    #[inline]
    pub fn newer(&mut self) -> Option<Arc<RoutingTable>> {
        let version = self.shared_routes.version.load(Ordering::Acquire);
        if version == self.seen {
            return None;
        }
        self.seen = version;
        Some(self.shared_routes.now())
    }

    /// Records that the lane now follows the table that it took last.
    pub fn follow(&self) {
        self.follows.store(self.seen, Ordering::Release);
        self.shared_routes.followed.notify_one();
    }

    /// Waits for a table newer than the one that the lane took last.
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
