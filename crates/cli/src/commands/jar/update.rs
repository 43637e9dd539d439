//! Replaces an active topology in the way of Storm's kill and resubmit.

use std::time::Duration;

use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;

use crate::client::{Client, Session};
use crate::commands::submit;
use crate::error::CliError;
use crate::output::write_stderr;

/// Slots report their metrics each second, so each poll sees newer ones.
const POLL_INTERVAL: Duration = Duration::from_millis(1_500);

/// Pauses the spouts, gives their tuples `drain` to finish, and submits the new version.
pub async fn replace(
    name: &str,
    header: v1::SubmitHeader,
    drain: Duration,
    session: &mut Session,
) -> Result<v1::SubmitResponse, CliError> {
    deactivate(name, session).await?;
    write_stderr(&format!("draining {name}; if this command is interrupted, run `squall activate {name}`\n"));

    // Tuples that are still pending fail to their spouts.
    let _ = tokio::time::timeout(drain, await_rest(name, session)).await;

    let stays_inactive = header.options.as_ref().is_some_and(|options| options.inactive);
    let answer = submit::send(header, session).await;

    // After a refusal, this resumes the old version.
    if answer.is_err() || !stays_inactive {
        activate(name, session).await?;
    }
    answer
}

pub(super) async fn deactivate(name: &str, session: &mut Session) -> Result<(), CliError> {
    let request = &v1::DeactivateRequest { mutation: Client::mutation()?, name: name.to_owned() };
    let call = |link| async move { TopologiesClient::new(link).deactivate(request.clone()).await };
    session.client.change(call).await.map(drop)
}

pub(super) async fn activate(name: &str, session: &mut Session) -> Result<(), CliError> {
    let request = &v1::ActivateRequest { mutation: Client::mutation()?, name: name.to_owned() };
    let call = |link| async move { TopologiesClient::new(link).activate(request.clone()).await };
    session.client.change(call).await.map(drop)
}

/// Waits until no tuple is pending and none has been executed since the last poll, which covers untracked tuples.
async fn await_rest(name: &str, session: &mut Session) {
    let mut before = None;
    loop {
        let request = &v1::StatsRequest { topology: name.to_owned() };
        let call = |link| async move { TopologiesClient::new(link).stats(request.clone()).await };
        if let Ok(stats) = session.client.ask(call).await {
            let components = || stats.slots.iter().flat_map(|slot| &slot.components);
            let executed: u64 = components().map(|it| it.executed).sum();
            if before.replace(executed) == Some(executed) && components().all(|it| it.pending == 0) {
                return;
            }
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
