//! The peer manager: dials peers, handles their loss, publishes routing tables and drives migrations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall_component::inbox::Inbox;
use squall_component::output::{Destination, Names};
use squall_engine::losses::{LossNotice, Losses};
use squall_engine::moves::{Moves, locals};
use squall_engine::nearness::{Nearness, are_zones_apart};
use squall_types::Backoff;
use squall_types::cluster::{Peer, SlotId, Step};
use squall_types::topology::Kind;

use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::common::{Common, Mail};
use super::link::{self, Channelled, Dial, ForSpouts, Reached};
use super::reached::{covers, has_spouts, wanted_of, wants_acks};
use super::state::{Link, LinkLane, PeerMap, PeerState, PendingDial};
use crate::control::Phase;
use crate::lane::LaneEvent;
use crate::slot::lanes::sending_tasks;
use crate::slot::migration::Migration;
use crate::slot::registry::AnyInbox;
use crate::transport::{ConnectError, Hello, Left, Transport};

/// Returns the delay before redialling a peer that did not answer, or has not created the wanted lanes yet.
fn retry_after(failures: u32) -> Duration {
    Backoff::new(Duration::from_millis(10), Duration::from_millis(160)).delay_after(failures)
}

/// The task that manages a slot's peers.
pub struct PeerManager {
    common: Arc<Common>,
    transport: Arc<dyn Transport>,
    peers: PeerMap,
    events: mpsc::UnboundedReceiver<LaneEvent>,
    migration: Migration,
    dials: JoinSet<(u64, SlotId, Result<Reached, ConnectError>)>,
    /// The number of dials started so far.
    sent: u64,
    carriers: JoinSet<(SlotId, u64)>,
    losses: Losses,
    epoch: u64,
}

impl PeerManager {
    /// Creates the manager of a new slot.
    pub fn new(common: Arc<Common>, transport: Arc<dyn Transport>, events: mpsc::UnboundedReceiver<LaneEvent>) -> Self {
        Self {
            migration: Migration::new(common.clone()),
            common,
            transport,
            peers: BTreeMap::new(),
            events,

            dials: JoinSet::new(),
            sent: 0,
            carriers: JoinSet::new(),
            losses: Losses::default(),
            epoch: 0,
        }
    }

    /// Runs until the slot ends.
    pub async fn run(mut self) {
        self.apply_placement();
        loop {
            self.handle_mail();
            self.dial_peers();
            self.migration.advance(&mut self.peers);
            let deadline = self.next_deadline();
            tokio::select! {
                biased;
                Some(ended) = self.carriers.join_next() => if let Ok((slot, epoch)) = ended {
                    self.lose_link(&slot, epoch);
                },
                Some(back) = self.dials.join_next() => if let Ok((number, slot, reached)) = back {
                    self.finish_dial(number, &slot, reached);
                },
                Some(event) = self.events.recv() => if self.migration.handle_event(&self.peers, event) {
                    self.publish_routes();
                },
                () = self.common.arrived.notified() => {}
                () = self.common.shared_routes.followed() => {}
                () = self.common.lost.wait(None, true) => self.common.lose_all(),
                () = until(deadline) => {}
            }
        }
    }

    /// Updates the peers and their wanted lanes after a change of the placement, or of a peer's incarnation or address.
    fn apply_placement(&mut self) {
        let (own, placement) = self.common.ask(|fence| (fence.own().slot.clone(), fence.placement().clone()));
        self.migration.moves = Moves::of(&self.common.topology, &placement);
        let gone: Vec<SlotId> =
            self.peers.keys().filter(|slot| !placement.slots.contains_key(*slot)).cloned().collect();
        let mut retired = Vec::new();
        for slot in gone {
            if self.migration.has_moved_off(&slot) {
                self.part_with(&slot);
            } else {
                self.leave(&slot);
            }
            self.common.unreached().forget(&slot);
            retired.extend(self.peers.remove(&slot));
        }
        for (slot, peer) in placement.slots.iter().filter(|(slot, _)| **slot != own) {
            let common = &self.common;
            let remote = self.peers.entry(slot.clone()).or_insert_with(|| PeerState {
                spouts: Arc::new(ForSpouts::new(common)),
                state: Arc::default(),
                link: None,
                reached_at: None,
                dial: None,
                retry_at: None,
                failures: 0,
                lost: false,
                ended: false,
            });
            remote.retry_at = Some(Instant::now());
            // Cancel a dial to an old address, which could take a long time to fail.
            let elsewhere = |dial: &mut PendingDial| peer.address.as_ref().is_some_and(|now| *now != dial.address);
            drop(remote.dial.take_if(elsewhere));
            let moved = remote.link.as_ref().is_some_and(|link| {
                peer.incarnation.is_some_and(|incarnation| incarnation > link.incarnation)
                    || peer.address.as_ref().is_some_and(|address| *address != link.address)
            });
            if moved {
                self.leave(slot);
            }
        }
        self.migration.cancel_if_dropped(&mut self.peers, &placement);
        self.publish_routes();
        self.migration.take_step(&mut self.peers, &placement);
        // Close the ack inboxes of the removed peers. A lane that still uses the old routes keeps its acks until it
        // sees the new ones.
        retired.iter().for_each(|remote| _ = remote.spouts.acks.leave());
        self.common.show(placement.version);
    }

    /// Handles the mail, and fails the roots of losses that are due.
    fn handle_mail(&mut self) {
        let Mail { loss_notices, seen, placement, ready, handed } = self.common.take_mail();
        if placement {
            self.apply_placement();
        }
        ready.into_iter().for_each(|version| self.migration.lanes_ready(version));
        handed.into_iter().for_each(|(task, group)| self.migration.receive_state(task, group));
        for (slot, incarnation) in seen {
            let is_stale = |link: &Link| link.incarnation < incarnation;
            if self.peers.get(&slot).and_then(|remote| remote.link.as_ref()).is_some_and(is_stale) {
                self.leave(&slot);
            }
        }
        loss_notices.into_iter().for_each(|notice| self.record_loss(notice));
        if let Some(components) = self.losses.due(self.common.clock.now_ns()) {
            self.give_up(&components);
        }
    }

    fn record_loss(&mut self, notice: LossNotice) {
        let expected = self.senders_to(&notice.lost, &notice.components);
        if let Some(components) = self.losses.record(notice, &expected, self.common.clock.now_ns()) {
            self.give_up(&components);
        }
    }

    /// Returns the slots that send to a lost slot and are not lost themselves.
    fn senders_to(&self, lost: &SlotId, components: &BTreeSet<usize>) -> BTreeSet<SlotId> {
        let placement = self.common.ask(|fence| fence.placement().clone());
        let is_live = |slot: &SlotId| slot != lost && !self.peers.get(slot).is_some_and(|peer| peer.lost);
        let slots = placement.slots.keys().filter(|slot| is_live(slot));
        slots.filter(|slot| self.feeds(&self.common.components_of(slot), components)).cloned().collect()
    }

    fn feeds(&self, from: &BTreeSet<usize>, to: &BTreeSet<usize>) -> bool {
        let routing = self.common.shared_routes.now();
        from.iter().any(|from| to.iter().any(|to| !routing.is_local(*to) && self.common.reach.feeds(*from, *to)))
    }

    /// Makes the local ledgers fail the roots that can reach one of these components.
    fn give_up(&self, components: &BTreeSet<usize>) {
        #[cfg(feature = "planted")]
        if squall_engine::planted::has(squall_engine::planted::InjectedBug::LostRootsLeft) {
            return;
        }
        let topology = &self.common.topology;
        let reaches = |spout: usize| components.iter().any(|to| self.common.reach.reaches(spout, *to));
        let spouts = topology.components().iter().enumerate().filter(|(_, component)| component.kind == Kind::Spout);
        let lost = spouts.filter(|(index, _)| reaches(*index)).map(|(_, component)| component.id.clone());
        self.common.control.lose(lost.collect());
    }

    /// Dials all wanted peers that are not connected and whose retry delay has passed.
    fn dial_peers(&mut self) {
        if self.common.control.phase() == Phase::Stopping {
            return;
        }
        let now = Instant::now();
        let (own, placement) = self.common.ask(|fence| (fence.own().clone(), fence.placement().clone()));
        let here = self.common.components_of(&own.slot);
        for (slot, remote) in &mut self.peers {
            let Some(peer) = placement.slots.get(slot) else { continue };
            if remote.lost && self.common.generation() != 0 {
                remote.retry_at = None;
            }
            if remote.dial.is_some() || remote.retry_at.is_none_or(|at| at > now) {
                continue;
            }
            let routing = self.common.shared_routes.now();
            let moves = &self.migration.moves;
            let stays = |component| routing.is_local(component) && (moves.is_empty() || moves.stays_local(component));
            let wanted = wanted_of(&self.common, &here, &self.common.components_of(slot), &stays);
            let link = remote.link.as_ref();
            let acks = wants_acks(&self.common, &here, slot) && !link.is_some_and(|link| link.acks);
            let moves_state = self.migration.moves.moves_between(&own.slot, slot);
            let state = moves_state && !link.is_some_and(|link| link.state);
            let address = remote.link.as_ref().map(|link| &link.address).or(peer.address.as_ref());
            let address = address.or(remote.reached_at.as_ref());
            remote.retry_at = None;
            let (Some(address), false) = (address, wanted.is_empty() && !acks && !state) else { continue };
            let covered =
                |link: &Link| covers(link, (slot, &placement), &wanted, (&self.common, &self.migration.moves));
            if !acks && !state && link.is_some_and(covered) {
                continue;
            }
            let hello = Hello {
                cluster: own.cluster,
                topology: own.topology.clone(),
                version: placement.version,
                from: own.slot.clone(),
                incarnation: own.incarnation,
                to: slot.clone(),
                generation: self.common.generation(),
            };
            let dial = Dial {
                slot: slot.clone(),
                address: address.clone(),
                hello,
                compress: self.common.topology.topology().compress_between_zones
                    && are_zones_apart(&placement, &own.slot, slot),
                components: wanted,
                acks,
                state,
                connection: link.map(|link| link.connection.clone()),
                open: link.into_iter().flat_map(|link| link.lanes.iter().map(|it| it.lane.number)).collect(),
            };
            self.sent += 1;
            let (number, address, running) = (self.sent, address.clone(), link::run(dial, self.transport.clone()));
            let task = self.dials.spawn(async move {
                let (slot, reached) = running.await;
                (number, slot, reached)
            });
            remote.dial = Some(PendingDial { number, address, task });
        }
    }

    /// Handles the result of a dial.
    fn finish_dial(&mut self, number: u64, slot: &SlotId, reached: Result<Reached, ConnectError>) {
        let Some(remote) = self.peers.get_mut(slot) else { return };
        let Some(dial) = remote.dial.take_if(|dial| dial.number == number) else { return };
        let seen = self.common.ask(|fence| fence.latest(slot));
        match reached {
            Ok(reached) if seen.is_none_or(|seen| seen <= reached.incarnation) => {
                let same = |link: &Link| Arc::ptr_eq(&link.connection, &reached.connection);
                // If the link was dropped during a repeated greeting, the peer is dialled again.
                if reached.fresh || remote.link.as_ref().is_some_and(same) {
                    remote.failures = if reached.lanes.is_empty() { remote.failures + 1 } else { 0 };
                    self.link_up(slot, reached);
                }
            }
            reached => {
                remote.failures += 1;
                if let (Err(error), None) = (reached, &remote.link) {
                    self.common.unreached().record_failure(Instant::now(), slot, &dial.address, &error);
                }
            }
        }
        if let Some(remote) = self.peers.get_mut(slot) {
            remote.retry_at = Some(Instant::now() + retry_after(remote.failures));
        }
    }

    fn link_up(&mut self, slot: &SlotId, mut reached: Reached) {
        // During the dial, this slot may have undone a migration that the peer is still preparing.
        let version = reached.version;
        reached.lanes.retain(|(lane, _)| lane.prepared < version || self.migration.is_of_change(lane.prepared));
        if self.common.ask(|fence| fence.latest(slot)) != Some(reached.incarnation) {
            self.common.update_fence(|fence| fence.see(slot, reached.incarnation));
        }
        let Some(remote) = self.peers.get_mut(slot) else { return };
        self.common.unreached().forget(slot);
        remote.reached_at = Some(reached.address.clone());
        let link = remote.link.get_or_insert_with(|| {
            self.epoch += 1;
            Link {
                epoch: self.epoch,
                incarnation: reached.incarnation,
                address: reached.address,
                connection: reached.connection.clone(),
                lanes: Vec::new(),
                acks: false,
                state: false,
                tasks: Vec::new(),
            }
        });
        if link.tasks.is_empty() {
            let (connection, slot, epoch) = (reached.connection, slot.clone(), link.epoch);
            link.tasks.push(self.carriers.spawn(async move {
                connection.lost().await;
                (slot, epoch)
            }));
        }
        if let Some(outbound) = reached.acks {
            link.acks = true;
            let channel = Channelled::new(outbound, self.common.clone(), reached.version);
            let (carrying, slot) = (link::carry_acks(channel, remote.spouts.clone()), slot.clone());
            let epoch = link.epoch;
            link.tasks.push(self.carriers.spawn(async move {
                carrying.await;
                (slot, epoch)
            }));
        }
        let moves_state = reached.state.is_some();
        if let Some(outbound) = reached.state {
            link.state = true;
            let channel = Channelled::new(outbound, self.common.clone(), reached.version);
            let (carrying, slot) = (link::carry_state(channel, remote.state.clone()), slot.clone());
            let epoch = link.epoch;
            link.tasks.push(self.carriers.spawn(async move {
                carrying.await;
                (slot, epoch)
            }));
        }
        for (lane, outbound) in reached.lanes {
            let senders = self.common.lanes().sending_to(&self.common.topology, lane.component.into());
            let tasks = sending_tasks(&self.common.topology, lane.component.into());
            let inbox = Arc::new(Inbox::proxy(self.common.bound, senders, tasks));
            let channel = Channelled::new(outbound, self.common.clone(), reached.version);
            let carrying = link::carry_rows(channel, lane.clone(), inbox.clone());
            let (slot, epoch) = (slot.clone(), link.epoch);
            let carrier = self.carriers.spawn(async move {
                carrying.await;
                (slot, epoch)
            });
            link.tasks.push(carrier.clone());
            link.lanes.push(LinkLane { lane, inbox, carrier, ended: [false; 2] });
        }
        remote.lost = false;
        if moves_state {
            // State sent on an earlier channel may never have arrived.
            self.migration.resend_state(&self.peers, slot);
        }
        self.publish_routes();
    }

    /// Drops a link because one of its tasks has ended, unless it was dropped already.
    fn lose_link(&mut self, slot: &SlotId, epoch: u64) {
        let current = self.peers.get(slot).and_then(|remote| remote.link.as_ref());
        if current.is_some_and(|link| link.epoch == epoch) {
            self.leave(slot);
        }
    }

    /// Stops sending to a peer: removes the routes to its lanes, drops its queued rows, and notifies all ledgers.
    fn leave(&mut self, slot: &SlotId) {
        let Some(remote) = self.peers.get_mut(slot) else { return };
        let Some(link) = remote.link.take() else { return };
        self.common.lose_peer(slot);
        remote.lost = true;
        // The end marker for acks may not have arrived, so it is sent again on the next connection.
        remote.ended = false;
        remote.dial = None;
        remote.retry_at = Some(Instant::now());
        link.tasks.iter().for_each(AbortHandle::abort);
        // Routes are published before inboxes are released, so that released senders find the new routes.
        self.publish_routes();
        let mut components = BTreeSet::new();
        for LinkLane { lane, inbox, .. } in &link.lanes {
            components.insert(lane.component);
            self.common.counts.rows_lost(inbox.leave());
        }
        self.common.counts.slot_lost();
        if !self.common.tracked() || components.is_empty() || self.common.control.phase() == Phase::Stopping {
            return;
        }
        let left =
            Left { slot: slot.clone(), incarnation: link.incarnation, components: components.into_iter().collect() };
        for (other, remote) in &self.peers {
            if other != slot && has_spouts(&self.common, other) {
                remote.spouts.push_notice(link::SpoutNotice::Left(left.clone()));
            }
        }
        let components = left.components.iter().map(|component| usize::from(*component)).collect();
        let from = self.common.ask(|fence| fence.own().slot.clone());
        self.record_loss(LossNotice { from, lost: left.slot, incarnation: left.incarnation, components });
    }

    /// Disconnects from a peer with which no more traffic is exchanged.
    fn part_with(&mut self, slot: &SlotId) {
        let Some(link) = self.peers.get_mut(slot).and_then(|remote| remote.link.take()) else { return };
        link.tasks.iter().for_each(AbortHandle::abort);
        for LinkLane { inbox, .. } in &link.lanes {
            self.common.counts.rows_lost(inbox.leave());
        }
    }

    /// Publishes the current routes to the lanes.
    fn publish_routes(&self) {
        let common = &self.common;
        let (own, placement) = common.ask(|fence| (fence.own().slot.clone(), fence.placement().clone()));
        let lanes = common.lanes();
        let mut ledgers = lanes.ledgers();
        for (slot, remote) in &self.peers {
            let spout = |task: &squall_types::TaskId| {
                let component = common.topology.component_of(*task);
                component.is_some_and(|index| common.topology.component(index).kind == Kind::Spout)
            };
            // Include the other side of the migration, because both ledgers of a migrating spout get the ack records.
            let others = placement.others(slot).flat_map(|executor| executor.tasks());
            let tasks = placement.slots.get(slot).into_iter().flat_map(Peer::tasks).chain(others).filter(spout);
            let tasks: BTreeSet<u16> = tasks.map(squall_types::TaskId::get).collect();
            let tasks: Vec<u16> = tasks.into_iter().collect();
            if !tasks.is_empty() {
                ledgers.push((remote.spouts.acks.clone(), tasks));
            }
        }
        let local = locals(&common.topology, &placement).into();
        let preparing = (placement.step() == Some(Step::Prepare)).then_some(placement.version);
        let moving = self.migration.moving(&lanes, &placement);
        let mut routing =
            lanes.routing(&common.topology, local, ledgers, preparing, |task| placement.owns(&own, [task]));
        routing.kept = self.migration.kept(&placement);
        (routing.gone, routing.moving, routing.lost) = (common.gone(), moving, common.lost.clone());
        if common.is_given_up() {
            routing.nowhere = common.lost.clone();
        }
        let mut outlets: Vec<Arc<dyn AnyInbox>> = vec![common.lost.clone()];
        for (slot, remote) in &self.peers {
            // Acks for an unconnected peer are not counted as outgoing, because their roots are pending in that peer.
            if remote.link.as_ref().is_some_and(|link| link.acks) {
                outlets.push(remote.spouts.acks.clone());
            }
            let nearness = Nearness::between(&placement, &own, slot);
            let mut all: Vec<&LinkLane> = remote.link.iter().flat_map(|link| &link.lanes).collect();
            // If a task has two lanes, the later one is used.
            all.sort_by_key(|it| std::cmp::Reverse(it.lane.number));
            for LinkLane { lane, inbox, .. } in all {
                outlets.push(inbox.clone());
                if preparing == Some(lane.prepared) {
                    continue;
                }
                for (at, task) in (0..).zip(&lane.tasks) {
                    if routing.to(*task).is_none() && placement.owns(slot, [*task]) {
                        let shared = lane.tasks.len() > 1;
                        routing.set(
                            *task,
                            Destination { inbox: inbox.clone(), at, shared, nearness, names: Names::default() },
                        );
                    }
                }
            }
        }
        common.set_outlets(outlets);
        common.shared_routes.publish(routing);
        common.control.wake_all();
        // Close again if the slot has stopped meanwhile, because the stop released only the senders that waited under
        // the old routes.
        if common.control.phase() == Phase::Stopping {
            common.close();
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let retries = self.peers.values().filter(|peer| peer.dial.is_none()).filter_map(|peer| peer.retry_at);
        let losses = self.losses.next_deadline().map(|ns| self.common.clock.instant(ns));
        retries.chain(losses).min()
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
