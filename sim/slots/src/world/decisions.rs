//! Plays a story, and checks the leader's decisions that depend on metrics.
//!
//! Invariants:
//! - healing leaves at most a minority of the workers quarantined;
//! - a topology gives up its slots only once all its output is committed;
//! - in a story, exactly the required decisions are made, and only the worker that is sick for good stays quarantined.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_control::leader::Witnessed;
use squall_control::{EventKind, UpgradeStep};
use squall_types::cluster::WorkerName;

use super::World;
use crate::checkpoints::Audit;
use crate::operator::Flaw;
use crate::story::{Decision, Story};

/// The length of an outage that healing cannot cure. It has room for several moves.
const OUTAGE: Duration = Duration::from_secs(70);
/// The time between the faults of two workers, in which the first is healed.
const SECOND_FAULT: Duration = Duration::from_secs(40);
/// The default standby period, which outlasts the time that rows may stay pending.
const STANDBY: Duration = Duration::from_secs(60);

/// A story in progress.
pub(super) struct Script {
    pub story: Story,
    /// The time of its fault or update, which must be that of a step.
    pub begins: Duration,
    /// The worker whose fault is never repaired.
    pub sick: Option<WorkerName>,
}

impl World {
    /// Starts or ends the story's faults that are due.
    pub(super) fn play_story(&mut self, audit: &Audit, now: Duration) {
        let Some(Script { story, begins, .. }) = self.script else { return };
        let Some(elapsed) = now.checked_sub(begins) else { return };

        match story {
            _ if elapsed.is_zero() => self.begin_story(audit, now, story),
            Story::DeadServer | Story::SilentServer | Story::RefusingServer if elapsed == OUTAGE => {
                audit.cut_from_server([]);
            }
            Story::SecondSickWorker if elapsed == SECOND_FAULT => {
                let second = self.worker_of("table");
                self.note(now, format_args!("{second} is sick too"));
                audit.cut_from_server(self.sick().cloned().into_iter().chain([second]));
            }
            Story::SecondSickWorker if elapsed == SECOND_FAULT + OUTAGE / 2 => {
                audit.cut_from_server(self.sick().cloned());
            }
            _ => {}
        }
    }

    fn begin_story(&mut self, audit: &Audit, now: Duration, story: Story) {
        let victim = self.worker_of("table");
        let workers: Vec<_> = self.machines.iter().map(|it| it.name.clone()).collect();
        self.note(now, format_args!("{story:?}"));
        audit.set_server_problem(story.problem());

        match story {
            Story::CutFromServer | Story::SecondSickWorker => {
                audit.cut_from_server([victim.clone()]);
                self.set_sick(now, victim);
            }
            Story::CutFromWorkers => {
                let others = workers.into_iter().filter(|it| *it != victim);
                self.cut.extend(others.map(|other| (other.clone().min(victim.clone()), other.max(victim.clone()))));
                self.update_connectivity();
                self.set_sick(now, victim);
            }
            Story::DeadServer | Story::SilentServer | Story::RefusingServer => audit.cut_from_server(workers),
            Story::GoodUpdate => self.operator.upgrade(&mut self.masters, None, STANDBY),
            Story::RejectingUpdate => self.operator.upgrade(&mut self.masters, Some(Flaw::Rejects), STANDBY),
            Story::StallingUpdate => self.operator.upgrade(&mut self.masters, Some(Flaw::Stalls), STANDBY),
            Story::GoodEdit | Story::MistypedEdit => {
                let flaw = (story == Story::MistypedEdit).then_some(Flaw::Mistyped);
                self.operator.submits_pipelines = true;
                self.operator.upgrade(&mut self.masters, flaw, Duration::ZERO);
            }
            Story::Surge => {}
        }
    }

    fn sick(&self) -> Option<&WorkerName> {
        self.script.as_ref()?.sick.as_ref()
    }

    fn set_sick(&mut self, now: Duration, worker: WorkerName) {
        self.note(now, format_args!("{worker} is sick"));
        if let Some(script) = &mut self.script {
            script.sick = Some(worker);
        }
    }

    /// Returns the worker of a random executor of a component.
    fn worker_of(&self, component: &str) -> WorkerName {
        let topology = self.deployed().expect("the topology is submitted");
        let checked = topology.shape().checked();
        let index = checked.index_of(&component.into());

        let places = &topology.assignment().expect("the topology is assigned").places;
        let slots: Vec<_> =
            places.iter().filter(|(executor, _)| checked.component_of(executor.first) == index).collect();
        slots[usize::try_from(self.random.below(slots.len() as u64)).unwrap_or(0)].1.worker.clone()
    }

    /// Returns a worker's reports of the neighbours that a story has cut it off from.
    pub(super) fn witnessed_by(&self, worker: &WorkerName, now: Duration) -> Vec<Witnessed> {
        let Some(script) = &self.script else { return Vec::new() };

        let others = self.machines.iter().map(|it| &it.name).filter(|other| !self.reach(worker, other));
        others.map(|other| Witnessed { worker: other.clone(), silent: now.saturating_sub(script.begins) }).collect()
    }

    fn quarantined(&self) -> BTreeSet<&WorkerName> {
        let now = self.masters.cluster_time();
        let workers = self.masters.state().workers().iter();
        workers.filter(|(_, it)| it.quarantine.is_some_and(|it| now < it.until)).map(|(name, _)| name).collect()
    }

    /// Records and checks an event, if it is a decision that depends on metrics.
    pub(super) fn check_decision(&mut self, event: &EventKind) {
        match event {
            EventKind::TopologyUpgrading { to: None, .. } => self.is_undone = false,
            EventKind::TopologyUpgrading { to: Some(UpgradeStep::Undo(_)), .. } => self.is_undone = true,
            _ => {}
        }

        let Some((decision, audit)) = Decision::of(event, self.is_undone).zip(self.audit.as_ref()) else { return };
        self.decisions.push(decision);

        let quarantined = self.quarantined();
        if decision == Decision::Healed && quarantined.len() * 2 >= self.machines.len() {
            self.oracle.violated(format!("healing has quarantined {quarantined:?}, which is no minority"));
        }
        if let Some(missing) = audit.uncommitted().filter(|_| decision == Decision::Finished) {
            self.oracle.violated(format!("the topology has finished, but {missing}"));
        }
    }

    /// Checks a story whose topology has finished.
    pub(super) fn check_story(&self) {
        let Some(script) = &self.script else { return };

        if let Some(difference) = script.story.judge(&self.decisions) {
            self.oracle.violated(difference);
        }
        let quarantined = self.quarantined();
        if !quarantined.iter().copied().eq(&script.sick) {
            self.oracle.violated(format!("{quarantined:?} are quarantined, but the sick worker is {:?}", script.sick));
        }
    }
}
