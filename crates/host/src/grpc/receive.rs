//! The receiving end of a channel: unpacks gRPC messages and decodes their frames.

use std::future::poll_fn;

use bytes::Bytes;
use squall_component::output::AckBatch;
use squall_proto::internal::LaneNotice;
use squall_runtime::transport::{Channel, Inbound, Incoming};
use squall_runtime::wire::{self, FrameError, Kind};
use squall_types::cluster::{Refusal, SlotId};
use tonic::Status;

use super::convert;
use super::credit::Credit;
use super::messages::Messages;
use super::service::Open;

/// Receives the messages of a channel.
pub(super) struct Receiver {
    pub(super) from: SlotId,
    pub(super) channel: Channel,
    pub(super) inbound: Box<dyn Inbound>,
    /// Whether frames may be compressed.
    pub(super) packed: bool,
    pub(super) messages: Messages,
    pub(super) reported_cost: ReportedCost,
    pub(super) credit: Credit,
    /// Marks the channel as open. This field is dropped last, so that the channel cannot be reopened while the other
    /// fields exist.
    pub(super) _open: Open,
}

/// The row cost that was last reported to the sender. The cost is reported again when it rises by more than 50% or
/// falls by more than a third.
#[derive(Default)]
pub(super) struct ReportedCost(u32);

impl ReportedCost {
    fn has_changed(&mut self, row_cost_ns: u32) -> bool {
        let near = self.0 / 3 * 2..=self.0.saturating_add(self.0 / 2);
        let changed = !near.contains(&row_cost_ns);
        if changed {
            self.0 = row_cost_ns;
        }
        changed
    }
}

/// Drives the response stream: delivers messages and yields notices for the sender, until the channel ends, is lost or
/// is refused.
pub(super) async fn receive(mut receiver: Receiver) -> Option<(Result<LaneNotice, Status>, Option<Receiver>)> {
    match receiver.take().await {
        Ok(Some(notice)) => Some((Ok(notice), Some(receiver))),
        Ok(None) => None,
        Err(status) => Some((Err(status), None)),
    }
}

impl Receiver {
    /// Delivers messages until there is a notice for the sender. Returns `None` at the end of the channel.
    async fn take(&mut self) -> Result<Option<LaneNotice>, Status> {
        loop {
            let row_cost_ns = self.inbound.row_cost_ns();
            let is_renewed =
                matches!(self.channel, Channel::Lane(_)) && self.credit.renew(row_cost_ns, self.inbound.senders());
            if self.reported_cost.has_changed(row_cost_ns) || is_renewed {
                return Ok(Some(LaneNotice { row_cost_ns, row_limit: self.credit.limit }));
            }

            let Some(frame) = self.next().await? else { return Ok(None) };
            let message = self.read(&frame).map_err(|error| self.frame_status(&error))?;
            // The frame's buffer is reused once nothing holds it.
            drop(frame);

            if let Incoming::Rows(batch) = &message {
                self.credit.delivered += u64::from(batch.rows);
            }
            self.inbound.deliver(message).await.map_err(|refusal| self.refused(&refusal))?;
        }
    }

    /// Returns the next frame. If it has to wait for one, it first calls the receiver's `pause`.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Self { messages, inbound, .. } = self;
        poll_fn(|cx| {
            let next = messages.poll_next(cx);
            if next.is_pending() {
                inbound.pause();
            }
            next
        })
        .await
    }

    fn read(&mut self, frame: &Bytes) -> Result<Incoming, FrameError> {
        if self.packed && wire::kind(frame)? == Kind::Packed {
            let mut unpacked = Vec::new();
            wire::unpack(frame, &mut unpacked)?;
            return self.read_plain(&unpacked.into());
        }
        self.read_plain(frame)
    }

    fn read_plain(&mut self, frame: &Bytes) -> Result<Incoming, FrameError> {
        match (wire::kind(frame)?, self.channel) {
            (Kind::Rows | Kind::Idle | Kind::Timed, Channel::Lane(_)) => {
                let mut batch = self.inbound.spare();
                wire::read_rows(frame, &mut batch)?;
                Ok(Incoming::Rows(batch))
            }
            (Kind::Introduction, Channel::Lane(_)) => wire::read_introduction(frame).map(Incoming::Introduction),
            (Kind::Acks, Channel::Acks) => {
                let mut batch = AckBatch::default();
                wire::read_acks(frame, &mut batch)?;
                Ok(Incoming::Acks(batch))
            }
            (Kind::Placement, _) => wire::read_placement(frame).map(Incoming::Placement),
            (Kind::Left, Channel::Acks) => wire::read_left(frame).map(Incoming::Left),
            (Kind::Ended, Channel::Lane(_) | Channel::Acks) => wire::read_ended(frame).map(Incoming::Ended),
            (Kind::State, Channel::State) => wire::read_state(frame).map(Incoming::State),
            (kind, _) => Err(FrameError::Kind(kind as u8)),
        }
    }

    fn frame_status(&self, error: &FrameError) -> Status {
        let (from, channel, code) = (&self.from, self.channel, error.code());
        tracing::warn!(%code, "slot {from} sent an invalid frame on channel {channel:?}: {error}; {}", error.next_step());
        convert::refusal(&Refusal::Malformed, &format!("{code}: {error}"))
    }

    fn refused(&self, refusal: &Refusal) -> Status {
        let (from, channel) = (&self.from, self.channel);
        tracing::warn!("rejected data from slot {from} on channel {channel:?}: {refusal}");
        convert::refusal(refusal, &refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_reported_only_after_a_large_change() {
        let mut reported_cost = ReportedCost::default();
        let changed = [0, 100, 140, 70, 151, 110, 99, 0, 0].map(|cost| reported_cost.has_changed(cost));
        assert_eq!(changed, [false, true, false, false, true, false, true, true, false]);
    }
}
