//! Merges write buffers and runs, for scans and for new runs.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use smallvec::SmallVec;

use super::batch::{Batch, Entries};
use super::expiry::{Horizons, Kind, is_counted, is_expired};
use crate::error::{Result, StoredError};
use crate::key::{Key, compare, group_of, table_of};
use crate::pool::Pool;
use crate::run::{Cursor, Run};
use crate::segment::SegmentWriter;

/// A value up to this size needs no allocation.
pub(super) const INLINE_VALUE_BYTES: usize = 22;

/// An encoded value, or `None` for a tombstone.
pub(super) type Encoded = Option<SmallVec<[u8; INLINE_VALUE_BYTES]>>;

/// The entries that are not in a run yet.
#[derive(Default)]
pub(super) struct Buffer {
    pub entries: BTreeMap<Key, Encoded>,
    /// Newer than `entries`. A buffer is frozen as soon as it has a batch.
    pub batch: Batch,
    /// An estimate of the memory that the entries take.
    pub bytes: usize,
    /// The number of keys that the entries add.
    pub keys: i64,
}

impl Buffer {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.batch.is_empty()
    }

    /// Returns a key's value, or `Some(None)` for a tombstone.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let may_be_batched = !self.batch.is_empty() && Kind::Value.is_of(table_of(key));
        let batched = may_be_batched.then(|| self.batch.entries(key).next()).flatten().filter(|(own, _)| *own == key);
        batched.map(|(_, value)| value).or_else(|| self.entries.get(key).map(Option::as_deref))
    }

    /// Returns the inputs for a merge from a key on, newest first.
    pub fn sources(&self, from: &[u8]) -> impl Iterator<Item = Source<'_>> + use<'_> {
        let batch = (!self.batch.is_empty()).then(|| {
            let mut rest = self.batch.entries(from);
            Source::Batch(rest.next(), rest)
        });
        let mut rest = self.entries.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        batch.into_iter().chain(rest.next().map(|first| Source::Buffer(Some(first), rest)))
    }
}

/// Receives a key and its value, or `None` for a tombstone. Returns `false` to stop.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&[u8], Option<&[u8]>) -> Result<bool>;

/// One input of a merge.
pub(super) enum Source<'a> {
    Buffer(Option<(&'a Key, &'a Encoded)>, btree_map::Range<'a, Key, Encoded>),
    Batch(Option<(&'a [u8], Option<&'a [u8]>)>, Entries<'a>),
    Run(Cursor<'a>),
}

impl Source<'_> {
    fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Buffer(entry, _) => entry.map(|(key, _)| key.as_slice()),
            Self::Batch(entry, _) => entry.map(|(key, _)| key),
            Self::Run(cursor) => cursor.key(),
        }
    }

    fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Buffer(entry, _) => entry.and_then(|(_, value)| value.as_deref()),
            Self::Batch(entry, _) => entry.and_then(|(_, value)| value),
            Self::Run(cursor) => cursor.value(),
        }
    }

    fn advance(&mut self) -> Result {
        match self {
            Self::Buffer(entry, rest) => *entry = rest.next(),
            Self::Batch(entry, rest) => *entry = rest.next(),
            Self::Run(cursor) => cursor.advance()?,
        }
        Ok(())
    }
}

/// Visits each key in ascending order, with its value in the first source that has it, until `visit` returns `false`.
pub(super) fn merge(sources: &mut [Source<'_>], visit: Visit<'_>) -> Result {
    let mut lowest = SmallVec::<[usize; 16]>::new();
    loop {
        let mut key: Option<&[u8]> = None;
        for (number, own) in sources.iter().enumerate().filter_map(|(number, source)| Some((number, source.key()?))) {
            let order = key.map_or(std::cmp::Ordering::Less, |key| compare(own, key));
            if order.is_lt() {
                key = Some(own);
                lowest.clear();
            }
            if order.is_le() {
                lowest.push(number);
            }
        }
        match key {
            Some(key) if visit(key, sources[lowest[0]].value())? => {}
            _ => return Ok(()),
        }
        lowest.iter().try_for_each(|number| sources[*number].advance())?;
    }
}

/// The inputs of a new run, newest first.
pub(super) struct Inputs {
    pub pool: Arc<Pool>,
    pub buffer: Option<Arc<Buffer>>,
    pub runs: Vec<Arc<Run>>,
    /// Whether no older entries exist, so that tombstones can be dropped.
    pub is_oldest: bool,
    pub horizons: Horizons,
}

impl Inputs {
    pub fn bytes(&self) -> usize {
        self.buffer.iter().map(|buffer| buffer.bytes).chain(self.runs.iter().map(|run| run.bytes())).sum()
    }

    /// Writes the run. Fails early once `cancelled` is set.
    pub fn write(&self, cancelled: &AtomicBool) -> Result<Arc<Run>> {
        let check =
            || if cancelled.load(Ordering::Relaxed) { Err(StoredError::io("the task has stopped")) } else { Ok(()) };
        check()?;
        let buffer = self.buffer.iter().flat_map(|buffer| buffer.sources(&[])).map(Ok);
        let runs = self.runs.iter().map(|run| Cursor::bulk(run).map(Source::Run));
        let mut sources = buffer.chain(runs).collect::<Result<Vec<_>>>()?;
        let mut writer = SegmentWriter::new(&self.pool, self.bytes());
        let (mut first, mut end, mut live) = (None, 0, 0);
        merge(&mut sources, &mut |key, value| {
            check()?;
            let value = value.filter(|value| !is_expired(&self.horizons, key, value));
            if value.is_some() || !self.is_oldest {
                writer.push(key, value)?;
                live += i64::from(is_counted(key));
                (first, end) = (first.or(Some(group_of(key))), group_of(key) + 1);
            }
            Ok(true)
        })?;
        let added = self.buffer.iter().map(|buffer| buffer.keys).chain(self.runs.iter().map(|run| run.keys));
        let keys = if self.is_oldest { live } else { added.sum() };
        Ok(Arc::new(Run { segments: writer.finish()?, groups: first.unwrap_or(0)..end, keys }))
    }
}
