//! Runs the planner when its inputs change, and proposes the result.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_types::cluster::{Revision, TopologyName};

use super::backoff::MigrationBackoff;
use super::decisions::Decisions;
use super::input::{input, prepared};
use super::ordering::order;
use super::request::{CheckedPlan, PlanOutcome, PlanRequest, PlannerStatus};
use super::rules::enforce;
use super::split::split;
use crate::leader::protocol::{Action, Context, Job, Proposal};
use crate::leader::workers::Workers;
use crate::plan::Input;
use crate::plan::WorkerStatus;
use crate::{Advance, Assign, Command, EventKind, State, UpgradeStep};

/// The pause before the next plan, if the last one was incomplete or was not applied.
const RETRY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Computing,
    /// The plan's commands are being proposed. `again` is set if another plan must follow even if they all succeed.
    Proposing {
        again: bool,
    },
    RetryAt(Duration),
}

/// Computes and proposes one plan at a time.
#[derive(Debug, Default)]
pub(in crate::leader) struct Planner {
    phase: Phase,
    backoff: MigrationBackoff,
    /// The last revision whose events have been processed, or `None` before the first plan.
    revision: Option<Revision>,
    is_outdated: bool,
    /// The restored topologies, which the last plan left out until they are activated.
    restored: BTreeSet<TopologyName>,
    /// The sequence number of the latest request for a plan. `covered` is the latest that arrived before the current
    /// plan started.
    requested: u64,
    covered: u64,
    status: PlannerStatus,
    published: PlannerStatus,
}

impl Planner {
    /// Requires a new plan, because a worker's status has changed.
    pub const fn invalidate(&mut self) {
        self.is_outdated = true;
    }

    pub fn request(&mut self, number: u64) {
        self.requested = self.requested.max(number);
    }

    pub fn deadline(&self) -> Option<Duration> {
        match self.phase {
            Phase::Idle => self.backoff.next_due(),
            Phase::RetryAt(at) => Some(at),
            Phase::Computing | Phase::Proposing { .. } => None,
        }
    }

    /// Returns `true` if the caller must [`start`](Self::start) a plan.
    pub fn poll(&mut self, cx: Context<'_>, actions: &mut Vec<Action>) -> bool {
        match self.phase {
            Phase::Idle => {}
            Phase::RetryAt(at) if at <= cx.now => self.is_outdated = true,
            Phase::RetryAt(_) | Phase::Computing | Phase::Proposing { .. } => return false,
        }
        self.catch_up(cx);
        self.covered = self.requested;
        let is_due = std::mem::take(&mut self.is_outdated) | self.backoff.take_due(cx.now);
        if !is_due && self.status.handled != self.covered {
            self.status.handled = self.covered;
            self.publish(actions);
        }
        is_due
    }

    /// Processes the events since the last call.
    fn catch_up(&mut self, cx: Context<'_>) {
        let processed = self.revision.replace(cx.state.revision());
        if processed == self.revision {
            return;
        }
        let Some(Ok(events)) = processed.map(|revision| cx.state.events_since(revision.next())) else {
            self.is_outdated = true;
            return;
        };
        for event in events {
            self.is_outdated |= affects_plans(&event.what, &self.restored);
            self.backoff.observe(&event.what, cx.now);
        }
    }

    pub fn start(&mut self, cx: Context<'_>, workers: Workers, actions: &mut Vec<Action>) {
        self.phase = Phase::Computing;

        let restored = cx.state.topologies().values().filter(|it| it.is_restored());
        self.restored = restored.map(|it| it.name().clone()).collect();

        let input = input(cx.state, &workers, cx.cluster_time);
        actions.push(Action::Plan(Box::new(PlanRequest { input, workers, revision: cx.state.revision() })));
    }

    pub fn planned(&mut self, cx: Context<'_>, checked: CheckedPlan, actions: &mut Vec<Action>) {
        self.status.violations.clone_from(&checked.violations);
        self.status.stuck.clone_from(&checked.plan.stuck);
        self.status.is_provisional = checked.request.workers.values().any(|it| it.status == WorkerStatus::Unreported);
        self.status.blocked.clear();
        if !checked.violations.is_empty() {
            return self.end(cx.now, PlanOutcome::Refused, false, actions);
        }
        if checked.plan.is_empty() {
            return self.end(cx.now, PlanOutcome::Unchanged, false, actions);
        }
        let (commands, again) = self.commands(cx.state, checked, cx.now);
        if commands.is_empty() {
            return self.end(cx.now, PlanOutcome::Unchanged, again, actions);
        }
        self.phase = Phase::Proposing { again };
        self.publish(actions);
        actions.push(Action::Propose(Proposal::independent(Job::Plan, commands)));
    }

    pub fn proposed(&mut self, now: Duration, succeeded: bool, actions: &mut Vec<Action>) {
        let again = !succeeded || matches!(self.phase, Phase::Proposing { again: true });
        self.end(now, if again { PlanOutcome::Stale } else { PlanOutcome::Committed }, again, actions);
    }

    fn end(&mut self, now: Duration, outcome: PlanOutcome, again: bool, actions: &mut Vec<Action>) {
        self.phase = if again { Phase::RetryAt(now + RETRY) } else { Phase::Idle };
        self.status.handled = self.covered;
        self.publish(actions);
        actions.push(Action::PlanEnded(outcome));
    }

    fn publish(&mut self, actions: &mut Vec<Action>) {
        if self.published != self.status {
            self.published = self.status.clone();
            actions.push(Action::PlannerStatus(self.status.clone()));
        }
    }

    /// Returns the commands to propose for a plan, and whether another plan must follow.
    fn commands(&mut self, state: &State, checked: CheckedPlan, now: Duration) -> (Vec<Command>, bool) {
        let CheckedPlan { request: PlanRequest { input, workers, revision }, mut plan, .. } = checked;
        // The rules are checked against the input, so a topology whose placement has changed since needs a new plan.
        let planned = plan.assignments.len();
        plan.assignments.retain(|name, _| !has_moved(state, &input, name));
        let is_incomplete = plan.assignments.len() < planned;
        let mut decisions = order(state, &input, split(state, &input, &workers, plan.assignments));
        decisions.moves.retain(|name, _| !self.backoff.delays(name, now));
        let Decisions { now, moves, interim, again, blocked } = enforce(&input, decisions);
        self.status.blocked = blocked;
        // An interim assignment does not fulfil a request for an even spread.
        let planned_at = if interim { Revision::ZERO } else { revision };
        let assign = (!now.is_empty()).then_some(Command::Assign(Assign { planned_at, assignments: now }));
        let migrate =
            (!moves.is_empty()).then_some(Command::Prepare(Assign { planned_at: revision, assignments: moves }));
        (assign.into_iter().chain(migrate).collect(), again || is_incomplete)
    }
}

/// Returns `true` if a topology's placement has changed since `input` was read, for example by an undone migration.
fn has_moved(state: &State, input: &Input, name: &TopologyName) -> bool {
    let (Some(topology), Some(planned)) = (state.topology(name), input.topologies.get(name)) else { return false };
    let current = prepared(state, name).or(topology.assignment());
    current.map(|it| &it.places) != planned.current.as_ref().map(|it| &it.places)
}

/// Returns `true` if an event may change the planner's output.
fn affects_plans(what: &EventKind, restored: &BTreeSet<TopologyName>) -> bool {
    match what {
        EventKind::TopologyActivated(name) => restored.contains(name),
        EventKind::TopologySubmitted { .. }
        | EventKind::TopologyRebalanced { .. }
        | EventKind::TopologyScaled { .. }
        | EventKind::TopologyForgotten(_)
        | EventKind::TopologyAssigned { placed: 0, unplaced: 0, .. }
        | EventKind::WorkerRegistered { .. }
        | EventKind::WorkerDraining(_)
        | EventKind::WorkerOpened(_)
        | EventKind::WorkerForgotten(_)
        | EventKind::WorkerQuarantined { .. }
        | EventKind::WorkerReleased(_)
        | EventKind::EpochBegun { .. }
        | EventKind::TopologyMoving { to: Some(Advance::Finish | Advance::Undo), .. }
        | EventKind::TopologyUpgrading { to: Some(UpgradeStep::Finish | UpgradeStep::Undo(_)), .. } => true,
        EventKind::TopologyDeactivated(_)
        | EventKind::TopologyKilled { .. }
        | EventKind::TopologyAssigned { .. }
        | EventKind::TopologyMoving { .. }
        | EventKind::TopologyUpgrading { .. }
        | EventKind::WorkerLiveness { .. }
        | EventKind::MasterJoined { .. }
        | EventKind::MasterVote { .. }
        | EventKind::MasterLeft { .. }
        | EventKind::MasterReported { .. }
        | EventKind::Registry(_)
        | EventKind::BlobStored { .. }
        | EventKind::BlobCollected(_)
        | EventKind::BlobLost { .. }
        | EventKind::TokenCreated { .. }
        | EventKind::TokenRevoked { .. }
        | EventKind::LevelRaised(_)
        | EventKind::ClockRewound { .. }
        | EventKind::AutoscalingChanged(_)
        | EventKind::Audited(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rebalance;
    use crate::leader::tests::history::{History, slot, statuses, topology, worker};
    use crate::plan::WorkerStatus;

    fn make(history: &History, workers: &Workers, edit: impl Fn(&mut Input)) -> CheckedPlan {
        let mut input = input(&history.state, workers, history.now);
        edit(&mut input);
        let checked = PlanRequest { input, workers: workers.clone(), revision: history.state.revision() }.run();
        assert_eq!(checked.violations, [""; 0]);
        checked
    }

    /// Applies a plan, and returns `true` if another must follow. Fails if the slot of a live worker is reset.
    fn apply(history: &mut History, workers: &Workers, plan: CheckedPlan) -> bool {
        let places = |history: &History| history.state.topology(&topology("a")).unwrap().assignment().cloned().unwrap();
        let before = places(history);
        let (commands, again) = Planner::default().commands(&history.state, plan, Duration::ZERO);
        commands.into_iter().for_each(|command| history.done(command));
        for (executor, slot) in before.places.iter().filter(|(_, slot)| workers[&slot.worker].status.keeps_executors())
        {
            assert_eq!(places(history).places.get(executor), Some(slot), "{slot} lost {executor} without a migration");
        }
        again
    }

    #[test]
    fn a_plan_from_before_an_undone_migration_resets_no_surviving_slot() {
        use WorkerStatus::{Dead, Open};
        let (mut history, name) = (History::new(1), topology("a"));
        ["w1", "w2"].iter().for_each(|name| history.registers(name, 1, "w:7500"));
        history.submits("a", None);
        let rebalance = |executors| {
            let parallelism = [("count".into(), executors)].into();
            Command::Rebalance(Rebalance { name: topology("a"), parallelism, max_slots: None, evenly: false })
        };
        // Put four tasks in one executor, so that the later rebalance has to split it.
        [4, 1].into_iter().for_each(|executors| history.done(rebalance(executors)));
        history.assigns("a", &[slot("w2", 0), slot("w1", 0)]);
        history.done(rebalance(4));
        let (alive, dead) = (statuses(&[("w1", Open), ("w2", Open)]), statuses(&[("w1", Open), ("w2", Dead)]));
        let plan = make(&history, &alive, |_| {});
        apply(&mut history, &alive, plan);
        let outdated = make(&history, &dead, |_| {});
        let parent = history.state.topology(&name).unwrap().parent();
        history.done(Command::Advance { name: name.clone(), parent, to: Advance::Undo });

        assert!(apply(&mut history, &dead, outdated));
        for again in [true, false] {
            let plan = make(&history, &dead, |_| {});
            assert_eq!(apply(&mut history, &dead, plan), again);
        }
        assert_eq!(prepared(&history.state, &name).unwrap().places.len(), 5, "the executors are split by a migration");
    }

    #[test]
    fn a_lost_executor_that_needs_a_survivors_room_starts_in_a_migration() {
        use WorkerStatus::{Dead, Open};
        let (mut history, name) = (History::new(1), topology("a"));
        ["w1", "w2", "w3"].iter().for_each(|name| history.registers(name, 1, "w:7500"));
        history.submits("a", None);
        history.assigns("a", &[slot("w3", 0), slot("w1", 0)]);
        // Each worker has room for one executor, and the tags send the lost one to the survivor's worker.
        let constrain = |input: &mut Input| {
            let planned = input.topologies.get_mut(&name).unwrap();
            planned.options.hard_memory = true;
            for (component, host) in planned.components.iter_mut().zip(["w1", "w2"]) {
                let target = input.workers.get_mut(&worker(host)).unwrap();
                (target.memory_mib, target.tags, component.tags) = (64, [host.into()].into(), [host.into()].into());
            }
        };
        let workers = statuses(&[("w1", Open), ("w2", Open), ("w3", Dead)]);
        for again in [true, false] {
            let plan = make(&history, &workers, constrain);
            assert_eq!(apply(&mut history, &workers, plan), again);
        }
        let target: Vec<_> = prepared(&history.state, &name).unwrap().places.values().cloned().collect();
        assert_eq!(target, [slot("w1", 0), slot("w2", 0)]);
    }

    #[test]
    fn an_even_spread_stays_pending_after_an_interim_assignment() {
        let mut history = History::new(1);
        let workers =
            statuses(&[("w1", WorkerStatus::Dead), ("w2", WorkerStatus::Draining), ("w3", WorkerStatus::Open)]);
        ["w1", "w2", "w3"].iter().for_each(|name| history.registers(name, 1, "w:7500"));
        history.submits("a", None);
        history.assigns("a", &[slot("w1", 0), slot("w2", 0)]);
        let evenly = Rebalance { name: topology("a"), parallelism: [].into(), max_slots: None, evenly: true };
        history.done(Command::Rebalance(evenly));
        let plan = make(&history, &workers, |_| {});
        let (commands, again) = Planner::default().commands(&history.state, plan, Duration::ZERO);
        assert!(again && matches!(commands[..], [Command::Assign(_)]), "{commands:?}");
        commands.into_iter().for_each(|command| history.done(command));
        assert!(history.state.topology(&topology("a")).unwrap().evenly_since().is_some());
    }

    #[test]
    fn a_plan_that_violates_a_rule_is_reported_and_not_proposed() {
        let mut history = History::new(1);
        history.registers("w1", 1, "w:7500");
        history.submits("a", None);
        let plan = make(&history, &statuses(&[("w1", WorkerStatus::Open)]), |_| {});
        let (mut planner, mut actions) = (Planner::default(), Vec::new());
        let cx = Context { state: &history.state, now: Duration::ZERO, cluster_time: history.now };
        planner.planned(cx, CheckedPlan { violations: vec!["a rule".to_owned()], ..plan }, &mut actions);
        let [Action::PlannerStatus(status), Action::PlanEnded(PlanOutcome::Refused)] = &actions[..] else {
            panic!("{actions:?}")
        };
        assert_eq!(status.violations, ["a rule"]);
    }
}
