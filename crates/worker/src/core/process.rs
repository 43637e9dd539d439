//! The daemon's view of a slot process: identity, heartbeats and lifecycle.

use std::time::Duration;

use squall_types::Code;
use squall_types::cluster::{AssignmentVersion, ClusterId, Epoch, Revision, SlotId, SlotIncarnation, TopologyName};

use super::desired::{DesiredSlot, Program};

/// The identity that a slot process reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster that last sent instructions to the process.
    pub cluster: ClusterId,
    /// The cluster epoch of the process's desired state.
    pub epoch: Epoch,
    /// The slot's incarnation.
    pub incarnation: SlotIncarnation,
    /// The program that the process runs.
    pub program: Program,
}

/// The state of the topology in a slot process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Components are being prepared.
    Starting,
    /// The topology is running.
    Running,
    /// The topology is shutting down.
    Stopping,
    /// The topology could not be started.
    Failed,
    /// The spouts have finished, and no rows are in flight.
    Finished,
}

/// A heartbeat, which a slot process sends several times per second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The state of the topology.
    pub activity: Activity,
    /// The address that accepts tuples and probes. Empty until the slot listens.
    pub address: String,
    /// The assignment that the slot is using.
    pub version: AssignmentVersion,
    /// The newest assignment whose migration step the slot has completed.
    pub done: AssignmentVersion,
    /// The newest upgrade step that the slot has completed.
    pub upgraded: Revision,
    /// The error from restoring the previous version's keyed state. Empty if there was none.
    pub restore_error: String,
    /// A progress counter for state that is transferred to or from the slot during a migration.
    pub transfer_progress: u64,
    /// Downstream slots that this slot cannot reach, each with its address and the error.
    pub unreachable_peers: Vec<String>,
    /// The IDs of those slots. Programs before release 0.5 report none.
    pub unreachable_slots: Vec<SlotId>,
    /// A component is being prepared or cleaned up, within its deadline.
    pub lifecycle_busy: bool,
    /// Whether the spouts may emit, if the slot reports it.
    pub active: Option<bool>,
    /// The number of generations that failed in a component since the last committed checkpoint.
    pub failed_generations: u32,
    /// Problems that the slot has detected.
    pub issues: Vec<HealthIssue>,
    /// A status message.
    pub text: String,
}

/// A health issue on this worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthIssue {
    /// The stable error code.
    pub code: Code,
    /// A description of the problem.
    pub cause: String,
    /// Advice for the operator.
    pub next_step: String,
    /// The slot that has the issue, unless the worker itself has it.
    pub slot: Option<IssueSlot>,
}

/// The slot that a [`HealthIssue`] is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssueSlot {
    /// The slot's number.
    pub number: u16,
    /// The slot's topology.
    pub topology: TopologyName,
    /// The slots that it cannot reach.
    pub peers: Vec<SlotId>,
}

impl IssueSlot {
    pub(super) fn new(number: u16, topology: &TopologyName) -> Self {
        Self { number, topology: topology.clone(), peers: Vec::new() }
    }
}

/// The outcome of a process that has exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// The exit status, such as `exit code 101` or `killed by signal 9`.
    pub how: String,
    /// The last lines of stderr.
    pub stderr: String,
}

impl Exit {
    /// The suffix of [`how`](Self::how) if the kernel killed the process for using too much memory.
    pub const OUT_OF_MEMORY: &str = "out of memory (slots.memory)";
}

/// The lifecycle phase of a running process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The process has started but has not completed its handshake.
    Started,
    /// The process has completed its handshake and sends heartbeats.
    Connected,
    /// The process was asked to stop.
    Stopping {
        /// The time of the next kill signal. Signals repeat until the process exits.
        kill_at: Duration,
    },
    /// The process timed out, and is killed repeatedly until it exits.
    Killing {
        /// The time of the next kill signal.
        again_at: Duration,
        /// The reason for the kill.
        why: &'static str,
    },
}

/// A running slot process.
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub identity: Identity,
    pub pid: Option<u32>,
    pub phase: Phase,
    pub since: Duration,
    /// The time of the last handshake or heartbeat.
    pub last_seen: Duration,
    pub beat: Option<Beat>,
    /// Whether the process has ever received instructions. Until then it belongs to no cluster.
    pub has_orders: bool,
    /// The last instructions that this daemon sent.
    pub last_orders: Option<(Epoch, DesiredSlot)>,
}

/// The state of a slot's process.
#[derive(Clone, Debug)]
pub(super) enum ProcessState {
    /// The daemon has not yet checked whether an earlier daemon left a process.
    Unknown,
    /// The slot has no process.
    Empty {
        /// The earliest time to start a process.
        not_before: Duration,
    },
    /// The slot has a process.
    Alive(Box<Process>),
}

impl Process {
    /// Returns `true` unless the process is being stopped or killed.
    pub const fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Started | Phase::Connected)
    }

    /// Returns `true` if desired states of this cluster and epoch control the process.
    pub fn belongs_to(&self, cluster: Option<ClusterId>, epoch: Epoch) -> bool {
        !self.has_orders || (cluster == Some(self.identity.cluster) && epoch == self.identity.epoch)
    }
}
