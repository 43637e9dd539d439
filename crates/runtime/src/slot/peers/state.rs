//! The connection state of each peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_types::Batch;
use squall_types::cluster::{SlotId, SlotIncarnation};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::common::Common;
use super::link::{ForSpouts, ForState};
use crate::inbox::Inbox;
use crate::transport::{Connection, RemoteLane};

/// The other slots of the topology.
pub type PeerMap = BTreeMap<SlotId, PeerState>;

/// A peer that is there.
pub struct Link {
    pub(super) epoch: u64,
    pub(super) incarnation: SlotIncarnation,
    pub(super) address: String,
    pub(super) connection: Arc<dyn Connection>,
    pub lanes: Vec<LinkLane>,
    /// It has an ack channel.
    pub acks: bool,
    /// It has a state channel.
    pub state: bool,
    pub(super) tasks: Vec<AbortHandle>,
}

/// A lane of a peer that a channel leads to.
pub struct LinkLane {
    pub lane: RemoteLane,
    pub inbox: Arc<Inbox<Batch>>,
    pub(super) carrier: AbortHandle,
    /// It has been said that nothing follows by old routes, and of lanes that leave.
    pub ended: [bool; 2],
}

/// An errand that is under way. Dropping it ends that: what comes back of it, if anything does, is for nobody.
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
    /// Where it was reached last: for as long as nobody says where it is.
    pub(super) reached_at: Option<String>,
    /// The errand to it that is under way.
    pub(super) dial: Option<PendingDial>,
    pub(super) retry_at: Option<Instant>,
    pub(super) failures: u32,
    /// It was there, and is lost.
    pub(super) lost: bool,
    /// It has been said there that no acks come of lanes that leave.
    pub ended: bool,
}

/// Closes the channels to lanes that no way leads to any more.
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
