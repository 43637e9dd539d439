//! The part of a segment that stays in memory: the positions of its blocks, and a Bloom filter of its keys.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use crate::key::{read_length, read_slice, write_length, write_slice};

/// Gives about 1% false positives.
const BITS_PER_KEY: usize = 10;
const PROBES: usize = 5;
/// All probes of a key fall in one cache line.
const LINE_BYTES: usize = 64;

/// Returns the hash under which a Bloom filter knows a key.
#[inline]
pub(crate) fn filter_hash(key: &[u8]) -> u64 {
    xxh3_64(key)
}

pub(super) fn checksum(block: &[u8]) -> u32 {
    xxh3_64(block) as u32
}

#[derive(Clone, Copy)]
struct Block {
    /// The ends of the block in the segment, and of its separator in `separators`.
    end: usize,
    separator_end: u32,
    checksum: u32,
}

#[derive(Default)]
pub(crate) struct Index {
    blocks: Vec<Block>,
    /// A block's separator is at most its first key, and above all keys before it.
    separators: Vec<u8>,
    filter: Vec<u8>,
}

impl Index {
    pub fn len(&self) -> usize {
        self.blocks.len()
    }

    /// Returns the total size of the blocks.
    pub fn data_bytes(&self) -> usize {
        self.blocks.last().map_or(0, |block| block.end)
    }

    pub fn memory_bytes(&self) -> usize {
        self.blocks.capacity() * size_of::<Block>() + self.separators.capacity() + self.filter.len()
    }

    pub fn push(&mut self, separator: &[u8], bytes: usize, checksum: u32) {
        self.separators.extend_from_slice(separator);
        let (end, separator_end) = (self.data_bytes() + bytes, self.separators.len() as u32);
        self.blocks.push(Block { end, separator_end, checksum });
    }

    /// Returns a block's position and checksum.
    pub fn block(&self, number: usize) -> (Range<usize>, u32) {
        let start = number.checked_sub(1).map_or(0, |before| self.blocks[before].end);
        (start..self.blocks[number].end, self.blocks[number].checksum)
    }

    pub fn separator(&self, number: usize) -> &[u8] {
        let start = number.checked_sub(1).map_or(0, |before| self.blocks[before].separator_end);
        &self.separators[start as usize..self.blocks[number].separator_end as usize]
    }

    /// Returns the only block that can hold `key`.
    pub fn find(&self, key: &[u8]) -> usize {
        let (mut low, mut high) = (0, self.blocks.len());
        while high - low > 1 {
            let middle = low.midpoint(high);
            if self.separator(middle) <= key { low = middle } else { high = middle }
        }
        low
    }

    pub fn set_filter(&mut self, hashes: &[u64]) {
        self.filter = vec![0; (hashes.len() * BITS_PER_KEY).div_ceil(LINE_BYTES * 8).max(1) * LINE_BYTES];
        for hash in hashes {
            probes(self.filter.len(), *hash).for_each(|(byte, bit)| self.filter[byte] |= bit);
        }
    }

    #[inline]
    pub fn may_contain(&self, hash: u64) -> bool {
        // A branch for each probe would be mispredicted, and keep the CPU from loading several filters at once.
        probes(self.filter.len(), hash).fold(0, |unset, (byte, bit)| unset | !self.filter[byte] & bit) == 0
    }

    /// Returns the first byte of the filter's line for a hash.
    #[inline]
    pub fn line(&self, hash: u64) -> &u8 {
        &self.filter[line_start(self.filter.len(), hash)]
    }

    /// Appends the index, followed by its length.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        let start = bytes.len();
        write_slice(bytes, &self.filter);
        for number in 0..self.len() {
            let (range, checksum) = self.block(number);
            write_slice(bytes, self.separator(number));
            write_length(bytes, range.len());
            bytes.extend(checksum.to_le_bytes());
        }
        let length = (bytes.len() - start) as u64;
        bytes.extend(length.to_le_bytes());
    }

    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut index = Self { filter: read_slice(&mut bytes)?.to_vec(), ..Self::default() };
        while !bytes.is_empty() {
            let (separator, length) = (read_slice(&mut bytes)?, read_length(&mut bytes)?);
            index.data_bytes().checked_add(length)?;
            index.push(separator, length, u32::from_le_bytes(*bytes.split_off(..4)?.first_chunk()?));
        }
        // An allocator may shrink a block in place without releasing the rest, so the lists are copied.
        (index.blocks, index.separators) = (index.blocks.as_slice().to_vec(), index.separators.as_slice().to_vec());
        (index.len() > 0 && index.filter.len() >= LINE_BYTES).then_some(index)
    }
}

/// Returns the position of the line that the upper half of a hash selects.
#[inline]
fn line_start(filter_bytes: usize, hash: u64) -> usize {
    (((hash >> 32) * (filter_bytes / LINE_BYTES) as u64) >> 32) as usize * LINE_BYTES
}

/// Returns the byte and the bit of each probe.
#[inline]
fn probes(filter_bytes: usize, hash: u64) -> impl Iterator<Item = (usize, u8)> {
    let line = line_start(filter_bytes, hash);
    let bits = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (1..=PROBES)
        .map(move |probe| (bits >> (64 - 9 * probe)) as usize & 511)
        .map(move |at| (line + at / 8, 1 << (at % 8)))
}
