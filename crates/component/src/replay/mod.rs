//! A spout wrapper that buffers rows until they are acked and replays those that fail.

mod held;
mod inner;
mod letter;

use std::sync::Arc;
use std::time::Duration;

use squall_engine::edges::EdgeIds;
use squall_engine::ledger::FailureKind;
use squall_engine::replay::{ReplayId, ReplayPolicy, ReplayQueue, Verdict};
use squall_types::{KeyGroup, Mark, OwnedTuple, Schema, TaskId, Value};

pub use letter::{DeadLetter, Undelivered};

use crate::api::{Declarer, Failure, Next, Result, Sink, Spout, SpoutCollector, SpoutContext, SpoutWaker};
use crate::clock::Clock;
use crate::clock::nanos;
use crate::output::{EmitError, Emits, Emitted, StreamHandle};
use crate::spout_task::Due;
use held::HeldMarks;
use inner::{Inner, catch_panic};

/// A spout wrapper that buffers rows until they are acked and replays failed rows with backoff. A row that reaches the
/// policy's failure limit becomes a [`DeadLetter`].
///
/// - The inner spout gets one callback per row ID: `ack` when any attempt succeeds, or `fail` when the row is
///   abandoned. Rows without an ID are replayed too.
/// - If the inner spout panics, that call's output is discarded and a new instance starts. Earlier rows stay buffered,
///   but the new instance gets no callbacks for them.
/// - Watermarks and idle marks are delayed until all earlier rows are acked or abandoned, so a replayed row is never
///   late.
/// - When the topology drains or the task migrates, queued rows are replayed immediately. Rows still buffered at the
///   deadline become dead letters.
/// - With at-most-once delivery, rows pass through unbuffered.
/// - A crash of another slot loses all pending rows. Before such rows run out of attempts they are replayed one at a
///   time, and only a row that is lost alone twice becomes a dead letter.
pub struct Replay<S: Spout> {
    inner: Inner<S>,
    queue: ReplayQueue<Kept<S::Id>>,
    held: HeldMarks,
    /// The inner spout is idle, and its idle mark waits for the outstanding rows.
    idle: bool,
    max_queued: usize,
    letters: Option<Box<dyn FnMut(DeadLetter) + Send>>,
    place: Option<Place>,
    /// The error of a callback that panicked, which the next call of `next` returns.
    failure: Option<Failure>,
    /// The time, in nanoseconds, by which the lane will call `next` without being woken.
    called_by_ns: u64,
    ids: Vec<Option<S::Id>>,
    emits: Emits,
    made: Vec<EmittedRow<S::Id>>,
    /// The number of abandoned rows.
    given_up: u64,
    /// Set while draining. Holds the time of the inner spout's next call, which is restored if the drain is cancelled.
    drained: Option<Due>,
}

/// The data that is available once the spout is open.
struct Place {
    task: TaskId,
    tracked: bool,
    clock: Clock,
    waker: SpoutWaker,
    random: EdgeIds,
    streams: Vec<(Arc<Schema>, bool)>,
}

/// A row that is kept for replay until it settles.
struct Kept<Id> {
    stream: StreamHandle,
    /// The receiver of a direct emit.
    to: Option<TaskId>,
    values: Box<[Value]>,
    id: Option<Id>,
    instance: u64,
    epoch: u64,
}

/// A row that the inner spout has just emitted.
struct EmittedRow<Id> {
    stream: StreamHandle,
    /// The receiver of a direct emit.
    to: Option<TaskId>,
    values: Box<[Value]>,
    id: Option<Id>,
}

impl<S: Spout> Replay<S> {
    /// The default for [`max_queued`](Self::max_queued).
    pub const MAX_QUEUED: usize = 65_536;

    /// Wraps the spout created by `make`, which is called now and again after each panic.
    pub fn new(make: impl Fn() -> S + Send + 'static, policy: ReplayPolicy) -> Self {
        Self {
            inner: Inner::new(make),
            queue: ReplayQueue::new(policy),
            held: HeldMarks::default(),
            idle: false,
            max_queued: Self::MAX_QUEUED,
            letters: None,
            place: None,
            failure: None,
            called_by_ns: 0,
            ids: Vec::new(),
            emits: Emits::default(),
            made: Vec::new(),
            given_up: 0,
            drained: None,
        }
    }

    /// Sets a callback for abandoned rows. By default, they are logged.
    #[must_use]
    pub fn dead_letters(mut self, take: impl FnMut(DeadLetter) + Send + 'static) -> Self {
        self.letters = Some(Box::new(take));
        self
    }

    /// Pauses the inner spout while at least this many rows are queued for replay.
    #[must_use]
    pub fn max_queued(mut self, rows: usize) -> Self {
        self.max_queued = rows.max(1);
        self
    }

    /// Returns `true` if the inner spout may be asked for new rows.
    fn accepts_rows(&self) -> bool {
        self.queue.waiting() < self.max_queued && !self.queue.is_isolating()
    }

    fn is_tracked(&self) -> bool {
        self.place.as_ref().is_some_and(|place| place.tracked)
    }

    /// Replays the due rows, up to the capacity. Returns `true` if there were any.
    fn emit_due(&mut self, now_ns: u64, out: &mut SpoutCollector<'_, ReplayId>) -> bool {
        let mut any = false;
        while out.capacity() > 0
            && let Some((id, row)) = self.queue.due(now_ns)
        {
            out.emit_row_to(row.stream, row.to, &*row.values, Some(id));
            any = true;
        }
        any
    }

    /// Lets the inner spout fill the batch.
    fn call_inner(&mut self, now_ns: u64, out: &mut SpoutCollector<'_, ReplayId>) -> Result {
        let mut mark = None;
        let (ids, emits) = (&mut self.ids, &mut self.emits);
        let (clock, room) = (out.clock, out.capacity());
        let outcome = self.inner.call(|spout| {
            let sink = Sink::Thread(ids, emits);
            spout.next(&mut SpoutCollector { sink, clock, room, mark: &mut mark })
        });
        let next = match outcome.and_then(|outcome| outcome).and_then(|next| self.check().map(|()| next)) {
            Ok(next) => next,
            Err(failure) => {
                self.ids.clear();
                self.emits.clear();
                self.made.clear();
                self.inner.due = Due::Now;
                // After a failure, the lane calls again by itself, so it needs no wake-up for rows that are due.
                self.called_by_ns = 0;
                return Err(failure);
            }
        };
        self.keep(out);
        self.idle = mark.map_or(self.idle, Mark::is_idle);
        if let Some(to) = mark.and_then(Mark::watermark) {
            self.held.mark(to);
        }
        self.inner.due = match next {
            Next::More => Due::Now,
            Next::WaitFor(pause) => Due::At(now_ns.saturating_add(nanos(pause))),
            Next::Wait => Due::OnCall,
            Next::Done => Due::Never,
        };
        Ok(())
    }

    /// Checks that all newly emitted rows fit their streams, because a row is buffered only if it can be emitted.
    fn check(&mut self) -> Result {
        let streams = self.place.as_ref().map_or(&[][..], |place| &place.streams);
        for (Emitted { stream, fields, to, values }, id) in self.emits.drain().zip(self.ids.drain(..)) {
            let Some((schema, direct)) = streams.get(stream.index()) else {
                return Err(EmitError::NoSuchStream { stream: stream.index() }.into());
            };
            if *direct != to.is_some() {
                return Err(EmitError::Directness { stream: schema.stream().to_string(), direct: *direct }.into());
            }
            if let Some(fields) = fields.filter(|fields| !schema.matches(fields)) {
                return Err(EmitError::other_fields(schema, fields).into());
            }
            if values.len() != schema.fields().len() {
                return Err(EmitError::wrong_width(schema, values.len()).into());
            }
            self.made.push(EmittedRow { stream, to, values, id });
        }
        Ok(())
    }

    fn keep(&mut self, out: &mut SpoutCollector<'_, ReplayId>) {
        let tracked = self.is_tracked();
        let instance = self.inner.instance();
        for EmittedRow { stream, to, values, id } in self.made.drain(..) {
            if !tracked {
                out.emit_row_to(stream, to, Vec::from(values), None);
                continue;
            }
            let copy = values.clone();
            let epoch = self.held.row();
            let replay = self.queue.keep(Kept { stream, to, values, id, instance, epoch });
            out.emit_row_to(stream, to, Vec::from(copy), Some(replay));
        }
    }

    /// Returns the time at which the lane should next call the spout.
    fn rest(&mut self, now_ns: u64) -> Next {
        let inner = match self.inner.due {
            _ if !self.accepts_rows() => None,
            Due::Never if self.queue.outstanding() == 0 => return Next::Done,
            Due::Now => Some(0),
            Due::At(_) | Due::OnCall if self.inner.is_called() => Some(0),
            Due::At(ns) | Due::After(ns) => Some(ns),
            Due::OnCall | Due::Never => None,
        };
        let first = inner.into_iter().chain(self.queue.next_due()).min();
        self.called_by_ns = first.unwrap_or(u64::MAX);
        match first {
            Some(ns) if ns <= now_ns => Next::More,
            Some(ns) => Next::WaitFor(Duration::from_nanos(ns - now_ns)),
            None => Next::Wait,
        }
    }

    fn request_call(&self) {
        if let Some(place) = &self.place {
            place.waker.wake();
        }
    }

    /// Records a row's final outcome.
    fn settle(&mut self, epoch: u64) {
        self.held.settled(epoch);
        if self.held.is_free() || (self.idle || self.inner.due == Due::Never) && self.queue.outstanding() == 0 {
            self.request_call();
        }
    }

    fn give_up(&mut self, row: Kept<S::Id>, failures: u32, why: Undelivered, error: Option<Arc<str>>) {
        self.given_up += 1;
        if let Some(id) = row.id {
            let kind = match why {
                Undelivered::GivenUp(kind) => kind,
                Undelivered::Ended => FailureKind::Lost,
            };
            let result = self.inner.with_instance(row.instance, |spout| spout.fail_with(id, kind, error.clone()));
            self.remember(result);
        }
        let Some(place) = &self.place else { return };
        let Some((schema, _)) = place.streams.get(row.stream.index()) else { return };
        let letter = OwnedTuple::new(row.values, schema.clone(), place.task, KeyGroup::NONE);
        let letter = DeadLetter { row: letter, failures, why, error: error.as_deref().map(str::to_owned) };
        let posted = match &mut self.letters {
            Some(take) => catch_panic(|| {
                take(letter);
                Ok(())
            }),
            None => {
                log(&letter);
                Ok(())
            }
        };
        self.remember(posted);
    }

    /// Saves a callback's error for the next call, because `ack` and `fail` cannot return one.
    fn remember(&mut self, outcome: Result) {
        if let Err(failure) = outcome {
            self.failure = Some(failure);
            self.request_call();
        }
    }
}

fn log(letter: &DeadLetter) {
    let row = letter.row.view();
    tracing::error!(
        component = %row.schema().component(),
        stream = %row.schema().stream(),
        failures = letter.failures,
        why = ?letter.why,
        error = letter.error,
        row = ?row.values(),
        "abandoned a row"
    );
}

impl<S: Spout> Spout for Replay<S> {
    type Id = ReplayId;

    fn abandoned(&self) -> Option<u64> {
        Some(self.given_up)
    }

    fn declare(&self, streams: &mut Declarer) {
        self.inner.spout().declare(streams);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let component = context.component();
        let declared = context.info.streams.iter();
        let streams = declared.map(|stream| {
            let schema = Schema::new(component.clone(), stream.id.clone(), stream.fields.clone());
            (Arc::new(schema), stream.direct)
        });
        self.place = Some(Place {
            task: context.task(),
            tracked: context.is_tracked(),
            clock: context.clock(),
            waker: context.waker(),
            random: EdgeIds::new(u64::from(context.task().get())),
            streams: streams.collect(),
        });
        self.inner.open(context)
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ReplayId>) -> Result<Next> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let now_ns = out.clock.now_ns();
        // A call either replays rows or polls the inner spout. A failed call loses all its output, which must not
        // include replays.
        let again = self.emit_due(now_ns, out);
        if !again && self.accepts_rows() && self.inner.is_due(now_ns) {
            self.call_inner(now_ns, out)?;
        }
        if let Some(to) = self.held.take() {
            out.watermark(to);
        }
        if self.queue.outstanding() == 0 && std::mem::take(&mut self.idle) {
            out.idle();
        }
        Ok(self.rest(now_ns))
    }

    fn ack(&mut self, id: ReplayId) {
        if self.queue.is_isolating() {
            self.request_call();
        }
        let Some(row) = self.queue.acked(id) else { return };
        if let Some(id) = row.id {
            let result = self.inner.with_instance(row.instance, |spout| spout.ack(id));
            self.remember(result);
        }
        self.settle(row.epoch);
    }

    fn fail(&mut self, id: ReplayId, kind: FailureKind) {
        self.fail_with(id, kind, None);
    }

    fn fail_with(&mut self, id: ReplayId, kind: FailureKind, error: Option<Arc<str>>) {
        if self.queue.is_isolating() {
            self.request_call();
        }
        let Some(place) = &mut self.place else { return };
        let (now_ns, random) = (place.clock.now_ns(), place.random.next().to_bits());
        match self.queue.failed(id, kind, now_ns, random) {
            Some(Verdict::Retry { due_ns }) if due_ns < self.called_by_ns => self.request_call(),
            Some(Verdict::Retry { .. }) | None => {}
            Some(Verdict::GiveUp { row, failures, last }) => {
                let epoch = row.epoch;
                self.give_up(row, failures, Undelivered::GivenUp(last), error);
                self.settle(epoch);
            }
        }
    }

    fn activate(&mut self) {
        self.inner.due = self.drained.take().unwrap_or(self.inner.due);
        let result = self.inner.set_active(true);
        self.remember(result);
    }

    fn deactivate(&mut self) {
        let result = self.inner.set_active(false);
        self.remember(result);
    }

    fn drain(&mut self) -> bool {
        self.drained.get_or_insert(std::mem::replace(&mut self.inner.due, Due::Never));
        if let Some(place) = &self.place {
            self.queue.retry_now(place.clock.now_ns());
        }
        self.queue.outstanding() > 0
    }

    fn close(&mut self) {
        for (row, failures) in self.queue.release_all() {
            self.give_up(row, failures, Undelivered::Ended, None);
        }
        let result = self.inner.with_instance(self.inner.instance(), Spout::close);
        if let Some(failure) = result.err().or_else(|| self.failure.take()) {
            tracing::error!(error = failure.chain(), "a spout failed during `close`");
        }
    }
}
