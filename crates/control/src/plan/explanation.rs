//! The result types of [`explain`](super::explain) and their display text.

use std::fmt;

use squall_types::ComponentId;
use squall_types::cluster::{ExecutorId, SlotId, TopologyName, WorkerName};

use super::{Reason, WorkerStatus};
use crate::Unplaced;

/// An evaluation of every slot and worker for one executor, with all other placements fixed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The executor's current slot.
    pub at: Option<SlotId>,
    /// The reason the executor must leave its slot, or `None` if it can stay or is unplaced.
    pub leaves: Option<Reason>,
    /// The slots that could take the executor, best first.
    pub candidates: Vec<Candidate>,
    /// The reason no slot can take the executor, if there are no candidates.
    pub nowhere: Option<Unplaced>,
    /// The workers that cannot take the executor, sorted by name.
    pub refused: Vec<Refused>,
    /// The executor's unit, if it has one. If the unit is together, the other fields describe the whole unit.
    pub unit: Option<Unit>,
}

/// The placement of an executor relative to the executors that should share its slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unit {
    /// The unit is in one slot, or will be placed in one.
    Together(Vec<UnitMember>),
    /// The unit is split across slots.
    Split {
        /// The other members.
        peers: Vec<UnitMember>,
        /// The reason no worker can take the whole unit, or `None` if one could.
        nowhere: Option<Unplaced>,
    },
}

/// Another executor of the same unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitMember {
    /// The executor's component.
    pub component: ComponentId,
    /// The executor.
    pub executor: ExecutorId,
    /// The executor's current slot.
    pub at: Option<SlotId>,
}

/// A slot that could take an executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The slot.
    pub slot: SlotId,
    /// Whether the slot would be opened for this executor.
    pub opens: bool,
    /// The reason this slot ranks below the best one, or `None` for the best slot.
    pub behind: Option<Drawback>,
}

/// The reason a slot ranks below the best one: the first of the planner's preferences in which they differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drawback {
    /// The rest of the executor's unit is in another slot.
    Apart,
    /// The worker is quarantined.
    Quarantined,
    /// The worker would be overcommitted.
    Overloaded,
    /// The slot already has its share of the component's executors.
    Share,
    /// The slot has fewer upstream executors.
    Neighbours,
    /// The slot has more executors of the component.
    Component(Comparison<u32>),
    /// The slot has more executors of the topology.
    Topology(Comparison<u32>),
    /// The slot's zone has more slots of the topology.
    Zone(Comparison<u32>),
    /// The worker's load would be higher. The values are thousandths of its capacity.
    Load(Comparison<u64>),
    /// The slots are tied, and a hash of the names breaks the tie.
    Name,
}

/// A value at this slot and at the best slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison<T> {
    /// The value at this slot.
    pub here: T,
    /// The value at the best slot.
    pub best: T,
}

/// A worker that cannot take an executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The worker.
    pub worker: WorkerName,
    /// The first constraint that excludes the worker.
    pub why: Exclusion,
}

/// The first constraint that excludes a worker for an executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// The worker does not accept work.
    WorkerStatus(WorkerStatus),
    /// The worker lacks these tags.
    Tags(Vec<String>),
    /// The worker runs a topology that anti-affinity excludes.
    AntiAffinity(TopologyName),
    /// All of the worker's slots are in use or lost.
    NoFreeSlot {
        /// The worker's number of slots.
        slots: u16,
    },
    /// The topology is at its slot limit and has no slot on this worker.
    Ceiling {
        /// The topology's slot limit.
        max_slots: u32,
    },
    /// The worker has too little free memory, and this topology or one on the worker makes memory a hard limit.
    Memory {
        /// The memory required.
        needed_mib: u64,
        /// The worker's free memory.
        left_mib: u64,
    },
    /// The worker has too little free CPU, and this topology or one on the worker makes CPU a hard limit.
    Cpu {
        /// The CPU required, in hundredths of a core.
        needed_percent: u64,
        /// The worker's free CPU.
        left_percent: u64,
    },
}

/// Formats a phrase to follow the slot's name.
impl fmt::Display for Drawback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Apart => write!(f, "the executors to co-locate with are in another slot"),
            Self::Quarantined => write!(f, "its worker is quarantined"),
            Self::Overloaded => write!(f, "its worker would be overloaded"),
            Self::Share => write!(f, "it already has its share of the component's executors"),
            Self::Neighbours => write!(f, "it has fewer upstream executors"),
            Self::Component(Comparison { here, best }) => {
                write!(f, "it has {here} executor(s) of the component; the best slot has {best}")
            }
            Self::Topology(Comparison { here, best }) => {
                write!(f, "it has {here} executor(s) of the topology; the best slot has {best}")
            }
            Self::Zone(Comparison { here, best }) => {
                write!(f, "the topology has {here} slot(s) in this zone and {best} in the best slot's zone")
            }
            Self::Load(Comparison { here, best }) => {
                write!(
                    f,
                    "its worker's load would be {}, compared with {} for the best slot",
                    Percent(*here),
                    Percent(*best)
                )
            }
            Self::Name => write!(f, "tied with the best slot; a hash of the names breaks ties"),
        }
    }
}

/// Displays thousandths as a percentage.
struct Percent(u64);

impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{} %", self.0 / 10, self.0 % 10)
    }
}

/// Formats a phrase to follow the worker's name.
impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WorkerStatus(status) => f.write_str(status.describe()),
            Self::Tags(tags) => write!(f, "isn't tagged {}", tags.join(", ")),
            Self::AntiAffinity(topology) => write!(f, "runs {topology}, which anti-affinity excludes"),
            Self::NoFreeSlot { slots: 0 } => write!(f, "has no slots"),
            Self::NoFreeSlot { slots } => {
                write!(f, "has no free slot: all {slots} slot(s) are in use or lost")
            }
            Self::Ceiling { max_slots } => {
                write!(f, "would need a new slot, but the topology is at its limit of {max_slots}")
            }
            Self::Memory { needed_mib, left_mib } => {
                write!(f, "has {left_mib} MiB of memory free under a hard limit, but {needed_mib} MiB are needed")
            }
            Self::Cpu { needed_percent, left_percent } => {
                write!(f, "has {left_percent} % of a core free under a hard limit, but {needed_percent} % are needed")
            }
        }
    }
}

impl Explanation {
    /// Returns a one-line summary of the executor's placement.
    pub fn verdict(&self) -> String {
        match (&self.at, &self.leaves, &self.nowhere) {
            (Some(at), None, _) => {
                format!("it stays on {at}: the placement is valid, and executors move only when necessary")
            }
            (Some(at), Some(reason @ Reason::Drained(_)), Some(why)) => {
                format!("it stays on {at} for now, though {reason}: {why}")
            }
            (Some(at), Some(reason), _) => format!("it leaves {at} with the next plan: {reason}"),
            (None, _, Some(why)) => format!("it cannot be placed: {why}"),
            (None, _, None) => "it is unplaced; the next plan will place it".to_owned(),
        }
    }
}

/// Formats a phrase to follow the executor's name.
impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, peers: &[UnitMember], places: bool| {
            peers.iter().enumerate().try_for_each(|(index, UnitMember { component, executor, at })| {
                write!(f, "{}{component} {executor}", if index == 0 { "" } else { ", " })?;
                match at {
                    Some(at) if places => write!(f, " on {at}"),
                    None if places => write!(f, " (unplaced)"),
                    _ => Ok(()),
                }
            })
        };
        match self {
            Self::Together(peers) => {
                write!(f, "it shares its slot with ")?;
                list(f, peers, false)?;
                write!(f, ": rows between them stay in the process")
            }
            Self::Split { peers, nowhere } => {
                write!(f, "it is separated from ")?;
                list(f, peers, true)?;
                write!(f, ", so rows between their components cross slots: ")?;
                match nowhere {
                    Some(why) => write!(f, "they cannot be placed together: {why}"),
                    None => write!(f, "a rebalance with --evenly puts them together"),
                }
            }
        }
    }
}

/// Formats the summary, the candidate slots from best to worst, and the excluded workers, one per line.
impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.verdict())?;
        self.unit.iter().try_for_each(|unit| writeln!(f, "{unit}"))?;
        for (index, Candidate { slot, opens, behind }) in self.candidates.iter().enumerate() {
            let here = self.at.as_ref() == Some(slot);
            let what = if here {
                " (current)"
            } else if *opens {
                " (new slot)"
            } else {
                ""
            };
            write!(f, "{}. {slot}{what}", index + 1)?;
            match behind {
                Some(drawback) => writeln!(f, ": {drawback}")?,
                None => writeln!(f, ": the best slot")?,
            }
        }
        self.refused.iter().try_for_each(|Refused { worker, why }| {
            let here = self.at.as_ref().is_some_and(|at| at.worker == *worker);
            writeln!(f, "- {worker}{} {why}", if here { " (current)" } else { "" })
        })
    }
}
