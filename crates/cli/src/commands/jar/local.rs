//! Runs a main class's topologies in this process. Their tasks run in the JVM of the main class.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use squall::{Outcome, RunError, Runner, Stopper};
use squall_storm::{Crash, Jar, Job, MainClass, Progress, Request, StormError, Summary};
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
    job: Box<Job>,
    tasks: u32,
    executors: u32,
    started: Instant,
    stopper: Stopper,
    outcome: JoinHandle<Result<Outcome, RunError>>,
    /// Gets the cause if the JVM ends, before `outcome` is finished.
    crash: Receiver<StormError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MainState {
    Running,
    Ended,
    Failed,
}

/// The main class and its running topologies.
struct Local<'a> {
    jar: &'a Jar,
    main: MainClass,
    state: MainState,
    run_for: Option<Duration>,
    runs: BTreeMap<String, Run>,
    has_submitted: bool,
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

    let state = MainState::Running;
    let mut local = Local { jar, main, state, run_for: args.run_for, runs: BTreeMap::new(), has_submitted: false };
    let mut result = local.run(stop, output).await;

    local.runs.values().for_each(|run| run.stopper.stop());
    for (name, run) in std::mem::take(&mut local.runs) {
        let ended = run.end(&name).await;
        result = result.and_then(|code| ended.map(|()| code));
    }
    result
}

impl Local<'_> {
    async fn run(&mut self, stop: &mut Stop, output: Output) -> Result<ExitCode, CliError> {
        let mut code = ExitCode::SUCCESS;
        while self.state == MainState::Running || !self.runs.is_empty() {
            // A crash comes first, because it also looks like a failure of the main class.
            let answered = self.answer().await;
            let has_finished = self.check_runs().await?;

            match answered {
                Ok(()) => {}
                Err(error) if self.runs.is_empty() => return Err(error),
                // As on a cluster, a topology outlives a main class that fails.
                Err(error) => {
                    self.state = MainState::Failed;
                    code = report(&error, Some(output));
                }
            }

            if has_finished || tokio::time::timeout(MainClass::POLL_INTERVAL, stop.requested()).await.is_ok() {
                break;
            }
        }
        Ok(code)
    }

    /// Answers the request that the main class may have.
    async fn answer(&mut self) -> Result<(), CliError> {
        if self.state == MainState::Failed {
            return Ok(());
        }

        match self.main.poll()? {
            Progress::Running => return Ok(()),
            Progress::Ended if !self.has_submitted => {
                return Err(StormError::Main("it submitted no topology".to_owned()).into());
            }
            Progress::Ended => {
                self.state = MainState::Ended;
                return Ok(());
            }
            Progress::Asking(Request::Submit(job)) => self.submit(job)?,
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

        Ok(self.main.answer(&Vec::from_iter(self.runs.iter().map(|(name, run)| run.summary(name))))?)
    }

    /// Returns `true` if a topology has ended by itself. Fails if a JVM has crashed.
    async fn check_runs(&mut self) -> Result<bool, CliError> {
        let mut has_finished = false;
        let mut orphans = Vec::new();
        for (name, run) in &self.runs {
            let is_finished = run.outcome.is_finished();
            match run.crash.try_recv() {
                Ok(StormError::Jvm { crash: Crash::MainExit, .. }) => orphans.push(name.clone()),
                Ok(crash) => return Err(crash.into()),
                Err(_) => has_finished |= is_finished,
            }
        }

        for name in orphans {
            let Some(run) = self.runs.remove(&name) else { continue };
            views::warn(&[format!("the main class has called System.exit, so {name} starts again in its own JVM")]);

            run.stopper.stop();
            // The outcome only says that the JVM has ended.
            let _ = run.outcome.await;
            self.runs.insert(name, Run::start(run.job, self.jar, None, self.run_for)?);
        }
        Ok(has_finished)
    }

    fn submit(&mut self, job: Box<Job>) -> Result<(), CliError> {
        let outline = job.outline().build().map_err(PipelineError::Topology)?;
        let name = outline.topology().topology().name.to_string();
        if self.runs.contains_key(&name) {
            return Err(StormError::Main(format!("it submitted {name} twice")).into());
        }
        if job.inactive {
            let feature = "an inactive topology with --local".to_owned();
            return Err(StormError::Unsupported { feature, next_step: "submit it to a cluster".to_owned() }.into());
        }
        views::warn(&job.warnings);

        self.runs.insert(name, Run::start(job, self.jar, Some(&self.main), self.run_for)?);
        self.has_submitted = true;
        Ok(())
    }
}

impl Run {
    fn start(job: Box<Job>, jar: &Jar, main: Option<&MainClass>, run_for: Option<Duration>) -> Result<Self, CliError> {
        let (crashes, crash) = mpsc::sync_channel(1);
        let builder = job.start(jar, main, move |cause| drop(crashes.try_send(cause)))?;
        let program = builder.build().map_err(PipelineError::Topology)?;

        let components = &program.topology().topology().components;
        let tasks = components.iter().map(|it| it.tasks).sum();
        let executors = components.iter().map(|it| it.parallelism).sum();

        let mut runner = Runner::new(program).options(runtime_options(None)).drain_timeout(DRAIN).without_signals();
        if let Some(time) = run_for {
            runner = runner.run_for(time);
        }

        let stopper = runner.stopper();
        let outcome = tokio::task::spawn_blocking(|| runner.run());
        Ok(Self { job, tasks, executors, started: Instant::now(), stopper, outcome, crash })
    }

    fn summary(&self, name: &str) -> Summary {
        let Self { tasks, executors, started, .. } = *self;
        let uptime_seconds = started.elapsed().as_secs();
        Summary { name: name.to_owned(), status: "ACTIVE".to_owned(), tasks, executors, workers: 1, uptime_seconds }
    }

    /// Waits for the topology to stop, and prints its totals.
    async fn end(self, name: &str) -> Result<(), CliError> {
        match self.outcome.await {
            Ok(Err(RunError::Interrupted)) => {}
            Ok(outcome) => write_stderr(&format!("{name}: {}\n", outcome.map_err(PipelineError::Run)?)),
            Err(error) => return Err(CliError::System { what: "run the topology", source: error.into() }),
        }

        match self.crash.try_recv() {
            Ok(StormError::Jvm { crash: Crash::MainExit, .. }) | Err(_) => Ok(()),
            Ok(crash) => Err(crash.into()),
        }
    }
}
