//! Periodically checks whether migrations, upgrades, kills, maintenance and autoscaling can take their next step.
//!
//! The interval depends on the work in progress, and an idle cluster has no rounds.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_types::cluster::Revision;

use super::assessment::Assessments;
use super::diagnosis::Diagnoses;
use super::finishing::{self, Finishing};
use super::healing::Healer;
use super::liveness::Liveness;
use super::migrations::Migrations;
use super::protocol::{Action, Context, Job, Proposal};
use super::reports::SlotReports;
use super::rollouts::Rollouts;
use super::upgrades::Upgrades;
use super::workers::Workers;
use super::{kills, maintenance, trial};
use crate::scaling::{Autoscaler, Samples};
use crate::{Deployed, State, Supported};

/// The interval while a migration or upgrade is in progress.
const WHILE_CHANGING: Duration = Duration::from_millis(25);
/// The interval while a killed topology waits, or a new version replays its history.
const WHILE_WAITING: Duration = Duration::from_millis(100);
/// The shortest interval for maintenance.
const MAINTENANCE: Duration = Duration::from_millis(200);
/// The interval while any topology has slots or waits for them.
const WHILE_RUNNING: Duration = Duration::from_secs(1);
/// The shortest interval between measurements. While topologies run, every second round takes a measurement.
const MEASURE: Duration = Duration::from_millis(1_900);
/// Scheduling reads all topologies, and each of their checkpoints is a new revision. It therefore pauses for a millisecond
/// for each this many, or its cost would grow with their square.
const TOPOLOGIES_PER_MS: usize = 50;

/// The leader's observations of workers and slots.
#[derive(Clone, Copy)]
pub(super) struct Observed<'a> {
    pub liveness: &'a Liveness,
    pub reports: &'a SlotReports,
}

/// Schedules the leader's periodic jobs, and holds their state.
pub(super) struct Rounds {
    supported: Supported,
    migrations: Migrations,
    upgrades: Upgrades,
    finishing: Finishing,
    rollouts: Rollouts,
    pub autoscaler: Autoscaler,
    pub healer: Healer,
    measured_at: Duration,
    /// The jobs with a proposal in flight.
    proposing: BTreeSet<Job>,
    last: Option<Duration>,
    next: Option<Duration>,
    /// The latest revision that `poll` has seen.
    scheduled_for: Option<Revision>,
    /// Whether `next` was computed for an earlier revision.
    is_outdated: bool,
    /// The time from which it may be computed again.
    schedules_from: Duration,
}

impl Rounds {
    pub fn new(supported: Supported) -> Self {
        let (migrations, upgrades, finishing, autoscaler, proposing) = Default::default();
        let (measured_at, last, next, scheduled_for) = Default::default();
        Self {
            supported,
            migrations,
            upgrades,
            finishing,
            autoscaler,
            rollouts: Rollouts::default(),
            healer: Healer::default(),
            measured_at,
            proposing,
            last,
            next,
            scheduled_for,
            is_outdated: false,
            schedules_from: Duration::ZERO,
        }
    }

    pub fn deadline(&self) -> Option<Duration> {
        self.next.into_iter().chain(self.is_outdated.then_some(self.schedules_from)).min()
    }

    /// Starts a round if one is due. A round that needs assessments continues when they arrive.
    pub fn poll(&mut self, cx: Context<'_>, observed: Observed<'_>, actions: &mut Vec<Action>) {
        self.is_outdated |= self.scheduled_for.replace(cx.state.revision()) != Some(cx.state.revision());
        if self.is_outdated && cx.now >= self.schedules_from {
            self.schedule(cx);
        }
        if self.next.is_none_or(|next| cx.now < next) {
            return;
        }
        self.next = None;
        let needs_assessment = |topology: &&Deployed| {
            cx.state.standby(topology.name()).is_some()
                || kills::is_killed(topology)
                || cx.state.secret_uses(topology.name()).next().is_some()
                || finishing::has_ended(cx.state, observed.reports, observed.liveness.connected(), topology)
        };
        let names: Vec<_> =
            cx.state.topologies().values().filter(needs_assessment).map(|it| it.name().clone()).collect();
        match names.is_empty() {
            true => self.run(cx, observed, &Assessments::default(), actions),
            false => actions.push(Action::Assess(names)),
        }
    }

    fn schedule(&mut self, cx: Context<'_>) {
        self.is_outdated = false;
        self.schedules_from = cx.now + Duration::from_millis((cx.state.topologies().len() / TOPOLOGIES_PER_MS) as u64);

        let after = |interval| self.last.map_or(cx.now, |last| last + interval);
        let maintenance = maintenance::due_in(cx, self.supported).map(|wait| after(MAINTENANCE).max(cx.now + wait));
        self.next = interval(cx.state).map(after).into_iter().chain(maintenance).min();
    }

    /// Lets each job without a proposal in flight take its next step.
    pub fn run(
        &mut self,
        cx: Context<'_>,
        observed: Observed<'_>,
        assessments: &Assessments,
        actions: &mut Vec<Action>,
    ) {
        // Measure the interval from here, so that rounds still have a pause between them after a slow assessment.
        self.last = Some(cx.now);
        self.schedule(cx);
        let Observed { liveness, reports } = observed;
        let is_changing = cx.state.migrations().next().is_some() || cx.state.upgrades().next().is_some();
        let workers = if is_changing { liveness.detected(cx) } else { Workers::new() };
        for job in [Job::Migrate, Job::Upgrade, Job::Kill, Job::RollOut, Job::Maintain] {
            if self.proposing.contains(&job) {
                continue;
            }
            let proposal = match job {
                Job::Migrate => Proposal { job, sequences: self.migrations.steps(cx, &workers, reports) },
                Job::Upgrade => Proposal::independent(job, self.upgrades.steps(cx, &workers, reports, assessments)),
                Job::Kill => Proposal::independent(job, kills::commands(cx, reports, assessments)),
                Job::RollOut => Proposal::independent(job, self.rollouts.steps(cx, assessments)),
                _ => Proposal::independent(job, maintenance::commands(cx, self.supported, assessments)),
            };
            if !proposal.sequences.is_empty() {
                self.proposing.insert(job);
                actions.push(Action::Propose(proposal));
            }
        }
        let ended = cx.state.topologies().values().filter(|it| {
            !assessments.of(it.name()).has_problem && finishing::has_ended(cx.state, reports, liveness.connected(), it)
        });
        actions.extend(self.finishing.next(cx.now, ended).map(|it| Action::CollectResults(Box::new(it.clone()))));
        if cx.now >= self.measured_at + MEASURE {
            self.measured_at = cx.now;
            actions.push(Action::Measure);
        }
    }

    pub fn measured(&mut self, cx: Context<'_>, workers: &Workers, samples: Samples, actions: &mut Vec<Action>) {
        let commands = self.autoscaler.observe(cx, workers, samples);
        if !commands.is_empty() && self.proposing.insert(Job::Scale) {
            actions.push(Action::Propose(Proposal::independent(Job::Scale, commands)));
        }
    }

    /// Lets the healer act on new diagnoses. Returns `true` if it has decided anything, so that a plan must follow.
    pub fn diagnosed(
        &mut self,
        cx: Context<'_>,
        workers: &Workers,
        mut diagnoses: Diagnoses,
        actions: &mut Vec<Action>,
    ) -> bool {
        if self.proposing.contains(&Job::Heal) {
            return false;
        }

        self.healer.add_addresses(&mut diagnoses);
        let commands = self.healer.observe(cx, workers, &diagnoses);
        actions.extend(self.healer.probes(cx.now, workers, &diagnoses).into_iter().map(Action::ProbeServer));
        if commands.is_empty() {
            return false;
        }

        self.proposing.insert(Job::Heal);
        actions.push(Action::Propose(Proposal { job: Job::Heal, sequences: vec![commands] }));
        true
    }

    pub fn collected(&mut self, cx: Context<'_>, cells: Option<Vec<(String, Vec<u8>)>>, actions: &mut Vec<Action>) {
        match cells.and_then(|cells| self.finishing.commands(cx.state, cells)) {
            Some(commands) => actions.push(Action::Propose(Proposal { job: Job::Finish, sequences: vec![commands] })),
            None => self.finishing.end(cx.now, false),
        }
    }

    pub fn proposed(&mut self, now: Duration, job: Job, succeeded: bool) {
        self.proposing.remove(&job);
        if job == Job::Finish {
            self.finishing.end(now, succeeded);
        }
    }
}

/// Returns the interval that the work in progress requires, apart from maintenance.
fn interval(state: &State) -> Option<Duration> {
    let topologies = || state.topologies().values();
    let is_changing = state.migrations().next().is_some()
        || state.upgrades().any(|(name, _)| !state.is_replaying(name))
        || topologies().any(|it| trial::announce_end(state, it).is_some());
    if is_changing {
        Some(WHILE_CHANGING)
    } else if state.upgrades().next().is_some() || topologies().any(kills::is_killed) {
        Some(WHILE_WAITING)
    } else {
        let has_work = !state.rollouts().is_empty() || topologies().any(|it| !it.is_finished());
        has_work.then_some(WHILE_RUNNING)
    }
}
