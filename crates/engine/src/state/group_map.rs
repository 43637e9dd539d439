//! The entries of one state table in one key group, and the traits of their keys and values.

use std::borrow::Borrow;
use std::fmt;
use std::hash::{BuildHasher, Hash};

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A key of keyed state. Implemented for every type that meets the bounds.
pub trait StateKey: Eq + Hash + Clone + Serialize + DeserializeOwned + Send + 'static {}
impl<K: Eq + Hash + Clone + Serialize + DeserializeOwned + Send + 'static> StateKey for K {}

/// A value of keyed state. Implemented for every type that meets the bounds.
pub trait StateValue: Serialize + DeserializeOwned + Send + 'static {}
impl<V: Serialize + DeserializeOwned + Send + 'static> StateValue for V {}

/// A borrowed form of the key `K` that converts to an owned one, such as `str` for `String`. Implemented for every
/// type that meets the bounds.
pub trait Key<K>: Eq + Hash {
    /// Returns an equal owned key.
    fn to_key(&self) -> K;
}

impl<K: Borrow<Q> + From<Q::Owned>, Q: ToOwned + Eq + Hash + ?Sized> Key<K> for Q {
    fn to_key(&self) -> K {
        self.to_owned().into()
    }
}

/// The entries of one table in one key group. Iteration order depends only on the store's seed and the operations
/// applied.
///
/// With about a thousand key groups, many hold only one key. The first entry is therefore stored inline and needs no
/// hashing or table allocation.
pub struct GroupMap<K, V> {
    first: Option<(K, V)>,
    /// All entries except the first.
    others: HashTable<(K, V)>,
    hasher: FixedState,
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for GroupMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.first.iter().chain(&self.others).map(|(key, value)| (key, value))).finish()
    }
}

impl<K: Eq + Hash, V> GroupMap<K, V> {
    pub(super) fn new(seed: u64) -> Self {
        Self::with_room(seed, 0)
    }

    /// Creates a map with capacity for `entries`.
    pub(super) fn with_room(seed: u64, entries: usize) -> Self {
        let others = HashTable::with_capacity(entries.saturating_sub(1));
        Self { first: None, others, hasher: FixedState::with_seed(seed) }
    }

    /// Returns the key that is probably equal to `key`, without reading it.
    #[inline]
    pub(super) fn guess(&self, key: &str) -> Option<&K> {
        self.others.find(self.hasher.hash_one(key), |_| true).map(|(own, _)| own)
    }

    /// Returns the value for a key.
    #[inline]
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match &self.first {
            Some((own, value)) if own.borrow() == key => Some(value),
            _ if self.others.is_empty() => None,
            _ => self.others.find(self.hasher.hash_one(key), |(own, _)| own.borrow() == key).map(|(_, value)| value),
        }
    }

    /// Returns a mutable reference to the value for a key.
    #[inline]
    pub fn get_mut<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        match &mut self.first {
            Some((own, value)) if (*own).borrow() == key => Some(value),
            _ if self.others.is_empty() => None,
            _ => {
                let hash = self.hasher.hash_one(key);
                self.others.find_mut(hash, |(own, _)| own.borrow() == key).map(|(_, value)| value)
            }
        }
    }

    /// Returns the value for a key, inserting `value()` if it is missing. The key is cloned only on insertion.
    #[inline]
    pub fn get_or_insert_with<Q: Key<K> + ?Sized>(&mut self, key: &Q, value: impl FnOnce() -> V) -> &mut V
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return &mut self.first.insert((key.to_key(), value())).1;
        }
        // In a large group, the key is rarely the first, so that is compared last.
        let is_small = self.others.len() < 4;
        let is_first = |first: &Option<(K, V)>| first.as_ref().is_some_and(|(own, _)| own.borrow() == key);
        if !(is_small && is_first(&self.first)) {
            let hash = self.hasher.hash_one(key);
            match self.others.find_entry(hash, |(own, _)| own.borrow() == key) {
                Ok(entry) => return &mut entry.into_mut().1,
                Err(absent) if is_small || !is_first(&self.first) => {
                    let (entry, others) = ((key.to_key(), value()), absent.into_table());
                    return &mut others.insert_unique(hash, entry, |(own, _)| self.hasher.hash_one(own)).into_mut().1;
                }
                Err(_) => {}
            }
        }
        &mut self.first.as_mut().expect("the first entry has the key").1
    }

    /// Returns the value for a key, inserting the default if it is missing.
    #[inline]
    pub fn get_or_default<Q: Key<K> + ?Sized>(&mut self, key: &Q) -> &mut V
    where
        K: Borrow<Q>,
        V: Default,
    {
        self.get_or_insert_with(key, V::default)
    }

    /// Inserts a value and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        if self.is_empty() {
            self.first = Some((key, value));
            return None;
        }
        if let Some((_, own)) = self.first.as_mut().filter(|(own, _)| *own == key) {
            return Some(std::mem::replace(own, value));
        }
        let hash = self.hasher.hash_one(&key);
        match self.others.find_entry(hash, |(own, _)| *own == key) {
            Ok(entry) => Some(std::mem::replace(&mut entry.into_mut().1, value)),
            Err(absent) => {
                absent.into_table().insert_unique(hash, (key, value), |(own, _)| self.hasher.hash_one(own));
                None
            }
        }
    }

    /// Removes a key and returns its value.
    pub fn remove<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        if let Some((_, value)) = self.first.take_if(|(own, _)| (*own).borrow() == key) {
            return Some(value);
        }
        let hash = self.hasher.hash_one(key);
        let entry = self.others.find_entry(hash, |(own, _)| own.borrow() == key).ok()?;
        Some(entry.remove().0.1)
    }

    /// Returns the number of entries.
    #[inline]
    pub fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.others.len()
    }

    /// Returns `true` if the map has no entries.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.first.is_none() && self.others.is_empty()
    }

    /// Iterates over the entries.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.first.iter().chain(&self.others).map(|(key, value)| (key, value))
    }

    /// Iterates over the entries with mutable values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.first.iter_mut().chain(&mut self.others).map(|(key, value)| (&*key, value))
    }

    /// Retains only the entries for which `keep` returns `true`.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.first.take_if(|(key, value)| !keep(key, value));
        self.others.retain(|(key, value)| keep(key, value));
    }
}
