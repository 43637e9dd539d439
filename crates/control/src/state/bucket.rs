//! Applies the commands for the cluster's bucket.

use std::collections::BTreeMap;

use squall_types::cluster::TopologyName;
use squall_types::cluster::checkpoint_files::HEAD_KEY;

use super::registry::Applied;
use super::{HeadSummary, State};
use crate::Line;
use crate::registry::{
    Bucket, BucketChange, BucketCommand, BucketCredentials, BucketSettings, RegistryEvent, RegistryRefusal,
};

impl State {
    /// Returns the cluster's bucket.
    pub fn bucket(&self) -> Option<&Bucket> {
        self.bucket.as_ref()
    }

    /// Returns the lineage of a topology's checkpoints on the masters.
    pub fn lineage_of(&self, topology: &TopologyName) -> Option<u64> {
        Some(HeadSummary::of(&self.topology_cell(topology, HEAD_KEY)?.value)?.lineage)
    }

    /// Returns `true` if a running or killed topology may need the files of a lineage.
    pub fn needs_lineage(&self, topology: &TopologyName, lineage: u64) -> bool {
        // A head that this release cannot read may name any lineage.
        let head = self.topology_cell(topology, HEAD_KEY);
        head.is_some_and(|head| HeadSummary::of(&head.value).is_none_or(|head| head.lineage == lineage))
            || self.registry.killed.iter().any(|killed| killed.lineage == lineage)
    }

    /// Returns a topology that may have files in the bucket.
    pub fn bucket_user(&self) -> Option<&TopologyName> {
        let mut marks = self.bucket.iter().flat_map(|bucket| bucket.marks.keys());
        marks.find(|(topology, lineage)| self.needs_lineage(topology, *lineage)).map(|(topology, _)| topology)
    }

    /// Drops the bucket from a full backup, so that the restored cluster does not touch it.
    pub fn discard_bucket(&mut self) {
        self.bucket = None;
    }

    pub(super) fn change_bucket(&mut self, command: &BucketCommand) -> Applied {
        let url = self.bucket.as_ref().map(|bucket| bucket.settings.url.clone());
        let change = match (command, &mut self.bucket) {
            (BucketCommand::Set(settings), _) => return self.set_bucket(settings),
            (BucketCommand::Mark(topology, lineage), _) => {
                self.mark(topology, *lineage);
                None
            }
            (BucketCommand::EndRemoval(since), bucket) => {
                bucket.take_if(|it| it.removing_since == Some(*since)).map(|_| BucketChange::Removed)
            }
            (_, None) => return Err(RegistryRefusal::NoBucket.into()),
            (BucketCommand::BeginRemoval, Some(bucket)) if bucket.removing_since.is_some() => None,
            (BucketCommand::BeginRemoval, Some(bucket)) => {
                bucket.removing_since = Some(self.revision);
                Some(BucketChange::Removing)
            }
            (BucketCommand::Abandon, bucket) => bucket.take().map(|_| BucketChange::Abandoned),
            (BucketCommand::Prune, Some(bucket)) => {
                bucket.pruned_in = Some(self.epoch);
                Some(BucketChange::Pruned)
            }
        };
        Ok(Vec::from_iter(url.zip(change).map(|(url, change)| RegistryEvent::Bucket(Line::lossy(&url), change))))
    }

    fn set_bucket(&mut self, settings: &BucketSettings) -> Applied {
        if let BucketCredentials::Key { sealed_with, .. } = settings.credentials
            && self.secret_key() != Some(sealed_with)
        {
            return Err(RegistryRefusal::OtherSecretKey.into());
        }

        if let Some(bucket) = self.bucket.as_mut().filter(|bucket| bucket.settings.url == settings.url) {
            bucket.settings = settings.clone();
            bucket.removing_since = None;
        } else if let Some(topology) = self.bucket_user() {
            return Err(RegistryRefusal::BucketInUse(topology.clone()).into());
        } else {
            self.bucket = Some(Bucket {
                settings: settings.clone(),
                since: self.revision,
                removing_since: None,
                pruned_in: None,
                marks: BTreeMap::new(),
            });
        }
        Ok(vec![RegistryEvent::Bucket(Line::lossy(&settings.url), BucketChange::Set)])
    }

    /// Adds a mark, and drops those that have lost their checkpoints.
    fn mark(&mut self, topology: &TopologyName, lineage: u64) {
        let Some(mut bucket) = self.bucket.take() else { return };

        // Reading every head would make a command's cost grow with the cluster. A topology drops its own old marks.
        bucket.marks.retain(|(name, lineage), _| {
            (name != topology && self.topologies.contains_key(name)) || self.needs_lineage(name, *lineage)
        });
        bucket.marks.entry((topology.clone(), lineage)).or_default().insert(self.epoch);
        self.bucket = Some(bucket);
    }
}
