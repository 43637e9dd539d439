//! A plain spout under checkpoints: its acks wait for commits, and its instance outlives its generation.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use parking_lot::Mutex;
use squall_engine::checkpoint::FinishedRoots;
use squall_engine::ledger::{FailureKind, Outcome};
use squall_types::{Mark, TaskId};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::SpoutTask;
use crate::api::{Spout, SpoutWaker, take_failure};
use crate::clock::Clock;
use crate::spout_task::kept::{AnyInstance, KeptSpout, KeptSpouts};
use crate::spout_task::threaded::Owner;
use crate::token::Notify;

/// Passes wake-ups to the lane that currently runs the spout.
struct CurrentLane(Mutex<Arc<dyn Notify>>);

impl Notify for CurrentLane {
    fn notify(&self) {
        self.0.lock().notify();
    }
}

/// The part of a spout task that exists only for a plain spout under checkpoints.
pub struct Keeper<S: Spout> {
    pub(super) finished: FinishedRoots<S::Id>,
    spouts: KeptSpouts,
    owner: Owner,
    /// Ties a blocking spout's thread to another owner.
    set_owner: fn(&mut S, Owner),
    lane: Arc<CurrentLane>,
    /// The clock with which the instance was opened. Each generation's own clock starts at zero.
    pub(super) clock: Clock,
    background: Option<Handle>,
    /// Whether the generation has begun. An instance that has never run is not worth keeping.
    has_started: bool,
    /// The instance's latest watermark or idle mark.
    mark: Option<Mark>,
    /// Whether this generation's bolts have yet to get `mark`.
    owes_mark: bool,
}

impl<S: Spout> Keeper<S> {
    pub fn new(spouts: KeptSpouts, owner: Owner, set_owner: fn(&mut S, Owner), lane: Arc<dyn Notify>) -> Self {
        Self {
            finished: FinishedRoots::default(),
            spouts,
            clock: owner.clock,
            owner,
            set_owner,
            lane: Arc::new(CurrentLane(Mutex::new(lane))),
            background: None,
            has_started: false,
            mark: None,
            owes_mark: false,
        }
    }

    /// Returns a waker that keeps working in later generations.
    pub fn waker(&self) -> SpoutWaker {
        SpoutWaker::new(self.lane.clone())
    }

    /// Prepares the task to run. Returns `true` if an earlier generation has left an instance for it.
    pub(super) fn prepare(&mut self, task: TaskId, is_simulated: bool) -> std::io::Result<bool> {
        // Under simulated time, all generations share the caller's runtime.
        if !is_simulated {
            self.background = Some(self.spouts.background()?);
        }
        Ok(self.spouts.has(task))
    }

    /// Returns the mark to send after a call in which the spout has set `mark`.
    ///
    /// A spout does not repeat its latest mark for a new generation, so that is done here. A watermark waits until the
    /// spout has paused, or it would overtake the rows that are emitted again.
    pub(super) fn mark_after_call(&mut self, mark: Option<Mark>, has_more: bool) -> Option<Mark> {
        if let Some(mark) = mark {
            self.mark = Some(mark.after(self.mark));
            self.owes_mark = false;
            return Some(mark);
        }

        let may_repeat = !has_more || self.mark.is_some_and(Mark::is_idle);
        if may_repeat && std::mem::take(&mut self.owes_mark) { self.mark } else { None }
    }
}

/// The state that passes from one generation's task to the next.
struct Instance<S> {
    spout: S,
    waker: SpoutWaker,
    lane: Arc<CurrentLane>,
    clock: Clock,
    mark: Option<Mark>,
    failed: u64,
    given_up: u64,
}

impl<S: Spout> AnyInstance for Instance<S> {
    fn close(&mut self) {
        self.spout.close();
    }
}

impl<S: Spout> SpoutTask<S> {
    /// Returns the runtime in whose context the spout must be called, if that is not the lane's.
    pub(super) fn background(&self) -> Option<Handle> {
        self.keeper.as_ref()?.background.clone()
    }

    /// Passes the outcome of finished roots to the spout: `Acked` for those that the latest checkpoint covers, or a
    /// failure for all.
    pub(super) fn release_finished(&mut self, outcome: Outcome, now_ns: u64) {
        let background = self.background();
        let _context = background.as_ref().map(Handle::enter);

        // As in `with_ledger`, a panic is recorded and the next root continues.
        while let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.release_until_panic(outcome, now_ns))) {
            self.record_error(&take_failure(&*panic), true);
        }
    }

    fn release_until_panic(&mut self, outcome: Outcome, now_ns: u64) {
        let Some(Keeper { finished, .. }) = &mut self.keeper else { return };
        let is_acked = outcome == Outcome::Acked;

        while let Some((id, emitted_ns)) = if is_acked { finished.pop_committed() } else { finished.pop_lost() } {
            if let Some(tap) = &self.tap {
                tap.settled(self.info.task, outcome, emitted_ns);
            }
            if is_acked {
                self.run.acked(now_ns.saturating_sub(emitted_ns), 1);
                self.spout.ack(id);
            } else {
                self.run.lost_elsewhere += 1;
                self.spout.fail_with(id, FailureKind::Lost, None);
            }
        }
    }

    /// Forgets the finished roots of an instance that has panicked, and returns their number.
    pub(super) fn forget_finished(&mut self) -> u64 {
        let Some(keeper) = &mut self.keeper else { return 0 };

        let mut lost = 0;
        while let Some((_, emitted_ns)) = keeper.finished.pop_lost() {
            if let Some(tap) = &self.tap {
                tap.settled(self.info.task, Outcome::Failed(FailureKind::Lost), emitted_ns);
            }
            lost += 1;
        }
        lost
    }

    /// Continues with the instance that an earlier generation has left, if there is one.
    ///
    /// This happens only once the generation runs. One that fails to start drops its lanes without closing them.
    pub(super) fn adopt_instance(&mut self) {
        let Some(keeper) = &mut self.keeper else { return };
        keeper.has_started = true;
        if self.opened {
            return;
        }

        let Some(kept) = keeper.spouts.take(self.info.task) else { return };
        let instance: Box<dyn Any> = kept.instance;
        let instance = instance.downcast::<Instance<S>>().expect("all generations of a process run one program");
        let Instance { spout, waker, lane, clock, mark, failed, given_up } = *instance;

        *lane.0.lock() = keeper.lane.0.lock().clone();
        keeper.lane = lane;
        keeper.clock = clock;
        keeper.mark = mark;
        keeper.owes_mark = true;

        self.spout = spout;
        (keeper.set_owner)(&mut self.spout, keeper.owner.clone());
        self.waker = waker;
        self.failed = failed;
        self.given_up = given_up;
        self.opened = true;
    }

    /// Returns `true` if the instance must be kept for the next generation.
    pub(super) fn instance_stays(&self) -> bool {
        self.opened && self.keeper.as_ref().is_some_and(|it| it.has_started && it.spouts.stays(self.info.task))
    }

    /// Leaves the instance for the next generation.
    pub(super) fn keep_instance(self) {
        let Self { info, mut spout, waker, failed, given_up, user_metrics, keeper, .. } = self;
        let Some(Keeper { spouts, owner, set_owner, lane, clock, mark, .. }) = keeper else { return };

        // The slot must not wait for a thread that outlives it.
        let (running, guard) = watch::channel(());
        set_owner(&mut spout, Owner { running: guard, ..owner });

        let instance = Box::new(Instance { spout, waker, lane, clock, mark, failed, given_up });
        spouts.put(info.task, KeptSpout { component: info.component, metrics: user_metrics, instance, running });
    }
}
