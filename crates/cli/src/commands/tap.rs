//! `squall tap`: prints a live sample of the rows on a stream.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall_api::model;
use squall_proto::live::{DEFAULT_TAP_RATE, MAX_TAP_RATE};
use squall_proto::v1;
use squall_proto::v1::live_client::LiveClient;
use squall_types::duration;

use super::logs::{may_go_on, stream_error};
use crate::client::{Output, Session};
use crate::error::CliError;
use crate::output::{slot, utc, write_on, write_stderr};

/// The delay before a broken stream is reopened.
const RECONNECT: Duration = Duration::from_millis(200);

/// Arguments of `squall tap`.
#[derive(clap::Args)]
pub struct TapArgs {
    /// Topology name
    topology: String,
    /// Component that emits the rows
    component: String,
    /// Stream to sample, such as `rejected` or `late`
    #[arg(long, value_name = "NAME", default_value = "default")]
    stream: String,
    /// Maximum rows per second
    #[arg(long, value_name = "N", default_value_t = DEFAULT_TAP_RATE)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_TAP_RATE)))]
    rate: u32,
    /// Exit after this many rows
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Exit after this long
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    run_for: Option<Duration>,
}

/// Prints rows until a limit is reached, the topology is removed or nobody reads the output.
pub async fn run(args: &TapArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let mut connected = false;
    let printed =
        tokio::time::timeout(args.run_for.unwrap_or(Duration::MAX), print(args, session, &mut connected)).await;
    match printed {
        Ok(printed) => printed.map(|()| ExitCode::SUCCESS),
        Err(_) if connected => Ok(ExitCode::SUCCESS),
        Err(_) => Err(CliError::System { what: "open the tap", source: std::io::ErrorKind::TimedOut.into() }),
    }
}

async fn print(args: &TapArgs, session: &mut Session, connected: &mut bool) -> Result<(), CliError> {
    let (topology, component, stream) = (args.topology.clone(), args.component.clone(), args.stream.clone());
    let request = v1::TapRequest { topology, component, stream, rate: args.rate };
    let mut left = args.count.unwrap_or(u64::MAX);
    loop {
        let call = |link| {
            let request = request.clone();
            async move { LiveClient::new(link).tap(request).await }
        };
        let mut batches = session.client.ask(call).await?;
        *connected = true;
        loop {
            let batch = match batches.message().await {
                Ok(Some(batch)) => batch,
                Ok(None) => return Ok(()),
                Err(status) if may_go_on(&status) => break,
                Err(status) => return Err(stream_error(&status)),
            };
            if !batch.notice.is_empty() {
                write_stderr(&format!("warning: slot {}: {}\n", slot(batch.slot.as_ref()), printable(&batch.notice)));
            }
            for row in &batch.rows {
                left -= 1;
                if !write_on(&(line(&batch, row, session.settings.output) + "\n"))? || left == 0 {
                    return Ok(());
                }
            }
        }
        session.client.forget();
        tokio::time::sleep(RECONNECT).await;
    }
}

fn line(batch: &v1::TapBatch, row: &v1::TapRow, output: Output) -> String {
    let values: Vec<Value> = serde_json::from_str(&row.values).unwrap_or_default();
    let fields = batch.fields.iter().cloned().zip(values);
    let (at, place) = (utc(row.at_ms), batch.slot.as_ref());
    if output == Output::Json {
        let (slot, values) = (place.map(model::Slot::from), fields.collect::<Value>());
        return json!({ "at": at, "slot": slot, "task": row.task, "row": values }).to_string();
    }
    let origin = if output == Output::Wide { format!(" {} task {}", slot(place), row.task) } else { String::new() };
    printable(&fields.fold(at + &origin, |line, (name, value)| format!("{line} {name}={value}")))
}

/// Replaces control characters, so that data cannot control the terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_one_line_without_control_characters() {
        let batch = v1::TapBatch { fields: vec!["text".to_owned(), "id".to_owned()], ..Default::default() };
        let row = v1::TapRow { at_ms: 0, task: 3, values: json!(["a\n\u{1b}\u{9b}", i64::MAX]).to_string() };
        assert_eq!(line(&batch, &row, Output::Table), "- text=\"a\\n\\u001b\u{fffd}\" id=9223372036854775807");
        let json: Value = serde_json::from_str(&line(&batch, &row, Output::Json)).unwrap();
        assert_eq!((&json["row"]["id"], &json["task"]), (&json!(i64::MAX), &json!(3)));
    }
}
