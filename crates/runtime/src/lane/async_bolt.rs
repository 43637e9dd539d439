//! The head of a lane whose operator is an asynchronous bolt: one executor with a bounded number of calls in flight.

use std::collections::{BTreeSet, VecDeque};
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use futures_util::stream::{FuturesOrdered, FuturesUnordered, Stream};
use squall_component::api::{
    AsyncCollector, AsyncCollectorExt as _, AsyncFactory, BoltContext, BoltContextExt as _, DynAsyncBolt, Failure,
    FailureExt as _, take_failure,
};
use squall_component::clock::Clock;
use squall_component::inbox::Message;
use squall_component::metrics::NodeMetrics;
use squall_component::output::{FlushPolicy, NO_HEAD, Origin};
use squall_component::task::TaskInfo;
use squall_engine::backoff::RestartPolicy;
use squall_types::{Anchor, Batch, EdgeId, OwnedTuple, TaskId};
use tokio::time::sleep_until;

use super::calls::Calls;
use super::chain::Chain;
use super::driver::{Callback, Head, Lane, MAX_AGE_NS, Prepared};
use super::gather::Gather;
use super::input::BatchInput;
use crate::control::Control;

/// A watermark waits for later rows until they would fill the limit on calls this many times. No call starts while the last
/// ones before a watermark finish, so those must be a small share.
const SWEEP_WAVES: usize = 16;

/// A finished call.
struct FinishedCall {
    number: u64,
    task: u16,
    anchors: Vec<Anchor>,
    is_row: bool,
    began_ns: u64,
    sent_ns: u64,
    out: AsyncCollector,
    result: Result<(), Failure>,
    panicked: bool,
}

type Call = Pin<Box<dyn Future<Output = FinishedCall> + Send>>;

/// The calls in flight.
enum InFlight {
    Ordered(FuturesOrdered<Call>),
    Unordered(FuturesUnordered<Call>),
}

impl InFlight {
    fn len(&self) -> usize {
        match self {
            Self::Ordered(calls) => calls.len(),
            Self::Unordered(calls) => calls.len(),
        }
    }

    fn push(&mut self, call: Call) {
        match self {
            Self::Ordered(calls) => calls.push_back(call),
            Self::Unordered(calls) => calls.push(call),
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<FinishedCall>> {
        match self {
            Self::Ordered(calls) => Pin::new(calls).poll_next(cx),
            Self::Unordered(calls) => Pin::new(calls).poll_next(cx),
        }
    }
}

/// The input of a call.
enum Work {
    Row(OwnedTuple),
    Callback(Callback),
}

/// A prepared task.
struct AsyncTask {
    bolt: Arc<dyn DynAsyncBolt>,
    restart: RestartPolicy,
}

/// Starts and polls an asynchronous bolt's calls. Its chain is a single node that holds the outputs.
pub struct AsyncHead {
    input: BatchInput,
    /// The current batch and its next row.
    batch: Option<(Batch, usize)>,
    gather: Gather,
    infos: Vec<TaskInfo>,
    tasks: Vec<AsyncTask>,
    factory: AsyncFactory,
    metrics: Arc<NodeMetrics>,
    limit: usize,
    calls: InFlight,
    ages: Calls,
    /// Finished calls whose output has not been emitted yet.
    done: VecDeque<FinishedCall>,
    /// The tasks whose tick is waiting because the limit on calls is reached. Ticks and rows take turns, as
    /// `row_is_next` records.
    ticks: VecDeque<u16>,
    row_is_next: bool,
}

impl AsyncHead {
    /// Creates a head that runs up to `limit` calls at once. With `ordered`, they emit in the order of their inputs.
    pub fn new(
        input: BatchInput,
        infos: Vec<TaskInfo>,
        factory: AsyncFactory,
        metrics: Arc<NodeMetrics>,
        (limit, ordered): (usize, bool),
    ) -> Self {
        let calls = if ordered {
            InFlight::Ordered(FuturesOrdered::new())
        } else {
            InFlight::Unordered(FuturesUnordered::new())
        };
        Self {
            input,
            batch: None,
            gather: Gather::up_to(u32::try_from(limit.saturating_mul(SWEEP_WAVES)).unwrap_or(u32::MAX)),
            infos,
            tasks: Vec::new(),
            factory,
            metrics,
            limit,
            calls,
            ages: Calls::default(),
            done: VecDeque::new(),
            ticks: VecDeque::new(),
            row_is_next: false,
        }
    }

    /// Polls the calls and moves the finished ones to `done`. Ready if `done` is not empty.
    fn poll_calls(&mut self, clock: Clock, cx: &mut Context<'_>) -> Poll<()> {
        if self.calls.len() > 0 {
            self.metrics.run_begins(clock.now_ns());
            while let Poll::Ready(Some(called)) = self.calls.poll_next(cx) {
                self.done.push_back(called);
            }
            self.metrics.run_ends(clock.now_ns());
        }
        if self.done.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Returns `true` if all rows of the current batch have started and a mark waits for them.
    fn is_at_mark(&self) -> bool {
        self.batch.as_ref().is_some_and(|(batch, next)| *next == batch.rows() && self.gather.is_at_mark(batch.mark))
    }
}

impl Head for AsyncHead {
    async fn prepare(lane: &mut Lane<Self>) -> Prepared {
        for task in 0..lane.head.infos.len() {
            let bolt = lane.new_instance(task).await.map_err(|failure| (lane.head.infos[task].clone(), failure))?;
            lane.head.tasks.push(AsyncTask { bolt, restart: RestartPolicy::default() });
        }
        Ok(())
    }

    async fn work(lane: &mut Lane<Self>) -> bool {
        for task in lane.control.take_kills(|task| lane.head.infos.iter().any(|info| info.task == task)) {
            if let Some(index) = lane.head.infos.iter().position(|info| info.task == task) {
                lane.restart(index).await;
            }
        }
        let clock = lane.chain.run.clock;
        let finished = poll_fn(|cx| Poll::Ready(lane.head.poll_calls(clock, cx).is_ready())).await;
        lane.emit_finished().await;
        if lane.head.batch.is_none()
            && let Some(batch) = lane.head.input.take(&mut lane.chain)
        {
            lane.head.gather.take(batch.rows, lane.head.input.inbox.queued_rows());
            lane.head.batch = Some((batch, 0));
        }
        let started = lane.start_calls();
        let in_flight = lane.head.calls.len();
        let waits = in_flight > 0 && lane.head.is_at_mark();
        let is_done = |(batch, next): &mut (Batch, usize)| *next == batch.rows() && !waits;
        let Some((batch, _)) = lane.head.batch.take_if(is_done) else {
            if in_flight == 0 || lane.head.batch.is_some() {
                // Do not ask the spouts for more rows if no calls are in flight, or if the lane cannot take more.
                lane.chain.run.take_held_spouts().for_each(drop);
            }
            return finished || started;
        };
        let own = batch.mark;
        let merged = lane.head.input.finish(batch, &mut lane.chain, &lane.control, &lane.transfer.mailbox);
        for mark in lane.head.gather.finish(own, merged).into_iter().flatten() {
            lane.pass_mark(mark).await;
        }
        // Start the ticks that waited for the mark now, because the next batch may be another mark.
        lane.start_calls();
        true
    }

    async fn idle(lane: &mut Lane<Self>, deadline_ns: Option<u64>) {
        if lane.start_calls() {
            return;
        }
        let (head, clock) = (&mut lane.head, lane.chain.run.clock);
        let wants_batch = head.batch.is_none();
        let ready = poll_fn(|cx| {
            if head.poll_calls(clock, cx).is_ready() {
                Poll::Ready(())
            } else if wants_batch {
                head.input.inbox.poll_ready(cx, head.calls.len() == 0)
            } else {
                Poll::Pending
            }
        });
        let deadline = OptionFuture::from(deadline_ns.map(|ns| sleep_until(clock.instant(ns))));
        tokio::select! {
            biased;
            () = ready => {}
            () = lane.transfer.mailbox.notified(), if !wants_batch => {}
            Some(()) = deadline => {}
        }
    }

    async fn call(lane: &mut Lane<Self>, _: usize, callback: Callback) -> bool {
        let tasks = 0..lane.head.tasks.len() as u16;
        if let Callback::Tick = callback {
            if lane.head.ticks.is_empty() && !lane.transfer.is_releasing() {
                lane.head.ticks.extend(tasks);
            }
            return true;
        }
        tasks.for_each(|task| lane.start(task, Work::Callback(callback), Vec::new(), lane.chain.now_ns()));
        let clock = lane.chain.run.clock;
        while lane.head.calls.len() > 0 {
            lane.send(FlushPolicy::All).await;
            tokio::select! {
                biased;
                () = poll_fn(|cx| lane.head.poll_calls(clock, cx)) => {}
                () = lane.control.stopping() => return false,
            }
            lane.emit_finished().await;
        }
        true
    }

    async fn blocked(&mut self, _: Clock) {
        self.ages.pause(&self.metrics);
        std::future::pending::<()>().await;
    }

    fn service(&mut self, _: &Chain, _: &Control, waited_ns: u64) {
        self.ages.resume(waited_ns, &self.metrics);
    }

    fn quiesce(&mut self, _: &BTreeSet<TaskId>, _: u64) -> bool {
        self.batch.is_none() && self.calls.len() == 0 && self.done.is_empty()
    }

    async fn release(lane: &mut Lane<Self>, _: &BTreeSet<TaskId>) -> bool {
        // Clean up the whole lane, because an executor always leaves with all its tasks.
        lane.cleanup().await;
        true
    }

    async fn close(lane: &mut Lane<Self>) {
        lane.cleanup().await;
        lane.head.input.inbox.close();
    }
}

impl Lane<AsyncHead> {
    /// Creates and prepares an instance of the bolt.
    async fn new_instance(&mut self, task: usize) -> Result<Arc<dyn DynAsyncBolt>, Failure> {
        let (factory, info) = (&self.head.factory, &self.head.infos[task]);
        let (clock, metrics) = (&self.chain.run.clock, &self.chain.nodes[0].user_metrics);
        let prepared = async {
            let mut bolt = factory();
            bolt.prepare(&mut BoltContext::new(info, clock, metrics, None, None)).await?;
            Ok(Arc::from(bolt))
        };
        let caught = AssertUnwindSafe(prepared).catch_unwind().await;
        caught.unwrap_or_else(|panic| Err(take_failure(&*panic)))
    }

    /// Starts calls up to the limit. Ticks and rows take turns. Returns `true` if it started any.
    fn start_calls(&mut self) -> bool {
        let before = self.head.calls.len();
        while self.head.calls.len() < self.head.limit && !self.head.is_at_mark() {
            let rows = self.head.batch.as_mut().filter(|(batch, next)| *next < batch.rows());
            if let Some((batch, next)) = rows.filter(|_| self.head.row_is_next || self.head.ticks.is_empty()) {
                let (tuple, task) = self.chain.own_row(batch, *next);
                let (anchors, sent_ns) = (own_anchors(batch, *next), batch.sent_ns);
                *next += 1;
                self.head.row_is_next = false;
                self.chain.run.hold(&anchors);
                self.start(task, Work::Row(tuple), anchors, sent_ns);
            } else if let Some(task) = self.head.ticks.pop_front() {
                self.head.row_is_next = true;
                self.start(task, Work::Callback(Callback::Tick), Vec::new(), self.chain.now_ns());
            } else {
                break;
            }
        }
        self.head.calls.len() > before
    }

    fn start(&mut self, task: u16, work: Work, anchors: Vec<Anchor>, sent_ns: u64) {
        let bolt = self.head.tasks[usize::from(task)].bolt.clone();
        let began_ns = self.chain.now_ns();
        let number = self.head.ages.begin(began_ns, &self.chain.nodes[0].metrics);
        self.head.calls.push(Box::pin(async move {
            let mut out = AsyncCollector::default();
            let is_row = matches!(work, Work::Row(_));
            let call = async {
                match &work {
                    Work::Row(tuple) => bolt.execute(tuple, &mut out).await,
                    Work::Callback(Callback::Tick) => bolt.tick(&mut out).await,
                    Work::Callback(Callback::Watermark(to)) => bolt.watermark(*to, &mut out).await,
                }
            };
            let caught = AssertUnwindSafe(call).catch_unwind().await;
            let panicked = caught.is_err();
            let result = caught.unwrap_or_else(|panic| Err(take_failure(&*panic)));
            FinishedCall { number, task, anchors, is_row, began_ns, sent_ns, out, result, panicked }
        }));
    }

    /// Emits the output of the finished calls and acks their tuples.
    async fn emit_finished(&mut self) {
        self.chain.wake();
        while let Some(called) = self.head.done.pop_front() {
            let (task, panicked) = (called.task, called.panicked);
            self.head.ages.end(called.number, &self.head.metrics);
            self.emit(called);
            if panicked {
                self.restart(usize::from(task)).await;
            }
            self.send(FlushPolicy::Older(MAX_AGE_NS)).await;
        }
    }

    fn emit(&mut self, mut called: FinishedCall) {
        let now_ns = self.chain.now_ns();
        let Chain { nodes, acks, .. } = &mut self.chain;
        let head = &mut nodes[0];
        let (first, more) = called.anchors.split_first_mut().map_or((None, &mut [][..]), |(f, m)| (Some(f), m));
        let mut anchor = first.map_or(Anchor::NONE, |anchor| *anchor);
        let mut sums: Vec<Anchor> = more.iter().map(|a| Anchor { root: a.root, edge: EdgeId::ZERO }).collect();
        let mut sum = EdgeId::ZERO;
        head.outputs.begin();
        for index in 0..called.out.emits().len() {
            let mut origin =
                Origin { head: NO_HEAD, root: anchor.root, sum: &mut sum, more: &mut sums, source: called.task };
            called.out.emits().emit(index, &mut head.outputs, &mut origin);
        }
        let result = match head.outputs.error.take() {
            Some(error) => Err(Failure::from(*error)),
            None => called.result,
        };
        let ok = result.is_ok();
        if let Err(failure) = result {
            head.outputs.withdraw(acks);
            let task = usize::from(called.task);
            head.record_error(task, &failure, called.panicked);
            head.metrics.tasks()[task].errors.outside += u64::from(!called.is_row);
            let cause: Arc<str> = failure.describe().into();
            std::iter::once(&anchor).chain(&*more).for_each(|a| acks.fail(a.root, Some(cause.clone())));
        } else {
            anchor.edge ^= sum;
            acks.ack(anchor);
            more.iter().zip(&sums).for_each(|(a, sum)| acks.ack(Anchor { root: a.root, edge: a.edge ^ sum.edge }));
        }
        acks.touch(now_ns);
        let emitted = u64::from(head.outputs.emitted());
        head.route(now_ns, acks, false);
        let mut metrics = head.metrics.tasks();
        let task = &mut metrics[usize::from(called.task)];
        task.emitted += emitted;
        if called.is_row {
            task.executed += 1;
            task.acked += u64::from(ok && anchor.root.is_some());
            task.failed += u64::from(!ok);
            let spent = now_ns.saturating_sub(called.began_ns);
            task.busy_ns += spent;
            task.execute.record(spent, 1);
            task.process.record(now_ns.saturating_sub(called.sent_ns), 1);
        }
    }

    /// Replaces a task's instance after a panic, with backoff. Calls in flight keep the old instance.
    async fn restart(&mut self, task: usize) {
        self.head.metrics.tasks()[task].restarts += 1;
        let mut delay = self.head.tasks[task].restart.after_panic(self.chain.now_ns());
        while self.back_off(self.chain.now_ns() + delay).await {
            match self.new_instance(task).await {
                Ok(bolt) => {
                    self.head.tasks[task].bolt = bolt;
                    return;
                }
                Err(failure) => self.chain.nodes[0].record_error(task, &failure, false),
            }
            delay = self.head.tasks[task].restart.after_panic(self.chain.now_ns()).max(RestartPolicy::FIRST_NS);
        }
    }

    /// Cancels the calls in flight, which hold the instances, and cleans the instances up.
    async fn cleanup(&mut self) {
        self.head.calls = InFlight::Unordered(FuturesUnordered::new());
        self.head.ages.pause(&self.head.metrics);
        for (index, mut task) in std::mem::take(&mut self.head.tasks).into_iter().enumerate() {
            if let Some(bolt) = Arc::get_mut(&mut task.bolt)
                && let Err(panic) = AssertUnwindSafe(bolt.cleanup()).catch_unwind().await
            {
                self.chain.nodes[0].record_error(index, &take_failure(&*panic), true);
            }
        }
    }
}

fn own_anchors(batch: &Batch, row: usize) -> Vec<Anchor> {
    let first = batch.anchors.get(row).copied().filter(|anchor| anchor.root.is_some());
    let further = batch.more_anchors.iter().filter(|(of, _)| *of as usize == row).map(|(_, anchor)| *anchor);
    first.into_iter().chain(further).collect()
}
