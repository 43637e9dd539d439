//! The daemon's view of a slot process: identity, heartbeats and lifecycle.

use std::time::Duration;

use squall_types::Code;
use squall_types::cluster::{AssignmentVersion, ClusterId, Epoch, Revision, SlotIncarnation};

use super::desired::{DesiredSlot, Program};

/// The identity that a slot process reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster whose orders it had.
    pub cluster: ClusterId,
    /// Which of the cluster's lives.
    pub epoch: Epoch,
    /// Which of the slot's lives it is.
    pub incarnation: SlotIncarnation,
    /// What it runs.
    pub program: Program,
}

/// The state of the topology in a slot process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Components are being prepared.
    Starting,
    /// It runs.
    Running,
    /// It ends.
    Stopping,
    /// It can't be started.
    Failed,
    /// Its spouts are done, and nothing is in flight.
    Finished,
}

/// A heartbeat, which a slot process sends several times per second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// What it is doing.
    pub doing: Activity,
    /// Where it takes tuples and probes; empty: nowhere yet.
    pub address: String,
    /// The assignment that it runs by.
    pub version: AssignmentVersion,
    /// The newest assignment whose step it has taken.
    pub done: AssignmentVersion,
    /// The newest step of an upgrade of which it has done its part.
    pub upgraded: Revision,
    /// Why it can't read what the version before keeps by key; empty: it can.
    pub misread: String,
    /// Grows with all that is handed over there, or from there, while executors move.
    pub handed: u64,
    /// Other slots that it has to send to and doesn't reach, each with where and why.
    pub unreached: Vec<String>,
    /// A component is being prepared or cleaned up, within its deadline.
    pub lifecycle_busy: bool,
    /// Whether the spouts may emit, if the slot reports it.
    pub active: Option<bool>,
    /// Generations that a component ended since the last committed checkpoint.
    pub failed_generations: u32,
    /// Problems that the slot has detected.
    pub issues: Vec<HealthIssue>,
    /// What there is to say.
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
}

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// As `exit code 101` or `killed by signal 9`.
    pub how: String,
    /// The last of what it wrote to stderr.
    pub stderr: String,
}

/// The lifecycle phase of a running process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// It was started and has said nothing yet.
    Started,
    /// It has said hello, and is heard since.
    Heard,
    /// It was asked to end, and is killed at this time, and again and again after.
    Stopping {
        /// When.
        kill_at: Duration,
    },
    /// It was silent for too long, and is killed, again and again.
    Killing {
        /// When next.
        again_at: Duration,
        /// What it is killed for.
        why: &'static str,
    },
}

/// A process that lives.
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub identity: Identity,
    pub pid: Option<u32>,
    pub phase: Phase,
    pub since: Duration,
    /// When it was heard last.
    pub heard: Duration,
    pub beat: Option<Beat>,
    /// Whether it ever had orders: until then it is nobody's.
    pub ordered: bool,
    /// The last orders that it was given by this daemon.
    pub told: Option<(Epoch, DesiredSlot)>,
}

/// The state of a slot's process.
#[derive(Clone, Debug)]
pub(super) enum ProcessState {
    /// The daemon was started and hasn't looked yet whether an earlier one left a process.
    Unknown,
    /// No process.
    Empty {
        /// Before this time none is started.
        not_before: Duration,
    },
    /// A process.
    Alive(Box<Process>),
}

impl Process {
    /// Whether it does what its slot is for: neither ending nor being ended.
    pub const fn is_well(&self) -> bool {
        matches!(self.phase, Phase::Started | Phase::Heard)
    }

    /// Whether a state of this cluster's life decides over it.
    pub fn belongs(&self, cluster: Option<ClusterId>, epoch: Epoch) -> bool {
        !self.ordered || (cluster == Some(self.identity.cluster) && epoch == self.identity.epoch)
    }
}
