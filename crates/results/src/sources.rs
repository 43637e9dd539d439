//! Loads the stored rows of keyed sources when a client reads them.
//!
//! These tables can be much larger than the results, and are seldom read. The loaders therefore only describe them. A
//! request downloads the segments that it needs into a cache, whose limits are apart from those of the results.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use squall_component::checkpoint::format::{ListedSegment, Manifest, ResultEntry, RunList, SegmentId};
use squall_component::store::{Store, StoreError};
use squall_state::{Pool, Segment};
use squall_types::Value;
use squall_types::result::Position;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use crate::error::{Error, Kind, Result};
use crate::feed::Feed;
use crate::limits::Usage;
use crate::table::{SegmentSlot, Table, layout_of};

/// A segment is deleted after no request has used it for this long.
const KEEP_FOR: Duration = Duration::from_secs(60);
/// The most segments that are downloaded at once, so that the loaders keep most of the bandwidth.
const MAX_DOWNLOADS: usize = 2;

/// A keyed source in one checkpoint.
pub(crate) struct SourceTable {
    /// Has the columns and the size of the table, but none of its rows.
    pub outline: Arc<Table>,
    pub pipeline: String,
    pub position: Position,
    manifest: Arc<Manifest>,
    runs: OnceCell<RunList>,
}

pub(crate) fn not_ready(pipeline: &str, name: &str, reason: &str) -> Error {
    let cause = format!("the rows of the source `{pipeline}.{name}` cannot be read yet: {reason}");
    Error::new(Kind::NotReady, cause, format!("try again later; `squall why {pipeline}` explains a long wait"))
}

impl SourceTable {
    /// Describes one of a manifest's sources.
    pub fn new(pipeline: &str, position: Position, manifest: &Arc<Manifest>, entry: &ResultEntry) -> Result<Self> {
        let layout = layout_of(entry)?;
        if entry.unopened_source.is_some() {
            return Err(not_ready(pipeline, &entry.name, "it has never reached its input"));
        }
        if !entry.is_loaded {
            return Err(not_ready(pipeline, &entry.name, "it is reading its snapshot"));
        }

        let outline = Table::outline(entry.clone(), layout, manifest.key_groups(), manifest.result_bytes(entry));
        Ok(Self {
            outline: Arc::new(outline),
            pipeline: pipeline.to_owned(),
            position,
            manifest: Arc::clone(manifest),
            runs: OnceCell::new(),
        })
    }

    pub fn name(&self) -> String {
        format!("{}.{}", self.pipeline, self.outline.entry.name)
    }

    /// Returns the group of a key, or else all groups.
    fn groups(&self, key: Option<&[Value]>) -> Range<u16> {
        let rows = &self.outline.rows;
        let Some(key) = key else { return 0..rows.key_groups };

        let group = rows.locate(key).0.get();
        group..group + 1
    }

    /// Estimates the room that each segment takes.
    fn usages(&self, segments: impl Iterator<Item = SegmentId>) -> BTreeMap<SegmentId, Usage> {
        let index_bytes = self.manifest.result_index_bytes(&self.outline.entry);
        let index_share = index_bytes as f64 / self.outline.bytes.max(1) as f64;

        let usage = |bytes: usize| Usage { disk: bytes as u64, memory: (bytes as f64 * index_share) as u64 };
        segments.map(|id| (id, usage(id.0))).collect()
    }
}

/// The rows of a source were not loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Refused(#[from] Error),
    /// The server holds no checkpoint, so the pipeline may have deleted a file of this one.
    #[error(transparent)]
    Store(#[from] StoreError),
}

struct Cached {
    slot: SegmentSlot,
    usage: Usage,
    used_at: Instant,
}

impl Cached {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.slot) > 1
    }
}

/// The segments that are downloaded or about to be, by the name of their source.
struct Slots {
    cached: BTreeMap<(String, SegmentId), Cached>,
    limit: Usage,
}

impl Slots {
    /// Returns a slot for each of the `wanted` segments. To make room, it deletes the segments that were used longest ago.
    fn reserve(
        &mut self,
        source: &str,
        wanted: &BTreeMap<SegmentId, Usage>,
        now: Instant,
    ) -> Result<BTreeMap<SegmentId, SegmentSlot>> {
        if let Some(setting) = exceeded(wanted.values().copied().sum(), self.limit) {
            let cause = format!("the rows of `{source}` exceed the share of `{setting}` that sources can use");
            let next_step = format!("select plain columns by the whole key, or raise `{setting}`");
            return Err(Error::new(Kind::TooLarge, cause, next_step));
        }

        let mut slots = BTreeMap::new();
        for (id, usage) in wanted {
            let empty = || Cached { slot: SegmentSlot::default(), usage: *usage, used_at: now };
            let cached = self.cached.entry((source.to_owned(), *id)).or_insert_with(empty);
            cached.used_at = now;
            slots.insert(*id, Arc::clone(&cached.slot));
        }

        while let Some(setting) = exceeded(self.cached.values().map(|it| it.usage).sum(), self.limit) {
            let unused = self.cached.iter().filter(|(_, cached)| !cached.is_in_use());
            let Some(oldest) = unused.min_by_key(|(_, cached)| cached.used_at).map(|(key, _)| key.clone()) else {
                drop(slots);
                self.cached.retain(|_, cached| cached.is_in_use() || cached.slot.initialized());

                let cause = format!("other queries hold the share of `{setting}` that sources can use");
                return Err(Error::new(Kind::Busy, cause, format!("try again, or raise `{setting}`")));
            };
            self.cached.remove(&oldest);
        }
        Ok(slots)
    }

    /// Deletes the segments that no request has used for `time`.
    fn expire(&mut self, time: Duration, now: Instant) {
        self.cached.retain(|_, cached| {
            if cached.is_in_use() {
                cached.used_at = now;
                return true;
            }
            now.duration_since(cached.used_at) < time
        });
    }
}

/// Returns the name of the setting whose limit a usage exceeds.
fn exceeded(usage: Usage, limit: Usage) -> Option<&'static str> {
    if usage.disk > limit.disk {
        return Some("results.disk");
    }
    (usage.memory > limit.memory).then_some("results.memory")
}

/// The segments of sources that requests have read lately.
pub(crate) struct SourceCache {
    feed: Arc<dyn Feed>,
    pool: Arc<Pool>,
    slots: Mutex<Slots>,
    downloads: Semaphore,
}

impl SourceCache {
    pub fn new(feed: Arc<dyn Feed>, pool: Arc<Pool>, limit: Usage) -> Self {
        let slots = Mutex::new(Slots { cached: BTreeMap::new(), limit });
        Self { feed, pool, slots, downloads: Semaphore::new(MAX_DOWNLOADS) }
    }

    /// Returns the table of a source. With a `key`, the table may lack the rows of all other keys.
    ///
    /// If the future is dropped, the cache keeps its finished downloads for the next call.
    pub async fn load(
        &self,
        source: &SourceTable,
        key: Option<&[Value]>,
    ) -> std::result::Result<Arc<Table>, LoadError> {
        let store = self.feed.store(&source.pipeline)?;
        let bolt = &source.outline.entry.component;
        let list = || async { RunList::default().advance(&store, &source.manifest, bolt).await };
        let runs = source.runs.get_or_try_init(list).await?;

        let groups = source.groups(key);
        let listed = runs.segments(&groups);
        let slots = self.reserve(source, runs, &source.usages(listed.keys().copied()))?;

        // The IDs are sorted by size. Small segments come first, because the pipeline replaces them soonest.
        let downloads = Vec::from_iter(listed.iter().map(|(id, it)| self.fill(&*store, *id, *it, &slots[id])));
        let loaded = stream::iter(downloads).buffer_unordered(MAX_DOWNLOADS).try_collect().await?;

        let tasks = runs.open(&groups, &loaded).into_iter().map(|runs| runs.into_iter().map(|(_, run)| run).collect());
        Ok(Arc::new(source.outline.with_source_rows(tasks.collect(), slots.into_values().collect())))
    }

    fn reserve(
        &self,
        source: &SourceTable,
        runs: &RunList,
        wanted: &BTreeMap<SegmentId, Usage>,
    ) -> Result<BTreeMap<SegmentId, SegmentSlot>> {
        let name = source.name();
        let current = runs.segments(&source.groups(None));

        // Each checkpoint replaces some segments, and each segment has an open file.
        let mut slots = self.slots.lock();
        slots.cached.retain(|(owner, id), cached| *owner != name || current.contains_key(id) || cached.is_in_use());
        slots.reserve(&name, wanted, Instant::now())
    }

    /// Downloads a segment, unless another request has done so.
    async fn fill(
        &self,
        store: &dyn Store,
        id: SegmentId,
        listed: ListedSegment<'_>,
        slot: &SegmentSlot,
    ) -> std::result::Result<(SegmentId, Arc<Segment>), StoreError> {
        let download = || async {
            let _turn = self.downloads.acquire().await;
            listed.download(store, &self.pool).await.map(Arc::new)
        };
        Ok((id, Arc::clone(slot.get_or_try_init(download).await?)))
    }

    /// Deletes the segments that no request has used lately.
    pub fn expire(&self) {
        self.slots.lock().expire(KEEP_FOR, Instant::now());
    }

    /// Deletes all segments that no request is using.
    pub fn clear(&self) {
        self.slots.lock().expire(Duration::ZERO, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots() -> Slots {
        Slots { cached: BTreeMap::new(), limit: Usage { disk: 100, memory: 10 } }
    }

    fn segments(sizes: &[usize]) -> BTreeMap<SegmentId, Usage> {
        sizes.iter().map(|size| ((*size, 0), Usage { disk: *size as u64, memory: 1 })).collect()
    }

    fn sizes(slots: &Slots) -> Vec<usize> {
        slots.cached.keys().map(|(_, (size, _))| *size).collect()
    }

    #[test]
    fn a_request_replaces_the_oldest_segments_that_are_not_in_use() {
        let mut slots = slots();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);

        let held = slots.reserve("p.a", &segments(&[30]), at(0)).unwrap();
        slots.reserve("p.a", &segments(&[31]), at(1)).unwrap();
        slots.reserve("p.a", &segments(&[32]), at(2)).unwrap();
        slots.reserve("p.b", &segments(&[33]), at(3)).unwrap();
        assert_eq!(sizes(&slots), [30, 32, 33]);

        assert_eq!(slots.reserve("p.b", &segments(&[71]), at(4)).err().unwrap().kind, Kind::Busy);
        assert_eq!(sizes(&slots), [30]);
        drop(held);
        slots.reserve("p.b", &segments(&[71]), at(5)).unwrap();
        assert_eq!(sizes(&slots), [71]);
    }

    #[test]
    fn a_request_beyond_a_limit_is_refused_and_deletes_nothing() {
        let mut slots = slots();
        slots.reserve("p.a", &segments(&[10]), Instant::now()).unwrap();

        let many = Vec::from_iter(1..=11);
        for (wanted, setting) in [(&[50, 51][..], "results.disk"), (&many, "results.memory")] {
            let error = slots.reserve("p.b", &segments(wanted), Instant::now()).err().unwrap();
            assert!(error.kind == Kind::TooLarge && error.cause.contains(setting), "{error}");
        }
        assert_eq!(sizes(&slots), [10]);
    }

    #[test]
    fn a_segment_expires_only_after_its_last_use() {
        let mut slots = slots();
        let start = Instant::now();
        let held = slots.reserve("p.a", &segments(&[1]), start).unwrap();
        slots.reserve("p.a", &segments(&[2]), start).unwrap();

        slots.expire(KEEP_FOR, start + KEEP_FOR);
        drop(held);
        slots.expire(KEEP_FOR, start + KEEP_FOR + KEEP_FOR / 2);
        assert_eq!(sizes(&slots), [1]);

        slots.expire(KEEP_FOR, start + 2 * KEEP_FOR);
        assert!(slots.cached.is_empty());
    }
}
