//! The collector through which a spout emits rows and watermarks.

use squall_engine::ledger::Ledger;
use squall_types::{Anchor, Behind, EdgeId, IntoRow, Mark, RootId, TaskId, Timestamp, Value};

use crate::clock::Clock;
use crate::output::{BATCH_BYTES, EmitError, Emits, Heads, NO_HEAD, Origin, Outputs, StreamHandle};

/// Collects the rows and watermarks that a spout emits.
pub struct SpoutCollector<'a, Id> {
    pub(crate) sink: Sink<'a, Id>,
    pub(crate) clock: &'a Clock,
    pub(crate) room: usize,
    /// The watermark or idle mark that follows the call's rows.
    pub(crate) mark: &'a mut Option<Mark>,
}

/// The destination of a spout's rows.
pub(crate) enum Sink<'a, Id> {
    /// The lane's output buffers.
    Lane(LaneSink<'a, Id>),
    /// A buffer that the spout's own thread later passes to the lane.
    Thread(&'a mut Vec<Option<Id>>, &'a mut Emits),
}

/// A spout task's lane.
pub(crate) struct LaneSink<'a, Id> {
    pub outputs: &'a mut Outputs,
    pub heads: &'a mut Heads,
    /// The task's ledger, or `None` if roots are not tracked.
    pub ledger: Option<&'a mut Ledger<Option<Id>>>,
    pub now_ns: u64,
    pub source: u16,
    pub task: TaskId,
}

impl<Id> SpoutCollector<'_, Id> {
    /// Returns how many more rows fit in the current batch, or 0 once the batch reaches its size limit in bytes.
    ///
    /// This is a soft limit. If the spout emits more, the next call to `next` waits until all rows have been sent.
    #[inline]
    pub fn capacity(&self) -> usize {
        let full = match &self.sink {
            Sink::Lane(lane) => lane.outputs.streams.iter().any(|stream| stream.heap_bytes >= BATCH_BYTES),
            Sink::Thread(_, emits) => emits.heap_bytes() >= BATCH_BYTES,
        };
        if full { 0 } else { self.room }
    }

    /// Returns the lane's [pace](Outputs::pace).
    pub(crate) fn pace(&self) -> Option<usize> {
        match &self.sink {
            Sink::Lane(lane) => lane.outputs.pace,
            Sink::Thread(..) => None,
        }
    }

    /// Emits an untracked row on the default stream.
    #[inline]
    pub fn emit<R: IntoRow>(&mut self, row: R) {
        self.emit_row(StreamHandle::DEFAULT, row, None);
    }

    /// Emits an untracked row on the given stream.
    #[inline]
    pub fn emit_on<R: IntoRow>(&mut self, stream: StreamHandle, row: R) {
        self.emit_row(stream, row, None);
    }

    /// Emits a tracked row on the default stream. The runtime later passes `id` to `ack` or `fail`.
    #[inline]
    pub fn emit_with<R: IntoRow>(&mut self, id: Id, row: R) {
        self.emit_row(StreamHandle::DEFAULT, row, Some(id));
    }

    /// Emits a tracked row on the given stream.
    #[inline]
    pub fn emit_on_with<R: IntoRow>(&mut self, stream: StreamHandle, id: Id, row: R) {
        self.emit_row(stream, row, Some(id));
    }

    /// Emits an untracked row to task `to` on a direct stream.
    pub fn emit_direct<R: IntoRow>(&mut self, stream: StreamHandle, to: TaskId, row: R) {
        self.emit_row_to(stream, Some(to), row, None);
    }

    /// Emits a tracked row to task `to` on a direct stream.
    pub fn emit_direct_with<R: IntoRow>(&mut self, stream: StreamHandle, to: TaskId, id: Id, row: R) {
        self.emit_row_to(stream, Some(to), row, Some(id));
    }

    /// Like [`Collector::last_receivers`](super::Collector::last_receivers). It is empty for a blocking spout.
    #[doc(hidden)]
    pub fn last_receivers(&mut self, stream: StreamHandle) -> Vec<TaskId> {
        match &mut self.sink {
            Sink::Lane(lane) => lane.outputs.pin_last(stream),
            Sink::Thread(..) => Vec::new(),
        }
    }

    /// Emits a row with an optional receiver and an optional tracking ID.
    pub(crate) fn emit_row_to<R: IntoRow>(&mut self, stream: StreamHandle, to: Option<TaskId>, row: R, id: Option<Id>) {
        self.room = self.room.saturating_sub(1);
        match &mut self.sink {
            Sink::Lane(lane) => {
                lane.emit(id, |outputs, origin| outputs.append_to(stream, to, row, origin).is_some(), stream);
            }
            Sink::Thread(ids, emits) => {
                ids.push(id);
                emits.push(stream, to, row);
            }
        }
    }

    /// Emits `rows` rows that share one root. `write` appends their values, and returns their heap memory. Only a spout
    /// that runs in its lane may call this.
    pub(crate) fn emit_root(
        &mut self,
        stream: StreamHandle,
        id: Id,
        rows: usize,
        write: impl FnOnce(&mut Vec<Value>) -> usize,
    ) {
        let Sink::Lane(lane) = &mut self.sink else { unreachable!("sources have no thread of their own") };
        let append = |outputs: &mut Outputs, origin: &mut Origin<'_>| {
            outputs.append_rows(stream, rows, origin, write);
            true
        };
        lane.emit(Some(id), append, stream);
        self.room = self.room.saturating_sub(rows);
    }

    /// Records which of the last `rows` rows of a stream were behind their split's watermark, by their offsets.
    pub(crate) fn mark_behind(&mut self, stream: StreamHandle, rows: u32, behind: impl Iterator<Item = (u32, Behind)>) {
        let Sink::Lane(lane) = &mut self.sink else { unreachable!("sources have no thread of their own") };
        let stream = &mut lane.outputs.streams[stream.index()];
        let first = stream.rows - rows;
        stream.behind.extend(behind.map(|(offset, behind)| (first + offset, behind)));
    }

    /// Counts rows that the next emitted row carries.  They take room, because they take time.
    pub(crate) fn count_carried(&mut self, rows: usize) {
        if let Sink::Lane(lane) = &mut self.sink
            && rows > 0
        {
            lane.outputs.carried.push((lane.source, rows as u64));
            lane.outputs.carried_in_call += rows as u64;
            self.room = self.room.saturating_sub(rows);
        }
    }

    /// Returns `true` if someone watches the emitted rows.
    pub(crate) fn is_tapped(&self) -> bool {
        matches!(&self.sink, Sink::Lane(lane) if lane.outputs.tap.is_some() || lane.outputs.live.taps.any_open())
    }

    /// Returns `true` if the stream has a subscriber.
    pub(crate) fn has_readers(&self, stream: StreamHandle) -> bool {
        matches!(&self.sink, Sink::Lane(lane) if lane.outputs.has_subscribers(stream))
    }

    #[inline]
    fn emit_row<R: IntoRow>(&mut self, stream: StreamHandle, row: R, id: Option<Id>) {
        self.room = self.room.saturating_sub(1);
        match &mut self.sink {
            Sink::Lane(lane) => {
                lane.emit(
                    id,
                    |outputs, origin| outputs.append(stream, row, false, || origin.again()).is_some(),
                    stream,
                );
            }
            Sink::Thread(ids, emits) => {
                ids.push(id);
                emits.push(stream, None, row);
            }
        }
    }

    /// Promises that no row with an earlier event time will follow. The watermark is sent after all rows of this call.
    pub fn watermark(&mut self, to: Timestamp) {
        self.push_mark(Mark::Watermark(to));
    }

    /// Marks the task as idle after all rows of this call. It then holds back no receiver's watermark until its next
    /// call of [`watermark`](Self::watermark). Rows that it emits before catching up may be late.
    pub fn idle(&mut self) {
        self.push_mark(Mark::Idle(None));
    }

    pub(crate) fn push_mark(&mut self, mark: Mark) {
        *self.mark = Some(mark.after(*self.mark));
    }

    /// Returns the current time. Simulated time advances only when all components are idle.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Returns the error if an emitted row did not match its stream.
    pub fn error(&self) -> Option<&EmitError> {
        match &self.sink {
            Sink::Lane(lane) => lane.outputs.error.as_deref(),
            Sink::Thread(..) => None,
        }
    }
}

impl<Id> LaneSink<'_, Id> {
    /// Emits a row through `append`, and opens a root for it if it has an id.
    #[inline]
    pub fn emit(
        &mut self,
        id: Option<Id>,
        append: impl FnOnce(&mut Outputs, &mut Origin<'_>) -> bool,
        stream: StreamHandle,
    ) {
        let mut sum = EdgeId::ZERO;
        let Some((ledger, id)) = self.ledger.as_deref_mut().zip(id) else {
            let mut origin = self.origin(RootId::NONE, NO_HEAD, &mut sum);
            append(self.outputs, &mut origin);
            return;
        };
        let root = RootId::new(self.task, ledger.incarnation(), ledger.next_sequence());
        let head = if self.outputs.is_chained(stream) { self.heads.anchors.len() as u32 } else { NO_HEAD };
        let mut origin = Origin { head, root, sum: &mut sum, more: &mut [], source: self.source };
        if !append(self.outputs, &mut origin) {
            return;
        }
        if head == NO_HEAD && !sum.is_zero() {
            ledger.open(Some(id), sum, self.now_ns);
            return;
        }
        // The root stays open until the chain has processed the row. Without subscribers, it completes with the batch.
        let edge = self.outputs.ids.next();
        ledger.open(Some(id), edge, self.now_ns);
        self.heads.anchors.push(Anchor { root, edge: edge ^ sum });
    }

    fn origin<'o>(&self, root: RootId, head: u32, sum: &'o mut EdgeId) -> Origin<'o> {
        Origin { head, root, sum, more: &mut [], source: self.source }
    }
}
