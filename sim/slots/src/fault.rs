//! Generates a schedule of faults from a seed.

use std::time::Duration;

use squall_control::Stage;
use squall_types::cluster::Step;

use crate::dice::Dice;
use crate::operator::Moment;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A slot's process is killed.
    SlotKilled,
    /// A slot's process says nothing any more, and is reached by nobody.
    SlotHangs,
    /// A worker's daemon is killed and started again after a while.
    DaemonKilled,
    /// A machine loses its power for a while.
    MachineDies,
    /// The same, and its disk is lost.
    MachineWiped,
    /// There is no leader for a while.
    MastersGone,
    /// A worker and the masters can't reach each other.
    CutFromMasters,
    /// Nobody can reach a machine.
    Isolated,
    /// Two machines can't reach each other.
    LineCut,
    /// What was between two machines is lost, and new lines may be dialled at once.
    LineBroken,
    /// Parcels take long.
    SlowLines,
    /// What a master has said comes again, late.
    LateState,
    /// A hello comes again, late.
    LateHello,
    /// A task panics.
    TaskKilled,
    /// A task panics, and once more a little later.
    TaskKilledTwice,
    /// A worker is drained for a while.
    Drained,
    /// An operator asks for an even spread.
    Evenly,
    /// An operator asks for other numbers of executors.
    Reshaped,
    /// Spouts are stopped for a while.
    Deactivated,
    /// The topology is given a new version.
    Upgraded,
    /// The same, and the new version crashes.
    UpgradedBadly,
    /// An operator has an upgrade undone, if there is one.
    RolledBack,
}

impl Kind {
    /// All kinds.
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

    /// How long it lasts, in milliseconds: from this to that.
    const fn lasts(self) -> (u64, u64) {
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
    /// Whom it hits: machines and more, whichever these numbers come to.
    pub hits: [u64; 3],
}

/// The first fault, and the time from which on nothing is wrong any more.
pub const FROM: u64 = 3_000;
pub const HEALED: u64 = 36_000;

/// What a seed has: at least ten faults, of which some are at the same time.
pub fn scenario(dice: &Dice) -> Vec<Fault> {
    let count = 10 + dice.below(8);
    let mut faults: Vec<_> = (0..count).map(|_| fault(dice)).collect();
    faults.sort_by_key(|fault| fault.begins);
    faults
}

fn fault(dice: &Dice) -> Fault {
    let kind = Kind::ALL[usize::try_from(dice.below(Kind::ALL.len() as u64)).unwrap_or(0)];
    let (least, most) = kind.lasts();
    let begins = FROM + dice.below(HEALED - FROM - 1_000);
    let ends = (begins + least + dice.below(most - least)).min(HEALED);
    Fault {
        kind,
        begins: Duration::from_millis(begins),
        ends: Duration::from_millis(ends),
        hits: [dice.roll(), dice.roll(), dice.roll()],
    }
}

/// A death at a step of a move or of an upgrade: there are such until one is at it.
#[derive(Clone, Debug)]
pub struct Ambush {
    pub begins: Duration,
    /// What dies, and when.
    pub strikes: Strike,
    /// For how many steps of the world it is at it by then.
    pub waits: u64,
    pub lasts: Duration,
    pub hits: [u64; 3],
}

/// Who dies at which step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Strike {
    pub dies: Kind,
    pub at: Moment,
}

impl Strike {
    const DEATHS: [Kind; 4] = [Kind::SlotKilled, Kind::DaemonKilled, Kind::MachineDies, Kind::MastersGone];
    const MOMENTS: [Moment; 6] = [
        Moment::Move(Step::Prepare),
        Moment::Move(Step::Switch),
        Moment::Upgrade(Stage::Prepare),
        Moment::Upgrade(Stage::Drain),
        Moment::Upgrade(Stage::Hand),
        Moment::Upgrade(Stage::Wait),
    ];

    /// What a seed has: all there are take turns.
    pub fn of(seed: u64) -> Self {
        let turn = usize::try_from(seed % 24).unwrap_or(0);
        Self { dies: Self::DEATHS[turn % 4], at: Self::MOMENTS[turn / 4] }
    }
}

impl std::fmt::Display for Strike {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} at {:?}", self.dies, self.at)
    }
}

/// What a seed has besides its faults.
pub fn ambush(seed: u64, dice: &Dice) -> Ambush {
    Ambush {
        begins: Duration::from_millis(FROM + dice.below(HEALED - FROM - 15_000)),
        strikes: Strike::of(seed),
        waits: dice.below(4),
        lasts: Duration::from_millis(300 + dice.below(6_000)),
        hits: [dice.roll(), dice.roll(), dice.roll()],
    }
}
