//! A log-structured merge tree of encoded entries: a write buffer, the buffers that are being written, and runs.

mod access;
mod batch;
mod buffer;
pub(crate) mod expiry;
mod job;
mod merge;
mod policy;
mod prefetch;
mod ranges;
mod read_only;

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use foldhash::fast::FixedState;

pub(crate) use self::batch::Batch;
use self::buffer::Buffer;
use self::expiry::Horizons;
use self::job::{Job, Pending};
use self::merge::Inputs;
pub(crate) use self::merge::scan_runs;
use self::prefetch::Waits;
pub use self::ranges::KeyRanges;
pub use self::read_only::ReadOnlyMap;
use crate::error::Result;
use crate::pool::{Pool, SMALL_BYTES};
use crate::run::Run;

/// With more new runs than this, writes wait for a merge.
const MAX_RUNS: usize = 48;
/// A larger merged run replaces its inputs only once checkpoints have copied it, so that it delays none of them.
const HELD_BYTES: usize = if cfg!(test) { 30 << 10 } else { 32 << 20 };
/// Finished jobs are collected after this many uses of the write buffer.
const COLLECT_EVERY: u32 = 1_024;
/// The shortest time between two merges that only drop expired entries.
const SWEEP_EVERY_MS: u64 = 60_000;

/// A buffer that is being written as a run.
struct Frozen {
    buffer: Arc<Buffer>,
    /// The number of runs, from the newest, that the new run replaces.
    replaces: usize,
    job: Job,
}

/// A merge of adjacent runs.
struct Compaction {
    newest: Arc<Run>,
    count: usize,
    job: Job,
}

/// The runs of a store at one moment, newest first. Some may still be written.
pub struct Sealed {
    pending: Vec<Pending>,
    runs: Vec<Arc<Run>>,
    /// The large merged runs that are not in use yet. A checkpoint should copy some of their segments, and must retain
    /// those that earlier ones have copied.
    pub merged: Vec<Arc<Run>>,
    /// The times up to which entries have expired.
    pub horizons: Horizons,
    /// The time of the store's clock, in milliseconds.
    pub clock_ms: u64,
}

impl Sealed {
    /// Returns `true` if [`wait`](Self::wait) would not block.
    pub fn is_ready(&self) -> bool {
        self.pending.iter().all(|run| run.get().is_some())
    }

    /// Blocks until all runs are written, and returns those that have entries.
    ///
    /// # Errors
    /// Fails if a run cannot be written, or the store has been dropped meanwhile.
    pub fn wait(self) -> Result<Vec<Arc<Run>>> {
        let runs = self.pending.iter().map(|run| run.wait().clone()).chain(self.runs.into_iter().map(Ok));
        runs.filter(|run| !run.as_ref().is_ok_and(|run| run.segments.is_empty())).collect()
    }
}

pub(crate) struct Tree {
    pub pool: Arc<Pool>,
    buffer: Buffer,
    /// Newest first, like the runs and the compactions.
    frozen: VecDeque<Frozen>,
    runs: Vec<Arc<Run>>,
    compactions: VecDeque<Compaction>,
    pub horizons: Horizons,
    /// The current time, and that of the last merge of all runs, in Unix milliseconds.
    pub now_ms: u64,
    swept_ms: Option<u64>,
    uses: u32,
    /// Whether the pool counts this tree among those that use their write buffers.
    is_buffering: bool,
    /// The size of the changes that this process has written to runs.
    written_bytes: usize,
    /// Whether checkpoints copy the runs.
    pub is_saved: bool,
    waits: Waits,
    /// The number of lookups and scans, and of those that read a file.
    pub reads: Cell<u64>,
    pub disk_reads: Cell<u64>,
}

impl Tree {
    pub fn new(pool: Arc<Pool>, seed: u64) -> Self {
        let (frozen, runs, compactions, horizons, reads, disk_reads) = Default::default();
        Self {
            is_saved: pool.keeps_files(),
            waits: Waits::default(),
            pool,
            buffer: Buffer::new(FixedState::with_seed(seed)),
            frozen,
            runs,
            compactions,
            horizons,
            now_ms: 0,
            swept_ms: None,
            uses: 0,
            is_buffering: false,
            written_bytes: 0,
            reads,
            disk_reads,
        }
    }

    /// Adds runs, newest first, whose key groups have no entries yet.
    pub fn adopt(&mut self, runs: Vec<Run>) {
        self.runs.splice(..0, runs.into_iter().map(Arc::new));
        self.buffer.forget_older();
        self.waits.may_download = true;
    }

    fn buffers(&self) -> impl Iterator<Item = &Buffer> {
        std::iter::once(&self.buffer).chain(self.frozen.iter().map(|frozen| &*frozen.buffer))
    }

    /// Writes a batch of values as a new run, together with the write buffer.
    pub fn add(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.buffer.set_batch(batch);
            self.freeze();
        }
    }

    /// Blocks while the background threads are too far behind for another buffer to be frozen, unless the disk is full.
    pub fn wait_for_room(&mut self) -> Result {
        self.frozen.iter().for_each(|frozen| _ = frozen.job.wait());
        self.maintain()?;
        while self.is_behind() && self.compactions.front().is_some_and(|compaction| compaction.job.wait()) {
            self.maintain()?;
        }
        Ok(())
    }

    /// Returns `true` if the disk is full, and the buffers that wait for it have reached their limit.
    pub fn is_backlogged(&self) -> bool {
        let bytes: usize = self.frozen.iter().map(|frozen| frozen.buffer.bytes).sum();
        bytes > self.pool.backlog_bytes() && self.pool.disk.is_full()
    }

    /// Starts a new buffer if the current one is full.
    fn make_room(&mut self) -> Result {
        self.uses += 1;
        if !std::mem::replace(&mut self.is_buffering, true) {
            self.pool.buffering.fetch_add(1, Ordering::Relaxed);
        }
        if self.buffer.bytes > self.pool.buffer_bytes() {
            if self.buffer.is_empty() {
                self.buffer.take();
            } else {
                self.wait_for_room()?;
                self.freeze();
            }
            self.maintain()
        } else if self.uses >= COLLECT_EVERY {
            self.maintain()
        } else {
            Ok(())
        }
    }

    /// Returns `true` if runs are written faster than they are merged. The oldest merge does not count, because after a
    /// rescale it can cover any number of runs, and all of the state.
    fn is_behind(&self) -> bool {
        self.compactions.back().is_some_and(|oldest| self.position(oldest) > MAX_RUNS)
    }

    /// Turns the write buffer into a run, and returns all runs. Does not block.
    pub fn seal(&mut self) -> Result<Sealed> {
        self.freeze();
        self.maintain()?;
        let replaced = self.frozen.back().map_or(0, |frozen| frozen.replaces);
        let merged = self.compactions.iter().filter_map(|compaction| compaction.job.result.get()?.as_ref().ok());
        Ok(Sealed {
            merged: merged.cloned().collect(),
            pending: self.frozen.iter().map(|frozen| frozen.job.result.clone()).collect(),
            runs: self.runs[replaced..].to_vec(),
            horizons: self.horizons.clone(),
            clock_ms: self.now_ms,
        })
    }

    fn freeze(&mut self) {
        if self.buffer.is_empty() {
            return;
        }
        // A small run is rewritten, so that small state remains one run that fits in the checkpoint's manifest.
        let is_small = self.runs[..self.idle_runs()].first().is_some_and(|run| run.bytes() <= SMALL_BYTES);
        let (buffer, replaces) = (Arc::new(self.buffer.take()), usize::from(is_small));
        self.written_bytes += buffer.changed_bytes;
        let job = self.start(Some(buffer.clone()), replaces, self.frozen.is_empty());
        self.frozen.push_front(Frozen { buffer, replaces, job });
    }

    /// Starts to merge a buffer and the newest `count` runs. `is_adjacent` is `false` if other buffers lie between.
    fn start(&self, buffer: Option<Arc<Buffer>>, count: usize, is_adjacent: bool) -> Job {
        let (runs, is_oldest) = (self.runs[..count].to_vec(), is_adjacent && count == self.runs.len());
        Job::start(Inputs { pool: self.pool.clone(), buffer, runs, is_oldest, horizons: self.horizons.clone() })
    }

    /// Returns the number of runs, from the newest, that a new job may merge.
    fn idle_runs(&self) -> usize {
        match self.compactions.front() {
            _ if !self.frozen.is_empty() => 0,
            Some(compaction) => self.position(compaction),
            None => self.runs.len(),
        }
    }

    fn position(&self, compaction: &Compaction) -> usize {
        self.runs.iter().position(|run| Arc::ptr_eq(run, &compaction.newest)).expect("one job at most merges a run")
    }

    /// Installs the results of finished jobs, and starts the merge that is due. A failed job is tried again later.
    pub fn maintain(&mut self) -> Result {
        self.uses = 0;
        while let Some(result) = self.frozen.back().and_then(|frozen| frozen.job.result.get().cloned()) {
            let Some(Frozen { buffer, replaces, .. }) = self.frozen.pop_back() else { break };
            match result {
                Ok(run) => self.install(0, replaces, run),
                Err(error) => {
                    let job = self.start(Some(buffer.clone()), replaces, true);
                    self.frozen.push_back(Frozen { buffer, replaces, job });
                    return Err(error);
                }
            }
        }
        let count = self.runs_to_merge();
        if count > 0 {
            let (newest, job) = (self.runs[0].clone(), self.start(None, count, true));
            self.compactions.push_front(Compaction { newest, count, job });
        }
        while let Some(number) = self.compactions.iter().position(|compaction| self.can_install(compaction)) {
            let Some(compaction) = self.compactions.remove(number) else { break };
            self.install(self.position(&compaction), compaction.count, compaction.job.result.wait().clone()?);
        }
        Ok(())
    }

    fn can_install(&self, compaction: &Compaction) -> bool {
        let is_held = |run: &Arc<Run>| run.bytes() > HELD_BYTES && !run.segments.iter().all(|it| it.is_saved());
        let may_wait = self.is_saved && !self.is_behind();
        compaction.job.result.get().is_some_and(|result| !(may_wait && result.as_ref().is_ok_and(is_held)))
    }

    fn runs_to_merge(&mut self) -> usize {
        let sizes: Vec<_> = self.runs[..self.idle_runs()].iter().map(|run| (run.bytes(), run.keys)).collect();
        let (has_oldest, swept_ms) = (sizes.len() == self.runs.len(), *self.swept_ms.get_or_insert(self.now_ms));
        let has_expired = self.now_ms >= swept_ms + SWEEP_EVERY_MS && self.horizons.values().any(|it| *it >= swept_ms);
        let count = if has_oldest && has_expired {
            sizes.len()
        } else {
            policy::runs_to_merge(&sizes, has_oldest, self.written_bytes)
        };
        if count == self.runs.len() {
            self.swept_ms = Some(self.now_ms);
        }
        count
    }

    fn install(&mut self, at: usize, count: usize, run: Arc<Run>) {
        self.runs.splice(at..at + count, Some(run).filter(|run| !run.segments.is_empty()));
    }

    /// Returns `true` if there is neither an entry nor a tombstone.
    pub fn is_blank(&self) -> bool {
        self.runs.is_empty() && self.buffers().all(Buffer::is_empty)
    }

    /// Returns `false` if a table has neither an entry nor a tombstone.
    pub fn may_have(&self, table: u32) -> bool {
        !self.buffers().all(Buffer::is_empty) || self.runs.iter().any(|run| run.may_have(table))
    }

    /// Returns the number of keys, and the bytes in memory and on disk.
    pub fn size(&self) -> (i64, usize, usize) {
        let keys = self.buffers().map(|buffer| buffer.keys).chain(self.runs.iter().map(|run| run.keys)).sum();
        let segments = || self.runs.iter().flat_map(|run| &run.segments);
        let memory = self.buffers().map(|buffer| buffer.bytes).chain(segments().map(|it| it.memory_bytes())).sum();
        (keys, memory, segments().filter(|it| it.is_on_disk()).map(|it| it.info().bytes).sum())
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        self.pool.buffering.fetch_sub(usize::from(self.is_buffering), Ordering::Relaxed);
        self.runs.iter().flat_map(|run| &run.segments).for_each(|segment| segment.keep());
    }
}
