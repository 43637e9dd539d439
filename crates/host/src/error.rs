//! Errors that end a slot process.

use std::path::PathBuf;
use std::time::Duration;

use squall_component::builder::Misfit;
use squall_component::program::StartError;
use squall_types::{Code, ComponentId, Message, TaskId, codes};

/// An error that ends a slot process.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// An operation on the slot's folder or the system failed.
    #[error("cannot set up the {what} of the slot in {}", folder.display())]
    Folder {
        /// The slot's folder.
        folder: PathBuf,
        /// The failed operation.
        what: &'static str,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Another process has locked the slot's folder.
    #[error("another slot process has locked {}", folder.display())]
    Taken {
        /// The slot's folder.
        folder: PathBuf,
    },
    /// No desired state arrived in time.
    #[error("the slot received no commands from its worker")]
    Forgotten,
    /// The slot cannot listen for peers.
    #[error("cannot listen for connections from other slots")]
    Port(#[source] std::io::Error),
    /// The slot's certificate is invalid.
    #[error("the slot's TLS certificate is unusable")]
    Certificate(#[source] rustls::Error),
    /// A bolt's call has not returned within the time limit.
    #[error("a call of {component} (tasks {}) has not returned for {:.1} s", listed(tasks), held.as_secs_f64())]
    Stuck {
        /// The bolt.
        component: ComponentId,
        /// The bolt's tasks in the lane of that call.
        tasks: Vec<TaskId>,
        /// The time for which the call has run.
        held: Duration,
    },
    /// The worker started the slot without one of the topology's attachments.
    #[error("the worker did not provide the attachment {0:?}; upgrade the worker")]
    NoAttachment(String),
    /// The worker's slot protocol is too old.
    #[error("the worker's release is older than 0.5.0, which this program needs; upgrade the worker")]
    OldWorker,
    /// The topology does not match this program.
    #[error("the program does not match the submitted topology")]
    Misfit(#[source] Misfit),
    /// The topology failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
}

fn listed(tasks: &[TaskId]) -> String {
    tasks.iter().map(|task| task.get().to_string()).collect::<Vec<_>>().join(", ")
}

impl HostError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Folder { .. } | Self::Taken { .. } | Self::Forgotten | Self::Port(_) => codes::SLOT_FOLDER,
            Self::Stuck { .. } => codes::SLOT_STUCK,
            Self::Certificate(_) => codes::SLOT_CERTIFICATE,
            Self::NoAttachment(_) => codes::PACKAGE_NOT_HAD,
            Self::OldWorker => codes::LEVEL_OUT_OF_REACH,
            Self::Misfit(_) => codes::SLOT_MISFIT,
            Self::Start(error) => error.code(),
        }
    }

    /// Returns a suggested fix.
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
            Self::NoAttachment(_) | Self::OldWorker => "run the same release on the workers as on the masters",
            Self::Misfit(_) => "submit the topology again, with the program that produced its description",
            Self::Start(error) => error.next_step(),
        }
    }

    /// Formats the error for those who may not see rows.
    pub(super) fn public_line(&self) -> String {
        let summary = match self {
            // The component's own error may quote its state.
            Self::Start(StartError::Prepare { component, .. }) if !component.as_str().is_empty() => {
                format!("{component} can't be prepared")
            }
            Self::Stuck { .. } | Self::Misfit(_) => self.to_string(),
            _ => "the slot cannot run".to_owned(),
        };
        format!("{}: {}; {}", self.code(), Message::with_hidden_details(&summary), self.next_step())
    }

    /// Formats the error and its causes as one line, for the daemon.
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
