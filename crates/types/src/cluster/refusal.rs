//! The reasons for which a slot rejects a peer's connection or data.

use serde::{Deserialize, Serialize};

use super::{AssignmentVersion, SlotId, SlotIncarnation};

/// The reason for which a slot rejects a peer. The slot counts it and reports it to the peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The sender belongs to another cluster.
    #[error("this slot belongs to another cluster")]
    OtherCluster,
    /// The sender runs another topology.
    #[error("this slot runs another topology")]
    OtherTopology,
    /// A different slot now listens at this address.
    #[error("this is slot {here}")]
    OtherSlot {
        /// The slot at this address.
        here: SlotId,
    },
    /// A later incarnation of the sender has been seen.
    #[error("the sending slot has a newer incarnation: {seen}")]
    Stale {
        /// The latest incarnation.
        seen: SlotIncarnation,
    },
    /// The sender does not own the tasks for which it sends.
    #[error("the sending slot does not own that executor in assignment {version}")]
    NotOwner {
        /// The newest assignment version that the rejecting slot knows.
        version: AssignmentVersion,
    },
    /// The sender has a newer assignment, under which its data may be valid.
    #[error("this slot is still at assignment {version}")]
    NotYet {
        /// The newest assignment version that the rejecting slot knows.
        version: AssignmentVersion,
    },
    /// The slot has no such lane, or has not started it yet.
    #[error("this slot has no such lane")]
    NoSuchLane,
    /// The data is malformed.
    #[error("malformed message")]
    Malformed,
    /// The slot is stopping.
    #[error("this slot is stopping")]
    Stopping,
}

impl Refusal {
    /// Returns `true` if a retry may succeed.
    pub fn may_pass_later(&self) -> bool {
        matches!(self, Self::NotYet { .. } | Self::NoSuchLane)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_temporary_refusals_are_retryable() {
        let version = AssignmentVersion::new(3);
        let later = [Refusal::NotYet { version }, Refusal::NoSuchLane];
        assert!(later.iter().all(Refusal::may_pass_later));
        let here = SlotId { worker: "w".parse().unwrap(), number: 2 };
        let for_good = [
            Refusal::OtherCluster,
            Refusal::OtherTopology,
            Refusal::OtherSlot { here },
            Refusal::Stale { seen: SlotIncarnation::new(7) },
            Refusal::NotOwner { version },
            Refusal::Malformed,
            Refusal::Stopping,
        ];
        assert!(!for_good.iter().any(Refusal::may_pass_later));
        assert_eq!(for_good[2].to_string(), "this is slot w/2");
        assert_eq!(for_good[3].to_string(), "the sending slot has a newer incarnation: 7");
    }
}
