//! Asks the masters for the results that pipelines declare, read and serve.

use std::time::Duration;

use squall_pipeline::OtherResults;
use squall_proto::v1::pipelines_client::PipelinesClient;
use squall_proto::v1::results_client::ResultsClient;
use squall_proto::{contract, v1};
use squall_types::contract::{Mismatch, ResultRead, ResultSchema};

use super::session::Session;
use super::wait::{self, Unmet};
use crate::error::CliError;

/// Lists the results and the readers of each pipeline. Masters of release 0.5 list none.
pub async fn list(session: &mut Session) -> Result<Vec<v1::PipelineResults>, CliError> {
    let call = |link| async move {
        match PipelinesClient::new(link).contracts(v1::ContractsRequest {}).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => Ok(v1::ContractsResponse::default().into()),
            answer => answer,
        }
    };
    Ok(session.client.ask(call).await?.pipelines)
}

/// Returns the results that a pipeline on the cluster can name.
pub async fn results(session: &mut Session) -> Result<OtherResults, CliError> {
    Ok(OtherResults { catalog: contract::catalog(&list(session).await?), is_of_cluster: true })
}

/// Waits until the masters serve a result in the form that `read` expects. That takes a checkpoint of the new version.
pub async fn served(session: &mut Session, read: &ResultRead, patience: Duration) -> Result<(), CliError> {
    let session = tokio::sync::Mutex::new(session);
    let request = &v1::ListResultsRequest { pipeline: read.pipeline.clone() };

    wait::until(patience, || async {
        let call = |link| async move { ResultsClient::new(link).list(request.clone()).await };
        let listed = session.lock().await.client.ask(call).await?.results;

        let obstacle = match listed.into_iter().find(|it| it.name == read.result) {
            None => Some(Mismatch::NoResult),
            // A reader waits by itself for a result that is still loading.
            Some(info) if !info.problem.is_empty() => None,
            Some(info) => {
                let columns = contract::columns(&info.columns);
                let schema = ResultSchema { columns, identity: info.identity, local: Vec::new() };
                read.obstacles(&[(info.name, schema)].into()).pop()
            }
        };
        Ok(obstacle.map(|obstacle| Unmet {
            what: format!("in the latest checkpoint of {}, {} {obstacle}", read.pipeline, read.name()),
            next: "check `squall status`, and run the command again".to_owned(),
            achievable: true,
        }))
    })
    .await
}
