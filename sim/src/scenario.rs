//! The scenario of one seed, which is generated before the simulation starts.

use std::time::Duration;

use squall_tests::Rng;

/// The time during which clients run and faults occur.
pub const SPAN: Duration = Duration::from_secs(60);
/// The time of the earliest fault, at which the cluster may still be forming.
const FIRST: Duration = Duration::from_millis(200);
/// The minimum number of faults in each of the three sequences: network, processes and workers.
const FEWEST: usize = 3;

/// A kind of fault. It is repaired when it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The masters are split into two groups.
    Partition,
    /// Messages from one master to another are lost in one direction.
    OneWay,
    /// Messages between two masters are held, and then delivered at once.
    Hold,
    /// Random connections break.
    Loss,
    /// Latency is high.
    Slow,
    /// Clients cannot reach one master, but the other masters can.
    CutOff,
    /// The masters split into two sides that are connected only through one master, which restarts whenever it may have
    /// voted.
    Bridge,
    /// One master reaches one of two separated sides at a time. Whenever it may have voted, it restarts and switches
    /// sides.
    Swing,
    /// A master crashes, loses its unsynced writes, and restarts.
    Crash,
    /// All masters crash at once, and restart.
    CrashAll,
    /// Masters crash repeatedly, and restart at once.
    Flicker,
    /// A master's disk is slow, and the master may crash with many writes pending.
    SlowDisk,
    /// A master crashes and loses its disk, and is replaced.
    Wipe,
    /// A master is removed from the cluster, and returns with an empty disk.
    Remove,
    /// Leadership is transferred.
    Transfer,
    /// A worker crashes and restarts.
    WorkerCrash,
    /// A worker's daemon hangs, and its slots keep running.
    WorkerHang,
    /// A worker cannot reach the masters.
    WorkerCut,
    /// A worker cannot reach any other host.
    WorkerGone,
    /// A master's clock is wrong by a few seconds.
    Clock,
}

impl Kind {
    /// Faults of the network between masters and clients.
    pub const NETWORK: [Self; 8] =
        [Self::Partition, Self::OneWay, Self::Hold, Self::Loss, Self::Slow, Self::CutOff, Self::Bridge, Self::Swing];
    /// Faults of the masters' processes, disks and membership.
    pub const PROCESS: [Self; 7] =
        [Self::Crash, Self::CrashAll, Self::Flicker, Self::SlowDisk, Self::Wipe, Self::Remove, Self::Transfer];
    /// Faults that change the membership. Each seed has one.
    pub const MEMBERS: [Self; 2] = [Self::Wipe, Self::Remove];
    /// Faults of workers and clocks.
    pub const WORKERS: [Self; 5] =
        [Self::WorkerCrash, Self::WorkerHang, Self::WorkerCut, Self::WorkerGone, Self::Clock];

    /// Returns the name in traces and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Partition => "partition",
            Self::OneWay => "one-way",
            Self::Hold => "hold",
            Self::Loss => "loss",
            Self::Slow => "slow",
            Self::CutOff => "cut-off",
            Self::Bridge => "bridge",
            Self::Swing => "swing",
            Self::Crash => "crash",
            Self::CrashAll => "crash-all",
            Self::Flicker => "flicker",
            Self::SlowDisk => "slow-disk",
            Self::Wipe => "wipe",
            Self::Remove => "remove",
            Self::Transfer => "transfer",
            Self::WorkerCrash => "worker-crash",
            Self::WorkerHang => "worker-hang",
            Self::WorkerCut => "worker-cut",
            Self::WorkerGone => "worker-gone",
            Self::Clock => "clock",
        }
    }

    pub fn all() -> impl Iterator<Item = Self> {
        Self::NETWORK.into_iter().chain(Self::PROCESS).chain(Self::WORKERS)
    }

    fn longest(self) -> Duration {
        match self {
            Self::CrashAll | Self::Flicker | Self::Loss => Duration::from_secs(3),
            // This is long enough for a worker to be declared dead.
            kind if Self::WORKERS.contains(&kind) => Duration::from_secs(10),
            _ => Duration::from_secs(5),
        }
    }
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub kind: Kind,
    pub from: Duration,
    pub to: Duration,
    /// The first victim, or `None` for the leader at that time.
    pub victim: Option<usize>,
    /// The seed for further choices during the fault.
    pub seed: u64,
}

impl Fault {
    /// Returns the same fault, postponed to start at `now`.
    pub fn later(self, now: Duration) -> Self {
        Self { to: now + (self.to - self.from), from: now, ..self }
    }
}

/// Everything that a seed determines in advance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    pub seed: u64,
    pub masters: usize,
    pub workers: usize,
    pub clients: usize,
    /// The number of topologies that the clients change concurrently.
    pub topologies: usize,
    /// The highest latency without faults.
    pub latency: Duration,
    /// Whether masters run at the previous feature level until they restart, which simulates a rolling upgrade.
    pub upgrade: bool,
    /// The faults, by start time.
    pub faults: Vec<Fault>,
}

impl Scenario {
    /// Generates a seed's scenario.
    pub fn of(seed: u64) -> Self {
        let mut rng = Rng::new(seed).fork(1);
        let masters = *rng.pick(&[3, 3, 3, 3, 5]);
        let mut faults = lane(&mut rng, &Kind::NETWORK, masters);
        let mut processes = lane(&mut rng, &Kind::PROCESS, masters);
        if !processes.iter().any(|fault| Kind::MEMBERS.contains(&fault.kind)) {
            let at = rng.below(processes.len());
            processes[at].kind = *rng.pick(&Kind::MEMBERS);
        }
        faults.extend(processes);
        faults.extend(lane(&mut rng, &Kind::WORKERS, masters));
        faults.sort_by_key(|fault| fault.from);
        Self {
            seed,
            masters,
            workers: 3 + rng.below(2),
            clients: 4 + rng.below(2),
            topologies: 3 + rng.below(4),
            latency: Duration::from_millis(*rng.pick(&[2, 10, 30])),
            upgrade: rng.percent(30),
            faults,
        }
    }
}

/// Generates a sequence of faults that do not overlap.
fn lane(rng: &mut Rng, kinds: &[Kind], masters: usize) -> Vec<Fault> {
    let wanted = FEWEST + rng.below(3);
    let share = (SPAN - FIRST) / u32::try_from(wanted).expect("a handful");
    let place = |at: usize| FIRST + share * u32::try_from(at).expect("a handful");
    let fault = |at: usize| {
        let kind = *rng.pick(kinds);
        let from = rng.between(place(at), place(at) + share / 4);
        let longest = kind.longest().min(share * 5 / 8);
        let to = from + rng.between(Duration::from_millis(300), longest);
        let victim = rng.percent(60).then(|| rng.below(masters));
        Fault { kind, from, to, victim, seed: rng.draw() }
    };
    (0..wanted).map(fault).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    impl Scenario {
        fn kinds(&self) -> BTreeSet<Kind> {
            self.faults.iter().map(|fault| fault.kind).collect()
        }
    }

    #[test]
    fn a_seed_determines_the_scenario() {
        assert_eq!(Scenario::of(7), Scenario::of(7));
        assert_ne!(Scenario::of(7), Scenario::of(8));
    }

    #[test]
    fn there_are_at_least_nine_faults_of_several_kinds_that_end_in_time() {
        for scenario in (0..500).map(Scenario::of) {
            assert!(scenario.faults.len() >= 9 && scenario.kinds().len() >= 2, "{scenario:?}");
            assert!(Kind::MEMBERS.iter().any(|kind| scenario.kinds().contains(kind)), "{scenario:?}");
            assert!(
                scenario.faults.iter().all(|it| it.from >= FIRST && it.from < it.to && it.to <= SPAN),
                "{scenario:?}"
            );
        }
    }

    #[test]
    fn faults_of_one_group_do_not_overlap() {
        for scenario in (0..500).map(Scenario::of) {
            for kinds in [&Kind::NETWORK[..], &Kind::PROCESS[..], &Kind::WORKERS[..]] {
                let lane: Vec<_> = scenario.faults.iter().filter(|it| kinds.contains(&it.kind)).collect();
                assert!(lane.windows(2).all(|pair| pair[0].to <= pair[1].from), "{scenario:?}");
            }
        }
    }

    #[test]
    fn a_hundred_seeds_cover_every_kind_of_fault_and_both_cluster_sizes() {
        let scenarios: Vec<_> = (0..100).map(Scenario::of).collect();
        let seen: BTreeSet<_> = scenarios.iter().flat_map(Scenario::kinds).collect();
        assert_eq!(seen, Kind::all().collect());
        assert!(scenarios.iter().any(|it| it.masters == 3) && scenarios.iter().any(|it| it.masters == 5));
    }
}
