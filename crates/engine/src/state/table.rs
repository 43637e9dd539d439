//! Typed state tables, and their type-erased interface.

use std::any::{Any, TypeId};
use std::ops::{Deref, DerefMut};

use squall_types::KeyGroup;

use super::codec::RawGroup;
use super::encoding::{self, Encoding, fingerprint};
use super::form::is_primitive;
use super::{GroupMap, StateError, StateKey, StateValue};

/// A table with fewer entries is assumed to stay in the CPU's cache.
const CACHED_ENTRIES: usize = 16 << 10;

/// A table whose key and value types are erased.
pub(super) trait Erased: Any + Send {
    fn name(&self) -> &str;
    fn entries(&self) -> usize;
    /// Returns `true` if the table is large and its keys are strings.
    fn wants_warming(&self) -> bool;
    /// Loads the entries of these keys into the CPU's cache.
    fn warm(&self, keys: &[(KeyGroup, &str)]);
    fn drop_group(&mut self, group: KeyGroup);
    /// Returns the groups that hold entries.
    fn held_groups(&self) -> Vec<KeyGroup>;
    /// Encodes one group's entries.
    fn encode(&self, group: KeyGroup) -> Result<RawGroup, StateError>;
    /// Decodes one group's entries, for `put_erased` on the same table.
    fn decode_erased(&self, raw: &RawGroup) -> Result<Box<dyn Any>, StateError>;
    fn put_erased(&mut self, group: KeyGroup, entries: Box<dyn Any>);
}

/// A type-erased table and its `TypeId`.
pub(super) struct Registered {
    of: TypeId,
    table: Box<dyn Erased>,
}

impl Registered {
    pub(super) fn new<K: StateKey, V: StateValue>(table: Table<K, V>) -> Self {
        Self { of: TypeId::of::<Table<K, V>>(), table: Box::new(table) }
    }

    /// Downcasts the table. Returns `None` if it has other types.
    ///
    /// Downcasting through `Any` would cost a virtual call for each row that reads state.
    #[inline]
    #[allow(unsafe_code, reason = "measurably faster; see the function's documentation")]
    pub(super) fn typed<K: StateKey, V: StateValue>(&mut self) -> Option<&mut Table<K, V>> {
        // SAFETY: only `new` sets the two fields, and it stores the `TypeId` of the table that it boxes.
        (self.of == TypeId::of::<Table<K, V>>()).then(|| unsafe { &mut *(&raw mut *self.table).cast() })
    }
}

impl Deref for Registered {
    type Target = dyn Erased;

    fn deref(&self) -> &Self::Target {
        &*self.table
    }
}

impl DerefMut for Registered {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut *self.table
    }
}

/// A typed table. Groups are stored densely from the lowest used to the highest, since a task owns a contiguous range.
pub(super) struct Table<K, V> {
    name: String,
    seed: u64,
    /// The component's number of groups.
    limit: u16,
    /// The key group of `groups[0]`.
    base: usize,
    groups: Vec<GroupMap<K, V>>,
    /// The entries of rows from unkeyed edges.
    unkeyed: GroupMap<K, V>,
    /// Postcard is known to round-trip both types, so snapshots need no check.
    primitive: bool,
}

impl<K: StateKey, V: StateValue> Table<K, V> {
    pub(super) fn new(name: &str, limit: u16, seed: u64) -> Self {
        let primitive = is_primitive::<K>() && is_primitive::<V>();
        Self {
            name: name.to_owned(),
            primitive,
            seed,
            limit,
            base: 0,
            groups: Vec::new(),
            unkeyed: GroupMap::new(seed),
        }
    }

    #[inline]
    pub(super) fn group(&mut self, group: KeyGroup) -> &mut GroupMap<K, V> {
        // Below the base this wraps to an index past the end.
        let index = group.index().wrapping_sub(self.base);
        if index < self.groups.len() { &mut self.groups[index] } else { self.reach(group) }
    }

    /// Widens the dense range so that it covers `group`.
    #[cold]
    fn reach(&mut self, group: KeyGroup) -> &mut GroupMap<K, V> {
        if group.get() >= self.limit {
            return &mut self.unkeyed;
        }
        let seed = self.seed;
        if self.groups.is_empty() {
            self.base = group.index();
        }
        if group.index() < self.base {
            let missing = self.base - group.index();
            self.groups.splice(0..0, (0..missing).map(|_| GroupMap::new(seed)));
            self.base = group.index();
        }
        let index = group.index() - self.base;
        if index >= self.groups.len() {
            self.groups.resize_with(index + 1, || GroupMap::new(seed));
        }
        &mut self.groups[index]
    }

    fn existing(&self, group: KeyGroup) -> Option<&GroupMap<K, V>> {
        if group.get() < self.limit {
            self.groups.get(group.index().wrapping_sub(self.base))
        } else {
            Some(&self.unkeyed)
        }
    }

    pub(super) fn groups_mut(&mut self) -> impl Iterator<Item = (KeyGroup, &mut GroupMap<K, V>)> {
        let numbers = (self.base as u16..KeyGroup::NONE.get()).map(KeyGroup::new);
        let unkeyed = std::iter::once((KeyGroup::NONE, &mut self.unkeyed));
        numbers.zip(&mut self.groups).chain(unkeyed).filter(|(_, map)| !map.is_empty())
    }

    pub(super) fn decode(&self, raw: &RawGroup) -> Result<GroupMap<K, V>, StateError> {
        self.read(raw).map_err(|source| StateError::Entry { table: self.name.clone(), source })
    }

    fn read(&self, raw: &RawGroup) -> Result<GroupMap<K, V>, encoding::Error> {
        let mut map = GroupMap::with_room(self.seed, raw.entries());
        for (key, value) in raw.iter() {
            if map.insert(raw.encoding.read(key)?, raw.encoding.read(value)?).is_some() {
                return Err("two keys are equal after decoding".into());
            }
        }
        Ok(map)
    }

    /// Encodes a group with the first encoding that reads it back unchanged.
    ///
    /// Some types deliberately change when they are read, for example through `skip_deserializing`. For those, uses the
    /// last encoding that can read them at all.
    fn write(&self, group: KeyGroup) -> Result<RawGroup, encoding::Error> {
        let entries = || self.existing(group).into_iter().flat_map(GroupMap::iter);
        if self.primitive
            && let Ok(raw) = RawGroup::of(Encoding::Postcard, entries())
        {
            return Ok(raw);
        }
        let original = fingerprint(entries())?;
        let mut fallback = Err("no encoding fits".into());
        for encoding in Encoding::ALL {
            let attempt = RawGroup::of(encoding, entries()).and_then(|raw| Ok((self.read(&raw)?, raw)));
            match attempt {
                Ok((copy, raw)) if fingerprint(copy.iter()).is_ok_and(|copy| copy == original) => return Ok(raw),
                // Postcard has no field names, so a difference may mean that it read the wrong field.
                Ok(_) if encoding == Encoding::Postcard => {}
                Ok((_, raw)) => fallback = Ok(raw),
                Err(error) => fallback = fallback.or(Err(error)),
            }
        }
        fallback
    }

    pub(super) fn put(&mut self, group: KeyGroup, entries: GroupMap<K, V>) {
        *self.group(group) = entries;
    }
}

impl<K: StateKey, V: StateValue> Erased for Table<K, V> {
    fn name(&self) -> &str {
        &self.name
    }

    fn entries(&self) -> usize {
        self.groups.iter().map(GroupMap::len).sum::<usize>() + self.unkeyed.len()
    }

    fn wants_warming(&self) -> bool {
        let sample = self.groups.get(self.groups.len() / 2).map_or(0, GroupMap::len);
        TypeId::of::<K>() == TypeId::of::<String>() && sample * self.groups.len() >= CACHED_ENTRIES
    }

    /// A lookup waits for three dependent reads from main memory. These short loops wait for many keys at once.
    fn warm(&self, keys: &[(KeyGroup, &str)]) {
        let mut found = Vec::with_capacity(keys.len());
        found.extend(keys.iter().filter_map(|(group, key)| self.existing(*group)?.guess(key)));
        let texts = found.into_iter().filter_map(|key| (key as &dyn Any).downcast_ref::<String>());
        let ends = texts.map(|text| text.bytes().next().unwrap_or(0) ^ text.bytes().next_back().unwrap_or(0));
        std::hint::black_box(ends.fold(0, |bits, byte| bits ^ byte));
    }

    fn held_groups(&self) -> Vec<KeyGroup> {
        let numbers = (self.base as u16..KeyGroup::NONE.get()).map(KeyGroup::new);
        let all = numbers.zip(&self.groups).chain(std::iter::once((KeyGroup::NONE, &self.unkeyed)));
        all.filter(|(_, map)| !map.is_empty()).map(|(group, _)| group).collect()
    }

    fn drop_group(&mut self, group: KeyGroup) {
        if self.existing(group).is_some() {
            self.put(group, GroupMap::new(self.seed));
        }
    }

    fn encode(&self, group: KeyGroup) -> Result<RawGroup, StateError> {
        self.write(group).map_err(|source| StateError::Encode { table: self.name.clone(), source })
    }

    fn decode_erased(&self, raw: &RawGroup) -> Result<Box<dyn Any>, StateError> {
        Ok(Box::new(self.decode(raw)?))
    }

    fn put_erased(&mut self, group: KeyGroup, entries: Box<dyn Any>) {
        let entries = entries.downcast().expect("entries are put into the table that decoded them");
        self.put(group, *entries);
    }
}
