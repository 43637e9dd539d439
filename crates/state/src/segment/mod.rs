//! Segments: the immutable pieces of a run. Memory, local files and checkpoints hold the same bytes.
//!
//! ```text
//! segment   blocks | index | length of the index u64
//! block     entries, ascending by key
//! entry     length of the prefix shared with the previous key | rest of the key | 0, or the value's length + 1 | value
//! index     Bloom filter | for each block: separator, length, low half of its xxh3-64
//! ```
//!
//! Lengths are LEB128, and precede the filter, separators and the rest of a key. Other numbers are little-endian. An
//! entry without a value is a tombstone. [`SegmentInfo::checksum`] covers the index, and through it every block.
//!
//! Files are not compressed, so the operating system's page cache serves as the block cache.

mod index;
mod write;

use std::any::Any;
use std::borrow::Cow;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use self::index::Index;
pub(crate) use self::index::filter_hash;
pub use self::write::SegmentLoader;
pub(crate) use self::write::SegmentWriter;
use crate::error::{Result, StoredError};
use crate::key::group_of;
use crate::pool::{Pool, Reservation};

const TRAILER_BYTES: usize = 8;

/// Describes a segment in a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentInfo {
    /// The segment's size.
    pub bytes: usize,
    /// The xxh3-64 of its index.
    pub checksum: u64,
    /// The lowest and the highest key group that it may hold.
    pub groups: (u16, u16),
    /// The name of its file on the machine that wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

impl SegmentInfo {
    /// Returns `true` if the segment may hold one of these key groups.
    pub fn overlaps(&self, groups: &Range<u16>) -> bool {
        self.groups.0 < groups.end && self.groups.1 >= groups.start
    }
}

/// A local file, which is deleted when it is dropped unless it is kept.
struct Local {
    pool: Arc<Pool>,
    file: File,
    name: Option<String>,
    is_kept: AtomicBool,
}

impl Drop for Local {
    fn drop(&mut self) {
        if let Some(name) = self.name.as_ref().filter(|_| !*self.is_kept.get_mut()) {
            // The next sweep deletes a file that remains.
            let _ = std::fs::remove_file(self.pool.path(name));
        }
    }
}

enum Data {
    Memory(Vec<u8>),
    File(Local),
}

impl Data {
    fn read(&self, range: Range<usize>) -> Result<Cow<'_, [u8]>> {
        match self {
            Self::Memory(bytes) => bytes.get(range).map(Cow::Borrowed).ok_or_else(StoredError::damaged),
            Self::File(Local { pool, file, .. }) => {
                let mut bytes = vec![0; range.len()];
                match file.read_exact_at(&mut bytes, range.start as u64) {
                    Ok(()) => Ok(Cow::Owned(bytes)),
                    Err(error) => {
                        pool.sweep(|_| false);
                        Err(pool.io_error("read", &error))
                    }
                }
            }
        }
    }

    /// Reads the index of a segment of this size, and returns it with its checksum.
    fn read_index(&self, bytes: usize) -> Result<(Index, u64)> {
        let end = bytes.checked_sub(TRAILER_BYTES).ok_or_else(StoredError::damaged)?;
        let length = self.read(end..bytes)?.first_chunk().map_or(u64::MAX, |length| u64::from_le_bytes(*length));
        let start = usize::try_from(length).ok().and_then(|it| end.checked_sub(it)).ok_or_else(StoredError::damaged)?;
        let encoded = self.read(start..end)?;
        let index = Index::decode(&encoded).filter(|index| index.data_bytes() == start);
        Ok((index.ok_or_else(StoredError::damaged)?, xxh3_64(&encoded)))
    }
}

/// A range of a run's entries.
pub struct Segment {
    info: SegmentInfo,
    index: Index,
    data: Data,
    memory: Reservation,
    saved: Mutex<Option<Box<dyn Any + Send>>>,
}

impl Segment {
    /// Opens the local file of a segment in a checkpoint. Returns `None` if it is missing or has another index.
    pub fn open(pool: &Arc<Pool>, info: &SegmentInfo) -> Option<Self> {
        let file = pool.open(info.file.as_ref()?)?;
        file.metadata().ok().filter(|metadata| metadata.len() == info.bytes as u64)?;
        let local = Local { pool: pool.clone(), file, name: info.file.clone(), is_kept: false.into() };
        Self::verified(pool, info, Data::File(local)).ok()
    }

    fn verified(pool: &Arc<Pool>, info: &SegmentInfo, data: Data) -> Result<Self> {
        let segment = Self::new(pool, data, info.bytes, info.groups.1)?;
        if segment.info.checksum == info.checksum { Ok(segment) } else { Err(StoredError::damaged()) }
    }

    fn new(pool: &Arc<Pool>, data: Data, bytes: usize, last_group: u16) -> Result<Self> {
        let (index, checksum) = data.read_index(bytes)?;
        let (resident, file) = match &data {
            Data::Memory(_) => (bytes, None),
            Data::File(local) => (0, local.name.clone()),
        };
        let info = SegmentInfo { bytes, checksum, groups: (group_of(index.separator(0)), last_group), file };
        let memory = pool.charge(resident + index.memory_bytes());
        Ok(Self { info, index, data, memory, saved: Mutex::default() })
    }

    /// Returns the segment's description.
    pub fn info(&self) -> &SegmentInfo {
        &self.info
    }

    /// Returns the verified bytes from `start`, which is 0 or the end of an earlier piece. The piece has about `bytes`
    /// bytes, unless a block or the index is larger.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is damaged.
    pub fn piece(&self, start: usize, bytes: usize) -> Result<Vec<u8>> {
        let blocks = (0..self.index.len()).map(|number| self.index.block(number));
        let blocks: Vec<_> = blocks.filter(|(range, _)| (start..start + bytes).contains(&range.start)).collect();
        let end = blocks.last().map_or(start, |(range, _)| range.end);
        let mut piece = self.data.read(start..end)?.into_owned();
        for (range, checksum) in blocks {
            self.verify(&piece[range.start - start..range.end - start], checksum)?;
        }
        if end == self.index.data_bytes() {
            let index = self.index.encode();
            piece.extend(index.iter().chain(&(index.len() as u64).to_le_bytes()));
        }
        Ok(piece)
    }

    /// Records where a checkpoint has stored the segment.
    pub fn set_saved(&self, place: impl Any + Send) {
        *self.place() = Some(Box::new(place));
    }

    /// Returns the latest argument of [`set_saved`](Self::set_saved), if it has been called.
    pub fn saved<T: Any + Clone>(&self) -> Option<T> {
        self.place().as_ref()?.downcast_ref().cloned()
    }

    pub(crate) fn is_saved(&self) -> bool {
        self.place().is_some()
    }

    fn place(&self) -> MutexGuard<'_, Option<Box<dyn Any + Send>>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `true` if the data is in a file.
    pub fn is_on_disk(&self) -> bool {
        matches!(self.data, Data::File(_))
    }

    /// Leaves the file for the next process, if a checkpoint refers to it.
    pub(crate) fn keep(&self) {
        if let Data::File(local) = &self.data {
            local.is_kept.store(self.is_saved(), Ordering::Relaxed);
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory.bytes
    }

    /// Returns a key that is at most the first one, and above those of the run's earlier segments.
    pub(crate) fn start(&self) -> &[u8] {
        self.index.separator(0)
    }

    pub(crate) fn blocks(&self) -> usize {
        self.index.len()
    }

    pub(crate) fn find(&self, key: &[u8]) -> usize {
        self.index.find(key)
    }

    #[inline]
    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        self.index.may_contain(hash)
    }

    pub(crate) fn block(&self, number: usize) -> Result<Cow<'_, [u8]>> {
        let (range, checksum) = self.index.block(number);
        let block = self.data.read(range)?;
        if self.is_on_disk() {
            self.verify(&block, checksum)?;
        }
        Ok(block)
    }

    fn verify(&self, block: &[u8], checksum: u32) -> Result {
        if index::checksum(block) == checksum {
            return Ok(());
        }
        // Local files are not synced, so a power cut may have damaged several. The next restore downloads them all.
        self.memory.pool.sweep(|_| false);
        Err(StoredError::damaged())
    }
}
