//! `squall sql --cluster`: runs queries over the results of a cluster's pipelines.

use serde_json::value::RawValue;
use squall::{Column, DataType, Value};
use squall_proto::v1;
use squall_proto::v1::results_client::ResultsClient;
use tonic::Status;

use super::printer::{Printer, Style};
use crate::client::{Client, Deadline, Link, Settings, on_runtime};
use crate::error::{CliError, PipelineError};
use crate::shutdown::Stop;

/// The time that a query may take. The server has its own limit, which is usually shorter.
const MAX_QUERY_SECONDS: u64 = 3_600;

/// The columns of an answer, and its rows as JSON arrays.
type Answer = (Vec<Column>, Vec<String>);

/// Returns the results, and then the sources, that the caller may read.
pub(super) fn list(settings: &Settings) -> Result<Vec<v1::ResultInfo>, CliError> {
    let call = |link| async move { ResultsClient::new(link).list(v1::ListResultsRequest::default()).await };
    on_runtime(async {
        let listed = Client::new(settings)?.ask(call).await?;
        Ok([listed.results, listed.sources].concat())
    })
}

/// Runs a query. Returns `None` if Ctrl-C has stopped it.
pub(super) fn query(settings: &Settings, sql: &str) -> Result<Option<Answer>, CliError> {
    on_runtime(async {
        let mut client = Client::new(settings)?;
        let mut stop = Stop::new(false)?;

        // Only a running query extends the deadline, so `--timeout` still limits the search for a master.
        let deadline = &Deadline::new(None);
        let call = |link| async move {
            tokio::select! {
                answer = receive_answer(link, sql) => answer.map(tonic::Response::new),
                () = extend(deadline) => Err(Status::deadline_exceeded("the master has not answered")),
            }
        };
        let answer = tokio::select! {
            answer = client.receive(deadline, call) => answer?,
            () = stop.requested() => return Ok(None),
        };

        // A newer server can have types that this release lacks.
        let column = |it: v1::ResultColumn| Column::new(it.name, it.r#type.parse().unwrap_or(DataType::Json));
        Ok(Some((answer.columns.into_iter().map(column).collect(), answer.rows)))
    })
}

async fn receive_answer(link: Link, sql: &str) -> Result<v1::QueryResultsResponse, Status> {
    let request = v1::QueryResultsRequest { sql: sql.to_owned(), ..Default::default() };
    let mut messages = ResultsClient::new(link).query(request).await?.into_inner();

    let mut answer = messages.message().await?.unwrap_or_default();
    while let Some(more) = messages.message().await? {
        answer.rows.extend(more.rows);
    }
    Ok(answer)
}

/// Reports progress twice a second, for as long as a query may take.
async fn extend(deadline: &Deadline) {
    for step in 1..=2 * MAX_QUERY_SECONDS {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        deadline.reached(step);
    }
}

/// Runs a query, and prints its answer. Returns `false` if it was stopped, or the reader of the output has gone.
pub(super) fn execute(settings: &Settings, sql: &str, style: Style) -> Result<bool, CliError> {
    let Some((columns, rows)) = query(settings, sql)? else { return Ok(false) };
    let invalid = |cause: String| PipelineError::Incomplete(format!("the server has sent an invalid row: {cause}"));

    let rows = rows.iter().map(|row| decode(row, &columns).map_err(invalid));
    Printer::print_all(&columns, style, &rows.collect::<Result<Vec<_>, _>>()?)
}

fn decode(row: &str, columns: &[Column]) -> Result<Vec<Value>, String> {
    let values: Vec<&RawValue> = serde_json::from_str(row).map_err(|error| error.to_string())?;
    if values.len() != columns.len() {
        return Err(format!("it has {} values", values.len()));
    }

    let decode = |(json, column): (&&RawValue, &Column)| match json.get() {
        "null" => Ok(Value::Null),
        json => squall_formats::parse_json(json, column.data_type),
    };
    values.iter().zip(columns).map(decode).collect()
}
