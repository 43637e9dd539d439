//! Assigns a slot's tasks to lanes and decides which bolts are chained.
//!
//! A lane runs one component's tasks on one core, plus the bolts chained to them. Blocking and async executors get
//! dedicated lanes.
//!
//! Each slot plans its own executors independently. The topology alone determines which edges can be chained
//! ([`Checked::local_parent`]). If a placement separates any executors on such an edge, the edge is non-local in every
//! slot, which is correct but slower.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::TaskId;
use squall_types::cluster::{ExecutorId, Placement};
use squall_types::topology::{Checked, Component, Execution, Grouping, Kind};

/// The core or thread on which a lane runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// The lane shares this core with other lanes.
    Core(usize),
    /// The lane has a thread of its own.
    Thread,
    /// Runs async calls on this core.
    Async(usize),
}

/// One component's part in a lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaneNode {
    /// The component, by index.
    pub component: usize,
    /// The component's tasks in this lane, in ascending order.
    pub tasks: Vec<TaskId>,
    /// For a chained bolt, the index of the node in this lane that it subscribes to, and the index of the stream.
    pub parent: Option<(usize, usize)>,
}

/// A lane: the head, and the bolts chained behind it, parents first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lane {
    /// The core or thread on which the lane runs.
    pub place: Place,
    /// The lane's nodes, starting with the head.
    pub nodes: Vec<LaneNode>,
}

/// The lanes of a topology's executors in one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    lanes: Vec<Lane>,
    chained: Vec<bool>,
}

impl Plan {
    /// Assigns all of a topology's executors to `cores` cores.
    pub fn new(topology: &Checked, cores: usize) -> Self {
        Self::of(topology, cores, all_executors(topology), &local_edges(topology, None))
    }

    /// Assigns one slot's `executors` to `cores` cores. A component can be chained only if its entry in `local` marks
    /// its input edge as local.
    pub fn for_slot(topology: &Checked, cores: usize, executors: &BTreeSet<ExecutorId>, local: &[bool]) -> Self {
        let here = |component: usize| {
            let all = 0..topology.component(component).parallelism;
            all.filter(|executor| executors.contains(&topology.executor(component, *executor))).collect()
        };
        Self::of(topology, cores, (0..topology.components().len()).map(here).collect(), local)
    }

    fn of(topology: &Checked, cores: usize, here: Vec<Vec<u32>>, local: &[bool]) -> Self {
        let mut dealing = Distribution::new(topology, cores.max(1), here, local);
        for &component in topology.topological_order() {
            dealing.deal(component);
        }
        Self { lanes: dealing.lanes, chained: dealing.chained }
    }

    /// Returns the lanes.
    pub fn lanes(&self) -> &[Lane] {
        &self.lanes
    }

    /// Returns `true` if a bolt runs in the lane of its only input.
    pub fn is_chained(&self, component: usize) -> bool {
        self.chained[component]
    }

    /// Returns each task's lane, node, and position in that node.
    pub fn places(&self) -> BTreeMap<TaskId, (usize, usize, usize)> {
        let mut places = BTreeMap::new();
        for (lane, each) in self.lanes.iter().enumerate() {
            for (node, part) in each.nodes.iter().enumerate() {
                places.extend(part.tasks.iter().enumerate().map(|(at, task)| (*task, (lane, node, at))));
            }
        }
        places
    }
}

fn all_executors(topology: &Checked) -> Vec<Vec<u32>> {
    topology.components().iter().map(|component| (0..component.parallelism).collect()).collect()
}

struct Distribution<'a> {
    topology: &'a Checked,
    cores: usize,
    /// For each component, its executors in this slot.
    here: Vec<Vec<u32>>,
    /// For each component, whether its input edge is local.
    local: &'a [bool],
    next_core: usize,
    /// For each component, the core of its first executor.
    first_core: Vec<usize>,
    chained: Vec<bool>,
    lanes: Vec<Lane>,
    /// The lane and node of each component on each core.
    on_core: BTreeMap<(usize, usize), (usize, usize)>,
}

impl<'a> Distribution<'a> {
    fn new(topology: &'a Checked, cores: usize, here: Vec<Vec<u32>>, local: &'a [bool]) -> Self {
        let components = topology.components().len();
        Self {
            topology,
            cores,
            here,
            local,
            next_core: 0,
            first_core: vec![0; components],
            chained: vec![false; components],
            lanes: Vec::new(),
            on_core: BTreeMap::new(),
        }
    }

    fn deal(&mut self, component: usize) {
        let parent = self.chain_parent(component);
        self.chained[component] = parent.is_some();
        let executors = self.here[component].clone();
        let followed = parent.map(|(parent, _)| parent).or_else(|| self.same_key_parent(component));
        let first = followed.map_or(self.next_core, |parent| self.first_core[parent]);
        self.first_core[component] = first;
        if followed.is_none() {
            self.next_core = (first + executors.len()) % self.cores;
        }
        for (number, executor) in executors.iter().enumerate() {
            let core = (first + number) % self.cores;
            let tasks = self.topology.tasks_of_executor(component, *executor);
            match (self.topology.component(component), parent) {
                (Component { kind: Kind::Bolt, execution: Execution::Blocking, .. }, _) => {
                    self.add_lane(Place::Thread, component, tasks.iter().collect());
                }
                (Component { execution: Execution::Async { .. }, .. }, _) => {
                    self.add_lane(Place::Async(core), component, tasks.iter().collect());
                }
                (_, parent) => self.share(component, core, parent, tasks.iter()),
            }
        }
    }

    /// Puts tasks into the component's lane on a core, behind its parent if it is chained.
    fn share(
        &mut self,
        component: usize,
        core: usize,
        parent: Option<(usize, usize)>,
        tasks: impl Iterator<Item = TaskId>,
    ) {
        let known = self.on_core.get(&(component, core)).copied();
        let (lane, node) = known.unwrap_or_else(|| match parent {
            None => (self.add_lane(Place::Core(core), component, Vec::new()), 0),
            Some((parent, stream)) => {
                let (lane, parent) = self.on_core[&(parent, core)];
                let nodes = &mut self.lanes[lane].nodes;
                nodes.push(LaneNode { component, tasks: Vec::new(), parent: Some((parent, stream)) });
                (lane, nodes.len() - 1)
            }
        });
        self.on_core.insert((component, core), (lane, node));
        self.lanes[lane].nodes[node].tasks.extend(tasks);
    }

    fn add_lane(&mut self, place: Place, component: usize, tasks: Vec<TaskId>) -> usize {
        self.lanes.push(Lane { place, nodes: vec![LaneNode { component, tasks, parent: None }] });
        self.lanes.len() - 1
    }
}

/// Returns for each component whether its input edge is local. The topology must allow it, and any placement must keep
/// the executors of both ends together in every slot.
pub fn local_edges(topology: &Checked, placement: Option<&Placement>) -> Vec<bool> {
    let together = |component: usize, parent: usize| {
        let places = |component: usize, executor: u32| {
            let id = topology.executor(component, executor);
            placement.and_then(|placement| placement.slot_of(id.first))
        };
        let mut executors = 0..topology.component(component).parallelism;
        executors.all(|executor| places(component, executor) == places(parent, executor))
    };
    let local =
        |component: usize| topology.local_parent(component).is_some_and(|source| together(component, source.component));
    (0..topology.components().len()).map(local).collect()
}

impl Distribution<'_> {
    /// Returns the component and stream to which a bolt is chained, if any.
    ///
    /// Chained executors with the same index share a core. Unless the grouping is local-or-shuffle, the executors must
    /// also cover the cores evenly. Otherwise, a sequence of heavy bolts could all run on one core.
    fn chain_parent(&self, component: usize) -> Option<(usize, usize)> {
        let source = self.topology.local_parent(component).filter(|_| self.local[component])?;
        let executors = &self.here[component];
        let covers = executors.len().is_multiple_of(self.cores);
        let grouping = &self.topology.component(component).inputs[0].grouping;
        let alike = *executors == self.here[source.component] && !executors.is_empty();
        (alike && (covers || *grouping == Grouping::LocalOrShuffle)).then_some((source.component, source.stream))
    }

    /// Returns the upstream component that is partitioned by the same key as a bolt, if the bolt should share its
    /// cores. This requires the executors of both to cover the cores evenly.
    fn same_key_parent(&self, component: usize) -> Option<usize> {
        let (parent, executors) = (self.topology.same_key_parent(component)?, &self.here[component]);
        (*executors == self.here[parent] && executors.len().is_multiple_of(self.cores)).then_some(parent)
    }
}

#[cfg(test)]
mod tests;
