//! `squall run`: runs a pipeline in this process.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use squall::{Cause, Outcome, Runner, StartError, Stopper};
use squall_component::program::StartErrorExt as _;
use squall_control::edit::Review;
use squall_pipeline::{Outline, Pipeline, Session};
use squall_types::duration;
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::progress::{Progress, REFRESH};
use super::summary::Summary;
use super::ui::{Ui, guarantees};
use super::{FileArgs, runtime_options};
use crate::client::Output;
use crate::commands::checkpoints::{EditArgs, FromArgs};
use crate::commands::results::LocalResults;
use crate::error::{CliError, PipelineError};
use crate::output::{View as _, write_stderr};

/// Arguments of `squall run`.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("continues").args(["state", "from"]).multiple(true))]
pub struct RunArgs {
    #[command(flatten)]
    pub(super) file: FileArgs,
    /// Save checkpoints or the sources' positions in this folder, and resume from them
    #[arg(long, value_name = "DIR")]
    state: Option<PathBuf>,
    /// Without --state: count from zero, even if a source continues from a position that its server keeps
    #[arg(long, conflicts_with = "continues")]
    start_empty: bool,
    #[command(flatten)]
    from: FromArgs,
    #[command(flatten)]
    edit: EditArgs,
    /// Number of cores to use [default: all]
    #[arg(long, value_name = "N")]
    cores: Option<NonZeroUsize>,
    /// Stop after this long, as Ctrl-C does
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    run_for: Option<Duration>,
    /// Time that rows in flight get to finish after a stop
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "10s")]
    drain_timeout: Duration,
    /// Run the pipeline again whenever its file or one of its Python files is saved
    #[arg(long, conflicts_with_all = ["reset", "rebuild", "from_now_on", "delete_stale"])]
    watch: bool,
    /// Serve the dashboard on this machine, and keep it open after the input ends
    #[arg(long)]
    ui: bool,
    /// Port of the dashboard [default: 7480, or a free port if that is taken]
    #[arg(long, value_name = "PORT", requires = "ui")]
    ui_port: Option<u16>,
    /// Port at which psql reads the results [default: 7432, or a free port if that is taken]
    #[arg(long, value_name = "PORT")]
    pg_port: Option<u16>,
}

/// The servers that outlive one version of the file.
pub(super) struct Servers {
    ui: Option<Ui>,
    results: LocalResults,
}

impl Servers {
    /// Serves a run's results. Returns its temporary state folder, unless it has one of its own.
    fn show_results(&self, pipeline: &Pipeline, args: &RunArgs, output: Output) -> Result<Option<TempDir>, CliError> {
        let failed = |source| CliError::System { what: "create a temporary state folder", source };
        let temporary = args.state.is_none().then(TempDir::new).transpose().map_err(failed)?;
        let state = args.state.as_deref().or(temporary.as_ref().map(TempDir::path)).expect("one folder is set");

        let service = self.results.show(pipeline, state, args.pg_port, self.ui.is_some(), output)?;
        if let Some(ui) = &self.ui {
            ui.set_results(service);
        }
        Ok(temporary)
    }
}

/// One version of a pipeline's file.
pub(super) struct Loaded {
    pub pipeline: Pipeline,
    /// The session of the dashboard's query editor.
    session: Option<Session>,
}

impl Loaded {
    pub fn parse(args: &RunArgs, contents: &[u8]) -> Result<Self, CliError> {
        let (file, params) = (args.file.file.to_string_lossy(), &args.file.params);
        let session = args.ui.then(|| Session::with_file(&file, contents, params)).transpose()?;
        Ok(Self { pipeline: Pipeline::parse(&file, contents, params)?, session })
    }
}

/// Runs the file until its input ends or it is stopped, and prints a summary to stderr.
pub fn run(args: &RunArgs, output: Output) -> Result<ExitCode, CliError> {
    let loaded = (!args.watch).then(|| Loaded::parse(args, &args.file.read()?)).transpose()?;
    let ui = args.ui.then(|| Ui::start(args.ui_port)).transpose()?;
    let servers = Servers { ui, results: LocalResults::default() };
    match loaded {
        Some(loaded) => run_once(args, loaded, &servers, output, None),
        None => super::watch::watch(args, &servers, output),
    }
}

/// Returns `true` if a run starts a result server.
fn serves_results(args: &RunArgs, pipeline: &Pipeline, outline: &Outline) -> bool {
    // A server needs checkpoints and two ports, so sources alone get one only on request.
    let serves_sources = args.pg_port.is_some() && pipeline.has_checkpoints() && !pipeline.keyed_sources().is_empty();

    // Without the dashboard, a run whose input ends would take its results with it.
    (serves_sources || !pipeline.results().is_empty()) && (args.ui || !outline.bounded)
}

/// Runs one version of the file. If a `supervisor` is given, it receives the handle that stops the run, and is
/// responsible for signals.
pub(super) fn run_once(
    args: &RunArgs,
    Loaded { mut pipeline, session }: Loaded,
    servers: &Servers,
    output: Output,
    supervisor: Option<oneshot::Sender<Stopper>>,
) -> Result<ExitCode, CliError> {
    let ui = servers.ui.as_ref();
    let resumes = args.state.is_some() || args.from.path().is_some();
    if args.edit.delete_stale && !resumes {
        return Err(PipelineError::WrongOption("--delete-stale needs --state").into());
    }
    if resumes {
        let prepared = pipeline.prepare_resume(args.state.as_deref());
        prepared.map_err(|error| PipelineError::Run(StartError::of_topology(error.to_string(), None).into()))?;
        pipeline = super::resume::fit_state(pipeline, args.state.as_deref(), &args.from, &args.edit)?;
    }
    let (outline, options) = (pipeline.outline(), runtime_options(args.cores));

    let serves_results = serves_results(args, &pipeline, &outline);
    let mut topology = match serves_results && !resumes {
        true => pipeline.local_with_results(options.cores)?,
        false => pipeline.local(options.cores, resumes)?,
    };
    if !resumes {
        pipeline.require_choices()?;
        pipeline.add_required_checkpoints(&mut topology);
    }
    if !resumes && !args.start_empty {
        super::resume::check_without_state(&pipeline)?;
    }
    let review = super::resume::continue_from(args.state.as_deref(), &args.from, &args.edit, &mut topology)?;
    if let Some(review) = review.as_ref().filter(|review| pipeline.allow_deletions(review.plan())) {
        topology = pipeline.local(options.cores, resumes)?;
        super::resume::apply_review(review, &mut topology);
    }

    let program = topology.build().map_err(PipelineError::Topology)?;
    args.from.check(program.topology(), review.as_ref())?;

    // The dashboard must have the results before it prints its address.
    let temporary = if serves_results { servers.show_results(&pipeline, args, output)? } else { None };
    if let Some((ui, session)) = ui.zip(session) {
        let first = session.inputs().into_iter().find(|input| input.kind == "source");
        ui.set_queries(session, &first.map_or_default(|it| format!("SELECT *\nFROM {}\nLIMIT 100", it.sql)));
        ui.set_topology(&program, guarantees(&outline, args.state.is_some()));
    }

    if output != Output::Json {
        outline.warnings.iter().for_each(|warning| write_stderr(&format!("warning: {warning}\n")));
        review.iter().flat_map(Review::notes).for_each(|note| write_stderr(&format!("note: {note}\n")));
        if !serves_results && !pipeline.results().is_empty() {
            write_stderr("note: the input ends, so the results can be read only with --ui\n");
        }
    }
    let progress = Progress::start(&outline, output);
    let mut runner = Runner::new(program).options(options).drain_timeout(args.drain_timeout);
    if let Some(folder) = args.state.as_deref().or(temporary.as_ref().map(TempDir::path)) {
        runner = runner.state_dir(folder);
    }
    if let Some(path) = args.from.path() {
        runner = runner.savepoint(path);
    }
    if let Some(time) = args.run_for {
        runner = runner.run_for(time);
    }
    if let Some(ui) = ui {
        runner = runner.on_start(|monitor| ui.show(monitor));
    }
    if progress.is_visible() {
        runner = runner.every(REFRESH, |now| progress.update(now));
    }
    if let Some(supervisor) = supervisor {
        runner = runner.without_signals();
        let _ = supervisor.send(runner.stopper());
    }
    let outcome = runner.run();
    progress.finish();
    ui.into_iter().for_each(|ui| ui.finish(outcome.as_ref().ok()));
    let outcome = outcome.map_err(PipelineError::Run)?;
    conclude(args, (&pipeline, &outline), &outcome, servers, output)
}

/// Prints the summary of a run, and returns its exit code.
fn conclude(
    args: &RunArgs,
    (pipeline, outline): (&Pipeline, &Outline),
    outcome: &Outcome,
    servers: &Servers,
    output: Output,
) -> Result<ExitCode, CliError> {
    let ui = servers.ui.as_ref();
    let summary = Summary::new(outline, outcome, args.state.is_some() && pipeline.has_checkpoints());
    // A run with a state folder keeps its rejected records.
    let lost_rejects = summary.lost_rejects().filter(|_| args.state.is_none());
    // A closed pipe is no failure if it is the only output, as with `| head`.
    if squall_connectors::stdio::pipe_closed() && summary.only_the_sink_failed() {
        return lost_rejects.map_or(Ok(ExitCode::SUCCESS), |error| Err(error.into()));
    }
    match output {
        Output::Json => write_stderr(&format!("{}\n", summary.json())),
        Output::Table | Output::Wide => write_stderr(&summary.text(false)),
    }
    let mut has_lost = summary.has_unaccepted_loss();
    if let Some(folder) = &args.state {
        has_lost |= crate::commands::rejected::after_run(folder, pipeline.name(), output == Output::Json)?;
    }
    if let Some(ui) = ui.filter(|_| outcome.cause == Cause::Finished && args.run_for.is_none() && !args.watch) {
        ui.linger()?;
    }
    match lost_rejects {
        Some(error) if outcome.is_success() => Err(error.into()),
        _ => Ok(ExitCode::from(u8::from(has_lost || !outcome.is_success()))),
    }
}
