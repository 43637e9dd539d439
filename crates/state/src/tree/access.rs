//! Reads and writes the entries of a tree.

use std::time::Instant;

use super::Tree;
use super::buffer::{Change, Older};
use super::expiry::Kind;
use super::merge::{Source, Visit, merge};
use crate::error::Result;
use crate::key::{partition_of, read_slice, table_of, write_slice};
use crate::run::{Cursor, Run};
use crate::segment::filter_hash;

/// The first scan of a partition copies it to the write buffer if it has at most about one block.
const SMALL_PARTITION_BYTES: usize = 2 << 10;
/// After this many more scans, a larger one is copied too.
const FREQUENT_SCANS: u8 = if cfg!(test) { 2 } else { 16 };
const LARGE_PARTITION_BYTES: usize = 64 << 10;

impl Tree {
    /// Calls `found` with a key's value, if it has one. The value may have expired.
    pub fn get(&self, key: &[u8], found: &mut dyn FnMut(&[u8]) -> Result) -> Result {
        self.find(key, &mut [], found)
    }

    /// Like [`get`](Self::get), for ascending sort keys of one partition. Neighbours share the read of a block. `found`
    /// also gets the position of the sort key.
    pub fn get_ascending<'a>(
        &self,
        partition: &[u8],
        sorts: impl ExactSizeIterator<Item = &'a [u8]>,
        found: &mut dyn FnMut(usize, &[u8]) -> Result,
    ) -> Result {
        let mut cursors = Vec::new();
        cursors.resize_with(if sorts.len() > 1 { self.runs.len() } else { 0 }, || None);

        let mut key = partition.to_vec();
        for (position, sort) in sorts.enumerate() {
            key.truncate(partition.len());
            key.extend_from_slice(sort);
            self.find(&key, &mut cursors, &mut |value| found(position, value))?;
        }
        Ok(())
    }

    /// Looks up a key. `cursors` keeps the place in each of the first runs for a greater key.
    #[inline]
    fn find<'a>(
        &'a self,
        key: &[u8],
        cursors: &mut [Option<Cursor<'a>>],
        found: &mut dyn FnMut(&[u8]) -> Result,
    ) -> Result {
        self.reads.update(|reads| reads + 1);
        if let Some(value) = self.buffers().find_map(|buffer| buffer.get(key)) {
            return value.map_or(Ok(()), found);
        }
        let (hash, mut has_read_disk) = (self.warm_filters(key), false);
        for (number, run) in self.runs.iter().enumerate() {
            if !run.may_contain(key, hash)? {
                continue;
            }

            let mut single = None;
            let cursor = match cursors.get_mut(number).unwrap_or(&mut single) {
                Some(cursor) => {
                    cursor.skip_to(key)?;
                    cursor
                }
                place => place.insert(self.seek(run, key)?),
            };
            if std::mem::take(&mut cursor.has_read_disk) && !std::mem::replace(&mut has_read_disk, true) {
                self.disk_reads.update(|reads| reads + 1);
            }
            if cursor.key() == Some(key) {
                return cursor.value().map_or(Ok(()), found);
            }
        }
        Ok(())
    }

    /// Returns a cursor at the first entry from a key on, and records how long reading a file took.
    fn seek<'a>(&self, run: &'a Run, from: &[u8]) -> Result<Cursor<'a>> {
        let began = run.segments.first().filter(|segment| segment.is_on_disk()).map(|_| Instant::now());
        let cursor = Cursor::seek(run, from)?;
        began.into_iter().for_each(|began| self.waits.record(began.elapsed()));
        Ok(cursor)
    }

    /// Visits the entries and tombstones from `from` on, until `visit` returns `false`. If the `partition` of a map or
    /// of timers is given, only the keys that extend it are reliable, and the scan is much cheaper.
    pub fn scan(&self, from: &[u8], partition: Option<&[u8]>, visit: Visit<'_>) -> Result {
        self.reads.update(|reads| reads + 1);
        let (mut sources, mut runs) = (Vec::new(), self.runs.as_slice());
        for buffer in self.buffers() {
            let Some(partition) = partition else {
                sources.extend(Source::changes(buffer, from));
                continue;
            };
            let Some((entries, older)) = buffer.partition(partition, from) else { continue };
            if older.is_covered() && sources.is_empty() {
                for (key, value) in entries {
                    if !visit(key, value)? {
                        break;
                    }
                }
                return Ok(());
            }
            sources.extend(Source::buffered(entries));
            if older.is_covered() {
                runs = &[];
                break;
            }
        }
        let partition = partition.map(|partition| (partition, filter_hash(partition)));
        for run in runs {
            if partition.map_or(Ok(true), |(key, hash)| run.may_extend(key, hash))? {
                sources.push(Source::Run(self.seek(run, from)?));
            }
        }
        merge(&mut sources, visit)?;
        let has_read_disk = sources.iter().any(|source| matches!(source, Source::Run(it) if it.has_read_disk));
        self.disk_reads.update(|reads| reads + u64::from(has_read_disk));
        Ok(())
    }

    /// Prepares for lookups in a map's partition. If the older levels lack it, the lookups end in the write buffer.
    pub fn prepare_get(&mut self, partition: &[u8]) -> Result {
        self.make_room()?;
        self.probe(partition).map(drop)
    }

    /// Prepares for a scan of a map's partition, and copies the partition to the write buffer if that is worthwhile.
    pub fn prepare_scan(&mut self, partition: &[u8]) -> Result {
        self.make_room()?;
        if let Older::Present { scans } = self.probe(partition)? {
            let most = match scans {
                0 => SMALL_PARTITION_BYTES,
                FREQUENT_SCANS => LARGE_PARTITION_BYTES,
                _ => 0,
            };
            let is_copied = most > 0 && self.copy(partition, most.min(self.pool.buffer_bytes() / 4))?;
            let older = if is_copied { Older::Copied } else { Older::Present { scans: scans.saturating_add(1) } };
            self.buffer.set_older(partition, older);
        }
        Ok(())
    }

    /// Returns the state of a partition in the older levels. Their filters are read once for each write buffer.
    fn probe(&mut self, partition: &[u8]) -> Result<Older> {
        let mut older = self.buffer.older(partition);
        if older == Older::Unknown {
            older = if self.may_have_older(partition)? { Older::Present { scans: 0 } } else { Older::Absent };
            self.buffer.set_older(partition, older);
        }
        Ok(older)
    }

    fn may_have_older(&self, partition: &[u8]) -> Result<bool> {
        for (mut entries, older) in self.frozen.iter().filter_map(|it| it.buffer.partition(partition, partition)) {
            let has_entries = entries.next().is_some();
            if has_entries || older.is_covered() {
                return Ok(has_entries);
            }
        }
        let hash = self.warm_filters(partition);
        for run in &self.runs {
            if run.may_extend(partition, hash)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Copies a partition to the write buffer. Returns `false`, and copies nothing, if it has more than `most` bytes.
    fn copy(&mut self, partition: &[u8], most: usize) -> Result<bool> {
        let (mut entries, mut bytes) = (Vec::with_capacity(most.min(SMALL_PARTITION_BYTES)), 0);
        self.scan(partition, Some(partition), &mut |key, value| {
            if !key.starts_with(partition) {
                return Ok(false);
            }
            bytes += key.len() + value.map_or(0, <[u8]>::len);
            if let Some(value) = value.filter(|_| bytes <= most) {
                write_slice(&mut entries, key);
                write_slice(&mut entries, value);
            }
            Ok(bytes <= most)
        })?;
        let mut rest = if bytes <= most { entries.as_slice() } else { &[] };
        while let Some((key, value)) = read_slice(&mut rest).zip(read_slice(&mut rest)) {
            self.buffer.write(key, Change::Copy(value));
        }
        Ok(bytes <= most)
    }

    /// Writes an entry of a map, and counts its key if it is new. Nothing has changed if this fails.
    pub fn insert(&mut self, key: &[u8], value: &[u8]) -> Result {
        self.make_room()?;
        let mut exists = false;
        if !self.probe(partition_of(key))?.is_covered() {
            self.get(key, &mut |_| {
                exists = true;
                Ok(())
            })?;
        }
        exists |= self.buffer.write(key, Change::Value(value));
        self.buffer.keys += i64::from(!exists);
        Ok(())
    }

    /// Writes a value, or removes the key. `added` is the change in the number of keys.
    ///
    /// Nothing has changed if this fails.
    pub fn put(&mut self, key: &[u8], value: Option<&[u8]>, added: i64) -> Result {
        self.make_room()?;
        let change = match value {
            Some(value) => Change::Value(value),
            None if self.needs_tombstone(key).unwrap_or(true) => Change::Tombstone,
            None => Change::Erase,
        };
        self.buffer.write(key, change);
        self.buffer.keys += added;
        Ok(())
    }

    /// Returns `false` if no older level has a value for a key that is being removed.
    fn needs_tombstone(&mut self, key: &[u8]) -> Result<bool> {
        // A probe does not see the values in a batch.
        if !Kind::Value.is_of(table_of(key)) && self.probe(partition_of(key))? == Older::Absent {
            return Ok(false);
        }
        // A key that the buffer lacks is almost always in an older level, so the filters are not read.
        if self.buffer.get(key).is_none() {
            return Ok(true);
        }
        if let Some(value) = self.frozen.iter().find_map(|frozen| frozen.buffer.get(key)) {
            return Ok(value.is_some());
        }
        let hash = filter_hash(key);
        Ok(self.runs.iter().any(|run| run.may_contain(key, hash).unwrap_or(true)))
    }
}
