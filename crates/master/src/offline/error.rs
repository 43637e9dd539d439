//! Errors from restoring or recovering a cluster.

use std::io;
use std::path::PathBuf;

use squall_control::DecodeError;
use squall_raft::{StopReason, StorageError};
use squall_types::cluster::ClusterId;
use squall_types::{Code, codes};

use crate::error::NodeError;

/// Why a cluster's next life isn't begun. Nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The file is no backup that this build can read.
    #[error("the file is not a backup that this release can read")]
    NotABackup(#[source] DecodeError),
    /// There is a cluster on the disk.
    #[error("{} already belongs to cluster {cluster}; restoring a backup requires an empty data directory", data_dir.display())]
    NotEmpty {
        /// Where.
        data_dir: PathBuf,
        /// The cluster.
        cluster: ClusterId,
    },
    /// There is no cluster on the disk.
    #[error("{} contains no cluster state to recover", data_dir.display())]
    NothingToRecover {
        /// Where.
        data_dir: PathBuf,
    },
    /// The cluster has a leader.
    #[error("cluster {cluster} is still running: the master at {at} reports {leader} as the leader")]
    Lives {
        /// The cluster.
        cluster: ClusterId,
        /// Who said so.
        at: String,
        /// Where the leader is.
        leader: String,
    },
    /// A master that is named belongs to another cluster.
    #[error("the master at {at} belongs to cluster {theirs}, not {ours}")]
    OtherCluster {
        /// Which.
        at: String,
        /// Its cluster.
        theirs: ClusterId,
        /// The one that it was to be.
        ours: ClusterId,
    },
    /// The data directory can't be made.
    #[error("cannot create {}", data_dir.display())]
    NotMade {
        /// Where.
        data_dir: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The log as it was can't be kept.
    #[error("cannot copy the existing Raft log to {}", to.display())]
    NotKept {
        /// Where to.
        to: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The log that is there can't be trusted, or not be had.
    #[error(transparent)]
    Disk(#[from] StorageError),
    /// The log that is there can't be applied.
    #[error(transparent)]
    Log(StopReason),
    /// The packages that are there can't be seen.
    #[error(transparent)]
    Packages(#[from] NodeError),
}

impl From<StopReason> for OfflineError {
    fn from(reason: StopReason) -> Self {
        match reason {
            StopReason::Storage(error) => Self::Disk(error),
            reason => Self::Log(reason),
        }
    }
}

impl OfflineError {
    /// What an operator looks up.
    pub fn code(&self) -> Code {
        match self {
            Self::NotABackup(DecodeError::NewerFormat { .. } | DecodeError::NewerLevel { .. }) => {
                codes::WRITTEN_BY_NEWER
            }
            Self::NotABackup(_) => codes::NOT_A_BACKUP,
            Self::NotEmpty { .. } => codes::DATA_DIR_NOT_EMPTY,
            Self::NothingToRecover { .. } => codes::NOTHING_TO_RECOVER,
            Self::Lives { .. } => codes::CLUSTER_LIVES,
            Self::OtherCluster { .. } => codes::OTHER_CLUSTER,
            Self::NotMade { .. } | Self::NotKept { .. } => codes::STORE_FAILED,
            Self::Disk(error) => error.code(),
            Self::Log(reason) => reason.code(),
            Self::Packages(error) => error.code(),
        }
    }

    /// What to do about it.
    pub fn next_step(&self) -> String {
        match self {
            Self::NotABackup(DecodeError::NewerFormat { .. } | DecodeError::NewerLevel { .. }) => {
                "restore it with the release that wrote it, or a newer one".to_owned()
            }
            Self::NotABackup(_) => "use a complete file written by `squall masters backup`".to_owned(),
            Self::NotEmpty { .. } => {
                "pass an empty directory as --data-dir, or move the existing data away if it is no longer needed"
                    .to_owned()
            }
            Self::NothingToRecover { .. } => {
                "use the data directory of a former member; if none is left: squall masters restore FILE".to_owned()
            }
            Self::Lives { leader, .. } => format!(
                "reach the cluster with --connect {leader}; recover from a single lost disk with `squall masters \
                 replace NAME`; to restore a backup, stop all masters first"
            ),
            Self::OtherCluster { .. } => "correct the list of masters, or use that cluster's disk or backup".to_owned(),
            Self::NotMade { .. } | Self::NotKept { .. } => {
                "check the directory's permissions and the free disk space".to_owned()
            }
            Self::Disk(error) => error.next_step().to_owned(),
            Self::Log(reason) => reason.next_step(),
            Self::Packages(error) => error.next_step(),
        }
    }
}
