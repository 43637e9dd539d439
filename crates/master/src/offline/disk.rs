//! Reads and rewrites a stopped master's data directory.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;

use squall_control::{State, Supported};
use squall_raft::store::Batch;
use squall_raft::{Contents, Disk, Replayed, replay};
use squall_types::cluster::BlobId;

use super::{Offline, OfflineError};
use crate::node::open_packages;
use crate::stores::machine::{self, Machine};

/// A locked disk, on which no master can start.
pub(super) struct OfflineDisk {
    disk: Box<dyn Disk>,
    contents: Contents,
}

/// Opens the disk, or returns `None` if it has no log.
pub(super) fn existing(offline: &Offline<'_>) -> Result<Option<OfflineDisk>, OfflineError> {
    let file = offline.config.log_file();
    match std::fs::metadata(&file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        // Opening the log gives a better error for any other problem.
        _ => open(offline).map(Some),
    }
}

/// Opens the disk, and creates an empty log if it has none.
pub(super) fn create(offline: &Offline<'_>) -> Result<OfflineDisk, OfflineError> {
    let data_dir = &offline.config.data_dir;
    let failed = |source| OfflineError::CreateDir { data_dir: data_dir.clone(), source };
    std::fs::create_dir_all(data_dir).map_err(failed)?;
    let disk = open(offline)?;
    File::open(data_dir).and_then(|folder| folder.sync_all()).map_err(failed)?;
    Ok(disk)
}

fn open(offline: &Offline<'_>) -> Result<OfflineDisk, OfflineError> {
    let (disk, contents) = offline.env.disks.open(&offline.config.log_file(), &offline.name())?;
    Ok(OfflineDisk { disk, contents })
}

impl OfflineDisk {
    /// Checks that the disk has no cluster. It may have the log of a master that waited for one.
    pub(super) fn is_empty(&self, offline: &Offline<'_>) -> Result<(), OfflineError> {
        match self.contents.identity.as_ref().and_then(|identity| identity.cluster) {
            Some(cluster) => Err(OfflineError::NotEmpty { data_dir: offline.config.data_dir.clone(), cluster }),
            None => Ok(()),
        }
    }

    /// Replays the log, or returns `None` if it is empty.
    pub(super) fn replayed(&self) -> Result<Option<(Replayed, State)>, OfflineError> {
        let Some(cluster) = self.contents.identity.as_ref().and_then(|identity| identity.cluster) else {
            return Ok(None);
        };
        let (mut machine, shared) = Machine::new(machine::empty(cluster), Supported::newest());
        let replayed = replay(&self.contents, &mut machine)?;
        Ok(replayed.map(|replayed| (replayed, shared.read().clone())))
    }

    /// Copies the log so that the recovery can be undone, and returns the copy's path.
    pub(super) fn back_up(&self, offline: &Offline<'_>) -> Result<PathBuf, OfflineError> {
        let log = offline.config.log_file();
        let seconds = offline.env.clock.now().get() / 1_000;
        let backup = offline.config.data_dir.join(format!("raft.before-recovery-{seconds}.redb"));
        let copied = std::fs::copy(&log, &backup).and_then(|_| File::open(&backup)?.sync_all());
        copied.map_err(|source| OfflineError::NotKept { to: backup.clone(), source })?;
        Ok(backup)
    }

    pub(super) fn write(mut self, batch: &Batch) -> Result<(), OfflineError> {
        Ok(self.disk.write(batch)?)
    }
}

/// The cluster's packages, by whether this disk has them.
pub(super) struct Packages {
    pub here: BTreeSet<BlobId>,
    pub missing: Vec<BlobId>,
}

/// Looks for the cluster's packages on the disk. Their content is verified when they are first read.
pub(super) async fn packages(offline: &Offline<'_>, state: &State) -> Result<Packages, OfflineError> {
    let store = open_packages(offline.config, offline.env).await?;
    let mut packages = Packages { here: BTreeSet::new(), missing: Vec::new() };
    for (id, blob) in state.blobs() {
        if store.size(*id) == Some(blob.size) {
            packages.here.insert(*id);
        } else {
            packages.missing.push(*id);
        }
    }
    Ok(packages)
}
