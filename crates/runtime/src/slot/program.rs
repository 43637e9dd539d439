//! A topology with its code.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_types::topology::{Checked, Execution};
use tokio::sync::watch;

use super::incarnation::RootIdSpace;
use crate::api::{AsyncBolt, Bolt, DynAsyncBolt, Spout, SpoutWaker, TaskInfo};
use crate::health::Health;
use crate::lane::{AsyncFactory, BoltFactory, MakeSpout, Owner, SpoutCell, SpoutParts, SpoutTask, ThreadedSpout};
use crate::metrics::{NodeMetrics, UserMetrics};
use crate::output::CustomGrouping;
use crate::output::outputs::BATCH;
use crate::sink::{Sink, SinkFactory};
use crate::source::{Source, SourceRegistry, SourceSettings, SourceSpout};
use crate::store::Store;
use crate::tap::Tap;

/// Makes a custom grouping, for each sending lane.
pub type GroupingFactory = Arc<dyn Fn() -> Box<dyn CustomGrouping> + Send + Sync>;

/// What a spout's cell is made with, whatever its id type.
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
    /// For a thread of its own to hold until it ends.
    pub running: watch::Receiver<()>,
}

type CellFactory = Arc<dyn Fn(CellParts, bool) -> Box<dyn SpoutCell> + Send + Sync>;

/// The code of a component.
#[derive(Clone)]
pub struct Code(pub(crate) CodeKind);

#[derive(Clone)]
pub(crate) enum CodeKind {
    Spout(CellFactory),
    Bolt(BoltFactory),
    Async(AsyncFactory),
    Sink(SinkFactory),
}

impl std::fmt::Debug for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.0 {
            CodeKind::Spout(_) => "Spout",
            CodeKind::Bolt(_) => "Bolt",
            CodeKind::Async(_) => "AsyncBolt",
            CodeKind::Sink(_) => "Sink",
        })
    }
}

impl Code {
    /// A spout, made anew for each task and each start.
    pub fn spout<S: Spout>(make: impl Fn() -> S + Send + Sync + 'static) -> Self {
        let make: MakeSpout<S> = Arc::new(make);
        Self(CodeKind::Spout(Arc::new(move |parts, own_thread| {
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
        })))
    }

    /// Creates the code of a source. `make` is called for each task and each restart.
    pub fn source<S: Source>(settings: SourceSettings, make: impl Fn() -> S + Send + Sync + 'static) -> Self {
        let make = Arc::new(make);
        Self(CodeKind::Spout(Arc::new(move |mut parts, _| {
            // Admission counts rows, and a root of a source has up to a batch of them.
            parts.tracking = parts.tracking.map(|(timeout_ns, roots)| (timeout_ns, roots.saturating_mul(BATCH)));
            let (make, settings, shared) = (make.clone(), settings.clone(), parts.sources.get(&parts.info.component));
            let make = Arc::new(move || SourceSpout::new(make(), settings.clone(), shared.clone()));
            Box::new(SpoutTask::new(with(parts, make)))
        })))
    }

    /// Creates the code of a sink. Its component must be asynchronous or blocking, so that it is never chained.
    pub fn sink<S: Sink>(make: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self(CodeKind::Sink(Arc::new(move || Box::new(make()))))
    }

    /// Returns `true` if this is the code of a sink.
    pub fn is_sink(&self) -> bool {
        matches!(self.0, CodeKind::Sink(_))
    }

    /// A bolt that computes or blocks, made anew for each task and each start.
    pub fn bolt<B: Bolt>(make: impl Fn() -> B + Send + Sync + 'static) -> Self {
        Self(CodeKind::Bolt(Arc::new(move || Box::new(make()))))
    }

    /// A boxed bolt, made anew for each task and each start.
    pub fn boxed_bolt(make: impl Fn() -> Box<dyn Bolt> + Send + Sync + 'static) -> Self {
        Self(CodeKind::Bolt(Arc::new(make)))
    }

    /// A bolt that awaits, made anew for each task and each start.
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
                CodeKind::Spout(_) | CodeKind::Bolt(_) => !is_async,
                CodeKind::Async(_) => is_async,
                CodeKind::Sink(_) => component.execution != Execution::Sync,
            };
            assert!(fits, "{} has code of its kind", component.id);
        }
        Self { topology: Arc::new(topology), codes, groupings, store: None }
    }

    /// Sets the store in which sources save their positions. Without one, each run reads from the start.
    #[must_use]
    pub fn with_store(self, store: Arc<dyn Store>) -> Self {
        Self { store: Some(store), ..self }
    }

    /// The topology.
    pub fn topology(&self) -> &Checked {
        &self.topology
    }
}
