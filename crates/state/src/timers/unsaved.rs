//! The timers that have been set since the last checkpoint, and are only in memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::key::Key;

/// A timer's time, its number in the order of insertion, and its slot.
type Due = Reverse<(i64, u64, u32)>;

/// The memory that one timer takes, unless its key is long.
pub(super) const TIMER_BYTES: usize = size_of::<Option<(u64, Key)>>() + size_of::<Due>() + 16;

/// A set of stored keys in order of time. Of those with the same time, the oldest comes first.
pub(super) struct Unsaved {
    hasher: FixedState,
    /// Each key and its hash. The slot of a removed key is `None`, and becomes free when it leaves `order`.
    slots: Vec<Option<(u64, Key)>>,
    free: Vec<u32>,
    index: HashTable<u32>,
    /// The first entry is never that of a removed key.
    order: BinaryHeap<Due>,
    inserted: u64,
    /// The size of the keys that are not inline.
    long_key_bytes: usize,
}

impl Unsaved {
    pub fn new(seed: u64) -> Self {
        let (slots, free, index, order) = Default::default();
        Self { hasher: FixedState::with_seed(seed), slots, free, index, order, inserted: 0, long_key_bytes: 0 }
    }

    /// Returns the memory in use, including free slots.
    pub fn memory_bytes(&self) -> usize {
        self.slots.len() * TIMER_BYTES + self.long_key_bytes
    }

    /// Adds a timer, unless it is already there.
    pub fn insert(&mut self, key: &[u8], at: i64) {
        let (hash, slots) = (self.hasher.hash_one(key), &mut self.slots);
        if self.index.find(hash, |slot| has_key(slots, *slot, key)).is_some() {
            return;
        }
        let slot = self.free.pop().unwrap_or_else(|| {
            slots.push(None);
            slots.len() as u32 - 1
        });
        let (_, key) = slots[slot as usize].insert((hash, Key::from(key)));
        self.long_key_bytes += outside_bytes(key);
        self.index.insert_unique(hash, slot, |slot| slots[*slot as usize].as_ref().map_or(0, |(hash, _)| *hash));
        self.inserted += 1;
        self.order.push(Reverse((at, self.inserted, slot)));
    }

    /// Removes a timer, if it is there.
    pub fn remove(&mut self, key: &[u8]) {
        if !self.order.is_empty()
            && let Some(&slot) = self.index.find(self.hasher.hash_one(key), |slot| has_key(&self.slots, *slot, key))
        {
            self.vacate(slot);
        }
    }

    /// Returns the time and the key of the earliest timer.
    #[inline]
    pub fn first(&self) -> Option<(i64, &[u8])> {
        let Reverse((at, _, slot)) = self.order.peek()?;
        self.slots[*slot as usize].as_ref().map(|(_, key)| (*at, key.as_slice()))
    }

    /// Returns the time of the earliest timer.
    #[inline]
    pub fn first_time(&self) -> Option<i64> {
        self.order.peek().map(|Reverse((at, ..))| *at)
    }

    /// Removes the earliest timer.
    pub fn remove_first(&mut self) {
        if let Some(&Reverse((_, _, slot))) = self.order.peek() {
            self.vacate(slot);
        }
    }

    /// Iterates over the keys, in no particular order.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.slots.iter().flatten().map(|(_, key)| key.as_slice())
    }

    fn vacate(&mut self, slot: u32) {
        let Some((hash, key)) = &self.slots[slot as usize] else { return };
        self.long_key_bytes -= outside_bytes(key);
        if let Ok(entry) = self.index.find_entry(*hash, |other| *other == slot) {
            entry.remove();
        }
        self.slots[slot as usize] = None;
        while let Some(&Reverse((_, _, slot))) = self.order.peek().filter(|it| self.slots[it.0.2 as usize].is_none()) {
            self.order.pop();
            self.free.push(slot);
        }
    }
}

#[inline]
fn has_key(slots: &[Option<(u64, Key)>], slot: u32, key: &[u8]) -> bool {
    slots[slot as usize].as_ref().is_some_and(|(_, own)| own.as_slice() == key)
}

fn outside_bytes(key: &Key) -> usize {
    if key.spilled() { key.len() } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_leave_once_in_order_of_time_and_then_of_insertion() {
        let (mut timers, long) = (Unsaved::new(1), [b'x'; 100]);
        for (key, at) in [(&b"c"[..], 2), (b"b", 1), (&long, 2), (b"a", 2), (b"c", 2), (b"d", 0), (b"e", 2)] {
            timers.insert(key, at);
        }
        [&b"d"[..], b"a", b"unknown"].into_iter().for_each(|key| timers.remove(key));
        timers.insert(b"a", 2);
        let mut order = Vec::new();
        while let Some((_, key)) = timers.first() {
            order.push(key[0]);
            timers.remove_first();
        }
        assert_eq!((order.as_slice(), timers.long_key_bytes), (&b"bcxea"[..], 0));
    }
}
