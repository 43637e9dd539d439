//! Keeps the instances of plain spouts from one generation to the next.
//!
//! A plain spout cannot return to a checkpoint. After a rollback, it emits the uncommitted rows again because it got
//! `fail` for them, and it may have them only in memory. Its instance must therefore outlive its lane.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use squall_types::{ComponentId, TaskId};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};

use crate::api::{FailureExt as _, take_failure};
use crate::metrics::UserMetrics;

/// The longest wait for a spout that is closed between two generations.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// An open spout of any type, without a lane.
pub(super) trait AnyInstance: Any + Send {
    fn close(&mut self);
}

/// A spout that waits for the next generation.
pub(super) struct KeptSpout {
    pub component: ComponentId,
    /// The metrics to which the instance has handles.
    pub metrics: UserMetrics,
    pub instance: Box<dyn AnyInstance>,
    /// Closes once the instance is dropped and its thread, if it has one, has ended.
    pub running: watch::Sender<()>,
}

/// A thread that runs the tokio tasks and sockets of spouts. Those of a lane's thread would end with its generation.
struct Background {
    handle: Handle,
    _stop: oneshot::Sender<()>,
}

#[derive(Default)]
struct State {
    spouts: BTreeMap<TaskId, KeptSpout>,
    /// The tasks whose lanes hand their instances over instead of closing them.
    staying: BTreeSet<TaskId>,
    background: Option<Background>,
}

/// The plain spouts of one process, between its generations. Cheap to clone.
#[derive(Clone, Default)]
pub struct KeptSpouts(Arc<Mutex<State>>);

impl KeptSpouts {
    /// Sets the tasks whose instances stay open when the current generation ends. By default, there are none.
    pub fn set_staying(&self, tasks: impl IntoIterator<Item = TaskId>) {
        self.0.lock().staying = tasks.into_iter().collect();
    }

    /// Closes the waiting instances of all tasks but these. Returns `None` if there are none, and otherwise a future
    /// that waits for them.
    pub fn close_except(&self, tasks: &BTreeSet<TaskId>) -> Option<impl Future<Output = ()> + use<>> {
        let mut state = self.0.lock();
        let background = state.background.as_ref().map(|it| it.handle.clone());

        let mut closing = Vec::new();
        for (_, spout) in state.spouts.extract_if(.., |task, _| !tasks.contains(task)) {
            closing.push(close(spout, background.clone()));
        }
        if closing.is_empty() {
            return None;
        }

        Some(async move {
            if tokio::time::timeout(CLOSE_TIMEOUT, futures_util::future::join_all(closing)).await.is_err() {
                tracing::warn!("a spout did not close within {CLOSE_TIMEOUT:?}");
            }
        })
    }

    /// Returns a component's metrics for a new generation, if any of its instances wait. `failed` is set when one of
    /// them reports a fatal error.
    pub fn carry_metrics_over(&self, component: &ComponentId, failed: &watch::Sender<bool>) -> Option<UserMetrics> {
        let state = self.0.lock();
        let own = || state.spouts.iter().filter(|(_, spout)| spout.component == *component);

        let tasks = own().map(|(task, _)| *task).collect();
        own().next().map(|(_, spout)| spout.metrics.carry_over(failed.clone(), &tasks))
    }

    pub(super) fn stays(&self, task: TaskId) -> bool {
        self.0.lock().staying.contains(&task)
    }

    pub(super) fn has(&self, task: TaskId) -> bool {
        self.0.lock().spouts.contains_key(&task)
    }

    pub(super) fn put(&self, task: TaskId, spout: KeptSpout) {
        self.0.lock().spouts.insert(task, spout);
    }

    pub(super) fn take(&self, task: TaskId) -> Option<KeptSpout> {
        self.0.lock().spouts.remove(&task)
    }

    /// Returns the runtime in whose context spouts are called, and starts it if needed.
    pub(super) fn background(&self) -> std::io::Result<Handle> {
        let mut state = self.0.lock();
        if let Some(background) = &state.background {
            return Ok(background.handle.clone());
        }

        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        std::thread::Builder::new().name("squall-spouts".to_owned()).spawn(move || runtime.block_on(stopped))?;

        state.background = Some(Background { handle: handle.clone(), _stop: stop });
        Ok(handle)
    }
}

/// Closes a spout on a thread of its own, because the caller must keep answering its worker.
async fn close(spout: KeptSpout, background: Option<Handle>) {
    let KeptSpout { component, mut instance, running, .. } = spout;
    let guard = running.subscribe();

    let spawned = std::thread::Builder::new().name(format!("{component}-close")).spawn(move || {
        let _running = guard;
        let _context = background.as_ref().map(Handle::enter);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(move || instance.close())) {
            tracing::error!(%component, error = take_failure(&*panic).describe(), "a spout failed during `close`");
        }
    });
    match spawned {
        Ok(_) => running.closed().await,
        Err(error) => tracing::error!(%error, "cannot start a thread to close a spout"),
    }
}
