//! Decides whether a row or the table is at fault when the server refuses a write.
//!
//! A bad row is rejected. A fault of the table would reject every row, so the rows are held until it is fixed.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use squall::{SinkError, Timestamp};

/// The number of consecutive suspect rows that may be rejected. More show that the table is at fault.
const MAX_SUSPECTS: usize = 10;
/// The time for which a batch is held before a row of doubtful fault is rejected.
const PATIENCE: Duration = Duration::from_secs(10 * 60);
/// A row is current if its time is at most this far behind or ahead of the clock.
const CURRENT_BEHIND: Duration = Duration::from_secs(7 * 86_400);
const CURRENT_AHEAD: Duration = Duration::from_secs(86_400);

/// The state that a task keeps between its transactions.
#[derive(Clone, Copy)]
pub(crate) struct History<'a> {
    /// The number of suspect rows that were rejected since the last written row.
    pub suspects: usize,
    /// The time for which the rows have been held.
    pub held: Duration,
    /// Whether all rows come from database tables, which have accepted their values.
    pub copies_tables: bool,
    /// Set after each statement of a long commit, so that it is not reported as a stalled one.
    pub has_progress: &'a AtomicBool,
}

/// The reason why a transaction cannot commit. Its connection must be closed.
pub(crate) enum Stop {
    /// A table cannot take a row that may be valid.
    Held(SinkError),
    Failed(SinkError),
}

impl From<SinkError> for Stop {
    fn from(error: SinkError) -> Self {
        Self::Failed(error)
    }
}

/// The cause of an error, as far as the error shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Row,
    /// No partition accepts the row. Its time decides who is at fault.
    NoPartition,
    /// A value that the table computes is invalid. It may or may not depend on the row.
    Computed,
    /// A row-level security policy refuses the row.
    Policy,
    /// An enum type lacks the row's value.
    NoLabel,
    /// A column is too narrow for the row's value, or refuses its null.
    Narrow,
    /// A key column would round or pad the row's value, and so merge it with other keys.
    RoundedKey,
    /// The table, the server or the connection.
    Target,
}

/// The facts about a sink that decide whether it holds a row.
#[derive(Clone, Copy)]
pub(crate) struct Circumstances {
    /// Whether the user has chosen a policy, which then applies to every row that fails alone.
    pub has_explicit_on_error: bool,
    /// Whether the input is the net change of an updating result.
    pub has_net_changes: bool,
    /// See [`History::copies_tables`].
    pub copies_tables: bool,
}

impl Cause {
    /// Judges a row that has failed alone. Returns `None` if the row is at fault.
    pub(crate) fn suspect(self, sink: Circumstances) -> Option<Suspect> {
        match self {
            _ if sink.has_explicit_on_error => None,
            Self::NoPartition | Self::Policy | Self::RoundedKey => Some(Suspect::Valid),
            Self::Computed => Some(Suspect::Doubtful),
            // In a copy of a table, the value has usually been added to the source's type first.
            Self::NoLabel if sink.has_net_changes => Some(Suspect::Valid),
            Self::Narrow if sink.copies_tables && sink.has_net_changes => Some(Suspect::Valid),
            Self::Row | Self::NoLabel | Self::Narrow | Self::Target => None,
        }
    }
}

/// The judgement of a row that the table may have refused through no fault of the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suspect {
    /// The table should accept the row.
    Valid,
    Doubtful,
    /// The row's time is outside anything that the table is meant to hold.
    Outlier,
}

impl Suspect {
    /// Judges a row without a partition. `oldest` is the lowest bound of the table's partitions.
    pub(crate) fn without_partition(time: Timestamp, oldest: Option<Timestamp>, now: Timestamp) -> Self {
        if time > now + CURRENT_AHEAD || oldest.is_some_and(|oldest| time < oldest) {
            Self::Outlier
        } else if time >= now - CURRENT_BEHIND {
            Self::Valid
        } else {
            Self::Doubtful
        }
    }

    /// Returns `true` if the row is rejected. `earlier` counts the suspects that were rejected since a row was last
    /// written, and `held` is the time for which the batch has been held.
    pub(crate) fn is_rejected(self, earlier: usize, held: Duration) -> bool {
        earlier < MAX_SUSPECTS && (self == Self::Outlier || self == Self::Doubtful && held >= PATIENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: i64) -> Timestamp {
        Timestamp::from_micros(number * 86_400_000_000)
    }

    #[test]
    fn only_a_current_row_waits_for_its_partition_without_a_limit() {
        let judge = |time| Suspect::without_partition(day(time), Some(day(900)), day(1_000));
        let outcome = |time| [Duration::ZERO, PATIENCE].map(|held| judge(time).is_rejected(0, held));
        assert_eq!([993, 1_000, 1_001].map(outcome), [[false, false]; 3]);
        assert_eq!([900, 992].map(outcome), [[false, true]; 2]);
        assert_eq!([0, 899, 1_002].map(outcome), [[true, true]; 3]);
    }

    #[test]
    fn a_long_run_of_suspects_is_a_fault_of_the_table() {
        assert!(Suspect::Outlier.is_rejected(MAX_SUSPECTS - 1, Duration::ZERO));
        assert!(!Suspect::Outlier.is_rejected(MAX_SUSPECTS, Duration::MAX));
    }
}
