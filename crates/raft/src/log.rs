//! An in-memory mirror of the Raft log, so that reads never wait for the disk.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb;
use raft::{GetEntriesContext, RaftState, Storage};

use crate::store::{self, HardState};
use crate::wire::{conf_from_raft, conf_to_raft, entry_from_store};

/// The latest snapshot and the entries around it. Matches what has been submitted to the disk, and may be ahead of what
/// is durable.
pub(crate) struct Log {
    hard: HardState,
    snapshot: Snapshot,
    /// The term of the entry before `first`.
    term_before: u64,
    /// The index of the first retained entry, or of the next entry if there is none.
    first: u64,
    entries: VecDeque<eraftpb::Entry>,
    /// The total [`size`] of the entries.
    bytes: usize,
    /// The value of `bytes` after the last compaction.
    kept: usize,
    /// Set when a follower needs a newer snapshot than the current one.
    snapshot_requested: Cell<bool>,
}

#[derive(Clone, Default)]
struct Snapshot {
    index: u64,
    term: u64,
    conf: store::ConfState,
    image: Bytes,
}

/// A log entry has an unknown type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnknownKind;

/// Estimates an entry's memory use.
fn size(entry: &eraftpb::Entry) -> usize {
    size_of::<eraftpb::Entry>() + entry.data.len() + entry.context.len()
}

impl Log {
    /// Creates the log of a master that has received nothing yet.
    pub(crate) fn empty(hard: HardState) -> Self {
        Self {
            hard,
            snapshot: Snapshot::default(),
            term_before: 0,
            first: 1,
            entries: VecDeque::new(),
            bytes: 0,
            kept: 0,
            snapshot_requested: Cell::new(false),
        }
    }

    /// Creates the mirror of a validated log from disk.
    pub(crate) fn restored(log: store::Log) -> Result<Self, UnknownKind> {
        let first = log.entries.first().map_or(log.snapshot.index + 1, |entry| entry.index);
        let entries: VecDeque<_> =
            log.entries.into_iter().map(entry_from_store).collect::<Option<_>>().ok_or(UnknownKind)?;
        let bytes = entries.iter().map(size).sum();
        let store::Snapshot { index, term, conf, image } = log.snapshot;
        let snapshot = Snapshot { index, term, conf, image: image.into() };
        let term_before = log.term_before;
        Ok(Self {
            hard: log.hard,
            snapshot,
            term_before,
            first,
            entries,
            bytes,
            kept: 0,
            snapshot_requested: Cell::new(false),
        })
    }

    pub(crate) fn hard(&self) -> HardState {
        self.hard
    }

    pub(crate) fn set_hard(&mut self, hard: HardState) {
        self.hard = hard;
    }

    pub(crate) fn last(&self) -> u64 {
        self.first + self.entries.len() as u64 - 1
    }

    pub(crate) fn snapshot_index(&self) -> u64 {
        self.snapshot.index
    }

    /// Returns the estimated memory use of the entries.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the growth in bytes since the last compaction.
    pub(crate) fn growth(&self) -> usize {
        self.bytes.saturating_sub(self.kept)
    }

    /// Returns the first index of the longest suffix that fits in `bytes`.
    pub(crate) fn last_within(&self, bytes: usize) -> u64 {
        let mut taken = 0;
        let last = self.entries.iter().rev().take_while(|entry| {
            taken += size(entry);
            taken <= bytes
        });
        self.last() + 1 - last.count() as u64
    }

    /// Returns `true` if a follower needs a newer snapshot, and clears the flag.
    pub(crate) fn take_snapshot_request(&self) -> bool {
        self.snapshot_requested.replace(false)
    }

    /// Appends entries, replacing any existing ones from the first new index on.
    pub(crate) fn append(&mut self, entries: &[eraftpb::Entry]) {
        let Some(start) = entries.first().map(|entry| entry.index) else { return };
        assert!((self.first..=self.last() + 1).contains(&start), "Raft appends without leaving a gap");
        let kept = usize::try_from(start - self.first).expect("the log is in memory");
        self.bytes -= self.entries.drain(kept..).map(|entry| size(&entry)).sum::<usize>();
        self.bytes += entries.iter().map(size).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Replaces the whole log with a leader's snapshot.
    pub(crate) fn install(&mut self, snapshot: &eraftpb::Snapshot) {
        let meta = snapshot.get_metadata();
        self.set_snapshot(meta.index, meta.term, conf_from_raft(meta.get_conf_state()), snapshot.data.clone());
        self.entries.clear();
        (self.bytes, self.kept) = (0, 0);
        self.first = meta.index + 1;
        self.term_before = meta.term;
        self.hard.commit = self.hard.commit.max(meta.index);
    }

    /// Stores a local snapshot. The entries remain until [`compact`](Self::compact).
    pub(crate) fn set_snapshot(&mut self, index: u64, term: u64, conf: store::ConfState, image: Bytes) {
        self.snapshot = Snapshot { index, term, conf, image };
    }

    /// Discards the entries below `below` that the snapshot covers. Returns the new first index and the term before it.
    pub(crate) fn compact(&mut self, below: u64) -> (u64, u64) {
        self.cut(below.min(self.snapshot.index + 1))
    }

    /// Discards the entries below `below`, even if the snapshot does not cover them.
    pub(crate) fn cut(&mut self, below: u64) -> (u64, u64) {
        while self.first < below {
            let Some(entry) = self.entries.pop_front() else { break };
            self.bytes -= size(&entry);
            self.term_before = entry.term;
            self.first += 1;
        }
        self.kept = self.bytes;
        (self.first, self.term_before)
    }

    fn at(&self, index: u64) -> Option<&eraftpb::Entry> {
        self.entries.get(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard = eraftpb::HardState {
            term: self.hard.term,
            vote: self.hard.vote,
            commit: self.hard.commit,
            ..Default::default()
        };
        Ok(RaftState { hard_state: hard, conf_state: conf_to_raft(self.snapshot.conf.clone()) })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low < self.first {
            return Err(raft::Error::Store(raft::StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(raft::Error::Store(raft::StorageError::Unavailable));
        }
        let range = |index: u64| usize::try_from(index - self.first).expect("the log is in memory");
        let mut entries: Vec<_> = self.entries.range(range(low)..range(high)).cloned().collect();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if let Some(entry) = self.at(index) {
            Ok(entry.term)
        } else if index + 1 == self.first {
            Ok(self.term_before)
        } else if index == self.snapshot.index {
            Ok(self.snapshot.term)
        } else if index < self.first {
            Err(raft::Error::Store(raft::StorageError::Compacted))
        } else {
            Err(raft::Error::Store(raft::StorageError::Unavailable))
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<eraftpb::Snapshot> {
        if self.snapshot.index < request_index || self.snapshot.index == 0 {
            self.snapshot_requested.set(true);
            return Err(raft::Error::Store(raft::StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = eraftpb::Snapshot { data: self.snapshot.image.clone(), ..Default::default() };
        let meta = snapshot.mut_metadata();
        (meta.index, meta.term) = (self.snapshot.index, self.snapshot.term);
        meta.set_conf_state(conf_to_raft(self.snapshot.conf.clone()));
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> eraftpb::Entry {
        eraftpb::Entry { index, term, ..Default::default() }
    }

    fn log() -> Log {
        let mut log = Log::empty(HardState::default());
        log.append(&(1..=6).map(|index| entry(index, 1 + index / 4)).collect::<Vec<_>>());
        log
    }

    fn terms(log: &Log) -> Vec<u64> {
        (log.first_index().unwrap()..=log.last()).map(|index| log.term(index).unwrap()).collect()
    }

    #[test]
    fn append_truncates_conflicting_entries() {
        let mut log = log();
        log.append(&[entry(3, 9)]);
        assert_eq!(terms(&log), [1, 1, 9]);
    }

    #[test]
    fn compaction_discards_only_entries_in_the_snapshot() {
        let mut log = log();
        log.set_snapshot(4, 2, store::ConfState::default(), Bytes::new());
        assert_eq!(log.first_index().unwrap(), 1);
        assert_eq!(log.compact(3), (3, 1));
        assert_eq!(log.compact(100), (5, 2));
        assert_eq!(log.term(4).unwrap(), 2);
        assert!(matches!(log.term(3), Err(raft::Error::Store(raft::StorageError::Compacted))));
        assert_eq!(log.last(), 6);
    }

    #[test]
    fn byte_count_tracks_every_change() {
        let large = |index, bytes| eraftpb::Entry { data: vec![0; bytes].into(), ..entry(index, 9) };
        let counted = |log: &Log| assert_eq!(log.bytes(), log.entries.iter().map(size).sum::<usize>());
        let mut log = log();
        log.append(&[large(4, 1_000), large(5, 100), large(6, 10)]);
        counted(&log);
        assert_eq!(log.last_within(0), 7);
        assert_eq!(log.last_within(2 * size(&entry(1, 1)) + 110), 5);
        assert_eq!(log.last_within(usize::MAX), 1);
        log.set_snapshot(5, 9, store::ConfState::default(), Bytes::new());
        log.compact(5);
        counted(&log);
        log.append(&[large(6, 1)]);
        counted(&log);
        log.install(&eraftpb::Snapshot::default());
        assert_eq!(log.bytes(), 0);
    }

    #[test]
    fn an_installed_snapshot_replaces_the_log() {
        let mut log = log();
        let mut snapshot = eraftpb::Snapshot::default();
        (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (50, 7);
        log.install(&snapshot);
        assert_eq!((log.first_index().unwrap(), log.last(), log.term(50).unwrap()), (51, 50, 7));
        assert_eq!(log.hard().commit, 50);
    }

    #[test]
    fn a_stale_snapshot_triggers_one_request() {
        let log = log();
        assert!(log.snapshot(3, 2).is_err());
        assert!(log.take_snapshot_request());
        assert!(!log.take_snapshot_request());
    }

    #[test]
    fn compacted_and_unavailable_entries_are_distinguished() {
        let mut log = log();
        log.set_snapshot(4, 2, store::ConfState::default(), Bytes::new());
        log.compact(3);
        let context = || GetEntriesContext::empty(false);
        assert_eq!(log.entries(3, 7, None, context()).unwrap().len(), 4);
        assert!(matches!(log.entries(2, 4, None, context()), Err(raft::Error::Store(raft::StorageError::Compacted))));
        assert!(matches!(log.entries(6, 9, None, context()), Err(raft::Error::Store(raft::StorageError::Unavailable))));
    }
}
