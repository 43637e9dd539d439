//! Tracks when neighbouring workers last answered a probe.
//!
//! Each worker probes a few workers that share its topologies, even without a master. A newly elected leader can
//! therefore learn how long a worker has been unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use squall_types::cluster::{Fingerprint, WorkerName};

use super::DesiredSlot;

/// The number of neighbours that a worker monitors.
const MAX_NEIGHBOURS: usize = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// An address to probe, with the slot's certificate fingerprint if it has one.
pub type ProbeTarget = (String, Option<Fingerprint>);

/// The workers to monitor, each with its probe targets.
pub type Neighbours = BTreeMap<WorkerName, Vec<ProbeTarget>>;

/// Returns the workers that follow `own` in name order, wrapping around, so that monitoring is spread evenly.
pub fn neighbours(own: &WorkerName, wanted: &BTreeMap<u16, DesiredSlot>) -> Neighbours {
    let mut all = BTreeMap::<&WorkerName, BTreeSet<ProbeTarget>>::new();
    for wanted in wanted.values() {
        for (slot, peer) in &wanted.placement.slots {
            if let Some(address) = peer.address.clone().filter(|_| slot.worker != *own) {
                let known = wanted.certificates.get(slot).copied();
                all.entry(&slot.worker).or_default().insert((address, known));
            }
        }
    }
    let after = all.range::<&WorkerName, _>((Bound::Excluded(&own), Bound::Unbounded));
    let named =
        |(name, targets): (&&WorkerName, &BTreeSet<ProbeTarget>)| ((*name).clone(), targets.iter().cloned().collect());
    after.chain(all.range::<&WorkerName, _>(..&own)).take(MAX_NEIGHBOURS).map(named).collect()
}

/// The time at which each neighbour was last seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Liveness {
    last_seen: BTreeMap<WorkerName, Duration>,
    rounds: usize,
    last: Duration,
}

impl Liveness {
    /// Returns the interval between probe rounds, which is also the probe timeout.
    pub const fn interval() -> Duration {
        PROBE_INTERVAL
    }

    /// Starts a round and returns the probes to send. Successive rounds cycle through each neighbour's addresses.
    pub fn round(&mut self, now: Duration, neighbours: &Neighbours) -> Vec<(WorkerName, ProbeTarget)> {
        self.discount_stall(now);
        self.rounds += 1;
        // A new neighbour counts as seen now.
        let known = |name| self.last_seen.get(name).copied().unwrap_or(now);
        self.last_seen = neighbours.keys().map(|name| (name.clone(), known(name))).collect();
        let target = |targets: &Vec<ProbeTarget>| targets.get(self.rounds % targets.len().max(1)).cloned();
        neighbours.iter().filter_map(|(name, targets)| Some((name.clone(), target(targets)?))).collect()
    }

    /// Excludes a stall of this daemon from each neighbour's silence, because no probes were sent during the stall.
    fn discount_stall(&mut self, now: Duration) {
        let stall = now.saturating_sub(self.last).saturating_sub(PROBE_INTERVAL);
        if stall > PROBE_INTERVAL {
            self.last_seen.values_mut().for_each(|seen_at| *seen_at += stall);
        }
        self.last = now;
    }

    /// Records that one of the worker's slots answered a probe.
    pub fn answered(&mut self, now: Duration, worker: &WorkerName) {
        self.last_seen.entry(worker.clone()).and_modify(|seen_at| *seen_at = (*seen_at).max(now));
    }

    /// Returns the time of each neighbour's last answer, or else of its first probe.
    pub const fn last_seen(&self) -> &BTreeMap<WorkerName, Duration> {
        &self.last_seen
    }
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::{Peer, SlotId};

    use super::super::tests::{desired_slot, ms};
    use super::*;

    fn name(name: &str) -> WorkerName {
        name.parse().unwrap()
    }

    /// Returns a desired slot whose topology is placed on these slots and addresses.
    fn placed(slots: &[(&str, u16, Option<&str>)]) -> DesiredSlot {
        let slot = |(worker, number, address): &(&str, u16, Option<&str>)| {
            let peer = Peer { address: address.map(str::to_owned), ..Peer::default() };
            (SlotId { worker: name(worker), number: *number }, peer)
        };
        let mut wanted = desired_slot(1, true);
        wanted.placement.slots = slots.iter().map(slot).collect();
        wanted
    }

    fn at(address: &str) -> ProbeTarget {
        (address.to_owned(), None)
    }

    #[test]
    fn neighbours_are_the_next_three_workers_with_an_address() {
        let all = ["a", "b", "c", "d", "e"].map(|worker| (worker, 0, Some(worker)));
        let wanted = BTreeMap::from([(0, placed(&all)), (1, placed(&[("f", 0, None), ("e", 1, Some("e1"))]))]);
        let of = |own| neighbours(&name(own), &wanted).keys().map(ToString::to_string).collect::<Vec<_>>().join("");
        assert_eq!([of("a"), of("b"), of("d"), of("e")], ["bcd", "cde", "abe", "abc"]);
        assert_eq!(neighbours(&name("b"), &wanted)[&name("e")], [at("e"), at("e1")]);
        assert_eq!(neighbours(&name("a"), &BTreeMap::new()), BTreeMap::new());
    }

    #[test]
    fn probe_targets_include_the_pinned_certificate() {
        let mut wanted = placed(&[("b", 0, Some("b0"))]);
        let known = Fingerprint::from_bytes([7; 32]);
        wanted.certificates = [(SlotId { worker: name("b"), number: 0 }, known)].into();
        let targets = &neighbours(&name("a"), &BTreeMap::from([(0, wanted)]))[&name("b")];
        assert_eq!(*targets, [("b0".to_owned(), Some(known))]);
    }

    #[test]
    fn probes_rotate_through_targets_and_record_the_latest_answer() {
        let neighbours = Neighbours::from([(name("b"), vec![at("b0"), at("b1")])]);
        let mut liveness = Liveness::default();
        let targets: Vec<_> = (0..3).map(|round| liveness.round(ms(500 * round), &neighbours)[0].1.clone()).collect();
        assert_eq!(targets, [at("b1"), at("b0"), at("b1")]);
        assert_eq!(liveness.last_seen()[&name("b")], ms(0), "the time of the first probe");
        liveness.answered(ms(1_200), &name("b"));
        liveness.answered(ms(700), &name("b"));
        liveness.answered(ms(1_200), &name("stranger"));
        assert_eq!(liveness.last_seen(), &BTreeMap::from([(name("b"), ms(1_200))]));
        liveness.round(ms(1_500), &Neighbours::new());
        assert!(liveness.last_seen().is_empty());
    }

    #[test]
    fn a_local_stall_does_not_count_as_silence() {
        let neighbours = Neighbours::from([(name("b"), vec![at("b0")])]);
        let mut liveness = Liveness::default();
        liveness.round(ms(0), &neighbours);
        liveness.round(ms(500), &neighbours);
        liveness.round(ms(9_000), &neighbours);
        assert_eq!(ms(9_000) - liveness.last_seen()[&name("b")], ms(1_000));
    }
}
