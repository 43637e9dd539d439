//! A segment's file that is still being downloaded, in pieces and in any order.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Condvar, Mutex, MutexGuard};
use squall_types::Code;

use super::Local;
use crate::error::{Result, StoredError};
use crate::pool::Pool;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Piece {
    Missing,
    /// A reader needs the piece.
    Wanted,
    Claimed,
    Present,
}

struct Progress {
    pieces: Vec<Piece>,
    failure: Option<StoredError>,
}

/// The receiving end of a download. A read blocks until its pieces have been [written](Self::write), or the download
/// has [failed](Self::fail), so the downloader must not run on the thread of a task.
pub struct Download {
    pub(super) local: Local,
    /// The end of each piece in the file.
    ends: Vec<usize>,
    missing_bytes: AtomicUsize,
    progress: Mutex<Progress>,
    changed: Condvar,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl Download {
    pub(super) fn new(local: Local, ends: Vec<usize>, wake: Box<dyn Fn() + Send + Sync>) -> Result<Self> {
        let bytes = ends.last().copied().unwrap_or(0);
        // The file is too long until it is complete, so that a restart does not take it for the segment.
        local.file.set_len(bytes as u64 + 1).map_err(|error| local.pool.io_error("write", &error))?;
        let progress = Mutex::new(Progress { pieces: vec![Piece::Missing; ends.len()], failure: None });
        let download = Self { local, ends, missing_bytes: bytes.into(), progress, changed: Condvar::new(), wake };
        // Every read needs the index, which is at the end.
        download.request(bytes.saturating_sub(1)..bytes);
        Ok(download)
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    /// Returns the pool in whose folder the file lies.
    pub fn pool(&self) -> &Arc<Pool> {
        &self.local.pool
    }

    /// Returns the size of the pieces that have not been written.
    pub fn missing_bytes(&self) -> usize {
        self.missing_bytes.load(Ordering::Acquire)
    }

    /// Returns a piece that no earlier call has returned. If `is_wanted`, it is one that a reader needs.
    pub fn claim(&self, is_wanted: bool) -> Option<usize> {
        let (pieces, state) = (&mut self.progress().pieces, if is_wanted { Piece::Wanted } else { Piece::Missing });
        let number = pieces.iter().position(|piece| *piece == state)?;
        pieces[number] = Piece::Claimed;
        Some(number)
    }

    /// Writes a piece that has been claimed. The caller has verified its bytes.
    ///
    /// # Errors
    /// Fails if the piece has the wrong size, or the file cannot be written. The call may then be repeated.
    pub fn write(&self, number: usize, bytes: &[u8]) -> Result {
        let (start, Local { pool, file, .. }) = (self.start(number), &self.local);
        if start + bytes.len() != self.ends[number] {
            return Err(StoredError::damaged());
        }
        pool.write_at(file, bytes, start)?;
        let mut progress = self.progress();
        if self.missing_bytes() == bytes.len() {
            file.set_len(self.start(self.ends.len()) as u64).map_err(|error| pool.io_error("write", &error))?;
        }
        self.missing_bytes.fetch_sub(bytes.len(), Ordering::Release);
        progress.pieces[number] = Piece::Present;
        self.changed.notify_all();
        Ok(())
    }

    /// Makes all reads of missing pieces fail. Only the first call has an effect.
    pub fn fail(&self, code: Code, cause: &str) {
        self.progress().failure.get_or_insert_with(|| StoredError::new(code, cause));
        self.changed.notify_all();
    }

    /// Records that the checkpoint is damaged. From then on, the pool [allows](crate::Pool::allows_downloads) no
    /// downloads, so that the next restore finds the damage before a task starts.
    pub fn report_damage(&self) {
        self.local.pool.forbid_downloads();
    }

    fn start(&self, number: usize) -> usize {
        number.checked_sub(1).map_or(0, |before| self.ends[before])
    }

    /// Returns the numbers of the pieces that hold a range of the file.
    fn pieces(&self, range: &Range<usize>) -> Range<usize> {
        let [first, last] = [range.start + 1, range.end].map(|at| self.ends.partition_point(|end| *end < at));
        first.min(last)..self.ends.len().min(last + 1)
    }

    /// Asks the downloader for a range, and does not wait.
    pub(crate) fn request(&self, range: Range<usize>) {
        if self.missing_bytes() > 0 {
            let mut progress = self.progress();
            for piece in progress.pieces[self.pieces(&range)].iter_mut().filter(|piece| **piece == Piece::Missing) {
                *piece = Piece::Wanted;
                (self.wake)();
            }
        }
    }

    /// Blocks until a range can be read.
    pub(super) fn wait(&self, range: Range<usize>) -> Result {
        if self.missing_bytes() == 0 {
            return Ok(());
        }
        let pieces = self.pieces(&range);
        self.request(range);
        let mut progress = self.progress();
        while progress.pieces[pieces.clone()].iter().any(|piece| *piece != Piece::Present) {
            progress.failure.clone().map_or(Ok(()), Err)?;
            self.changed.wait(&mut progress);
        }
        Ok(())
    }
}
