//! The receiving end of an ack channel. Passes records to the ledgers and loss reports to the peer manager.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use squall_component::inbox::WakeReceiver;
use squall_component::output::{AckBatch, AckOut, AckRoutes};
use squall_engine::losses::LossNotice;
use squall_types::Anchor;
use squall_types::cluster::Refusal;

use super::acceptor::lost_acks;
use super::common::Common;
use crate::control::Phase;
use crate::transport::{Ended, Ending, Hello, Inbound, Incoming, Left};

/// Receives a peer's acks.
pub struct AcksIn {
    common: Arc<Common>,
    from: Hello,
    out: AckOut,
    /// The numbers of live lanes and of all lanes when the ledgers' routes were last computed.
    lanes: (usize, usize),
    fence_seen: u64,
    /// The channel's number in this slot.
    channel: Option<u64>,
}

impl AcksIn {
    /// Creates the receiver for an admitted peer.
    pub fn new(common: Arc<Common>, from: Hello) -> Self {
        let fence_seen = common.fence_version();
        let channel = common.opens(None, &from.from).ok();
        Self { out: AckOut::new(AckRoutes::new(Vec::new(), 0)), lanes: (0, 0), common, from, fence_seen, channel }
    }

    async fn take(&mut self, message: Incoming) -> Result<(), Refusal> {
        self.check_admission()?;
        match message {
            Incoming::Placement(placement) => self.common.receive_placement(placement).await,
            Incoming::Acks(batch) => self.distribute(batch),
            Incoming::Left(left) => self.report_loss(left)?,
            Incoming::Ended(Ended { version, what: Ending::Lanes }) => {
                self.common.wait_for_routes(version).await;
                self.channel.into_iter().for_each(|channel| self.common.flushed(channel));
            }
            Incoming::Rows(_) | Incoming::Introduction(_) | Incoming::Ended(_) | Incoming::State(_) => {
                return Err(Refusal::Malformed);
            }
        }
        self.common.counts.received(0);
        Ok(())
    }

    /// Checks that the peer is still admitted.
    fn check_admission(&mut self) -> Result<(), Refusal> {
        if self.common.control.phase() == Phase::Stopping {
            return Err(Refusal::Stopping);
        }
        let version = self.common.fence_version();
        if version != self.fence_seen {
            self.common.ask(|fence| fence.admit(&self.from.from, self.from.incarnation, self.from.version, []))?;
            self.fence_seen = version;
        }
        Ok(())
    }

    fn distribute(&mut self, batch: AckBatch) {
        let lanes = self.common.lanes();
        let count = (lanes.iter().count(), lanes.count());
        if count != self.lanes {
            self.lanes = count;
            self.out.reroute(AckRoutes::new(lanes.ledgers(), usize::from(self.common.topology.task_count())));
        }
        batch.acked.into_iter().for_each(|(root, edge)| self.out.ack(Anchor { root, edge }));
        batch.failed.into_iter().for_each(|(root, error)| self.out.fail(root, error));
        batch.extended.into_iter().for_each(|root| self.out.extend(root));
        self.out.flush(self.common.clock.now_ns(), None, WakeReceiver::Later);
    }

    fn report_loss(&mut self, left: Left) -> Result<(), Refusal> {
        let Left { slot, incarnation, components } = left;
        let components = components.into_iter().map(usize::from).collect::<std::collections::BTreeSet<_>>();
        if components.last().is_some_and(|last| *last >= self.common.topology.components().len()) {
            return Err(Refusal::Malformed);
        }
        let notice = LossNotice { from: self.from.from.clone(), lost: slot, incarnation, components };
        self.common.post(|mail| mail.loss_notices.push(notice));
        Ok(())
    }
}

impl Inbound for AcksIn {
    fn pause(&mut self) {
        self.out.flush(self.common.clock.now_ns(), None, WakeReceiver::Now);
    }

    fn deliver(&mut self, message: Incoming) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            let taken = self.take(message).await;
            taken.map_err(|refusal| self.common.refuse(refusal))
        }
        .boxed()
    }
}

impl Drop for AcksIn {
    fn drop(&mut self) {
        self.pause();
        self.channel.into_iter().for_each(|channel| _ = self.common.close_channel(channel));
        // Closing an unused channel loses no acks. An emptied slot's process may exit after the next migration has
        // named that slot again.
        if !self.common.close_unused_acks(&self.from.from, self.from.incarnation) {
            lost_acks(&self.common, &self.from);
        }
    }
}
