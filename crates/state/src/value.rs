//! A value for each key.

use std::any::Any;
use std::marker::PhantomData;
use std::time::Duration;

use squall_engine::state::{StateError, StateValue, is_primitive};
use squall_types::{KeyGroup, Value};

use crate::cache::{Cache, Records, decode, encode};
use crate::error::{Result, StoredError};
use crate::key::{group_of, header, key_of, table_of, write_key};
use crate::store::{Scope, Store, Table, keyed};
use crate::tree::expiry::{Kind, written_ms};

/// A handle to a table with a value for each key. The table can exceed memory, and checkpoints copy only its changes.
///
/// The methods take the bolt's collector as `out`, and use its current key group. A key must therefore include the
/// fields by which the bolt's input is grouped. The handle is valid only for the task that opened it.
///
/// # Errors
///
/// Every method fails if there is no current key group, a value cannot be encoded or decoded, or a file of the store
/// cannot be read or written.
pub struct ValueState<V> {
    pub(crate) table: usize,
    compact: bool,
    value: PhantomData<fn() -> V>,
}

impl<V> Clone for ValueState<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for ValueState<V> {}

#[inline]
fn cache<V: StateValue>(table: &mut Table) -> Option<&mut Cache<V>> {
    (table.cache.as_deref_mut()? as &mut dyn Any).downcast_mut()
}

/// A page of keys ends once their stored form has this size.
const PAGE_BYTES: usize = if cfg!(test) { 300 } else { 256 << 10 };

const FOREIGN: &str = "a handle is used with the store that created it";

impl<V: StateValue> ValueState<V> {
    /// Opens the named table of a store. With a `ttl`, a value expires that long after its last write.
    #[doc(hidden)]
    pub fn open(store: &mut Store, name: &str, ttl: Option<Duration>) -> Result<Self> {
        let (table, seed) = (store.open(name, Kind::Value, ttl)?, store.seed);
        let records = Records::new(store.tables[table].id, seed, store.tree.is_blank());
        store.tables[table].cache.get_or_insert_with(|| Box::new(Cache::<V>::new(name, records)));
        cache::<V>(&mut store.tables[table]).ok_or_else(|| StateError::TypesDiffer { table: name.to_owned() })?;
        Ok(Self { table, compact: is_primitive::<V>(), value: PhantomData })
    }

    /// Stores values without field names, which is smaller and faster. `V` must not use serde's `flatten`, `tag`,
    /// `untagged` or `skip_serializing_if`, nor contain a `serde_json::Value`.
    #[must_use]
    pub fn compact(self) -> Self {
        Self { compact: true, ..self }
    }

    /// Caches a key. Returns its cache, its slot and the time of a write.
    #[inline]
    fn find<'a>(&self, out: &'a mut impl Scope, key: &[Value]) -> Result<(&'a mut Cache<V>, usize, u64)> {
        let (store, group) = keyed(out)?;
        if store.usage.credit == 0 {
            store.check_budget()?;
        }
        let (now_ms, table) = (store.write_time(self.table), &mut store.tables[self.table]);
        write_key(&mut store.key, group, table.id, key);
        let (horizon_ms, cache) = (table.horizon_ms, cache::<V>(table).expect(FOREIGN));
        cache.compact = self.compact;
        let (slot, loaded) = cache.find(&store.tree, &store.key, store.usage.has_room)?;
        // A hit costs one byte, so that values that grow in place are noticed too.
        store.usage.credit = store.usage.credit.saturating_sub(loaded + 1);
        let found = cache.slot(slot);
        if found.written_ms <= horizon_ms && found.value.is_some() {
            cache.replace(slot, now_ms, None);
        }
        Ok((cache, slot, now_ms))
    }

    /// Returns `false` if a key is known to have no value. Unlike [`get`](Self::get), this caches and reads nothing.
    #[doc(hidden)]
    #[inline]
    pub fn may_contain(&self, out: &mut impl Scope, key: &[Value]) -> Result<bool> {
        let (store, group) = keyed(out)?;
        let table = &store.tables[self.table];
        let records = table.cache.as_ref().map(|cache| cache.records());
        let Some(records) = records.filter(|it| it.is_complete && store.inserts.keys == 0) else { return Ok(true) };
        // The records of removed keys stay until the next checkpoint.
        if records.values == Some(0) {
            return Ok(false);
        }
        write_key(&mut store.key, group, table.id, key);
        Ok(records.contains(&store.key))
    }

    /// Records that a key of the current key group will be read after the next call of [`warm`](Self::warm).
    #[doc(hidden)]
    #[inline]
    pub fn expect(&self, out: &mut impl Scope, key: &[Value]) -> Result {
        let (store, group) = keyed(out)?;
        let table = &mut store.tables[self.table];
        write_key(&mut store.key, group, table.id, key);
        table.cache.iter_mut().for_each(|cache| cache.records_mut().expect(&store.key));
        Ok(())
    }

    /// Loads the cached values of the expected keys into the CPU's cache.
    #[doc(hidden)]
    pub fn warm(&self, out: &mut impl Scope) {
        let (store, _) = out.scope();
        cache::<V>(&mut store.tables[self.table]).expect(FOREIGN).warm();
    }

    /// Returns the earliest write time that has not expired, and the time of a write now, in Unix milliseconds.
    #[doc(hidden)]
    #[inline]
    pub fn live_times(&self, out: &mut impl Scope) -> (i64, i64) {
        let (store, _) = out.scope();
        (store.tables[self.table].horizon_ms.cast_signed() + 1, store.write_time(self.table).cast_signed())
    }

    /// Returns a key's value.
    #[inline]
    pub fn get<'a>(&self, out: &'a mut impl Scope, key: &[Value]) -> Result<Option<&'a V>> {
        let (cache, slot, _) = self.find(out, key)?;
        Ok(cache.slot(slot).value.as_ref())
    }

    /// Returns a key's value for a change. This counts as a write.
    #[inline]
    pub fn get_mut<'a>(&self, out: &'a mut impl Scope, key: &[Value]) -> Result<Option<&'a mut V>> {
        let (cache, slot, now_ms) = self.find(out, key)?;
        Ok(if cache.slot(slot).value.is_some() { cache.change(slot, now_ms).as_mut() } else { None })
    }

    /// Returns a key's value for a change, after inserting `value()` if it has none. This counts as a write.
    #[inline]
    pub fn get_or_insert_with<'a>(
        &self,
        out: &'a mut impl Scope,
        key: &[Value],
        value: impl FnOnce() -> V,
    ) -> Result<&'a mut V> {
        let (cache, slot, now_ms) = self.find(out, key)?;
        if cache.slot(slot).value.is_none() {
            cache.replace(slot, now_ms, Some(value()));
        }
        Ok(cache.change(slot, now_ms).as_mut().expect("the value exists or has just been inserted"))
    }

    /// Sets a key's value.
    pub fn insert(&self, out: &mut impl Scope, key: &[Value], value: V) -> Result {
        let (cache, slot, now_ms) = self.find(out, key)?;
        cache.replace(slot, now_ms, Some(value));
        Ok(())
    }

    /// Sets the value of a key that has none, without caching it. This is the fastest way to load many keys in a row.
    ///
    /// If the key has a value, that is replaced, and the store's count of keys may become too high.
    #[doc(hidden)]
    pub fn insert_new(&self, out: &mut impl Scope, key: &[Value], value: &V) -> Result
    where
        V: Clone,
    {
        let (store, group) = keyed(out)?;
        let (now_ms, table) = (store.write_time(self.table), &store.tables[self.table]);
        write_key(&mut store.key, group, table.id, key);
        if table.cache.as_ref().is_some_and(|cache| cache.records().contains(&store.key)) {
            return self.insert(out, key, value.clone());
        }
        encode(&mut store.value, &table.name, value, now_ms, self.compact)?;
        store.insert_uncached()
    }

    /// Removes a key, and returns its value.
    pub fn remove(&self, out: &mut impl Scope, key: &[Value]) -> Result<Option<V>> {
        // Bolts ask some tables for every key, although those are nearly always empty.
        let (store, _) = keyed(out)?;
        let records = store.tables[self.table].cache.as_ref().map(|cache| cache.records());
        if store.inserts.keys == 0 && records.is_some_and(|records| records.is_complete && records.bytes == 0) {
            return Ok(None);
        }
        let (cache, slot, now_ms) = self.find(out, key)?;
        cache.remove(slot, now_ms)
    }

    /// Visits all of the task's values, in no particular order. It needs no current key group. The task takes no rows
    /// meanwhile, so avoid it on a large table.
    pub fn for_each(&self, out: &mut impl Scope, mut visit: impl FnMut(KeyGroup, &[Value], &V)) -> Result {
        let (store, _) = out.scope();
        self.write_back(store)?;
        let id = store.tables[self.table].id;
        let mut next = store.tree.may_have(id).then_some(0);
        next.iter().for_each(|_| store.tree.prefetch_table(id));
        while let Some(group) = next {
            next = self.scan(store, group, &mut |key, value| visit(KeyGroup::new(group), key, value))?;
        }
        Ok(())
    }

    /// Visits the values of the current key group, in no particular order.
    pub fn for_each_in_group(&self, out: &mut impl Scope, mut visit: impl FnMut(&[Value], &V)) -> Result {
        let (store, group) = keyed(out)?;
        self.write_back(store)?;
        self.scan(store, group, &mut visit).map(drop)
    }

    /// Returns the next page of the current key group's keys, or none at its end. `after` is the last key of the
    /// previous page. The keys of expired values may be included.
    #[doc(hidden)]
    pub fn keys_in_group(&self, out: &mut impl Scope, after: Option<&[Value]>) -> Result<Vec<Vec<Value>>> {
        let (store, group) = keyed(out)?;
        self.write_back(store)?;
        let id = store.tables[self.table].id;
        let prefix = header(group, id);
        let (mut from, mut keys, mut bytes) = (prefix.to_vec(), Vec::new(), 0);
        if let Some(after) = after {
            write_key(&mut from, group, id, after);
        }
        store.tree.scan(&from, None, &mut |key, value| {
            let is_inside = key.starts_with(&prefix);
            if is_inside && value.is_some() && key != from {
                keys.push(key_of(key).ok_or_else(StoredError::damaged)?);
                bytes += key.len();
            }
            Ok(is_inside && bytes < PAGE_BYTES)
        })?;
        Ok(keys)
    }

    /// Makes the table's changes visible to a scan.
    fn write_back(&self, store: &mut Store) -> Result {
        store.flush_inserts()?;
        if cache::<V>(&mut store.tables[self.table]).expect(FOREIGN).is_dirty() { store.write_back() } else { Ok(()) }
    }

    /// Visits one key group. Returns the next group that may have values.
    fn scan(&self, store: &Store, group: u16, visit: &mut dyn FnMut(&[Value], &V)) -> Result<Option<u16>> {
        let (table, mut next) = (&store.tables[self.table], None);
        let prefix = header(group, table.id);
        store.tree.scan(&prefix, None, &mut |key, value| {
            if !key.starts_with(&prefix) {
                next = group_of(key).checked_add(u16::from(table_of(key) > table.id));
                return Ok(false);
            }
            if let Some(value) = value.filter(|value| written_ms(value) > table.horizon_ms) {
                visit(&key_of(key).ok_or_else(StoredError::damaged)?, &decode(&table.name, value)?);
            }
            Ok(true)
        })?;
        Ok(next)
    }
}
