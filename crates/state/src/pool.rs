//! The memory budget and the folder that the stores of one process share.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Once};

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::disk::Disk;
use crate::error::{DISK_FULL, StoredError};
use crate::segment::SegmentInfo;
use crate::workers::Workers;

/// A segment up to this size always stays in memory, because a file would cost more.
pub(crate) const SMALL_BYTES: usize = 8 << 10;
/// The maximum size of a write buffer. A larger one is slower to search.
const MAX_BUFFER_BYTES: usize = 32 << 20;
/// A larger segment always has a file if files are kept, so that a restart need not download it. The same holds once
/// values have been evicted, because the memory is better spent on the caches.
const KEPT_BYTES: usize = 1 << 20;
/// The changed values that all stores together may hold back from checkpoints, and the least that one store may. They
/// bound the pause at a barrier.
const DIRTY_BYTES: usize = 32 << 20;
const MIN_DIRTY_BYTES: usize = 4 << 20;
/// The changes that all stores together may hold beyond their write buffers while the disk is full.
const BACKLOG_BYTES: usize = 32 << 20;
/// A record's position in a cache has 32 bits.
const MAX_CACHE_BYTES: usize = 3 << 30;
const EXTENSION: &str = "run";
/// This file exists in the folder once a download has found a checkpoint damaged.
const DAMAGE_MARKER: &str = "damaged-checkpoint";

/// The settings of a [`Pool`].
#[derive(Clone, Debug)]
pub struct PoolOptions {
    /// The memory budget of all stores, in bytes.
    pub memory: usize,
    /// The folder for segments that do not fit in memory. It is created when it is needed.
    pub folder: PathBuf,
    /// If set, files have names that begin with this random number, and those in a checkpoint outlive the process.
    /// Otherwise the operating system deletes them when they are closed.
    pub keep_as: Option<u64>,
    /// Whether runs are written and merged on background threads. Simulated time needs `false`.
    pub threads: bool,
}

impl Default for PoolOptions {
    fn default() -> Self {
        Self { memory: 512 << 20, folder: std::env::temp_dir(), keep_as: None, threads: false }
    }
}

/// Divides a memory budget between stores. A quarter is for write buffers, or an eighth while the stores have only
/// values. Caches and segments share the rest. Segments take at most half of the budget, and a store's caches may
/// always use its share of a quarter. The indexes of operators take at most a quarter, out of the segments' half.
#[derive(Debug)]
pub struct Pool {
    options: PoolOptions,
    /// The number of stores that have tables.
    pub(crate) stores: AtomicUsize,
    /// The number of stores that use their write buffers for maps or timers.
    pub(crate) buffering: AtomicUsize,
    /// Whether a cache has been too large.
    has_evicted: AtomicBool,
    /// The memory that segments and the indexes of operators take or have reserved.
    used: AtomicUsize,
    /// The part of `used` that those indexes take.
    pub(crate) indexed: AtomicUsize,
    /// The memory that caches take.
    cached: AtomicUsize,
    files: AtomicU64,
    pub(crate) disk: Disk,
    /// A checkpoint waits for buffers and a task for small merges, so neither may queue behind a large merge.
    pub(crate) flushes: Workers,
    pub(crate) small_merges: Workers,
    pub(crate) large_merges: Workers,
    #[cfg(test)]
    pub(crate) faults: crate::tests::WriteFaults,
}

impl Pool {
    /// Creates a pool. It touches no file yet.
    pub fn new(options: PoolOptions) -> Arc<Self> {
        let (stores, used, cached, files, disk, flushes, small_merges, large_merges) = Default::default();
        let (buffering, has_evicted) = Default::default();
        Arc::new(Self {
            options,
            stores,
            buffering,
            has_evicted,
            used,
            indexed: AtomicUsize::new(0),
            cached,
            files,
            disk,
            flushes,
            small_merges,
            large_merges,
            #[cfg(test)]
            faults: Default::default(),
        })
    }

    /// Deletes the kept files whose names `is_needed` refuses. Stores that have them open can still read them.
    pub fn sweep(&self, is_needed: impl Fn(&str) -> bool) {
        let entries = self.options.keep_as.and_then(|_| fs::read_dir(&self.options.folder).ok());
        for path in entries.into_iter().flatten().flatten().map(|entry| entry.path()) {
            let name = path.file_stem().and_then(|name| name.to_str());
            if path.extension().is_some_and(|it| it == EXTENSION) && !name.is_some_and(&is_needed) {
                // The next sweep tries again.
                let _ = fs::remove_file(&path);
            }
        }
    }

    /// Gives a downloaded segment's file the name that it has in its checkpoint too, so that a later restore finds it.
    pub fn link(&self, downloaded: &SegmentInfo, saved: &SegmentInfo) {
        let Some((own, name)) = downloaded.file.as_ref().zip(saved.file.as_ref()) else { return };
        if own == name || !is_valid_name(name) {
            return;
        }

        // Without the link, the segment is downloaded again.
        let _ = fs::remove_file(self.path(name));
        let _ = fs::hard_link(self.path(own), self.path(name));
    }

    pub(crate) fn has_threads(&self) -> bool {
        self.options.threads
    }

    /// Returns `true` if tasks may start while their segments are [downloaded](crate::Segment::download).
    pub fn allows_downloads(&self) -> bool {
        self.options.threads && self.keeps_files() && !self.options.folder.join(DAMAGE_MARKER).exists()
    }

    pub(crate) fn forbid_downloads(&self) {
        // Without the marker, the next generation fails in the same way and tries again.
        let _ = File::create(self.options.folder.join(DAMAGE_MARKER));
    }

    /// Returns `true` if the stores are known to take checkpoints.
    pub(crate) fn keeps_files(&self) -> bool {
        self.options.keep_as.is_some()
    }

    fn share(&self, bytes: usize) -> usize {
        bytes / self.stores.load(Ordering::Relaxed).max(1)
    }

    /// Returns the memory that one store's caches may use whatever the others do.
    pub(crate) fn cache_bytes(&self) -> usize {
        self.share(self.options.memory / 4)
    }

    /// Returns the memory that one store's decoded values may use. Each keeps its record cached, so they must leave
    /// records that can be evicted. When memory is short, several encoded values are worth more than a decoded one.
    pub(crate) fn decoded_bytes(&self) -> usize {
        self.cache_bytes() / if self.has_evicted.load(Ordering::Relaxed) { 4 } else { 2 }
    }

    /// Returns the memory that the indexes of all operators may use.
    pub(crate) fn index_bytes(&self) -> usize {
        self.options.memory / 4
    }

    /// Returns the memory of all caches.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.cached.load(Ordering::Relaxed)
    }

    /// Records that a store evicts values.
    pub(crate) fn record_eviction(&self) {
        self.has_evicted.store(true, Ordering::Relaxed);
    }

    /// Returns the size of the batches in which caches write their changes to the tree.
    pub(crate) fn batch_bytes(&self) -> usize {
        self.buffer_bytes().min(self.share(DIRTY_BYTES).max(MIN_DIRTY_BYTES))
    }

    /// Records that one store's caches have changed their size.
    pub(crate) fn resize_cache(&self, before: usize, after: usize) {
        self.cached.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Returns `true` if a store whose caches have this size must evict values.
    pub(crate) fn must_evict(&self, bytes: usize) -> bool {
        bytes > MAX_CACHE_BYTES || bytes > self.cache_bytes() && self.is_full()
    }

    fn is_full(&self) -> bool {
        // Each store can have a buffer that is being written. Only maps and timers fill a second one meanwhile.
        let eighth = self.options.memory / 8;
        let buffers = eighth + eighth.min(self.share(eighth).saturating_mul(self.buffering.load(Ordering::Relaxed)));
        self.cached_bytes() + self.used.load(Ordering::Relaxed) > self.options.memory - buffers
    }

    /// Returns the size at which a write buffer is full. A store has two while it writes a run.
    pub(crate) fn buffer_bytes(&self) -> usize {
        (self.cache_bytes() / 2).min(MAX_BUFFER_BYTES)
    }

    /// Returns the memory that one store's unwritten buffers may take while the disk is full.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.buffer_bytes() + self.share(BACKLOG_BYTES)
    }

    /// Returns the free space of the disk, or 0 if it is unknown.
    pub(crate) fn free_bytes(&self) -> u64 {
        rustix::fs::statvfs(&self.options.folder).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Reserves memory for a segment's data, or returns `None` if the segment must go to a file.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        if bytes > KEPT_BYTES && (self.keeps_files() || self.has_evicted.load(Ordering::Relaxed)) {
            return None;
        }
        let reservation = self.charge(bytes);
        let fits = self.used.load(Ordering::Relaxed) <= self.options.memory / 2 && !self.is_full();
        (bytes <= SMALL_BYTES || fits).then_some(reservation)
    }

    /// Counts memory that is needed whatever the budget.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Reservation { pool: self.clone(), bytes }
    }

    /// Creates an empty file, and returns its name if it has one.
    pub(crate) fn create(&self) -> io::Result<(File, Option<String>)> {
        raise_file_limit();
        let mut folder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut folder, 0o700);
        folder.recursive(true).create(&self.options.folder)?;
        let Some(prefix) = self.options.keep_as else {
            return Ok((tempfile::tempfile_in(&self.options.folder)?, None));
        };
        let name = format!("{prefix:016x}-{}", self.files.fetch_add(1, Ordering::Relaxed));
        Ok((File::create_new(self.path(&name))?, Some(name)))
    }

    /// Writes to one of the pool's files. After an error, the file may have some of the bytes.
    pub(crate) fn write_at(&self, file: &File, bytes: &[u8], offset: usize) -> Result<(), StoredError> {
        let failed = |error| self.io_error("write", &error);
        #[cfg(test)]
        self.faults.interrupt(file, bytes, offset as u64).map_err(failed)?;

        file.write_all_at(bytes, offset as u64).map_err(failed)
    }

    /// Opens a kept file. The name comes from a checkpoint, so it is checked first.
    pub(crate) fn open(&self, name: &str) -> Option<File> {
        raise_file_limit();
        self.options.keep_as.filter(|_| is_valid_name(name)).and_then(|_| File::open(self.path(name)).ok())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.options.folder.join(format!("{name}.{EXTENSION}"))
    }

    pub(crate) fn io_error(&self, action: &str, error: &io::Error) -> StoredError {
        let cause = format!("cannot {action} a state file in {}: {error}", self.options.folder.display());
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        if is_full { StoredError::new(DISK_FULL, cause) } else { StoredError::io(cause) }
    }
}

fn is_valid_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

/// Raises the process's soft limit of open files to the hard one. Each segment on disk keeps its file open, so many
/// tasks or a large state exceed the usual limit of 1,024.
fn raise_file_limit() {
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        // If the system refuses, opening too many files reports the limit.
        let _ = setrlimit(Resource::Nofile, limit);
    });
}

/// Memory that counts against a pool's budget until it is dropped.
pub(crate) struct Reservation {
    pub pool: Arc<Pool>,
    pub bytes: usize,
}

impl Reservation {
    pub fn grow(&mut self, bytes: usize) {
        self.pool.used.fetch_add(bytes, Ordering::Relaxed);
        self.bytes += bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pool.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
