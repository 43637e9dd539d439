//! Advances live migrations as slots report each step complete.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::{AssignmentVersion, SlotId, Step, TopologyName};

use super::protocol::Context;
use super::reports::{SlotReport, SlotReports, SlotState};
use super::workers::{Workers, is_lost};
use super::{kills, losses};
use crate::{Advance, Assignment, Command, Migration};

/// The time that slots have to prepare.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time without transfer progress after which a migration ends, if a source slot is dead and all others are done.
const DEAD_SOURCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time without transfer progress after which a migration ends while a live source slot is not done. That slot then
/// restarts.
///
/// The limit allows 10 s for tuple trees to finish before the transfer, and 1 s more for retained tuples.
const LIVE_SOURCE_TIMEOUT: Duration = Duration::from_secs(15);

/// This leader's record of a migration's current step.
#[derive(Clone, Debug)]
struct StepProgress {
    version: AssignmentVersion,
    since: Duration,
    /// The incarnation of each slot when it first reported this step. Earlier reports are ignored, because they may
    /// come from a process that is stopping.
    incarnations: BTreeMap<SlotId, u64>,
    /// The total transfer progress, and the time at which it last changed. Tracked only after a source slot has died.
    last_transfer: Option<(u64, Duration)>,
}

/// The migrations in progress.
#[derive(Debug, Default)]
pub(super) struct Migrations(BTreeMap<TopologyName, StepProgress>);

/// A migration and the status of its slots.
struct MigrationView<'a> {
    migration: &'a Migration,
    current: &'a Assignment,
    killed: bool,
    report: &'a dyn Fn(&SlotId) -> Option<SlotProgress>,
    is_lost: &'a dyn Fn(&SlotId) -> bool,
}

/// A slot's latest reported progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SlotProgress {
    incarnation: u64,
    /// The newest assignment that the slot knows, or zero while its process is stopping.
    known_version: AssignmentVersion,
    done: AssignmentVersion,
    transferred: u64,
    lifecycle_busy: bool,
}

impl SlotProgress {
    fn of(report: &SlotReport) -> Self {
        let SlotReport { incarnation, done_version: done, transferred, lifecycle_busy, .. } = *report;
        let known_version =
            if report.state == SlotState::Stopping { AssignmentVersion::ZERO } else { report.assignment_version };
        Self { incarnation, known_version, done, transferred, lifecycle_busy }
    }
}

/// Postpones the start of a step, so that its `limit` does not expire while a slot is busy at `now`.
///
/// A busy slot enforces the topology's own deadlines on user code. The extra margin gives peers time to connect once
/// that code has returned.
pub(super) fn extend(since: Duration, limit: Duration, now: Duration) -> Duration {
    const MARGIN: Duration = Duration::from_secs(5);
    since.max((now + MARGIN).saturating_sub(limit))
}

impl Migrations {
    /// Returns the steps that are due. Each follows the losses of state that it causes, because the next leader cannot
    /// find the losses of a migration that has ended.
    pub fn steps(&mut self, cx: Context<'_>, workers: &Workers, reports: &SlotReports) -> Vec<Vec<Command>> {
        self.0.retain(|name, _| cx.state.migration(name).is_some());
        let step = |(name, migration): (&TopologyName, &Migration)| {
            let topology = cx.state.topology(name)?;
            let (current, killed) = (topology.assignment()?, kills::is_killed(topology));
            let report = |slot: &SlotId| reports.of(slot, name).map(SlotProgress::of);
            let is_lost = |slot: &SlotId| is_lost(workers, slot);
            let view = MigrationView { migration, current, killed, report: &report, is_lost: &is_lost };
            let to = self.next(name, &view, cx.now)?;

            let mut commands = Vec::new();
            if to == Advance::Finish {
                // Consider only live workers. The losses on a dead worker were recorded when it died.
                let is_alive = |slot: &SlotId| workers.get(&slot.worker).is_none_or(|it| it.status.keeps_executors());
                commands.extend(losses::of_migration(cx.state, name, reports, is_alive));
            }
            commands.push(Command::Advance { name: name.clone(), parent: current.version, to });
            Some(commands)
        };
        cx.state.migrations().filter_map(step).collect()
    }

    /// Returns a migration's next step, if one is due.
    fn next(&mut self, name: &TopologyName, view: &MigrationView<'_>, now: Duration) -> Option<Advance> {
        let MigrationView { migration, current, killed, report, is_lost } = view;
        let version = current.version;
        let fresh = || StepProgress { version, since: now, incarnations: BTreeMap::new(), last_transfer: None };
        let progress = self.0.entry(name.clone()).or_insert_with(fresh);
        if progress.version != version {
            *progress = fresh();
        }
        let slots: BTreeSet<&SlotId> = current.places.values().chain(migration.other.places.values()).collect();
        let is_done = |slot: &SlotId| report(slot).is_some_and(|it| it.done >= version);
        match migration.step {
            Step::Prepare => {
                let mut has_failed = *killed;
                for slot in slots.iter().copied() {
                    has_failed |= is_lost(slot);
                    let Some(it) = report(slot).filter(|it| it.incarnation > 0 && it.known_version >= version) else {
                        continue;
                    };
                    has_failed |=
                        *progress.incarnations.entry(slot.clone()).or_insert(it.incarnation) != it.incarnation;
                    if it.lifecycle_busy {
                        progress.since = extend(progress.since, PREPARE_TIMEOUT, now);
                    }
                }
                if has_failed || now.saturating_sub(progress.since) >= PREPARE_TIMEOUT {
                    return Some(Advance::Undo);
                }
                slots.into_iter().all(is_done).then_some(Advance::Switch)
            }
            Step::Switch => {
                let is_settled = |slot: &SlotId| is_lost(slot) || is_done(slot);
                if slots.iter().copied().all(is_settled) {
                    return Some(Advance::Finish);
                }
                if !migration.other.places.values().any(is_lost) {
                    return None;
                }
                let mut sources =
                    migration.other.places.iter().filter(|(it, slot)| current.places.get(*it) != Some(*slot));
                let timeout =
                    if sources.all(|(_, slot)| is_settled(slot)) { DEAD_SOURCE_TIMEOUT } else { LIVE_SOURCE_TIMEOUT };
                // Live slots may transfer for as long as they make progress.
                let total =
                    slots.into_iter().filter_map(|slot| Some(report(slot)?.transferred)).fold(0, u64::wrapping_add);
                match progress.last_transfer {
                    Some((before, since)) if before == total => {
                        (now.saturating_sub(since) >= timeout).then_some(Advance::Finish)
                    }
                    _ => {
                        progress.last_transfer = Some((total, now));
                        None
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use squall_types::TaskId;
    use squall_types::cluster::{ExecutorId, TopologyVersion};

    use super::*;

    fn slot(number: u16) -> SlotId {
        SlotId { worker: "w".parse().unwrap(), number }
    }

    fn assignment(version: u64, slots: &[u16]) -> Assignment {
        let executor = |number: u16| ExecutorId { first: TaskId::new(number), last: TaskId::new(number) };
        Assignment {
            version: AssignmentVersion::new(version),
            parent: AssignmentVersion::new(version - 1),
            topology: TopologyVersion::new(1),
            places: (1..).zip(slots).map(|(number, at)| (executor(number), slot(*at))).collect(),
            unplaced: BTreeMap::new(),
        }
    }

    /// The report of each slot, by slot number: its incarnation, completed version and transfer progress.
    type Slots = BTreeMap<u16, (u64, u64, u64)>;

    struct World {
        moves: Migrations,
        step: Step,
        reports: Slots,
        lost: Vec<u16>,
        /// Slots whose process does not know the step.
        unaware: Vec<u16>,
        busy: bool,
        killed: bool,
    }

    impl World {
        fn at(step: Step) -> Self {
            Self {
                moves: Migrations::default(),
                step,
                reports: [(0, (1, 4, 0)), (1, (1, 4, 0))].into(),
                lost: Vec::new(),
                unaware: Vec::new(),
                busy: false,
                killed: false,
            }
        }

        /// Returns the next step of a migration in which one executor moves from slot 0 to slot 1 in assignment 5.
        fn next(&mut self, seconds: u64) -> Option<Advance> {
            let (now, other) = match self.step {
                Step::Prepare => (assignment(5, &[0]), assignment(5, &[1])),
                Step::Switch => (assignment(5, &[1]), assignment(4, &[0])),
            };
            let change = Migration { step: self.step, other: Arc::new(other) };
            let report = |slot: &SlotId| {
                let (incarnation, done, transferred) = *self.reports.get(&slot.number)?;
                let known_version = if self.unaware.contains(&slot.number) { 4 } else { 5 };
                let (known_version, done) = (AssignmentVersion::new(known_version), AssignmentVersion::new(done));
                Some(SlotProgress { incarnation, known_version, done, transferred, lifecycle_busy: self.busy })
            };
            let lost = |slot: &SlotId| self.lost.contains(&slot.number);
            let view = MigrationView {
                migration: &change,
                current: &now,
                killed: self.killed,
                report: &report,
                is_lost: &lost,
            };
            self.moves.next(&"t".parse().unwrap(), &view, Duration::from_secs(seconds))
        }

        fn done(&mut self, slots: &[u16]) {
            for number in slots {
                self.reports.entry(*number).or_insert((1, 0, 0)).1 = 5;
            }
        }
    }

    #[test]
    fn preparation_is_not_undone_while_a_component_is_within_its_deadline() {
        let mut world = World::at(Step::Prepare);
        world.busy = true;
        assert_eq!([0, 35, 100].map(|at| world.next(at)), [None, None, None]);
        world.busy = false;
        assert_eq!([104, 105].map(|at| world.next(at)), [None, Some(Advance::Undo)]);
    }

    #[test]
    fn a_migration_advances_once_all_slots_have_completed_the_step() {
        for (step, next) in [(Step::Prepare, Advance::Switch), (Step::Switch, Advance::Finish)] {
            let mut world = World::at(step);
            assert_eq!(world.next(0), None);
            world.done(&[0]);
            assert_eq!(world.next(1), None);
            world.done(&[1]);
            assert_eq!(world.next(2), Some(next));
        }
    }

    #[test]
    fn a_preparation_that_times_out_or_loses_a_slot_is_undone() {
        let mut late = World::at(Step::Prepare);
        assert_eq!((late.next(10), late.next(39), late.next(40)), (None, None, Some(Advance::Undo)));
        let mut again = World::at(Step::Prepare);
        again.next(0);
        again.reports.insert(0, (2, 5, 0));
        again.done(&[1]);
        assert_eq!(again.next(1), Some(Advance::Undo), "a slot has restarted");
        let mut dead = World::at(Step::Prepare);
        dead.lost.push(1);
        assert_eq!(dead.next(0), Some(Advance::Undo));
        let mut killed = World::at(Step::Prepare);
        killed.killed = true;
        assert_eq!(killed.next(0), Some(Advance::Undo));
    }

    #[test]
    fn a_slot_that_is_starting_does_not_count_as_restarted() {
        let mut world = World::at(Step::Prepare);
        world.reports.remove(&1);
        assert_eq!(world.next(0), None);
        world.reports.insert(1, (0, 0, 0));
        assert_eq!(world.next(1), None);
        world.reports.insert(1, (7, 0, 0));
        assert_eq!(world.next(2), None);
        world.done(&[0, 1]);
        assert_eq!(world.next(3), Some(Advance::Switch));
    }

    #[test]
    fn an_earlier_process_that_is_still_stopping_does_not_count_as_a_restart() {
        let mut world = World::at(Step::Prepare);
        world.unaware.push(1);
        assert_eq!(world.next(0), None);
        world.reports.insert(1, (2, 0, 0));
        world.unaware.clear();
        assert_eq!(world.next(1), None);
        world.done(&[0, 1]);
        assert_eq!(world.next(2), Some(Advance::Switch));
        let ending = SlotReport {
            assignment_version: AssignmentVersion::new(5),
            state: SlotState::Stopping,
            ..Default::default()
        };
        assert_eq!(SlotProgress::of(&ending).known_version, AssignmentVersion::ZERO);
    }

    #[test]
    fn after_the_switch_a_migration_is_never_undone() {
        let mut world = World::at(Step::Switch);
        world.killed = true;
        assert_eq!(world.next(100), None);
        world.reports.insert(0, (2, 4, 0));
        assert_eq!(world.next(101), None, "the restarted source must still complete the step");
        world.lost.push(0);
        assert_eq!((world.next(102), world.next(103), world.next(104)), (None, None, Some(Advance::Finish)));
        let mut receiver = World::at(Step::Switch);
        receiver.lost.push(1);
        receiver.done(&[0]);
        assert_eq!(receiver.next(0), Some(Advance::Finish), "the planner reassigns its executors");
    }

    #[test]
    fn a_live_source_has_time_to_transfer_although_another_is_dead() {
        let change = Migration { step: Step::Switch, other: Arc::new(assignment(4, &[0, 1, 3])) };
        let (now, mut moves) = (assignment(5, &[2, 2, 3]), Migrations::default());
        let lost = |slot: &SlotId| slot.number == 0;
        let mut next = |sent: bool, seconds| {
            let done = |slot: &SlotId| AssignmentVersion::new(if sent && slot.number == 1 { 5 } else { 4 });
            let report = |slot: &SlotId| {
                Some(SlotProgress {
                    incarnation: 1,
                    known_version: now.version,
                    done: done(slot),
                    transferred: 0,
                    lifecycle_busy: false,
                })
            };
            let view =
                MigrationView { migration: &change, current: &now, killed: false, report: &report, is_lost: &lost };
            moves.next(&"t".parse().unwrap(), &view, Duration::from_secs(seconds))
        };
        assert_eq!((next(false, 10), next(false, 24)), (None, None));
        assert_eq!((next(true, 11), next(true, 12)), (None, Some(Advance::Finish)));
        assert_eq!(next(false, 25), Some(Advance::Finish), "the wait is limited");
    }

    #[test]
    fn a_transfer_that_makes_progress_continues_although_a_source_is_dead() {
        let mut world = World::at(Step::Switch);
        world.lost.push(0);
        for second in 0..60 {
            world.reports.insert(1, (1, 4, second));
            assert_eq!(world.next(second), None);
        }
        assert_eq!((world.next(60), world.next(61)), (None, Some(Advance::Finish)), "no progress for two seconds");
        let mut world = World::at(Step::Switch);
        world.lost.push(0);
        world.done(&[1]);
        assert_eq!(world.next(0), Some(Advance::Finish), "no slot is waiting");
    }

    #[test]
    fn a_new_step_resets_the_timeout_and_the_incarnations() {
        let mut world = World::at(Step::Prepare);
        world.next(0);
        world.moves.0.values_mut().for_each(|progress| progress.version = AssignmentVersion::new(4));
        world.reports.insert(0, (9, 4, 0));
        assert_eq!((world.next(29), world.next(58), world.next(59)), (None, None, Some(Advance::Undo)));
    }
}
