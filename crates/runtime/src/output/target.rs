//! The batches that are filled for each receiving lane.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use squall_types::{Anchor, Batch, Mark, Route, Value};

use super::outputs::{BATCH, BATCH_BYTES};
use super::routing::Names;
use crate::control::Control;
use crate::inbox::{Inbox, Message, Size, WakeReceiver};
use crate::transport::LaneNumber;

impl Message for Batch {
    fn rows(&self) -> usize {
        self.rows as usize
    }

    fn bytes(&self) -> usize {
        self.bytes()
    }

    fn sender(&self) -> (u16, u16) {
        sender_of(self.input, self.sender)
    }

    fn has_barrier(&self) -> bool {
        matches!(self.mark, Some(Mark::Barrier(_)))
    }

    fn recycle(&mut self) {
        super::buffers::empty(&mut self.values, self.heap_bytes);
        self.clear();
        // Buffers that one long run has swollen don't stay.
        if self.values.capacity() > 16 * BATCH * usize::from(self.width.max(1)) {
            *self = Self::default();
        }
    }
}

/// Who sends a batch, as an inbox counts it.
fn sender_of(input: u16, sender: u16) -> (u16, u16) {
    (input, LaneNumber(sender).lane().0)
}

/// What leaves at a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushPolicy {
    /// Full batches, and those whose first row is older than this, in nanoseconds. Receivers that sleep for it are woken at the end of
    /// the turn, with the next flush of another kind.
    Busy(u64),
    /// The same, and receivers are woken.
    Older(u64),
    /// Everything.
    All,
}

impl FlushPolicy {
    /// Whether a batch that has waited since then leaves.
    #[inline]
    pub fn wants(self, rows: u32, bytes: usize, since_ns: u64, now_ns: u64) -> bool {
        match self {
            Self::All => true,
            Self::Busy(age) | Self::Older(age) => {
                rows as usize >= BATCH || bytes >= BATCH_BYTES || now_ns.saturating_sub(since_ns) >= age
            }
        }
    }
}

impl FlushPolicy {
    /// When receivers are woken.
    pub fn wake(self) -> WakeReceiver {
        match self {
            Self::Busy(_) => WakeReceiver::Later,
            Self::Older(_) | Self::All => WakeReceiver::Now,
        }
    }
}

/// A lane that has no room: whom to wait for, and with what.
pub struct Blocked {
    /// The inbox.
    pub inbox: Arc<Inbox<Batch>>,
    /// What waits.
    pub size: Size,
    /// Others that would do as well.
    pub others: Vec<(Arc<Inbox<Batch>>, Size)>,
}

impl Blocked {
    /// Waits until one of them may have room, or senders are let go.
    pub async fn room(&self) {
        poll_fn(|cx| {
            let others = self.others.iter().map(|(inbox, size)| (inbox, *size));
            let mut all = std::iter::once((&self.inbox, self.size)).chain(others);
            if all.any(|(inbox, size)| inbox.poll_room(cx, size).is_ready()) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// A receiving lane, and the batch that is filled for it.
pub struct Target {
    pub inbox: Arc<Inbox<Batch>>,
    pub batch: Batch,
    pub since_ns: u64,
    /// Rows that the run under way has for it: counted before any is moved.
    pub dealt: u32,
    /// The consumer's input, the sender's number there, the values a row: they stand in each batch.
    pub input: u16,
    pub sender: u16,
    pub width: u16,
    /// The sender's number for its marks; `None`: it speaks for nobody, and none are sent.
    pub speaker: Option<u16>,
    /// How the receiver calls its senders.
    pub names: Names,
    /// For an edge that closes a cycle: whom to tell how full it is.
    pub feedback: Option<Arc<Control>>,
    /// Nobody is there yet: rows wait here.
    pub held: bool,
    /// Its receiver may sleep although something was sent.
    pub unwoken: bool,
    /// The floor that a new receiver must get before its first mark.
    pub floor: Option<Mark>,
}

impl Target {
    /// A target with nothing to send, that marks are sent to in the name of all the sender's tasks.
    pub fn new(inbox: Arc<Inbox<Batch>>, input: u16, sender: u16, width: u16, feedback: Option<Arc<Control>>) -> Self {
        Self {
            inbox,
            batch: Batch::default(),
            since_ns: u64::MAX,
            dealt: 0,
            input,
            sender,
            width,
            speaker: Some(sender),
            names: Names::default(),
            feedback,
            held: false,
            unwoken: false,
            floor: None,
        }
    }

    /// Starts or goes on with the batch.
    #[inline]
    pub fn open(&mut self, now_ns: u64) {
        if self.batch.rows == 0 {
            self.since_ns = now_ns;
        }
    }

    /// Appends a row's anchors and route; its values are the caller's.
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
    pub fn push_values(&mut self, values: &[Value]) {
        self.batch.values.extend_from_slice(values);
        self.batch.heap_bytes += values.iter().map(Value::heap_bytes).sum::<usize>();
    }

    /// Sends the batch if the policy wants it to leave, and wakes a receiver that sleeps now or later; says so if there is no room.
    pub fn flush(&mut self, now_ns: u64, policy: FlushPolicy, wake: WakeReceiver) -> Option<Blocked> {
        let blocked = self.send(now_ns, policy, wake);
        if wake == WakeReceiver::Now {
            self.wake_receiver();
        }
        blocked
    }

    /// Wakes the receiver if it may sleep although something was sent.
    pub fn wake_receiver(&mut self) {
        if std::mem::take(&mut self.unwoken) {
            self.inbox.wake_receiver();
        }
    }

    fn send(&mut self, now_ns: u64, policy: FlushPolicy, wake: WakeReceiver) -> Option<Blocked> {
        #[cfg(feature = "planted")]
        if self.held && squall_engine::planted::has(squall_engine::planted::Planted::HeldRowsDropped) {
            self.batch.recycle();
        }
        let marked = self.batch.mark.is_some();
        let Batch { rows, heap_bytes, .. } = self.batch;
        if self.batch.is_empty() || !marked && !policy.wants(rows, heap_bytes, self.since_ns, now_ns) {
            return None;
        }
        if marked && let Some(blocked) = self.send_floor(now_ns, wake) {
            return Some(blocked);
        }
        if marked && self.speaker != Some(self.sender) {
            return self.send_apart(now_ns, wake);
        }
        let batch = std::mem::take(&mut self.batch);
        self.put(batch, self.sender, now_ns, wake)
    }

    /// Sends the floor ahead of the batch, if the receiver still lacks it.
    fn send_floor(&mut self, now_ns: u64, wake: WakeReceiver) -> Option<Blocked> {
        let (floor, speaker) = self.floor.zip(self.speaker)?;
        let filled = std::mem::take(&mut self.batch);
        let blocked = self.put(Batch { mark: Some(floor), ..Batch::default() }, speaker, now_ns, wake);
        (self.batch, self.floor) = (filled, blocked.as_ref().map(|_| floor));
        blocked
    }

    /// Sends the rows, and the mark behind them under the name that it goes by, if any.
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
        self.put(Batch { mark, ..Batch::default() }, self.speaker?, now_ns, wake)
    }

    /// What the bound of this target's inbox would know of a batch that was filled for another.
    pub fn size_of(&self, batch: &Batch) -> Size {
        Size::sent_by(batch, sender_of(self.input, self.sender))
    }

    fn put(&mut self, mut batch: Batch, sender: u16, now_ns: u64, wake: WakeReceiver) -> Option<Blocked> {
        let rows = batch.rows;
        (batch.input, batch.sender, batch.width, batch.sent_ns) = (self.input, sender, self.width, now_ns);
        let sent = match &self.feedback {
            Some(control) => self.inbox.push(batch, wake).inspect(|_| control.add_feedback(i64::from(rows))),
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
