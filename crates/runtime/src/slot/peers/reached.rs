//! Works out which channels a link to a peer needs, and whether they are all open.

use std::collections::BTreeSet;

use squall_engine::moves::Moves;
use squall_types::TaskId;
use squall_types::cluster::{AssignmentVersion, Peer, Placement, SlotId, Step};
use squall_types::topology::Kind;

use super::common::Common;
use super::state::{Link, PeerMap};
use crate::transport::RemoteLane;

/// Returns the components in a peer to which this slot sends.
pub(super) fn wanted_of(
    common: &Common,
    here: &BTreeSet<usize>,
    there: &BTreeSet<usize>,
    stays: &dyn Fn(usize) -> bool,
) -> BTreeSet<usize> {
    let sent_to = |to: &usize| !stays(*to) && here.iter().any(|from| common.reach.feeds(*from, *to));
    there.iter().copied().filter(sent_to).collect()
}

pub(super) fn has_spouts(common: &Common, slot: &SlotId) -> bool {
    common.components_of(slot).into_iter().any(|it| common.topology.component(it).kind == Kind::Spout)
}

pub(super) fn wants_acks(common: &Common, here: &BTreeSet<usize>, slot: &SlotId) -> bool {
    !here.is_empty() && common.tracked() && has_spouts(common, slot)
}

/// Returns `true` if a link reaches all wanted tasks of a peer, including those that migrate to it.
pub(super) fn covers(
    link: &Link,
    (slot, placement): (&SlotId, &Placement),
    wanted: &BTreeSet<usize>,
    (common, moves): (&Common, &Moves),
) -> bool {
    let is_wanted =
        |task: &TaskId| common.topology.component_of(*task).is_some_and(|component| wanted.contains(&component));
    let preparing = (placement.step() == Some(Step::Prepare)).then_some(placement.version);
    let has = |task: TaskId, is_arriving: bool| {
        let counts = |lane: &RemoteLane| match preparing {
            Some(version) => (lane.prepared == version) == is_arriving,
            None => !is_arriving || lane.prepared != AssignmentVersion::ZERO,
        };
        link.lanes.iter().any(|it| it.lane.tasks.contains(&task) && counts(&it.lane))
    };
    let routing = common.shared_routes.now();
    let of = |task: TaskId, local: &dyn Fn(usize) -> bool| common.topology.component_of(task).is_some_and(local);
    let mut now = placement.slots.get(slot).into_iter().flat_map(Peer::tasks).filter(is_wanted);
    let coming = moves.arriving(slot);
    let mut coming = coming.iter().flat_map(|executor| executor.tasks()).filter(is_wanted);
    // A task on a local edge needs no channel from this slot.
    now.all(|task| of(task, &|it| routing.is_local(it)) || has(task, false))
        && coming.all(|task| of(task, &|it| moves.is_local_after(it)) || has(task, true))
}

/// Returns `true` if the links reach all current and future receivers.
pub fn reaches_all(common: &Common, peers: &PeerMap, moves: &Moves) -> bool {
    let (own, placement) = common.ask(|fence| (fence.own().slot.clone(), fence.placement().clone()));
    let here = common.components_of(&own);
    let routing = common.shared_routes.now();
    peers.iter().all(|(slot, neighbour)| {
        // This must match the rule by which peers are dialled, or the slot waits for a link that is never opened.
        let stays = |component| routing.is_local(component) && (moves.is_empty() || moves.stays_local(component));
        let wanted = wanted_of(common, &here, &common.components_of(slot), &stays);
        let acks = wants_acks(common, &here, slot);
        let state = moves.moves_between(&own, slot);
        let reached = |link: &Link| {
            (link.acks || !acks) && (link.state || !state) && covers(link, (slot, &placement), &wanted, (common, moves))
        };
        wanted.is_empty() && !acks && !state || neighbour.link.as_ref().is_some_and(reached)
    })
}
