//! A slot: one process's part of a topology, from start to shutdown.

mod assemble;
mod deadlines;
mod incarnation;
mod lanes;
mod migration;
mod options;
mod peers;
mod pool;
mod registry;
mod start;
mod state;
mod threads;

use std::sync::Arc;
use std::time::Duration;

use squall_component::clock::Clock;
use squall_component::health::{Health, Issue, Stage};
use squall_component::metrics::{ComponentStatus, Snapshot, UserMetrics};
use squall_component::program::{Program, ProgramExt as _, StartError};
use squall_component::task::FencingExt as _;
use squall_engine::moves::locals;
use squall_engine::plan::{Plan, local_edges};
use squall_types::cluster::{AssignmentVersion, Placement, Revision, SlotId, Step};
use squall_types::topology::Checked;
use squall_types::topology::settings::STORM_JAR;
use squall_types::{ComponentId, TaskId};
use tokio::sync::mpsc;
use tokio::time::Instant;

pub use migration::upgrade::Misread;
pub use options::Options;
pub use peers::{Membership, PEER_LOST, SlotExt, Traffic};
pub use state::{STATE_MEMORY_SETTING, parse_state_memory};

use crate::control::Phase;
use crate::lane::TREES;
use crate::transport::Acceptor;
use incarnation::IdSpace;
use lanes::{LaneSettings, Lanes};
use peers::{Common, Peers};
use pool::LanePool;
use registry::Registry;

/// The time that Storm gives a worker to shut down. A slot of a Storm jar gets at least as long.
const STORM_SHUTDOWN: Duration = Duration::from_secs(3);

/// A running topology.
pub struct Slot {
    pool: LanePool,
    peers: Option<Peers>,
}

/// The result of applying a placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// The placement is in effect.
    Now,
    /// The placement was ignored, because the slot knows a newer one.
    Older,
    /// The placement was ignored, because the slot is standalone.
    Standalone,
    /// The placement moves executors away without a migration, or ends a migration that took some from a Storm jar. The
    /// slot must restart with those that it keeps.
    Restart,
}

/// A sample of a slot's activity. Two samples of every slot show whether a distributed topology is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotActivity {
    /// Whether no rows are in flight in this slot, or waiting to leave it.
    pub rests: bool,
    /// The number of pending roots.
    pub pending: u64,
    /// A counter that changes whenever a message is sent.
    pub moved: u64,
    /// The traffic to and from other slots.
    pub traffic: Traffic,
}

impl SlotActivity {
    /// Returns `true` if nothing was in flight in or between the slots from one set of samples to the next.
    pub fn at_rest(before: &[Self], after: &[Self]) -> bool {
        let rested = |samples: &[Self]| samples.iter().all(|it| it.rests && it.pending == 0);
        let sent: u64 = after.iter().map(|it| it.traffic.messages_sent).sum();
        let received: u64 = after.iter().map(|it| it.traffic.messages_received).sum();
        rested(before) && before == after && sent == received
    }
}

/// Delivery statistics of a topology: root counts by outcome, and any work left unfinished at shutdown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryStats {
    /// Rows that spouts emitted.
    pub emitted: u64,
    /// Roots acked.
    pub acked: u64,
    /// Roots that a bolt failed.
    pub failed: u64,
    /// Roots that timed out.
    pub timed_out: u64,
    /// Roots lost with a task.
    pub lost: u64,
    /// Abandoned roots, which failed, timed out or were lost and will not be replayed.
    pub given_up: u64,
    /// Roots still pending.
    pub left: u64,
    /// Whether the drain timed out or was skipped. With at-most-once delivery, this is the only sign of dropped rows.
    pub cut_short: bool,
    /// Components whose threads were still running at the shutdown deadline.
    pub hung: Vec<ComponentId>,
}

impl DeliveryStats {
    /// Computes the statistics from a metrics snapshot.
    pub fn of(snapshot: &Snapshot) -> Self {
        let spouts = snapshot.spouts();
        Self {
            emitted: spouts.emitted,
            acked: spouts.acked,
            failed: spouts.failed,
            timed_out: spouts.timed_out,
            lost: spouts.lost,
            given_up: spouts.given_up,
            left: spouts.pending,
            cut_short: false,
            hung: Vec::new(),
        }
    }

    /// Returns `true` if all in-flight work finished and no component is hung.
    pub fn is_drained(&self) -> bool {
        !self.cut_short && self.left == 0 && self.hung.is_empty()
    }
}

/// A handle for reading a running slot's metrics.
#[derive(Clone)]
pub struct Monitor {
    registry: Arc<Registry>,
}

impl Monitor {
    /// Returns the current metrics.
    pub fn snapshot(&self) -> Snapshot {
        self.registry.snapshot()
    }

    /// Returns component totals only. Per-task metrics are zero.
    pub fn totals(&self) -> Snapshot {
        self.registry.totals()
    }
}

impl Slot {
    /// Prepares all components and starts the whole topology in this process.
    ///
    /// # Errors
    /// Fails if a component cannot be prepared or a thread cannot be spawned.
    pub async fn start(program: &Program, options: &Options) -> Result<Self, StartError> {
        let topology = program.topology();
        let plan = Plan::new(topology, options.lane_cores());
        let local: Arc<[bool]> = local_edges(topology, None).into();
        let mut lanes = Lanes::default();
        // The events are ignored, because a standalone slot has no migrations.
        let (events, _) = mpsc::unbounded_channel();
        let prepared = AssignmentVersion::ZERO;
        let lane_settings =
            LaneSettings { local: &local, bound: options.bound, events: &events, prepared, by_task: false };
        let made = lanes.add(topology, &plan, &lane_settings);
        let routing = lanes.routing(topology, local.clone(), lanes.ledgers(), None, |_| true);
        let mut pool = LanePool::new(program, options, routing, Health::default())?;
        let started = u64::try_from(pool.clock.now().micros()).unwrap_or(0);
        pool.control.fencing.set_incarnation(started);
        pool.add(&made, IdSpace::alone(options.seed()?)).await?;
        pool.control.set_phase(options.phase());
        Ok(Self { pool, peers: None })
    }

    /// Like [`start`](Self::start), but runs only this slot's executors and connects to its peers. Peers connect
    /// through the [`acceptor`](Self::acceptor).
    ///
    /// # Errors
    /// Fails if a component cannot be prepared or a thread cannot be spawned.
    pub async fn join(program: &Program, options: &Options, membership: Membership) -> Result<Self, StartError> {
        Self::join_reporting_to(program, options, membership, Health::default()).await
    }

    /// Like [`join`](Self::join), but reports to `health`, which the caller can read while components are prepared.
    async fn join_reporting_to(
        program: &Program,
        options: &Options,
        membership: Membership,
        health: Health,
    ) -> Result<Self, StartError> {
        let seed = options.seed()?;
        let (topology, placement) = (program.shared_topology(), &membership.placement);
        let local: Arc<[bool]> = locals(topology, placement).into();
        let shape = topology.with_parallelism(&placement.parallelism);
        let begins = membership.initial_executors(topology, placement);
        let plan = Plan::for_slot(&shape, options.lane_cores(), &begins, &local);
        let mut lanes = Lanes::default();
        let (events, lane_events) = mpsc::unbounded_channel();
        let prepared = AssignmentVersion::ZERO;
        let lane_settings =
            LaneSettings { local: &local, bound: options.bound, events: &events, prepared, by_task: true };
        let made = lanes.add(topology, &plan, &lane_settings);
        let routing = lanes.routing(topology, local.clone(), lanes.ledgers(), None, |_| true);
        let mut pool = LanePool::new(program, options, routing, health)?;
        let id_space = membership.id_space(seed, placement.version);
        pool.control.fencing.set_incarnation(membership.incarnation.get());
        pool.control.fencing.record_version(placement.version.get());
        if let Some(scope) = program.fencing_scope() {
            pool.control.fencing.set_scope(scope);
        }
        let shared = (pool.control.clone(), pool.shared_routes.clone());
        let common =
            Common::new(topology.clone(), options.bound, pool.clock, shared, lanes, membership.fence(), events);
        let placement = placement.clone();
        let peers = Peers::connect_peers(Arc::new(common), membership, options, seed, lane_events).await;
        pool.add(&made, id_space).await?;
        pool.control.set_phase(options.phase());
        let mut slot = Self { pool, peers: Some(peers) };
        if placement.change.is_some() {
            // Prepare the tasks that are migrating to this slot.
            slot.apply(placement).await?;
        }
        Ok(slot)
    }

    /// Returns the handler for incoming peer connections, or `None` for a standalone slot.
    pub fn acceptor(&self) -> Option<Arc<dyn Acceptor>> {
        self.peers.as_ref().map(Peers::acceptor)
    }

    /// Applies a newer placement, or updated addresses and incarnations for the current one. Starts new executors in
    /// new lanes and updates routes, without interrupting running lanes.
    ///
    /// # Errors
    /// Fails if a component cannot be prepared or a thread cannot be spawned. The slot is then stopped.
    pub async fn apply(&mut self, placement: Placement) -> Result<Applied, StartError> {
        let Some(peers) = &mut self.peers else { return Ok(Applied::Standalone) };
        let (version, prepares) = (placement.version, placement.step() == Some(Step::Prepare));
        let prepared = peers.prepare(&placement);
        // A slot that gives up tasks keeps its old fencing token, so that their new owners have a higher one.
        if prepared.is_ok() && !peers.releases_tasks() {
            self.pool.control.fencing.record_version(version.get());
        }
        match prepared {
            Err(otherwise) => return Ok(otherwise),
            Ok(None) => peers.take(placement, None).await,
            Ok(Some((made, lanes, id_space))) => {
                // Publish the routes before the lanes start, so that their first rows and acks can be delivered.
                peers.take(placement, Some(lanes)).await;
                if prepares && made.iter().all(|lane| lane.prepared == version) {
                    if let Err(error) = self.pool.try_add(&made, id_space).await {
                        if peers.runs_nothing() {
                            self.pool.stop();
                            return Err(error);
                        }
                        // Keep the running executors. The leader undoes a migration that never becomes ready.
                        peers.never_ready(version);
                        tracing::error!(code = %error.code(), "cannot prepare incoming executors: {error}");
                        return Ok(Applied::Now);
                    }
                } else {
                    self.pool.add(&made, id_space).await?;
                }
            }
        }
        peers.ready(version);
        Ok(Applied::Now)
    }

    /// Returns the latest assignment version whose step is complete here: a migration is prepared or switched, or,
    /// without a migration, all receivers are connected. Always zero for a standalone slot.
    pub fn done(&self) -> AssignmentVersion {
        self.peers.as_ref().map_or(AssignmentVersion::ZERO, |peers| *peers.common.done.borrow())
    }

    /// Returns a progress counter that increases as state is transferred to or from this slot.
    pub fn handed(&self) -> u64 {
        self.peers.as_ref().map_or(0, |peers| peers.common.counts.handed())
    }

    /// Waits until the completed assignment version differs from `version`.
    pub async fn done_after(&self, version: AssignmentVersion) {
        match &self.peers {
            // The slot owns the sender, so the wait cannot fail.
            Some(peers) => _ = peers.common.done.subscribe().wait_for(|done| *done != version).await,
            None => std::future::pending().await,
        }
    }

    /// Returns whether this slot runs any spouts.
    pub fn runs_spouts(&self) -> bool {
        match &self.peers {
            Some(peers) => peers.runs_spouts(),
            // A standalone slot runs the whole topology, which has at least one spout.
            None => true,
        }
    }

    /// Returns the component, tasks and duration of the oldest running call, not counting time lost to back-pressure.
    pub fn longest_call(&self) -> Option<(ComponentId, Vec<TaskId>, Duration)> {
        self.pool.registry.longest_call()
    }

    /// Returns the components that are chained when the program runs on `cores` cores.
    pub fn chained(program: &Program, cores: usize) -> Vec<ComponentId> {
        let plan = Plan::new(program.topology(), cores);
        let components = program.topology().components().iter().enumerate();
        components.filter(|(index, _)| plan.is_chained(*index)).map(|(_, component)| component.id.clone()).collect()
    }

    /// Resumes the spouts.
    pub fn activate(&self) {
        self.pool.control.set_phase(Phase::Active);
    }

    /// Pauses the spouts. In-flight tuples continue.
    pub fn deactivate(&self) {
        self.pool.control.set_phase(Phase::Inactive);
    }

    /// Stops the spouts, and closes them when their trees have completed or after 10 s.
    ///
    /// The future then waits for the slot to become idle, but for at most 2 s, because ticks may keep it busy. The
    /// future does not borrow the slot.
    pub fn close_spouts(&self) -> impl Future<Output = ()> + use<> {
        const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
        self.pool.control.close_spouts(true);
        let (control, registry) = (self.pool.control.clone(), self.pool.registry.clone());
        let common = self.peers.as_ref().map(|peers| peers.common.clone());
        async move {
            // Give up on unreachable slots after the timeout, because their rows would block senders forever.
            let give_up = || common.iter().for_each(|common| common.give_up(true));
            if tokio::time::timeout(TREES, control.spouts_closed()).await.is_err() {
                give_up();
                control.spouts_closed().await;
            }
            if tokio::time::timeout(IDLE_TIMEOUT, at_rest(&registry, common.as_deref())).await.is_err() {
                give_up();
            }
        }
    }

    /// Waits without a timeout until the slot is idle. The future does not borrow the slot.
    pub fn rests(&self) -> impl Future<Output = ()> + use<> {
        let registry = self.pool.registry.clone();
        let common = self.peers.as_ref().map(|peers| peers.common.clone());
        async move { at_rest(&registry, common.as_deref()).await }
    }

    /// Suspends ticks and lets slots of another version copy this slot's keyed state during upgrade step `step`.
    pub fn keep(&self, step: Revision) {
        self.pool.control.close_spouts(true);
        self.pool.control.freeze(true);
        if let Some(peers) = &self.peers {
            peers.common.keep(Some(step));
        }
    }

    /// Reopens closed spouts and resumes ticks, continuing from the current state.
    pub fn reopen(&self) {
        if let Some(peers) = &self.peers {
            peers.common.keep(None);
            peers.common.give_up(false);
        }
        self.pool.control.freeze(false);
        self.pool.control.close_spouts(false);
    }

    /// Copies keyed state from the previous version's slots into tasks that have not opened yet.
    ///
    /// # Errors
    /// Fails if the state cannot be restored.
    pub fn inherit(
        &self,
        step: Revision,
        sources: Vec<(SlotId, String)>,
    ) -> impl Future<Output = Result<(), Misread>> + use<> {
        let inheriting = self.peers.as_ref().map(|peers| peers.inherit(step, sources));
        async move {
            match inheriting {
                Some(inheriting) => inheriting.await,
                None => Ok(()),
            }
        }
    }

    /// Stops this slot's spouts. To stop a distributed topology, call this on every slot, wait until all are idle, and
    /// then [drain](Self::drain) them.
    pub fn end_spouts(&self) {
        self.pool.control.set_phase(Phase::Draining);
    }

    /// Samples the slot's activity, to detect whether it is idle.
    pub fn look(&self) -> SlotActivity {
        let traffic = self.traffic();
        let moved = self.moved();
        SlotActivity {
            rests: moved.is_some(),
            pending: self.pool.registry.pending(),
            moved: moved.unwrap_or_default(),
            traffic,
        }
    }

    /// Describes the peers that have been unreachable for several seconds, with address and cause.
    pub fn unreached(&self) -> Vec<(SlotId, String)> {
        self.peers.as_ref().map_or_default(|peers| peers.common.unreached().describe(Instant::now()))
    }

    /// Returns the problems that the slot reports to its worker.
    #[doc(hidden)]
    pub fn issues(&self) -> Vec<Issue> {
        self.pool.control.health.issues()
    }

    /// Returns counts of the traffic to and from other slots.
    pub fn traffic(&self) -> Traffic {
        self.peers.as_ref().map_or_default(|peers| peers.common.counts.read())
    }

    /// Returns a counter that changes with every message, or `None` while rows are in flight.
    fn moved(&self) -> Option<u64> {
        moved(&self.pool.registry, self.peers.as_ref().map(|peers| &*peers.common))
    }

    /// Returns the current metrics.
    pub fn metrics(&self) -> Snapshot {
        self.pool.registry.snapshot()
    }

    /// Returns a handle for reading metrics from another thread.
    pub fn monitor(&self) -> Monitor {
        Monitor { registry: self.pool.registry.clone() }
    }

    /// Returns a component's task IDs, or an empty list if the component does not exist.
    pub fn tasks_of(&self, component: &str) -> Vec<TaskId> {
        self.pool.registry.tasks_of(component)
    }

    /// Restarts a task as if it had panicked between two rows. Its kept tuples fail, a spout's pending roots are lost,
    /// and keyed state survives.
    pub fn kill_task(&self, task: TaskId) {
        self.pool.control.kill(task);
    }

    /// Returns the slot's clock.
    pub fn clock(&self) -> Clock {
        self.pool.clock
    }

    /// Returns once every spout is done and nothing is in flight or pending.
    pub async fn ended(&self) {
        self.pool.control.spouts_ended().await;
        self.at_rest().await;
    }

    /// Saves the acked positions of the slot's sources, and retries until the store has them. Does nothing with
    /// checkpoints, which hold the positions instead.
    pub async fn flush_positions(&self) {
        self.pool.assembler.sources().flush_positions().await;
    }

    /// Returns once a component has reported a [fatal](crate::HealthReporter::fatal) error.
    pub async fn failed(&self) {
        // The slot owns the sender, so the wait cannot fail.
        let _ = self.pool.control.failed.subscribe().wait_for(|failed| *failed).await;
    }

    /// Waits until no rows are in flight.
    async fn at_rest(&self) {
        at_rest(&self.pool.registry, self.peers.as_ref().map(|peers| &*peers.common)).await;
    }

    /// Waits until no rows are in flight and, if peers send to this slot, none has arrived for a while. Peers may
    /// finish slightly later, and their last rows can still pass through this slot.
    async fn is_done_for_all(&self) {
        const QUIET: Duration = Duration::from_millis(100);
        if self.pool.control.barriers.is_some() {
            self.at_rest().await;
            self.pool.control.send_last_barrier().await;
        }
        loop {
            self.at_rest().await;
            if !self.peers.as_ref().is_some_and(|peers| peers.common.is_sent_to()) {
                return;
            }
            let before = self.moved();
            tokio::time::sleep(QUIET).await;
            if before.is_some() && self.moved() == before {
                return;
            }
        }
    }

    /// Stops the spouts, waits up to `deadline` for in-flight tuples, and cleans up the components.
    ///
    /// Cleanup may take the rest of the deadline or the setting `squall.cleanup_timeout` (30 s), whichever is longer.
    /// A zero deadline allows half a second, or three seconds for a Storm jar. Components that overrun are logged and
    /// listed in `hung`.
    pub async fn drain(self, deadline: Duration) -> DeliveryStats {
        let has_stale_jvm = self.peers.as_ref().is_some_and(Peers::has_stale_jvm);
        let deadline = if has_stale_jvm { deadline.max(STORM_SHUTDOWN) } else { deadline };

        let began = Instant::now();
        self.pool.control.set_phase(Phase::Draining);
        let finished = match &self.pool.control.participant {
            // The last checkpoint has already drained the topology.
            Some(participant) => participant.progress().closed.is_some(),
            None => tokio::time::timeout(deadline, self.is_done_for_all()).await.is_ok(),
        };
        if let Some(peers) = &self.peers {
            peers.parted().await;
        }
        let cleanup = self.pool.control.health.deadline(Stage::Cleanup).max(deadline.saturating_sub(began.elapsed()));
        let (topology, ..) = self.pool.registry.parts();
        let shortest = if STORM_JAR.is_set(&topology.topology().config) { STORM_SHUTDOWN } else { Duration::ZERO };
        self.stop(finished, if deadline.is_zero() { shortest } else { cleanup }).await
    }

    /// Stops the topology without draining it. Components that are cleaning up get three seconds to release what they
    /// hold on their servers.
    pub async fn kill(self) -> DeliveryStats {
        self.stop(false, Duration::from_secs(3)).await
    }

    async fn stop(mut self, finished: bool, cleanup: Duration) -> DeliveryStats {
        const GRACE: Duration = Duration::from_millis(500);
        self.pool.stop();
        self.peers.iter_mut().for_each(Peers::end);
        let (began, health) = (Instant::now(), self.pool.control.health.clone());
        let mut ended = self.pool.end(GRACE).await;
        // A spout that blocks in `next` is abandoned once nothing is in flight, but a bolt may need time to clean up.
        if !ended && finished && !self.pool.registry.running_bolts().is_empty() {
            ended = self.pool.end(GRACE * 9).await;
        }
        while !ended && began.elapsed() < cleanup && !health.in_stage(Stage::Cleanup).is_empty() {
            ended = self.pool.end(GRACE.min(cleanup.saturating_sub(began.elapsed()))).await;
        }
        // The lanes have written their final metrics by now.
        let mut stats = DeliveryStats { cut_short: !finished, ..self.delivery_stats() };
        if !ended {
            let registry = &self.pool.registry;
            stats.hung = if finished { registry.running_bolts() } else { registry.running() };
            for component in health.in_stage(Stage::Cleanup).into_keys() {
                health.report(&component, Stage::Cleanup.overdue(&component, cleanup.max(GRACE)));
                if !stats.hung.contains(&component) {
                    stats.hung.push(component);
                }
            }
        }
        stats
    }

    /// Returns the current delivery statistics.
    pub fn delivery_stats(&self) -> DeliveryStats {
        DeliveryStats::of(&self.pool.registry.snapshot())
    }
}

fn moved(registry: &Registry, common: Option<&Common>) -> Option<u64> {
    let outside = common.map_or(Some(0), Common::rest)?;
    Some(registry.rest()?.wrapping_add(outside))
}

/// Waits until no rows are in flight. The lanes are sampled twice: if all are idle both times and no message was sent
/// in between, they were all idle at once.
async fn at_rest(registry: &Registry, common: Option<&Common>) {
    const POLL_INTERVAL: Duration = Duration::from_millis(1);
    let mut before = None;
    loop {
        let now = moved(registry, common).filter(|_| registry.pending() == 0);
        if now.is_some() && now == before {
            return;
        }
        before = now;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Drop for Slot {
    /// Stops the slot without waiting for its threads.
    fn drop(&mut self) {
        self.pool.stop();
        self.peers.iter_mut().for_each(Peers::end);
    }
}

/// The methods of [`Monitor`] that only the runtime and its host call.
pub trait MonitorExt {
    /// Returns the topology, each component's user metrics, and the slot's clock.
    fn parts(&self) -> (&Checked, &[UserMetrics], Clock);

    /// Returns each component's event time and health, in declaration order.
    fn statuses(&self) -> Vec<ComponentStatus>;
}

impl MonitorExt for Monitor {
    fn parts(&self) -> (&Checked, &[UserMetrics], Clock) {
        self.registry.parts()
    }

    fn statuses(&self) -> Vec<ComponentStatus> {
        self.registry.statuses()
    }
}
