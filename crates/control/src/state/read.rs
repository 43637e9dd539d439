//! Read-only queries on the replicated state.

use std::collections::BTreeMap;

use squall_types::cluster::{
    AssignmentVersion, BlobId, ClusterId, Epoch, ExecutorId, FeatureLevel, RaftId, RequestId, Revision, SlotId,
    TopologyName, UnixMillis, WorkerName,
};

use super::{Blob, Deployed, Member, State, Worker};
use crate::requests::RequestStatus;
use crate::{Compacted, Event, Lifecycle, Refusal, SecretHash, Subject, Token, TokenId, Unplaced};

/// The number of objects of each kind in the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of masters, including learners.
    pub members: usize,
    /// The number of registered workers.
    pub workers: usize,
    /// The number of topologies.
    pub topologies: usize,
    /// The number of executors in all topologies.
    pub executors: usize,
    /// The number of placed executors.
    pub placed: usize,
    /// The number of packages.
    pub blobs: usize,
    /// The number of tokens.
    pub tokens: usize,
    /// The number of cached responses.
    pub requests: usize,
}

impl State {
    /// Returns the cluster's ID.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the cluster epoch.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the cluster's feature level, which limits the commands that may be proposed.
    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    /// Returns the highest level that all members support, which is the limit for
    /// [`RaiseLevel`](crate::Command::RaiseLevel).
    pub fn reported_level(&self) -> FeatureLevel {
        self.members.values().map(|member| member.level).min().unwrap_or(self.level)
    }

    /// Returns the revision of the last applied entry.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the cluster time: the latest timestamp from a leader.
    pub fn now(&self) -> UnixMillis {
        self.now
    }

    /// Returns all topologies.
    pub fn topologies(&self) -> &BTreeMap<TopologyName, Deployed> {
        &self.topologies
    }

    /// Returns the topology with this name.
    pub fn topology(&self, name: &TopologyName) -> Option<&Deployed> {
        self.topologies.get(name)
    }

    /// Returns the killed topologies whose wait has elapsed at `now`.
    pub fn finished(&self, now: UnixMillis) -> impl Iterator<Item = &TopologyName> {
        let over = move |lifecycle| matches!(lifecycle, Lifecycle::Killed { stops_at } if stops_at <= now);
        self.topologies.iter().filter(move |(_, it)| over(it.lifecycle)).map(|(name, _)| name)
    }

    /// Returns all registered workers.
    pub fn workers(&self) -> &BTreeMap<WorkerName, Worker> {
        &self.workers
    }

    /// Returns the worker with this name.
    pub fn worker(&self, name: &WorkerName) -> Option<&Worker> {
        self.workers.get(name)
    }

    /// Returns the slots in use, each with the topology that owns it.
    pub fn slots(&self) -> &BTreeMap<SlotId, TopologyName> {
        &self.slots
    }

    /// Returns the slots in use on one worker.
    pub fn slots_on(&self, worker: &WorkerName) -> impl Iterator<Item = (&SlotId, &TopologyName)> {
        let first = SlotId { worker: worker.clone(), number: 0 };
        let last = SlotId { worker: worker.clone(), number: u16::MAX };
        self.slots.range(first..=last)
    }

    /// Returns all masters, by Raft ID.
    pub fn members(&self) -> &BTreeMap<RaftId, Member> {
        &self.members
    }

    /// Returns all packages.
    pub fn blobs(&self) -> &BTreeMap<BlobId, Blob> {
        &self.blobs
    }

    /// Returns the packages that `master` lacks and another master holds.
    pub fn missing_blobs(&self, master: RaftId) -> impl Iterator<Item = (BlobId, &Blob)> {
        let missing = move |blob: &Blob| !blob.held_by.is_empty() && !blob.held_by.contains(&master);
        self.blobs.iter().filter(move |(_, blob)| missing(blob)).map(|(id, blob)| (*id, blob))
    }

    /// Returns the packages that no master holds. This happens after a restore, because backups contain no packages.
    pub fn lost_blobs(&self) -> impl Iterator<Item = (BlobId, &Blob)> {
        self.blobs.iter().filter(|(_, blob)| blob.held_by.is_empty()).map(|(id, blob)| (*id, blob))
    }

    /// Returns the packages that may be deleted at `now`.
    pub fn collectable_blobs(&self, now: UnixMillis) -> impl Iterator<Item = BlobId> {
        self.blobs.iter().filter(move |(_, blob)| blob.is_collectable(now)).map(|(id, _)| *id)
    }

    /// Returns the earliest time at which a kill wait ends or a package may be deleted.
    pub fn next_due(&self) -> Option<UnixMillis> {
        let kills = self.topologies.values().filter_map(|it| match it.lifecycle {
            Lifecycle::Killed { stops_at } => Some(stops_at),
            Lifecycle::Active | Lifecycle::Inactive | Lifecycle::Restored => None,
        });
        kills.chain(self.blobs.values().filter_map(Blob::collectable_at)).min()
    }

    /// Returns all tokens.
    pub fn tokens(&self) -> impl Iterator<Item = (TokenId, &Token)> {
        self.tokens.iter()
    }

    /// Returns the token whose secret has this hash, unless it has expired at `now`.
    pub fn token(&self, hash: &SecretHash, now: UnixMillis) -> Option<(TokenId, &Token)> {
        self.tokens.by_hash(hash).filter(|(_, token)| token.is_valid_at(now))
    }

    /// Returns the oldest revision from which all events are retained.
    pub fn oldest_event(&self) -> Revision {
        self.events.oldest()
    }

    /// Returns the events at or after `from`, oldest first.
    ///
    /// # Errors
    /// Fails if some of them are no longer retained.
    pub fn events_since(&self, from: Revision) -> Result<impl Iterator<Item = &Event>, Compacted> {
        self.events.since(from)
    }

    /// Returns the unplaced executors, each with the reason.
    pub fn unplaced(&self) -> impl Iterator<Item = (&TopologyName, ExecutorId, &Unplaced)> {
        let assigned = self.topologies.iter().filter_map(|(name, it)| Some((name, it.assignment.as_ref()?)));
        assigned.flat_map(|(name, it)| it.unplaced.iter().map(move |(executor, reason)| (name, *executor, reason)))
    }

    /// Returns the highest assignment version of any removed topology.
    pub fn retired(&self) -> AssignmentVersion {
        self.retired
    }

    /// Returns the revision at which `subject` was last modified, or `None` if it does not exist or has no revision.
    pub fn changed_at(&self, subject: &Subject) -> Option<Revision> {
        match subject {
            Subject::Topology(name) => self.topologies.get(name).map(|it| it.revision),
            Subject::Worker(name) => self.workers.get(name).map(|it| it.revision),
            Subject::Blob(id) => self.blobs.get(id).map(|it| it.revision),
            Subject::Token(id) => self.tokens.get(*id).map(|it| it.revision),
            Subject::Cluster | Subject::Master(_) => None,
        }
    }

    /// Returns the revision at which a request was applied, or `None` if the request is new and may be applied.
    ///
    /// # Errors
    /// Fails if the request was refused, or is outside the deduplication window.
    pub fn answered(&self, request: RequestId, now: UnixMillis) -> Result<Option<Revision>, Refusal> {
        match self.requests.check(request, self.now.max(now)) {
            RequestStatus::New => Ok(None),
            RequestStatus::Duplicate(response) => {
                response.reply.map(|_| Some(response.revision)).map_err(|refusal| *refusal)
            }
            RequestStatus::Refuse(refusal) => Err(refusal),
        }
    }

    /// Returns the number of objects of each kind.
    pub fn counts(&self) -> Counts {
        let placed = |it: &Deployed| it.assignment.as_ref().map_or(0, |assignment| assignment.places.len());
        Counts {
            members: self.members.len(),
            workers: self.workers.len(),
            topologies: self.topologies.len(),
            executors: self
                .topologies
                .values()
                .filter(|it| it.needs_slots())
                .map(|it| it.shape.executors().len())
                .sum(),
            placed: self.topologies.values().map(placed).sum(),
            blobs: self.blobs.len(),
            tokens: self.tokens.len(),
            requests: self.requests.len(),
        }
    }
}
