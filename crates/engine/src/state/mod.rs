//! Keyed state that the runtime owns: tables whose entries are partitioned by key group, so that state can migrate.
//!
//! A component registers its tables by name. Within a group, a table is a hash map whose order depends only on the seed
//! and on past operations, never on the machine. A snapshot holds one group of all tables, and equal content gives
//! equal bytes.
//!
//! Rows from an unkeyed edge carry [`KeyGroup::NONE`]. Their state is stored separately and behaves like one more
//! group.

mod codec;
mod encoding;
mod error;
mod form;
mod group_map;
mod table;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use squall_types::KeyGroup;

use codec::{RawGroup, Snapshot};
pub use encoding::{decode_value, encode_around, encode_described, encode_value};
pub use error::StateError;
pub use form::{entry, is_primitive};
pub use group_map::{GroupMap, Key, StateKey, StateValue};
use table::{Registered, Table};
use timers::TimerQueue;
pub use timers::{FiredTimer, TimeDomain, Timer, TimerHandle, timer_entry, timer_table};

/// A handle to a keyed state table. Valid only for the [`StateStore`] that created it.
pub struct StateHandle<K, V> {
    table: usize,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Clone for StateHandle<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for StateHandle<K, V> {}

/// One task's keyed state.
pub struct StateStore {
    groups: u16,
    seed: u64,
    tables: Vec<Registered>,
    timers: Vec<TimerQueue>,
    /// Restored tables that are not registered yet, by name and then by group.
    unclaimed: BTreeMap<String, BTreeMap<KeyGroup, RawGroup>>,
}

impl StateStore {
    /// Creates an empty store with `groups` key groups. `seed` seeds each table's hasher.
    pub fn new(groups: u16, seed: u64) -> Self {
        Self { groups, seed, tables: Vec::new(), timers: Vec::new(), unclaimed: BTreeMap::new() }
    }

    /// Opens the named table, creating it if needed. Existing and restored entries are preserved.
    ///
    /// # Errors
    /// Returns [`StateError::TypesDiffer`] if the table has different types, or [`StateError::Entry`] if restored
    /// entries cannot be decoded. The store is unchanged on error.
    pub fn register<K: StateKey, V: StateValue>(&mut self, name: &str) -> Result<StateHandle<K, V>, StateError> {
        if let Some(table) = self.tables.iter().position(|table| table.name() == name) {
            return match self.tables[table].typed::<K, V>() {
                Some(_) => Ok(StateHandle { table, types: PhantomData }),
                None => Err(StateError::TypesDiffer { table: name.to_owned() }),
            };
        }
        let mut table = Table::<K, V>::new(name, self.groups, self.seed);
        for (&group, raw) in self.unclaimed.get(name).into_iter().flatten() {
            table.put(group, table.decode(raw)?);
        }
        self.unclaimed.remove(name);
        self.tables.push(Registered::new(table));
        Ok(StateHandle { table: self.tables.len() - 1, types: PhantomData })
    }

    /// Returns a table's entries in one key group. An out-of-range group is treated as [`KeyGroup::NONE`].
    #[inline]
    pub fn group<K: StateKey, V: StateValue>(
        &mut self,
        handle: &StateHandle<K, V>,
        group: KeyGroup,
    ) -> &mut GroupMap<K, V> {
        self.table(handle).group(group)
    }

    /// Iterates over a table's non-empty key groups in ascending order.
    pub fn groups_mut<K: StateKey, V: StateValue>(
        &mut self,
        handle: &StateHandle<K, V>,
    ) -> impl Iterator<Item = (KeyGroup, &mut GroupMap<K, V>)> {
        self.table(handle).groups_mut()
    }

    /// Calls `f` with every entry of a table, group by group.
    pub fn for_each<K: StateKey, V: StateValue>(
        &mut self,
        handle: &StateHandle<K, V>,
        mut f: impl FnMut(KeyGroup, &K, &mut V),
    ) {
        for (group, map) in self.groups_mut(handle) {
            map.iter_mut().for_each(|(key, value)| f(group, key, value));
        }
    }

    /// Returns `true` if [`warm`](Self::warm) would speed up the next lookups.
    #[doc(hidden)]
    pub fn wants_warming(&self) -> bool {
        self.tables.iter().any(|table| table.wants_warming())
    }

    /// Loads the entries of these keys into the CPU's cache.
    #[doc(hidden)]
    pub fn warm(&self, keys: &[(KeyGroup, &str)]) {
        self.tables.iter().filter(|table| table.wants_warming()).for_each(|table| table.warm(keys));
    }

    /// Returns `true` if all tables are empty, including restored tables that are not registered yet.
    pub fn is_empty(&self) -> bool {
        self.entries() == 0
    }

    /// Counts the entries in all tables, including unregistered ones. Visits every key group.
    pub fn entries(&self) -> usize {
        let unclaimed = self.unclaimed.values().flat_map(BTreeMap::values).map(RawGroup::entries);
        self.tables.iter().map(|table| table.entries()).chain(unclaimed).sum()
    }

    /// Returns the key groups that have entries in any table, including unregistered ones.
    pub fn held_groups(&self) -> BTreeSet<KeyGroup> {
        let unclaimed = self.unclaimed.values().flat_map(BTreeMap::keys).copied();
        self.tables.iter().flat_map(|table| table.held_groups()).chain(unclaimed).collect()
    }

    /// Serializes one key group of all tables. Equal content produces equal bytes, regardless of registration order.
    ///
    /// # Errors
    /// Returns [`StateError::NoSuchGroup`], or [`StateError::Encode`] if a key or value cannot be serialized.
    pub fn snapshot(&self, group: KeyGroup) -> Result<Vec<u8>, StateError> {
        self.check(group)?;
        let mut snapshot = Snapshot::new(group);
        for table in &self.tables {
            snapshot.add(table.name(), table.encode(group)?);
        }
        for (name, groups) in &self.unclaimed {
            if let Some(raw) = groups.get(&group) {
                snapshot.add(name, raw.clone());
            }
        }
        Ok(snapshot.to_bytes())
    }

    /// Checks that a snapshot of `group` could be taken and restored. Changes nothing.
    ///
    /// # Errors
    /// Returns the error that [`snapshot`](Self::snapshot) or [`restore`](Self::restore) would return.
    pub fn verify(&self, group: KeyGroup) -> Result<(), StateError> {
        self.check(group)?;
        self.tables.iter().try_for_each(|table| table.decode_erased(&table.encode(group)?).map(drop))
    }

    /// Replaces one key group of all tables from a snapshot. Unregistered tables stay encoded and are included in later
    /// snapshots.
    ///
    /// # Errors
    /// Fails if the snapshot is invalid, has a newer format, or has a different key group or types. The store is
    /// unchanged on error.
    pub fn restore(&mut self, group: KeyGroup, bytes: &[u8]) -> Result<(), StateError> {
        self.check(group)?;
        let mut snapshot = Snapshot::from_bytes(group, bytes)?;
        let mut decoded = Vec::with_capacity(self.tables.len());
        for table in &self.tables {
            decoded.push(snapshot.take(table.name()).map(|raw| table.decode_erased(&raw)).transpose()?);
        }
        // Nothing fails from here on.
        self.drop_group(group);
        for (table, entries) in self.tables.iter_mut().zip(decoded) {
            if let Some(entries) = entries {
                table.put_erased(group, entries);
            }
        }
        for (name, raw) in snapshot.into_tables() {
            self.unclaimed.entry(name).or_default().insert(group, raw);
        }
        Ok(())
    }

    /// Removes and returns one key group of a table that is not registered.
    ///
    /// # Errors
    /// Returns [`StateError::Entry`] if the entries do not have these types.
    #[doc(hidden)]
    pub fn take_unregistered<K: StateKey, V: StateValue>(
        &mut self,
        name: &str,
        group: KeyGroup,
    ) -> Result<Vec<(K, V)>, StateError> {
        let Some(raw) = self.unclaimed.get_mut(name).and_then(|groups| groups.remove(&group)) else {
            return Ok(Vec::new());
        };
        let entries = raw.iter().map(|(key, value)| Ok((raw.encoding.read(key)?, raw.encoding.read(value)?)));
        entries.collect::<Result<_, _>>().map_err(|source| StateError::Entry { table: name.to_owned(), source })
    }

    /// Removes one key group from all tables, for example after it migrates to another task.
    pub fn drop_group(&mut self, group: KeyGroup) {
        self.tables.iter_mut().for_each(|table| table.drop_group(group));
        self.timers.iter_mut().for_each(|queue| queue.outdated = true);
        self.unclaimed.retain(|_, groups| {
            groups.remove(&group);
            !groups.is_empty()
        });
    }

    fn check(&self, group: KeyGroup) -> Result<(), StateError> {
        if group.get() < self.groups || !group.is_some() {
            Ok(())
        } else {
            Err(StateError::NoSuchGroup { group: group.get(), groups: self.groups })
        }
    }

    #[inline]
    fn table<K: StateKey, V: StateValue>(&mut self, handle: &StateHandle<K, V>) -> &mut Table<K, V> {
        self.tables[handle.table].typed().expect("a handle is used with the store that gave it out")
    }
}

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
