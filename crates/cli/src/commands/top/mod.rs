//! `squall top`: polls and displays live topology metrics.

mod view;

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

use squall_api::rates::{self, History};
use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_types::duration;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use self::view::Metrics;
use crate::client::{Output, Session};
use crate::error::CliError;
use crate::output::{View as _, write_on};

/// The polling interval until every slot has reported twice.
const AGAIN: Duration = Duration::from_millis(250);
/// The longest time that `--once` waits for two reports from every slot. Slots report once a second.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a response.
pub(super) const LARGEST: usize = 256 << 20;

/// Arguments of `squall top`.
#[derive(clap::Args)]
pub struct TopArgs {
    /// Topology name [default: all]
    topology: Option<String>,
    /// Print once and exit
    #[arg(long)]
    once: bool,
    /// Refresh interval
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "1s", conflicts_with = "once")]
    every: Duration,
}

/// Prints metrics until stdout is closed.
pub async fn run(args: &TopArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let mut history = History::default();
    let started = Instant::now();
    let mut silent = poll_stats(args, session, &mut history).await?;
    while !history.is_complete() && started.elapsed() < REPORTS_TIMEOUT {
        sleep(AGAIN).await;
        silent = poll_stats(args, session, &mut history).await?;
    }
    if args.once {
        return session.show(&Metrics { topologies: rates::topologies(&history), silent });
    }
    let in_place = std::io::stdout().is_terminal() && session.settings.output != Output::Json;
    let mut ticks = interval(args.every.max(Duration::from_millis(100)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let silent = poll_stats(args, session, &mut history).await?;
        let metrics = Metrics { topologies: rates::topologies(&history), silent };
        if !write_on(&frame(&metrics, session.settings.output, in_place))? {
            return Ok(ExitCode::SUCCESS);
        }
    }
}

/// Renders one refresh. It replaces the previous one on a terminal, and follows it elsewhere. JSON has one object per
/// line.
fn frame(metrics: &Metrics, output: Output, in_place: bool) -> String {
    let text = match output {
        Output::Json => return format!("{}\n", metrics.json()),
        Output::Table => metrics.text(false),
        Output::Wide => metrics.text(true),
    };
    if !in_place {
        return text + "\n";
    }
    let size = terminal_size::terminal_size();
    let (columns, lines) = size.map_or((80, 24), |(width, height)| (usize::from(width.0), usize::from(height.0)));
    let shown = text.lines().take(lines.saturating_sub(1)).map(|line| cut(line, columns));
    // Each line clears the rest of its row, and the last clears the screen below, which avoids flicker.
    let lines: String = shown.map(|line| format!("{line}\x1b[K\n")).collect();
    format!("\x1b[H{lines}\x1b[J")
}

/// Cuts a line at a word boundary, because a truncated number would be misleading.
fn cut(line: &str, columns: usize) -> &str {
    let Some((end, _)) = line.char_indices().nth(columns) else { return line };
    let whole = if line[end..].starts_with(' ') { end } else { line[..end].rfind(' ').unwrap_or(end) };
    line[..whole].trim_end()
}

/// Fetches the slots' current reports. Returns the slots that should have reported and have not.
async fn poll_stats(
    args: &TopArgs,
    session: &mut Session,
    history: &mut History,
) -> Result<Vec<v1::SilentSlot>, CliError> {
    let call = |link| {
        let request = v1::StatsRequest { topology: args.topology.clone().unwrap_or_default() };
        async move { TopologiesClient::new(link).max_decoding_message_size(LARGEST).stats(request).await }
    };
    let v1::StatsResponse { slots, silent } = session.client.ask(call).await?;
    history.take(slots);
    Ok(silent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_too_long_ends_with_a_whole_word() {
        assert_eq!(
            [20, 13, 12, 9, 4].map(|columns| cut("0/s, 334 left", columns)),
            ["0/s, 334 left", "0/s, 334 left", "0/s, 334", "0/s, 334", "0/s,"]
        );
        assert_eq!(cut("überlang", 4), "über");
    }

    #[test]
    fn json_has_one_object_per_line_and_terminal_output_fits() {
        let metrics = Metrics { topologies: Vec::new(), silent: Vec::new() };
        assert_eq!(frame(&metrics, Output::Json, false), "{\"silent\":[],\"topologies\":[]}\n");
        assert_eq!(frame(&metrics, Output::Table, false), "no processes are reporting metrics\n\n");
        let drawn = frame(&metrics, Output::Table, true);
        assert!(drawn.starts_with("\x1b[Hno process") && drawn.ends_with("\x1b[K\n\x1b[J"), "{drawn:?}");
    }
}
