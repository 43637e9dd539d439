//! A chain: a lane's first component and the bolts that read its batches by reference.
//!
//! Each step runs one node over a range of rows. The deepest node with rows left runs first, so a node appends to a
//! stream only after the chain has consumed its earlier rows. Full batches can be sent between steps. A chain is
//! synchronous and takes the time as an argument; only its driver awaits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall_component::api::Failure;
use squall_component::api::work::{Places, Rows};
use squall_component::clock::{Clock, ClockExt as _};
use squall_component::health::{Health, Stage};
use squall_component::inbox::WakeReceiver;
use squall_component::metrics::NodeMetricsExt as _;
use squall_component::output::{
    AckOut, Blocked, FlushPolicy, Moving, OutStream, RouteSubscriber, RoutingTable, Run, Senders,
};
use squall_component::task::TaskInfo;
use squall_component::token::Returns;
use squall_engine::state::TimeDomain;
use squall_types::{Batch, KeyGroup, Mark, OwnedTuple, Route, Schema, TaskId, Timestamp, Value};

use super::node::{Node, Stretch, TaskCell};
use crate::control::Control;
use crate::transport::LaneNumber;

/// An input of the chain's first node.
pub struct Intake {
    /// The schema of the input's stream.
    pub schema: Arc<Schema>,
    /// A local copy of `all`: the tasks of each sending lane. It is extended when a batch has an unknown sender.
    senders: Vec<Arc<[TaskId]>>,
    /// The shared list of the input's senders.
    all: Arc<Senders>,
    /// Whether its rows and watermarks belong to the rebuild of other components.
    is_bypassed: bool,
}

impl Intake {
    /// Creates an input with the senders in `all`.
    pub fn new(schema: Arc<Schema>, all: Arc<Senders>) -> Self {
        Self { schema, senders: all.tasks_from(0), all, is_bypassed: false }
    }

    #[cold]
    fn refresh(&mut self) {
        self.senders.extend(self.all.tasks_from(self.senders.len()));
    }
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The step executed some rows, and more may remain.
    Ran,
    /// The rows must wait for a task that restarts at this time, in nanoseconds.
    Restarting(u64),
    /// All rows are done.
    Idle,
}

/// The nodes of a lane, parents before children.
pub struct Chain {
    pub nodes: Vec<Node>,
    /// The parent node of each node, and the parent's stream that it reads. `None` for the head.
    parents: Vec<Option<(usize, usize)>>,
    pub run: Run,
    pub acks: AckOut,
    intakes: Vec<Intake>,
    batch: Option<Batch>,
    /// The subscription to routing changes, or `None` in a standalone slot.
    routing: Option<RouteSubscriber>,
    /// The migrating tasks in the latest routing table, kept until `newly_moving` takes them.
    moving: Option<Arc<Moving>>,
    /// For each of the slot's lanes, the tasks whose rows the routing table now sends to their new location.
    switched: Arc<BTreeMap<LaneNumber, BTreeSet<TaskId>>>,
    /// The time at which the last step ended, which counts as the start of the next.
    last_ns: u64,
    sent_ns: u64,
    /// Time spent on the head rows since the batch began.
    spent_ns: u64,
    turn: usize,
    /// The node that ran in the last step.
    stepped: usize,
    /// The last node that may have rows left.
    deepest: usize,
}

impl Chain {
    /// Creates a chain. The first node is the head, so `parents[0]` is `None`.
    pub fn new(
        nodes: Vec<Node>,
        parents: Vec<Option<(usize, usize)>>,
        intakes: Vec<Intake>,
        acks: AckOut,
        returns: Arc<Returns>,
        clock: Clock,
    ) -> Self {
        let mut run = Run::new(clock, returns);
        run.times.resize_with(nodes.len(), Default::default);
        Self {
            deepest: nodes.len() - 1,
            stepped: 0,
            nodes,
            parents,
            run,
            acks,
            intakes,
            batch: None,
            routing: None,
            moving: None,
            switched: Arc::default(),
            last_ns: 0,
            sent_ns: 0,
            spent_ns: 0,
            turn: 0,
        }
    }

    /// Drops the rows and watermarks of a node's input until [`end_bypass`](Self::end_bypass).
    pub fn bypass(&mut self, node: usize, input: usize) {
        if node == 0 {
            self.intakes[input].is_bypassed = true;
            return;
        }

        self.nodes[node].is_bypassed = true;
        for child in node + 1..self.nodes.len() {
            self.nodes[child].is_bypassed |= self.parents[child].is_some_and(|(it, _)| self.nodes[it].is_bypassed);
        }
    }

    /// Returns `true` if an input of the head is [bypassed](Self::bypass).
    #[inline]
    pub fn is_bypassed(&self, input: u16) -> bool {
        self.intakes[usize::from(input)].is_bypassed
    }

    /// Lets all nodes take their input again.
    pub fn end_bypass(&mut self) {
        for intake in &mut self.intakes {
            intake.is_bypassed = false;
        }
        for node in &mut self.nodes {
            node.is_bypassed = false;
        }
    }

    /// Subscribes the chain to routing changes.
    #[must_use]
    pub fn following(mut self, subscriber: RouteSubscriber, routing: &RoutingTable) -> Self {
        self.routing = Some(subscriber);
        self.learn_moving(routing);
        self
    }

    /// Returns the tasks of a bolt's lane whose new rows now go to their migration target. This includes tasks that the
    /// lane has already released.
    pub fn switched(&self, lane: LaneNumber) -> Option<&BTreeSet<TaskId>> {
        self.switched.get(&lane).filter(|_| !self.intakes.is_empty())
    }

    fn learn_moving(&mut self, routing: &RoutingTable) {
        self.switched = routing.gone.clone();
        // The end of a migration is learned from the senders' marks, not from the routing table.
        if !routing.moving.tasks.is_empty() {
            self.moving = Some(routing.moving.clone());
        }
    }

    /// Returns the migrating tasks, if a new routing table has listed any since the last call.
    pub fn newly_moving(&mut self) -> Option<Arc<Moving>> {
        self.refresh_routes();
        self.moving.take()
    }

    /// Applies the latest routing table, so that buffered rows go to each task's current location.
    #[inline]
    pub fn refresh_routes(&mut self) {
        if let Some(routing) = self.routing.as_mut().and_then(RouteSubscriber::newer) {
            self.apply_routes(&routing);
        }
    }

    #[cold]
    fn apply_routes(&mut self, routing: &RoutingTable) {
        self.nodes.iter_mut().for_each(|node| node.reroute(routing, self.last_ns, &mut self.acks));
        self.learn_moving(routing);
        self.acks.reroute(routing.acks.clone());
        if let Some(subscriber) = &self.routing {
            subscriber.follow();
        }
    }

    /// Waits until the routing table changes. Never completes in a standalone slot.
    pub fn routes_changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let routes_changed = self.routing.as_ref().map(RouteSubscriber::routes_changed);
        async move {
            match routes_changed {
                Some(routes_changed) => routes_changed.await,
                None => std::future::pending().await,
            }
        }
    }

    /// Counts a batch's rows and looks up its sender. Call this once for each batch, before any other method gets it.
    #[inline]
    pub fn begin_batch(&mut self, batch: &Batch) {
        self.nodes[0].metrics.take_rows(batch.input, batch.rows);
        let intake = &mut self.intakes[usize::from(batch.input)];
        if usize::from(batch.sender) >= intake.senders.len() {
            intake.refresh();
        }
    }

    /// Returns the tasks of a sender that [`begin_batch`](Self::begin_batch) has looked up.
    pub fn senders(&self, input: u16, sender: u16) -> &[TaskId] {
        &self.intakes[usize::from(input)].senders[usize::from(sender)]
    }

    /// Prepares all bolts.
    ///
    /// # Errors
    /// Returns the first task that fails, with its error.
    #[expect(clippy::result_large_err, reason = "this runs once, when the lane starts")]
    pub fn prepare(&mut self) -> Result<(), (TaskInfo, Failure)> {
        self.nodes.iter_mut().try_for_each(|node| node.prepare(&self.run.clock))
    }

    /// Reads the clock after a wait, so that the wait does not count as work. Returns the time.
    pub fn wake(&mut self) -> u64 {
        self.last_ns = self.run.clock.now_ns();
        self.last_ns
    }

    /// Returns the time at which the last step ended.
    pub fn now_ns(&self) -> u64 {
        self.last_ns
    }

    /// Starts work on a batch. The previous batch must be finished.
    pub fn begin(&mut self, mut batch: Batch) {
        std::mem::swap(&mut self.run.heads.anchors, &mut batch.anchors);
        std::mem::swap(&mut self.run.heads.more, &mut batch.more_anchors);
        self.sent_ns = batch.sent_ns;
        self.spent_ns = 0;
        self.nodes[0].cursor = 0;
        self.batch = Some(batch);
    }

    /// Routes the rows that leave the chain after a call of the head's spouts, which started at `began_ns`. Returns the
    /// time.
    pub fn spout_called(&mut self, began_ns: u64) -> u64 {
        self.sent_ns = began_ns;
        self.last_ns = self.run.clock.now_ns();
        let head = &mut self.nodes[0];
        head.route(self.last_ns, &mut self.acks, false);
        self.last_ns
    }

    /// Settles the finished batch and returns it. The batch still has its rows, so that the inbox can release their
    /// credit.
    pub fn end(&mut self) -> Option<Batch> {
        self.run.heads.settle(&mut self.acks);
        self.acks.touch(self.last_ns);
        let mut batch = self.batch.take()?;
        std::mem::swap(&mut self.run.heads.anchors, &mut batch.anchors);
        std::mem::swap(&mut self.run.heads.more, &mut batch.more_anchors);
        Some(batch)
    }

    /// Returns the cost per head row of the current batch so far, including the chained bolts.
    ///
    /// Returns `None` if no time has passed, as under simulated time, where every bolt would seem infinitely fast.
    pub fn head_row_cost_ns(&self) -> Option<u32> {
        let cost = self.spent_ns.checked_div(self.nodes[0].cursor as u64)?;
        (self.batch.is_some() && self.spent_ns > 0).then(|| u32::try_from(cost).unwrap_or(u32::MAX).max(1))
    }

    fn rows_left(&self, node: usize) -> usize {
        let rows = match self.parents[node] {
            Some(_) if self.nodes[node].is_bypassed => 0,
            Some((parent, stream)) => self.nodes[parent].outputs.streams[stream].rows,
            None => self.batch.as_ref().map_or(0, |batch| batch.rows),
        };
        rows as usize - self.nodes[node].cursor.min(rows as usize)
    }

    /// Runs a stretch of rows through the deepest node that has any.
    ///
    /// The overhead of a step must not grow with the chain's length. The overhead is counted in the next node's cost
    /// per row. A higher cost shortens that node's stretches, which causes even more steps.
    pub fn step(&mut self) -> Step {
        let Some(node) = (0..=self.deepest).rev().find(|node| self.rows_left(*node) > 0) else {
            self.deepest = self.nodes.len() - 1;
            for node in 0..self.nodes.len() {
                self.retire(node);
            }
            return Step::Idle;
        };
        self.retire(node);
        let children = self.nodes[node].outputs.streams.iter().flat_map(|stream| &stream.chained);
        (self.stepped, self.deepest) = (node, children.copied().fold(node, usize::max));
        let began = self.last_ns;
        self.run.began_ns = began;
        self.nodes[node].metrics.run_begins(began);
        let stretch = match self.parents[node] {
            None => self.run_head(began),
            Some((parent, stream)) => self.run_chained(node, parent, stream, began),
        };
        self.last_ns = self.run.clock.now_ns();
        let spent = self.last_ns - began;
        self.spent_ns += spent;
        let node = &mut self.nodes[node];
        node.metrics.run_ends(self.last_ns);
        node.route(self.last_ns, &mut self.acks, false);
        node.record(spent, Some(self.sent_ns), self.last_ns);
        match stretch {
            Stretch::Restarting(until) => {
                self.settle_finished();
                Step::Restarting(until)
            }
            Stretch::Done | Stretch::Full => Step::Ran,
        }
    }

    /// Acks or fails the head rows that no node has work left for, without waiting for the rest of the batch.
    #[cold]
    pub fn settle_finished(&mut self) {
        let mut finished = vec![true; self.run.heads.anchors.len()];
        let unread = self.nodes[0].cursor..self.nodes[0].cursor + self.rows_left(0);
        let chained = self.nodes.iter().zip(&self.parents).filter_map(|(node, parent)| {
            let (parent, stream) = (*parent)?;
            self.nodes[parent].outputs.streams[stream].heads.get(node.cursor..)
        });
        for head in chained.flatten().map(|head| *head as usize).chain(unread) {
            if let Some(finished) = finished.get_mut(head) {
                *finished = false;
            }
        }
        self.run.heads.settle_some(&finished, &mut self.acks);
        self.acks.touch(self.last_ns);
    }

    /// Tells the spouts whose tuples the lane has newly begun to hold that the lane is waiting for more tuples.
    pub fn request_more(&mut self) {
        self.run.take_held_spouts().for_each(|spout| self.acks.demand(spout));
    }

    /// Routes the output of a node once its chained bolts have consumed it, which frees its streams for new rows.
    fn retire(&mut self, node: usize) {
        let chained = |stream: &OutStream| stream.rows > 0 && !stream.chained.is_empty();
        if !self.nodes[node].outputs.streams.iter().any(chained) {
            return;
        }
        let children: Vec<usize> =
            self.nodes[node].outputs.streams.iter().flat_map(|stream| stream.chained.iter().copied()).collect();
        self.nodes[node].route(self.last_ns, &mut self.acks, true);
        for child in children {
            self.nodes[child].cursor = 0;
        }
    }

    fn run_head(&mut self, began: u64) -> Stretch {
        let Some(batch) = &self.batch else { return Stretch::Done };
        let intake = &self.intakes[usize::from(batch.input)];
        let sources = &intake.senders[usize::from(batch.sender)];
        let places =
            if batch.routes.is_empty() { Places::One(sources[0]) } else { Places::Routed(&batch.routes, sources) };
        let behind = &batch.behind;
        let rows = Rows { values: &batch.values, schema: &intake.schema, rows: batch.rows as usize, places, behind };
        self.run.began_ns = began;
        self.nodes[0].run(&rows, &mut self.run, &mut self.acks)
    }

    fn run_chained(&mut self, node: usize, parent: usize, stream: usize, began: u64) -> Stretch {
        let (parents, rest) = self.nodes.split_at_mut(node);
        let parent = &parents[parent];
        let stream = &parent.outputs.streams[stream];
        let node = &mut rest[0];
        self.turn += 1;
        let task = u16::try_from(node.in_turn(self.turn)).expect("tasks fit u16");
        let places = Places::Chained(task, &stream.heads, &stream.sources, &parent.outputs.task_ids);
        let behind = &stream.behind;
        let rows = Rows { values: &stream.values, schema: &stream.schema, rows: stream.rows as usize, places, behind };
        self.run.began_ns = began;
        node.run(&rows, &mut self.run, &mut self.acks)
    }

    /// Sends the batches that `policy` selects. Returns a receiver that had no room, if there is one.
    pub fn flush(&mut self, policy: FlushPolicy) -> Option<Blocked> {
        let now_ns = self.last_ns;
        let mut blocked = None;
        for node in &mut self.nodes {
            if let Some(at) = node.flush(now_ns, policy) {
                blocked = Some(at);
            }
        }
        match policy {
            FlushPolicy::All => self.acks.flush(now_ns, None, WakeReceiver::Now),
            FlushPolicy::Busy(age) | FlushPolicy::Older(age) => self.acks.flush(now_ns, Some(age), policy.wake()),
        }
        blocked
    }

    /// Sends the full or old batches of the node that has just run. Returns `false` if a receiver has no room.
    pub fn flush_step(&mut self, max_age_ns: u64) -> bool {
        let policy = FlushPolicy::Busy(max_age_ns);
        let blocked = self.nodes[self.stepped].flush(self.last_ns, policy);
        self.acks.flush(self.last_ns, Some(max_age_ns), policy.wake());
        blocked.is_none()
    }

    /// Restarts a node's panicked tasks. Returns the time of the next attempt if a task must still wait.
    pub fn restart(&mut self, node: usize) -> Option<u64> {
        self.nodes[node].restart(&self.run.clock, self.last_ns)
    }

    /// Ticks a node's tasks, which must all be running. [`step`](Self::step) processes the rows that they emit.
    pub fn tick(&mut self, node: usize) {
        let began = self.last_ns;
        self.run.began_ns = began;
        self.nodes[node].tick(&mut self.run, &mut self.acks);
        self.called(node, began);
    }

    /// Gives a node's task a kept row of one of its inputs. [`step`](Self::step) processes the rows that it emits.
    ///
    /// The chain must be idle. Returns `false` if the task cannot take the row now.
    pub fn resend(&mut self, node: usize, input: usize, route: Route, values: &[Value]) -> bool {
        let schema = match self.parents[node] {
            Some((parent, stream)) => self.nodes[parent].outputs.streams[stream].schema.clone(),
            None => self.intakes[input].schema.clone(),
        };
        // The row's sender is not known any more.
        let sources = self.nodes[node].outputs.task_ids.clone();
        let places = Places::Routed(std::slice::from_ref(&route), &sources);
        let rows = Rows { values, schema: &schema, rows: 1, places, behind: &[] };

        let began = self.last_ns;
        self.run.began_ns = began;
        let cursor = std::mem::take(&mut self.nodes[node].cursor);
        self.nodes[node].run(&rows, &mut self.run, &mut self.acks);
        let has_taken = std::mem::replace(&mut self.nodes[node].cursor, cursor) == 1;

        self.called(node, began);
        has_taken
    }

    /// Passes a watermark to a node's tasks, which must all be running.
    pub fn watermark(&mut self, node: usize, to: Timestamp) {
        let began = self.last_ns;
        self.run.began_ns = began;
        self.nodes[node].watermark(to, &mut self.run, &mut self.acks);
        self.called(node, began);
    }

    /// Raises a node's watermark without calling its tasks. Returns `false` if it was already that high.
    pub fn raise_watermark(&mut self, node: usize, to: Timestamp) -> bool {
        !self.nodes[node].is_bypassed && self.run.times[node].raise(to)
    }

    /// Records the event-time mark that a node has received. Raising the node's watermark is a separate step.
    pub fn note_mark(&mut self, node: usize, received: Mark) {
        if self.nodes[node].is_bypassed {
            return;
        }

        let (now, times) = (self.run.clock.timestamp(self.last_ns), &mut self.run.times[node]);
        match received {
            Mark::Floor(floor) => return times.report_floor(floor),
            Mark::Rewind(to) => times.rewind(to),
            _ => self.nodes[node].metrics.event_times().set(received),
        }
        times.set_idle(received.is_idle(), now);
    }

    /// Calls `flush` on a node's tasks. Returns `true` if they emitted rows, which [`step`](Self::step) then processes.
    pub fn flush_bolts(&mut self, node: usize) -> bool {
        let began = self.last_ns;
        self.run.began_ns = began;
        let emitted = self.nodes[node].flush_bolts(&mut self.run, &mut self.acks);
        if emitted {
            self.called(node, began);
        }
        emitted
    }

    /// Returns the current time of a domain if a timer in it is due.
    ///
    /// Only the first node can have timers, because a chained bolt is never keyed.
    #[inline]
    pub fn due_timers(&mut self, domain: TimeDomain) -> Option<Timestamp> {
        let next = self.nodes[0].next_timer(domain)?;
        let now = match domain {
            TimeDomain::Event => self.run.times[0].watermark()?,
            _ => self.run.clock.timestamp(self.last_ns),
        };
        (next <= now).then_some(now)
    }

    /// Returns the time at which the next processing-time timer is due, on the process clock.
    pub fn timer_deadline_ns(&mut self) -> Option<u64> {
        /// Caps the wait, so that the deadline cannot overflow. The lane computes it again when it wakes.
        const LONGEST_US: i64 = 3_600_000_000;
        /// The interval between checks of the system clock, which may be set forward past a timer, and of held timers.
        const RECHECK_US: i64 = 1_000_000;
        if self.nodes[0].holds_timers {
            return Some(self.last_ns + RECHECK_US.unsigned_abs() * 1_000);
        }

        let longest_us = if self.run.clock.can_jump() { RECHECK_US } else { LONGEST_US };
        let next = self.nodes[0].next_timer(TimeDomain::Processing)?;
        let wait_us = next.micros().saturating_sub(self.run.clock.timestamp(self.last_ns).micros());
        Some(self.last_ns + wait_us.clamp(0, longest_us).unsigned_abs() * 1_000)
    }

    /// Fires a bounded number of timers up to `until`. [`step`](Self::step) processes the rows that they emit.
    pub fn fire_timers(&mut self, domain: TimeDomain, until: Timestamp) {
        let began = self.last_ns;
        self.run.began_ns = began;
        self.nodes[0].fire_timers(domain, until, &mut self.run, &mut self.acks);
        self.called(0, began);
    }

    fn called(&mut self, node: usize, began: u64) {
        self.deepest = self.nodes.len() - 1;
        self.last_ns = self.run.clock.now_ns();
        let node = &mut self.nodes[node];
        node.route(self.last_ns, &mut self.acks, false);
        node.record(self.last_ns - began, None, self.last_ns);
    }

    /// Appends a mark to every edge that leaves the chain. All earlier rows must have been flushed.
    pub fn mark(&mut self, mark: Mark) {
        for node in 0..self.nodes.len() {
            if !self.nodes[node].is_bypassed || matches!(mark, Mark::Barrier(_)) {
                let mark = self.mark_from(node, mark);
                self.nodes[node].outputs.mark(mark);
            }
        }
    }

    /// Turns an idle mark into a watermark if the head has pending event-time timers, so that their output is not late.
    pub fn keep_active(&mut self, mark: Mark) -> Mark {
        let head = &mut self.nodes[0];
        if mark.is_idle() && head.emits_on_event_timers && head.next_timer(TimeDomain::Event).is_some() {
            return Mark::Watermark(mark.watermark().unwrap_or(Timestamp::MIN));
        }

        mark
    }

    /// Returns the mark that a node receives when the head receives `mark`.
    pub fn mark_for(&self, node: usize, mark: Mark) -> Mark {
        self.parents[node].map_or(mark, |(parent, _)| self.mark_from(parent, mark))
    }

    /// Returns the mark that a node forwards when the head receives `mark`.
    fn mark_from(&self, node: usize, mark: Mark) -> Mark {
        let delayed = |to| if to == Timestamp::MAX { to } else { to - self.nodes[node].watermark_delay };
        match self.mark_for(node, mark) {
            Mark::Floor(to) => Mark::Floor(delayed(to)),
            Mark::Rewind(to) => Mark::Rewind(delayed(to)),
            other => other.map_watermark(delayed),
        }
    }

    /// Acks or fails the tuples whose tokens have been returned.
    pub fn take_returns(&mut self) {
        let returned_value = self.run.returns.take();
        returned_value.extended.into_iter().for_each(|root| self.acks.extend(root));
        for returned in returned_value.returned {
            for anchor in &returned.anchors {
                if returned.acked {
                    self.acks.ack(*anchor);
                } else {
                    self.acks.fail(anchor.root, None);
                }
            }
            self.run.give_back(returned.node, returned.task);
            self.run.open_tokens.iter_mut().for_each(|open| *open -= 1);
            let node = &self.nodes[usize::from(returned.node)];
            if !returned.acked {
                node.roll_back(returned.task.map_or(0, usize::from), "a token was failed or dropped");
            }
            let mut metrics = node.metrics.tasks();
            let Some(task) = returned.task.and_then(|task| metrics.get_mut(usize::from(task))) else { continue };
            if returned.acked {
                task.acked += 1;
                task.process.record(self.last_ns.saturating_sub(returned.taken_ns), 1);
            } else {
                task.failed += 1;
            }
        }
        self.acks.touch(self.last_ns);
    }

    /// Records the time that the lane has waited for a full receiver.
    pub fn add_blocked_ns(&self, ns: u64) {
        self.nodes.iter().for_each(|node| node.metrics.add_blocked_ns(ns));
    }

    /// Returns a copy of a batch's row, and the index of its receiving task.
    pub fn own_row(&self, batch: &Batch, row: usize) -> (OwnedTuple, u16) {
        let intake = &self.intakes[usize::from(batch.input)];
        let route = batch.route(row);
        let source = intake.senders[usize::from(batch.sender)][usize::from(route.source)];
        (OwnedTuple::new(batch.row(row).into(), intake.schema.clone(), source, route.group), route.task)
    }

    /// Restarts the bolt tasks for which a kill was requested.
    pub fn follow_kills(&mut self, control: &Control) {
        let owns = |task| self.nodes.iter().any(|node| node.tasks.iter().any(|cell| cell.info.task == task));
        for task in control.take_kills(owns) {
            for node in &mut self.nodes {
                if let Some(index) = node.tasks.iter().position(|cell| cell.info.task == task) {
                    node.kill(index, &self.run.clock);
                }
            }
        }
    }

    /// Returns `true` if any of these tasks holds tuples that it has not acked or failed.
    pub fn keeps(&self, tasks: &BTreeSet<TaskId>) -> bool {
        self.nodes.iter().zip(0u16..).any(|(node, number)| {
            let cells = node.tasks.iter().zip(0u16..).filter(|(cell, _)| tasks.contains(&cell.info.task));
            cells.into_iter().any(|(_, at)| self.run.keeps(number, at))
        })
    }

    /// Returns the node of a synchronous bolt's task, and the task's index there.
    pub fn find(&mut self, task: TaskId) -> Option<(&mut Node, usize)> {
        self.nodes
            .iter_mut()
            .find_map(|node| node.tasks.iter().position(|cell| cell.info.task == task).map(|index| (node, index)))
    }

    /// Returns the key groups in which a task has state.
    pub fn held_groups(&mut self, task: TaskId) -> BTreeSet<KeyGroup> {
        self.find(task).map_or_default(|(node, index)| node.tasks[index].state().held_groups())
    }

    /// Cleans up and removes a bolt's task that has moved away.
    pub fn release(&mut self, task: TaskId, health: &Health) {
        if let Some((node, index)) = self.find(task) {
            let _call = health.enter(&node.component, Stage::Cleanup);
            node.release(index);
        }
    }

    /// Returns `true` if all bolt tasks have moved away.
    pub fn has_no_tasks(&self) -> bool {
        self.nodes.iter().all(|node| node.tasks.iter().all(TaskCell::is_gone))
    }

    /// Calls `cleanup` on all bolts.
    pub fn cleanup(&mut self) {
        self.nodes.iter_mut().for_each(Node::cleanup);
    }
}
