//! One task's stored state: its tables, their caches and their tree.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use squall_types::{KeyGroup, Timestamp, Value};

use crate::budget::Usage;
use crate::bulk::Inserts;
use crate::cache::AnyCache;
use crate::clock::TtlClock;
use crate::error::{Result, StoredError};
use crate::followed::Followed;
use crate::gaps::Gaps;
use crate::key::{Key, group_of, read_slice, write_key, write_slice};
use crate::pool::Pool;
use crate::run::Run;
use crate::timers::Queue;
pub use crate::tree::expiry::Horizons;
use crate::tree::expiry::{Kind, is_counted, is_expired, table_id};
use crate::tree::{Sealed, Tree};

/// Caches up to this total size are assumed to stay in the CPU's cache.
const CPU_CACHE_BYTES: usize = if cfg!(test) { 0 } else { 16 << 20 };

/// Gives access to stored state. A bolt's collector implements it.
pub trait Scope {
    /// Returns the task's store and the current key group.
    #[doc(hidden)]
    fn scope(&mut self) -> (&mut Store, KeyGroup);
}

impl Scope for (&mut Store, KeyGroup) {
    fn scope(&mut self) -> (&mut Store, KeyGroup) {
        (self.0, self.1)
    }
}

/// Returns the store and the current key group, which must exist.
#[inline]
pub(crate) fn keyed(out: &mut impl Scope) -> Result<(&mut Store, u16)> {
    const UNKEYED: &str = "stored state needs a key group; outside `execute` and `timer`, call `set_key_group` first";
    let (store, group) = out.scope();
    if group.is_some() { Ok((store, group.get())) } else { Err(StoredError::misuse(UNKEYED)) }
}

/// The size and activity of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateStats {
    /// The number of values and map entries. It includes expired ones until they are merged away.
    pub keys: u64,
    /// An estimate of the memory in use.
    pub memory_bytes: u64,
    /// The size of the local files.
    pub disk_bytes: u64,
    /// The size of the restored data that has not been downloaded yet.
    pub download_bytes: u64,
    /// The number of lookups and scans so far.
    pub reads: u64,
    /// The number of those that read a file.
    pub disk_reads: u64,
}

pub(crate) struct Table {
    pub name: String,
    pub id: u32,
    ttl_ms: Option<u64>,
    /// Writes up to this time have expired.
    pub horizon_ms: u64,
    pub cache: Option<Box<dyn AnyCache>>,
}

/// One task's stored state.
pub struct Store {
    pub(crate) tree: Tree,
    pub(crate) tables: Vec<Table>,
    pub(crate) queues: Vec<Queue>,
    pub(crate) seed: u64,
    clock: TtlClock,
    /// Buffers for the current key and value.
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
    pub(crate) usage: Usage,
    pub(crate) inserts: Inserts,
    pub(crate) gaps: Gaps,
    /// Whether the current batch of rows prefetches from files.
    prefetches_files: bool,
    /// Set once timers could not be read. Some may then have been missed, so the store can no longer be saved.
    pub(crate) failure: Option<StoredError>,
    pub(crate) followed: Option<Box<Followed>>,
}

impl Store {
    /// Creates an empty store. `seed` seeds the hashers of its caches.
    pub fn new(pool: Arc<Pool>, seed: u64) -> Self {
        let (tables, queues, key, value, usage, inserts, gaps, prefetches_files) = Default::default();
        let tree = Tree::new(pool, seed);
        let clock = TtlClock::default();
        Self {
            tree,
            tables,
            queues,
            seed,
            clock,
            key,
            value,
            usage,
            inserts,
            gaps,
            prefetches_files,
            failure: None,
            followed: None,
        }
    }

    /// Returns `true` if a table has been opened.
    #[inline]
    pub fn is_used(&self) -> bool {
        !self.tables.is_empty()
    }

    /// Returns `true` if no table has been opened, and no entry restored.
    pub fn is_blank(&self) -> bool {
        !self.is_used() && self.tree.is_blank()
    }

    /// Lets the task read the state of another version, or ends that.
    pub fn follow(&mut self, followed: Option<Followed>) {
        self.followed = followed.map(Box::new);
    }

    /// Returns the state that the task [follows](Self::follow).
    pub fn followed(&mut self) -> Option<&mut Followed> {
        self.followed.as_deref_mut()
    }

    /// Returns the pool that holds the store's segments.
    pub fn pool(&self) -> &Arc<Pool> {
        &self.tree.pool
    }

    /// Opens a table, and returns its position.
    pub(crate) fn open(&mut self, name: &str, kind: Kind, ttl: Option<Duration>) -> Result<usize> {
        let (id, count) = (table_id(name, kind), self.tables.len());
        let position = self.tables.iter().position(|table| table.id == id).unwrap_or(count);
        if position == count {
            self.tree.pool.stores.fetch_add(usize::from(count == 0), Ordering::Relaxed);
            self.tables.push(Table { name: name.to_owned(), id, ttl_ms: None, horizon_ms: 0, cache: None });
        }
        let table = &mut self.tables[position];
        if table.name != name {
            return Err(StoredError::misuse(format_args!("{name:?} has the same hash as {:?}; rename it", table.name)));
        }
        table.ttl_ms = ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1));
        self.expire();
        Ok(position)
    }

    /// Returns the clock whose time writes record, and by which entries expire.
    #[inline]
    pub fn clock(&self) -> TtlClock {
        self.clock
    }

    /// Pauses the clock of a new store at the [time of a checkpoint](Sealed::clock_ms).
    pub fn restore_clock(&mut self, clock_ms: u64) {
        let time = Timestamp::from_millis(clock_ms.cast_signed());
        self.clock = TtlClock::paused_at(time);
        self.set_now(time);
    }

    /// Pauses or resumes the clock.
    pub fn set_paused(&mut self, is_paused: bool, now: Timestamp) {
        self.clock.set_paused(is_paused, now);
    }

    /// Advances the store to the wall-clock time `now`. Its time never goes back.
    #[inline]
    pub fn set_now(&mut self, now: Timestamp) {
        let now_ms = self.clock.time(now).millis().clamp(1, (1 << 48) - 1).unsigned_abs();
        if now_ms > self.tree.now_ms {
            self.tree.now_ms = now_ms;
            self.expire();
        }
    }

    fn expire(&mut self) {
        let Tree { horizons, now_ms, .. } = &mut self.tree;
        for table in &mut self.tables {
            if let Some(ttl_ms) = table.ttl_ms {
                let horizon = horizons.entry(table.id).or_default();
                *horizon = now_ms.saturating_sub(ttl_ms).max(*horizon);
            }
            table.horizon_ms = horizons.get(&table.id).copied().unwrap_or(0);
        }
    }

    /// Returns the time of a write to a table. A restored horizon can be ahead of this machine's clock.
    #[inline]
    pub(crate) fn write_time(&self, table: usize) -> u64 {
        let table = &self.tables[table];
        self.tree.now_ms.max(table.horizon_ms.saturating_add(1))
    }

    /// Returns `true` if the task must take no more rows, because too many changes wait for room on a full disk.
    pub fn is_backlogged(&self) -> bool {
        self.tree.is_backlogged()
    }

    /// Returns `true` if reads have lately waited for main memory, the disk or a download. Call it once for each batch
    /// of rows, and then [`prefetch`](Self::prefetch) and [`finish_prefetch`](Self::finish_prefetch) if it does.
    #[inline]
    pub fn should_prefetch(&mut self) -> bool {
        if !self.is_used() {
            return false;
        }
        self.prefetches_files = self.tree.should_prefetch();
        let is_large = self.tree.pool.cached_bytes() > CPU_CACHE_BYTES;
        let caches = self.tables.iter_mut().filter_map(|table| table.cache.as_mut());
        caches.fold(self.prefetches_files, |any, cache| cache.records_mut().begin_batch(is_large) || any)
    }

    /// Starts to fetch a key's entries in all tables, so that the reads of a batch wait for them together.
    pub fn prefetch(&mut self, group: KeyGroup, key: &[Value]) {
        for table in self.tables.iter_mut().filter(|table| group.is_some() && !Kind::Timers.is_of(table.id)) {
            let records = table.cache.as_mut().map(|cache| cache.records_mut());
            if self.prefetches_files {
                write_key(&mut self.key, group.get(), table.id, key);
                if records.is_none_or(|records| !records.is_complete && !records.contains(&self.key)) {
                    self.tree.prefetch(&self.key);
                }
            } else if let Some(records) = records.filter(|records| records.is_warming) {
                write_key(&mut self.key, group.get(), table.id, key);
                records.expect(&self.key);
            }
        }
    }

    /// Loads the cached values of the prefetched keys into the CPU's cache.
    pub fn finish_prefetch(&mut self) {
        self.tables.iter_mut().filter_map(|table| table.cache.as_mut()).for_each(|cache| cache.records_mut().warm());
    }

    /// Returns the runs that hold the current state. The time that this takes depends only on the cached changes.
    ///
    /// # Errors
    /// Fails if a value cannot be encoded, or the store has failed to read or write a file.
    pub fn seal(&mut self) -> Result<Sealed> {
        self.tree.is_saved = true;
        self.write_back()?;
        self.tree.seal()
    }

    /// Restores the runs of a checkpoint, newest first, into a store that has not been read or written yet.
    pub fn adopt(&mut self, runs: Vec<Run>, horizons: Horizons) {
        if !runs.is_empty() {
            self.expect_uncached_keys();
        }
        self.gaps = Gaps::default();
        self.tree.adopt(runs);
        for (table, restored) in horizons {
            let horizon = self.tree.horizons.entry(table).or_default();
            *horizon = restored.max(*horizon);
        }
        self.expire();
        self.queues.iter_mut().for_each(Queue::reset);
    }

    pub(crate) fn expect_uncached_keys(&mut self) {
        let caches = self.tables.iter_mut().filter_map(|table| table.cache.as_mut());
        caches.for_each(|cache| cache.records_mut().expect_uncached_keys());
    }

    /// Returns the current statistics.
    pub fn stats(&self) -> StateStats {
        let (keys, memory, disk) = self.tree.size();
        let (keys, memory) = (keys + self.inserts.keys, memory + self.inserts.bytes.len());
        StateStats {
            keys: (keys + self.caches().map(|cache| cache.records().added_keys).sum::<i64>()).max(0).unsigned_abs(),
            memory_bytes: (memory + self.cache_bytes()) as u64,
            disk_bytes: disk as u64,
            download_bytes: self.tree.download_bytes() as u64,
            reads: self.tree.reads.get(),
            disk_reads: self.tree.disk_reads.get(),
        }
    }

    /// Returns the key groups that may have entries.
    pub(crate) fn held_groups(&self, groups: u16) -> BTreeSet<u16> {
        let mut held: BTreeSet<_> = self.caches().flat_map(AnyCache::groups).chain(self.inserts.groups()).collect();
        held.extend(self.queues.iter().flat_map(Queue::unsaved_groups));
        let mut next = (!self.tree.is_blank()).then_some(0u16);
        while let Some(from) = next.take() {
            let scanned = self.tree.scan(&from.to_be_bytes(), None, &mut |key, value| {
                if value.is_some() {
                    held.insert(group_of(key));
                    next = group_of(key).checked_add(1);
                }
                Ok(value.is_none())
            });
            if scanned.is_err() {
                // Exporting the groups then reports the error.
                held.extend(from..groups);
            }
        }
        held
    }

    /// Visits the entries of a key group, including expired ones.
    fn scan_group(&self, group: u16, mut visit: impl FnMut(&[u8], &[u8])) -> Result {
        self.tree.scan(&group.to_be_bytes(), None, &mut |key, value| {
            let is_inside = group_of(key) == group;
            value.filter(|_| is_inside).into_iter().for_each(|value| visit(key, value));
            Ok(is_inside)
        })
    }

    /// Returns the entries of a key group, each as a key and a value with their lengths.
    pub(crate) fn export(&mut self, group: u16) -> Result<Vec<u8>> {
        self.write_back()?;
        let mut bytes = Vec::new();
        self.scan_group(group, |key, value| {
            if !is_expired(&self.tree.horizons, key, value) {
                write_slice(&mut bytes, key);
                write_slice(&mut bytes, value);
            }
        })?;
        Ok(bytes)
    }

    /// Replaces the entries of a key group with the result of [`export`](Self::export).
    pub(crate) fn import(&mut self, group: u16, mut bytes: &[u8]) -> Result {
        self.gaps = Gaps::default();
        self.flush_inserts()?;
        self.tables.iter_mut().filter_map(|table| table.cache.as_mut()).try_for_each(|cache| cache.clear(group))?;
        if !bytes.is_empty() {
            self.expect_uncached_keys();
        }
        self.save_timers()?;
        self.queues.iter_mut().for_each(|queue| queue.reset_group(group));
        let mut keys = Vec::new();
        self.scan_group(group, |key, _| keys.push(Key::from(key)))?;
        keys.iter().try_for_each(|key| self.tree.put(key, None, -i64::from(is_counted(key))))?;
        while !bytes.is_empty() {
            let entry = read_slice(&mut bytes).filter(|key| group_of(key) == group).zip(read_slice(&mut bytes));
            let (key, value) = entry.ok_or_else(StoredError::damaged)?;
            self.tree.put(key, Some(value), i64::from(is_counted(key)))?;
        }
        Ok(())
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.tree.pool.resize_cache(self.usage.reported, 0);
        self.tree.pool.stores.fetch_sub(usize::from(self.is_used()), Ordering::Relaxed);
    }
}
