//! Fatal worker errors, with their codes and suggested fixes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use squall_daemon::certs::MaterialError;
use squall_daemon::http::NotServed;
use squall_daemon::releases::{OldPrograms, TOO_OLD};
use squall_types::{Code, codes};

/// An error that stops a worker or prevents it from starting.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WorkerError {
    /// The worker cannot bind its address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// Another process has locked the data directory.
    #[error("another process is using {}", .0.display())]
    InUse(PathBuf),
    /// The persisted state is corrupt.
    #[error("{} is corrupt: {what}", path.display())]
    Damaged {
        /// The corrupt file.
        path: PathBuf,
        /// A description of the corruption.
        what: &'static str,
    },
    /// A disk operation failed.
    #[error("cannot access {}", path.display())]
    Disk {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// The paths of the slot sockets exceed the system's limit.
    #[error("the path {} is too long for slot sockets", .0.display())]
    PathTooLong(PathBuf),
    /// The worker's certificate is unusable.
    #[error("cannot use this worker's certificate")]
    Certificate(#[source] Arc<MaterialError>),
    /// The monitoring endpoints cannot be served.
    #[error("cannot serve the monitoring endpoints")]
    Monitoring(#[source] Arc<NotServed>),
    /// Slots have programs that this release cannot run.
    #[error(transparent)]
    OldPrograms(OldPrograms),
    /// Slots cannot run as the configured user.
    #[error("{0}")]
    InvalidUser(String),
    /// The worker stopped before the state of these topologies had migrated.
    #[error("the worker stopped before it could migrate the keyed state of {0}")]
    NotMigrated(String),
    /// A background task stopped unexpectedly.
    #[error("{part} stopped unexpectedly{}", if *.panicked { ": it panicked" } else { "" })]
    Part {
        /// The task's name.
        part: &'static str,
        /// Whether the task panicked, which indicates a bug.
        panicked: bool,
    },
}

impl WorkerError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Listen { .. } => codes::WORKER_CANT_LISTEN,
            Self::InUse(_) => codes::WORKER_DATA_IN_USE,
            Self::Damaged { .. } => codes::WORKER_MEMORY_DAMAGED,
            Self::Disk { .. } | Self::PathTooLong(_) => codes::WORKER_DISK,
            Self::Certificate(error) => error.code(),
            Self::Monitoring(error) => error.code(),
            Self::OldPrograms(_) => TOO_OLD,
            Self::InvalidUser(_) => codes::NO_SLOT_USER,
            Self::NotMigrated(_) => codes::STATE_LOST,
            Self::Part { .. } => codes::WORKER_PART_ENDED,
        }
    }

    /// Returns advice for the operator.
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::Listen { .. } => "stop the process that uses this address, or change the listen setting",
            Self::InUse(_) => "stop the other worker, or give this one its own data_dir",
            Self::Damaged { .. } => {
                "move the file away and restart the worker; it will adopt the slots that are still running"
            }
            Self::Disk { .. } => "check the data directory's permissions and free space",
            Self::PathTooLong(_) => "set a shorter data_dir",
            Self::Certificate(error) => error.next_step(),
            Self::Monitoring(error) => error.next_step(),
            Self::OldPrograms(_) => OldPrograms::NEXT_STEP,
            Self::InvalidUser(_) => {
                "run the worker as root and set slots.run_as to a local user, or unset slots.run_as"
            }
            Self::NotMigrated(_) => {
                "look for state-lost in `squall events`; to prevent this, turn on checkpoints, or empty the worker with \
                 `squall drain` before you stop it"
            }
            Self::Part { .. } => "restart the worker, and report this bug with the worker's log",
        }
    }

    pub(crate) fn disk(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::Disk { path, source: Arc::new(source) }
    }
}
