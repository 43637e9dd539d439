//! Advances live migrations as slots report each step complete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall_control::{Advance, Assignment, Change, Command, Lifecycle, State};
use squall_proto::v1;
use squall_types::cluster::{AssignmentVersion, SlotId, Step, TopologyName};
use tokio::time::{Instant, MissedTickBehavior};

use super::losses;
use super::wait::until;
use crate::core::Core;
use crate::leader::handle::LeaderHandle;
use crate::soft_state::{View, is_gone};

/// How often steps are looked at, while there are changes.
const ROUND: Duration = Duration::from_millis(25);
/// How long a change may be prepared.
const PREPARED_IN: Duration = Duration::from_secs(30);
/// How long nothing may be handed over, once one that does is dead and all others have, before whoever waits for it is told that it is.
const DEAD_GIVER: Duration = Duration::from_secs(2);
/// The same while others have yet to hand over: before they do, trees may take 10 s, and kept tuples one more. Who hasn't by then begins anew.
const OTHER_GIVERS: Duration = Duration::from_secs(15);

/// This leader's record of a migration's current step.
#[derive(Clone, Debug)]
struct StepProgress {
    version: AssignmentVersion,
    since: Duration,
    /// The lives in which slots were when they first knew of this step. One that doesn't may be a process of before, which is still ending.
    lives: BTreeMap<SlotId, u64>,
    /// Since one that hands over is dead: how much had been handed over when that was last seen to go on, and when that was.
    dead_since: Option<(u64, Duration)>,
}

/// The migrations in progress.
#[derive(Debug, Default)]
pub(super) struct Migrations(BTreeMap<TopologyName, StepProgress>);

/// A migration and the status of its slots.
struct MigrationView<'a> {
    change: &'a Change,
    now: &'a Assignment,
    killed: bool,
    said: &'a dyn Fn(&SlotId) -> Option<SlotProgress>,
    /// Whether a slot's worker is gone, or its process with nobody left to start it again.
    gone: &'a dyn Fn(&SlotId) -> bool,
}

/// A slot's latest reported progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SlotProgress {
    life: u64,
    /// The newest assignment that it knows; none, while its process ends.
    knows: AssignmentVersion,
    /// The newest assignment whose step it has taken.
    done: AssignmentVersion,
    /// Grows with all that it hands over, or is handed.
    handed: u64,
    /// A component is being prepared or cleaned up, within its deadline.
    lifecycle_busy: bool,
}

impl SlotProgress {
    fn of(report: &v1::SlotReport) -> Self {
        let v1::SlotReport { incarnation, assignment_version, done_version, handed, .. } = *report;
        let knows = if report.state() == v1::SlotState::Stopping { 0 } else { assignment_version };
        let (knows, done) = (AssignmentVersion::new(knows), AssignmentVersion::new(done_version));
        Self { life: incarnation, knows, done, handed, lifecycle_busy: report.lifecycle_busy }
    }
}

/// Moves the start of a step forward, so that its `limit` does not pass while a slot is busy at `at`.
///
/// Slots apply the topology's deadlines to user code. The margin lets peers connect once that code has returned.
pub(super) fn extend(since: Duration, limit: Duration, at: Duration) -> Duration {
    const MARGIN: Duration = Duration::from_secs(5);
    since.max((at + MARGIN).saturating_sub(limit))
}

impl Migrations {
    /// What becomes of a change now, if anything does.
    fn next(&mut self, name: &TopologyName, seeing: &MigrationView<'_>, at: Duration) -> Option<Advance> {
        let MigrationView { change, now, killed, said, gone } = seeing;
        let fresh = || StepProgress { version: now.version, since: at, lives: BTreeMap::new(), dead_since: None };
        let watched = self.0.entry(name.clone()).or_insert_with(fresh);
        if watched.version != now.version {
            *watched = fresh();
        }
        let slots = now.places.values().chain(change.other.places.values());
        let done = |slot: &SlotId| said(slot).is_some_and(|said| said.done >= now.version);
        match change.step {
            Step::Prepare => {
                let mut lost = false;
                let mut ready = true;
                for slot in slots {
                    let knowing = said(slot).filter(|said| said.life > 0 && said.knows >= now.version);
                    let is_another =
                        |said: SlotProgress| *watched.lives.entry(slot.clone()).or_insert(said.life) != said.life;
                    lost |= gone(slot) || knowing.is_some_and(is_another);
                    ready &= done(slot);
                    if knowing.is_some_and(|said| said.lifecycle_busy) {
                        watched.since = extend(watched.since, PREPARED_IN, at);
                    }
                }
                if lost || *killed || at.saturating_sub(watched.since) >= PREPARED_IN {
                    return Some(Advance::Undo);
                }
                ready.then_some(Advance::Switch)
            }
            Step::Switch => {
                if slots.clone().all(|slot| gone(slot) || done(slot)) {
                    return Some(Advance::Finish);
                }
                if !change.other.places.values().any(gone) {
                    return None;
                }
                let mut givers = change.other.places.iter().filter(|(it, slot)| now.places.get(*it) != Some(*slot));
                let patience = if givers.all(|(_, slot)| gone(slot) || done(slot)) { DEAD_GIVER } else { OTHER_GIVERS };
                // Others hand over what they have for as long as that goes on.
                let slots: BTreeSet<&SlotId> = slots.collect();
                let handed = slots.into_iter().filter_map(|slot| Some(said(slot)?.handed)).fold(0, u64::wrapping_add);
                match watched.dead_since {
                    Some((before, since)) if before == handed => {
                        (at.saturating_sub(since) >= patience).then_some(Advance::Finish)
                    }
                    _ => {
                        watched.dead_since = Some((handed, at));
                        None
                    }
                }
            }
        }
    }
}

/// Has changes go on until it is dropped.
pub(crate) async fn run(core: Arc<Core>, leading: Arc<LeaderHandle>) {
    let (began, mut moves) = (Instant::now(), Migrations::default());
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        until(&core, |state| state.changes().next().is_some()).await;
        rounds.tick().await;
        // It ends with this.
        let Ok(view) = leading.view().await else { continue };
        let steps = steps(&core.read(), &view, &mut moves, began.elapsed());
        for NextStep { step, lost } in steps {
            if let Err(fault) = core.decide(core.own(), step).await {
                let failure = fault.failure();
                tracing::debug!(code = %failure.code, "migration step postponed: {}", failure.cause);
                continue;
            }
            for command in lost {
                if let Err(fault) = core.decide(core.own(), command).await {
                    tracing::warn!("cannot record a loss of keyed state: {}", fault.failure().cause);
                }
            }
        }
    }
}

/// A migration step and the events to record with it.
pub(super) struct NextStep {
    pub step: Command,
    pub lost: Vec<Command>,
}

/// The steps that changes take now.
pub(super) fn steps(state: &State, view: &View, moves: &mut Migrations, at: Duration) -> Vec<NextStep> {
    moves.0.retain(|name, _| state.change(name).is_some());
    let step = |(name, change): (&TopologyName, &Change)| {
        let topology = state.topology(name)?;
        let now = topology.assignment()?;
        let said = |slot: &SlotId| view.reported.of(slot, name).map(SlotProgress::of);
        let gone = |slot: &SlotId| view.workers.get(&slot.worker).is_some_and(|seen| is_gone(seen, slot));
        let killed = matches!(topology.lifecycle(), Lifecycle::Killed { .. });
        let to = moves.next(name, &MigrationView { change, now, killed, said: &said, gone: &gone }, at)?;
        // What died with its worker is on record since then.
        let lives = |slot: &SlotId| view.workers.get(&slot.worker).is_none_or(|seen| seen.standing.keeps());
        let lost =
            if to == Advance::Finish { losses::of_change(state, name, &view.reported, lives) } else { Vec::new() };
        Some(NextStep { step: Command::Advance { name: name.clone(), parent: now.version, to }, lost })
    };
    state.changes().filter_map(step).collect()
}

#[cfg(test)]
mod tests {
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

    /// Slots by number: life, version done, and how much was handed over.
    type Slots = BTreeMap<u16, (u64, u64, u64)>;

    struct World {
        moves: Migrations,
        step: Step,
        said: Slots,
        gone: Vec<u16>,
        /// Slots whose process knows nothing of the step.
        unaware: Vec<u16>,
        busy: bool,
        killed: bool,
    }

    impl World {
        fn at(step: Step) -> Self {
            Self {
                moves: Migrations::default(),
                step,
                said: [(0, (1, 4, 0)), (1, (1, 4, 0))].into(),
                gone: Vec::new(),
                unaware: Vec::new(),
                busy: false,
                killed: false,
            }
        }

        /// One executor moves from slot 0 to slot 1; the step's assignment is 5.
        fn next(&mut self, seconds: u64) -> Option<Advance> {
            let (now, other) = match self.step {
                Step::Prepare => (assignment(5, &[0]), assignment(5, &[1])),
                Step::Switch => (assignment(5, &[1]), assignment(4, &[0])),
            };
            let change = Change { step: self.step, other: Arc::new(other) };
            let said = |slot: &SlotId| {
                let (life, done, handed) = *self.said.get(&slot.number)?;
                let knows = if self.unaware.contains(&slot.number) { 4 } else { 5 };
                let (knows, done) = (AssignmentVersion::new(knows), AssignmentVersion::new(done));
                Some(SlotProgress { life, knows, done, handed, lifecycle_busy: self.busy })
            };
            let gone = |slot: &SlotId| self.gone.contains(&slot.number);
            let seeing = MigrationView { change: &change, now: &now, killed: self.killed, said: &said, gone: &gone };
            self.moves.next(&"t".parse().unwrap(), &seeing, Duration::from_secs(seconds))
        }

        fn done(&mut self, slots: &[u16]) {
            for number in slots {
                self.said.entry(*number).or_insert((1, 0, 0)).1 = 5;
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
    fn a_step_follows_once_all_slots_have_taken_the_one_before() {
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
    fn what_is_not_prepared_in_time_or_loses_a_slot_is_undone() {
        let mut late = World::at(Step::Prepare);
        assert_eq!((late.next(10), late.next(39), late.next(40)), (None, None, Some(Advance::Undo)));
        let mut again = World::at(Step::Prepare);
        again.next(0);
        again.said.insert(0, (2, 5, 0));
        again.done(&[1]);
        assert_eq!(again.next(1), Some(Advance::Undo), "a slot lives another life");
        let mut dead = World::at(Step::Prepare);
        dead.gone.push(1);
        assert_eq!(dead.next(0), Some(Advance::Undo));
        let mut killed = World::at(Step::Prepare);
        killed.killed = true;
        assert_eq!(killed.next(0), Some(Advance::Undo));
    }

    #[test]
    fn a_slot_that_has_just_been_started_is_no_death() {
        let mut world = World::at(Step::Prepare);
        world.said.remove(&1);
        assert_eq!(world.next(0), None);
        world.said.insert(1, (0, 0, 0));
        assert_eq!(world.next(1), None);
        world.said.insert(1, (7, 0, 0));
        assert_eq!(world.next(2), None);
        world.done(&[0, 1]);
        assert_eq!(world.next(3), Some(Advance::Switch));
    }

    #[test]
    fn a_process_of_before_that_is_still_ending_is_no_death() {
        let mut world = World::at(Step::Prepare);
        world.unaware.push(1);
        assert_eq!(world.next(0), None);
        world.said.insert(1, (2, 0, 0));
        world.unaware.clear();
        assert_eq!(world.next(1), None);
        world.done(&[0, 1]);
        assert_eq!(world.next(2), Some(Advance::Switch));
        let ending =
            v1::SlotReport { assignment_version: 5, state: v1::SlotState::Stopping.into(), ..Default::default() };
        assert_eq!(SlotProgress::of(&ending).knows, AssignmentVersion::ZERO);
    }

    #[test]
    fn what_is_switched_to_only_goes_forward_whoever_dies() {
        let mut world = World::at(Step::Switch);
        world.killed = true;
        assert_eq!(world.next(100), None);
        world.said.insert(0, (2, 4, 0));
        assert_eq!(world.next(101), None, "it has begun anew, and is to hand over what it hasn't");
        world.gone.push(0);
        assert_eq!((world.next(102), world.next(103), world.next(104)), (None, None, Some(Advance::Finish)));
        let mut receiver = World::at(Step::Switch);
        receiver.gone.push(1);
        receiver.done(&[0]);
        assert_eq!(receiver.next(0), Some(Advance::Finish), "planners see to what it was to run");
    }

    #[test]
    fn who_lives_may_go_on_handing_over_though_another_that_does_is_dead() {
        let change = Change { step: Step::Switch, other: Arc::new(assignment(4, &[0, 1, 3])) };
        let (now, mut moves) = (assignment(5, &[2, 2, 3]), Migrations::default());
        let gone = |slot: &SlotId| slot.number == 0;
        let mut next = |handed: bool, seconds| {
            let done = |slot: &SlotId| AssignmentVersion::new(if handed && slot.number == 1 { 5 } else { 4 });
            let said = |slot: &SlotId| {
                Some(SlotProgress { life: 1, knows: now.version, done: done(slot), handed: 0, lifecycle_busy: false })
            };
            let seeing = MigrationView { change: &change, now: &now, killed: false, said: &said, gone: &gone };
            moves.next(&"t".parse().unwrap(), &seeing, Duration::from_secs(seconds))
        };
        assert_eq!((next(false, 10), next(false, 24)), (None, None));
        assert_eq!((next(true, 11), next(true, 12)), (None, Some(Advance::Finish)));
        assert_eq!(next(false, 25), Some(Advance::Finish), "not for ever");
    }

    #[test]
    fn whoever_is_still_handed_something_is_waited_for_though_another_giver_is_dead() {
        let mut world = World::at(Step::Switch);
        world.gone.push(0);
        for second in 0..60 {
            world.said.insert(1, (1, 4, second));
            assert_eq!(world.next(second), None);
        }
        assert_eq!((world.next(60), world.next(61)), (None, Some(Advance::Finish)), "nothing has come for two seconds");
        let mut world = World::at(Step::Switch);
        world.gone.push(0);
        world.done(&[1]);
        assert_eq!(world.next(0), Some(Advance::Finish), "nobody waits");
    }

    #[test]
    fn a_new_step_is_watched_anew() {
        let mut world = World::at(Step::Prepare);
        world.next(0);
        world.moves.0.values_mut().for_each(|watched| watched.version = AssignmentVersion::new(4));
        world.said.insert(0, (9, 4, 0));
        assert_eq!((world.next(29), world.next(58), world.next(59)), (None, None, Some(Advance::Undo)));
    }
}
