//! The inputs and outputs of the leader's state machine.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::ServerAddress;
use squall_types::cluster::{Fingerprint, TopologyName, UnixMillis, WorkerIncarnation, WorkerName};

use super::assessment::Assessments;
use super::desired::DesiredState;
use super::diagnosis::Diagnoses;
use super::planning::request::{CheckedPlan, PlanOutcome, PlanRequest, PlannerStatus};
use super::reports::SlotReport;
use crate::detector::{ProbeId, Prober};
use crate::scaling::Samples;
use crate::{Capacity, Command, Deployed, State, Supported};

/// The interval between [`Event::Tick`] events.
pub const TICK: Duration = Duration::from_millis(100);

/// The leader's configuration.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The interval between a worker's heartbeats.
    pub heartbeat: Duration,
    /// The time without a heartbeat before a worker may be declared dead.
    pub dead_after: Duration,
    /// The highest feature level that this master supports.
    pub supported: Supported,
}

/// The replicated state and the time, at one call of the state machine.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The monotonic time since the start of the term.
    pub now: Duration,
    /// The cluster time, against which the times in the replicated state are compared.
    pub cluster_time: UnixMillis,
}

/// A worker's report of how long another worker has been silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Witnessed {
    /// The observed worker.
    pub worker: WorkerName,
    /// The time since data was last received from it.
    pub silent: Duration,
}

/// An input to the leader.
#[derive(Debug)]
pub enum Event {
    /// A registered worker opened a stream, which replaces any earlier one.
    Connected {
        /// The worker.
        worker: WorkerName,
        /// The daemon's incarnation.
        incarnation: WorkerIncarnation,
        /// The reports of all the worker's slots.
        slots: Vec<SlotReport>,
        /// The worker's observations of other workers.
        witnessed: Vec<Witnessed>,
    },
    /// A worker reported the measured use of its slots. This starts no plan, and guides the next one.
    Usage(WorkerName, BTreeMap<u16, Capacity>),
    /// A worker reported whether it can write to its data directory.
    Writable(WorkerName, bool),
    /// A connected worker sent a heartbeat.
    Heartbeat {
        /// The worker.
        worker: WorkerName,
        /// The reports of all the worker's slots.
        slots: Vec<SlotReport>,
        /// The worker's observations of other workers.
        witnessed: Vec<Witnessed>,
        /// Whether the worker is about to shut down, and is waiting for its executors to move.
        leaving: bool,
    },
    /// A worker shut down gracefully.
    Left(WorkerName),
    /// A worker's stream closed.
    Disconnected(WorkerName),
    /// The failure detector's timer fired. The host sends this every [`TICK`] while the leader monitors any worker.
    Tick,
    /// A caller waits for a plan of the current state. [`PlannerStatus::handled`] then reaches this sequence number.
    PlanRequested(u64),
    /// Answers [`Action::Probe`].
    Probed {
        /// The probe.
        id: ProbeId,
        /// Whether the process responded in time.
        answered: bool,
    },
    /// Answers [`Action::ProbeServer`].
    ServerProbed {
        /// The worker that sent the probe.
        by: WorkerName,
        /// The server.
        address: ServerAddress,
        /// Whether a connection was opened in time.
        connected: bool,
    },
    /// Answers [`Action::Plan`].
    Planned(Box<CheckedPlan>),
    /// Answers [`Action::Propose`]. The state must already include the commands that succeeded.
    Proposed {
        /// The proposal's job.
        job: Job,
        /// Whether all commands were applied.
        succeeded: bool,
    },
    /// Answers [`Action::Assess`]. The assessments must be based on the replicated state that is passed with this
    /// event.
    Assessed(Assessments),
    /// Answers [`Action::Measure`].
    Measured(Samples),
    /// Also answers [`Action::Measure`]. A host that does not send this gets no healing.
    Diagnosed(Diagnoses),
    /// Answers [`Action::CollectResults`] with the keys and values of the cells to save, or with `None` on failure.
    ResultsCollected(Option<Vec<(String, Vec<u8>)>>),
}

/// An output of the leader, for its host to perform.
#[derive(Debug)]
pub enum Action {
    /// Send a connected worker its desired state, which replaces any that is still unsent.
    Send(WorkerName, DesiredState),
    /// Probe a process, and answer with [`Event::Probed`]. A request that cannot be delivered needs no answer.
    Probe(Probe),
    /// Ask a worker to connect to a server, and answer with [`Event::ServerProbed`] if it replies.
    ProbeServer(ServerProbe),
    /// Close the stream of a worker that was removed from the cluster, and drop all data about it.
    Forget(WorkerName),
    /// Propose a command that records an observation. Records are proposed in order, and need no answer.
    Record(Command),
    /// Propose commands, and answer with [`Event::Proposed`].
    Propose(Proposal),
    /// Run the planner, which can take seconds, and answer with [`Event::Planned`].
    Plan(Box<PlanRequest>),
    /// Count the outcome of a plan.
    PlanEnded(PlanOutcome),
    /// Publish the planner's new status.
    PlannerStatus(PlannerStatus),
    /// Evaluate the metrics of these topologies, and answer with [`Event::Assessed`].
    Assess(Vec<TopologyName>),
    /// Sample the counters of all topologies, and answer with [`Event::Measured`].
    Measure,
    /// Fetch the results of a topology whose input has ended, and answer with [`Event::ResultsCollected`].
    CollectResults(Box<Deployed>),
}

/// A request to check whether a daemon or slot responds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The probe's ID.
    pub id: ProbeId,
    /// The sender of the probe.
    pub by: Prober,
    /// The target, as `host:port`.
    pub address: String,
    /// The certificate that the target must present, if it is a slot that uses TLS.
    pub certificate: Option<Fingerprint>,
    /// The time that the target has to respond.
    pub timeout: Duration,
}

/// A request to open a TCP connection to a server, without sending data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerProbe {
    /// The worker that connects.
    pub by: WorkerName,
    /// An address that one of a topology's components cannot reach.
    pub address: ServerAddress,
    /// The time that the server has to accept the connection.
    pub timeout: Duration,
}

/// A kind of decision. Jobs propose independently of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// Assigns executors and starts migrations.
    Plan,
    /// Advances migrations.
    Migrate,
    /// Advances upgrades.
    Upgrade,
    /// Ends the wait of killed topologies that are idle.
    Kill,
    /// Frees the slots of a topology whose input has ended.
    Finish,
    /// Removes killed topologies and unused packages, and raises the feature level.
    Maintain,
    /// Changes the parallelism of topologies that scale automatically.
    Scale,
    /// Moves stuck topologies off a worker.
    Heal,
    /// Gives topologies the new values of secrets.
    RollOut,
    /// Records the keyed state that was lost with a worker or slot.
    Loss,
}

/// Commands to propose one after another.
#[derive(Debug)]
pub struct Proposal {
    /// The job that made the decision.
    pub job: Job,
    /// Independent sequences of commands. If a command fails, the rest of its sequence is skipped.
    pub sequences: Vec<Vec<Command>>,
}

impl Proposal {
    /// Creates a proposal of commands that do not depend on each other.
    pub(super) fn independent(job: Job, commands: Vec<Command>) -> Self {
        Self { job, sequences: commands.into_iter().map(|command| vec![command]).collect() }
    }
}
