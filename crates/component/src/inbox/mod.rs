//! A lane's inbox: a queue bounded in rows and bytes that returns used buffers to its senders.
//!
//! A message holds its credit until it is processed. A sender with nothing queued may always add one message, so a busy
//! sender cannot starve it. An oversized message passes alone. [`Inbox::push`] ignores the bound and is served first. A
//! refused message stays with its sender; only a closed inbox discards messages.
//!
//! Barriers are aligned at the entrance: after a sender's barrier, its messages are refused until the barriers of all
//! senders have entered. Setting them aside in the lane instead would block other senders on a shared channel.
//!
//! A wake-up costs as much as a thousand cheap rows, so a busy sender wakes the receiver once per turn, and blocked
//! senders wake together when half of the bound is free. No lock is held across an await or a wake-up.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use squall_engine::checkpoint::Alignment;
use tokio::time::{Instant, sleep_until};

/// The cost per row that a proxy assumes before its first message has left.
const UNMEASURED_NS: u32 = u32::MAX;

/// A message that an inbox carries.
pub trait Message: Default {
    /// Returns the number of rows, which counts towards the bound.
    fn rows(&self) -> usize;
    /// Returns the size in bytes, which counts towards the bound.
    fn bytes(&self) -> usize;
    /// Returns the receiver's input and the sender's index in it.
    fn sender(&self) -> (u16, u16);
    /// Empties the message, so that its buffers can be reused.
    fn recycle(&mut self);
    /// Returns `true` if the message ends with a checkpoint barrier.
    fn has_barrier(&self) -> bool {
        false
    }
}

/// The properties of a message that the bound depends on.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    rows: usize,
    bytes: usize,
    sender: (u16, u16),
}

impl Size {
    /// Returns the size of a message.
    pub fn of(message: &impl Message) -> Self {
        Self::sent_by(message, message.sender())
    }

    /// Returns the size of a message, attributed to another sender.
    pub fn sent_by(message: &impl Message, sender: (u16, u16)) -> Self {
        Self { rows: message.rows(), bytes: message.bytes(), sender }
    }
}

/// The capacity of an inbox, beyond which senders wait.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// The maximum number of rows. It is lowered if they would take longer than `work_ns`.
    pub rows: usize,
    /// The maximum number of bytes.
    pub bytes: usize,
    /// The maximum queued work in nanoseconds. One batch is always allowed.
    pub work_ns: u64,
}

impl Bound {
    /// The lowest row limit that `work_ns` can cause. The proxies of a lane share it.
    const MIN_ROWS: usize = 64;
    /// The number of recycled messages to keep. It is the number of full batches that fit in the default bound, so a
    /// sender that runs ahead of its receiver does not allocate.
    const SPARE: usize = 20;
    /// The maximum bytes in recycled messages that their senders have yet to empty.
    const FULL: usize = 512 << 10;
    /// The default bound: 4,096 rows, 8 MiB, or 2 ms of work.
    pub const DEFAULT: Self = Self { rows: 4_096, bytes: 8 << 20, work_ns: 2_000_000 };

    fn rows_at(&self, row_cost_ns: u32, min_rows: usize) -> usize {
        match u64::from(row_cost_ns) {
            0 => self.rows,
            cost => usize::try_from(self.work_ns / cost).unwrap_or(usize::MAX).clamp(min_rows, self.rows),
        }
    }
}

/// Whether a sleeping receiver is woken for a message at once or later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeReceiver {
    /// Wake the receiver at once.
    Now,
    /// Wake the receiver when half of the bound is used, or when the sender [asks](Inbox::wake_receiver) at the end of
    /// its turn.
    Later,
}

/// How an inbox handles new messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    /// Messages are accepted if there is space.
    Open,
    /// No messages are accepted, and senders wait.
    Held,
    /// No messages are accepted, and senders must send elsewhere.
    Left,
    /// Messages are discarded, because the receiver has ended.
    Closed,
}

struct State<T> {
    queue: VecDeque<T>,
    urgent: VecDeque<T>,
    spare: Vec<T>,
    /// The bytes in recycled messages that have not been emptied.
    spare_bytes: usize,
    /// Rows and bytes queued or being worked on.
    rows: usize,
    bytes: usize,
    /// The messages that are queued or being processed, by input and sender.
    by_sender: Vec<Vec<u32>>,
    /// The total number of messages ever added.
    pushed: u64,
    receiver: Option<Waker>,
    waiting: Vec<Waker>,
    notified: bool,
    /// Whether the receiver is idle and has sent all its output.
    idle: bool,
    gate: Gate,
    alignment: Alignment,
}

impl<T> State<T> {
    fn has_message_from(&self, (input, sender): (u16, u16)) -> bool {
        let senders = self.by_sender.get(usize::from(input));
        senders.and_then(|senders| senders.get(usize::from(sender))).is_some_and(|message_count| *message_count > 0)
    }

    fn messages_from(&mut self, (input, sender): (u16, u16)) -> &mut u32 {
        let (input, sender) = (usize::from(input), usize::from(sender));
        if self.by_sender.len() <= input {
            self.by_sender.resize_with(input + 1, Vec::new);
        }
        let senders = &mut self.by_sender[input];
        if senders.len() <= sender {
            senders.resize(sender + 1, 0);
        }
        &mut senders[sender]
    }
}

/// A queue with one receiver and any number of senders.
pub struct Inbox<T> {
    state: Mutex<State<T>>,
    bound: Bound,
    /// The lowest row limit.
    min_rows: usize,
    /// The number of tasks in all slots that send to the receiving lane.
    senders: u32,
    /// Rows queued or being worked on, for senders that choose by load.
    queued_rows: AtomicU32,
    row_cost_ns: AtomicU32,
    sender_cost_ns: AtomicU32,
    /// Replaces the bound's `work_ns`.
    work_ns: AtomicU64,
    blocked_ns: AtomicU64,
}

/// An inbox's idle state and message count, from which the coordinator detects that nothing is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rest {
    /// Nothing is queued or in progress, and all output is sent.
    pub idle: bool,
    /// The total number of messages ever added.
    pub pushed: u64,
}

impl<T: Message> Inbox<T> {
    /// Creates an empty inbox.
    pub fn new(bound: Bound) -> Self {
        Self {
            state: Mutex::new(State {
                queue: VecDeque::new(),
                urgent: VecDeque::new(),
                spare: Vec::new(),
                spare_bytes: 0,
                rows: 0,
                bytes: 0,
                by_sender: Vec::new(),
                pushed: 0,
                receiver: None,
                waiting: Vec::new(),
                notified: false,
                idle: false,
                gate: Gate::Open,
                alignment: Alignment::default(),
            }),
            bound,
            min_rows: Bound::MIN_ROWS,
            senders: 1,
            queued_rows: AtomicU32::new(0),
            row_cost_ns: AtomicU32::new(0),
            sender_cost_ns: AtomicU32::new(0),
            work_ns: AtomicU64::new(bound.work_ns),
            blocked_ns: AtomicU64::new(0),
        }
    }

    /// Creates an inbox that releases its senders once `senders` barriers have entered. The receiver of any other inbox
    /// must call [`release`](Self::release).
    pub fn aligned(bound: Bound, senders: usize) -> Self {
        let inbox = Self::new(bound);
        inbox.lock().alignment = Alignment::of(senders);
        inbox
    }

    /// Creates an [`aligned`](Self::aligned) inbox for a remote lane to which `tasks` tasks send. Until its costs are set,
    /// it assumes a slow lane, because a source could otherwise fill the proxies of all slots with minutes of work.
    pub fn proxy(bound: Bound, senders: usize, tasks: u32) -> Self {
        let mut inbox = Self::aligned(bound, senders).with_senders(tasks);
        inbox.min_rows = Bound::MIN_ROWS.div_ceil(inbox.senders as usize);

        inbox.sender_cost_ns.store(UNMEASURED_NS, Relaxed);
        inbox
    }

    /// Sets the number of tasks in all slots that send to the receiving lane.
    #[must_use]
    pub fn with_senders(self, tasks: u32) -> Self {
        Self { senders: tasks.max(1), ..self }
    }

    /// Admits the senders again that were held after their barriers.
    pub fn release(&self) {
        let mut state = self.lock();
        state.alignment.release();
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Creates an inbox that accepts nothing. Its senders wait until [`leave`](Self::leave) releases them.
    pub fn held() -> Self {
        let inbox = Self::new(Bound::DEFAULT);
        let mut state = inbox.lock();
        (state.gate, state.idle) = (Gate::Held, true);
        drop(state);
        inbox
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock()
    }

    fn row_limit(&self) -> usize {
        if self.sender_cost_ns() == UNMEASURED_NS {
            return self.min_rows;
        }
        Bound { work_ns: self.work_ns.load(Relaxed), ..self.bound }.rows_at(self.row_cost_ns(), self.min_rows)
    }

    fn fits(&self, state: &State<T>, message: Size) -> bool {
        match state.gate {
            Gate::Open if state.alignment.holds(message.sender) => false,
            Gate::Open => {
                let most = self.row_limit();
                let within = state.rows + message.rows <= most && state.bytes + message.bytes <= self.bound.bytes;
                within || state.rows == 0 || !state.has_message_from(message.sender)
            }
            Gate::Closed => true,
            Gate::Held | Gate::Left => false,
        }
    }

    /// Adds a message if there is space, and returns an empty one to reuse.
    ///
    /// # Errors
    /// Returns the message if the inbox is full.
    pub fn try_send(&self, message: T, wake: WakeReceiver) -> Result<T, T> {
        let state = self.lock();
        if !self.fits(&state, Size::of(&message)) {
            return Err(message);
        }
        Ok(self.put(state, message, wake, false))
    }

    /// Adds a message regardless of the bound, to be served before bounded ones. Returns an empty one to reuse.
    ///
    /// # Errors
    /// Returns the message if the inbox accepts nothing.
    pub fn push(&self, message: T, wake: WakeReceiver) -> Result<T, T> {
        let state = self.lock();
        match state.gate {
            Gate::Open | Gate::Closed => Ok(self.put(state, message, wake, true)),
            Gate::Held | Gate::Left => Err(message),
        }
    }

    /// Adds a message at the back, regardless of the bound. An inbox that accepts nothing drops it.
    pub fn append(&self, message: T) {
        let state = self.lock();
        if state.gate == Gate::Open {
            self.put(state, message, WakeReceiver::Now, false);
        }
    }

    /// An injected bug: a sender that has sent before never regains its credit.
    #[cfg(feature = "planted")]
    pub fn lose_credit(&self, sender: (u16, u16)) {
        let mut state = self.lock();
        let known = state.by_sender.get(usize::from(sender.0)).is_some_and(|it| it.len() > usize::from(sender.1));
        if known {
            state.rows += self.bound.rows;
            *state.messages_from(sender) += 1;
        }
    }

    fn put(&self, mut state: MutexGuard<'_, State<T>>, message: T, wake: WakeReceiver, urgent: bool) -> T {
        let mut spare = state.spare.pop().unwrap_or_default();
        state.spare_bytes -= spare.bytes();
        if state.gate == Gate::Closed {
            drop(state);
            spare.recycle();
            return spare;
        }
        state.rows += message.rows();
        state.bytes += message.bytes();
        *state.messages_from(message.sender()) += 1;
        state.pushed += 1;
        state.idle = false;
        self.queued_rows.store(u32::try_from(state.rows).unwrap_or(u32::MAX), Relaxed);
        let mut released = Vec::new();
        if message.has_barrier() && state.alignment.arrive(message.sender()) {
            released = std::mem::take(&mut state.waiting);
        }
        if urgent {
            state.urgent.push_back(message);
        } else {
            state.queue.push_back(message);
        }
        let half = self.row_limit() / 2;
        let receiver = match wake {
            WakeReceiver::Later if state.rows < half => None,
            WakeReceiver::Later | WakeReceiver::Now => state.receiver.take(),
        };
        drop(state);
        if let Some(waker) = receiver {
            waker.wake();
        }
        released.into_iter().for_each(Waker::wake);
        spare.recycle();
        spare
    }

    /// Wakes the receiver if it sleeps and has messages. A sender calls this after deferring the wake-up.
    pub fn wake_receiver(&self) {
        let mut state = self.lock();
        if state.queue.is_empty() && state.urgent.is_empty() {
            return;
        }
        let receiver = state.receiver.take();
        drop(state);
        if let Some(waker) = receiver {
            waker.wake();
        }
    }

    /// Waits until there may be space for a message of this size, or senders are released.
    pub async fn room_for(&self, message: Size) {
        poll_fn(|cx| self.poll_room(cx, message)).await;
    }

    /// Polls until there may be space for a message of this size, or senders are released.
    pub fn poll_room(&self, cx: &mut Context<'_>, message: Size) -> Poll<()> {
        let mut state = self.lock();
        if state.gate == Gate::Left || self.fits(&state, message) {
            return Poll::Ready(());
        }
        if !state.waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
            state.waiting.push(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Returns `true` if the inbox is open and has space for a message of this size.
    pub fn has_room_for(&self, message: Size) -> bool {
        let state = self.lock();
        state.gate == Gate::Open && self.fits(&state, message)
    }

    /// Returns `true` if the inbox accepts messages when it has space.
    pub fn is_open(&self) -> bool {
        self.lock().gate == Gate::Open
    }

    /// Gives a processed message's credit back to its sender, and recycles its buffers.
    pub fn done(&self, rows: usize, bytes: usize, mut message: T) {
        let sender = message.sender();
        message.recycle();
        self.give_back(rows, bytes, sender, message);
    }

    /// Like `done`, for a message that still holds its values. The sender empties the message, so that payloads are
    /// freed on the core that allocated them.
    pub fn have_read(&self, rows: usize, bytes: usize, mut message: T) {
        let sender = message.sender();
        if bytes > Bound::FULL / 4 || self.lock().spare_bytes + bytes > Bound::FULL {
            message.recycle();
        }
        self.give_back(rows, bytes, sender, message);
    }

    fn give_back(&self, rows: usize, bytes: usize, sender: (u16, u16), message: T) {
        let mut state = self.lock();
        *state.messages_from(sender) -= 1;
        state.rows -= rows;
        state.bytes -= bytes;
        self.queued_rows.store(u32::try_from(state.rows).unwrap_or(u32::MAX), Relaxed);
        if state.spare.len() < Bound::SPARE {
            state.spare_bytes += message.bytes();
            state.spare.push(message);
        }
        let half = self.row_limit() / 2;
        if !state.waiting.is_empty() && (state.rows <= half && state.bytes <= self.bound.bytes / 2) {
            let waiting = std::mem::take(&mut state.waiting);
            drop(state);
            waiting.into_iter().for_each(Waker::wake);
        }
    }

    /// Takes the next message, if there is one.
    pub fn take(&self) -> Option<T> {
        let mut state = self.lock();
        state.urgent.pop_front().or_else(|| state.queue.pop_front())
    }

    /// Waits for a message, a call of [`notify`](Self::notify), or the deadline. `resting` means that the receiver has
    /// no work in progress.
    pub async fn wait(&self, deadline: Option<Instant>, resting: bool) {
        let ready = poll_fn(|cx| self.poll_ready(cx, resting));
        match deadline {
            None => ready.await,
            Some(deadline) => tokio::select! {
                biased;
                () = ready => {}
                () = sleep_until(deadline) => {}
            },
        }
    }

    /// Polls for a message or a notification.
    pub fn poll_ready(&self, cx: &mut Context<'_>, resting: bool) -> Poll<()> {
        let mut state = self.lock();
        if std::mem::take(&mut state.notified) || !state.queue.is_empty() || !state.urgent.is_empty() {
            state.idle = false;
            return Poll::Ready(());
        }
        if state.gate == Gate::Left {
            return Poll::Ready(());
        }
        state.idle = resting;
        match &mut state.receiver {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Wakes the receiver without a message.
    pub fn notify(&self) {
        let mut state = self.lock();
        state.notified = true;
        let receiver = state.receiver.take();
        drop(state);
        if let Some(waker) = receiver {
            waker.wake();
        }
    }

    /// Unblocks all senders and discards their messages, because the receiver is gone.
    pub fn close(&self) {
        self.end(Gate::Closed);
    }

    /// Stops accepting messages, and releases waiting senders to send elsewhere. Returns the number of queued rows that
    /// are dropped.
    pub fn leave(&self) -> usize {
        self.end(Gate::Left)
    }

    fn end(&self, gate: Gate) -> usize {
        let mut state = self.lock();
        if state.gate == Gate::Closed {
            return 0;
        }
        state.gate = gate;
        state.idle = true;
        let dropped = state.queue.drain(..).map(|message| message.rows()).sum::<usize>()
            + state.urgent.drain(..).map(|message| message.rows()).sum::<usize>();
        let waiting = std::mem::take(&mut state.waiting);
        let receiver = state.receiver.take();
        drop(state);
        waiting.into_iter().chain(receiver).for_each(Waker::wake);
        dropped
    }

    /// Returns `true` if the senders were released.
    pub fn is_left(&self) -> bool {
        self.lock().gate == Gate::Left
    }

    /// Returns the receiver's idle state.
    pub fn rest(&self) -> Rest {
        let state = self.lock();
        Rest {
            idle: state.gate == Gate::Closed
                || state.idle && !state.notified && state.queue.is_empty() && state.urgent.is_empty(),
            pushed: state.pushed,
        }
    }

    /// Returns the number of rows that are queued or being processed.
    pub fn queued_rows(&self) -> u32 {
        self.queued_rows.load(Relaxed)
    }

    /// Returns the current row limit.
    pub fn bound_rows(&self) -> u32 {
        u32::try_from(self.row_limit()).unwrap_or(u32::MAX)
    }

    /// Returns the receiver's cost per row in nanoseconds, or 0 if unknown.
    pub fn row_cost_ns(&self) -> u32 {
        self.row_cost_ns.load(Relaxed)
    }

    /// Sets the receiver's cost per row.
    pub fn set_row_cost_ns(&self, ns: u32) {
        self.set_costs_ns(ns, 0);
    }

    /// Sets the costs per row of a remote lane, and of the link to it. The link's includes the wait for other senders.
    pub fn set_costs_ns(&self, lane_ns: u32, link_ns: u32) {
        self.row_cost_ns.store(lane_ns.max(link_ns), Relaxed);

        let sender_ns = lane_ns.saturating_mul(self.senders).max(link_ns);
        self.sender_cost_ns.store(sender_ns.min(UNMEASURED_NS - 1), Relaxed);
    }

    /// Returns the time between two rows of one sender while all senders are busy, or 0 if unknown.
    pub fn sender_cost_ns(&self) -> u32 {
        self.sender_cost_ns.load(Relaxed)
    }

    /// Returns the number of tasks in all slots that send to the receiving lane.
    pub fn senders(&self) -> u32 {
        self.senders
    }

    /// Changes the [maximum queued work](Bound::work_ns).
    pub fn set_work_ns(&self, ns: u64) {
        self.work_ns.store(ns, Relaxed);
    }

    /// Adds to the time that senders have waited for this inbox.
    pub fn add_blocked_ns(&self, ns: u64) {
        self.blocked_ns.fetch_add(ns, Relaxed);
    }

    /// Returns the total time that senders have waited for this inbox, in nanoseconds.
    pub fn blocked_ns(&self) -> u64 {
        self.blocked_ns.load(Relaxed)
    }
}

#[cfg(test)]
mod tests;
