//! A component's output streams. Rows are appended one by one and routed in bulk.
//!
//! A failed call's rows are withdrawn by truncating the columns. Routing moves each row to its receiver's batch, and copies
//! it only if it has several. The edge IDs of the copies XOR to that of the emitted row, so routing needs no ack record.

use std::sync::Arc;

use squall_engine::edges::EdgeIds;
use squall_types::{Anchor, Behind, EdgeId, IntoRow, Mark, RootId, RowWriter, Schema, TaskId, Value};

use super::acks::AckOut;
use super::buffers::Chosen;
use super::edge::Edge;
use super::heads::{Heads, NO_HEAD};
use super::pinned::Pinned;
use super::reject::Rejecter;
use super::routing::RoutingTable;
use super::target::{BATCH, BATCH_BYTES, Blocked, FlushPolicy};
use super::{EmitError, RouteError, StreamHandle};
use crate::live::Live;
use crate::tap::Tap;

/// One output stream's rows, until they are routed.
pub struct OutStream {
    /// The stream's schema.
    pub schema: Arc<Schema>,
    width: usize,
    /// The address of the last list of fields that matched the schema.
    verified: usize,
    /// Whether each row names its receiver.
    pub direct: bool,
    /// The number of waiting rows.
    pub rows: u32,
    /// The number of rows when the current call began.
    pub(super) mark: u32,
    /// The values, row after row.
    pub values: Vec<Value>,
    /// The heap memory of `values`.
    pub heap_bytes: usize,
    /// Each row's anchor, if tuples are tracked and the stream leaves the chain.
    pub anchors: Vec<Anchor>,
    /// The additional anchors, by row.
    pub more_anchors: Vec<(u32, Anchor)>,
    /// The rows that were behind their split's watermark, in ascending order.
    pub behind: Vec<(u32, Behind)>,
    /// Each row's head row, if tuples are tracked and the stream has a chained bolt.
    pub heads: Vec<u32>,
    /// Each row's emitting task, if the lane has several.
    pub sources: Vec<u16>,
    /// A reusable buffer for the destinations of keyed rows.
    pub chosen: Vec<Chosen>,
    /// The row, edge and receiving task of each direct emit.
    pub named: Vec<(u32, u16, u16)>,
    pub(super) pinned: Vec<Pinned>,
    /// The emitting task and the error of each row that a grouping has failed, until the node records them.
    pub misrouted: Vec<(u16, RouteError)>,
    /// Edges that leave the chain.
    pub edges: Vec<Edge>,
    /// Chained bolts that take this stream, as indices into the chain's nodes.
    pub chained: Vec<usize>,
    /// The time of the oldest waiting row.
    since_ns: u64,
    /// Rows that the tap has seen.
    tapped: u32,
    /// Rows that have been offered to open taps.
    pub sampled: u32,
}

impl OutStream {
    /// Returns `true` if `fields` matches the schema. A prefix of the fields may match too, so also check the width.
    #[inline(always)]
    fn takes(&mut self, fields: &'static [&'static str]) -> bool {
        self.verified == fields.as_ptr() as usize || self.verify(fields)
    }

    #[cold]
    fn verify(&mut self, fields: &'static [&'static str]) -> bool {
        let same = self.schema.fields().iter().eq(fields.iter().copied());
        if same {
            self.verified = fields.as_ptr() as usize;
        }
        same
    }

    /// Removes the values of a row with the wrong width, which start at `first`.
    #[cold]
    fn take_back(&mut self, first: usize) -> EmitError {
        let written = self.values.len() - first;
        for value in self.values.drain(first..) {
            self.heap_bytes -= value.heap_bytes();
        }
        EmitError::wrong_width(&self.schema, written)
    }

    /// Creates an empty stream.
    pub fn new(schema: Arc<Schema>, direct: bool, edges: Vec<Edge>, chained: Vec<usize>) -> Self {
        Self {
            width: schema.fields().len(),
            verified: 0,
            schema,
            direct,
            rows: 0,
            mark: 0,
            values: Vec::new(),
            heap_bytes: 0,
            anchors: Vec::new(),
            more_anchors: Vec::new(),
            behind: Vec::new(),
            heads: Vec::new(),
            sources: Vec::new(),
            chosen: Vec::new(),
            named: Vec::new(),
            pinned: Vec::new(),
            misrouted: Vec::new(),
            edges,
            chained,
            since_ns: u64::MAX,
            tapped: 0,
            sampled: 0,
        }
    }

    /// Returns `true` if all rows go to one task, so that the buffers can be passed on without routing each row.
    #[inline]
    fn passes_through(&self) -> bool {
        self.chained.is_empty() && self.edges.len() == 1 && self.edges[0].takes_all()
    }

    /// Counts the rows that go to chained bolts as sent.
    fn count_chained(&self, count: &mut impl FnMut(u16, u64)) {
        let subscribers = self.chained.len() as u64;
        if subscribers > 0 && self.sources.is_empty() {
            count(0, subscribers * u64::from(self.rows));
        } else if subscribers > 0 {
            self.sources.iter().for_each(|source| count(*source, subscribers));
        }
    }

    #[inline]
    fn clear(&mut self) {
        self.rows = 0;
        super::buffers::empty(&mut self.values, self.heap_bytes);
        self.heap_bytes = 0;
        self.anchors.clear();
        self.more_anchors.clear();
        self.behind.clear();
        self.heads.clear();
        self.sources.clear();
        self.named.clear();
        self.pinned.clear();
        self.since_ns = u64::MAX;
        self.tapped = 0;
        self.sampled = 0;
    }

    /// Passes new rows to the tap. This runs between calls, so the tap sees no row that is withdrawn.
    #[cold]
    fn show(&mut self, tap: &dyn Tap, tasks: &[TaskId], now_ns: u64) {
        for row in std::mem::replace(&mut self.tapped, self.rows) as usize..self.rows as usize {
            let values = &self.values[row * self.width..][..self.width];
            let source = self.sources.get(row).copied().unwrap_or(0);
            tap.emitted(tasks[usize::from(source)], &self.schema, values, now_ns);
        }
    }

    /// Removes the current call's rows, and passes their anchors to `anchored`.
    fn cut(&mut self, mut anchored: impl FnMut(Anchor)) {
        let rows = self.mark as usize;
        self.rows = self.mark;
        for value in self.values.drain(rows * self.width..) {
            self.heap_bytes -= value.heap_bytes();
        }
        if self.anchors.len() > rows {
            self.anchors.drain(rows..).for_each(&mut anchored);
        }
        while self.more_anchors.last().is_some_and(|(row, _)| *row >= self.mark) {
            self.more_anchors.pop().into_iter().for_each(|(_, anchor)| anchored(anchor));
        }
        self.named.retain(|(row, _, _)| *row < self.mark);
        self.pinned.retain(|pinned| pinned.row < self.mark);
        self.behind.retain(|(row, _)| *row < self.mark);
        self.heads.truncate(rows);
        self.sources.truncate(rows);
    }
}

/// The anchors and the sender of an emitted row.
pub struct Origin<'a> {
    /// The head row, or [`NO_HEAD`].
    pub head: u32,
    /// The head row's first root.
    pub root: RootId,
    /// The XOR of the child edges that the current call has created.
    pub sum: &'a mut EdgeId,
    /// The head row's additional roots, each with the XOR of its child edges.
    pub more: &'a mut [Anchor],
    /// The emitting task, as an index into the node's tasks.
    pub source: u16,
}

impl Origin<'_> {
    /// Reborrows the origin for another row.
    #[inline]
    pub fn again(&mut self) -> Origin<'_> {
        Origin { head: self.head, root: self.root, sum: self.sum, more: self.more, source: self.source }
    }
}

/// All of a component's output streams in one lane.
pub struct Outputs {
    /// The streams, in declaration order.
    pub streams: Vec<OutStream>,
    /// The source of new edge IDs.
    pub ids: EdgeIds,
    /// The tasks that emit here.
    pub task_ids: Arc<[TaskId]>,
    pub(super) tracked: bool,
    pub(super) several_tasks: bool,
    /// Rows appended since the run began.
    pub appended: usize,
    /// The current call's first invalid emit.
    pub error: Option<Box<EmitError>>,
    /// Whether a direct emit may name any task, as in a test harness.
    pub lead_nowhere: bool,
    /// Receives every emitted row.
    pub tap: Option<Arc<dyn Tap>>,
    /// The component's taps, which viewers open and close while it runs.
    pub live: Arc<Live>,
    /// Each task's rejecter and stream for bad records. Empty if the bolt does not declare that stream.
    pub rejects: Vec<(Rejecter, StreamHandle)>,
    /// The most records that a source should read in one call, if a receiver of its lane is slow.
    pub pace: Option<usize>,
    /// The emitting task and the number of the rows that travel inside another row, until they are routed.
    pub(crate) carried: Vec<(u16, u64)>,
    /// The number of such rows in the current call.
    pub(crate) carried_in_call: u64,
    /// The last floor, and the last watermark or idle mark. A new receiver gets them first.
    marks: [Option<Mark>; 2],
}

impl Outputs {
    /// Creates the outputs of a component with these streams.
    pub fn new(streams: Vec<OutStream>, ids: EdgeIds, tracked: bool, task_ids: Arc<[TaskId]>) -> Self {
        let several_tasks = task_ids.len() > 1;
        Self {
            streams,
            ids,
            task_ids,
            tracked,
            several_tasks,
            appended: 0,
            error: None,
            lead_nowhere: false,
            tap: None,
            live: Arc::default(),
            rejects: Vec::new(),
            pace: None,
            carried: Vec::new(),
            carried_in_call: 0,
            marks: [None; 2],
        }
    }

    /// Marks the start of a call, whose rows can then be withdrawn.
    #[inline]
    pub fn begin(&mut self) {
        // Handle zero and one stream separately. They are the common cases, and a loop would cost more than its body.
        match &mut *self.streams {
            [] => {}
            [only] => only.mark = only.rows,
            all => all.iter_mut().for_each(|stream| stream.mark = stream.rows),
        }
    }

    /// Returns the number of rows that the current call has emitted.
    #[inline]
    pub fn emitted(&self) -> u32 {
        self.streams.iter().map(|stream| stream.rows - stream.mark).sum()
    }

    /// Marks the rows that the last call emitted as behind their split's watermark, because its input row was.
    #[cold]
    pub fn inherit(&mut self, behind: Behind) {
        for stream in &mut self.streams {
            stream.behind.extend((stream.mark..stream.rows).map(|row| (row, behind)));
        }
    }

    /// Returns the heap memory of the waiting rows.
    pub fn held_bytes(&self) -> usize {
        self.streams.iter().map(|stream| stream.heap_bytes).sum()
    }

    /// Returns `true` if the waiting rows must be routed before more are emitted.
    #[inline]
    pub fn is_full(&self) -> bool {
        let heavy = |stream: &OutStream| stream.heap_bytes >= BATCH_BYTES;
        self.appended >= BATCH
            || match &*self.streams {
                [] => false,
                [only] => heavy(only),
                all => all.iter().any(heavy),
            }
    }

    /// Removes the current call's rows. Their edges are acked, so that they cancel out.
    #[cold]
    pub fn withdraw(&mut self, acks: &mut AckOut) {
        self.take_back(|anchor| acks.ack(anchor));
    }

    /// Removes the rows of a spout's current call without acks, because the ledger reuses the numbers of their roots.
    #[cold]
    pub fn withdraw_roots(&mut self) {
        self.take_back(|_| {});
    }

    fn take_back(&mut self, mut anchored: impl FnMut(Anchor)) {
        self.appended -= self.emitted() as usize;
        for stream in &mut self.streams {
            stream.cut(&mut anchored);
        }
        self.error = None;
    }

    /// Appends a row. On a direct stream, it goes to the named task.
    pub fn append_to<R: IntoRow>(
        &mut self,
        handle: StreamHandle,
        to: Option<TaskId>,
        row: R,
        origin: &mut Origin<'_>,
    ) -> Option<usize> {
        let index = self.append(handle, row, to.is_some(), || origin.again())?;
        if let Some(to) = to {
            self.name_receiver(handle, index, to);
        }
        Some(index)
    }

    /// Sets the receiving task of a row that was just appended to a direct stream.
    fn name_receiver(&mut self, handle: StreamHandle, row: usize, to: TaskId) {
        let Some(stream) = self.streams.get_mut(handle.index()) else { return };
        let row = u32::try_from(row).expect("rows fit u32");
        let before = stream.named.len();
        for (index, edge) in stream.edges.iter().enumerate() {
            if let Some(task) = edge.tasks.iter().position(|task| *task == to) {
                let index = u16::try_from(index).expect("edges fit u16");
                stream.named.push((row, index, u16::try_from(task).expect("tasks fit u16")));
            }
        }
        if stream.named.len() == before && !self.lead_nowhere {
            let name = stream.schema.stream().to_string();
            self.error.get_or_insert_with(|| Box::new(EmitError::NoSuchReceiver { stream: name, task: to.get() }));
        }
    }

    /// Appends a row, which names its receiver if `direct` is set. An invalid row fails the call.
    ///
    /// `origin` is called only if tuples are tracked or the lane has several tasks.
    #[inline(always)]
    pub fn append<'o, R: IntoRow>(
        &mut self,
        handle: StreamHandle,
        row: R,
        direct: bool,
        origin: impl FnOnce() -> Origin<'o>,
    ) -> Option<usize> {
        let Some(stream) = self.streams.get_mut(handle.index()) else {
            return self.refuse(EmitError::NoSuchStream { stream: handle.index() });
        };
        if stream.direct != direct {
            let error = EmitError::Directness { stream: stream.schema.stream().to_string(), direct: stream.direct };
            return self.refuse(error);
        }
        if let Some(fields) = R::fields()
            && !stream.takes(fields)
        {
            let error = EmitError::other_fields(&stream.schema, fields);
            return self.refuse(error);
        }
        let before = stream.values.len();
        if let Some(width) = R::WIDTH
            && width != stream.width
        {
            let error = EmitError::wrong_width(&stream.schema, width);
            return self.refuse(error);
        }
        row.write(&mut RowWriter::new(&mut stream.values, &mut stream.heap_bytes));
        if stream.values.len() - before != stream.width {
            let error = stream.take_back(before);
            return self.refuse(error);
        }
        let index = stream.rows as usize;
        stream.rows += 1;
        self.appended += 1;
        if self.several_tasks || self.tracked {
            let mut origin = origin();
            if self.several_tasks {
                stream.sources.push(origin.source);
            }
            if self.tracked {
                Self::anchor(stream, &mut self.ids, &mut origin);
            }
        }
        Some(index)
    }

    /// Returns `true` if a stream accepts rows with these fields. Otherwise, fails the call.
    #[inline]
    pub fn accepts(&mut self, handle: StreamHandle, fields: Option<&'static [&'static str]>) -> bool {
        let Some(stream) = self.streams.get_mut(handle.index()) else {
            self.refuse(EmitError::NoSuchStream { stream: handle.index() });
            return false;
        };
        match fields {
            Some(fields) if !stream.takes(fields) => {
                let error = EmitError::other_fields(&stream.schema, fields);
                self.refuse(error);
                false
            }
            _ => true,
        }
    }

    /// Returns `true` if a chained bolt reads the stream.
    #[inline]
    pub fn is_chained(&self, handle: StreamHandle) -> bool {
        self.streams.get(handle.index()).is_some_and(|stream| !stream.chained.is_empty())
    }

    /// Returns `true` if the stream has a subscriber.
    pub fn has_subscribers(&self, handle: StreamHandle) -> bool {
        let takes = |stream: &OutStream| !stream.chained.is_empty() || !stream.edges.is_empty();
        self.streams.get(handle.index()).is_some_and(takes)
    }

    /// Anchors the row just appended. Inlined, so that the origin is not written to memory for each untracked row.
    #[inline(always)]
    pub(super) fn anchor(stream: &mut OutStream, ids: &mut EdgeIds, origin: &mut Origin<'_>) {
        if !stream.chained.is_empty() {
            stream.heads.push(origin.head);
        }
        if stream.edges.is_empty() {
            return;
        }
        if origin.root.is_some() {
            let edge = ids.next();
            *origin.sum ^= edge;
            stream.anchors.push(Anchor { root: origin.root, edge });
        } else {
            stream.anchors.push(Anchor::NONE);
        }
        if !origin.more.is_empty() {
            Self::anchor_more(stream, ids, origin.more);
        }
    }

    #[cold]
    fn anchor_more(stream: &mut OutStream, ids: &mut EdgeIds, more: &mut [Anchor]) {
        for more in more {
            let edge = ids.next();
            more.edge ^= edge;
            stream.more_anchors.push((stream.rows - 1, Anchor { root: more.root, edge }));
        }
    }

    /// Adds an anchor to the row at `index`. The edge must already be counted in its root's tree.
    pub fn anchor_also(&mut self, handle: StreamHandle, index: usize, mut anchors: Vec<Anchor>, heads: &mut Heads) {
        let stream = &mut self.streams[handle.index()];
        if !self.tracked || anchors.is_empty() {
            return;
        }
        if !stream.chained.is_empty() {
            // A chained row can have only one head row. Create a new head with all the joined anchors, which is acked
            // once the chain has run.
            let own = stream.heads[index];
            let below = if own == NO_HEAD { Vec::new() } else { heads.branch(own, &mut self.ids) };
            let mut within = anchors.iter().copied().chain(below).collect::<Vec<_>>();
            if !stream.edges.is_empty() {
                // Each edge is split between the chained copy and the copies that leave the chain.
                for (stays, leaves) in within.iter_mut().zip(&mut anchors) {
                    leaves.edge = self.ids.next();
                    stays.edge ^= leaves.edge;
                }
            }
            stream.heads[index] = heads.add(&within);
        }
        if stream.edges.is_empty() {
            return;
        }
        for anchor in anchors {
            if stream.anchors[index].root.is_some() {
                stream.more_anchors.push((u32::try_from(index).expect("rows fit u32"), anchor));
            } else {
                stream.anchors[index] = anchor;
            }
        }
    }

    #[cold]
    fn refuse(&mut self, error: EmitError) -> Option<usize> {
        self.error.get_or_insert_with(|| Box::new(error));
        None
    }

    /// Routes the rows of streams without chained bolts. If `chained_too` is set, also routes the other streams, whose
    /// rows the chain must already have processed. `count` is called with each task's number of sent copies.
    pub fn route(&mut self, now_ns: u64, acks: &mut AckOut, chained_too: bool, mut count: impl FnMut(u16, u64)) {
        if let Some(tap) = &self.tap {
            self.streams.iter_mut().for_each(|stream| stream.show(&**tap, &self.task_ids, now_ns));
        }
        if self.live.taps.any_open() {
            super::sampling::offer(&self.live.taps, &mut self.streams, &self.task_ids, now_ns);
        }
        for (source, rows) in self.carried.drain(..) {
            count(source, rows);
        }
        for stream in &mut self.streams {
            if stream.rows == 0 || !stream.chained.is_empty() && !chained_too {
                continue;
            }
            stream.count_chained(&mut count);
            if stream.passes_through() {
                if stream.since_ns == u64::MAX {
                    stream.since_ns = now_ns;
                }
                if stream.rows as usize >= BATCH {
                    Self::hand_over(stream, now_ns, &mut count);
                }
                continue;
            }
            super::scatter::scatter(stream, &mut self.ids, self.tracked, now_ns, acks, &mut count);
            stream.clear();
        }
        self.appended = 0;
    }

    /// Returns `true` if a grouping has failed rows.
    #[inline]
    pub fn has_misrouted(&self) -> bool {
        self.streams.iter().any(|stream| !stream.misrouted.is_empty())
    }

    fn hand_over(stream: &mut OutStream, now_ns: u64, count: &mut impl FnMut(u16, u64)) {
        let since = if stream.since_ns == u64::MAX { now_ns } else { stream.since_ns };
        let target = &mut stream.edges[0].targets[0];
        if target.batch.rows > 0 {
            // The previous batch has not been sent yet. These rows can stay here, because the lane emits nothing until
            // it is sent.
            return;
        }
        let batch = &mut target.batch;
        std::mem::swap(&mut batch.values, &mut stream.values);
        std::mem::swap(&mut batch.anchors, &mut stream.anchors);
        std::mem::swap(&mut batch.more_anchors, &mut stream.more_anchors);
        std::mem::swap(&mut batch.behind, &mut stream.behind);
        count(0, u64::from(stream.rows));
        batch.rows = stream.rows;
        batch.heap_bytes = stream.heap_bytes;
        target.since_ns = since;
        stream.clear();
    }

    /// Sends the batches that the policy selects, and returns a receiver that had no room. A full flush ends each
    /// shuffle's run, so that single rows go to the receivers in turn.
    pub fn flush(&mut self, now_ns: u64, policy: FlushPolicy, mut count: impl FnMut(u16, u64)) -> Option<Blocked> {
        let (mut blocked, wake) = (None, policy.wake());
        for stream in &mut self.streams {
            loop {
                let waiting = stream.rows > 0 && stream.passes_through();
                let leaves = waiting && policy.should_send(stream.rows, stream.heap_bytes, stream.since_ns, now_ns);
                if leaves {
                    Self::hand_over(stream, now_ns, &mut count);
                }
                // An earlier batch must be sent before the columns can be handed over.
                let policy = if leaves { FlushPolicy::All } else { policy };
                for edge in &mut stream.edges {
                    blocked = edge.flush(now_ns, policy, wake).or(blocked);
                }
                // If that batch has now been sent, the next round hands the columns over.
                if !leaves || stream.rows == 0 || blocked.is_some() {
                    break;
                }
            }
        }
        blocked
    }

    /// Appends a mark on every edge that carries marks. The caller must have routed and flushed all earlier rows.
    pub fn mark(&mut self, mark: Mark) {
        match mark {
            _ if mark.is_event_time() => self.marks[1] = Some(mark),
            Mark::Rewind(to) => self.marks[1] = self.marks[1].map(|mark| mark.rewound(to)),
            Mark::Floor(_) => self.marks[0] = Some(mark),
            _ => {}
        }
        for stream in &mut self.streams {
            for edge in stream.edges.iter_mut().filter(|edge| !edge.feedback) {
                // A task without a route gets the last marks once it has one.
                for target in edge.targets.iter_mut().filter(|target| !target.held) {
                    assert!(target.batch.is_empty(), "rows are flushed before a mark");
                    target.batch.mark = Some(mark);
                }
            }
        }
    }

    /// Switches to new routes. Waiting rows follow their tasks.
    #[cold]
    pub fn reroute(&mut self, routing: &RoutingTable, now_ns: u64, acks: &mut AckOut, mut count: impl FnMut(u16, u64)) {
        for stream in &mut self.streams {
            let (width, waiting) = (stream.width, stream.rows > 0 && stream.passes_through());
            stream.edges.iter_mut().for_each(|edge| edge.reroute(routing, width, self.marks, now_ns));
            // Route the waiting rows now. The stream no longer has a single receiver, so a flush would not pass them
            // on.
            if waiting && !stream.passes_through() {
                super::scatter::scatter(stream, &mut self.ids, self.tracked, now_ns, acks, &mut count);
                stream.clear();
            }
        }
    }
}
