//! State transfer inside a lane. Migrations and upgrades both use this code to snapshot and restore state.
//!
//! A migration cannot be undone after its switch, so state is verified while the migration is prepared. If a snapshot
//! still fails, its error is sent in place of the key group and makes the restore fail. An upgrade is then rolled back.
//! In a migration, the destination reports the loss, because the source slot may be about to exit.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use squall_component::health::{Health, Issue};
use squall_component::metrics::UserMetricsExt as _;
use squall_state::{StoredError, TaskState};
use squall_types::cluster::AssignmentVersion;
use squall_types::{Code, KeyGroup, Mark, TaskId, Timestamp};

use super::chain::Chain;
use super::checkpoint::guarded;
use super::mailbox::{LaneCommand, LaneEvent, Mailbox, SnapshotRequest};
use crate::transport::Copied;

/// The error code for keyed state that failed verification. Its task does not move.
pub const STATE_NOT_MOVABLE: Code = Code::new(2312);
/// The error code for a key group that could not be restored after its task had moved.
const STATE_NOT_RESTORED: Code = Code::new(2313);
/// The error code for a task that reported a fatal error while it was being released.
const FAILED_WHILE_LEAVING: Code = Code::new(2703);
/// A leaving task has this long to return its tokens. The remaining tuples then fail.
const TOKENS_NS: u64 = 1_000_000_000;
/// Verification alternates with rows in slices of this length.
const SLICE_NS: u64 = 5_000_000;
/// Prefixes the error message that is sent in place of a snapshot.
pub const FAILED_SNAPSHOT: &[u8] = b"SQER";
/// Prefixes a fatal error that is sent like a key group, for the destination to report.
const FAILED_RELEASE: &[u8] = b"SQFR";
/// The prefix of a message with a migrating task's watermark floor and peak. It travels on the same channel as key
/// groups.
const EVENT_TIME: &[u8] = b"SQET";

/// A verification in progress.
struct Verification {
    version: AssignmentVersion,
    groups: Vec<(TaskId, KeyGroup)>,
    next_ns: u64,
}

/// The tasks that are moving into or out of a lane.
pub struct Transfer {
    pub mailbox: Arc<Mailbox>,
    /// Incoming tasks whose state has not fully arrived.
    waiting: BTreeSet<TaskId>,
    leaving: BTreeSet<TaskId>,
    /// The deadline for the leaving tasks to return their tokens. It is cleared once it has passed.
    tokens_by_ns: Option<u64>,
    verification: Option<Verification>,
    cancelled: bool,
    released: BTreeSet<TaskId>,
    /// The fatal errors that leaving tasks had already reported when their release began.
    known_errors: BTreeSet<(TaskId, String)>,
    /// The latest watermark or idle mark that was deferred.
    deferred: Option<Mark>,
}

impl Transfer {
    /// Creates the transfer state of a lane in which the tasks in `waiting` expect state.
    pub fn new(mailbox: Arc<Mailbox>, waiting: BTreeSet<TaskId>) -> Self {
        Self {
            mailbox,
            waiting,
            leaving: BTreeSet::new(),
            tokens_by_ns: None,
            verification: None,
            cancelled: false,
            released: BTreeSet::new(),
            known_errors: BTreeSet::new(),
            deferred: None,
        }
    }

    /// Returns `true` between the switch of a migrating task and its release.
    ///
    /// During that time, senders send the task's rows to its new location, but still send their watermarks to this lane
    /// too. Those watermarks must not fire timers here, because this lane has not seen the rows before them. The slot
    /// always learns of the switch before such a watermark arrives.
    fn defers(&self, chain: &Chain) -> bool {
        chain.switched(self.mailbox.lane).is_some_and(|tasks| !tasks.is_subset(&self.released))
    }

    /// Returns `true` and keeps an event-time mark if it must wait until tasks have left.
    pub fn defer(&mut self, chain: &Chain, mark: Mark) -> bool {
        self.deferred = self.defers(chain).then_some(mark);
        self.deferred.is_some()
    }

    /// Applies a [`Mark::Rewind`] to the deferred mark, which came before it.
    pub fn rewind_deferred(&mut self, mark: Mark) {
        if let Mark::Rewind(to) = mark {
            self.deferred = self.deferred.map(|deferred| deferred.rewound(to));
        }
    }

    /// Takes the deferred mark once it no longer has to wait.
    pub fn take_deferred(&mut self, chain: &Chain) -> Option<Mark> {
        if self.deferred.is_none() || self.defers(chain) { None } else { self.deferred.take() }
    }

    /// Returns `true` while an incoming task waits for its state.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty() && !self.cancelled
    }

    /// Returns `true` if the migration that created the lane was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.cancelled
    }

    /// Returns `true` while tasks are waiting to leave.
    pub fn is_releasing(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// Returns the time at which verification continues.
    pub fn next_check_ns(&self) -> Option<u64> {
        self.verification.as_ref().map(|verification| verification.next_ns)
    }

    /// Returns the time at which an idle lane must wake up.
    pub fn deadline_ns(&self) -> Option<u64> {
        self.tokens_by_ns.into_iter().chain(self.next_check_ns()).min()
    }

    /// Executes the queued commands and continues a verification.
    #[inline]
    pub fn handle_commands(&mut self, chain: &mut Chain, health: &Health) {
        for command in self.mailbox.take() {
            self.execute(command, chain, health);
        }
        if let Some(verification) = self.verification.take_if(|it| it.next_ns <= chain.now_ns()) {
            self.verify(verification, chain, health);
        }
    }

    #[cold]
    fn execute(&mut self, command: LaneCommand, chain: &mut Chain, health: &Health) {
        match command {
            LaneCommand::Verify(tasks, version) => {
                let groups = |task| chain.held_groups(task).into_iter().map(move |group| (task, group));
                let groups = tasks.into_iter().flat_map(groups).collect();
                self.verification = Some(Verification { version, groups, next_ns: 0 });
            }
            LaneCommand::Release(tasks) => {
                self.known_errors.extend(fatal_errors(chain, &tasks));
                self.leaving.extend(tasks);
                self.tokens_by_ns = Some(chain.now_ns().saturating_add(TOKENS_NS));
            }
            LaneCommand::Snapshot(SnapshotRequest { task, groups, unkeyed, to }) => {
                let wanted = |group: &KeyGroup| if group.is_some() { groups.contains(&group.get()) } else { unkeyed };
                // Errors from sending are ignored, because a requester that has disconnected asks again.
                for group in chain.held_groups(task).into_iter().filter(wanted) {
                    let _ = to.send(Copied::Group(task, group, snapshot(chain, task, group)));
                }
                let _ = to.send(Copied::End(task));
            }
            LaneCommand::Restore(task, group, bytes, Some(reply)) => {
                _ = reply.send(restore(chain, task, group, &bytes));
            }
            LaneCommand::Restore(task, _, bytes, None) if bytes.starts_with(FAILED_RELEASE) => {
                report_failed_release(chain, health, task, &String::from_utf8_lossy(&bytes[FAILED_RELEASE.len()..]));
            }
            LaneCommand::Restore(_, _, bytes, None) if bytes.starts_with(EVENT_TIME) => {
                let mut times =
                    bytes[EVENT_TIME.len()..].as_chunks().0.iter().map(|micros| i64::from_le_bytes(*micros));
                if let Some(floor) = times.next() {
                    chain.run.times[0].inherit(Timestamp::from_micros(floor), times.next().map(Timestamp::from_micros));
                }
            }
            LaneCommand::Restore(task, group, bytes, None) => {
                if let Err(error) = restore(chain, task, group, &bytes) {
                    let cause = format!("keyed state was lost when task {task} moved: {error}");
                    let next_step =
                        "fix the state type's Serialize and Deserialize, then rebuild the state from its source";
                    report(chain, health, task, Issue { code: STATE_NOT_RESTORED, cause, next_step });
                }
            }
            LaneCommand::Open(task) => _ = self.waiting.remove(&task),
            LaneCommand::Cancel => self.cancelled = true,
        }
    }

    /// Verifies key groups for one time slice. After a failure, the lane never reports success, which prevents the
    /// migration's switch.
    #[cold]
    fn verify(&mut self, mut verification: Verification, chain: &mut Chain, health: &Health) {
        let until_ns = chain.wake() + SLICE_NS;
        while let Some((task, group)) = verification.groups.pop() {
            if let Err(error) = with_state(chain, task, |state| state.verify(group)) {
                let cause = format!("task {task} cannot move without losing keyed state: {error}");
                let next_step = "fix the state type's Serialize and Deserialize; the task keeps running where it is";
                return report(chain, health, task, Issue { code: STATE_NOT_MOVABLE, cause, next_step });
            }
            if chain.wake() >= until_ns {
                self.verification = Some(Verification { next_ns: chain.now_ns() + SLICE_NS, ..verification });
                return;
            }
        }
        self.mailbox.report(LaneEvent::Verified(self.mailbox.lane, verification.version));
    }

    /// Takes the leaving tasks once `quiesce` succeeds and their tokens are back or overdue.
    pub fn take_quiesced(
        &mut self,
        chain: &Chain,
        quiesce: impl FnOnce(&BTreeSet<TaskId>) -> bool,
    ) -> Option<BTreeSet<TaskId>> {
        if self.leaving.is_empty() {
            return None;
        }
        self.tokens_by_ns.take_if(|by_ns| *by_ns <= chain.now_ns());
        if !quiesce(&self.leaving) || self.tokens_by_ns.is_some() && chain.keeps(&self.leaving) {
            return None;
        }
        self.tokens_by_ns = None;
        self.released.extend(&self.leaving);
        Some(std::mem::take(&mut self.leaving))
    }

    /// Withdraws the gauges and health reports of released tasks. A fatal error from the release itself may mean lost
    /// rows, so it is sent to the task's destination, which outlives this slot.
    pub fn retire(&mut self, chain: &Chain, tasks: &BTreeSet<TaskId>) {
        let known = std::mem::take(&mut self.known_errors);
        for (task, cause) in fatal_errors(chain, tasks).into_iter().filter(|error| !known.contains(error)) {
            let bytes = [FAILED_RELEASE, cause.as_bytes()].concat();
            self.mailbox.report(LaneEvent::Group(task, KeyGroup::NONE, bytes.into()));
        }
        for node in &chain.nodes {
            tasks.iter().for_each(|task| node.user_metrics.retire(*task));
        }
    }

    /// Sends a key group of a leaving task to its destination.
    pub fn move_out(&self, chain: &mut Chain, task: TaskId, group: KeyGroup) {
        self.mailbox.report(LaneEvent::Group(task, group, snapshot(chain, task, group)));
    }

    /// Sends a leaving task's watermark peak and floor to its destination, which needs them to tell which windows are
    /// already closed. Only the first node matters, because a chained bolt is never keyed.
    pub fn move_event_time(&self, chain: &Chain, task: TaskId) {
        let (head, times) = (&chain.nodes[0], chain.run.times[0]);
        if times.floor().is_some() && head.tasks.iter().any(|it| it.info.task == task && !it.info.keeps.is_empty()) {
            let micros = times.floor().into_iter().chain(times.peak()).flat_map(|at| at.micros().to_le_bytes());
            self.mailbox.report(LaneEvent::Group(
                task,
                KeyGroup::NONE,
                EVENT_TIME.iter().copied().chain(micros).collect(),
            ));
        }
    }
}

/// Returns the fatal errors that these tasks currently report.
fn fatal_errors(chain: &Chain, tasks: &BTreeSet<TaskId>) -> Vec<(TaskId, String)> {
    let errors = chain.nodes.iter().flat_map(|node| node.user_metrics.fatal_errors());
    errors.filter(|(task, _)| tasks.contains(task)).collect()
}

/// Reports a fatal error from an incoming task's previous location.
fn report_failed_release(chain: &Chain, health: &Health, task: TaskId, cause: &str) {
    let Some(node) = chain.nodes.iter().find(|node| node.outputs.task_ids.contains(&task)) else { return };
    let cause = format!("task {task} of component {} failed while it moved: {cause}", node.component);
    let next_step = "check whether rows are missing downstream, and replay them from their source";
    health.report(&node.component, Issue { code: FAILED_WHILE_LEAVING, cause, next_step });
}

/// Returns the snapshot of a key group, or its error in a form that makes [`restore`] fail.
fn snapshot(chain: &mut Chain, task: TaskId, group: KeyGroup) -> Bytes {
    let snapshot = with_state(chain, task, |state| state.snapshot(group));
    snapshot.unwrap_or_else(|error| [FAILED_SNAPSHOT, error.as_bytes()].concat()).into()
}

fn restore(chain: &mut Chain, task: TaskId, group: KeyGroup, bytes: &[u8]) -> Result<(), String> {
    match bytes.strip_prefix(FAILED_SNAPSHOT) {
        Some(error) => Err(String::from_utf8_lossy(error).into_owned()),
        None => with_state(chain, task, |state| state.restore(group, bytes)),
    }
}

/// Runs `action` on a task's state, if it has any. A panic in the user's serde code becomes an error.
fn with_state<T: Default>(
    chain: &mut Chain,
    task: TaskId,
    action: impl FnOnce(&mut TaskState) -> Result<T, StoredError>,
) -> Result<T, String> {
    let now = chain.run.clock.now();
    let Some((node, index)) = chain.find(task) else { return Ok(T::default()) };
    node.tasks[index].state_mut().stored.set_now(now);
    guarded(node.tasks[index].state_mut(), action).map_err(|error| format!("{error} (component {})", node.component))
}

/// Reports an issue in the slot's health and in the task's metrics.
fn report(chain: &mut Chain, health: &Health, task: TaskId, issue: Issue) {
    let Some((node, index)) = chain.find(task) else { return };
    node.metrics.tasks()[index].errors.last = Some(format!("{}: {}", issue.code, issue.cause));
    health.report(&node.component, issue);
}
