//! Builds runnable lanes from a program and a plan.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use squall_component::clock::{Clock, nanos};
use squall_component::inbox::{Inbox, WakeReceiver};
use squall_component::metrics::{NodeMetrics, UserMetrics, UserMetricsExt as _};
use squall_component::output::{
    AckBatch, AckOut, Edge, Feedback, OutStream, Outputs, RouteSubscriber, Router, RoutingTable, SharedRoutes,
    Subscribed,
};
use squall_component::program::{CellParts, CodeKind, Program, ProgramExt as _, StartError};
use squall_component::rejected::{HeldAcks, Keeper};
use squall_component::sink::SinkFactory;
use squall_component::source::SourceRegistry;
use squall_component::spout_task::SpoutCell;
use squall_component::task::{FencingExt as _, Sleeper, SleeperExt as _, TaskInfo};
use squall_component::token::Returns;
use squall_engine::edges::EdgeIds;
use squall_engine::groups::{KeyGroups, PartialKey};
use squall_engine::plan::Place as LanePlace;
use squall_engine::shuffle::Shuffler;
use squall_state::{Pool, TaskState};
use squall_types::cluster::AssignmentVersion;
use squall_types::topology::{Component, Config, Execution, Grouping, Input, Kind};
use squall_types::{Batch, ComponentId, Schema, TaskId};
use tokio::sync::watch;

use super::incarnation::{IdSpace, mix};
use super::lanes::{Inlet, LocalLane};
use super::options::Options;
use super::registry::{AnyInbox, LaneEntry, NodeEntry, Registry};
use super::start::{Prepared, run};
use crate::control::{Control, Phase};
use crate::lane::{
    AsyncHead, BatchInput, BoltHead, Chain, Intake, Lane, LaneCheckpoints, Marks, Node, SinkHead, SinkParts, SpoutHead,
    TaskCell, Tick, Transfer,
};

/// Under simulated time, a spout that always has more rows is called at this interval, because that time advances only
/// while every lane waits.
const SIMULATED_PACE_NS: u64 = 1_000_000;

/// The future that runs a lane, from preparing its components to cleaning them up.
pub type LaneFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A lane, ready to be driven.
pub struct Assembled {
    pub place: LanePlace,
    pub future: LaneFuture,
}

/// Builds a slot's lanes, at its start and later, from the parts that they all share.
pub struct Assembler {
    program: Program,
    options: Options,
    clock: Clock,
    state: Arc<Pool>,
    control: Arc<Control>,
    shared_routes: Arc<SharedRoutes>,
    user_metrics: Vec<UserMetrics>,
    configs: Vec<Arc<Config>>,
    sources: Arc<SourceRegistry>,
    keeper: Option<Keeper>,
    directory: Arc<[(ComponentId, Box<[TaskId]>)]>,
}

/// The start-up values of new lanes: a channel to report readiness, a guard that their threads hold, and the IDs that
/// distinguish them from earlier lanes.
pub struct Starting {
    pub prepared: Prepared,
    pub running: watch::Receiver<()>,
    pub id_space: IdSpace,
}

impl Assembler {
    /// Creates an assembler for a program. Its lanes find each other through the shared routing table.
    pub fn new(
        program: &Program,
        options: &Options,
        clock: Clock,
        state: Arc<Pool>,
        control: Arc<Control>,
        shared_routes: Arc<SharedRoutes>,
    ) -> Self {
        let topology = program.topology();
        let configs = topology.components().iter().map(|component| Arc::new(settings(program, component)));
        let tasks_of =
            |(index, component): (usize, &Component)| (component.id.clone(), topology.tasks_of(index).iter().collect());

        let metrics_of = |component: &Component| {
            let carried = program.kept_spouts().carry_metrics_over(&component.id, &control.failed);
            carried.unwrap_or_else(|| UserMetrics::new(control.failed.clone()))
        };
        let user_metrics: Vec<_> = topology.components().iter().map(metrics_of).collect();
        program.participant().iter().for_each(|participant| participant.watch(&user_metrics));

        let resumption = program.participant().map(|participant| participant.resumption(topology));
        let keeper = program
            .store()
            .and_then(|it| Keeper::new(it.clone(), program.shared_topology().clone(), resumption, clock));
        if let Some((participant, keeper)) = program.participant().zip(keeper.clone()) {
            participant.add_keeper(keeper);
        }

        Self {
            keeper,
            directory: topology.components().iter().enumerate().map(tasks_of).collect(),
            configs: configs.collect(),
            sources: Arc::new(SourceRegistry::new(
                program.store().cloned(),
                control.failed.subscribe(),
                program.participant().cloned(),
            )),
            user_metrics,
            program: program.clone(),
            options: options.clone(),
            clock,
            state,
            control,
            shared_routes,
        }
    }

    /// Returns the shared state of the slot's sources.
    pub fn sources(&self) -> &SourceRegistry {
        &self.sources
    }

    /// Returns the slot's keeper of rejected records, if the topology keeps them.
    pub fn keeper(&self) -> Option<&Keeper> {
        self.keeper.as_ref()
    }

    /// Creates the registry for this assembler's lanes.
    pub fn registry(&self) -> Registry {
        Registry::new(&self.program, self.clock, &self.user_metrics)
    }

    /// Builds lanes and their registry entries. The routing table must already list them.
    ///
    /// # Errors
    /// Fails if a custom grouping has no code.
    pub fn assemble(
        &self,
        lanes: &[Arc<LocalLane>],
        starting: &Starting,
    ) -> Result<Vec<(Assembled, LaneEntry)>, StartError> {
        lanes
            .iter()
            .map(|lane| {
                self.control.register_lane(lane.mailbox.clone());
                let (future, entry) = self.lane(lane, starting)?;
                Ok((Assembled { place: lane.plan.place, future }, entry))
            })
            .collect()
    }

    fn lane(&self, lane: &Arc<LocalLane>, starting: &Starting) -> Result<(LaneFuture, LaneEntry), StartError> {
        let head = lane.head().component;
        let returns = Arc::new(Returns::new(lane.mailbox.clone()));
        let (subscriber, routing) = RouteSubscriber::new(self.shared_routes.clone());
        let mut nodes = Vec::new();
        let mut entries = Vec::new();
        for at in 0..lane.plan.nodes.len() {
            let (node, entry) = self.node(lane, at, &routing, starting.id_space)?;
            nodes.push(node);
            entries.push(entry);
        }
        let parents = lane.plan.nodes.iter().map(|node| node.parent).collect();
        let intakes = (0..lane.senders.len()).map(|input| self.intake(lane, input)).collect();
        if let Some(keeper) = &self.keeper {
            keeper.add_lane(&(lane.mailbox.clone() as _));
        }
        let held = self.keeper.clone().filter(|keeper| !keeper.has_checkpoints()).map(HeldAcks::new);
        let acks = AckOut::new(routing.acks.clone()).holding(held);
        let chain = Chain::new(nodes, parents, intakes, acks, returns, self.clock).following(subscriber, &routing);
        let ticks = self.ticks(lane);
        let prepared = starting.prepared.clone();
        let waiting = if lane.prepared == AssignmentVersion::ZERO { BTreeSet::new() } else { lane.tasks().collect() };
        let transfer = Transfer::new(lane.mailbox.clone(), waiting);
        let (control, checkpoints) = (self.control.clone(), self.checkpoints(lane));
        let (future, inbox): (LaneFuture, Arc<dyn AnyInbox>) = match (&lane.inlet, self.program.code(head)) {
            (Inlet::Acks(inbox), CodeKind::Spout(make, _)) => {
                let cells = self.cells(lane, inbox, make.as_ref(), &entries[0].metrics, starting);
                let head = SpoutHead::new(inbox.clone(), cells, &control);
                let lane = Lane::new(head, chain, control, ticks, transfer).with_checkpoints(checkpoints);
                (Box::pin(run(lane, prepared)), inbox.clone())
            }
            (Inlet::Batches(inbox), CodeKind::Bolt(_)) => {
                let followers = self.sources.followers(self.program.topology(), head, lane.number.0);
                let head = match self.program.topology().component(head).execution {
                    Execution::Blocking if checkpoints.is_some() => BoltHead::blocking(self.input(lane, inbox)),
                    _ => BoltHead::new(self.input(lane, inbox)),
                };
                let lane = Lane::new(head, chain, control, ticks, transfer).with_checkpoints(checkpoints);
                (Box::pin(run(lane.with_followers(followers), prepared)), inbox.clone())
            }
            (Inlet::Batches(inbox), CodeKind::Async(factory)) => {
                let calls = match self.program.topology().component(head).execution {
                    Execution::Async { in_flight, ordered } => (in_flight as usize, ordered),
                    Execution::Sync | Execution::Blocking => (1, true),
                };
                let infos = lane.head().tasks.iter().map(|task| self.info(lane, head, *task)).collect();
                let head =
                    AsyncHead::new(self.input(lane, inbox), infos, factory.clone(), entries[0].metrics.clone(), calls);
                let lane =
                    run(Lane::new(head, chain, control, ticks, transfer).with_checkpoints(checkpoints), prepared);
                // Lift tokio's cooperative budget. All calls share one tokio task, so it would let only 128 of them
                // finish per turn.
                (Box::pin(tokio::task::coop::unconstrained(lane)), inbox.clone())
            }
            (Inlet::Batches(inbox), CodeKind::Sink(factory)) => {
                let head = SinkHead::new(self.input(lane, inbox), self.sink_parts(lane, factory));
                let lane = Lane::new(head, chain, control, ticks, transfer).with_checkpoints(checkpoints);
                (Box::pin(run(lane, prepared)), inbox.clone())
            }
            _ => unreachable!("a lane's inbox is made by its component's kind"),
        };
        Ok((future, LaneEntry { lane: lane.clone(), inbox, nodes: entries }))
    }

    /// Registers a lane with the slot's participant, if the topology takes checkpoints.
    fn checkpoints(&self, lane: &LocalLane) -> Option<LaneCheckpoints> {
        let (participant, topology) = (self.control.participant.clone()?, self.program.shared_topology().clone());
        let head = (topology.component(lane.head().component).id.clone(), lane.head().tasks[0]);
        let inbox = match &lane.inlet {
            Inlet::Batches(inbox) => Some(inbox.clone()),
            Inlet::Acks(_) => None,
        };
        let status = participant.add_lane(head, inbox, lane.mailbox.clone());
        Some(LaneCheckpoints { participant, status, topology, owns_thread: !self.options.one_thread })
    }

    /// Returns the spouts whose rows can reach a component.
    fn upstream_spouts(&self, component: usize) -> Vec<usize> {
        let topology = self.program.topology();
        let mut upstream = BTreeSet::new();
        let mut unvisited = vec![component];
        while let Some(component) = unvisited.pop() {
            let inputs = 0..topology.component(component).inputs.len();
            let senders = inputs.map(|input| topology.source(component, input).component);
            unvisited.extend(senders.filter(|sender| upstream.insert(*sender)));
        }
        upstream.into_iter().filter(|component| topology.component(*component).kind == Kind::Spout).collect()
    }

    /// Returns the spout tasks whose roots can time out while a component holds its rows.
    fn tracking_tasks(&self, component: usize) -> impl Iterator<Item = TaskId> {
        let spouts = self.upstream_spouts(component).into_iter().filter(|_| self.tracked());
        spouts.flat_map(|spout| self.program.topology().tasks_of(spout).iter())
    }

    fn sleeper(&self, component: usize) -> Sleeper {
        let declared = self.program.topology().component(component);
        if declared.kind == Kind::Spout || declared.execution != Execution::Blocking {
            return Sleeper::default();
        }

        let spouts: Vec<_> = self.tracking_tasks(component).collect();
        let control = self.control.clone();
        let routes = self.shared_routes.clone();
        Sleeper::new(move || {
            // The lane's own buffer of acks is not sent until the bolt's call returns.
            let mut acks = AckOut::new(routes.now().acks.clone());
            spouts.iter().for_each(|spout| acks.extend(AckBatch::stall_marker(*spout)));
            acks.flush(0, None, WakeReceiver::Now);

            control.phase() != Phase::Stopping
        })
    }

    fn sink_parts(&self, lane: &LocalLane, factory: &SinkFactory) -> SinkParts {
        let (topology, head) = (self.program.topology(), lane.head());
        let spouts = self.upstream_spouts(head.component);
        let sources = spouts.into_iter().filter(|_| topology.topology().checkpoints.is_some());
        SinkParts {
            factory: factory.clone(),
            infos: head.tasks.iter().map(|task| self.info(lane, head.component, *task)).collect(),
            schemas: (0..lane.senders.len()).map(|input| self.intake(lane, input).schema).collect(),
            spouts: self.tracking_tasks(head.component).collect(),
            sources: sources.map(|source| self.sources.get(topology.component(source).stored_name())).collect(),
            store: self.sources.store(),
            pool: self.state.clone(),
            timeout_ns: nanos(topology.topology().message_timeout),
            simulated: self.options.one_thread,
        }
    }

    fn info(&self, lane: &LocalLane, component: usize, task: TaskId) -> TaskInfo {
        let topology = self.program.shared_topology();
        let tasks = topology.tasks_of(component);
        TaskInfo {
            component: topology.component(component).id.clone(),
            task,
            index: tasks.position(task).map_or(0, usize::from),
            tasks: usize::from(tasks.count()),
            directory: self.directory.clone(),
            topology: Some(topology.clone()),
            config: self.configs[component].clone(),
            streams: topology.component(component).streams.clone().into(),
            keeps: topology.component(component).keeps.clone().into(),
            keying: Arc::new(topology.keying(component)),
            tracked: self.tracked(),
            checkpoints: topology.topology().checkpoints.is_some(),
            fencing: self.control.fencing.since(lane.switch_version().get()),
            sleeper: self.sleeper(component),
            rebuild: self.control.participant.as_ref().and_then(|it| it.generation().rebuild_part(topology, component)),
            keeper: self.keeper.clone(),
        }
    }

    fn node(
        &self,
        lane: &LocalLane,
        at: usize,
        routing: &RoutingTable,
        id_space: IdSpace,
    ) -> Result<(Node, NodeEntry), StartError> {
        let part = &lane.plan.nodes[at];
        let inputs = if at == 0 { self.program.topology().component(part.component).inputs.len() } else { 0 };
        let metrics = NodeMetrics::with_inputs(part.tasks.len(), inputs);
        let user = self.user_metrics[part.component].for_lane(lane.number.0);
        let outputs = self.outputs(lane, at, routing, id_space)?;
        let factory = match self.program.code(part.component) {
            CodeKind::Bolt(factory) => Some(factory.clone()),
            _ => None,
        };
        let groups = self.program.topology().topology().key_groups;
        let cells = factory.iter().flat_map(|factory| {
            part.tasks.iter().map(|task| {
                let state = TaskState::new(self.state.clone(), groups, mix(id_space.seed, u64::from(task.get())));
                TaskCell::new(self.info(lane, part.component, *task), factory(), state)
            })
        });
        let number = u16::try_from(at).expect("a lane has fewer nodes than the topology components");
        let id = self.program.topology().component(part.component).id.clone();
        let mut node = Node::new((id, number), cells.collect(), outputs, factory.clone(), (metrics.clone(), user));
        let declared = self.program.topology().component(part.component);
        if !declared.keeps.is_empty() {
            node.inputs.clone_from(&declared.inputs);
        }
        if self.program.topology().component(part.component).execution == Execution::Blocking {
            node.set_blocking();
        }
        Ok((node, NodeEntry { component: part.component, tasks: part.tasks.clone(), metrics, chained: at > 0 }))
    }

    fn tracked(&self) -> bool {
        self.program.topology().topology().is_tracked()
    }

    fn outputs(
        &self,
        lane: &LocalLane,
        at: usize,
        routing: &RoutingTable,
        id_space: IdSpace,
    ) -> Result<Outputs, StartError> {
        let nodes = &lane.plan.nodes;
        let part = &nodes[at];
        let component = self.program.topology().component(part.component);
        let sources: Arc<[TaskId]> = part.tasks.clone().into();
        let mut streams = Vec::new();
        for (number, stream) in component.streams.iter().enumerate() {
            let takes = |node: &squall_engine::plan::LaneNode| node.parent == Some((at, number));
            let chained: Vec<usize> = (0..nodes.len()).filter(|node| takes(&nodes[*node])).collect();
            let mut edges = Vec::new();
            for consumer in self.program.topology().consumers(part.component, &stream.id) {
                if !chained.iter().any(|node| nodes[*node].component == consumer.component) {
                    edges.push(self.edge(
                        lane,
                        &sources,
                        part.component,
                        (consumer.component, consumer.input),
                        routing,
                    )?);
                }
            }
            let schema = Arc::new(Schema::new(component.id.clone(), stream.id.clone(), stream.fields.clone()));
            streams.push(OutStream::new(schema, stream.direct, edges, chained));
        }
        let key = mix(id_space.seed, u64::from(lane.number.0) << 32 | at as u64);
        let mut outputs = Outputs::new(streams, EdgeIds::new(key), self.tracked(), sources);
        outputs.tap = self.options.tap.clone();
        outputs.live = self.user_metrics[part.component].live().clone();
        Ok(outputs)
    }

    fn edge(
        &self,
        lane: &LocalLane,
        sources: &Arc<[TaskId]>,
        source: usize,
        (component, input): (usize, usize),
        routing: &RoutingTable,
    ) -> Result<Edge, StartError> {
        let topology = self.program.topology();
        let declared = &topology.component(component).inputs[input];
        let tasks: Arc<[TaskId]> = topology.tasks_of(component).iter().collect();
        let router = self.router((source, sources[0]), component, declared, &tasks)?;
        let subscribed = Subscribed {
            component,
            input: number(input),
            grouping: declared.grouping.clone(),
            width: number(fields(topology, source, declared).len()),
            tasks,
            lane: lane.number,
            prepared: lane.prepared,
            sources: sources.clone(),
            feedback: topology.closes_cycle(component, input).then(|| self.control.clone() as Arc<dyn Feedback>),
        };
        Ok(Edge::new(router, subscribed, routing))
    }

    fn router(
        &self,
        (source, sender): (usize, TaskId),
        component: usize,
        input: &Input,
        tasks: &[TaskId],
    ) -> Result<Router, StartError> {
        let topology = self.program.topology();
        let groups = || KeyGroups::new(topology.topology().key_groups, number(tasks.len()));
        let positions = |key: &squall_types::topology::Fields| {
            let all = fields(topology, source, input);
            key.iter().map(|name| number(all.position(name).expect("validation has found the field"))).collect()
        };
        Ok(match &input.grouping {
            Grouping::Shuffle | Grouping::None | Grouping::LocalOrShuffle => {
                Router::Shuffle(Shuffler::new(tasks.len()))
            }
            Grouping::Fields(key) => Router::Fields { positions: positions(key), groups: groups() },
            Grouping::PartialKey(key) => {
                Router::PartialKey { positions: positions(key), choice: PartialKey::new(groups()) }
            }
            Grouping::All => Router::All,
            Grouping::Global => Router::Global,
            Grouping::Direct => Router::Direct,
            Grouping::Custom(name) => {
                let make = self.program.grouping(name).ok_or_else(|| StartError::NoGrouping {
                    component: topology.component(component).id.clone(),
                    name: name.to_string(),
                })?;
                let mut grouping = make();
                let senders = topology.tasks_of(source);
                grouping.set_sender(senders.position(sender).map_or(0, usize::from), usize::from(senders.count()));
                grouping.prepare(tasks);
                Router::Custom(grouping)
            }
        })
    }

    fn intake(&self, lane: &LocalLane, input: usize) -> Intake {
        let topology = self.program.topology();
        let source = topology.source(lane.head().component, input);
        let from = topology.component(source.component);
        let stream = &from.streams[source.stream];
        let schema = Arc::new(Schema::new(from.id.clone(), stream.id.clone(), stream.fields.clone()));
        Intake::new(schema, lane.senders[input].clone())
    }

    fn input(&self, lane: &LocalLane, inbox: &Arc<Inbox<Batch>>) -> BatchInput {
        let closes = |input| self.program.topology().closes_cycle(lane.head().component, input);
        BatchInput::new(inbox.clone(), Marks::new(lane.sources.clone()), (0..lane.sources.len()).map(closes).collect())
    }

    fn ticks(&self, lane: &LocalLane) -> Vec<Tick> {
        let every = |component: usize| self.program.topology().component(component).tick;
        lane.plan
            .nodes
            .iter()
            .enumerate()
            .filter_map(|(node, part)| every(part.component).map(|every| (node, every)))
            .map(|(node, every)| {
                let every_ns = u64::try_from(every.as_nanos()).unwrap_or(u64::MAX).max(1);
                Tick { node, every_ns, next_ns: every_ns }
            })
            .collect()
    }

    fn cells(
        &self,
        lane: &LocalLane,
        inbox: &Arc<Inbox<AckBatch>>,
        make: &(dyn Fn(CellParts, bool) -> Box<dyn SpoutCell> + Send + Sync),
        metrics: &Arc<NodeMetrics>,
        starting: &Starting,
    ) -> Vec<Box<dyn SpoutCell>> {
        let topology = self.program.topology().topology();
        let part = lane.head();
        let own_thread =
            topology.components[part.component].execution == Execution::Blocking && !self.options.one_thread;
        let timeout_ns = u64::try_from(topology.message_timeout.as_nanos()).unwrap_or(u64::MAX);
        let tracking = self.tracked().then_some((timeout_ns, topology.max_spout_pending as usize));
        let is_kept = topology.keeps_acks() && matches!(self.program.code(part.component), CodeKind::Spout(_, false));
        let cell = |(index, task): (usize, &TaskId)| {
            let parts = CellParts {
                info: self.info(lane, part.component, *task),
                index: number(index),
                tracking,
                lane: inbox.clone(),
                metrics: metrics.clone(),
                user_metrics: self.user_metrics[part.component].for_lane(lane.number.0),
                tap: self.options.tap.clone(),
                pace_ns: if self.options.one_thread { SIMULATED_PACE_NS } else { 0 },
                id_space: starting.id_space.of(lane.number, *task),
                running: starting.running.clone(),
                health: self.control.health.clone(),
                sources: self.sources.clone(),
                clock: self.clock,
                kept: is_kept.then(|| self.program.kept_spouts().clone()),
            };
            make(parts, own_thread)
        };
        part.tasks.iter().enumerate().map(cell).collect()
    }
}

fn number(n: usize) -> u16 {
    u16::try_from(n).expect("validation bounds tasks, and so lanes, inputs and fields, to 65,535")
}

fn fields<'t>(
    topology: &'t squall_types::topology::Checked,
    source: usize,
    input: &Input,
) -> &'t squall_types::topology::Fields {
    let streams = &topology.component(source).streams;
    &streams.iter().find(|stream| stream.id == input.stream).expect("validation has found the stream").fields
}

fn settings(program: &Program, component: &Component) -> Config {
    let mut config = program.topology().topology().config.clone();
    config.extend(component.config.clone());
    config
}
