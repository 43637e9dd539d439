//! Runs a main class's topologies in this process, each with its own JVM.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::mpsc::{self, SyncSender};
use std::time::{Duration, Instant};

use squall::{Outcome, RunError, Runner, Stopper};
use squall_storm::{Jar, Job, MainClass, Progress, Request, StormError, Summary};
use tokio::task::JoinHandle;

use super::args::JarArgs;
use crate::client::Output;
use crate::commands::pipeline::{print_logs, runtime_options};
use crate::commands::views;
use crate::error::{CliError, PipelineError, report};
use crate::output::write_stderr;
use crate::shutdown::Stop;

/// The time that tuples in flight get to finish. It is short, because windows never ack their last tuples.
const DRAIN: Duration = Duration::from_secs(3);

struct Run {
    tasks: u32,
    executors: u32,
    started: Instant,
    stopper: Stopper,
    outcome: JoinHandle<Result<Outcome, RunError>>,
}

/// The running topologies.
struct Local<'a> {
    jar: &'a Jar,
    run_for: Option<Duration>,
    runs: BTreeMap<String, Run>,
    has_submitted: bool,
    /// Takes the first crash of a JVM.
    crashes: SyncSender<StormError>,
}

/// Answers requests until a signal arrives, a topology ends by itself, or nothing runs any more.
pub async fn serve(
    main: MainClass,
    jar: &Jar,
    args: &JarArgs,
    stop: &mut Stop,
    output: Output,
) -> Result<ExitCode, CliError> {
    // The only errors are each task's report of a crash, which the result describes once.
    print_logs(output, |event| *event.level() == tracing::Level::WARN);

    let (crashes, crashed) = mpsc::sync_channel(1);
    let mut local = Local { jar, run_for: args.run_for, runs: BTreeMap::new(), has_submitted: false, crashes };
    let mut main = Some(main);
    let mut result = Ok(ExitCode::SUCCESS);

    while result.is_ok() && (main.is_some() || !local.runs.is_empty()) {
        match local.answer(&mut main).await {
            // As on a cluster, a topology outlives a main class that fails.
            Err(error) if !local.runs.is_empty() => {
                main = None;
                result = Ok(report(&error, Some(output)));
            }
            answered => result = answered.and(result),
        }
        if let Ok(crash) = crashed.try_recv() {
            result = Err(crash.into());
        }

        let is_stopped = tokio::time::timeout(MainClass::POLL_INTERVAL, stop.requested()).await.is_ok();
        if is_stopped || local.runs.values().any(|run| run.outcome.is_finished()) {
            break;
        }
    }

    local.runs.values().for_each(|run| run.stopper.stop());
    for (name, run) in local.runs {
        let ended = run.end(&name).await;
        result = result.and_then(|code| ended.map(|()| code));
    }
    crashed.try_recv().map_or(result, |crash| Err(crash.into()))
}

impl Local<'_> {
    /// Answers the request that the main class may have. Clears `main` once it has ended.
    async fn answer(&mut self, main: &mut Option<MainClass>) -> Result<(), CliError> {
        let Some(class) = main else { return Ok(()) };

        match class.poll()? {
            Progress::Running => return Ok(()),
            Progress::Ended if !self.has_submitted => {
                return Err(StormError::Main("it submitted no topology".to_owned()).into());
            }
            Progress::Ended => {
                *main = None;
                return Ok(());
            }
            Progress::Asking(Request::Submit(job)) => self.start(&job)?,
            Progress::Asking(Request::Kill { name, .. }) => {
                if let Some(run) = self.runs.remove(&name) {
                    run.stopper.stop();
                    run.end(&name).await?;
                }
            }
            Progress::Asking(Request::List) => {}
            Progress::Asking(Request::Refuse { feature, next_step }) => {
                return Err(StormError::Unsupported { feature, next_step }.into());
            }
        }

        Ok(class.answer(&Vec::from_iter(self.runs.iter().map(|(name, run)| run.summary(name))))?)
    }

    fn start(&mut self, job: &Job) -> Result<(), CliError> {
        let outline = job.outline().build().map_err(PipelineError::Topology)?;
        let topology = outline.topology().topology();
        if self.runs.contains_key(&*topology.name) {
            return Err(StormError::Main(format!("it submitted {} twice", topology.name)).into());
        }
        if job.inactive {
            let feature = "an inactive topology with --local".to_owned();
            return Err(StormError::Unsupported { feature, next_step: "submit it to a cluster".to_owned() }.into());
        }
        views::warn(&job.warnings);

        let crashes = self.crashes.clone();
        let program = job.start(self.jar, move |crash| drop(crashes.try_send(crash)))?.build();
        let mut runner = Runner::new(program.map_err(PipelineError::Topology)?);
        runner = runner.options(runtime_options(None)).drain_timeout(DRAIN).without_signals();
        if let Some(time) = self.run_for {
            runner = runner.run_for(time);
        }

        let run = Run {
            tasks: topology.components.iter().map(|it| it.tasks).sum(),
            executors: topology.components.iter().map(|it| it.parallelism).sum(),
            started: Instant::now(),
            stopper: runner.stopper(),
            outcome: tokio::task::spawn_blocking(|| runner.run()),
        };
        self.runs.insert(topology.name.to_string(), run);
        self.has_submitted = true;
        Ok(())
    }
}

impl Run {
    fn summary(&self, name: &str) -> Summary {
        let Self { tasks, executors, started, .. } = *self;
        let uptime_seconds = started.elapsed().as_secs();
        Summary { name: name.to_owned(), status: "ACTIVE".to_owned(), tasks, executors, workers: 1, uptime_seconds }
    }

    /// Waits for the topology to stop, and prints its totals.
    async fn end(self, name: &str) -> Result<(), CliError> {
        let outcome = match self.outcome.await {
            Ok(Err(RunError::Interrupted)) => return Ok(()),
            Ok(outcome) => outcome.map_err(PipelineError::Run)?,
            Err(error) => return Err(CliError::System { what: "run the topology", source: error.into() }),
        };

        write_stderr(&format!("{name}: {outcome}\n"));
        Ok(())
    }
}
