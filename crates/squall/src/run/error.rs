//! Errors that prevent a local run from starting.

use squall_runtime::StartError;
use squall_types::Code;

/// The error returned by [`Runner::run`](super::Runner::run).
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The topology failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The supervising thread's async runtime could not be created.
    #[error("failed to create the async runtime")]
    NoRuntime(#[source] std::io::Error),
    /// The signal handlers could not be installed.
    #[error("failed to install handlers for Ctrl-C and SIGTERM")]
    NoSignals(#[source] std::io::Error),
    /// The run was stopped while components were being prepared.
    #[error("stopped before all components were prepared; nothing was emitted")]
    Interrupted,
}

impl RunError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Start(error) => error.code(),
            Self::NoRuntime(_) | Self::NoSignals(_) => Code::new(3002),
            Self::Interrupted => Code::new(3003),
        }
    }

    /// Returns a suggested fix.
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::Start(error) => error.next_step(),
            Self::NoRuntime(_) | Self::NoSignals(_) => "raise the limit of open files for this user",
            Self::Interrupted => "run it again; if startup hangs, check what the components wait for when they open",
        }
    }
}
