//! The part of the memory budget for indexes that operators derive from their state.

use std::sync::atomic::Ordering;

use crate::pool::Reservation;
use crate::store::Scope;

/// The memory of an index that its operator can work without. It counts against the budget until it is dropped.
pub struct IndexMemory(Reservation);

impl IndexMemory {
    /// Returns no memory yet, from the budget of a task's store.
    pub fn new(scope: &mut impl Scope) -> Self {
        Self(scope.scope().0.pool().charge(0))
    }

    /// Returns no memory yet, from the same budget.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self(self.0.pool.charge(0))
    }

    /// Takes more memory. Returns `false`, and takes none, if the indexes of the process would exceed their share.
    pub fn grow(&mut self, bytes: usize) -> bool {
        let pool = &self.0.pool;
        let add = |taken: usize| taken.checked_add(bytes).filter(|total| *total <= pool.index_bytes());

        let fits = pool.indexed.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok();
        if fits {
            self.0.grow(bytes);
        }
        fits
    }
}

impl Drop for IndexMemory {
    fn drop(&mut self) {
        self.0.pool.indexed.fetch_sub(self.0.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Pool, PoolOptions};

    #[test]
    fn indexes_share_a_quarter_of_the_budget_and_displace_segments() {
        let pool = Pool::new(PoolOptions { memory: 400_000, ..PoolOptions::default() });
        let mut first = IndexMemory(pool.charge(0));
        let mut second = first.sibling();

        assert!(first.grow(60_000));
        assert!(!second.grow(60_000));
        assert!(pool.reserve(150_000).is_none());

        drop(first);
        assert!(pool.reserve(150_000).is_some());
        assert!(second.grow(100_000));
    }
}
