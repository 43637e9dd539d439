//! Validates membership changes, one at a time, and applies them once committed.

use std::sync::Arc;

use raft::Storage as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry};
use squall_types::cluster::{RaftId, Revision};

use super::{Change, Host, Responder, reply_to};
use crate::error::{ChangeError, StopReason};
use crate::handle::ChangeConditions;
use crate::machine::StateMachine;
use crate::members::{Member, MemberRole, Members};

/// The maximum lag, in entries, at which a learner is promoted. A lagging voter would slow down commits.
const MAX_PROMOTION_LAG: u64 = 256;

/// A membership change that was proposed but is not applied yet.
pub(super) struct PendingChange {
    index: u64,
    term: u64,
    answer: Responder<Revision, ChangeError>,
}

impl<M: StateMachine> Host<M> {
    pub(super) fn change(
        &mut self,
        change: Change,
        conditions: ChangeConditions,
        answer: Responder<Revision, ChangeError>,
    ) {
        match self.propose_change(change, conditions) {
            Ok((index, term)) => self.pending_change = Some(PendingChange { index, term, answer }),
            Err(error) => reply_to(answer, Err(error)),
        }
    }

    fn propose_change(&mut self, change: Change, conditions: ChangeConditions) -> Result<(u64, u64), ChangeError> {
        if !self.is_leader() {
            return Err(ChangeError::NotLeader { leader: self.leader() });
        }
        if self.pending_change.is_some() || self.raw.raft.has_pending_conf() {
            return Err(ChangeError::InProgress);
        }
        if conditions.seen.is_some_and(|seen| seen != self.members) {
            return Err(ChangeError::Changed);
        }
        let (kind, id, context) = self.validate_change(change)?;
        let mut single = ConfChangeSingle { node_id: id.get(), ..Default::default() };
        single.set_change_type(kind);
        let mut proposal = ConfChangeV2::default();
        proposal.mut_changes().push(single);
        proposal.context = conditions.note.into();
        self.raw.propose_conf_change(context, proposal).map_err(|_| ChangeError::InProgress)?;
        Ok((self.raw.raft.raft_log.last_index(), self.raw.raft.term))
    }

    /// Validates a change, and returns the type, member and context to propose.
    fn validate_change(&self, change: Change) -> Result<(ConfChangeType, RaftId, Vec<u8>), ChangeError> {
        match change {
            Change::AddLearner(member) => {
                let id = member.id;
                if self.members.was_removed(id) {
                    return Err(ChangeError::IdUsedBefore { id });
                }
                let existing = self.members.get(id).or_else(|| self.members.named(&member.name));
                if let Some((member, _)) = existing {
                    return Err(ChangeError::AlreadyMember { id: member.id });
                }
                Ok((ConfChangeType::AddLearnerNode, id, encode(&member)))
            }
            Change::Promote(id) => {
                let (_, member_role) = self.members.get(id).ok_or(ChangeError::UnknownMember { id })?;
                if member_role == MemberRole::Voter {
                    return Err(ChangeError::NotALearner { id });
                }
                let behind = self.raw.raft.raft_log.committed.saturating_sub(self.matched(id));
                if behind > MAX_PROMOTION_LAG || !self.is_alive(id) {
                    return Err(ChangeError::NotCaughtUp { id, behind });
                }
                Ok((ConfChangeType::AddNode, id, Vec::new()))
            }
            Change::Remove(id) => {
                let (_, member_role) = self.members.get(id).ok_or(ChangeError::UnknownMember { id })?;
                if id == self.id {
                    return Err(ChangeError::Leads { id });
                }
                if member_role == MemberRole::Voter {
                    self.quorum_without(id)?;
                }
                Ok((ConfChangeType::RemoveNode, id, Vec::new()))
            }
        }
    }

    fn quorum_without(&self, id: RaftId) -> Result<(), ChangeError> {
        let left: Vec<RaftId> = self.members.voters().map(|member| member.id).filter(|voter| *voter != id).collect();
        let alive = left.iter().filter(|voter| self.is_alive(**voter)).count();
        if alive > left.len() / 2 { Ok(()) } else { Err(ChangeError::WouldLoseQuorum { alive, voters: left.len() }) }
    }

    /// Applies a committed change to the membership, and replies to its proposer.
    pub(super) fn members_changed(&mut self, entry: &Entry, change: &ConfChangeV2) {
        let members = Arc::make_mut(&mut self.members);
        apply_to_members(members, entry, change);
        if members.was_removed(self.id) {
            self.leave();
        }
        self.machine.members_changed_by(Revision::new(entry.index), &self.members, &change.context);
        if let Some(pending_change) = self.pending_change.take_if(|pending_change| pending_change.index <= entry.index)
        {
            let is_ours = pending_change.index == entry.index && pending_change.term == entry.term;
            let answer = if is_ours { Ok(Revision::new(entry.index)) } else { Err(ChangeError::Unknown) };
            reply_to(pending_change.answer, answer);
        }
    }

    /// Fails the pending change if another leader's entries, starting at `from`, have overwritten it.
    pub(super) fn change_replaced(&mut self, from: u64) {
        let term_at = |index| self.raw.store().term(index).ok();
        let is_overwritten =
            self.pending_change.as_ref().is_some_and(|it| it.index >= from && term_at(it.index) != Some(it.term));
        if let Some(pending_change) = self.pending_change.take_if(|_| is_overwritten) {
            reply_to(pending_change.answer, Err(ChangeError::Unknown));
        }
    }

    pub(super) fn change_covered(&mut self, index: u64) {
        if let Some(pending_change) = self.pending_change.take_if(|pending_change| pending_change.index <= index) {
            reply_to(pending_change.answer, Err(ChangeError::Unknown));
        }
    }
}

/// Applies a committed change to a membership list.
pub(crate) fn apply_to_members(members: &mut Members, entry: &Entry, change: &ConfChangeV2) {
    for single in change.get_changes() {
        let Some(id) = RaftId::new(single.node_id) else { continue };
        match single.get_change_type() {
            ConfChangeType::RemoveNode => members.remove(id),
            ConfChangeType::AddNode => members.set_role(id, MemberRole::Voter),
            ConfChangeType::AddLearnerNode => {
                if let Some(member) = decode(&entry.context) {
                    members.put(member, MemberRole::Learner);
                }
            }
        }
    }
}

/// Decodes the membership change in an entry.
pub(crate) fn decode_change(entry: &Entry) -> Result<ConfChangeV2, StopReason> {
    protobuf::Message::parse_from_bytes(&entry.data)
        .map_err(|_| StopReason::Defect { what: "cannot decode a committed membership change".to_owned() })
}

fn encode(member: &Member) -> Vec<u8> {
    postcard::to_vec(member).expect("a member is plain data, which postcard can always write")
}

fn decode(context: &[u8]) -> Option<Member> {
    postcard::from_bytes(context).ok()
}
