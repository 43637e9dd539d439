//! The index of a table of timers.
//!
//! A timer is an entry with an empty key and value, whose sort key is its time and its own key. Each key group's timers
//! are thus stored in order of time, and only its earliest few are in memory.
//!
//! A new timer reaches the tree only at the next checkpoint, or when many wait. One that fires earlier costs no write.

mod unsaved;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use squall_engine::state::TimeDomain;
use squall_types::Value;

use self::unsaved::{TIMER_BYTES, Unsaved};
use crate::error::{Result, StoredError};
use crate::key::{HEADER, Key, group_of, read_int, read_values, table_of, write_int, write_key, write_values};
use crate::tree::Tree;

/// The number of a group's timers that are loaded at once. Up to twice as many stay in memory.
const BATCH: usize = 16;
/// The most memory for the timers that are not in the tree. It bounds the pause in which a checkpoint writes them.
const MAX_UNSAVED_BYTES: usize = TIMER_BYTES * if cfg!(test) { 12 } else { 32 << 10 };
/// The position of the time in a timer's stored key.
const TIME_AT: usize = HEADER + 1;

/// A timer's time, and its number in the order in which timers were set or loaded.
type Rank = (i64, u64);

/// The earliest timers of one key group.
#[derive(Default)]
struct Group {
    /// In the order of their stored keys.
    timers: VecDeque<(Key, Rank)>,
    /// The timers from this stored key on are only in the tree. `None` if there are no such timers.
    rest: Option<Key>,
    /// The group's entry in [`Queue::next`].
    listed: Option<Rank>,
}

impl Group {
    /// Returns the position of the next timer. Of those in memory with the same time, the oldest fires first.
    fn first(&self) -> Option<usize> {
        let (_, (at, _)) = self.timers.front()?;
        let tied = self.timers.iter().map(|(_, rank)| rank).take_while(|rank| rank.0 == *at);
        tied.enumerate().min_by_key(|(_, rank)| **rank).map(|(position, _)| position)
    }

    fn search(&self, key: &[u8]) -> std::result::Result<usize, usize> {
        self.timers.binary_search_by(|(own, _)| own.as_slice().cmp(key))
    }
}

pub(crate) struct Queue {
    pub table: u32,
    pub domain: TimeDomain,
    groups: BTreeMap<u16, Group>,
    /// The next timer of each group.
    next: BTreeSet<(Rank, u16)>,
    /// Whether `groups` has every group with timers.
    is_loaded: bool,
    /// The groups whose next timer must be read from the tree.
    stale: Vec<u16>,
    sequence: u64,
    key: Vec<u8>,
    seed: u64,
    /// These may repeat timers of the tree. Among equal times the tree's fire first, and remove their copy.
    unsaved: Unsaved,
}

impl Queue {
    pub fn new(table: u32, domain: TimeDomain, seed: u64) -> Self {
        let ((groups, next, stale, key), unsaved) = (Default::default(), Unsaved::new(seed));
        Self { table, domain, groups, next, is_loaded: false, stale, sequence: 0, key, seed, unsaved }
    }

    /// Returns the memory of the timers that are not in the tree.
    pub fn memory_bytes(&self) -> usize {
        self.unsaved.memory_bytes()
    }

    /// Returns the key group of each timer that is not in the tree.
    pub fn unsaved_groups(&self) -> impl Iterator<Item = u16> {
        self.unsaved.keys().map(group_of)
    }

    /// Forgets the timers that were read from the tree, because it has changed. The unsaved ones stay: a conversion of
    /// older state sets them before the runs are restored.
    pub fn reset(&mut self) {
        let unsaved = std::mem::replace(&mut self.unsaved, Unsaved::new(self.seed));
        *self = Self { unsaved, ..Self::new(self.table, self.domain, self.seed) };
    }

    /// Forgets one group, because its entries in the tree change. All timers must have been [saved](Self::save).
    pub fn reset_group(&mut self, number: u16) {
        write_key(&mut self.key, number, self.table, &[]);
        let group = self.groups.entry(number).or_default();
        group.timers.clear();
        group.rest = Some(Key::from(&self.key[..]));
        self.relist(number);
    }

    /// Finds the groups that have timers.
    fn load(&mut self, tree: &Tree) -> Result {
        let mut next = (!self.is_loaded && tree.may_have(self.table)).then_some(0);
        if next.is_some() {
            tree.prefetch_table(self.table);
        }
        while let Some(group) = next.take() {
            write_key(&mut self.key, group, self.table, &[]);
            let mut found = None;
            tree.scan(&self.key, None, &mut |key, _| {
                found = Some((group_of(key), table_of(key)));
                Ok(false)
            })?;
            let Some((group, table)) = found else { break };
            if table == self.table {
                self.reset_group(group);
            }
            next = group.checked_add(u16::from(table >= self.table));
        }
        self.is_loaded = true;
        Ok(())
    }

    /// Updates a group's entry in `next`.
    fn relist(&mut self, number: u16) {
        let Some(group) = self.groups.get_mut(&number) else { return };
        let rank = group.first().map(|position| group.timers[position].1);
        if rank != group.listed {
            std::mem::replace(&mut group.listed, rank).into_iter().for_each(|old| _ = self.next.remove(&(old, number)));
            self.next.extend(rank.map(|rank| (rank, number)));
        }
        if rank.is_none() && group.rest.is_some() && self.stale.last() != Some(&number) {
            self.stale.push(number);
        }
    }

    /// Loads the next timers of a group that has none in memory.
    fn refill(&mut self, tree: &Tree, number: u16) -> Result {
        let Some(group) = self.groups.get_mut(&number).filter(|group| group.timers.is_empty()) else { return Ok(()) };
        let Some(from) = &group.rest else { return Ok(()) };
        let (mut timers, mut rest) = (VecDeque::new(), None);
        tree.scan(from, Some(&from[..TIME_AT]), &mut |key, value| {
            if !key.starts_with(&from[..TIME_AT]) {
                return Ok(false);
            }
            if timers.len() == BATCH {
                rest = Some(Key::from(key));
            } else if value.is_some() {
                self.sequence += 1;
                let at = read_int(&key[TIME_AT..]).ok_or_else(StoredError::damaged)?;
                timers.push_back((Key::from(key), (at, self.sequence)));
            }
            Ok(rest.is_none())
        })?;
        (group.timers, group.rest) = (timers, rest);
        self.relist(number);
        Ok(())
    }

    /// Sets or cancels a timer.
    pub fn change(&mut self, tree: &mut Tree, number: u16, key: &[Value], at: i64, is_set: bool) -> Result {
        self.load(tree)?;
        write_key(&mut self.key, number, self.table, &[]);
        write_int(&mut self.key, at);
        write_values(&mut self.key, key);
        if !is_set {
            self.unsaved.remove(&self.key);
            return self.write(tree, number, at, false);
        }
        self.unsaved.insert(&self.key, at);
        let limit = MAX_UNSAVED_BYTES.min(tree.pool.cache_bytes() / 4);
        if self.unsaved.memory_bytes() > limit { self.save(tree) } else { Ok(()) }
    }

    /// Writes all timers to the tree.
    pub fn save(&mut self, tree: &mut Tree) -> Result {
        if self.unsaved.first_time().is_some() {
            self.load(tree)?;
        }
        while let Some((at, key)) = self.unsaved.first() {
            self.key.clear();
            self.key.extend_from_slice(key);
            self.write(tree, group_of(&self.key), at, true)?;
            self.unsaved.remove_first();
        }
        self.unsaved = Unsaved::new(self.seed);
        Ok(())
    }

    /// Adds the timer in `self.key` to the tree, or removes it.
    fn write(&mut self, tree: &mut Tree, number: u16, at: i64, is_set: bool) -> Result {
        let (key, group) = (self.key.as_slice(), self.groups.entry(number).or_default());
        if group.rest.as_ref().is_some_and(|rest| rest.as_slice() <= key) {
            return tree.put(key, is_set.then_some(&[]), 0);
        }
        match group.search(key) {
            Err(position) if is_set => {
                tree.put(key, Some(&[]), 0)?;
                self.sequence += 1;
                group.timers.insert(position, (Key::from(key), (at, self.sequence)));
                if group.timers.len() > 2 * BATCH {
                    group.rest = group.timers.pop_back().map(|(key, _)| key);
                }
            }
            Ok(position) if !is_set => {
                tree.put(key, None, 0)?;
                group.timers.remove(position);
            }
            _ => return Ok(()),
        }
        self.relist(number);
        Ok(())
    }

    /// Returns the time of the earliest timer.
    #[inline]
    pub fn peek(&mut self, tree: &Tree) -> Result<Option<i64>> {
        if !self.is_loaded {
            self.load(tree)?;
        }
        while let Some(&group) = self.stale.last() {
            self.refill(tree, group)?;
            self.stale.pop();
        }
        let (saved, unsaved) = (self.next.first().map(|((at, _), _)| *at), self.unsaved.first_time());
        Ok(saved.zip(unsaved).map(|(a, b)| a.min(b)).or(saved).or(unsaved))
    }

    /// Removes the timer that [`peek`](Self::peek) found, and returns its group and key.
    pub fn pop(&mut self, tree: &mut Tree) -> Result<Option<(u16, Vec<Value>)>> {
        let saved = self.next.first().copied();
        if let Some((at, stored)) = self.unsaved.first()
            && saved.is_none_or(|((saved_at, _), _)| at < saved_at)
        {
            let popped = (group_of(stored), read_values(&stored[TIME_AT + 8..]).ok_or_else(StoredError::damaged)?);
            self.unsaved.remove_first();
            return Ok(Some(popped));
        }
        let Some((_, number)) = saved else { return Ok(None) };
        let group = self.groups.entry(number).or_default();
        let Some(position) = group.first() else { return Ok(None) };
        let stored = &group.timers[position].0;
        let key = read_values(&stored[TIME_AT + 8..]).ok_or_else(StoredError::damaged)?;
        tree.put(stored, None, 0)?;
        self.unsaved.remove(stored);
        group.timers.remove(position);
        self.relist(number);
        Ok(Some((number, key)))
    }
}
