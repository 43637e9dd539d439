//! Uploads the runs of a task's stored state.
//!
//! Invariant: once a segment or an index has been uploaded, every later checkpoint of the generation lists it for as
//! long as it is in use. A checkpoint begins only after the previous one has committed, so it refers only to its own
//! files and to those of the latest committed checkpoint.

use std::sync::Arc;

use squall_state::{Run, Sealed, Segment, StoredError};
use squall_types::{KeyGroup, TaskId};

use super::disk::local_error;
use super::id::RUN_SECTION;
use super::link::link_segment;
use super::pack::{Pack, Packer};
use super::part::PART_BYTES;
use super::run_index::{RunIndex, Segments, oldest_file};
use super::runs::{RunEntry, Runs, Saved};
use super::section::INLINE_BYTES;
use super::{CheckpointId, Section, SectionWriter};
use crate::store::{Store, StoreError};

/// A run with more parts than this has an index file.
const LISTED_PARTS: usize = 4;
/// The uploaded segments of a merged run that is not in use yet get an index file in groups of this size.
const PENDING_GROUP: usize = 8;

/// Runs `work` on another thread if it may block.
async fn run<T: Send + 'static>(
    may_block: bool,
    work: impl FnOnce() -> Result<T, StoredError> + Send + 'static,
) -> Result<T, StoreError> {
    let result =
        if may_block { tokio::task::spawn_blocking(work).await.map_err(StoreError::permanent)? } else { work() };
    result.map_err(local_error)
}

/// Uploads the new segments of one task.
pub(crate) struct RunWriter<'a, U> {
    id: CheckpointId,
    task: TaskId,
    store: &'a dyn Store,
    upload: U,
    /// The first checkpoint whose files may be reused. The store may have lost files of earlier checkpoints, so their
    /// segments are uploaded again.
    pub reuses_from: u64,
    sections: usize,
    /// The size of the segments that have been uploaded, before compression.
    pub uploaded: usize,
}

impl<'a, U: Fn(Pack) -> F, F: Future<Output = Result<(), StoreError>>> RunWriter<'a, U> {
    /// Creates a writer that puts each file into `store` with `upload`.
    pub fn new(id: CheckpointId, task: TaskId, store: &'a dyn Store, upload: U) -> Self {
        Self { id, task, store, upload, reuses_from: 0, sections: 0, uploaded: 0 }
    }

    /// Uploads the new segments of the runs in use. Then uploads about `allowance` bytes of the segments that a merge
    /// has produced but that are not in use yet.
    pub async fn write(&mut self, mut sealed: Sealed, allowance: usize) -> Result<Runs, StoreError> {
        let merged = std::mem::take(&mut sealed.merged);
        let horizons = std::mem::take(&mut sealed.horizons).into_iter().collect();
        let clock_ms = Some(sealed.clock_ms).filter(|time| *time > 0);
        let mut entry = Runs { horizons, clock_ms, ..Runs::default() };

        for written in run(!sealed.is_ready(), || sealed.wait()).await? {
            let (segments, index) = self.write_segments(&written.segments).await?;
            entry.runs.push(RunEntry { groups: written.groups.clone(), keys: written.keys, segments, index });
        }

        // Merging writes each change about three more times, and its uploads must keep up.
        let limit = self.uploaded.saturating_mul(4).saturating_add(allowance);
        for run in &merged {
            self.write_pending(run, limit, &mut entry).await?;
        }
        Ok(entry)
    }

    /// Uploads the next segments of a merged run until `limit` is reached, and lists all that have been uploaded.
    async fn write_pending(&mut self, run: &Run, limit: usize, entry: &mut Runs) -> Result<(), StoreError> {
        for group in run.segments.chunks(PENDING_GROUP) {
            if let Some(index) = self.index_of(group) {
                entry.pending_indexes.push(index);
                continue;
            }

            let mut sections = Vec::new();
            for segment in group {
                if self.uploaded < limit || Saved::of(segment).is_some() {
                    sections.push(self.write_segment(segment).await?);
                }
            }

            let index = if sections.len() == PENDING_GROUP { self.write_segments(group).await?.1 } else { None };
            match index {
                Some(index) => entry.pending_indexes.push(index),
                None => entry.pending.extend(sections),
            }
        }
        Ok(())
    }

    /// Uploads the new ones of some segments. Returns either their list, or an index file that has it.
    async fn write_segments(&mut self, segments: &[Arc<Segment>]) -> Result<(Segments, Option<RunIndex>), StoreError> {
        if let Some(index) = self.index_of(segments) {
            return Ok((Vec::new(), Some(index)));
        }

        let mut listed = Segments::new();
        for segment in segments {
            listed.push((segment.info().clone(), self.write_segment(segment).await?));
        }

        let parts: usize = listed.iter().map(|(_, section)| section.parts.len()).sum();
        if parts <= LISTED_PARTS || !self.store.takes_large_files() {
            return Ok((listed, None));
        }

        let (index, parts) = RunIndex::new(SectionWriter::named(self.id, self.next_section()), &listed)?;
        for part in parts {
            let mut packer = Packer::new(self.store, &self.upload);
            packer.push(vec![part]).await?;
            packer.finish().await?;
        }

        Saved { section: listed.swap_remove(0).1, index: Some(index.clone()) }.record(&segments[0]);
        Ok((Vec::new(), Some(index)))
    }

    /// Returns the index of these segments that an earlier checkpoint has uploaded.
    fn index_of(&self, segments: &[Arc<Segment>]) -> Option<RunIndex> {
        let saved = Saved::of(segments.first()?)?;
        saved.index.clone().filter(|index| index.segments == segments.len() && index.oldest >= self.reuses_from)
    }

    fn next_section(&mut self) -> String {
        self.sections += 1;
        format!("{RUN_SECTION}{}n{}", self.task.get(), self.sections)
    }

    async fn write_segment(&mut self, segment: &Arc<Segment>) -> Result<Section, StoreError> {
        if let Some(saved) = Saved::of(segment).filter(|saved| oldest_file(&saved.section) >= self.reuses_from) {
            return Ok(saved.section.clone());
        }

        let name = self.next_section();
        let section = match link_segment(self.store, segment, self.id.file_name(&name, 0)).await {
            Some(section) => section,
            None => self.copy_segment(segment, name).await?,
        };

        self.uploaded += segment.info().bytes;
        Saved { section: section.clone(), index: None }.record(segment);
        Ok(section)
    }

    async fn copy_segment(&self, segment: &Arc<Segment>, name: String) -> Result<Section, StoreError> {
        let bytes = segment.info().bytes;
        let mut writer = SectionWriter::named(self.id, name);
        writer.begin(KeyGroup::NONE, bytes);
        let mut packer = Packer::new(self.store, &self.upload);

        // The last piece includes the index.
        let mut piece = Vec::with_capacity(bytes.min(2 * PART_BYTES));
        let mut start = 0;
        while start < bytes {
            let source = segment.clone();
            let read = move || source.read_piece(start, PART_BYTES, &mut piece).map(|()| piece);
            piece = run(segment.is_on_disk(), read).await?;
            start += piece.len();

            writer.append(&piece);
            packer.push(writer.take_parts()).await?;
        }

        let (mut section, parts) = if bytes <= INLINE_BYTES { writer.finish() } else { writer.finish_in_files() };
        packer.push(parts).await?;
        packer.finish().await?.apply(&mut section);
        Ok(section)
    }
}
