//! Transfers leadership to another voter.

use squall_types::cluster::RaftId;

use super::{Host, Responder, reply_to};
use crate::error::TransferError;
use crate::machine::StateMachine;

/// The number of ticks that the target has to take over.
const TIMEOUT_TICKS: u64 = 20;

pub(super) struct PendingTransfer {
    to: RaftId,
    since: u64,
    answer: Responder<RaftId, TransferError>,
}

impl<M: StateMachine> Host<M> {
    pub(super) fn transfer(&mut self, to: Option<RaftId>, answer: Responder<RaftId, TransferError>) {
        match self.target(to) {
            Ok(to) if to == self.id => reply_to(answer, Ok(to)),
            Ok(to) => {
                self.raw.transfer_leader(to.get());
                self.pending_transfer = Some(PendingTransfer { to, since: self.ticks, answer });
            }
            Err(error) => reply_to(answer, Err(error)),
        }
    }

    fn target(&self, to: Option<RaftId>) -> Result<RaftId, TransferError> {
        if !self.is_leader() {
            return Err(TransferError::NotLeader { leader: self.leader() });
        }
        let alive = |id: &RaftId| self.members.voters().any(|member| member.id == *id) && self.is_alive(*id);
        let others = self.members.voters().map(|member| member.id).filter(|id| *id != self.id && alive(id));
        to.map_or_else(|| others.max_by_key(|id| self.matched(*id)), |to| Some(to).filter(alive))
            .ok_or(TransferError::NoTarget)
    }

    pub(super) fn settle_transfer(&mut self) {
        let leader = self.leader();
        if let Some(done) = self.pending_transfer.take_if(|it| leader.is_some_and(|leader| leader == it.to)) {
            reply_to(done.answer, Ok(done.to));
        }
    }

    pub(super) fn tick_transfer(&mut self) {
        let now = self.ticks;
        if let Some(late) = self.pending_transfer.take_if(|it| now - it.since >= TIMEOUT_TICKS) {
            reply_to(late.answer, Err(TransferError::TimedOut { to: late.to }));
        }
    }
}
