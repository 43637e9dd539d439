//! Generates the schedule of faults as a pure function of a seed.

use std::time::Duration;

use crate::Rng;

/// The number of masters. Each daemon has its own host, and the masters' hosts come first.
pub const MASTERS: u8 = 3;
/// The number of workers.
pub const WORKERS: u8 = 3;

/// One turn in this many has two overlapping faults, so that a fifth of all faults are in pairs.
const TURNS_A_PAIR: u32 = 9;

/// A category of fault in the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The leader is killed, and started again.
    Leader,
    /// A worker's host loses power.
    Node,
    /// A slot's process is killed.
    Slot,
    /// A slot or a daemon is paused (SIGSTOP).
    Stop,
    /// A network link is disconnected, cut or degraded.
    Partition,
    /// A worker's daemon is killed, and started again.
    Daemon,
    /// All masters are killed, and started again.
    Masters,
    /// The number of executors is changed.
    Rebalance,
    /// A worker is drained, and undrained.
    Drain,
    /// A disk is full for a while.
    Disk,
}

/// The number of faults of each kind in the deck, which is reshuffled when it runs out.
const DECK: [(Kind, usize); 10] = [
    (Kind::Leader, 10),
    (Kind::Node, 10),
    (Kind::Slot, 10),
    (Kind::Stop, 5),
    (Kind::Partition, 5),
    (Kind::Daemon, 3),
    (Kind::Masters, 1),
    (Kind::Rebalance, 3),
    (Kind::Drain, 2),
    (Kind::Disk, 2),
];

/// A fault. Workers and running slots are numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The leader is killed, and restarted when the fault ends.
    LeaderKilled,
    /// All masters are killed, and restarted when the fault ends.
    MastersKilled,
    /// The worker's host has no power until the fault ends.
    NodeKilled(u8),
    /// The worker's daemon is killed, and restarted when the fault ends.
    DaemonKilled(u8),
    /// A slot is killed.
    SlotKilled(u8),
    /// A slot is paused and never resumed.
    SlotStopped(u8),
    /// The leader is paused until the fault ends.
    LeaderStopped,
    /// The worker's daemon is paused until the fault ends.
    DaemonStopped(u8),
    /// A host is disconnected until the fault ends. Hosts are numbered from 1.
    Unplugged(u8),
    /// A worker is partitioned from the masters.
    CutFromMasters(u8),
    /// Traffic between two workers is dropped, in one direction or both.
    CutBetween {
        /// The sending worker.
        from: u8,
        /// The receiving worker.
        to: u8,
        /// Whether traffic in the other direction is dropped too.
        both: bool,
    },
    /// A host's link is slow and loses packets.
    Spoilt {
        /// The host.
        host: u8,
        /// The number of packets lost out of every 16.
        lost_of_16: u8,
    },
    /// The sink and the counter are rebalanced to this many executors each.
    Rebalanced(u8),
    /// A worker is drained, and undrained at the end.
    Drained(u8),
    /// The disk of the last worker is full until the end.
    DiskFull,
}

impl Fault {
    /// Returns the fault's category.
    pub const fn kind(self) -> Kind {
        match self {
            Self::LeaderKilled => Kind::Leader,
            Self::MastersKilled => Kind::Masters,
            Self::NodeKilled(_) => Kind::Node,
            Self::DaemonKilled(_) => Kind::Daemon,
            Self::SlotKilled(_) => Kind::Slot,
            Self::SlotStopped(_) | Self::LeaderStopped | Self::DaemonStopped(_) => Kind::Stop,
            Self::Unplugged(_) | Self::CutFromMasters(_) | Self::CutBetween { .. } | Self::Spoilt { .. } => {
                Kind::Partition
            }
            Self::Rebalanced(_) => Kind::Rebalance,
            Self::Drained(_) => Kind::Drain,
            Self::DiskFull => Kind::Disk,
        }
    }
}

/// A fault with its start and end, both measured from the start of its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Strike {
    /// The fault to inject.
    pub fault: Fault,
    /// The time when the fault is injected.
    pub begins: Duration,
    /// The time when the fault is removed.
    pub ends: Duration,
}

/// One fault, or two that overlap. The next turn begins when the rate is back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn(pub Vec<Strike>);

/// An endless iterator of turns.
#[derive(Clone, Debug)]
pub struct Schedule {
    rng: Rng,
    deck: Vec<Kind>,
    turns: u32,
    /// The index of the turn with two faults in the current group of turns.
    pair: u32,
}

impl Schedule {
    /// Creates the schedule for `seed`.
    pub const fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), deck: Vec::new(), turns: 0, pair: 0 }
    }

    fn deal(&mut self) -> Kind {
        if self.deck.is_empty() {
            self.deck = DECK.iter().flat_map(|(kind, count)| std::iter::repeat_n(*kind, *count)).collect();
            for last in (1..self.deck.len()).rev() {
                self.deck.swap(last, self.rng.below(last + 1));
            }
        }
        self.deck.pop().expect("it was filled")
    }

    fn one_of(&mut self, count: u8) -> u8 {
        u8::try_from(self.rng.below(usize::from(count))).expect("less than a byte")
    }

    fn fault(&mut self, kind: Kind) -> Fault {
        let worker = self.one_of(WORKERS);
        match kind {
            Kind::Leader => Fault::LeaderKilled,
            Kind::Masters => Fault::MastersKilled,
            Kind::Node => Fault::NodeKilled(worker),
            Kind::Daemon => Fault::DaemonKilled(worker),
            Kind::Slot => Fault::SlotKilled(worker),
            Kind::Stop => match self.one_of(3) {
                0 => Fault::SlotStopped(worker),
                1 => Fault::LeaderStopped,
                _ => Fault::DaemonStopped(worker),
            },
            Kind::Partition => match self.one_of(5) {
                0 => Fault::Unplugged(1 + self.one_of(MASTERS)),
                1 => Fault::Unplugged(1 + MASTERS + worker),
                2 => Fault::CutFromMasters(worker),
                3 => {
                    let to = (worker + 1 + self.one_of(WORKERS - 1)) % WORKERS;
                    Fault::CutBetween { from: worker, to, both: self.rng.percent(50) }
                }
                _ => Fault::Spoilt { host: 1 + self.one_of(MASTERS + WORKERS), lost_of_16: 1 + self.one_of(3) },
            },
            Kind::Rebalance => Fault::Rebalanced(4 + 2 * self.one_of(3)),
            Kind::Drain => Fault::Drained(worker),
            Kind::Disk => Fault::DiskFull,
        }
    }

    fn strike(&mut self, begins: Duration) -> Strike {
        let kind = self.deal();
        let fault = self.fault(kind);
        let millis = Duration::from_millis;
        let (least, most) = match kind {
            Kind::Leader | Kind::Masters | Kind::Daemon => (500, 4_000),
            Kind::Node => (4_000, 8_000),
            Kind::Stop | Kind::Partition => (500, 7_000),
            Kind::Drain | Kind::Disk => (2_000, 6_000),
            Kind::Slot | Kind::Rebalance => (0, 0),
        };
        Strike { fault, begins, ends: begins + self.rng.between(millis(least), millis(most)) }
    }
}

impl Iterator for Schedule {
    type Item = Turn;

    fn next(&mut self) -> Option<Turn> {
        if self.turns.is_multiple_of(TURNS_A_PAIR) {
            self.pair = self.turns + u32::try_from(self.rng.below(TURNS_A_PAIR as usize)).expect("less than ten");
        }
        let mut strikes = vec![self.strike(Duration::ZERO)];
        if self.turns == self.pair {
            // Start while the first fault is active, or while the cluster recovers from it.
            let millis = Duration::from_millis;
            let begins = self.rng.between(millis(0), millis(2_500));
            strikes.push(self.strike(begins));
        }
        self.turns += 1;
        Some(Turn(strikes))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn counts(turns: &[Turn]) -> BTreeMap<Kind, usize> {
        let mut counts = BTreeMap::new();
        turns.iter().flat_map(|turn| &turn.0).for_each(|it| *counts.entry(it.fault.kind()).or_default() += 1);
        counts
    }

    #[test]
    fn the_seed_determines_the_schedule() {
        let of = |seed| Schedule::new(seed).take(200).collect::<Vec<_>>();
        assert_eq!(of(7), of(7));
        assert_ne!(of(7), of(8));
    }

    #[test]
    fn ten_decks_cover_the_main_kinds_with_a_fifth_of_faults_in_pairs() {
        for seed in 0..20 {
            let all: usize = 10 * DECK.iter().map(|(_, count)| count).sum::<usize>();
            let mut turns = Vec::new();
            let mut schedule = Schedule::new(seed);
            while turns.iter().map(|turn: &Turn| turn.0.len()).sum::<usize>() < all {
                turns.extend(schedule.next());
            }
            let counts = counts(&turns);
            for (kind, least) in
                [(Kind::Leader, 100), (Kind::Node, 100), (Kind::Slot, 100), (Kind::Stop, 50), (Kind::Partition, 50)]
            {
                assert!(counts[&kind] >= least, "{kind:?}: {counts:?}");
            }
            let paired = turns.iter().filter(|turn| turn.0.len() == 2).count() * 2;
            assert!((all * 18 / 100..=all * 22 / 100).contains(&paired), "{paired} of {all}");
        }
    }

    #[test]
    fn every_fault_has_a_valid_target_and_ends() {
        for turn in (0..20).flat_map(|seed| Schedule::new(seed).take(500)) {
            for strike in &turn.0 {
                assert!(strike.begins <= strike.ends && strike.ends < Duration::from_secs(12), "{strike:?}");
                match strike.fault {
                    Fault::NodeKilled(worker)
                    | Fault::DaemonKilled(worker)
                    | Fault::SlotKilled(worker)
                    | Fault::SlotStopped(worker)
                    | Fault::DaemonStopped(worker)
                    | Fault::CutFromMasters(worker)
                    | Fault::Drained(worker) => assert!(worker < WORKERS),
                    Fault::CutBetween { from, to, .. } => assert!(from < WORKERS && to < WORKERS && from != to),
                    Fault::Unplugged(host) | Fault::Spoilt { host, .. } => {
                        assert!((1..=MASTERS + WORKERS).contains(&host));
                    }
                    Fault::Rebalanced(count) => assert!([4, 6, 8].contains(&count)),
                    Fault::LeaderKilled | Fault::MastersKilled | Fault::LeaderStopped | Fault::DiskFull => {}
                }
            }
        }
    }

    #[test]
    fn the_second_fault_of_a_pair_starts_soon_after_the_first() {
        let pairs = Schedule::new(3).take(900).filter(|turn| turn.0.len() == 2);
        assert_eq!(pairs.filter(|turn| turn.0[1].begins <= Duration::from_millis(2_500)).count(), 100);
    }
}
