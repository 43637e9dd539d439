//! Commits the worker monitor's findings in order, so that the monitor never waits for Raft.

use std::sync::Arc;

use squall_control::Command;
use tokio::sync::mpsc;

use crate::core::Core;

/// Records while this master leads.
pub(crate) struct Recorder {
    core: Arc<Core>,
    commands: mpsc::Receiver<Command>,
}

impl Recorder {
    pub(super) fn new(core: Arc<Core>, commands: mpsc::Receiver<Command>) -> Self {
        Self { core, commands }
    }

    /// Records until it is dropped, or nothing more comes.
    pub(crate) async fn run(mut self) {
        while let Some(command) = self.commands.recv().await {
            if let Err(fault) = self.core.decide(self.core.own(), command).await {
                let failure = fault.failure();
                tracing::warn!(code = %failure.code, "cannot record a worker's status change: {}", failure.cause);
            }
        }
    }
}
