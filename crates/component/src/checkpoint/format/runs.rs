//! The sorted runs of a task's stored state in a checkpoint.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use squall_state::{Horizons, Pool, Run, Segment, SegmentInfo, SegmentLoader};

use super::disk::{local_error, retry_while_full};
use super::part::CONCURRENT_PARTS;
use super::run_index::{RunIndex, Segments};
use super::{CheckpointId, Downloads, Section};
use crate::checkpoint::retry;
use crate::store::{Store, StoreError};

/// Lists a task's runs. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Runs {
    /// Newest first.
    pub(super) runs: Vec<RunEntry>,
    /// The uploaded segments of merged runs that are not in use yet. A restore ignores them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) pending: Vec<Section>,
    /// The index files of further such segments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) pending_indexes: Vec<RunIndex>,
    /// For each table with a TTL, the time up to which writes have expired.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) horizons: Vec<(u32, u64)>,
    /// The time of the clock by which entries expire. Releases before 0.4 used the wall clock, and record none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunEntry {
    pub groups: Range<u16>,
    pub keys: i64,
    /// Empty if the run has an index file.
    pub segments: Segments,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<RunIndex>,
}

/// The place of a segment in the store, which the segment remembers.
pub(super) struct Saved {
    pub section: Section,
    /// An index file that begins with this segment.
    pub index: Option<RunIndex>,
}

impl Saved {
    pub fn of(segment: &Segment) -> Option<Arc<Self>> {
        segment.saved()
    }

    pub fn record(self, segment: &Segment) {
        segment.set_saved(Arc::new(self));
    }
}

impl Runs {
    /// Returns `true` if there are no runs.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Estimates the number of keys.
    pub fn keys(&self) -> u64 {
        self.runs.iter().map(|run| run.keys).sum::<i64>().max(0).unsigned_abs()
    }

    /// Returns the size of the runs before compression.
    pub(super) fn bytes(&self) -> u64 {
        let indexed = self.runs.iter().flat_map(|run| &run.index).map(|index| index.bytes);
        self.sections().map(Section::bytes).chain(indexed).fold(0, u64::saturating_add)
    }

    /// Returns the part of [`bytes`](Self::bytes) that checkpoints before `id` have listed.
    pub(super) fn shared_bytes(&self, id: CheckpointId) -> u64 {
        let is_earlier = |name: &str| CheckpointId::of_file(name) != Some(id);
        let parts = self.sections().flat_map(|section| &section.parts).filter(|part| is_earlier(&part.name));
        let indexes = self.runs.iter().flat_map(|run| &run.index).filter(|index| is_earlier(index.name()));

        parts.map(|part| u64::from(part.bytes)).chain(indexes.map(|index| index.bytes)).fold(0, u64::saturating_add)
    }

    /// Iterates over the sections of the segments in use, apart from those that index files list.
    pub(super) fn sections(&self) -> impl Iterator<Item = &Section> {
        self.runs.iter().flat_map(|run| &run.segments).map(|(_, section)| section)
    }

    pub(super) fn sections_mut(&mut self) -> impl Iterator<Item = &mut Section> {
        self.runs.iter_mut().flat_map(|run| &mut run.segments).map(|(_, section)| section)
    }

    /// Iterates over all index files, including those of pending segments.
    pub(super) fn indexes(&self) -> impl Iterator<Item = &RunIndex> {
        self.runs.iter().flat_map(|run| &run.index).chain(&self.pending_indexes)
    }

    /// Forgets the segments that are not in use yet.
    pub(super) fn drop_pending(&mut self) {
        self.pending.clear();
        self.pending_indexes.clear();
    }

    /// Replaces the index files of the runs in use with their content.
    pub(super) async fn expand(&mut self, store: &Arc<dyn Store>) -> Result<(), StoreError> {
        for run in &mut self.runs {
            if let Some(index) = run.index.take() {
                run.segments = index.read(store).await?;
            }
        }
        Ok(())
    }

    /// Returns `false` if no segment had a file with this name on the machine that wrote it.
    pub fn may_have_local_file(&self, name: &str) -> bool {
        self.runs.iter().any(|run| match &run.index {
            Some(index) => index.may_have_local(name),
            None => run.segments.iter().any(|(info, _)| info.file.as_deref() == Some(name)),
        })
    }
}

/// Loads the segments that hold `groups` from the saved runs of `tasks`, newest first. Retries while the store is
/// unavailable or the disk is full.
///
/// A segment whose file is still on this machine is not downloaded. If `downloads` is given, most other segments are
/// only queued there, so that the duration of this call does not depend on their size.
pub async fn load_runs(
    store: &Arc<dyn Store>,
    pool: &Arc<Pool>,
    tasks: Vec<&Runs>,
    groups: Range<u16>,
    downloads: Option<&Downloads>,
) -> Result<(Vec<Run>, Horizons), StoreError> {
    Loader { store, pool, downloads, links: false }.load_all(tasks, groups).await
}

/// Like [`load_runs`], for the runs of another version. A later call finds the files that this one downloads.
pub async fn load_followed_runs(
    store: &Arc<dyn Store>,
    pool: &Arc<Pool>,
    tasks: Vec<&Runs>,
    groups: Range<u16>,
    downloads: Option<&Downloads>,
) -> Result<Vec<Run>, StoreError> {
    let (runs, _) = Loader { store, pool, downloads, links: true }.load_all(tasks, groups).await?;
    Ok(runs)
}

#[derive(Clone, Copy)]
struct Loader<'a> {
    store: &'a Arc<dyn Store>,
    pool: &'a Arc<Pool>,
    downloads: Option<&'a Downloads>,
    /// Whether a downloaded file also gets the name that it has in the checkpoint.
    links: bool,
}

impl Loader<'_> {
    async fn load_all(self, tasks: Vec<&Runs>, groups: Range<u16>) -> Result<(Vec<Run>, Horizons), StoreError> {
        let mut runs = Vec::new();
        let mut horizons = Horizons::new();
        for task in tasks {
            for (table, time) in &task.horizons {
                horizons.insert(*table, horizons.get(table).map_or(*time, |known| *time.max(known)));
            }
            for (number, entry) in task.runs.iter().enumerate() {
                let own = entry.groups.start.max(groups.start)..entry.groups.end.min(groups.end);
                if own.is_empty() {
                    continue;
                }

                let segments = self.load_run(entry, &own).await?;
                if !segments.is_empty() {
                    let keys = entry.keys * own.len() as i64 / entry.groups.len() as i64;
                    runs.push((task.runs.len() - number, Run { segments, groups: own, keys }));
                }
            }
        }
        // The tasks have no keys in common, so their runs can be interleaved. That keeps the large runs last.
        runs.sort_by_key(|(height, _)| std::cmp::Reverse(*height));
        Ok((runs.into_iter().map(|(_, run)| run).collect(), horizons))
    }

    /// Loads the segments of one run that may hold `groups`.
    async fn load_run(self, entry: &RunEntry, groups: &Range<u16>) -> Result<Vec<Arc<Segment>>, StoreError> {
        let Self { store, pool, downloads, links } = self;
        let listed = match &entry.index {
            Some(index) => Cow::Owned(retry!(index.read(store))?),
            None => Cow::Borrowed(&entry.segments),
        };

        let mut segments = Vec::new();
        for (info, section) in listed.iter().filter(|(info, _)| info.overlaps(groups)) {
            let segment = match (Segment::open(pool, info), downloads) {
                (Some(segment), _) => segment,
                (None, Some(downloads)) if !section.parts.is_empty() && downloads.defers(info.bytes) => {
                    retry_while_full(pool, || std::future::ready(downloads.add(pool, info, section))).await?
                }
                (None, _) => retry_while_full(pool, || load_segment(&**store, pool, info, section)).await?,
            };
            if links {
                pool.link(segment.info(), info);
            }
            Saved { section: section.clone(), index: None }.record(&segment);
            segments.push(Arc::new(segment));
        }

        // An index names the local files, so a run that was downloaded or divided needs a new one.
        let is_unchanged = segments.iter().map(|segment| segment.info()).eq(listed.iter().map(|(info, _)| info));
        if is_unchanged && let Some((segment, (_, section))) = segments.first().zip(listed.first()) {
            Saved { section: section.clone(), index: entry.index.clone() }.record(segment);
        }
        Ok(segments)
    }
}

async fn load_segment(
    store: &dyn Store,
    pool: &Arc<Pool>,
    info: &SegmentInfo,
    section: &Section,
) -> Result<Segment, StoreError> {
    let read = |piece| async move { retry!(section.read_piece(store, piece)) };
    let reads: Vec<_> = (0..section.piece_ends().len()).map(read).collect();
    let (mut pieces, mut loader) = (stream::iter(reads).buffered(CONCURRENT_PARTS), SegmentLoader::new(pool));
    while let Some(piece) = pieces.next().await {
        loader.write(&piece?).map_err(local_error)?;
    }
    loader.finish(info).map_err(local_error)
}
