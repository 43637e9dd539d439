//! State shared by the peer manager, the acceptor and the channels.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use bytes::Bytes;
use squall_engine::fencing::{Fence, Identity};
use squall_engine::losses::Word;
use squall_engine::reach::Reach;
use squall_types::cluster::{AssignmentVersion, Placement, Refusal, Revision, SlotId, SlotIncarnation, Step};
use squall_types::topology::Checked;
use squall_types::{Batch, KeyGroup, TaskId};
use tokio::sync::{Notify, mpsc, watch};

use super::unreached::Unreached;
use crate::clock::Clock;
use crate::control::Control;
use crate::inbox::{Bound, Inbox, Message, WakeReceiver};
use crate::lane::LaneEvent;
use crate::output::{AckOut, SharedRoutes};
use crate::slot::lanes::Lanes;
use crate::slot::registry::AnyInbox;
use crate::transport::{Hello, LaneNumber};

/// Exact counts of what has crossed to other slots, and come from them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Rows that flow control has taken.
    pub rows_sent: u64,
    /// Rows that have come and were put into their lanes' inboxes.
    pub rows_received: u64,
    /// Rows that waited for a slot when it was lost, those under way to it that flow control hadn't taken, and those that were left out as
    /// no frame can hold them.
    pub rows_lost: u64,
    /// Parcels of any kind that flow control has taken.
    pub parcels_sent: u64,
    /// Parcels of any kind that have come and were put where they belong.
    pub parcels_received: u64,
    /// Slots and streams that weren't let in, or not any more.
    pub refused: u64,
    /// Times that a slot, or the way to it, was lost.
    pub slots_lost: u64,
}

/// [`Traffic`] as it is counted.
#[derive(Debug, Default)]
pub struct Counts {
    rows_sent: AtomicU64,
    rows_received: AtomicU64,
    rows_lost: AtomicU64,
    parcels_sent: AtomicU64,
    parcels_received: AtomicU64,
    refused: AtomicU64,
    slots_lost: AtomicU64,
    handed: AtomicU64,
}

impl Counts {
    /// A parcel is on its way: before it goes, for where it comes to it may be counted at once.
    pub fn sends(&self) {
        self.parcels_sent.fetch_add(1, Ordering::AcqRel);
    }

    pub fn rows_sent(&self, rows: usize) {
        self.rows_sent.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// What was counted as one parcel comes as so many.
    pub fn sent_as(&self, parcels: u32) {
        self.parcels_sent.fetch_add(u64::from(parcels).wrapping_sub(1), Ordering::AcqRel);
    }

    pub fn received(&self, rows: usize) {
        self.rows_received.fetch_add(rows as u64, Ordering::Relaxed);
        self.parcels_received.fetch_add(1, Ordering::AcqRel);
    }

    pub fn rows_lost(&self, rows: usize) {
        self.rows_lost.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// A part of a task's state has come, or goes.
    pub fn hands(&self) {
        self.handed.fetch_add(1, Ordering::Relaxed);
    }

    pub fn handed(&self) -> u64 {
        self.handed.load(Ordering::Relaxed)
    }

    pub fn slot_lost(&self) {
        self.slots_lost.fetch_add(1, Ordering::Relaxed);
    }

    pub fn read(&self) -> Traffic {
        // Received before sent: what is read as received was read as sent too, wherever that was.
        let parcels_received = self.parcels_received.load(Ordering::Acquire);
        Traffic {
            rows_sent: self.rows_sent.load(Ordering::Relaxed),
            rows_received: self.rows_received.load(Ordering::Relaxed),
            rows_lost: self.rows_lost.load(Ordering::Relaxed),
            parcels_sent: self.parcels_sent.load(Ordering::Acquire),
            parcels_received,
            refused: self.refused.load(Ordering::Relaxed),
            slots_lost: self.slots_lost.load(Ordering::Relaxed),
        }
    }
}

/// What came in for the task that watches over the peers.
#[derive(Debug, Default)]
pub struct Mail {
    /// Words about lost slots.
    pub words: Vec<Word>,
    /// Lives that were seen.
    pub seen: BTreeSet<(SlotId, SlotIncarnation)>,
    /// The placement is another, or lanes are to be shown other ways.
    pub placement: bool,
    /// Lanes that this version prepares here are ready.
    pub ready: Option<AssignmentVersion>,
    /// What was handed over to tasks here: a key group, or none at its end.
    pub handed: Vec<(TaskId, Option<(KeyGroup, Bytes)>)>,
}

/// A channel that leads to a lane here, or to the ledgers.
#[derive(Debug)]
struct Open {
    lane: Option<LaneNumber>,
    from: SlotId,
    /// Nothing comes of lanes that leave the sending slot any more.
    flushed: bool,
}

/// The channels that lead here.
#[derive(Debug, Default)]
struct Inlets {
    last: u64,
    open: BTreeMap<u64, Open>,
    /// Lanes that let tasks go: who has no channel there gets none.
    closing: BTreeSet<LaneNumber>,
    /// Ack channels that closed. If their slot ran nothing, the assignment at that time is kept too.
    closed_acks: BTreeMap<SlotId, (SlotIncarnation, Option<AssignmentVersion>)>,
}

/// The latest lives of slots that are known.
pub type Incarnations = BTreeMap<SlotId, Option<SlotIncarnation>>;

/// Shared by all that deals with peers.
pub struct Common {
    pub topology: Arc<Checked>,
    pub reach: Reach,
    pub bound: Bound,
    pub clock: Clock,
    pub control: Arc<Control>,
    pub shared_routes: Arc<SharedRoutes>,
    /// Takes what lanes have for others that are lost, and that nobody takes in their stead.
    pub lost: Arc<Inbox<Batch>>,
    lanes: RwLock<Lanes>,
    pub counts: Counts,
    fence: Mutex<Fence>,
    /// Changes with what the fence knows.
    fence_version: AtomicU64,
    fence_changed: Notify,
    mail: Mutex<Mail>,
    /// There is mail.
    pub rung: Notify,
    /// The version whose ways lanes have been shown.
    routes_changed: watch::Sender<AssignmentVersion>,
    unreached: Mutex<Unreached>,
    /// What waits to leave.
    outlets: Mutex<Vec<Arc<dyn AnyInbox>>>,
    inlets: Mutex<Inlets>,
    /// The versions that have made lanes for the last change that was switched to here.
    carried_out: Mutex<RangeInclusive<AssignmentVersion>>,
    left_behind: AtomicBool,
    /// What is for tasks that are nowhere isn't to wait for them any more.
    given_up: AtomicBool,
    /// The tasks of lanes here that have left them, or do.
    gone: RwLock<Arc<BTreeMap<LaneNumber, BTreeSet<TaskId>>>>,
    /// Where lanes say what there is to say of tasks that move.
    pub events: mpsc::UnboundedSender<LaneEvent>,
    /// The step of an upgrade in which what tasks here keep by key may be copied.
    keeps: Mutex<Option<Revision>>,
    /// The version whose step has been taken here: what it prepares is ready, or what it moves has moved.
    pub done: watch::Sender<AssignmentVersion>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // What is done under these locks can't panic halfway.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Common {
    /// What is shared from the start.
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
            rung: Notify::new(),
            routes_changed: watch::channel(AssignmentVersion::ZERO).0,
            unreached: Mutex::default(),
            outlets: Mutex::default(),
            inlets: Mutex::default(),
            // None yet: the first is 1.
            carried_out: Mutex::new(AssignmentVersion::ZERO..=AssignmentVersion::ZERO),
            left_behind: AtomicBool::new(false),
            given_up: AtomicBool::new(false),
            gone: RwLock::default(),
            events,
            keeps: Mutex::default(),
            done: watch::channel(AssignmentVersion::ZERO).0,
        }
    }

    /// From now on what tasks here keep by key may be copied in this step of an upgrade, or not.
    pub fn keep(&self, step: Option<Revision>) {
        *lock(&self.keeps) = step;
    }

    /// The step of an upgrade in which that may be.
    pub fn keeps(&self) -> Option<Revision> {
        *lock(&self.keeps)
    }

    /// The lanes as they are now.
    pub fn lanes(&self) -> Lanes {
        self.lanes.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The tasks of lanes here that have left them, or do: nobody hears of these from the lane any more.
    pub fn gone(&self) -> Arc<BTreeMap<LaneNumber, BTreeSet<TaskId>>> {
        self.gone.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Tasks leave a lane for good.
    pub fn go(&self, lane: LaneNumber, tasks: impl IntoIterator<Item = TaskId>) {
        let mut gone = self.gone.write().unwrap_or_else(PoisonError::into_inner);
        Arc::make_mut(&mut gone).entry(lane).or_default().extend(tasks);
    }

    /// These are the lanes from now on.
    pub fn set_lanes(&self, lanes: Lanes) {
        *self.lanes.write().unwrap_or_else(PoisonError::into_inner) = lanes;
    }

    /// Rows of a batch come to nobody: they are counted, and their roots fail, each with what was wrong.
    pub fn lose(&self, batch: &Batch, rows: impl ExactSizeIterator<Item = (usize, Arc<str>)>) {
        self.counts.rows_lost(rows.len());
        let mut acks = AckOut::new(self.shared_routes.now().acks.clone());
        for (row, why) in rows {
            self.fail_generation(|| format!("a row could not be sent to another slot: {why}"));
            let more = batch.more_anchors.iter().filter(|(of, _)| *of as usize == row).map(|(_, anchor)| anchor.root);
            let roots = more.chain([batch.anchor(row).root]);
            roots.for_each(|root| acks.fail(root, Some(why.clone())));
        }
        acks.flush(self.clock.now_ns(), None, WakeReceiver::Now);
    }

    /// Loses all that lanes have for others that are lost, and that nobody takes in their stead.
    pub fn lose_all(&self) {
        let why: Arc<str> = "the receiving task was lost and has no replacement".into();
        while let Some(batch) = self.lost.take() {
            let (rows, bytes) = (batch.rows(), batch.bytes());
            self.lose(&batch, (0..rows).map(|row| (row, why.clone())));
            self.lost.done(rows, bytes, batch);
        }
    }

    /// Whether roots are tracked.
    pub fn tracked(&self) -> bool {
        self.topology.topology().is_tracked()
    }

    /// Asks the fence.
    pub fn ask<T>(&self, question: impl FnOnce(&Fence) -> T) -> T {
        question(&lock(&self.fence))
    }

    /// A slot says hello. Without a channel that leads here it has come anew.
    pub fn comes(&self, slot: &SlotId) {
        if !lock(&self.inlets).open.values().any(|open| open.from == *slot) {
            lock(&self.fence).parts_from(slot);
        }
    }

    /// Who this is, and the latest lives of the placement's slots that are known.
    pub fn incarnations(&self) -> (Identity, Incarnations) {
        self.ask(|fence| {
            let known = |slot: &SlotId| (slot.clone(), fence.latest(slot));
            (fence.own().clone(), fence.placement().slots.keys().map(known).collect())
        })
    }

    /// What is known of peers that aren't reached.
    pub fn unreached(&self) -> MutexGuard<'_, Unreached> {
        lock(&self.unreached)
    }

    /// Teaches the fence something; who was let in is asked again.
    pub fn teach<T>(&self, lesson: impl FnOnce(&mut Fence) -> T) -> T {
        let taught = lesson(&mut lock(&self.fence));
        self.fence_version.fetch_add(1, Ordering::AcqRel);
        self.fence_changed.notify_waiters();
        taught
    }

    /// Changes whenever the fence was taught.
    pub fn fence_version(&self) -> u64 {
        self.fence_version.load(Ordering::Acquire)
    }

    /// Returns once the fence knows other things than at this version.
    pub async fn fence_after(&self, version: u64) {
        loop {
            let changed = self.fence_changed.notified();
            if self.fence_version() != version {
                return;
            }
            changed.await;
        }
    }

    /// Counts a refusal and gives it back. Who is asked to come again isn't refused.
    pub fn refuse(&self, refusal: Refusal) -> Refusal {
        if !refusal.may_pass_later() {
            self.counts.refused.fetch_add(1, Ordering::Relaxed);
        }
        refusal
    }

    /// A peer says which placement it knows. What it sends next may come from where only that one says; so lanes are shown the ways first.
    pub async fn hear(&self, placement: Placement) {
        let version = placement.version;
        if version > self.ask(|fence| fence.placement().version) {
            self.teach(|fence| fence.learn(placement));
            self.post(|mail| mail.placement = true);
        }
        self.shown(version).await;
    }

    /// Returns once lanes have been shown the ways of this version, or a newer one.
    pub async fn shown(&self, version: AssignmentVersion) {
        let mut routes_changed = self.routes_changed.subscribe();
        // The sender is this one's.
        let _ = routes_changed.wait_for(|routes_changed| *routes_changed >= version).await;
    }

    /// Lanes have been shown the ways of this version.
    pub fn show(&self, version: AssignmentVersion) {
        self.routes_changed.send_replace(version);
    }

    /// Leaves a word for the task that watches over the peers.
    pub fn post(&self, mail: impl FnOnce(&mut Mail)) {
        mail(&mut lock(&self.mail));
        self.rung.notify_one();
    }

    /// Takes the mail.
    pub fn take_mail(&self) -> Mail {
        std::mem::take(&mut lock(&self.mail))
    }

    /// Whether a slot has an ack channel here.
    pub fn has_ack_channel(&self, slot: &SlotId) -> bool {
        lock(&self.inlets).open.values().any(|open| open.lane.is_none() && open.from == *slot)
    }

    /// Records that an ack channel closed. Returns `true` if its slot only waits for a migration to switch.
    pub fn close_unused_acks(&self, slot: &SlotId, incarnation: SlotIncarnation) -> bool {
        let unused_at = self.ask(|fence| {
            let placement = fence.placement();
            let is_empty = placement.slots.get(slot).is_some_and(|peer| peer.executors.is_empty());
            (is_empty && placement.step() == Some(Step::Prepare)).then_some(placement.version)
        });
        lock(&self.inlets).closed_acks.insert(slot.clone(), (incarnation, unused_at));
        unused_at.is_some()
    }

    /// Returns `true` if the caller may have sent acks on its previous channel after that closed here: a sender can
    /// detect a cut later than its receiver. An unused channel counts only if the caller knows a later assignment.
    pub fn closed_acks_may_be_lost(&self, from: &Hello) -> bool {
        let closed = lock(&self.inlets).closed_acks.remove(&from.from);
        closed.is_some_and(|(incarnation, unused_at)| {
            incarnation == from.incarnation && unused_at.is_none_or(|version| version < from.version)
        })
    }

    /// Whether the last change has been carried out, and no other has begun.
    pub fn has_carried_out(&self) -> bool {
        self.ask(Fence::has_carried_out)
    }

    /// A change is carried out here, whose lanes were made by versions from this to that.
    pub fn carries_out(&self, since: AssignmentVersion, last: AssignmentVersion) {
        *lock(&self.carried_out) = since..=last;
    }

    /// Whether the change that a version made lanes for has been switched to here.
    pub fn carried_out(&self, version: AssignmentVersion) -> bool {
        lock(&self.carried_out).contains(&version)
    }

    /// A change is over, and what was to leave by it hasn't.
    pub fn is_left_behind(&self) {
        self.left_behind.store(true, Ordering::Release);
    }

    /// From now on what is for tasks that are nowhere is lost, and its roots fail; or it waits again.
    pub fn give_up(&self, give_up: bool) {
        if self.given_up.swap(give_up, Ordering::AcqRel) != give_up {
            self.post(|mail| mail.placement = true);
        }
    }

    /// Whether what is for tasks that are nowhere is lost.
    pub fn is_given_up(&self) -> bool {
        self.given_up.load(Ordering::Acquire)
    }

    /// Whether something runs here that has moved elsewhere.
    pub fn was_left_behind(&self) -> bool {
        self.left_behind.load(Ordering::Acquire)
    }

    /// The components that a slot runs, or will run or ran on the other side of a change, as indices, by what is known now.
    pub fn components_of(&self, slot: &SlotId) -> BTreeSet<usize> {
        self.ask(|fence| {
            let (placement, peer) = (fence.placement(), fence.placement().slots.get(slot));
            let executors = peer.into_iter().flat_map(|peer| &peer.executors).chain(placement.others(slot));
            let firsts = executors.map(|executor| executor.first);
            firsts.filter_map(|task| self.topology.component_of(task)).collect()
        })
    }

    /// A slot opens a channel to a lane, or to the ledgers. Its number.
    ///
    /// # Errors
    /// The lane lets tasks go, and takes nothing from who hasn't sent there before.
    pub fn opens(&self, lane: Option<LaneNumber>, from: &SlotId) -> Result<u64, Refusal> {
        let mut inlets = lock(&self.inlets);
        if lane.is_some_and(|lane| inlets.closing.contains(&lane)) {
            return Err(Refusal::NoSuchLane);
        }
        inlets.last += 1;
        let number = inlets.last;
        inlets.open.insert(number, Open { lane, from: from.clone(), flushed: false });
        Ok(number)
    }

    /// A channel has ended, or is lost. Whether its lane has to be told so, behind all that came by it.
    pub fn shuts(&self, number: u64) -> bool {
        let mut inlets = lock(&self.inlets);
        let lane = inlets.open.remove(&number).and_then(|open| open.lane);
        lane.is_some_and(|lane| inlets.closing.contains(&lane))
    }

    /// Whether other slots have channels here.
    pub fn is_sent_to(&self) -> bool {
        !lock(&self.inlets).open.is_empty()
    }

    /// A lane lets tasks go: no more channels to it are opened. Those that are open.
    pub fn closes(&self, lane: LaneNumber) -> BTreeSet<u64> {
        let mut inlets = lock(&self.inlets);
        inlets.closing.insert(lane);
        inlets.open.iter().filter(|(_, open)| open.lane == Some(lane)).map(|(number, _)| *number).collect()
    }

    /// Whether a lane lets tasks go.
    pub fn is_closing(&self, lane: LaneNumber) -> bool {
        lock(&self.inlets).closing.contains(&lane)
    }

    /// No lane lets tasks go any more, and what was said of flushes is forgotten.
    pub fn reopen(&self) {
        let mut inlets = lock(&self.inlets);
        inlets.closing.clear();
        inlets.open.values_mut().for_each(|open| open.flushed = false);
    }

    /// Nothing comes on a channel any more of lanes that leave the sending slot.
    pub fn flushed(&self, number: u64) {
        if let Some(open) = lock(&self.inlets).open.get_mut(&number) {
            open.flushed = true;
        }
        self.rung.notify_one();
    }

    /// Whether nothing comes any more to a lane of those that leave a slot.
    pub fn has_flushed(&self, slot: &SlotId, lane: LaneNumber) -> bool {
        let inlets = lock(&self.inlets);
        let mut of = inlets.open.values().filter(|open| open.lane == Some(lane) && open.from == *slot).peekable();
        of.peek().is_some() && of.all(|open| open.flushed)
    }

    /// Whether nothing comes any more of lanes that leave these slots.
    pub fn all_flushed(&self, leave: impl Fn(&SlotId) -> bool) -> bool {
        lock(&self.inlets).open.values().all(|open| open.flushed || !leave(&open.from))
    }

    /// What waits to leave, from now on.
    pub fn set_outlets(&self, outlets: Vec<Arc<dyn AnyInbox>>) {
        *lock(&self.outlets) = outlets;
    }

    /// Whether nothing waits to leave, and a number that changes with everything that did or came in.
    pub fn rest(&self) -> Option<u64> {
        let mut moved = 0u64;
        for outlet in &*lock(&self.outlets) {
            let rest = outlet.rest();
            if !rest.idle {
                return None;
            }
            moved = moved.wrapping_add(rest.pushed);
        }
        let traffic = self.counts.read();
        Some(moved.wrapping_add(traffic.parcels_sent).wrapping_add(traffic.parcels_received))
    }

    /// Lets all go that wait for a slot: this one ends.
    pub fn close(&self) {
        lock(&self.outlets).iter().for_each(|outlet| outlet.close());
        self.shared_routes.now().nowhere.close();
        self.fence_version.fetch_add(1, Ordering::AcqRel);
        self.fence_changed.notify_waiters();
    }
}
