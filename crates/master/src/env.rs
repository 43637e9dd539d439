//! Abstracts the clock, randomness, network and disks, so that the same code runs in production and in simulation.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

pub use squall_daemon::{BoxFuture, Bytes, Clock, Connection, Incoming, Machine, Network, Random};
use squall_raft::{Contents, Disk, Keeping, RedbDisk, StorageError, Writer};
use squall_types::cluster::MasterName;

use crate::stores::blobs::{BlobDisk, FileDisk};

/// Where a master keeps its log and its packages.
pub trait Disks: Send + Sync + 'static {
    /// Opens a master's log, makes it where there is none, and says what it holds.
    ///
    /// # Errors
    /// If what it holds can't be trusted, or the disk refuses.
    fn open(&self, file: &Path, name: &MasterName) -> Result<(Box<dyn Disk>, Contents), StorageError>;

    /// Who waits for the disk.
    fn writer(&self, disk: Box<dyn Disk>) -> Writer;

    /// Opens the folder of a master's packages, and makes it where there is none.
    ///
    /// # Errors
    /// If the disk refuses.
    fn packages(&self, folder: &Path) -> std::io::Result<Arc<dyn BlobDisk>>;
}

/// Where plans are made: for thousands of workers one takes seconds, and waits for nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planning {
    /// On threads of their own, so that the log and its heartbeats don't wait for them.
    Aside,
    /// Where they are asked for: on the one thread of a simulation.
    Here,
}

/// Everything that isn't decided by configuration, calls or the log. Cheap to clone.
#[derive(Clone)]
pub struct Env {
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub random: Arc<dyn Random>,
    /// The network.
    pub network: Arc<dyn Network>,
    /// Disks.
    pub disks: Arc<dyn Disks>,
    /// How much of the log is kept.
    pub keeping: Keeping,
    /// Where plans are made.
    pub planning: Planning,
    /// A bug to plant.
    #[cfg(feature = "simulation")]
    pub planted: Option<crate::injected_bugs::Planted>,
}

impl Env {
    /// The machine that this process runs on.
    pub fn machine() -> Self {
        Self {
            clock: Arc::new(Machine),
            random: Arc::new(Machine),
            network: Arc::new(Machine),
            disks: Arc::new(Machine),
            keeping: Keeping::default(),
            planning: Planning::Aside,
            #[cfg(feature = "simulation")]
            planted: None,
        }
    }
}

impl Env {
    /// Makes a plan, or whatever else takes long and waits for nothing.
    pub(crate) async fn aside<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        match self.planning {
            Planning::Here => work(),
            Planning::Aside => match tokio::task::spawn_blocking(work).await {
                Ok(done) => done,
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    // The runtime ends, and with it whoever waits here.
                    Err(_) => std::future::pending().await,
                },
            },
        }
    }
}

impl Disks for Machine {
    fn open(&self, file: &Path, name: &MasterName) -> Result<(Box<dyn Disk>, Contents), StorageError> {
        let (disk, contents) = RedbDisk::open(file, name)?;
        close(file);
        Ok((Box::new(disk), contents))
    }

    fn writer(&self, disk: Box<dyn Disk>) -> Writer {
        Writer::Thread(disk)
    }

    fn packages(&self, folder: &Path) -> std::io::Result<Arc<dyn BlobDisk>> {
        Ok(Arc::new(FileDisk::open(folder)?))
    }
}

/// Only the master's own user may read its log: topologies' settings have secrets. The folder isn't touched, for it may be others' too.
fn close(file: &Path) {
    if let Err(error) = std::fs::set_permissions(file, Permissions::from_mode(0o600)) {
        let file = file.display();
        tracing::warn!("cannot restrict access to {file}, which holds topology settings: {error}; chmod it to 600");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_cant_read_a_master_s_log() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("raft.redb");
        let mode = || std::fs::metadata(&file).unwrap().permissions().mode() & 0o777;
        drop(Machine.open(&file, &"a".parse().unwrap()).unwrap());
        assert_eq!(mode(), 0o600);
        // As an earlier release has left it.
        std::fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
        drop(Machine.open(&file, &"a".parse().unwrap()).unwrap());
        assert_eq!(mode(), 0o600);
    }
}
