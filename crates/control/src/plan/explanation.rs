//! The result types of [`explain`](super::explain) and their display text.

use std::fmt;

use squall_types::ComponentId;
use squall_types::cluster::{ExecutorId, SlotId, TopologyName, WorkerName};

use super::{Reason, WorkerStatus};
use crate::Unplaced;

/// What speaks for and against every place for one executor, with everything else where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// Where it is.
    pub at: Option<SlotId>,
    /// Why it can't stay there; none, if it can, or has no place.
    pub leaves: Option<Reason>,
    /// Slots that could take it, the best first.
    pub candidates: Vec<Candidate>,
    /// What stands in the way of all of them, if there is none.
    pub nowhere: Option<Unplaced>,
    /// Workers that can't take it, in the order of their names.
    pub refused: Vec<Refused>,
    /// The executors whose rows are to stay in one slot with its own, if there are any. If they are together, all else is said of them all.
    pub unit: Option<Unit>,
}

/// How an executor is placed to those that it belongs into one slot with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unit {
    /// In one slot, or to be placed in one.
    Together(Vec<UnitMember>),
    /// Not all in one slot.
    Parted {
        /// The others.
        mates: Vec<UnitMember>,
        /// What keeps all workers from taking them together; none, if one could.
        nowhere: Option<Unplaced>,
    },
}

/// Another executor of the same unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitMember {
    /// Its component.
    pub component: ComponentId,
    /// The executor.
    pub executor: ExecutorId,
    /// Where it is.
    pub at: Option<SlotId>,
}

/// A slot that could take an executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The slot.
    pub slot: SlotId,
    /// Whether it would be opened for the executor.
    pub opens: bool,
    /// What decides against it; none for the best.
    pub behind: Option<Drawback>,
}

/// What decides between a slot and the best one: the first of the planner's preferences in which they differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drawback {
    /// The rest of the executor's unit is elsewhere.
    Apart,
    /// Its worker is quarantined.
    Quarantined,
    /// Its worker would have to give more than it has.
    Overloaded,
    /// It has an even share of the component already.
    Share,
    /// Fewer of those that the executor takes rows from are in it.
    Neighbours,
    /// Executors of the component in it.
    Component(Comparison<u32>),
    /// Executors of the topology in it.
    Topology(Comparison<u32>),
    /// Slots of the topology in its zone.
    Zone(Comparison<u32>),
    /// How full its worker would be, in thousandths of what it has.
    Load(Comparison<u64>),
    /// Nothing does: a hash of the names tells them apart.
    Name,
}

/// A value at this slot and at the best slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison<T> {
    /// Here.
    pub here: T,
    /// There.
    pub best: T,
}

/// A worker that can't take an executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The worker.
    pub worker: WorkerName,
    /// The first thing that stands in the way.
    pub why: Exclusion,
}

/// The first constraint that excludes a worker for an executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// The worker takes no work.
    WorkerStatus(WorkerStatus),
    /// Tags that the worker lacks.
    Tags(Vec<String>),
    /// A topology there that the executor's own shares no worker with.
    AntiAffinity(TopologyName),
    /// Its slots are taken, or lost.
    NoFreeSlot {
        /// How many it has.
        slots: u16,
    },
    /// The topology may open no more slots, and has none there.
    Ceiling {
        /// The most that it may use.
        max_slots: u32,
    },
    /// Too little memory is left, and it is a limit: to the topology, or to one that runs there.
    Memory {
        /// What it needs.
        needed_mib: u64,
        /// What is left.
        left_mib: u64,
    },
    /// Too little CPU is left, and it is a limit: to the topology, or to one that runs there.
    Cpu {
        /// What it needs, in hundredths of a core.
        needed_percent: u64,
        /// What is left.
        left_percent: u64,
    },
}

/// In words that follow the slot's name.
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

/// Thousandths as people read them.
struct Percent(u64);

impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{} %", self.0 / 10, self.0 % 10)
    }
}

/// In words that follow the worker's name.
impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WorkerStatus(standing) => f.write_str(standing.words()),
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
    /// What is so, in a line.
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

/// In words that follow the executor's name.
impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, mates: &[UnitMember], places: bool| {
            mates.iter().enumerate().try_for_each(|(index, UnitMember { component, executor, at })| {
                write!(f, "{}{component} {executor}", if index == 0 { "" } else { ", " })?;
                match at {
                    Some(at) if places => write!(f, " on {at}"),
                    None if places => write!(f, " (unplaced)"),
                    _ => Ok(()),
                }
            })
        };
        match self {
            Self::Together(mates) => {
                write!(f, "it shares its slot with ")?;
                list(f, mates, false)?;
                write!(f, ": rows between them stay in the process")
            }
            Self::Parted { mates, nowhere } => {
                write!(f, "it is separated from ")?;
                list(f, mates, true)?;
                write!(f, ", so rows between their components cross slots: ")?;
                match nowhere {
                    Some(why) => write!(f, "they cannot be placed together: {why}"),
                    None => write!(f, "a rebalance with --evenly puts them together"),
                }
            }
        }
    }
}

/// A line each: what is so, the places that there are, the best first, and what keeps it off the rest.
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
