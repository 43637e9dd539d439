//! The encoded values of one table in one key group, in a buffer with a hash index.
//!
//! ```text
//! record   flags u8 | slot u16 | size of the record u32 | length of the value u32 | key | value | spare bytes
//! ```
//!
//! A record's key is a stored key without its header, so it begins with its own length. A value of length 0 is absent.

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::key::{HEADER, prefix, read_slice, starts_with};
use crate::tree::Batch;

const SLOT_AT: usize = 1;
const SIZE_AT: usize = 3;
const LENGTH_AT: usize = 7;
const KEY_AT: usize = 11;
/// The slot of a record whose value is not decoded.
const NO_SLOT: u16 = u16::MAX;
/// Lets the integers in a value grow without moving its record.
const SPARE_BYTES: usize = 3;
/// The size of a typical record.
const PEEK_BYTES: usize = 56;

/// The record may differ from the tree.
const DIRTY: u8 = 1;
/// The tree has a value for the key.
const STORED: u8 = 2;
/// The record has been removed or moved, and only takes up space.
const DEAD: u8 = 4;
/// The upper bits count the eviction passes that the record survives. A hit adds two, so a record stays while at least
/// every second pass finds a hit.
const PASSES: u8 = 0xe0;
const ONE_PASS: u8 = 0x20;
/// An arena grows by this fraction of its size. Doubling would leave up to half of the budget unused.
const GROWTH: usize = 4;
/// The fraction once the budget is exhausted.
const TIGHT_GROWTH: usize = 8;

/// The position of a record in its shard. It changes when the record grows or the shard is compacted.
pub(super) type Offset = u32;

/// The record of a decoded value.
#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    pub group: u16,
    pub offset: Offset,
}

/// Records, one after the other.
#[derive(Default)]
struct Arena(Vec<u8>);

impl Arena {
    #[inline]
    fn field<const N: usize>(&self, at: Offset, field: usize) -> [u8; N] {
        *self.0[at as usize + field..].first_chunk().expect("a record has a header")
    }

    #[inline]
    fn set(&mut self, at: Offset, field: usize, bytes: &[u8]) {
        self.0[at as usize + field..][..bytes.len()].copy_from_slice(bytes);
    }

    #[inline]
    fn has(&self, at: Offset, flag: u8) -> bool {
        self.0[at as usize] & flag != 0
    }

    #[inline]
    fn mark(&mut self, at: Offset, flag: u8, is_set: bool) {
        let flags = &mut self.0[at as usize];
        *flags = if is_set { *flags | flag } else { *flags & !flag };
    }

    #[inline]
    fn slot(&self, at: Offset) -> Option<usize> {
        Some(u16::from_le_bytes(self.field(at, SLOT_AT))).filter(|slot| *slot != NO_SLOT).map(usize::from)
    }

    #[inline]
    fn size(&self, at: Offset) -> usize {
        u32::from_le_bytes(self.field(at, SIZE_AT)) as usize
    }

    #[inline]
    fn key(&self, at: Offset) -> &[u8] {
        let from = &self.0[at as usize + KEY_AT..];
        let mut rest = from;
        read_slice(&mut rest).expect("a key begins with its length");
        &from[..from.len() - rest.len()]
    }

    #[inline]
    fn value(&self, at: Offset) -> Option<&[u8]> {
        let length = u32::from_le_bytes(self.field(at, LENGTH_AT)) as usize;
        (length > 0).then(|| &self.0[at as usize + KEY_AT + self.key(at).len()..][..length])
    }

    /// Appends a record of zeros.
    fn allocate(&mut self, size: usize, growth: usize) -> Offset {
        let at = self.0.len() as Offset;
        self.resize_last(at, size, growth);
        at
    }

    fn resize_last(&mut self, at: Offset, size: usize, growth: usize) {
        let end = at as usize + size;
        assert!(Offset::try_from(end).is_ok(), "a value in the state store is too large");
        if end > self.0.capacity() {
            self.0.reserve_exact(end - self.0.len() + at as usize / growth);
        }
        self.0.resize(end, 0);
        self.set(at, SIZE_AT, &(size as u32).to_le_bytes());
    }

    /// Returns `true` if a record's space can be resized or reused. A dirty one's cannot, because it is listed.
    fn is_clean_and_last(&self, at: Offset) -> bool {
        at as usize + self.size(at) == self.0.len() && !self.has(at, DIRTY)
    }

    /// Writes a value that fits its record.
    fn set_value(&mut self, at: Offset, value: &[u8]) {
        self.set(at, LENGTH_AT, &(value.len() as u32).to_le_bytes());
        self.set(at, KEY_AT + self.key(at).len(), value);
    }

    /// Iterates over the records that are not dead.
    fn records(&self) -> impl Iterator<Item = Offset> {
        let exists = move |at: &Offset| (*at as usize) < self.0.len();
        let next = move |at: &Offset| Some(at + self.size(*at) as Offset).filter(exists);
        std::iter::successors(Some(0).filter(exists), next).filter(move |at| !self.has(*at, DEAD))
    }
}

#[derive(Default)]
pub(super) struct Shard {
    index: HashTable<Offset>,
    arena: Arena,
    /// The dirty records, and dead ones that were dirty.
    dirty: Vec<Offset>,
    /// The sizes of the dirty records, and of the dead ones.
    pub dirty_bytes: usize,
    dead_bytes: usize,
    has_evicted: bool,
}

impl Shard {
    fn growth(&self) -> usize {
        if self.has_evicted { TIGHT_GROWTH } else { GROWTH }
    }

    #[inline]
    pub fn memory_bytes(&self) -> usize {
        let index = self.index.num_buckets() * (size_of::<Offset>() + 1);
        size_of::<Self>() + index + self.arena.0.capacity() + self.dirty.capacity() * size_of::<Offset>()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// Returns `true` if a value exists that is not decoded.
    pub fn has_encoded_value(&self) -> bool {
        self.arena.records().any(|at| self.arena.slot(at).is_none() && self.arena.value(at).is_some())
    }

    #[inline]
    pub fn find(&self, hasher: &FixedState, key: &[u8]) -> Option<Offset> {
        self.index.find(hasher.hash_one(key), |at| starts_with(&self.arena.0[*at as usize + KEY_AT..], key)).copied()
    }

    /// Returns the record that probably has the key with this hash, without reading it.
    #[inline]
    pub fn guess(&self, hash: u64) -> Option<Offset> {
        self.index.find(hash, |_| true).copied()
    }

    /// Reads the first two cache lines of a record. The result has no meaning.
    #[inline]
    pub fn peek(&self, at: Offset) -> u8 {
        let byte = |ahead| self.arena.0.get(at as usize + ahead).copied().unwrap_or(0);
        byte(0) ^ byte(PEEK_BYTES)
    }

    #[inline]
    pub fn slot(&self, at: Offset) -> Option<usize> {
        self.arena.slot(at)
    }

    /// Records a hit, and returns the slot of the decoded value if there is one.
    #[inline]
    pub fn touch(&mut self, at: Offset) -> Option<usize> {
        let flags = &mut self.arena.0[at as usize];
        *flags = flags.checked_add(2 * ONE_PASS).unwrap_or(*flags | PASSES);
        self.arena.slot(at)
    }

    #[inline]
    pub fn value(&self, at: Offset) -> Option<&[u8]> {
        self.arena.value(at)
    }

    #[inline]
    pub fn is_stored(&self, at: Offset) -> bool {
        self.arena.has(at, STORED)
    }

    #[inline]
    pub fn set_slot(&mut self, at: Offset, slot: Option<usize>) {
        self.arena.set(at, SLOT_AT, &slot.map_or(NO_SLOT, |slot| slot as u16).to_le_bytes());
    }

    /// Adds a key with its value in the tree. If it has none, the record has room for `expected` bytes.
    pub fn insert(&mut self, hasher: &FixedState, key: &[u8], stored: Option<&[u8]>, expected: usize) -> Offset {
        let size = KEY_AT + key.len() + stored.map_or(expected, <[u8]>::len) + SPARE_BYTES;
        let at = self.arena.allocate(size, self.growth());
        self.set_slot(at, None);
        self.arena.mark(at, STORED, stored.is_some());
        self.arena.set(at, KEY_AT, key);
        self.arena.set_value(at, stored.unwrap_or_default());
        self.index.insert_unique(hasher.hash_one(key), at, |at| hasher.hash_one(self.arena.key(*at)));
        at
    }

    /// Replaces a value, and returns the new position of its record.
    pub fn write(&mut self, hasher: &FixedState, mut at: Offset, value: Option<&[u8]>) -> Offset {
        let (value, value_at) = (value.unwrap_or_default(), KEY_AT + self.arena.key(at).len());
        if self.arena.is_clean_and_last(at) {
            // This is usually a new key, whose size was a guess.
            self.arena.resize_last(at, value_at + value.len() + SPARE_BYTES, self.growth());
        } else if value_at + value.len() > self.arena.size(at) {
            let old = at;
            at = self.arena.allocate(value_at + value.len() + value.len() / 8 + SPARE_BYTES, self.growth());
            for field in [0..SIZE_AT, KEY_AT..value_at] {
                self.arena
                    .0
                    .copy_within(old as usize + field.start..old as usize + field.end, at as usize + field.start);
            }
            let entry = self.index.find_mut(hasher.hash_one(self.arena.key(at)), |own| *own == old);
            *entry.expect("a record is in the index") = at;
            self.arena.mark(at, DIRTY, false);
            self.kill(old);
        }
        self.arena.set_value(at, value);
        if !self.arena.has(at, DIRTY) {
            self.arena.mark(at, DIRTY, true);
            self.dirty.push(at);
            self.dirty_bytes += self.arena.size(at);
        }
        at
    }

    /// Removes a record without telling the tree.
    pub fn remove(&mut self, hasher: &FixedState, at: Offset) {
        if let Ok(entry) = self.index.find_entry(hasher.hash_one(self.arena.key(at)), |own| *own == at) {
            entry.remove();
        }
        if self.arena.is_clean_and_last(at) {
            self.arena.0.truncate(at as usize);
        } else {
            self.kill(at);
        }
    }

    fn kill(&mut self, at: Offset) {
        self.dead_bytes += self.arena.size(at);
        self.clean(at);
        self.arena.mark(at, DEAD, true);
    }

    fn clean(&mut self, at: Offset) {
        if self.arena.has(at, DIRTY) {
            self.dirty_bytes -= self.arena.size(at);
            self.arena.mark(at, DIRTY, false);
        }
    }

    /// Appends the dirty ones among these records to a batch, in the order of their keys.
    fn write_out(&mut self, records: &[Offset], header: [u8; HEADER], batch: &mut Batch) {
        let (dirty, mut order) =
            (records.iter().filter(|at| self.arena.has(**at, DIRTY)), Vec::with_capacity(records.len()));
        order.extend(dirty.map(|at| (prefix(self.arena.key(*at)), *at)));
        order.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| self.arena.key(a.1).cmp(self.arena.key(b.1))));
        for (_, at) in order {
            let (value, was_stored) = (self.arena.value(at), self.is_stored(at));
            let exists = value.is_some();
            if exists || was_stored {
                batch.push(header, self.arena.key(at), value, i64::from(exists) - i64::from(was_stored));
            }
            self.arena.mark(at, STORED, exists);
            self.clean(at);
        }
    }

    /// Appends all changes to a batch. The records stay, except those of removed keys.
    pub fn write_back(&mut self, hasher: &FixedState, header: [u8; HEADER], batch: &mut Batch) {
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.retain(|at| self.arena.has(*at, DIRTY));
        self.write_out(&dirty, header, batch);
        dirty.retain(|at| self.arena.slot(*at).is_none() && !self.is_stored(*at));
        dirty.into_iter().for_each(|at| self.remove(hasher, at));
    }

    /// Removes about `wanted` bytes of records that have had no recent hit, and appends their changes to a
    /// batch. Returns `true` if it removed any. The shard must then be compacted.
    pub fn evict(&mut self, wanted: usize, header: [u8; HEADER], batch: &mut Batch) -> bool {
        let (mut victims, mut at, mut freed) = (Vec::new(), 0, 0);
        while (at as usize) < self.arena.0.len() && freed < wanted {
            if self.arena.has(at, PASSES) {
                self.arena.0[at as usize] -= ONE_PASS;
            } else if !self.arena.has(at, DEAD) && self.arena.slot(at).is_none() {
                victims.push(at);
                freed += self.arena.size(at);
            }
            at += self.arena.size(at) as Offset;
        }
        self.write_out(&victims, header, batch);
        victims.iter().for_each(|at| self.kill(*at));
        self.has_evicted |= !victims.is_empty();
        !victims.is_empty()
    }

    /// Returns the number of keys that writing back would add to the tree.
    pub fn added_keys(&self) -> i64 {
        self.arena.records().map(|at| i64::from(self.arena.value(at).is_some()) - i64::from(self.is_stored(at))).sum()
    }

    /// Returns `true` if dead records take more than a third of the space.
    #[inline]
    pub fn is_sparse(&self) -> bool {
        self.dead_bytes > self.arena.0.len() / 3
    }

    /// Frees the space of dead records, and updates the places of decoded values.
    pub fn compact(&mut self, hasher: &FixedState, places: &mut [Place]) {
        let (records, mut end) = (self.arena.records().collect::<Vec<_>>(), 0);
        (self.index, self.dirty, self.dead_bytes) = (HashTable::with_capacity(records.len()), Vec::new(), 0);
        for old in records {
            let (at, size) = (end as Offset, self.arena.size(old));
            self.arena.0.copy_within(old as usize..old as usize + size, end);
            end += size;
            let hash = |at: &Offset| hasher.hash_one(self.arena.key(*at));
            self.index.insert_unique(hash(&at), at, hash);
            self.dirty.extend(self.arena.has(at, DIRTY).then_some(at));
            self.arena.slot(at).into_iter().for_each(|slot| places[slot].offset = at);
        }
        self.arena.0.truncate(end);
        // An allocator may shrink a block in place without releasing the rest.
        let capacity = end + end / self.growth();
        if capacity + end / 32 < self.arena.0.capacity() {
            let old = std::mem::replace(&mut self.arena.0, Vec::with_capacity(capacity));
            self.arena.0.extend_from_slice(&old);
        }
    }
}
