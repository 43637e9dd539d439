//! Loads the runs of a result's bolt, for a reader that follows the checkpoints.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use squall_state::{Pool, ReadOnlyMap, Run, Segment};

use super::part::CONCURRENT_PARTS;
use super::{Manifest, ResultEntry, RunList, SegmentId};
use crate::store::{Store, StoreError};

/// The runs of one result in one checkpoint. The default has none.
#[derive(Default)]
pub struct ResultRuns {
    /// Each run comes with the number of a checkpoint that has all of its entries.
    tasks: Vec<Vec<(u64, Run)>>,
    /// The next checkpoint shares most of them.
    segments: BTreeMap<SegmentId, Arc<Segment>>,
    list: RunList,
}

impl Manifest {
    /// Returns the size of a result's runs.
    pub fn result_bytes(&self, result: &ResultEntry) -> u64 {
        self.tasks_of(&result.component).iter().map(|task| task.runs.bytes()).sum()
    }

    /// Estimates the memory of the indexes and filters of a result's runs.
    pub fn result_index_bytes(&self, result: &ResultEntry) -> u64 {
        let runs = self.tasks_of(&result.component).iter().flat_map(|task| &task.runs.runs);
        let keys: i64 = runs.map(|run| run.keys.max(0)).sum();
        3 * keys.unsigned_abs() + self.result_bytes(result) / 100
    }
}

impl ResultRuns {
    /// Downloads the segments of `result` that `self` lacks, and returns its runs.
    ///
    /// Nothing is retried. `partial` keeps the segments so far, so that a further call need not download them again.
    ///
    /// # Errors
    /// Fails if the store fails or has deleted a file, or a local file cannot be written.
    pub async fn advance(
        &self,
        (store, pool): (&Arc<dyn Store>, &Arc<Pool>),
        manifest: &Manifest,
        result: &ResultEntry,
        partial: &mut Self,
    ) -> Result<Self, StoreError> {
        let list = self.list.advance(store, manifest, &result.component).await?;
        let groups = 0..manifest.key_groups;

        let mut known = BTreeMap::new();
        let mut missing = Vec::new();
        for (id, listed) in list.segments(&groups) {
            match self.segments.get(&id).or_else(|| partial.segments.get(&id)) {
                Some(segment) => _ = known.insert(id, Arc::clone(segment)),
                None => missing.push(listed.download(&**store, pool)),
            }
        }

        partial.segments = known;
        let mut downloads = stream::iter(missing).buffer_unordered(CONCURRENT_PARTS);
        while let Some(segment) = downloads.try_next().await? {
            partial.segments.insert((segment.info().bytes, segment.info().checksum), Arc::new(segment));
        }
        drop(downloads);

        Ok(Self { tasks: list.open(&groups, &partial.segments), segments: partial.segments.clone(), list })
    }

    /// Iterates over its segments.
    pub fn segment_ids(&self) -> impl Iterator<Item = SegmentId> {
        self.segments.keys().copied()
    }

    /// Returns a map without the runs whose entries were all in checkpoint `known`, which may be 0.
    ///
    /// Those runs can hide entries of the others. Such entries were in that checkpoint too, so the caller must skip them.
    pub fn map_after(&self, table: &str, known: u64) -> ReadOnlyMap {
        let newer = |runs: &Vec<(u64, Run)>| runs.iter().filter(|it| it.0 > known).map(|it| it.1.clone()).collect();
        ReadOnlyMap::new(table, self.tasks.iter().map(newer).collect())
    }
}
