//! Starts reads ahead of their use while reads are slow, so that a task waits for many of them at once.

use std::cell::Cell;
use std::hint::black_box;
use std::time::Duration;

use super::Tree;
use super::expiry::Kind;
use crate::key::{header, table_of};
use crate::segment::filter_hash;

/// A longer read has missed the operating system's page cache.
const SLOW_READ: Duration = Duration::from_micros(40);
/// The number of slow reads that turns prefetching on, if they are at least a quarter of all reads.
const SLOW_READS: u32 = 8;
/// Prefetching makes reads look fast, so it continues for this many batches before they are timed again.
const BATCHES: u32 = 64;
/// The most filters that are loaded into the CPU's cache at once.
const WARMED_RUNS: usize = 24;

/// Decides when to prefetch. It would only slow down reads from the page cache.
#[derive(Default)]
pub(super) struct Waits {
    /// The number of recent reads, and of the slow ones among them.
    reads: Cell<(u32, u32)>,
    batches_left: u32,
    /// `false` once no segment is being downloaded.
    pub may_download: bool,
}

impl Waits {
    pub fn record(&self, read: Duration) {
        let (all, slow) = self.reads.get();
        let (all, slow) = if all > 4 * SLOW_READS { (0, 0) } else { (all, slow) };
        // Once enough reads were slow, the count stays until the next batch.
        self.reads.set((all + u32::from(slow < SLOW_READS), SLOW_READS.min(slow + u32::from(read > SLOW_READ))));
    }

    fn next_batch(&mut self) -> bool {
        self.batches_left = self.batches_left.saturating_sub(1);
        if self.reads.get().1 == SLOW_READS {
            (self.reads, self.batches_left) = (Cell::default(), BATCHES);
        }
        self.batches_left > 0
    }
}

impl Tree {
    pub fn download_bytes(&self) -> usize {
        self.runs.iter().flat_map(|run| &run.segments).map(|segment| segment.download_bytes()).sum()
    }

    /// Returns `true` if the keys of the next batch of rows should be prefetched.
    pub fn should_prefetch(&mut self) -> bool {
        self.waits.may_download = self.waits.may_download && self.download_bytes() > 0;
        self.waits.next_batch() || self.waits.may_download
    }

    /// Starts to fetch the block with a key's value, or the first blocks of its map. A later read reports any error.
    pub fn prefetch(&self, key: &[u8]) {
        let (hash, is_value) = (filter_hash(key), Kind::Value.is_of(table_of(key)));
        let runs = self.runs.iter().filter(|run| run.may_contain(key, hash).unwrap_or(false));
        runs.take(if is_value { 1 } else { usize::MAX }).for_each(|run| _ = run.prefetch(key));
    }

    /// Returns a key's filter hash, and loads its line of each run's filter into the CPU's cache. A lookup would wait for
    /// main memory once for each run, whereas the last loop here waits once for all.
    pub(super) fn warm_filters(&self, key: &[u8]) -> u64 {
        let hash = filter_hash(key);
        if self.runs.len() > 2 && !self.waits.may_download {
            let mut lines = [&0; WARMED_RUNS];
            let found = self.runs.iter().filter_map(|run| run.filter_line(key, hash));
            lines.iter_mut().zip(found).for_each(|(line, found)| *line = found);
            black_box(black_box(lines).iter().fold(0, |bits, byte| bits ^ **byte));
        }
        hash
    }

    /// Starts to download the first block of a table in each key group.
    pub fn prefetch_table(&self, table: u32) {
        for run in self.runs.iter().filter(|run| run.segments.iter().any(|segment| segment.download_bytes() > 0)) {
            // A later read reports the error.
            let _ = run.groups.clone().try_for_each(|group| run.prefetch(&header(group, table)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_slow_reads_turn_prefetching_on_for_a_while() {
        let batches = |slow_every: u32| {
            let mut waits = Waits::default();
            (1..1_000u32).for_each(|read| waits.record(SLOW_READ * 2 * u32::from(read.is_multiple_of(slow_every))));
            (0..1_000).filter(|_| waits.next_batch()).count() as u32
        };
        assert_eq!([1, 3, 10, 1_000].map(batches), [BATCHES, BATCHES, 0, 0]);
    }
}
