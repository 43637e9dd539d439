//! A validated topology, with its derived task ids and graph structure.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::{self, Edges};
use super::tasks::{Tasks, executor_of_task, executor_task_range};
use super::{Checkpoints, Component, Kind, Topology};
use crate::cluster::ExecutorId;
use crate::{ComponentId, StreamId, TaskId};

/// Identifies one input of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InputRef {
    /// The component's index in the topology.
    pub component: usize,
    /// The input's index in the component.
    pub input: usize,
}

/// Identifies the stream that feeds an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source {
    /// The component's index in the topology.
    pub component: usize,
    /// The stream's index in the component.
    pub stream: usize,
}

/// A valid topology, created by [`Topology::validate`]. Components are identified by their index in declaration order.
///
/// Methods that take an index panic if this topology has no such component, stream or input.
#[derive(Clone, Debug, PartialEq)]
pub struct Checked {
    topology: Topology,
    by_id: BTreeMap<ComponentId, usize>,
    tasks: Vec<Tasks>,
    /// The stream that feeds each input, indexed by component and input.
    sources: Vec<Vec<Source>>,
    /// The inputs that read each stream, indexed by component and stream.
    consumers: Vec<Vec<Vec<InputRef>>>,
    closing: BTreeSet<InputRef>,
    cyclic: Vec<bool>,
    order: Vec<usize>,
}

impl Checked {
    /// Creates a validated topology. `sources` has an entry for each input of each component.
    pub(super) fn new(topology: Topology, sources: Vec<Vec<Source>>) -> Self {
        let components = &topology.components;
        let by_id = components.iter().enumerate().map(|(index, component)| (component.id.clone(), index)).collect();
        let consumers = consumers(components, &sources);
        let edges: Edges = consumers.iter().map(|streams| streams.concat()).collect();
        let spouts = (0..components.len()).filter(|&index| components[index].kind == Kind::Spout);
        let cycles = graph::cycles(&edges, spouts);
        let order = graph::order(&edges, &cycles.closing);
        Self {
            by_id,
            tasks: Tasks::number(components),
            sources,
            consumers,
            closing: cycles.closing,
            cyclic: cycles.cyclic,
            order,
            topology,
        }
    }

    /// Returns the topology as declared.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Returns the declared topology, so that it can be changed and validated again.
    pub fn into_topology(self) -> Topology {
        self.topology
    }

    /// Returns a copy with the given number of executors for each component, and the same tasks. A component keeps its
    /// parallelism if its entry is missing, zero or above its task count.
    #[must_use]
    pub fn with_parallelism(&self, parallelism: &[u32]) -> Self {
        let mut changed = self.clone();
        for (component, executors) in changed.topology.components.iter_mut().zip(parallelism) {
            if (1..=component.tasks).contains(executors) {
                component.parallelism = *executors;
            }
        }
        changed
    }

    /// Returns the components, in declaration order.
    pub fn components(&self) -> &[Component] {
        &self.topology.components
    }

    /// Returns the component at an index.
    pub fn component(&self, index: usize) -> &Component {
        &self.topology.components[index]
    }

    /// Returns a component's index.
    pub fn index_of(&self, id: &ComponentId) -> Option<usize> {
        self.by_id.get(id).copied()
    }

    /// Returns the index of the component that has this [stored name](Component::stored_name).
    pub fn index_of_stored(&self, name: &str) -> Option<usize> {
        self.components().iter().position(|component| component.stored_name() == name)
    }

    /// Returns the total number of tasks.
    pub fn task_count(&self) -> u16 {
        self.tasks.last().map_or(0, |tasks| tasks.last().get())
    }

    /// Returns a component's tasks.
    pub fn tasks_of(&self, component: usize) -> Tasks {
        self.tasks[component]
    }

    /// Returns the component that a task belongs to.
    pub fn component_of(&self, task: TaskId) -> Option<usize> {
        let index = self.tasks.partition_point(|tasks| tasks.last() < task);
        self.tasks.get(index).filter(|tasks| tasks.contains(task)).map(|_| index)
    }

    /// Returns the tasks of one of a component's executors, which are numbered from 0.
    pub fn tasks_of_executor(&self, component: usize, executor: u32) -> Tasks {
        let tasks = self.tasks[component];
        let dealt = executor_task_range(u32::from(tasks.count()), self.component(component).parallelism, executor);
        tasks.slice(dealt)
    }

    /// Returns the topology-wide id of a component's executor, which is numbered as in
    /// [`tasks_of_executor`](Self::tasks_of_executor).
    pub fn executor(&self, component: usize, executor: u32) -> ExecutorId {
        let tasks = self.tasks_of_executor(component, executor);
        ExecutorId { first: tasks.first(), last: tasks.last() }
    }

    /// Returns the number, within its component, of the executor that runs `task`.
    pub fn executor_of(&self, task: TaskId) -> Option<u32> {
        let component = self.component_of(task)?;
        let tasks = self.tasks[component];
        let position = tasks.position(task)?;
        Some(executor_of_task(u32::from(tasks.count()), self.component(component).parallelism, u32::from(position)))
    }

    /// Returns the stream that feeds an input.
    pub fn source(&self, component: usize, input: usize) -> Source {
        self.sources[component][input]
    }

    /// Returns the inputs that subscribe to a stream, in declaration order. The list is empty for an unknown stream.
    pub fn consumers(&self, component: usize, stream: &StreamId) -> &[InputRef] {
        self.component(component).stream_index(stream).map_or(&[], |stream| &self.consumers[component][stream])
    }

    /// Returns `true` if an input closes a cycle. Without these inputs, the graph is acyclic.
    pub fn closes_cycle(&self, component: usize, input: usize) -> bool {
        self.closing.contains(&InputRef { component, input })
    }

    /// Returns `true` if a component is part of a cycle.
    pub fn in_cycle(&self, component: usize) -> bool {
        self.cyclic[component]
    }

    /// Returns the components in topological order, ignoring inputs that close a cycle.
    pub fn topological_order(&self) -> &[usize] {
        &self.order
    }

    /// Returns the reason why the topology cannot run with its checkpoint settings, if there is one.
    pub fn checkpoint_problem(&self) -> Option<String> {
        if self.topology().checkpoints.as_ref()?.interval < Checkpoints::MIN_INTERVAL {
            let shortest = crate::duration::format(Checkpoints::MIN_INTERVAL);
            return Some(format!("the checkpoint interval must be at least {shortest}"));
        }
        let bolt = &self.component((0..self.components().len()).find(|index| self.in_cycle(*index))?).id;
        Some(format!("bolt {bolt:?} is part of a cycle, and checkpoints cannot save rows on a cycle"))
    }
}

fn consumers(components: &[Component], sources: &[Vec<Source>]) -> Vec<Vec<Vec<InputRef>>> {
    let mut consumers: Vec<Vec<Vec<InputRef>>> =
        components.iter().map(|component| vec![Vec::new(); component.streams.len()]).collect();
    for (component, inputs) in sources.iter().enumerate() {
        for (input, source) in inputs.iter().enumerate() {
            consumers[source.component][source.stream].push(InputRef { component, input });
        }
    }
    consumers
}
