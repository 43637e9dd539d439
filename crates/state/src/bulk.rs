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
    /// The stored keys and values, with their lengths. One buffer takes writes much faster than one for each key group.
    pub bytes: Vec<u8>,
    /// The positions of each key group's entries.
    starts: Vec<Vec<u32>>,
    pub keys: i64,
}

impl Inserts {
    /// Iterates over the key groups that have entries.
    pub fn groups(&self) -> impl Iterator<Item = u16> {
        self.starts.iter().zip(0..=u16::MAX).filter(|(starts, _)| !starts.is_empty()).map(|(_, group)| group)
    }

    /// Iterates over the keys and values at some positions.
    fn entries<'a>(&'a self, starts: &'a [u32]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        starts.iter().filter_map(|start| {
            let mut bytes = &self.bytes[*start as usize..];
            read_slice(&mut bytes).zip(read_slice(&mut bytes))
        })
    }
}

impl Store {
    /// Adds the current key and value, which neither the cache nor the tree has.
    pub(crate) fn insert_uncached(&mut self) -> Result {
        if self.inserts.bytes.len() >= self.tree.pool.batch_bytes() {
            self.write_inserts()?;
        }
        let (inserts, group) = (&mut self.inserts, usize::from(group_of(&self.key)));
        if inserts.starts.len() <= group {
            inserts.starts.resize_with(group + 1, Vec::new);
        }
        // A batch is far smaller than 4 GiB.
        inserts.starts[group].push(inserts.bytes.len() as u32);
        write_slice(&mut inserts.bytes, &self.key);
        write_slice(&mut inserts.bytes, &self.value);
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
        if inserts.bytes.len() < MIN_BATCH_BYTES {
            let mut all = inserts.starts.iter().flat_map(|starts| inserts.entries(starts));
            all.try_for_each(|(key, value)| tree.put(key, Some(value), 1))?;
        } else {
            tree.wait_for_room()?;
            let mut batch = Batch::with_capacity(inserts.bytes.len());
            let mut sorted = Vec::new();
            for starts in &inserts.starts {
                sorted.clear();
                sorted.extend(inserts.entries(starts));
                sorted.sort_by(|a, b| compare(a.0, b.0));
                // A run must not have a key twice, even if the caller has inserted it twice.
                for (key, value) in sorted.chunk_by(|a, b| compare(a.0, b.0).is_eq()).filter_map(<[_]>::last) {
                    batch.push(header(group_of(key), table_of(key)), &key[HEADER..], Some(value), 1);
                }
            }
            tree.add(batch);
        }
        inserts.starts.iter_mut().for_each(Vec::clear);
        inserts.bytes.clear();
        inserts.keys = 0;
        Ok(())
    }
}
