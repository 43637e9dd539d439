//! Lists the segments of a bolt's runs, so that a reader can download those that it needs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use squall_state::{Pool, Run, Segment, SegmentInfo, SegmentLoader};

use super::disk::local_error;
use super::run_index::Segments;
use super::{CheckpointId, Manifest, Section};
use crate::store::{Store, StoreError};

/// The size and the checksum of a segment, which together identify it.
pub type SegmentId = (usize, u64);

/// The runs of one bolt in one checkpoint, without their entries. The default has none.
#[derive(Default)]
pub struct RunList {
    tasks: Vec<Vec<ListedRun>>,
    /// The contents of the index files, by name. The next checkpoint shares most of them.
    indexes: BTreeMap<String, Arc<Segments>>,
}

struct ListedRun {
    groups: Range<u16>,
    keys: i64,
    segments: Arc<Segments>,
}

/// A segment in the checkpoint store.
#[derive(Clone, Copy)]
pub struct ListedSegment<'a> {
    info: &'a SegmentInfo,
    section: &'a Section,
}

impl ListedSegment<'_> {
    /// Copies the segment to `pool`. Nothing is retried.
    ///
    /// # Errors
    /// Fails if the store fails or has deleted a file, or a local file cannot be written.
    pub async fn download(self, store: &dyn Store, pool: &Arc<Pool>) -> Result<Segment, StoreError> {
        let mut loader = SegmentLoader::new(pool);
        for piece in 0..self.section.piece_ends().len() {
            loader.write(&self.section.read_piece(store, piece).await?).map_err(local_error)?;
        }
        loader.finish(self.info).map_err(local_error)
    }
}

impl ListedRun {
    /// Returns those of `groups` that count in this run.
    fn own(&self, groups: &Range<u16>) -> Range<u16> {
        self.groups.start.max(groups.start)..self.groups.end.min(groups.end)
    }

    /// Iterates over the segments that can have entries of `groups`.
    fn segments(&self, groups: &Range<u16>) -> impl Iterator<Item = (SegmentId, ListedSegment<'_>)> {
        let own = self.own(groups);
        let needed = self.segments.iter().filter(move |(info, _)| !own.is_empty() && info.overlaps(&own));
        needed.map(|(info, section)| ((info.bytes, info.checksum), ListedSegment { info, section }))
    }

    /// Returns the number of a checkpoint that has all of the run's entries.
    fn complete_in(&self) -> u64 {
        // A file is named after the checkpoint that wrote it, and cannot have later entries.
        let files = self.segments.iter().flat_map(|(_, section)| section.files());
        files.map(|name| CheckpointId::of_file(name).map_or(u64::MAX, |id| id.number)).max().unwrap_or(u64::MAX)
    }
}

impl RunList {
    /// Lists the runs of the bolt with a stored name. It reads only the index files that `self` lacks.
    ///
    /// # Errors
    /// Fails if the store fails or has deleted a file.
    pub async fn advance(&self, store: &Arc<dyn Store>, manifest: &Manifest, bolt: &str) -> Result<Self, StoreError> {
        let mut next = Self::default();

        for task in manifest.tasks_of(bolt) {
            let mut runs = Vec::new();
            for run in &task.runs.runs {
                let segments = match &run.index {
                    None => Arc::new(run.segments.clone()),
                    Some(index) => {
                        let segments = match self.indexes.get(index.name()) {
                            Some(known) => Arc::clone(known),
                            None => Arc::new(index.read(store).await?),
                        };
                        next.indexes.insert(index.name().to_owned(), Arc::clone(&segments));
                        segments
                    }
                };
                runs.push(ListedRun { groups: run.groups.clone(), keys: run.keys, segments });
            }
            next.tasks.push(runs);
        }
        Ok(next)
    }

    /// Returns the segments that can have entries of some key groups.
    pub fn segments(&self, groups: &Range<u16>) -> BTreeMap<SegmentId, ListedSegment<'_>> {
        self.tasks.iter().flatten().flat_map(|run| run.segments(groups)).collect()
    }

    /// Returns the runs of each task, limited to some key groups. Each comes with the number of a checkpoint that has
    /// all of its entries.
    ///
    /// # Panics
    /// Panics unless `loaded` has all [`segments`](Self::segments) of those groups.
    pub fn open(&self, groups: &Range<u16>, loaded: &BTreeMap<SegmentId, Arc<Segment>>) -> Vec<Vec<(u64, Run)>> {
        let open = |run: &ListedRun| {
            let segments = Vec::from_iter(run.segments(groups).map(|(id, _)| Arc::clone(&loaded[&id])));
            let opened = Run { segments, groups: run.own(groups), keys: run.keys };
            (!opened.segments.is_empty()).then(|| (run.complete_in(), opened))
        };
        self.tasks.iter().map(|runs| runs.iter().filter_map(open).collect()).collect()
    }
}
