//! Polls the demo topology's metrics until it finishes or the user stops it.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use squall::metrics::Snapshot;
use squall::{Cause, Delivery, DeliveryStats, Outcome, Progress};
use squall_demo::{End, NAME, Results};
use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use super::incarnations::{Incarnation, Incarnations, incarnation};
use crate::client::{Client, Session};
use crate::demo::args::Args;
use crate::demo::display::{Display, REFRESH};
use crate::error::CliError;
use crate::shutdown::Stop;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time allowed for the processes' first reports.
const FIRST: Duration = Duration::from_secs(20);
/// The time allowed for rows in flight to finish.
const DRAIN: Duration = Duration::from_secs(10);
/// The time that the input gets to end by itself after its time limit. It is longer than a restarted spout needs to do
/// so.
const LATE: Duration = End::OPENING.saturating_add(Duration::from_secs(5));

/// The time of each process's last report, by its own clock. A change shows that it has reported again.
type ReportTimes = BTreeMap<Incarnation, u64>;

/// Watches the topology.
pub(super) struct Watch<'a> {
    session: &'a mut Session,
    end_after: Option<Duration>,
    delivery: Delivery,
    has_checkpoints: bool,
    began: Option<Instant>,
    draining: Option<Instant>,
    /// The report times and metrics when the topology first appeared to be done.
    ending: Option<(ReportTimes, Snapshot)>,
    incarnations: Incarnations,
    last: Snapshot,
    /// The number of executors of `hashtags` that was last shown, if it scales automatically.
    executors: Option<usize>,
    /// The fatal error that a component has reported. In the demo, only the source reports fatal errors.
    pub(super) fatal: Option<String>,
}

/// The watcher's next action.
enum Next {
    Poll,
    Show,
    Stop,
}

impl<'a> Watch<'a> {
    pub(super) fn new(session: &'a mut Session, args: &Args) -> Self {
        let (end_after, delivery) = (args.end_after, args.shape().delivery);
        let has_checkpoints = args.has_checkpoints();
        let (incarnations, last) = (Incarnations::new(has_checkpoints), Snapshot::default());
        Self {
            session,
            end_after,
            delivery,
            has_checkpoints,
            began: None,
            draining: None,
            ending: None,
            incarnations,
            last,
            executors: args.wave.map(|_| 1),
            fatal: None,
        }
    }

    /// Displays the topology until it ends.
    pub(super) async fn run<W: io::Write>(
        &mut self,
        display: &mut Display<W>,
        shown: &mut io::Result<()>,
        stop: &mut Stop,
    ) -> Result<Outcome, CliError> {
        let (mut polls, mut refreshes) = (every(POLL_INTERVAL), every(REFRESH));
        let submitted = Instant::now();
        loop {
            let next = tokio::select! {
                biased;
                () = stop.requested() => Next::Stop,
                _ = refreshes.tick() => Next::Show,
                _ = polls.tick() => Next::Poll,
            };
            match next {
                Next::Stop => {
                    if self.is_interrupted_again(stop).await? {
                        return Ok(self.outcome(Cause::Stopped, true));
                    }
                }
                Next::Show if shown.is_ok() && self.began.is_some() => {
                    let running_for = self.began.map_or(Duration::ZERO, |began| began.elapsed());
                    let draining = self.draining.is_some();
                    self.incarnations.announcements().into_iter().for_each(|announcements| display.note(announcements));
                    self.rescaled().into_iter().for_each(|announcements| display.note(announcements));
                    let progress = Progress { snapshot: &self.last, running_for, draining };
                    *shown = display.refresh(&progress, Some(self.incarnations.rate()));
                }
                // Stdout is closed.
                Next::Show if self.began.is_some() && self.draining.is_none() => self.drain().await?,
                Next::Show => {}
                Next::Poll => {
                    let ended = tokio::select! {
                        ended = self.poll_cluster() => ended?,
                        () = stop.requested() => {
                            self.is_interrupted_again(stop).await?.then_some((Cause::Stopped, true))
                        }
                    };
                    if let Some((cause, cut_short)) = ended {
                        return Ok(self.outcome(cause, cut_short));
                    }
                    if self.began.is_none() && submitted.elapsed() > FIRST {
                        return Err(self.silent().await);
                    }
                }
            }
        }
    }

    /// Returns a notice if autoscaling has changed the number of executors since the last call.
    fn rescaled(&mut self) -> Option<String> {
        let (before, now) = (self.executors?, self.incarnations.lanes("hashtags"));
        (now > 0 && now != before).then(|| {
            self.executors = Some(now);
            format!("hashtags was scaled from {before} to {now} executors")
        })
    }

    /// Starts a drain at the first stop request. Returns `true` at the second request, which skips the wait for rows in
    /// flight.
    async fn is_interrupted_again(&mut self, stop: &mut Stop) -> Result<bool, CliError> {
        if self.draining.is_some() {
            return Ok(true);
        }
        tokio::select! {
            drained = self.drain() => drained.map(|()| false),
            () = stop.requested() => Ok(true),
        }
    }

    /// Fetches the slots' metrics. If the run has ended, returns the cause and whether rows were still in flight.
    async fn poll_cluster(&mut self) -> Result<Option<(Cause, bool)>, CliError> {
        let call = |link| async move {
            TopologiesClient::new(link).stats(v1::StatsRequest { topology: NAME.to_owned() }).await
        };
        let slots = self.session.client.ask(call).await?.slots;
        if slots.is_empty() {
            return Ok(None);
        }
        let began = *self.began.get_or_insert_with(Instant::now);
        self.last = self.incarnations.sum(&slots);
        // During a recovery, some slots report no results.
        let mut coordinators = slots.iter().filter_map(|slot| slot.checkpoints.as_ref());
        let is_recovered = coordinators.any(|it| it.last_error.is_empty() && it.waiting_for.is_empty());
        let is_over = Results::of(&self.last).overall.is_some() && (is_recovered || !self.has_checkpoints);
        let late = self.end_after.is_some_and(|end| began.elapsed() > end + LATE);
        let mut problems = slots.iter().flat_map(|slot| &slot.components).filter_map(|part| part.problem.as_ref());
        if let Some(problem) = problems.find(|problem| problem.fatal) {
            self.fatal = Some(problem.cause.clone());
        }
        if !is_over && (late || self.fatal.is_some()) && self.draining.is_none() {
            self.drain().await?;
        }
        if !is_over && self.draining.is_none() {
            return Ok(None);
        }
        if self.is_still(&slots) {
            let stopped = if late { Cause::TimeUp } else { Cause::Stopped };
            return Ok(Some((if is_over { Cause::Finished } else { stopped }, false)));
        }
        let gave_up = self.draining.is_some_and(|since| since.elapsed() > DRAIN);
        Ok(gave_up.then_some((Cause::Stopped, true)))
    }

    /// Returns `true` if every slot has reported twice that nothing is in flight, with no change in between.
    fn is_still(&mut self, slots: &[v1::SlotStats]) -> bool {
        let report_times: ReportTimes = slots.iter().map(|it| (incarnation(it), it.at_ns)).collect();
        let Some((before, then)) = &self.ending else {
            self.ending = Some((report_times, self.last.clone()));
            return false;
        };
        let has_reported = |(slot, at_ns): (&Incarnation, &u64)| before.get(slot).is_some_and(|then| at_ns > then);
        if report_times.len() != before.len() || !report_times.iter().all(has_reported) {
            // A restarted process must report twice too.
            if report_times.keys().ne(before.keys()) {
                self.ending = None;
            }
            return false;
        }
        let emitted = |it: &Snapshot| it.components.iter().map(|it| it.total.emitted).collect::<Vec<_>>();
        let is_still = emitted(&self.last) == emitted(then) && self.last.spouts().pending == 0;
        self.ending = (!is_still).then(|| (report_times, self.last.clone()));
        is_still
    }

    /// Pauses the spouts, and lets rows in flight finish.
    async fn drain(&mut self) -> Result<(), CliError> {
        self.draining = Some(Instant::now());
        let request = v1::DeactivateRequest { mutation: Client::mutation()?, name: NAME.to_owned() };
        let call = |link| {
            let request = request.clone();
            async move { TopologiesClient::new(link).deactivate(request).await }
        };
        self.session.client.change(call).await.map(drop)
    }

    fn outcome(&self, cause: Cause, cut_short: bool) -> Outcome {
        let since = |at: Option<Instant>| at.map_or(Duration::ZERO, |at| at.elapsed());
        Outcome {
            books: DeliveryStats { cut_short, ..DeliveryStats::of(&self.last) },
            last: self.last.clone(),
            cause,
            ran_for: since(self.began),
            drained_in: since(self.draining),
            delivery: self.delivery,
        }
    }

    /// Returns an error that explains why the topology has not reported.
    async fn silent(&mut self) -> CliError {
        let call = |link| async move {
            TopologiesClient::new(link).get(v1::GetTopologyRequest { name: NAME.to_owned() }).await
        };
        let slots = match self.session.client.ask(call).await {
            Ok(topology) => topology.slots,
            Err(error) => return error,
        };
        let problem = slots.into_iter().map(|slot| slot.text).find(|text| !text.is_empty());
        let problem = problem.unwrap_or_else(|| "no error was reported".to_owned());
        let what = format!("no process of {NAME} is running after {} s: {problem}", FIRST.as_secs());
        CliError::NotYet {
            what,
            next: "check the worker logs, or run `squall demo --local` without a cluster".to_owned(),
        }
    }
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
