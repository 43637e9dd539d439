//! Streams a package into or out of the store.

use bytes::Bytes;
use squall_daemon::Sha256;
use squall_types::cluster::BlobId;

use super::error::BlobError;
use super::store::{BlobStore, CHUNK, part};

/// An upload in progress. If it is dropped, the partial content stays for the next upload to resume.
pub struct Upload {
    store: BlobStore,
    id: BlobId,
    size: u64,
    received: u64,
    hash: Sha256,
    /// Whether the content is known to have its id, so that `hash` is not needed.
    is_trusted: bool,
    /// Whether to keep the partial content when the upload is dropped.
    keep: bool,
}

impl Upload {
    pub(super) fn new(store: BlobStore, id: BlobId, size: u64) -> Self {
        Self { store, id, size, received: 0, hash: Sha256::default(), is_trusted: false, keep: true }
    }

    /// Skips the hash of the content.
    pub(super) fn trusted(mut self) -> Self {
        self.is_trusted = true;
        self
    }

    /// Resumes at `offset`, after hashing the content before it.
    pub(super) async fn resumed(mut self, offset: u64) -> Result<Self, BlobError> {
        // A package that is already complete is verified in the same way as uploaded content.
        let whole = self.store.size(self.id).filter(|&size| size == offset && offset > 0);
        let name = if whole.is_some() { self.id.to_string() } else { part(self.id) };
        let found = self.store.hash(name, self.id, &mut self.hash, offset).await?;
        if found < offset {
            self.keep = false;
            return Err(BlobError::Offset { id: self.id, received: 0, offset });
        }
        self.received = offset;
        Ok(self)
    }

    /// Returns the number of bytes received.
    pub const fn received(&self) -> u64 {
        self.received
    }

    /// Appends a chunk.
    ///
    /// # Errors
    /// Fails beyond the announced size, or on a disk error. If the disk is full, the partial content is removed.
    pub async fn write(&mut self, data: Bytes) -> Result<(), BlobError> {
        let after = self.received + data.len() as u64;
        if after > self.size {
            return Err(BlobError::Length { id: self.id, announced: self.size, received: after });
        }
        // Hash the chunk while the disk writes it.
        let writing = self.store.disk.write(part(self.id), self.received, data.clone());
        let hashed = if self.is_trusted { &[] } else { &data[..] };
        let (written, ()) = tokio::join!(writing, async { self.hash.update(hashed) });
        if let Err(error) = written {
            return Err(self.abandon(error).await);
        }
        self.received = after;
        Ok(())
    }

    /// Verifies and publishes the package. Once this returns, it survives a crash.
    ///
    /// # Errors
    /// Fails if the content is too short or has the wrong hash, or on a disk error.
    pub async fn finish(mut self) -> Result<u64, BlobError> {
        if self.received < self.size {
            return Err(BlobError::Length { id: self.id, announced: self.size, received: self.received });
        }
        if self.store.size(self.id).is_some() {
            self.discard().await;
            return Ok(self.size);
        }
        self.publish().await?;
        self.store.published(self.id, self.size);
        self.keep = false;
        Ok(self.size)
    }

    async fn publish(&mut self) -> Result<(), BlobError> {
        let found = BlobId::from_bytes(std::mem::take(&mut self.hash).finish());
        if found != self.id && !self.is_trusted {
            self.discard().await;
            return Err(BlobError::Mismatch { wanted: self.id, found });
        }
        // An empty package has no file yet.
        if self.size == 0 {
            let empty = self.store.disk.write(part(self.id), 0, Bytes::new()).await;
            empty.map_err(|error| BlobError::of(self.id, error))?;
        }
        match self.store.disk.publish(part(self.id), self.id.to_string()).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.abandon(error).await),
        }
    }

    async fn abandon(&mut self, error: std::io::Error) -> BlobError {
        let error = BlobError::of(self.id, error);
        if matches!(error, BlobError::NoRoom(..)) {
            self.discard().await;
        }
        error
    }

    pub(super) async fn discard(&mut self) {
        self.keep = false;
        if let Err(error) = self.store.disk.remove(part(self.id)).await {
            tracing::warn!(%error, blob = %self.id.short(), "cannot remove a partial upload");
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let received = Some(self.received).filter(|&received| self.keep && received > 0);
        self.store.release(self.id, received);
    }
}

/// A download in progress.
pub struct Download {
    store: BlobStore,
    id: BlobId,
    size: u64,
    offset: u64,
    /// Detects damage since the package was verified. `None` if the download skips the start.
    hash: Option<Sha256>,
}

impl Download {
    pub(super) fn new(store: BlobStore, id: BlobId, size: u64, offset: u64) -> Self {
        Self { store, id, size, offset, hash: (offset == 0).then(Sha256::default) }
    }

    /// Returns the size of the whole package.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the package has been removed or is damaged, or on a disk error.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        if self.offset >= self.size {
            return Ok(None);
        }
        let read = self.store.disk.read(self.id.to_string(), self.offset, CHUNK).await;
        let data = match read {
            Ok(data) if data.is_empty() => Err(BlobError::Damaged(self.id)),
            read => read.map_err(|error| BlobError::of(self.id, error)),
        };
        let data = data.inspect_err(|error| self.store.forget_if_unreadable(self.id, error))?;
        self.offset += data.len() as u64;

        if let Some(hash) = &mut self.hash {
            hash.update(&data);
        }
        if let Some(hash) = self.hash.take_if(|_| self.offset >= self.size) {
            self.store.check_hash(self.id, hash).await?;
        }
        Ok(Some(data))
    }
}
