//! Numeric ids and version counters of the control plane.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(u64);

        impl $name {
            /// The initial value.
            pub const ZERO: Self = Self(0);

            /// Wraps a number.
            pub const fn new(number: u64) -> Self {
                Self(number)
            }

            /// Returns the number.
            pub const fn get(self) -> u64 {
                self.0
            }

            /// Returns the next value.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

counter! {
    /// An index in the replicated log. Across the cluster, the state with the higher revision is the newer one.
    Revision
}
counter! {
    /// The version of a topology's assignment. Each assignment names the previous one as its parent.
    AssignmentVersion
}
counter! {
    /// The version of a topology's package and description, counted from 1.
    TopologyVersion
}
counter! {
    /// Counts the starts of a slot's process. The worker persists it, so it increases even without masters.
    SlotIncarnation
}
counter! {
    /// Counts the starts of a worker daemon.
    WorkerIncarnation
}
counter! {
    /// Counts a cluster's restores and recoveries. State from an older epoch is always ignored.
    Epoch
}
counter! {
    /// Raft's term.
    Term
}
counter! {
    /// The set of commands that a master supports. A command is proposed only once all members support it.
    FeatureLevel
}
counter! {
    /// A wall-clock time assigned by the leader, in milliseconds since 1970-01-01 UTC.
    UnixMillis
}

impl UnixMillis {
    /// Adds a duration, saturating at the maximum.
    #[must_use]
    pub fn plus(self, by: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(by.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// Identifies one data directory of a master in Raft. It is chosen at random when an empty disk joins, and is never
/// reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RaftId(NonZeroU64);

impl RaftId {
    /// Creates an id. Returns `None` for 0, which Raft reserves for "no member".
    pub const fn new(number: u64) -> Option<Self> {
        match NonZeroU64::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Identifies a cluster. It is chosen at random when the cluster forms, and messages with another id are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(NonZeroU64);

impl ClusterId {
    /// Creates an id. Returns `None` for 0.
    pub const fn new(number: u64) -> Option<Self> {
        match NonZeroU64::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c-{:016x}", self.0)
    }
}

/// An error parsing a cluster id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid cluster id {0:?}; expected c- followed by 16 hexadecimal digits")]
pub struct NotAClusterId(String);

impl FromStr for ClusterId {
    type Err = NotAClusterId;

    fn from_str(text: &str) -> Result<Self, NotAClusterId> {
        let digits = text.strip_prefix("c-").filter(|digits| digits.len() == 16 && !digits.starts_with('+'));
        let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        number.and_then(Self::new).ok_or_else(|| NotAClusterId(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_starts_at_zero_and_its_successor_is_newer() {
        assert_eq!(Revision::ZERO.next(), Revision::new(1));
        assert!(AssignmentVersion::new(9) < AssignmentVersion::new(10));
        assert_eq!(TopologyVersion::new(3).to_string(), "3");
    }

    #[test]
    fn zero_is_not_a_valid_id() {
        assert_eq!(RaftId::new(0), None);
        assert_eq!(ClusterId::new(0), None);
        assert_eq!(RaftId::new(7).unwrap().get(), 7);
    }

    #[test]
    fn ids_are_written_in_hexadecimal_of_a_fixed_width() {
        assert_eq!(RaftId::new(255).unwrap().to_string(), "00000000000000ff");
        assert_eq!(ClusterId::new(255).unwrap().to_string(), "c-00000000000000ff");
    }

    #[test]
    fn cluster_ids_round_trip_through_text() {
        let id = ClusterId::new(0x1f).unwrap();
        assert_eq!(id.to_string().parse(), Ok(id));
        for text in ["", "c-", "c-0000000000000000", "000000000000001f", "c-1f", "c-+00000000000001f"] {
            assert_eq!(text.parse::<ClusterId>(), Err(NotAClusterId(text.to_owned())));
        }
    }

    #[test]
    fn time_arithmetic_saturates() {
        let (early, late) = (UnixMillis::new(1_000), UnixMillis::new(3_500));
        assert_eq!(late.since(early), Duration::from_millis(2_500));
        assert_eq!(early.since(late), Duration::ZERO);
        assert_eq!(early.plus(Duration::from_secs(2)), UnixMillis::new(3_000));
        assert_eq!(late.plus(Duration::MAX), UnixMillis::new(u64::MAX));
    }
}
