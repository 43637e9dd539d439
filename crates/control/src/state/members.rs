//! Tracks the masters: their Raft membership and the feature levels they report.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{FeatureLevel, MasterName, RaftId, Revision};

use super::{CommandResult, Reply, State};
use crate::{Author, Event, EventKind, LevelBlocker, Line, Refusal, Subject};

/// A master's entry in the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMember {
    /// The master's name.
    pub name: MasterName,
    /// The master's listen address.
    pub address: Line,
    /// Whether the master is a voter.
    pub voter: bool,
}

/// A master, as the cluster knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The Raft membership entry, with the name and address that the master last reported.
    pub membership: RaftMember,
    /// The highest feature level that the master supports, or [`FeatureLevel::ZERO`] until it has reported.
    pub level: FeatureLevel,
}

impl Member {
    pub(super) fn new(membership: RaftMember, level: FeatureLevel) -> Self {
        Self { membership, level }
    }
}

impl State {
    /// Applies a Raft membership change. Remaining members keep their reported levels, and removed members no longer
    /// count as holders of packages.
    ///
    /// An unchanged membership has no effect, even on the revision. Only a master that restores a snapshot receives it
    /// again, so any effect would make the replicas diverge.
    pub fn members_changed(&mut self, revision: Revision, members: &BTreeMap<RaftId, RaftMember>) -> Vec<Event> {
        self.members_changed_by(revision, members, None)
    }

    /// Applies a Raft membership change like [`State::members_changed`], and records its author. Retries of the
    /// author's request then get a cached response.
    pub fn members_changed_by(
        &mut self,
        revision: Revision,
        members: &BTreeMap<RaftId, RaftMember>,
        author: Option<&Author>,
    ) -> Vec<Event> {
        if revision <= self.revision || self.has_members(members) {
            return Vec::new();
        }
        self.revision = revision;
        if let Some(author) = author {
            self.now = self.now.max(self.capped_timestamp(author.at, author.request));
            self.requests.evict_expired(self.now);
            self.requests.insert(author.request, self.now, revision, &Ok(Reply::Done));
        }
        let mut event_kinds = Vec::new();
        for (id, membership) in members {
            event_kinds.extend(self.upsert_member(*id, membership));
        }
        let gone: Vec<_> = self.members.keys().copied().filter(|id| !members.contains_key(id)).collect();
        for raft_id in gone {
            let left =
                self.members.remove(&raft_id).map(|it| EventKind::MasterLeft { name: it.membership.name, raft_id });
            event_kinds.extend(left);
            self.remove_blob_holder(raft_id);
        }
        let event = |what| Event {
            revision,
            at: self.now,
            what,
            actor: author.and_then(|it| it.actor.clone()),
            origin: author.and_then(|it| it.origin.clone()),
            request: author.map(|it| it.request),
        };
        let events: Vec<_> = event_kinds.into_iter().map(event).collect();
        self.events.add(&events);
        events
    }

    /// Checks that the membership has not changed since the revision `expected`.
    ///
    /// # Errors
    /// Fails if it has changed, or if the events that would show a change are no longer retained.
    pub fn require_members_unchanged(&self, expected: Revision) -> Result<(), Refusal> {
        let changes = |what: &EventKind| {
            matches!(what, EventKind::MasterJoined { .. } | EventKind::MasterVote { .. } | EventKind::MasterLeft { .. })
        };
        let actual = match self.events_since(expected.next()) {
            Ok(events) => events.filter(|event| changes(&event.what)).map(|event| event.revision).last(),
            Err(compacted) => Some(compacted.oldest),
        };
        match actual {
            None => Ok(()),
            Some(actual) => Err(Refusal::RevisionMismatch { subject: Subject::Cluster, expected, actual }),
        }
    }

    fn has_members(&self, members: &BTreeMap<RaftId, RaftMember>) -> bool {
        self.members.iter().map(|(id, member)| (id, &member.membership)).eq(members)
    }

    fn upsert_member(&mut self, raft_id: RaftId, membership: &RaftMember) -> Option<EventKind> {
        let (name, voter) = (membership.name.clone(), membership.voter);
        match self.members.get_mut(&raft_id) {
            Some(member) => {
                let changed = member.membership.voter != voter;
                member.membership = membership.clone();
                changed.then_some(EventKind::MasterVote { name, voter })
            }
            None => {
                self.members.insert(raft_id, Member::new(membership.clone(), FeatureLevel::ZERO));
                Some(EventKind::MasterJoined { name, raft_id, voter })
            }
        }
    }

    pub(super) fn report_member(
        &mut self,
        raft_id: RaftId,
        name: &MasterName,
        address: &Line,
        level: FeatureLevel,
    ) -> CommandResult {
        let member = self.members.get_mut(&raft_id).ok_or(Refusal::UnknownMaster(raft_id))?;
        let membership = RaftMember { name: name.clone(), address: address.clone(), voter: member.membership.voter };
        let reported = Member { membership, level };
        if *member == reported {
            return Ok((Reply::Done, Vec::new()));
        }
        *member = reported;
        Ok((Reply::Done, vec![EventKind::MasterReported { name: name.clone(), level }]))
    }

    pub(super) fn raise_level(&mut self, asked: FeatureLevel) -> CommandResult {
        let blocker = if asked <= self.level {
            Some(LevelBlocker::NotHigher)
        } else {
            let behind = self.members.values().find(|member| member.level < asked);
            behind.map(|member| LevelBlocker::Member { name: member.membership.name.clone(), reported: member.level })
        };
        if let Some(blocker) = blocker {
            return Err(Refusal::Level { asked, current: self.level, blocker });
        }
        self.level = asked;
        Ok((Reply::Done, vec![EventKind::LevelRaised(asked)]))
    }
}
