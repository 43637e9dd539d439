//! Runs the demo in this process, without a cluster.

use std::io::{ErrorKind, stdout};
use std::process::ExitCode;
use std::time::Duration;

use squall::{Outcome, Runner};
use squall_demo::{Metrics, check_input, trending};

use super::args::Args;
use super::display::{Display, REFRESH};
use crate::error::DemoError;

/// Time allowed for the input to stop and in-flight posts to finish after `--for` expires.
const GRACE: Duration = Duration::from_secs(2);

/// Runs the demo to its end.
pub fn run(args: &Args) -> Result<ExitCode, DemoError> {
    let settings = args.settings()?.ending(args.end());
    if let Some(path) = args.path() {
        check_input(path)?;
    }
    let program = trending(&settings, args.shape()).build()?;
    let mut display = Display::new(stdout(), args.title());
    let mut shown = display.start();
    let runner = Runner::new(program);
    let stopper = runner.stopper();
    let mut runner = runner.every(REFRESH, |progress| {
        if shown.is_ok() {
            shown = display.refresh(progress, None);
        }
        // Stdout is closed.
        if shown.is_err() && !progress.draining {
            stopper.stop();
        }
    });
    if let Some(time) = args.end_after {
        runner = runner.run_for(time + GRACE);
    }
    let outcome = runner.run()?;
    match shown.and_then(|()| display.end(&outcome, args.has_checkpoints())) {
        // The reader has closed stdout.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(ExitCode::SUCCESS),
        shown => shown.map_err(DemoError::Output)?,
    }
    ended(&outcome, outcome.fatal())
}

/// Returns the exit code, or an error if the input could not be read or had only bad lines.
pub fn ended(outcome: &Outcome, fatal: Option<String>) -> Result<ExitCode, DemoError> {
    if let Some(cause) = fatal {
        return Err(DemoError::Read(std::io::Error::other(cause)));
    }
    match Metrics::of(&outcome.last) {
        Metrics { posts: 0, bad_lines: 1.., .. } => Err(DemoError::NoPosts),
        _ => Ok(ExitCode::from(u8::from(!outcome.is_success()))),
    }
}
