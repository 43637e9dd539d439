//! Groups components into units that scale together, and predicts a unit's load at any parallelism.

use std::collections::BTreeMap;

use squall_types::topology::{Checked, Grouping, Kind, executor_task_range};

use super::load::Load;
use super::{Policy, TARGET};

/// No more executors are added if the load is already within this factor of the lowest achievable load.
const CLOSE_ENOUGH: f64 = 1.1;
/// A load up to this is accepted if the target would take half as many executors again.
const ACCEPTABLE: f64 = 0.85;

/// The edges along which components share a lane whenever their parallelism is equal.
#[derive(Clone, Debug)]
pub(super) struct Chains {
    parents: Vec<Option<usize>>,
    /// For each component, the first component of the tree that these edges connect it to.
    roots: Vec<usize>,
}

impl Chains {
    pub fn of(topology: &Checked) -> Self {
        let count = topology.components().len();
        let equal = topology.with_parallelism(&vec![1; count]);
        let parents: Vec<_> = (0..count).map(|index| equal.local_parent(index).map(|it| it.component)).collect();
        let mut roots: Vec<_> = (0..count).collect();
        for &index in topology.topological_order() {
            roots[index] = parents[index].map_or(index, |parent| roots[parent]);
        }
        Self { parents, roots }
    }

    /// Returns the units in topological order. A chain is split where the parallelism or the range changes.
    pub fn units(&self, topology: &Checked, policy: &Policy, load: &Load) -> Vec<Unit> {
        let size = |index: usize| {
            let component = topology.component(index);
            (component.parallelism, policy.ranges.get(&component.id))
        };
        let (mut units, mut unit_of) = (Vec::<Unit>::new(), vec![0; self.parents.len()]);
        for &index in topology.topological_order() {
            let parent = self.parents[index].filter(|parent| size(*parent) == size(index));
            unit_of[index] = parent.map_or(units.len(), |parent| unit_of[parent]);
            if parent.is_none() {
                units.push(Unit::new(topology, index, load));
            }
            let unit = &mut units[unit_of[index]];
            unit.members.push(index);
            unit.tasks = unit.tasks.min(topology.component(index).tasks);
        }
        for (index, component) in topology.components().iter().enumerate() {
            let in_tree = |(number, unit): &(usize, &mut Unit)| {
                *number != unit_of[index] && self.roots[unit.root()] == self.roots[index]
            };
            for (_, unit) in units.iter_mut().enumerate().filter(in_tree) {
                unit.neighbours.entry(component.parallelism).or_default().push(index);
            }
        }
        units
    }
}

/// Components that share their lanes, and keep the same parallelism.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    /// The components, parents first.
    pub members: Vec<usize>,
    pub executors: u32,
    /// The lowest task count of any member.
    pub tasks: u32,
    /// Each task's share of the work. Empty if rows can go to any task, so that the work is spread evenly.
    pub shares: Vec<f64>,
    /// The other components that share the unit's lanes when it has a given parallelism.
    neighbours: BTreeMap<u32, Vec<usize>>,
}

impl Unit {
    fn new(topology: &Checked, root: usize, load: &Load) -> Self {
        let (component, weights) = (topology.component(root), &load.components[root].weights);
        let is_open = |it: &Grouping| matches!(it, Grouping::Shuffle | Grouping::LocalOrShuffle | Grouping::None);
        let is_even = component.kind == Kind::Bolt && component.inputs.iter().all(|input| is_open(&input.grouping));
        let sum: f64 = weights.iter().sum();
        let shares = if is_even || sum <= 0.0 { Vec::new() } else { weights.iter().map(|it| it / sum).collect() };
        let (executors, tasks) = (component.parallelism, component.tasks);
        Self { members: Vec::new(), executors, tasks, shares, neighbours: BTreeMap::new() }
    }

    pub fn root(&self) -> usize {
        self.members[0]
    }

    /// Returns the unit's part of `work`, which is indexed by component.
    pub fn work(&self, work: &[f64]) -> f64 {
        self.members.iter().map(|index| work[*index]).sum()
    }

    /// Returns the busiest executor's share of the work. Executors get ranges of tasks, so this accounts for skew, for
    /// idle partitions, and for task counts that the parallelism does not divide.
    pub fn peak(&self, executors: u32) -> f64 {
        if self.shares.is_empty() {
            return 1.0 / f64::from(executors);
        }
        let tasks = self.shares.len() as u32;
        let of_executor = |executor| {
            let positions = executor_task_range(tasks, executors, executor);
            self.shares[positions.start as usize..positions.end as usize].iter().sum::<f64>()
        };
        (0..executors).map(of_executor).fold(0.0, f64::max)
    }

    /// Returns the load of the busiest executor's lane, if the unit had this many executors.
    pub fn utilization(&self, work: &[f64], executors: u32) -> f64 {
        let shared: f64 = self.neighbours.get(&executors).into_iter().flatten().map(|index| work[*index]).sum();
        self.work(work) * self.peak(executors) + shared / f64::from(executors)
    }

    /// Returns the lowest parallelism up to `most` that meets the target load. If none does, returns the lowest that
    /// comes closest.
    pub fn size(&self, work: &[f64], most: u32) -> u32 {
        let slack = if self.shares.is_empty() { 1.0 } else { CLOSE_ENOUGH };
        // The margin keeps rounding errors from adding an executor.
        let goal = (self.utilization(work, most) * slack).max(TARGET) * 1.01;
        let least = ((self.work(work) / goal) as u32).clamp(1, most);
        let size = (least..most).find(|executors| self.utilization(work, *executors) <= goal).unwrap_or(most);

        // Tasks cannot be divided. With 12 of them, 7 to 11 executors are no better than 6.
        let mut much_smaller = 1..=(size * 2 / 3).min(size.saturating_sub(2));
        much_smaller.find(|executors| self.utilization(work, *executors) <= ACCEPTABLE).unwrap_or(size)
    }
}
