//! An edge that leaves a chain: maps the consumer's tasks to targets and follows routing changes.

use std::sync::Arc;

use squall_engine::nearness::balanced_tasks;
use squall_engine::shuffle::{Load, Shuffler};
use squall_types::cluster::AssignmentVersion;
use squall_types::topology::Grouping;
use squall_types::{Batch, KeyGroup, Mark, Route, TaskId, Value};

use super::LaneNumber;
use super::buffers::Chosen;
use super::router::Router;
use super::routing::{Names, RoutingTable};
use super::target::{Blocked, Feedback, FlushPolicy, Target};
use crate::inbox::{Inbox, WakeReceiver};

/// The location of a consumer's task: the index of its target, and its index in that target's lane.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub target: u16,
    pub task: u16,
}

/// The parts of a subscription that are fixed for the life of the sending lane.
pub struct Subscribed {
    /// The index of the consuming component.
    pub component: usize,
    /// The index of the consumer's input.
    pub input: u16,
    /// The consumer's grouping.
    pub grouping: Grouping,
    /// The number of values in a row.
    pub width: u16,
    /// The consumer's tasks.
    pub tasks: Arc<[TaskId]>,
    /// The sending lane.
    pub lane: LaneNumber,
    /// The assignment version whose migration created the sending lane.
    pub prepared: AssignmentVersion,
    /// The tasks that emit in the sending lane.
    pub sources: Arc<[TaskId]>,
    /// The slot's count of queued rows, if the edge closes a cycle. Such an edge is unbounded, carries no marks,
    /// and reports its queue length there.
    pub feedback: Option<Arc<dyn Feedback>>,
}

impl Subscribed {
    /// Creates a target. Its marks cover only the tasks that have not left the lane.
    fn target(&self, inbox: Arc<Inbox<Batch>>, names: Names, routing: &RoutingTable) -> Target {
        let Self { input, lane, sources, width, feedback, .. } = self;
        let sender = names.sender(*input, *lane, sources);
        let mark_sender = self.mark_sender(&names, routing);
        Target { mark_sender, names, ..Target::new(inbox, *input, sender, *width, feedback.clone()) }
    }

    fn mark_sender(&self, names: &Names, routing: &RoutingTable) -> Option<u16> {
        names.mark_sender(self.input, self.lane, &self.sources, routing.gone.get(&self.lane))
    }
}

/// A subscription, seen from the sending lane.
pub struct Edge {
    /// Selects the receivers of each row.
    pub router: Router,
    /// The receiving lanes.
    pub targets: Vec<Target>,
    /// The place of each task that gets rows. A shuffle may use only the nearest tasks.
    pub places: Vec<Place>,
    /// For each entry of `places`, the index of its task in `tasks`.
    receivers: Vec<u16>,
    /// Whether the sending bolt has been told which tasks receive its rows. If so, rows must not be redirected.
    pub has_pinned_rows: bool,
    /// For a keyed edge, the destination of each key group.
    pub by_group: Box<[Chosen]>,
    /// The consumer's tasks.
    pub tasks: Arc<[TaskId]>,
    /// The edge closes a cycle.
    pub feedback: bool,
    /// Whether rows carry a route. They do if a receiving lane has several tasks, the edge is keyed, or the sending
    /// lane has several tasks.
    pub routed: bool,
    subscribed: Subscribed,
}

impl Edge {
    /// Creates an edge with the targets of the current routes.
    pub fn new(router: Router, subscribed: Subscribed, routing: &RoutingTable) -> Self {
        let mut edge = Self {
            router,
            targets: Vec::new(),
            places: Vec::new(),
            receivers: Vec::new(),
            has_pinned_rows: false,
            by_group: Box::default(),
            tasks: subscribed.tasks.clone(),
            feedback: subscribed.feedback.is_some(),
            routed: false,
            subscribed,
        };
        edge.build_targets(routing);
        edge
    }

    /// Returns the task at an index of `places`.
    pub fn task_at(&self, place: usize) -> Option<TaskId> {
        Some(self.tasks[usize::from(*self.receivers.get(place)?)])
    }

    /// Returns `true` if all rows go to one task, and carry no route.
    #[inline]
    pub fn takes_all(&self) -> bool {
        self.places.len() == 1 && !self.routed && !matches!(self.router, Router::Direct | Router::Custom(_))
    }

    /// Returns the load of a consumer's task, for shuffles.
    #[inline]
    pub fn load(targets: &[Target], place: Place) -> Load {
        let target = &targets[usize::from(place.target)];
        let queued_rows = target.inbox.queued_rows().saturating_add(target.batch.rows);
        Load { queued_rows, row_cost_ns: target.inbox.row_cost_ns(), full: queued_rows >= target.inbox.bound_rows() }
    }

    /// Sends the batches that the policy selects. Returns a receiver that had no room, if any.
    #[inline]
    pub fn flush(&mut self, now_ns: u64, policy: FlushPolicy, wake: WakeReceiver) -> Option<Blocked> {
        let mut passes_on = false;
        if let (FlushPolicy::All, Router::Shuffle(dealer)) = (policy, &mut self.router) {
            dealer.end_run();
            passes_on = self.places.len() > 1 && !self.has_pinned_rows;
        }

        let policy = policy.for_fan_out(self.targets.len());
        let mut blocked = None;
        for target in &mut self.targets {
            blocked = target.flush(now_ns, policy, wake).or(blocked);
        }
        if passes_on && blocked.is_some() { self.pass_on(now_ns, wake) } else { blocked }
    }

    /// Redirects a shuffle's rows from full inboxes to tasks with room, so that one hung task does not block its
    /// senders. Marks are not redirected. If any rows remain, returns the receivers to wait for.
    #[cold]
    fn pass_on(&mut self, now_ns: u64, wake: WakeReceiver) -> Option<Blocked> {
        let mut blocked: Option<Blocked> = None;
        for from in 0..self.targets.len() {
            if self.targets[from].batch.rows > 0
                && let Some(to) = self.place_with_room(from)
            {
                self.pass(from, to);
                blocked = self.targets[to].flush(now_ns, FlushPolicy::All, wake).or(blocked);
            }
            blocked = self.targets[from].flush(now_ns, FlushPolicy::All, wake).or(blocked);
        }
        // Blocked rows can go to any target that has no rows waiting, so room in any of those inboxes unblocks the
        // lane. A mark must stay with its target.
        let rows = self.targets.iter().find(|target| target.batch.rows > 0);
        if let Some((blocked, batch)) = blocked.as_mut().zip(rows.map(|target| &target.batch)) {
            let open = self.receiving().map(|to| &self.targets[to]).filter(|target| target.inbox.is_open());
            // The lane must wait for enough room to send a batch. Otherwise it would spin, and starve the receiver.
            let leaves = |target: &Target| {
                if target.batch.is_empty() { target.size_of(batch) } else { target.size_of(&target.batch) }
            };
            blocked.others = open.map(|target| (target.inbox.clone(), leaves(target))).collect();
        }
        blocked
    }

    /// Returns the targets that get rows, once for each of their tasks.
    fn receiving(&self) -> impl Iterator<Item = usize> {
        self.places.iter().map(|place| usize::from(place.target))
    }

    /// Returns the least loaded target that has nothing waiting, and has room for the batch of target `from`.
    fn place_with_room(&self, from: usize) -> Option<usize> {
        let batch = &self.targets[from].batch;
        let takes = |to: &usize| {
            let target = &self.targets[*to];
            *to != from && target.batch.is_empty() && target.inbox.has_room_for(target.size_of(batch))
        };
        self.receiving().filter(takes).min_by_key(|to| self.targets[*to].inbox.queued_rows())
    }

    /// Moves the waiting rows of one target to another, which has none.
    fn pass(&mut self, from: usize, to: usize) {
        let (mut batch, since_ns) = (std::mem::take(&mut self.targets[from].batch), self.targets[from].since_ns);
        let mark = batch.mark.take();
        let tasks = self.places.iter().filter(|place| usize::from(place.target) == to).map(|place| place.task);
        batch.routes.iter_mut().zip(tasks.cycle()).for_each(|(route, task)| route.task = task);
        let empty = std::mem::replace(&mut self.targets[to].batch, batch);
        self.targets[to].since_ns = since_ns;
        self.targets[from].batch = Batch { mark, ..empty };
    }

    /// Returns the indices of the consumer's tasks that get rows.
    fn receivers(&self, routing: &RoutingTable) -> Vec<u16> {
        let Subscribed { component, grouping, tasks, .. } = &self.subscribed;
        if !matches!(self.router, Router::Shuffle(_)) {
            return (0..number(tasks.len())).collect();
        }
        let near: Vec<_> = tasks.iter().map(|task| routing.to(*task).map(|way| way.nearness)).collect();
        let among = balanced_tasks(grouping, routing.is_local(*component), &near);
        // If no task has a route, rows wait until one does.
        if among.is_empty() { vec![0] } else { among }
    }

    fn keeps(&self, routing: &RoutingTable) -> bool {
        routing.keeps(self.subscribed.component, self.subscribed.prepared)
    }

    /// Replaces all targets with empty ones for these routes. If the lane must keep its old routes during a migration,
    /// all receivers map to the `lost` inbox instead.
    fn build_targets(&mut self, routing: &RoutingTable) {
        let keeps = self.keeps(routing);
        let receivers = if keeps { (0..number(self.tasks.len())).collect() } else { self.receivers(routing) };
        self.targets.clear();
        self.places.clear();
        let mut shared = false;
        for &receiver in &receivers {
            let way = routing.to(self.tasks[usize::from(receiver)]).filter(|_| !keeps);
            let inbox = way.map_or(if keeps { &routing.lost } else { &routing.nowhere }, |way| &way.inbox);
            let known = self.targets.iter().position(|target| Arc::ptr_eq(&target.inbox, inbox));
            let target = known.unwrap_or_else(|| {
                let held = way.is_none() && !keeps;
                let names = way.map_or_else(Names::default, |way| way.names.clone());
                self.targets.push(Target { held, ..self.subscribed.target(inbox.clone(), names, routing) });
                self.targets.len() - 1
            });
            shared |= way.map_or(receivers.len() > 1, |way| way.shared);
            self.places.push(Place { target: number(target), task: way.map_or(receiver, |way| way.at) });
        }
        self.add_silent_targets(routing);
        // Never reset this flag, because waiting rows may already have routes, and sending a route is always valid.
        self.routed |= self.router.is_keyed() || self.subscribed.sources.len() > 1 || shared;
        if let Router::Shuffle(dealer) = &mut self.router {
            *dealer = Shuffler::starting_at(receivers.len(), usize::from(self.subscribed.lane.0) % receivers.len());
        }
        self.by_group = self.router.groups().map_or_else(Box::default, |groups| {
            let chosen = |group| {
                let Place { target, task } = self.places[usize::from(groups.task_of(group))];
                Chosen { target, route: Route { task, group, source: 0 } }
            };
            (0..groups.groups()).map(|group| chosen(KeyGroup::new(group))).collect()
        });
        self.receivers = receivers;
    }

    /// Adds targets for the receivers that get no rows because other receivers are nearer. They still need this lane's
    /// marks.
    fn add_silent_targets(&mut self, routing: &RoutingTable) {
        if routing.is_local(self.subscribed.component) || self.keeps(routing) {
            return;
        }
        for way in self.tasks.iter().filter_map(|task| routing.to(*task)) {
            if !self.targets.iter().any(|target| Arc::ptr_eq(&target.inbox, &way.inbox)) {
                self.targets.push(self.subscribed.target(way.inbox.clone(), way.names.clone(), routing));
            }
        }
    }

    /// Switches to new routes. Waiting rows follow their tasks, and new targets get the floor and the watermark.
    pub fn reroute(
        &mut self,
        routing: &RoutingTable,
        width: usize,
        [floor, watermark]: [Option<Mark>; 2],
        now_ns: u64,
    ) {
        let is_lost = |target: &Target| target.held || target.inbox.is_left();
        for target in &mut self.targets {
            target.mark_sender = self.subscribed.mark_sender(&target.names, routing);
        }
        if self.keeps(routing) && !self.targets.iter().any(is_lost) {
            return;
        }
        self.targets.iter_mut().for_each(Target::wake_receiver);
        let (before, places) = (std::mem::take(&mut self.targets), self.places.clone());
        let was_routed = self.routed;
        self.build_targets(routing);
        let mut fresh = vec![true; self.targets.len()];
        let mut left = Vec::new();
        for (index, target) in before.into_iter().enumerate() {
            let stays = self.targets.iter().position(|to| Arc::ptr_eq(&to.inbox, &target.inbox));
            stays.into_iter().for_each(|to| self.targets[to].floor = target.floor);
            match stays {
                Some(to) if self.has_lost_tasks(index, to, &places) => {
                    // The tasks that remain at this target still need the mark.
                    fresh[to] = false;
                    self.targets[to].batch.mark = target.batch.mark;
                    left.push((number(index), target));
                }
                Some(to) => {
                    let Target { batch, since_ns, .. } = target;
                    fresh[to] = false;
                    (self.targets[to].batch, self.targets[to].since_ns) = (batch, since_ns);
                    if self.routed && !was_routed {
                        let rows = self.targets[to].batch.rows as usize;
                        self.targets[to].batch.routes.resize(rows, Route::FIRST);
                    }
                }
                None => left.push((number(index), target)),
            }
        }
        for (index, target) in left {
            self.redistribute(index, target.batch, &places, width, now_ns);
        }
        let marked = watermark.filter(|_| !self.feedback);
        for (target, _) in self.targets.iter_mut().zip(&fresh).filter(|(target, fresh)| **fresh && !target.held) {
            (target.floor, target.batch.mark) = (floor.filter(|_| !self.feedback), marked);
        }
    }

    /// Returns `true` if a target that remains no longer reaches one of its tasks.
    fn has_lost_tasks(&self, index: usize, to: usize, before: &[Place]) -> bool {
        let reached = |was: &&Place| self.places.iter().any(|is| usize::from(is.target) == to && is.task == was.task);
        before.iter().filter(|was| usize::from(was.target) == index).any(|was| !reached(&was))
    }

    /// Distributes the waiting rows of a target that has lost some or all of its tasks. Its mark is dropped: a new
    /// target gets the last watermark, and an existing one has its own copy.
    fn redistribute(&mut self, index: u16, mut batch: Batch, places: &[Place], width: usize, now_ns: u64) {
        let mut values = std::mem::take(&mut batch.values).into_iter();
        batch.more_anchors.sort_by_key(|(row, _)| *row);
        let mut further = std::mem::take(&mut batch.more_anchors).into_iter().peekable();
        for row in 0..batch.rows {
            let route = batch.route(row as usize);
            let to = match &mut self.router {
                Router::Shuffle(_) => row as usize % self.places.len(),
                _ => {
                    let was = |place: &Place| place.target == index && place.task == route.task;
                    places.iter().position(was).expect("a row was filled for a task of the consumer")
                }
            };
            let place = self.places[to];
            let target = &mut self.targets[usize::from(place.target)];
            target.open(now_ns);
            let row_values: Vec<Value> = values.by_ref().take(width).collect();
            target.batch.heap_bytes += row_values.iter().map(Value::heap_bytes).sum::<usize>();
            target.batch.values.extend(row_values);
            let at = target.batch.rows;
            let anchor = batch.anchors.get(row as usize).copied();
            target.push(anchor, self.routed.then_some(Route { task: place.task, ..route }));
            target.batch.behind.extend(squall_types::Behind::of(&batch.behind, row).map(|behind| (at, behind)));
            while let Some((_, anchor)) = further.next_if(|(of, _)| *of == row) {
                target.batch.more_anchors.push((at, anchor));
            }
        }
    }
}

fn number(n: usize) -> u16 {
    u16::try_from(n).expect("validation bounds tasks, and so lanes, to 65,535")
}
