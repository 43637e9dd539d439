//! Errors returned by Raft operations, and the reasons a host stops.

use squall_types::cluster::RaftId;
use squall_types::{Code, Retry, codes};

use crate::machine::Fatal;
use crate::store::StorageError;

/// Why a command was not, or not surely, applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another master leads. The command was not and will not be applied.
    #[error("this master is not the leader")]
    NotLeader {
        /// Who does, if it is known.
        leader: Option<RaftId>,
    },
    /// Leadership was lost while the command was under way: it may be applied yet, or never.
    #[error("leadership was lost while the command was in flight; it may or may not have been applied")]
    Unknown,
    /// Too many commands are under way. This one was not applied.
    #[error("too many commands in flight")]
    Overloaded,
    /// The command is larger than the log takes.
    #[error("the command is {size} bytes, over the log entry limit of {limit}")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The largest that is taken, in bytes.
        limit: usize,
    },
    /// The host has stopped. Whether the command is applied is not known.
    #[error("this master's Raft log has stopped")]
    Stopped,
}

/// Why a read can't be shown to be linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader has answered in time.
    #[error("timed out waiting for a leader to confirm the read")]
    NoLeader,
    /// Too many reads are waiting.
    #[error("too many reads are waiting")]
    Overloaded,
    /// The host has stopped.
    #[error("this master's Raft log has stopped")]
    Stopped,
}

/// Why the members were not, or not surely, changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Another master leads.
    #[error("this master is not the leader")]
    NotLeader {
        /// Who does, if it is known.
        leader: Option<RaftId>,
    },
    /// An earlier change is still under way.
    #[error("another membership change is in progress")]
    InProgress,
    /// They are not as the caller has seen them.
    #[error("the membership has changed since it was read")]
    Changed,
    /// There is no such member.
    #[error("{id} is not a member")]
    UnknownMember {
        /// Who was meant.
        id: RaftId,
    },
    /// There is such a member already, by id or by name.
    #[error("{id} is already a member")]
    AlreadyMember {
        /// The member there is.
        id: RaftId,
    },
    /// Only a learner can be promoted.
    #[error("{id} is not a learner")]
    NotALearner {
        /// Who was meant.
        id: RaftId,
    },
    /// The learner's log is too far behind.
    #[error("{id} is {behind} entries behind")]
    NotCaughtUp {
        /// The learner.
        id: RaftId,
        /// How many entries it lacks.
        behind: u64,
    },
    /// Too few of the voters that would be left are alive.
    #[error("only {alive} of the {voters} remaining voters are alive")]
    WouldLoseQuorum {
        /// How many are alive.
        alive: usize,
        /// How many voters there would be.
        voters: usize,
    },
    /// The leader can't remove itself.
    #[error("{id} is the leader")]
    Leads {
        /// The leader.
        id: RaftId,
    },
    /// The id was a member's before. Ids are never used again.
    #[error("{id} was removed from the cluster and cannot rejoin")]
    IdUsedBefore {
        /// The id.
        id: RaftId,
    },
    /// Leadership was lost while the change was under way.
    #[error("leadership was lost during the membership change; it may or may not have been applied")]
    Unknown,
    /// The host has stopped.
    #[error("this master's Raft log has stopped")]
    Stopped,
}

/// Why leadership was not handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Another master leads.
    #[error("this master is not the leader")]
    NotLeader {
        /// Who does, if it is known.
        leader: Option<RaftId>,
    },
    /// No other voter is alive; or the one that was named isn't, or is no voter.
    #[error("no live voter can take over leadership")]
    NoTarget,
    /// The other one didn't take over in time. This one leads on.
    #[error("timed out transferring leadership to {to}")]
    TimedOut {
        /// Who should have.
        to: RaftId,
    },
    /// The host has stopped.
    #[error("this master's Raft log has stopped")]
    Stopped,
}

/// What ends a host, and its master with it.
#[derive(Debug, thiserror::Error)]
pub enum StopReason {
    /// The disk failed.
    #[error("Raft storage failed")]
    Storage(#[source] StorageError),
    /// The state machine can't go on.
    #[error("cannot apply a committed entry")]
    Machine(#[source] Fatal),
    /// Something that can't be was: a defect, or memory that flips bits. What is on disk is what was there before.
    #[error("Raft invariant violated: {what}")]
    Defect {
        /// What it said.
        what: String,
    },
}

const STOPPED: &str = "check this master's log output for the cause, then restart it";
const FIND_LEADER: &str = "try again; any master forwards the call once a leader is elected";

impl ProposeError {
    /// What an operator looks up.
    pub const fn code(&self) -> Code {
        match self {
            Self::NotLeader { .. } => codes::NOT_LEADER,
            Self::Unknown => codes::OUTCOME_UNKNOWN,
            Self::Overloaded => codes::LOG_OVERLOADED,
            Self::TooLarge { .. } => codes::COMMAND_TOO_LARGE,
            Self::Stopped => codes::LOG_STOPPED,
        }
    }

    /// What to do about it.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NotLeader { .. } => FIND_LEADER,
            Self::Unknown => "try again with the same request id; a command is never applied twice",
            Self::Overloaded => "try again later",
            Self::TooLarge { .. } => {
                "send a smaller command: upload packages as blobs, and keep topology descriptions small"
            }
            Self::Stopped => STOPPED,
        }
    }

    /// Whether trying again may help.
    pub const fn retry(&self) -> Retry {
        match self {
            Self::TooLarge { .. } => Retry::No,
            Self::NotLeader { .. } | Self::Unknown | Self::Overloaded | Self::Stopped => Retry::Later,
        }
    }
}

impl ReadError {
    /// What an operator looks up.
    pub const fn code(&self) -> Code {
        match self {
            Self::NoLeader => codes::NO_LEADER,
            Self::Overloaded => codes::LOG_OVERLOADED,
            Self::Stopped => codes::LOG_STOPPED,
        }
    }

    /// What to do about it.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NoLeader => "check that a majority of the masters is running and connected, then try again",
            Self::Overloaded => "try again later",
            Self::Stopped => STOPPED,
        }
    }

    /// Whether trying again may help.
    pub const fn retry(&self) -> Retry {
        Retry::Later
    }
}

impl ChangeError {
    /// The member that it speaks of.
    pub const fn member(&self) -> Option<RaftId> {
        match self {
            Self::UnknownMember { id }
            | Self::AlreadyMember { id }
            | Self::NotALearner { id }
            | Self::NotCaughtUp { id, .. }
            | Self::Leads { id }
            | Self::IdUsedBefore { id } => Some(*id),
            Self::NotLeader { .. }
            | Self::InProgress
            | Self::Changed
            | Self::WouldLoseQuorum { .. }
            | Self::Unknown
            | Self::Stopped => None,
        }
    }

    /// What an operator looks up.
    pub const fn code(&self) -> Code {
        match self {
            Self::NotLeader { .. } => codes::NOT_LEADER,
            Self::InProgress | Self::Changed => codes::CHANGE_IN_PROGRESS,
            Self::UnknownMember { .. } => codes::UNKNOWN_MEMBER,
            Self::AlreadyMember { .. } => codes::ALREADY_MEMBER,
            Self::NotALearner { .. } => codes::NOT_A_LEARNER,
            Self::NotCaughtUp { .. } => codes::NOT_CAUGHT_UP,
            Self::WouldLoseQuorum { .. } => codes::WOULD_LOSE_QUORUM,
            Self::Leads { .. } => codes::LEADER_CANT_LEAVE,
            Self::IdUsedBefore { .. } => codes::ID_USED_BEFORE,
            Self::Unknown => codes::OUTCOME_UNKNOWN,
            Self::Stopped => codes::LOG_STOPPED,
        }
    }

    /// What to do about it.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NotLeader { .. } => FIND_LEADER,
            Self::InProgress => "wait for the earlier change to finish, then try again",
            Self::Changed => "check the current members with `squall masters`, then try again",
            Self::UnknownMember { .. } => "list the members with `squall masters`",
            Self::AlreadyMember { .. } => {
                "check `squall masters`; if the master lost its disk, use `squall masters replace`"
            }
            Self::NotALearner { .. } => "list the learners with `squall masters`",
            Self::NotCaughtUp { .. } => "wait for the learner to catch up, then try again",
            Self::WouldLoseQuorum { .. } => "start the other masters first, or add one",
            Self::Leads { .. } => "transfer leadership first: `squall masters transfer`",
            Self::IdUsedBefore { .. } => "start that master on an empty data directory to give it a new id",
            Self::Unknown => "check with `squall masters` whether the change was applied",
            Self::Stopped => STOPPED,
        }
    }

    /// Whether trying again may help.
    pub const fn retry(&self) -> Retry {
        match self {
            Self::UnknownMember { .. }
            | Self::AlreadyMember { .. }
            | Self::NotALearner { .. }
            | Self::Leads { .. }
            | Self::WouldLoseQuorum { .. }
            | Self::IdUsedBefore { .. } => Retry::No,
            Self::NotLeader { .. }
            | Self::InProgress
            | Self::Changed
            | Self::NotCaughtUp { .. }
            | Self::Unknown
            | Self::Stopped => Retry::Later,
        }
    }
}

impl TransferError {
    /// What an operator looks up.
    pub const fn code(&self) -> Code {
        match self {
            Self::NotLeader { .. } => codes::NOT_LEADER,
            Self::NoTarget => codes::NO_TRANSFER_TARGET,
            Self::TimedOut { .. } => codes::TRANSFER_TIMED_OUT,
            Self::Stopped => codes::LOG_STOPPED,
        }
    }

    /// What to do about it.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NotLeader { .. } => FIND_LEADER,
            Self::NoTarget => "check with `squall masters` which voters are alive",
            Self::TimedOut { .. } => "check that master's lag with `squall masters`, then try again",
            Self::Stopped => STOPPED,
        }
    }

    /// Whether trying again may help.
    pub const fn retry(&self) -> Retry {
        Retry::Later
    }
}

impl StopReason {
    /// What an operator looks up.
    pub const fn code(&self) -> Code {
        match self {
            Self::Storage(error) => error.code(),
            Self::Machine(fatal) => fatal.code,
            Self::Defect { .. } => codes::RAFT_DEFECT,
        }
    }

    /// What to do about it.
    pub fn next_step(&self) -> String {
        match self {
            Self::Storage(error) => error.next_step().to_owned(),
            Self::Machine(fatal) => fatal.next_step.clone(),
            Self::Defect { .. } => {
                "restart the master and report this error; if it stops again, start it on an empty data directory \
                 and run `squall masters replace`"
                    .to_owned()
            }
        }
    }
}
