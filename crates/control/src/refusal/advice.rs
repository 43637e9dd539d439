//! Maps each refusal to its error code and to advice for the caller.

use squall_types::{Code, Retry, codes};

use super::Refusal;
use crate::Phase;

impl Refusal {
    /// Returns the error code.
    pub const fn code(&self) -> Code {
        match self {
            Self::UnknownTopology { .. } => codes::UNKNOWN_TOPOLOGY,
            Self::UnknownWorker { .. } => codes::UNKNOWN_WORKER,
            Self::UnknownComponent { .. } => codes::NO_SUCH_COMPONENT,
            Self::RequestTooOld { .. } => codes::REQUEST_TOO_OLD,
            Self::RequestFromTheFuture { .. } => codes::REQUEST_FROM_THE_FUTURE,
            Self::RevisionMismatch { .. } | Self::CellChanged(_) => codes::NOT_AS_EXPECTED,
            Self::NotAssigned { .. } => codes::ROLE_TOO_WEAK,
            Self::NotAllowedInPhase { .. } => codes::NOT_IN_THIS_PHASE,
            Self::WaitNotOver { .. } => codes::WAIT_NOT_OVER,
            Self::UnknownVersion { .. } => codes::UNKNOWN_VERSION,
            Self::NameTaken(_) => codes::NAME_TAKEN,
            Self::KeyGroupsChanged { .. } => codes::KEY_GROUPS_CHANGED,
            Self::Unreadable { .. } | Self::InvalidAttachments(_) => codes::UNREADABLE_TOPOLOGY,
            Self::Registry(refusal) => refusal.code(),
            Self::Invalid { .. } => codes::INVALID_TOPOLOGY,
            Self::UnknownBlob(_) => codes::UNKNOWN_BLOB,
            Self::BlobInUse { .. } => codes::BLOB_IN_USE,
            Self::StaleAssignment { .. } => codes::STALE_ASSIGNMENT,
            Self::Misfit { .. } => codes::ASSIGNMENT_MISFIT,
            Self::StaleWorker { .. } => codes::STALE_WORKER,
            Self::WorkerInUse { .. } => codes::WORKER_IN_USE,
            Self::UnknownMaster(_) => codes::UNKNOWN_MASTER,
            Self::Level { .. } | Self::NeedsHigherLevel { .. } => codes::LEVEL_OUT_OF_REACH,
            Self::UnknownToken(_) => codes::UNKNOWN_TOKEN,
            Self::TokenTaken(_) => codes::TOKEN_TAKEN,
            Self::LimitExceeded { .. } => codes::TOO_MUCH,
            Self::NotNewer { .. } => codes::NOT_NEWER,
            Self::Moving { .. } => codes::EXECUTORS_MOVING,
            Self::Upgrading { .. } => codes::UPGRADE_UNDER_WAY,
            Self::NoRoomForStandby { .. } => codes::NO_ROOM_BESIDE,
            Self::ClusterChanged { .. } => codes::STALE_ASSIGNMENT,
            Self::StateUnreadable { .. }
            | Self::LayoutUnreadable { .. }
            | Self::KeyingChanged { .. }
            | Self::TableUnreadable { .. } => codes::STATE_UNREADABLE,
        }
    }

    /// Returns advice on how to resolve the error.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::UnknownTopology { .. } => "check the name; `squall topologies` lists the topologies",
            Self::UnknownWorker { .. } => "check the name; `squall workers` lists the workers",
            Self::UnknownComponent { .. } => "check the name; `squall describe` lists the topology's components",
            Self::RequestTooOld { .. } => {
                "check whether the change was applied, and send a new request if not; if new requests fail too, \
                 correct this machine's clock"
            }
            Self::RequestFromTheFuture { .. } => "synchronise the clocks of this machine and the masters, then retry",
            Self::RevisionMismatch { .. } => "review the current state, then retry with the current revision",
            Self::NotAllowedInPhase { phase: Phase::Killed, .. } => {
                "wait until the topology is removed, then submit it again"
            }
            Self::NotAllowedInPhase { .. } => "change the topology's state first; `squall describe` shows it",
            Self::WaitNotOver { .. } => "wait, or kill the topology again with a shorter wait",
            Self::UnknownVersion { .. } => "choose a retained version; `squall versions` lists them",
            Self::NameTaken(_) => "submit with --update to deploy a new version, or give the topology another name",
            Self::KeyGroupsChanged { .. } => {
                "keep the number of key groups, or kill the topology and submit it again, which loses its state"
            }
            Self::Unreadable { .. } => "submit the output of running the topology's program with --describe",
            Self::Invalid { .. } => "fix the topology; `squall explain` describes the problem's code",
            Self::UnknownBlob(_) => "upload the package again, then submit",
            Self::BlobInUse { .. } => "no action is needed: the package is deleted an hour after its last use",
            Self::StaleAssignment { .. } | Self::Misfit { .. } => "no action is needed: the leader plans again",
            Self::StaleWorker { .. } => {
                "two daemons use this name and the newer one holds it: rename one of them, or stop the newer one \
                 and restart the older one"
            }
            Self::WorkerInUse { .. } => {
                "first run `squall drain NAME --wait`, or remove its whole node with `squall nodes remove NAME`"
            }
            Self::UnknownMaster(_) => "specify a current member; `squall masters` lists them",
            Self::Level { .. } | Self::NeedsHigherLevel { .. } => {
                "upgrade the older masters (`squall -o wide masters`); the leader then raises the level automatically"
            }
            Self::UnknownToken(_) => "check the ID; `squall tokens` lists the tokens",
            Self::TokenTaken(_) => "request a new token",
            Self::LimitExceeded { .. } => "stay within the limit, or remove something that counts towards it",
            Self::Moving { .. } => "retry in a few seconds, when the migration has finished or been cancelled",
            Self::Upgrading { .. } => {
                "wait for the upgrade to finish (`squall describe` shows its progress), or run `squall rollback NAME` \
                 to return to the old version now"
            }
            Self::NoRoomForStandby { .. } => {
                "free enough slots for the new version, start a worker, or replace the old version in place, \
                 which keeps keyed state only if the topology has checkpoints: pass --in-place, or for `apply` set \
                 `in_place = true` in [deploy]"
            }
            Self::ClusterChanged { .. } => "retry the request",
            Self::InvalidAttachments(_) => "remove `attachments` from the description, and submit with --attach",
            Self::Registry(refusal) => refusal.next_step(),
            Self::CellChanged(_) => "read the cell again, then retry",
            Self::NotAssigned { .. } => "no action is needed: the worker stops or updates the slot",
            Self::StateUnreadable { .. } | Self::LayoutUnreadable { .. } | Self::KeyingChanged { .. } => {
                "undo the change, or submit it as a new topology that reads its input from the start and writes to new, \
                 empty targets; in a pipeline, --rebuild computes the state again from the history or names another \
                 way, while --reset of the bolt counts from zero, without the earlier rows"
            }
            Self::TableUnreadable { .. } => {
                "undo the change, or submit it as a new topology that reads its input from the start and writes to new, \
                 empty targets; in Rust, you can also copy the entries to a table with a different name, or declare \
                 with state_version that the new type can read them"
            }
            Self::NotNewer { .. } => "restart this master; if the error recurs, replace the master and report a bug",
        }
    }

    /// Returns whether the same request may succeed later. A retryable refusal does not consume the request ID.
    pub const fn retry(&self) -> Retry {
        match self {
            Self::WaitNotOver { .. }
            | Self::UnknownBlob(_)
            | Self::BlobInUse { .. }
            | Self::WorkerInUse { .. }
            | Self::Level { .. }
            | Self::NeedsHigherLevel { .. }
            | Self::Moving { .. }
            | Self::Upgrading { .. }
            | Self::NoRoomForStandby { .. }
            | Self::ClusterChanged { .. }
            | Self::RequestFromTheFuture { .. }
            | Self::NotAssigned { .. }
            | Self::UnknownMaster(_) => Retry::Later,
            Self::UnknownTopology { .. }
            | Self::UnknownWorker { .. }
            | Self::UnknownComponent { .. }
            | Self::RequestTooOld { .. }
            | Self::RevisionMismatch { .. }
            | Self::NotAllowedInPhase { .. }
            | Self::UnknownVersion { .. }
            | Self::NameTaken(_)
            | Self::KeyGroupsChanged { .. }
            | Self::StateUnreadable { .. }
            | Self::LayoutUnreadable { .. }
            | Self::KeyingChanged { .. }
            | Self::TableUnreadable { .. }
            | Self::Unreadable { .. }
            | Self::Invalid { .. }
            | Self::StaleAssignment { .. }
            | Self::Misfit { .. }
            | Self::StaleWorker { .. }
            | Self::UnknownToken(_)
            | Self::TokenTaken(_)
            | Self::LimitExceeded { .. }
            | Self::InvalidAttachments(_)
            | Self::CellChanged(_)
            | Self::Registry(_)
            | Self::NotNewer { .. } => Retry::No,
        }
    }
}
