//! Supervises a local run with checkpoints: rolls back after a failure, and stops with a last checkpoint.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_component::metrics::UserSnapshotExt as _;
use squall_component::program::ProgramExt as _;
use squall_runtime::checkpoint::{CheckpointError, Ended, LocalRun};
use squall_runtime::metrics::Snapshot;
use squall_runtime::{Options, Program};
use squall_types::ComponentId;
use squall_types::topology::Delivery;
use tokio::time::{Instant, sleep};

use super::control::Watch;
use super::stops::Stops;
use super::{Cause, Outcome, RunError, Runner};
use crate::command::fatal;

/// The delay before a rollback, times the number of rollbacks since the last checkpoint.
const ROLLBACK_DELAY: Duration = Duration::from_millis(100);

/// The way in which a generation ended.
enum End {
    /// The last checkpoint is committed.
    Committed,
    Failed(CheckpointError),
    /// A fatal error, the drain timeout or a second stop request left no time for a last checkpoint.
    Aborted,
}

/// Decides whether a local run rolls back after a failure.
#[derive(Default)]
pub(crate) struct Rollbacks {
    /// The number of rollbacks since the last checkpoint.
    in_a_row: u32,
}

impl Rollbacks {
    /// Returns the delay before the next generation, or `None` if the run must end.
    pub fn after(&mut self, run: &LocalRun, error: &CheckpointError) -> Option<Duration> {
        self.in_a_row = if run.coordinator.stats().completed > 0 { 1 } else { self.in_a_row + 1 };
        let may_pass = matches!(error, CheckpointError::Failed(_)) && fatal(&run.slot.monitor().totals()).is_none();
        (may_pass && self.in_a_row <= LocalRun::MAX_ROLLBACKS).then(|| ROLLBACK_DELAY * self.in_a_row)
    }
}

/// Sets whether the plain spouts stay open when the current generation ends.
pub(crate) fn keep_spouts(program: &Program, whether: bool) {
    let topology = program.topology();
    let components = (0..topology.components().len()).filter(|_| whether);
    program.kept_spouts().set_staying(components.flat_map(|component| topology.tasks_of(component).iter()));
}

/// Records the error that ended a run as the fatal error of `component`, or else of the first one.
pub(crate) fn record_fatal(last: &mut Snapshot, component: Option<&ComponentId>, error: &CheckpointError) {
    if fatal(last).is_none()
        && let Some(component) = last.components.iter_mut().find(|it| component.is_none_or(|id| it.id == *id))
    {
        component.user.set_fatal_error(format!("{}: {error}", error.code()));
    }
}

/// Adds the counters of generations that were rolled back. Their uncommitted rows count as lost, and are read again.
pub(super) fn add_earlier(snapshot: &mut Snapshot, earlier: &Snapshot) {
    snapshot.at_ns += earlier.at_ns;
    for (now, earlier) in snapshot.components.iter_mut().zip(&earlier.components) {
        let mut total = earlier.total.clone();
        total.lost += std::mem::take(&mut total.pending);
        // The rollback has repeated the failed calls, so no output is missing.
        total.errors.outside = 0;
        total.add(&now.total);
        (now.total, now.blocked_ns) = (total, now.blocked_ns + earlier.blocked_ns);
        for (name, count) in &earlier.user.counters {
            *now.user.counters.entry(name.clone()).or_default() += count;
        }
    }
}

impl Runner<'_> {
    /// Runs one generation after another until the topology finishes, is stopped or keeps failing.
    pub(super) async fn run_generations(mut self, stops: Stops) -> Result<Outcome, RunError> {
        self.program = self.program.with_default_store();
        let spouts = self.program.kept_spouts().clone();
        let outcome = self.run_until_end(stops).await;

        // A run that ends between two generations leaves its spouts open.
        if let Some(closing) = spouts.close_except(&BTreeSet::new()) {
            closing.await;
        }
        outcome
    }

    async fn run_until_end(mut self, mut stops: Stops) -> Result<Outcome, RunError> {
        let (program, began) = (self.program, Instant::now());
        let mut run = tokio::select! {
            biased;
            started = LocalRun::start(&program, &self.options, Duration::ZERO) => started?,
            () = stops.next() => return Err(RunError::Interrupted),
        };
        (self.on_start)(run.slot.monitor());
        // Rows count as acked when their checkpoint commits.
        let topology = program.topology().topology();
        let delivery = if topology.keeps_acks() { topology.delivery } else { Delivery::AtLeastOnce };
        let mut watch = Watch::new(run.slot.monitor(), delivery, self.display);
        let (time_limit, mut rollbacks) = (self.run_for.and_then(|time| began.checked_add(time)), Rollbacks::default());
        loop {
            let (cause, end) = supervise(&mut run, &mut watch, &mut stops, (time_limit, self.drain_timeout)).await;
            let error = match end {
                End::Committed => {
                    watch.draining.get_or_insert_with(Instant::now);
                    let drained = watch.during(super::control::drain(run.slot, &mut stops, self.drain_timeout)).await;
                    return Ok(watch.outcome(cause, drained));
                }
                End::Aborted => {
                    let books = run.slot.kill().await;
                    return Ok(watch.outcome(cause, Some(books)));
                }
                End::Failed(error) => error,
            };
            let delay = rollbacks.after(&run, &error).filter(|_| watch.draining.is_none());
            let component = run.failed_component();
            keep_spouts(&program, delay.is_some());
            let books = run.slot.kill().await;
            if let Some(delay) = delay {
                // The next generation resets the counters of the spouts that it continues.
                let earlier = watch.snapshot();
                tracing::warn!(code = %error.code(), "rolling back to the last checkpoint: {error}");
                let restart = async {
                    sleep(delay).await;
                    let epoch = self.options.epoch.map(|epoch| epoch + began.elapsed());
                    LocalRun::start(&program, &Options { epoch, ..self.options.clone() }, Duration::ZERO).await
                };
                tokio::select! {
                    biased;
                    started = restart => {
                        run = started?;
                        (self.on_start)(run.slot.monitor());
                        keep_spouts(&program, false);
                        watch.earlier = Some(earlier);
                        watch.monitor = run.slot.monitor();
                        continue;
                    }
                    () = stops.next() => {}
                }
            }
            let mut outcome = watch.outcome(cause, Some(books));
            record_fatal(&mut outcome.last, component.as_ref(), &error);
            return Ok(outcome);
        }
    }
}

/// Runs a generation to its end. A stop request or the time limit begins the last checkpoint.
async fn supervise(
    run: &mut LocalRun,
    watch: &mut Watch<'_>,
    stops: &mut Stops,
    (time_limit, drain_timeout): (Option<Instant>, Duration),
) -> (Cause, End) {
    let (mut cause, mut timeout) = (None, time_limit.map(|at| at.saturating_duration_since(Instant::now())));
    loop {
        let next = async {
            let stop = async { if cause.is_none() { stops.next().await } else { stops.repeated().await } };
            tokio::select! {
                biased;
                () = run.slot.failed() => Err(End::Aborted),
                ended = &mut run.ended => match ended {
                    Ok(Ended::Finished) => Ok(Cause::Finished),
                    Ok(Ended::Stopped) => Err(End::Committed),
                    Err(error) => Err(End::Failed(error)),
                },
                () = stop => Ok(Cause::Stopped),
                () = sleep(timeout.unwrap_or(Duration::MAX)), if timeout.is_some() => Ok(Cause::TimeUp),
            }
        };
        match (watch.during(next).await, cause) {
            (Ok(Cause::Finished), _) => return (Cause::Finished, End::Committed),
            (Ok(_), Some(cause)) => return (cause, End::Aborted),
            (Err(end), _) => return (cause.unwrap_or(Cause::Stopped), end),
            (Ok(first), None) => {
                tracing::info!(cause = ?first, timeout = ?drain_timeout, "taking a last checkpoint");
                run.coordinator.stop();
                (cause, timeout, watch.draining) = (Some(first), Some(drain_timeout), Some(Instant::now()));
            }
        }
    }
}
