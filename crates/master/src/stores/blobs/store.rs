//! Indexes the packages on this master and starts uploads and downloads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard};
use squall_daemon::Sha256;
use squall_types::cluster::BlobId;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::disk::BlobDisk;
use super::error::BlobError;
use super::transfer::{Download, Upload};
use crate::config::Size;

const PART: &str = ".part";

/// The number of bytes that are read from the disk at once.
pub(super) const CHUNK: usize = 256 << 10;

/// The number of bytes of a local file that are copied at once.
const COPY_CHUNK: usize = 1 << 20;

/// A handle to one master's packages. It is cheap to clone.
#[derive(Clone)]
pub struct BlobStore {
    pub(super) disk: Arc<dyn BlobDisk>,
    limit: Size,
    pub(super) index: Arc<Mutex<Index>>,
}

/// A package in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredBlob {
    /// The package's id.
    pub id: BlobId,
    /// The package's size in bytes.
    pub size: u64,
}

#[derive(Default)]
pub(super) struct Index {
    whole: BTreeMap<BlobId, CompleteBlob>,
    parts: BTreeMap<BlobId, u64>,
    busy: BTreeSet<BlobId>,
}

#[derive(Clone, Copy)]
struct CompleteBlob {
    size: u64,
    /// Whether the content was verified since the master started.
    verified: bool,
}

impl BlobStore {
    /// Opens the store on a disk. `limit` is the largest size of a package.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub async fn open(disk: Arc<dyn BlobDisk>, limit: Size) -> Result<Self, BlobError> {
        let mut index = Index::default();
        for (name, size) in disk.list().await.map_err(BlobError::Disk)? {
            if let Some(id) = name.strip_suffix(PART).and_then(|id| id.parse().ok()) {
                index.parts.insert(id, size);
            } else if let Ok(id) = name.parse() {
                index.whole.insert(id, CompleteBlob { size, verified: false });
            }
        }
        Ok(Self { disk, limit, index: Arc::new(Mutex::new(index)) })
    }

    /// Rescans the disk, and forgets packages that are missing or have changed.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub async fn look(&self) -> Result<(), BlobError> {
        let before = self.list();
        let there: BTreeMap<_, _> = self.disk.list().await.map_err(BlobError::Disk)?.into_iter().collect();
        let gone = before.into_iter().filter(|kept| there.get(&kept.id.to_string()) != Some(&kept.size));
        gone.for_each(|kept| self.gone(kept.id));
        Ok(())
    }

    /// Lists the complete packages.
    pub fn list(&self) -> Vec<StoredBlob> {
        self.lock().whole.iter().map(|(&id, whole)| StoredBlob { id, size: whole.size }).collect()
    }

    /// Lists the partial content of interrupted uploads.
    pub fn partial_uploads(&self) -> Vec<StoredBlob> {
        let index = self.lock();
        let parts = index.parts.iter().filter(|(id, _)| !index.busy.contains(id));
        parts.map(|(&id, &size)| StoredBlob { id, size }).collect()
    }

    /// Returns the size of a package, if it is complete.
    pub fn size(&self, id: BlobId) -> Option<u64> {
        self.lock().whole.get(&id).map(|whole| whole.size)
    }

    /// Returns the number of bytes that are already stored, which an upload can skip.
    pub fn received(&self, id: BlobId) -> u64 {
        let index = self.lock();
        index.whole.get(&id).map(|whole| whole.size).or_else(|| index.parts.get(&id).copied()).unwrap_or(0)
    }

    /// Returns `true` while the package is being uploaded, in which case its stored size is changing.
    pub fn is_busy(&self, id: BlobId) -> bool {
        self.lock().busy.contains(&id)
    }

    /// Starts an upload. `offset` is either [`BlobStore::received`], or 0 to discard partial content.
    ///
    /// # Errors
    /// Fails if the package is too large or is being uploaded, if the offset is wrong, or if the disk cannot be read.
    pub async fn upload(&self, id: BlobId, size: u64, offset: u64) -> Result<Upload, BlobError> {
        if size > self.limit.get() {
            return Err(BlobError::TooLarge { id, size, limit: self.limit });
        }
        let received = self.received(id);
        if offset != 0 && offset != received {
            return Err(BlobError::Offset { id, received, offset });
        }
        if !self.lock().busy.insert(id) {
            return Err(BlobError::Busy(id));
        }
        // From here on, dropping the upload releases the package on every path.
        let upload = Upload::new(self.clone(), id, size);
        upload.resumed(offset).await
    }

    /// Stores a package whose `contents` are on this machine. The caller has computed `id` from them.
    ///
    /// # Errors
    /// Fails as an [upload](Self::upload) does, or if the contents cannot be read.
    pub(crate) async fn store(
        &self,
        id: BlobId,
        size: u64,
        mut contents: impl AsyncRead + Unpin,
    ) -> Result<(), BlobError> {
        let mut upload = self.upload(id, size, 0).await?.trusted();
        let mut chunk = BytesMut::with_capacity(COPY_CHUNK);

        while contents.read_buf(&mut chunk).await.map_err(BlobError::Disk)? > 0 {
            upload.write(chunk.split().freeze()).await?;
            chunk.reserve(COPY_CHUNK);
        }
        upload.finish().await.map(drop)
    }

    /// Opens a package for reading from `offset`.
    ///
    /// # Errors
    /// Fails if the package is missing or damaged. A damaged one is removed, so that it is fetched again.
    pub async fn get(&self, id: BlobId, offset: u64) -> Result<Download, BlobError> {
        let whole = self.lock().whole.get(&id).copied().ok_or(BlobError::Missing(id))?;
        if !whole.verified {
            self.verify(id).await?;
        } else if whole.size > 0 {
            // Detect a missing or truncated file now, while the caller can still use another master's copy.
            Download::new(self.clone(), id, whole.size, whole.size - 1).next().await?;
        }

        Ok(Download::new(self.clone(), id, whole.size, offset))
    }

    /// Removes a package and any partial content.
    ///
    /// # Errors
    /// Fails on a disk error, or if the package is being uploaded.
    pub async fn remove(&self, id: BlobId) -> Result<(), BlobError> {
        {
            let mut index = self.lock();
            if index.busy.contains(&id) {
                return Err(BlobError::Busy(id));
            }
            index.whole.remove(&id);
            index.parts.remove(&id);
        }
        self.disk.remove(id.to_string()).await.map_err(BlobError::Disk)?;
        self.disk.remove(part(id)).await.map_err(BlobError::Disk)
    }

    /// Removes the partial content of an interrupted upload, unless it has resumed.
    pub async fn abandon(&self, id: BlobId) {
        if self.lock().busy.insert(id) {
            // Dropping the upload releases the package.
            Upload::new(self.clone(), id, 0).discard().await;
        }
    }

    /// Compares the stored content of a package with its id.
    ///
    /// # Errors
    /// Fails on a disk error, or if the package is missing or damaged. A damaged one is removed.
    pub(crate) async fn verify(&self, id: BlobId) -> Result<(), BlobError> {
        let mut hash = Sha256::default();
        let hashed = self.hash(id.to_string(), id, &mut hash, u64::MAX).await;
        let size = hashed.inspect_err(|error| self.forget_if_unreadable(id, error))?;
        self.check_hash(id, hash).await?;

        // The package may have been removed in the meantime.
        if let Some(whole) = self.lock().whole.get_mut(&id) {
            *whole = CompleteBlob { size, verified: true };
        }
        Ok(())
    }

    /// Removes a package and fails, unless the hash of its stored content matches its id.
    pub(super) async fn check_hash(&self, id: BlobId, hash: Sha256) -> Result<(), BlobError> {
        if BlobId::from_bytes(hash.finish()) == id {
            return Ok(());
        }

        self.gone(id);
        self.disk.remove(id.to_string()).await.map_err(BlobError::Disk)?;
        Err(BlobError::Damaged(id))
    }

    /// Forgets a package if a read has found it missing or damaged.
    pub(super) fn forget_if_unreadable(&self, id: BlobId, error: &BlobError) {
        if matches!(error, BlobError::Missing(_) | BlobError::Damaged(_)) {
            self.gone(id);
        }
    }

    fn gone(&self, id: BlobId) {
        self.lock().whole.remove(&id);
        tracing::warn!("package {} is missing or modified on disk and will be fetched again", id.short());
    }

    /// Hashes up to `length` bytes of a file, and returns the number of bytes read.
    pub(super) async fn hash(
        &self,
        name: String,
        id: BlobId,
        hash: &mut Sha256,
        length: u64,
    ) -> Result<u64, BlobError> {
        let mut offset = 0;
        while offset < length {
            let wanted = usize::try_from(length - offset).map_or(CHUNK, |left| left.min(CHUNK));
            let data = self.disk.read(name.clone(), offset, wanted).await.map_err(|error| BlobError::of(id, error))?;
            if data.is_empty() {
                break;
            }
            hash.update(&data);
            offset += data.len() as u64;
        }
        Ok(offset)
    }

    pub(super) fn release(&self, id: BlobId, received: Option<u64>) {
        let mut index = self.lock();
        index.busy.remove(&id);
        match received.filter(|_| !index.whole.contains_key(&id)) {
            Some(received) => index.parts.insert(id, received),
            None => index.parts.remove(&id),
        };
    }

    pub(super) fn published(&self, id: BlobId, size: u64) {
        let mut index = self.lock();
        index.parts.remove(&id);
        index.whole.insert(id, CompleteBlob { size, verified: true });
    }

    fn lock(&self) -> MutexGuard<'_, Index> {
        // Each change affects one entry, so the index stays consistent after a panic.
        self.index.lock()
    }
}

pub(super) fn part(id: BlobId) -> String {
    format!("{id}{PART}")
}
