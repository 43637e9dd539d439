//! Merges write buffers and runs, for scans and for new runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::buffer::{Buffer, Entry};
use super::expiry::{Horizons, is_counted, is_expired};
use crate::error::{Result, StoredError};
use crate::key::{group_of, prefix};
use crate::pool::Pool;
use crate::run::{Cursor, Run};
use crate::segment::SegmentWriter;

/// Receives a key and its value, or `None` for a tombstone. Returns `false` to stop.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&[u8], Option<&[u8]>) -> Result<bool>;

/// One input of a merge.
pub(super) enum Source<'a> {
    /// The current entry, and those after it.
    Buffered(Option<Entry<'a>>, Box<dyn Iterator<Item = Entry<'a>> + 'a>),
    Run(Cursor<'a>),
}

impl<'a> Source<'a> {
    /// Returns a source of ascending entries, unless there are none.
    pub fn buffered(mut entries: impl Iterator<Item = Entry<'a>> + 'a) -> Option<Self> {
        entries.next().map(|first| Self::Buffered(Some(first), Box::new(entries)))
    }

    /// Returns the sources of a buffer's changes from a key on, newest first.
    pub fn changes(buffer: &'a Buffer, from: &'a [u8]) -> impl Iterator<Item = Self> {
        let (batched, others) = buffer.changes(from);
        [Self::buffered(batched), Self::buffered(others)].into_iter().flatten()
    }

    #[inline]
    fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Buffered(entry, _) => entry.map(|(key, _)| key),
            Self::Run(cursor) => cursor.key(),
        }
    }

    #[inline]
    fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Buffered(entry, _) => entry.and_then(|(_, value)| value),
            Self::Run(cursor) => cursor.value(),
        }
    }

    #[inline]
    fn advance(&mut self) -> Result {
        match self {
            Self::Buffered(entry, rest) => *entry = rest.next(),
            Self::Run(cursor) => cursor.advance()?,
        }
        Ok(())
    }
}

/// The sources that have entries left, each with the prefix of its key. The next one to visit is last.
struct Queue(Vec<(u128, usize)>);

impl Queue {
    #[inline]
    fn insert(&mut self, sources: &[Source<'_>], number: usize) {
        let Some(key) = sources[number].key() else { return };
        let (own, mut at) = (prefix(key), self.0.len());
        let precedes = |(first, other): (u128, usize)| {
            if first == own { (sources[other].key(), other) < (Some(key), number) } else { first < own }
        };
        self.0.push((own, number));
        while at > 0 && precedes(self.0[at - 1]) {
            self.0[at] = self.0[at - 1];
            at -= 1;
        }
        self.0[at] = (own, number);
    }
}

/// Visits each key in ascending order, with its value in the first source that has it, until `visit` returns `false`.
pub(super) fn merge(sources: &mut [Source<'_>], visit: Visit<'_>) -> Result {
    let mut queue = Queue(Vec::with_capacity(sources.len()));
    (0..sources.len()).for_each(|number| queue.insert(sources, number));
    while let Some((first, newest)) = queue.0.pop() {
        if !visit(sources[newest].key().unwrap_or_default(), sources[newest].value())? {
            break;
        }
        while let Some((_, hidden)) =
            queue.0.pop_if(|(own, other)| *own == first && sources[*other].key() == sources[newest].key())
        {
            sources[hidden].advance()?;
            queue.insert(sources, hidden);
        }
        sources[newest].advance()?;
        queue.insert(sources, newest);
    }
    Ok(())
}

/// Visits each key of some runs from `from` on, until `visit` returns `false`.
pub(crate) fn scan_runs(runs: &[&Run], from: &[u8], visit: Visit<'_>) -> Result {
    let mut sources = Vec::new();
    for run in runs {
        sources.push(Source::Run(Cursor::sequential(run, from)?));
    }
    merge(&mut sources, visit)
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
        self.buffer.iter().map(|buffer| buffer.changed_bytes).chain(self.runs.iter().map(|run| run.bytes())).sum()
    }

    /// Writes the run. Fails early once `cancelled` is set.
    pub fn write(&self, cancelled: &AtomicBool) -> Result<Arc<Run>> {
        let check =
            || if cancelled.load(Ordering::Relaxed) { Err(StoredError::io("the task has stopped")) } else { Ok(()) };
        check()?;
        let buffer = self.buffer.iter().flat_map(|buffer| Source::changes(buffer, &[])).map(Ok);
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
