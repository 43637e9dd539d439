//! The bucket that holds the large checkpoint files of all topologies.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use squall_types::cluster::{Epoch, Revision, TopologyName};

use super::rollout::SecretKeyId;

/// The cluster's bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// Its place and credentials.
    pub settings: BucketSettings,
    /// The revision at which its URL was set, which tells it from earlier buckets.
    pub since: Revision,
    /// The revision at which a removal began. No upload counts from then on.
    pub removing_since: Option<Revision>,
    /// The epoch in which an admin has allowed deleting the files of earlier ones.
    pub pruned_in: Option<Epoch>,
    /// The epochs in which each topology and lineage may have uploaded a file. The mark precedes the first upload.
    pub marks: BTreeMap<(TopologyName, u64), BTreeSet<Epoch>>,
}

impl Bucket {
    /// Returns the epochs in which a lineage may have uploaded a file, or `None` if it has uploaded none.
    pub fn epochs_of(&self, topology: &TopologyName, lineage: u64) -> Option<&BTreeSet<Epoch>> {
        self.marks.get(&(topology.clone(), lineage))
    }

    /// Returns `true` if masters of the epoch `current` may delete the files of `epoch`. The masters of an earlier
    /// epoch may still be running, or be recovered again.
    pub fn may_delete(&self, epoch: Epoch, current: Epoch) -> bool {
        epoch == current || (epoch < current && self.pruned_in == Some(current))
    }
}

/// The place of a bucket, and the way in which masters sign their requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSettings {
    /// `s3://BUCKET/PREFIX`, without a final slash.
    pub url: String,
    /// The address of the service, unless it is Amazon S3.
    pub endpoint: Option<String>,
    /// The region, unless it is the default.
    pub region: Option<String>,
    /// The credentials.
    pub credentials: BucketCredentials,
}

/// The credentials of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketCredentials {
    /// An access key.
    Key {
        /// The ID of the access key.
        id: String,
        /// Its encrypted secret.
        sealed: Vec<u8>,
        /// The key that encrypted it.
        sealed_with: SecretKeyId,
    },
    /// The role of each master's machine.
    Instance,
    /// A restore has discarded the access key.
    Discarded,
}

/// A change of the cluster's bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketCommand {
    /// Sets the bucket, or changes its settings. It cancels a removal. The URL cannot change while files are there.
    Set(BucketSettings),
    /// Records that a topology's lineage is about to upload a file. Proposed by the leader.
    Mark(TopologyName, u64),
    /// Stops uploads, so that the leader can copy the files to the masters.
    BeginRemoval,
    /// Forgets the bucket, unless the removal that began at this revision was cancelled. Proposed by the leader.
    EndRemoval(Revision),
    /// Forgets the bucket at once.
    Abandon,
    /// Allows deleting the files of earlier epochs.
    Prune,
}

/// A change of the cluster's bucket that has been applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketChange {
    /// It was set, or its settings have changed.
    Set,
    /// Its removal has begun.
    Removing,
    /// Its files are on the masters, and it was forgotten.
    Removed,
    /// It was forgotten together with its files.
    Abandoned,
    /// The files of earlier epochs may be deleted.
    Pruned,
}
