//! Pending roots in the order in which they were opened, indexed by their dense sequence number.

use squall_types::{EdgeId, Sequence};

/// The ring may be this many times as long as its number of pending roots, plus `SLACK`.
pub(super) const SLACK_FACTOR: usize = 4;
/// The ring's additional allowed length. It is small in unit tests, so that short cases also use the side table.
pub(super) const SLACK: usize = if cfg!(test) { 8 } else { 1_024 };

const FIRST_SLOTS: usize = if cfg!(test) { 4 } else { 64 };

/// Marks a vacant slot. No real time has this value, which is 584 years in nanoseconds.
const VACANT: u64 = u64::MAX;

/// A pending root. It takes 16 bytes plus the id.
#[derive(Debug)]
pub(super) struct Entry<Id> {
    /// The XOR of all edges that are known to be created and not acked.
    pub xor: EdgeId,
    pub emitted_ns: u64,
    pub id: Id,
}

/// The effect of an ack record.
#[derive(Debug)]
pub(super) enum Hit<Id> {
    /// The root is not in the ring.
    Miss,
    /// The root is still pending.
    Incomplete,
    /// The root is complete, and was removed.
    Complete(Entry<Id>),
}

impl<Id: Default> Entry<Id> {
    fn vacant() -> Self {
        Self { xor: EdgeId::ZERO, emitted_ns: VACANT, id: Id::default() }
    }
}

/// A ring buffer of pending roots.
///
/// Invariants: the oldest slot is never vacant, `pending` counts the occupied slots, slots outside `oldest..next` are
/// vacant, and the number of slots is zero or a power of two.
#[derive(Debug)]
pub(super) struct Ring<Id> {
    /// The ring of entries. Root `n` is at index `n` modulo the length.
    slots: Vec<Entry<Id>>,
    /// The number of the oldest root. It does not wrap, and its low bits are the sequence number.
    oldest: u64,
    next: u64,
    pending: usize,
}

impl<Id: Default> Ring<Id> {
    pub fn starting_at(first: Sequence) -> Self {
        Self { slots: Vec::new(), oldest: first.get(), next: first.get(), pending: 0 }
    }

    #[inline]
    pub fn next_sequence(&self) -> Sequence {
        Sequence::new(self.next)
    }

    #[inline]
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// Returns the length, including vacant slots between pending roots.
    #[inline]
    pub fn len(&self) -> usize {
        (self.next - self.oldest) as usize
    }

    /// Returns `true` if the ring is too long for its pending roots, so that the oldest should be evicted. A push never
    /// causes this.
    #[inline]
    pub fn is_too_sparse(&self) -> bool {
        self.len() > SLACK_FACTOR * self.pending + SLACK
    }

    #[inline]
    pub fn push(&mut self, entry: Entry<Id>) -> Sequence {
        if self.len() == self.slots.len() {
            self.grow();
        }
        let slot = self.slot(self.next);
        self.slots[slot] = entry;
        self.next += 1;
        self.pending += 1;
        Sequence::new(self.next - 1)
    }

    #[inline]
    pub fn ack(&mut self, sequence: Sequence, xor: EdgeId) -> Hit<Id> {
        let Some(number) = self.locate(sequence) else { return Hit::Miss };
        let slot = self.slot(number);
        let entry = &mut self.slots[slot];
        if entry.emitted_ns == VACANT {
            return Hit::Miss;
        }
        entry.xor ^= xor;
        if entry.xor.is_zero() { Hit::Complete(self.vacate(number)) } else { Hit::Incomplete }
    }

    pub fn take(&mut self, sequence: Sequence) -> Option<Entry<Id>> {
        let number = self.locate(sequence).filter(|&number| !self.is_vacant(number))?;
        Some(self.vacate(number))
    }

    pub fn oldest(&self) -> Option<(Sequence, &Entry<Id>)> {
        (self.len() > 0).then(|| (Sequence::new(self.oldest), &self.slots[self.slot(self.oldest)]))
    }

    pub fn pop_oldest(&mut self) -> Option<(Sequence, Entry<Id>)> {
        let sequence = Sequence::new(self.oldest);
        (self.len() > 0).then(|| (sequence, self.vacate(self.oldest)))
    }

    /// Takes back the last `count` sequence numbers, and returns how many of their roots were pending.
    pub fn truncate(&mut self, count: u64) -> usize {
        let (before, first) = (self.pending, self.next.saturating_sub(count));
        for number in first.max(self.oldest)..self.next {
            if !self.is_vacant(number) {
                self.vacate(number);
            }
        }
        self.next = first;
        self.oldest = self.oldest.min(first);
        before - self.pending
    }

    #[inline]
    fn slot(&self, number: u64) -> usize {
        number as usize & self.slots.len().wrapping_sub(1)
    }

    #[inline]
    fn is_vacant(&self, number: u64) -> bool {
        self.slots[self.slot(number)].emitted_ns == VACANT
    }

    /// Returns the number in `oldest..next` that has this sequence number.
    #[inline]
    fn locate(&self, sequence: Sequence) -> Option<u64> {
        let offset = sequence.since(Sequence::new(self.oldest));
        (offset < self.next - self.oldest).then(|| self.oldest + offset)
    }

    /// Removes a root, and advances past any vacant slots at the old end.
    #[inline]
    fn vacate(&mut self, number: u64) -> Entry<Id> {
        let slot = self.slot(number);
        let slot = &mut self.slots[slot];
        let entry = Entry { xor: slot.xor, emitted_ns: slot.emitted_ns, id: std::mem::take(&mut slot.id) };
        slot.emitted_ns = VACANT;
        self.pending -= 1;
        if number == self.oldest {
            self.oldest += 1;
            while self.oldest < self.next && self.is_vacant(self.oldest) {
                self.oldest += 1;
            }
        }
        entry
    }

    /// Doubles the ring's capacity. The ring is full when this is called, so each entry either keeps its index or moves
    /// up by the old length.
    #[cold]
    #[inline(never)]
    fn grow(&mut self) {
        let old = self.slots.len();
        self.slots.resize_with((2 * old).max(FIRST_SLOTS), Entry::vacant);
        for number in self.oldest..self.next {
            let (from, to) = (number as usize & (old - 1), self.slot(number));
            self.slots.swap(from, to);
        }
    }

    #[cfg(test)]
    pub fn slots(&self) -> usize {
        self.slots.len()
    }
}
