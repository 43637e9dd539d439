//! The roots of one spout task whose trees have finished, and whose acks wait for a checkpoint.
//!
//! A bolt saves its state only after the spout's barrier has reached it. A checkpoint therefore has every effect of a
//! tree that finished before the spout sent that barrier. It may have only some effects of a tree that finished later.

use std::collections::VecDeque;

/// The memory that a task's uncommitted rows may take, in bytes.
const MAX_BYTES: usize = 64 << 20;

/// How soon a spout task needs the next checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// No ack waits for it.
    #[default]
    None,
    /// Acks wait for it.
    Soon,
    /// The task is about to run out of memory for its rows.
    Now,
}

/// Holds finished roots, in order, until a checkpoint that began after them has committed.
#[derive(Debug)]
pub struct FinishedRoots<Id> {
    /// Each root's id and the time at which it was emitted.
    roots: VecDeque<(Id, u64)>,
    /// The number of roots at the front that finished before the latest barrier.
    covered: usize,
    /// The size of the rows that were emitted since the latest barrier.
    new_bytes: usize,
    /// The size of the rows before that barrier, until its checkpoint commits.
    saved_bytes: usize,
}

impl<Id> Default for FinishedRoots<Id> {
    fn default() -> Self {
        Self { roots: VecDeque::new(), covered: 0, new_bytes: 0, saved_bytes: 0 }
    }
}

impl<Id> FinishedRoots<Id> {
    /// Records that the spout has opened `roots` roots for rows of `row_bytes` in total. The rows count towards the
    /// limit, because a spout that can replay them usually keeps a copy.
    pub fn charge(&mut self, roots: usize, row_bytes: usize) {
        self.new_bytes += row_bytes + roots * size_of::<(Id, u64)>();
    }

    /// Adds a root whose tree has just finished.
    #[inline]
    pub fn push(&mut self, id: Id, emitted_ns: u64) {
        self.roots.push_back((id, emitted_ns));
    }

    /// Records that the spout sends a barrier. The previous barrier's checkpoint must have committed.
    pub fn barrier(&mut self) {
        self.covered = self.roots.len();
        self.saved_bytes += std::mem::take(&mut self.new_bytes);
    }

    /// Removes the oldest root that the latest barrier covers. Call it only once that checkpoint has committed.
    #[inline]
    pub fn pop_committed(&mut self) -> Option<(Id, u64)> {
        self.saved_bytes = 0;
        self.covered = self.covered.checked_sub(1)?;
        self.roots.pop_front()
    }

    /// Removes the oldest root, because its checkpoint will not commit.
    pub fn pop_lost(&mut self) -> Option<(Id, u64)> {
        self.covered = 0;
        self.roots.pop_front()
    }

    /// Returns the number of roots that wait.
    pub fn waiting(&self) -> usize {
        self.roots.len()
    }

    /// Returns `true` if the spout must not emit until a checkpoint commits.
    pub fn is_full(&self) -> bool {
        self.new_bytes + self.saved_bytes >= MAX_BYTES
    }

    /// Returns how soon the next checkpoint is needed. It is asked for at half the limit, so that the spout can
    /// continue while it is taken.
    pub fn urgency(&self) -> Urgency {
        if self.new_bytes >= MAX_BYTES / 2 {
            Urgency::Now
        } else if self.roots.len() > self.covered {
            Urgency::Soon
        } else {
            Urgency::None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_releases_only_the_roots_that_finished_before_its_barrier() {
        let mut roots = FinishedRoots::default();
        roots.push("before", 1);
        assert_eq!(roots.urgency(), Urgency::Soon);
        roots.barrier();
        assert_eq!(roots.urgency(), Urgency::None);

        roots.push("after", 2);
        assert_eq!(roots.pop_committed(), Some(("before", 1)));
        assert_eq!(roots.pop_committed(), None);
        assert_eq!(roots.urgency(), Urgency::Soon);
        assert_eq!(roots.pop_lost(), Some(("after", 2)));
    }

    #[test]
    fn rows_take_memory_until_their_checkpoint_commits() {
        let mut roots = FinishedRoots::<u64>::default();
        roots.charge(1, MAX_BYTES / 2);
        assert_eq!((roots.urgency(), roots.is_full()), (Urgency::Now, false));

        roots.barrier();
        roots.charge(1, MAX_BYTES / 2);
        assert!(roots.is_full());

        assert_eq!(roots.pop_committed(), None);
        assert!(!roots.is_full());
    }
}
