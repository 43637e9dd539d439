//! Runs a topology in the current process and reports its outcome.

mod control;
mod error;
mod generations;
mod outcome;
mod stops;

use std::path::PathBuf;
use std::time::Duration;

use squall_component::program::{ProgramExt as _, StartErrorExt as _};
use squall_runtime::metrics::Snapshot;
use squall_runtime::{Monitor, Options, Program, StartError};
use squall_types::codes;

pub use error::RunError;
pub(crate) use generations::{Rollbacks, keep_spouts, record_fatal};
pub(crate) use outcome::Grouped;
pub use outcome::{Cause, Outcome};
pub use stops::Stopper;

/// The progress of a running topology, passed to the [`Runner::every`] callback.
#[derive(Debug)]
pub struct Progress<'a> {
    /// The current metrics.
    pub snapshot: &'a Snapshot,
    /// The time since the topology started.
    pub running_for: Duration,
    /// Whether spouts have stopped and in-flight tuples are finishing.
    pub draining: bool,
}

type Show<'a> = Box<dyn FnMut(&Progress<'_>) + Send + 'a>;

/// Runs a program locally until it finishes, reaches its time limit, or is stopped by Ctrl-C, SIGTERM or a [`Stopper`].
///
/// The runner then drains the topology: spouts stop, and in-flight tuples have until the drain timeout to finish. A
/// second stop request ends the run immediately.
///
/// With [checkpoints](crate::TopologyBuilder::checkpoints), the drain is a last checkpoint, which closes no windows. A
/// failure rolls the topology back. The run fails if three rollbacks in a row lead to no new checkpoint.
///
/// The thread that calls [`run`](Self::run) only supervises, so a hung component cannot block signals, deadlines or
/// progress reports.
#[must_use = "a runner does nothing until `run` is called"]
pub struct Runner<'a> {
    program: Program,
    options: Options,
    drain_timeout: Duration,
    run_for: Option<Duration>,
    state_dir: Option<PathBuf>,
    signals: bool,
    stopper: Stopper,
    display: Option<(Duration, Show<'a>)>,
    on_start: Box<dyn FnMut(Monitor) + Send + 'a>,
}

impl<'a> Runner<'a> {
    /// The default for [`drain_timeout`](Self::drain_timeout).
    pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

    /// Creates a runner with default options.
    pub fn new(program: Program) -> Self {
        Self {
            program,
            options: Options::default(),
            drain_timeout: Self::DRAIN_TIMEOUT,
            run_for: None,
            state_dir: None,
            signals: true,
            stopper: Stopper::default(),
            display: None,
            on_start: Box::new(drop),
        }
    }

    /// Sets runtime options, such as the core count and queue limits.
    pub fn options(mut self, options: Options) -> Self {
        self.options = options;
        self
    }

    /// Sets how long in-flight tuples may take to finish after spouts stop.
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.drain_timeout = timeout;
        self
    }

    /// Drains the topology after it has run for `time`.
    pub fn run_for(mut self, time: Duration) -> Self {
        self.run_for = Some(time);
        self
    }

    /// Saves checkpoints in this directory, and resumes from those of earlier runs. The directory is created if needed
    /// and locked during the run. A topology without checkpoints saves only the positions of its sources.
    ///
    /// The directory records the topology's name, and a topology with another name cannot use it.
    pub fn state_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.state_dir = Some(path.into());
        self
    }

    /// Starts from a file that `squall savepoint` wrote. The topology must use checkpoints.
    ///
    /// If the store already has checkpoints that began with this savepoint, the run resumes from them. Any other
    /// checkpoints there are an error.
    pub fn savepoint(mut self, path: impl Into<PathBuf>) -> Self {
        self.program.checkpoint_setup().savepoint = Some(path.into());
        self
    }

    /// Disables the runner's handling of Ctrl-C and SIGTERM.
    pub fn without_signals(mut self) -> Self {
        self.signals = false;
        self
    }

    /// Calls `show` at the given interval, including during the drain. The final metrics are in the [`Outcome`].
    ///
    /// `show` runs on the supervising thread, so signals and deadlines wait until it returns.
    pub fn every(mut self, every: Duration, show: impl FnMut(&Progress<'_>) + Send + 'a) -> Self {
        self.display = Some((every, Box::new(show)));
        self
    }

    /// Calls `started` when the topology has started, with a handle that reads its metrics from any thread.
    pub fn on_start(mut self, started: impl FnMut(Monitor) + Send + 'a) -> Self {
        self.on_start = Box::new(started);
        self
    }

    /// Returns a handle that stops the run from any thread.
    pub fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }

    /// Runs the program and blocks until it ends. From async code, call this on a dedicated thread.
    ///
    /// # Errors
    /// Fails if the topology cannot start or is stopped during startup. Later failures are reported in the [`Outcome`].
    pub fn run(mut self) -> Result<Outcome, RunError> {
        if self.program.checkpoint_setup().savepoint.is_some()
            && self.program.topology().topology().checkpoints.is_none()
        {
            let what = "cannot start from a savepoint, because the topology does not use checkpoints".to_owned();
            return Err(StartError::of_topology(what, Some(codes::CHECKPOINT_INCOMPATIBLE)).into());
        }
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(RunError::NoRuntime)?;
        runtime.block_on(self.control())
    }
}
