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
const OTHERS: usize = 3;
const ROUND: Duration = Duration::from_millis(500);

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
        |(name, places): (&&WorkerName, &BTreeSet<ProbeTarget>)| ((*name).clone(), places.iter().cloned().collect());
    after.chain(all.range::<&WorkerName, _>(..&own)).take(OTHERS).map(named).collect()
}

/// The time at which each neighbour was last seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Liveness {
    signs: BTreeMap<WorkerName, Duration>,
    rounds: usize,
    last: Duration,
}

impl Liveness {
    /// Returns the interval between probe rounds, which is also the probe timeout.
    pub const fn pause() -> Duration {
        ROUND
    }

    /// Starts a round and returns the probes to send. Successive rounds cycle through each neighbour's addresses.
    pub fn round(&mut self, now: Duration, neighbours: &Neighbours) -> Vec<(WorkerName, ProbeTarget)> {
        self.forgive_own_stall(now);
        self.rounds += 1;
        // A new neighbour counts as seen now.
        let known = |name| self.signs.get(name).copied().unwrap_or(now);
        self.signs = neighbours.keys().map(|name| (name.clone(), known(name))).collect();
        let place = |places: &Vec<ProbeTarget>| places.get(self.rounds % places.len().max(1)).cloned();
        neighbours.iter().filter_map(|(name, places)| Some((name.clone(), place(places)?))).collect()
    }

    /// Discounts a stall of this daemon, during which it probed no neighbour.
    fn forgive_own_stall(&mut self, now: Duration) {
        let stall = now.saturating_sub(self.last).saturating_sub(ROUND);
        if stall > ROUND {
            self.signs.values_mut().for_each(|sign| *sign += stall);
        }
        self.last = now;
    }

    /// Records that one of the worker's slots answered a probe.
    pub fn answered(&mut self, now: Duration, worker: &WorkerName) {
        self.signs.entry(worker.clone()).and_modify(|sign| *sign = (*sign).max(now));
    }

    /// Returns when each neighbour last answered, or when it was first probed.
    pub const fn signs(&self) -> &BTreeMap<WorkerName, Duration> {
        &self.signs
    }
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::{Peer, SlotId};

    use super::super::tests::{ms, wanted};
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
        let mut wanted = wanted(1, true);
        wanted.placement.slots = slots.iter().map(slot).collect();
        wanted
    }

    fn at(address: &str) -> ProbeTarget {
        (address.to_owned(), None)
    }

    #[test]
    fn the_next_three_others_with_an_address_are_looked_after() {
        let all = ["a", "b", "c", "d", "e"].map(|worker| (worker, 0, Some(worker)));
        let wanted = BTreeMap::from([(0, placed(&all)), (1, placed(&[("f", 0, None), ("e", 1, Some("e1"))]))]);
        let of = |own| neighbours(&name(own), &wanted).keys().map(ToString::to_string).collect::<Vec<_>>().join("");
        assert_eq!([of("a"), of("b"), of("d"), of("e")], ["bcd", "cde", "abe", "abc"]);
        assert_eq!(neighbours(&name("b"), &wanted)[&name("e")], [at("e"), at("e1")]);
        assert_eq!(neighbours(&name("a"), &BTreeMap::new()), BTreeMap::new());
    }

    #[test]
    fn a_slot_is_asked_for_by_the_certificate_that_is_known_of_it() {
        let mut wanted = placed(&[("b", 0, Some("b0"))]);
        let known = Fingerprint::from_bytes([7; 32]);
        wanted.certificates = [(SlotId { worker: name("b"), number: 0 }, known)].into();
        let places = &neighbours(&name("a"), &BTreeMap::from([(0, wanted)]))[&name("b")];
        assert_eq!(*places, [("b0".to_owned(), Some(known))]);
    }

    #[test]
    fn a_sign_is_what_answered_last_and_places_take_turns() {
        let neighbours = Neighbours::from([(name("b"), vec![at("b0"), at("b1")])]);
        let mut liveness = Liveness::default();
        let places: Vec<_> = (0..3).map(|round| liveness.round(ms(500 * round), &neighbours)[0].1.clone()).collect();
        assert_eq!(places, [at("b1"), at("b0"), at("b1")]);
        assert_eq!(liveness.signs()[&name("b")], ms(0), "it was first asked then");
        liveness.answered(ms(1_200), &name("b"));
        liveness.answered(ms(700), &name("b"));
        liveness.answered(ms(1_200), &name("stranger"));
        assert_eq!(liveness.signs(), &BTreeMap::from([(name("b"), ms(1_200))]));
        liveness.round(ms(1_500), &Neighbours::new());
        assert!(liveness.signs().is_empty());
    }

    #[test]
    fn a_stall_of_its_own_is_nobody_s_silence() {
        let neighbours = Neighbours::from([(name("b"), vec![at("b0")])]);
        let mut liveness = Liveness::default();
        liveness.round(ms(0), &neighbours);
        liveness.round(ms(500), &neighbours);
        liveness.round(ms(9_000), &neighbours);
        assert_eq!(ms(9_000) - liveness.signs()[&name("b")], ms(1_000));
    }
}
