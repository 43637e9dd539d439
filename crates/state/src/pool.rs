//! The memory budget and the folder that the stores of one process share.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::StoredError;

/// A segment up to this size always stays in memory, because a file would cost more.
pub(crate) const SMALL_BYTES: usize = 8 << 10;
/// The maximum size of a write buffer. A larger one is slower to search.
const MAX_BUFFER_BYTES: usize = 32 << 20;
/// If files are kept, a larger segment always has one, so that a restart need not download it.
const KEPT_BYTES: usize = 1 << 20;
const EXTENSION: &str = "run";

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

/// Divides a memory budget between stores: a quarter for caches, a quarter for write buffers, and half for segments.
#[derive(Debug)]
pub struct Pool {
    options: PoolOptions,
    /// The number of stores that have tables.
    pub(crate) stores: AtomicUsize,
    /// The memory that segments take or have reserved.
    used: AtomicUsize,
    files: AtomicU64,
}

impl Pool {
    /// Creates a pool. It touches no file yet.
    pub fn new(options: PoolOptions) -> Arc<Self> {
        Arc::new(Self { options, stores: 0.into(), used: 0.into(), files: 0.into() })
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

    pub(crate) fn has_threads(&self) -> bool {
        self.options.threads
    }

    /// Returns the budget of one store's caches.
    #[inline]
    pub(crate) fn cache_bytes(&self) -> usize {
        self.options.memory / 4 / self.stores.load(Ordering::Relaxed).max(1)
    }

    /// Returns the size at which a write buffer is full. A store has two while it writes a run.
    pub(crate) fn buffer_bytes(&self) -> usize {
        (self.cache_bytes() / 2).min(MAX_BUFFER_BYTES)
    }

    /// Reserves memory for a segment's data, or returns `None` if the segment must go to a file.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        if self.options.keep_as.is_some() && bytes > KEPT_BYTES {
            return None;
        }
        let reservation = self.charge(bytes);
        (bytes <= SMALL_BYTES || self.used.load(Ordering::Relaxed) <= self.options.memory / 2).then_some(reservation)
    }

    /// Counts memory that is needed whatever the budget.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Reservation { pool: self.clone(), bytes }
    }

    /// Creates an empty file, and returns its name if it has one.
    pub(crate) fn create(&self) -> io::Result<(File, Option<String>)> {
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

    /// Opens a kept file. The name comes from a checkpoint, so it is checked first.
    pub(crate) fn open(&self, name: &str) -> Option<File> {
        let is_valid = name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        self.options.keep_as.filter(|_| is_valid).and_then(|_| File::open(self.path(name)).ok())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.options.folder.join(format!("{name}.{EXTENSION}"))
    }

    pub(crate) fn io_error(&self, action: &str, error: &io::Error) -> StoredError {
        StoredError::io(format_args!("cannot {action} a state file in {}: {error}", self.options.folder.display()))
    }
}

/// Memory that counts against a pool's budget until it is dropped.
pub(crate) struct Reservation {
    pub pool: Arc<Pool>,
    pub bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pool.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
