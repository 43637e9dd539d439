//! Runs the placement planner when its inputs change, validates the plan and proposes it to Raft.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_control::plan::{self, Input, Plan, WorkerStatus};
use squall_control::{Admin, Advance, Assign, Assignment, Command, Deployed, EventKind, State, Supported, UpgradeStep};
use squall_types::cluster::{ExecutorId, Revision, SlotId, Step, TopologyName, UnixMillis, WorkerName};
use squall_types::codes;
use tokio::sync::watch;
use tokio::time::Instant;

use super::backoff::MigrationBackoff;
use super::decisions::{Blocked, Decisions};
use super::ordering::order;
use super::rules::{allow, fits_alone, held_to_rules};
use crate::api::fault::Answer;
use crate::core::Core;
use crate::leader::handle::PlannerStatus;
use crate::metrics::Kind;
use crate::soft_state::{WorkerView, is_gone};

/// How long after a plan that wasn't decided the next is made.
const AGAIN: Duration = Duration::from_millis(200);

/// Makes plans while this master leads.
pub(crate) struct Planner {
    core: Arc<Core>,
    seen: watch::Receiver<Arc<BTreeMap<WorkerName, WorkerView>>>,
    wants: watch::Receiver<u64>,
    done: watch::Sender<PlannerStatus>,
    began: Instant,
    planning: Planning,
}

/// A plan, and the rules that it breaks, in words.
pub(super) struct CheckedPlan {
    input: Input,
    pub plan: Plan,
    pub broken: Vec<String>,
}

impl CheckedPlan {
    /// Plans.
    pub(super) fn of(input: Input) -> Self {
        let mut plan = plan::plan(&input);
        let broken = allow(&input, &mut plan);
        Self { input, plan, broken }
    }
}

/// What a leader remembers from one plan to the next, and what it makes of them. Times are its own.
#[derive(Debug, Default)]
pub(super) struct Planning {
    backoff: MigrationBackoff,
    /// The first event that no plan has seen; none: everything is to be looked at.
    unseen: Option<Revision>,
    blocked: Vec<Blocked>,
}

impl Planning {
    /// Whether something has happened that plans are made from, or one that was put off is due.
    pub(super) fn is_due(&mut self, state: &State, now: Duration) -> bool {
        let from = self.unseen.replace(state.revision().next());
        let mut due = false;
        match from.map(|from| state.events_since(from)) {
            Some(Ok(events)) => events.for_each(|event| {
                due |= calls_for_a_plan(&event.what);
                heed(&mut self.backoff, &event.what, now);
            }),
            Some(Err(_)) | None => due = true,
        }
        due | self.backoff.are_due(now)
    }

    /// What is proposed of a plan that was made at this revision, and whether another has to follow it.
    pub(super) fn propose(
        &mut self,
        state: &State,
        seen: &BTreeMap<WorkerName, WorkerView>,
        (made, planned_at): (CheckedPlan, Revision),
        now: Duration,
    ) -> (Vec<Command>, bool) {
        let CheckedPlan { input, mut plan, .. } = made;
        // The rules are checked against the input, so a topology whose placement has changed since needs a new plan.
        let planned = plan.assignments.len();
        plan.assignments.retain(|name, _| !is_outdated(state, &input, name));
        let outdated = plan.assignments.len() < planned;
        let mut decisions = order(state, &input, decisions(state, &input, seen, in_line(state, plan.assignments)));
        decisions.moves.retain(|name, _| !self.backoff.holds(name, now));
        // An interim assignment does not fulfil a request for an even spread.
        let answered = if decisions.interim { Revision::ZERO } else { planned_at };
        let Decisions { now, moves, again, blocked, .. } = held_to_rules(&input, decisions);
        self.blocked = blocked;
        let at_once = (!now.is_empty()).then_some(Command::Assign(Assign { planned_at: answered, assignments: now }));
        let moves = (!moves.is_empty()).then_some(Command::Prepare(Assign { planned_at, assignments: moves }));
        (at_once.into_iter().chain(moves).collect(), again || outdated)
    }
}

impl Planner {
    pub(super) fn new(
        core: Arc<Core>,
        seen: watch::Receiver<Arc<BTreeMap<WorkerName, WorkerView>>>,
        wants: watch::Receiver<u64>,
        done: watch::Sender<PlannerStatus>,
    ) -> Self {
        Self { core, seen, wants, done, began: Instant::now(), planning: Planning::default() }
    }

    /// Plans until it is dropped.
    pub(crate) async fn run(mut self) {
        let mut applied = self.core.shared.applied();
        let mut again = false;
        loop {
            let asked = *self.wants.borrow_and_update();
            applied.mark_unchanged();
            let workers_changed = self.seen.has_changed().unwrap_or(false);
            let due = self.planning.is_due(&self.core.read(), self.began.elapsed()) | again;
            again = (workers_changed || due) && self.plan_once().await;
            self.done.send_if_modified(|done| std::mem::replace(&mut done.asked, asked) != asked);
            if again {
                // What stood in the way is gone soon, or this master leads no more.
                tokio::time::sleep(AGAIN).await;
                continue;
            }
            tokio::select! {
                _ = applied.changed() => {}
                _ = self.seen.changed() => self.seen.mark_changed(),
                _ = self.wants.changed() => {}
                () = until(self.planning.backoff.next().map(|next| self.began + next)) => {}
            }
        }
    }

    /// Makes a plan and has it decided. Whether it has to be made again.
    async fn plan_once(&mut self) -> bool {
        let seen = self.seen.borrow_and_update().clone();
        let now = self.core.cluster_time();
        let (input, planned_at) = {
            let state = self.core.read();
            (input(&state, &seen, now), state.revision())
        };
        let made = move || {
            let begun = Instant::now();
            (CheckedPlan::of(input), begun.elapsed())
        };
        let (made, took) = self.core.env.aside(made).await;
        self.core.metrics.plan_seconds.observe(took.as_secs_f64());
        let is_broken = !made.broken.is_empty();
        for rule in &made.broken {
            tracing::error!(code = %codes::PLAN_BREAKS_RULES, "rejected a plan that violates a placement rule: {rule}");
        }
        self.done.send_if_modified(|done| {
            let same = done.broken == made.broken && done.stuck == made.plan.stuck;
            (done.broken, done.stuck) = (made.broken.clone(), made.plan.stuck.clone());
            !same
        });
        let became = |kind| self.core.metrics.plans.get_or_create(&Kind { kind }).inc();
        if made.plan.is_empty() {
            self.done.send_modify(|done| done.blocked.clear());
            became(if is_broken { "refused" } else { "unchanged" });
            return false;
        }
        let now = self.began.elapsed();
        let (commands, mut again) = self.planning.propose(&self.core.read(), &seen, (made, planned_at), now);
        self.done.send_modify(|done| done.blocked.clone_from(&self.planning.blocked));
        let decided = !commands.is_empty();
        for command in commands {
            again |= self.decide(command).await.is_err();
        }
        became(if !decided {
            "unchanged"
        } else if again {
            "stale"
        } else {
            "committed"
        });
        again
    }

    async fn decide(&self, command: Command) -> Answer<()> {
        let decided = self.core.decide(self.core.own(), command).await;
        if let Err(fault) = &decided {
            let failure = fault.failure();
            tracing::debug!(code = %failure.code, "cannot commit a plan: {}", failure.cause);
        }
        decided.map(|_| ())
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// What an event says of moves that couldn't be prepared.
fn heed(backoff: &mut MigrationBackoff, what: &EventKind, now: Duration) {
    match what {
        EventKind::TopologyMoving { name, to: Some(Advance::Undo), .. } => backoff.undone(name, now),
        EventKind::TopologyMoving { name, to: Some(Advance::Switch), .. }
        | EventKind::TopologySubmitted { name, .. }
        | EventKind::TopologyRebalanced { name, .. }
        | EventKind::TopologyForgotten(name) => backoff.forget(name),
        // An operator waits for it.
        EventKind::WorkerDraining(_) => backoff.forget_all(),
        _ => {}
    }
}

/// Whether plans may come out otherwise after this.
const fn calls_for_a_plan(what: &EventKind) -> bool {
    match what {
        EventKind::TopologySubmitted { .. }
        | EventKind::TopologyRebalanced { .. }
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
        EventKind::TopologyActivated(_)
        | EventKind::TopologyDeactivated(_)
        | EventKind::TopologyKilled { .. }
        | EventKind::TopologyAssigned { .. }
        | EventKind::TopologyMoving { .. }
        | EventKind::TopologyUpgrading { .. }
        | EventKind::WorkerFate { .. }
        | EventKind::MasterJoined { .. }
        | EventKind::MasterVote { .. }
        | EventKind::MasterLeft { .. }
        | EventKind::MasterReported { .. }
        | EventKind::BlobStored { .. }
        | EventKind::BlobCollected(_)
        | EventKind::BlobLost { .. }
        | EventKind::TokenCreated { .. }
        | EventKind::TokenRevoked { .. }
        | EventKind::LevelRaised(_)
        | EventKind::ClockRewound { .. }
        | EventKind::Audited(_) => false,
    }
}

/// Returns `true` if a topology's placement has changed since `input` was read, for example by an undone migration.
fn is_outdated(state: &State, input: &Input, name: &TopologyName) -> bool {
    let (Some(topology), Some(planned)) = (state.topology(name), input.topologies.get(name)) else { return false };
    let now = prepared(state, name).or(topology.assignment());
    now.map(|it| &it.places) != planned.current.as_ref().map(|it| &it.places)
}

/// Returns the target of a topology's migration, while it is being prepared.
fn prepared<'s>(state: &'s State, name: &TopologyName) -> Option<&'s Arc<Assignment>> {
    state.change(name).filter(|change| change.step == Step::Prepare).map(|change| &change.other)
}

/// Splits a plan: lost executors are reassigned at once, and running ones migrate.
///
/// Invariant: failover never reassigns a surviving executor, because its slot would restart and lose its keyed state.
fn decisions(
    state: &State,
    input: &Input,
    seen: &BTreeMap<WorkerName, WorkerView>,
    assignments: BTreeMap<TopologyName, Assignment>,
) -> Decisions {
    let mut decisions = Decisions::default();
    let is_gone = |slot: &SlotId| seen.get(&slot.worker).is_some_and(|it| is_gone(it, slot));
    // What stands beside a topology stays where it is, or its upgrade is undone.
    for (name, goal) in assignments.into_iter().filter(|(name, _)| !name.is_beside()) {
        let topology = state.topology(&name);
        let current = topology.and_then(Deployed::assignment).cloned();
        let step = state.change(&name).map(|change| change.step);
        let movable = current.filter(|current| {
            state.level() >= Supported::MOVES && topology.is_some_and(|it| is_same_tasks(it, current, &goal))
        });
        let (Some(topology), Some(current)) = (topology, movable) else {
            decisions.now.insert(name, goal);
            continue;
        };
        // What is being prepared is undone first, if it can't be.
        if step == Some(Step::Prepare) {
            continue;
        }
        let lives = |executor: &ExecutorId| current.places.get(executor).filter(|slot| !is_gone(slot));
        let all = || current.places.keys().chain(current.unplaced.keys());
        let same = all().all(|it| goal.has(it));
        let moves = !same || all().any(|it| lives(it).is_some_and(|slot| goal.places.get(it) != Some(slot)));
        let lost = match same {
            true => all().any(|it| lives(it).is_none() && goal.places.get(it) != current.places.get(it)),
            // Until others take their tasks, executors are those of before.
            false => state.level() >= Supported::TASKS_STAY && current.places.values().any(&is_gone),
        };
        if !moves {
            decisions.now.insert(name, goal);
            continue;
        }
        let checked = topology.shape().checked();
        let nowhere = Assignment { places: BTreeMap::new(), ..goal.clone() };
        // Lost executors that fit only once the survivors have moved stay unplaced, and start in that migration.
        let unplaced = || current.places.values().any(&is_gone).then(|| current.regained(checked, &nowhere, lives));
        let restarted =
            || Some(current.regained(checked, &goal, lives)).filter(|it| fits_alone(input, &name, it).is_ok());
        if let Some(interim) = lost.then(|| restarted().or_else(unplaced)).flatten() {
            decisions.again |= step.is_none();
            decisions.interim = true;
            decisions.now.insert(name, interim);
        } else if step.is_none() && state.beside(&name).is_none() {
            decisions.moves.insert(name, goal);
        }
    }
    decisions
}

/// Whether the executors of two assignments run the same tasks, dealt otherwise at the most: then they may move while they run.
pub(crate) fn is_same_tasks(topology: &Deployed, current: &Assignment, goal: &Assignment) -> bool {
    let checked = topology.shape().checked();
    let mut executors = current.places.keys().chain(current.unplaced.keys()).collect::<Vec<_>>();
    executors.sort();
    let within = executors.iter().all(|it| {
        let component = checked.component_of(it.first);
        component.is_some() && component == checked.component_of(it.last)
    });
    let first = executors.first().is_some_and(|it| it.first.get() == 1);
    let last = executors.last().is_some_and(|it| it.last.get() == checked.task_count());
    current.topology == goal.topology && within && first && last
}

/// Assignments that follow those which the state has: the first of a topology follows the last of its namesake that was forgotten, and one
/// that was made from what is being prepared the step that prepares it.
fn in_line(state: &State, mut assignments: BTreeMap<TopologyName, Assignment>) -> BTreeMap<TopologyName, Assignment> {
    for (name, assignment) in &mut assignments {
        if let Some(topology) = state.topology(name) {
            assignment.parent = topology.parent();
            assignment.version = topology.parent().next();
        }
    }
    assignments
}

/// What a plan is made from: what was decided, and how workers are.
pub(crate) fn input(state: &State, seen: &BTreeMap<WorkerName, WorkerView>, now: UnixMillis) -> Input {
    let workers =
        state.workers().iter().map(|(name, worker)| (name.clone(), planned_worker(worker, seen.get(name), now)));
    let topologies =
        state.topologies().iter().map(|(name, topology)| (name.clone(), planned_topology(state, topology)));
    let mut topologies: BTreeMap<TopologyName, _> = topologies.collect();
    for (name, beside) in state.upgrades() {
        stand_beside(&mut topologies, name, planned_as_it_is(beside.other()));
    }
    let mut input = Input { workers: workers.collect(), topologies };
    crate::platforms::tag_workers(&mut input);
    input
}

/// Puts a version of a topology beside it: as another topology, with slots of its own, from which all keep away that keep away from the one.
pub(crate) fn stand_beside(
    topologies: &mut BTreeMap<TopologyName, plan::Topology>,
    name: &TopologyName,
    version: plan::Topology,
) {
    for topology in topologies.values_mut() {
        if topology.options.anti_affinity.contains(name) {
            topology.options.anti_affinity.insert(name.beside());
        }
    }
    topologies.insert(name.beside(), version);
}

fn planned_worker(worker: &squall_control::Worker, seen: Option<&WorkerView>, now: UnixMillis) -> plan::Worker {
    let registration = &worker.registration;
    plan::Worker {
        slots: registration.slots,
        cpu_percent: registration.capacity.cpu_percent.into(),
        memory_mib: registration.capacity.memory_mib,
        tags: registration.tags.iter().map(ToString::to_string).collect(),
        zone: registration.zone.to_string(),
        standing: standing(worker, seen, now),
        lost: seen.map(|seen| seen.lost.clone()).unwrap_or_default(),
        kept: seen.map(|seen| seen.kept.clone()).unwrap_or_default(),
    }
}

/// Workers as the leader sees them, each standing as was decided about it.
pub(super) fn as_decided(
    state: &State,
    mut seen: BTreeMap<WorkerName, WorkerView>,
    now: UnixMillis,
) -> BTreeMap<WorkerName, WorkerView> {
    for (name, seen) in &mut seen {
        if let Some(worker) = state.worker(name) {
            seen.standing = standing(worker, Some(seen), now);
        }
    }
    seen
}

/// How a worker stands: how it is comes first, then what was decided about it.
fn standing(worker: &squall_control::Worker, seen: Option<&WorkerView>, now: UnixMillis) -> WorkerStatus {
    let is = seen.map_or(WorkerStatus::Unheard, |seen| seen.standing);
    let leaving = seen.is_some_and(|seen| seen.leaving);
    match (is, worker.admin) {
        (WorkerStatus::Open | WorkerStatus::Quarantined, Admin::Draining) => WorkerStatus::Draining,
        (WorkerStatus::Open | WorkerStatus::Quarantined, Admin::Open) if leaving => WorkerStatus::Draining,
        (WorkerStatus::Open, Admin::Open) if worker.quarantine.is_some_and(|it| now < it.until) => {
            WorkerStatus::Quarantined
        }
        (is, _) => is,
    }
}

fn planned_topology(state: &State, topology: &Deployed) -> plan::Topology {
    let mut planned = planned_as_it_is(topology);
    planned.evenly = topology.evenly_since().is_some();
    if topology.is_finished() {
        planned.components.clear();
    }
    // What is being prepared is as good as done: whoever plans goes on from there.
    if let Some(target) = prepared(state, topology.name()) {
        planned.current = Some((**target).clone());
        planned.evenly = false;
    }
    planned
}

/// A version of a topology, where it is.
pub(crate) fn planned_as_it_is(topology: &Deployed) -> plan::Topology {
    let options = topology.options();
    let options = plan::Options {
        max_slots: options.max_slots.unwrap_or(0),
        anti_affinity: options.anti_affinity.clone(),
        hard_cpu: options.hard_cpu,
        hard_memory: options.hard_memory,
    };
    let mut planned = plan::Topology::new(topology.shape().checked(), topology.current().version, options);
    planned.current = topology.assignment().map(|it| (**it).clone());
    if let Some(platform) = topology.shape().platform() {
        planned.components.iter_mut().for_each(|component| _ = component.tags.insert(platform.tag()));
    }
    planned
}

#[cfg(test)]
mod tests {
    use squall_control::Rebalance;

    use super::*;
    use crate::testing::{History, slot, topology, worker};

    type Seen = BTreeMap<WorkerName, WorkerView>;

    fn seen(standings: &[(&str, WorkerStatus)]) -> Seen {
        let view = |standing| WorkerView {
            standing,
            silent: Duration::ZERO,
            lost: [].into(),
            kept: [].into(),
            leaving: false,
        };
        standings.iter().map(|(name, standing)| (worker(name), view(*standing))).collect()
    }

    fn make(history: &History, seen: &Seen, edit: impl Fn(&mut Input)) -> (CheckedPlan, Revision) {
        let mut input = input(&history.state, seen, history.now);
        edit(&mut input);
        let made = CheckedPlan::of(input);
        assert_eq!(made.broken, [""; 0]);
        (made, history.state.revision())
    }

    /// Applies a plan, and returns `true` if another must follow. Fails if the slot of a live worker is reset.
    fn apply(history: &mut History, seen: &Seen, made: (CheckedPlan, Revision)) -> bool {
        let places = |history: &History| history.state.topology(&topology("a")).unwrap().assignment().cloned().unwrap();
        let before = places(history);
        let (commands, again) = Planning::default().propose(&history.state, seen, made, Duration::ZERO);
        commands.into_iter().for_each(|command| history.done(command));
        for (executor, slot) in before.places.iter().filter(|(_, slot)| seen[&slot.worker].standing.keeps()) {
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
        // Four tasks in one executor, which the second rebalance splits.
        [4, 1].into_iter().for_each(|executors| history.done(rebalance(executors)));
        history.assigns("a", &[slot("w2", 0), slot("w1", 0)]);
        history.done(rebalance(4));
        let (alive, dead) = (seen(&[("w1", Open), ("w2", Open)]), seen(&[("w1", Open), ("w2", Dead)]));
        let made = make(&history, &alive, |_| {});
        apply(&mut history, &alive, made);
        let outdated = make(&history, &dead, |_| {});
        let parent = history.state.topology(&name).unwrap().parent();
        history.done(Command::Advance { name: name.clone(), parent, to: Advance::Undo });

        assert!(apply(&mut history, &dead, outdated));
        for again in [true, false] {
            let made = make(&history, &dead, |_| {});
            assert_eq!(apply(&mut history, &dead, made), again);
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
        let seen = seen(&[("w1", Open), ("w2", Open), ("w3", Dead)]);
        for again in [true, false] {
            let made = make(&history, &seen, constrain);
            assert_eq!(apply(&mut history, &seen, made), again);
        }
        let target: Vec<_> = prepared(&history.state, &name).unwrap().places.values().cloned().collect();
        assert_eq!(target, [slot("w1", 0), slot("w2", 0)]);
    }

    #[test]
    fn an_even_spread_is_still_to_come_once_only_what_was_lost_has_come_up() {
        let mut history = History::new(1);
        let standings = [("w1", WorkerStatus::Dead), ("w2", WorkerStatus::Draining), ("w3", WorkerStatus::Open)];
        let seen = BTreeMap::from(standings.map(|(name, standing)| {
            history.registers(name, 1, &format!("{name}:7500"));
            (
                worker(name),
                WorkerView { standing, silent: Duration::ZERO, lost: [].into(), kept: [].into(), leaving: false },
            )
        }));
        history.submits("a", None);
        history.assigns("a", &[slot("w1", 0), slot("w2", 0)]);
        let evenly = Rebalance { name: topology("a"), parallelism: BTreeMap::new(), max_slots: None, evenly: true };
        history.done(Command::Rebalance(evenly));
        let made = (CheckedPlan::of(input(&history.state, &seen, UnixMillis::new(0))), history.state.revision());
        let (commands, again) = Planning::default().propose(&history.state, &seen, made, Duration::ZERO);
        assert!(again && matches!(commands[..], [Command::Assign(_)]), "{commands:?}");
        commands.into_iter().for_each(|command| history.done(command));
        assert!(history.state.topology(&topology("a")).unwrap().evenly_since().is_some());
    }
}
