//! The handle through which services reach the leader's shell.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use squall_control::leader::planning::PlannerStatus;
use squall_control::leader::{Event, SlotReport, Witnessed};
use squall_proto::v1;
use squall_types::cluster::{Revision, TopologyName, WorkerIncarnation, WorkerName};
use squall_types::codes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::api::fault::{Answer, Fault};
use crate::soft_state::{DaemonReport, SlotMetrics, View};

/// The longest time that a caller waits for the planner.
const PLAN_TIMEOUT: Duration = Duration::from_secs(1);

/// Identifies one stream of a worker.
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
    pub slots: Vec<SlotReport>,
    pub witnessed: Vec<Witnessed>,
    /// The revision of the latest desired state that the worker has applied.
    pub applied: Revision,
    pub outbound: mpsc::Sender<v1::MasterMessage>,
    /// The secret that authenticates this leader to the worker's daemon.
    pub ticket: String,
}

/// A message that counts only if it arrives on the worker's newest stream.
pub(crate) enum LinkMessage {
    Heartbeat {
        slots: Vec<SlotReport>,
        issues: Vec<v1::Concern>,
        daemon: Arc<DaemonReport>,
        witnessed: Vec<Witnessed>,
        applied: Revision,
        leaving: bool,
    },
    Stats(Box<v1::SlotStats>),
    Goodbye,
    Closed,
}

/// A message to the shell, from a worker's stream or from a service.
pub(crate) enum LeaderMessage {
    Attached(Attached, oneshot::Sender<(Link, CancellationToken)>),
    Link(Link, LinkMessage),
    /// An event for the state machine that does not depend on a stream.
    Event(Event),
    /// A daemon was rejected, with the given reason, because a later incarnation is registered.
    Rejected(WorkerName, String),
    View(oneshot::Sender<View>),
    /// Requests slot metrics for one topology or for all. The flag is set if their text may quote rows.
    SlotMetrics(Option<TopologyName>, bool, oneshot::Sender<SlotMetrics>),
}

/// A handle to the leader's shell, valid for one term.
pub(crate) struct LeaderHandle {
    pub inbox: mpsc::Sender<LeaderMessage>,
    pub planner: watch::Receiver<PlannerStatus>,
    pub plan_requests: AtomicU64,
    /// Cancelled when the term ends.
    pub ended: CancellationToken,
    pub heartbeat: Duration,
    #[cfg(feature = "simulation")]
    pub liveness: watch::Receiver<squall_control::leader::Workers>,
}

impl LeaderHandle {
    pub(crate) async fn send(&self, message: LeaderMessage) -> Answer<()> {
        self.inbox.send(message).await.map_err(|_| not_leader())
    }

    async fn call<T>(&self, message: impl FnOnce(oneshot::Sender<T>) -> LeaderMessage) -> Answer<T> {
        let (reply, response) = oneshot::channel();
        self.send(message(reply)).await?;
        response.await.map_err(|_| not_leader())
    }

    /// Registers a worker's stream, replacing any older one. The token is cancelled when this stream becomes invalid.
    pub(crate) async fn attach(&self, attached: Attached) -> Answer<(Link, CancellationToken)> {
        self.call(|reply| LeaderMessage::Attached(attached, reply)).await
    }

    /// Returns a snapshot of the leader's soft state. It may quote rows: see [`View::for_caller`].
    pub(crate) async fn view(&self) -> Answer<View> {
        self.call(LeaderMessage::View).await
    }

    /// Returns slot metrics for one topology or for all. Their text quotes no rows unless the caller `sees_rows`.
    pub(crate) async fn slot_metrics(&self, topology: Option<TopologyName>, sees_rows: bool) -> Answer<SlotMetrics> {
        self.call(|reply| LeaderMessage::SlotMetrics(topology, sees_rows, reply)).await
    }

    /// Waits, for at most [`PLAN_TIMEOUT`], until a plan for the current state has been applied.
    pub(crate) async fn wait_for_plan(&self) {
        let number = self.plan_requests.fetch_add(1, Ordering::Relaxed) + 1;
        let planned = async {
            if self.send(LeaderMessage::Event(Event::PlanRequested(number))).await.is_ok() {
                let _ = self.planner.clone().wait_for(|status| status.handled >= number).await;
            }
        };
        let _ = tokio::time::timeout(PLAN_TIMEOUT, planned).await;
    }

    pub(crate) fn heartbeat_millis(&self) -> u64 {
        u64::try_from(self.heartbeat.as_millis()).unwrap_or(u64::MAX)
    }
}

fn not_leader() -> Fault {
    let next_step = "try again; any master forwards the call once a leader is elected";
    Fault::new(tonic::Code::Unavailable, codes::NOT_LEADER, "this master is no longer the leader", next_step)
}
