//! The package index: tracks each package, the masters that hold it and the references to it. Attachments are
//! indexed as packages. Contents are stored elsewhere.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{Attachments, BlobId, RaftId, Revision, TopologyName, TopologyVersion, UnixMillis};

use super::topologies::check_limit;
use super::{CommandResult, Reply, State, Version};
use crate::{BlobUse, EventKind, Limit, Refusal, Supported};

/// How long an unreferenced package is retained.
pub const UNUSED_BLOB_RETENTION: Duration = Duration::from_secs(3_600);

/// The maximum number of packages in a cluster.
const MAX_BLOBS: usize = 100_000;

/// A package's entry in the index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    /// The package's size in bytes.
    pub size: u64,
    /// The time at which the package was first stored.
    pub stored_at: UnixMillis,
    /// The masters that hold the package on disk.
    pub held_by: BTreeSet<RaftId>,
    /// The topology versions that refer to the package.
    pub used_by: BTreeSet<(TopologyName, TopologyVersion)>,
    /// The time since which the package has been unreferenced, or `None` if it is in use.
    pub unused_since: Option<UnixMillis>,
    /// The revision at which the package was first stored.
    pub revision: Revision,
}

impl Blob {
    /// Returns `true` if the package has been unreferenced for long enough to be deleted.
    pub fn is_collectable(&self, now: UnixMillis) -> bool {
        self.collectable_at().is_some_and(|at| at <= now)
    }

    /// Returns the time from which the package may be deleted, or `None` if it is in use.
    pub fn collectable_at(&self) -> Option<UnixMillis> {
        self.unused_since.map(|since| since.plus(UNUSED_BLOB_RETENTION))
    }
}

impl State {
    pub(super) fn store_blob(&mut self, id: BlobId, size: u64, held_by: &BTreeSet<RaftId>) -> CommandResult {
        if let Some(non_member) = held_by.iter().find(|master| !self.members.contains_key(master)) {
            return Err(Refusal::UnknownMaster(*non_member));
        }
        if let Some(blob) = self.blobs.get_mut(&id) {
            blob.held_by.extend(held_by);
            // A repeated upload precedes a new reference, so restart the retention period.
            blob.unused_since = blob.unused_since.map(|_| self.now);
            return Ok((Reply::Done, Vec::new()));
        }
        check_limit(Limit::Blobs, self.blobs.len() + 1, MAX_BLOBS)?;
        let blob = Blob {
            size,
            stored_at: self.now,
            held_by: held_by.clone(),
            used_by: BTreeSet::new(),
            unused_since: Some(self.now),
            revision: self.revision,
        };
        self.blobs.insert(id, blob);
        Ok((Reply::Done, vec![EventKind::BlobStored { id, size }]))
    }

    pub(super) fn collect_blobs(&mut self, ids: &BTreeSet<BlobId>) -> CommandResult {
        for id in ids {
            let blob = self.blobs.get(id).ok_or(Refusal::UnknownBlob(*id))?;
            if !blob.is_collectable(self.now) {
                return Err(Refusal::BlobInUse { id: *id, blocker: blocker(blob, self.now) });
            }
        }
        for id in ids {
            self.blobs.remove(id);
        }
        self.registry.runtimes.retain(|runtime| !ids.contains(&runtime.package));
        Ok((Reply::Done, ids.iter().copied().map(EventKind::BlobCollected).collect()))
    }

    /// Removes a master from the holders of packages. Ignores packages that it is not recorded as holding, because the
    /// record may belong to the master's previous disk.
    pub(super) fn lose_blobs(&mut self, master: RaftId, ids: &BTreeSet<BlobId>) -> CommandResult {
        let by = self.members.get(&master).ok_or(Refusal::UnknownMaster(master))?.membership.name.clone();
        let mut lost = Vec::new();
        for id in ids {
            if self.blobs.get_mut(id).is_some_and(|blob| blob.held_by.remove(&master)) {
                lost.push(EventKind::BlobLost { id: *id, by: by.clone() });
            }
        }
        Ok((Reply::Done, lost))
    }

    /// Checks that the attachments of a description are valid and stored.
    pub(super) fn check_attachments(&self, name: &TopologyName, description: &str) -> Result<(), Refusal> {
        if self.level < Supported::ATTACHMENTS {
            return Ok(());
        }
        let attachments = Attachments::of(description).map_err(|_| Refusal::InvalidAttachments(name.clone()))?;
        let missing = attachments.blobs().find(|id| !self.blobs.contains_key(id));
        missing.map_or(Ok(()), |id| Err(Refusal::UnknownBlob(id)))
    }

    /// Returns a version's package and attachments. Below the feature level for attachments, it leaves them out, so
    /// that all masters agree.
    fn blobs_of(&self, version: &Version) -> BTreeSet<BlobId> {
        let attachments = (self.level >= Supported::ATTACHMENTS).then(|| Attachments::of(&version.description));
        let attachments = attachments.and_then(Result::ok).unwrap_or_default();
        version.package.into_iter().chain(attachments.blobs()).collect()
    }

    pub(super) fn add_blob_references(&mut self, name: &TopologyName, version: &Version) {
        for id in self.blobs_of(version) {
            if let Some(blob) = self.blobs.get_mut(&id) {
                blob.used_by.insert((name.clone(), version.version));
                blob.unused_since = None;
            }
        }
    }

    pub(super) fn remove_blob_references(&mut self, name: &TopologyName, version: &Version) {
        for id in self.blobs_of(version) {
            if let Some(blob) = self.blobs.get_mut(&id) {
                blob.used_by.remove(&(name.clone(), version.version));
                blob.unused_since = (blob.used_by.is_empty() && !self.registry.pins(id)).then_some(self.now);
            }
        }
    }

    pub(super) fn remove_blob_holder(&mut self, master: RaftId) {
        for blob in self.blobs.values_mut() {
            blob.held_by.remove(&master);
        }
    }
}

fn blocker(blob: &Blob, now: UnixMillis) -> BlobUse {
    match blob.used_by.first() {
        Some((topology, version)) => BlobUse::Referred { topology: topology.clone(), version: *version },
        None => BlobUse::Recent(blob.unused_since.unwrap_or(now)),
    }
}
