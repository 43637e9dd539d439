//! A host's role, health and replication progress.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_types::cluster::{ClusterId, RaftId, Revision, Term};

use crate::error::StopReason;
use crate::members::Members;
use crate::store::SEED;

/// A host's part in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Takes what a leader sends, and votes.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Decides.
    Leader,
    /// Takes what a leader sends, and doesn't vote yet.
    Learner,
    /// Was a member, and isn't any more: it neither votes nor asks for votes.
    Removed,
}

/// A host at one moment. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Status {
    /// The host.
    pub id: RaftId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its part.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// Whom it follows; itself if it leads.
    pub leader: Option<RaftId>,
    /// As leader: the index of the first entry of its own term, once that is applied. From then on it knows all that was ever committed, and
    /// answers reads.
    pub established: Option<Revision>,
    /// What is known to be committed.
    pub commit: Revision,
    /// What the state machine has applied.
    pub applied: Revision,
    /// The last entry of its log.
    pub last: Revision,
    /// Who the members are.
    pub members: Arc<Members>,
    /// Where others say that they are reached. It counts before the address in the list of members, which is from when they became one.
    pub heard_from: Arc<BTreeMap<RaftId, String>>,
    /// As leader: how far each of the others is; brought up to date with each tick.
    pub progress: Arc<[Progress]>,
    /// Whether it runs, or why not.
    pub health: Health,
}

impl Status {
    /// Whether nothing was ever decided in its cluster, as far as the host knows: it has the first state and no more. One that
    /// has joined and was sent nothing yet can't tell, and says no.
    pub fn is_undecided(&self) -> bool {
        self.commit == SEED
    }

    /// Where a member is reached, as far as this host knows.
    pub fn address(&self, id: RaftId) -> Option<&str> {
        reached_at(&self.heard_from, &self.members, id)
    }
}

/// Where a member says that it is, else where it was when it became one.
pub(crate) fn reached_at<'a>(
    heard_from: &'a BTreeMap<RaftId, String>,
    members: &'a Members,
    id: RaftId,
) -> Option<&'a str> {
    let listed = || members.get(id).map(|(member, _)| member.address.as_str());
    heard_from.get(&id).map(String::as_str).or_else(listed)
}

/// How far another member is, as the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The member.
    pub id: RaftId,
    /// Up to where its log is known to be the leader's.
    pub matched: Revision,
    /// Whether it was heard of within the last election timeout.
    pub recent_active: bool,
    /// Whether a snapshot is on its way to it.
    pub snapshot: bool,
}

/// Whether a host runs.
#[derive(Clone, Debug)]
pub enum Health {
    /// It does.
    Running,
    /// It was asked to stop, and did.
    Shutdown,
    /// It stopped by itself, and the master with it.
    Stopped(Arc<StopReason>),
}
