//! Simulates the reports, probes and desired states between the leader and the workers, and checks the leader's
//! decisions.

use std::time::Duration;

use squall_control::plan::{Move, Reason};
use squall_control::{Audit, Deployed, EventKind, UpgradeStep};
use squall_master::Question;
use squall_types::cluster::WorkerName;
use squall_worker::core::Event;
use squall_worker::wire;

use super::{EXCUSED, World, cluster};
use crate::machine::Machine;

impl World {
    pub(super) fn heard_by_master(&self, name: &WorkerName) -> bool {
        self.leader.leads()
            && !self.down.contains(name)
            && !self.cut_from_masters.contains(name)
            && !self.isolated.contains(name)
    }

    pub(super) fn lead(&mut self, now: Duration, ms: u64) {
        if ms % 100 == 50 {
            self.hear(now);
        }
        while let Some(entry) = self.answers.first_entry().filter(|entry| entry.key().0 <= now) {
            let (id, answered) = entry.remove();
            self.leader.answer(id, answered);
        }
        if ms.is_multiple_of(100) {
            let questions = self.leader.watch();
            self.ask(now, questions);
            // The first plan waits for all to have come.
            if ms >= 1_000 {
                self.plan(now);
            }
        }
        if ms.is_multiple_of(25) {
            self.leader.go_on();
            self.heed(now);
            self.tell(now);
        }
        while let Some(entry) = self.orders.first_entry().filter(|entry| entry.key().0 <= now) {
            let (name, desired) = entry.remove();
            if self.heard_by_master(&name)
                && let Some(machine) = self.machines.iter_mut().find(|it| it.name == name)
            {
                match wire::desired(cluster(), &name, desired) {
                    Ok(desired) => machine.hear(now, Event::Desired(desired)),
                    Err(error) => self.oracle.violated(format!("{name} can't read what it is to run: {error}")),
                }
            }
        }
    }

    /// Looks at what has happened since it was last looked at.
    fn heed(&mut self, now: Duration) {
        let events = self.leader.events_since(self.unseen);
        self.unseen = self.leader.state().revision().next();
        for event in events {
            self.note(now, format_args!("{}", event.what));
            match event.what {
                EventKind::TopologyUpgrading { to: Some(UpgradeStep::Switch), .. } => self.oracle.switches(),
                EventKind::TopologyUpgrading { to: Some(UpgradeStep::Undo(_)), ran_ms: Some(_), version, .. } => {
                    self.oracle.goes_back(version);
                    self.oracle.owns_up();
                }
                EventKind::Audited(Audit::StateLost { .. }) if self.audit.is_some() => {
                    self.oracle.violated("state that is in checkpoints is reported as lost".to_owned());
                }
                EventKind::Audited(Audit::StateLost { .. }) => {
                    self.oracle.given_up();
                    self.oracle.owns_up();
                }
                // What was lost comes up elsewhere.
                EventKind::TopologyAssigned { .. } => self.oracle.given_up(),
                _ => {}
            }
        }
        let assignment = self.deployed().and_then(Deployed::assignment);
        assignment.into_iter().for_each(|now| self.oracle.assigned(now.version));
    }

    pub(super) fn deployed(&self) -> Option<&Deployed> {
        self.leader.state().topology(&self.operator.name)
    }

    fn hear(&mut self, now: Duration) {
        for machine in &self.machines {
            let reaches = self.heard_by_master(&machine.name);
            match machine.says(now).filter(|_| reaches) {
                Some((registration, reports)) => self.leader.hear(&machine.name, &registration, &reports),
                None => {
                    self.told.remove(&machine.name);
                    if reaches {
                        self.leader.close(&machine.name);
                    }
                }
            }
        }
    }

    fn ask(&mut self, now: Duration, questions: Vec<Question>) {
        for Question { id, by, address } in questions {
            let slots = |it: &&Machine| address.strip_prefix(&format!("{}-", it.name)).is_some();
            let Some(machine) = self.machines.iter().find(|it| it.address() == address || slots(it)) else { continue };
            let program = if machine.address() == address {
                machine.core.is_some()
            } else {
                let all = machine.processes.values().filter_map(|all| all.last());
                all.filter(|it| it.address == address).any(|process| !process.hung && process.seen().runs())
            };
            let asked = match &by {
                None => self.heard_by_master(&machine.name),
                Some(by) => {
                    let daemon = self.machines.iter().any(|it| it.name == *by && it.core.is_some());
                    if !(daemon && self.heard_by_master(by)) {
                        continue;
                    }
                    self.reach(by, &machine.name)
                }
            };
            let answered = program && asked;
            let after = Duration::from_millis(if answered { 1 + self.dice.below(30) } else { 400 });
            self.sent += 1;
            self.answers.insert((now + after, self.sent), (id, answered));
        }
    }

    fn plan(&mut self, now: Duration) {
        match self.leader.plan() {
            Ok(moves) => moves.iter().for_each(|moved| self.judge(now, moved)),
            Err(broken) => self.oracle.violated(format!("a plan breaks a rule: {}", broken.join("; "))),
        }
    }

    fn judge(&mut self, now: Duration, moved: &Move) {
        self.note(now, format_args!("{moved}"));
        let Some(from) = moved.from.as_ref().filter(|from| moved.to.as_ref() != Some(*from)) else { return };
        let lately = |at: Option<&Duration>| at.is_some_and(|at| now.saturating_sub(*at) < EXCUSED);
        let asked = matches!(moved.reason, Reason::Evenly | Reason::Drained(_) | Reason::Joins | Reason::Ended);
        // With checkpoints, a reachable slot counts as lost once its daemon is cut off.
        let is_stranded = self.audit.is_some() && matches!(moved.reason, Reason::SlotLost(_));
        if !asked && !is_stranded && !lately(self.excuses.get(&from.worker)) && !lately(self.slot_excuses.get(from)) {
            self.oracle
                .violated(format!("{} runs on {from}, which can be reached, and is moved: {moved}", moved.executor));
        }
    }

    fn tell(&mut self, now: Duration) {
        let names: Vec<WorkerName> = self.machines.iter().map(|it| it.name.clone()).collect();
        for name in names.into_iter().filter(|name| self.heard_by_master(name)).collect::<Vec<_>>() {
            let Some(desired) = self.leader.desired(&name) else { continue };
            // Workers are told again when something has changed for them.
            if self.told.get(&name).is_none_or(|told| told.slots != desired.slots) {
                self.told.insert(name.clone(), desired.clone());
                self.sent += 1;
                let at = now + Duration::from_millis(1 + self.dice.below(20));
                self.orders.insert((at, self.sent), (name, desired));
            }
        }
    }
}
