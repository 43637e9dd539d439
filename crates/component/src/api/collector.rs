//! The collector through which a bolt emits rows and accesses keyed state.

use std::borrow::Borrow;
use std::fmt::Display;

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall_engine::event_time::BoltClock;
use squall_engine::state::{GroupMap, Key, StateHandle, StateKey, StateStore, TimerHandle};
use squall_state::{Scope, Store, TaskState};
use squall_types::rejected::Content;
use squall_types::{Anchor, EdgeId, IntoRow, KeyGroup, Message, Schema, TaskId, Timestamp, Value};

use crate::output::reject::row_json;
use crate::output::{EmitError, NO_HEAD, OnError, Origin, Outputs, Run, StreamHandle};
use crate::rejected::TaskKeeper;
use crate::token::Token;

const UNDECLARED: &str = "call `streams.rejected(..)` in `declare` before rejecting rows";

/// Collects a bolt's output, anchors it to the input tuple, and provides access to keyed state.
pub struct Collector<'a> {
    pub(crate) outputs: &'a mut Outputs,
    pub(crate) state: &'a mut TaskState,
    pub(crate) run: &'a mut Run,
    pub(crate) row: Row,
}

/// The input tuple of the current call.
#[derive(Clone, Copy)]
pub struct Row {
    /// The index of the chain's input row from which the tuple descends, or [`NO_HEAD`].
    pub head: u32,
    /// The first anchor of that row.
    pub anchor: Anchor,
    /// The XOR of the edge IDs of the tuple's children.
    pub sum: EdgeId,
    /// The tuple's key group.
    pub group: KeyGroup,
    /// The index of the running task in its node.
    pub source: u16,
    /// Whether the call took a token for the tuple.
    pub kept: bool,
    /// Whether the call failed the tuple explicitly.
    pub failed: bool,
}

impl Row {
    /// Returns a placeholder for tick and watermark calls, whose output is unanchored.
    #[inline]
    pub fn none(source: u16) -> Self {
        Self {
            head: NO_HEAD,
            anchor: Anchor::NONE,
            sum: EdgeId::ZERO,
            group: KeyGroup::NONE,
            source,
            kept: false,
            failed: false,
        }
    }
}

impl Collector<'_> {
    /// Emits a row on the default stream (the first declared), anchored to the input tuple.
    #[inline]
    pub fn emit<R: IntoRow>(&mut self, row: R) {
        self.emit_on(StreamHandle::DEFAULT, row);
    }

    /// Emits a row on the given stream, anchored to the input tuple.
    #[inline]
    pub fn emit_on<R: IntoRow>(&mut self, stream: StreamHandle, row: R) {
        self.append(stream, row);
    }

    #[inline]
    fn append<R: IntoRow>(&mut self, stream: StreamHandle, row: R) -> Option<usize> {
        let Self { outputs, run, row: current, .. } = self;
        outputs.append(stream, row, false, || origin(run, current))
    }

    /// Emits a row to task `to` on a direct stream, anchored to the input tuple.
    pub fn emit_direct<R: IntoRow>(&mut self, stream: StreamHandle, to: TaskId, row: R) {
        let Self { outputs, run, row: current, .. } = self;
        outputs.append_to(stream, Some(to), row, &mut origin(run, current));
    }

    /// Emits a row anchored to both the input tuple and the kept tuples in `tokens`, as in a join.
    pub fn emit_joined<'t, R: IntoRow>(
        &mut self,
        stream: StreamHandle,
        tokens: impl IntoIterator<Item = &'t Token>,
        row: R,
    ) {
        if let Some(index) = self.append(stream, row) {
            self.anchor_to(stream, index, tokens);
        }
    }

    /// Emits a row anchored to a kept tuple and not to the input tuple, as in a bolt that processes rows in batches.
    pub fn emit_kept<R: IntoRow>(&mut self, stream: StreamHandle, token: &Token, row: R) {
        if let Some(index) = self.append_unanchored(stream, row) {
            self.anchor_to(stream, index, [token]);
        }
    }

    /// Emits a row anchored to the kept tuples in `tokens` and not to the input tuple. On a direct stream, `to` names
    /// the receiver.
    pub fn emit_anchored<'t, R: IntoRow>(
        &mut self,
        stream: StreamHandle,
        to: Option<TaskId>,
        tokens: impl IntoIterator<Item = &'t Token>,
        row: R,
    ) {
        let (mut sum, root) = (EdgeId::ZERO, Anchor::NONE.root);
        let mut origin = Origin { head: NO_HEAD, root, sum: &mut sum, more: &mut [], source: self.row.source };
        if let Some(index) = self.outputs.append_to(stream, to, row, &mut origin) {
            self.anchor_to(stream, index, tokens);
        }
    }

    /// Returns the tasks that receive the last row that this call emitted on `stream`, excluding chained bolts.
    ///
    /// This routes the row immediately, which is slow. After the first such call, the stream's shuffle groupings no
    /// longer redirect rows away from a full receiver.
    #[doc(hidden)]
    pub fn last_receivers(&mut self, stream: StreamHandle) -> Vec<TaskId> {
        self.outputs.pin_last(stream)
    }

    fn anchor_to<'t>(&mut self, stream: StreamHandle, index: usize, tokens: impl IntoIterator<Item = &'t Token>) {
        if !self.outputs.has_subscribers(stream) {
            return;
        }
        let mut anchors = Vec::new();
        for token in tokens {
            token.branch(|| self.outputs.ids.next(), |anchor| anchors.push(anchor));
        }

        // The tuples of a window often share roots. Without merging, each further window would multiply the anchors.
        anchors.sort_unstable_by_key(|anchor| anchor.root.to_bits());
        anchors.dedup_by(|next, kept| {
            let is_same = next.root == kept.root;
            if is_same {
                kept.edge ^= next.edge;
            }
            is_same
        });
        self.outputs.anchor_also(stream, index, anchors, &mut self.run.heads);
    }

    /// Emits an unanchored row. Its failure does not fail any root.
    pub fn emit_unanchored<R: IntoRow>(&mut self, stream: StreamHandle, row: R) {
        self.append_unanchored(stream, row);
    }

    fn append_unanchored<R: IntoRow>(&mut self, stream: StreamHandle, row: R) -> Option<usize> {
        let mut nobody = EdgeId::ZERO;
        self.outputs.append(stream, row, false, || Origin {
            head: NO_HEAD,
            root: Anchor::NONE.root,
            sum: &mut nobody,
            more: &mut [],
            source: self.row.source,
        })
    }

    /// Defers the input tuple's ack until the returned token is acked. Dropping the token fails the tuple.
    ///
    /// Each call returns a new token, and all of them must be acked. A checkpoint waits for all tokens, and the task
    /// receives no rows meanwhile. A bolt in a topology with checkpoints must therefore ack its tokens in `flush`, a
    /// tick, a timer or another thread.
    pub fn keep(&mut self) -> Token {
        let mut anchors = Vec::new();
        let ids = &mut self.outputs.ids;
        let first = (self.row.anchor.root.is_some()).then_some((self.row.anchor.root, &mut self.row.sum));
        let more = self.run.more.iter_mut().map(|anchor| (anchor.root, &mut anchor.edge));
        for (root, sum) in first.into_iter().chain(more) {
            let edge = ids.next();
            *sum ^= edge;
            anchors.push(Anchor { root, edge });
        }
        // Only the first token counts as the tuple in metrics.
        let counts = !std::mem::replace(&mut self.row.kept, true);
        self.run.open_tokens.iter_mut().for_each(|open| *open += 1);
        let awaited = !anchors.is_empty() || self.run.open_tokens.is_some();
        if counts && awaited {
            self.run.keep(self.row.source, &anchors);
        }
        let (run, task) = (&self.run, counts.then_some(self.row.source));
        Token::new(anchors, awaited, run.returns.clone(), run.node, task, run.began_ns)
    }

    /// Returns a handle with which another thread can request a call of [`flush`](super::Bolt::flush). An idle task gets
    /// the call at once, and a busy one at its usual time.
    pub fn waker(&self) -> std::task::Waker {
        self.run.returns.clone().into()
    }

    /// Fails the input tuple, even if `execute` returns `Ok`.
    pub fn fail(&mut self) {
        self.row.failed = true;
        self.run.rejection = None;
    }

    /// Rejects the input tuple as bad data, following the policy passed to
    /// [`Declarer::rejected`](super::Declarer::rejected). Unless that is [`OnError::Fail`], the tuple is acked.
    ///
    /// All other output of the call is discarded. State changes are kept, so reject a tuple before changing state. In
    /// a call without an input tuple, this is [`reject_record`](Self::reject_record) with an empty record.
    ///
    /// # Panics
    /// Panics if the bolt does not declare the `rejected` stream.
    #[cold]
    pub fn reject(&mut self, reason: impl Display) {
        assert!(!self.outputs.rejects.is_empty(), "{UNDECLARED}");
        if !self.run.has_input {
            self.reject_record("", "", reason);
        } else if !self.row.failed {
            // Mark the row as failed, so that the row loop leaves its fast path. The node then finds the rejection and
            // handles it.
            self.run.rejection = Some(reason.to_string());
            self.row.failed = true;
        }
    }

    /// Rejects data other than the input tuple, such as a window's result. The call's other output is kept. With
    /// [`OnError::Fail`], the input tuple fails, if there is one.
    ///
    /// # Panics
    /// Panics if the bolt does not declare the `rejected` stream.
    #[cold]
    pub fn reject_record(&mut self, record: &str, position: &str, reason: impl Display) {
        self.reject_with(record, position, &Message::from(reason.to_string()));
    }

    /// Like [`reject_record`](Self::reject_record), for a reason that may have a summary.
    pub(crate) fn reject_with(&mut self, record: &str, position: &str, reason: &Message) {
        self.reject_content(record, position, reason, |_| Content::Derived);
    }

    /// Applies the bolt's policy to a record. `content` returns the data from which it can be resent.
    fn reject_content(
        &mut self,
        record: &str,
        position: &str,
        reason: &Message,
        content: impl FnOnce(&TaskKeeper) -> Content,
    ) {
        let (rejecter, stream) = self.outputs.rejects.get(usize::from(self.row.source)).expect(UNDECLARED);
        let stream = *stream;
        match rejecter.record(|| record.to_owned(), position, reason.clone()) {
            OnError::Reject => {
                rejecter.keep([record, position, reason.text()], content);
                self.emit_on(stream, (record, position, reason.text()));
            }
            OnError::Skip => {}
            OnError::Fail => self.fail(),
        }
    }

    /// Like [`reject_record`](Self::reject_record), for a row with these fields. The record is the row as JSON.
    #[cold]
    pub fn reject_row(&mut self, fields: &[impl AsRef<str>], row: &[Value], reason: impl Display) {
        self.reject_record(&row_json(fields.iter().map(AsRef::as_ref), row), "", reason);
    }

    /// Like [`reject_row`](Self::reject_row), for a row of the bolt's only input that has changed no state. A pipeline
    /// can resend such a row.
    #[cold]
    pub fn reject_input_row(&mut self, fields: &[impl AsRef<str>], row: &[Value], reason: impl Display) {
        let names = || fields.iter().map(AsRef::as_ref);
        let reason = Message::from(reason.to_string());
        self.reject_content(&row_json(names(), row), "", &reason, |keeper| keeper.input_row(0, names(), row));
    }

    /// Sets a timer for `key`, which must belong to the current key group. [`Bolt::timer`](super::Bolt::timer) is
    /// called once the timers' clock reaches `at`, or soon if it already has.
    ///
    /// A key can have many timers, but only one for each time. The end of input fires all event-time timers, including
    /// those set meanwhile, so stop repeating a timer once the [watermark](Self::current_watermark) is
    /// [`Timestamp::MAX`].
    ///
    /// # Panics
    /// Panics outside `execute` and `timer`, where there is no current key group.
    pub fn set_timer<K, Q>(&mut self, timers: &TimerHandle<K>, key: &Q, at: Timestamp)
    where
        K: StateKey + Borrow<Q>,
        Q: Key<K> + ?Sized,
    {
        assert!(self.row.group.is_some(), "timers can be set only in execute and timer");
        self.state.memory.set_timer(timers, self.row.group, key, at);
    }

    /// Cancels the timer of `key` at time `at`, if there is one.
    ///
    /// # Panics
    /// Panics outside `execute` and `timer`, where there is no current key group.
    pub fn cancel_timer<K, Q>(&mut self, timers: &TimerHandle<K>, key: &Q, at: Timestamp)
    where
        K: StateKey + Borrow<Q>,
        Q: Key<K> + ?Sized,
    {
        assert!(self.row.group.is_some(), "timers can be cancelled only in execute and timer");
        self.state.memory.cancel_timer(timers, self.row.group, key, at);
    }

    /// Returns the task's watermark. In `timer`, this is the watermark that made an event-time timer due.
    ///
    /// The watermark can decrease only if a source uses [`OnLate::Forward`](crate::OnLate::Forward). It then does so
    /// just before a split that it has already passed delivers rows again.
    #[inline]
    pub fn current_watermark(&self) -> Option<Timestamp> {
        self.event_clock()?.watermark()
    }

    #[inline]
    fn event_clock(&self) -> Option<&BoltClock> {
        self.run.times.get(usize::from(self.run.node))
    }

    /// Returns the watermark that decides whether the input tuple is late.
    ///
    /// If the tuple was behind its split's watermark when it was read, this is that watermark, and rows that a
    /// synchronous bolt emits inherit it. Otherwise it is the task's watermark.
    #[inline]
    pub fn row_watermark(&self) -> Timestamp {
        self.current_watermark().max(self.run.behind.map(|behind| behind.watermark)).unwrap_or(Timestamp::MIN)
    }

    /// Returns `true` if the input tuple was behind its split's watermark when it was read.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.run.behind.is_some()
    }

    /// Returns the lowest time to which the task's watermark can go back, or `None` if it never does.
    #[inline]
    pub fn watermark_floor(&self) -> Option<Timestamp> {
        self.event_clock()?.floor()
    }

    /// Returns the highest watermark that the task or its receivers may have had.
    #[inline]
    pub fn watermark_peak(&self) -> Option<Timestamp> {
        self.event_clock()?.peak()
    }

    /// Returns the keyed state of the current key group: that of the input tuple or timer.
    ///
    /// # Panics
    /// Panics outside `execute` and `timer`. In other calls, use [`state_groups`](Self::state_groups).
    #[inline]
    pub fn state<K: StateKey, V: Serialize + DeserializeOwned + Send + 'static>(
        &mut self,
        handle: &StateHandle<K, V>,
    ) -> &mut GroupMap<K, V> {
        assert!(self.row.group.is_some(), "keyed state needs an input tuple; in tick and watermark use state_groups");
        self.state.memory.group(handle, self.row.group)
    }

    /// Returns the current key group. It is [`KeyGroup::NONE`] outside `execute` and `timer`.
    #[inline]
    pub fn key_group(&self) -> KeyGroup {
        self.row.group
    }

    /// Sets the key group whose state and timers the rest of this call uses, for example in `flush`.
    ///
    /// Pass only a group that [`key_group`](Self::key_group) has returned to this task. State in any other group is
    /// lost when the number of tasks changes.
    #[inline]
    pub fn set_key_group(&mut self, group: KeyGroup) {
        self.row.group = group;
    }

    /// Iterates over this task's keyed state in ascending key group order.
    pub fn state_groups<K: StateKey, V: Serialize + DeserializeOwned + Send + 'static>(
        &mut self,
        handle: &StateHandle<K, V>,
    ) -> impl Iterator<Item = &mut GroupMap<K, V>> {
        self.state.memory.groups_mut(handle).map(|(_, group)| group)
    }

    /// Borrows the state and the emitter separately, so that a bolt can emit while iterating over its state.
    pub fn split(&mut self) -> (&mut StateStore, Emitter<'_>) {
        (&mut self.state.memory, Emitter { outputs: self.outputs, origin: origin(self.run, &mut self.row) })
    }

    /// Returns the current time. Simulated time advances only when all components are idle.
    pub fn now(&self) -> Timestamp {
        self.run.clock.now()
    }

    /// Returns `true` in the [`flush`](super::Bolt::flush) that precedes a checkpoint's barrier. The task has then
    /// processed all rows of that checkpoint, and the rows that it emits belong to it.
    pub fn is_at_barrier(&self) -> bool {
        self.run.is_at_barrier
    }

    /// Returns `true` in the periodic [`flush`](super::Bolt::flush) of a busy task. The bolt may then keep its rows,
    /// because another `flush` always comes before the task goes idle, forwards a watermark or a barrier, or migrates.
    #[doc(hidden)]
    pub fn is_busy_flush(&self) -> bool {
        self.run.is_busy_flush
    }

    /// [At a barrier](Self::is_at_barrier), asks for another `flush` once the output of this one has been sent. A bolt
    /// can then emit more rows than fit in memory.
    pub fn flush_again(&mut self) {
        self.run.must_flush_again |= self.run.is_at_barrier;
    }

    /// Requests an additional checkpoint after `delay`, if the topology takes checkpoints. The caller must avoid
    /// requesting them too often.
    #[doc(hidden)]
    pub fn request_checkpoint(&self, delay: std::time::Duration) {
        self.run.request_checkpoint.iter().for_each(|request| request(delay));
    }

    /// Returns the number of the checkpoint that will first contain a change made now, or 0 without checkpoints.
    #[doc(hidden)]
    pub fn next_checkpoint(&self) -> u64 {
        self.run.next_checkpoint
    }

    /// Reports that readers wait for the next checkpoint, which then comes as early as its cost allows.
    #[doc(hidden)]
    pub fn report_output(&self) {
        if let Some(report) = &self.run.report_output {
            report();
        }
    }

    /// Returns the error if an emitted row did not match its stream.
    pub fn error(&self) -> Option<&EmitError> {
        self.outputs.error.as_deref()
    }
}

/// The methods of [`Collector`] that only the runtime calls.
pub trait CollectorExt<'a> {
    /// Creates the collector for a call whose input tuple is `row`.
    fn new(outputs: &'a mut Outputs, state: &'a mut TaskState, run: &'a mut Run, row: Row) -> Self;

    /// Returns the input tuple, with the changes that the call has made to it.
    fn row(&self) -> Row;

    /// Rejects an input tuple after its call has returned. `is_untouched` tells that the call has changed no state.
    fn reject_tuple(&mut self, schema: &Schema, values: &[Value], reason: &str, is_untouched: bool);
}

impl<'a> CollectorExt<'a> for Collector<'a> {
    #[cold]
    fn reject_tuple(&mut self, schema: &Schema, values: &[Value], reason: &str, is_untouched: bool) {
        let position = match schema.stream().as_str() {
            "default" => schema.component().to_string(),
            stream => format!("{}.{stream}", schema.component()),
        };
        let content = |keeper: &TaskKeeper| match keeper.input_of(schema.component(), schema.stream().as_str()) {
            Some(input) if is_untouched => keeper.input_row(input, schema.fields().iter(), values),
            _ => Content::Derived,
        };

        self.reject_content(&row_json(schema.fields().iter(), values), &position, &reason.into(), content);
    }

    #[inline]
    fn new(outputs: &'a mut Outputs, state: &'a mut TaskState, run: &'a mut Run, row: Row) -> Self {
        Self { outputs, state, run, row }
    }

    #[inline]
    fn row(&self) -> Row {
        self.row
    }
}

impl Scope for Collector<'_> {
    #[inline]
    fn scope(&mut self) -> (&mut Store, KeyGroup) {
        (&mut self.state.stored, self.row.group)
    }
}

/// Returns the anchors for a row emitted by the current call.
#[inline(always)]
fn origin<'a>(run: &'a mut Run, row: &'a mut Row) -> Origin<'a> {
    Origin { head: row.head, root: row.anchor.root, sum: &mut row.sum, more: &mut run.more, source: row.source }
}

/// The emitting half of a [`Collector`].
pub struct Emitter<'a> {
    outputs: &'a mut Outputs,
    origin: Origin<'a>,
}

impl Emitter<'_> {
    /// Emits a row on the default stream, anchored to the input tuple.
    pub fn emit<R: IntoRow>(&mut self, row: R) {
        self.emit_on(StreamHandle::DEFAULT, row);
    }

    /// Emits a row on the given stream, anchored to the input tuple.
    pub fn emit_on<R: IntoRow>(&mut self, stream: StreamHandle, row: R) {
        self.outputs.append(stream, row, false, || self.origin.again());
    }

    /// Emits a row to task `to` on a direct stream, anchored to the input tuple.
    pub fn emit_direct<R: IntoRow>(&mut self, stream: StreamHandle, to: TaskId, row: R) {
        self.outputs.append_to(stream, Some(to), row, &mut self.origin);
    }
}
