//! The collector through which a bolt emits rows and accesses keyed state.

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall_engine::state::{GroupMap, StateHandle, StateKey, StateStore};
use squall_types::{Anchor, EdgeId, IntoRow, KeyGroup, TaskId, Timestamp};

use super::{EmitError, StreamHandle};
use crate::output::{NO_HEAD, Origin, Outputs, Run};
use crate::token::Token;

/// Collects a bolt's output, anchors it to the input tuple, and provides access to keyed state.
pub struct Collector<'a> {
    pub(crate) outputs: &'a mut Outputs,
    pub(crate) state: &'a mut StateStore,
    pub(crate) run: &'a mut Run,
    pub(crate) row: Row,
}

/// The input tuple of the current call.
#[derive(Clone, Copy)]
pub(crate) struct Row {
    pub head: u32,
    pub anchor: Anchor,
    /// The XOR of its children's edge IDs.
    pub sum: EdgeId,
    pub group: KeyGroup,
    pub source: u16,
    pub kept: bool,
    /// Whether the call failed the tuple explicitly.
    pub failed: bool,
}

impl Row {
    /// Returns a placeholder for tick and watermark calls, whose output is unanchored.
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
        let Some(index) = self.append(stream, row) else { return };
        if !self.outputs.has_takers(stream) {
            return;
        }
        let mut anchors = Vec::new();
        for token in tokens {
            token.branch(|| self.outputs.ids.next(), |anchor| anchors.push(anchor));
        }
        self.outputs.anchor_also(stream, index, anchors, &mut self.run.heads);
    }

    /// Emits an unanchored row. Its failure does not fail any root.
    pub fn emit_unanchored<R: IntoRow>(&mut self, stream: StreamHandle, row: R) {
        let mut nobody = EdgeId::ZERO;
        self.outputs.append(stream, row, false, || Origin {
            head: NO_HEAD,
            root: Anchor::NONE.root,
            sum: &mut nobody,
            more: &mut [],
            source: self.row.source,
        });
    }

    /// Defers the input tuple's ack until the returned token is acked. Dropping the token fails the tuple.
    ///
    /// Each call returns a new token, and all of them must be acked.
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
        if counts && !anchors.is_empty() {
            self.run.keep(self.row.source, &anchors);
        }
        let (run, task) = (&self.run, counts.then_some(self.row.source));
        Token::new(anchors, run.returns.clone(), run.node, task, run.began_ns)
    }

    /// Fails the input tuple, even if `execute` returns `Ok`.
    pub fn fail(&mut self) {
        self.row.failed = true;
    }

    /// Returns the keyed state of the input tuple's key group.
    ///
    /// # Panics
    /// Panics if there is no input tuple. In `tick` and `watermark`, use [`state_groups`](Self::state_groups).
    #[inline]
    pub fn state<K: StateKey, V: Serialize + DeserializeOwned + Send + 'static>(
        &mut self,
        handle: &StateHandle<K, V>,
    ) -> &mut GroupMap<K, V> {
        assert!(self.row.group.is_some(), "keyed state needs an input tuple; in tick and watermark use state_groups");
        self.state.group(handle, self.row.group)
    }

    /// Iterates over this task's keyed state in ascending key group order.
    pub fn state_groups<K: StateKey, V: Serialize + DeserializeOwned + Send + 'static>(
        &mut self,
        handle: &StateHandle<K, V>,
    ) -> impl Iterator<Item = &mut GroupMap<K, V>> {
        self.state.groups_mut(handle).map(|(_, group)| group)
    }

    /// Borrows the state and the emitter separately, so that a bolt can emit while iterating over its state.
    pub fn split(&mut self) -> (&mut StateStore, Emitter<'_>) {
        (self.state, Emitter { outputs: self.outputs, origin: origin(self.run, &mut self.row) })
    }

    /// Returns the current time. Simulated time advances only when all components are idle.
    pub fn now(&self) -> Timestamp {
        self.run.clock.now()
    }

    /// Returns the error if an emitted row did not match its stream.
    pub fn error(&self) -> Option<&EmitError> {
        self.outputs.error.as_deref()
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
