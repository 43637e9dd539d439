//! The planner's output: new assignments, moves and the reasons for them.

use std::collections::BTreeMap;
use std::fmt;

use squall_types::ComponentId;
use squall_types::cluster::{ExecutorId, SlotId, TopologyName, WorkerName};

use crate::{Assignment, Unplaced};

/// The assignments to change, with the reason for each move.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Plan {
    /// The new assignments. Unchanged topologies are omitted.
    pub assignments: BTreeMap<TopologyName, Assignment>,
    /// The differences from the previous assignments, by topology and executor.
    pub moves: Vec<Move>,
    /// The executors that cannot leave a draining worker.
    pub stuck: Vec<Stuck>,
}

impl Plan {
    /// Returns `true` if the plan changes nothing.
    pub fn is_empty(&self) -> bool {
        self.assignments.is_empty()
    }
}

/// A change in one executor's placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The executor's topology.
    pub topology: TopologyName,
    /// The executor's component, or `None` if the executor is removed.
    pub component: Option<ComponentId>,
    /// The executor.
    pub executor: ExecutorId,
    /// The previous slot.
    pub from: Option<SlotId>,
    /// The new slot, or `None` if the executor is removed or unplaced.
    pub to: Option<SlotId>,
    /// The reason for the change.
    pub reason: Reason,
}

/// The reason an executor's placement changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A submission, rebalance or update created the executor.
    New,
    /// The executor is new, and is placed in the slot that already holds its tasks and their state.
    Home,
    /// The executor was unplaced, and a slot became available.
    Found,
    /// A rebalance or update removed the executor.
    Ended,
    /// The worker died.
    Died(WorkerName),
    /// The worker shut down gracefully.
    Left(WorkerName),
    /// The worker is no longer registered.
    Forgotten(WorkerName),
    /// The worker is being drained.
    Drained(WorkerName),
    /// The slot's process is lost and has no daemon to restart it.
    SlotLost(SlotId),
    /// The slot is held by a process from an earlier cluster epoch, which only an operator can stop.
    SlotKept(SlotId),
    /// The worker no longer has the slot.
    SlotGone(SlotId),
    /// Another topology holds the slot.
    SlotTaken(SlotId),
    /// The worker lacks a required tag.
    Tags(WorkerName),
    /// The executor shares a slot with the given executor, which requires a tag that the worker lacks.
    Colocated(ExecutorId),
    /// The worker runs a topology that anti-affinity excludes.
    AntiAffinity {
        /// The worker.
        worker: WorkerName,
        /// The other topology.
        topology: TopologyName,
    },
    /// The worker's executors exceed its memory under a hard limit.
    Memory(WorkerName),
    /// The worker's executors exceed its CPU under a hard limit.
    Cpu(WorkerName),
    /// The topology's slot limit was lowered.
    Ceiling(u32),
    /// The executor rejoins its split unit, because the topology is being partly replanned anyway.
    Joins,
    /// An operator requested an even spread.
    Evenly,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::New => write!(f, "new executor"),
            Self::Home => write!(f, "new executor, placed where its tasks already run"),
            Self::Found => write!(f, "a slot became available"),
            Self::Ended => write!(f, "executor removed"),
            Self::Died(worker) => write!(f, "{worker} is dead"),
            Self::Left(worker) => write!(f, "{worker} has left"),
            Self::Forgotten(worker) => write!(f, "{worker} is no longer registered"),
            Self::Drained(worker) => write!(f, "{worker} is being drained"),
            Self::SlotLost(slot) => write!(f, "the process in {slot} is unreachable or stuck"),
            Self::SlotKept(slot) => write!(f, "{slot} is held by a process from an earlier cluster epoch"),
            Self::SlotGone(slot) => write!(f, "{} no longer has slot {}", slot.worker, slot.number),
            Self::SlotTaken(slot) => write!(f, "{slot} is held by another topology"),
            Self::Tags(worker) => write!(f, "{worker} lacks a required tag"),
            Self::Colocated(peer) => {
                write!(f, "it is co-located with {peer}, which requires a tag that the worker lacks")
            }
            Self::AntiAffinity { worker, topology } => {
                write!(f, "anti-affinity with {topology}, which runs on {worker}")
            }
            Self::Memory(worker) => write!(f, "{worker} has too little memory for its executors"),
            Self::Cpu(worker) => write!(f, "{worker} has too little CPU for its executors"),
            Self::Ceiling(max) => write!(f, "the topology is limited to {max} slot(s)"),
            Self::Joins => write!(f, "to rejoin its co-located executors"),
            Self::Evenly => write!(f, "to spread the topology evenly"),
        }
    }
}

/// Formats the move with a prefix: `+` for placed, `-` for removed or unplaced, and `>` for moved.
impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topology, executor, reason, .. } = self;
        let sign = match (&self.from, &self.to) {
            (Some(_), Some(_)) => '>',
            (_, None) => '-',
            (None, _) => '+',
        };
        write!(f, "{sign} {topology}")?;
        self.component.iter().try_for_each(|component| write!(f, "/{component}"))?;
        write!(f, " {executor}")?;
        self.from.iter().try_for_each(|from| write!(f, " {from}"))?;
        self.to.iter().try_for_each(|to| write!(f, " -> {to}"))?;
        write!(f, ": {reason}")
    }
}

/// An executor that cannot leave a draining worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stuck {
    /// The executor's topology.
    pub topology: TopologyName,
    /// The executor.
    pub executor: ExecutorId,
    /// The slot in which the executor stays for now.
    pub slot: SlotId,
    /// The reason no other slot can take the executor.
    pub why: Unplaced,
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "! {} {} stays on {} for now: {}", self.topology, self.executor, self.slot, self.why)
    }
}
