//! Runs the demo in this process, without a cluster.

use std::io::{ErrorKind, stdout};
use std::process::ExitCode;
use std::time::Duration;

use squall::{Outcome, Runner};
use squall_demo::{Input, Results, trending};

use super::args::Args;
use super::display::{Display, REFRESH};
use crate::error::DemoError;

/// Time allowed for the input to stop and in-flight posts to finish after `--for` expires.
const GRACE: Duration = Duration::from_secs(2);

/// Runs the demo to its end.
pub fn run(args: &Args) -> Result<ExitCode, DemoError> {
    let settings = args.settings()?.ending(args.end());
    // What can't be read is known before anything starts.
    let input = args.path().map(|path| Input::open(path)).transpose()?;
    let program = trending(&settings, args.shape(), input).build()?;
    let mut display = Display::new(stdout(), args.title());
    let mut shown = display.start();
    let runner = Runner::new(program);
    let stopper = runner.stopper();
    let mut runner = runner.every(REFRESH, |progress| {
        if shown.is_ok() {
            shown = display.refresh(progress, None);
        }
        // Nobody sees what would be shown.
        if shown.is_err() && !progress.draining {
            stopper.stop();
        }
    });
    if let Some(time) = args.end_after {
        runner = runner.run_for(time + GRACE);
    }
    let outcome = runner.run()?;
    match shown.and_then(|()| display.end(&outcome)) {
        // Who read the output has seen enough.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(ExitCode::SUCCESS),
        shown => shown.map_err(DemoError::Output)?,
    }
    ended(&outcome)
}

/// How it went, as an exit code.
pub fn ended(outcome: &Outcome) -> Result<ExitCode, DemoError> {
    match Results::of(&outcome.last).read_failed {
        Some(failure) => Err(DemoError::Read(std::io::Error::other(failure))),
        None => Ok(ExitCode::from(u8::from(!outcome.is_success()))),
    }
}
