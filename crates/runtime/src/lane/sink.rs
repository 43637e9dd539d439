//! The head of a sink's lane: hands batches to the tasks' writers, and acks them once they are committed.

use std::collections::{BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use squall_component::api::{BoltContext, BoltContextExt as _, Failure, take_failure};
use squall_component::clock::nanos;
use squall_component::health::HealthReporter;
use squall_component::metrics::{Gauge, UserMetricsExt as _};
use squall_component::output::reject::Rejecter;
use squall_component::output::{AckBatch, FlushPolicy, NO_HEAD, Origin, StreamHandle};
use squall_component::program::StartError;
use squall_component::rejected::{RefusedRow, SinkKeeper};
use squall_component::sink::{
    Batching, Link, Outbox, Progress, SinkCheckpoints, SinkFactory, WRITE_AFTER_CHECKPOINT, Writer,
};
use squall_component::source::{BacklogMeter, Shared};
use squall_component::store::Store;
use squall_component::task::TaskInfo;
use squall_state::Pool;
use squall_types::topology::rebuild::{ADDS_DELETED, BACKLOG_LIMIT, Mode};
use squall_types::{Anchor, EdgeId, Mark, Message, Schema, TaskId, Timestamp, Value};
use tokio::time::sleep_until;

use super::chain::Chain;
use super::checkpoint::{HeadEntries, LaneCheckpoints};
use super::driver::{Head, Lane, MAX_AGE_NS, Prepared};
use super::input::BatchInput;
use super::sink_backlog::Attachment;
use super::sink_rows::Held;
use crate::control::{Control, Phase};

/// The lane takes rows until it holds one full batch of the sink and this many bytes more.
const QUEUE_BYTES: usize = 8 << 20;
/// If a commit is overdue by this much, the sink is reported as having a problem even though it has returned no error.
const OVERDUE_NS: u64 = 10_000_000_000;
/// The number of anchors that the rejected rows of one commit may carry together.
const MAX_REJECT_ANCHORS: usize = 1 << 18;

/// The parts of a sink's lane that come from the topology.
pub struct SinkParts {
    pub factory: SinkFactory,
    pub infos: Vec<TaskInfo>,
    /// The schema of each input.
    pub schemas: Vec<Arc<Schema>>,
    /// The spout tasks whose rows can wait behind this sink.
    pub spouts: Vec<TaskId>,
    /// Under checkpoints, the sources whose rows can wait behind this sink.
    pub(crate) sources: Vec<Arc<Shared>>,
    pub store: Arc<dyn Store>,
    pub pool: Arc<Pool>,
    pub timeout_ns: u64,
    pub simulated: bool,
}

/// A prepared task.
pub(super) struct SinkTask {
    pub writer: Writer,
    pub link: Arc<Link>,
    pub limits: Batching,
    pub transactional: bool,
    /// The chunks that the writer has.
    pub held: VecDeque<Held>,
    /// The chunks that wait for the writer to finish a commit, so that they can still go to the outbox.
    pub unsent: VecDeque<Held>,
    pub attachment: Attachment,
    /// Tells the masters that the writer's problems hold up no other output.
    pub detached: Gauge,
    pub committed_ns: u64,
    pub failed: bool,
    /// Reports overdue commits and unwritten rows.
    pub health: HealthReporter,
    /// Keeps the refused rows, if the topology does. It must learn of every chunk in `held`.
    pub keeper: Option<SinkKeeper>,
}

/// The tasks of one sink executor. The lane's chain is a single node that holds the `rejected` stream.
pub struct SinkHead {
    input: BatchInput,
    pub(super) parts: SinkParts,
    /// Empty in a shadow, which writes nothing.
    pub(super) tasks: Vec<SinkTask>,
    /// One item for each task, also in a shadow.
    pub(super) outboxes: Vec<Option<Outbox>>,
    /// Whether the rows before the next barrier are dropped.
    pub(super) is_muted: bool,
    pub(super) held_bytes: usize,
    /// Measures the sink's backlog. Set if barriers must wait for this sink's commits.
    pub(super) meter: Option<BacklogMeter>,
    /// The time of the next check for slow commits, while rows are held.
    pub(super) check_ns: Option<u64>,
    /// The final watermark, which is held back until the last rejected row has been emitted.
    pub(super) final_mark: Option<Mark>,
    /// Whether the tasks commit with checkpoints.
    pub(super) transactional: bool,
    /// The size of the rows since the last barrier. `requested` is set once it has caused a request for a checkpoint.
    pub(super) unstaged_bytes: usize,
    pub(super) requested: bool,
    /// Whether the slot has been active, or the lane has had rows.
    has_begun: bool,
}

impl SinkHead {
    /// Creates a head whose tasks are not prepared yet.
    pub fn new(input: BatchInput, parts: SinkParts) -> Self {
        Self {
            input,
            outboxes: parts.infos.iter().map(|_| None).collect(),
            is_muted: parts.infos.iter().any(|info| info.rebuild.as_ref().is_some_and(|it| it.mode == Mode::Mute)),
            parts,
            tasks: Vec::new(),
            held_bytes: 0,
            meter: None,
            check_ns: None,
            final_mark: None,
            transactional: false,
            unstaged_bytes: 0,
            requested: false,
            has_begun: false,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.tasks.first().is_some_and(|task| self.held_bytes >= task.limits.max_bytes.saturating_add(QUEUE_BYTES))
    }

    pub(super) fn check_interval_ns(&self) -> u64 {
        (self.parts.timeout_ns / 8).clamp(1_000_000, 1_000_000_000)
    }

    /// Limits the rate of the upstream sources to the rate of this lane.
    fn throttle_sources(&mut self, now_ns: u64) {
        let batch_rows = self.tasks.iter().map(|task| task.limits.max_rows).fold(0, usize::saturating_add);
        let meter = self.meter.insert(BacklogMeter::new(self.input.inbox.clone(), batch_rows, now_ns));
        self.parts.sources.iter().for_each(|source| source.backlogs().push(meter.backlog.clone()));
    }

    /// Starts the tasks' keepers. Returns `true` once all tasks may take rows.
    fn open_keepers(&mut self) -> bool {
        let mut are_open = true;
        for keeper in self.tasks.iter_mut().filter_map(|task| task.keeper.as_mut()) {
            are_open &= keeper.open();
        }
        are_open
    }

    /// Tells the spouts that their rows are waiting for the sink, so that they do not time out. Also reports overdue
    /// commits.
    pub(super) fn check_slow_commits(&mut self, chain: &mut Chain) {
        let (now_ns, interval_ns) = (chain.now_ns(), self.check_interval_ns());
        if self.check_ns.is_none_or(|check_ns| now_ns < check_ns) {
            return;
        }
        self.check_ns = (self.held_bytes > 0).then_some(now_ns + interval_ns);
        let mut is_slow = self.is_full();
        for task in &self.tasks {
            let Some(oldest) = task.held.front().filter(|_| !task.attachment.is_detached) else { continue };
            is_slow |= now_ns - oldest.taken_ns >= interval_ns;
            let waited_ns = now_ns - oldest.taken_ns.max(task.committed_ns);
            if task.failed || task.link.progress().retrying {
                task.health.clear();
            } else if waited_ns >= nanos(task.limits.max_age).saturating_add(OVERDUE_NS) {
                let cause = "the sink has committed nothing for over 10 s; its target is slow or not answering";
                task.health.problem_with(&Message::public(cause));
            }
        }
        if is_slow {
            self.parts.spouts.iter().for_each(|spout| chain.acks.extend(AckBatch::stall_marker(*spout)));
            chain.acks.touch(now_ns);
        }
    }
}

impl Head for SinkHead {
    async fn prepare(lane: &mut Lane<Self>) -> Prepared {
        if lane.head.parts.infos.iter().any(|info| ADDS_DELETED.get(&info.config) == Some(true)) {
            lane.head.add_deleted_field();
        }
        if lane.checkpoints.as_ref().is_some_and(|it| it.participant.generation().is_shadow) {
            return Ok(());
        }

        for index in 0..lane.head.parts.infos.len() {
            let task = lane.new_task(index).map_err(|failure| (lane.head.parts.infos[index].clone(), failure))?;
            if let Some(SinkCheckpoints { participant, info, .. }) =
                task.link.checkpoints.as_ref().filter(|_| task.transactional)
            {
                participant.add_sink(info.component.clone(), info.task);
                lane.head.transactional = true;
            }
            lane.head.tasks.push(task);
        }
        if lane.checkpoints.is_some() && !lane.head.transactional {
            lane.head.throttle_sources(lane.chain.now_ns());
        }
        Ok(())
    }

    async fn work(lane: &mut Lane<Self>) -> bool {
        lane.chain.wake();
        lane.follow_kills().await;
        // Start the writers only once all components are prepared, so that a failed start never touches the target.
        if lane.control.phase() != Phase::Preparing {
            lane.head.tasks.iter_mut().for_each(|task| task.writer.start(lane.head.parts.simulated));
        }
        for index in 0..lane.head.tasks.len() {
            lane.ack_committed(index).await;
        }
        lane.head.check_slow_commits(&mut lane.chain);
        lane.follow_writers();
        let is_written = lane.head.held_bytes == 0 && !lane.head.has_backlog();
        if let Some(mark) = lane.head.final_mark.take_if(|_| is_written) {
            lane.pass_watermark(mark).await;
        }
        if lane.head.is_full() || lane.awaits_checkpoint() {
            return false;
        }
        if !lane.is_ready_for_rows() {
            return false;
        }
        if lane.release_queues() {
            return true;
        }
        if lane.head.is_at_limit() {
            return false;
        }
        if lane.head.tasks.iter().any(|task| task.keeper.as_ref().is_some_and(SinkKeeper::has_offers))
            && lane.may_resend()
            && lane.resend()
        {
            lane.checkpoints.iter().for_each(|checkpoints| checkpoints.participant.mark_changed());
            return true;
        }
        let Some(mut batch) = lane.head.input.take(&mut lane.chain) else { return false };
        // Drop rows that arrive after the last checkpoint, such as the output of ticks, because nothing can commit
        // them.
        let is_closed = lane.head.transactional && lane.progress().is_some_and(|progress| progress.closed.is_some());
        if batch.rows > 0 && !is_closed {
            lane.distribute(&mut batch);
        }
        match lane.head.input.finish(batch, &mut lane.chain, &lane.control, &lane.transfer.mailbox) {
            Some(mark @ Mark::Watermark(Timestamp::MAX)) => {
                lane.head.tasks.iter().for_each(|task| task.link.input_ended.store(true, Ordering::Release));
                lane.head.final_mark = Some(mark);
            }
            Some(mark) => lane.pass_mark(mark).await,
            None => {}
        }
        true
    }

    async fn idle(lane: &mut Lane<Self>, deadline_ns: Option<u64>) {
        if lane.awaits_checkpoint() || !lane.is_ready_for_rows() || lane.head.is_at_limit() {
            lane.block_on(std::future::pending(), deadline_ns.unwrap_or(u64::MAX)).await;
            return;
        }
        let head = &lane.head;
        let due = deadline_ns.into_iter().chain(head.check_ns).chain(head.next_follow_ns(lane.chain.now_ns()));
        let deadline = due.min().map(|ns| lane.chain.run.clock.instant(ns));
        match deadline.filter(|_| head.is_full()) {
            Some(deadline) => tokio::select! {
                biased;
                () = lane.transfer.mailbox.notified() => {}
                () = sleep_until(deadline) => {}
            },
            // A lane with uncommitted rows is not at rest, so drains and upgrades wait for it.
            None => head.input.inbox.wait(deadline, head.held_bytes == 0).await,
        }
    }

    fn service(&mut self, _: &Chain, _: &Control, _: u64) {}

    async fn restore(lane: &mut Lane<Self>, checkpoints: &LaneCheckpoints) -> Result<(), StartError> {
        lane.restore_outboxes(checkpoints).await
    }

    async fn save(lane: &mut Lane<Self>, checkpoints: &LaneCheckpoints, number: u64) -> Option<HeadEntries> {
        lane.stage(checkpoints, number).await
    }

    fn quiesce(&mut self, _: &BTreeSet<TaskId>, _: u64) -> bool {
        self.tasks.iter().all(|task| task.held.is_empty() && task.unsent.is_empty() || task.failed)
    }

    async fn release(lane: &mut Lane<Self>, _: &BTreeSet<TaskId>) -> bool {
        // Close all tasks, because an executor always leaves with all of them.
        lane.close_tasks().await;
        true
    }

    async fn close(lane: &mut Lane<Self>) {
        lane.close_tasks().await;
        lane.head.input.inbox.close();
    }
}

impl Lane<SinkHead> {
    /// Returns `false` while a sink with a key waits for the rows that its target lacks, which its input may replace.
    pub(super) fn is_ready_for_rows(&mut self) -> bool {
        if self.head.tasks.iter().all(|task| task.keeper.is_none()) {
            return true;
        }

        // A version that is not active yet must not read the list, because the running one still changes it.
        let is_working = self.control.phase() == Phase::Active || self.head.input.inbox.queued_rows() > 0;
        self.head.has_begun |= is_working;
        !self.head.has_begun || self.head.open_keepers()
    }

    /// Creates and prepares an instance of the sink.
    fn new_task(&self, index: usize) -> Result<SinkTask, Failure> {
        let (info, metrics) = (&self.head.parts.infos[index], &self.chain.nodes[0].user_metrics);
        let prepare = || {
            let mut sink = (self.head.parts.factory)();
            let (clock, store) = (&self.chain.run.clock, Some(&self.head.parts.store));
            sink.prepare(&mut BoltContext::new(info, clock, metrics, None, store))?;
            Ok((sink.batching(), sink.is_transactional(), sink))
        };
        let (limits, transactional, sink) =
            catch_unwind(AssertUnwindSafe(prepare)).unwrap_or_else(|panic| Err(take_failure(&*panic)))?;
        let (rejecter, _) = Rejecter::of_bolt(info, metrics)?.ok_or("a sink must declare the stream `rejected`")?;
        let is_asked = WRITE_AFTER_CHECKPOINT.get(&info.config) == Some(true);
        let defers = is_asked && !transactional && self.checkpoints.is_some();
        let keeper = info.task_keeper().map(|task| SinkKeeper::new(task, self.head.parts.schemas.clone()));
        let link = Arc::new(Link {
            defers,
            published_chunks: Default::default(),
            standing: Default::default(),
            retried: keeper.as_ref().map_or_default(SinkKeeper::retried),
            lane: self.transfer.mailbox.clone(),
            health: metrics.health(info),
            rejecter,
            written: metrics.counter("written"),
            committing: metrics.summed_gauge(squall_proto::live::STAGED_METRIC, info.task),
            progress: Default::default(),
            input_ended: Default::default(),
            checkpoints: self.checkpoints.as_ref().map(|checkpoints| SinkCheckpoints {
                participant: checkpoints.participant.clone(),
                info: info.clone(),
                schema: self.head.parts.schemas[0].clone(),
            }),
        });
        let writer = Writer::new(sink, link.clone());
        let health = metrics.health(info);
        let can_detach = BACKLOG_LIMIT.is_set(&info.config);
        Ok(SinkTask {
            attachment: Attachment::new(&link),
            detached: if can_detach {
                metrics.summed_gauge(squall_proto::live::DETACHED_METRIC, info.task)
            } else {
                Gauge::default()
            },
            unsent: VecDeque::new(),
            writer,
            link,
            limits,
            transactional: transactional || defers,
            held: VecDeque::new(),
            committed_ns: 0,
            failed: false,
            health,
            keeper,
        })
    }

    /// Acks the chunks that a task has committed, and emits their rejected rows.
    pub(super) async fn ack_committed(&mut self, index: usize) {
        let (task, now_ns) = (&mut self.head.tasks[index], self.chain.now_ns());
        let Progress { chunks, settled, mut rejected, busy_ns, failed, .. } = {
            let mut progress = task.link.progress();
            let (retrying, failed, staged) = (progress.retrying, progress.failed, progress.staged.take());
            let next = Progress { retrying, failed, staged, target: progress.target.take(), ..Progress::default() };
            std::mem::replace(&mut *progress, next)
        };
        task.failed = failed;
        if let Some(keeper) = &mut task.keeper {
            // A transactional sink can refuse a row until it commits, long after it has written the chunk.
            let settled = if task.transactional { settled } else { Some(keeper.settled() + chunks as u64) };
            if keeper.settle(settled, &rejected) {
                self.checkpoints.iter().for_each(|checkpoints| checkpoints.participant.mark_changed());
            }
            rejected.retain(|row| !row.is_retry);
        }
        if chunks == 0 && rejected.is_empty() {
            self.chain.nodes[0].metrics.tasks()[index].busy_ns += busy_ns;
            return;
        }
        task.committed_ns = now_ns;
        task.health.clear();
        let mut anchors = Vec::new();
        let mut rows = 0;
        let mut metered = 0;
        {
            let metrics = &mut self.chain.nodes[0].metrics.tasks()[index];
            for mut held in task.held.drain(..chunks) {
                self.head.held_bytes -= held.bytes;
                anchors.append(&mut held.anchors);
                rows += held.rows as u64;
                metered += held.metered_rows;
                metrics.acked += held.tracked_rows;
                metrics.process.record(now_ns.saturating_sub(held.sent_ns), held.rows as u64);
            }
            metrics.busy_ns += busy_ns;
            metrics.execute.record(busy_ns / rows.max(1), rows);
            metrics.emitted += rejected.len() as u64;
        }
        self.head.meter.iter_mut().for_each(|meter| meter.committed(metered, now_ns));
        self.emit_rejected(index as u16, rejected, &mut anchors).await;
        self.chain.acks.ack_all(&anchors);
        self.chain.acks.touch(now_ns);
    }

    /// Emits rejected rows. The root of each row is unknown, so each is anchored to all roots of the commit. If that
    /// would take too much memory, only the last row is anchored.
    async fn emit_rejected(&mut self, source: u16, rejected: Vec<RefusedRow>, anchors: &mut [Anchor]) {
        let count = rejected.len();
        let anchor_all = count.saturating_mul(anchors.len()) <= MAX_REJECT_ANCHORS;
        for (number, row) in (1..).zip(rejected) {
            let (mut none, now_ns) = (Anchor::NONE, self.chain.now_ns());
            let anchored = anchors.split_first_mut().filter(|_| anchor_all || number == count);
            let (first, more) = anchored.unwrap_or((&mut none, &mut []));
            let mut sum = EdgeId::ZERO;
            let mut origin = Origin { head: NO_HEAD, root: first.root, sum: &mut sum, more, source };
            let Chain { nodes, acks, .. } = &mut self.chain;
            nodes[0].outputs.begin();
            nodes[0].outputs.append_to(StreamHandle::DEFAULT, None, row.texts.map(Value::from), &mut origin);
            nodes[0].route(now_ns, acks, false);
            first.edge ^= sum;
            self.send(FlushPolicy::Older(MAX_AGE_NS)).await;
        }
    }

    /// Replaces the tasks that a test has killed. Their uncommitted rows fail.
    async fn follow_kills(&mut self) {
        for killed in self.control.take_kills(|task| self.head.parts.infos.iter().any(|info| info.task == task)) {
            let Some(index) = self.head.parts.infos.iter().position(|info| info.task == killed) else { continue };
            match self.new_task(index) {
                Ok(task) => {
                    let old = std::mem::replace(&mut self.head.tasks[index], task);
                    self.chain.nodes[0].metrics.tasks()[index].restarts += 1;
                    self.abort(index, old).await;
                }
                Err(failure) => self.chain.nodes[0].record_error(index, &failure, false),
            }
        }
    }

    /// Stops a task and fails its uncommitted rows. Untracked rows cannot be replayed, so losing any is a fatal error.
    async fn abort(&mut self, index: usize, task: SinkTask) {
        task.writer.abort().await;
        let (mut rows, mut tracked) = (0, 0);
        for held in task.held.into_iter().chain(task.unsent) {
            self.head.held_bytes -= held.bytes;
            self.head.meter.iter().for_each(|meter| meter.released(held.metered_rows));
            (rows, tracked) = (rows + held.rows as u64, tracked + held.tracked_rows);
            held.anchors.iter().for_each(|anchor| self.chain.acks.fail(anchor.root, None));
        }

        self.chain.acks.touch(self.chain.now_ns());
        self.chain.nodes[0].metrics.tasks()[index].failed += rows;
        // With checkpoints nothing is lost, because the next generation writes these rows.
        if self.checkpoints.is_none() && (rows > tracked || rows > 0 && self.is_stopping()) {
            task.health
                .fatal_with(&Message::public(format!("the sink stopped with {rows} rows that it had not written")));
        }
    }

    async fn close_tasks(&mut self) {
        for index in 0..self.head.tasks.len() {
            self.ack_committed(index).await;
        }
        let mut closing = Vec::new();
        for (index, task) in std::mem::take(&mut self.head.tasks).into_iter().enumerate() {
            let is_committed = self.progress().map_or(task.held.is_empty(), |progress| progress.closed.is_some());
            if is_committed { closing.push(task.writer.close()) } else { self.abort(index, task).await }
        }
        futures_util::future::join_all(closing).await;
    }
}
