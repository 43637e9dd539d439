//! Runs a blocking spout on a dedicated thread.
//!
//! The lane sees an ordinary spout, whose `next` takes the rows that the thread has produced. The ledger stays in the
//! lane, so acks and timeouts are processed while the thread blocks. `ack` and `fail` reach the user's spout between
//! two calls of its `next`.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use squall_engine::backoff::RestartPolicy;
use squall_engine::ledger::FailureKind;
use squall_types::Mark;
use tokio::sync::watch;

use super::room::Room;
use super::task::MakeSpout;
use crate::api::{
    Declarer, Failure, Next, Result, Sink, Spout, SpoutCollector, SpoutContext, SpoutWaker, take_failure,
};
use crate::clock::Clock;
use crate::health::{Health, Stage};
use crate::metrics::{NodeMetrics, UserMetrics};
use crate::output::Emits;
use crate::panics::Panic;
use crate::task::TaskInfo;
use crate::token::Notify;

/// A command from the lane to the thread.
enum Command<Id> {
    Activate,
    Deactivate,
    Drain,
    /// The spout has a new lane. It is called again even if it was done, because its uncommitted rows have failed.
    Resume,
    Ack(Id),
    Fail(Id, FailureKind, Option<Arc<str>>),
    Close,
}

/// The output of one call of the user's `next`.
struct CallOutput<Id> {
    ids: Vec<Option<Id>>,
    emits: Emits,
    mark: Option<Mark>,
    outcome: Result<Next>,
    /// The call's panic, if there was one. The thread has then exited, and the lane starts another.
    panic: Option<Panic>,
    /// The number of [`Command::Resume`] that preceded the call.
    resumes: u64,
}

struct Shared<Id> {
    /// The length is bounded by the pending roots plus a few control commands.
    commands: VecDeque<Command<Id>>,
    made: VecDeque<CallOutput<Id>>,
    /// The spout's latest count of abandoned rows.
    given_up: Option<u64>,
    /// The lane's capacity at its last call. It keeps the thread from reading far ahead of a slow bolt.
    capacity: usize,
}

struct Link<Id> {
    shared: Mutex<Shared<Id>>,
    changed: Condvar,
}

impl<Id> Link<Id> {
    /// The most calls of `next` whose output may wait for the lane.
    const AHEAD: usize = 2;

    fn lock(&self) -> MutexGuard<'_, Shared<Id>> {
        self.shared.lock()
    }

    fn send_command(&self, command: Command<Id>) {
        self.lock().commands.push_back(command);
        self.changed.notify_one();
    }
}

impl<Id: Send> Notify for Link<Id> {
    fn notify(&self) {
        // Take the lock, so that a thread that has just found no work is already waiting and cannot miss this.
        let _shared = self.lock();
        self.changed.notify_one();
    }
}

/// The handles that tie a blocking spout's thread to its task and slot.
#[derive(Clone)]
pub struct Owner {
    /// The node's metrics. `index` is the task's position in them.
    pub metrics: Arc<NodeMetrics>,
    pub index: u16,
    pub health: Health,
    /// The slot's clock.
    pub clock: Clock,
    /// A guard that the thread drops when it exits. The slot waits for all such guards.
    #[expect(dead_code, reason = "only its drop matters")]
    pub running: watch::Receiver<()>,
}

/// The lane's proxy for a blocking spout.
pub struct ThreadedSpout<S: Spout> {
    make: MakeSpout<S>,
    /// Shared with the thread, and replaced in each generation.
    owner: Arc<Mutex<Owner>>,
    link: Arc<Link<S::Id>>,
    /// The output of a call whose rows did not all fit in one batch, and the index of its next row.
    rest: Option<(CallOutput<S::Id>, usize)>,
    ids: Vec<Option<S::Id>>,
    /// Whether the spout is restricted to replays.
    drains: bool,
    /// The number of [`Command::Resume`] that were sent.
    resumes: u64,
}

/// The time for which a drain waits for a spout that is blocked in `next` and may have rows to replay.
const BLOCKED_NS: u64 = 500_000_000;
/// The interval at which a drain checks whether [`BLOCKED_NS`] has passed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl<S: Spout> ThreadedSpout<S> {
    /// Creates a proxy for the spout that `make` creates.
    pub fn new(make: MakeSpout<S>, owner: Owner) -> Self {
        let shared = Shared { commands: VecDeque::new(), made: VecDeque::new(), given_up: None, capacity: usize::MAX };
        let link = Arc::new(Link { shared: Mutex::new(shared), changed: Condvar::new() });
        Self { make, owner: Arc::new(Mutex::new(owner)), link, rest: None, ids: Vec::new(), drains: false, resumes: 0 }
    }

    /// Ties the thread to another generation's slot.
    pub fn set_owner(&mut self, owner: Owner) {
        *self.owner.lock() = owner;
        self.resumes += 1;
        self.link.send_command(Command::Resume);
    }

    fn take_output(&mut self) -> Option<(CallOutput<S::Id>, usize)> {
        if let Some(rest) = self.rest.take() {
            return Some(rest);
        }
        let made = self.link.lock().made.pop_front();
        self.link.changed.notify_one();
        made.map(|made| (made, 0))
    }
}

impl<S: Spout> Spout for ThreadedSpout<S> {
    type Id = S::Id;

    fn declare(&self, streams: &mut Declarer) {
        (self.make)().declare(streams);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let (opened, open_result) = std::sync::mpsc::sync_channel(1);
        let thread = Thread {
            make: self.make.clone(),
            link: self.link.clone(),
            info: context.info.clone(),
            clock: *context.clock,
            metrics: context.metrics.clone(),
            lane: context.waker.clone(),
            waker: SpoutWaker::new(self.link.clone()),
            owner: self.owner.clone(),
            backoff: RestartPolicy::default(),
            room: Room::default(),
            drained: None,
            resumes: 0,
        };
        let name = format!("{}-{}", context.info.component, context.info.task);
        std::thread::Builder::new().name(name).spawn(move || {
            let _guard = crate::panics::guard();
            thread.run(&opened);
        })?;
        // The lane waits for the user's `open`, as it does for any spout's.
        open_result.recv().unwrap_or_else(|_| Err(Failure::from("the spout's thread exited during `open`")))
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, S::Id>) -> Result<Next> {
        self.link.lock().capacity = out.room;
        let Some((mut made, mut row)) = self.take_output() else {
            let owner = self.owner.lock();
            return Ok(match owner.metrics.thread_since() {
                _ if !self.drains => Next::Wait,
                Some(since_ns) if owner.clock.now_ns().saturating_sub(since_ns) >= BLOCKED_NS => Next::Done,
                Some(_) | None => Next::WaitFor(POLL_INTERVAL),
            });
        };
        if let Some(panic) = made.panic {
            // Rethrow the thread's panic here, so that the lane handles it like any spout's panic.
            resume_unwind(Box::new(panic));
        }
        if row == 0 {
            std::mem::swap(&mut self.ids, &mut made.ids);
        }
        let rows = made.emits.len();
        if let Sink::Lane(lane) = &mut out.sink {
            let until = rows.min(row + out.room.max(1));
            while row < until {
                let stream = made.emits.stream(row);
                let id = self.ids[row].take();
                lane.emit(
                    id,
                    |outputs, origin| {
                        let before = outputs.appended;
                        made.emits.emit(row, outputs, origin);
                        outputs.appended > before
                    },
                    stream,
                );
                row += 1;
            }
            if lane.outputs.error.is_some() {
                // An emit error discards all of the call's rows, but its return value still applies.
                made.emits.clear();
                self.rest = Some((made, 0));
                return Ok(Next::More);
            }
        }
        if row < rows {
            self.rest = Some((made, row));
            return Ok(Next::More);
        }
        if let Some(mark) = made.mark {
            out.push_mark(mark);
        }
        match made.outcome {
            Ok(Next::Done) if made.resumes == self.resumes => Ok(Next::Done),
            Ok(_) => Ok(Next::More),
            Err(failure) => Err(failure),
        }
    }

    fn ack(&mut self, id: S::Id) {
        self.link.send_command(Command::Ack(id));
    }

    fn fail_with(&mut self, id: S::Id, kind: FailureKind, error: Option<Arc<str>>) {
        self.link.send_command(Command::Fail(id, kind, error));
    }

    fn activate(&mut self) {
        self.drains = false;
        self.link.send_command(Command::Activate);
    }

    fn deactivate(&mut self) {
        self.link.send_command(Command::Deactivate);
    }

    fn drain(&mut self) -> bool {
        // A spout that does not count abandoned rows has no replays, so the drain need not wait for it.
        self.drains = self.abandoned().is_some();
        if self.drains {
            self.link.send_command(Command::Drain);
        }
        self.drains
    }

    fn close(&mut self) {
        self.link.send_command(Command::Close);
    }

    fn abandoned(&self) -> Option<u64> {
        self.link.lock().given_up
    }
}

impl<S: Spout> Drop for ThreadedSpout<S> {
    fn drop(&mut self) {
        self.link.send_command(Command::Close);
    }
}

struct Thread<S: Spout> {
    make: MakeSpout<S>,
    link: Arc<Link<S::Id>>,
    info: TaskInfo,
    clock: Clock,
    metrics: UserMetrics,
    /// Wakes the lane.
    lane: SpoutWaker,
    /// Wakes this thread.
    waker: SpoutWaker,
    owner: Arc<Mutex<Owner>>,
    backoff: RestartPolicy,
    room: Room,
    /// Set while the spout is restricted to replays. Holds the spout's previous wait condition, which is restored if it
    /// is reactivated.
    drained: Option<Pause>,
    /// The number of [`Command::Resume`] that the thread has handled.
    resumes: u64,
}

/// The thread's next action.
enum Work {
    Call,
    End,
}

/// The condition on which the spout is called again.
#[derive(Clone, Copy)]
enum Pause {
    /// The spout does not wait.
    No,
    /// The spout waits until this time, in nanoseconds, or until it is woken.
    Until(u64),
    /// The spout waits until this time, in nanoseconds, even if it is woken.
    After(u64),
    /// The spout waits until it is woken.
    Call,
    /// The spout is done.
    Forever,
}

impl<S: Spout> Thread<S> {
    fn run(mut self, opened: &std::sync::mpsc::SyncSender<Result>) {
        let caught = catch_unwind(AssertUnwindSafe(|| self.open()));
        let spout = caught.unwrap_or_else(|panic| Err(take_failure(&*panic)));
        let (spout, open_result) = match spout {
            Ok(spout) => (Some(spout), Ok(())),
            Err(failure) => (None, Err(failure)),
        };
        let _ = opened.send(open_result);
        let Some(mut spout) = spout else { return };
        if self.work(&mut spout) {
            let owner = self.owner.lock().clone();
            let _call = owner.health.enter(&self.info.component, Stage::Cleanup);
            self.user(&mut spout, S::close);
            // The lane will not read the count again, so add the remainder to the metrics here.
            let before = self.link.lock().given_up.unwrap_or_default();
            let more = spout.abandoned().map_or(0, |now| now.saturating_sub(before));
            owner.metrics.tasks()[usize::from(owner.index)].given_up += more;
        }
        // A broken instance may panic once more when it is dropped.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(spout)));
    }

    fn open(&self) -> Result<S> {
        let mut spout = (self.make)();
        let mut context =
            SpoutContext { info: &self.info, clock: &self.clock, metrics: &self.metrics, waker: &self.waker };
        spout.open(&mut context)?;
        Ok(spout)
    }

    /// Calls the spout and handles commands until `Close`. Returns `false` if the spout panics first.
    fn work(&mut self, spout: &mut S) -> bool {
        let (mut active, mut pause) = (false, Pause::No);
        while let Work::Call = self.handle_commands(spout, &mut active, pause) {
            let made = self.call(spout);
            let panicked = made.panic.is_some();
            pause = self.pause_after(&made.outcome);
            self.link.lock().made.push_back(made);
            if !panicked {
                self.report_abandoned(spout);
            }
            self.lane.wake();
            if panicked {
                return false;
            }
        }
        true
    }

    fn pause_after(&mut self, outcome: &Result<Next>) -> Pause {
        let now_ns = self.clock.now_ns();
        match outcome {
            Ok(Next::More) => Pause::No,
            Ok(Next::WaitFor(pause)) => {
                Pause::Until(now_ns.saturating_add(u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX)))
            }
            Ok(Next::Wait) => Pause::Call,
            Ok(Next::Done) => Pause::Forever,
            Err(_) => Pause::After(now_ns + self.backoff.after_panic(now_ns).max(RestartPolicy::FIRST_NS)),
        }
    }

    /// Handles the lane's commands until the spout is due to be called, or must close.
    fn handle_commands(&mut self, spout: &mut S, active: &mut bool, mut pause: Pause) -> Work {
        loop {
            let mut shared = self.link.lock();
            if let Some(command) = shared.commands.pop_front() {
                drop(shared);
                match command {
                    Command::Close => return Work::End,
                    // Cancel the pause, so that the spout can replay or finish immediately.
                    Command::Drain => _ = self.drained.get_or_insert(std::mem::replace(&mut pause, Pause::No)),
                    Command::Activate => pause = self.drained.take().unwrap_or(pause),
                    Command::Resume => {
                        self.resumes += 1;
                        self.drained = None;
                        pause = Pause::No;
                    }
                    _ => {}
                }
                self.follow(spout, active, command);
                self.report_abandoned(spout);
                continue;
            }
            let now_ns = self.clock.now_ns();
            let may_call = *active && shared.made.len() < Link::<S::Id>::AHEAD;
            let until = match pause {
                Pause::Until(ns) | Pause::After(ns) if may_call => Some(ns),
                _ => None,
            };
            // Consume a wake-up only if the spout can be called, so that it is not lost.
            let over = match pause {
                Pause::No => true,
                Pause::Until(ns) => ns <= now_ns || may_call && self.waker.take_call(),
                Pause::After(ns) => ns <= now_ns,
                Pause::Call => may_call && self.waker.take_call(),
                Pause::Forever => false,
            };
            if may_call && over {
                return Work::Call;
            }
            let changed = &self.link.changed;
            if let Some(ns) = until {
                let left = std::time::Duration::from_nanos(ns.saturating_sub(now_ns));
                changed.wait_for(&mut shared, left);
            } else {
                changed.wait(&mut shared);
            }
        }
    }

    fn report_abandoned(&self, spout: &S) {
        let given_up = spout.abandoned();
        self.link.lock().given_up = given_up;
    }

    fn follow(&self, spout: &mut S, active: &mut bool, command: Command<S::Id>) {
        match command {
            Command::Activate => {
                *active = true;
                self.user(spout, S::activate);
            }
            Command::Deactivate => {
                *active = false;
                self.user(spout, S::deactivate);
            }
            Command::Drain => {
                *active = true;
                self.user(spout, |spout| _ = spout.drain());
            }
            Command::Ack(id) => self.user(spout, |spout| spout.ack(id)),
            Command::Fail(id, kind, error) => self.user(spout, |spout| spout.fail_with(id, kind, error)),
            Command::Close | Command::Resume => {}
        }
    }

    /// Calls the user's code. As in a lane, a panic is recorded and the spout continues.
    fn user(&self, spout: &mut S, call: impl FnOnce(&mut S)) {
        let metrics = self.begin_call();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| call(spout))) {
            let failure = take_failure(&*panic);
            let owner = self.owner.lock();
            let mut tasks = owner.metrics.tasks();
            let errors = &mut tasks[usize::from(owner.index)].errors;
            errors.panics += 1;
            errors.last = Some(failure.chain());
            errors.backtrace = failure.backtrace();
        }
        metrics.set_thread_since(0);
    }

    /// Records the start of a call, and returns the metrics in which to record its end.
    fn begin_call(&self) -> Arc<NodeMetrics> {
        let owner = self.owner.lock();
        owner.metrics.set_thread_since(owner.clock.now_ns());
        owner.metrics.clone()
    }

    fn call(&mut self, spout: &mut S) -> CallOutput<S::Id> {
        let (mut ids, mut emits, mut mark) = (Vec::new(), Emits::default(), None);
        let room = self.room.rows().min(self.link.lock().capacity.max(Room::default().rows()));
        let mut out =
            SpoutCollector { sink: Sink::Thread(&mut ids, &mut emits), clock: &self.clock, room, mark: &mut mark };
        let metrics = self.begin_call();
        let caught = catch_unwind(AssertUnwindSafe(|| spout.next(&mut out)));
        metrics.set_thread_since(0);
        self.room.learn(emits.len(), emits.heap_bytes());
        let panic = caught.as_ref().err().map(|panic| crate::panics::take(&**panic));
        let outcome = caught.unwrap_or(Ok(Next::Wait));
        if outcome.is_err() || panic.is_some() {
            // Discard the output of a failed call.
            ids.clear();
            emits.clear();
            mark = None;
        }
        CallOutput { ids, emits, mark, outcome, panic, resumes: self.resumes }
    }
}
