//! Generates a schedule of faults from a seed.

use std::time::Duration;

use squall_control::Stage;
use squall_types::cluster::Step;

use crate::operator::Moment;
use crate::random::SeededRng;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A slot's process is killed.
    SlotKilled,
    /// A slot's process hangs, and is unreachable.
    SlotHangs,
    /// A worker's daemon is killed, and restarts later.
    DaemonKilled,
    /// A machine loses power for a while.
    MachineDies,
    /// A machine loses power and its disk.
    MachineWiped,
    /// There is no leader for a while.
    MastersGone,
    /// A worker and the masters cannot reach each other.
    CutFromMasters,
    /// A machine is unreachable.
    Isolated,
    /// Two machines cannot reach each other.
    LineCut,
    /// The connections between two machines break, and can be reopened at once.
    LineBroken,
    /// Latency is high.
    SlowLines,
    /// A desired state is delivered again, late.
    LateState,
    /// A handshake is delivered again, late.
    LateHello,
    /// A task panics.
    TaskKilled,
    /// A task panics twice in quick succession.
    TaskKilledTwice,
    /// A worker is drained for a while.
    Drained,
    /// An operator requests an even spread.
    Evenly,
    /// An operator changes the parallelism.
    Reshaped,
    /// Spouts are stopped for a while.
    Deactivated,
    /// The topology is upgraded.
    Upgraded,
    /// The topology is upgraded to a version that crashes.
    UpgradedBadly,
    /// An operator rolls back the upgrade in progress, if there is one.
    RolledBack,
}

impl Kind {
    pub const ALL: [Self; 22] = [
        Self::SlotKilled,
        Self::SlotHangs,
        Self::DaemonKilled,
        Self::MachineDies,
        Self::MachineWiped,
        Self::MastersGone,
        Self::CutFromMasters,
        Self::Isolated,
        Self::LineCut,
        Self::LineBroken,
        Self::SlowLines,
        Self::LateState,
        Self::LateHello,
        Self::TaskKilled,
        Self::TaskKilledTwice,
        Self::Drained,
        Self::Evenly,
        Self::Reshaped,
        Self::Deactivated,
        Self::Upgraded,
        Self::UpgradedBadly,
        Self::RolledBack,
    ];

    /// Returns the shortest and longest duration, in milliseconds.
    const fn duration_range(self) -> (u64, u64) {
        match self {
            Self::DaemonKilled | Self::TaskKilledTwice => (300, 4_000),
            Self::MachineDies | Self::MachineWiped | Self::Isolated | Self::CutFromMasters => (1_000, 9_000),
            Self::LateState => (500, 8_000),
            _ => (200, 5_000),
        }
    }
}

/// A fault.
#[derive(Clone, Debug)]
pub struct Fault {
    pub kind: Kind,
    pub begins: Duration,
    pub ends: Duration,
    /// Random numbers that select the affected machines, slots or tasks.
    pub hits: [u64; 3],
}

/// The time of the first fault, in milliseconds.
pub const FROM: u64 = 3_000;
/// The time at which all faults have ended, in milliseconds.
pub const HEALED: u64 = 36_000;

/// Generates at least ten faults, some of which overlap.
pub fn scenario(random: &SeededRng) -> Vec<Fault> {
    let count = 10 + random.below(8);
    let mut faults: Vec<_> = (0..count).map(|_| fault(random)).collect();
    faults.sort_by_key(|fault| fault.begins);
    faults
}

fn fault(random: &SeededRng) -> Fault {
    let kind = Kind::ALL[usize::try_from(random.below(Kind::ALL.len() as u64)).unwrap_or(0)];
    let (least, most) = kind.duration_range();
    let begins = FROM + random.below(HEALED - FROM - 1_000);
    let ends = (begins + least + random.below(most - least)).min(HEALED);
    Fault {
        kind,
        begins: Duration::from_millis(begins),
        ends: Duration::from_millis(ends),
        hits: [random.roll(), random.roll(), random.roll()],
    }
}

/// A crash at a specific step of a migration or upgrade. The operator starts migrations or upgrades until one reaches
/// that step.
#[derive(Clone, Debug)]
pub struct TimedCrash {
    pub begins: Duration,
    pub strikes: CrashPoint,
    /// The number of simulation steps to wait once the change has reached that step.
    pub waits: u64,
    pub duration_range: Duration,
    pub hits: [u64; 3],
}

/// The kind of crash, and the step at which it occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPoint {
    pub dies: Kind,
    pub at: Moment,
}

impl CrashPoint {
    const DEATHS: [Kind; 4] = [Kind::SlotKilled, Kind::DaemonKilled, Kind::MachineDies, Kind::MastersGone];
    const MOMENTS: [Moment; 6] = [
        Moment::Move(Step::Prepare),
        Moment::Move(Step::Switch),
        Moment::Upgrade(Stage::Prepare),
        Moment::Upgrade(Stage::Drain),
        Moment::Upgrade(Stage::Transfer),
        Moment::Upgrade(Stage::Wait),
    ];

    /// Returns the crash point of a seed. Consecutive seeds cycle through all crash points.
    pub fn of(seed: u64) -> Self {
        let turn = usize::try_from(seed % 24).unwrap_or(0);
        Self { dies: Self::DEATHS[turn % 4], at: Self::MOMENTS[turn / 4] }
    }
}

impl std::fmt::Display for CrashPoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} at {:?}", self.dies, self.at)
    }
}

/// Generates a seed's crash during a change.
pub fn timed_crash(seed: u64, random: &SeededRng) -> TimedCrash {
    TimedCrash {
        begins: Duration::from_millis(FROM + random.below(HEALED - FROM - 15_000)),
        strikes: CrashPoint::of(seed),
        waits: random.below(4),
        duration_range: Duration::from_millis(300 + random.below(6_000)),
        hits: [random.roll(), random.roll(), random.roll()],
    }
}
