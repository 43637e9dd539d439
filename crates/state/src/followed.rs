//! Reads the values that another version of a task has saved, and their changes between two of its checkpoints.
//!
//! A key that only shared runs have is the same in both checkpoints. A comparison therefore reads only the other runs,
//! and its cost depends on the changes and the merges in between.

use std::ops::Range;

use squall_engine::state::StateValue;
use squall_types::Value;

use crate::cache::decode;
use crate::error::{Result, StoredError};
use crate::key::{header, key_of, write_key};
use crate::run::{Cursor, Run};
use crate::segment::filter_hash;
use crate::store::{Scope, keyed};
use crate::tree::scan_runs;
use crate::value::ValueState;

/// A page ends once it has this many changes.
const PAGE_CHANGES: usize = if cfg!(test) { 7 } else { 1_024 };

/// The runs of two checkpoints, each newest first.
pub struct Followed {
    before: Vec<Run>,
    after: Vec<Run>,
    /// The key groups whose changes the task has yet to process.
    pub groups: Range<u16>,
}

/// A key whose value differs between the two checkpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed<V> {
    /// The key.
    pub key: Vec<Value>,
    /// The value in the earlier checkpoint.
    pub before: Option<V>,
    /// The value in the later one.
    pub after: Option<V>,
}

impl Followed {
    /// Pairs two checkpoints. Without an earlier one, all values of the later count as added.
    pub fn new(before: Vec<Run>, after: Vec<Run>, groups: Range<u16>) -> Self {
        Self { before, after, groups }
    }

    /// Returns the runs that have entries of a key group in only one of the checkpoints.
    fn unshared(&self, group: u16) -> Vec<&Run> {
        let mut runs = Vec::new();
        for (own, other) in [(&self.after, &self.before), (&self.before, &self.after)] {
            for run in own.iter().filter(|run| run.groups.contains(&group)) {
                if !other.iter().any(|it| it.groups.contains(&group) && has_same_segments(it, run)) {
                    runs.push(run);
                }
            }
        }
        runs
    }
}

impl Drop for Followed {
    /// The next comparison shares most of the files.
    fn drop(&mut self) {
        for run in self.before.iter().chain(&self.after) {
            for segment in &run.segments {
                segment.keep();
            }
        }
    }
}

fn has_same_segments(one: &Run, other: &Run) -> bool {
    let ids = |run: &Run| Vec::from_iter(run.segments.iter().map(|it| (it.info().bytes, it.info().checksum)));
    one.segments.len() == other.segments.len() && ids(one) == ids(other)
}

/// Looks up ascending keys in the runs of one checkpoint.
struct Reader<'a> {
    runs: &'a [Run],
    cursors: Vec<Option<Cursor<'a>>>,
}

impl<'a> Reader<'a> {
    fn new(runs: &'a [Run]) -> Self {
        Self { runs, cursors: runs.iter().map(|_| None).collect() }
    }

    fn get(&mut self, place: &[u8]) -> Result<Option<&[u8]>> {
        let hash = filter_hash(place);

        for (run, cursor) in self.runs.iter().zip(&mut self.cursors) {
            if !run.may_contain(place, hash)? {
                continue;
            }
            let cursor = match cursor {
                Some(cursor) => cursor,
                None => cursor.insert(Cursor::seek(run, place)?),
            };
            cursor.skip_to(place)?;
            if cursor.key() == Some(place) {
                return Ok(cursor.value());
            }
        }
        Ok(None)
    }
}

impl<V: StateValue> ValueState<V> {
    /// Returns a key's value in the later of the [followed](crate::Store::follow) checkpoints.
    #[doc(hidden)]
    pub fn followed(&self, out: &mut impl Scope, key: &[Value]) -> Result<Option<V>> {
        let (store, group) = keyed(out)?;
        let Some(followed) = &store.followed else { return Ok(None) };
        let table = &store.tables[self.table];

        write_key(&mut store.key, group, table.id, key);
        let mut reader = Reader::new(&followed.after);
        reader.get(&store.key)?.map(|value| decode(&table.name, value)).transpose()
    }

    /// Returns the next page of the current key group's changes between the [followed](crate::Store::follow)
    /// checkpoints, or none at its end. `last` is the last key of the previous page. The table must have no TTL.
    #[doc(hidden)]
    pub fn followed_changes(&self, out: &mut impl Scope, last: Option<&[Value]>) -> Result<Vec<Changed<V>>> {
        let (store, group) = keyed(out)?;
        let Some(followed) = &store.followed else { return Ok(Vec::new()) };
        let table = &store.tables[self.table];

        let prefix = header(group, table.id);
        let mut from = prefix.to_vec();
        if let Some(last) = last {
            write_key(&mut from, group, table.id, last);
        }

        let mut runs = followed.unshared(group);
        runs.retain(|run| run.may_have(table.id));
        let mut earlier = Reader::new(&followed.before);
        let mut later = Reader::new(&followed.after);
        let mut changes = Vec::new();

        scan_runs(&runs, &from, &mut |place, _| {
            if !place.starts_with(&prefix) {
                return Ok(false);
            }
            if last.is_some() && place == from {
                return Ok(true);
            }

            let before = earlier.get(place)?;
            let after = later.get(place)?;
            if before != after {
                changes.push(Changed {
                    key: key_of(place).ok_or_else(StoredError::damaged)?,
                    before: before.map(|value| decode(&table.name, value)).transpose()?,
                    after: after.map(|value| decode(&table.name, value)).transpose()?,
                });
            }
            Ok(changes.len() < PAGE_CHANGES)
        })?;
        Ok(changes)
    }
}
