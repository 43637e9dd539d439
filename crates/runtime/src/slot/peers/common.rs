//! State shared by the peer manager, the acceptor and the channels.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};
use squall_component::clock::Clock;
use squall_component::inbox::{Bound, Inbox, Message, WakeReceiver};
use squall_component::output::{AckOut, SharedRoutes};
use squall_engine::fencing::{Fence, Identity};
use squall_engine::losses::LossNotice;
use squall_engine::reach::Reach;
use squall_types::cluster::{AssignmentVersion, Placement, Refusal, Revision, SlotId, SlotIncarnation, Step};
use squall_types::topology::Checked;
use squall_types::{Batch, KeyGroup, TaskId};
use tokio::sync::{Notify, mpsc, watch};

use super::unreached::Unreached;
use crate::control::Control;
use crate::lane::LaneEvent;
use crate::slot::lanes::Lanes;
use crate::slot::registry::AnyInbox;
use crate::transport::{Hello, LaneNumber};

/// Exact counts of the traffic to and from other slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Rows that flow control has accepted.
    pub rows_sent: u64,
    /// Rows that were received and put into their lanes' inboxes.
    pub rows_received: u64,
    /// Rows that were queued or not yet accepted when their peer was lost, and rows too large for any frame.
    pub rows_lost: u64,
    /// Messages of any kind that flow control has accepted.
    pub messages_sent: u64,
    /// Messages of any kind that were received and delivered.
    pub messages_received: u64,
    /// Peers and streams that were refused or disconnected.
    pub refused: u64,
    /// The number of times that a peer or its connection was lost.
    pub slots_lost: u64,
}

/// The counters behind [`Traffic`].
#[derive(Debug, Default)]
pub struct Counts {
    rows_sent: AtomicU64,
    rows_received: AtomicU64,
    rows_lost: AtomicU64,
    messages_sent: AtomicU64,
    messages_received: AtomicU64,
    refused: AtomicU64,
    slots_lost: AtomicU64,
    handed: AtomicU64,
}

impl Counts {
    /// Counts a message before it is sent, because the receiver may count it at once.
    pub fn count_sent(&self) {
        self.messages_sent.fetch_add(1, Ordering::AcqRel);
    }

    pub fn rows_sent(&self, rows: usize) {
        self.rows_sent.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Corrects the count for a message that was split into `message_count` messages.
    pub fn sent_as(&self, message_count: u32) {
        self.messages_sent.fetch_add(u64::from(message_count).wrapping_sub(1), Ordering::AcqRel);
    }

    pub fn received(&self, rows: usize) {
        self.rows_received.fetch_add(rows as u64, Ordering::Relaxed);
        self.messages_received.fetch_add(1, Ordering::AcqRel);
    }

    pub fn rows_lost(&self, rows: usize) {
        self.rows_lost.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Counts a part of a task's state that was sent or received.
    pub fn record_state_part(&self) {
        self.handed.fetch_add(1, Ordering::Relaxed);
    }

    pub fn handed(&self) -> u64 {
        self.handed.load(Ordering::Relaxed)
    }

    pub fn slot_lost(&self) {
        self.slots_lost.fetch_add(1, Ordering::Relaxed);
    }

    pub fn read(&self) -> Traffic {
        // Reading the received count first ensures that every message counted as received is also counted as sent.
        let messages_received = self.messages_received.load(Ordering::Acquire);
        Traffic {
            rows_sent: self.rows_sent.load(Ordering::Relaxed),
            rows_received: self.rows_received.load(Ordering::Relaxed),
            rows_lost: self.rows_lost.load(Ordering::Relaxed),
            messages_sent: self.messages_sent.load(Ordering::Acquire),
            messages_received,
            refused: self.refused.load(Ordering::Relaxed),
            slots_lost: self.slots_lost.load(Ordering::Relaxed),
        }
    }
}

/// Pending input for the peer manager.
#[derive(Debug, Default)]
pub struct Mail {
    /// Notices of lost slots.
    pub loss_notices: Vec<LossNotice>,
    /// Incarnations that were seen.
    pub seen: BTreeSet<(SlotId, SlotIncarnation)>,
    /// The placement or the routing table has changed.
    pub placement: bool,
    /// The lanes of this version are ready.
    pub ready: Option<AssignmentVersion>,
    /// State received for local tasks: a key group, or `None` at the end.
    pub handed: Vec<(TaskId, Option<(KeyGroup, Bytes)>)>,
}

/// A channel that leads to a lane here, or to the ledgers.
#[derive(Debug)]
struct Open {
    lane: Option<LaneNumber>,
    from: SlotId,
    /// Whether the peer's lanes that are being released have sent their last message on this channel.
    flushed: bool,
}

/// The incoming channels.
#[derive(Debug, Default)]
struct Inlets {
    last: u64,
    open: BTreeMap<u64, Open>,
    /// Lanes that are releasing tasks, and so accept no new channels.
    closing: BTreeSet<LaneNumber>,
    /// The peers whose ack channel has closed, each with its incarnation. For a peer that had no executors yet, the
    /// entry also has the assignment at that time.
    closed_acks: BTreeMap<SlotId, (SlotIncarnation, Option<AssignmentVersion>)>,
}

/// The latest known incarnation of each slot.
pub type Incarnations = BTreeMap<SlotId, Option<SlotIncarnation>>;

/// The state shared by all code that deals with peers.
pub struct Common {
    pub topology: Arc<Checked>,
    pub reach: Reach,
    pub bound: Bound,
    pub clock: Clock,
    pub control: Arc<Control>,
    pub shared_routes: Arc<SharedRoutes>,
    /// The inbox for rows whose receiver is lost and will not be replaced.
    pub lost: Arc<Inbox<Batch>>,
    lanes: RwLock<Lanes>,
    pub counts: Counts,
    fence: Mutex<Fence>,
    /// A counter that increases whenever the fence changes.
    fence_version: AtomicU64,
    fence_changed: Notify,
    mail: Mutex<Mail>,
    /// Notified when there is mail.
    pub arrived: Notify,
    /// The latest assignment version whose routes have been published to the lanes.
    routes_changed: watch::Sender<AssignmentVersion>,
    unreached: Mutex<Unreached>,
    /// The inboxes of outgoing messages.
    outlets: Mutex<Vec<Arc<dyn AnyInbox>>>,
    inlets: Mutex<Inlets>,
    /// The range of assignment versions that created the lanes of the last migration to switch in this slot.
    carried_out: Mutex<RangeInclusive<AssignmentVersion>>,
    left_behind: AtomicBool,
    /// Rows for unplaced tasks fail instead of waiting.
    given_up: AtomicBool,
    /// The tasks that have left or are leaving each local lane.
    gone: RwLock<Arc<BTreeMap<LaneNumber, BTreeSet<TaskId>>>>,
    /// The channel on which lanes report migration events.
    pub events: mpsc::UnboundedSender<LaneEvent>,
    /// The upgrade step during which slots of another version may copy this slot's keyed state.
    keeps: Mutex<Option<Revision>>,
    /// The assignment whose step is complete here: its lanes are prepared, or its tasks have moved.
    pub done: watch::Sender<AssignmentVersion>,
}

impl Common {
    /// Creates the shared state.
    pub fn new(
        topology: Arc<Checked>,
        bound: Bound,
        clock: Clock,
        (control, shared_routes): (Arc<Control>, Arc<SharedRoutes>),
        lanes: Lanes,
        fence: Fence,
        events: mpsc::UnboundedSender<LaneEvent>,
    ) -> Self {
        Self {
            reach: Reach::new(&topology),
            topology,
            bound,
            clock,
            control,
            shared_routes,
            lost: Arc::new(Inbox::new(bound)),
            lanes: RwLock::new(lanes),
            counts: Counts::default(),
            fence: Mutex::new(fence),
            fence_version: AtomicU64::new(0),
            fence_changed: Notify::new(),
            mail: Mutex::default(),
            arrived: Notify::new(),
            routes_changed: watch::channel(AssignmentVersion::ZERO).0,
            unreached: Mutex::default(),
            outlets: Mutex::default(),
            inlets: Mutex::default(),
            // This range matches no version, because the first is 1.
            carried_out: Mutex::new(AssignmentVersion::ZERO..=AssignmentVersion::ZERO),
            left_behind: AtomicBool::new(false),
            given_up: AtomicBool::new(false),
            gone: RwLock::default(),
            events,
            keeps: Mutex::default(),
            done: watch::channel(AssignmentVersion::ZERO).0,
        }
    }

    /// Sets the upgrade step in which local keyed state may be copied, or forbids copying with `None`.
    pub fn keep(&self, step: Option<Revision>) {
        *self.keeps.lock() = step;
    }

    /// Returns the upgrade step in which state may be copied.
    pub fn keeps(&self) -> Option<Revision> {
        *self.keeps.lock()
    }

    /// Returns the current lanes.
    pub fn lanes(&self) -> Lanes {
        self.lanes.read().clone()
    }

    /// Returns the tasks that have left or are leaving each local lane. That lane sends nothing more for them.
    pub fn gone(&self) -> Arc<BTreeMap<LaneNumber, BTreeSet<TaskId>>> {
        self.gone.read().clone()
    }

    /// Records that tasks leave a lane permanently.
    pub fn go(&self, lane: LaneNumber, tasks: impl IntoIterator<Item = TaskId>) {
        let mut gone = self.gone.write();
        Arc::make_mut(&mut gone).entry(lane).or_default().extend(tasks);
    }

    /// Replaces the set of lanes.
    pub fn set_lanes(&self, lanes: Lanes) {
        *self.lanes.write() = lanes;
    }

    /// Counts undeliverable rows of a batch, and fails their roots, each with its error.
    pub fn lose(&self, batch: &Batch, rows: impl ExactSizeIterator<Item = (usize, Arc<str>)>) {
        self.counts.rows_lost(rows.len());
        let mut acks = AckOut::new(self.shared_routes.now().acks.clone());
        for (row, why) in rows {
            if self.rolls_back_for_rows() {
                self.fail_generation(|| format!("a row could not be sent to another slot: {why}"));
            }
            let more = batch.more_anchors.iter().filter(|(of, _)| *of as usize == row).map(|(_, anchor)| anchor.root);
            let roots = more.chain([batch.anchor(row).root]);
            roots.for_each(|root| acks.fail(root, Some(why.clone())));
        }
        acks.flush(self.clock.now_ns(), None, WakeReceiver::Now);
    }

    /// Fails all rows that are queued for lost receivers.
    pub fn lose_all(&self) {
        let why: Arc<str> = "the receiving task was lost and has no replacement".into();
        while let Some(batch) = self.lost.take() {
            let (rows, bytes) = (batch.rows(), batch.bytes());
            self.lose(&batch, (0..rows).map(|row| (row, why.clone())));
            self.lost.done(rows, bytes, batch);
        }
    }

    /// Returns `true` if roots are tracked.
    pub fn tracked(&self) -> bool {
        self.topology.topology().is_tracked()
    }

    /// Runs a query on the fence.
    pub fn ask<T>(&self, question: impl FnOnce(&Fence) -> T) -> T {
        question(&self.fence.lock())
    }

    /// Records a peer's hello. If the peer has no channel to this slot, the hello counts as a new connection.
    pub fn record_hello(&self, slot: &SlotId) {
        if !self.inlets.lock().open.values().any(|open| open.from == *slot) {
            self.fence.lock().parts_from(slot);
        }
    }

    /// Returns this slot's identity, and the latest known incarnations of the placement's slots.
    pub fn incarnations(&self) -> (Identity, Incarnations) {
        self.ask(|fence| {
            let known = |slot: &SlotId| (slot.clone(), fence.latest(slot));
            (fence.own().clone(), fence.placement().slots.keys().map(known).collect())
        })
    }

    /// Locks the record of unreachable peers.
    pub fn unreached(&self) -> MutexGuard<'_, Unreached> {
        self.unreached.lock()
    }

    /// Updates the fence. Peers that were already admitted are then checked again.
    pub fn update_fence<T>(&self, update: impl FnOnce(&mut Fence) -> T) -> T {
        let result = update(&mut self.fence.lock());
        self.fence_version.fetch_add(1, Ordering::AcqRel);
        self.fence_changed.notify_waiters();
        result
    }

    /// Returns a number that changes with each update of the fence.
    pub fn fence_version(&self) -> u64 {
        self.fence_version.load(Ordering::Acquire)
    }

    /// Waits until the fence has changed since `version`.
    pub async fn fence_after(&self, version: u64) {
        loop {
            let changed = self.fence_changed.notified();
            if self.fence_version() != version {
                return;
            }
            changed.await;
        }
    }

    /// Counts a refusal, unless it is temporary, and returns it.
    pub fn refuse(&self, refusal: Refusal) -> Refusal {
        if !refusal.may_pass_later() {
            self.counts.refused.fetch_add(1, Ordering::Relaxed);
        }
        refusal
    }

    /// Applies a placement that a peer has sent, and waits until its routes are published. The peer's next messages may
    /// be valid only under that placement.
    pub async fn receive_placement(&self, placement: Placement) {
        let version = placement.version;
        if version > self.ask(|fence| fence.placement().version) {
            self.update_fence(|fence| fence.learn(placement));
            self.post(|mail| mail.placement = true);
        }
        self.wait_for_routes(version).await;
    }

    /// Waits until the routes of this version, or a newer one, are published.
    pub async fn wait_for_routes(&self, version: AssignmentVersion) {
        let mut routes_changed = self.routes_changed.subscribe();
        // The wait cannot fail, because `self` owns the sender.
        let _ = routes_changed.wait_for(|routes_changed| *routes_changed >= version).await;
    }

    /// Records that the routes of this version are published.
    pub fn show(&self, version: AssignmentVersion) {
        self.routes_changed.send_replace(version);
    }

    /// Posts mail for the peer manager.
    pub fn post(&self, mail: impl FnOnce(&mut Mail)) {
        mail(&mut self.mail.lock());
        self.arrived.notify_one();
    }

    /// Takes the mail.
    pub fn take_mail(&self) -> Mail {
        std::mem::take(&mut self.mail.lock())
    }

    /// Returns `true` if a slot has an ack channel to this slot.
    pub fn has_ack_channel(&self, slot: &SlotId) -> bool {
        self.inlets.lock().open.values().any(|open| open.lane.is_none() && open.from == *slot)
    }

    /// Records that a peer's ack channel has closed. Returns `true` if the channel was unused, which is the case if the
    /// peer has no executors until a migration switches.
    pub fn close_unused_acks(&self, slot: &SlotId, incarnation: SlotIncarnation) -> bool {
        let unused_at = self.ask(|fence| {
            let placement = fence.placement();
            let is_empty = placement.slots.get(slot).is_some_and(|peer| peer.executors.is_empty());
            (is_empty && placement.step() == Some(Step::Prepare)).then_some(placement.version)
        });
        self.inlets.lock().closed_acks.insert(slot.clone(), (incarnation, unused_at));
        unused_at.is_some()
    }

    /// Returns `true` if the peer may have sent acks on its previous channel after this slot closed it. That can happen
    /// because a sender may detect a broken connection later than its receiver.
    ///
    /// If the channel was unused when it closed, acks can have been lost only if the peer has since learnt a later
    /// assignment.
    pub fn closed_acks_may_be_lost(&self, from: &Hello) -> bool {
        let closed = self.inlets.lock().closed_acks.remove(&from.from);
        closed.is_some_and(|(incarnation, unused_at)| {
            incarnation == from.incarnation && unused_at.is_none_or(|version| version < from.version)
        })
    }

    /// Returns `true` if the last migration has completed, and no other has begun.
    pub fn has_carried_out(&self) -> bool {
        self.ask(Fence::has_carried_out)
    }

    /// Records the switch of a migration whose lanes were created by the versions from `since` to `last`.
    pub fn record_switch(&self, since: AssignmentVersion, last: AssignmentVersion) {
        *self.carried_out.lock() = since..=last;
    }

    /// Returns `true` if the migration for which `version` created lanes has switched here.
    pub fn carried_out(&self, version: AssignmentVersion) -> bool {
        self.carried_out.lock().contains(&version)
    }

    /// Records that a migration ended while this slot still had tasks that should have left.
    pub fn mark_left_behind(&self) {
        self.left_behind.store(true, Ordering::Release);
    }

    /// Sets whether rows for unplaced tasks fail instead of waiting.
    pub fn give_up(&self, give_up: bool) {
        if self.given_up.swap(give_up, Ordering::AcqRel) != give_up {
            self.post(|mail| mail.placement = true);
        }
    }

    /// Returns `true` if rows for unplaced tasks fail.
    pub fn is_given_up(&self) -> bool {
        self.given_up.load(Ordering::Acquire)
    }

    /// Returns `true` if this slot still runs tasks that have moved elsewhere.
    pub fn was_left_behind(&self) -> bool {
        self.left_behind.load(Ordering::Acquire)
    }

    /// Returns the indices of the components that a slot runs on either side of the current migration.
    pub fn components_of(&self, slot: &SlotId) -> BTreeSet<usize> {
        self.ask(|fence| {
            let (placement, peer) = (fence.placement(), fence.placement().slots.get(slot));
            let executors = peer.into_iter().flat_map(|peer| &peer.executors).chain(placement.others(slot));
            let firsts = executors.map(|executor| executor.first);
            firsts.filter_map(|task| self.topology.component_of(task)).collect()
        })
    }

    /// Registers a peer's channel to a lane, or to the ledgers, and returns its number.
    ///
    /// # Errors
    /// Fails if the lane is releasing tasks, and so accepts no new senders.
    pub fn opens(&self, lane: Option<LaneNumber>, from: &SlotId) -> Result<u64, Refusal> {
        let mut inlets = self.inlets.lock();
        if lane.is_some_and(|lane| inlets.closing.contains(&lane)) {
            return Err(Refusal::NoSuchLane);
        }
        inlets.last += 1;
        let number = inlets.last;
        inlets.open.insert(number, Open { lane, from: from.clone(), flushed: false });
        Ok(number)
    }

    /// Removes a channel that has ended or is lost. Returns `true` if its lane needs an end marker after its last row.
    pub fn close_channel(&self, number: u64) -> bool {
        let mut inlets = self.inlets.lock();
        let lane = inlets.open.remove(&number).and_then(|open| open.lane);
        lane.is_some_and(|lane| inlets.closing.contains(&lane))
    }

    /// Returns `true` if other slots have channels to this one.
    pub fn is_sent_to(&self) -> bool {
        !self.inlets.lock().open.is_empty()
    }

    /// Stops accepting channels to a lane that is releasing tasks, and returns its open ones.
    pub fn close_lane(&self, lane: LaneNumber) -> BTreeSet<u64> {
        let mut inlets = self.inlets.lock();
        inlets.closing.insert(lane);
        inlets.open.iter().filter(|(_, open)| open.lane == Some(lane)).map(|(number, _)| *number).collect()
    }

    /// Returns `true` if a lane is releasing tasks.
    pub fn is_closing(&self, lane: LaneNumber) -> bool {
        self.inlets.lock().closing.contains(&lane)
    }

    /// Resets the closing lanes and the flushed channels, after a migration.
    pub fn reopen(&self) {
        let mut inlets = self.inlets.lock();
        inlets.closing.clear();
        inlets.open.values_mut().for_each(|open| open.flushed = false);
    }

    /// Records that a peer's leaving lanes have sent their last message on the channel `number`.
    pub fn flushed(&self, number: u64) {
        if let Some(open) = self.inlets.lock().open.get_mut(&number) {
            open.flushed = true;
        }
        self.arrived.notify_one();
    }

    /// Returns `true` if the lanes that leave `slot` have sent their last message to `lane`.
    pub fn has_flushed(&self, slot: &SlotId, lane: LaneNumber) -> bool {
        let inlets = self.inlets.lock();
        let mut of = inlets.open.values().filter(|open| open.lane == Some(lane) && open.from == *slot).peekable();
        of.peek().is_some() && of.all(|open| open.flushed)
    }

    /// Returns `true` if the lanes that leave the selected slots have sent their last messages.
    pub fn all_flushed(&self, leave: impl Fn(&SlotId) -> bool) -> bool {
        self.inlets.lock().open.values().all(|open| open.flushed || !leave(&open.from))
    }

    /// Replaces the list of queues that hold messages for peers.
    pub fn set_outlets(&self, outlets: Vec<Arc<dyn AnyInbox>>) {
        *self.outlets.lock() = outlets;
    }

    /// Returns a counter that changes with every message sent or received, or `None` if any message is waiting to be
    /// sent.
    pub fn rest(&self) -> Option<u64> {
        let mut moved = 0u64;
        for outlet in &*self.outlets.lock() {
            let rest = outlet.rest();
            if !rest.idle {
                return None;
            }
            moved = moved.wrapping_add(rest.pushed);
        }
        let traffic = self.counts.read();
        Some(moved.wrapping_add(traffic.messages_sent).wrapping_add(traffic.messages_received))
    }

    /// Releases all lanes that wait for a peer, because this slot is ending.
    pub fn close(&self) {
        self.outlets.lock().iter().for_each(|outlet| outlet.close());
        self.shared_routes.now().nowhere.close();
        self.fence_version.fetch_add(1, Ordering::AcqRel);
        self.fence_changed.notify_waiters();
    }
}
