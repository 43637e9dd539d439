//! Commands to a lane and events from it, for migrations and upgrades.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use squall_component::token::Notify;
use squall_types::cluster::AssignmentVersion;
use squall_types::{KeyGroup, TaskId};
use tokio::sync::{mpsc, oneshot};

use crate::transport::{Copied, LaneNumber};

/// A command to a lane.
#[derive(Debug)]
pub enum LaneCommand {
    /// Check that these tasks' state can be moved by the migration that this version prepares.
    Verify(BTreeSet<TaskId>, AssignmentVersion),
    /// Send these tasks' state and close them. All their input has been processed.
    Release(BTreeSet<TaskId>),
    /// Send snapshots of a task's key groups, and keep the groups.
    Snapshot(SnapshotRequest),
    /// Restore a key group. The result goes to the sender, if there is one; otherwise a failure is reported as a loss.
    Restore(TaskId, KeyGroup, Bytes, Option<oneshot::Sender<Result<(), String>>>),
    /// Start an incoming task. All its state has arrived.
    Open(TaskId),
    /// Stop the lane, because the migration that created it was cancelled.
    Cancel,
}

/// Selects key groups of a task to snapshot.
#[derive(Debug)]
pub struct SnapshotRequest {
    pub task: TaskId,
    pub groups: std::ops::Range<u16>,
    /// Whether to include [`KeyGroup::NONE`].
    pub unkeyed: bool,
    /// Receives the snapshots, followed by [`Copied::End`].
    pub to: mpsc::UnboundedSender<Copied>,
}

/// An event from a lane.
#[derive(Debug)]
pub enum LaneEvent {
    /// The lane's state passed [`LaneCommand::Verify`].
    Verified(LaneNumber, AssignmentVersion),
    /// The lane has processed everything that arrived on this channel.
    Ended(LaneNumber, u64),
    /// The snapshot of a key group of a leaving task.
    Group(TaskId, KeyGroup, Bytes),
    /// A task has sent all its state and is closed.
    Released(TaskId),
}

/// A lane's command queue and event sender.
pub struct Mailbox {
    pub(super) lane: LaneNumber,
    commands: Mutex<Vec<LaneCommand>>,
    /// Lets the lane skip the lock while there are no commands.
    has_commands: AtomicBool,
    notified: tokio::sync::Notify,
    inbox: Arc<dyn Notify>,
    events: mpsc::UnboundedSender<LaneEvent>,
}

impl Mailbox {
    /// Creates the mailbox of the lane that waits on `inbox`.
    pub fn new(lane: LaneNumber, inbox: Arc<dyn Notify>, events: mpsc::UnboundedSender<LaneEvent>) -> Self {
        let (commands, has_commands, notified) = Default::default();
        Self { lane, commands, has_commands, notified, inbox, events }
    }

    /// Queues a command and wakes the lane.
    pub fn send(&self, command: LaneCommand) {
        let mut commands = self.commands.lock();
        commands.push(command);
        self.has_commands.store(true, Ordering::Release);
        drop(commands);
        self.notify();
    }

    /// Takes the queued commands.
    #[inline]
    pub fn take(&self) -> Vec<LaneCommand> {
        if !self.has_commands.load(Ordering::Acquire) {
            return Vec::new();
        }
        let mut commands = self.commands.lock();
        self.has_commands.store(false, Ordering::Release);
        std::mem::take(&mut commands)
    }

    /// Waits for a notification. A lane uses this while it does not read its inbox.
    pub async fn notified(&self) {
        self.notified.notified().await;
    }

    /// Reports that everything from a channel has been processed.
    pub fn ended(&self, channel: u64) {
        self.report(LaneEvent::Ended(self.lane, channel));
    }

    /// Sends an event. It is dropped if the slot is stopping.
    pub fn report(&self, event: LaneEvent) {
        let _ = self.events.send(event);
    }
}

impl Notify for Mailbox {
    fn notify(&self) {
        self.notified.notify_one();
        self.inbox.notify();
    }
}
