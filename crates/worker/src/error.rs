//! Fatal worker errors, with their codes and suggested fixes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use squall_daemon::certs::MaterialError;
use squall_daemon::http::NotServed;
use squall_types::{Code, codes};

/// An error that stops a worker or prevents it from starting.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WorkerError {
    /// It can't listen.
    #[error("cannot listen on {address}")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// What the system said.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// Another process uses its data.
    #[error("another process is using {}", .0.display())]
    InUse(PathBuf),
    /// What it remembers can't be read.
    #[error("{} is corrupt: {what}", path.display())]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        what: &'static str,
    },
    /// Its disk refuses.
    #[error("cannot access {}", path.display())]
    Disk {
        /// Which file or folder.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// Paths of its slots' sockets are longer than the system takes.
    #[error("the path {} is too long for slot sockets", .0.display())]
    PathTooLong(PathBuf),
    /// Its certificate is no use.
    #[error("cannot use this worker's certificate")]
    Certificate(#[source] Arc<MaterialError>),
    /// Monitoring can't be served.
    #[error("cannot serve the monitoring endpoints")]
    Monitoring(#[source] Arc<NotServed>),
    /// Slots can't run as the user that is wanted.
    #[error("{0}")]
    NoUser(String),
    /// A part of it ended that never should.
    #[error("{part} stopped unexpectedly{}", if *.panicked { ": it panicked" } else { "" })]
    Part {
        /// Which.
        part: &'static str,
        /// Whether by a panic, which is a defect.
        panicked: bool,
    },
}

impl WorkerError {
    /// What an operator looks up.
    pub fn code(&self) -> Code {
        match self {
            Self::Listen { .. } => codes::WORKER_CANT_LISTEN,
            Self::InUse(_) => codes::WORKER_DATA_IN_USE,
            Self::Damaged { .. } => codes::WORKER_MEMORY_DAMAGED,
            Self::Disk { .. } | Self::PathTooLong(_) => codes::WORKER_DISK,
            Self::Certificate(error) => error.code(),
            Self::Monitoring(error) => error.code(),
            Self::NoUser(_) => codes::NO_SLOT_USER,
            Self::Part { .. } => codes::WORKER_PART_ENDED,
        }
    }

    /// What to do about it.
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
            Self::NoUser(_) => "run the worker as root and set slots.run_as to a local user, or unset slots.run_as",
            Self::Part { .. } => "restart the worker, and report this bug with the worker's log",
        }
    }

    pub(crate) fn disk(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::Disk { path, source: Arc::new(source) }
    }
}
