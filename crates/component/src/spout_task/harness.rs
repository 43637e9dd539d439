//! Drives a single spout task for the test kit.

use std::sync::Arc;

use squall_engine::edges::EdgeIds;
use squall_engine::ledger::FailureKind;
use squall_types::{EdgeId, Mark, RootId, Schema, TaskId, Timestamp};

use crate::api::{Failure, Next, Result, Sink, Spout, SpoutCollector, SpoutContext, SpoutWaker};
use crate::clock::Clock;
use crate::metrics::{UserMetrics, UserSnapshot};
use crate::output::{AckOut, AckRoutes, Emits, NO_HEAD, Origin, OutStream, Outputs};
use crate::tap::Tap;
use crate::task::TaskInfo;
use crate::token::Notify;

/// The result of a call of `next`. The tap receives the rows, in the order of `ids`.
#[derive(Debug)]
pub struct Called<Id> {
    /// The id of each emitted row, or `None` for an untracked row.
    pub ids: Vec<Option<Id>>,
    /// The watermark that the call set.
    pub watermark: Option<Timestamp>,
    /// The call's return value.
    pub next: Next,
}

/// Runs one spout task without a lane.
pub struct SpoutDriver<S: Spout> {
    spout: S,
    info: TaskInfo,
    clock: Clock,
    outputs: Outputs,
    waker: SpoutWaker,
    metrics: UserMetrics,
    idle: bool,
}

struct NoWaker;

impl Notify for NoWaker {
    fn notify(&self) {}
}

impl<S: Spout> SpoutDriver<S> {
    /// Creates a task that is not open yet.
    pub fn new(spout: S, info: TaskInfo, clock: Clock, tap: Arc<dyn Tap>) -> Self {
        let outputs = tapped_outputs(&info, [info.task].into(), 0, tap);
        let waker = SpoutWaker::new(Arc::new(NoWaker));
        Self { spout, info, clock, outputs, waker, metrics: UserMetrics::default(), idle: false }
    }

    /// Opens and activates the spout.
    ///
    /// # Errors
    /// Returns the error of its `open`.
    pub fn open(&mut self) -> Result {
        let (clock, metrics, waker) = (&self.clock, &self.metrics, &self.waker);
        self.spout.open(&mut SpoutContext { info: &self.info, clock, metrics, waker })?;
        self.spout.activate();
        Ok(())
    }

    /// Calls the spout once, with capacity for `room` rows.
    ///
    /// # Errors
    /// Fails if `next` fails or a row does not fit its stream. The tap may then have seen earlier rows, which must be
    /// ignored.
    pub fn next(&mut self, room: usize) -> Result<Called<S::Id>, Failure> {
        let (mut ids, mut emits, mut mark) = (Vec::new(), Emits::default(), None);
        let sink = Sink::Thread(&mut ids, &mut emits);
        let mut out = SpoutCollector { sink, clock: &self.clock, room, mark: &mut mark };
        let next = self.spout.next(&mut out)?;
        let mut acks = AckOut::new(AckRoutes::new(Vec::new(), 0));
        for row in 0..emits.len() {
            let (mut sum, root) = (EdgeId::ZERO, RootId::NONE);
            let mut origin = Origin { head: NO_HEAD, root, sum: &mut sum, more: &mut [], source: 0 };
            emits.emit(row, &mut self.outputs, &mut origin);
            if let Some(error) = self.outputs.error.take() {
                return Err(Failure::from(error));
            }
            // Route row by row, so that the tap sees the rows of several streams in the order of their ids.
            self.outputs.route(self.clock.now_ns(), &mut acks, true, |_, _| {});
        }
        self.idle = mark.map_or(self.idle, Mark::is_idle);
        Ok(Called { ids, watermark: mark.and_then(Mark::watermark), next })
    }

    /// Returns `true` if the spout has marked itself as idle since its last watermark.
    pub fn is_idle(&self) -> bool {
        self.idle
    }

    /// Tells the spout that a row is done.
    pub fn ack(&mut self, id: S::Id) {
        self.spout.ack(id);
    }

    /// Tells the spout that a row failed.
    pub fn fail(&mut self, id: S::Id, kind: FailureKind) {
        self.spout.fail(id, kind);
    }

    /// Pauses the spout.
    pub fn deactivate(&mut self) {
        self.spout.deactivate();
    }

    /// Resumes the spout.
    pub fn activate(&mut self) {
        self.spout.activate();
    }

    /// Closes the spout gracefully.
    pub fn close(&mut self) {
        self.spout.close();
    }

    /// Returns `true` if the spout's waker was called since the last check.
    pub fn take_call(&mut self) -> bool {
        self.waker.take_call()
    }

    /// Returns the spout.
    pub fn spout(&mut self) -> &mut S {
        &mut self.spout
    }

    /// Returns the spout's own metrics.
    pub fn user_metrics(&self) -> UserSnapshot {
        self.metrics.snapshot()
    }
}

/// Returns outputs without receivers, whose rows only the tap sees.
pub fn tapped_outputs(info: &TaskInfo, tasks: Arc<[TaskId]>, seed: u64, tap: Arc<dyn Tap>) -> Outputs {
    let stream = |stream: &squall_types::topology::StreamDecl| {
        let schema = Schema::new(info.component.clone(), stream.id.clone(), stream.fields.clone());
        OutStream::new(Arc::new(schema), stream.direct, Vec::new(), Vec::new())
    };
    let mut outputs = Outputs::new(info.streams.iter().map(stream).collect(), EdgeIds::new(seed), true, tasks);
    outputs.tap = Some(tap);
    outputs.lead_nowhere = true;
    outputs
}
