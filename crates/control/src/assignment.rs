//! Assignments: immutable, versioned maps from a topology's executors to slots.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use squall_types::TaskId;
use squall_types::cluster::{AssignmentVersion, ExecutorId, Platform, SlotId, TopologyVersion, WorkerName};
use squall_types::topology::Checked;

/// One decision about one topology's placement. Immutable: a change is a new one that names this as its parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Its place in the topology's chain of assignments.
    pub version: AssignmentVersion,
    /// The one it was derived from; [`AssignmentVersion::ZERO`] for the first.
    pub parent: AssignmentVersion,
    /// The version of the topology that it places.
    pub topology: TopologyVersion,
    /// Executors with a place.
    pub places: BTreeMap<ExecutorId, SlotId>,
    /// Executors without, each with its reason.
    pub unplaced: BTreeMap<ExecutorId, Unplaced>,
}

impl Assignment {
    /// Whether it speaks of an executor, with a place or without.
    pub fn has(&self, executor: &ExecutorId) -> bool {
        self.places.contains_key(executor) || self.unplaced.contains_key(executor)
    }

    /// Where an executor is. Where one would be that it doesn't speak of, by other numbers of executors: with the first of its tasks.
    pub fn home_of(&self, executor: &ExecutorId) -> Option<&SlotId> {
        let upto = ExecutorId { first: executor.first, last: TaskId::new(TaskId::MAX) };
        let (before, slot) = self.places.range(..=upto).next_back()?;
        (before.last >= executor.first).then_some(slot)
    }

    /// By component: the executors that it speaks of. A rebalance changes them before they are assigned.
    pub fn parallelism(&self, topology: &Checked) -> Vec<u32> {
        let mut executors = vec![0; topology.components().len()];
        for id in self.places.keys().chain(self.unplaced.keys()) {
            if let Some(number) = topology.component_of(id.first).and_then(|component| executors.get_mut(component)) {
                *number += 1;
            }
        }
        executors
    }

    /// What holds at first where others than these executors are wanted and some of these are lost: the lost ones come up where the goal has
    /// the first of their tasks, the others stay until the goal can be moved to. Executors between which rows stay in a slot come up together,
    /// for lanes elsewhere count on that.
    pub fn regained<'a>(
        &'a self,
        topology: &Checked,
        goal: &'a Self,
        lives: impl Fn(&ExecutorId) -> Option<&'a SlotId>,
    ) -> Self {
        let all = || self.places.keys().chain(self.unplaced.keys());
        // Where the goal is for the same executors, it has them together itself.
        let heads = if all().all(|it| goal.has(it)) { BTreeMap::new() } else { self.heads(topology) };
        let (mut places, mut unplaced) = (BTreeMap::new(), BTreeMap::new());
        for executor in all() {
            match lives(executor).or_else(|| goal.home_of(heads.get(executor).unwrap_or(executor))) {
                Some(slot) => _ = places.insert(*executor, slot.clone()),
                None => {
                    let why = goal.unplaced.get(executor).or_else(|| self.unplaced.get(executor));
                    let why = why.or_else(|| goal.unplaced.values().next()).cloned().unwrap_or(Unplaced::NoWorkers);
                    unplaced.insert(*executor, why);
                }
            }
        }
        Self { places, unplaced, ..goal.clone() }
    }

    /// Of each executor the first of those that belong into one slot with it.
    fn heads(&self, topology: &Checked) -> BTreeMap<ExecutorId, ExecutorId> {
        let parallelism = self.parallelism(topology);
        let topology = topology.with_parallelism(&parallelism);
        let head = |component| {
            std::iter::successors(Some(component), |it| topology.local_parent(*it).map(|source| source.component))
                .last()
        };
        let executors =
            (0..).zip(&parallelism).flat_map(|(component, count)| (0..*count).map(move |it| (component, it)));
        let with_head = |(component, number)| {
            let head = head(component).unwrap_or(component);
            (topology.executor(component, number), topology.executor(head, number))
        };
        executors.map(with_head).collect()
    }
}

/// The reason an executor cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Unplaced {
    /// There is no worker that may take work: none has come, or all are dead, draining or cut off.
    NoWorkers,
    /// No worker that may take work has all these tags.
    NoWorkerWithTags(Vec<String>),
    /// All slots that it could go to are taken, by other topologies or by processes of an earlier cluster epoch.
    NoFreeSlot {
        /// Slots of workers that fit otherwise.
        slots: u32,
    },
    /// Nowhere is enough memory left, and it is a limit: to this topology, or to one that runs there.
    NoMemory {
        /// What it needs.
        needed_mib: u64,
        /// The most that any fitting worker has left.
        most_mib: u64,
    },
    /// Nowhere is enough CPU left, and it is a limit: to this topology, or to one that runs there.
    NoCpu {
        /// What it needs, in hundredths of a core.
        needed_percent: u32,
        /// The most that any fitting worker has left.
        most_percent: u32,
    },
    /// Every worker that fits runs a topology that this one keeps away from.
    AntiAffinity {
        /// One such worker.
        worker: WorkerName,
    },
    /// Its topology may open no more slots, and those that it has can't take it.
    Ceiling {
        /// The most slots that it may use.
        max_slots: u32,
    },
}

/// Explains [`Unplaced::NoWorkerWithTags`]. A program's platform is one of the tags.
fn missing_tags(f: &mut fmt::Formatter<'_>, tags: &[String]) -> fmt::Result {
    let platform = tags.iter().find_map(|tag| Platform::from_tag(tag));
    let others: Vec<_> = tags.iter().map(String::as_str).filter(|tag| Platform::from_tag(tag).is_none()).collect();
    match (platform, others.join(", ").as_str()) {
        (None, tags) => write!(f, "no available worker is tagged {tags}; tag a worker, or start one with these tags"),
        (Some(platform), "") => write!(
            f,
            "the program is built for {platform}, and no available worker can run that; build it for a platform \
             that `squall -o wide workers` lists"
        ),
        (Some(platform), tags) => write!(
            f,
            "no available worker is tagged {tags} and can run a {platform} program; tag a worker, or start one with \
             these tags"
        ),
    }
}

/// What stands in the way, and what to do about it.
impl fmt::Display for Unplaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoWorkers => write!(f, "no worker is available; start a worker, or undrain one"),
            Self::NoWorkerWithTags(tags) => missing_tags(f, tags),
            Self::NoFreeSlot { slots } => write!(
                f,
                "all {slots} slot(s) on eligible workers are in use; give a worker more slots, start a worker, or \
                 lower another topology's max-slots"
            ),
            Self::NoMemory { needed_mib, most_mib } => write!(
                f,
                "it needs {needed_mib} MiB, but no eligible worker has more than {most_mib} MiB free; start a \
                 worker, or lower the component's memory request"
            ),
            Self::NoCpu { needed_percent, most_percent } => write!(
                f,
                "it needs {needed_percent} % of a core, but no eligible worker has more than {most_percent} % \
                 free; start a worker, or lower the component's CPU request"
            ),
            Self::AntiAffinity { worker } => write!(
                f,
                "anti-affinity excludes every eligible worker, including {worker}; start a worker, or remove the \
                 anti-affinity rule"
            ),
            Self::Ceiling { max_slots } => write!(
                f,
                "the topology is limited to {max_slots} slot(s), and none of them can take the executor; \
                 rebalance with a higher max-slots"
            ),
        }
    }
}
