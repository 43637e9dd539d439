//! The at-least-once ledger of one spout task, which tracks its pending roots and their outcomes.
//!
//! A tracked tuple's tree starts with one edge. When a bolt finishes a tuple, it sends one ack record: the tuple's edge
//! XOR the edges of the tuples derived from it. Every edge thus appears twice, in any order, and the XOR over the tree
//! is zero once all its tuples are acked. The ledger runs next to the spout and stores that sum, a time and the spout's
//! id for each root. It needs no init message, acker task or hash map.
//!
//! **Storage.** Sequence numbers are dense, so they index a ring of pending roots. The ring is in order of creation,
//! and hence of deadlines, so timeouts fire on time without a timer wheel. A root moves to a side table if the ring
//! advances far past it or its timeout is extended. The ring's length is therefore at most four times its pending roots
//! plus 1,024, and a root that is held for minutes does not slow the others. Each root moves at most once. All
//! operations are amortised O(1), except on the side table's heap of deadlines.
//!
//! **Stale and duplicate records.** Records for another task or incarnation, or for a settled or unknown root, are
//! counted and ignored. A root settles once. Applying a record twice cancels it, so the root times out and is replayed.
//! A duplicate can never complete a root early, because nothing else cancels the edge of the topmost duplicated tuple.
//! Transports do not duplicate records.
//!
//! **False completion.** Edges are 64 pseudo-random bits. After a record for an incomplete tree, the sum of the
//! outstanding edges is zero by accident with a probability of at most 2⁻⁶⁴, or 5.4·10⁻²⁰. At 20 M roots/s with one
//! such record per root, that is 1.1·10⁻¹² per second, or once in 29,000 years. With ten per root, it is once in 2,900
//! years.
//!
//! **Age.** A sequence number has 36 bits. A root that is still pending after 2³⁶ − 2³³ later ones (50 minutes at 20
//! M/s) times out regardless of its deadline, so that no two pending roots share an id.

mod ring;
mod settled;
mod stragglers;
#[cfg(test)]
mod tests;

use squall_types::{EdgeId, Incarnation, RootId, Sequence, TaskId};

use ring::{Entry, Hit, Ring};
use stragglers::{NEVER, Stragglers};

pub use settled::{FailureKind, LedgerStats, Outcome, Settled};

/// The number of later roots after which a pending root times out, because its sequence number will soon be reused.
const MAX_AGE: u64 = (1 << 36) - (1 << 33);
/// Ages are checked once per this many roots, which is less than the margin that [`MAX_AGE`] leaves.
const AGE_CHECK_MASK: u64 = (1 << 32) - 1;
/// Sequence numbers wrap around. One counts as later than another if it is ahead by less than this.
const HALF: u64 = 1 << 35;

/// The settings of a ledger.
#[derive(Clone, Copy, Debug)]
pub struct LedgerConfig {
    /// The spout task.
    pub task: TaskId,
    /// The task's incarnation.
    pub incarnation: Incarnation,
    /// The time for which a root may stay pending, in nanoseconds. `u64::MAX` means no limit.
    pub timeout_ns: u64,
    /// The limit on pending roots. The ledger reports the remaining capacity, but does not enforce it.
    pub max_pending: usize,
}

/// The ledger of one spout task.
///
/// `Id` is the spout's identifier for a root, which is returned when the root settles. Wrap a type without a default in
/// an `Option`. Times are nanoseconds on one monotonic clock.
#[derive(Debug)]
pub struct Ledger<Id> {
    config: LedgerConfig,
    ring: Ring<Id>,
    stragglers: Stragglers<Id>,
    /// The latest time passed to `open`. It keeps the ring ordered by deadline even if the clock goes back.
    now_ns: u64,
    /// All counters except `opened`, which is derived from the others and the pending roots.
    stats: LedgerStats,
}

impl<Id: Default> Ledger<Id> {
    /// Creates an empty ledger whose sequence numbers start at 0.
    pub fn new(config: LedgerConfig) -> Self {
        Self::starting_at(config, Sequence::default())
    }

    /// Creates an empty ledger whose first root has this sequence number.
    pub fn starting_at(config: LedgerConfig, first: Sequence) -> Self {
        let (ring, stragglers) = (Ring::starting_at(first), Stragglers::new());
        Self { config, ring, stragglers, now_ns: 0, stats: LedgerStats::default() }
    }

    /// Opens a root with its first edge, or the XOR of several. It is pending until it settles or is withdrawn.
    ///
    /// A row without receivers is opened too. Its edge is then acked at once, which completes it.
    #[inline]
    pub fn open(&mut self, id: Id, edge: EdgeId, now_ns: u64) -> RootId {
        // `u64::MAX` is reserved to mark vacant slots.
        self.now_ns = self.now_ns.max(now_ns).min(u64::MAX - 1);
        let sequence = self.ring.push(Entry { xor: edge, emitted_ns: self.now_ns, id });
        if sequence.get() & AGE_CHECK_MASK == 0 {
            self.retire_aged();
        }
        RootId::new(self.config.task, self.config.incarnation, sequence)
    }

    /// Applies an ack record: the XOR of a tuple's edge and its children's edges, or the XOR of several such records.
    #[inline]
    pub fn ack(&mut self, root: RootId, xor: EdgeId, on: &mut impl FnMut(Settled<Id>)) {
        let Some(sequence) = self.own(root) else { return };
        match self.ring.ack(sequence, xor) {
            Hit::Incomplete => {}
            Hit::Complete(entry) => {
                self.relieve();
                self.settle(entry, Outcome::Acked, on);
            }
            Hit::Miss => self.ack_straggler(sequence, xor, on),
        }
    }

    /// Applies ack records one after another.
    #[inline]
    pub fn ack_all(&mut self, records: &[(RootId, EdgeId)], on: &mut impl FnMut(Settled<Id>)) {
        for &(root, xor) in records {
            self.ack(root, xor, on);
        }
    }

    /// Settles a root as failed by a bolt.
    pub fn fail(&mut self, root: RootId, on: &mut impl FnMut(Settled<Id>)) {
        let Some(sequence) = self.own(root) else { return };
        match self.take(sequence) {
            Some(entry) => self.settle(entry, Outcome::Failed(FailureKind::Failed), on),
            None => self.stats.late += 1,
        }
    }

    /// Restarts a root's timeout.
    pub fn extend(&mut self, root: RootId, now_ns: u64) {
        let Some(sequence) = self.own(root) else { return };
        self.now_ns = self.now_ns.max(now_ns).min(u64::MAX - 1);
        let deadline_ns = self.deadline(self.now_ns);
        if let Some(entry) = self.ring.take(sequence) {
            self.stragglers.insert(sequence, entry, deadline_ns);
            self.relieve();
        } else if !self.stragglers.reschedule(sequence, deadline_ns) {
            self.stats.late += 1;
        }
    }

    /// Fails the roots whose deadline has passed. Call it at [`next_deadline`](Self::next_deadline).
    pub fn expire(&mut self, now_ns: u64, on: &mut impl FnMut(Settled<Id>)) {
        while let Some(entry) = self.stragglers.pop_due(now_ns) {
            self.settle(entry, Outcome::Failed(FailureKind::TimedOut), on);
        }
        while self.oldest_deadline().is_some_and(|deadline_ns| deadline_ns <= now_ns)
            && let Some((_, entry)) = self.ring.pop_oldest()
        {
            self.settle(entry, Outcome::Failed(FailureKind::TimedOut), on);
        }
        self.relieve();
    }

    /// Returns the next time at which to call [`expire`](Self::expire), or `None` if no root can time out.
    pub fn next_deadline(&self) -> Option<u64> {
        [self.oldest_deadline(), self.stragglers.next_deadline()].into_iter().flatten().min()
    }

    /// Fails all pending roots as lost: first those in the side table, then the others in order of opening.
    pub fn lose_all(&mut self, on: &mut impl FnMut(Settled<Id>)) {
        for sequence in self.stragglers.older_than(self.next_sequence(), 0) {
            if let Some(entry) = self.stragglers.take(sequence) {
                self.settle(entry, Outcome::Failed(FailureKind::Lost), on);
            }
        }
        while let Some((_, entry)) = self.ring.pop_oldest() {
            self.settle(entry, Outcome::Failed(FailureKind::Lost), on);
        }
        self.relieve();
    }

    /// Withdraws the roots from `first` on, which must be an earlier [`next_sequence`](Self::next_sequence), and
    /// returns their number. Their rows must not have been sent. They never settle, and their sequence numbers are
    /// reused.
    pub fn withdraw_from(&mut self, first: Sequence) -> usize {
        let next = self.next_sequence();
        if first.since(next) < HALF {
            return 0;
        }
        let count = next.since(first);
        let gone = self.stragglers.forget_newer(next, count) + self.ring.truncate(count);
        self.relieve();
        gone
    }

    /// Fails all pending roots as lost, and starts the task's next incarnation. Sequence numbers are not reset, so they
    /// stay far from those of any other process that uses the same incarnation.
    pub fn restart(&mut self, on: &mut impl FnMut(Settled<Id>)) {
        self.lose_all(on);
        self.config.incarnation = self.config.incarnation.next();
        let first = self.next_sequence();
        // The injected bug also restarts the numbering, so that an old ack can match a new root.
        #[cfg(feature = "planted")]
        let first = if crate::planted::has(crate::planted::InjectedBug::EarlierAckCounted) {
            Sequence::default()
        } else {
            first
        };
        self.ring = Ring::starting_at(first);
    }

    /// Returns the sequence number of the next root.
    #[inline]
    pub fn next_sequence(&self) -> Sequence {
        self.ring.next_sequence()
    }

    /// Returns the incarnation whose roots the ledger accepts.
    pub fn incarnation(&self) -> Incarnation {
        self.config.incarnation
    }

    /// Returns the number of pending roots.
    #[inline]
    pub fn pending(&self) -> usize {
        self.ring.pending() + self.stragglers.len()
    }

    /// Returns the number of roots that may still be opened within the limit.
    #[inline]
    pub fn room(&self) -> usize {
        self.config.max_pending.saturating_sub(self.pending())
    }

    /// Returns the time at which the oldest pending root was opened. It scans the side table, so do not call it for
    /// every row.
    pub fn oldest_pending_ns(&self) -> Option<u64> {
        let in_ring = self.ring.oldest().map(|(_, entry)| entry.emitted_ns);
        [in_ring, self.stragglers.oldest_ns()].into_iter().flatten().min()
    }

    /// Returns the counters.
    pub fn stats(&self) -> LedgerStats {
        LedgerStats { opened: self.stats.settled() + self.pending() as u64, ..self.stats }
    }

    /// Returns a root's sequence number if it belongs to this task and incarnation.
    #[inline]
    fn own(&mut self, root: RootId) -> Option<Sequence> {
        let sequence = root.sequence();
        if root == RootId::new(self.config.task, self.config.incarnation, sequence) {
            return Some(sequence);
        }
        #[cfg(feature = "planted")]
        if root.task() == self.config.task && crate::planted::has(crate::planted::InjectedBug::EarlierAckCounted) {
            return Some(sequence);
        }
        self.count_misdirected(root);
        None
    }

    #[cold]
    fn count_misdirected(&mut self, root: RootId) {
        if root.task() == self.config.task {
            self.stats.stale += 1;
        } else {
            self.stats.foreign += 1;
        }
    }

    #[cold]
    #[inline(never)]
    fn ack_straggler(&mut self, sequence: Sequence, xor: EdgeId, on: &mut impl FnMut(Settled<Id>)) {
        match self.stragglers.ack(sequence, xor) {
            Hit::Miss => self.stats.late += 1,
            Hit::Incomplete => {}
            Hit::Complete(entry) => self.settle(entry, Outcome::Acked, on),
        }
    }

    fn take(&mut self, sequence: Sequence) -> Option<Entry<Id>> {
        let entry = self.ring.take(sequence);
        self.relieve();
        entry.or_else(|| self.stragglers.take(sequence))
    }

    #[inline]
    fn settle(&mut self, entry: Entry<Id>, outcome: Outcome, on: &mut impl FnMut(Settled<Id>)) {
        let count = match outcome {
            Outcome::Acked => &mut self.stats.acked,
            Outcome::Failed(FailureKind::Failed) => &mut self.stats.failed,
            Outcome::Failed(FailureKind::TimedOut) => &mut self.stats.timed_out,
            Outcome::Failed(FailureKind::Lost) => &mut self.stats.lost,
        };
        *count += 1;
        on(Settled { id: entry.id, outcome, emitted_ns: entry.emitted_ns });
    }

    #[inline]
    fn deadline(&self, from_ns: u64) -> u64 {
        from_ns.saturating_add(self.config.timeout_ns)
    }

    fn oldest_deadline(&self) -> Option<u64> {
        let (_, oldest) = self.ring.oldest()?;
        Some(self.deadline(oldest.emitted_ns)).filter(|&deadline_ns| deadline_ns != NEVER)
    }

    #[inline]
    fn relieve(&mut self) {
        if self.ring.is_too_sparse() {
            self.evict();
        }
    }

    /// Moves the oldest roots to the side table until the ring is within its length limit.
    #[cold]
    #[inline(never)]
    fn evict(&mut self) {
        while self.ring.is_too_sparse()
            && let Some((sequence, entry)) = self.ring.pop_oldest()
        {
            let deadline_ns = self.deadline(entry.emitted_ns);
            self.stragglers.insert(sequence, entry, deadline_ns);
        }
    }

    /// Expires the roots in the side table whose sequence numbers will soon be reused.
    #[cold]
    #[inline(never)]
    fn retire_aged(&mut self) {
        for sequence in self.stragglers.older_than(self.next_sequence(), MAX_AGE) {
            self.stragglers.reschedule(sequence, 0);
        }
    }
}
