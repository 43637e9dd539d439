//! `squall logs`: prints and follows the output of a topology's slots.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_proto::{Failure, v1};
use squall_types::{Retry, duration};
use tokio::time::Instant;

use super::placement;
use crate::client::{Output, Session, now};
use crate::error::CliError;
use crate::output::write_on;

/// The delay before a broken stream is reopened.
const PAUSE: Duration = Duration::from_millis(50);

/// Arguments of `squall logs`.
#[derive(clap::Args)]
pub struct LogsArgs {
    /// Topology name
    topology: String,
    /// Stream new lines until Ctrl-C or until the topology is removed
    #[arg(short, long)]
    follow: bool,
    /// Show only lines that match this regular expression
    #[arg(long, value_name = "REGEX")]
    grep: Option<String>,
    /// Show only lines newer than this duration, such as `10m`
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    since: Option<Duration>,
    /// Show only slots that run this component
    #[arg(long, value_name = "COMPONENT")]
    component: Vec<String>,
    /// Show only the last N lines of each file
    #[arg(long, value_name = "N")]
    tail: Option<u32>,
}

/// Prints the output of a topology's slots, with the slot and file of each line.
pub async fn run(args: &LogsArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let since = args.since.map(|since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
    let started_ms = now().get();
    let mut request = v1::LogsRequest {
        name: args.topology.clone(),
        follow: args.follow,
        grep: args.grep.clone().unwrap_or_default(),
        since_ms: since.map_or(0, |since| started_ms.saturating_sub(since)),
        components: args.component.clone(),
        tail: args.tail,
        after: Vec::new(),
    };
    // Remember the slots whose logs are unavailable, because the masters repeat the notice on every attempt.
    let mut missing = BTreeSet::new();
    let mut progress = Instant::now();
    loop {
        let call = |link| {
            let request = request.clone();
            async move { TopologiesClient::new(link).logs(request).await }
        };
        let mut stream = session.client.ask(call).await?;

        // The lines of `--tail` and an unfinished last line have no position, so a new stream would repeat them. They
        // are printed when the stream is complete.
        let mut held = String::new();
        let status = loop {
            let some = match stream.message().await {
                Ok(Some(some)) => some,
                Ok(None) => {
                    write_on(&held)?;
                    return Ok(if missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
                }
                Err(status) => break status,
            };
            if let Some(change_notice) = change_notice(&mut missing, &some) {
                eprintln!("{change_notice}");
            }

            let text: String =
                some.lines.iter().map(|line| format_line(&some, line, session.settings.output)).collect();
            if !args.follow && some.mark.is_none() {
                held.push_str(&text);
                continue;
            }
            if !write_on(&text)? {
                return Ok(ExitCode::SUCCESS);
            }
            remember(&mut request.after, some);
            progress = Instant::now();
        };

        if !may_go_on(&status) {
            return Err(stream_error(&status));
        }
        if !args.follow {
            if progress.elapsed() >= session.settings.timeout {
                return Err(stream_error(&status));
            }
            // The exit code depends only on the stream that completes.
            missing.clear();
        } else if !request.after.is_empty() && request.tail.take().is_some() {
            // A slot may start before the next stream does. Its lines are new, so `--tail` must not skip any.
            request.since_ms = request.since_ms.max(started_ms);
        }

        // The master has stopped or lost leadership. Another continues from the same positions.
        session.client.forget();
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns a notice if a slot's logs have become unavailable or available again.
fn change_notice(missing: &mut BTreeSet<String>, some: &v1::LogsResponse) -> Option<String> {
    let slot = named(some);
    match some.notice.as_str() {
        "" => missing.remove(&slot).then(|| format!("slot {slot} is reachable again; resuming its log")),
        why if slot.is_empty() => missing.insert(slot).then(|| format!("warning: {why}")),
        why => missing.insert(slot.clone()).then(|| format!("warning: slot {slot}: {why}")),
    }
}

/// Returns `true` if a retry may continue the stream.
pub(super) fn may_go_on(status: &tonic::Status) -> bool {
    Failure::from_status(status).is_none_or(|failure| failure.retry == Retry::Later)
}

/// Records how far each slot's log has been read.
fn remember(places: &mut Vec<v1::LogPlace>, some: v1::LogsResponse) {
    let v1::LogsResponse { slot, source, mark: Some(mark), .. } = some else { return };
    match places.iter_mut().find(|place| place.slot == slot && place.source == source) {
        Some(place) => place.mark = Some(mark),
        None => places.push(v1::LogPlace { slot, source, mark: Some(mark) }),
    }
}

/// Converts the status that ended a stream to an error.
pub(super) fn stream_error(status: &tonic::Status) -> CliError {
    match Failure::from_status(status) {
        Some(failure) => CliError::Refused(failure),
        None => CliError::System {
            what: "read the rest of the log stream",
            source: std::io::Error::other(status.message().to_owned()),
        },
    }
}

fn named(some: &v1::LogsResponse) -> String {
    some.slot.as_ref().map_or_else(String::new, |slot| format!("{}/{}", slot.worker, slot.number))
}

fn format_line(some: &v1::LogsResponse, line: &str, output: Output) -> String {
    let source = if some.source() == v1::LogSource::Stderr { "stderr" } else { "stdout" };
    match output {
        Output::Json => {
            let slot = some.slot.as_ref().map(placement::place);
            format!("{}\n", json!({ "slot": slot, "source": source, "line": line }))
        }
        // Strip control characters, so that a program's output cannot move the cursor or change colours.
        Output::Table | Output::Wide => {
            let line: String =
                line.chars().map(|it| if it.is_control() && it != '\t' { '\u{fffd}' } else { it }).collect();
            format!("{} {source} {line}\n", named(some))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_slot_and_its_return_are_each_reported_once() {
        let mut missing = BTreeSet::new();
        let is_reported = |notice: &str| {
            change_notice(&mut missing, &v1::LogsResponse { notice: notice.to_owned(), ..Default::default() }).is_some()
        };
        assert_eq!(["", "gone", "not linked", "", ""].map(is_reported), [false, true, false, true, false]);
    }
}
