//! Pairs a topology's description with the code of its components.

mod inject;
mod shadow;
mod start_error;

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_types::topology::{Checked, Execution};
use tokio::sync::watch;

use crate::api::{AsyncBolt, AsyncFactory, Bolt, BoltFactory, DynAsyncBolt, LATE, Spout, SpoutWaker};
use crate::checkpoint::storage::{Setup, Storage};
use crate::checkpoint::{Participant, UNSUPPORTED};
use crate::clock::Clock;
use crate::health::Health;
use crate::metrics::{NodeMetrics, UserMetrics};
use crate::output::{BATCH, CustomGrouping};
use crate::sink::{Sink, SinkFactory};
use crate::source::{Erased, EventTime, Source, SourceFactory, SourceRegistry, SourceSettings, SourceSpout};
use crate::spout_task::{
    Keeper, KeptSpouts, MakeSpout, Owner, RootIdSpace, SpoutCell, SpoutParts, SpoutTask, ThreadedSpout,
};
use crate::store::{MemoryStore, Store};
use crate::tap::Tap;
use crate::task::TaskInfo;
use crate::token::Notify;

pub use inject::{Fault, InjectedFault, Injector};
pub use start_error::{StartError, StartErrorExt};

/// Creates a custom grouping for each sending lane.
pub type GroupingFactory = Arc<dyn Fn() -> Box<dyn CustomGrouping> + Send + Sync>;

/// The parts of a spout's cell that do not depend on its id type.
pub struct CellParts {
    /// The task's description.
    pub info: TaskInfo,
    /// The task's index in its lane.
    pub index: u16,
    /// The timeout in nanoseconds and the limit of pending roots, if roots are tracked.
    pub tracking: Option<(u64, usize)>,
    /// Wakes the lane.
    pub lane: Arc<dyn Notify>,
    /// The built-in metrics of the lane's spout tasks.
    pub metrics: Arc<NodeMetrics>,
    /// The component's own metrics.
    pub user_metrics: UserMetrics,
    /// Observes the task's roots.
    pub tap: Option<Arc<dyn Tap>>,
    /// The minimum interval between calls of `next`, in nanoseconds.
    pub pace_ns: u64,
    /// The slot's health.
    pub health: Health,
    /// The shared state of the slot's sources.
    pub sources: Arc<SourceRegistry>,
    /// Distinguishes the task's roots from those of its earlier incarnations.
    pub id_space: RootIdSpace,
    /// A blocking spout's thread holds this until it ends.
    pub running: watch::Receiver<()>,
    /// The slot's clock.
    pub clock: Clock,
    /// The place for the instance between generations. Set for a plain spout under checkpoints.
    pub kept: Option<KeptSpouts>,
}

impl CellParts {
    fn owner(&self) -> Owner {
        Owner {
            metrics: self.metrics.clone(),
            index: self.index,
            running: self.running.clone(),
            health: self.health.clone(),
            clock: self.clock,
        }
    }
}

/// Creates a spout task. The flag is `true` if the spout needs its own thread.
pub type CellFactory = Arc<dyn Fn(CellParts, bool) -> Box<dyn SpoutCell> + Send + Sync>;

/// The code of a component.
#[derive(Clone)]
pub struct Code(CodeKind);

/// The factory of each kind of component.
#[derive(Clone)]
pub enum CodeKind {
    /// A spout or a source. The flag is `true` if it can resume from a checkpoint.
    Spout(CellFactory, bool),
    /// A synchronous or blocking bolt.
    Bolt(BoltFactory),
    /// An async bolt.
    Async(AsyncFactory),
    /// A sink.
    Sink(SinkFactory),
}

impl std::fmt::Debug for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.0 {
            CodeKind::Spout(..) => "Spout",
            CodeKind::Bolt(_) => "Bolt",
            CodeKind::Async(_) => "AsyncBolt",
            CodeKind::Sink(_) => "Sink",
        })
    }
}

impl Code {
    /// Creates the code of a spout. `make` is called for each task and each restart.
    pub fn spout<S: Spout>(make: impl Fn() -> S + Send + Sync + 'static) -> Self {
        let make: MakeSpout<S> = Arc::new(make);
        Self(CodeKind::Spout(
            Arc::new(move |parts, own_thread| {
                if own_thread {
                    let user = make.clone();
                    let owner = parts.owner();
                    let make: MakeSpout<ThreadedSpout<S>> =
                        Arc::new(move || ThreadedSpout::new(user.clone(), owner.clone()));
                    Box::new(SpoutTask::new(with(parts, make, ThreadedSpout::set_owner)))
                } else {
                    Box::new(SpoutTask::new(with(parts, make.clone(), |_, _| {})))
                }
            }),
            false,
        ))
    }

    /// Marks the code of a spout that implements `Spout::rewindable`.
    #[must_use]
    pub fn rewindable(self) -> Self {
        match self.0 {
            CodeKind::Spout(make, _) => Self(CodeKind::Spout(make, true)),
            other => Self(other),
        }
    }

    /// Creates the code of a source. `make` is called for each task and each restart.
    pub fn source<S: Source>(settings: SourceSettings, make: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self::erased_source(settings, Arc::new(move || Box::new(Erased(make()))))
    }

    pub(crate) fn erased_source(settings: SourceSettings, make: SourceFactory) -> Self {
        Self(CodeKind::Spout(
            Arc::new(move |mut parts, _| {
                // Admission counts rows, and a root of a source has up to a batch of them.
                parts.tracking = parts.tracking.map(|(timeout_ns, roots)| (timeout_ns, roots.saturating_mul(BATCH)));
                let (make, mut settings, shared) =
                    (make.clone(), settings.clone(), parts.sources.get(parts.info.stored_name()));
                if has_late_reader(&parts.info) {
                    settings.event_time = settings.event_time.map(EventTime::with_late_reader);
                }
                let make = Arc::new(move || SourceSpout::new(make.clone(), settings.clone(), shared.clone()));
                Box::new(SpoutTask::new(with(parts, make, |_, _| {})))
            }),
            true,
        ))
    }

    /// Creates the code of a sink. Its component must be asynchronous or blocking, so that it is never chained.
    pub fn sink<S: Sink>(make: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self(CodeKind::Sink(Arc::new(move || Box::new(make()))))
    }

    /// Returns `true` if this is the code of a spout that cannot resume from a checkpoint.
    pub(crate) fn is_plain_spout(&self) -> bool {
        matches!(self.0, CodeKind::Spout(_, false))
    }

    /// Returns `true` if this is the code of a sink.
    pub fn is_sink(&self) -> bool {
        matches!(self.0, CodeKind::Sink(_))
    }

    /// Creates the code of a synchronous or blocking bolt. `make` is called for each task and each restart.
    pub fn bolt<B: Bolt>(make: impl Fn() -> B + Send + Sync + 'static) -> Self {
        Self(CodeKind::Bolt(Arc::new(move || Box::new(make()))))
    }

    /// Creates the code of a boxed bolt. `make` is called for each task and each restart.
    pub fn boxed_bolt(make: impl Fn() -> Box<dyn Bolt> + Send + Sync + 'static) -> Self {
        Self(CodeKind::Bolt(Arc::new(make)))
    }

    /// Creates the code of an async bolt. `make` is called for each task and each restart.
    pub fn async_bolt<B: AsyncBolt>(make: impl Fn() -> B + Send + Sync + 'static) -> Self {
        Self(CodeKind::Async(Arc::new(move || Box::new(make()) as Box<dyn DynAsyncBolt>)))
    }
}

/// Returns `true` if a bolt subscribes to the late rows of a task's component.
fn has_late_reader(info: &TaskInfo) -> bool {
    let mut inputs = info.topology.iter().flat_map(|topology| topology.components()).flat_map(|it| &it.inputs);
    inputs.any(|input| input.from == info.component && input.stream.as_str() == LATE)
}

fn with<S: Spout>(parts: CellParts, make: MakeSpout<S>, set_owner: fn(&mut S, Owner)) -> SpoutParts<S> {
    let keeper = parts.kept.clone().map(|kept| Keeper::new(kept, parts.owner(), set_owner, parts.lane.clone()));
    let CellParts { info, index, tracking, lane, metrics, user_metrics, tap, pace_ns, id_space, .. } = parts;
    let waker = keeper.as_ref().map_or_else(|| SpoutWaker::new(lane), Keeper::waker);
    SpoutParts { info, index, make, tracking, waker, metrics, user_metrics, tap, pace_ns, id_space, keeper }
}

/// A checked topology with the code of each component.
#[derive(Clone)]
pub struct Program {
    topology: Arc<Checked>,
    codes: Vec<Code>,
    groupings: BTreeMap<Arc<str>, GroupingFactory>,
    store: Option<Arc<dyn Store>>,
    checkpoint_setup: Setup,
    participant: Option<Participant>,
    kept_spouts: KeptSpouts,
    /// The [scope](crate::Fencing::scope) of the fencing tokens, on a cluster.
    fencing_scope: Option<u64>,
}

impl Program {
    /// Creates a program from `codes`, in component order, and custom `groupings`, by name.
    ///
    /// # Panics
    /// Panics if `codes` does not match the topology's components in number and kind.
    pub fn new(topology: Checked, codes: Vec<Code>, groupings: BTreeMap<Arc<str>, GroupingFactory>) -> Self {
        assert_eq!(topology.components().len(), codes.len(), "every component has its code");
        for (component, code) in topology.components().iter().zip(&codes) {
            let is_async = matches!(component.execution, Execution::Async { .. });
            let fits = match code.0 {
                CodeKind::Spout(..) | CodeKind::Bolt(_) => !is_async,
                CodeKind::Async(_) => is_async,
                CodeKind::Sink(_) => component.execution != Execution::Sync,
            };
            assert!(fits, "{} has code of its kind", component.id);
        }
        Self {
            topology: Arc::new(topology),
            codes,
            groupings,
            store: None,
            checkpoint_setup: Setup::default(),
            participant: None,
            kept_spouts: KeptSpouts::default(),
            fencing_scope: None,
        }
    }

    /// Sets the store in which sources save their positions. Without one, each run reads from the start.
    #[must_use]
    pub fn with_store(self, store: Arc<dyn Store>) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Checks that the topology can take the checkpoints that it asks for.
    ///
    /// # Errors
    /// Fails if it has checkpoints, and also a cycle or an interval under 10 ms, or a plain spout without acks.
    pub fn check_checkpoints(&self) -> Result<(), StartError> {
        if self.topology.topology().checkpoints.is_none() {
            return Ok(());
        }
        if let Some(spout) = self.codes.iter().position(Code::is_plain_spout)
            && !self.topology.topology().keeps_acks()
        {
            let problem =
                "a Spout cannot return to a checkpoint, so it needs acks; build the program with TopologyBuilder";
            return Err(self.unsupported(spout, problem));
        }
        let component = (0..self.codes.len()).find(|index| self.topology.in_cycle(*index)).unwrap_or(0);
        self.topology.checkpoint_problem().map_or(Ok(()), |problem| Err(self.unsupported(component, &problem)))
    }

    fn unsupported(&self, component: usize, problem: &str) -> StartError {
        StartError::Prepare {
            component: self.topology.component(component).id.clone(),
            task: self.topology.tasks_of(component).first(),
            what: problem.to_owned(),
            code: Some(UNSUPPORTED),
        }
    }

    /// The topology.
    pub fn topology(&self) -> &Checked {
        &self.topology
    }
}

/// The methods of [`Program`] that only the runtime calls.
pub trait ProgramExt {
    /// Returns the settings for an external checkpoint store and a savepoint.
    fn checkpoint_setup(&mut self) -> &mut Setup;

    /// Returns the place for the topology's checkpoints. Without a store, each call returns a new one in memory.
    fn checkpoint_storage(&self) -> Storage;

    /// Prepares the program for a local run of several generations: gives it an in-memory store unless it has a store,
    /// and spouts that no other run shares.
    #[must_use]
    fn with_default_store(self) -> Self;

    /// Makes the program's slot restore and take part in one generation of checkpoints.
    #[must_use]
    fn with_participant(self, participant: Participant) -> Self;

    /// Checks that a slot of this program can start.
    ///
    /// # Errors
    /// Fails if the topology cannot take its checkpoints, or has no participant for them.
    fn check_participant(&self) -> Result<(), StartError>;

    /// Returns the topology, for an owner that outlives the program.
    fn shared_topology(&self) -> &Arc<Checked>;

    /// Returns the factory of the component at this index.
    fn code(&self, component: usize) -> &CodeKind;

    /// Returns the factory of the custom grouping with this name.
    fn grouping(&self, name: &str) -> Option<&GroupingFactory>;

    /// Returns the topology's store, if it has one.
    fn store(&self) -> Option<&Arc<dyn Store>>;

    /// Returns the slot's part in checkpoints, if it has one.
    fn participant(&self) -> Option<&Participant>;

    /// Returns the plain spouts that the program's generations share.
    fn kept_spouts(&self) -> &KeptSpouts;

    /// Returns the [scope](crate::Fencing::scope) of the fencing tokens, on a cluster.
    fn fencing_scope(&self) -> Option<u64>;

    /// Sets the scope of the fencing tokens.
    #[must_use]
    fn with_fencing_scope(self, scope: u64) -> Self;
}

impl ProgramExt for Program {
    fn checkpoint_setup(&mut self) -> &mut Setup {
        &mut self.checkpoint_setup
    }

    fn checkpoint_storage(&self) -> Storage {
        let home = self.store.clone().unwrap_or_else(|| Arc::new(MemoryStore::default()));
        Storage::new(home).with_setup(self.checkpoint_setup.clone())
    }

    fn with_default_store(mut self) -> Self {
        self.store.get_or_insert_with(|| Arc::new(MemoryStore::default()));
        self.kept_spouts = KeptSpouts::default();
        self
    }

    fn with_participant(mut self, participant: Participant) -> Self {
        if participant.generation().is_shadow {
            for (component, code) in self.codes.iter_mut().enumerate() {
                *code = shadow::code(participant.generation(), &self.topology, component, code);
            }
        }
        Self { participant: Some(participant), ..self }
    }

    fn check_participant(&self) -> Result<(), StartError> {
        self.check_checkpoints()?;
        if self.topology.topology().checkpoints.is_some() && self.participant.is_none() {
            return Err(self.unsupported(0, "a topology with checkpoints needs a coordinator; run it with Runner"));
        }
        Ok(())
    }

    fn shared_topology(&self) -> &Arc<Checked> {
        &self.topology
    }

    fn code(&self, component: usize) -> &CodeKind {
        &self.codes[component].0
    }

    fn grouping(&self, name: &str) -> Option<&GroupingFactory> {
        self.groupings.get(name)
    }

    fn store(&self) -> Option<&Arc<dyn Store>> {
        self.store.as_ref()
    }

    fn participant(&self) -> Option<&Participant> {
        self.participant.as_ref()
    }

    fn kept_spouts(&self) -> &KeptSpouts {
        &self.kept_spouts
    }

    fn fencing_scope(&self) -> Option<u64> {
        self.fencing_scope
    }

    fn with_fencing_scope(self, scope: u64) -> Self {
        Self { fencing_scope: Some(scope), ..self }
    }
}
