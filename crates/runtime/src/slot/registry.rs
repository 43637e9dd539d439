//! Collects the metrics and activity of a slot's lanes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard};
use squall_component::clock::Clock;
use squall_component::inbox::{Inbox, Message, Rest};
use squall_component::metrics::{
    ComponentSnapshot, ComponentStatus, InputSnapshot, LaneSnapshot, Latency, NodeMetrics, NodeMetricsExt as _,
    Snapshot, TaskLoad, TaskMetrics, TaskSnapshot, UserMetrics, UserMetricsExt as _,
};
use squall_component::program::{Program, ProgramExt as _};
use squall_types::topology::{Checked, Execution, Input, Kind};
use squall_types::{ComponentId, Mark, TaskId};

use super::lanes::LocalLane;

/// The histogram in which a bolt that runs in another process records its time per row.
const EXECUTE_METRIC: &str = "squall.execute_ns";

/// An inbox of any message type.
pub trait AnyInbox: Send + Sync {
    fn rest(&self) -> Rest;
    fn queued_rows(&self) -> u32;
    fn bound_rows(&self) -> u32;
    fn blocked_ns(&self) -> u64;
    fn close(&self);
}

impl<T: Message + Send> AnyInbox for Inbox<T> {
    fn rest(&self) -> Rest {
        Self::rest(self)
    }
    fn queued_rows(&self) -> u32 {
        Self::queued_rows(self)
    }
    fn bound_rows(&self) -> u32 {
        Self::bound_rows(self)
    }
    fn blocked_ns(&self) -> u64 {
        Self::blocked_ns(self)
    }
    fn close(&self) {
        Self::close(self);
    }
}

/// One component's part in a lane.
pub struct NodeEntry {
    pub component: usize,
    pub tasks: Vec<TaskId>,
    pub metrics: Arc<NodeMetrics>,
    pub chained: bool,
}

impl NodeEntry {
    /// Returns the number of rows received on each input. A chained bolt has only one input, whose count is the number
    /// of executed rows.
    fn taken(&self) -> Vec<u64> {
        if self.chained {
            vec![self.metrics.tasks().iter().map(|task| task.executed).sum()]
        } else {
            self.metrics.taken().collect()
        }
    }

    fn task_loads(&self, is_spout: bool) -> Vec<TaskLoad> {
        let counts = |it: &TaskMetrics| (if is_spout { it.emitted } else { it.executed }, it.busy_ns);
        // The lane waits for this lock, so it is released before the keys are counted.
        let counts: Vec<_> = self.metrics.tasks().iter().map(counts).collect();
        let tasks = self.tasks.iter().copied().zip(counts).enumerate();
        tasks
            .map(|(at, (task, (rows, busy_ns)))| TaskLoad { task, rows, busy_ns, top_key: self.metrics.keys().top(at) })
            .collect()
    }

    /// Returns the nanoseconds that senders have waited for the lane's inbox. This time is attributed only to the
    /// lane's head.
    fn senders_blocked_ns(&self, inbox: &dyn AnyInbox) -> u64 {
        if self.chained { 0 } else { inbox.blocked_ns() }
    }
}

/// A lane.
pub struct LaneEntry {
    pub lane: Arc<LocalLane>,
    pub inbox: Arc<dyn AnyInbox>,
    pub nodes: Vec<NodeEntry>,
}

impl LaneEntry {
    /// Returns `true` if the lane has ended and nothing can change its metrics any more.
    fn is_over(&self) -> bool {
        self.lane.has_ended() && self.nodes.iter().all(|node| Arc::strong_count(&node.metrics) == 1)
    }
}

/// A component's totals from lanes that have ended.
#[derive(Clone, Default)]
struct RetiredTotals {
    total: TaskMetrics,
    /// The number of rows taken from each input.
    taken: Vec<u64>,
    senders_blocked_ns: u64,
    blocked_ns: u64,
}

impl RetiredTotals {
    fn add(&mut self, node: &NodeEntry, inbox: &dyn AnyInbox) {
        for task in node.metrics.tasks().iter() {
            self.total.add(task);
        }
        // An ended lane has no pending roots.
        (self.total.pending, self.total.oldest_pending_ns) = (0, None);
        let taken = node.taken();
        self.taken.resize(self.taken.len().max(taken.len()), 0);
        self.taken.iter_mut().zip(taken).for_each(|(sum, taken)| *sum += taken);
        self.senders_blocked_ns += node.senders_blocked_ns(inbox);
        self.blocked_ns += node.metrics.blocked_ns();
    }
}

/// The live lanes, and the totals of ended ones.
#[derive(Default)]
struct Tables {
    lanes: Vec<Arc<LaneEntry>>,
    /// The totals of lanes that have ended, by component.
    past: Vec<RetiredTotals>,
}

/// The metrics of all lanes. Ended lanes stay in the totals.
pub struct Registry {
    topology: Arc<Checked>,
    clock: Clock,
    user: Vec<UserMetrics>,
    /// The lanes and their totals. The lock lets lanes be added and removed while other threads read.
    tables: RwLock<Tables>,
}

impl Registry {
    /// Creates a registry without lanes.
    pub fn new(program: &Program, clock: Clock, user: &[UserMetrics]) -> Self {
        let past = vec![RetiredTotals::default(); program.topology().components().len()];
        let tables = RwLock::new(Tables { lanes: Vec::new(), past });
        Self { topology: program.shared_topology().clone(), clock, user: user.to_vec(), tables }
    }

    /// Returns the topology, each component's user metrics, and the slot's clock.
    pub fn parts(&self) -> (&Checked, &[UserMetrics], Clock) {
        (&self.topology, &self.user, self.clock)
    }

    /// Adds a lane.
    pub fn add(&self, lane: LaneEntry) {
        lane.nodes.iter().for_each(|node| node.metrics.keys().start(&self.topology, node.component));
        self.tables.write().lanes.push(Arc::new(lane));
    }

    fn read_tables(&self) -> RwLockReadGuard<'_, Tables> {
        self.tables.read()
    }

    fn lanes(&self) -> Vec<Arc<LaneEntry>> {
        self.read_tables().lanes.clone()
    }

    /// Removes ended lanes, and keeps their counts in their components' totals.
    fn clear(&self) {
        if !self.read_tables().lanes.iter().any(|lane| lane.is_over()) {
            return;
        }
        let mut tables = self.tables.write();
        let Tables { lanes, past } = &mut *tables;
        for lane in lanes.extract_if(.., |lane| lane.is_over()) {
            lane.nodes.iter().for_each(|node| past[node.component].add(node, &*lane.inbox));
        }
    }

    /// If every lane is idle, returns a number that changes with every message sent.
    pub fn rest(&self) -> Option<u64> {
        let mut pushed = 0u64;
        for lane in &self.lanes() {
            let rest = lane.inbox.rest();
            if !rest.idle {
                return None;
            }
            pushed = pushed.wrapping_add(rest.pushed);
        }
        Some(pushed)
    }

    /// Returns the number of pending roots of all spouts.
    pub fn pending(&self) -> u64 {
        let lanes = self.lanes();
        let nodes = lanes.iter().flat_map(|lane| &lane.nodes);
        nodes.map(|node| node.metrics.tasks().iter().map(|task| task.pending).sum::<u64>()).sum()
    }

    /// Unblocks all senders and discards their messages, before the lanes end.
    pub fn close(&self) {
        self.lanes().iter().for_each(|lane| lane.inbox.close());
    }

    /// Returns the distinct components whose code is currently running.
    pub fn running(&self) -> Vec<ComponentId> {
        let lanes = self.lanes();
        let nodes = lanes.iter().flat_map(|lane| &lane.nodes).filter(|node| node.metrics.is_running());
        let components: BTreeSet<usize> = nodes.map(|node| node.component).collect();
        components.into_iter().map(|component| self.topology.component(component).id.clone()).collect()
    }

    /// Like `running`, but without spouts, because a spout that blocks in `next` holds no rows in flight.
    pub fn running_bolts(&self) -> Vec<ComponentId> {
        let is_bolt = |id: &ComponentId| {
            self.topology.index_of(id).is_some_and(|index| self.topology.component(index).kind == Kind::Bolt)
        };
        self.running().into_iter().filter(is_bolt).collect()
    }

    /// Returns the components that have held a shared core for more than `longer_than_ns` since the last call, with the
    /// durations.
    pub fn take_stuck(&self, longer_than_ns: u64) -> Vec<(ComponentId, u64)> {
        let now_ns = self.clock.now_ns();
        let lanes = self.lanes();
        let nodes = lanes.iter().flat_map(|lane| &lane.nodes);
        let shares = |node: &&NodeEntry| self.topology.component(node.component).execution != Execution::Blocking;
        nodes
            .filter(shares)
            .map(|node| (node.component, node.metrics.take_held_ns(now_ns)))
            .filter(|(_, ns)| *ns > longer_than_ns)
            .map(|(component, ns)| (self.topology.component(component).id.clone(), ns))
            .collect()
    }

    /// Returns the component with the oldest running call, its tasks in that lane, and the call's age. Blocking spouts
    /// are ignored, because they may wait in `next` on their own thread indefinitely.
    pub fn longest_call(&self) -> Option<(ComponentId, Vec<TaskId>, Duration)> {
        let now_ns = self.clock.now_ns();
        let lanes = self.lanes();
        let nodes = lanes.iter().flat_map(|lane| &lane.nodes);
        let longest = |since: &dyn Fn(&NodeMetrics) -> Option<u64>| {
            let calls = nodes.clone().filter_map(|node| Some((now_ns.saturating_sub(since(&node.metrics)?), node)));
            calls.max_by_key(|(held, _)| *held)
        };
        let (holds, awaits) = (longest(&NodeMetrics::running_since), longest(&NodeMetrics::call_since));
        // Prefer the call that holds a core, because an async call may only be waiting for that core.
        let held = holds.as_ref().map_or(0, |(held, _)| *held);
        let (held, node) = awaits.filter(|(awaited, _)| *awaited / 2 > held).or(holds)?;
        Some((self.topology.component(node.component).id.clone(), node.tasks.clone(), Duration::from_nanos(held)))
    }

    /// A component's tasks.
    pub fn tasks_of(&self, component: &str) -> Vec<TaskId> {
        let index = self.topology.index_of(&component.into());
        index.map_or_default(|index| self.topology.tasks_of(index).iter().collect())
    }

    /// Returns the current metrics.
    pub fn snapshot(&self) -> Snapshot {
        self.read(TaskMetrics::clone)
    }

    /// Like `snapshot`, without per-task metrics, whose histograms are most of the cost with many tasks.
    pub fn totals(&self) -> Snapshot {
        self.read(|_| TaskMetrics::default())
    }

    /// Preserves the problems that tasks currently report, so that closing the tasks does not clear them.
    pub(crate) fn keep_problems(&self) {
        self.user.iter().for_each(UserMetrics::close);
    }

    /// Returns each component's event time, load and health, in declaration order.
    pub(crate) fn statuses(&self) -> Vec<ComponentStatus> {
        let status = |user: &UserMetrics| ComponentStatus {
            // Read this first, so that a failed attempt never appears without its report.
            is_opening: user.is_opening(),
            is_proven: user.is_proven(),
            doubt: user.doubt(),
            report: user.report(),
            issues: user.recent_issues(),
            ..ComponentStatus::default()
        };
        let mut statuses: Vec<_> = self.user.iter().map(status).collect();
        let mut marks = vec![Vec::new(); statuses.len()];
        for node in self.lanes().iter().filter(|lane| !lane.is_over()).flat_map(|lane| &lane.nodes) {
            let times = node.metrics.event_times();
            marks[node.component].push(times.get());
            statuses[node.component].task_times.extend(node.tasks.iter().copied().zip(times.tasks()));
            let is_spout = self.topology.component(node.component).kind == Kind::Spout;
            statuses[node.component].task_loads.extend(node.task_loads(is_spout));
        }
        for (status, marks) in statuses.iter_mut().zip(marks).filter(|(_, marks)| !marks.is_empty()) {
            status.mark = Mark::combine(marks);
        }
        statuses
    }

    fn read(&self, of_task: impl Fn(&TaskMetrics) -> TaskMetrics) -> Snapshot {
        self.clear();
        let now_ns = self.clock.now_ns();
        // Hold the lock, so that no lane moves to the totals of ended lanes while they are summed.
        let tables = self.read_tables();
        let mut components: Vec<ComponentSnapshot> = self
            .topology
            .components()
            .iter()
            .zip(&self.user)
            .zip(&tables.past)
            .map(|((component, user), past)| ComponentSnapshot {
                id: component.id.clone(),
                is_spout: component.kind == Kind::Spout,
                total: past.total.clone(),
                tasks: Vec::new(),
                lanes: Vec::new(),
                inputs: component.inputs.iter().enumerate().map(|(at, it)| input(it, past.taken.get(at))).collect(),
                senders_blocked_ns: past.senders_blocked_ns,
                blocked_ns: past.blocked_ns,
                user: user.snapshot(),
            })
            .collect();
        for lane in &tables.lanes {
            for node in &lane.nodes {
                let component = &mut components[node.component];
                component.inputs.iter_mut().zip(node.taken()).for_each(|(input, taken)| input.taken += taken);
                component.senders_blocked_ns += node.senders_blocked_ns(&*lane.inbox);
                component.blocked_ns += node.metrics.blocked_ns();
                for (id, task) in node.tasks.iter().zip(node.metrics.tasks().iter()) {
                    component.total.add(task);
                    component.tasks.push(TaskSnapshot { task: *id, metrics: of_task(task) });
                }
                component.lanes.push(LaneSnapshot {
                    tasks: node.tasks.clone(),
                    chained: node.chained,
                    queued_rows: if node.chained { 0 } else { lane.inbox.queued_rows() },
                    bound_rows: lane.inbox.bound_rows(),
                    senders_blocked_ns: node.senders_blocked_ns(&*lane.inbox),
                    blocked_ns: node.metrics.blocked_ns(),
                });
            }
        }
        components.iter_mut().for_each(adopt_execute_latency);
        Snapshot { at_ns: now_ns, components }
    }
}

/// Replaces the execute latency with the one that the bolt has measured, if any. Its lane times only the hand-over.
fn adopt_execute_latency(component: &mut ComponentSnapshot) {
    let Some(spread) = component.user.spreads.remove(EXECUTE_METRIC) else { return };
    component.user.histograms.remove(EXECUTE_METRIC);

    component.total.execute = Latency::default();
    for (ns, rows) in spread.values() {
        component.total.execute.record(ns, rows);
    }
}

fn input(input: &Input, taken: Option<&u64>) -> InputSnapshot {
    InputSnapshot { from: input.from.clone(), stream: input.stream.clone(), taken: taken.copied().unwrap_or(0) }
}
