//! Sorted runs, and a cursor over their entries.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use crate::error::{Result, StoredError};
use crate::key::{Key, group_of, read_length, read_slice};
use crate::segment::Segment;

/// An immutable sequence of entries, in ascending order of their keys. It hides the same keys in older runs.
#[derive(Clone)]
pub struct Run {
    /// The entries.
    pub segments: Vec<Arc<Segment>>,
    /// The key groups that count. After a rescale, the segments also hold those of other tasks.
    pub groups: Range<u16>,
    /// The number of keys that the run adds to the older runs. It is an estimate after a rescale.
    pub keys: i64,
}

impl Run {
    pub(crate) fn bytes(&self) -> usize {
        self.segments.iter().map(|segment| segment.info().bytes).sum()
    }

    /// Returns the only segment that can hold `key`.
    fn find(&self, key: &[u8]) -> usize {
        self.segments.partition_point(|segment| segment.start() <= key).saturating_sub(1)
    }

    /// Returns `false` if the run has no entry with this key, which has the filter hash `hash`.
    pub(crate) fn may_contain(&self, key: &[u8], hash: u64) -> bool {
        self.groups.contains(&group_of(key)) && self.segments.get(self.find(key)).is_some_and(|it| it.may_contain(hash))
    }

    /// Returns `false` if no key of the run consists of `partition` and a sort key.
    pub(crate) fn may_extend(&self, partition: &[u8], hash: u64) -> bool {
        let next = || self.segments.get(self.find(partition) + 1);
        self.may_contain(partition, hash) || next().is_some_and(|segment| segment.start().starts_with(partition))
    }
}

/// A position in a run.
pub(crate) struct Cursor<'a> {
    run: &'a Run,
    /// The next block to load.
    segment: usize,
    block: usize,
    data: Cow<'a, [u8]>,
    /// The position of the next entry in `data`.
    next: usize,
    key: Key,
    value: Option<Range<usize>>,
    is_valid: bool,
    pub has_read_disk: bool,
}

impl<'a> Cursor<'a> {
    /// Returns a cursor at the first entry whose key is at least `from`.
    pub fn seek(run: &'a Run, from: &[u8]) -> Result<Self> {
        let first = run.groups.start.to_be_bytes();
        let from = from.max(&first[..]);
        let segment = run.find(from);
        let block = run.segments.get(segment).map_or(0, |segment| segment.find(from));
        let (data, key, value) = Default::default();
        let mut cursor = Self { run, segment, block, data, next: 0, key, value, is_valid: true, has_read_disk: false };
        cursor.advance()?;
        while cursor.is_valid && cursor.key.as_slice() < from {
            cursor.advance()?;
        }
        Ok(cursor)
    }

    /// Returns the current key, or `None` at the end.
    #[inline]
    pub fn key(&self) -> Option<&[u8]> {
        self.is_valid.then_some(&self.key)
    }

    /// Returns the current value, or `None` for a tombstone.
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        self.value.clone().map(|range| &self.data[range])
    }

    #[inline]
    pub fn advance(&mut self) -> Result {
        if self.next == self.data.len() {
            let Some(segment) = self.run.segments.get(self.segment) else {
                self.is_valid = false;
                return Ok(());
            };
            (self.data, self.next) = (segment.block(self.block)?, 0);
            self.has_read_disk |= segment.is_on_disk();
            self.block += 1;
            if self.block == segment.blocks() {
                (self.segment, self.block) = (self.segment + 1, 0);
            }
        }
        self.read_entry().ok_or_else(StoredError::damaged)?;
        self.is_valid = group_of(&self.key) < self.run.groups.end;
        Ok(())
    }

    #[inline]
    fn read_entry(&mut self) -> Option<()> {
        let mut rest = &self.data[self.next..];
        self.key.truncate(read_length(&mut rest)?);
        self.key.extend_from_slice(read_slice(&mut rest)?);
        let length = read_length(&mut rest)?.checked_sub(1);
        let start = self.data.len() - rest.len();
        self.next = start + length.map_or(Some(0), |length| (length <= rest.len()).then_some(length))?;
        self.value = length.map(|_| start..self.next);
        Some(())
    }
}
