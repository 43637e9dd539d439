//! The connection state of each peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_component::inbox::Inbox;
use squall_types::Batch;
use squall_types::cluster::{SlotId, SlotIncarnation};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::common::Common;
use super::link::{ForSpouts, ForState};
use crate::transport::{Connection, RemoteLane};

/// The other slots of the topology.
pub type PeerMap = BTreeMap<SlotId, PeerState>;

/// A connection to a peer.
pub struct Link {
    pub(super) epoch: u64,
    pub(super) incarnation: SlotIncarnation,
    pub(super) address: String,
    pub(super) connection: Arc<dyn Connection>,
    pub lanes: Vec<LinkLane>,
    /// Whether the link has an ack channel.
    pub acks: bool,
    /// Whether the link has a state channel.
    pub state: bool,
    pub(super) tasks: Vec<AbortHandle>,
}

/// A peer's lane to which a channel is open.
pub struct LinkLane {
    pub lane: RemoteLane,
    pub inbox: Arc<Inbox<Batch>>,
    pub(super) carrier: AbortHandle,
    /// Whether the end marker for old routes has been sent, and whether the one for leaving lanes has.
    pub ended: [bool; 2],
}

/// A dial in progress. Dropping it cancels the dial, and any result is ignored.
pub struct PendingDial {
    pub(super) number: u64,
    pub(super) address: String,
    pub(super) task: AbortHandle,
}

impl Drop for PendingDial {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Another slot of the topology.
pub struct PeerState {
    pub spouts: Arc<ForSpouts>,
    pub state: Arc<ForState>,
    pub link: Option<Link>,
    /// The peer's last working address, which is used while the placement has none.
    pub(super) reached_at: Option<String>,
    /// The dial in progress.
    pub(super) dial: Option<PendingDial>,
    pub(super) retry_at: Option<Instant>,
    pub(super) failures: u32,
    /// Whether the peer was connected and then lost.
    pub(super) lost: bool,
    /// Whether the end marker for the acks of leaving lanes has been sent.
    pub ended: bool,
}

/// Closes the channels to lanes that no route uses any more.
pub fn prune(common: &Common, peers: &mut PeerMap, is_over: impl Fn(&SlotId, &RemoteLane) -> bool) {
    let routing = common.shared_routes.now();
    let leads = |inbox: &Arc<Inbox<Batch>>, lane: &RemoteLane| {
        lane.tasks.iter().any(|task| routing.to(*task).is_some_and(|way| Arc::ptr_eq(&way.inbox, inbox)))
    };
    for (slot, neighbour) in peers {
        let lanes = neighbour
            .link
            .iter_mut()
            .flat_map(|link| link.lanes.extract_if(.., |it| is_over(slot, &it.lane) && !leads(&it.inbox, &it.lane)));
        for LinkLane { inbox, carrier, .. } in lanes {
            carrier.abort();
            common.counts.rows_lost(inbox.leave());
        }
    }
}
