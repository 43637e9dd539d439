//! Advances blue-green upgrades as the slots of both versions report each step complete.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::cluster::{AssignmentVersion, Revision, SlotId, TopologyName, UnixMillis};

use super::assessment::{Assessments, Verdict};
use super::opening::{Opening, OpeningTimer, Progress};
use super::protocol::Context;
use super::reports::{SlotReport, SlotReports};
use super::workers::{Workers, is_lost};
use super::{migrations, rollouts, shadows, trial};
use crate::{Admin, Command, Deployed, Line, RollbackReason, Stage, StandbyVersion, UpgradeStep};

/// The extra time, after the standby period, that a process of the new version gets to finish restarting.
const RESTART_GRACE: Duration = Duration::from_secs(10);

/// Returns the time that slots have to complete a stage.
const fn timeout(stage: Stage) -> Duration {
    match stage {
        // A package may have to be fetched first.
        Stage::Prepare => Duration::from_secs(60),
        // Tuple trees have 10 s to finish, and untracked tuples 2 s more.
        Stage::Drain => Duration::from_secs(20),
        Stage::Transfer => Duration::from_secs(120),
        Stage::Wait | Stage::Return => Duration::ZERO,
    }
}

/// A slot's latest reported progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SlotProgress {
    running: bool,
    done: AssignmentVersion,
    upgraded: Revision,
    /// The process, or the generations that it coordinates, keep failing.
    failing: bool,
    /// The process keeps failing, and is not running now.
    down: bool,
    lifecycle_busy: bool,
    restore_error: String,
    text: String,
}

impl SlotProgress {
    fn of(report: &SlotReport) -> Self {
        Self {
            running: report.is_running(),
            done: report.done_version,
            upgraded: report.upgraded,
            failing: report.is_failing() || report.failed_generations >= SlotReport::FAILING,
            down: report.is_down(),
            lifecycle_busy: report.lifecycle_busy,
            restore_error: report.restore_error.clone(),
            text: report.text.clone(),
        }
    }
}

/// This leader's record of an upgrade's current stage.
#[derive(Debug)]
struct StageProgress {
    /// The revision at which the stage began.
    revision: Revision,
    since: Duration,
    /// The time since which the new version has been worse than the old one.
    worse_since: Option<Duration>,
    opening: OpeningTimer,
}

/// The upgrades in progress.
#[derive(Debug, Default)]
pub(super) struct Upgrades(BTreeMap<TopologyName, StageProgress>);

/// An upgrade and the status of its slots.
struct UpgradeView<'a> {
    standby: &'a StandbyVersion,
    topology: &'a Deployed,
    is_migrating: bool,
    report: &'a dyn Fn(&SlotId, &Deployed) -> Option<SlotProgress>,
    is_lost: &'a dyn Fn(&SlotId) -> bool,
    /// Whether a slot's worker is draining or shutting down.
    is_draining: &'a dyn Fn(&SlotId) -> bool,
    cluster_time: UnixMillis,
    verdict: &'a Verdict,
    opening: &'a Opening,
    /// Whether the new version has yet to open, and has committed no checkpoint.
    is_opening: bool,
    /// Whether the topology waits for the end of the upgrade to try a secret.
    awaits_secret: bool,
    /// Whether the new version rebuilds its results beside the old one.
    has_shadow: bool,
}

impl UpgradeView<'_> {
    fn new_version(&self) -> &Deployed {
        if self.standby.is_new() { self.standby.other() } else { self.topology }
    }

    fn old_version(&self) -> &Deployed {
        if self.standby.is_new() { self.topology } else { self.standby.other() }
    }

    /// Returns `true` if a slot has a report that satisfies `condition`.
    fn reports(&self, slot: &SlotId, version: &Deployed, condition: impl Fn(&SlotProgress) -> bool) -> bool {
        (self.report)(slot, version).is_some_and(|report| condition(&report))
    }

    /// Returns the first slot of a version that does not report `condition`.
    fn first_without<'s>(
        &self,
        version: &'s Deployed,
        condition: impl Fn(&SlotProgress) -> bool,
    ) -> Option<&'s SlotId> {
        version.slots().find(|slot| !self.reports(slot, version, &condition))
    }

    /// Returns `true` if the current stage waits for user code that is within its deadline.
    fn is_busy(&self) -> bool {
        let version = match self.standby.stage() {
            Stage::Prepare => self.new_version(),
            Stage::Drain => self.old_version(),
            Stage::Transfer | Stage::Wait | Stage::Return => return false,
        };
        version.slots().any(|slot| self.reports(slot, version, |it| it.lifecycle_busy && !it.failing))
    }

    /// Returns the step that rolls the upgrade back because `slot` has not completed its part in time.
    fn late(&self, slot: &SlotId, version: &Deployed) -> UpgradeStep {
        let text = (self.report)(slot, version).map_or_default(|report| report.text);
        UpgradeStep::Undo(RollbackReason::Late { slot: slot.clone(), message: Line::lossy(&text) })
    }

    /// Finds a process of the new version that keeps failing, or cannot restore the old version's state.
    fn new_version_failure(&self) -> Option<RollbackReason> {
        let new = self.new_version();
        new.slots().find_map(|slot| {
            let report = (self.report)(slot, new)?;
            if !report.restore_error.is_empty() {
                return Some(RollbackReason::Unreadable {
                    slot: slot.clone(),
                    message: Line::abridged(&report.restore_error),
                });
            }
            report
                .failing
                .then(|| RollbackReason::Failing { slot: slot.clone(), message: Line::abridged(&report.text) })
        })
    }

    /// Finds a slot of the old version that restarted during the drain. It stays idle, and has no state to transfer.
    fn restarted_while_draining(&self) -> Option<&SlotId> {
        let old = self.old_version();
        old.slots().find(|slot| self.reports(slot, old, |it| !it.down && !it.restore_error.is_empty()))
    }

    /// Finds a slot of the old version whose process was lost or restarted after the drain. Such a slot can neither
    /// transfer its state nor resume.
    ///
    /// A slot that keeps crashing does not count, because a crashing version could otherwise never be replaced.
    fn lost_old_slot(&self) -> Option<&SlotId> {
        let (old, drained) = (self.old_version(), self.standby.drained());
        // A process that its daemon has just adopted is not reported as running, and so does not count.
        let has_restarted =
            |it: &SlotProgress| !it.down && (!it.restore_error.is_empty() || it.running && it.upgraded < drained);
        old.slots().find(|slot| (self.is_lost)(slot) || self.reports(slot, old, has_restarted))
    }

    /// Returns the step to take while the old version is on standby.
    fn after_switch(&self, worse_for: Option<Duration>, opening: Progress) -> Option<UpgradeStep> {
        let (old, new, period) = (self.old_version(), self.new_version(), self.standby.standby_period());
        // End the standby early if it has lost a slot, because it could not resume. With checkpoints it can fail over
        // instead, which is safer than keeping a version that has not opened.
        // A shadow's work is worth more than a quick way back.
        if let Some(slot) = self.lost_old_slot().filter(|_| !(self.has_shadow && self.is_opening)) {
            let returns = self.is_opening && old.has_checkpoints();
            return Some(if returns {
                UpgradeStep::Undo(RollbackReason::Lost(slot.clone()))
            } else {
                UpgradeStep::Finish
            });
        }
        if let Some(reason) = self.new_version_failure() {
            return Some(UpgradeStep::Undo(reason));
        }
        if let Progress::Failed(reason) = &opening {
            return Some(UpgradeStep::Undo(RollbackReason::Degraded(Line::abridged(reason))));
        }

        let waited = self.cluster_time.since(self.standby.since_at());
        let ends = match self.verdict {
            Verdict::Worse(reason) if worse_for >= Some(trial::OBSERVE) => {
                return Some(UpgradeStep::Undo(RollbackReason::Degraded(Line::abridged(reason))));
            }
            _ if self.is_opening && opening == Progress::Undecided => return None,
            Verdict::Worse(_) => Duration::MAX,
            // The first checkpoint waits for the end of this upgrade, so no row can prove the new version before it.
            _ if period.is_zero() => period,
            Verdict::Passed if self.awaits_secret => Duration::ZERO,
            Verdict::Unproven => period.saturating_add(trial::extension(new)),
            Verdict::Passed | Verdict::Unknown => period,
        };
        // Executors cannot move during standby, so a drain ends it early.
        if waited < ends && !old.slots().chain(new.slots()).any(self.is_draining) {
            return None;
        }
        match self.first_without(new, |it| it.running) {
            // A process that is just restarting has not failed.
            Some(_) if waited < period + RESTART_GRACE => None,
            Some(slot) => Some(self.late(slot, new)),
            None => Some(UpgradeStep::Finish),
        }
    }
}

impl Upgrades {
    /// Returns the steps that are due, after the commands that announce changes of a trial.
    pub fn steps(
        &mut self,
        cx: Context<'_>,
        workers: &Workers,
        reports: &SlotReports,
        assessments: &Assessments,
    ) -> Vec<Command> {
        let Context { state, now, cluster_time } = cx;
        self.0.retain(|name, _| state.standby(name).is_some());
        let report = |slot: &SlotId, version: &Deployed| reports.of_version(slot, version).map(SlotProgress::of);
        let is_lost = |slot: &SlotId| is_lost(workers, slot);
        let is_draining = |slot: &SlotId| {
            state.worker(&slot.worker).is_some_and(|worker| worker.admin == Admin::Draining)
                || workers.get(&slot.worker).is_some_and(|worker| worker.leaving)
        };
        let step = |(name, standby): (&TopologyName, &StandbyVersion)| {
            let topology = state.topology(name)?;
            let view = UpgradeView {
                standby,
                topology,
                is_migrating: state.migration(name).is_some(),
                report: &report,
                is_lost: &is_lost,
                is_draining: &is_draining,
                cluster_time,
                verdict: &assessments.of(name).verdict,
                opening: &assessments.of(name).opening,
                is_opening: trial::is_opening(state, topology),
                awaits_secret: rollouts::awaits_turn(state, topology),
                has_shadow: state.has_shadow(name),
            };

            let must_leave = |slot: &SlotId| is_lost(slot) || standby.stage() == Stage::Prepare && is_draining(slot);
            if view.has_shadow
                && let Some(command) = shadows::relocate(cx, workers, name, must_leave)
            {
                return Some(command);
            }

            let to = self.next(name, &view, now)?;
            Some(Command::StepUpgrade { name: name.clone(), since: standby.since(), to })
        };
        let announce = |it: &Deployed| trial::announce(state, it, assessments.of(it.name()), cluster_time);
        let releases = state.topologies().values().filter_map(|it| shadows::release(state, it));
        let announcements = state.topologies().values().filter_map(announce);
        releases.chain(announcements).chain(state.upgrades().filter_map(step)).collect()
    }

    /// Returns an upgrade's next step, if one is due.
    fn next(&mut self, name: &TopologyName, view: &UpgradeView<'_>, now: Duration) -> Option<UpgradeStep> {
        let (stage, revision, is_lost) = (view.standby.stage(), view.standby.since(), view.is_lost);
        let fresh = || StageProgress { revision, since: now, worse_since: None, opening: OpeningTimer::default() };
        let progress = self.0.entry(name.clone()).or_insert_with(fresh);
        if progress.revision != revision {
            *progress = fresh();
        }
        if view.is_busy() {
            progress.since = migrations::extend(progress.since, timeout(stage), now);
        }
        // A replay takes as long as its history, so only the time for which a slot is missing counts.
        let is_up = |slot: &SlotId| !is_lost(slot) && view.reports(slot, view.new_version(), |it| it.running);
        if view.has_shadow && stage == Stage::Prepare && view.new_version().slots().all(is_up) {
            progress.since = now;
        }
        progress.worse_since = matches!(view.verdict, Verdict::Worse(_)).then(|| progress.worse_since.unwrap_or(now));
        let has_timed_out = now.saturating_sub(progress.since) >= timeout(stage);
        let (old, new) = (view.old_version(), view.new_version());
        let lost = |slot: &SlotId| Some(UpgradeStep::Undo(RollbackReason::Lost(slot.clone())));
        let wait_for = |slot: &SlotId, version: &Deployed| has_timed_out.then(|| view.late(slot, version));
        if matches!(stage, Stage::Prepare | Stage::Drain | Stage::Transfer) {
            if let Some(slot) = new.slots().find(|slot| is_lost(slot)) {
                // The old version runs while a shadow waits for room.
                let may_wait = view.has_shadow && stage == Stage::Prepare && !has_timed_out;
                return if may_wait { None } else { lost(slot) };
            }
            if let Some(reason) = view.new_version_failure() {
                return Some(UpgradeStep::Undo(reason));
            }
        }
        match stage {
            Stage::Prepare => {
                let version = new.assignment().map_or(AssignmentVersion::ZERO, |it| it.version);
                match view.first_without(new, |it| it.running && it.done >= version) {
                    Some(slot) => wait_for(slot, new),
                    None => (!view.is_migrating).then_some(UpgradeStep::Drain),
                }
            }
            // A new generation can always continue from the latest checkpoint of a slot that is lost.
            Stage::Drain if view.has_shadow => {
                let has_stopped =
                    |slot: &SlotId| is_lost(slot) || view.reports(slot, old, |it| it.down || it.upgraded >= revision);
                match old.slots().find(|slot| !has_stopped(slot)) {
                    Some(slot) => wait_for(slot, old),
                    None => Some(UpgradeStep::Transfer),
                }
            }
            Stage::Drain => {
                if let Some(slot) = old.slots().find(|slot| is_lost(slot)).or_else(|| view.restarted_while_draining()) {
                    return lost(slot);
                }
                match view.first_without(old, |it| it.down || it.upgraded >= revision) {
                    Some(slot) => wait_for(slot, old),
                    None => Some(UpgradeStep::Transfer),
                }
            }
            Stage::Transfer => {
                if let Some(slot) = view.lost_old_slot().filter(|_| !view.has_shadow) {
                    return lost(slot);
                }
                match view.first_without(new, |it| it.upgraded >= revision) {
                    Some(slot) => wait_for(slot, new),
                    None => Some(UpgradeStep::Switch),
                }
            }
            Stage::Wait => {
                // Missing metrics count against a version only until it has opened.
                let is_judged = view.is_opening || *view.opening != Opening::Starting;
                let opening =
                    if is_judged { progress.opening.observe(now, new, view.opening) } else { Progress::Undecided };
                view.after_switch(progress.worse_since.map(|since| now.saturating_sub(since)), opening)
            }
            Stage::Return => {
                let has_stopped = |slot: &SlotId| is_lost(slot) || (view.report)(slot, new).is_none();
                new.slots().all(has_stopped).then_some(UpgradeStep::Finish)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::Obstacle;
    use crate::leader::tests::history::{History, slot, topology};

    /// Runs `words` in slots 0 and 1 of w, and its new version in 2 and 3.
    struct World {
        history: History,
        upgrades: Upgrades,
        reports: BTreeMap<u16, SlotProgress>,
        lost_slots: Vec<u16>,
        draining: Vec<u16>,
        moving: bool,
        trial: Verdict,
        /// The state of a version that has yet to open.
        opening: Option<Opening>,
    }

    impl World {
        fn at(stage: Stage) -> Self {
            let mut history = History::new(1);
            history.registers("w", 1, "w:7500");
            history.submits("words", None);
            history.assigns("words", &[slot("w", 0), slot("w", 1)]);
            history.upgrades("words", &[slot("w", 2), slot("w", 3)]);
            let back = UpgradeStep::Undo(RollbackReason::Manual);
            let all = [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch, back];
            let taken = match stage {
                Stage::Prepare => 0,
                Stage::Drain => 1,
                Stage::Transfer => 2,
                Stage::Wait => 3,
                Stage::Return => 4,
            };
            all.into_iter().take(taken).for_each(|to| history.steps("words", to));
            let mut world = Self {
                history,
                upgrades: Upgrades::default(),
                reports: BTreeMap::new(),
                lost_slots: Vec::new(),
                draining: Vec::new(),
                moving: false,
                trial: Verdict::Passed,
                opening: None,
            };
            let drained = world.standby().drained();
            for number in 0..4 {
                let upgraded = if number < 2 { drained } else { Revision::ZERO };
                let upgraded = if stage == Stage::Drain { Revision::ZERO } else { upgraded };
                world.reports.insert(number, SlotProgress { running: true, upgraded, ..SlotProgress::default() });
            }
            world
        }

        fn standby(&self) -> &StandbyVersion {
            self.history.state.standby(&topology("words")).unwrap()
        }

        fn edit(&mut self, numbers: &[u16], edit: impl Fn(&mut SlotProgress)) {
            numbers.iter().for_each(|number| edit(self.reports.get_mut(number).unwrap()));
        }

        fn next(&mut self, seconds: u64) -> Option<UpgradeStep> {
            let (state, name) = (&self.history.state, topology("words"));
            let standby = state.standby(&name).unwrap();
            let view = UpgradeView {
                has_shadow: false,
                standby,
                topology: state.topology(&name).unwrap(),
                is_migrating: self.moving,
                report: &|slot, _| self.reports.get(&slot.number).cloned(),
                is_lost: &|slot| self.lost_slots.contains(&slot.number),
                is_draining: &|slot| self.draining.contains(&slot.number),
                cluster_time: standby.since_at().plus(Duration::from_secs(seconds)),
                verdict: &self.trial,
                opening: self.opening.as_ref().unwrap_or(&Opening::Opened),
                is_opening: self.opening.is_some(),
                awaits_secret: false,
            };
            self.upgrades.next(&name, &view, Duration::from_secs(seconds))
        }
    }

    fn late(number: u16) -> Option<UpgradeStep> {
        Some(UpgradeStep::Undo(RollbackReason::Late { slot: slot("w", number), message: Line::lossy("") }))
    }

    fn lost(number: u16) -> Option<UpgradeStep> {
        Some(UpgradeStep::Undo(RollbackReason::Lost(slot("w", number))))
    }

    #[test]
    fn each_stage_ends_once_its_slots_have_completed_it() {
        let mut world = World::at(Stage::Prepare);
        assert_eq!(world.next(0), None);
        world.edit(&[2], |it| it.done = AssignmentVersion::new(9));
        assert_eq!(world.next(1), None);
        world.edit(&[3], |it| it.done = AssignmentVersion::new(9));
        world.moving = true;
        assert_eq!(world.next(2), None, "not while executors move");
        world.moving = false;
        assert_eq!(world.next(3), Some(UpgradeStep::Drain));
        for (stage, slots, next) in
            [(Stage::Drain, [0, 1], UpgradeStep::Transfer), (Stage::Transfer, [2, 3], UpgradeStep::Switch)]
        {
            let mut world = World::at(stage);
            let since = world.standby().since();
            assert_eq!(world.next(0), None);
            world.edit(&slots[..1], |it| it.upgraded = since);
            assert_eq!(world.next(1), None);
            world.edit(&slots, |it| it.upgraded = since);
            assert_eq!(world.next(2), Some(next));
        }
    }

    #[test]
    fn a_stage_that_times_out_is_undone() {
        for (stage, limit, number) in [(Stage::Prepare, 60, 2), (Stage::Drain, 20, 0), (Stage::Transfer, 120, 2)] {
            let mut world = World::at(stage);
            assert_eq!((world.next(5), world.next(5 + limit - 1)), (None, None));
            assert_eq!(world.next(5 + limit), late(number), "{stage:?}");
        }
    }

    #[test]
    fn a_new_version_that_fails_or_cannot_restore_is_undone_in_every_stage() {
        for stage in [Stage::Prepare, Stage::Drain, Stage::Transfer, Stage::Wait] {
            let mut failing = World::at(stage);
            failing.edit(&[3], |it| it.failing = true);
            assert!(matches!(failing.next(0), Some(UpgradeStep::Undo(RollbackReason::Failing { .. }))), "{stage:?}");
            let mut unreadable = World::at(stage);
            unreadable.edit(&[2], |it| it.restore_error = "SQ2307".to_owned());
            assert!(
                matches!(unreadable.next(0), Some(UpgradeStep::Undo(RollbackReason::Unreadable { .. }))),
                "{stage:?}"
            );
        }
    }

    #[test]
    fn a_slot_lost_before_the_switch_undoes_the_upgrade() {
        for (stage, number) in [(Stage::Prepare, 2), (Stage::Drain, 0), (Stage::Drain, 3), (Stage::Transfer, 1)] {
            let mut world = World::at(stage);
            world.lost_slots.push(number);
            assert_eq!(world.next(0), lost(number), "{stage:?}");
        }
        let mut unaffected = World::at(Stage::Prepare);
        unaffected.lost_slots.push(0);
        assert_eq!(unaffected.next(0), None, "the planner repairs the running version");
        let mut restarted = World::at(Stage::Transfer);
        restarted.edit(&[1], |it| it.upgraded = Revision::ZERO);
        assert_eq!(restarted.next(0), lost(1), "a process that was never drained has no state to transfer");
        let mut held = World::at(Stage::Transfer);
        held.edit(&[0], |it| (it.running, it.restore_error) = (false, "it has restarted".to_owned()));
        assert_eq!(held.next(0), lost(0));
        let mut restarted = World::at(Stage::Drain);
        restarted.edit(&[1], |it| (it.running, it.restore_error) = (false, "it has restarted".to_owned()));
        assert_eq!(restarted.next(0), lost(1), "a restarted slot has no spouts to drain");
        let mut unknown = World::at(Stage::Transfer);
        unknown.edit(&[0], |it| *it = SlotProgress::default());
        assert_eq!(unknown.next(0), None, "its daemon has just adopted it");
    }

    #[test]
    fn an_old_version_that_keeps_crashing_can_be_replaced() {
        let crashes = |it: &mut SlotProgress| (it.running, it.failing, it.down) = (false, true, true);
        let mut drained = World::at(Stage::Drain);
        let since = drained.standby().since();
        drained.edit(&[0], crashes);
        assert_eq!(drained.next(0), None, "the other slot has trees to finish");
        drained.edit(&[1], |it| it.upgraded = since);
        assert_eq!(drained.next(1), Some(UpgradeStep::Transfer));
        let mut transferring = World::at(Stage::Transfer);
        transferring.edit(&[0], crashes);
        transferring.edit(&[0], |it| it.restore_error = "it has restarted".to_owned());
        assert_eq!(transferring.next(0), None, "the other slot's state is still transferred");
        let since = transferring.standby().since();
        transferring.edit(&[2, 3], |it| it.upgraded = since);
        assert_eq!(transferring.next(1), Some(UpgradeStep::Switch));
    }

    #[test]
    fn the_standby_ends_after_its_period_or_when_it_loses_a_slot() {
        let mut world = World::at(Stage::Wait);
        assert_eq!((world.next(0), world.next(59), world.next(60)), (None, None, Some(UpgradeStep::Finish)));
        let mut restarts = World::at(Stage::Wait);
        restarts.edit(&[2], |it| it.running = false);
        assert_eq!((restarts.next(60), restarts.next(69), restarts.next(70)), (None, None, late(2)));
        let mut no_way_back = World::at(Stage::Wait);
        no_way_back.lost_slots.push(1);
        assert_eq!(no_way_back.next(1), Some(UpgradeStep::Finish));
    }

    #[test]
    fn a_version_that_stays_worse_is_rolled_back_and_an_unproven_one_extends_the_standby() {
        let (mut world, worse) = (World::at(Stage::Wait), Verdict::Worse("all fail".to_owned()));
        for (second, trial) in [(1, &worse), (3, &Verdict::Passed), (59, &worse), (61, &worse)] {
            world.trial = trial.clone();
            assert_eq!(world.next(second), None, "at {second} s");
        }
        assert_eq!(world.next(62), Some(UpgradeStep::Undo(RollbackReason::Degraded(Line::lossy("all fail")))));
        world.trial = Verdict::Unproven;
        assert_eq!((world.next(98), world.next(99)), (None, Some(UpgradeStep::Finish)));
    }

    #[test]
    fn a_version_that_does_not_open_is_rolled_back_however_its_standby_would_end() {
        let pending =
            |is_final| Opening::Pending(Obstacle { cause: "no answer".to_owned(), is_final, is_refusal: false });
        let undone = |reason| Some(UpgradeStep::Undo(RollbackReason::Degraded(Line::lossy(reason))));

        let mut slow = World::at(Stage::Wait);
        slow.draining.push(0);
        slow.opening = Some(Opening::Starting);
        assert_eq!((slow.next(0), slow.next(100)), (None, None), "a restore does not count towards the limit");
        slow.opening = Some(pending(false));
        assert_eq!((slow.next(101), slow.next(130)), (None, None));
        assert_eq!(slow.next(131), undone("after 30 s, no answer"));

        let mut wrong = World::at(Stage::Wait);
        wrong.opening = Some(pending(true));
        assert_eq!((wrong.next(1), wrong.next(3), wrong.next(4)), (None, None, undone("no answer")));

        let mut silent = World::at(Stage::Wait);
        silent.opening = Some(Opening::Starting);
        assert_eq!((silent.next(0), silent.next(150)), (None, undone("its processes did not start within 150 s")));
    }

    #[test]
    fn draining_a_worker_ends_the_standby_early() {
        for number in [0, 3] {
            let mut world = World::at(Stage::Wait);
            world.draining.push(number);
            world.edit(&[2], |it| it.running = false);
            assert_eq!(world.next(1), None, "the new version has to run");
            world.edit(&[2], |it| it.running = true);
            assert_eq!(world.next(2), Some(UpgradeStep::Finish));
        }
    }

    #[test]
    fn a_rollback_finishes_once_the_new_version_has_stopped() {
        let mut world = World::at(Stage::Return);
        assert_eq!(world.next(500), None);
        world.reports.remove(&2);
        assert_eq!(world.next(500), None);
        world.lost_slots.push(3);
        assert_eq!(world.next(500), Some(UpgradeStep::Finish));
    }
}
