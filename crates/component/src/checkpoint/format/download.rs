//! Downloads the segments of restored runs while their tasks are running.

use std::sync::{Arc, Weak};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use squall_state::{Download, Pool, Segment, SegmentInfo};
use squall_types::codes;
use tokio::sync::Notify;

use super::disk::{local_error, retry_while_full};
use super::part::CONCURRENT_PARTS;
use super::section::Section;
use crate::checkpoint::retry;
use crate::store::{Store, StoreError};

/// The number of parts that are fetched at once while tasks wait for them.
const WANTED_PARTS: usize = 4 * CONCURRENT_PARTS;
/// Before it starts, a slot downloads segments up to this total size. For so little data, that is faster than fetching
/// parts on demand.
const EAGER_BYTES: usize = if cfg!(test) { 1 << 10 } else { 16 << 20 };

/// The unfinished downloads of one slot.
#[derive(Default)]
pub struct Downloads {
    segments: Mutex<Segments>,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct Segments {
    unfinished: Vec<(Weak<Download>, Arc<Section>)>,
    is_stopped: bool,
    /// The size of the segments that were not deferred.
    eager_bytes: usize,
}

/// Wakes the tasks that wait for a download when it is dropped, because the download will then never finish.
struct StopOnDrop<'a>(&'a Downloads);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        let segments = &mut *self.0.segments();
        segments.is_stopped = true;
        for download in segments.unfinished.drain(..).filter_map(|(download, _)| download.upgrade()) {
            download.fail(codes::CHECKPOINT_STORE_FAILED, STOPPED);
        }
    }
}

const STOPPED: &str = "the topology stopped or restarted before its state was downloaded";

impl Downloads {
    fn segments(&self) -> MutexGuard<'_, Segments> {
        self.segments.lock()
    }

    /// Returns `true` if a segment of this size should be downloaded in the background. Otherwise the caller downloads
    /// it at once.
    pub fn defers(&self, bytes: usize) -> bool {
        let mut segments = self.segments();
        let is_deferred = bytes > EAGER_BYTES - segments.eager_bytes;
        if !is_deferred {
            segments.eager_bytes += bytes;
        }
        is_deferred
    }

    /// Returns a segment whose reads wait for [`run`](Self::run).
    pub fn add(&self, pool: &Arc<Pool>, info: &SegmentInfo, section: &Section) -> Result<Segment, StoreError> {
        let changed = self.changed.clone();
        let (segment, download) =
            Segment::download(pool, info, section.piece_ends(), move || changed.notify_one()).map_err(local_error)?;
        let mut segments = self.segments();
        if segments.is_stopped {
            return Err(StoreError::permanent(STOPPED));
        }
        segments.unfinished.push((Arc::downgrade(&download), Arc::new(section.clone())));
        self.changed.notify_one();
        Ok(segment)
    }

    /// Returns a missing piece to download, preferring one that a task is waiting for.
    fn claim(&self, is_wanted: bool) -> Option<(Arc<Download>, Arc<Section>, usize)> {
        let unfinished = &mut self.segments().unfinished;
        unfinished.retain(|(download, _)| download.upgrade().is_some_and(|download| download.missing_bytes() > 0));
        unfinished.iter().find_map(|(download, section)| {
            let download = download.upgrade()?;
            download.claim(is_wanted).map(|piece| (download, section.clone(), piece))
        })
    }

    /// Downloads all segments, including those that are added meanwhile. Retries while the store is unavailable.
    ///
    /// Returns only with a permanent error. Reads of missing data fail once the future has returned or been dropped.
    pub async fn run(&self, store: &dyn Store) -> StoreError {
        let (_stop, mut running) = (StopOnDrop(self), FuturesUnordered::new());
        loop {
            for (is_wanted, limit) in [(true, WANTED_PARTS), (false, CONCURRENT_PARTS)] {
                while running.len() < limit
                    && let Some((download, section, piece)) = self.claim(is_wanted)
                {
                    running.push(fetch(store, download, section, piece));
                }
            }
            tokio::select! {
                biased;
                Some(fetched) = running.next() => {
                    if let Err(error) = fetched {
                        return error;
                    }
                }
                () = self.changed.notified() => {}
            }
        }
    }
}

async fn fetch(
    store: &dyn Store,
    download: Arc<Download>,
    section: Arc<Section>,
    piece: usize,
) -> Result<(), StoreError> {
    let weak = Arc::downgrade(&download);
    drop(download);
    let read = retry!(section.read_piece(store, piece));
    // Clean-up may have deleted the files of a segment that a merge has replaced.
    let Some(download) = weak.upgrade() else { return Ok(()) };
    let written = match read {
        Ok(bytes) => {
            let write = || std::future::ready(download.write(piece, &bytes).map_err(local_error));
            retry_while_full(download.pool(), write).await
        }
        Err(error) => Err(error).inspect_err(|_| download.report_damage()),
    };
    written.inspect_err(|error| download.fail(error.code(), &error.to_string()))
}
