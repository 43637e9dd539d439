//! Injected bugs that the invariants must detect. The invariants do not depend on this module.

use squall_engine::planted::Planted as InSlot;
use squall_worker::core::Planted as InWorker;

/// One planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Plant {
    /// None.
    None,
    /// A slot's earlier life is let in though a later one has been.
    StaleLifeLetIn,
    /// An ack of a root of a spout's earlier life counts.
    EarlierAckCounted,
    /// A mark comes before the rows that it closes.
    MarkOvertakes,
    /// Rows for a task that is nowhere are dropped.
    HeldRowsDropped,
    /// Roots that were lost with a slot are left to their timeout.
    LostRootsLeft,
    /// A worker obeys a state that is older than the one it has obeyed.
    OlderStateObeyed,
    /// A new daemon starts a process beside the one that it finds.
    AdoptedTwice,
    /// Who comes again on another line finds its credit gone.
    CreditLost,
    /// A worker that is cut off from the masters alone counts as dead.
    CutOffMoved,
    /// A lane hands over what its tasks hold before the last mark of the routes that lead there is in.
    HandedEarly,
}

impl Plant {
    /// All bugs.
    pub const ALL: [Self; 10] = [
        Self::StaleLifeLetIn,
        Self::EarlierAckCounted,
        Self::MarkOvertakes,
        Self::HeldRowsDropped,
        Self::LostRootsLeft,
        Self::OlderStateObeyed,
        Self::AdoptedTwice,
        Self::CreditLost,
        Self::CutOffMoved,
        Self::HandedEarly,
    ];

    /// What slots have to do wrong.
    pub const fn in_slots(self) -> Option<InSlot> {
        Some(match self {
            Self::StaleLifeLetIn => InSlot::StaleLifeLetIn,
            Self::EarlierAckCounted => InSlot::EarlierAckCounted,
            Self::MarkOvertakes => InSlot::MarkOvertakes,
            Self::HeldRowsDropped => InSlot::HeldRowsDropped,
            Self::LostRootsLeft => InSlot::LostRootsLeft,
            Self::CreditLost => InSlot::CreditLost,
            Self::HandedEarly => InSlot::HandedEarly,
            Self::None | Self::OlderStateObeyed | Self::AdoptedTwice | Self::CutOffMoved => return None,
        })
    }

    /// What workers have to do wrong.
    pub const fn in_workers(self) -> Option<InWorker> {
        match self {
            Self::OlderStateObeyed => Some(InWorker::OlderStateObeyed),
            Self::AdoptedTwice => Some(InWorker::AdoptedTwice),
            _ => None,
        }
    }
}
