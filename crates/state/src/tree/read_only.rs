//! Reads the maps of a checkpoint without a store, from any number of threads.

use squall_types::{KeyGroup, Value};

use super::expiry::{Kind, TIME_BYTES, table_id};
use super::merge::{Source, merge};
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
    pub fn new(name: &str, mut tasks: Vec<Vec<Run>>) -> Self {
        let table = table_id(name, Kind::Map);
        for runs in &mut tasks {
            runs.retain(|run| run.may_have(table));
        }
        Self { table, tasks }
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
}
