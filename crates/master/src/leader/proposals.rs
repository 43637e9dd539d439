//! Commits the leader's commands to the log.

use std::sync::Arc;

use squall_control::leader::{Event, Job, Proposal};
use squall_control::{Audit, Command};
use squall_types::codes;
use tokio::sync::mpsc;

use crate::core::Core;

/// Commits a proposal, and returns the event that reports the result.
pub(super) async fn commit(core: Arc<Core>, Proposal { job, sequences }: Proposal) -> Event {
    let mut succeeded = true;
    for sequence in sequences {
        for command in sequence {
            let is_loss = matches!(command, Command::Audit(Audit::StateLost { .. }));
            let Err(fault) = core.decide(core.metadata_for(&command), command).await else { continue };
            let (code, cause) = (fault.code(), &fault.failure().cause);
            match job {
                // The next leader decides again.
                _ if code == codes::LOG_STOPPED => {}
                Job::Finish => {
                    tracing::warn!(%code, "a topology's input has ended, but its slots cannot be freed yet: {cause}");
                }
                _ if is_loss => tracing::warn!(%code, "cannot record a loss of keyed state yet: {cause}"),
                // Usually the state has changed since the decision. The job then decides again.
                _ => tracing::debug!(%code, ?job, "the leader's command was not applied: {cause}"),
            }
            succeeded = false;
            break;
        }
    }
    Event::Proposed { job, succeeded }
}

/// Commits the leader's observations in order, so that the shell never waits for Raft.
pub(super) async fn record(core: Arc<Core>, mut commands: mpsc::Receiver<Command>) {
    while let Some(command) = commands.recv().await {
        if let Err(fault) = core.decide(core.metadata_for(&command), command).await
            && fault.code() != codes::LOG_STOPPED
        {
            tracing::warn!(code = %fault.code(), "cannot record a worker's status change: {}", fault.failure().cause);
        }
    }
}
