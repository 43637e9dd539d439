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

use crate::key::{HEADER, read_slice};
use crate::tree::Batch;

const SLOT_AT: usize = 1;
const SIZE_AT: usize = 3;
const LENGTH_AT: usize = 7;
const KEY_AT: usize = 11;
/// The slot of a record whose value is not decoded.
const NO_SLOT: u16 = u16::MAX;
/// Lets the integers in a value grow without moving its record.
const SPARE_BYTES: usize = 3;

/// Set by a hit, and cleared by an eviction pass.
const USED: u8 = 1;
/// The record may differ from the tree.
const DIRTY: u8 = 2;
/// The tree has a value for the key.
const STORED: u8 = 4;
/// The record has been removed or moved, and only takes up space.
const DEAD: u8 = 8;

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

    fn set(&mut self, at: Offset, field: usize, bytes: &[u8]) {
        self.0[at as usize + field..][..bytes.len()].copy_from_slice(bytes);
    }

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

    fn size(&self, at: Offset) -> usize {
        u32::from_le_bytes(self.field(at, SIZE_AT)) as usize
    }

    fn key(&self, at: Offset) -> &[u8] {
        let from = &self.0[at as usize + KEY_AT..];
        let mut rest = from;
        read_slice(&mut rest).expect("a key begins with its length");
        &from[..from.len() - rest.len()]
    }

    fn value(&self, at: Offset) -> Option<&[u8]> {
        let length = u32::from_le_bytes(self.field(at, LENGTH_AT)) as usize;
        (length > 0).then(|| &self.0[at as usize + KEY_AT + self.key(at).len()..][..length])
    }

    /// Appends a record of zeros.
    fn allocate(&mut self, size: usize) -> Offset {
        let (at, end) = (self.0.len(), self.0.len() + size);
        assert!(Offset::try_from(end).is_ok(), "a value in the state store is too large");
        if end > self.0.capacity() {
            // Doubling would leave up to half of the budget unused.
            self.0.reserve_exact(size + at / 4);
        }
        self.0.resize(end, 0);
        self.set(at as Offset, SIZE_AT, &(size as u32).to_le_bytes());
        at as Offset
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
}

impl Shard {
    pub fn memory_bytes(&self) -> usize {
        let index = self.index.num_buckets() * (size_of::<Offset>() + 1);
        size_of::<Self>() + index + self.arena.0.capacity() + self.dirty.capacity() * size_of::<Offset>()
    }

    pub fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// Returns `true` if a value exists that is not decoded.
    pub fn has_encoded_value(&self) -> bool {
        self.arena.records().any(|at| self.arena.slot(at).is_none() && self.arena.value(at).is_some())
    }

    #[inline]
    pub fn find(&self, hasher: &FixedState, key: &[u8]) -> Option<Offset> {
        self.index.find(hasher.hash_one(key), |at| self.arena.0[*at as usize + KEY_AT..].starts_with(key)).copied()
    }

    /// Records a hit, and returns the slot of the decoded value if there is one.
    #[inline]
    pub fn touch(&mut self, at: Offset) -> Option<usize> {
        self.arena.mark(at, USED, true);
        self.arena.slot(at)
    }

    pub fn value(&self, at: Offset) -> Option<&[u8]> {
        self.arena.value(at)
    }

    pub fn is_stored(&self, at: Offset) -> bool {
        self.arena.has(at, STORED)
    }

    pub fn set_slot(&mut self, at: Offset, slot: Option<usize>) {
        self.arena.set(at, SLOT_AT, &slot.map_or(NO_SLOT, |slot| slot as u16).to_le_bytes());
    }

    /// Adds a key with its value in the tree. If it has none, the record has room for `expected` bytes.
    pub fn insert(&mut self, hasher: &FixedState, key: &[u8], stored: Option<&[u8]>, expected: usize) -> Offset {
        let at = self.arena.allocate(KEY_AT + key.len() + stored.map_or(expected, <[u8]>::len) + SPARE_BYTES);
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
        if value_at + value.len() > self.arena.size(at) {
            let old = at;
            at = self.arena.allocate(value_at + value.len() + value.len() / 8 + SPARE_BYTES);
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
        // A dirty record's space cannot be reused, because `dirty` still lists it.
        if at as usize + self.arena.size(at) == self.arena.0.len() && !self.arena.has(at, DIRTY) {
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
        let prefix = |key: &[u8]| {
            let (mut bytes, length) = ([0; 16], key.len().min(16));
            bytes[..length].copy_from_slice(&key[..length]);
            u128::from_be_bytes(bytes)
        };
        let dirty = records.iter().filter(|at| self.arena.has(**at, DIRTY));
        let mut order: Vec<_> = dirty.map(|at| (prefix(self.arena.key(*at)), *at)).collect();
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

    /// Removes about `wanted` bytes of records that have had no hit since the last pass, and appends their changes to a
    /// batch. Returns `true` if it removed any. The shard must then be compacted.
    pub fn evict(&mut self, wanted: usize, header: [u8; HEADER], batch: &mut Batch) -> bool {
        let (mut victims, mut at, mut freed) = (Vec::new(), 0, 0);
        while (at as usize) < self.arena.0.len() && freed < wanted {
            if !self.arena.has(at, USED | DEAD) && self.arena.slot(at).is_none() {
                victims.push(at);
                freed += self.arena.size(at);
            }
            self.arena.mark(at, USED, false);
            at += self.arena.size(at) as Offset;
        }
        self.write_out(&victims, header, batch);
        victims.iter().for_each(|at| self.kill(*at));
        !victims.is_empty()
    }

    /// Returns the number of keys that writing back would add to the tree.
    pub fn added_keys(&self) -> i64 {
        self.arena.records().map(|at| i64::from(self.arena.value(at).is_some()) - i64::from(self.is_stored(at))).sum()
    }

    /// Returns `true` if dead records take more than a third of the space.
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
        if end + end / 4 < self.arena.0.capacity() {
            self.arena.0 = self.arena.0[..end].to_vec();
        }
    }
}
