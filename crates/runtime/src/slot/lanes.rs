//! The directory of a slot's lanes, with their inboxes and senders.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use squall_component::inbox::{Bound, Inbox};
use squall_component::output::{AckBatch, AckRoutes, Destination, Names, RoutingTable, Senders};
use squall_component::token::Notify;
use squall_engine::nearness::Nearness;
use squall_engine::plan::{Lane, LaneNode, Plan};
use squall_types::cluster::AssignmentVersion;
use squall_types::topology::{Checked, Kind};
use squall_types::{Batch, TaskId};
use tokio::sync::mpsc;

use crate::lane::{LaneEvent, Mailbox, WatermarkSources};
use crate::transport::LaneNumber;

/// The inbox of a lane.
#[derive(Clone)]
pub enum Inlet {
    /// A bolt lane's inbox.
    Batches(Arc<Inbox<Batch>>),
    /// A spout lane's inbox.
    Acks(Arc<Inbox<AckBatch>>),
}

impl Inlet {
    /// Wakes the lane.
    pub fn notify(&self) -> Arc<dyn Notify> {
        match self {
            Self::Batches(inbox) => inbox.clone(),
            Self::Acks(inbox) => inbox.clone(),
        }
    }
}

/// A lane, as seen by the rest of its slot.
pub struct LocalLane {
    /// The lane's number, which is never reused.
    pub number: LaneNumber,
    /// The tasks that the lane runs.
    pub plan: Lane,
    /// The lane's inbox.
    pub inlet: Inlet,
    /// The senders of each of the head's inputs.
    pub senders: Arc<[Arc<Senders>]>,
    /// For each of the head's inputs, the senders whose marks the lane waits for. `None` if the edge closes a cycle.
    pub sources: Vec<Option<WatermarkSources>>,
    /// The lane's mailbox for migration commands.
    pub mailbox: Arc<Mailbox>,
    /// The assignment whose migration created the lane, or zero. If it is not zero, the lane's tasks wait for their
    /// state before they run.
    pub prepared: AssignmentVersion,
    /// Whether all the lane's tasks have left, or the migration that created it was undone.
    ended: AtomicBool,
}

/// The parameters for creating lanes.
pub struct LaneSettings<'a> {
    /// For each component, whether its input edge is local.
    pub local: &'a [bool],
    /// The capacity of each inbox.
    pub bound: Bound,
    /// The channel on which lanes report migration events.
    pub events: &'a mpsc::UnboundedSender<LaneEvent>,
    /// The assignment that prepares the lanes, or zero if they start at once.
    pub prepared: AssignmentVersion,
    /// Whether marks are tracked by task, because tasks can move. A standalone slot tracks them by lane.
    pub by_task: bool,
}

impl LocalLane {
    /// Returns the assignment in which the lane's tasks switch to this slot, or zero if they were here from the start.
    pub fn switch_version(&self) -> AssignmentVersion {
        if self.prepared == AssignmentVersion::ZERO { self.prepared } else { self.prepared.next() }
    }

    /// Returns the node that receives the lane's batches.
    pub fn head(&self) -> &LaneNode {
        &self.plan.nodes[0]
    }

    /// Returns the node of a component, if the lane runs it.
    pub fn node_of(&self, component: usize) -> Option<&LaneNode> {
        self.plan.nodes.iter().find(|node| node.component == component)
    }

    /// Iterates over the tasks of the head and of all chained nodes.
    pub fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.plan.nodes.iter().flat_map(|node| node.tasks.iter().copied())
    }

    /// Returns `true` if the lane receives a task's rows on an input that carries marks.
    pub fn takes_from(&self, task: TaskId) -> bool {
        self.sources.iter().flatten().any(|sources| sources.tasks.binary_search(&task).is_ok())
    }

    /// Marks the lane as ended, so that nothing more is routed to it.
    pub fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    /// Returns `true` if the lane has ended.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    fn has_several_tasks(&self) -> bool {
        self.head().tasks.len() > 1
    }
}

/// All lanes of a slot, by their numbers.
#[derive(Clone, Default)]
pub struct Lanes {
    lanes: Vec<Arc<LocalLane>>,
}

impl Lanes {
    /// Adds the lanes of a plan.
    pub fn add(&mut self, topology: &Checked, plan: &Plan, lane_settings: &LaneSettings<'_>) -> Vec<Arc<LocalLane>> {
        let first = self.lanes.len();
        let number = |at: usize| LaneNumber::of(first + at);
        // All local senders are listed before any lane is created, so that every lane counts and numbers them alike.
        let known = self.iter().map(|lane| (lane.number, &lane.plan));
        let all: Vec<(LaneNumber, &Lane)> =
            known.chain(plan.lanes().iter().enumerate().map(|(at, lane)| (number(at), lane))).collect();
        let made: Vec<Arc<LocalLane>> = plan
            .lanes()
            .iter()
            .enumerate()
            .map(|(at, lane)| Arc::new(make(topology, (number(at), lane), &all, lane_settings)))
            .collect();
        self.lanes.extend(made.iter().cloned());
        made
    }

    /// Iterates over the lanes that have not ended, in order of number.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<LocalLane>> {
        self.lanes.iter().filter(|lane| !lane.has_ended())
    }

    /// Returns a lane, unless it has ended.
    pub fn get(&self, number: LaneNumber) -> Option<&Arc<LocalLane>> {
        self.lanes.get(usize::from(number.0)).filter(|lane| !lane.has_ended())
    }

    /// Returns a lane even if it has ended, because its rows may still be in flight.
    pub fn ever(&self, number: LaneNumber) -> Option<&Arc<LocalLane>> {
        self.lanes.get(usize::from(number.0))
    }

    /// Returns the number of lanes ever created.
    pub fn count(&self) -> usize {
        self.lanes.len()
    }

    /// Counts the barriers that `component` gets from this slot in each checkpoint: one from each local sending lane on
    /// each of its inputs.
    pub fn sending_to(&self, topology: &Checked, component: usize) -> usize {
        let sources = (0..topology.component(component).inputs.len()).map(|input| topology.source(component, input));
        sources.map(|source| self.iter().filter(|lane| lane.node_of(source.component).is_some()).count()).sum()
    }

    /// Returns the ack inboxes of the local spout lanes, with their tasks.
    pub fn ledgers(&self) -> Vec<(Arc<Inbox<AckBatch>>, Vec<u16>)> {
        let ledger = |lane: &Arc<LocalLane>| match &lane.inlet {
            Inlet::Acks(inbox) => Some((inbox.clone(), lane.head().tasks.iter().map(|task| task.get()).collect())),
            Inlet::Batches(_) => None,
        };
        self.iter().filter_map(ledger).collect()
    }

    /// Builds the routes to the slot's own tasks and to the given ledgers. If a task has two lanes, uses the newer one,
    /// unless the migration that created it is still being prepared.
    pub fn routing(
        &self,
        topology: &Checked,
        local: Arc<[bool]>,
        ledgers: Vec<(Arc<Inbox<AckBatch>>, Vec<u16>)>,
        preparing: Option<AssignmentVersion>,
        owns: impl Fn(TaskId) -> bool,
    ) -> RoutingTable {
        let tasks = topology.task_count();
        let mut routing = RoutingTable::new(tasks, local, AckRoutes::new(ledgers, usize::from(tasks)));
        for lane in self.iter().filter(|lane| preparing != Some(lane.prepared)) {
            let Inlet::Batches(inbox) = &lane.inlet else { continue };
            for (at, task) in (0..).zip(&lane.head().tasks).filter(|(_, task)| owns(**task)) {
                let way = Destination {
                    inbox: inbox.clone(),
                    at,
                    shared: lane.has_several_tasks(),
                    nearness: Nearness::Slot,
                    names: Names(Some(lane.senders.clone())),
                };
                routing.set(*task, way);
            }
        }
        routing
    }
}

/// Counts the tasks of all of a component's inputs.
pub fn sending_tasks(topology: &Checked, component: usize) -> u32 {
    let mut tasks = 0;
    for input in 0..topology.component(component).inputs.len() {
        tasks += topology.tasks_of(topology.source(component, input).component).iter().count();
    }

    u32::try_from(tasks).unwrap_or(u32::MAX)
}

fn make(
    topology: &Checked,
    (number, plan): (LaneNumber, &Lane),
    all: &[(LaneNumber, &Lane)],
    lane_settings: &LaneSettings<'_>,
) -> LocalLane {
    let LaneSettings { local, bound, events, prepared, by_task } = *lane_settings;
    let head = plan.nodes[0].component;
    let inlet = match topology.component(head).kind {
        Kind::Spout => Inlet::Acks(Arc::new(Inbox::new(bound))),
        Kind::Bolt => Inlet::Batches(Arc::new(Inbox::new(bound).with_senders(sending_tasks(topology, head)))),
    };
    let mut senders = Vec::new();
    let mut sources = Vec::new();
    for input in 0..topology.component(head).inputs.len() {
        let source = topology.source(head, input).component;
        let part = |(number, lane): &(LaneNumber, &Lane)| {
            let node = lane.nodes.iter().find(|node| node.component == source)?;
            Some((*number, Arc::from(&*node.tasks)))
        };
        let here: Vec<(LaneNumber, Arc<[TaskId]>)> = all.iter().filter_map(part).collect();
        let runs_here = |task: &TaskId| here.iter().any(|(_, tasks)| tasks.contains(task));
        let counts = |task: &TaskId| if local[head] { runs_here(task) } else { true };
        let tasks = if by_task { topology.tasks_of(source).iter().filter(counts).collect() } else { Vec::new() };
        let counted = WatermarkSources { lanes: if by_task { 0 } else { here.len() }, tasks };
        sources.push((!topology.closes_cycle(head, input)).then_some(counted));
        senders.push(Arc::new(Senders::new(here)));
    }
    let mailbox = Arc::new(Mailbox::new(number, inlet.notify(), events.clone()));
    let ended = AtomicBool::new(false);
    LocalLane { number, plan: plan.clone(), inlet, senders: senders.into(), sources, mailbox, prepared, ended }
}
