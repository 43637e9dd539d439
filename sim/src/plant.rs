//! Injected bugs that the invariants must detect. The invariants do not depend on this module.

use squall_master::InjectedBug;
use squall_raft::InjectedBug as InLog;

/// A bug to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Bug {
    /// No bug.
    None,
    /// The disk reports a sync that it has skipped.
    SkippedSync,
    /// Votes are not stored.
    VoteNotStored,
    /// A command is applied although its expected revision is stale.
    StaleVersionAccepted,
    /// A read is served without confirming leadership.
    ReadWithoutQuorum,
    /// A snapshot omits the voters.
    SnapshotWithoutMembers,
    /// A snapshot omits the record of applied requests.
    SnapshotWithoutRequests,
    /// The log drops entries that a follower lacks and no snapshot holds.
    LogCutPastFollower,
    /// A learner's disk counts towards a majority.
    LearnerCounted,
    /// A master with a wiped disk rejoins under its old Raft id.
    WipedDiskVotes,
    /// Applying a command reads the clock.
    ClockInApply,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 10] = [
        Self::SkippedSync,
        Self::VoteNotStored,
        Self::StaleVersionAccepted,
        Self::ReadWithoutQuorum,
        Self::SnapshotWithoutMembers,
        Self::SnapshotWithoutRequests,
        Self::LogCutPastFollower,
        Self::LearnerCounted,
        Self::WipedDiskVotes,
        Self::ClockInApply,
    ];

    /// Returns the bug to inject into the master, or `None` if the simulation injects it itself.
    pub const fn in_master(self) -> Option<InjectedBug> {
        Some(match self {
            Self::None | Self::SkippedSync => return None,
            Self::VoteNotStored => InjectedBug::Log(InLog::VoteNotStored),
            Self::StaleVersionAccepted => InjectedBug::StaleVersionAccepted,
            Self::ReadWithoutQuorum => InjectedBug::Log(InLog::ReadWithoutQuorum),
            Self::SnapshotWithoutMembers => InjectedBug::Log(InLog::SnapshotWithoutConf),
            Self::SnapshotWithoutRequests => InjectedBug::SnapshotWithoutRequests,
            Self::LogCutPastFollower => InjectedBug::Log(InLog::LogCutPastFollower),
            Self::LearnerCounted => InjectedBug::Log(InLog::LearnerCounted),
            Self::WipedDiskVotes => InjectedBug::Log(InLog::WipedDiskVotes),
            Self::ClockInApply => InjectedBug::ClockInApply,
        })
    }
}
