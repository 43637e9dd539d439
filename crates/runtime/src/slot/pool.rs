//! The lane pool: a slot's lanes and threads. Lanes can be added while it runs.

use std::sync::Arc;
use std::time::Duration;

use squall_component::clock::Clock;
use squall_component::health::Health;
use squall_component::output::{RoutingTable, SharedRoutes};
use squall_component::panics;
use squall_component::program::{Program, ProgramExt as _, StartError};
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::assemble::{Assembler, Starting};
use super::deadlines;
use super::incarnation::IdSpace;
use super::lanes::LocalLane;
use super::options::Options;
use super::registry::Registry;
use super::threads::Threads;
use crate::control::{Control, Phase};

/// A slot's lanes, and the threads that run them.
pub struct LanePool {
    pub clock: Clock,
    pub control: Arc<Control>,
    pub shared_routes: Arc<SharedRoutes>,
    pub registry: Arc<Registry>,
    pub assembler: Assembler,
    threads: Threads,
    _keeper: Option<AbortOnDropHandle<()>>,
}

impl LanePool {
    /// Starts the threads, without lanes yet. Lanes begin with the given routing table.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn new(
        program: &Program,
        options: &Options,
        routing: RoutingTable,
        health: Health,
    ) -> Result<Self, StartError> {
        program.check_participant()?;
        panics::install();
        let clock = options.epoch.map_or_else(Clock::system, Clock::starting_at);
        health.set_deadlines(deadlines::read(program.topology())?);
        let has_barriers = squall_types::topology::settings::BARRIERS.is_set(&program.topology().topology().config);
        let control = Control::new(options.feedback_limit).with_health(health);
        let control = Arc::new(control.with_participant(program.participant().cloned()).with_barriers(has_barriers));
        let shared_routes = Arc::new(SharedRoutes::new(routing));
        let state = super::state::pool(program, options, &control)?;
        let assembler = Assembler::new(program, options, clock, state, control.clone(), shared_routes.clone());
        let registry = Arc::new(assembler.registry());
        let (running, _) = watch::channel(());
        let threads = if options.one_thread {
            Threads::here(running)
        } else {
            Threads::spawn(options.cores, &registry, options.stuck_after, running)?
        };
        let keeper = assembler.keeper().map(|keeper| AbortOnDropHandle::new(tokio::spawn(keeper.clone().run())));
        Ok(Self { clock, control, shared_routes, registry, assembler, threads, _keeper: keeper })
    }

    /// Builds and starts lanes, and waits until all are ready.
    ///
    /// # Errors
    /// Fails, and stops the whole slot, if a component cannot be prepared or a thread cannot be spawned.
    pub async fn add(&mut self, lanes: &[Arc<LocalLane>], id_space: IdSpace) -> Result<(), StartError> {
        let added = self.try_add(lanes, id_space).await;
        if added.is_err() {
            self.stop();
        }
        added
    }

    /// Like [`add`](Self::add), but the slot keeps running if the new lanes fail.
    ///
    /// # Errors
    /// Fails if a component cannot be prepared or a thread cannot be spawned.
    pub async fn try_add(&mut self, lanes: &[Arc<LocalLane>], id_space: IdSpace) -> Result<(), StartError> {
        let (prepared, mut reports) = mpsc::channel(lanes.len().max(1));
        let starting = Starting { prepared, running: self.threads.running(), id_space };
        let mut assembled = Vec::new();
        for (lane, entry) in self.assembler.assemble(lanes, &starting)? {
            self.registry.add(entry);
            assembled.push(lane);
        }
        drop(starting);
        self.threads.add(assembled)?;
        for _ in 0..lanes.len() {
            reports.recv().await.unwrap_or(Err(StartError::LaneEnded))?;
        }
        Ok(())
    }

    /// Tells all lanes to stop, even those that are blocked on a receiver.
    pub fn stop(&self) {
        self.registry.keep_problems();
        self.control.set_phase(Phase::Stopping);
        self.registry.close();
    }

    /// Waits up to `grace` for all lanes to end. Returns `true` if they did.
    pub async fn end(&mut self, grace: Duration) -> bool {
        self.threads.end(grace).await
    }
}

impl Drop for LanePool {
    /// Stops the lanes of a slot whose start was cancelled.
    fn drop(&mut self) {
        self.stop();
    }
}
