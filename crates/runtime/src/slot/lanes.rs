//! The directory of a slot's lanes, with their inboxes and senders.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use squall_engine::nearness::Nearness;
use squall_engine::plan::{Lane, LaneNode, Plan};
use squall_types::cluster::AssignmentVersion;
use squall_types::topology::{Checked, Kind};
use squall_types::{Batch, TaskId};
use tokio::sync::mpsc;

use crate::inbox::{Bound, Inbox};
use crate::lane::{LaneEvent, Mailbox, WatermarkSources};
use crate::output::{AckBatch, AckRoutes, Destination, Names, RoutingTable, Senders};
use crate::token::Notify;
use crate::transport::LaneNumber;

/// The inbox of a lane.
#[derive(Clone)]
pub enum Inlet {
    /// A bolt's.
    Batches(Arc<Inbox<Batch>>),
    /// A spout's.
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

/// A lane, as the rest of its slot knows it.
pub struct LocalLane {
    /// Its number, for good.
    pub number: LaneNumber,
    /// What it runs.
    pub plan: Lane,
    /// Its inbox.
    pub inlet: Inlet,
    /// By the head's inputs: who sends.
    pub senders: Arc<[Arc<Senders>]>,
    /// By the head's inputs: whose marks count; `None` where the edge closes a cycle.
    pub sources: Vec<Option<WatermarkSources>>,
    /// Where it is told of tasks that move.
    pub mailbox: Arc<Mailbox>,
    /// The assignment that prepared it, if one did: its tasks wait for what they are handed.
    pub prepared: AssignmentVersion,
    /// All its tasks have left, or the change that made it is undone.
    ended: AtomicBool,
}

/// How lanes are made.
pub struct Making<'a> {
    /// By component: whether its rows stay in the slot.
    pub local: &'a [bool],
    /// What an inbox takes.
    pub bound: Bound,
    /// Where lanes say what there is to say of tasks that move.
    pub events: &'a mpsc::UnboundedSender<LaneEvent>,
    /// The assignment that prepares them; zero: they begin at once.
    pub prepared: AssignmentVersion,
    /// Marks count by task, for who sends for which may change; else by lane, in a slot that is alone.
    pub by_task: bool,
}

impl LocalLane {
    /// The assignment that brings its tasks, while others go on: the next behind the one that prepared it. Zero: they were there from the start.
    pub fn comes_by(&self) -> AssignmentVersion {
        if self.prepared == AssignmentVersion::ZERO { self.prepared } else { self.prepared.next() }
    }

    /// What takes batches, and of it what runs here.
    pub fn head(&self) -> &LaneNode {
        &self.plan.nodes[0]
    }

    /// A component's part in it.
    pub fn node_of(&self, component: usize) -> Option<&LaneNode> {
        self.plan.nodes.iter().find(|node| node.component == component)
    }

    /// All its tasks, of the head and of what is chained behind it.
    pub fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.plan.nodes.iter().flat_map(|node| node.tasks.iter().copied())
    }

    /// Whether it takes a task's rows, on an input that marks cross.
    pub fn takes_from(&self, task: TaskId) -> bool {
        self.sources.iter().flatten().any(|sources| sources.tasks.binary_search(&task).is_ok())
    }

    /// Nothing is sent there any more, and it does nothing.
    pub fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    /// Whether nothing is sent there any more.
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
    /// Makes the lanes of a plan, besides those that there are.
    pub fn add(&mut self, topology: &Checked, plan: &Plan, making: &Making<'_>) -> Vec<Arc<LocalLane>> {
        let first = self.lanes.len();
        let number = |at: usize| LaneNumber::of(first + at);
        // All that send here are known before the first is made: they are counted, and numbered alike by all.
        let known = self.iter().map(|lane| (lane.number, &lane.plan));
        let all: Vec<(LaneNumber, &Lane)> =
            known.chain(plan.lanes().iter().enumerate().map(|(at, lane)| (number(at), lane))).collect();
        let made: Vec<Arc<LocalLane>> = plan
            .lanes()
            .iter()
            .enumerate()
            .map(|(at, lane)| Arc::new(make(topology, (number(at), lane), &all, making)))
            .collect();
        self.lanes.extend(made.iter().cloned());
        made
    }

    /// The lanes, by their numbers, that haven't ended.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<LocalLane>> {
        self.lanes.iter().filter(|lane| !lane.has_ended())
    }

    /// A lane that hasn't ended.
    pub fn get(&self, number: LaneNumber) -> Option<&Arc<LocalLane>> {
        self.lanes.get(usize::from(number.0)).filter(|lane| !lane.has_ended())
    }

    /// A lane, also one that has ended: what it sent may still be on its way.
    pub fn ever(&self, number: LaneNumber) -> Option<&Arc<LocalLane>> {
        self.lanes.get(usize::from(number.0))
    }

    /// How many there have ever been.
    pub fn count(&self) -> usize {
        self.lanes.len()
    }

    /// Counts the pairs of an input of `component` and a lane here that sends on it. Each sends one barrier.
    pub fn sending_to(&self, topology: &Checked, component: usize) -> usize {
        let sources = (0..topology.component(component).inputs.len()).map(|input| topology.source(component, input));
        sources.map(|source| self.iter().filter(|lane| lane.node_of(source.component).is_some()).count()).sum()
    }

    /// Where the ledgers of spouts here are.
    pub fn ledgers(&self) -> Vec<(Arc<Inbox<AckBatch>>, Vec<u16>)> {
        let ledger = |lane: &Arc<LocalLane>| match &lane.inlet {
            Inlet::Acks(inbox) => Some((inbox.clone(), lane.head().tasks.iter().map(|task| task.get()).collect())),
            Inlet::Batches(_) => None,
        };
        self.iter().filter_map(ledger).collect()
    }

    /// The ways to the tasks here that the slot owns, and to the ledgers that are given. Of two lanes of a task the later one counts, but for lanes of a change
    /// that is still being prepared.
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

fn make(
    topology: &Checked,
    (number, plan): (LaneNumber, &Lane),
    all: &[(LaneNumber, &Lane)],
    making: &Making<'_>,
) -> LocalLane {
    let Making { local, bound, events, prepared, by_task } = *making;
    let head = plan.nodes[0].component;
    let inlet = match topology.component(head).kind {
        Kind::Spout => Inlet::Acks(Arc::new(Inbox::new(bound))),
        Kind::Bolt => Inlet::Batches(Arc::new(Inbox::new(bound))),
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
