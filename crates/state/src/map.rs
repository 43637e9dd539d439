//! An ordered map for each key.

use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use squall_engine::state::{StateValue, is_primitive};
use squall_types::Value;

use crate::cache::{decode, encode};
use crate::error::Result;
use crate::gaps::Streak;
use crate::key::{SortKey, partition_of, write_key};
use crate::store::{Scope, Store, keyed};
use crate::tree::expiry::{Kind, written_ms};

/// A handle to a table with an ordered map for each key. Each entry is stored by itself, so one key's map can exceed
/// memory. Entries are ordered by the bytes `sort`, which a [`SortKey`] builds.
///
/// Keys, key groups and errors are as for [`ValueState`](crate::ValueState).
pub struct MapState<V> {
    table: usize,
    compact: bool,
    value: PhantomData<fn() -> V>,
}

impl<V> Clone for MapState<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for MapState<V> {}

impl<V: StateValue> MapState<V> {
    /// Opens the named table of a store. With a `ttl`, each entry expires that long after it was inserted.
    #[doc(hidden)]
    pub fn open(store: &mut Store, name: &str, ttl: Option<Duration>) -> Result<Self> {
        Ok(Self { table: store.open(name, Kind::Map, ttl)?, compact: is_primitive::<V>(), value: PhantomData })
    }

    /// Stores values without field names, like [`ValueState::compact`](crate::ValueState::compact).
    #[must_use]
    pub fn compact(self) -> Self {
        Self { compact: true, ..self }
    }

    /// Writes an entry's stored key to the store's buffer.
    fn select<'a>(&self, out: &'a mut impl Scope, key: &[Value], sort: &[u8]) -> Result<&'a mut Store> {
        let (store, group) = keyed(out)?;
        write_key(&mut store.key, group, store.tables[self.table].id, key);
        store.key.extend_from_slice(sort);
        Ok(store)
    }

    /// Returns the value of one entry.
    pub fn get(&self, out: &mut impl Scope, key: &[Value], sort: &[u8]) -> Result<Option<V>> {
        let store = self.select(out, key, sort)?;
        store.tree.prepare_get(partition_of(&store.key))?;
        let (table, mut found) = (&store.tables[self.table], None);
        store.tree.get(&store.key, &mut |value| {
            found = (written_ms(value) > table.horizon_ms).then(|| decode(&table.name, value)).transpose()?;
            Ok(())
        })?;
        Ok(found)
    }

    /// Returns the value of each of some entries, which must be in ascending order. That saves reads of files.
    #[doc(hidden)]
    pub fn get_ascending<'a>(
        &self,
        out: &mut impl Scope,
        key: &[Value],
        sorts: impl ExactSizeIterator<Item = &'a SortKey>,
    ) -> Result<Vec<Option<V>>> {
        let store = self.select(out, key, &[])?;
        store.tree.prepare_get(&store.key)?;

        let table = &store.tables[self.table];
        let mut found = Vec::new();
        found.resize_with(sorts.len(), || None);
        store.tree.get_ascending(&store.key, sorts.map(|sort| &**sort), &mut |position, value| {
            found[position] = (written_ms(value) > table.horizon_ms).then(|| decode(&table.name, value)).transpose()?;
            Ok(())
        })?;
        Ok(found)
    }

    /// Inserts or replaces an entry.
    pub fn insert(&self, out: &mut impl Scope, key: &[Value], sort: &[u8], value: &V) -> Result {
        let store = self.select(out, key, sort)?;
        self.encode(store, value)?;
        store.gaps.fill(&store.key);
        store.tree.insert(&store.key, &store.value)
    }

    /// Inserts an entry that does not exist, which saves a read. If it does exist, it is replaced, but the statistics
    /// count it twice until the next merge of all runs.
    pub fn insert_new(&self, out: &mut impl Scope, key: &[Value], sort: &[u8], value: &V) -> Result {
        self.replace(out, key, sort, false, Some(value))
    }

    /// Sets or removes an entry of which the caller knows whether it `exists`, which saves a read.
    #[doc(hidden)]
    pub fn replace(&self, out: &mut impl Scope, key: &[Value], sort: &[u8], exists: bool, value: Option<&V>) -> Result {
        let store = self.select(out, key, sort)?;

        match value {
            Some(value) => {
                self.encode(store, value)?;
                store.gaps.fill(&store.key);
                store.tree.put(&store.key, Some(&store.value), i64::from(!exists))
            }
            None if exists => store.tree.put(&store.key, None, -1),
            None => Ok(()),
        }
    }

    /// Writes a value to the store's buffer.
    fn encode(&self, store: &mut Store, value: &V) -> Result {
        let now_ms = store.write_time(self.table);
        encode(&mut store.value, &store.tables[self.table].name, value, now_ms, self.compact)
    }

    /// Removes an entry. Returns `false` if there was none.
    pub fn remove(&self, out: &mut impl Scope, key: &[Value], sort: &[u8]) -> Result<bool> {
        let store = self.select(out, key, sort)?;
        let Some(written_ms) = selected_time(store)? else { return Ok(false) };
        store.tree.put(&store.key, None, -1)?;
        Ok(written_ms > store.tables[self.table].horizon_ms)
    }

    /// Returns the first `limit` entries of a key in `range`, in ascending order.
    pub fn scan(
        &self,
        out: &mut impl Scope,
        key: &[Value],
        range: impl RangeBounds<SortKey>,
        limit: usize,
    ) -> Result<Vec<(SortKey, V)>> {
        let (start, end) = (range.start_bound().map(|it| &**it), range.end_bound().map(|it| &**it));
        let first = match start {
            Bound::Included(first) | Bound::Excluded(first) => first,
            Bound::Unbounded => &[],
        };
        let store = self.select(out, key, first)?;
        let (table, partition) = (&store.tables[self.table], &store.key[..store.key.len() - first.len()]);
        store.tree.prepare_scan(partition)?;

        let mut entries = Vec::new();
        let mut streak = Streak::default();
        let mut after_gap: Option<Vec<u8>> = None;
        loop {
            let mut is_at_gap = false;
            store.tree.scan(after_gap.as_ref().unwrap_or(&store.key), Some(partition), &mut |key, value| {
                let is_before_end = |sort: &&[u8]| RangeBounds::<[u8]>::contains(&(Bound::Unbounded, end), *sort);
                let Some(sort) = key.strip_prefix(partition).filter(is_before_end) else { return Ok(false) };

                // An expired entry never returns, so it counts as removed.
                let Some(value) = value.filter(|value| written_ms(value) > table.horizon_ms) else {
                    is_at_gap = store.gaps.step(&mut streak, key);
                    return Ok(!is_at_gap);
                };

                store.gaps.finish(&mut streak);
                if limit > 0 && start != Bound::Excluded(sort) {
                    entries.push((sort.into(), decode(&table.name, value)?));
                }
                Ok(entries.len() < limit)
            })?;

            if !is_at_gap {
                store.gaps.finish(&mut streak);
                return Ok(entries);
            }
            after_gap = Some(streak.end().to_vec());
        }
    }

    /// Returns a key's first entry.
    pub fn first(&self, out: &mut impl Scope, key: &[Value]) -> Result<Option<(SortKey, V)>> {
        Ok(self.scan(out, key, .., 1)?.pop())
    }
}

/// Returns the write time of the selected entry, if it is stored.
fn selected_time(store: &Store) -> Result<Option<u64>> {
    let mut time = None;
    store.tree.get(&store.key, &mut |value| {
        time = Some(written_ms(value));
        Ok(())
    })?;
    Ok(time)
}
