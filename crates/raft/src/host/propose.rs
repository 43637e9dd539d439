//! Tracks proposed commands until they are applied or lost.

use std::collections::BTreeMap;

use bytes::Bytes;
use squall_types::cluster::Revision;

use super::{Host, Responder, reply_to};
use crate::error::ProposeError;
use crate::machine::{Applied, StateMachine};

/// The maximum size of a command, in bytes.
pub(crate) const MAX_COMMAND_BYTES: usize = 16 << 20;
/// The maximum number of proposals in flight.
const MAX_PROPOSALS: usize = 8_192;

/// Pending proposals by log index, each with the term in which it was proposed. A different term at that index means
/// that the entry was overwritten.
pub(super) struct Proposals<R>(BTreeMap<u64, (u64, Responder<Applied<R>, ProposeError>)>);

impl<R> Default for Proposals<R> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<R> Proposals<R> {
    /// Replies to the proposal at an applied index.
    pub(super) fn applied(&mut self, index: u64, term: u64, reply: R) {
        match self.0.remove(&index) {
            Some((proposed, answer)) if proposed == term => {
                reply_to(answer, Ok(Applied { index: Revision::new(index), reply }));
            }
            Some((_, answer)) => reply_to(answer, Err(ProposeError::NotLeader { leader: None })),
            None => {}
        }
    }

    /// Fails the proposals up to `index` with an unknown outcome, because a snapshot does not list its entries.
    pub(super) fn covered(&mut self, index: u64) {
        let later = self.0.split_off(&(index + 1));
        for (_, (_, answer)) in std::mem::replace(&mut self.0, later) {
            reply_to(answer, Err(ProposeError::Unknown));
        }
    }

    /// Fails the proposals that another leader's entries have overwritten, starting at `from`. The outcome is unknown:
    /// a third master may still have the old entries, and commit them if it is elected.
    pub(super) fn replaced(&mut self, from: u64, term_at: impl Fn(u64) -> Option<u64>) {
        let overwritten: Vec<u64> = self
            .0
            .range(from..)
            .filter(|&(&index, &(term, _))| term_at(index) != Some(term))
            .map(|(&index, _)| index)
            .collect();
        for (_, answer) in overwritten.iter().filter_map(|index| self.0.remove(index)) {
            reply_to(answer, Err(ProposeError::Unknown));
        }
    }
}

impl<M: StateMachine> Host<M> {
    pub(super) fn propose(&mut self, command: Bytes, answer: Responder<Applied<M::Reply>, ProposeError>) {
        match self.try_propose(command) {
            Ok((index, term)) => drop(self.proposals.0.insert(index, (term, answer))),
            Err(error) => reply_to(answer, Err(error)),
        }
    }

    /// Appends a command to the log, and returns its index and term.
    fn try_propose(&mut self, command: Bytes) -> Result<(u64, u64), ProposeError> {
        // Raft 0.7 would forward the proposal, and its outcome could not be tracked.
        if !self.is_leader() || self.raw.raft.lead_transferee.is_some() {
            return Err(ProposeError::NotLeader { leader: self.leader().filter(|leader| *leader != self.id) });
        }
        if command.len() > MAX_COMMAND_BYTES {
            return Err(ProposeError::TooLarge { size: command.len(), limit: MAX_COMMAND_BYTES });
        }
        if self.proposals.0.len() >= MAX_PROPOSALS {
            return Err(ProposeError::Overloaded);
        }
        self.raw.propose(Vec::new(), command.into()).map_err(|_| ProposeError::Overloaded)?;
        Ok((self.raw.raft.raft_log.last_index(), self.raw.raft.term))
    }
}
