//! The values of a combiner's calls of `count(DISTINCT ...)`, for all its groups.
//!
//! Queries often count one column with several filters. Such calls form a *family*, whose values are stored once, each
//! with a bit for every call that has had it.

use std::hash::BuildHasher as _;
use std::iter::once;

use hashbrown::{DefaultHashBuilder, HashTable};
use smallvec::SmallVec;
use squall::Value;
use squall_sql::physical::Item;
use squall_types::vector::Block;

use crate::keys::Keys;

/// A call has one bit of [`Entry::calls`].
const MAX_FAMILY: usize = u16::BITS as usize;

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
    fn read<'a>(&self, row: impl Fn(usize) -> &'a Value) -> (&'a Value, u16) {
        let mut calls = 0_u16;
        for (bit, column) in self.arguments.iter().enumerate() {
            calls |= u16::from(!row(*column).is_null()) << bit;
        }

        let first = self.arguments.get(calls.trailing_zeros() as usize);
        (first.map_or(&Value::Null, |column| row(*column)), calls)
    }
}

/// The value of each family in one row, with the bits of its calls.
pub(super) type Found<'a> = SmallVec<(&'a Value, u16), 4>;

/// A value in a list, which belongs to one group and one family. It is small, so that more fit the CPU's cache.
#[derive(Clone, Copy, Default)]
struct Entry {
    /// An int, or else the value's number in [`DistinctValues::others`].
    number: i64,
    is_int: bool,
    list: u32,
    calls: u16,
}

impl Entry {
    #[inline]
    fn hash(&self, hasher: &DefaultHashBuilder) -> u64 {
        hasher.hash_one((self.number, self.list))
    }
}

pub(super) struct DistinctValues {
    families: Vec<Family>,
    hasher: DefaultHashBuilder,
    entries: HashTable<Entry>,
    /// The values that are not ints.
    others: Keys,
    /// The length of each list. A group's lists are adjacent.
    lengths: Vec<u32>,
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
            entries: HashTable::new(),
            others: Keys::default(),
            lengths: Vec::new(),
        }
    }

    /// Returns the number of values in all lists.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn bytes(&self) -> usize {
        self.entries.len() * size_of::<Entry>() + self.others.bytes()
    }

    /// Returns the values of a row, or `None` if one is nested. In a list of values, that could be too deep to send.
    #[inline]
    pub fn read<'a>(&self, row: impl Fn(usize) -> &'a Value) -> Option<Found<'a>> {
        let mut found = Found::new();
        for family in &self.families {
            match family.read(&row) {
                (Value::List(_) | Value::Map(_), _) => return None,
                value => found.push(value),
            }
        }
        Some(found)
    }

    /// Adds the values of a row. Groups must first occur in the order of their numbers.
    #[inline]
    pub fn add(&mut self, group: usize, found: &Found<'_>) {
        let first_list = group * self.families.len();
        if first_list == self.lengths.len() {
            self.lengths.resize(first_list + self.families.len(), 0);
        }

        for (&(value, calls), list) in found.iter().zip(first_list as u32..) {
            self.insert(list, value, calls);
        }
    }

    /// Returns `false` if [`read`](Self::read) would refuse a row of a block.
    pub fn accepts(&self, block: &Block) -> bool {
        let mut arguments = self.families.iter().flat_map(|family| &family.arguments);
        arguments.all(|column| block.columns()[*column].all_untyped(|it| !matches!(it, Value::List(_) | Value::Map(_))))
    }

    /// Adds the values of each row of a block to its group.
    pub fn add_block(&mut self, groups: &[u32], block: &Block) {
        let families = self.families.len();
        if families == 0 {
            return;
        }

        let lists = groups.iter().max().map_or(0, |last| (*last as usize + 1) * families);
        self.lengths.resize(self.lengths.len().max(lists), 0);

        for family in 0..families {
            for (bit, column) in self.families[family].arguments.clone().into_iter().enumerate() {
                block.columns()[column].for_each(|row, value| {
                    self.insert(groups[row] * families as u32 + family as u32, value, 1 << bit);
                });
            }
        }
    }

    #[inline]
    fn insert(&mut self, list: u32, value: &Value, calls: u16) {
        let new = match value {
            Value::Null => return,
            Value::Int(number) => Entry { number: *number, is_int: true, list, calls },
            other => Entry { number: self.others.number(once(other)) as i64, is_int: false, list, calls },
        };

        let hash = new.hash(&self.hasher);
        let is_same = |old: &Entry| old.number == new.number && old.list == list && old.is_int == new.is_int;
        if let Some(old) = self.entries.find_mut(hash, is_same) {
            old.calls |= calls;
        } else {
            self.entries.insert_unique(hash, new, |entry| entry.hash(&self.hasher));
            self.lengths[list as usize] += 1;
        }
    }

    /// Returns the values by group.
    pub fn lists(&self) -> Lists<'_> {
        let mut starts = vec![0];
        let mut total = 0;
        for length in &self.lengths {
            starts.push(total);
            total += *length as usize;
        }

        // This counting sort moves each start to the end of its list, which is the start of the next.
        let mut entries = vec![Entry::default(); total];
        for entry in &self.entries {
            let next = &mut starts[entry.list as usize + 1];
            entries[*next] = *entry;
            *next += 1;
        }

        Lists { source: self, starts, entries, buffer: Vec::new() }
    }

    /// Removes all values, and keeps the memory.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.others.clear();
        self.lengths.clear();
    }
}

/// The entries of all groups, sorted by their lists.
pub(super) struct Lists<'a> {
    source: &'a DistinctValues,
    /// The start of each list in `entries`, followed by the end of the last.
    starts: Vec<usize>,
    entries: Vec<Entry>,
    buffer: Vec<Entry>,
}

impl Lists<'_> {
    /// Replaces each call's argument in `row` with the list of its values in a group.
    pub fn write(&mut self, group: usize, row: &mut [Value]) {
        let DistinctValues { families, others, .. } = self.source;
        let value = |entry: Entry| {
            if entry.is_int { Value::Int(entry.number) } else { others.get(entry.number as usize)[0].clone() }
        };

        for (family, list) in families.iter().zip(group * families.len()..) {
            let entries = &self.entries[self.starts[list]..self.starts[list + 1]];

            for (bit, column) in family.arguments.iter().enumerate() {
                // A list whose length is known is built in place.
                self.buffer.extend(entries.iter().filter(|entry| entry.calls >> bit & 1 == 1));
                row[*column] = Value::List(self.buffer.drain(..).map(value).collect());
            }
        }
    }
}
