//! Plans and applies pipelines, and waits while the cluster is busy with earlier updates.

use std::time::Duration;

use squall_proto::v1;
use squall_proto::v1::pipelines_client::PipelinesClient;
use squall_types::{Code, codes};
use tokio::time::Instant;

use super::call::Client;
use super::session::Session;
use crate::error::CliError;

/// Compiling takes up to 30 s, and the first call also copies the leader's binary to the other masters.
const CALL_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Refusals that end by themselves. Other pipelines' standby versions give up their slots after a minute.
const PASSING: [Code; 3] = [codes::UPGRADE_UNDER_WAY, codes::EXECUTORS_MOVING, codes::NO_ROOM_BESIDE];

/// Previews a change.
pub async fn plan(
    session: &mut Session,
    request: &v1::PipelineRequest,
    patience: Duration,
) -> Result<v1::PipelineChange, CliError> {
    session.client.allow(CALL_TIMEOUT);
    let call = |link| async move { PipelinesClient::new(link).plan(request.clone()).await };
    patiently(patience, async || session.client.ask(call).await).await
}

/// Applies a change.
pub async fn apply(
    session: &mut Session,
    request: &v1::PipelineRequest,
    patience: Duration,
) -> Result<v1::PipelineChange, CliError> {
    session.client.allow(CALL_TIMEOUT);
    patiently(patience, async || {
        let request = &v1::PipelineRequest { mutation: Client::mutation()?, ..request.clone() };
        session.client.change(|link| async move { PipelinesClient::new(link).apply(request.clone()).await }).await
    })
    .await
}

/// Repeats a call while an update or a migration is in its way.
pub async fn patiently<T>(
    patience: Duration,
    mut call: impl AsyncFnMut() -> Result<T, CliError>,
) -> Result<T, CliError> {
    let began = Instant::now();
    let mut is_announced = false;
    loop {
        match call().await {
            Err(CliError::Refused(failure)) if PASSING.contains(&failure.code) && began.elapsed() < patience => {
                if !std::mem::replace(&mut is_announced, true) {
                    eprintln!("waiting: {}", failure.cause);
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}
