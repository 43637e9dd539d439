//! The committed cluster membership.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use squall_types::cluster::{MasterName, RaftId};

/// A member of the cluster, as recorded when it was added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The Raft id, which belongs to one disk and changes if that disk is wiped.
    pub id: RaftId,
    /// The master's name.
    pub name: MasterName,
    /// The address for peers, as `host:port`.
    pub address: String,
}

/// A member's voting status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberRole {
    /// Votes, and counts towards the quorum.
    Voter,
    /// Replicates the log, but does not vote or count towards the quorum until it is promoted.
    Learner,
}

/// The current members, and the ids of removed ones.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Members {
    members: BTreeMap<RaftId, (Member, MemberRole)>,
    removed: BTreeSet<RaftId>,
}

impl Members {
    /// Creates the membership of a new cluster, in which all members are voters.
    pub fn of_voters(voters: impl IntoIterator<Item = Member>) -> Self {
        let members = voters.into_iter().map(|member| (member.id, (member, MemberRole::Voter))).collect();
        Self { members, removed: BTreeSet::new() }
    }

    /// Returns the membership after disaster recovery: `only` is the sole voter, and all earlier members are removed.
    #[must_use]
    pub fn replaced_by(self, only: Member) -> Self {
        let removed = self.members.into_keys().chain(self.removed).collect();
        Self { removed, ..Self::of_voters([only]) }
    }

    /// Returns the member with this id.
    pub fn get(&self, id: RaftId) -> Option<(&Member, MemberRole)> {
        self.members.get(&id).map(|(member, member_role)| (member, *member_role))
    }

    /// Returns the member with this name.
    pub fn named(&self, name: &MasterName) -> Option<(&Member, MemberRole)> {
        self.iter().find(|(member, _)| member.name == *name)
    }

    /// Iterates over all members, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (&Member, MemberRole)> {
        self.members.values().map(|(member, member_role)| (member, *member_role))
    }

    /// Iterates over the voters, ordered by id.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.iter().filter(|(_, member_role)| *member_role == MemberRole::Voter).map(|(member, _)| member)
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns `true` if there are no members, as on a master that has joined but has received nothing yet.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns `true` if this id was removed. It can never rejoin.
    pub fn was_removed(&self, id: RaftId) -> bool {
        self.removed.contains(&id)
    }

    pub(crate) fn put(&mut self, member: Member, member_role: MemberRole) {
        self.members.insert(member.id, (member, member_role));
    }

    pub(crate) fn set_role(&mut self, id: RaftId, member_role: MemberRole) {
        if let Some((_, current)) = self.members.get_mut(&id) {
            *current = member_role;
        }
    }

    pub(crate) fn remove(&mut self, id: RaftId) {
        if self.members.remove(&id).is_some() {
            self.removed.insert(id);
        }
    }
}
