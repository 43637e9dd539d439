//! The ways in which the rows of a stream change its result.

/// The last field of a row that has a weight.
pub const WEIGHT: &str = "squall.weight";

/// The way in which the rows of a stream change its result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Changelog {
    /// Each row is added, and stays.
    Append,
    /// Each row replaces the previous row with the same key.
    Upsert {
        /// The key columns.
        key: Vec<usize>,
        /// Whether a key can also lose its row, which these rows do not show.
        deletes: bool,
    },
    /// Each row has a [`WEIGHT`], which is the number of copies that are added or, if it is negative, removed.
    Retract,
}

impl Changelog {
    /// Returns [`Retract`](Self::Retract) for rows that can be removed, and otherwise [`Append`](Self::Append).
    pub(super) fn of(updates: bool) -> Self {
        if updates { Self::Retract } else { Self::Append }
    }

    /// Returns `true` for [`Append`](Self::Append).
    #[inline]
    pub fn is_append(&self) -> bool {
        matches!(self, Self::Append)
    }

    /// Returns `true` for [`Upsert`](Self::Upsert).
    #[inline]
    pub fn is_upsert(&self) -> bool {
        matches!(self, Self::Upsert { .. })
    }

    /// Returns `true` for [`Retract`](Self::Retract).
    #[inline]
    pub fn is_retract(&self) -> bool {
        matches!(self, Self::Retract)
    }
}
