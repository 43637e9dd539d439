//! The interface between a lane and its spout tasks. It hides each spout's id type.

use std::sync::Arc;

use squall_engine::checkpoint::Urgency;
use squall_types::{EdgeId, Mark, RootId, TaskId};

use crate::api::{Boxed, Failure};
use crate::checkpoint::SaveOutcome;
use crate::checkpoint::format::TaskEntry;
use crate::clock::Clock;
use crate::output::{Heads, Outputs};
use crate::task::TaskInfo;

/// The time of a spout's next call, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Call the spout as soon as there is capacity.
    Now,
    /// Call the spout at this time, or earlier if it is woken.
    At(u64),
    /// Call the spout at this time and no earlier.
    After(u64),
    /// Call the spout when it is woken.
    OnCall,
    /// Never: the spout is done.
    Never,
}

impl Due {
    /// Returns `true` if the spout should be called now.
    pub fn is_reached(self, now_ns: u64, woken: bool) -> bool {
        match self {
            Self::Now => true,
            Self::At(ns) => woken || ns <= now_ns,
            Self::After(ns) => ns <= now_ns,
            Self::OnCall => woken,
            Self::Never => false,
        }
    }
}

/// The parts of its lane that a spout task emits into.
pub struct SpoutEnv<'a> {
    /// The spout's output streams.
    pub outputs: &'a mut Outputs,
    /// The anchors of the rows that enter the lane's chain.
    pub heads: &'a mut Heads,
    /// The slot's clock.
    pub clock: &'a Clock,
    /// The time of the call.
    pub now_ns: u64,
}

/// A spout task of any type.
pub trait SpoutCell: Send {
    /// Returns the task's id.
    fn task(&self) -> TaskId;
    /// Returns the task's description.
    fn info(&self) -> &TaskInfo;
    /// Opens the spout.
    fn open(&mut self, clock: &Clock) -> Result<(), Failure>;
    /// Tells the spout that the topology is running.
    fn activate(&mut self);
    /// Tells the spout that the topology is paused.
    fn deactivate(&mut self);
    /// Returns the time of the next call.
    fn due(&self) -> Due;
    /// Returns `true` if the spout should be called now. Consumes a pending wake-up.
    fn take_due(&mut self, now_ns: u64) -> bool;
    /// Returns `true` if the task may open another root.
    fn has_room(&self) -> bool;
    /// Returns `true` if the task will never emit again.
    fn is_done(&self) -> bool;
    /// Restricts the spout to replays, because the topology is stopping.
    fn drain(&mut self);
    /// Restricts the spout to replays, because the task is moving away.
    fn leave(&mut self);
    /// Returns `true` after [`leave`](Self::leave).
    fn leaves(&self) -> bool;
    /// Returns `true` while a deactivated spout still has rows that it has read ahead.
    fn is_pausing(&self) -> bool {
        false
    }
    /// Undoes [`leave`](Self::leave). A spout that was closed is replaced by a new instance.
    fn resume(&mut self, active: bool);
    /// Returns `true` if no root is pending and a leaving spout has nothing left to replay.
    fn is_settled(&self) -> bool;
    /// Returns `true` if the task has left and is closed.
    fn is_gone(&self) -> bool;
    /// Adds to the time spent in `next`.
    fn add_busy_ns(&mut self, ns: u64);
    /// Calls the spout and opens roots for its rows. Returns its watermark or idle mark, if it set one.
    fn next(&mut self, env: &mut SpoutEnv<'_>) -> Option<Mark>;
    /// Applies ack records.
    fn ack(&mut self, records: &[(RootId, EdgeId)], now_ns: u64);
    /// Fails a root, with the bolt's error message if it is known.
    fn fail(&mut self, root: RootId, error: Option<Arc<str>>, now_ns: u64);
    /// Restarts a root's timeout. If the id is a demand or stall marker, records that instead.
    fn extend(&mut self, root: RootId, now_ns: u64);
    /// Adapts the admission limit and fails the roots that have timed out.
    fn expire(&mut self, now_ns: u64);
    /// Fails all pending roots as lost.
    fn lose(&mut self, now_ns: u64);
    /// Fails all pending roots as lost, and stops calling the spout.
    fn abandon(&mut self, now_ns: u64);
    /// Returns the time at which [`expire`](Self::expire) next has something to do.
    fn next_deadline(&self) -> Option<u64>;
    /// Writes the root counts. The lane does this before it runs bolts, so the counts are right even if one hangs.
    fn record_counts(&mut self);
    /// Writes all metrics.
    fn record(&mut self);
    /// Restarts the task as if it had panicked between two calls.
    fn kill(&mut self, env: &mut SpoutEnv<'_>);
    /// Resumes from the checkpoint entries of all tasks of the component.
    fn restore(&mut self, tasks: &[TaskEntry]) -> Result<(), String>;
    /// Returns the number of records since the last barrier, if the spout is inside a transaction of its input.
    fn open_transaction(&mut self) -> Option<u64>;
    /// Stops reading for a barrier. Returns `false` while the spout still has rows to emit.
    fn hold(&mut self) -> bool;
    /// Records the spout's position and resumes reading.
    fn save(&mut self, entry: &mut TaskEntry) -> SaveOutcome;
    /// Tells the spout that the checkpoint of the latest [`save`](Self::save) is durable.
    fn commit(&mut self, now_ns: u64);
    /// Returns how soon a plain spout needs the next checkpoint.
    fn urgency(&self) -> Urgency;
    /// Returns `true` if a draining task has no unfinished tree and nothing to replay.
    fn is_drained(&self) -> bool;
    /// Tells the task that its generation runs. A plain spout continues with its instance from the previous one.
    fn begin_generation(&mut self);
    /// Fails the roots of a plain spout that no checkpoint has committed. Returns `true` if its instance must be
    /// [kept](Self::keep) instead of closed.
    fn end_generation(&mut self, now_ns: u64) -> bool;
    /// Leaves a plain spout's instance for the next generation.
    fn keep(self: Box<Self>);
    /// Returns the task's first error, unless it is a plain spout. Under checkpoints, it ends the generation.
    fn first_error(&self) -> Option<&str>;
    /// Closes the spout.
    fn close(&mut self);
    /// Takes the work that must be awaited after [`close`](Self::close).
    fn closing(&mut self) -> Option<Boxed<'static, ()>>;
}
