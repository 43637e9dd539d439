//! Fencing tokens, which let external systems reject writes from a task's previous owner.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// A monotonically increasing token: a process that takes over an executor has a greater token than its previous owner.
///
/// A sink with conditional writes can store the token and reject smaller ones. This blocks a partitioned process that
/// has not yet learned of its replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken {
    version: u64,
    incarnation: u64,
}

impl FencingToken {
    /// Returns the token as a number with the same ordering.
    pub const fn number(self) -> u128 {
        (self.version as u128) << 64 | self.incarnation as u128
    }
}

/// Formats the token as zero-padded `version.incarnation`, so that strings sort in token order.
impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}.{:020}", self.version, self.incarnation)
    }
}

/// The source of a task's fencing token, which can increase while the task runs. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Fencing {
    process: Arc<Parts>,
    /// The assignment version that migrated the task here. The process may not have received it yet.
    since: u64,
}

#[derive(Debug, Default)]
struct Parts {
    version: AtomicU64,
    incarnation: AtomicU64,
    scope: OnceLock<u64>,
}

impl Fencing {
    /// Returns the current token. Call this for every write.
    pub fn token(&self) -> FencingToken {
        let Parts { version, incarnation, .. } = &*self.process;
        FencingToken {
            version: version.load(Ordering::Acquire).max(self.since),
            incarnation: incarnation.load(Ordering::Acquire),
        }
    }

    /// Returns a hash of the cluster, its epoch and the topology's name, or `None` outside a cluster.
    ///
    /// Tokens are ordered only within one scope. A cluster that is restored from a backup has another.
    pub fn scope(&self) -> Option<u64> {
        self.process.scope.get().copied()
    }
}

/// The methods of [`Fencing`] that only the runtime calls.
pub trait FencingExt {
    /// Records the scope. Only the first call has an effect.
    fn set_scope(&self, scope: u64);

    /// Returns the token source for a task migrated here by assignment `version`.
    fn since(&self, version: u64) -> Self;

    /// Records the slot's incarnation, or the start time of a standalone process.
    fn set_incarnation(&self, incarnation: u64);

    /// Records the latest assignment version. Not called for assignments that migrate tasks away.
    fn record_version(&self, version: u64);
}

impl FencingExt for Fencing {
    fn set_scope(&self, scope: u64) {
        self.process.scope.get_or_init(|| scope);
    }

    fn since(&self, version: u64) -> Self {
        Self { process: self.process.clone(), since: version }
    }

    fn set_incarnation(&self, incarnation: u64) {
        self.process.incarnation.fetch_max(incarnation, Ordering::AcqRel);
    }

    fn record_version(&self, version: u64) {
        self.process.version.fetch_max(version, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(version: u64, incarnation: u64) -> FencingToken {
        let fencing = Fencing::default();
        fencing.set_incarnation(incarnation);
        fencing.record_version(version);
        fencing.token()
    }

    #[test]
    fn a_new_owner_has_the_greater_token_in_every_form() {
        // The cases are a restart in place, a migration to a worker with lower incarnations, and both together.
        for (before, after) in [((3, 7), (3, 8)), ((3, 900), (4, 2)), ((9, 99), (10, 1))] {
            let (before, after) = (token(before.0, before.1), token(after.0, after.1));
            assert!(before < after && before.number() < after.number() && before.to_string() < after.to_string());
        }
    }

    #[test]
    fn a_migrated_task_has_the_greater_token_even_before_its_assignment_arrives() {
        let (source_slot, taker) = (Fencing::default(), Fencing::default());
        source_slot.set_incarnation(900);
        source_slot.record_version(4);
        taker.set_incarnation(2);
        taker.record_version(3);
        assert!(taker.since(5).token() > source_slot.token());
        taker.record_version(6);
        assert_eq!(taker.since(5).token(), taker.token(), "the change is over");
    }

    #[test]
    fn a_token_never_decreases() {
        let fencing = Fencing::default();
        fencing.record_version(5);
        fencing.record_version(4);
        fencing.set_incarnation(2);
        assert_eq!(fencing.token(), token(5, 2));
    }
}
