//! Faults of the simulated network, one at a time.

use std::time::Duration;

use squall_tests::Rng;
use turmoil::Sim;

use crate::net::ConnectionBreaker;
use crate::scenario::{Fault, Kind, Scenario};

/// Pairs of hosts that cannot reach each other.
type Pairs = Vec<(String, String)>;

/// Returns the name of a master's host.
pub fn master(place: usize) -> String {
    format!("m{place}")
}

/// Returns the name of a worker's host.
pub fn worker(number: usize) -> String {
    format!("w{number}")
}

pub fn address(host: &str, port: u16) -> String {
    format!("{host}:{port}")
}

/// The host of all clients.
pub const CLIENTS: &str = "clients";

/// The active network faults, at most one of each kind.
pub struct Network {
    masters: usize,
    workers: usize,
    latency: Duration,
    breaks: ConnectionBreaker,
    now: Vec<Active>,
}

/// An active fault and the hosts that it affects.
struct Active {
    kind: Kind,
    pairs: Vec<(String, String)>,
    seeded_rng: Rng,
    /// For [`Kind::Loss`]: the pair that is currently disconnected.
    lost: Option<(String, String)>,
    /// For [`Kind::Swing`]: the pairs of hosts to swap with `pairs` when the victim switches sides.
    other_side: Vec<(String, String)>,
}

impl Network {
    /// Creates a network without faults.
    pub fn new(scenario: &Scenario, breaks: ConnectionBreaker) -> Self {
        let Scenario { masters, workers, latency, .. } = *scenario;
        Self { masters, workers, latency, breaks, now: Vec::new() }
    }

    /// Starts a fault with this master as its first victim, and returns its description.
    pub fn begin(&mut self, sim: &Sim<'_>, fault: &Fault, victim: usize) -> String {
        let mut seeded_rng = Rng::new(fault.seed);
        let pairs = self.pairs(fault.kind, victim, &mut seeded_rng);
        for (from, to) in &pairs {
            match fault.kind {
                Kind::Partition | Kind::Bridge | Kind::Swing | Kind::CutOff | Kind::WorkerCut | Kind::WorkerGone => {
                    sim.partition(from.as_str(), to.as_str());
                }
                Kind::OneWay => sim.partition_oneway(from.as_str(), to.as_str()),
                Kind::Hold => sim.hold(from.as_str(), to.as_str()),
                Kind::Slow => sim.set_link_max_message_latency(from.as_str(), to.as_str(), SLOW),
                _ => {}
            }
        }
        let words = pairs.iter().map(|(from, to)| format!(" {from}-{to}")).collect();
        let mut other_side = Vec::new();
        let mut pairs = pairs;
        if fault.kind == Kind::Swing {
            (pairs, other_side) = self.sides_of(victim, pairs);
            cut(sim, &pairs);
        }
        self.now.push(Active { kind: fault.kind, pairs, seeded_rng, lost: None, other_side });
        words
    }

    /// Returns the pairs of hosts that a [`Kind::Swing`] disconnects before and after its victim switches sides.
    fn sides_of(&self, victim: usize, between: Pairs) -> (Pairs, Pairs) {
        let (near, far) = self.sides(victim);
        let to = |side: Vec<usize>| side.into_iter().map(|it| (master(victim), master(it))).collect::<Vec<_>>();
        (between.into_iter().chain(to(far)).collect(), to(near))
    }

    /// Returns `true` if `other` is on the side that the victim reaches first.
    pub fn is_near(&self, victim: usize, other: usize) -> bool {
        self.sides(victim).0.contains(&other)
    }

    /// Moves the victim of [`Kind::Swing`] to the other side.
    pub fn swing(&mut self, sim: &Sim<'_>, victim: usize) {
        let Some(fault) = self.now.iter_mut().find(|fault| fault.kind == Kind::Swing) else { return };
        let own = master(victim);
        let own_pairs: Vec<_> = fault.pairs.extract_if(.., |(from, _)| *from == own).collect();
        let cut_off = std::mem::replace(&mut fault.other_side, own_pairs.clone());
        cut(sim, &cut_off);
        fault.pairs.extend(cut_off);
        for (from, to) in &own_pairs {
            sim.repair(from.as_str(), to.as_str());
            self.reset(sim, from, to);
        }
    }

    /// Ends the fault of this kind.
    pub fn end(&mut self, sim: &Sim<'_>, kind: Kind) {
        let Some(at) = self.now.iter().position(|fault| fault.kind == kind) else { return };
        let fault = self.now.swap_remove(at);
        for (from, to) in fault.pairs.iter().chain(&fault.lost) {
            match fault.kind {
                Kind::Hold => sim.release(from.as_str(), to.as_str()),
                Kind::Slow => sim.set_link_max_message_latency(from.as_str(), to.as_str(), self.latency),
                Kind::OneWay => {
                    sim.repair_oneway(from.as_str(), to.as_str());
                    self.reset(sim, from, to);
                }
                _ => {
                    sim.repair(from.as_str(), to.as_str());
                    self.reset(sim, from, to);
                }
            }
        }
    }

    /// Runs between steps, and may break another connection during [`Kind::Loss`].
    pub fn step(&mut self, sim: &Sim<'_>) {
        let Some(fault) = self.now.iter_mut().find(|fault| fault.kind == Kind::Loss) else { return };
        if let Some((from, to)) = &fault.lost {
            if fault.seeded_rng.percent(90) {
                return;
            }
            sim.repair(from.as_str(), to.as_str());
            let (one, other) = (sim.lookup(from.as_str()), sim.lookup(to.as_str()));
            self.breaks.between(one, other);
            fault.lost = None;
        } else if fault.seeded_rng.percent(10) {
            let (from, to) = fault.seeded_rng.pick(&fault.pairs).clone();
            sim.partition(from.as_str(), to.as_str());
            fault.lost = Some((from, to));
        }
    }

    fn reset(&self, sim: &Sim<'_>, one: &str, other: &str) {
        self.breaks.between(sim.lookup(one), sim.lookup(other));
    }

    /// Splits the masters other than the victim into two sides.
    fn sides(&self, victim: usize) -> (Vec<usize>, Vec<usize>) {
        let others = (0..self.masters).filter(|it| *it != victim);
        others.partition(|place| (place + self.masters - victim) % self.masters * 2 > self.masters)
    }

    /// Pairs a worker with all masters, and with the other workers among the first `workers`.
    fn apart(&self, one: &str, workers: usize) -> Vec<(String, String)> {
        let others = (0..self.masters).map(master).chain((0..workers).map(worker));
        others.filter(|other| other != one).map(|other| (one.to_owned(), other)).collect()
    }

    fn pairs(&self, kind: Kind, victim: usize, seeded_rng: &mut Rng) -> Vec<(String, String)> {
        let victim_host = master(victim);
        let other = || (victim + 1) % self.masters;
        match kind {
            Kind::Partition => {
                let side = 1 + seeded_rng.below(self.masters - 1);
                let inside = |place: usize| (place + self.masters - victim) % self.masters < side;
                cross((0..self.masters).filter(|it| inside(*it)), (0..self.masters).filter(|it| !inside(*it)))
            }
            Kind::OneWay if seeded_rng.percent(50) => vec![(victim_host, master(other()))],
            Kind::OneWay => {
                let others = (0..self.masters).filter(|it| *it != victim);
                let towards = seeded_rng.percent(50);
                let ordered =
                    |it: usize| if towards { (master(it), master(victim)) } else { (master(victim), master(it)) };
                others.map(ordered).collect()
            }
            Kind::Hold => vec![(victim_host, master(other()))],
            Kind::CutOff => vec![(CLIENTS.to_owned(), victim_host)],
            Kind::Bridge | Kind::Swing => {
                let (near, far) = self.sides(victim);
                cross(near.into_iter(), far.into_iter())
            }
            Kind::WorkerCut => self.apart(&worker(victim % self.workers), 0),
            Kind::WorkerGone => self.apart(&worker(victim % self.workers), self.workers),
            _ => (1..self.masters).flat_map(|one| (0..one).map(move |other| (master(other), master(one)))).collect(),
        }
    }
}

/// The highest latency of a slow network.
const SLOW: Duration = Duration::from_millis(250);

fn cut(sim: &Sim<'_>, pairs: &[(String, String)]) {
    pairs.iter().for_each(|(from, to)| sim.partition(from.as_str(), to.as_str()));
}

fn cross(some: impl Iterator<Item = usize>, others: impl Iterator<Item = usize> + Clone) -> Vec<(String, String)> {
    some.flat_map(|one| others.clone().map(move |other| (master(one), master(other)))).collect()
}
