//! Runs a topology with checkpoints in simulated time, and crashes and restores it.

use std::time::Duration;

use squall_component::program::ProgramExt as _;
use squall_runtime::checkpoint::LocalRun;
use squall_runtime::{Options, Program};
use tokio::time::{Instant, sleep_until};

use super::complete::{CompleteOptions, Ran};
use super::error::CompleteError;
use super::rows::Capture;
use crate::run::{Rollbacks, keep_spouts, record_fatal};

/// Runs generations until the topology finishes or fails for good. Rolled-back rows are removed from `capture`.
///
/// Each crash moves on to the next of `programs`, if there is one.
pub(super) async fn run(
    programs: &[Program],
    slot_options: &Options,
    options: &CompleteOptions,
    capture: &Capture,
) -> Result<Ran, CompleteError> {
    let (mut program, began) = (programs[0].clone().with_default_store(), Instant::now());
    let mut updates = programs[1..].iter();
    let mut crashes: Vec<Duration> = options.crashes.iter().copied().chain(options.faults.kill_times()).collect();
    crashes.sort_unstable_by(|a, b| b.cmp(a));
    let (mut policy, mut rollbacks) = (Rollbacks::default(), 0);
    loop {
        let started = began.elapsed();
        let slot_options = Options { epoch: Some(options.epoch + started), ..slot_options.clone() };
        let mut run = LocalRun::start(&program, &slot_options, options.linger).await?;
        capture.roll_back(run.restored(), started);
        let monitor = run.slot.monitor();
        let next_crash = crashes.last().copied().filter(|at| *at < options.limit);
        let ended = tokio::select! {
            biased;
            () = sleep_until(began + next_crash.unwrap_or(options.limit).min(Duration::from_secs(u32::MAX.into()))) => {
                // A killed task stands for the loss of another slot, which the spouts survive.
                keep_spouts(&program, next_crash.is_some_and(|at| !options.crashes.contains(&at)));
                let pending = run.slot.kill().await.left;
                next_crash.ok_or(CompleteError::Unfinished { limit: options.limit, pending })?;
                crashes.pop();
                if let Some(update) = updates.next() {
                    program = update.clone().with_store(program.checkpoint_storage().store().clone());
                }
                rollbacks += 1;
                continue;
            }
            () = run.slot.failed() => None,
            ended = &mut run.ended => Some(ended),
        };
        let (elapsed, component) = (began.elapsed(), run.failed_component());
        let error = ended.and_then(Result::err);
        let delay = error.as_ref().and_then(|error| policy.after(&run, error));
        keep_spouts(&program, delay.is_some());
        let books = run.slot.drain(Duration::from_secs(1)).await;
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
            rollbacks += 1;
            continue;
        }
        let mut metrics = monitor.snapshot();
        error.iter().for_each(|error| record_fatal(&mut metrics, component.as_ref(), error));
        return Ok(Ran { metrics, books, elapsed, rollbacks });
    }
}
