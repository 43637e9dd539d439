//! Pairs a topology's description with the code of its components.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_types::topology::{Checked, Execution};
use tokio::sync::watch;

use crate::api::{AsyncBolt, Bolt, DynAsyncBolt, Spout, SpoutWaker, TaskInfo};
use crate::checkpoint::storage::{Setup, Storage};
use crate::checkpoint::{Participant, UNSUPPORTED};
use crate::health::Health;
use crate::lane::{
    AsyncFactory, BoltFactory, MakeSpout, Owner, RootIdSpace, SpoutCell, SpoutParts, SpoutTask, StartError,
    ThreadedSpout,
};
use crate::metrics::{NodeMetrics, UserMetrics};
use crate::output::BATCH;
use crate::output::CustomGrouping;
use crate::sink::{Sink, SinkFactory};
use crate::source::{DynSource, Erased, Source, SourceRegistry, SourceSettings, SourceSpout};
use crate::store::{MemoryStore, Store};
use crate::tap::Tap;

/// Creates a custom grouping for each sending lane.
pub type GroupingFactory = Arc<dyn Fn() -> Box<dyn CustomGrouping> + Send + Sync>;

/// The parts of a spout's cell that do not depend on its id type.
pub(crate) struct CellParts {
    pub info: TaskInfo,
    pub index: u16,
    pub tracking: Option<(u64, usize)>,
    pub waker: SpoutWaker,
    pub metrics: Arc<NodeMetrics>,
    pub user_metrics: UserMetrics,
    pub tap: Option<Arc<dyn Tap>>,
    pub pace_ns: u64,
    pub health: Health,
    pub sources: Arc<SourceRegistry>,
    pub id_space: RootIdSpace,
    /// A blocking spout's thread holds this until it ends.
    pub running: watch::Receiver<()>,
}

type CellFactory = Arc<dyn Fn(CellParts, bool) -> Box<dyn SpoutCell> + Send + Sync>;

/// The code of a component.
#[derive(Clone)]
pub struct Code(pub(crate) CodeKind);

#[derive(Clone)]
pub(crate) enum CodeKind {
    /// The flag is `true` if the spout can resume from a checkpoint.
    Spout(CellFactory, bool),
    Bolt(BoltFactory),
    Async(AsyncFactory),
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
                    let CellParts { metrics, index, running, .. } = &parts;
                    let owner = Owner {
                        metrics: metrics.clone(),
                        index: *index,
                        running: running.clone(),
                        health: parts.health.clone(),
                    };
                    let make: MakeSpout<ThreadedSpout<S>> =
                        Arc::new(move || ThreadedSpout::new(user.clone(), owner.clone()));
                    Box::new(SpoutTask::new(with(parts, make)))
                } else {
                    Box::new(SpoutTask::new(with(parts, make.clone())))
                }
            }),
            false,
        ))
    }

    /// Marks the code of a spout that implements `Spout::rewindable`.
    #[doc(hidden)]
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

    fn erased_source(settings: SourceSettings, make: Arc<dyn Fn() -> Box<dyn DynSource> + Send + Sync>) -> Self {
        Self(CodeKind::Spout(
            Arc::new(move |mut parts, _| {
                // Admission counts rows, and a root of a source has up to a batch of them.
                parts.tracking = parts.tracking.map(|(timeout_ns, roots)| (timeout_ns, roots.saturating_mul(BATCH)));
                let (make, settings, shared) =
                    (make.clone(), settings.clone(), parts.sources.get(&parts.info.component));
                let make = Arc::new(move || SourceSpout::new(make(), settings.clone(), shared.clone()));
                Box::new(SpoutTask::new(with(parts, make)))
            }),
            true,
        ))
    }

    /// Creates the code of a sink. Its component must be asynchronous or blocking, so that it is never chained.
    pub fn sink<S: Sink>(make: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self(CodeKind::Sink(Arc::new(move || Box::new(make()))))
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

fn with<S: Spout>(parts: CellParts, make: MakeSpout<S>) -> SpoutParts<S> {
    let CellParts { info, index, tracking, waker, metrics, user_metrics, tap, pace_ns, id_space, .. } = parts;
    SpoutParts { info, index, make, tracking, waker, metrics, user_metrics, tap, pace_ns, id_space }
}

/// A checked topology with the code of each component.
#[derive(Clone)]
pub struct Program {
    pub(crate) topology: Arc<Checked>,
    pub(crate) codes: Vec<Code>,
    pub(crate) groupings: BTreeMap<Arc<str>, GroupingFactory>,
    pub(crate) store: Option<Arc<dyn Store>>,
    checkpoint_setup: Setup,
    pub(crate) participant: Option<Participant>,
    /// The [scope](crate::Fencing::scope) of the fencing tokens, on a cluster.
    pub(crate) fencing_scope: Option<u64>,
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
            fencing_scope: None,
        }
    }

    /// Sets the store in which sources save their positions. Without one, each run reads from the start.
    #[must_use]
    pub fn with_store(self, store: Arc<dyn Store>) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Returns the settings for an external checkpoint store and a savepoint.
    #[doc(hidden)]
    pub fn checkpoint_setup(&mut self) -> &mut Setup {
        &mut self.checkpoint_setup
    }

    /// Returns the place for the topology's checkpoints. Without a store, each call returns a new one in memory.
    #[doc(hidden)]
    pub fn checkpoint_storage(&self) -> Storage {
        let home = self.store.clone().unwrap_or_else(|| Arc::new(MemoryStore::default()));
        Storage::new(home).with_setup(self.checkpoint_setup.clone())
    }

    /// Gives the program an in-memory store unless it has a store, so that all its generations share one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_default_store(mut self) -> Self {
        self.store.get_or_insert_with(|| Arc::new(MemoryStore::default()));
        self
    }

    /// Makes the program's slot restore and take part in one generation of checkpoints.
    #[doc(hidden)]
    #[must_use]
    pub fn with_participant(self, participant: Participant) -> Self {
        Self { participant: Some(participant), ..self }
    }

    /// Checks that the topology can take the checkpoints that it asks for.
    ///
    /// # Errors
    /// Fails if it has checkpoints, and also a cycle, a spout that is not a source, or an interval under 10 ms.
    pub fn check_checkpoints(&self) -> Result<(), StartError> {
        if self.topology.topology().checkpoints.is_none() {
            return Ok(());
        }
        if let Some(spout) = self.codes.iter().position(|code| matches!(code.0, CodeKind::Spout(_, false))) {
            let problem = "a Spout cannot return to a checkpoint; implement Source instead, or turn checkpoints off";
            return Err(self.unsupported(spout, problem));
        }
        let component = (0..self.codes.len()).find(|index| self.topology.in_cycle(*index)).unwrap_or(0);
        self.topology.checkpoint_problem().map_or(Ok(()), |problem| Err(self.unsupported(component, &problem)))
    }

    /// Checks that a slot of this program can start.
    pub(super) fn check_participant(&self) -> Result<(), StartError> {
        self.check_checkpoints()?;
        if self.topology.topology().checkpoints.is_some() && self.participant.is_none() {
            return Err(self.unsupported(0, "a topology with checkpoints needs a coordinator; run it with Runner"));
        }
        Ok(())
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
