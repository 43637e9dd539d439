//! Advances blue-green upgrades as the slots of both versions report each step complete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_control::{
    Admin, Command, Deployed, Line, RollbackReason, Stage, StandbyVersion, State, Supported, UpgradeStep,
};
use squall_proto::v1;
use squall_types::cluster::{AssignmentVersion, Revision, SlotId, TopologyName, UnixMillis};
use tokio::time::{Instant, MissedTickBehavior};

use super::wait::until;
use crate::core::Core;
use crate::health::issues::{is_down, is_failing};
use crate::leader::handle::LeaderHandle;
use crate::soft_state::{View, is_gone};
use crate::trial::{self, Verdict};

/// How often steps are looked at, while there are upgrades.
const ROUND: Duration = Duration::from_millis(25);

/// How long after the wait a process may take that is just being started.
const RESTARTS: Duration = Duration::from_secs(10);

/// How long slots may take for their part of a stage.
const fn patience(stage: Stage) -> Duration {
    match stage {
        // A package may have to be fetched first.
        Stage::Prepare => Duration::from_secs(60),
        // Trees have 10 s, and what isn't tracked has two more.
        Stage::Drain => Duration::from_secs(20),
        Stage::Hand => Duration::from_secs(120),
        Stage::Wait | Stage::Return => Duration::ZERO,
    }
}

/// A slot's latest reported progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SlotProgress {
    running: bool,
    done: AssignmentVersion,
    upgraded: Revision,
    /// Its process doesn't stay up.
    failing: bool,
    /// It doesn't, and isn't up now.
    down: bool,
    /// A component is being prepared or cleaned up, within its deadline.
    lifecycle_busy: bool,
    misread: String,
    text: String,
}

/// For each upgrade: the revision of its stage, the time at which this leader first saw that stage, and the time since
/// which the new version has been worse than the old one.
#[derive(Debug, Default)]
pub(super) struct Upgrades(BTreeMap<TopologyName, (Revision, Duration, Option<Duration>)>);

/// An upgrade and the status of its slots.
struct UpgradeView<'a> {
    beside: &'a StandbyVersion,
    topology: &'a Deployed,
    /// Whether nothing of the topology moves.
    still: bool,
    told: &'a dyn Fn(&SlotId, &Deployed) -> Option<SlotProgress>,
    gone: &'a dyn Fn(&SlotId) -> bool,
    /// Whether a slot's worker is to be emptied.
    emptied: &'a dyn Fn(&SlotId) -> bool,
    /// The cluster's time.
    now: UnixMillis,
    trial: Verdict,
}

impl UpgradeView<'_> {
    /// Returns `true` if the current stage waits for user code that is within its deadline.
    fn is_busy(&self) -> bool {
        let version = match self.beside.stage() {
            Stage::Prepare => self.newer(),
            Stage::Drain => self.older(),
            Stage::Hand | Stage::Wait | Stage::Return => return false,
        };
        version.slots().filter_map(|slot| (self.told)(slot, version)).any(|told| told.lifecycle_busy && !told.failing)
    }

    /// The new version.
    fn newer(&self) -> &Deployed {
        if self.beside.is_new() { self.beside.other() } else { self.topology }
    }

    /// The version that ran before.
    fn older(&self) -> &Deployed {
        if self.beside.is_new() { self.topology } else { self.beside.other() }
    }

    /// The first slot of a version of which something doesn't hold.
    fn lacking<'s>(&self, of: &'s Deployed, holds: impl Fn(&SlotProgress) -> bool) -> Option<&'s SlotId> {
        of.slots().find(|slot| !(self.told)(slot, of).is_some_and(|told| holds(&told)))
    }

    fn said(&self, slot: &SlotId, of: &Deployed) -> Line {
        Line::lossy(&(self.told)(slot, of).map(|told| told.text).unwrap_or_default())
    }

    /// A process of the new version that doesn't stay up, or can't read what it takes over.
    fn unfit(&self) -> Option<RollbackReason> {
        let new = self.newer();
        new.slots().find_map(|slot| {
            let told = (self.told)(slot, new)?;
            if !told.misread.is_empty() {
                return Some(RollbackReason::Unreadable { slot: slot.clone(), said: Line::lossy(&told.misread) });
            }
            told.failing.then(|| RollbackReason::Failing { slot: slot.clone(), said: Line::lossy(&told.text) })
        })
    }

    /// A slot of the old version whose process was started anew while spouts stop: it rests, and has nothing to hand over.
    fn begun_anew(&self) -> Option<&SlotId> {
        let old = self.older();
        let rests = |told: &SlotProgress| !told.down && !told.misread.is_empty();
        old.slots().find(|slot| (self.told)(slot, old).is_some_and(|told| rests(&told)))
    }

    /// A slot of the old version whose process isn't the one that was drained, so it has nothing to hand over or to go back to. One that didn't
    /// stay up before either is no loss: else what crashes could never be replaced.
    fn lost(&self) -> Option<&SlotId> {
        let (old, drained) = (self.older(), self.beside.drained());
        // Of a process that its daemon has just taken over nothing is known yet.
        let is_another =
            |told: &SlotProgress| !told.down && (!told.misread.is_empty() || told.running && told.upgraded < drained);
        let another = |slot: &SlotId| (self.told)(slot, old).is_some_and(|told| is_another(&told));
        old.slots().find(|slot| (self.gone)(slot) || another(slot))
    }

    /// Returns the step to take while the old version is on standby.
    fn after_switch(&self, worse_for: Option<Duration>) -> Option<UpgradeStep> {
        let (old, new, keeps) = (self.older(), self.newer(), self.beside.keeps());
        // A standby version that has lost a slot cannot resume.
        if self.lost().is_some() {
            return Some(UpgradeStep::Finish);
        }
        if let Some(why) = self.unfit() {
            return Some(UpgradeStep::Undo(why));
        }
        let waited = self.now.since(self.beside.since_at());
        let ends = match &self.trial {
            Verdict::Worse(reason) if worse_for >= Some(trial::OBSERVE) => {
                return Some(UpgradeStep::Undo(RollbackReason::Degraded(Line::lossy(reason))));
            }
            Verdict::Worse(_) => Duration::MAX,
            Verdict::Unproven => keeps.saturating_add(trial::extension(new)),
            Verdict::Passed | Verdict::Unknown => keeps,
        };
        // Executors cannot move during standby, so a drain ends it early.
        if waited < ends && !old.slots().chain(new.slots()).any(self.emptied) {
            return None;
        }
        match self.lacking(new, |told| told.running) {
            // A process that is just restarting has not failed.
            Some(_) if waited < keeps + RESTARTS => None,
            Some(slot) => {
                Some(UpgradeStep::Undo(RollbackReason::Late { slot: slot.clone(), said: self.said(slot, new) }))
            }
            None => Some(UpgradeStep::Finish),
        }
    }
}

impl Upgrades {
    /// What becomes of an upgrade now, if anything does.
    fn next(&mut self, name: &TopologyName, seeing: &UpgradeView<'_>, at: Duration) -> Option<UpgradeStep> {
        let UpgradeView { beside, still, gone, .. } = seeing;
        let entry = self.0.entry(name.clone()).or_insert((beside.since(), at, None));
        if entry.0 != beside.since() {
            *entry = (beside.since(), at, None);
        }
        if seeing.is_busy() {
            entry.1 = super::migrations::extend(entry.1, patience(beside.stage()), at);
        }
        entry.2 = matches!(seeing.trial, Verdict::Worse(_)).then(|| entry.2.unwrap_or(at));
        let worse_for = entry.2.map(|since| at.saturating_sub(since));
        let late = at.saturating_sub(entry.1) >= patience(beside.stage());
        let (old, new, since) = (seeing.older(), seeing.newer(), beside.since());
        let undo = |why| Some(UpgradeStep::Undo(why));
        let too_late = |slot: &SlotId, of: &Deployed| {
            let why = RollbackReason::Late { slot: slot.clone(), said: seeing.said(slot, of) };
            late.then_some(UpgradeStep::Undo(why))
        };
        if matches!(beside.stage(), Stage::Prepare | Stage::Drain | Stage::Hand) {
            if let Some(slot) = new.slots().find(|slot| gone(slot)) {
                return undo(RollbackReason::Lost(slot.clone()));
            }
            if let Some(why) = seeing.unfit() {
                return undo(why);
            }
        }
        match beside.stage() {
            Stage::Prepare => {
                let version = new.assignment().map_or(AssignmentVersion::ZERO, |it| it.version);
                match seeing.lacking(new, |told| told.running && told.done >= version) {
                    Some(slot) => too_late(slot, new),
                    None => still.then_some(UpgradeStep::Drain),
                }
            }
            Stage::Drain => {
                if let Some(slot) = old.slots().find(|slot| gone(slot)).or_else(|| seeing.begun_anew()) {
                    return undo(RollbackReason::Lost(slot.clone()));
                }
                match seeing.lacking(old, |told| told.down || told.upgraded >= since) {
                    Some(slot) => too_late(slot, old),
                    None => Some(UpgradeStep::Hand),
                }
            }
            Stage::Hand => {
                if let Some(slot) = seeing.lost() {
                    return undo(RollbackReason::Lost(slot.clone()));
                }
                match seeing.lacking(new, |told| told.upgraded >= since) {
                    Some(slot) => too_late(slot, new),
                    None => Some(UpgradeStep::Switch),
                }
            }
            Stage::Wait => seeing.after_switch(worse_for),
            Stage::Return => {
                let ended = |slot: &SlotId| gone(slot) || (seeing.told)(slot, new).is_none();
                new.slots().all(ended).then_some(UpgradeStep::Finish)
            }
        }
    }
}

/// Has upgrades go on until it is dropped.
pub(crate) async fn run(core: Arc<Core>, leading: Arc<LeaderHandle>) {
    let (began, mut upgrades) = (Instant::now(), Upgrades::default());
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let has_ended = |state: &State| state.topologies().values().any(|it| trial::announce_end(state, it).is_some());
        until(&core, |state| state.upgrades().next().is_some() || has_ended(state)).await;
        rounds.tick().await;
        // It ends with this.
        let Ok(view) = leading.view().await else { continue };
        let now = core.cluster_time();
        let steps = steps(&core.read(), &view, &mut upgrades, (began.elapsed(), now));
        for command in steps {
            if let Err(fault) = core.decide(core.own(), command).await {
                let failure = fault.failure();
                tracing::debug!(code = %failure.code, "upgrade step postponed: {}", failure.cause);
            }
        }
    }
}

/// The steps that upgrades take now.
pub(super) fn steps(
    state: &State,
    view: &View,
    upgrades: &mut Upgrades,
    (at, now): (Duration, UnixMillis),
) -> Vec<Command> {
    upgrades.0.retain(|name, _| state.beside(name).is_some());
    let step = |(name, beside): (&TopologyName, &StandbyVersion)| {
        let topology = state.topology(name)?;
        let told = |slot: &SlotId, of: &Deployed| view.reported.of_version(slot, of).map(told);
        let gone = |slot: &SlotId| view.workers.get(&slot.worker).is_some_and(|seen| is_gone(seen, slot));
        let emptied = |slot: &SlotId| {
            let drained = state.worker(&slot.worker).is_some_and(|worker| worker.admin == Admin::Draining);
            drained || view.workers.get(&slot.worker).is_some_and(|seen| seen.leaving)
        };
        let still = state.change(name).is_none();
        let trial = trial::judge(state, view, name, now);
        let seeing = UpgradeView { beside, topology, still, told: &told, gone: &gone, emptied: &emptied, now, trial };
        let to = match upgrades.next(name, &seeing, at)? {
            // Older masters cannot decode this reason.
            UpgradeStep::Undo(RollbackReason::Degraded(said)) if state.level() < Supported::DEGRADED => {
                UpgradeStep::Undo(RollbackReason::Failing { slot: topology.slots().next()?.clone(), said })
            }
            to => to,
        };
        Some(Command::StepUpgrade { name: name.clone(), since: beside.since(), to })
    };
    let trials = state.topologies().values().filter_map(|topology| trial::announce(state, view, topology, now));
    trials.chain(state.upgrades().filter_map(step)).collect()
}

fn told(report: &v1::SlotReport) -> SlotProgress {
    SlotProgress {
        running: report.state() == v1::SlotState::Running,
        done: AssignmentVersion::new(report.done_version),
        upgraded: Revision::new(report.upgraded),
        failing: is_failing(report) || report.failed_generations >= crate::health::checkpoints::FAILING,
        down: is_down(report),
        lifecycle_busy: report.lifecycle_busy,
        misread: report.misread.clone(),
        text: report.text.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, slot, topology};

    /// `words` in slots 0 and 1 of w, its new version in 2 and 3.
    struct World {
        history: History,
        upgrades: Upgrades,
        told: BTreeMap<u16, SlotProgress>,
        gone: Vec<u16>,
        emptied: Vec<u16>,
        moving: bool,
        trial: Verdict,
    }

    impl World {
        fn at(stage: Stage) -> Self {
            let mut history = History::new(1);
            history.registers("w", 1, "w:7500");
            history.submits("words", None);
            history.assigns("words", &[slot("w", 0), slot("w", 1)]);
            history.upgrades("words", &[slot("w", 2), slot("w", 3)]);
            let back = UpgradeStep::Undo(RollbackReason::ByHand);
            let all = [UpgradeStep::Drain, UpgradeStep::Hand, UpgradeStep::Switch, back];
            let taken = match stage {
                Stage::Prepare => 0,
                Stage::Drain => 1,
                Stage::Hand => 2,
                Stage::Wait => 3,
                Stage::Return => 4,
            };
            all.into_iter().take(taken).for_each(|to| history.steps("words", to));
            let mut world = Self {
                history,
                upgrades: Upgrades::default(),
                told: BTreeMap::new(),
                gone: Vec::new(),
                emptied: Vec::new(),
                moving: false,
                trial: Verdict::Passed,
            };
            let drained = world.beside().drained();
            for number in 0..4 {
                let upgraded = if number < 2 { drained } else { Revision::ZERO };
                let upgraded = if stage == Stage::Drain { Revision::ZERO } else { upgraded };
                world.told.insert(number, SlotProgress { running: true, upgraded, ..SlotProgress::default() });
            }
            world
        }

        fn beside(&self) -> &StandbyVersion {
            self.history.state.beside(&topology("words")).unwrap()
        }

        fn says(&mut self, numbers: &[u16], edit: impl Fn(&mut SlotProgress)) {
            numbers.iter().for_each(|number| edit(self.told.get_mut(number).unwrap()));
        }

        fn next(&mut self, seconds: u64) -> Option<UpgradeStep> {
            let Self { history, upgrades, told, gone, emptied, moving, trial } = self;
            let name = topology("words");
            let (beside, deployed) = (history.state.beside(&name).unwrap(), history.state.topology(&name).unwrap());
            let told = |slot: &SlotId, _: &Deployed| told.get(&slot.number).cloned();
            let gone = |slot: &SlotId| gone.contains(&slot.number);
            let emptied = |slot: &SlotId| emptied.contains(&slot.number);
            let now = beside.since_at().plus(Duration::from_secs(seconds));
            let (still, trial) = (!*moving, trial.clone());
            let seeing = UpgradeView {
                beside,
                topology: deployed,
                still,
                told: &told,
                gone: &gone,
                emptied: &emptied,
                now,
                trial,
            };
            upgrades.next(&name, &seeing, Duration::from_secs(seconds))
        }
    }

    fn late(number: u16) -> Option<UpgradeStep> {
        Some(UpgradeStep::Undo(RollbackReason::Late { slot: slot("w", number), said: Line::lossy("") }))
    }

    fn lost(number: u16) -> Option<UpgradeStep> {
        Some(UpgradeStep::Undo(RollbackReason::Lost(slot("w", number))))
    }

    #[test]
    fn each_step_follows_once_those_have_done_their_part_who_have_one() {
        let mut world = World::at(Stage::Prepare);
        assert_eq!(world.next(0), None);
        world.says(&[2], |told| told.done = AssignmentVersion::new(9));
        assert_eq!(world.next(1), None);
        world.says(&[3], |told| told.done = AssignmentVersion::new(9));
        world.moving = true;
        assert_eq!(world.next(2), None, "not while executors move");
        world.moving = false;
        assert_eq!(world.next(3), Some(UpgradeStep::Drain));
        for (stage, who, next) in
            [(Stage::Drain, [0, 1], UpgradeStep::Hand), (Stage::Hand, [2, 3], UpgradeStep::Switch)]
        {
            let mut world = World::at(stage);
            let since = world.beside().since();
            assert_eq!(world.next(0), None);
            world.says(&who[..1], |told| told.upgraded = since);
            assert_eq!(world.next(1), None);
            world.says(&who, |told| told.upgraded = since);
            assert_eq!(world.next(2), Some(next));
        }
    }

    #[test]
    fn what_takes_too_long_is_undone() {
        for (stage, limit, who) in [(Stage::Prepare, 60, 2), (Stage::Drain, 20, 0), (Stage::Hand, 120, 2)] {
            let mut world = World::at(stage);
            assert_eq!((world.next(5), world.next(5 + limit - 1)), (None, None));
            assert_eq!(world.next(5 + limit), late(who), "{stage:?}");
        }
    }

    #[test]
    fn a_new_version_that_fails_or_cant_read_is_undone_whenever_that_is_seen() {
        for stage in [Stage::Prepare, Stage::Drain, Stage::Hand, Stage::Wait] {
            let mut failing = World::at(stage);
            failing.says(&[3], |told| told.failing = true);
            assert!(matches!(failing.next(0), Some(UpgradeStep::Undo(RollbackReason::Failing { .. }))), "{stage:?}");
            let mut unfit = World::at(stage);
            unfit.says(&[2], |told| told.misread = "SQ2307".to_owned());
            assert!(matches!(unfit.next(0), Some(UpgradeStep::Undo(RollbackReason::Unreadable { .. }))), "{stage:?}");
        }
    }

    #[test]
    fn slots_that_are_lost_before_all_has_gone_over_undo_it() {
        for (stage, gone) in [(Stage::Prepare, 2), (Stage::Drain, 0), (Stage::Drain, 3), (Stage::Hand, 1)] {
            let mut world = World::at(stage);
            world.gone.push(gone);
            assert_eq!(world.next(0), lost(gone), "{stage:?}");
        }
        let mut unhurt = World::at(Stage::Prepare);
        unhurt.gone.push(0);
        assert_eq!(unhurt.next(0), None, "planners see to the version that runs");
        let mut anew = World::at(Stage::Hand);
        anew.says(&[1], |told| told.upgraded = Revision::ZERO);
        assert_eq!(anew.next(0), lost(1), "a process that was never drained has nothing to hand over");
        let mut held = World::at(Stage::Hand);
        held.says(&[0], |told| (told.running, told.misread) = (false, "it was started anew".to_owned()));
        assert_eq!(held.next(0), lost(0));
        let mut anew = World::at(Stage::Drain);
        anew.says(&[1], |told| (told.running, told.misread) = (false, "it was started anew".to_owned()));
        assert_eq!(anew.next(0), lost(1), "nobody waits for spouts that it doesn't have");
        let mut unknown = World::at(Stage::Hand);
        unknown.says(&[0], |told| *told = SlotProgress::default());
        assert_eq!(unknown.next(0), None, "its daemon has just taken it over");
    }

    #[test]
    fn an_old_version_that_doesnt_stay_up_can_be_replaced() {
        let crashes = |told: &mut SlotProgress| (told.running, told.failing, told.down) = (false, true, true);
        let mut drained = World::at(Stage::Drain);
        let since = drained.beside().since();
        drained.says(&[0], crashes);
        assert_eq!(drained.next(0), None, "the other slot has trees to finish");
        drained.says(&[1], |told| told.upgraded = since);
        assert_eq!(drained.next(1), Some(UpgradeStep::Hand));
        let mut handed = World::at(Stage::Hand);
        handed.says(&[0], crashes);
        handed.says(&[0], |told| told.misread = "it was started anew".to_owned());
        assert_eq!(handed.next(0), None, "what is left of the other slot goes over");
        let since = handed.beside().since();
        handed.says(&[2, 3], |told| told.upgraded = since);
        assert_eq!(handed.next(1), Some(UpgradeStep::Switch));
    }

    #[test]
    fn the_old_version_waits_as_long_as_it_is_to_and_as_it_can_go_on() {
        let mut world = World::at(Stage::Wait);
        assert_eq!((world.next(0), world.next(59), world.next(60)), (None, None, Some(UpgradeStep::Finish)));
        let mut restarts = World::at(Stage::Wait);
        restarts.says(&[2], |told| told.running = false);
        assert_eq!((restarts.next(60), restarts.next(69), restarts.next(70)), (None, None, late(2)));
        let mut no_way_back = World::at(Stage::Wait);
        no_way_back.gone.push(1);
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
    fn a_worker_that_is_to_be_emptied_isnt_held_up_by_an_old_version_that_waits() {
        for number in [0, 3] {
            let mut world = World::at(Stage::Wait);
            world.emptied.push(number);
            world.says(&[2], |told| told.running = false);
            assert_eq!(world.next(1), None, "the new version has to run");
            world.says(&[2], |told| told.running = true);
            assert_eq!(world.next(2), Some(UpgradeStep::Finish));
        }
    }

    #[test]
    fn what_is_undone_goes_on_once_nothing_of_the_new_version_is_left() {
        let mut world = World::at(Stage::Return);
        assert_eq!(world.next(500), None);
        world.told.remove(&2);
        assert_eq!(world.next(500), None);
        world.gone.push(3);
        assert_eq!(world.next(500), Some(UpgradeStep::Finish));
    }
}
