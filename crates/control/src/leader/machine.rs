//! The state machine that connects the leader's parts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_types::cluster::WorkerName;

use super::liveness::Liveness;
use super::loss_recorder::LossRecorder;
use super::losses;
use super::notifier::Notifier;
use super::planning::planner::Planner;
use super::protocol::{Action, Context, Event, Job, Settings};
use super::reports::{SlotReport, SlotReports};
use super::rounds::{Observed, Rounds};
use super::workers::Workers;
use crate::scaling::Report;
use crate::{Capacity, State};

/// The unreplicated state of one leadership term.
pub struct Leader {
    liveness: Liveness,
    losses: LossRecorder,
    reports: SlotReports,
    notifier: Notifier,
    planner: Planner,
    rounds: Rounds,
    /// A dead worker's entry stays, so that its work is placed by its last known use.
    usage: BTreeMap<WorkerName, BTreeMap<u16, Capacity>>,
    #[cfg(feature = "planted")]
    treats_unreachable_as_dead: bool,
}

impl Leader {
    /// Starts a term at time zero. Each registered worker counts as alive until its lease expires.
    pub fn new(state: &State, settings: Settings) -> Self {
        Self {
            liveness: Liveness::new(state, settings),
            losses: LossRecorder::default(),
            reports: SlotReports::default(),
            notifier: Notifier::new(state),
            planner: Planner::default(),
            rounds: Rounds::new(settings.supported),
            usage: BTreeMap::new(),
            #[cfg(feature = "planted")]
            treats_unreachable_as_dead: false,
        }
    }

    /// Handles events in order, and returns the actions to perform in order.
    ///
    /// The host must also call this, with or without events, whenever the replicated state has changed and at the
    /// [`deadline`](Self::deadline). A worker is sent at most one desired state for each call.
    pub fn handle(&mut self, cx: Context<'_>, events: impl IntoIterator<Item = Event>) -> Vec<Action> {
        let mut actions = Vec::new();
        for worker in self.notifier.catch_up(cx) {
            self.reports.release(&worker, cx.state);
        }
        for event in events {
            self.on_event(cx, event, &mut actions);
        }

        let changes = self.liveness.flush(cx, &self.reports, &mut actions);
        if changes.affect_plans {
            self.planner.invalidate();
        }
        self.losses.add_losses(changes.losses);
        self.losses.flush(cx, &mut actions);
        self.notifier.flush(cx, &self.reports, self.liveness.connected(), &mut actions);

        // A plan, or a step of a migration or upgrade, may free a slot whose loss is not committed yet.
        if self.losses.is_blocking() {
            return actions;
        }

        if self.planner.poll(cx, &mut actions) {
            let workers = self.workers_for_planning(cx);
            self.planner.start(cx, workers, &mut actions);
        }
        self.rounds.poll(cx, Observed { liveness: &self.liveness, reports: &self.reports }, &mut actions);
        actions
    }

    /// Returns the time at which [`handle`](Self::handle) must be called even if nothing happens.
    pub fn deadline(&self) -> Option<Duration> {
        let mut deadlines = vec![self.notifier.deadline(), self.losses.deadline()];
        if !self.losses.is_blocking() {
            deadlines.extend([self.planner.deadline(), self.rounds.deadline()]);
        }

        deadlines.into_iter().flatten().min()
    }

    /// Returns `true` if there are workers to monitor, so that the host must send [`Event::Tick`].
    pub fn needs_ticks(&self, state: &State) -> bool {
        !self.liveness.is_empty() || !state.workers().is_empty()
    }

    /// Returns the status of all workers, including drains and quarantines.
    pub fn workers(&self, cx: Context<'_>) -> Workers {
        self.with_details(self.liveness.effective(cx))
    }

    /// Returns the status of all workers as the failure detector sees it.
    pub fn liveness(&self, cx: Context<'_>) -> Workers {
        self.liveness.detected(cx)
    }

    /// Returns the latest report of each slot.
    pub const fn reports(&self) -> &SlotReports {
        &self.reports
    }

    /// Returns the latest scaling advice.
    pub const fn scaling(&self) -> &Arc<Report> {
        self.rounds.autoscaler.report()
    }

    /// Returns the number of times that the host has called the leader late. Such delays do not count towards a
    /// worker's silence.
    pub const fn stalls(&self) -> u64 {
        self.liveness.stalls()
    }

    /// Injects a bug: plans treat unreachable workers as dead.
    #[cfg(feature = "planted")]
    pub const fn treat_unreachable_as_dead(&mut self) {
        self.treats_unreachable_as_dead = true;
    }

    fn on_event(&mut self, cx: Context<'_>, event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Connected { worker, incarnation, slots, witnessed } => {
                self.on_reports(cx, &worker, &slots, actions);
                self.liveness.connect(&worker, incarnation);
                self.liveness.heartbeat(cx.now, &worker, &slots, witnessed);
                self.notifier.notify_worker(cx.now, worker);
            }
            Event::Heartbeat { worker, slots, witnessed, leaving } => {
                self.on_reports(cx, &worker, &slots, actions);
                self.rounds.healer.witnessed(&worker, &witnessed);
                self.liveness.heartbeat(cx.now, &worker, &slots, witnessed);
                self.liveness.set_leaving(&worker, leaving);
            }
            Event::Usage(worker, slots) => _ = self.usage.insert(worker, slots),
            Event::Left(worker) => self.liveness.left(cx.now, worker),
            Event::Disconnected(worker) => {
                self.notifier.forget(&worker);
                self.liveness.disconnect(cx.now, worker);
            }
            Event::Tick => {
                for worker in self.liveness.tick(cx) {
                    self.notifier.forget(&worker);
                    self.reports.forget(&worker);
                    self.usage.remove(&worker);
                    actions.push(Action::Forget(worker));
                }
            }
            Event::Probed { id, answered } => self.liveness.probed(cx.now, id, answered),
            Event::PlanRequested(number) => self.planner.request(number),
            Event::Planned(plan) => self.planner.planned(cx, *plan, actions),
            Event::Proposed { job: Job::Plan, succeeded } => self.planner.proposed(cx.now, succeeded, actions),
            Event::Proposed { job: Job::Loss, succeeded } => self.losses.proposed(cx.now, succeeded),
            Event::Proposed { job, succeeded } => self.rounds.proposed(cx.now, job, succeeded),
            Event::Assessed(assessments) => {
                let observed = Observed { liveness: &self.liveness, reports: &self.reports };
                self.rounds.run(cx, observed, &assessments, actions);
            }
            Event::Measured(samples) => self.rounds.measured(cx, &self.liveness.effective(cx), samples, actions),
            Event::Diagnosed(diagnoses) => {
                if self.rounds.diagnosed(cx, &self.liveness.effective(cx), diagnoses, actions) {
                    self.planner.invalidate();
                }
            }
            Event::Writable(worker, is_writable) => self.rounds.healer.set_writable(worker, is_writable),
            Event::ServerProbed { by, address, connected } => self.rounds.healer.probed(cx.now, by, address, connected),
            Event::ResultsCollected(cells) => self.rounds.collected(cx, cells, actions),
        }
    }

    /// Adds the knowledge that the failure detector lacks.
    fn with_details(&self, mut workers: Workers) -> Workers {
        for (name, view) in &mut workers {
            view.usage = self.usage.get(name).cloned().unwrap_or_default();
            view.blame = self.rounds.healer.blame(name);
        }
        workers
    }

    /// Handles a report of all of a worker's slots.
    fn on_reports(&mut self, cx: Context<'_>, worker: &WorkerName, slots: &[SlotReport], actions: &mut Vec<Action>) {
        let restarted = self.reports.restarted(cx.state, worker, slots);
        let unrecorded = self.reports.unrecorded(cx.state, worker, slots);
        let addresses = self.reports.unrecorded_addresses(cx.state, worker, slots);
        for topology in self.reports.update(worker, slots) {
            self.notifier.notify_topology(cx.now, &topology);
        }
        // The worker may not know yet that a slot was reassigned.
        self.reports.release(worker, cx.state);
        self.notifier.reported(cx.state, worker, &self.reports);

        let lost = restarted.iter().filter_map(|(slot, name)| losses::of_slot(cx.state, slot, name, &self.reports));
        self.losses.add_losses(lost);
        self.losses.add_incarnations(unrecorded);
        actions.extend(addresses.map(Action::Record));
    }

    fn workers_for_planning(&self, cx: Context<'_>) -> Workers {
        let mut workers = self.with_details(self.liveness.detected(cx));
        self.rounds.healer.mark_lost(cx, &mut workers);

        #[cfg(feature = "planted")]
        if self.treats_unreachable_as_dead {
            use crate::plan::WorkerStatus::{Dead, Unreachable};
            workers.values_mut().filter(|it| it.status == Unreachable).for_each(|it| it.status = Dead);
        }
        workers
    }
}
