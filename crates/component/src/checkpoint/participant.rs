//! The checkpoint state that the lanes and sinks of one slot share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_state::Sealed;
use squall_types::rejected::Stamp;
use squall_types::topology::Checked;
use squall_types::topology::rebuild::{Difference, Mode};
use squall_types::{Batch, ComponentId, TaskId};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::format::{CheckpointId, Downloads, Part, Section, TaskEntry};
use super::rebuild::list_reader;
use super::{Command, Generation, Outage, Owing, TRANSACTION_CAUSE};
use crate::inbox::Inbox;
use crate::metrics::{Counter, UserMetrics};
use crate::rejected::{Keeper, Replayed, Resumption};
use crate::store::Store;
use crate::token::Notify;

/// The slot's state after the coordinator's commands so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Whether any command has arrived. Until then, lanes do nothing.
    pub running: bool,
    /// The latest barrier, or 0.
    pub barrier: u64,
    /// Whether that barrier is the generation's last one.
    pub last: bool,
    /// Whether sources wait because the checkpoint store or a slot's disk is full.
    pub paused: bool,
    /// The number in the latest [`Command::Reupload`], or 0.
    pub reuses_from: u64,
    /// The latest durable checkpoint of this generation, or 0.
    pub committed: u64,
    /// Set by [`Command::Close`], to whether the input has ended.
    pub closed: Option<bool>,
    /// The worst outage of any slot.
    pub outage: Outage,
    /// The time at which `outage` last changed.
    pub outage_since: Option<Instant>,
    /// The value of the latest [`Command::Owing`].
    pub owing: Owing,
}

/// A task's stored state at a barrier, which has yet to be uploaded.
pub struct SealedTask {
    /// The checkpoint.
    pub id: CheckpointId,
    /// The task.
    pub task: TaskId,
    /// Identifies the task's entry.
    pub entry: TaskEntry,
    /// The runs that hold the state.
    pub sealed: Sealed,
    /// The number of bytes of merged runs that this checkpoint may upload before they are in use.
    pub allowance: usize,
    /// Counts the uploaded bytes.
    pub uploaded: Counter,
}

/// A message from a lane or a sink to [`Participant::serve`].
pub enum LaneReport {
    /// Consecutive parts of a task's state or staged output in the current checkpoint. They may share a file.
    Parts(Vec<Part>),
    /// The stored state of a task in the current checkpoint.
    Runs(Box<SealedTask>),
    /// A lane has saved its tasks. It has sent all their parts and runs.
    Saved {
        /// One entry for each task.
        entries: Vec<TaskEntry>,
        /// The time for which the lane took no rows.
        pause_ns: u64,
        /// Whether every source task has been assigned all its listed splits.
        all_assigned: bool,
    },
    /// A transactional sink has committed the current checkpoint.
    Committed(TaskId),
    /// A transactional sink is closed.
    Closed(TaskId),
    /// A lane's sources have sent their final watermark.
    Finished,
    /// A task needs another checkpoint as soon as possible.
    Request,
    /// A task has something new to save or commit.
    Changed,
    /// A sink has output that waits for the next checkpoint.
    Output,
    /// A bolt needs a checkpoint that begins at this time.
    RequestAt(Instant),
    /// The state store is waiting for room on the local disk, for the given reason. `None` means that it has room
    /// again.
    FullDisk(Option<String>),
    /// The generation has [failed](Participant::failure).
    Failed,
}

/// A lane, as its participant sees it.
pub struct LaneStatus {
    /// The lane's first task.
    pub head: (ComponentId, TaskId),
    /// The lane's inbox, or `None` for a source.
    pub inbox: Option<Arc<Inbox<Batch>>>,
    /// Wakes the lane when a command arrives.
    pub waker: Arc<dyn Notify>,
    /// The latest checkpoint that the lane has saved.
    pub saved: AtomicU64,
    /// Whether the lane is waiting for a full receiver.
    pub blocked: AtomicBool,
    /// Whether the lane is working on a barrier.
    pub saving: AtomicBool,
    /// While a barrier waits for a source's transaction to end, the number of records read since the last barrier.
    /// Otherwise 0.
    pub transaction_records: AtomicU64,
}

#[derive(Default)]
pub(super) struct Members {
    pub lanes: Vec<Arc<LaneStatus>>,
    /// The tasks of transactional sinks.
    pub sinks: Vec<(ComponentId, TaskId)>,
    /// The metrics of all components, which hold their problems.
    pub metrics: Vec<UserMetrics>,
    /// The lanes' reports, until [`Participant::serve`] takes the receiver.
    pub reports: Option<mpsc::UnboundedReceiver<LaneReport>>,
}

struct Shared {
    store: Arc<dyn Store>,
    generation: Generation,
    progress: watch::Sender<Progress>,
    /// The channel is unbounded, because only one checkpoint runs at a time.
    reports: mpsc::UnboundedSender<LaneReport>,
    failure: OnceLock<(Option<ComponentId>, String)>,
    members: Mutex<Members>,
    downloads: Downloads,
    /// Whether a change was reported since a lane last reached a barrier.
    has_changed: AtomicBool,
    keeper: OnceLock<Keeper>,
}

/// One slot's part in one generation. [Attach](crate::program::ProgramExt::with_participant) it to the program,
/// start the slot, and poll [`serve`](Self::serve).
#[derive(Clone)]
pub struct Participant(Arc<Shared>);

impl Participant {
    /// Creates a participant that reads and writes its files in `store`.
    pub fn new(store: Arc<dyn Store>, generation: Generation) -> Self {
        let (reports, receiver) = mpsc::unbounded_channel();
        let members = Mutex::new(Members { reports: Some(receiver), ..Members::default() });
        let (progress, failure, downloads) = Default::default();
        Self(Arc::new(Shared {
            store,
            generation,
            progress,
            reports,
            failure,
            members,
            downloads,
            has_changed: false.into(),
            keeper: OnceLock::new(),
        }))
    }

    /// Ends the generation because a row or a state change may be lost. The slot saves no further checkpoint.
    pub fn fail(&self, cause: String) {
        self.record_failure(None, cause);
    }

    /// Like [`fail`](Self::fail), for a failure of a task.
    #[cold]
    pub fn fail_task(&self, component: &ComponentId, task: TaskId, cause: &str) {
        if !self.has_failed() {
            let cause = cause[..cause.floor_char_boundary(1 << 10)].replace(char::is_control, " ");
            self.record_failure(Some(component.clone()), format!("task {task} of {component} failed: {cause}"));
        }
    }

    fn record_failure(&self, component: Option<ComponentId>, cause: String) {
        if self.0.failure.set((component, cause)).is_ok() {
            self.report(LaneReport::Failed);
        }
    }

    /// Returns the first failure, and its component if a task caused it.
    pub fn failure(&self) -> Option<&(Option<ComponentId>, String)> {
        self.0.failure.get()
    }

    /// Returns `true` if a failure has ended the generation.
    pub fn has_failed(&self) -> bool {
        self.failure().is_some()
    }

    /// Returns the store that holds the checkpoints' files.
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.0.store
    }

    /// Returns the downloads of restored state, which [`serve`](Self::serve) runs.
    pub fn downloads(&self) -> &Downloads {
        &self.0.downloads
    }

    /// Returns the generation.
    pub fn generation(&self) -> &Generation {
        &self.0.generation
    }

    /// Returns the slot's state after the commands so far.
    pub fn progress(&self) -> Progress {
        *self.0.progress.borrow()
    }

    /// Waits until the received commands meet a condition.
    pub(crate) async fn until(&self, condition: impl FnMut(&Progress) -> bool) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.0.progress.subscribe().wait_for(condition).await;
    }

    /// Returns `true` if sources may emit rows.
    pub fn lets_sources_run(&self) -> bool {
        let progress = self.progress();
        !progress.last && !progress.paused && !self.has_failed()
    }

    /// Returns `true` if ticks and timers must wait, because their output would come after the last barrier. They may
    /// continue if the input has ended, because no later generation will then repeat that output.
    pub fn is_frozen(&self) -> bool {
        let progress = self.progress();
        progress.last && progress.closed != Some(true)
    }

    /// Sends a report. It is dropped if the generation has ended.
    pub fn report(&self, report: LaneReport) {
        if let (LaneReport::Saved { entries, .. }, Some(keeper)) = (&report, self.keeper()) {
            // This runs before the lane takes another row. Only one checkpoint runs at a time, so it is the latest.
            let saved = self.members().lanes.iter().map(|lane| lane.saved.load(Ordering::Acquire)).max();
            for entry in entries {
                keeper.pass_barrier(&entry.component, usize::from(entry.index), saved.unwrap_or(0));
            }
        }
        let _ = self.0.reports.send(report);
    }

    /// Hands parts of a section to the uploader.
    pub fn upload(&self, parts: Vec<Part>) {
        if !parts.is_empty() {
            self.report(LaneReport::Parts(parts));
        }
    }

    /// Reports that a task has something new to save or commit. Repeated calls between two barriers only read a flag.
    #[inline]
    pub fn mark_changed(&self) {
        let has_changed = &self.0.has_changed;
        if !has_changed.load(Ordering::Acquire) && !has_changed.swap(true, Ordering::AcqRel) {
            self.report(LaneReport::Changed);
        }
    }

    /// Makes the next change cause a new report. Each lane calls this at a barrier, because a barrier from another slot
    /// can arrive before the coordinator's command.
    pub fn reset_changed(&self) {
        self.0.has_changed.store(false, Ordering::Release);
    }

    /// Asks for an additional checkpoint after `delay`.
    pub fn request_after(&self, delay: Duration) {
        self.report(LaneReport::RequestAt(Instant::now() + delay));
    }

    pub(super) fn members(&self) -> MutexGuard<'_, Members> {
        self.0.members.lock()
    }

    /// Registers a lane. Every checkpoint waits for it.
    pub fn add_lane(
        &self,
        head: (ComponentId, TaskId),
        inbox: Option<Arc<Inbox<Batch>>>,
        waker: Arc<dyn Notify>,
    ) -> Arc<LaneStatus> {
        let (saved, blocked, saving, transaction_records) = Default::default();
        let lane = Arc::new(LaneStatus { head, inbox, waker, saved, blocked, saving, transaction_records });
        self.members().lanes.push(lane.clone());
        lane
    }

    /// Registers the metrics of the slot's components, so that their problems count as an [`Outage`].
    pub fn watch(&self, metrics: &[UserMetrics]) {
        self.members().metrics = metrics.to_vec();
    }

    /// Describes the generation for the slot's keeper of rejected records.
    pub fn resumption(&self, topology: &Checked) -> Resumption {
        let generation = self.generation();
        let manifest = generation.manifest.as_ref();
        let restored = manifest.map(|it| Stamp {
            lineage: it.id.lineage.get(),
            generation: it.id.generation,
            checkpoint: it.id.number,
        });
        let checkpoint = generation.first_checkpoint - 1;
        let own = Stamp { lineage: generation.lineage.get(), generation: generation.number, checkpoint };

        // A sink that skips the unchanged rows still lacks those that it has refused.
        let reads_again = |component: &usize| {
            generation.rebuild_part(topology, *component).is_some_and(|part| match part.mode {
                Mode::Replay | Mode::Compute => true,
                Mode::Rewrite => part.difference != Difference::ChangedRows,
                Mode::Stored | Mode::Mute => false,
            })
        };
        let is_rebuild = manifest.is_some_and(|it| it.precedes_rebuild(topology));
        let rebuilt = is_rebuild.then(|| (0..topology.components().len()).filter(reads_again).collect());

        let round = generation.head_start.as_ref().and_then(|it| it.manifest.shadow.as_deref());
        let sections = round.map_or(&[][..], |round| &round.rejected);
        let replayed = Replayed {
            lists: sections.iter().map(|section| list_reader(self.store().clone(), section.clone())).collect(),
            bytes: sections.iter().map(Section::bytes).sum(),
            is_shadow: generation.is_shadow,
        };
        Resumption { own, restored, rebuilt, replayed: Some(replayed) }
    }

    /// Registers the slot's keeper. Every checkpoint and every commit waits for it.
    pub fn add_keeper(&self, keeper: Keeper) {
        self.0.keeper.get_or_init(|| keeper);
    }

    pub(super) fn keeper(&self) -> Option<&Keeper> {
        self.0.keeper.get()
    }

    /// Registers a task of a transactional sink. Every commit waits for it.
    pub fn add_sink(&self, component: ComponentId, task: TaskId) {
        self.members().sinks.push((component, task));
    }

    /// Applies a command and wakes the lanes.
    pub(super) fn apply(&self, command: Command) {
        self.0.progress.send_modify(|progress| {
            progress.running = true;
            match command {
                Command::Start => {}
                Command::Barrier { checkpoint, last } => (progress.barrier, progress.last) = (checkpoint, last),
                Command::Commit(checkpoint) => progress.committed = checkpoint,
                Command::Pause(paused) => progress.paused = paused,
                Command::Reupload(checkpoint) => progress.reuses_from = checkpoint,
                Command::Close { finished } => progress.closed = Some(finished),
                Command::Owing(owing) => progress.owing = owing,
                Command::Outage(outage) => {
                    progress.outage = outage;
                    progress.outage_since = Some(Instant::now());
                }
            }
        });
        if let Some(keeper) = self.keeper() {
            keeper.start();
        }

        let lanes = self.members().lanes.clone();
        lanes.iter().for_each(|lane| lane.waker.notify());
    }

    /// Describes the lane that most likely delays a checkpoint. The flag is `true` if it only waits for another lane.
    pub(super) fn slowest_lane(&self, checkpoint: u64) -> Option<(String, bool)> {
        let members = self.members();
        let in_transaction = members.lanes.iter().filter_map(|lane| {
            let records = lane.transaction_records.load(Ordering::Relaxed);
            (records > 0).then(|| format!("task {} of {} has read {records} records", lane.head.1, lane.head.0))
        });
        if let Some(progress) = in_transaction.reduce(|all, next| format!("{all}, {next}")) {
            return Some((format!("{TRANSACTION_CAUSE}: {progress}"), false));
        }
        let unsaved = members.lanes.iter().filter(|lane| lane.saved.load(Ordering::Acquire) < checkpoint);
        let described = unsaved.map(|lane| {
            let is_idle = lane.inbox.as_ref().is_some_and(|inbox| inbox.rest().idle);
            let (state, indirect) = match (lane.blocked.load(Ordering::Relaxed), lane.saving.load(Ordering::Relaxed)) {
                (true, _) => ("is blocked by a slow receiver", true),
                (_, true) => ("has not finished saving its state or writing its output", false),
                _ if is_idle => ("is waiting for the barrier", true),
                _ => ("has not reached the barrier", false),
            };
            (format!("task {} of {} {state}", lane.head.1, lane.head.0), indirect)
        });
        described.min_by_key(|(_, indirect)| *indirect)
    }
}

impl std::fmt::Debug for Participant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Participant(generation {})", self.0.generation.number)
    }
}
