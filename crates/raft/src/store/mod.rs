//! Defines Raft's persistent data, and validates it before a master may vote.

mod codec;
mod error;
mod redb;
#[cfg(test)]
mod tests;
mod writer;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{ClusterId, MasterName, RaftId, Revision, Term};

pub use self::codec::Corruption;
pub use self::error::StorageError;
pub use self::redb::RedbDisk;
pub use self::writer::{Pause, Writer};
pub(crate) use self::writer::{Queue, Written};
use crate::members::{Member, Members};

/// Identifies the owner of a disk. Written before anything else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The master's name in its configuration.
    pub name: MasterName,
    /// The Raft id, which is unique to this disk.
    pub id: RaftId,
    /// The cluster, or `None` while the master waits to join one.
    pub cluster: Option<ClusterId>,
}

/// The Raft state that must survive a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HardState {
    /// The latest term seen.
    pub term: u64,
    /// The candidate voted for in that term, or 0 for none.
    pub vote: u64,
    /// The commit index. May be out of date.
    pub commit: u64,
}

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The log index.
    pub index: u64,
    /// The term of the leader that created the entry.
    pub term: u64,
    /// The numeric value of `EntryType`.
    pub kind: u8,
    /// The command or membership change.
    pub data: Vec<u8>,
    /// The encoded member, for a change that adds a learner.
    pub context: Vec<u8>,
}

/// Raft's configuration of voters and learners.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ConfState {
    /// The voters' ids.
    pub voters: Vec<u64>,
    /// The learners' ids.
    pub learners: Vec<u64>,
    /// The voters of the outgoing half of a joint configuration.
    pub voters_outgoing: Vec<u64>,
    /// The voters that become learners when the joint configuration ends.
    pub learners_next: Vec<u64>,
    /// Whether the joint configuration ends automatically.
    pub auto_leave: bool,
}

/// The state machine and the membership at one log index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The index of the last entry included.
    pub index: u64,
    /// The term of the last entry included.
    pub term: u64,
    /// The configuration at that index.
    pub conf: ConfState,
    /// The encoded membership and state, as sent to followers.
    pub image: Vec<u8>,
}

/// A snapshot's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Image {
    pub members: Members,
    pub state: Vec<u8>,
}

/// A log as read from disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The term, vote and commit index.
    pub hard: HardState,
    /// The newest snapshot.
    pub snapshot: Snapshot,
    /// The term of the entry before the first retained one.
    pub term_before: u64,
    /// Consecutive entries, which may start before the snapshot's index.
    pub entries: Vec<Entry>,
}

/// The contents of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Contents {
    /// The disk's owner, or `None` for a new disk.
    pub identity: Option<Identity>,
    /// The log, or `None` if the master has received nothing yet.
    pub log: Option<Log>,
    /// The term and vote, which a master can have before it has a log.
    pub hard: HardState,
}

/// Changes that are written atomically.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Batch {
    /// The disk's owner.
    pub identity: Option<Identity>,
    /// The term, vote and commit index.
    pub hard: Option<HardState>,
    /// Entries to append. They replace any existing entries from the first new index on.
    pub entries: Vec<Entry>,
    /// A newer snapshot.
    pub snapshot: Option<Snapshot>,
    /// The first index to retain, and the term of the entry before it.
    pub first: Option<(u64, u64)>,
    /// Whether to delete all existing entries, because the snapshot replaces the log.
    pub clear: bool,
}

impl ConfState {
    /// Returns `true` if the configuration is valid. Members change one at a time, so a joint configuration is invalid.
    pub(crate) fn is_valid(&self) -> bool {
        let all: Vec<u64> = self.voters.iter().chain(&self.learners).copied().collect();
        let is_unique = all.iter().collect::<std::collections::BTreeSet<_>>().len() == all.len();
        let is_joint = !self.voters_outgoing.is_empty() || !self.learners_next.is_empty() || self.auto_leave;
        !self.voters.is_empty() && is_unique && !all.contains(&0) && !is_joint
    }
}

impl Batch {
    /// Returns `true` if there is nothing to write.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Durable storage for Raft. Batches are written in order, and each is atomic and durable when `write` returns.
pub trait Disk: Send + 'static {
    /// Writes a batch.
    ///
    /// # Errors
    /// Fails if the batch cannot be made durable. The host then stops.
    fn write(&mut self, batch: &Batch) -> Result<(), StorageError>;
}

/// The log index of a cluster's initial state.
pub(crate) const SEED: Revision = Revision::new(1);

/// Returns the batch that bootstraps a cluster. Every founding master writes the same state.
///
/// Its index is not 0, so a master that joins later must receive a snapshot, and all start from the same state.
pub fn seed(identity: Identity, voters: Vec<Member>, state: Vec<u8>) -> Batch {
    let members = Members::of_voters(voters);
    let voters = members.iter().map(|(member, _)| member.id.get()).collect();
    initial_batch(identity, members, voters, state, (SEED.get(), 1))
}

/// Returns the batch that replaces the log in a disaster recovery. `members` must all be voters, and `at` is the log
/// index of `state`.
pub fn recovery_batch(identity: Identity, members: Members, state: Vec<u8>, at: Revision, term: Term) -> Batch {
    let voters = members.voters().map(|member| member.id.get()).collect();
    Batch { clear: true, ..initial_batch(identity, members, voters, state, (at.get(), term.get())) }
}

fn initial_batch(
    identity: Identity,
    members: Members,
    voters: Vec<u64>,
    state: Vec<u8>,
    (index, term): (u64, u64),
) -> Batch {
    let conf = ConfState { voters, ..ConfState::default() };
    let image = codec::encode(&Image { members, state });
    Batch {
        identity: Some(identity),
        hard: Some(HardState { term, vote: 0, commit: index }),
        snapshot: Some(Snapshot { index, term, conf, image }),
        first: Some((index + 1, term)),
        ..Batch::default()
    }
}

impl Contents {
    /// Returns the contents of a new disk after writing a [`seed`] batch, or one with only an identity.
    pub fn of(batch: Batch) -> Self {
        let hard = batch.hard.unwrap_or_default();
        let term_before = batch.first.map_or(0, |(_, term)| term);
        let log = batch.snapshot.map(|snapshot| Log { hard, snapshot, term_before, entries: batch.entries });
        Self { identity: batch.identity, log, hard }
    }
}

pub(crate) fn encode_image(image: &Image) -> Vec<u8> {
    codec::encode(image)
}

/// Decodes a snapshot's content from untrusted bytes.
pub(crate) fn decode_image(bytes: &[u8]) -> Result<Image, StorageError> {
    codec::decode(bytes).map_err(|flaw| StorageError::Damaged { what: "the snapshot", flaw })
}

impl Log {
    /// Checks the invariants whose violation would make the `raft` crate panic.
    pub(crate) fn validate(&self) -> Result<(), StorageError> {
        let damaged = |flaw| Err(StorageError::Damaged { what: "the Raft log", flaw });
        let is_consecutive =
            self.entries.windows(2).all(|pair| pair[1].index == pair[0].index + 1 && pair[1].term >= pair[0].term);
        if !is_consecutive {
            return damaged(codec::Corruption::Gap);
        }
        let first = self.entries.first().map_or(self.snapshot.index + 1, |entry| entry.index);
        let last = self.entries.last().map_or(self.snapshot.index, |entry| entry.index);
        let reaches = first <= self.snapshot.index + 1 && self.snapshot.index <= last;
        if !reaches || self.snapshot.index == 0 {
            return damaged(codec::Corruption::Gap);
        }
        if !self.snapshot.conf.is_valid() {
            return damaged(codec::Corruption::Content);
        }
        if self.hard.commit < self.snapshot.index || self.hard.commit > last {
            return damaged(codec::Corruption::Commit { commit: self.hard.commit, last });
        }
        if self.entries.last().is_some_and(|entry| entry.term > self.hard.term) {
            return damaged(codec::Corruption::Term);
        }
        Ok(())
    }
}
