//! Handle to the leader's background tasks, and the messages that it sends them.

use std::time::Duration;
#[cfg(feature = "simulation")]
use std::{collections::BTreeMap, sync::Arc};

use squall_control::State;
use squall_control::plan::Stuck;
use squall_proto::v1;
use squall_types::cluster::{Revision, TopologyName, WorkerIncarnation, WorkerName};
use squall_types::codes;
use tokio::sync::{mpsc, oneshot, watch as channel};
use tokio_util::sync::CancellationToken;

use crate::api::fault::{Answer, Fault};
#[cfg(feature = "simulation")]
use crate::soft_state::WorkerView;
use crate::soft_state::{SlotMetrics, View};

/// Maximum time that a caller waits for the planner.
const PLANNED: Duration = Duration::from_secs(1);

/// One stream of a worker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub worker: WorkerName,
    /// The stream's sequence number. Only a worker's newest stream is valid.
    pub number: u64,
}

/// A worker that has completed its handshake.
pub(crate) struct Attached {
    pub worker: WorkerName,
    pub incarnation: WorkerIncarnation,
    pub reports: Vec<v1::SlotReport>,
    pub witnessed: Vec<Witnessed>,
    /// The revision of the latest desired state that the worker has applied.
    pub applied: Revision,
    pub down: mpsc::Sender<v1::MasterMessage>,
    /// The secret that authenticates this leader to the worker's daemon.
    pub ticket: String,
}

/// A worker's report of how long another worker has been silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Witnessed {
    pub worker: WorkerName,
    pub silent: Duration,
}

/// A message to the worker monitor, from a worker's stream or from a service.
pub(crate) enum LeaderMessage {
    Attached(Attached, oneshot::Sender<(Link, CancellationToken)>),
    Beat {
        link: Link,
        reports: Vec<v1::SlotReport>,
        concerns: Vec<v1::Concern>,
        witnessed: Vec<Witnessed>,
        applied: Revision,
        leaving: bool,
    },
    Probed {
        id: u64,
        answered: bool,
    },
    Stats {
        link: Link,
        stats: v1::SlotStats,
    },
    Goodbye(Link),
    /// A daemon was rejected, with the given reason, because a later incarnation is registered.
    TurnedAway(WorkerName, String),
    Closed(Link),
    View(oneshot::Sender<View>),
    /// Requests slot metrics for one topology or for all.
    SlotMetrics(Option<TopologyName>, oneshot::Sender<SlotMetrics>),
}

/// The result of the planner's latest run.
#[derive(Clone, Debug, Default)]
pub(crate) struct PlannerStatus {
    /// The sequence number of the last planning request handled.
    pub asked: u64,
    /// Rules that the last plan broke.
    pub broken: Vec<String>,
    /// Executors that should leave a worker which is being drained, and can't.
    pub stuck: Vec<Stuck>,
    /// Topologies that wait for each other's slots.
    pub blocked: Vec<super::Blocked>,
}

/// Handle to the leader's background tasks. Dropped when leadership ends.
pub(crate) struct LeaderHandle {
    pub inbox: mpsc::Sender<LeaderMessage>,
    pub planned: channel::Receiver<PlannerStatus>,
    pub wanted: channel::Sender<u64>,
    pub over: CancellationToken,
    pub heartbeat: Duration,
    #[cfg(feature = "simulation")]
    pub seen: channel::Receiver<Arc<BTreeMap<WorkerName, WorkerView>>>,
}

impl LeaderHandle {
    /// Registers a worker's stream, replacing any older one. The token is cancelled when this stream becomes invalid.
    pub(crate) async fn attach(&self, attached: Attached) -> Answer<(Link, CancellationToken)> {
        let (answer, answered) = oneshot::channel();
        self.send(LeaderMessage::Attached(attached, answer)).await?;
        answered.await.map_err(|_| over())
    }

    pub(crate) async fn send(&self, said: LeaderMessage) -> Answer<()> {
        self.inbox.send(said).await.map_err(|_| over())
    }

    /// Returns a snapshot of the leader's soft state.
    pub(crate) async fn view(&self) -> Answer<View> {
        let (answer, answered) = oneshot::channel();
        self.send(LeaderMessage::View(answer)).await?;
        answered.await.map_err(|_| over())
    }

    /// Returns slot metrics for one topology or for all.
    pub(crate) async fn counted(&self, topology: Option<TopologyName>) -> Answer<SlotMetrics> {
        let (answer, answered) = oneshot::channel();
        self.send(LeaderMessage::SlotMetrics(topology, answer)).await?;
        answered.await.map_err(|_| over())
    }

    /// Waits, for at most [`PLANNED`], until a plan for the current state has been applied.
    pub(crate) async fn planned(&self) {
        let mut wanted = 0;
        self.wanted.send_modify(|number| {
            *number += 1;
            wanted = *number;
        });
        let mut planned = self.planned.clone();
        let _ = tokio::time::timeout(PLANNED, planned.wait_for(|done| done.asked >= wanted)).await;
    }

    /// Returns whether no more executors will leave the worker: it has none, or they cannot be placed elsewhere.
    pub(crate) fn is_settled(&self, state: &State, worker: &WorkerName) -> bool {
        let planned = self.planned.borrow();
        state.slots_on(worker).all(|(slot, name)| {
            let stays = planned.stuck.iter().any(|it| it.topology == *name && it.slot == *slot)
                || planned.blocked.iter().any(|it| it.topology == *name);
            stays && state.change(name).is_none()
        })
    }

    /// Waits until leadership ends.
    pub(crate) async fn over(&self) {
        self.over.cancelled().await;
    }

    /// Returns the workers' status as of its last change.
    #[cfg(feature = "simulation")]
    pub(crate) fn seen(&self) -> Arc<BTreeMap<WorkerName, WorkerView>> {
        self.seen.borrow().clone()
    }

    pub(crate) fn heartbeat_millis(&self) -> u64 {
        u64::try_from(self.heartbeat.as_millis()).unwrap_or(u64::MAX)
    }
}

fn over() -> Fault {
    let next_step = "try again; any master forwards the call once a leader is elected";
    Fault::new(tonic::Code::Unavailable, codes::NOT_LEADER, "this master is no longer the leader", next_step)
}
