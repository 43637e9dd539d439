//! The batches that are filled for each receiving lane.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use squall_types::{Anchor, Batch, Mark, Route, RowWriter, Value};

use super::LaneNumber;
use super::routing::Names;
use crate::inbox::{Inbox, Message, Size, WakeReceiver};

/// The number of rows in a full batch.
pub const BATCH: usize = 512;
/// The size of a full batch.
pub const BATCH_BYTES: usize = 1 << 20;

impl Message for Batch {
    #[inline]
    fn rows(&self) -> usize {
        self.rows as usize
    }

    #[inline]
    fn bytes(&self) -> usize {
        self.bytes()
    }

    #[inline]
    fn sender(&self) -> (u16, u16) {
        sender_of(self.input, self.sender)
    }

    #[inline]
    fn has_barrier(&self) -> bool {
        matches!(self.mark, Some(Mark::Barrier(_)))
    }

    fn recycle(&mut self) {
        super::buffers::empty(&mut self.values, self.heap_bytes);
        self.clear();
        // Free buffers that one long run has made very large.
        if self.values.capacity() > 16 * BATCH * usize::from(self.width.max(1)) {
            *self = Self::default();
        }
    }
}

/// Returns the key under which an inbox counts a sender's batches.
#[inline]
fn sender_of(input: u16, sender: u16) -> (u16, u16) {
    (input, LaneNumber(sender).lane().0)
}

/// Selects the batches that a flush sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushPolicy {
    /// Full batches, and those whose first row is older than this many nanoseconds. Sleeping receivers are not woken
    /// until the end of the turn, when a flush with another policy runs.
    Busy(u64),
    /// The same batches as `Busy`, but receivers are woken immediately.
    Older(u64),
    /// All batches.
    All,
}

impl FlushPolicy {
    /// Returns `true` if a batch of this size, started at `since_ns`, should be sent.
    #[inline]
    pub fn should_send(self, rows: u32, bytes: usize, since_ns: u64, now_ns: u64) -> bool {
        match self {
            Self::All => true,
            Self::Busy(age) | Self::Older(age) => {
                rows as usize >= BATCH || bytes >= BATCH_BYTES || now_ns.saturating_sub(since_ns) >= age
            }
        }
    }
}

impl FlushPolicy {
    /// Returns the policy for an edge with this many receiving lanes. Each gets a small part of the rows, so its batch
    /// needs more time to fill. A lane that runs out of input still sends everything at once.
    #[inline]
    #[must_use]
    pub fn for_fan_out(self, targets: usize) -> Self {
        const TARGETS_PER_AGE: u64 = 4;
        const MAX_AGES: u64 = 50;

        let factor = (targets as u64 / TARGETS_PER_AGE).clamp(1, MAX_AGES);
        match self {
            Self::Busy(age) => Self::Busy(age.saturating_mul(factor)),
            Self::Older(age) => Self::Older(age.saturating_mul(factor)),
            Self::All => Self::All,
        }
    }

    /// Returns the condition on which this policy wakes receivers.
    #[inline]
    pub fn wake(self) -> WakeReceiver {
        match self {
            Self::Busy(_) => WakeReceiver::Later,
            Self::Older(_) | Self::All => WakeReceiver::Now,
        }
    }
}

/// A receiver whose inbox has no room for a waiting batch.
pub struct Blocked {
    /// The full inbox.
    pub inbox: Arc<Inbox<Batch>>,
    /// The size of the waiting batch.
    pub size: Size,
    /// Other inboxes in which room would also unblock the sender.
    pub others: Vec<(Arc<Inbox<Batch>>, Size)>,
}

impl Blocked {
    /// Waits until any of the inboxes may have room, or releases its senders.
    pub async fn room(&self) {
        poll_fn(|cx| {
            let others = self.others.iter().map(|(inbox, size)| (inbox, *size));
            let mut all = std::iter::once((&self.inbox, self.size)).chain(others);
            if all.any(|(inbox, size)| inbox.poll_room(cx, size).is_ready()) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// Counts the rows that are queued on edges that close a cycle.
pub trait Feedback: Send + Sync {
    /// Records rows that were added to such an edge, or removed if `rows` is negative.
    fn add_feedback(&self, rows: i64);
}

/// A receiving lane, and the batch that is filled for it.
pub struct Target {
    pub inbox: Arc<Inbox<Batch>>,
    pub batch: Batch,
    pub since_ns: u64,
    /// The number of the current run's rows for this target, counted before any is moved.
    pub assigned_rows: u32,
    /// The index of the consumer's input. It is copied into each batch, as are `sender` and `width`.
    pub input: u16,
    pub sender: u16,
    pub width: u16,
    /// The lane number under which the sender sends marks, or `None` if all its tasks have left and it sends none.
    pub mark_sender: Option<u16>,
    /// The receiver's numbering of its senders.
    pub names: Names,
    /// The slot's count of queued rows, if the edge closes a cycle. The edge reports its queue length there.
    pub feedback: Option<Arc<dyn Feedback>>,
    /// Whether the task has no route yet, so that its rows wait here.
    pub held: bool,
    /// Whether a batch was sent without waking the receiver.
    pub unwoken: bool,
    /// The `Mark::Floor` that a new receiver must get before any other mark.
    pub floor: Option<Mark>,
}

impl Target {
    /// Creates an empty target whose marks cover all of the sender's tasks.
    pub fn new(
        inbox: Arc<Inbox<Batch>>,
        input: u16,
        sender: u16,
        width: u16,
        feedback: Option<Arc<dyn Feedback>>,
    ) -> Self {
        Self {
            inbox,
            batch: Batch::default(),
            since_ns: u64::MAX,
            assigned_rows: 0,
            input,
            sender,
            width,
            mark_sender: Some(sender),
            names: Names::default(),
            feedback,
            held: false,
            unwoken: false,
            floor: None,
        }
    }

    /// Records the batch's start time if it is still empty.
    #[inline]
    pub fn open(&mut self, now_ns: u64) {
        if self.batch.rows == 0 {
            self.since_ns = now_ns;
        }
    }

    /// Appends a row's anchor and route. The caller appends its values.
    #[inline]
    pub fn push(&mut self, anchor: Option<Anchor>, route: Option<Route>) {
        self.batch.rows += 1;
        if let Some(anchor) = anchor {
            self.batch.anchors.push(anchor);
        }
        if let Some(route) = route {
            self.batch.routes.push(route);
        }
    }

    /// Appends copies of a row's values.
    #[inline]
    pub fn push_values(&mut self, values: &[Value]) {
        RowWriter::new(&mut self.batch.values, &mut self.batch.heap_bytes).copy(values);
    }

    /// Sends the batch if the policy selects it, and wakes the receiver as `wake` directs. Returns `Blocked` if the
    /// inbox is full.
    pub fn flush(&mut self, now_ns: u64, policy: FlushPolicy, wake: WakeReceiver) -> Option<Blocked> {
        let blocked = self.send(now_ns, policy, wake);
        if wake == WakeReceiver::Now {
            self.wake_receiver();
        }
        blocked
    }

    /// Wakes the receiver if a wake-up was deferred.
    pub fn wake_receiver(&mut self) {
        if std::mem::take(&mut self.unwoken) {
            self.inbox.wake_receiver();
        }
    }

    fn send(&mut self, now_ns: u64, policy: FlushPolicy, wake: WakeReceiver) -> Option<Blocked> {
        #[cfg(feature = "planted")]
        if self.held && squall_engine::planted::has(squall_engine::planted::InjectedBug::HeldRowsDropped) {
            self.batch.recycle();
        }
        let marked = self.batch.mark.is_some();
        let Batch { rows, heap_bytes, .. } = self.batch;
        if self.batch.is_empty() || !marked && !policy.should_send(rows, heap_bytes, self.since_ns, now_ns) {
            return None;
        }
        if marked && let Some(blocked) = self.send_floor(now_ns, wake) {
            return Some(blocked);
        }
        if marked && self.mark_sender != Some(self.sender) {
            return self.send_apart(now_ns, wake);
        }
        let batch = std::mem::take(&mut self.batch);
        self.put(batch, self.sender, now_ns, wake)
    }

    /// Sends the floor ahead of the batch, if the receiver still lacks it.
    fn send_floor(&mut self, now_ns: u64, wake: WakeReceiver) -> Option<Blocked> {
        let (floor, mark_sender) = self.floor.zip(self.mark_sender)?;
        let filled = std::mem::take(&mut self.batch);
        let blocked = self.put(Batch { mark: Some(floor), ..Batch::default() }, mark_sender, now_ns, wake);
        (self.batch, self.floor) = (filled, blocked.as_ref().map(|_| floor));
        blocked
    }

    /// Sends the rows, and then sends the mark in a separate batch under `mark_sender`, if that is set.
    #[cold]
    fn send_apart(&mut self, now_ns: u64, wake: WakeReceiver) -> Option<Blocked> {
        let mark = self.batch.mark.take();
        if self.batch.rows > 0 {
            let batch = std::mem::take(&mut self.batch);
            if let Some(blocked) = self.put(batch, self.sender, now_ns, wake) {
                self.batch.mark = mark;
                return Some(blocked);
            }
        }
        self.put(Batch { mark, ..Batch::default() }, self.mark_sender?, now_ns, wake)
    }

    /// Returns the size that another target's batch would have in this target's inbox.
    pub fn size_of(&self, batch: &Batch) -> Size {
        Size::sent_by(batch, sender_of(self.input, self.sender))
    }

    fn put(&mut self, mut batch: Batch, sender: u16, now_ns: u64, wake: WakeReceiver) -> Option<Blocked> {
        let rows = batch.rows;
        if batch.heap_bytes > 0 {
            Value::release_sparse_blocks(&mut batch.values);
        }
        (batch.input, batch.sender, batch.width, batch.sent_ns) = (self.input, sender, self.width, now_ns);
        let sent = match &self.feedback {
            Some(feedback) => self.inbox.push(batch, wake).inspect(|_| feedback.add_feedback(i64::from(rows))),
            None => self.inbox.try_send(batch, wake),
        };
        match sent {
            Ok(empty) => {
                self.batch = empty;
                self.unwoken |= wake == WakeReceiver::Later;
                None
            }
            Err(batch) => {
                let blocked = Blocked { inbox: self.inbox.clone(), size: Size::of(&batch), others: Vec::new() };
                self.batch = batch;
                Some(blocked)
            }
        }
    }
}
