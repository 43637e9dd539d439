//! Simulated slot processes, which run nothing and complete each requested step after a short delay.

use std::collections::BTreeMap;

use squall_proto::v1;
use squall_tests::Rng;

/// The percentage of slots that complete a pending step by the next heartbeat.
const QUICK: usize = 70;

/// The slots of one worker.
#[derive(Debug, Default)]
pub struct Slots {
    /// The number of processes started so far.
    incarnations: u64,
    running: BTreeMap<u32, Slot>,
    /// The steps completed since the last call of `taken`.
    taken: Vec<(u32, String, u64)>,
}

/// One process and its progress.
#[derive(Debug)]
struct Slot {
    topology: String,
    version: u64,
    process_number: u64,
    /// The newest assignment that the process knows.
    known: u64,
    /// The newest assignment whose step the process has completed.
    done: u64,
    upgraded: u64,
}

impl Slots {
    /// Kills all processes.
    pub fn die(&mut self) {
        self.running.clear();
    }

    /// Starts and stops processes to match a desired state.
    pub fn apply_desired(&mut self, worker: &str, desired: &v1::DesiredState) {
        let is_wanted = |number: &u32, slot: &mut Slot| {
            let same = |it: &v1::DesiredSlot| (&it.topology, it.topology_version) == (&slot.topology, slot.version);
            desired.slots.iter().any(|it| it.number == *number && same(it) && latest(worker, it) <= slot.process_number)
        };
        self.running.retain(is_wanted);
        for wanted in &desired.slots {
            let incarnations = &mut self.incarnations;
            let slot = self.running.entry(wanted.number).or_insert_with(|| {
                *incarnations = latest(worker, wanted).max(*incarnations + 1);
                let (topology, version) = (wanted.topology.clone(), wanted.topology_version);
                Slot { topology, version, process_number: *incarnations, known: 0, done: 0, upgraded: 0 }
            });
            slot.known = wanted.assignment_version;
        }
    }

    /// Lets most processes complete their pending step.
    pub fn work(&mut self, desired: &v1::DesiredState, seeded_rng: &mut Rng) {
        for wanted in &desired.slots {
            let Some(slot) = self.running.get_mut(&wanted.number) else { continue };
            let step = wanted.upgrade.as_ref().map_or(0, |part| part.step);
            if (slot.done, slot.upgraded) != (wanted.assignment_version, step.max(slot.upgraded))
                && seeded_rng.percent(QUICK)
            {
                (slot.done, slot.upgraded) = (wanted.assignment_version, step.max(slot.upgraded));
                self.taken.push((wanted.number, slot.topology.clone(), slot.done));
            }
        }
    }

    /// Returns the slot, topology and assignment of each step completed since the last call.
    pub fn taken(&mut self) -> Vec<(u32, String, u64)> {
        std::mem::take(&mut self.taken)
    }

    /// Returns the slots' reports, with this address.
    pub fn reports(&self, address: &str) -> Vec<v1::SlotReport> {
        let report = |(number, slot): (&u32, &Slot)| v1::SlotReport {
            number: *number,
            topology: slot.topology.clone(),
            topology_version: slot.version,
            assignment_version: slot.known,
            incarnation: slot.process_number,
            state: v1::SlotState::Running.into(),
            address: address.to_owned(),
            done_version: slot.done,
            upgraded: slot.upgraded,
            ..v1::SlotReport::default()
        };
        self.running.iter().map(report).collect()
    }
}

/// Returns the lowest incarnation of a slot that is not fenced.
fn latest(worker: &str, desired: &v1::DesiredSlot) -> u64 {
    let is_itself = |peer: &&v1::Peer| {
        peer.slot.as_ref().is_some_and(|slot| slot.worker == worker && slot.number == desired.number)
    };
    desired.peers.iter().find(is_itself).map_or(0, |peer| peer.incarnation)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired(assignment_version: u64, process_number: u64) -> v1::DesiredState {
        let slot = Some(v1::Slot { worker: "w0".to_owned(), number: 2 });
        let peers = vec![v1::Peer { slot, incarnation: process_number, ..v1::Peer::default() }];
        let slot = v1::DesiredSlot {
            number: 2,
            topology: "t".to_owned(),
            assignment_version,
            peers,
            ..v1::DesiredSlot::default()
        };
        v1::DesiredState { slots: vec![slot], ..v1::DesiredState::default() }
    }

    #[test]
    fn a_slot_reports_completed_steps_and_restarts_when_it_is_fenced() {
        let (mut slots, mut seeded_rng) = (Slots::default(), Rng::new(1));
        let statuses = |slots: &Slots| {
            slots.reports("w0:1").iter().map(|it| (it.incarnation, it.done_version)).collect::<Vec<_>>()
        };
        slots.apply_desired("w0", &desired(5, 0));
        assert_eq!(statuses(&slots), [(1, 0)]);
        (0..20).for_each(|_| slots.work(&desired(5, 0), &mut seeded_rng));
        assert_eq!(statuses(&slots), [(1, 5)]);
        slots.apply_desired("w0", &desired(6, 1));
        assert_eq!(statuses(&slots), [(1, 5)]);
        slots.apply_desired("w0", &desired(6, 3));
        assert_eq!(statuses(&slots), [(3, 0)]);
        slots.die();
        slots.apply_desired("w0", &desired(6, 3));
        assert_eq!(statuses(&slots), [(4, 0)]);
        slots.apply_desired("w0", &v1::DesiredState::default());
        assert_eq!(statuses(&slots), []);
    }
}
