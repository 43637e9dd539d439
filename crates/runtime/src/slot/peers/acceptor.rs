//! Accepts or refuses connections, channels and state requests from other slots.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_engine::fencing::Identity;
use squall_engine::losses::LossNotice;
use squall_types::cluster::Refusal;
use tokio::sync::mpsc;

use super::acks_in::AcksIn;
use super::common::Common;
use super::rows_in::RowsIn;
use crate::control::Phase;
use crate::lane::{LaneCommand, SnapshotRequest};
use crate::slot::lanes::{Inlet, LocalLane};
use crate::slot::migration::state_in::StateIn;
use crate::transport::{Acceptor, Ask, Channel, Hello, Inbound, RemoteLane, StateResponse, Welcome};

/// Decides which peers and channels a slot accepts.
pub struct PeerAcceptor(pub Arc<Common>);

impl PeerAcceptor {
    fn open(&self) -> Result<(), Refusal> {
        if self.0.control.phase() == Phase::Stopping { Err(Refusal::Stopping) } else { Ok(()) }
    }

    fn let_in(&self, hello: &Hello) -> Result<Welcome, Refusal> {
        self.open()?;
        self.0.check_generation(hello)?;
        self.0.record_hello(&hello.from);
        let from = Identity {
            cluster: hello.cluster,
            topology: hello.topology.clone(),
            slot: hello.from.clone(),
            incarnation: hello.incarnation,
        };
        let before = self.0.ask(|fence| fence.latest(&hello.from));
        let (incarnation, version) = if before == Some(hello.incarnation) {
            // The incarnation is already known, so greet a copy of the fence. Updating the real one would make all
            // admitted peers be checked again.
            self.0.ask(|fence| {
                fence.clone().greet(&from, &hello.to, hello.version)?;
                Ok((fence.own().incarnation, fence.placement().version))
            })?
        } else {
            let answer = self.0.update_fence(|fence| {
                fence.greet(&from, &hello.to, hello.version)?;
                Ok::<_, Refusal>((fence.own().incarnation, fence.placement().version))
            })?;
            self.0.post(|mail| _ = mail.seen.insert((hello.from.clone(), hello.incarnation)));
            answer
        };
        let lanes = self.0.lanes();
        let is_open =
            |lane: &&Arc<LocalLane>| matches!(lane.inlet, Inlet::Batches(_)) && !self.0.is_closing(lane.number);
        let takes_tuples = lanes.iter().filter(is_open);
        let lanes = takes_tuples.map(|lane| RemoteLane {
            number: lane.number,
            component: u16::try_from(lane.head().component).expect("components are fewer than tasks"),
            tasks: lane.head().tasks.clone(),
            prepared: lane.prepared,
        });
        Ok(Welcome { incarnation, version, lanes: lanes.collect() })
    }

    fn channel(&self, from: &Hello, channel: Channel) -> Result<Box<dyn Inbound>, Refusal> {
        self.open()?;
        self.0.check_generation(from)?;
        self.0.ask(|fence| fence.admit(&from.from, from.incarnation, from.version, []))?;
        match channel {
            Channel::Lane(number) => {
                let lane = self.0.lanes().get(number).cloned().ok_or(Refusal::NoSuchLane)?;
                RowsIn::new(self.0.clone(), from.clone(), lane).map(|rows| Box::new(rows) as Box<dyn Inbound>)
            }
            Channel::Acks => {
                if self.0.closed_acks_may_be_lost(from) || self.0.has_ack_channel(&from.from) {
                    // The peer has abandoned its previous ack channel, so acks that it sent there may be lost.
                    lost_acks(&self.0, from);
                }
                Ok(Box::new(AcksIn::new(self.0.clone(), from.clone())))
            }
            Channel::State => Ok(Box::new(StateIn::new(self.0.clone(), from.clone()))),
        }
    }
}

impl PeerAcceptor {
    /// Makes a component's local tasks copy their keyed state for a slot of another version.
    fn copy(&self, ask: &Ask) -> Result<StateResponse, Refusal> {
        self.open()?;
        let own = self.0.ask(|fence| fence.own().clone());
        if ask.hello.cluster != own.cluster {
            return Err(Refusal::OtherCluster);
        }
        if ask.hello.topology != own.topology {
            return Err(Refusal::OtherTopology);
        }
        if ask.hello.to != own.slot {
            return Err(Refusal::OtherSlot { here: own.slot });
        }
        let version = self.0.ask(|fence| fence.placement().version);
        if self.0.keeps() != Some(ask.step) {
            return Err(Refusal::NotYet { version });
        }
        let topology = &self.0.topology;
        let component = topology.components().iter().position(|it| it.id == ask.component);
        let (to, copied) = mpsc::unbounded_channel();
        let mut tasks = 0;
        if let Some(component) = component {
            let all = topology.tasks_of(component);
            let (place, of) = ask.place;
            let same = u16::try_from(all.iter().count()).ok() == Some(of);
            for lane in self.0.lanes().iter() {
                for task in lane.node_of(component).into_iter().flat_map(|node| &node.tasks) {
                    let unkeyed = same && all.iter().position(|it| it == *task) == Some(usize::from(place));
                    tasks += 1;
                    let (task, groups, to) = (*task, ask.groups.clone(), to.clone());
                    lane.mailbox.send(LaneCommand::Snapshot(SnapshotRequest { task, groups, unkeyed, to }));
                }
            }
        }
        Ok(StateResponse::new(copied, tasks, version))
    }
}

impl Acceptor for PeerAcceptor {
    fn greet(&self, hello: &Hello) -> Result<Welcome, Refusal> {
        self.let_in(hello).map_err(|refusal| self.0.refuse(refusal))
    }

    fn accept(&self, from: &Hello, channel: Channel) -> Result<Box<dyn Inbound>, Refusal> {
        self.channel(from, channel).map_err(|refusal| self.0.refuse(refusal))
    }

    fn give(&self, ask: &Ask) -> Result<StateResponse, Refusal> {
        self.copy(ask).map_err(|refusal| self.0.refuse(refusal))
    }
}

/// Handles the possible loss of a peer's acks, which could leave any root sent to it pending.
pub fn lost_acks(common: &Common, from: &Hello) {
    if common.control.phase() >= Phase::Stopping {
        return;
    }
    let own = common.ask(|fence| fence.own().slot.clone());
    let components: BTreeSet<usize> = common.components_of(&from.from);
    let notice = LossNotice { from: own, lost: from.from.clone(), incarnation: from.incarnation, components };
    common.post(|mail| mail.loss_notices.push(notice));
}
