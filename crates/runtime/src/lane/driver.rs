//! The run loop that all lanes share: commands, marks, ticks, timers, flushing and the release of tasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use squall_component::api::Failure;
use squall_component::clock::Clock;
use squall_component::health::Stage;
use squall_component::metrics::UserMetricsExt as _;
use squall_component::output::FlushPolicy;
use squall_component::program::StartError;
use squall_component::source::Followers;
use squall_component::task::TaskInfo;
use squall_engine::state::TimeDomain;
use squall_types::{Mark, TaskId, Timestamp};
use tokio::time::sleep_until;
use tracing::Instrument as _;

use super::chain::{Chain, Step};
use super::checkpoint::{HeadEntries, LaneCheckpoints};
use super::expiry::Expiry;
use super::mailbox::LaneEvent;
use super::rebuild::Ceiling;
use super::transfer::Transfer;
use crate::control::{Control, Phase};

/// A partial batch is sent once its first row is this old, or [later](FlushPolicy::for_fan_out) on a wide edge.
pub const MAX_AGE_NS: u64 = 1_000_000;
/// A lane yields its core after this much work.
const TURN_NS: u64 = 100_000;
/// A batch is interrupted after this much work to deliver acks, ticks and commands.
const SLOW_BATCH_NS: u64 = 10_000_000;
/// A busy lane calls its bolts' `flush` this often.
const FLUSH_NS: u64 = 100_000_000;
/// A blocked lane updates its metrics at least this often.
const BLOCKED_NS: u64 = 500_000_000;

/// The result of preparing a lane. The error names the first task that failed.
pub type Prepared = Result<(), (TaskInfo, Failure)>;

/// The tick schedule of one node.
#[derive(Clone, Copy, Debug)]
pub struct Tick {
    pub node: usize,
    pub every_ns: u64,
    pub next_ns: u64,
}

impl Tick {
    /// Returns `true` and schedules the next tick if one is due. Missed ticks are skipped.
    fn fire(&mut self, now_ns: u64) -> bool {
        let due = now_ns >= self.next_ns;
        if due {
            self.next_ns += self.every_ns * (1 + (now_ns - self.next_ns) / self.every_ns);
        }
        due
    }
}

/// A call that goes to all tasks of a node.
#[derive(Clone, Copy, Debug)]
pub enum Callback {
    Tick,
    Watermark(Timestamp),
}

/// The first operator of a lane. The defaults suit a synchronous bolt, whose tasks the chain runs itself.
pub trait Head: Sized {
    /// Prepares the head's own tasks.
    async fn prepare(_lane: &mut Lane<Self>) -> Prepared {
        Ok(())
    }

    /// Does one unit of work. Returns `false` if there was none.
    async fn work(lane: &mut Lane<Self>) -> bool;

    /// Waits for work, a notification or the deadline.
    async fn idle(lane: &mut Lane<Self>, deadline_ns: Option<u64>);

    /// Delivers a callback to a node. Returns `false` if the slot stops first.
    async fn call(lane: &mut Lane<Self>, node: usize, callback: Callback) -> bool {
        lane.call_chain(node, callback).await
    }

    /// Waits while the lane is blocked, and returns when [`service`](Self::service) has something to do.
    async fn blocked(&mut self, _clock: Clock) {
        std::future::pending::<()>().await;
    }

    /// Does the urgent work that must continue while the lane is blocked or in a slow batch. The lane was just blocked
    /// for `waited_ns`.
    fn service(&mut self, chain: &Chain, control: &Control, waited_ns: u64);

    /// Returns `true` if the head has more rows for its bolts before they are flushed.
    fn is_gathering(&self) -> bool {
        false
    }

    /// Returns `true` if the head's bolts have rows, but fewer than they can process at once.
    fn has_spare_capacity(&self) -> bool {
        false
    }

    /// Called after the first node's bolts have been flushed.
    fn flushed(&mut self, _chain: &Chain) {}

    /// Restores the head's own tasks from the generation's checkpoint.
    async fn restore(_lane: &mut Lane<Self>, _checkpoints: &LaneCheckpoints) -> Result<(), StartError> {
        Ok(())
    }

    /// Brings the head's own tasks to a barrier and saves them. Returns `None` if the slot stops or a task fails.
    async fn save(lane: &mut Lane<Self>, checkpoints: &LaneCheckpoints, _number: u64) -> Option<HeadEntries> {
        let head = &lane.chain.nodes[0];
        let own = head.outputs.task_ids.iter().filter(|_| head.tasks.is_empty());
        Some(HeadEntries { entries: own.map(|task| checkpoints.entry(*task)).collect(), all_assigned: true })
    }

    /// Winds down tasks that are leaving. Returns `true` once they have no work in flight.
    fn quiesce(&mut self, _tasks: &BTreeSet<TaskId>, _now_ns: u64) -> bool {
        true
    }

    /// Closes those of the head's own tasks that are leaving. Returns `true` if none remains.
    async fn release(_lane: &mut Lane<Self>, _tasks: &BTreeSet<TaskId>) -> bool {
        true
    }

    /// Closes the head's own tasks and its inbox.
    async fn close(lane: &mut Lane<Self>);
}

/// Drives a head and the chain behind it.
pub struct Lane<H> {
    pub(super) head: H,
    pub(super) chain: Chain,
    pub(super) control: Arc<Control>,
    pub(super) transfer: Transfer,
    pub(super) checkpoints: Option<LaneCheckpoints>,
    /// Set until the first barrier of a rebuild.
    pub(super) ceiling: Option<Ceiling>,
    /// The sources that follow the head's watermark, if there are any.
    pub(super) followers: Option<Followers>,
    pub(super) ticks: Vec<Tick>,
    pub(super) turn_began_ns: u64,
    /// When the bolts' `flush` was last called.
    pub(super) flushed_ns: u64,
    /// Whether the lane handled its commands and tokens in the middle of this iteration. If so, it may have new work
    /// and must not go idle.
    pub(super) serviced: bool,
    pub(super) expiry: Expiry,
    /// Whether the lane has run no rows since it was idle for [`MAX_AGE_NS`]. At such a low rate, batches do not fill, so
    /// the next output is sent before the lane's bookkeeping.
    pub(super) has_rested: bool,
}

impl<H: Head> Lane<H> {
    /// Creates a lane whose tasks are not prepared yet.
    pub fn new(head: H, chain: Chain, control: Arc<Control>, ticks: Vec<Tick>, transfer: Transfer) -> Self {
        Self {
            head,
            chain,
            control,
            transfer,
            checkpoints: None,
            ceiling: None,
            followers: None,
            ticks,
            turn_began_ns: 0,
            flushed_ns: 0,
            serviced: false,
            expiry: Expiry::default(),
            has_rested: false,
        }
    }

    /// Makes the lane publish its watermark to the slot's sources.
    #[must_use]
    pub fn with_followers(self, followers: Option<Followers>) -> Self {
        Self { followers, ..self }
    }

    /// Prepares the chained bolts, then the head.
    #[expect(clippy::result_large_err, reason = "a lane is prepared once")]
    pub async fn prepare(&mut self) -> Prepared {
        for node in &mut self.chain.nodes {
            let _call = self.control.health.enter(&node.component, Stage::Prepare);
            node.prepare(&self.chain.run.clock)?;
        }
        let _call = self.control.health.enter(&self.chain.nodes[0].component, Stage::Prepare);
        H::prepare(self).await
    }

    /// Runs until the slot stops, all tasks have left, or the migration that created the lane is cancelled.
    pub async fn run(mut self) {
        self.await_start().await;
        self.await_state().await;
        loop {
            self.service(0);
            self.serviced = false;
            if self.is_stopping() || self.transfer.is_cancelled() || self.release().await {
                break;
            }
            if let Some(mark) = self.transfer.take_deferred(&self.chain) {
                self.pass_watermark(mark).await;
            }
            self.chain.follow_kills(&self.control);
            let busy = H::work(&mut self).await;
            self.tick().await;
            let busy = self.fire_due_timers().await || busy;
            let busy = self.has_offers() && Box::pin(self.resend_offers()).await || busy;
            if !busy {
                self.flush_before_idle().await;
            } else if self.chain.now_ns() >= self.flushed_ns + FLUSH_NS && !self.head.is_gathering() {
                self.chain.run.is_busy_flush = true;
                self.flush_bolts().await;
                self.chain.run.is_busy_flush = false;
            }
            if busy { self.yield_if_due().await } else { self.idle().await }
        }
        let call = self.control.health.enter(&self.chain.nodes[0].component, Stage::Cleanup);
        H::close(&mut self).await;
        drop(call);
        for node in &mut self.chain.nodes {
            let _call = self.control.health.enter(&node.component, Stage::Cleanup);
            node.cleanup();
            if self.transfer.is_cancelled() {
                node.outputs.task_ids.iter().for_each(|task| node.user_metrics.retire(*task));
            }
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.control.phase() == Phase::Stopping
    }

    fn begin_turn(&mut self) {
        self.turn_began_ns = self.chain.wake();
    }

    /// Waits until incoming tasks have received their state. The inbox is not read meanwhile, so senders wait.
    async fn await_state(&mut self) {
        loop {
            self.begin_turn();
            self.chain.refresh_routes();
            self.transfer.handle_commands(&mut self.chain, &self.control.health);
            if !self.transfer.is_waiting() || self.is_stopping() {
                return self.begin_turn();
            }
            self.transfer.mailbox.notified().await;
            tokio::task::yield_now().await;
        }
    }

    /// Handles everything that must not wait for rows: routes, tokens, commands, and a spout's acks and timeouts.
    fn service(&mut self, waited_ns: u64) {
        self.serviced = true;
        self.update_expiry();
        self.chain.nodes[0].follow_phase(self.control.phase());
        self.chain.refresh_routes();
        self.chain.take_returns();
        self.transfer.handle_commands(&mut self.chain, &self.control.health);
        self.head.service(&self.chain, &self.control, waited_ns);
    }

    /// Sends everything and waits for work.
    async fn idle(&mut self) {
        self.chain.request_more();
        self.send(FlushPolicy::All).await;
        if self.serviced {
            return self.yield_if_due().await;
        }
        let ticks = self.ticks.iter().map(|tick| tick.next_ns);
        let timer_ns = self.chain.timer_deadline_ns().filter(|_| !self.is_frozen());
        let flushes = self.chain.nodes.iter().filter_map(|node| node.spacing?.due_ns());
        let deadline_ns = ticks.chain(timer_ns).chain(flushes).chain(self.transfer.deadline_ns()).min();
        let began_ns = self.chain.now_ns();
        H::idle(self, deadline_ns).await;
        self.begin_turn();
        self.has_rested = self.turn_began_ns.saturating_sub(began_ns) >= MAX_AGE_NS;
    }

    /// Yields the core if the lane has used up its time slice.
    pub(super) async fn yield_if_due(&mut self) {
        if self.chain.now_ns().saturating_sub(self.turn_began_ns) >= TURN_NS {
            self.send(FlushPolicy::Older(MAX_AGE_NS)).await;
            tokio::task::yield_now().await;
            self.begin_turn();
        }
    }

    /// Sends the batches that `policy` selects. Waits while a receiver is full.
    pub(super) async fn send(&mut self, policy: FlushPolicy) {
        while self.chain.flush(policy).is_some() {
            let Some(blocked) = self.chain.flush(FlushPolicy::All) else { continue };
            self.set_blocked(true);
            let waited_ns = self.block_on(blocked.room(), u64::MAX).await;
            self.set_blocked(false);
            blocked.inbox.add_blocked_ns(waited_ns);
            self.chain.add_blocked_ns(waited_ns);
        }
    }

    fn set_blocked(&self, blocked: bool) {
        self.checkpoints.iter().for_each(|checkpoints| checkpoints.status.blocked.store(blocked, Ordering::Relaxed));
    }

    /// Waits until a token returns, a tick or timer is due, or `until_ns` has passed, and then runs the due ticks and
    /// timers. They run even before a final barrier, because they may ack the tokens for which that barrier waits.
    pub(super) async fn await_callbacks(&mut self, until_ns: u64) {
        let due = self.ticks.iter().map(|tick| tick.next_ns).chain(self.chain.timer_deadline_ns());
        self.block_on(std::future::pending(), due.fold(until_ns, u64::min)).await;
        for index in 0..self.ticks.len() {
            let node = self.ticks[index].node;
            if self.ticks[index].fire(self.chain.now_ns()) {
                self.call_chain(node, Callback::Tick).await;
            }
        }
        if let Some(until) = self.chain.due_timers(TimeDomain::Processing) {
            self.fire_timers(TimeDomain::Processing, until).await;
        }
    }

    /// Waits out a task's restart delay. Returns `false` if the slot stops first.
    pub(super) async fn back_off(&mut self, until_ns: u64) -> bool {
        let control = self.control.clone();
        while self.chain.now_ns() < until_ns && !self.is_stopping() {
            self.send(FlushPolicy::All).await;
            self.block_on(control.stopping(), until_ns).await;
        }

        !self.is_stopping()
    }

    /// Waits for `event`, `until_ns` or anything that needs service. Returns the time waited.
    pub(super) async fn block_on(&mut self, event: impl Future<Output = ()>, until_ns: u64) -> u64 {
        let (clock, began_ns) = (self.chain.run.clock, self.chain.now_ns());
        let until_ns = self.transfer.next_check_ns().into_iter().fold(until_ns.min(began_ns + BLOCKED_NS), u64::min);
        tokio::select! {
            biased;
            () = event => {}
            () = self.chain.routes_changed() => {}
            () = self.transfer.mailbox.notified() => {}
            () = self.head.blocked(clock) => {}
            () = sleep_until(clock.instant(until_ns)) => {}
        }
        let waited_ns = self.chain.wake() - began_ns;
        self.service(waited_ns);
        waited_ns
    }

    /// Runs the chain until all its rows are done. Returns `false` if the slot stops first.
    pub(super) async fn pump(&mut self) -> bool {
        let mut interrupt_ns = self.chain.now_ns() + SLOW_BATCH_NS;
        loop {
            match self.chain.step() {
                Step::Ran if self.chain.now_ns() >= interrupt_ns => interrupt_ns = self.interrupt().await,
                Step::Ran if self.chain.flush_step(MAX_AGE_NS) => {}
                Step::Ran => self.send(FlushPolicy::Busy(MAX_AGE_NS)).await,
                Step::Restarting(until_ns) => _ = self.back_off(until_ns).await,
                Step::Idle => {
                    if std::mem::take(&mut self.has_rested) {
                        // A batch whose receiver is full stays for the next call of `send`.
                        let _ = self.chain.flush(FlushPolicy::All);
                    }
                    return true;
                }
            }
            self.yield_if_due().await;
            if self.is_stopping() {
                return false;
            }
        }
    }

    /// Interrupts a slow batch to ack its finished rows and deliver ticks. Returns the time of the next interruption.
    async fn interrupt(&mut self) -> u64 {
        let began_ns = self.chain.now_ns();
        self.chain.settle_finished();
        let is_frozen = self.is_frozen();
        for tick in &mut self.ticks {
            if self.chain.nodes[tick.node].can_tick_in_batch() && tick.fire(began_ns) && !is_frozen {
                self.chain.tick(tick.node);
            }
        }
        self.service(0);
        // Rows get at least half of the time, however slow the ticks are.
        let spent_ns = self.chain.wake() - began_ns;
        self.send(FlushPolicy::Older(0)).await;
        self.chain.now_ns() + spent_ns.max(SLOW_BATCH_NS)
    }

    async fn tick(&mut self) {
        for index in 0..self.ticks.len() {
            let node = self.ticks[index].node;
            if !self.is_stopping() && self.ticks[index].fire(self.chain.now_ns()) && !self.is_frozen() {
                H::call(self, node, Callback::Tick).await;
            }
        }
    }

    /// Waits until a node's panicked tasks run again. Returns `false` if the slot stops first.
    async fn await_restart(&mut self, node: usize) -> bool {
        while let Some(until_ns) = self.chain.restart(node) {
            if !self.back_off(until_ns).await {
                return false;
            }
        }
        true
    }

    /// Processes the output of a callback. Returns `false` if the slot stops first.
    pub(super) async fn finish_call(&mut self) -> bool {
        let finished = self.pump().await;
        if finished {
            self.chain.end();
        }
        finished
    }

    /// Calls a node's synchronous bolts and processes their output. Returns `false` if the slot stops first.
    async fn call_chain(&mut self, node: usize, callback: Callback) -> bool {
        if !self.await_restart(node).await {
            return false;
        }
        match callback {
            Callback::Tick => self.chain.tick(node),
            Callback::Watermark(to) => self.chain.watermark(node, to),
        }
        self.finish_call().await
    }

    /// Calls `flush` on all bolts, parents first, and processes their output.
    pub(super) async fn flush_bolts(&mut self) {
        self.flushed_ns = self.chain.now_ns();
        for node in 0..self.chain.nodes.len() {
            if !self.flush_node(node).await {
                return;
            }
        }
    }

    /// Like [`flush_bolts`](Self::flush_bolts), but skips the bolts whose next flush is not due.
    async fn flush_before_idle(&mut self) {
        self.flushed_ns = self.chain.now_ns();
        for node in 0..self.chain.nodes.len() {
            let waits = self.chain.nodes[node].spacing.is_some_and(|it| it.waits(self.flushed_ns));
            if !waits && !self.flush_node(node).await {
                return;
            }
        }
    }

    /// Calls `flush` on a node's bolts and processes their output. Returns `false` if the slot stops first.
    async fn flush_node(&mut self, node: usize) -> bool {
        // The spouts would take a long call for a full queue, and admit too few rows for the next one.
        if node == 0 && self.head.has_spare_capacity() {
            self.chain.request_more();
            self.send(FlushPolicy::All).await;
        }
        if !self.is_stopping() && self.chain.flush_bolts(node) && self.finish_call().await {
            self.send(FlushPolicy::Busy(MAX_AGE_NS)).await;
        }
        if node == 0 {
            self.head.flushed(&self.chain);
        }
        !self.is_stopping()
    }

    /// Fires the timers that have become due between two batches. Returns `true` if any fired.
    async fn fire_due_timers(&mut self) -> bool {
        let mut fired = false;
        for domain in [TimeDomain::Event, TimeDomain::Processing] {
            if let Some(until) = self.chain.due_timers(domain)
                && !self.is_frozen()
            {
                fired = true;
                self.fire_timers(domain, until).await;
            }
        }
        fired
    }

    /// Fires timers up to `until` for at most [`SLOW_BATCH_NS`]. Sends their output after each step, so that it stays
    /// bounded. Returns `false` if the slot stops first.
    pub(super) async fn fire_timers(&mut self, domain: TimeDomain, until: Timestamp) -> bool {
        let end_ns = self.chain.now_ns() + SLOW_BATCH_NS;
        while self.chain.nodes[0].next_timer(domain).is_some_and(|at| at <= until) && self.chain.now_ns() < end_ns {
            if self.is_stopping() || !self.await_restart(0).await {
                return false;
            }
            self.chain.fire_timers(domain, until);
            if !self.finish_call().await {
                return false;
            }
            self.send(FlushPolicy::Busy(MAX_AGE_NS)).await;
            self.yield_if_due().await;
        }
        true
    }

    /// Raises a node's watermark, fires its timers and calls its tasks. Returns `false` if the slot stops first.
    async fn deliver_watermark(&mut self, node: usize, to: Timestamp) -> bool {
        // Ignore a watermark that has not risen. A sender repeats it when it becomes idle or active.
        if !self.chain.raise_watermark(node, to) {
            return true;
        }
        while node == 0 && self.chain.due_timers(TimeDomain::Event).is_some() {
            if !self.fire_timers(TimeDomain::Event, to).await {
                return false;
            }
            self.service(0);
        }
        H::call(self, node, Callback::Watermark(to)).await
    }

    /// Handles a mark that all senders have reached.
    pub(super) async fn pass_mark(&mut self, mark: Mark) {
        let mark = self.ceiling.as_mut().map_or(mark, |ceiling| ceiling.lower(mark));
        match (mark, &self.checkpoints) {
            (Mark::Barrier(number), Some(checkpoints)) => {
                let checkpoints = checkpoints.clone();
                let (component, task) = &checkpoints.status.head;
                let span = tracing::debug_span!("checkpoint", number, %component, task = task.get());
                Box::pin(self.reach_barrier(&checkpoints, number).instrument(span)).await;
            }
            (Mark::Barrier(_), None) => {
                self.chain.run.is_at_barrier = true;
                self.flush_bolts().await;
                while std::mem::take(&mut self.chain.run.must_flush_again) {
                    self.yield_if_due().await;
                    self.flush_bolts().await;
                }
                self.chain.run.is_at_barrier = false;
                self.forward_mark(mark).await;
            }
            (Mark::Floor(_) | Mark::Rewind(_), _) => {
                for node in 0..self.chain.nodes.len() {
                    self.chain.note_mark(node, self.chain.mark_for(node, mark));
                }
                self.transfer.rewind_deferred(mark);
                self.forward_mark(mark).await;
            }
            _ => self.pass_watermark(mark).await,
        }
        if let Some(followers) = &self.followers {
            followers.publish(self.chain.run.times[0].watermark());
        }
    }

    /// Delivers a mark to every node, parents first, and forwards it behind their output.
    pub(super) async fn pass_watermark(&mut self, mut mark: Mark) {
        let is_event_time = mark.is_event_time();
        if is_event_time {
            self.chain.refresh_routes();
            if self.transfer.defer(&self.chain, mark) {
                return;
            }
        }
        for node in 0..self.chain.nodes.len() {
            let waits = self.chain.nodes[node].spacing.is_some_and(|it| it.waits_during(mark, self.chain.now_ns()));
            if !waits && !self.flush_node(node).await {
                return;
            }
            let received = self.chain.mark_for(node, mark);
            if is_event_time {
                self.chain.note_mark(node, received);
            }
            if let Some(to) = received.watermark()
                && !self.deliver_watermark(node, to).await
            {
                return;
            }
            if node == 0 {
                mark = self.chain.keep_active(mark);
            }
        }
        self.forward_mark(mark).await;
    }

    /// Sends all output, followed by a mark.
    pub(super) async fn forward_mark(&mut self, mark: Mark) {
        self.send(FlushPolicy::All).await;
        self.chain.mark(mark);
        self.send(FlushPolicy::All).await;
    }

    /// Quiesces, snapshots and closes the tasks that are leaving. Returns `true` if the lane has no task left.
    async fn release(&mut self) -> bool {
        if self.transfer.is_releasing() {
            self.flush_bolts().await;
        }
        let now_ns = self.chain.now_ns();
        let Some(tasks) = self.transfer.take_quiesced(&self.chain, |tasks| self.head.quiesce(tasks, now_ns)) else {
            return false;
        };
        for &task in &tasks {
            self.transfer.move_event_time(&self.chain, task);
            for group in self.chain.held_groups(task) {
                self.transfer.move_out(&mut self.chain, task, group);
                self.chain.wake();
                self.yield_if_due().await;
            }
            self.chain.release(task, &self.control.health);
        }
        let call = self.control.health.enter(&self.chain.nodes[0].component, Stage::Cleanup);
        let head_is_gone = H::release(self, &tasks).await;
        drop(call);
        self.transfer.retire(&self.chain, &tasks);
        // The tasks' last acks must leave before their release is announced.
        self.chain.take_returns();
        self.send(FlushPolicy::All).await;
        tasks.into_iter().for_each(|task| self.transfer.mailbox.report(LaneEvent::Released(task)));
        head_is_gone && self.chain.has_no_tasks()
    }
}
