//! The package cache shared by a worker's slots. Downloads and verifies programs and attachments, and removes
//! unused ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Metadata};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use squall_daemon::{Peers, Sha256, own_binary};
use squall_proto::v1;
use squall_proto::v1::blobs_client::BlobsClient;
use squall_types::cluster::{BlobId, WorkerName};
use tokio::time::Instant;

use crate::token::TokenFile;

/// How long an unused package stays in the cache.
const RETENTION: Duration = Duration::from_secs(600);
/// The timeout for a master's response and for each chunk.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The packages on a worker's disk. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Packages {
    folder: PathBuf,
    peers: Peers,
    worker: WorkerName,
    token: TokenFile,
    /// The file mode of packages. Other users may execute them only if slots run as another user.
    mode: u32,
    /// The packages whose hash was verified, with their metadata at that time.
    checked: Arc<Mutex<BTreeMap<BlobId, Stamp>>>,
    unused: Arc<Mutex<BTreeMap<BlobId, Instant>>>,
}

/// File metadata used to detect modification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    size: u64,
    changed: (i64, i64),
}

impl Stamp {
    fn of(metadata: &Metadata) -> Self {
        Self { inode: metadata.ino(), size: metadata.len(), changed: (metadata.ctime(), metadata.ctime_nsec()) }
    }
}

/// An error downloading or storing a package.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// The disk is full.
    #[error("not enough disk space on the worker for package {}", .0.short())]
    DiskFull(BlobId),
    /// A disk operation failed.
    #[error("cannot store package {} on the worker's disk: {source}", id.short())]
    Disk {
        id: BlobId,
        #[source]
        source: io::Error,
    },
    /// No master could provide the package.
    #[error("cannot download package {} from any master; last tried {master}: {what}", id.short())]
    Masters { id: BlobId, master: String, what: String },
}

impl Packages {
    pub(crate) fn new(folder: PathBuf, peers: Peers, worker: WorkerName, token: TokenFile, shared: bool) -> Self {
        let mode = if shared { 0o555 } else { 0o500 };
        Self { folder, peers, worker, token, mode, checked: Arc::default(), unused: Arc::default() }
    }

    fn path(&self, id: BlobId) -> PathBuf {
        self.folder.join(id.to_string())
    }

    /// Verifies a cached package against its id and returns its path. Deletes a corrupt file.
    pub(crate) async fn program(&self, id: BlobId) -> Result<PathBuf, io::Error> {
        let this = self.clone();
        tokio::task::spawn_blocking(move || this.check(id)).await.map_err(io::Error::other)?
    }

    fn check(&self, id: BlobId) -> io::Result<PathBuf> {
        let path = self.path(id);
        let found = std::fs::metadata(&path)?;
        if found.permissions().mode() & 0o777 != self.mode {
            // Correct the mode of a package that was downloaded under a different `slots.run_as` setting.
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(self.mode))?;
        }
        let stamp = Stamp::of(&std::fs::metadata(&path)?);
        if self.checked.lock().get(&id) == Some(&stamp) {
            return Ok(path);
        }
        let mut hash = Sha256::default();
        read_into(&path, &mut hash)?;
        if BlobId::from_bytes(hash.finish()) != id {
            tracing::warn!("cached package {} is corrupt; downloading it again", id.short());
            std::fs::remove_file(&path)?;
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the package is corrupt"));
        }
        self.checked.lock().insert(id, stamp);
        Ok(path)
    }

    /// Ensures that a package is cached, downloading it from the first master that has it.
    pub(crate) async fn fetch(&self, id: BlobId, masters: Vec<String>) -> Result<(), FetchError> {
        if self.program(id).await.is_ok() {
            return Ok(());
        }
        let mut last = FetchError::Masters { id, master: "none".to_owned(), what: "no master is known".to_owned() };
        for master in masters {
            match self.fetch_from(id, &master).await {
                Ok(()) => return Ok(()),
                Err(error @ (FetchError::DiskFull(_) | FetchError::Disk { .. })) => return Err(error),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn fetch_from(&self, id: BlobId, master: &str) -> Result<(), FetchError> {
        let refused = |what: String| FetchError::Masters { id, master: master.to_owned(), what };
        let disk = |source: io::Error| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => FetchError::DiskFull(id),
            _ => FetchError::Disk { id, source },
        };
        let part = self.folder.join(format!("{id}.part"));
        let kept = part.clone();
        let (mut file, mut hash, offset) = tokio::task::spawn_blocking(move || resume(&kept))
            .await
            .map_err(io::Error::other)
            .flatten()
            .map_err(disk)?;
        let mut request = tonic::Request::new(v1::GetBlobRequest { id: id.to_string(), offset });
        if let Some(token) = self.token.bearer().map_err(refused)? {
            request.metadata_mut().insert("authorization", token);
        }
        // Without a certificate, only this header tells the call from a user's, which may need a token.
        let worker = self.worker.as_str().parse().expect("a name is a valid header value");
        request.metadata_mut().insert("squall-of-worker", worker);

        let mut client = BlobsClient::new(self.peers.channel(master));
        let answer = tokio::time::timeout(DOWNLOAD_TIMEOUT, client.get(request)).await;
        let answer = answer.map_err(|_| refused("the master did not respond".to_owned()))?;
        let mut chunks = answer.map_err(|status| refused(status.message().to_owned()))?.into_inner();
        loop {
            let chunk = tokio::time::timeout(DOWNLOAD_TIMEOUT, chunks.message()).await;
            let chunk = chunk.map_err(|_| refused("the download stalled".to_owned()))?;
            let Some(chunk) = chunk.map_err(|status| refused(status.message().to_owned()))? else { break };

            // The package of a pipeline is the leader's binary, which a worker usually runs too.
            if chunk.size > 0 && self.copy_own_binary(id, chunk.size).await {
                tracing::info!("copied package {} from the worker's own binary", id.short());
                let _ = std::fs::remove_file(&part);
                return Ok(());
            }

            let written = tokio::task::spawn_blocking(move || {
                hash.update(&chunk.data);
                file.write_all(&chunk.data).map(|()| (file, hash))
            });
            match written.await.map_err(io::Error::other).flatten() {
                Ok(updated) => (file, hash) = updated,
                Err(error) => {
                    // Free the space that the partial file uses.
                    let _ = std::fs::remove_file(&part);
                    return Err(disk(error));
                }
            }
        }
        let (this, is_intact) = (self.clone(), BlobId::from_bytes(hash.finish()) == id);
        if !is_intact {
            let _ = std::fs::remove_file(&part);
            return Err(refused("the downloaded data does not match the package's checksum".to_owned()));
        }
        let published = tokio::task::spawn_blocking(move || this.publish(id, &file, &part)).await;
        published.map_err(io::Error::other).flatten().map_err(disk)?;

        tracing::info!("downloaded package {} from {master}", id.short());
        Ok(())
    }

    /// Caches the running binary if it is the package `id`, which has `size` bytes. Returns `true` if it did.
    async fn copy_own_binary(&self, id: BlobId, size: u64) -> bool {
        let Some(binary) = own_binary::open_if(id, size).await else { return false };

        let this = self.clone();
        let copied = tokio::task::spawn_blocking(move || this.copy(binary, id)).await;
        match copied.map_err(io::Error::other).flatten() {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!(%error, "cannot copy package {} from the worker's binary", id.short());
                false
            }
        }
    }

    /// Caches a local file that is the package `id`. Leaves nothing behind if that fails.
    fn copy(&self, mut from: File, id: BlobId) -> io::Result<()> {
        let copy = self.folder.join(format!("{id}.copy"));
        let mut store = || {
            let mut file = File::create(&copy)?;
            io::copy(&mut from, &mut file)?;
            self.publish(id, &file, &copy)
        };

        let stored = store();
        if stored.is_err() {
            let _ = std::fs::remove_file(&copy);
        }
        stored
    }

    fn publish(&self, id: BlobId, file: &File, part: &Path) -> io::Result<()> {
        file.set_permissions(std::fs::Permissions::from_mode(self.mode))?;
        file.sync_all()?;
        let path = self.path(id);
        std::fs::rename(part, &path)?;
        File::open(&self.folder)?.sync_all()?;
        self.checked.lock().insert(id, Stamp::of(&std::fs::metadata(&path)?));
        Ok(())
    }

    /// Removes packages that have long been unused. Returns the number and total size of the remaining ones.
    pub(crate) fn collect(&self, used: &BTreeSet<BlobId>, now: Instant) -> io::Result<(usize, u64)> {
        let (mut count, mut bytes) = (0, 0);
        let mut unused = self.unused.lock();
        for entry in std::fs::read_dir(&self.folder)? {
            let entry = entry?;
            let (name, length) = (entry.file_name(), entry.metadata()?.len());
            (count, bytes) = (count + 1, bytes + length);
            let id = name.to_str().and_then(|name| name.split('.').next()?.parse::<BlobId>().ok());
            let Some(id) = id.filter(|id| !used.contains(id)) else { continue };
            if now.duration_since(*unused.entry(id).or_insert(now)) >= RETENTION {
                std::fs::remove_file(entry.path())?;
                self.checked.lock().remove(&id);
                (count, bytes) = (count - 1, bytes - length);
                tracing::info!("removed unused package {}", id.short());
            }
        }
        // Forget removed packages, so that one that is downloaded again gets the full retention time.
        unused.retain(|id, since| !used.contains(id) && now.duration_since(*since) < RETENTION);
        Ok((count, bytes))
    }
}

/// Opens a partial download, and returns it with the hash and length of its contents.
fn resume(part: &Path) -> io::Result<(File, Sha256, u64)> {
    let mut hash = Sha256::default();
    let file = File::options().create(true).append(true).open(part)?;
    let offset = read_into(part, &mut hash)?;
    Ok((file, hash, offset))
}

fn read_into(path: &Path, hash: &mut Sha256) -> io::Result<u64> {
    let (mut file, mut chunk, mut length) = (File::open(path)?, vec![0; 256 << 10], 0);
    loop {
        let read = file.read(&mut chunk)?;
        if read == 0 {
            return Ok(length);
        }
        hash.update(&chunk[..read]);
        length += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use squall_daemon::Machine;
    use squall_daemon::certs::Client;

    use super::*;

    fn packages(dir: &Path) -> Packages {
        let peers = Peers::new(Arc::new(Machine), Client::plain());
        Packages::new(dir.to_owned(), peers, "w".parse().unwrap(), TokenFile::default(), false)
    }

    fn id_of(bytes: &[u8]) -> BlobId {
        BlobId::from_bytes(Sha256::of(bytes))
    }

    #[tokio::test]
    async fn corruption_is_detected_after_an_earlier_verification() {
        let dir = tempfile::tempdir().unwrap();
        let packages = packages(dir.path());
        let id = id_of(b"program");
        let path = dir.path().join(id.to_string());
        std::fs::write(&path, b"program").unwrap();
        assert_eq!(packages.program(id).await.unwrap(), path);
        for damage in [&b"progran"[..], b"progr", b""] {
            std::fs::write(&path, damage).unwrap();
            assert!(packages.program(id).await.is_err() && !path.exists(), "{damage:?}");
        }
    }

    #[tokio::test]
    async fn a_local_file_is_copied_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let packages = packages(dir.path());
        let binary = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(binary.path(), b"program").unwrap();

        assert!(packages.copy(File::open(dir.path()).unwrap(), id_of(b"program")).is_err());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);

        packages.copy(binary.reopen().unwrap(), id_of(b"program")).unwrap();
        let cached = packages.program(id_of(b"program")).await.unwrap();
        assert_eq!(std::fs::read(cached).unwrap(), b"program");
    }

    #[tokio::test]
    async fn a_download_without_masters_reports_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        let error = packages(dir.path()).fetch(id_of(b"x"), Vec::new()).await.unwrap_err();
        assert!(error.to_string().contains("no master is known"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn only_unused_packages_are_removed_after_the_retention_time() {
        let dir = tempfile::tempdir().unwrap();
        let packages = packages(dir.path());
        let (needed, old) = (id_of(b"needed"), id_of(b"old"));
        for id in [needed, old] {
            std::fs::write(dir.path().join(id.to_string()), b"12345").unwrap();
        }
        let used = [needed].into();
        assert_eq!(packages.collect(&used, Instant::now()).unwrap(), (2, 10));
        tokio::time::advance(RETENTION).await;
        assert_eq!(packages.collect(&used, Instant::now()).unwrap(), (1, 5));
        assert!(dir.path().join(needed.to_string()).exists());
        std::fs::write(dir.path().join(old.to_string()), b"12345").unwrap();
        assert_eq!(
            packages.collect(&used, Instant::now()).unwrap(),
            (2, 10),
            "a package that is downloaded again gets the full retention time"
        );
    }
}
