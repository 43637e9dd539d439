//! Advisory locks that show the owners of a task in `pg_locks`.
//!
//! A label is a shared lock, so it blocks nobody. The high bits of its key identify the task, and the low bits are
//! those of the owner's version. All releases must agree on the keys.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::ownership::Ownership;

/// The key of a row of `pg_locks`.
pub(super) const KEY: &str = "(classid::bigint << 32 | objid::bigint)";
/// The bits of a key that hold the version.
const VERSION_MASK: u64 = (1 << 24) - 1;

/// The label of one owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Label {
    pub key: i64,
    version: u64,
}

impl Label {
    /// Returns this process's current label. Labels with different purposes are unrelated.
    pub(super) fn new(ownership: &Ownership, purpose: &str) -> Self {
        Self::of(ownership.id(), ownership.version(), purpose)
    }

    fn of(id: u64, version: u64, purpose: &str) -> Self {
        // A recovery of the masters makes versions too large for the key. Hashing their high bits keeps the order of
        // all labels that are compared.
        let hash = xxh3_64_with_seed(format!("{purpose} {}", version & !VERSION_MASK).as_bytes(), id) >> 1;
        Self { key: ((hash & !VERSION_MASK) | (version & VERSION_MASK)).cast_signed(), version }
    }

    /// Returns the version of the owner whose label has `key`.
    pub(super) fn version_of(self, key: i64) -> u64 {
        (self.version & !VERSION_MASK) | (key.cast_unsigned() & VERSION_MASK)
    }

    /// Returns the condition on `pg_locks` for the labels of all owners.
    pub(super) fn any_owner(self) -> String {
        self.up_to(self.key | VERSION_MASK.cast_signed())
    }

    /// Returns the condition on `pg_locks` for the labels of earlier owners.
    pub(super) fn earlier_owner(self) -> String {
        self.up_to(self.key - 1)
    }

    fn up_to(self, last: i64) -> String {
        let first = self.key & !VERSION_MASK.cast_signed();
        format!("locktype = 'advisory' AND objsubid = 1 AND {KEY} BETWEEN {first} AND {last}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_keep_the_order_of_versions_after_a_recovery_of_the_masters() {
        for version in [1, 1_798_675_200_000_123] {
            let [earlier, later] = [version, version + 3].map(|version| Label::of(7, version, "session"));

            assert_eq!(later.key - earlier.key, 3);
            assert_eq!(earlier.version_of(later.key), version + 3);
            assert_eq!(earlier.any_owner(), later.any_owner());
            assert_ne!(earlier.any_owner(), Label::of(8, version, "session").any_owner());
        }
    }
}
