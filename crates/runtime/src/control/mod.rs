//! State that all lanes of a slot share: the phase, kill requests, slot losses and back-pressure on cycles.

mod barriers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicUsize, Ordering};

use parking_lot::Mutex;
use squall_component::checkpoint::{LaneReport, Participant};
use squall_component::health::{Health, Issue};
use squall_component::output::Feedback;
use squall_component::task::Fencing;
use squall_component::token::Notify;
use squall_types::{ComponentId, TaskId};

use self::barriers::LocalBarriers;

/// The phase of a slot's lanes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Phase {
    /// Components are being prepared, and no rows flow.
    Preparing,
    /// Spouts pause.
    Inactive,
    /// Spouts emit, and rows flow.
    Active,
    /// Spouts have ended, and the rows in flight are finishing.
    Draining,
    /// Lanes are stopping.
    Stopping,
}

impl Phase {
    fn from_bits(bits: u8) -> Self {
        match bits {
            0 => Self::Preparing,
            1 => Self::Inactive,
            2 => Self::Active,
            3 => Self::Draining,
            _ => Self::Stopping,
        }
    }
}

/// The slot's phase, and the requests and back-pressure that all its lanes observe.
pub struct Control {
    phase: AtomicU8,
    /// The number of rows that are queued on edges that close a cycle. Spouts pause while it exceeds `feedback_limit`.
    feedback_rows: AtomicI64,
    holding: AtomicBool,
    feedback_limit: i64,
    /// Whether the state store is waiting for room on the local disk. `disk_issue` is shown meanwhile.
    is_disk_full: AtomicBool,
    disk_issue: Mutex<Option<Arc<Issue>>>,
    /// The number of spout lanes that may still emit.
    spout_lanes: AtomicUsize,
    /// Spouts must close, and stay closed until they are reopened.
    closes: AtomicBool,
    /// Ticks are suspended, so that keyed state does not change.
    frozen: AtomicBool,
    /// The number of spout lanes that are not closed.
    open_lanes: AtomicUsize,
    ended: tokio::sync::Notify,
    stopping: tokio::sync::Notify,
    lanes: Mutex<Vec<Arc<dyn Notify>>>,
    /// The tasks to kill. Lanes check `kill_count` before they take the lock.
    kills: Mutex<Vec<TaskId>>,
    kill_count: AtomicUsize,
    /// For each loss of a slot, the spouts whose roots were lost. Lanes check `loss_count` before they take the lock.
    losses: Mutex<Vec<Arc<[ComponentId]>>>,
    loss_count: AtomicUsize,
    /// The token by which other systems distinguish this process from earlier owners of its work.
    pub fencing: Fencing,
    /// Problems to report to the worker.
    pub health: Health,
    /// Becomes `true` when a component reports a fatal error.
    pub failed: tokio::sync::watch::Sender<bool>,
    /// The slot's part in checkpoints, if the topology takes them.
    pub participant: Option<Participant>,
    /// The schedule of barriers, if the topology sends them without taking checkpoints.
    pub barriers: Option<LocalBarriers>,
}

impl Control {
    /// Creates the state of a slot that is preparing.
    pub fn new(feedback_limit: usize) -> Self {
        Self {
            phase: AtomicU8::new(Phase::Preparing as u8),
            feedback_rows: AtomicI64::new(0),
            holding: AtomicBool::new(false),
            feedback_limit: i64::try_from(feedback_limit).unwrap_or(i64::MAX),
            is_disk_full: AtomicBool::new(false),
            disk_issue: Mutex::default(),
            spout_lanes: AtomicUsize::new(0),
            closes: AtomicBool::new(false),
            frozen: AtomicBool::new(false),
            open_lanes: AtomicUsize::new(0),
            ended: tokio::sync::Notify::new(),
            stopping: tokio::sync::Notify::new(),
            lanes: Mutex::default(),
            kills: Mutex::default(),
            kill_count: AtomicUsize::new(0),
            losses: Mutex::default(),
            loss_count: AtomicUsize::new(0),
            fencing: Fencing::default(),
            health: Health::default(),
            failed: tokio::sync::watch::Sender::default(),
            participant: None,
            barriers: None,
        }
    }

    /// Reports problems to `health`.
    #[must_use]
    pub fn with_health(self, health: Health) -> Self {
        Self { health, ..self }
    }

    /// Sets the slot's part in checkpoints.
    #[must_use]
    pub fn with_participant(self, participant: Option<Participant>) -> Self {
        Self { participant, ..self }
    }

    /// Makes the slot send barriers, unless it takes checkpoints.
    #[must_use]
    pub fn with_barriers(self, is_wanted: bool) -> Self {
        Self { barriers: (is_wanted && self.participant.is_none()).then(LocalBarriers::default), ..self }
    }

    /// Makes the spout lanes send a last barrier, and waits until they have.
    pub async fn send_last_barrier(&self) {
        let Some(barriers) = &self.barriers else { return };
        barriers.close();
        self.wake_all();
        while !barriers.is_finished() {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }

    /// Counts a lane whose spouts may emit.
    pub fn add_spout_lane(&self) {
        self.spout_lanes.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that a lane's spouts will never emit again.
    pub fn spout_lane_ended(&self) {
        self.spout_lanes.fetch_sub(1, Ordering::AcqRel);
        self.ended.notify_waiters();
    }

    /// Returns once no spout will emit again.
    pub async fn spouts_ended(&self) {
        loop {
            let notified = self.ended.notified();
            if self.spout_lanes.load(Ordering::Acquire) == 0 {
                return;
            }
            notified.await;
        }
    }

    /// Requests that spouts close once their trees have finished, or that they reopen.
    pub fn close_spouts(&self, close: bool) {
        if self.closes.swap(close, Ordering::AcqRel) != close {
            self.wake_all();
        }
    }

    /// Returns `true` if spouts must close.
    #[inline]
    pub fn closes_spouts(&self) -> bool {
        self.closes.load(Ordering::Acquire)
    }

    /// Records that a lane's spouts are open.
    pub fn spout_lane_opened(&self) {
        self.open_lanes.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that a lane's spouts are closed.
    pub fn spout_lane_closed(&self) {
        self.open_lanes.fetch_sub(1, Ordering::AcqRel);
        self.ended.notify_waiters();
    }

    /// Returns once no spout is open.
    pub async fn spouts_closed(&self) {
        loop {
            let notified = self.ended.notified();
            if self.open_lanes.load(Ordering::Acquire) == 0 {
                return;
            }
            notified.await;
        }
    }

    /// Suspends or resumes ticks.
    pub fn freeze(&self, freeze: bool) {
        self.frozen.store(freeze, Ordering::Release);
    }

    /// Returns `true` if ticks are suspended.
    pub fn is_frozen(&self) -> bool {
        self.frozen.load(Ordering::Acquire) || self.participant.as_ref().is_some_and(Participant::is_frozen)
    }

    /// Registers a lane to be woken on every change.
    pub fn register_lane(&self, lane: Arc<dyn Notify>) {
        self.lanes.lock().push(lane);
    }

    /// Returns the current phase.
    pub fn phase(&self) -> Phase {
        Phase::from_bits(self.phase.load(Ordering::Acquire))
    }

    /// Changes the phase and wakes all lanes. A slot never returns from draining or stopping.
    pub fn set_phase(&self, phase: Phase) {
        let keep = |now: u8| (now < Phase::Draining as u8 || phase as u8 > now).then_some(phase as u8);
        if self.phase.try_update(Ordering::AcqRel, Ordering::Acquire, keep).is_ok() {
            self.wake_all();
            if phase == Phase::Stopping {
                self.stopping.notify_waiters();
            }
        }
    }

    /// Waits until the lanes must stop.
    pub async fn stopping(&self) {
        loop {
            let notified = self.stopping.notified();
            if self.phase() == Phase::Stopping {
                return;
            }
            notified.await;
        }
    }

    /// Wakes all lanes.
    pub fn wake_all(&self) {
        let lanes = self.lanes.lock().clone();
        lanes.iter().for_each(|lane| lane.notify());
    }

    /// Makes a task's lane restart it between two rows, as if it had panicked.
    pub fn kill(&self, task: TaskId) {
        if let Some(participant) = &self.participant {
            return participant.fail(format!("task {task} was killed"));
        }
        let mut kills = self.kills.lock();
        kills.push(task);
        self.kill_count.store(kills.len(), Ordering::Release);
        drop(kills);
        self.wake_all();
    }

    /// Takes the kill requests for the tasks that a lane owns.
    #[inline]
    pub fn take_kills(&self, owns: impl Fn(TaskId) -> bool) -> Vec<TaskId> {
        if self.kill_count.load(Ordering::Acquire) == 0 {
            return Vec::new();
        }
        let mut kills = self.kills.lock();
        let taken = kills.extract_if(.., |task| owns(*task)).collect();
        self.kill_count.store(kills.len(), Ordering::Release);
        taken
    }

    /// Makes these spouts fail all their pending roots as lost.
    pub fn lose(&self, spouts: Arc<[ComponentId]>) {
        let mut losses = self.losses.lock();
        losses.push(spouts);
        self.loss_count.store(losses.len(), Ordering::Release);
        drop(losses);
        self.wake_all();
    }

    /// Returns the losses after the first `seen`.
    #[inline]
    pub fn losses_since(&self, seen: usize) -> Vec<Arc<[ComponentId]>> {
        if self.loss_count.load(Ordering::Acquire) == seen {
            return Vec::new();
        }
        self.losses.lock()[seen..].to_vec()
    }

    /// Pauses the spouts because the local disk is full, or resumes them if `cause` is `None`. With checkpoints, the
    /// coordinator does the same in all other slots.
    pub fn set_full_disk(&self, cause: Option<&str>) {
        self.is_disk_full.store(cause.is_some(), Ordering::Release);
        let issue = cause.map(|cause| Issue {
            code: squall_state::DISK_FULL,
            cause: format!("the topology is paused until the disk has room: {cause}"),
            next_step: "free space on that disk; the topology then continues by itself",
        });
        let shown = issue.map(|issue| self.health.show(issue));
        *self.disk_issue.lock() = shown;
        if cause.is_none() && self.phase() != Phase::Stopping {
            tracing::info!("the disk has room again, so the topology continues");
        }
        if let Some(participant) = &self.participant {
            participant.report(LaneReport::FullDisk(cause.map(str::to_owned)));
        }
        self.wake_all();
    }

    /// Returns `true` while the state store waits for room on the local disk.
    #[inline]
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Acquire)
    }

    /// Returns `true` if spouts must wait, because too many rows are queued in cycles or the disk is full.
    pub fn holds_spouts(&self) -> bool {
        self.holding.load(Ordering::Acquire) || self.is_disk_full()
    }
}

impl Feedback for Control {
    fn add_feedback(&self, rows: i64) {
        let mut now = self.feedback_rows.fetch_add(rows, Ordering::SeqCst) + rows;
        if now > self.feedback_limit {
            self.holding.store(true, Ordering::SeqCst);
            // Read the count again. A lane may have drained the rows before the pause was set, and then this call must
            // end the pause.
            now = self.feedback_rows.load(Ordering::SeqCst);
        }
        if now <= self.feedback_limit / 2 && self.holding.swap(false, Ordering::SeqCst) {
            self.wake_all();
        }
    }
}
