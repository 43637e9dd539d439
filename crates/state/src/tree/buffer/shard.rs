//! The buffered entries of one key group: records in an arena, and a hash table of their partitions.
//!
//! ```text
//! record   kind u8 | length of the key | stored key | length of the value | value
//! ```
//!
//! A record is never changed. Its replacement is appended, and the arena is compacted once half of it is unused.

use std::hash::BuildHasher as _;
use std::sync::OnceLock;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use super::list::{List, Offset};
use super::{Change, Entry, Older};
use crate::key::{partition_of, prefix, read_slice, write_slice};

const VALUE: u8 = 0;
const TOMBSTONE: u8 = 1;
/// An unchanged entry of an older level.
const COPY: u8 = 2;
/// The key of a partition, without a value.
const PARTITION: u8 = 3;

/// The most bytes that a record needs apart from its key and value.
const HEADER_BYTES: usize = 11;
/// The assumed memory of a record's place in its list.
const LISTED_BYTES: usize = 12;
/// Less unused space than this is not worth a compaction.
const MIN_DEAD_BYTES: usize = if cfg!(test) { 200 } else { 2 << 10 };

#[derive(Default)]
struct Arena {
    bytes: Vec<u8>,
    /// The number of records in use.
    records: usize,
    /// The size of the values and tombstones in use, and of the records that are no longer in use.
    changed_bytes: usize,
    dead_bytes: usize,
}

impl Arena {
    #[inline]
    fn kind(&self, at: Offset) -> u8 {
        self.bytes[at as usize]
    }

    #[inline]
    fn key(&self, at: Offset) -> &[u8] {
        read_slice(&mut &self.bytes[at as usize + 1..]).expect("a record has a key")
    }

    /// Returns a record's entry, and its size.
    #[inline]
    fn read(&self, at: Offset) -> (Entry<'_>, usize) {
        let mut rest = &self.bytes[at as usize + 1..];
        let (key, value) = read_slice(&mut rest).zip(read_slice(&mut rest)).expect("a record has a key and a value");
        ((key, (self.kind(at) != TOMBSTONE).then_some(value)), self.bytes.len() - rest.len() - at as usize)
    }

    fn push(&mut self, kind: u8, key: &[u8], value: &[u8]) -> Offset {
        let (at, most) = (self.bytes.len(), HEADER_BYTES + key.len() + value.len());
        assert!(Offset::try_from(at + most).is_ok(), "a value in the state store is too large");
        if at + most > self.bytes.capacity() {
            // Doubling would leave up to half of the buffer unused.
            self.bytes.reserve_exact(most + at / 2);
        }
        self.bytes.push(kind);
        write_slice(&mut self.bytes, key);
        write_slice(&mut self.bytes, value);
        self.records += 1;
        self.changed_bytes += if kind < COPY { self.bytes.len() - at } else { 0 };
        at as Offset
    }

    fn free(&mut self, at: Offset) {
        let (_, size) = self.read(at);
        self.records -= 1;
        self.dead_bytes += size;
        self.changed_bytes -= if self.kind(at) < COPY { size } else { 0 };
    }
}

/// The records whose keys differ only in their sort keys.
pub(super) struct Partition {
    key: Offset,
    pub older: Older,
    records: List,
}

#[derive(Default)]
pub(super) struct Shard {
    partitions: HashTable<Partition>,
    arena: Arena,
    /// The buckets of the partitions, in the order of their keys. Only a scan across partitions needs them.
    order: OnceLock<Vec<u32>>,
}

impl Shard {
    pub fn memory_bytes(&self) -> usize {
        let table = self.partitions.num_buckets() * (size_of::<Partition>() + 1);
        size_of::<Self>() + table + self.arena.bytes.capacity() + self.arena.records * LISTED_BYTES
    }

    /// Returns the size of the entries that a run must store.
    pub fn changed_bytes(&self) -> usize {
        self.arena.changed_bytes
    }

    #[inline]
    pub fn find(&self, hasher: &FixedState, partition: &[u8]) -> Option<&Partition> {
        self.partitions.find(hasher.hash_one(partition), |it| self.arena.key(it.key) == partition)
    }

    /// Finds or adds a partition.
    fn open(&mut self, hasher: &FixedState, partition: &[u8]) -> (&mut Partition, &mut Arena) {
        let (Self { partitions, arena, order }, hash) = (self, hasher.hash_one(partition));
        let bucket = partitions.find_bucket_index(hash, |it| arena.key(it.key) == partition).unwrap_or_else(|| {
            order.take();
            let key = arena.push(PARTITION, partition, &[]);
            let new = Partition { key, older: Older::Unknown, records: List::default() };
            partitions.insert_unique(hash, new, |it| hasher.hash_one(arena.key(it.key))).bucket_index()
        });
        (partitions.get_bucket_mut(bucket).expect("the bucket has just been found"), arena)
    }

    pub fn set_older(&mut self, hasher: &FixedState, partition: &[u8], older: Older) {
        self.open(hasher, partition).0.older = older;
    }

    pub fn forget_older(&mut self) {
        self.partitions.iter_mut().for_each(|partition| partition.older = Older::Unknown);
    }

    /// Returns a key's value, or `Some(None)` for a tombstone.
    #[inline]
    pub fn get(&self, partition: &Partition, key: &[u8]) -> Option<Option<&[u8]>> {
        let at = partition.records.get(partition.records.seek(|at| self.arena.key(at) < key))?;
        let ((own, value), _) = self.arena.read(at);
        (own == key).then_some(value)
    }

    /// Applies a change. Returns `true` if the shard had a value for the key.
    pub fn write(&mut self, hasher: &FixedState, key: &[u8], change: Change<'_>) -> bool {
        let (Partition { records, .. }, arena) = self.open(hasher, partition_of(key));
        let position = records.seek(|at| arena.key(at) < key);
        let old = records.get(position).filter(|old| arena.key(*old) == key);
        let had_value = old.is_some_and(|old| arena.kind(old) != TOMBSTONE);
        let new = match change {
            Change::Copy(_) if old.is_some() => return had_value,
            Change::Copy(value) => Some(arena.push(COPY, key, value)),
            Change::Value(value) => Some(arena.push(VALUE, key, value)),
            Change::Tombstone => Some(arena.push(TOMBSTONE, key, &[])),
            Change::Erase => None,
        };
        match (old, new) {
            (Some(_), Some(new)) => records.set(position, new),
            (Some(_), None) => records.remove(position),
            (None, Some(new)) => records.insert(position, new),
            (None, None) => {}
        }
        if let Some(old) = old {
            arena.free(old);
            if 2 * self.arena.dead_bytes > self.arena.bytes.len() + self.partitions.num_buckets() + MIN_DEAD_BYTES {
                self.compact();
            }
        }
        had_value
    }

    /// Frees the space of unused records, and of the partitions without records.
    fn compact(&mut self) {
        let bytes = Vec::with_capacity(self.arena.bytes.len());
        let old = std::mem::replace(&mut self.arena, Arena { bytes, ..Arena::default() });
        let mut moved = |at| {
            let ((key, value), _) = old.read(at);
            self.arena.push(old.kind(at), key, value.unwrap_or_default())
        };
        self.partitions.retain(|partition| {
            if !partition.records.is_empty() {
                partition.key = moved(partition.key);
                partition.records.update(&mut moved);
            }
            !partition.records.is_empty()
        });
        self.order.take();
    }

    /// Iterates over a partition's records whose keys are at least `from`.
    #[inline]
    fn records<'a>(&self, partition: &'a Partition, from: &[u8]) -> impl Iterator<Item = Offset> + use<'a> {
        let is_whole = from <= self.arena.key(partition.key);
        let first = if is_whole { (0, 0) } else { partition.records.seek(|at| self.arena.key(at) < from) };
        partition.records.starting_at(first)
    }

    /// Iterates over a partition's entries whose keys are at least `from`.
    #[inline]
    pub fn entries<'a>(&'a self, partition: &'a Partition, from: &[u8]) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        self.records(partition, from).map(|at| self.arena.read(at).0)
    }

    /// Iterates over the changed entries of all partitions whose keys are at least `from`.
    pub fn changes<'a>(&'a self, from: &'a [u8]) -> impl Iterator<Item = Entry<'a>> {
        let order = self.order.get_or_init(|| {
            let bucket = |number| (prefix(self.key_at(number)), number);
            let mut order: Vec<_> = self.partitions.iter_buckets().map(|number| bucket(number as u32)).collect();
            order.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| self.key_at(a.1).cmp(self.key_at(b.1))));
            order.iter().map(|(_, number)| *number).collect()
        });
        let first = order.partition_point(|number| self.key_at(*number) < partition_of(from));
        let records = order[first..].iter().flat_map(move |number| self.records(self.at(*number), from));
        records.filter(|at| self.arena.kind(*at) != COPY).map(|at| self.arena.read(at).0)
    }

    fn at(&self, bucket: u32) -> &Partition {
        self.partitions.get_bucket(bucket as usize).expect("a new or removed partition resets the order")
    }

    fn key_at(&self, bucket: u32) -> &[u8] {
        self.arena.key(self.at(bucket).key)
    }
}
