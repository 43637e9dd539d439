//! One spout task: the user's spout, its ledger and its admission limit.

mod keeper;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use squall_engine::admission::Admission;
use squall_engine::backoff::RestartPolicy;
use squall_engine::checkpoint::Urgency;
use squall_engine::ledger::{FailureKind, Ledger, LedgerConfig, Outcome};
use squall_types::{EdgeId, Incarnation, Mark, RootId, Sequence, TaskId, Value};
use tokio::runtime::Handle;

pub use keeper::Keeper;

use super::cell::{Due, SpoutCell, SpoutEnv};
use super::room::Room;
use super::run::{Settle, SpoutRun};
use crate::api::{
    Boxed, Failure, FailureExt as _, LaneSink, Next, Sink, Spout, SpoutCollector, SpoutContext, SpoutWaker,
    take_failure,
};
use crate::checkpoint::format::TaskEntry;
use crate::checkpoint::{Rewindable, SaveOutcome};
use crate::clock::Clock;
use crate::metrics::{NodeMetrics, UserMetrics};
use crate::output::AckBatch;
use crate::tap::Tap;
use crate::task::TaskInfo;

/// Creates a spout. It is called for each task and each restart.
pub type MakeSpout<S> = Arc<dyn Fn() -> S + Send + Sync>;

/// The values that distinguish a spout task's roots from those of its earlier incarnations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RootIdSpace {
    /// The task's first incarnation.
    pub incarnation: Incarnation,
    /// The first root's number.
    pub first: Sequence,
}

/// A spout task.
pub struct SpoutTask<S: Spout> {
    info: TaskInfo,
    index: u16,
    spout: S,
    make: MakeSpout<S>,
    ledger: Option<Ledger<Option<S::Id>>>,
    admission: Admission,
    timeout_ns: u64,
    /// No root times out before this time, because a slow sink holds up the task's rows.
    stalled_until_ns: u64,
    /// The number of rows without an id that the last call emitted.
    untracked: usize,
    waker: SpoutWaker,
    due: Due,
    active: bool,
    room: Room,
    /// Whether the instance is open. A panic clears this, and the instance is not called again.
    opened: bool,
    restart: RestartPolicy,
    metrics: Arc<NodeMetrics>,
    user_metrics: UserMetrics,
    tap: Option<Arc<dyn Tap>>,
    pace_ns: u64,
    run: SpoutRun,
    /// Roots that failed or timed out since the instance was made.
    failed: u64,
    /// The number of failed roots that are already recorded as abandoned.
    given_up: u64,
    /// Whether the task is moving to another slot.
    leaves: bool,
    /// Whether the topology is draining.
    drains: bool,
    /// If checkpoints replace acks, the number of rows since the last barrier, and the number of rows before it that are not
    /// committed yet.
    uncommitted: (u64, u64),
    /// The sums of the emit times of the two groups of rows in `uncommitted`.
    emitted_ns: (u128, u128),
    first_error: Option<String>,
    keeper: Option<Keeper<S>>,
}

/// The arguments for creating a spout task.
pub struct SpoutParts<S: Spout> {
    pub info: TaskInfo,
    pub index: u16,
    pub make: MakeSpout<S>,
    /// The timeout in nanoseconds and the limit of pending roots, if roots are tracked.
    pub tracking: Option<(u64, usize)>,
    pub waker: SpoutWaker,
    pub metrics: Arc<NodeMetrics>,
    pub user_metrics: UserMetrics,
    pub tap: Option<Arc<dyn Tap>>,
    /// The minimum interval between calls of `next`, in nanoseconds. It is 0 except under simulated time, which
    /// advances only while lanes wait.
    pub pace_ns: u64,
    /// Distinguishes the task's roots from those of its earlier incarnations.
    pub id_space: RootIdSpace,
    /// Set for a plain spout under checkpoints.
    pub keeper: Option<Keeper<S>>,
}

impl<S: Spout> SpoutTask<S> {
    /// Creates a task that is not open yet.
    pub fn new(parts: SpoutParts<S>) -> Self {
        let SpoutParts { info, index, make, tracking, waker, metrics, user_metrics, tap, pace_ns, id_space, keeper } =
            parts;
        let RootIdSpace { incarnation, first } = id_space;
        let ledger = tracking.map(|(timeout_ns, max_pending)| {
            Ledger::starting_at(LedgerConfig { task: info.task, incarnation, timeout_ns, max_pending }, first)
        });
        let (timeout_ns, max_pending) = tracking.unwrap_or((u64::MAX, usize::MAX));
        let spout = make();
        Self {
            timeout_ns,
            stalled_until_ns: if spout.times_out() { 0 } else { u64::MAX },
            spout,
            admission: Admission::new(timeout_ns, max_pending, info.tasks),
            untracked: 0,
            info,
            index,
            make,
            ledger,
            waker,
            due: Due::Now,
            active: false,
            room: Room::default(),
            opened: false,
            restart: RestartPolicy::default(),
            metrics,
            user_metrics,
            tap,
            pace_ns,
            run: SpoutRun::default(),
            failed: 0,
            given_up: 0,
            leaves: false,
            drains: false,
            uncommitted: (0, 0),
            emitted_ns: (0, 0),
            first_error: None,
            keeper,
        }
    }

    /// Returns the number of rows in pending roots.
    fn pending(&self) -> usize {
        let rows = self.spout.pending_rows().filter(|_| self.opened);
        self.ledger.as_ref().map_or(0, |ledger| rows.unwrap_or_else(|| ledger.pending()))
    }

    /// Returns the number of rows to ask the spout for.
    fn capacity(&self) -> usize {
        let Some(ledger) = &self.ledger else { return self.room.rows() };
        // Untracked rows never complete, so they never raise the admission limit. Without this allowance, their batches
        // would stay small.
        let admitted = self.admission.capacity(self.pending()).saturating_add(2 * self.untracked);
        admitted.min(ledger.room()).min(self.room.rows())
    }

    /// Calls the user's code, which may panic.
    fn call<T>(&mut self, call: impl FnOnce(&mut S) -> T) -> Option<T> {
        let background = self.background();
        let _context = background.as_ref().map(Handle::enter);
        match catch_unwind(AssertUnwindSafe(|| call(&mut self.spout))) {
            Ok(value) => Some(value),
            Err(panic) => {
                self.record_error(&take_failure(&*panic), true);
                None
            }
        }
    }

    /// Restricts the spout to replays. Returns the time of its next call, which is never if it does not replay.
    fn restrict_to_replays(&mut self) -> Due {
        let emits_again = self.opened && self.call(S::drain).unwrap_or_default();
        if emits_again { Due::Now } else { Due::Never }
    }

    /// Returns the number of this instance's failed roots that it will not replay.
    fn abandoned(&self) -> u64 {
        if !self.opened {
            return 0;
        }
        let abandoned_rows = catch_unwind(AssertUnwindSafe(|| self.spout.abandoned())).unwrap_or_default();
        abandoned_rows.unwrap_or(self.failed)
    }

    fn record_error(&mut self, failure: &Failure, panic: bool) {
        let what = failure.describe();
        tracing::error!(component = %self.info.component, task = self.info.task.get(), error = what, "a spout failed");
        crate::public_log::call_failed(&self.info.component, self.info.task, panic);
        self.first_error.get_or_insert_with(|| what.clone());
        let errors = &mut self.run.errors;
        if panic {
            errors.panics += 1;
        } else {
            errors.failures += 1;
        }
        errors.last = Some(what);
        errors.backtrace = failure.backtrace();
    }

    /// Handles a panic or a kill: withdraws the call's rows, counts pending roots as lost, and restarts the spout with
    /// backoff.
    #[cold]
    fn reset(&mut self, first: Option<Sequence>, env: &mut SpoutEnv<'_>) {
        env.outputs.withdraw_roots();
        let mut lost = self.forget_finished();
        if let Some(ledger) = &mut self.ledger {
            first.into_iter().for_each(|first| _ = ledger.withdraw_from(first));
            // The ids belong to the old instance, so there is no spout to notify.
            let (tap, task) = (&self.tap, self.info.task);
            ledger.restart(&mut |settled| {
                let rows = settled.id.as_ref().map_or(1, S::root_rows);
                lost += rows as u64;
                (0..rows).for_each(|_| self.admission.lost(settled.emitted_ns));
                if let Some(tap) = tap {
                    tap.settled(task, settled.outcome, settled.emitted_ns);
                }
            });
        }
        self.run.lost += lost;
        self.run.restarts += 1;
        self.record();
        (self.failed, self.given_up) = (0, 0);
        self.opened = false;
        if self.leaves || self.drains {
            // The task is moving or the topology is stopping, so do not restart it here.
            self.due = Due::Never;
            return;
        }
        match self.restart.after_panic(env.now_ns) {
            0 => self.reopen(env),
            delay => self.due = Due::After(env.now_ns + delay),
        }
    }

    /// Creates and opens a new instance. If that fails, schedules a retry.
    #[cold]
    fn reopen(&mut self, env: &mut SpoutEnv<'_>) {
        let make = self.make.clone();
        // Dropping the broken instance may panic too.
        let made = catch_unwind(AssertUnwindSafe(|| self.spout = make()));
        let opened = made.map_err(|panic| take_failure(&*panic)).and_then(|()| self.open(env.clock));
        if let Err(failure) = opened {
            self.record_error(&failure, false);
            let delay = self.restart.after_panic(env.now_ns).max(RestartPolicy::FIRST_NS);
            self.due = Due::After(env.now_ns + delay);
            return;
        }
        self.due = Due::Now;
        if self.active {
            self.call(S::activate);
        }
    }

    /// Runs `work` to settle roots. A panic in `ack` or `fail` is recorded without restarting the spout, and `work` is
    /// called again to continue after the root that caused it.
    fn with_ledger(&mut self, now_ns: u64, mut work: impl FnMut(&mut Ledger<Option<S::Id>>, &mut Settle<'_, S>)) {
        let background = self.background();
        let _context = background.as_ref().map(Handle::enter);
        loop {
            let Some(ledger) = &mut self.ledger else { return };
            let (tap, task) = (self.tap.as_deref(), self.info.task);
            let mut settle = Settle {
                run: &mut self.run,
                admission: &mut self.admission,
                spout: &mut self.spout,
                finished: self.keeper.as_mut().map(|keeper| &mut keeper.finished),
                now_ns,
                task,
                tap,
                error: None,
            };
            let Err(panic) = catch_unwind(AssertUnwindSafe(|| work(ledger, &mut settle))) else { return };
            self.record_error(&take_failure(&*panic), true);
        }
    }

    fn after(&mut self, outcome: Result<Next, Failure>, first: Option<Sequence>, env: &mut SpoutEnv<'_>) {
        let outcome = match env.outputs.error.take() {
            Some(error) => Err(Failure::from(*error)),
            None => outcome,
        };
        match outcome {
            Ok(next) => {
                let carried = std::mem::take(&mut env.outputs.carried_in_call);
                let emitted = u64::from(env.outputs.emitted()) + carried;
                self.run.emitted += emitted;
                // The ledger counts only the row that carries them.
                self.run.acked += if self.ledger.is_some() { carried } else { 0 };
                if self.info.checkpoints && self.ledger.is_none() && self.keeper.is_none() {
                    self.uncommitted.0 += emitted;
                    self.emitted_ns.0 += u128::from(emitted) * u128::from(env.now_ns);
                }
                self.due = match next {
                    Next::More if self.pace_ns > 0 => Due::At(env.now_ns + self.pace_ns),
                    Next::More => Due::Now,
                    Next::WaitFor(pause) => {
                        Due::At(env.now_ns.saturating_add(u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX)))
                    }
                    Next::Wait => Due::OnCall,
                    Next::Done => Due::Never,
                };
            }
            Err(failure) => {
                env.outputs.withdraw_roots();
                if let Some((ledger, first)) = self.ledger.as_mut().zip(first) {
                    ledger.withdraw_from(first);
                }
                self.record_error(&failure, false);
                let delay = self.restart.after_panic(env.now_ns).max(RestartPolicy::FIRST_NS);
                self.due = Due::After(env.now_ns + delay);
            }
        }
    }
}

impl<S: Spout> SpoutCell for SpoutTask<S> {
    fn task(&self) -> TaskId {
        self.info.task
    }

    fn info(&self) -> &TaskInfo {
        &self.info
    }

    fn open(&mut self, clock: &Clock) -> Result<(), Failure> {
        if let Some(keeper) = &mut self.keeper {
            if keeper.prepare(self.info.task, self.pace_ns > 0)? {
                return Ok(());
            }
            keeper.clock = *clock;
        }

        let background = self.background();
        let _context = background.as_ref().map(Handle::enter);
        let mut context = SpoutContext { info: &self.info, clock, metrics: &self.user_metrics, waker: &self.waker };
        let spout = &mut self.spout;
        let opened = catch_unwind(AssertUnwindSafe(|| spout.open(&mut context)))
            .unwrap_or_else(|panic: Box<dyn Any + Send>| Err(take_failure(&*panic)));
        self.opened = opened.is_ok();
        opened
    }

    fn activate(&mut self) {
        if !self.leaves && !std::mem::replace(&mut self.active, true) && self.opened {
            self.call(S::activate);
        }
    }

    fn deactivate(&mut self) {
        if std::mem::replace(&mut self.active, false) && self.opened {
            self.call(S::deactivate);
        }
    }

    fn due(&self) -> Due {
        self.due
    }

    fn take_due(&mut self, now_ns: u64) -> bool {
        self.due.is_reached(now_ns, self.waker.take_call())
    }

    fn is_done(&self) -> bool {
        self.due == Due::Never
    }

    fn drain(&mut self) {
        self.drains = true;
        // A leaving spout is already restricted to replays.
        if !self.leaves {
            self.due = self.restrict_to_replays();
        }
    }

    fn leave(&mut self) {
        if !std::mem::replace(&mut self.leaves, true) {
            self.deactivate();
            self.due = self.restrict_to_replays();
        }
    }

    fn leaves(&self) -> bool {
        self.leaves
    }

    fn is_pausing(&self) -> bool {
        self.opened && self.spout.is_pausing()
    }

    fn resume(&mut self, active: bool) {
        self.leaves = false;
        self.due = if self.drains { Due::Never } else { Due::Now };
        if self.opened {
            if active {
                self.activate();
            }
        } else {
            // The next call makes and opens another instance.
            self.active = active;
            (self.failed, self.given_up) = (0, 0);
        }
    }

    fn is_settled(&self) -> bool {
        let emits_again = self.leaves && self.due != Due::Never;
        !emits_again && self.ledger.as_ref().is_none_or(|ledger| ledger.pending() == 0)
    }

    fn is_gone(&self) -> bool {
        self.leaves && !self.opened
    }

    fn add_busy_ns(&mut self, ns: u64) {
        self.run.busy_ns += ns;
    }

    fn has_room(&self) -> bool {
        // A drain only replays rows, and the checkpoint that would free memory waits for it.
        let is_full = !self.drains && self.keeper.as_ref().is_some_and(|keeper| keeper.finished.is_full());
        !is_full && self.admission.capacity(self.pending()) > 0
    }

    fn next(&mut self, env: &mut SpoutEnv<'_>) -> Option<Mark> {
        if !self.opened {
            env.outputs.begin();
            self.reopen(env);
            return None;
        }
        let background = self.background();
        let _context = background.as_ref().map(Handle::enter);
        let mut mark = None;
        let first = self.ledger.as_ref().map(Ledger::next_sequence);
        let (room, pending) = (self.capacity(), self.pending());
        env.outputs.begin();
        let (before, bytes) = (env.outputs.appended, env.outputs.held_bytes());
        let heads = env.heads.anchors.len();
        let sink = Sink::Lane(LaneSink {
            outputs: env.outputs,
            heads: env.heads,
            ledger: self.ledger.as_mut(),
            now_ns: env.now_ns,
            source: self.index,
            task: self.info.task,
        });
        let clock = self.keeper.as_ref().map_or(*env.clock, |keeper| keeper.clock);
        let mut out = SpoutCollector { sink, clock: &clock, room, mark: &mut mark };
        let spout = &mut self.spout;
        self.run.calls += 1;
        match catch_unwind(AssertUnwindSafe(|| spout.next(&mut out))) {
            Ok(outcome) => {
                let heap_bytes = env.outputs.held_bytes() - bytes;
                self.room.learn(env.outputs.appended - before, heap_bytes);
                let has_more = matches!(outcome, Ok(Next::More));
                let failed = outcome.is_err() || env.outputs.error.is_some();
                if failed {
                    env.heads.anchors.truncate(heads);
                }
                self.after(outcome, first, env);
                let opened = self.pending() - pending;
                if opened > 0 {
                    self.admission.opened(pending + opened, env.now_ns);
                }
                if env.outputs.appended > before {
                    self.untracked = (env.outputs.appended - before).saturating_sub(opened);
                }
                let Some(keeper) = self.keeper.as_mut().filter(|_| !failed) else { return mark.filter(|_| !failed) };
                if opened > 0 {
                    let width = self.info.streams.iter().map(|stream| stream.fields.len()).max().unwrap_or(0);
                    keeper.finished.charge(opened, heap_bytes + opened * width * size_of::<Value>());
                }
                keeper.mark_after_call(mark, has_more)
            }
            Err(panic) => {
                env.heads.anchors.truncate(heads);
                self.record_error(&take_failure(&*panic), true);
                self.reset(first, env);
                None
            }
        }
    }

    fn ack(&mut self, records: &[(RootId, EdgeId)], now_ns: u64) {
        let mut left = records.iter();
        self.with_ledger(now_ns, |ledger, settle| {
            let late = ledger.stats().late;
            left.by_ref().for_each(|&(root, edge)| ledger.ack(root, edge, &mut |settled| settle.on(settled)));
            settle.admission.late_acks(ledger.stats().late - late, now_ns);
        });
    }

    fn fail(&mut self, root: RootId, mut error: Option<Arc<str>>, now_ns: u64) {
        self.with_ledger(now_ns, |ledger, settle| {
            settle.error = error.take();
            ledger.fail(root, &mut |settled| settle.on(settled));
        });
    }

    fn extend(&mut self, root: RootId, now_ns: u64) {
        if root == AckBatch::demand_marker(self.info.task) {
            self.admission.demand();
        } else if root == AckBatch::stall_marker(self.info.task) {
            self.stalled_until_ns = self.stalled_until_ns.max(now_ns.saturating_add(self.timeout_ns));
        } else if let Some(ledger) = &mut self.ledger {
            ledger.extend(root, now_ns);
        }
    }

    fn expire(&mut self, now_ns: u64) {
        let Some(ledger) = &self.ledger else { return };
        self.admission.update(self.pending(), now_ns);
        if now_ns < self.stalled_until_ns {
            return;
        }
        let up_to_ns = self.admission.expired_up_to(now_ns);
        if ledger.next_deadline().is_some_and(|deadline_ns| deadline_ns <= up_to_ns) {
            self.with_ledger(now_ns, |ledger, settle| ledger.expire(up_to_ns, &mut |settled| settle.on(settled)));
        }
    }

    fn lose(&mut self, now_ns: u64) {
        self.with_ledger(now_ns, |ledger, settle| ledger.lose_all(&mut |settled| settle.on(settled)));
        self.record_counts();
    }

    fn abandon(&mut self, now_ns: u64) {
        self.due = Due::Never;
        self.lose(now_ns);
    }

    fn next_deadline(&self) -> Option<u64> {
        let ledger = self.ledger.as_ref()?;
        let timeout_ns = ledger.next_deadline().map(|deadline_ns| self.admission.expires_at(deadline_ns));
        let timeout_ns = timeout_ns.map(|ns| ns.max(self.stalled_until_ns)).filter(|ns| *ns != u64::MAX);
        timeout_ns.into_iter().chain(self.admission.next_probe(self.pending())).min()
    }

    fn record_counts(&mut self) {
        let finished = self.keeper.as_ref().map_or(0, |keeper| keeper.finished.waiting());
        let pending = (self.pending() + finished) as u64 + self.uncommitted.0 + self.uncommitted.1;
        let mut metrics = self.metrics.tasks();
        let task = &mut metrics[usize::from(self.index)];
        task.executed += std::mem::take(&mut self.run.calls);
        task.emitted += std::mem::take(&mut self.run.emitted);
        task.acked += std::mem::take(&mut self.run.acked);
        self.failed += self.run.failed + self.run.timed_out + self.run.lost_elsewhere;
        task.given_up += self.run.lost;
        task.failed += std::mem::take(&mut self.run.failed);
        task.timed_out += std::mem::take(&mut self.run.timed_out);
        task.lost += std::mem::take(&mut self.run.lost) + std::mem::take(&mut self.run.lost_elsewhere);
        // Outstanding replays count as pending, so that the topology waits for them.
        task.pending =
            pending.max(u64::from((self.drains || self.leaves || self.is_pausing()) && self.due != Due::Never));
    }

    fn record(&mut self) {
        self.record_counts();
        let given_up = self.abandoned();
        let more_given_up = given_up.saturating_sub(std::mem::replace(&mut self.given_up, given_up));
        self.run.record_same();
        let run = std::mem::take(&mut self.run);
        let mut metrics = self.metrics.tasks();
        let task = &mut metrics[usize::from(self.index)];
        task.given_up += more_given_up;
        task.restarts += run.restarts;
        task.busy_ns += run.busy_ns;
        task.complete.merge(&run.complete);
        task.oldest_pending_ns = self.ledger.as_ref().and_then(Ledger::oldest_pending_ns);
        task.errors.failures += run.errors.failures;
        task.errors.panics += run.errors.panics;
        if run.errors.last.is_some() {
            task.errors.last = run.errors.last;
            task.errors.backtrace = run.errors.backtrace;
        }
    }

    fn kill(&mut self, env: &mut SpoutEnv<'_>) {
        env.outputs.begin();
        self.reset(None, env);
    }

    fn restore(&mut self, tasks: &[TaskEntry]) -> Result<(), String> {
        self.spout.rewindable().map_or(Ok(()), |spout| spout.restore(tasks))
    }

    fn open_transaction(&mut self) -> Option<u64> {
        // With acks, a source saves the position of its acked rows, so a checkpoint waits for nothing that it has read.
        let keeps_acks = self.ledger.is_some() && self.info().checkpoints;
        self.spout.rewindable().filter(|_| !keeps_acks)?.open_transaction()
    }

    fn hold(&mut self) -> bool {
        self.ledger.is_some() || self.spout.rewindable().is_none_or(Rewindable::hold)
    }

    fn save(&mut self, entry: &mut TaskEntry) -> SaveOutcome {
        if let Some(keeper) = &mut self.keeper {
            keeper.finished.barrier();
            return SaveOutcome::Complete;
        }
        self.uncommitted.1 += std::mem::take(&mut self.uncommitted.0);
        self.emitted_ns.1 += std::mem::take(&mut self.emitted_ns.0);
        self.spout.rewindable().map_or(SaveOutcome::Halted, |spout| spout.save(entry))
    }

    fn commit(&mut self, now_ns: u64) {
        self.call(|spout| spout.rewindable().into_iter().for_each(Rewindable::commit));
        self.release_finished(Outcome::Acked, now_ns);
        // Record one latency for all rows of the checkpoint: their mean time from emission to the commit.
        let rows = std::mem::take(&mut self.uncommitted.1);
        if let Some(mean_ns) = std::mem::take(&mut self.emitted_ns.1).checked_div(rows.into()) {
            self.run.acked(now_ns.saturating_sub(mean_ns as u64), rows);
        }
        self.record_counts();
    }

    fn urgency(&self) -> Urgency {
        self.keeper.as_ref().map_or_default(|keeper| keeper.finished.urgency())
    }

    fn is_drained(&self) -> bool {
        // A spout such as `Replay` is done only after its acks, so it is enough that it waits for them.
        let is_woken = self.waker.called.load(std::sync::atomic::Ordering::Acquire);
        let is_waiting = self.due == Due::Never || self.due == Due::OnCall && !is_woken;
        is_waiting && self.ledger.as_ref().is_none_or(|ledger| ledger.pending() == 0)
    }

    fn begin_generation(&mut self) {
        self.adopt_instance();
    }

    fn end_generation(&mut self, now_ns: u64) -> bool {
        if self.keeper.is_none() {
            return false;
        }
        self.release_finished(Outcome::Failed(FailureKind::Lost), now_ns);
        self.abandon(now_ns);
        self.instance_stays()
    }

    fn keep(mut self: Box<Self>) {
        self.deactivate();
        self.record();
        self.keep_instance();
    }

    fn first_error(&self) -> Option<&str> {
        self.first_error.as_deref().filter(|_| self.keeper.is_none())
    }

    fn close(&mut self) {
        self.due = Due::Never;
        if self.opened {
            self.call(S::close);
        }
        if self.leaves {
            // Record the instance's counts now, because it is not queried once closed.
            self.record();
            self.opened = false;
        }
    }

    fn closing(&mut self) -> Option<Boxed<'static, ()>> {
        self.spout.closing()
    }
}
