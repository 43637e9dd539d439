//! The world's part in the scenario with checkpoints: store outages, faults at crash points, and the end of the run.

use std::time::Duration;

use squall_types::cluster::SlotId;
use squall_types::cluster::checkpoint_files::TRIAL_KEY;

use super::{IDLE_BY, World};
use crate::checkpoints::{Audit, Crash, Trap};
use crate::fault::{Fault, HEALED, Kind};

/// The time by which all output must be committed. Workers back off for up to 30 s after repeated kills.
const COMMITTED: u64 = IDLE_BY + 30_000;
/// The same time in a story.
const STORY_COMMITTED: u64 = 180_000;

impl World {
    /// Runs one step. Returns `true` once the run is over.
    pub(super) fn audit(&mut self, audit: &Audit, now: Duration, ms: u64) -> bool {
        let is_offline = |it: &&crate::machine::Machine| it.core.is_none() || !self.reaches_leader(&it.name);
        audit.set_offline(self.machines.iter().filter(is_offline).map(|it| it.name.clone()).collect());
        audit.set_trial(self.masters.state().topology_cell(&self.operator.name, TRIAL_KEY).map(|it| &it.value[..]));

        for (slot, trap) in audit.take_triggered() {
            self.note(now, format_args!("{slot}: {:?} at {:?}", trap.crash, trap.point));
            self.trigger_trap(now, &slot, trap.crash);
        }
        self.play_story(audit, now);
        if ms <= HEALED || !ms.is_multiple_of(100) {
            return false;
        }
        let Some(unfinished) = audit.unfinished().or_else(|| self.unsettled()) else {
            self.check_story();
            return true;
        };
        if ms > self.script.as_ref().map_or(COMMITTED, |_| STORY_COMMITTED) {
            let slots = self.seen().map(|(slot, _, seen)| format!("{slot}: {:?} {:?}", seen.beat, seen.checkpoints));
            self.oracle.violated(format!("{unfinished}; {}", slots.collect::<Vec<_>>().join("; ")));
        }
        false
    }

    fn trigger_trap(&mut self, now: Duration, slot: &SlotId, crash: Crash) {
        let victim = match crash {
            Crash::Error => None,
            Crash::Kill | Crash::Zombie => Some(slot.clone()),
            Crash::KillOther => {
                let others: Vec<_> = self.seen().map(|(other, ..)| other).filter(|other| other != slot).collect();
                others.get(usize::try_from(self.random.below(others.len() as u64)).unwrap_or(0)).cloned()
            }
        };
        let Some(victim) = victim else { return };
        let Some(machine) = self.machines.iter().position(|it| it.name == victim.worker) else { return };
        if crash == Crash::Zombie {
            let hits = [machine as u64; 3];
            return self.strike(now, Fault { kind: Kind::Isolated, begins: now, ends: now + Trap::ZOMBIE, hits });
        }
        self.machines[machine].kill_slot(now, victim.number);
        self.slot_faulted_at.insert(victim, now);
    }

    /// Describes the change that is still in progress, or the slot that has not been freed.
    fn unsettled(&self) -> Option<String> {
        if let Some(moment) = self.operator.moment(self.masters.state()) {
            return Some(format!("the topology is at {moment:?}"));
        }
        if !self.deployed()?.is_finished() {
            return Some("the topology has not given up its slots".to_owned());
        }
        self.seen().next().map(|(slot, ..)| format!("slot {slot} still has a process"))
    }
}
