//! Injected bugs that simulations must detect. Production builds contain none.

use raft::Storage as _;

use super::Host;
use crate::machine::StateMachine;
use crate::members::MemberRole;

/// A bug to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// Votes and acknowledgements are sent before their data is durable.
    SkippedFsync,
    /// The term is persisted without the vote.
    VoteNotStored,
    /// The leader serves reads without confirming its leadership with a quorum.
    ReadWithoutQuorum,
    /// A snapshot keeps the voters of the previous snapshot.
    SnapshotWithoutConf,
    /// The log is compacted beyond the snapshot's index.
    LogCutPastFollower,
    /// Learners count towards the commit quorum.
    LearnerCounted,
    /// A master that lost its disk rejoins under its old id. This bug is injected by the code that assigns ids to
    /// disks.
    WipedDiskVotes,
}

impl<M: StateMachine> Host<M> {
    /// Sets or clears the injected bug.
    pub(crate) fn with_planted(mut self, bug: Option<InjectedBug>) -> Self {
        self.planted = bug;
        self
    }

    pub(super) fn has(&self, bug: InjectedBug) -> bool {
        self.planted == Some(bug)
    }

    /// Implements [`InjectedBug::LearnerCounted`].
    pub(super) fn count_learners(&mut self) {
        if !self.has(InjectedBug::LearnerCounted) || !self.is_leader() {
            return;
        }
        let mut matched: Vec<u64> = self.raw.raft.prs().iter().map(|(_, progress)| progress.matched).collect();
        matched.sort_unstable_by(|a, b| b.cmp(a));
        let voters = self.members.iter().filter(|(_, member_role)| *member_role == MemberRole::Voter).count();
        let index = matched[voters / 2].min(self.raw.raft.raft_log.persisted);
        if self.raw.store().term(index).is_ok_and(|term| term == self.raw.raft.term) {
            self.raw.raft.raft_log.commit_to(index);
        }
    }
}
