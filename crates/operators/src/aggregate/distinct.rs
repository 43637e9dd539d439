//! The values of a combiner's calls of `count(DISTINCT ...)`, for all its groups.
//!
//! Queries often count one column with several filters. Such calls form a *family*, whose values are stored once, each
//! with a bit for every call that has had it.

use std::hash::BuildHasher as _;

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::Value;
use squall_sql::physical::Item;

use crate::transform::Row;

/// A call has one bit of [`Entry::calls`].
const MAX_FAMILY: usize = u16::BITS as usize;
/// Ends a list of entries.
const NONE: u32 = u32::MAX;

/// Calls whose arguments in one row are equal, except for those that are null.
struct Family {
    /// The input column that they count, if they count one.
    source: Option<usize>,
    /// The column of each call's argument.
    arguments: Vec<usize>,
}

impl Family {
    /// Returns a row's value, and a bit for each call that counts it.
    #[inline]
    fn read<'a>(&self, row: Row<'a>) -> (&'a Value, u16) {
        let mut calls = 0_u16;
        for (bit, column) in self.arguments.iter().enumerate() {
            calls |= u16::from(!row.get(*column).is_null()) << bit;
        }

        let first = self.arguments.get(calls.trailing_zeros() as usize);
        (first.map_or(&Value::Null, |column| row.get(*column)), calls)
    }
}

/// A value in a list, which belongs to one group and one family.
struct Entry {
    value: Value,
    list: u32,
    /// The previous entry of the list.
    previous: u32,
    calls: u16,
}

pub(super) struct DistinctValues {
    families: Vec<Family>,
    hasher: DefaultHashBuilder,
    /// Positions in `entries`, by list and value.
    index: HashTable<u32>,
    entries: Vec<Entry>,
    /// The last entry of each list. A group's lists are adjacent.
    lasts: Vec<u32>,
    bytes: usize,
}

impl DistinctValues {
    /// `arguments` are the positions of the calls' arguments among the `items`.
    pub fn new(arguments: &[usize], items: &[Item]) -> Self {
        let mut families = Vec::<Family>::new();
        for argument in arguments {
            let source = match &items[*argument] {
                Item::Filtered(_, item) => item.as_column(),
                item => item.as_column(),
            };

            let has_room =
                |it: &&mut Family| source.is_some() && it.source == source && it.arguments.len() < MAX_FAMILY;
            match families.iter_mut().find(has_room) {
                Some(family) => family.arguments.push(*argument),
                None => families.push(Family { source, arguments: vec![*argument] }),
            }
        }

        Self {
            families,
            hasher: DefaultHashBuilder::default(),
            index: HashTable::new(),
            entries: Vec::new(),
            lasts: Vec::new(),
            bytes: 0,
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns `false` if a row has a nested value. In a list of values, that could be too deep to send.
    #[inline]
    pub fn accepts(&self, row: Row<'_>) -> bool {
        self.families.iter().all(|family| !matches!(family.read(row).0, Value::List(_) | Value::Map(_)))
    }

    /// Adds the values of a row. Groups must first occur in the order of their numbers.
    #[inline]
    pub fn add(&mut self, group: usize, row: Row<'_>) {
        let first_list = group * self.families.len();
        if first_list == self.lasts.len() {
            self.lasts.resize(first_list + self.families.len(), NONE);
        }

        for (family, list) in self.families.iter().zip(first_list as u32..) {
            let (value, calls) = family.read(row);
            if calls == 0 {
                continue;
            }

            let hash = self.hasher.hash_one((list, value));
            let is_match = |at: &u32| {
                let entry = &self.entries[*at as usize];
                entry.list == list && entry.value == *value
            };
            if let Some(at) = self.index.find(hash, is_match) {
                self.entries[*at as usize].calls |= calls;
                continue;
            }

            let at = self.entries.len() as u32;
            let previous = std::mem::replace(&mut self.lasts[list as usize], at);
            self.entries.push(Entry { value: value.clone(), list, previous, calls });
            self.bytes += size_of::<Entry>() + value.payload_bytes();
            self.index.insert_unique(hash, at, |at| {
                let entry = &self.entries[*at as usize];
                self.hasher.hash_one((entry.list, &entry.value))
            });
        }
    }

    /// Replaces each call's argument in `row` with the list of its values in a group.
    pub fn write(&self, group: usize, row: &mut [Value]) {
        let mut entries = Vec::new();
        let mut values = Vec::new();

        for (family, last) in self.families.iter().zip(&self.lasts[group * self.families.len()..]) {
            entries.clear();
            let mut at = *last;
            while let Some(entry) = self.entries.get(at as usize) {
                entries.push(entry);
                at = entry.previous;
            }

            for (bit, column) in family.arguments.iter().enumerate() {
                let own = entries.iter().rev().filter(|entry| entry.calls >> bit & 1 == 1);
                values.extend(own.map(|entry| entry.value.clone()));
                row[*column] = Value::List(values.drain(..).collect());
            }
        }
    }

    /// Removes all values, and keeps the memory.
    pub fn clear(&mut self) {
        self.index.clear();
        self.entries.clear();
        self.lasts.clear();
        self.bytes = 0;
    }
}
