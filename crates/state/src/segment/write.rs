//! Creates segments, from entries or from the bytes in a checkpoint.

use std::sync::Arc;

use super::index::{Index, checksum, filter_hash};
use super::{Data, Local, Segment, SegmentInfo};
use crate::error::{Result, StoredError};
use crate::key::{HEADER, group_of, partition_of, shared_bytes, table_of, write_length, write_slice};
use crate::pool::{Pool, Reservation, SMALL_BYTES};

/// A lookup scans one block, so blocks are small.
const BLOCK_BYTES: usize = 2 << 10;
/// A segment ends at this size. It is large because each segment on disk keeps a file open.
const SEGMENT_BYTES: usize = if cfg!(test) { 12 << 10 } else { 16 << 20 };
/// Writes to a file have this size.
const WRITE_BYTES: usize = 256 << 10;
/// The assumed size of an entry, from which a writer estimates the number of its hashes.
const ENTRY_BYTES: usize = 32;

/// Collects a segment's bytes in memory, and moves them to a file if the budget has no room.
struct Output {
    pool: Arc<Pool>,
    buffer: Vec<u8>,
    reserved: Option<Reservation>,
    file: Option<Local>,
    bytes: usize,
    /// An estimate of the final size, or 0.
    expected: usize,
}

impl Output {
    fn new(pool: &Arc<Pool>, expected: usize) -> Self {
        Self { pool: pool.clone(), buffer: Vec::new(), reserved: None, file: None, bytes: 0, expected }
    }

    fn write(&mut self, bytes: &[u8]) -> Result {
        self.bytes += bytes.len();
        if self.file.is_none() && self.reserved.as_ref().is_none_or(|reserved| reserved.bytes < self.bytes) {
            self.reserved = None;
            // Reserving the whole size at once saves copies, and keeps a segment that will not fit out of memory.
            let expected = if self.bytes > SMALL_BYTES { self.expected } else { 0 };
            self.reserved = self.pool.reserve(expected.max(self.bytes + self.bytes / 8));
            match self.reserved {
                Some(_) => self.buffer.reserve_exact(expected.saturating_sub(self.buffer.len())),
                None => self.file = Some(Local::create(&self.pool)?),
            }
        }
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result {
        if let Some(local) = &self.file {
            self.pool.write_at(&local.file, &self.buffer, self.bytes - self.buffer.len())?;
            self.buffer.clear();
            // The buffer may have held much of the segment before that moved to the file.
            self.buffer.shrink_to(4 * WRITE_BYTES);
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Data> {
        self.flush()?;
        Ok(match self.file {
            Some(file) => Data::File(file),
            None if self.buffer.capacity() <= self.bytes + self.bytes / 16 => Data::Memory(self.buffer),
            // An allocator may shrink a block in place without releasing the rest, so the bytes are copied.
            None => Data::Memory(self.buffer.as_slice().to_vec()),
        })
    }
}

/// Returns an estimate of the size of the next segment, with its index, if about `bytes` of entries are left.
fn segment_bytes(bytes: usize) -> usize {
    bytes.min(SEGMENT_BYTES + SEGMENT_BYTES / 16)
}

/// Writes entries in ascending order, and splits them into segments.
pub(crate) struct SegmentWriter {
    output: Output,
    index: Index,
    hashes: Vec<u64>,
    tables: Vec<u32>,
    block: Vec<u8>,
    separator: Vec<u8>,
    previous: Vec<u8>,
    finished: Vec<Arc<Segment>>,
    /// An estimate of the size of the segments that are not finished.
    remaining: usize,
}

impl SegmentWriter {
    /// Creates a writer for about `bytes` of entries.
    pub fn new(pool: &Arc<Pool>, bytes: usize) -> Self {
        let (index, tables, block, separator, previous, finished) = Default::default();
        // Growing would leave freed blocks of the same total size in the thread's heap.
        let hashes = Vec::with_capacity(bytes.min(SEGMENT_BYTES) / ENTRY_BYTES);
        let output = Output::new(pool, segment_bytes(bytes));
        Self { output, index, hashes, tables, block, separator, previous, finished, remaining: bytes }
    }

    /// Appends an entry, or a tombstone if `value` is `None`.
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> Result {
        let common = shared_bytes(&self.previous, key);
        let mut shared = common;
        if self.block.is_empty() {
            // The separator includes the key group, which describes the segment.
            key[..key.len().min(common.max(1) + 1)].clone_into(&mut self.separator);
            shared = 0;
        }
        if (common < HEADER || self.tables.is_empty()) && !self.tables.contains(&table_of(key)) {
            self.tables.push(table_of(key));
        }
        // The filter also has each key without its sort key, so that a scan can skip the segment.
        let partition = partition_of(key);
        if partition.len() < key.len() && (common < partition.len() || self.hashes.is_empty()) {
            self.hashes.push(filter_hash(partition));
        }
        self.hashes.push(filter_hash(key));
        write_length(&mut self.block, shared);
        write_slice(&mut self.block, &key[shared..]);
        write_length(&mut self.block, value.map_or(0, |value| value.len() + 1));
        self.block.extend_from_slice(value.unwrap_or_default());
        key.clone_into(&mut self.previous);
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        if self.output.bytes >= SEGMENT_BYTES { self.end_segment() } else { Ok(()) }
    }

    pub fn finish(mut self) -> Result<Vec<Arc<Segment>>> {
        self.end_block()?;
        self.end_segment()?;
        Ok(self.finished)
    }

    fn end_block(&mut self) -> Result {
        if !self.block.is_empty() {
            self.index.push(&self.separator, self.block.len(), checksum(&self.block));
            self.output.write(&self.block)?;
            self.block.clear();
        }
        Ok(())
    }

    fn end_segment(&mut self) -> Result {
        if self.index.len() == 0 {
            return Ok(());
        }
        self.index.set_filter(&self.hashes);
        self.hashes.clear();
        let (pool, mut index) = (self.output.pool.clone(), Vec::new());
        std::mem::take(&mut self.index).encode(&mut index);
        self.output.write(&index)?;
        let bytes = self.output.bytes;
        self.remaining = self.remaining.saturating_sub(bytes);
        let output = std::mem::replace(&mut self.output, Output::new(&pool, segment_bytes(self.remaining)));
        let (last_group, tables) = (group_of(&self.previous), std::mem::take(&mut self.tables));
        self.finished.push(Arc::new(Segment::new(&pool, output.finish()?, bytes, last_group, tables)?));
        Ok(())
    }
}

/// Rebuilds a segment from the bytes in a checkpoint.
pub struct SegmentLoader(Output);

impl SegmentLoader {
    /// Creates a loader that has no bytes yet.
    pub fn new(pool: &Arc<Pool>) -> Self {
        Self(Output::new(pool, 0))
    }

    /// Appends the next bytes. The caller has verified them.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn write(&mut self, bytes: &[u8]) -> Result {
        self.0.write(bytes)
    }

    /// Returns the segment.
    ///
    /// # Errors
    /// Fails if a file cannot be written, or the bytes are not those that `info` describes.
    pub fn finish(self, info: &SegmentInfo) -> Result<Segment> {
        if self.0.bytes != info.bytes {
            return Err(StoredError::damaged());
        }
        let pool = self.0.pool.clone();
        Segment::verified(&pool, info, self.0.finish()?)
    }
}
