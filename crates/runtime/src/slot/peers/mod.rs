//! A slot's membership in its topology and its connections to the other slots.

mod acceptor;
mod acks_in;
pub(super) mod common;
mod generation;
pub(super) mod link;
mod manager;
pub(super) mod reached;
mod rows_in;
pub(super) mod state;
mod unreached;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_engine::fencing::{Fence, Identity};
use squall_engine::moves::{Moves, locals};
use squall_engine::plan::Plan;
use squall_types::cluster::{
    AssignmentVersion, ClusterId, ExecutorId, Placement, Revision, SlotId, SlotIncarnation, Step, TopologyName,
};
use squall_types::topology::settings::STORM_JAR;
use squall_types::topology::{Checked, Kind};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(super) use common::Common;
pub use common::Traffic;
pub use generation::{PEER_LOST, SlotExt};

use super::Applied;
use super::incarnation::IdSpace;
use super::lanes::{LaneSettings, Lanes, LocalLane};
use super::migration::upgrade::{self, Misread};
use super::options::Options;
use crate::lane::LaneEvent;
use crate::transport::{Acceptor, Hello, Transport};

/// A slot's identity and placement within its topology.
#[derive(Clone)]
pub struct Membership {
    /// The cluster.
    pub cluster: ClusterId,
    /// The topology's name in the cluster.
    pub topology: TopologyName,
    /// The slot.
    pub own: SlotId,
    /// The slot's incarnation.
    pub incarnation: SlotIncarnation,
    /// The placement of the topology's executors, including this slot's.
    pub placement: Placement,
    /// The transport to the other slots.
    pub transport: Arc<dyn Transport>,
}

impl Membership {
    /// Returns this slot's executors in a placement.
    pub(super) fn executors(&self, placement: &Placement) -> BTreeSet<ExecutorId> {
        placement.slots.get(&self.own).map_or_default(|peer| peer.executors.clone())
    }

    /// Returns the executors that this slot runs when it starts. Excludes those that a migration in progress is moving
    /// here.
    pub(super) fn initial_executors(&self, topology: &Checked, placement: &Placement) -> BTreeSet<ExecutorId> {
        let now = self.executors(placement);
        match placement.step() {
            Some(Step::Switch) => {
                now.difference(&Moves::of(topology, placement).arriving(&self.own)).copied().collect()
            }
            Some(Step::Prepare) | None => now,
        }
    }

    /// Returns the id space of the executors that `version` starts.
    pub(super) fn id_space(&self, seed: u64, version: AssignmentVersion) -> IdSpace {
        IdSpace::among_others(seed, &self.own, self.incarnation, version)
    }

    /// Returns the slot's initial fence.
    pub(super) fn fence(&self) -> Fence {
        Fence::new(self.identity(), self.placement.clone())
    }

    /// Returns the identity of the slot's process.
    pub fn identity(&self) -> Identity {
        let Self { cluster, incarnation, .. } = *self;
        Identity { cluster, topology: self.topology.clone(), slot: self.own.clone(), incarnation }
    }

    /// Returns the hello for a call that is not part of a generation's data flow.
    pub fn hello(&self, version: AssignmentVersion, to: &SlotId) -> Hello {
        let Identity { cluster, topology, slot: from, incarnation } = self.identity();
        Hello { cluster, topology, version, from, incarnation, to: to.clone(), generation: 0 }
    }
}

/// The peers of a running slot.
pub(super) struct Peers {
    pub common: Arc<Common>,
    membership: Membership,
    options: Options,
    seed: u64,
    /// The executors that have lanes in this slot, excluding those that a migration is preparing.
    runs: BTreeSet<ExecutorId>,
    /// The executors that a migration brings here, and the version that prepared their lanes.
    coming: Option<(AssignmentVersion, BTreeSet<ExecutorId>)>,
    /// A version whose lanes failed to prepare.
    unready: Option<AssignmentVersion>,
    /// The executors that have left in the current switch.
    left: BTreeSet<ExecutorId>,
    /// The executors that leave in the current migration, as first announced to this slot.
    planned: Option<BTreeSet<ExecutorId>>,
    /// The peer manager's task, which is aborted on drop.
    manager: JoinSet<()>,
}

/// The lanes to start, the resulting set of all lanes, and the new lanes' id space.
type NewLanes = (Vec<Arc<LocalLane>>, Lanes, IdSpace);

impl Peers {
    /// Starts connecting to the peers, and returns once the lanes have their routes.
    pub async fn connect_peers(
        common: Arc<Common>,
        membership: Membership,
        options: &Options,
        seed: u64,
        lane_events: mpsc::UnboundedReceiver<LaneEvent>,
    ) -> Self {
        let mut manager = JoinSet::new();
        let watching = manager::PeerManager::new(common.clone(), membership.transport.clone(), lane_events).run();
        match membership.transport.runtime() {
            Some(runtime) => manager.spawn_on(watching, runtime),
            None => manager.spawn(watching),
        };
        common.wait_for_routes(membership.placement.version).await;
        let runs = membership.initial_executors(&common.topology, &membership.placement);
        Self {
            common,
            membership,
            options: options.clone(),
            seed,
            runs,
            coming: None,
            unready: None,
            left: BTreeSet::new(),
            planned: None,
            manager,
        }
    }

    /// Returns the acceptor for peer connections.
    pub fn acceptor(&self) -> Arc<dyn Acceptor> {
        Arc::new(acceptor::PeerAcceptor(self.common.clone()))
    }

    /// Returns the lanes that a placement adds to this slot, if any.
    ///
    /// # Errors
    /// Fails if the placement is outdated, or cannot be applied without a restart.
    pub fn prepare(&mut self, placement: &Placement) -> Result<Option<NewLanes>, Applied> {
        if self.common.ask(|fence| placement.version < fence.placement().version) {
            return Err(Applied::Older);
        }
        let own = &self.membership.own;
        let latest = placement.slots.get(own).and_then(|peer| peer.incarnation);
        if latest.is_some_and(|latest| latest > self.membership.incarnation) {
            // A later incarnation of this slot exists, so this process was considered lost and its state is outdated.
            return Err(Applied::Restart);
        }
        let moves = Moves::of(&self.common.topology, placement);
        let (leaving, arriving) = (moves.leaving(own), moves.arriving(own));
        let now = self.membership.executors(placement);
        // The slot's executors in this placement, without those that its migration brings.
        let settled: BTreeSet<ExecutorId> = match placement.step() {
            Some(Step::Switch) => now.difference(&arriving).copied().collect(),
            Some(Step::Prepare) | None => now,
        };
        let mut runs = self.runs.clone();
        let coming = self.coming.take();
        match (placement.step(), coming) {
            (Some(Step::Prepare), Some((version, coming))) if version == placement.version => {
                self.coming = Some((version, coming));
            }
            // Outgoing executors are released by their lanes.
            (Some(Step::Switch), coming) => {
                let planned = self.planned.get_or_insert_with(|| leaving.clone());
                let is_lost = runs.intersection(&leaving).any(|executor| !planned.contains(executor));
                let is_arriving = |(_, coming): &(_, BTreeSet<ExecutorId>)| coming.is_subset(&arriving);
                runs.retain(|executor| !leaving.contains(executor));
                self.left.extend(leaving);
                // A restart is needed if executors were moved away because this slot was considered lost, or if
                // executors that left return because their target was lost.
                if is_lost || !coming.as_ref().is_none_or(is_arriving) || !self.left.is_disjoint(&settled) {
                    return Err(Applied::Restart);
                }
                self.coming = coming;
            }
            // The threads of a Java task can outlive it, and keep taking messages from its source.
            _ if self.has_stale_jvm() && placement.slots.contains_key(own) => return Err(Applied::Restart),
            (_, coming) => {
                let arrivals =
                    coming.filter(|(version, _)| self.common.has_carried_out() || self.common.carried_out(*version));
                runs.extend(arrivals.into_iter().flat_map(|(_, coming)| coming));
                self.left.clear();
                self.planned = placement.step().map(|_| leaving);
            }
        }
        if self.common.was_left_behind() {
            return Err(Applied::Restart);
        }
        if !runs.is_subset(&settled) {
            return Err(Applied::Restart);
        }
        let fresh: BTreeSet<ExecutorId> = settled.difference(&runs).copied().collect();
        self.runs = settled;
        let known = self.coming.as_ref().map_or_default(|(_, coming)| coming.clone());
        let coming: BTreeSet<ExecutorId> = arriving.difference(&known).copied().collect();
        let mut lanes = self.common.lanes();
        let mut made = self.make(&mut lanes, placement, &fresh, AssignmentVersion::ZERO);
        if !coming.is_empty() {
            made.extend(self.make(&mut lanes, placement, &coming, placement.version));
            let (version, all) = self.coming.get_or_insert_with(|| (placement.version, BTreeSet::new()));
            all.extend(&coming);
            *version = placement.version;
        }
        let id_space = self.membership.id_space(self.seed, placement.version);
        Ok((!made.is_empty()).then_some((made, lanes, id_space)))
    }

    fn make(
        &self,
        lanes: &mut Lanes,
        placement: &Placement,
        executors: &BTreeSet<ExecutorId>,
        prepared: AssignmentVersion,
    ) -> Vec<Arc<LocalLane>> {
        if executors.is_empty() {
            return Vec::new();
        }
        // Lanes that a migration prepares are planned for its target placement.
        let after = match placement.step() {
            Some(Step::Prepare) if prepared != AssignmentVersion::ZERO => &placement.other_side(),
            _ => placement,
        };
        let (local, events) = (locals(&self.common.topology, after), self.common.events.clone());
        let topology = self.common.topology.with_parallelism(&after.parallelism);
        let plan = Plan::for_slot(&topology, self.options.lane_cores(), executors, &local);
        let lane_settings =
            LaneSettings { local: &local, bound: self.options.bound, events: &events, prepared, by_task: true };
        lanes.add(&self.common.topology, &plan, &lane_settings)
    }

    /// Applies a placement and its lanes, which may not be running yet. Returns once the routes are published.
    pub async fn take(&self, placement: Placement, lanes: Option<Lanes>) {
        if let Some(lanes) = lanes {
            self.common.set_lanes(lanes);
        }
        let version = placement.version;
        self.common.update_fence(|fence| fence.learn(placement));
        self.common.show(AssignmentVersion::ZERO);
        self.common.post(|mail| mail.placement = true);
        self.common.wait_for_routes(version).await;
    }

    /// Returns `true` if spouts run in this slot, or will run here.
    pub fn runs_spouts(&self) -> bool {
        let topology = &self.common.topology;
        let is_spout = |executor: &ExecutorId| {
            topology.component_of(executor.first).is_some_and(|it| topology.component(it).kind == Kind::Spout)
        };
        let coming = self.coming.iter().flat_map(|(_, executors)| executors);
        self.runs.iter().chain(coming).any(is_spout)
    }

    /// Copies the old version's keyed state. See [`inherit`](upgrade::inherit).
    pub fn inherit(
        &self,
        step: Revision,
        sources: Vec<(SlotId, String)>,
    ) -> impl Future<Output = Result<(), Misread>> + use<> {
        upgrade::inherit(self.common.clone(), self.membership.clone(), step, sources)
    }

    /// Returns `true` if executors are leaving or have left in the current switch.
    pub fn releases_tasks(&self) -> bool {
        !self.left.is_empty()
    }

    /// Returns `true` if the slot runs a Storm jar and has released tasks. It restarts when the migration ends.
    pub fn has_stale_jvm(&self) -> bool {
        self.releases_tasks() && STORM_JAR.is_set(&self.common.topology.topology().config)
    }

    /// Returns `true` if the slot runs no executors, apart from those that a migration is preparing.
    pub fn runs_nothing(&self) -> bool {
        self.runs.is_empty()
    }

    /// If all executors have moved away, waits up to two seconds until the peers have stopped sending to this slot. A
    /// peer that has not learnt of the move would otherwise treat this slot as lost, and fail every root that can reach
    /// it.
    pub async fn parted(&self) {
        const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while self.runs_nothing() && self.common.is_sent_to() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Records that the lanes of `version` failed to prepare.
    pub fn never_ready(&mut self, version: AssignmentVersion) {
        self.unready = Some(version);
    }

    /// Records that the lanes of `version` are ready.
    pub fn ready(&self, version: AssignmentVersion) {
        if self.unready == Some(version) {
            return;
        }
        self.common.post(|mail| mail.ready = Some(version));
    }

    /// Shuts down, and releases all lanes that wait for a peer.
    pub fn end(&mut self) {
        self.common.close();
        self.manager.abort_all();
    }
}
