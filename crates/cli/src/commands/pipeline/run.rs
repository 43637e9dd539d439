//! `squall run`: runs a pipeline in this process.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use squall::{Cause, Options, Runner};
use squall_types::duration;

use super::progress::Progress;
use super::summary::Summary;
use super::ui::{Ui, guarantees};
use super::{FileArgs, load};
use crate::client::Output;
use crate::commands::checkpoints::FromArgs;
use crate::error::{CliError, PipelineError};
use crate::output::{View as _, write_stderr};

/// The interval at which the progress bar is updated.
const REFRESH: Duration = Duration::from_millis(200);

/// Arguments of `squall run`.
#[derive(clap::Args)]
pub struct RunArgs {
    #[command(flatten)]
    file: FileArgs,
    /// Save checkpoints or the sources' positions in this folder, and resume from them
    #[arg(long, value_name = "DIR")]
    state: Option<PathBuf>,
    #[command(flatten)]
    from: FromArgs,
    /// Number of cores to use [default: all]
    #[arg(long, value_name = "N")]
    cores: Option<NonZeroUsize>,
    /// Stop after this long, as Ctrl-C does
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    run_for: Option<Duration>,
    /// Time that rows in flight get to finish after a stop
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "10s")]
    drain_timeout: Duration,
    /// Serve the dashboard on this machine, and keep it open after the input ends
    #[arg(long)]
    ui: bool,
    /// Port of the dashboard [default: 7480, or a free port if that is taken]
    #[arg(long, value_name = "PORT", requires = "ui")]
    ui_port: Option<u16>,
}

/// Runs the file until its input ends or it is stopped, and prints a summary to stderr.
pub fn run(args: &RunArgs, output: Output) -> Result<ExitCode, CliError> {
    let pipeline = load(&args.file.file, &args.file.params)?;
    let outline = pipeline.outline();
    let mut options = Options::default();
    options.cores = args.cores.map_or(options.cores, NonZeroUsize::get);
    // The warning about a busy component is advice for Rust code. A short stall here means a loaded machine.
    options.stuck_after = Duration::from_secs(10);
    let resumes = args.state.is_some() || args.from.path().is_some();
    let program = pipeline.local(options.cores, resumes)?.build().map_err(PipelineError::Topology)?;
    args.from.check(program.topology())?;
    let ui =
        args.ui.then(|| Ui::start(&program, guarantees(&outline, args.state.is_some()), args.ui_port)).transpose()?;
    let progress = Progress::start(&outline, output);
    let mut runner = Runner::new(program).options(options).drain_timeout(args.drain_timeout);
    if let Some(folder) = &args.state {
        runner = runner.state_dir(folder);
    }
    if let Some(path) = args.from.path() {
        runner = runner.savepoint(path);
    }
    if let Some(time) = args.run_for {
        runner = runner.run_for(time);
    }
    if let Some(ui) = &ui {
        runner = runner.on_start(|monitor| ui.show(monitor));
    }
    if progress.is_visible() {
        runner = runner.every(REFRESH, |now| progress.update(now));
    }
    let outcome = runner.run();
    progress.finish();
    let outcome = outcome.map_err(PipelineError::Run)?;
    let summary = Summary::new(&outline, &outcome, args.state.is_some() && pipeline.has_checkpoints());
    // The reader of the only output has seen enough, as after `| head`.
    if squall_connectors::stdio::pipe_closed() && summary.only_the_sink_failed() {
        return summary.lost_rejects().map_or(Ok(ExitCode::SUCCESS), |error| Err(error.into()));
    }
    match output {
        Output::Json => write_stderr(&format!("{}\n", summary.json())),
        Output::Table | Output::Wide => write_stderr(&summary.text(false)),
    }
    if let Some(ui) = ui.filter(|_| outcome.cause == Cause::Finished && args.run_for.is_none()) {
        ui.linger()?;
    }
    match summary.lost_rejects() {
        Some(error) if outcome.is_success() => Err(error.into()),
        _ => Ok(ExitCode::from(u8::from(!outcome.is_success()))),
    }
}
