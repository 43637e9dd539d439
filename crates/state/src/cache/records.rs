//! The encoded values that a table caches, with a shard for each key group.

use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::shard::{Offset, Place, Shard};
use crate::error::Result;
use crate::key::{HEADER, group_of, header, table_of};
use crate::tree::{Batch, Tree};

/// Each value that a lookup reads from the tree lets this many be preloaded. A scan reads them in about the time of
/// the lookup, so preloading at most doubles the time of a task's reads.
const PRELOADS_PER_READ: isize = 16;

/// A lookup that finds no decoded value outweighs this many that do. Warming thus begins when a quarter find none.
const COLD_WEIGHT: isize = 3;

/// The result of a lookup.
pub(super) enum Lookup {
    Decoded(usize),
    Encoded(Offset),
    Missing,
}

pub(crate) struct Records {
    table: u32,
    hasher: FixedState,
    shards: Vec<Option<Box<Shard>>>,
    /// The record of each slot that is in use.
    places: Vec<Place>,
    /// The memory of the shards, and the size of their dirty records.
    pub bytes: usize,
    pub dirty_bytes: usize,
    /// The number of keys that writing back would add to the tree, including the changes to decoded values.
    pub added_keys: i64,
    /// `true` while the tree has no key that is not cached, so that a new key needs no read.
    pub is_complete: bool,
    /// The number of values, as long as all have been inserted through the cache. It may include expired ones.
    pub values: Option<i64>,
    /// The next key group to preload. `None` once all are loaded, or a record has been evicted.
    next_preload: Option<u16>,
    /// The number of entries that may be preloaded now.
    preload_credit: isize,
    /// The lookups since the last batch of rows that found no decoded value, weighted, less the others.
    cold_lookups: isize,
    /// Whether [`expect`](Self::expect) collects keys, and the key group and the hash of each.
    pub is_warming: bool,
    expected: Vec<(u16, u64)>,
}

impl Records {
    pub fn new(table: u32, seed: u64, is_complete: bool) -> Self {
        let (hasher, shards, places) = (FixedState::with_seed(seed), Vec::new(), Vec::new());
        Self {
            table,
            hasher,
            shards,
            places,
            bytes: 0,
            dirty_bytes: 0,
            added_keys: 0,
            is_complete,
            values: is_complete.then_some(0),
            next_preload: (!is_complete).then_some(0),
            preload_credit: 0,
            cold_lookups: 0,
            is_warming: false,
            expected: Vec::new(),
        }
    }

    /// Records that the tree has received keys from a checkpoint or another task.
    pub fn expect_uncached_keys(&mut self) {
        (self.is_complete, self.values, self.next_preload) = (false, None, Some(0));
    }

    /// Returns `true` if [`preload`](Self::preload) would read the tree.
    pub fn wants_preload(&self) -> bool {
        self.next_preload.is_some() && self.preload_credit > 0
    }

    /// Caches the tree's values by whole key groups, in proportion to the lookups that have needed the tree.
    pub fn preload(&mut self, tree: &Tree) -> Result {
        while let Some(group) = self.next_preload.filter(|_| self.preload_credit > 0) {
            let (table, mut next, mut entries) = (self.table, None, 0);
            let prefix = header(group, table);
            self.change(group, |shard, hasher, _| {
                tree.scan(&prefix, None, &mut |key, value| {
                    let Some(own) = key.strip_prefix(prefix.as_slice()) else {
                        next = group_of(key).checked_add(u16::from(table_of(key) > table));
                        return Ok(false);
                    };
                    entries += 1;
                    // A cached record is at least as new as the tree's entry.
                    if value.is_some() && shard.find(hasher, own).is_none() {
                        shard.insert(hasher, own, value, 0);
                    }
                    Ok(true)
                })
            })?;
            self.preload_credit -= entries;
            (self.next_preload, self.is_complete) = (next, next.is_none());
        }
        Ok(())
    }

    /// Returns a bound above all cached key groups.
    pub fn group_limit(&self) -> u16 {
        self.shards.len() as u16
    }

    #[inline]
    fn shard(&self, group: u16) -> Option<&Shard> {
        self.shards.get(usize::from(group))?.as_deref()
    }

    /// Changes a shard, and keeps the totals up to date. An empty shard is freed.
    fn change<T>(&mut self, group: u16, change: impl FnOnce(&mut Shard, &FixedState, &mut [Place]) -> T) -> T {
        if self.shards.len() <= usize::from(group) {
            self.shards.resize_with(usize::from(group) + 1, || None);
        }
        let entry = &mut self.shards[usize::from(group)];
        let sizes =
            |shard: &Option<Box<Shard>>| shard.as_ref().map_or((0, 0), |it| (it.memory_bytes(), it.dirty_bytes));
        let before = sizes(entry);
        let shard = entry.get_or_insert_default();
        let result = change(shard, &self.hasher, &mut self.places);
        if shard.is_empty() {
            *entry = None;
        } else if shard.is_sparse() {
            shard.compact(&self.hasher, &mut self.places);
        }
        let after = sizes(entry);
        (self.bytes, self.dirty_bytes) = (self.bytes + after.0 - before.0, self.dirty_bytes + after.1 - before.1);
        result
    }

    pub(super) fn has_group(&self, group: u16) -> bool {
        self.shard(group).is_some()
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.shard(group_of(key)).is_some_and(|shard| shard.find(&self.hasher, &key[HEADER..]).is_some())
    }

    /// Looks for a stored key, and records a hit.
    #[inline]
    pub(super) fn find(&mut self, key: &[u8]) -> Lookup {
        let Some(Some(shard)) = self.shards.get_mut(usize::from(group_of(key))) else { return Lookup::Missing };
        let lookup = match shard.find(&self.hasher, &key[HEADER..]) {
            Some(at) => shard.touch(at).map_or(Lookup::Encoded(at), Lookup::Decoded),
            None => Lookup::Missing,
        };
        self.cold_lookups += if matches!(lookup, Lookup::Decoded(_)) { -1 } else { COLD_WEIGHT };
        lookup
    }

    /// Decides whether to warm the CPU's cache for the next batch of rows, by the lookups of the previous one.
    #[inline]
    pub fn begin_batch(&mut self, is_large: bool) -> bool {
        self.is_warming = std::mem::take(&mut self.cold_lookups) > 0 && is_large;
        self.is_warming
    }

    /// Records that a row of the batch will look up a stored key.
    pub fn expect(&mut self, key: &[u8]) {
        self.expected.push((group_of(key), self.hasher.hash_one(&key[HEADER..])));
    }

    /// Loads the expected records into the CPU's cache. A lookup waits for three dependent reads from main memory,
    /// whereas these short loops let the CPU wait for those of many keys at once.
    pub fn warm(&mut self) {
        self.warm_with(|_| true);
    }

    /// Like [`warm`](Self::warm), and then calls `read` with the slot of each decoded value.
    pub(super) fn warm_with(&mut self, read: impl Fn(usize) -> bool) {
        let guess = |(group, hash): &(u16, u64)| self.shard(*group).and_then(|it| Some((it, it.guess(*hash)?)));
        let mut found = Vec::with_capacity(self.expected.len());
        found.extend(self.expected.iter().filter_map(guess));
        std::hint::black_box(found.iter().fold(0, |bits, (shard, at)| bits ^ shard.peek(*at)));
        std::hint::black_box(found.iter().filter_map(|(shard, at)| shard.slot(*at)).filter(|slot| read(*slot)).count());
        self.expected.clear();
    }

    /// Reads a key that is not cached. If it has no value, its record has room for `expected` bytes.
    pub(super) fn load(&mut self, tree: &Tree, key: &[u8], expected: usize) -> Result<Offset> {
        let (is_complete, mut loaded) = (self.is_complete, None);
        let mut insert = |stored: Option<&[u8]>| {
            // Inserting leaves no dead record, so the shard is not compacted.
            self.change(group_of(key), |shard, hasher, _| shard.insert(hasher, &key[HEADER..], stored, expected))
        };
        if is_complete {
            tree.reads.update(|reads| reads + 1);
        } else {
            tree.get(key, &mut |stored| {
                loaded = Some(insert(Some(stored)));
                Ok(())
            })?;
        }
        let offset = loaded.unwrap_or_else(|| insert(None));
        if loaded.is_some() && self.next_preload.is_some() {
            self.preload_credit += PRELOADS_PER_READ;
        }
        Ok(offset)
    }

    #[inline]
    pub(super) fn value(&self, place: Place) -> Option<&[u8]> {
        self.shard(place.group)?.value(place.offset)
    }

    /// Records that a slot holds the decoded value of a record. The record is not evicted until it is released.
    #[inline]
    pub(super) fn bind(&mut self, slot: usize, place: Place) {
        self.places.resize(self.places.len().max(slot + 1), Place::default());
        self.places[slot] = place;
        self.shards[usize::from(place.group)].iter_mut().for_each(|shard| shard.set_slot(place.offset, Some(slot)));
    }

    pub(super) fn place(&self, slot: usize) -> Place {
        self.places[slot]
    }

    /// Returns `true` if the tree has a value for a slot's key.
    #[inline]
    pub(super) fn is_stored(&self, slot: usize) -> bool {
        let Place { group, offset } = self.places[slot];
        self.shard(group).is_some_and(|shard| shard.is_stored(offset))
    }

    /// Replaces the value in a slot's record.
    pub(super) fn write(&mut self, slot: usize, value: Option<&[u8]>) {
        let Place { group, offset } = self.places[slot];
        self.change(group, |shard, hasher, places| places[slot].offset = shard.write(hasher, offset, value));
    }

    /// Unbinds a slot. Without `keeps_record`, its record is removed.
    pub(super) fn release(&mut self, slot: usize, keeps_record: bool) {
        let Place { group, offset } = self.places[slot];
        if keeps_record {
            self.shards[usize::from(group)].iter_mut().for_each(|shard| shard.set_slot(offset, None));
        } else {
            self.change(group, |shard, hasher, _| shard.remove(hasher, offset));
        }
    }

    /// Iterates over the key groups that have a value that is not decoded.
    pub(super) fn groups(&self) -> impl Iterator<Item = u16> {
        (0..self.group_limit()).filter(|group| self.shard(*group).is_some_and(Shard::has_encoded_value))
    }

    /// Appends the changes of a key group to a batch.
    pub fn write_back(&mut self, group: u16, batch: &mut Batch) {
        if self.shard(group).is_some_and(|shard| shard.dirty_bytes > 0) {
            let (header, before) = (header(group, self.table), batch.keys());
            self.change(group, |shard, hasher, _| shard.write_back(hasher, header, batch));
            self.added_keys -= batch.keys() - before;
        }
    }

    /// Removes up to about `wanted` bytes of a key group's records that have not been used recently, and appends their
    /// changes to a batch. Returns the memory that this frees.
    pub fn evict(&mut self, group: u16, wanted: usize, batch: &mut Batch) -> usize {
        if !self.has_group(group) {
            return 0;
        }
        let (header, keys, bytes) = (header(group, self.table), batch.keys(), self.bytes);
        let has_evicted = self.change(group, |shard, hasher, places| {
            let has_evicted = shard.evict(wanted, header, batch);
            if has_evicted {
                shard.compact(hasher, places);
            }
            has_evicted
        });
        if has_evicted {
            (self.is_complete, self.next_preload) = (false, None);
        }
        self.added_keys -= batch.keys() - keys;
        bytes.saturating_sub(self.bytes)
    }

    /// Removes a key group with its changes. None of its values may be decoded.
    pub(super) fn clear(&mut self, group: u16) {
        self.added_keys -= self.shard(group).map_or(0, Shard::added_keys);
        self.change(group, |shard, _, _| *shard = Shard::default());
    }
}
