//! The head of a lane whose first operator is a spout: applies acks, expires roots and calls the spout tasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_component::checkpoint::{LaneReport, Participant};
use squall_component::clock::Clock;
use squall_component::health::Stage;
use squall_component::inbox::{Inbox, Message};
use squall_component::metrics::NodeMetricsExt as _;
use squall_component::output::{AckBatch, FlushPolicy, Run};
use squall_component::program::StartError;
use squall_component::spout_task::{Due, SpoutCell, SpoutEnv};
use squall_engine::marks::Watermarks;
use squall_types::{Mark, TaskId, Timestamp};

use super::chain::Chain;
use super::checkpoint::{HeadEntries, LaneCheckpoints};
use super::driver::{Head, Lane, MAX_AGE_NS, Prepared};
use super::spout_acks::AckGate;
use crate::control::{Control, Phase};

/// The time that a leaving spout's pending roots have to complete. Roots that are still pending then fail as lost.
pub const TREES: Duration = Duration::from_secs(10);
const TREES_NS: u64 = TREES.as_nanos() as u64;
/// A busy lane writes its metrics this often.
const METRICS_NS: u64 = 50_000_000;
/// The final watermark, which a task sends when it has finished.
const FINISHED: Mark = Mark::Watermark(Timestamp::MAX);

/// The state of a lane's spouts, which an upgrade closes and a rollback reopens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SpoutState {
    Open,
    Closing,
    Closed,
}

/// The spout tasks of a lane.
pub struct SpoutHead {
    inbox: Arc<Inbox<AckBatch>>,
    pub(super) cells: Vec<Box<dyn SpoutCell>>,
    watermarks: Watermarks,
    state: SpoutState,
    active: bool,
    /// The topology is stopping, so spouts only replay failed rows.
    draining: bool,
    /// The slot has been told that these spouts will not emit again.
    ended: bool,
    /// The number of slot losses already applied to the ledgers.
    losses: usize,
    /// The deadline for the pending roots of spouts that are leaving or closing.
    pub(super) quiesce_by_ns: Option<u64>,
    recorded_ns: u64,
    /// The latest checkpoint that the tasks have begun to save. `committed` is the latest that they have committed.
    pub(super) barrier: u64,
    pub(super) committed: u64,
    /// Whether a barrier waits for a source's transaction to end, or for the last trees. The spouts must then be called,
    /// even if the topology is paused or stopping.
    pub(super) awaits_commit: bool,
    pub(super) gate: AckGate,
    /// Whether the spouts have ever been activated or drained.
    pub(super) has_begun: bool,
}

impl SpoutHead {
    /// Creates the head and registers it with the slot.
    pub fn new(inbox: Arc<Inbox<AckBatch>>, cells: Vec<Box<dyn SpoutCell>>, control: &Control) -> Self {
        control.add_spout_lane();
        control.spout_lane_opened();
        if let Some(barriers) = &control.barriers {
            barriers.add_lane();
        }
        Self {
            inbox,
            watermarks: Watermarks::new(cells.len()),
            cells,
            state: SpoutState::Open,
            active: false,
            draining: false,
            ended: false,
            losses: 0,
            quiesce_by_ns: None,
            recorded_ns: 0,
            barrier: 0,
            committed: 0,
            awaits_commit: false,
            gate: AckGate::default(),
            has_begun: false,
        }
    }

    fn follow_phase(&mut self, control: &Control) {
        // Under checkpoints the last barrier replaces the drain, and no row may follow it.
        let phase = if control.participant.is_some() && control.phase() == Phase::Draining {
            Phase::Inactive
        } else {
            control.phase()
        };
        let active = phase == Phase::Active;
        self.has_begun |= active || phase == Phase::Draining;
        if std::mem::replace(&mut self.active, active) != active {
            self.cells.iter_mut().for_each(|cell| if active { cell.activate() } else { cell.deactivate() });
        }
        if phase == Phase::Draining {
            self.drain();
        }
    }

    /// Restricts the spouts to replays. Does nothing after the first call.
    pub(super) fn drain(&mut self) {
        if !std::mem::replace(&mut self.draining, true) {
            self.cells.iter_mut().for_each(|cell| cell.drain());
        }
    }

    fn apply(&mut self, batch: &AckBatch, now_ns: u64) {
        // Apply extensions first, so that a root that completes in the same batch does not count as extended too late.
        for root in &batch.extended {
            if let Some(cell) = self.cells.iter_mut().find(|cell| cell.task() == root.task()) {
                cell.extend(*root, now_ns);
            }
        }
        if let [cell] = &mut *self.cells {
            cell.ack(&batch.acked, now_ns);
        } else {
            for run in batch.acked.chunk_by(|a, b| a.0.task() == b.0.task()) {
                if let Some(cell) = self.cells.iter_mut().find(|cell| cell.task() == run[0].0.task()) {
                    cell.ack(run, now_ns);
                }
            }
        }
        for (root, error) in &batch.failed {
            if let Some(cell) = self.cells.iter_mut().find(|cell| cell.task() == root.task()) {
                cell.fail(*root, error.clone(), now_ns);
            }
        }
    }

    /// Returns `true` if a spout may be called. A leaving spout replays failed rows even in a paused topology.
    fn may_emit(&self, cell: &dyn SpoutCell, control: &Control) -> bool {
        let running = self.active || self.draining || cell.leaves() || cell.is_pausing();
        let running = running && control.participant.as_ref().is_none_or(Participant::lets_sources_run);
        let running = running || self.awaits_commit;
        running && self.state != SpoutState::Closed && !control.holds_spouts() && cell.has_room()
    }

    fn next_deadline(&self) -> Option<u64> {
        self.cells.iter().filter_map(|cell| cell.next_deadline()).min()
    }

    fn record(&mut self) {
        self.cells.iter_mut().for_each(|cell| cell.record());
    }

    /// Closes the selected tasks, and waits until sources have saved their positions.
    async fn close_cells(&mut self, selected: impl Fn(TaskId) -> bool) {
        self.cells.iter_mut().filter(|cell| selected(cell.task())).for_each(|cell| cell.close());
        self.record();
        let cells = self.cells.iter_mut().filter(|cell| selected(cell.task()));
        let closing: Vec<_> = cells.filter_map(|cell| cell.closing()).collect();
        futures_util::future::join_all(closing).await;
    }
}

impl Head for SpoutHead {
    async fn prepare(lane: &mut Lane<Self>) -> Prepared {
        // An incoming spout opens on its first call, after it has closed in its source slot.
        if !lane.transfer.is_waiting() {
            for cell in &mut lane.head.cells {
                cell.open(&lane.chain.run.clock).map_err(|failure| (cell.info().clone(), failure))?;
            }
        }
        Ok(())
    }

    async fn work(lane: &mut Lane<Self>) -> bool {
        lane.begin_generation();
        let was_active = lane.head.active;
        lane.head.follow_phase(&lane.control);
        if !lane.head.active {
            // The savepoint of an inactive topology waits for new checkpoints, as proof that it covers all input.
            lane.chain.nodes[0].mark_changed();
        }
        if lane.head.active && !was_active {
            lane.chain.nodes[0].metrics.event_times().activate(lane.head.cells.len(), lane.chain.now_ns());
        }
        for task in lane.control.take_kills(|task| lane.head.cells.iter().any(|cell| cell.task() == task)) {
            let mut env = env(&mut lane.chain);
            lane.head.cells.iter_mut().filter(|cell| cell.task() == task).for_each(|cell| cell.kill(&mut env));
        }
        lane.follow_upgrade().await;
        let mut called = lane.follow_checkpoints().await | lane.follow_barriers().await;
        for index in 0..lane.head.cells.len() {
            if lane.head.may_emit(&*lane.head.cells[index], &lane.control)
                && lane.head.cells[index].take_due(lane.chain.now_ns())
            {
                called = true;
                if !lane.call_spout(index).await {
                    return true;
                }
            }
        }
        lane.request_checkpoint_for_acks();
        let head = &mut lane.head;
        // The end of input begins the last checkpoint, which must cover every tree.
        let has_checkpoints = lane.checkpoints.is_some();
        if !head.ended
            && !head.draining
            && head.state == SpoutState::Open
            && head.cells.iter().all(|cell| cell.is_done() && (!has_checkpoints || cell.is_settled()))
        {
            head.ended = true;
            lane.control.participant.iter().for_each(|participant| participant.report(LaneReport::Finished));
            lane.control.spout_lane_ended();
        }
        if called {
            lane.send(FlushPolicy::Busy(MAX_AGE_NS)).await;
        }
        called
    }

    async fn idle(lane: &mut Lane<Self>, deadline_ns: Option<u64>) {
        let head = &mut lane.head;
        head.record();
        let calls = head.cells.iter().filter_map(|cell| match cell.due() {
            Due::At(ns) | Due::After(ns) if head.may_emit(&**cell, &lane.control) => Some(ns),
            _ => None,
        });
        let barriers = lane.control.barriers.as_ref().filter(|_| head.has_begun && !head.awaits_commit);
        let barrier_ns = barriers.and_then(|barriers| barriers.next_ns(head.barrier));
        let next_ns =
            calls.chain(barrier_ns).chain(deadline_ns).chain(head.quiesce_by_ns).chain(head.next_deadline()).min();
        head.inbox.wait(next_ns.map(|ns| lane.chain.run.clock.instant(ns)), true).await;
    }

    async fn blocked(&mut self, clock: Clock) {
        self.record();
        let deadline = self.next_deadline().map(|ns| clock.instant(ns));
        self.inbox.wait(deadline, false).await;
    }

    fn service(&mut self, chain: &Chain, control: &Control, _: u64) {
        let now_ns = chain.now_ns();
        while let Some(batch) = self.inbox.take() {
            self.apply(&batch, now_ns);
            self.inbox.done(batch.rows(), batch.bytes(), batch);
        }
        self.cells.iter_mut().for_each(|cell| cell.expire(now_ns));
        // Acks come first, so that roots which completed before a slot was lost do not fail.
        for spouts in control.losses_since(self.losses) {
            self.losses += 1;
            let lost = self.cells.iter_mut().filter(|cell| spouts.contains(&cell.info().component));
            lost.for_each(|cell| cell.lose(now_ns));
        }
        if now_ns.saturating_sub(self.recorded_ns) >= METRICS_NS {
            self.recorded_ns = now_ns;
            self.record();
        }
    }

    async fn restore(lane: &mut Lane<Self>, checkpoints: &LaneCheckpoints) -> Result<(), StartError> {
        lane.restore_sources(checkpoints)
    }

    async fn save(lane: &mut Lane<Self>, checkpoints: &LaneCheckpoints, _: u64) -> Option<HeadEntries> {
        lane.save_sources(checkpoints).await
    }

    fn quiesce(&mut self, tasks: &BTreeSet<TaskId>, now_ns: u64) -> bool {
        let by_ns = self.quiesce_by_ns.unwrap_or(now_ns.saturating_add(TREES_NS));
        let mut settled = true;
        for cell in self.cells.iter_mut().filter(|cell| tasks.contains(&cell.task())) {
            cell.leave();
            if now_ns >= by_ns {
                cell.abandon(now_ns);
            }
            settled &= cell.is_settled();
        }
        self.quiesce_by_ns = (!settled).then_some(by_ns);
        settled
    }

    async fn release(lane: &mut Lane<Self>, tasks: &BTreeSet<TaskId>) -> bool {
        lane.head.close_cells(|task| tasks.contains(&task)).await;
        if lane.head.cells.iter().all(|cell| cell.is_gone()) {
            // The input continues elsewhere, so receivers must not see a final watermark.
            return true;
        }
        for index in 0..lane.head.cells.len() {
            if tasks.contains(&lane.head.cells[index].task()) {
                lane.advance_watermark(index, FINISHED).await;
            }
        }
        false
    }

    async fn close(lane: &mut Lane<Self>) {
        lane.commit_sources();
        lane.end_generation();
        lane.head.close_cells(|_| true).await;
        if !lane.head.ended {
            lane.control.spout_lane_ended();
        }
        if lane.head.state != SpoutState::Closed {
            lane.control.spout_lane_closed();
        }
        lane.head.inbox.close();
    }
}

impl Lane<SpoutHead> {
    /// Closes the spouts for an upgrade once their roots have settled, or reopens them after a rollback.
    async fn follow_upgrade(&mut self) {
        let head = &mut self.head;
        match (head.state, self.control.closes_spouts()) {
            (SpoutState::Open, false) | (SpoutState::Closed, true) => {}
            (SpoutState::Open | SpoutState::Closing, true) => {
                head.state = SpoutState::Closing;
                let tasks = head.cells.iter().map(|cell| cell.task()).collect();
                if head.quiesce(&tasks, self.chain.now_ns()) {
                    self.send(FlushPolicy::All).await;
                    let _call = self.control.health.enter(&self.chain.nodes[0].component, Stage::Cleanup);
                    self.head.close_cells(|_| true).await;
                    self.head.state = SpoutState::Closed;
                    self.control.spout_lane_closed();
                }
            }
            (SpoutState::Closing | SpoutState::Closed, false) => {
                if head.state == SpoutState::Closed {
                    self.control.spout_lane_opened();
                }
                (head.state, head.quiesce_by_ns) = (SpoutState::Open, None);
                head.cells.iter_mut().for_each(|cell| cell.resume(head.active));
                if std::mem::take(&mut head.ended) {
                    self.control.add_spout_lane();
                }
            }
        }
    }

    /// Calls a spout once and runs the chain on its rows. Returns `false` if the slot stops first.
    pub(super) async fn call_spout(&mut self, index: usize) -> bool {
        let pace = self.checkpoints.as_ref().and_then(|_| super::pace::of_chain(&self.chain));
        self.chain.nodes[0].outputs.pace = pace;

        let began_ns = self.chain.now_ns();
        let cell = &mut self.head.cells[index];
        self.chain.nodes[0].metrics.run_begins(began_ns);
        let mark = cell.next(&mut env(&mut self.chain));
        let ended_ns = self.chain.spout_called(began_ns);
        self.chain.nodes[0].metrics.run_ends(ended_ns);
        cell.add_busy_ns(ended_ns - began_ns);
        cell.record_counts();
        // A finished task stops holding the watermark back. Its last watermark goes first, so windows close in order.
        let last = (cell.is_done() && !cell.leaves() && !self.head.draining).then_some(FINISHED);
        if !self.pump().await {
            return false;
        }
        self.chain.end();
        if pace.is_some() {
            self.send(FlushPolicy::All).await;
        }
        for mark in mark.into_iter().chain(last) {
            self.advance_watermark(index, mark).await;
        }
        !self.is_stopping()
    }

    async fn advance_watermark(&mut self, index: usize, mark: Mark) {
        self.chain.nodes[0].metrics.event_times().advance(index, mark, self.chain.now_ns());
        if let Some(mark) = self.head.watermarks.advance(index, mark, self.chain.run.clock.now_ns()) {
            self.pass_mark(mark).await;
        }
    }
}

fn env(chain: &mut Chain) -> SpoutEnv<'_> {
    let now_ns = chain.now_ns();
    let Chain { nodes, run: Run { heads, clock, .. }, .. } = chain;
    SpoutEnv { outputs: &mut nodes[0].outputs, heads, clock, now_ns }
}
