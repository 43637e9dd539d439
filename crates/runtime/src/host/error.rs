//! Errors that end a slot process.

use std::path::PathBuf;
use std::time::Duration;

use squall_types::{Code, ComponentId, TaskId, codes};

use super::Misfit;
use crate::StartError;

/// Why a process can't be a slot.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// Its folder, or the system, refuses what it needs.
    #[error("cannot set up the {what} of the slot in {}", folder.display())]
    Folder {
        /// Which folder.
        folder: PathBuf,
        /// What was needed.
        what: &'static str,
        /// What the system said.
        source: std::io::Error,
    },
    /// Another process is this slot.
    #[error("another slot process has locked {}", folder.display())]
    Taken {
        /// Which folder.
        folder: PathBuf,
    },
    /// Nobody has said what to run.
    #[error("the slot received no commands from its worker")]
    Forgotten,
    /// It can't listen.
    #[error("cannot listen for connections from other slots")]
    Port(#[source] std::io::Error),
    /// Its certificate is no use.
    #[error("the slot's TLS certificate is unusable")]
    Certificate(#[source] rustls::Error),
    /// A bolt's call doesn't return.
    #[error("a call of {component} (tasks {}) has not returned for {:.1} s", listed(tasks), held.as_secs_f64())]
    Stuck {
        /// Which bolt.
        component: ComponentId,
        /// Its tasks that take turns in that call's lane.
        tasks: Vec<TaskId>,
        /// How long it was under way.
        held: Duration,
    },
    /// The worker started the slot without one of the topology's attachments.
    #[error("the worker did not provide the attachment {0:?}; upgrade the worker")]
    NoAttachment(String),
    /// The topology uses the store, which the worker does not support.
    #[error("the worker is too old to store source positions; upgrade the worker")]
    NoStore,
    /// The topology has checkpoints, which the worker does not support.
    #[error("the worker is too old to run a topology with checkpoints; upgrade the worker")]
    NoCheckpoints,
    /// The topology isn't this program's.
    #[error("the program does not match the submitted topology")]
    Misfit(#[source] Misfit),
    /// The topology doesn't start.
    #[error(transparent)]
    Start(#[from] StartError),
}

fn listed(tasks: &[TaskId]) -> String {
    tasks.iter().map(|task| task.get().to_string()).collect::<Vec<_>>().join(", ")
}

impl HostError {
    /// The error's stable code.
    pub fn code(&self) -> Code {
        match self {
            Self::Folder { .. } | Self::Taken { .. } | Self::Forgotten | Self::Port(_) => codes::SLOT_FOLDER,
            Self::Stuck { .. } => codes::SLOT_STUCK,
            Self::Certificate(_) => codes::SLOT_CERTIFICATE,
            Self::NoAttachment(_) => codes::PACKAGE_NOT_HAD,
            Self::NoStore | Self::NoCheckpoints => codes::LEVEL_OUT_OF_REACH,
            Self::Misfit(_) => codes::SLOT_MISFIT,
            Self::Start(error) => error.code(),
        }
    }

    /// What to do about it.
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::Folder { .. } => {
                "check the permissions of the worker's data directory and its user's resource limits"
            }
            Self::Port(_) => "check the worker's listen address and its user's resource limits",
            Self::Taken { .. } | Self::Forgotten => {
                "do not set SQUALL_SLOT yourself; the worker starts and stops slot processes"
            }
            Self::Stuck { .. } => "add a timeout to the call that the component is waiting for, or raise stuck_after",
            Self::Certificate(_) => {
                "remove the slot's file under keys in the worker's data directory, and kill the slot"
            }
            Self::NoAttachment(_) | Self::NoStore | Self::NoCheckpoints => {
                "run the same release on the workers as on the masters"
            }
            Self::Misfit(_) => "submit the topology again, with the program that produced its description",
            Self::Start(error) => error.next_step(),
        }
    }

    /// All of it in a line, for the daemon.
    pub(super) fn line(&self) -> String {
        let mut text = format!("{}: {self}", self.code());
        let mut source = std::error::Error::source(self);
        while let Some(cause) = source {
            text = format!("{text}: {cause}");
            source = cause.source();
        }
        text
    }
}
