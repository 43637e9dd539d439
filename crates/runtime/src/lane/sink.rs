//! The head of a sink's lane: hands batches to the tasks' writers, and acks them once they are committed.

use std::collections::{BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use squall_component::api::{BoltContext, BoltContextExt as _, Failure, take_failure};
use squall_component::clock::nanos;
use squall_component::health::HealthReporter;
use squall_component::metrics::UserMetricsExt as _;
use squall_component::output::reject::Rejecter;
use squall_component::output::{AckBatch, FlushPolicy, NO_HEAD, Origin, StreamHandle};
use squall_component::rejected::{RefusedRow, ResentRows, SinkKeeper};
use squall_component::sink::{
    Batching, Chunk, Link, Progress, SinkCheckpoints, SinkFactory, WRITE_AFTER_CHECKPOINT, Writer,
};
use squall_component::source::{BacklogMeter, Shared};
use squall_component::store::Store;
use squall_component::task::TaskInfo;
use squall_types::{Anchor, Batch, EdgeId, Mark, Message, Schema, TaskId, Timestamp, Value};
use tokio::time::sleep_until;

use super::chain::Chain;
use super::checkpoint::{HeadEntries, LaneCheckpoints};
use super::driver::{Head, Lane, MAX_AGE_NS, Prepared};
use super::input::BatchInput;
use crate::control::{Control, Phase};

/// The lane takes rows until it holds one full batch of the sink and this many bytes more.
const QUEUE_BYTES: usize = 8 << 20;
/// The memory charged for a chunk in addition to its values and anchors.
const CHUNK_OVERHEAD: usize = 256;
/// If a commit is overdue by this much, the sink is reported as having a problem even though it has returned no error.
const OVERDUE_NS: u64 = 10_000_000_000;
/// The number of kept rows that a task takes at once.
const RESENT_ROWS: usize = 1_024;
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
    pub timeout_ns: u64,
    pub simulated: bool,
}

/// A chunk that is not committed yet.
#[derive(Default)]
struct Held {
    /// The anchors of the rows. Adjacent anchors with the same root are merged.
    anchors: Vec<Anchor>,
    rows: usize,
    tracked_rows: u64,
    bytes: usize,
    sent_ns: u64,
    taken_ns: u64,
}

impl Held {
    #[inline]
    fn add(&mut self, anchor: Anchor) {
        match self.anchors.last_mut() {
            Some(last) if last.root == anchor.root => last.edge ^= anchor.edge,
            _ if anchor.root.is_some() => self.anchors.push(anchor),
            _ => {}
        }
    }
}

/// A prepared task.
pub(super) struct SinkTask {
    pub writer: Writer,
    pub link: Arc<Link>,
    pub limits: Batching,
    transactional: bool,
    held: VecDeque<Held>,
    committed_ns: u64,
    failed: bool,
    /// Reports overdue commits and unwritten rows.
    health: HealthReporter,
    /// Keeps the refused rows, if the topology does. It must learn of every chunk in `held`.
    keeper: Option<SinkKeeper>,
}

/// The tasks of one sink executor. The lane's chain is a single node that holds the `rejected` stream.
pub struct SinkHead {
    input: BatchInput,
    pub(super) parts: SinkParts,
    pub(super) tasks: Vec<SinkTask>,
    held_bytes: usize,
    /// Measures the sink's backlog. Set if barriers must wait for this sink's commits.
    meter: Option<BacklogMeter>,
    /// The time of the next check for slow commits, while rows are held.
    check_ns: Option<u64>,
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

    fn is_full(&self) -> bool {
        self.tasks.first().is_some_and(|task| self.held_bytes >= task.limits.max_bytes.saturating_add(QUEUE_BYTES))
    }

    fn check_interval_ns(&self) -> u64 {
        (self.parts.timeout_ns / 8).clamp(1_000_000, 1_000_000_000)
    }

    /// Limits the rate of the upstream sources to the rate of this lane.
    fn throttle_sources(&mut self, now_ns: u64) {
        let batch_rows = self.tasks.iter().map(|task| task.limits.max_rows).fold(0, usize::saturating_add);
        let meter = self.meter.insert(BacklogMeter::new(self.input.inbox.clone(), batch_rows, now_ns));
        self.parts.sources.iter().for_each(|source| source.backlogs().push(meter.backlog.clone()));
    }

    /// Moves the rows of a batch to the writers.
    fn distribute(&mut self, batch: &mut Batch, chain: &Chain) {
        let (width, now_ns) = (usize::from(batch.width), chain.now_ns());
        self.meter.iter().for_each(|meter| meter.taken(batch.rows as usize));
        let mut rows_of = vec![Vec::new(); self.tasks.len()];
        (0..batch.rows as usize).for_each(|row| rows_of[usize::from(batch.route(row).task)].push(row));
        for (index, (task, rows)) in self.tasks.iter_mut().zip(&rows_of).enumerate() {
            for rows in rows.chunks(task.limits.max_rows.max(1)) {
                let mut held = Held { rows: rows.len(), sent_ns: batch.sent_ns, taken_ns: now_ns, ..Held::default() };
                let mut values = Vec::with_capacity(rows.len() * width);
                let heap_bytes = if rows.len() == batch.rows as usize {
                    values.append(&mut batch.values);
                    batch.heap_bytes
                } else {
                    for row in rows {
                        values.extend(batch.values[row * width..][..width].iter_mut().map(std::mem::take));
                    }
                    Value::release_sparse_blocks(&mut values);
                    values.iter().map(Value::heap_bytes).sum()
                };
                for anchor in rows.iter().filter_map(|row| batch.anchors.get(*row)) {
                    held.tracked_rows += u64::from(anchor.root.is_some());
                    held.add(*anchor);
                }
                let more = batch.more_anchors.iter().filter(|(row, _)| rows.binary_search(&(*row as usize)).is_ok());
                more.for_each(|(_, anchor)| held.add(*anchor));
                let bytes = heap_bytes + size_of_val(&*values);
                held.bytes = bytes + size_of_val(&*held.anchors) + CHUNK_OVERHEAD;
                self.held_bytes += held.bytes;
                self.unstaged_bytes = self.unstaged_bytes.saturating_add(bytes);
                task.held.push_back(held);
                if let Some(keeper) = &mut task.keeper {
                    keeper.pass(usize::from(batch.input), &values);
                }
                let schema = self.parts.schemas[usize::from(batch.input)].clone();
                task.writer.send(Chunk { schema, values, rows: rows.len(), bytes });
            }
            chain.nodes[0].metrics.tasks()[index].executed += rows.len() as u64;
        }
        let check_ns = now_ns + self.check_interval_ns();
        self.check_ns.get_or_insert(check_ns);
    }

    /// Starts the tasks' keepers. Returns `true` once all tasks may take rows.
    fn open_keepers(&mut self) -> bool {
        let mut are_open = true;
        for keeper in self.tasks.iter_mut().filter_map(|task| task.keeper.as_mut()) {
            are_open &= keeper.open();
        }
        are_open
    }

    /// Moves the kept rows that are due to the writers. Returns `true` if any were offered.
    fn resend(&mut self, chain: &Chain) -> bool {
        let now_ns = chain.now_ns();
        let mut has_taken = false;

        for (index, task) in self.tasks.iter_mut().enumerate() {
            let Some(keeper) = task.keeper.as_mut().filter(|keeper| keeper.has_offers()) else { continue };
            has_taken = true;

            for ResentRows { input, values, rows } in keeper.resend(task.limits.max_rows.clamp(1, RESENT_ROWS)) {
                let bytes = size_of_val(&*values) + values.iter().map(Value::heap_bytes).sum::<usize>();
                let held =
                    Held { rows, bytes: bytes + CHUNK_OVERHEAD, sent_ns: now_ns, taken_ns: now_ns, ..Held::default() };
                self.held_bytes += held.bytes;
                self.unstaged_bytes = self.unstaged_bytes.saturating_add(bytes);
                self.meter.iter().for_each(|meter| meter.taken(rows));

                task.held.push_back(held);
                task.writer.send(Chunk { schema: self.parts.schemas[input].clone(), values, rows, bytes });
                chain.nodes[0].metrics.tasks()[index].executed += rows as u64;
            }
        }

        if has_taken {
            let check_ns = now_ns + self.check_interval_ns();
            self.check_ns.get_or_insert(check_ns);
        }
        has_taken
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
            let Some(oldest) = task.held.front() else { continue };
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
        if let Some(mark) = lane.head.final_mark.take_if(|_| lane.head.held_bytes == 0) {
            lane.pass_watermark(mark).await;
        }
        if lane.head.is_full() || lane.awaits_checkpoint() {
            return false;
        }
        if !lane.is_ready_for_rows() {
            return false;
        }
        if lane.head.tasks.iter().any(|task| task.keeper.as_ref().is_some_and(SinkKeeper::has_offers))
            && lane.may_resend()
            && lane.head.resend(&lane.chain)
        {
            lane.checkpoints.iter().for_each(|checkpoints| checkpoints.participant.mark_changed());
            return true;
        }
        let Some(mut batch) = lane.head.input.take(&mut lane.chain) else { return false };
        // Drop rows that arrive after the last checkpoint, such as the output of ticks, because nothing can commit
        // them.
        let is_closed = lane.head.transactional && lane.progress().is_some_and(|progress| progress.closed.is_some());
        if batch.rows > 0 && !is_closed {
            lane.head.distribute(&mut batch, &lane.chain);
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
        if lane.awaits_checkpoint() || !lane.is_ready_for_rows() {
            lane.block_on(std::future::pending(), deadline_ns.unwrap_or(u64::MAX)).await;
            return;
        }
        let head = &lane.head;
        let deadline = deadline_ns.into_iter().chain(head.check_ns).min().map(|ns| lane.chain.run.clock.instant(ns));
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

    async fn save(lane: &mut Lane<Self>, checkpoints: &LaneCheckpoints, number: u64) -> Option<HeadEntries> {
        lane.stage(checkpoints, number).await
    }

    fn quiesce(&mut self, _: &BTreeSet<TaskId>, _: u64) -> bool {
        self.tasks.iter().all(|task| task.held.is_empty() || task.failed)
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
    fn is_ready_for_rows(&mut self) -> bool {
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
        let (writer, health) = (Writer::new(sink, link.clone()), metrics.health(info));
        Ok(SinkTask {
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
        let (mut anchors, mut rows) = (Vec::new(), 0);
        {
            let metrics = &mut self.chain.nodes[0].metrics.tasks()[index];
            for mut held in task.held.drain(..chunks) {
                self.head.held_bytes -= held.bytes;
                anchors.append(&mut held.anchors);
                rows += held.rows as u64;
                metrics.acked += held.tracked_rows;
                metrics.process.record(now_ns.saturating_sub(held.sent_ns), held.rows as u64);
            }
            metrics.busy_ns += busy_ns;
            metrics.execute.record(busy_ns / rows.max(1), rows);
            metrics.emitted += rejected.len() as u64;
        }
        self.head.meter.iter_mut().for_each(|meter| meter.committed(rows as usize, now_ns));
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
        for held in task.held {
            self.head.held_bytes -= held.bytes;
            (rows, tracked) = (rows + held.rows as u64, tracked + held.tracked_rows);
            held.anchors.iter().for_each(|anchor| self.chain.acks.fail(anchor.root, None));
        }
        self.head.meter.iter().for_each(|meter| meter.released(rows as usize));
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
