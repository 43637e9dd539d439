//! Assignments: immutable, versioned maps from a topology's executors to slots.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use squall_types::TaskId;
use squall_types::cluster::{AssignmentVersion, ExecutorId, Platform, SlotId, TopologyVersion, WorkerName};
use squall_types::topology::Checked;

/// An immutable placement of one topology's executors. A change creates a new assignment with this one as its parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The position in the topology's chain of assignments.
    pub version: AssignmentVersion,
    /// The assignment that this one replaces, or [`AssignmentVersion::ZERO`] for the first.
    pub parent: AssignmentVersion,
    /// The topology version that this assignment places.
    pub topology: TopologyVersion,
    /// The slot of each placed executor.
    pub places: BTreeMap<ExecutorId, SlotId>,
    /// The unplaced executors, each with the reason.
    pub unplaced: BTreeMap<ExecutorId, Unplaced>,
}

impl Assignment {
    /// Returns `true` if the assignment lists `executor`, placed or unplaced.
    pub fn has(&self, executor: &ExecutorId) -> bool {
        self.places.contains_key(executor) || self.unplaced.contains_key(executor)
    }

    /// Returns `true` if the assignment lists no executor, which marks its topology version as finished.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty() && self.unplaced.is_empty()
    }

    /// Returns the slot that runs the first task of `executor`. This also works for an executor that is not listed
    /// because the parallelism has changed.
    pub fn slot_of_first_task(&self, executor: &ExecutorId) -> Option<&SlotId> {
        let upto = ExecutorId { first: executor.first, last: TaskId::new(TaskId::MAX) };
        let (before, slot) = self.places.range(..=upto).next_back()?;
        (before.last >= executor.first).then_some(slot)
    }

    /// Returns the number of listed executors for each component. After a rebalance, this differs from the topology's
    /// parallelism until the new executors are assigned.
    pub fn parallelism(&self, topology: &Checked) -> Vec<u32> {
        let mut executors = vec![0; topology.components().len()];
        for id in self.places.keys().chain(self.unplaced.keys()) {
            if let Some(number) = topology.component_of(id.first).and_then(|component| executors.get_mut(component)) {
                *number += 1;
            }
        }
        executors
    }

    /// Returns an interim assignment that restarts lost executors before a migration to `goal`.
    ///
    /// Surviving executors stay in their slots. Each lost executor restarts in the slot where `goal` puts its first
    /// task. Lost executors that are joined by local edges restart in the same slot, because lanes in other slots rely
    /// on that.
    pub fn with_failover<'a>(
        &'a self,
        topology: &Checked,
        goal: &'a Self,
        surviving_slot: impl Fn(&ExecutorId) -> Option<&'a SlotId>,
    ) -> Self {
        let all = || self.places.keys().chain(self.unplaced.keys());
        // Units matter only if the goal has different executors. Otherwise the goal already co-locates them.
        let unit_roots = if all().all(|it| goal.has(it)) { BTreeMap::new() } else { self.unit_roots(topology) };
        let (mut places, mut unplaced) = (BTreeMap::new(), BTreeMap::new());
        for executor in all() {
            match surviving_slot(executor)
                .or_else(|| goal.slot_of_first_task(unit_roots.get(executor).unwrap_or(executor)))
            {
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

    /// Maps each executor to the first executor of the unit that must share its slot.
    fn unit_roots(&self, topology: &Checked) -> BTreeMap<ExecutorId, ExecutorId> {
        let parallelism = self.parallelism(topology);
        let topology = topology.with_parallelism(&parallelism);
        let root = |component| {
            std::iter::successors(Some(component), |it| topology.local_parent(*it).map(|source| source.component))
                .last()
        };
        let executors =
            (0..).zip(&parallelism).flat_map(|(component, count)| (0..*count).map(move |it| (component, it)));
        let with_root = |(component, number)| {
            let root = root(component).unwrap_or(component);
            (topology.executor(component, number), topology.executor(root, number))
        };
        executors.map(with_root).collect()
    }
}

/// The reason an executor cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Unplaced {
    /// No worker accepts work: none has registered, or all are dead, draining or unreachable.
    NoWorkers,
    /// No available worker has all of these tags.
    NoWorkerWithTags(Vec<String>),
    /// Every eligible slot is held by another topology or by a process from an earlier cluster epoch.
    NoFreeSlot {
        /// The number of slots on workers that meet the other constraints.
        slots: u32,
    },
    /// No eligible worker has enough free memory, and memory is a hard limit for this topology or for another one on
    /// the worker.
    NoMemory {
        /// The memory required.
        needed_mib: u64,
        /// The most free memory on any eligible worker.
        most_mib: u64,
    },
    /// No eligible worker has enough free CPU, and CPU is a hard limit for this topology or for another one on the
    /// worker.
    NoCpu {
        /// The CPU required, in hundredths of a core.
        needed_percent: u32,
        /// The most free CPU on any eligible worker.
        most_percent: u32,
    },
    /// Anti-affinity excludes every eligible worker.
    AntiAffinity {
        /// One of the excluded workers.
        worker: WorkerName,
    },
    /// The topology is at its slot limit, and none of its slots can take the executor.
    Ceiling {
        /// The topology's slot limit.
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

/// Formats the reason and a suggested fix.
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
