//! The encoding of values, and the write-back cache of a table's decoded values.

use std::any::Any;
use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use squall_engine::state::{StateValue, decode_value, encode_described};

use crate::error::{Result, StoredError};
use crate::key::{Key, group_of};
use crate::tree::Tree;
use crate::tree::expiry::{TIME_BYTES, written_ms};

/// The maximum number of values in one cache. It bounds the pause in which a checkpoint encodes the changed ones.
pub(crate) const MAX_SLOTS: usize = 56 << 10;
/// A decoded value is assumed to take this many times its encoded size.
const EXPANSION: usize = 4;
/// The step of the eviction hand. It is odd, so it reaches every bucket, and large, so the table empties evenly.
const STRIDE: usize = 0x9e37_79b1;

/// Replaces `out` with a stored value: its write time, the number of its encoding, and its content.
pub(crate) fn encode<V: StateValue>(out: &mut Vec<u8>, table: &str, value: &V, at_ms: u64, compact: bool) -> Result {
    out.clear();
    out.extend_from_slice(&at_ms.to_le_bytes()[..TIME_BYTES]);
    if compact {
        out.push(0);
        postcard::to_io(value, out).map(drop).map_err(|error| StoredError::encode(table, error.into()))
    } else {
        encode_described(value).map(|bytes| out.extend(bytes)).map_err(|error| StoredError::encode(table, error))
    }
}

pub(crate) fn decode<V: StateValue>(table: &str, stored: &[u8]) -> Result<V> {
    decode_value(stored.get(TIME_BYTES..).unwrap_or_default()).map_err(|error| StoredError::decode(table, error))
}

/// A key, and its value if it has one.
pub(crate) struct Slot<V> {
    key: Key,
    pub value: Option<V>,
    pub written_ms: u64,
    /// The size of the value when it was last encoded.
    encoded: u32,
    updates: u32,
    /// Whether the tree has a value for the key, and whether that differs from this one.
    pub is_stored: bool,
    is_dirty: bool,
    /// Set by a hit, and cleared by the eviction hand.
    is_used: bool,
}

impl<V> Slot<V> {
    fn weight(&self) -> usize {
        2 * size_of::<Self>() + self.key.len() + EXPANSION * self.encoded as usize
    }
}

pub(crate) struct Cache<V> {
    slots: HashTable<Slot<V>>,
    hasher: FixedState,
    name: String,
    pub compact: bool,
    /// The sum of the slots' weights.
    bytes: usize,
    has_dirty: bool,
    /// The number of keys that writing back would add to the tree.
    added: i64,
    hand: usize,
    /// The most recently encoded value. Its size is the guess for a new one.
    scratch: Vec<u8>,
}

impl<V: StateValue> Cache<V> {
    pub fn new(name: &str, seed: u64) -> Self {
        let (slots, hasher, name) = (HashTable::new(), FixedState::with_seed(seed), name.to_owned());
        Self { slots, hasher, name, compact: false, bytes: 0, has_dirty: false, added: 0, hand: 0, scratch: Vec::new() }
    }

    /// Returns the bucket of a cached key. It is valid until the next load or eviction.
    #[inline]
    pub fn find(&mut self, key: &[u8]) -> Option<usize> {
        let bucket = self.slots.find_bucket_index(self.hasher.hash_one(key), |slot| slot.key.as_slice() == key)?;
        self.slot(bucket).is_used = true;
        Some(bucket)
    }

    /// Reads a key that is not cached, and returns its bucket.
    pub fn load(&mut self, tree: &Tree, key: &[u8]) -> Result<usize> {
        let (encoded, hasher) = (self.scratch.len().min(1 << 10) as u32, &self.hasher);
        let (is_stored, is_dirty, is_used, key) = (false, false, false, Key::from_slice(key));
        let mut slot = Slot { key, value: None, written_ms: 0, encoded, updates: 0, is_stored, is_dirty, is_used };
        tree.get(&slot.key, &mut |stored| {
            (slot.value, slot.is_stored) = (Some(decode(&self.name, stored)?), true);
            (slot.written_ms, slot.encoded) = (written_ms(stored), stored.len() as u32);
            Ok(())
        })?;
        self.bytes += slot.weight();
        let hash = |slot: &Slot<V>| hasher.hash_one(slot.key.as_slice());
        Ok(self.slots.insert_unique(hash(&slot), slot, hash).bucket_index())
    }

    #[inline]
    pub fn slot(&mut self, bucket: usize) -> &mut Slot<V> {
        self.slots.get_bucket_mut(bucket).expect("the bucket has just been found")
    }

    /// Returns a slot's value for a change at the time `now_ms`. Only [`replace`](Self::replace) may add or remove it.
    #[inline]
    pub fn change(&mut self, bucket: usize, now_ms: u64) -> &mut Option<V> {
        let slot = self.slots.get_bucket_mut(bucket).expect("the bucket has just been found");
        (self.has_dirty, slot.is_dirty, slot.written_ms) = (true, true, now_ms);
        slot.updates = slot.updates.wrapping_add(1);
        if slot.updates >= 16 && slot.updates.is_power_of_two() {
            // A value can grow in place, so it is weighed at growing intervals. Writing it back reports any error.
            let _ = weigh(slot, (&self.name, self.compact), &mut self.scratch, &mut self.bytes);
        }
        &mut slot.value
    }

    /// Sets or removes a slot's value, and returns the previous one.
    pub fn replace(&mut self, bucket: usize, now_ms: u64, value: Option<V>) -> Option<V> {
        self.added += i64::from(value.is_some()) - i64::from(self.slot(bucket).value.is_some());
        std::mem::replace(self.change(bucket, now_ms), value)
    }

    /// Removes a slot that the tree need not learn of.
    pub fn discard(&mut self, bucket: usize) -> Option<V> {
        let (slot, _) = self.slots.get_bucket_entry(bucket).ok()?.remove();
        self.bytes -= slot.weight();
        self.added -= i64::from(slot.value.is_some()) - i64::from(slot.is_stored);
        slot.value
    }

    fn write_slot(&mut self, bucket: usize, tree: &mut Tree) -> Result {
        let Some(slot) = self.slots.get_bucket_mut(bucket).filter(|slot| slot.is_dirty) else { return Ok(()) };
        weigh(slot, (&self.name, self.compact), &mut self.scratch, &mut self.bytes)?;
        let exists = slot.value.is_some();
        let added = i64::from(exists) - i64::from(slot.is_stored);
        tree.put(&slot.key, exists.then_some(&self.scratch), added)?;
        self.added -= added;
        (slot.is_stored, slot.is_dirty) = (exists, false);
        Ok(())
    }
}

/// Encodes a slot's value into `out`, and updates the slot's weight and the total.
#[inline(never)]
fn weigh<V: StateValue>(slot: &mut Slot<V>, table: (&str, bool), out: &mut Vec<u8>, total: &mut usize) -> Result {
    if let Some(value) = &slot.value {
        encode(out, table.0, value, slot.written_ms, table.1)?;
        *total -= slot.weight();
        slot.encoded = out.len() as u32;
        *total += slot.weight();
    }
    Ok(())
}

/// A [`Cache`] of any type.
pub(crate) trait AnyCache: Any + Send {
    /// Returns the number of slots, and an estimate of their memory.
    fn size(&self) -> (usize, usize);
    /// Returns the number of keys that writing back would add to the tree.
    fn added_keys(&self) -> i64;
    /// Returns the key groups of the cached values.
    fn groups(&self) -> Vec<u16>;
    /// Writes all changed values to the tree. They stay cached.
    fn write_back(&mut self, tree: &mut Tree) -> Result;
    /// Removes one value that has not been used recently.
    fn evict(&mut self, tree: &mut Tree) -> Result;
    /// Removes all values, including their changes.
    fn clear(&mut self);
}

impl<V: StateValue> AnyCache for Cache<V> {
    fn size(&self) -> (usize, usize) {
        (self.slots.len(), self.bytes)
    }

    fn added_keys(&self) -> i64 {
        self.added
    }

    fn groups(&self) -> Vec<u16> {
        self.slots.iter().filter(|slot| slot.value.is_some()).map(|slot| group_of(&slot.key)).collect()
    }

    fn write_back(&mut self, tree: &mut Tree) -> Result {
        if self.has_dirty {
            (0..self.slots.num_buckets()).try_for_each(|bucket| self.write_slot(bucket, tree))?;
            self.has_dirty = false;
        }
        Ok(())
    }

    fn evict(&mut self, tree: &mut Tree) -> Result {
        if self.slots.len() * 16 < self.slots.num_buckets() {
            self.slots.shrink_to_fit(|slot| self.hasher.hash_one(slot.key.as_slice()));
        }
        while !self.slots.is_empty() {
            self.hand = self.hand.wrapping_add(STRIDE) & (self.slots.num_buckets() - 1);
            if self.slots.get_bucket_mut(self.hand).is_some_and(|slot| !std::mem::take(&mut slot.is_used)) {
                self.write_slot(self.hand, tree)?;
                self.discard(self.hand);
                break;
            }
        }
        Ok(())
    }

    fn clear(&mut self) {
        (self.slots, self.bytes, self.has_dirty, self.added) = (HashTable::new(), 0, false, 0);
    }
}
