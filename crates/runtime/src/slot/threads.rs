//! A slot's threads: one per core, one per blocking executor, and a watchdog.

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc as std_mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use squall_component::panics;
use squall_component::program::StartError;
use squall_engine::plan::Place;
use squall_types::ComponentId;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::assemble::{Assembled, LaneFuture};
use super::registry::Registry;

/// The number of task polls between checks for lanes that another core has woken. With tokio's default, such a lane
/// would wait for 31 turns of 100 µs each.
const REMOTE_EVERY: u32 = 2;
/// The number of task polls between checks for timers and I/O. With tokio's default, they would wait for 61 turns.
const EVENTS_EVERY: u32 = 8;

/// All threads of a slot, or its tasks where it runs on the caller's thread.
pub struct Threads {
    here: JoinSet<()>,
    threads: Vec<JoinHandle<()>>,
    /// The channel on which each core receives new lanes. Empty if all lanes run on the caller's thread.
    cores: Vec<mpsc::UnboundedSender<LaneFuture>>,
    /// The number of threads ever started for blocking lanes.
    blocking: usize,
    /// Closed once all threads have dropped their receivers.
    running: watch::Sender<()>,
    watcher: Option<Watcher>,
}

impl Threads {
    /// Runs all lanes, including blocking ones, on the caller's runtime.
    pub fn here(running: watch::Sender<()>) -> Self {
        let (threads, cores) = (Vec::new(), Vec::new());
        Self { here: JoinSet::new(), threads, cores, blocking: 0, running, watcher: None }
    }

    /// Starts one thread per core. Each thread holds a clone of `running` until it exits, as the threads of blocking
    /// spouts do.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn spawn(
        cores: usize,
        registry: &Arc<Registry>,
        stuck_after: Duration,
        running: watch::Sender<()>,
    ) -> Result<Self, StartError> {
        let watcher = Some(Watcher::start(registry.clone(), stuck_after)?);
        let mut all = Self { watcher, ..Self::here(running) };
        for core in 0..cores {
            // The topology bounds the number of lanes, so this channel needs no bound.
            let (more, lanes) = mpsc::unbounded_channel();
            all.threads.push(drive(format!("squall-core-{core}"), lanes, all.running.subscribe())?);
            all.cores.push(more);
        }
        Ok(all)
    }

    /// Returns the guard that a thread holds while it runs.
    pub fn running(&self) -> watch::Receiver<()> {
        self.running.subscribe()
    }

    /// Runs more lanes. Blocking ones get their own threads.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn add(&mut self, lanes: Vec<Assembled>) -> Result<(), StartError> {
        for Assembled { place, future } in lanes {
            match place {
                _ if self.cores.is_empty() => _ = self.here.spawn(guarded(future)),
                Place::Core(core) | Place::Async(core) => {
                    // The send cannot fail, because a core's thread outlives this sender.
                    let _ = self.cores[core % self.cores.len()].send(future);
                }
                Place::Thread => {
                    let (only, lanes) = mpsc::unbounded_channel();
                    let _ = only.send(future);
                    let name = format!("squall-blocking-{}", self.blocking);
                    self.blocking += 1;
                    self.threads.push(drive(name, lanes, self.running.subscribe())?);
                }
            }
        }
        Ok(())
    }

    /// Waits up to `grace` for all threads to end. Returns `true` if they did.
    pub async fn end(&mut self, grace: Duration) -> bool {
        self.cores.clear();
        let here = log_panics(&mut self.here);
        if tokio::time::timeout(grace, async { tokio::join!(here, self.running.closed()) }).await.is_err() {
            return false;
        }
        self.watcher = None;
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the slot panicked: this is a bug in Squall");
            }
        }
        true
    }
}

/// Waits for all lanes to end, and logs any that panicked. Panics in user code are caught earlier.
async fn log_panics(lanes: &mut JoinSet<()>) {
    while let Some(ended) = lanes.join_next().await {
        if let Err(error) = ended {
            tracing::error!(error = error.to_string(), "a lane panicked: this is a bug in Squall");
        }
    }
}

/// Runs a lane with its panics recorded instead of printed.
async fn guarded(lane: LaneFuture) {
    let mut lane = lane;
    std::future::poll_fn(|cx| {
        let _guard = panics::guard();
        lane.as_mut().poll(cx)
    })
    .await;
}

/// Spawns a thread that runs incoming lanes, until the channel is closed and all have ended.
fn drive(
    name: String,
    mut lanes: mpsc::UnboundedReceiver<LaneFuture>,
    running: watch::Receiver<()>,
) -> Result<JoinHandle<()>, StartError> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().global_queue_interval(REMOTE_EVERY).event_interval(EVENTS_EVERY);
    let runtime = runtime.build().map_err(StartError::NoThread)?;
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        runtime.block_on(async move {
            let mut set = JoinSet::new();
            while let Some(lane) = lanes.recv().await {
                set.spawn(guarded(lane));
            }
            log_panics(&mut set).await;
        });
        drop(running);
    });
    thread.map_err(StartError::NoThread)
}

/// A watchdog thread that logs components that hold their core. On drop, it checks once more and ends.
struct Watcher {
    alive: Option<std_mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Watcher {
    fn start(registry: Arc<Registry>, stuck_after: Duration) -> Result<Self, StartError> {
        // Lanes record their slow calls, so a call that ends between two checks is not missed.
        const POLL_INTERVAL: Duration = Duration::from_secs(1);
        let (alive, ended) = std_mpsc::channel::<()>();
        let longer_than = u64::try_from(stuck_after.as_nanos()).unwrap_or(u64::MAX);
        let watch = move || {
            let mut named = BTreeSet::new();
            while let Err(std_mpsc::RecvTimeoutError::Timeout) = ended.recv_timeout(POLL_INTERVAL) {
                name_stuck(&registry, longer_than, &mut named);
            }
            name_stuck(&registry, longer_than, &mut named);
        };
        let thread = std::thread::Builder::new().name("squall-watch".to_owned()).spawn(watch);
        Ok(Self { alive: Some(alive), thread: Some(thread.map_err(StartError::NoThread)?) })
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.alive = None;
        // The thread runs no user code, so it ends at once.
        self.thread.take().map(JoinHandle::join);
    }
}

/// Logs each stuck component once.
fn name_stuck(registry: &Registry, longer_than_ns: u64, named: &mut BTreeSet<ComponentId>) {
    for (component, ns) in registry.take_stuck(longer_than_ns) {
        if named.insert(component.clone()) {
            tracing::warn!(
                component = %component,
                held_ms = ns / 1_000_000,
                "a component is blocking a shared thread; in a pipeline, the cause is a slow query or a busy machine; \
                 in Rust, a component that waits must be declared as blocking"
            );
        }
    }
}
