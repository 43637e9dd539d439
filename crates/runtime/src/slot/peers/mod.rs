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
use squall_types::topology::{Checked, Kind};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(super) use common::Common;
pub use common::Traffic;
pub(crate) use generation::PEER_LOST;

use super::Applied;
use super::incarnation::IdSpace;
use super::lanes::{Lanes, LocalLane, Making};
use super::migration::upgrade::{self, Misread};
use super::options::Options;
use crate::lane::LaneEvent;
use crate::transport::{Acceptor, Hello, Transport};

/// A slot's place among the others of its topology.
#[derive(Clone)]
pub struct Membership {
    /// The cluster.
    pub cluster: ClusterId,
    /// What the cluster calls the topology.
    pub topology: TopologyName,
    /// The slot.
    pub own: SlotId,
    /// Its life.
    pub incarnation: SlotIncarnation,
    /// Where the topology's executors are. Those that this slot has in it, run here.
    pub placement: Placement,
    /// Reaches the other slots.
    pub transport: Arc<dyn Transport>,
}

impl Membership {
    /// What this slot runs by a placement.
    pub(super) fn executors(&self, placement: &Placement) -> BTreeSet<ExecutorId> {
        placement.slots.get(&self.own).map(|peer| peer.executors.clone()).unwrap_or_default()
    }

    /// What this slot runs from its start: by a placement in which it is to be handed some of it, only the rest.
    pub(super) fn begins(&self, topology: &Checked, placement: &Placement) -> BTreeSet<ExecutorId> {
        let now = self.executors(placement);
        match placement.step() {
            Some(Step::Switch) => {
                now.difference(&Moves::of(topology, placement).arriving(&self.own)).copied().collect()
            }
            Some(Step::Prepare) | None => now,
        }
    }

    /// What tells executors that are started by a version from others.
    pub(super) fn id_space(&self, seed: u64, version: AssignmentVersion) -> IdSpace {
        IdSpace::among_others(seed, &self.own, self.incarnation, version)
    }

    /// What the slot knows of others at first.
    pub(super) fn fence(&self) -> Fence {
        Fence::new(self.identity(), self.placement.clone())
    }

    /// Returns the identity of the slot's process.
    pub(crate) fn identity(&self) -> Identity {
        let Self { cluster, incarnation, .. } = *self;
        Identity { cluster, topology: self.topology.clone(), slot: self.own.clone(), incarnation }
    }

    /// Returns the hello for a call that is not part of a generation's data flow.
    pub(crate) fn hello(&self, version: AssignmentVersion, to: &SlotId) -> Hello {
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
    /// The executors that have lanes here for good.
    runs: BTreeSet<ExecutorId>,
    /// The executors that have lanes here by a change, and the version that prepared them.
    coming: Option<(AssignmentVersion, BTreeSet<ExecutorId>)>,
    /// A version whose lanes couldn't be made ready.
    unready: Option<AssignmentVersion>,
    /// The executors that have left by the change that is switched to.
    left: BTreeSet<ExecutorId>,
    /// The executors that leave by the change that is under way, as it was when this slot first heard of it.
    planned: Option<BTreeSet<ExecutorId>>,
    /// The task that watches over them; it ends with this.
    manager: JoinSet<()>,
}

/// Lanes to be started, with all that there are then, and what tells them from others.
type Fresh = (Vec<Arc<LocalLane>>, Lanes, IdSpace);

impl Peers {
    /// Begins to reach the peers; returns once lanes know where to find them.
    pub async fn meet(
        common: Arc<Common>,
        membership: Membership,
        options: &Options,
        seed: u64,
        said: mpsc::UnboundedReceiver<LaneEvent>,
    ) -> Self {
        let mut manager = JoinSet::new();
        let watching = manager::PeerManager::new(common.clone(), membership.transport.clone(), said).run();
        match membership.transport.runtime() {
            Some(runtime) => manager.spawn_on(watching, runtime),
            None => manager.spawn(watching),
        };
        common.shown(membership.placement.version).await;
        let runs = membership.begins(&common.topology, &membership.placement);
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

    /// What lets others in.
    pub fn acceptor(&self) -> Arc<dyn Acceptor> {
        Arc::new(acceptor::PeerAcceptor(self.common.clone()))
    }

    /// The lanes that a placement adds to this slot, if it adds any.
    ///
    /// # Errors
    /// It can't be taken while the slot runs.
    pub fn prepare(&mut self, placement: &Placement) -> Result<Option<Fresh>, Applied> {
        if self.common.ask(|fence| placement.version < fence.placement().version) {
            return Err(Applied::Older);
        }
        let own = &self.membership.own;
        let latest = placement.slots.get(own).and_then(|peer| peer.incarnation);
        if latest.is_some_and(|latest| latest > self.membership.incarnation) {
            // What runs here was lost to others meanwhile, and has come back: it isn't what it was.
            return Err(Applied::StartAnew);
        }
        let moves = Moves::of(&self.common.topology, placement);
        let (leaving, arriving) = (moves.leaving(own), moves.arriving(own));
        let now = self.membership.executors(placement);
        // What is to be here by this placement, but for what comes by its change.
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
            // What leaves is let go by its lanes.
            (Some(Step::Switch), coming) => {
                let planned = self.planned.get_or_insert_with(|| leaving.clone());
                let is_lost = runs.intersection(&leaving).any(|executor| !planned.contains(executor));
                let comes = |(_, coming): &(_, BTreeSet<ExecutorId>)| coming.is_subset(&arriving);
                runs.retain(|executor| !leaving.contains(executor));
                self.left.extend(leaving);
                // What ran here, or came, is elsewhere as this slot was thought to be lost; or who was to have what left is lost.
                if is_lost || !coming.as_ref().is_none_or(comes) || !self.left.is_disjoint(&settled) {
                    return Err(Applied::StartAnew);
                }
                self.coming = coming;
            }
            (_, coming) => {
                let came =
                    coming.filter(|(version, _)| self.common.has_carried_out() || self.common.carried_out(*version));
                runs.extend(came.into_iter().flat_map(|(_, coming)| coming));
                self.left.clear();
                self.planned = placement.step().map(|_| leaving);
            }
        }
        if self.common.was_left_behind() {
            return Err(Applied::StartAnew);
        }
        if !runs.is_subset(&settled) {
            return Err(Applied::StartAnew);
        }
        let fresh: BTreeSet<ExecutorId> = settled.difference(&runs).copied().collect();
        self.runs = settled;
        let known = self.coming.as_ref().map(|(_, coming)| coming.clone()).unwrap_or_default();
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
        // Lanes that a change prepares are made for what is then.
        let after = match placement.step() {
            Some(Step::Prepare) if prepared != AssignmentVersion::ZERO => &placement.other_side(),
            _ => placement,
        };
        let (local, events) = (locals(&self.common.topology, after), self.common.events.clone());
        let topology = self.common.topology.with_parallelism(&after.parallelism);
        let plan = Plan::for_slot(&topology, self.options.lane_cores(), executors, &local);
        let making = Making { local: &local, bound: self.options.bound, events: &events, prepared, by_task: true };
        lanes.add(&self.common.topology, &plan, &making)
    }

    /// A placement holds from now on, and these lanes are there, also if they don't run yet. Returns once lanes know where to find all.
    pub async fn take(&self, placement: Placement, lanes: Option<Lanes>) {
        if let Some(lanes) = lanes {
            self.common.set_lanes(lanes);
        }
        let version = placement.version;
        self.common.teach(|fence| fence.learn(placement));
        self.common.show(AssignmentVersion::ZERO);
        self.common.post(|mail| mail.placement = true);
        self.common.shown(version).await;
    }

    /// Whether spouts run here, or will.
    pub fn runs_spouts(&self) -> bool {
        let topology = &self.common.topology;
        let is_spout = |executor: &ExecutorId| {
            topology.component_of(executor.first).is_some_and(|it| topology.component(it).kind == Kind::Spout)
        };
        let coming = self.coming.iter().flat_map(|(_, executors)| executors);
        self.runs.iter().chain(coming).any(is_spout)
    }

    /// Takes over what slots of the version before keep by key. See [`inherit`](upgrade::inherit).
    pub fn inherit(
        &self,
        step: Revision,
        sources: Vec<(SlotId, String)>,
    ) -> impl Future<Output = Result<(), Misread>> + use<> {
        upgrade::inherit(self.common.clone(), self.membership.clone(), step, sources)
    }

    /// Whether executors leave by the change that is switched to, or have left.
    pub fn lets_go(&self) -> bool {
        !self.left.is_empty()
    }

    /// Whether nothing runs here for good.
    pub fn runs_nothing(&self) -> bool {
        self.runs.is_empty()
    }

    /// Where everything has moved off, returns once the others know and send nothing here any more, or after two seconds. To who doesn't know yet
    /// this slot would be lost, and with it the roots that have ever reached it.
    pub async fn parted(&self) {
        const PATIENCE: Duration = Duration::from_secs(2);
        const LOOK: Duration = Duration::from_millis(5);
        let deadline = Instant::now() + PATIENCE;
        while self.runs_nothing() && self.common.is_sent_to() && Instant::now() < deadline {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Lanes that a version prepares couldn't be made ready, and won't be.
    pub fn never_ready(&mut self, version: AssignmentVersion) {
        self.unready = Some(version);
    }

    /// The lanes that a placement has added are ready.
    pub fn ready(&self, version: AssignmentVersion) {
        if self.unready == Some(version) {
            return;
        }
        self.common.post(|mail| mail.ready = Some(version));
    }

    /// Ends: nobody waits for a peer any more.
    pub fn end(&mut self) {
        self.common.close();
        self.manager.abort_all();
    }
}
