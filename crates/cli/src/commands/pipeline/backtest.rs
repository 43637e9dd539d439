//! `squall backtest`: runs a pipeline's alerts and patterns over recorded data.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall::{Options, Runner};
use squall_pipeline::{Episode, RuleTotals};

use super::progress::Progress;
use super::summary::Summary;
use super::{FileArgs, pair};
use crate::client::Output;
use crate::error::{CliError, PipelineError};
use crate::output::{Table, View, show, write_stderr};

/// Arguments of `squall backtest`.
#[derive(clap::Args)]
pub struct BacktestArgs {
    #[command(flatten)]
    file: FileArgs,
    /// Read a source's rows from this file, folder or pattern
    #[arg(long = "input", value_name = "SOURCE=HISTORY", value_parser = pair)]
    inputs: Vec<(String, String)>,
}

struct Results(Vec<Episode>, BTreeMap<String, RuleTotals>);

fn duration(millis: i64) -> String {
    let seconds = Duration::from_millis(millis.unsigned_abs()).as_secs();
    let parts = [(seconds / 86_400, "d"), (seconds / 3_600 % 24, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    let text: String =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).collect();
    if text.is_empty() { format!("{millis}ms") } else { text }
}

impl View for Results {
    fn text(&self, _: bool) -> String {
        let mut episodes = Table::new(["STARTED", "DURATION", "RULE", "KEY", "REASON", "MESSAGE"]);
        for it in &self.0 {
            let lasted = it.ended_at.map(|end| duration((end.micros() - it.started_at.micros()) / 1_000));
            let key = Vec::from_iter(it.key.iter().map(|(name, value)| format!("{name}={value}"))).join(" ");
            let lasted = lasted.unwrap_or_else(|| "still firing".to_owned());
            episodes.row([
                it.started_at.to_string(),
                lasted,
                it.rule.clone(),
                key,
                it.reason.clone(),
                it.message.clone(),
            ]);
        }
        let mut totals = Table::new(["RULE", "EPISODES", "STILL FIRING", "TOTAL DURATION"]);
        for (rule, it) in &self.1 {
            totals.row([rule.clone(), it.episodes.to_string(), it.open.to_string(), duration(it.duration_ms)]);
        }
        format!("{}\n{}", episodes.text("no episodes"), totals.text("no rules"))
    }

    fn json(&self) -> Value {
        let episode = |it: &Episode| {
            json!({
                "rule": it.rule, "key": BTreeMap::from_iter(it.key.iter().cloned()), "reason": it.reason,
                "started_at": it.started_at.to_string(), "ended_at": it.ended_at.map(|at| at.to_string()),
                "message": it.message,
            })
        };
        json!({ "episodes": Vec::from_iter(self.0.iter().map(episode)), "totals": self.1 })
    }
}

/// Prints each episode and the totals. The row counts go to stderr.
pub fn backtest(args: &BacktestArgs, output: Output) -> Result<ExitCode, CliError> {
    let mut pipeline = args.file.load()?;
    let inputs: Vec<_> = args.inputs.iter().map(|(spout, path)| (spout.clone(), PathBuf::from(path))).collect();
    let options = Options { stuck_after: Duration::from_secs(10), ..Options::default() };
    let (topology, backtest) = pipeline.backtest(&inputs, u32::try_from(options.cores).unwrap_or(1))?;
    let program = topology.build().map_err(PipelineError::Topology)?;
    let mut outline = pipeline.outline();
    outline.components.retain(|it| it.role != squall_pipeline::Role::Sink);
    // Shows the sources' warnings, such as one about a field that the history lacks.
    let progress = Progress::start(&outline, output);
    let outcome = Runner::new(program).options(options).run();
    progress.finish();
    let outcome = outcome.map_err(PipelineError::Run)?;
    let summary = Summary::new(&outline, &outcome, false);
    write_stderr(&if output == Output::Json { format!("{}\n", summary.json()) } else { summary.text(false) });
    if !outcome.is_success() {
        return Ok(ExitCode::FAILURE);
    }
    let (episodes, totals) = backtest.results();
    show(&Results(episodes, totals), output)?;
    summary.lost_rejects().map_or(Ok(ExitCode::SUCCESS), |error| Err(error.into()))
}
