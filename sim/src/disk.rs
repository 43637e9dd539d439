//! A master's simulated disk, which keeps synced data across process restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_raft::store::{Batch, Log};
use squall_raft::{Contents, Disk, Pause, StorageError};
use squall_tests::Rng;

/// The longest duration of a normal write, in milliseconds.
const QUICK: usize = 3;
/// The longest duration of a write while the disk is slow, in milliseconds.
const SLOW: usize = 250;

/// A simulated disk. Clones share it.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

#[derive(Default)]
struct DiskState {
    /// The contents that the running master has written.
    written: Contents,
    /// The contents that survive a crash, or `None` if all writes are synced.
    synced: Option<Contents>,
    writes: u64,
    slow: bool,
    /// The contents of lost disks, by Raft id.
    lost: BTreeMap<u64, Contents>,
}

impl SimDisk {
    /// Returns the contents that a starting master finds.
    pub fn contents(&self) -> Contents {
        self.lock().written.clone()
    }

    /// Returns the disk's Raft id, if it has one yet.
    pub fn id(&self) -> Option<u64> {
        self.lock().written.identity.as_ref().map(|identity| identity.id.get())
    }

    /// Returns the term of an entry on the disk with this Raft id, if the entry is durable. For a lost disk, uses its
    /// last contents. Returns 0 if a snapshot has replaced the entry.
    pub fn term_at(&self, disk: u64, index: u64) -> Option<u64> {
        let id = self.id();
        let sides = self.lock();
        let lasting = || sides.synced.as_ref().unwrap_or(&sides.written);
        let contents = if id == Some(disk) { lasting() } else { sides.lost.get(&disk)? };
        let log = contents.log.as_ref()?;
        let entry = log.entries.iter().rev().find(|entry| entry.index == index).map(|entry| entry.term);
        entry.or_else(|| (index <= log.snapshot.index).then_some(0))
    }

    /// Discards the unsynced writes, as a power loss would.
    pub fn crash(&self) {
        let mut sides = self.lock();
        sides.written = sides.synced.take().unwrap_or_else(|| std::mem::take(&mut sides.written));
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&self) {
        let id = self.id();
        let mut sides = self.lock();
        let DiskState { written, synced, mut lost, .. } = std::mem::take(&mut *sides);
        lost.extend(id.map(|id| (id, synced.unwrap_or(written))));
        sides.lost = lost;
    }

    /// Makes writes slow, or fast again.
    pub fn slow(&self, slow: bool) {
        self.lock().slow = slow;
    }

    /// Returns the disk interface for a starting master. If `lazy` is set, it skips most syncs and reports success.
    pub fn writer(&self, lazy: bool) -> impl Disk + use<> {
        Head { sim_disk: self.clone(), lazy }
    }

    /// Returns the source of write latencies.
    pub fn pace(&self, mut seeded_rng: Rng) -> Pause {
        let sim_disk = self.clone();
        Box::new(move || {
            let most = if sim_disk.lock().slow { SLOW } else { QUICK };
            Duration::from_millis(seeded_rng.below(most) as u64)
        })
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }
}

struct Head {
    sim_disk: SimDisk,
    lazy: bool,
}

impl Disk for Head {
    fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let mut sides = self.sim_disk.lock();
        let DiskState { written, synced, writes, .. } = &mut *sides;
        *writes += 1;
        if !self.lazy || writes.is_multiple_of(8) {
            *synced = None;
        } else {
            synced.get_or_insert_with(|| written.clone());
        }
        store(written, batch.clone());
        Ok(())
    }
}

/// Applies a batch to a disk's contents.
fn store(contents: &mut Contents, batch: Batch) {
    let Batch { identity, hard, entries, snapshot, first, clear } = batch;
    contents.identity = identity.or(contents.identity.take());
    contents.hard = hard.unwrap_or(contents.hard);
    if let Some(snapshot) = snapshot {
        match &mut contents.log {
            Some(log) => log.snapshot = snapshot,
            None => contents.log = Some(Log { hard: contents.hard, snapshot, term_before: 0, entries: Vec::new() }),
        }
    }
    let Some(log) = &mut contents.log else { return };
    log.hard = contents.hard;
    if clear {
        log.entries.clear();
    }
    if let Some(start) = entries.first().map(|entry| entry.index) {
        log.entries.retain(|entry| entry.index < start);
    }
    log.entries.extend(entries);
    if let Some((first, term)) = first {
        log.entries.retain(|entry| entry.index >= first);
        log.term_before = term;
    }
}

#[cfg(test)]
mod tests {
    use squall_raft::store::HardState;

    use super::*;

    fn vote(term: u64) -> Batch {
        Batch { hard: Some(HardState { term, vote: 7, commit: 0 }), ..Batch::default() }
    }

    #[test]
    fn a_write_survives_a_crash_unless_its_sync_was_skipped() {
        for (lazy, term) in [(false, 1), (true, 0)] {
            let sim_disk = SimDisk::default();
            sim_disk.writer(lazy).write(&vote(1)).unwrap();
            assert_eq!(sim_disk.contents().hard.term, 1);
            sim_disk.crash();
            assert_eq!(sim_disk.contents().hard.term, term);
        }
    }

    #[test]
    fn a_lost_disk_is_empty() {
        let sim_disk = SimDisk::default();
        sim_disk.writer(false).write(&vote(1)).unwrap();
        sim_disk.wipe();
        assert_eq!(sim_disk.contents(), Contents::default());
    }

    #[test]
    fn a_slow_disk_takes_longer() {
        let sim_disk = SimDisk::default();
        let mut pace = sim_disk.pace(Rng::new(1));
        assert!((0..100).all(|_| pace() < Duration::from_millis(QUICK as u64)));
        sim_disk.slow(true);
        assert!((0..100).any(|_| pace() > Duration::from_millis(SLOW as u64 / 2)));
    }
}
