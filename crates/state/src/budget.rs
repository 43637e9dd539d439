//! Keeps a store's caches within the memory budget, and moves their changes to the tree.

use crate::cache::{AnyCache, Records};
use crate::error::Result;
use crate::store::{Store, Table};
use crate::timers::Queue;
use crate::tree::Batch;

/// The budget is checked whenever the caches have loaded this much, or less if the budget is small.
const CHECK_BYTES: usize = 64 << 10;

/// A store's use of the memory budget.
pub(crate) struct Usage {
    /// The bytes that the caches may load before the next check.
    pub credit: usize,
    /// Whether more values may be decoded without releasing others.
    pub has_room: bool,
    /// The size of the caches as the pool knows it.
    pub reported: usize,
    /// The key group at which the next eviction begins.
    hand: u16,
}

impl Default for Usage {
    fn default() -> Self {
        Self { credit: 0, has_room: true, reported: 0, hand: 0 }
    }
}

/// Returns the tables' records in the order of their stored keys.
fn ordered(tables: &mut [Table]) -> Vec<&mut Records> {
    let mut records: Vec<_> =
        tables.iter_mut().filter_map(|it| Some((it.id, it.cache.as_mut()?.records_mut()))).collect();
    records.sort_by_key(|(id, _)| *id);
    records.into_iter().map(|(_, records)| records).collect()
}

impl Store {
    pub(crate) fn caches(&self) -> impl Iterator<Item = &dyn AnyCache> {
        self.tables.iter().filter_map(|table| table.cache.as_deref())
    }

    pub(crate) fn cache_bytes(&self) -> usize {
        let timers = self.queues.iter().map(Queue::memory_bytes);
        self.caches().map(|cache| cache.decoded_bytes() + cache.records().bytes).chain(timers).sum()
    }

    fn dirty_bytes(&self) -> usize {
        self.caches().map(|cache| cache.records().dirty_bytes).sum()
    }

    fn group_limit(&self) -> u16 {
        self.caches().map(|cache| cache.records().group_limit()).max().unwrap_or(0)
    }

    /// Tells the pool the size of the caches, and returns it.
    fn report(&mut self) -> usize {
        let bytes = self.cache_bytes();
        self.tree.pool.resize_cache(std::mem::replace(&mut self.usage.reported, bytes), bytes);
        bytes
    }

    /// Releases decoded values, evicts encoded ones and writes changes back, as far as the limits require.
    #[cold]
    pub(crate) fn check_budget(&mut self) -> Result {
        self.flush_inserts()?;
        self.tree.maintain()?;
        let limit = self.tree.pool.decoded_bytes();
        let decoded = |store: &Self| store.caches().map(AnyCache::decoded_bytes).sum::<usize>();
        while decoded(self) > limit {
            let caches = self.tables.iter_mut().filter_map(|table| table.cache.as_mut());
            caches.max_by_key(|cache| cache.decoded_bytes()).map_or(Ok(()), |cache| cache.release_one())?;
        }
        let (credit, bytes) = (CHECK_BYTES.min(limit / 8), self.report());
        self.usage.has_room = decoded(self) + credit < limit;
        if self.tree.pool.must_evict(bytes) {
            self.evict()?;
        } else if self.tree.is_saved && self.dirty_bytes() > self.tree.pool.batch_bytes() {
            self.tree.wait_for_room()?;
            self.write_records()?;
        }
        self.preload()?;
        self.usage.credit = credit;
        Ok(())
    }

    /// Moves restored values to the caches ahead of their use, if the store's share of the budget has room for all.
    fn preload(&mut self) -> Result {
        if !self.caches().any(|cache| cache.records().wants_preload()) {
            return Ok(());
        }
        let (_, memory, disk) = self.tree.size();
        let fits = (memory + disk).max(self.cache_bytes()) < self.tree.pool.cache_bytes();
        // A scan would wait for pieces that no row needs yet.
        if fits && self.tree.download_bytes() == 0 {
            ordered(&mut self.tables).into_iter().try_for_each(|records| records.preload(&self.tree))?;
            self.report();
        }
        Ok(())
    }

    /// Frees about the size of a batch, from the key groups at the hand.
    fn evict(&mut self) -> Result {
        self.tree.pool.record_eviction();
        self.tree.wait_for_room()?;
        let (mut wanted, limit) = (self.tree.pool.batch_bytes().max(1), self.group_limit());
        let (mut tables, mut batch) = (ordered(&mut self.tables), Batch::with_capacity(wanted));
        // A batch is sorted, so it ends with the last key group.
        while wanted > 0 && self.usage.hand < limit {
            let freed = tables.iter_mut().map(|records| records.evict(self.usage.hand, wanted, &mut batch));
            wanted = wanted.saturating_sub(freed.sum());
            self.usage.hand += 1;
        }
        if self.usage.hand >= limit {
            self.usage.hand = 0;
        }
        self.tree.add(batch);
        self.report();
        Ok(())
    }

    /// Hands all dirty records to the tree. Blocks only if they need several batches.
    fn write_records(&mut self) -> Result {
        let (most, dirty) = (4 * self.tree.pool.batch_bytes(), self.dirty_bytes());
        let groups = if dirty == 0 { 0 } else { self.group_limit() };
        let (mut tables, mut batch) = (ordered(&mut self.tables), Batch::with_capacity(dirty.min(most)));
        for group in 0..groups {
            if batch.bytes() > most {
                self.tree.add(std::mem::take(&mut batch));
                self.tree.wait_for_room()?;
            }
            tables.iter_mut().for_each(|records| records.write_back(group, &mut batch));
        }
        self.tree.add(batch);
        Ok(())
    }

    /// Writes the timers that are only in memory to the tree.
    pub(crate) fn save_timers(&mut self) -> Result {
        self.queues.iter_mut().try_for_each(|queue| queue.save(&mut self.tree))
    }

    /// Writes all cached changes to the tree. The values stay cached.
    pub(crate) fn write_back(&mut self) -> Result {
        self.failure.clone().map_or(Ok(()), Err)?;
        self.flush_inserts()?;
        self.tables.iter_mut().filter_map(|table| table.cache.as_mut()).try_for_each(|cache| cache.encode_changes())?;
        self.save_timers()?;
        self.tree.maintain()?;
        self.write_records()?;
        self.report();
        Ok(())
    }
}
