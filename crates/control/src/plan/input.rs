//! The planner's input: topologies and their requirements, workers and their capacity, and the current assignments.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::ComponentId;
use squall_types::cluster::{ExecutorId, TopologyName, TopologyVersion, WorkerName};
use squall_types::topology::{Checked, Grouping, Kind, Resources};

use crate::Assignment;

/// The planner's complete input. Equal inputs give equal plans.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Input {
    /// All registered workers, including dead ones.
    pub workers: BTreeMap<WorkerName, Worker>,
    /// All topologies to place, including inactive ones.
    pub topologies: BTreeMap<TopologyName, Topology>,
}

/// A worker, as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Worker {
    /// The number of slots.
    pub slots: u16,
    /// The total CPU for executors, in hundredths of a core.
    pub cpu_percent: u64,
    /// The total memory for executors, in MiB.
    pub memory_mib: u64,
    /// The worker's tags.
    pub tags: BTreeSet<String>,
    /// The worker's failure domain, such as a zone or rack, or empty if unspecified.
    pub zone: String,
    /// The status that determines whether the worker keeps its executors and accepts new ones.
    pub status: WorkerStatus,
    /// The slots whose process is lost and has no daemon to restart it.
    pub lost: BTreeSet<u16>,
    /// The slots held by a process from an earlier cluster epoch. They are unusable until that process is stopped.
    pub kept: BTreeSet<u16>,
}

impl Worker {
    /// Returns the thousandths of the worker's CPU or memory that these amounts take, whichever is higher.
    pub fn load(&self, cpu_percent: u64, memory_mib: u64) -> u64 {
        let share = |used: u64, capacity: u64| used.saturating_mul(1_000) / capacity.max(1);
        share(cpu_percent, self.cpu_percent).max(share(memory_mib, self.memory_mib))
    }

    /// Returns `true` if the slot exists and can run a topology's process.
    pub fn can_run(&self, slot: u16) -> bool {
        slot < self.slots && !self.lost.contains(&slot) && !self.kept.contains(&slot)
    }
}

/// A worker's status, which determines whether it keeps its executors and accepts new ones.
///
/// | Status | Keeps executors | Accepts new executors |
/// |---|---|---|
/// | open | yes | yes |
/// | quarantined | yes | only if they would otherwise be unplaced |
/// | draining | until another slot can take them | no |
/// | not yet reported, suspect, unreachable | yes | no |
/// | left, dead | no | no |
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkerStatus {
    /// The worker is healthy and accepts work.
    Open,
    /// The worker has recently flapped too often, or kept a topology from making progress.
    Quarantined,
    /// An operator is draining the worker.
    Draining,
    /// The worker has not reported since the election. It counts as alive and full until its lease expires.
    Unreported,
    /// The worker has missed heartbeats and is being probed.
    Suspect,
    /// The worker sends no heartbeats, but is not confirmed dead.
    Unreachable,
    /// The worker shut down gracefully.
    Left,
    /// Neither the daemon nor its slots respond.
    Dead,
}

impl WorkerStatus {
    /// Returns `true` if executors may stay on the worker.
    pub const fn keeps_executors(self) -> bool {
        !matches!(self, Self::Left | Self::Dead)
    }

    /// Returns `true` if the worker accepts new executors, if only as a last resort.
    pub const fn accepts_work(self) -> bool {
        matches!(self, Self::Open | Self::Quarantined)
    }

    /// Returns a description to follow the worker's name.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Open => "accepts work",
            Self::Quarantined => "is quarantined",
            Self::Draining => "is being drained",
            Self::Unreported => "has not reported since the leader election, so it gets no new work",
            Self::Suspect => "has missed heartbeats and is being probed",
            Self::Unreachable => "is unreachable: it keeps its executors but gets no new ones",
            Self::Left => "has left",
            Self::Dead => "is dead",
        }
    }
}

/// A topology, as the planner sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Topology {
    /// The version to place.
    pub version: TopologyVersion,
    /// The components, in topological order.
    pub components: Vec<Component>,
    /// The placement options.
    pub options: Options,
    /// Whether to spread the executors evenly, even if that changes valid placements.
    pub evenly: bool,
    /// The current assignment.
    pub current: Option<Assignment>,
}

/// A component and the requirements that all its executors share.
#[derive(Clone, Debug, PartialEq)]
pub struct Component {
    /// The component's ID.
    pub id: ComponentId,
    /// Whether the component is a spout.
    pub spout: bool,
    /// The executors, in ascending order.
    pub executors: Vec<ExecutorId>,
    /// The resources that each executor requests.
    pub needs: Resources,
    /// The tags that a worker must have to run the executors.
    pub tags: BTreeSet<String>,
    /// The incoming edges.
    pub inputs: Vec<Edge>,
    /// The index of the upstream component that is joined to this one by a local or same-key edge. If both components
    /// have the same number of executors, their executors with the same index should share a slot.
    pub behind: Option<usize>,
}

/// An edge that carries rows from one component to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edge {
    /// The index of the upstream component.
    pub from: usize,
    /// The benefit of placing both ends in one process.
    pub weight: u64,
}

/// A topology's placement options.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Options {
    /// The maximum number of slots, or 0 for no limit.
    pub max_slots: u32,
    /// The topologies that must not share a worker with this one.
    pub anti_affinity: BTreeSet<TopologyName>,
    /// Whether CPU requests are a hard limit for placement.
    pub hard_cpu: bool,
    /// Whether memory requests are a hard limit for placement.
    pub hard_memory: bool,
    /// Whether an even spread releases all executors, so that a topology of one slot moves to the best worker.
    pub relocates: bool,
    /// The workers to use only if no other open one has room.
    pub avoided: BTreeSet<WorkerName>,
    /// The components that accept connections, by index. Each has the workers on which its clients expect its executors,
    /// in order. An even spread does not move them.
    pub listeners: BTreeMap<usize, Vec<WorkerName>>,
}

impl Topology {
    /// Creates the planner's view of a validated topology, with no current assignment.
    pub fn new(checked: &Checked, version: TopologyVersion, options: Options) -> Self {
        let order = checked.topological_order();
        let mut places = vec![0; order.len()];
        order.iter().enumerate().for_each(|(place, &index)| places[index] = place);
        let component = |&index: &usize| component(checked, index, &places);
        Self { version, components: order.iter().map(component).collect(), options, evenly: false, current: None }
    }

    /// Returns all executors, each with its component's index.
    pub fn executors(&self) -> impl Iterator<Item = (usize, ExecutorId)> {
        let each =
            |(place, it): (usize, &'_ Component)| it.executors.iter().map(move |&id| (place, id)).collect::<Vec<_>>();
        self.components.iter().enumerate().flat_map(each)
    }

    /// Returns the component that an executor belongs to.
    pub fn component_of(&self, executor: ExecutorId) -> Option<&Component> {
        self.components.iter().find(|it| it.executors.binary_search(&executor).is_ok())
    }

    /// Returns the upstream component whose executors are co-located one-to-one with those of the component at `place`.
    pub fn local_parent(&self, place: usize) -> Option<usize> {
        let component = &self.components[place];
        let as_many = |parent: &usize| self.components[*parent].executors.len() == component.executors.len();
        component.behind.filter(|parent| *parent < place).filter(as_many)
    }

    /// Groups the components into trees of local edges, parents first. Executors with the same index in a tree should
    /// share a slot. A component without local edges forms its own tree.
    pub fn trees(&self) -> Vec<Vec<usize>> {
        let mut trees: Vec<Vec<usize>> = Vec::new();
        let mut tree_of: Vec<usize> = Vec::with_capacity(self.components.len());
        for place in 0..self.components.len() {
            let tree = self.local_parent(place).map_or(trees.len(), |parent| tree_of[parent]);
            tree_of.push(tree);
            match trees.get_mut(tree) {
                Some(members) => members.push(place),
                None => trees.push(vec![place]),
            }
        }
        trees
    }

    /// Returns `true` if the executors differ from those in the current assignment.
    pub fn executors_changed(&self) -> bool {
        let Some(current) = &self.current else { return false };
        let executors = || self.components.iter().flat_map(|it| &it.executors);
        executors().count() != current.places.len() + current.unplaced.len() || !executors().all(|it| current.has(it))
    }

    /// Returns `true` if split units should be rejoined, because an operator has just requested a new placement.
    pub fn should_rejoin_units(&self) -> bool {
        self.evenly || self.executors_changed()
    }

    /// Returns the slot limit, or `usize::MAX` if there is none.
    pub const fn ceiling(&self) -> usize {
        if self.options.max_slots == 0 { usize::MAX } else { self.options.max_slots as usize }
    }
}

fn component(checked: &Checked, index: usize, places: &[usize]) -> Component {
    let declared = checked.component(index);
    let executor = |number| {
        let tasks = checked.tasks_of_executor(index, number);
        ExecutorId { first: tasks.first(), last: tasks.last() }
    };
    let edge = |(input, declared): (usize, &squall_types::topology::Input)| Edge {
        from: places[checked.source(index, input).component],
        weight: weight(&declared.grouping),
    };
    let parent = checked.local_parent(index).map(|source| source.component).or_else(|| checked.same_key_parent(index));
    Component {
        id: declared.id.clone(),
        spout: declared.kind == Kind::Spout,
        executors: (0..declared.parallelism).map(executor).collect(),
        needs: declared.resources,
        tags: declared.tags.iter().cloned().collect(),
        inputs: declared.inputs.iter().enumerate().map(edge).collect(),
        behind: parent.map(|parent| places[parent]),
    }
}

/// Returns the benefit of placing both ends of an edge in one process. It is highest if that keeps the edge's rows in
/// the process, and lowest if the grouping fixes each row's destination anyway.
const fn weight(grouping: &Grouping) -> u64 {
    match grouping {
        Grouping::LocalOrShuffle => 16,
        Grouping::Shuffle | Grouping::None => 8,
        Grouping::Fields(_) | Grouping::PartialKey(_) | Grouping::Direct | Grouping::Custom(_) => 4,
        Grouping::All | Grouping::Global => 2,
    }
}
