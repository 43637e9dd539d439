//! Loads many values without the cache.
//!
//! A key that is known to be new needs no lookup. Such keys are collected by key group, and go to the tree in sorted
//! batches. Any other use of the store's values flushes them first.

use crate::error::Result;
use crate::key::{HEADER, compare, group_of, header, read_slice, table_of, write_slice};
use crate::store::Store;
use crate::tree::Batch;

/// Fewer bytes than this go to the write buffer, so that inserts between other operations create no tiny runs.
const MIN_BATCH_BYTES: usize = if cfg!(test) { 600 } else { 64 << 10 };

/// The new entries that are not in the tree yet.
#[derive(Default)]
pub(crate) struct Inserts {
    /// The stored keys and values of each key group, with their lengths.
    groups: Vec<Vec<u8>>,
    pub bytes: usize,
    pub keys: i64,
}

impl Inserts {
    /// Iterates over the key groups that have entries.
    pub fn groups(&self) -> impl Iterator<Item = u16> {
        self.groups.iter().filter_map(|bytes| entries(bytes).next()).map(|(key, _)| group_of(key))
    }
}

fn entries(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || read_slice(&mut bytes).zip(read_slice(&mut bytes)))
}

impl Store {
    /// Adds the current key and value, which neither the cache nor the tree has.
    pub(crate) fn insert_uncached(&mut self) -> Result {
        if self.inserts.bytes >= self.tree.pool.batch_bytes() {
            self.write_inserts()?;
        }
        let (inserts, group) = (&mut self.inserts, usize::from(group_of(&self.key)));
        if inserts.groups.len() <= group {
            inserts.groups.resize_with(group + 1, Vec::new);
        }
        write_slice(&mut inserts.groups[group], &self.key);
        write_slice(&mut inserts.groups[group], &self.value);
        inserts.bytes += self.key.len() + self.value.len();
        inserts.keys += 1;
        // The next lookup then checks the budget, which flushes the entries.
        self.usage.credit = 0;
        Ok(())
    }

    /// Moves the new entries to the tree, and frees their buffers.
    pub(crate) fn flush_inserts(&mut self) -> Result {
        if self.inserts.keys > 0 {
            self.write_inserts()?;
            self.inserts = Inserts::default();
        }
        Ok(())
    }

    fn write_inserts(&mut self) -> Result {
        self.expect_uncached_keys();
        let Self { inserts, tree, .. } = self;
        if inserts.bytes < MIN_BATCH_BYTES {
            let mut all = inserts.groups.iter().flat_map(|bytes| entries(bytes));
            all.try_for_each(|(key, value)| tree.put(key, Some(value), 1))?;
        } else {
            tree.wait_for_room()?;
            let mut batch = Batch::with_capacity(inserts.groups.iter().map(Vec::len).sum());
            for bytes in &inserts.groups {
                let mut sorted = Vec::from_iter(entries(bytes));
                sorted.sort_by(|a, b| compare(a.0, b.0));
                // A run must not have a key twice, even if the caller has inserted it twice.
                for (key, value) in sorted.chunk_by(|a, b| compare(a.0, b.0).is_eq()).filter_map(<[_]>::last) {
                    batch.push(header(group_of(key), table_of(key)), &key[HEADER..], Some(value), 1);
                }
            }
            tree.add(batch);
        }
        // A buffer is reused unless its group has had much more than its share.
        let share = 4 * inserts.bytes / inserts.groups.len().max(1);
        for bytes in &mut inserts.groups {
            if bytes.capacity() > share { *bytes = Vec::new() } else { bytes.clear() }
        }
        (inserts.bytes, inserts.keys) = (0, 0);
        Ok(())
    }
}
