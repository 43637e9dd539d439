//! Reads the maps of a checkpoint without a store, from any number of threads.

use squall_types::{KeyGroup, Value};

use super::expiry::{Kind, TIME_BYTES, table_id};
use super::merge::{Source, merge};
use super::ranges::KeyRanges;
use crate::error::Result;
use crate::key::{group_of, table_of, write_key};
use crate::run::{Cursor, Run};
use crate::segment::filter_hash;

/// Receives the place of an entry, and its value in the format of `squall_engine::state::encode_value`. A scan can
/// continue after that place. Returns `false` to stop.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> bool;

/// One map of all tasks of a bolt. It must have no TTL.
pub struct ReadOnlyMap {
    table: u32,
    /// The runs of each task, newest first. The tasks are in the order of their key groups.
    tasks: Vec<Vec<Run>>,
}

impl ReadOnlyMap {
    /// Opens the named map in the runs of a bolt's tasks.
    pub fn new(name: &str, tasks: Vec<Vec<Run>>) -> Self {
        Self::open(table_id(name, Kind::Map), tasks)
    }

    /// Opens the table of a [`ValueState`](crate::ValueState), as a map with one entry for each key.
    pub fn of_values(name: &str, tasks: Vec<Vec<Run>>) -> Self {
        Self::open(table_id(name, Kind::Value), tasks)
    }

    fn open(table: u32, mut tasks: Vec<Vec<Run>>) -> Self {
        for runs in &mut tasks {
            runs.retain(|run| run.may_have(table));
        }
        Self { table, tasks }
    }

    /// Returns the runs of each task that can have entries of the map.
    pub fn runs(&self) -> &[Vec<Run>] {
        &self.tasks
    }

    /// Returns the place that an entry with this key and sort key has.
    pub fn place(&self, group: KeyGroup, key: &[Value], sort: &[u8]) -> Vec<u8> {
        let mut place = Vec::new();
        write_key(&mut place, group.get(), self.table, key);
        place.extend_from_slice(sort);
        place
    }

    /// Visits the entries of one key that come after the place `after`, which is empty at first.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn scan_key(&self, group: KeyGroup, key: &[Value], after: &[u8], visit: Visit<'_>) -> Result {
        let mut partition = Vec::new();
        write_key(&mut partition, group.get(), self.table, key);
        let hash = filter_hash(&partition);

        let mut sources = Vec::new();
        for run in self.tasks.iter().flatten() {
            if run.may_extend(&partition, hash)? {
                sources.push(Source::Run(Cursor::seek(run, after.max(&partition))?));
            }
        }

        merge(&mut sources, &mut |place, value| match value {
            _ if !place.starts_with(&partition) => Ok(false),
            Some(value) if place != after => Ok(visit(place, value.get(TIME_BYTES..).unwrap_or_default())),
            _ => Ok(true),
        })
    }

    /// Visits the entries of all keys that come after the place `after`, which is empty at first.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn scan(&self, after: &[u8], visit: Visit<'_>) -> Result {
        let mut continues = true;

        for runs in &self.tasks {
            let mut sources = Vec::new();
            for run in runs.iter().filter(|run| run.groups.end > group_of(after)) {
                sources.push(Source::Run(Cursor::sequential(run, after)?));
            }

            merge(&mut sources, &mut |place, value| {
                if let Some(value) = value.filter(|_| table_of(place) == self.table && place != after) {
                    continues = visit(place, value.get(TIME_BYTES..).unwrap_or_default());
                }
                Ok(continues)
            })?;
            if !continues {
                break;
            }
        }
        Ok(())
    }

    /// Like [`scan`](Self::scan), for the keys in some ranges. It skips the blocks that have none of them.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn scan_ranges(&self, ranges: &KeyRanges, after: &[u8], visit: Visit<'_>) -> Result {
        for runs in &self.tasks {
            let mut sources = Vec::new();
            for run in runs.iter().filter(|run| run.groups.end > group_of(after)) {
                sources.push(Source::Run(Cursor::seek(run, after)?));
            }

            loop {
                let mut target = None;
                let mut continues = true;
                merge(&mut sources, &mut |place, value| {
                    target = ranges.next_place(self.table, place);
                    if let Some(value) = value.filter(|_| target.is_none() && place != after) {
                        continues = visit(place, value.get(TIME_BYTES..).unwrap_or_default());
                    }
                    Ok(continues && target.is_none())
                })?;
                if !continues {
                    return Ok(());
                }

                let Some(target) = target else { break };
                for source in &mut sources {
                    if let Source::Run(cursor) = source {
                        cursor.skip_to(&target)?;
                    }
                }
            }
        }
        Ok(())
    }
}
