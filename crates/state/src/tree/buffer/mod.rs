//! The write buffer: the entries that are not in a run yet.
//!
//! A *partition* is a stored key without its sort key, so it has one key's map, or one key group's timers. The buffer
//! finds a partition by its hash, and sorts the partitions only for a scan across them. It also remembers what the
//! older levels have of each partition, so that most reads end here.

mod list;
mod shard;

use foldhash::fast::FixedState;

use self::shard::{Partition, Shard};
use super::batch::Batch;
use super::expiry::Kind;
use crate::key::{group_of, partition_of, table_of};

/// A stored key, and its value or `None` for a tombstone.
pub(super) type Entry<'a> = (&'a [u8], Option<&'a [u8]>);

/// A buffer's knowledge of a partition's entries in the older levels.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Older {
    Unknown,
    /// There are none.
    Absent,
    /// There may be some. `scans` counts the scans that have needed them.
    Present {
        scans: u8,
    },
    /// The buffer has a copy or a newer version of each.
    Copied,
}

impl Older {
    /// Returns `true` if a read of the partition needs no older level.
    pub fn is_covered(self) -> bool {
        matches!(self, Self::Absent | Self::Copied)
    }
}

/// A write to a buffer.
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    Value(&'a [u8]),
    Tombstone,
    /// Removes a key that no older level has.
    Erase,
    /// Adds an entry of an older level, unless the buffer has its key. It is not written to a run again.
    Copy(&'a [u8]),
}

pub(super) struct Buffer {
    hasher: FixedState,
    /// By key group.
    shards: Vec<Option<Box<Shard>>>,
    /// Newer than the shards. A buffer is frozen as soon as it has a batch.
    batch: Batch,
    /// An estimate of the buffer's memory.
    pub bytes: usize,
    /// The size of the entries that a run must store.
    pub changed_bytes: usize,
    /// The number of keys that the entries add.
    pub keys: i64,
}

impl Buffer {
    pub fn new(hasher: FixedState) -> Self {
        Self { hasher, shards: Vec::new(), batch: Batch::default(), bytes: 0, changed_bytes: 0, keys: 0 }
    }

    /// Returns the buffer, and leaves an empty one.
    pub fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.hasher.clone()))
    }

    /// Returns `true` if there is no change to write.
    pub fn is_empty(&self) -> bool {
        self.changed_bytes == 0
    }

    pub fn set_batch(&mut self, batch: Batch) {
        self.bytes += batch.bytes();
        self.changed_bytes += batch.bytes();
        self.keys += batch.keys();
        self.batch = batch;
    }

    #[inline]
    fn find(&self, partition: &[u8]) -> Option<(&Shard, &Partition)> {
        let shard = self.shards.get(usize::from(group_of(partition)))?.as_deref()?;
        Some((shard, shard.find(&self.hasher, partition)?))
    }

    /// Changes the shard of a key, and keeps the totals up to date.
    #[inline]
    fn change<T>(&mut self, key: &[u8], change: impl FnOnce(&mut Shard, &FixedState) -> T) -> T {
        let group = usize::from(group_of(key));
        if self.shards.len() <= group {
            self.shards.resize_with(group + 1, || None);
        }
        let sizes = |shard: &Shard| (shard.memory_bytes(), shard.changed_bytes());
        let before = self.shards[group].as_deref().map_or((0, 0), sizes);
        let shard = self.shards[group].get_or_insert_default();
        let result = change(shard, &self.hasher);
        let after = sizes(shard);
        (self.bytes, self.changed_bytes) = (self.bytes + after.0 - before.0, self.changed_bytes + after.1 - before.1);
        result
    }

    #[inline]
    pub fn older(&self, partition: &[u8]) -> Older {
        self.find(partition).map_or(Older::Unknown, |(_, partition)| partition.older)
    }

    pub fn set_older(&mut self, partition: &[u8], older: Older) {
        self.change(partition, |shard, hasher| shard.set_older(hasher, partition, older));
    }

    /// Records that the older levels have received entries.
    pub fn forget_older(&mut self) {
        self.shards.iter_mut().flatten().for_each(|shard| shard.forget_older());
    }

    /// Applies a change. Returns `true` if the buffer had a value for the key.
    pub fn write(&mut self, key: &[u8], change: Change<'_>) -> bool {
        self.change(key, |shard, hasher| shard.write(hasher, key, change))
    }

    /// Returns a key's value, `Some(None)` if it has none, or `None` if that depends on the older levels.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let may_be_batched = !self.batch.is_empty() && Kind::Value.is_of(table_of(key));
        let batched = may_be_batched.then(|| self.batch.entries(key).next()).flatten().filter(|(own, _)| *own == key);
        batched.map(|(_, value)| value).or_else(|| {
            let (shard, partition) = self.find(partition_of(key))?;
            shard.get(partition, key).or(partition.older.is_covered().then_some(None))
        })
    }

    /// Returns the entries of a map or of timers whose keys are at least `from`, unless the partition is unknown.
    #[inline]
    pub fn partition<'a>(
        &'a self,
        partition: &[u8],
        from: &[u8],
    ) -> Option<(impl Iterator<Item = Entry<'a>> + use<'a>, Older)> {
        self.find(partition).map(|(shard, partition)| (shard.entries(partition, from), partition.older))
    }

    /// Returns the batched and the other changes whose keys are at least `from`, each in ascending order.
    pub fn changes<'a>(&'a self, from: &'a [u8]) -> (impl Iterator<Item = Entry<'a>>, impl Iterator<Item = Entry<'a>>) {
        let shards = self.shards.iter().skip(usize::from(group_of(from))).flatten();
        (self.batch.entries(from), shards.flat_map(move |shard| shard.changes(from)))
    }
}
