//! Implements the package store's disk interface on a local directory.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Mutex;

use super::disk::{BlobDisk, DiskFuture};

/// The files in one directory. Each operation runs on tokio's blocking pool.
#[derive(Clone, Debug)]
pub struct FileDisk {
    folder: PathBuf,
    /// Held while a change runs on the blocking pool.
    changing: Arc<Mutex<()>>,
}

impl FileDisk {
    /// Opens a directory, and creates it if necessary.
    ///
    /// # Errors
    /// Fails if it cannot be created.
    pub fn open(folder: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        if let Err(error) = std::fs::set_permissions(folder, Permissions::from_mode(0o700)) {
            let folder = folder.display();
            tracing::warn!("cannot restrict access to {folder}, where attachments can hold secrets: {error}");
        }
        if let Some(parent) = folder.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            File::open(parent)?.sync_all()?;
        }
        Ok(Self { folder: folder.to_owned(), changing: Arc::default() })
    }

    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> DiskFuture<'static, T> {
        let folder = self.folder.clone();
        Box::pin(async move { tokio::task::spawn_blocking(move || work(&folder)).await.map_err(io::Error::other)? })
    }

    /// Like `run`, but waits for earlier changes. A change continues if its caller is cancelled, and could otherwise
    /// truncate or rename the file of the next upload.
    fn change(&self, work: impl FnOnce(&Path) -> io::Result<()> + Send + 'static) -> DiskFuture<'_, ()> {
        Box::pin(async move {
            let guard = self.changing.clone().lock_owned().await;
            let guarded = move |folder: &Path| {
                let _guard = guard;
                work(folder)
            };

            self.run(guarded).await
        })
    }
}

impl BlobDisk for FileDisk {
    fn list(&self) -> DiskFuture<'_, Vec<(String, u64)>> {
        self.run(|folder| {
            let mut files = Vec::new();
            for entry in std::fs::read_dir(folder)? {
                let (entry, name) = entry.map(|entry| (entry.metadata(), entry.file_name()))?;
                let (meta, name) = (entry?, name.into_string());
                if let (true, Ok(name)) = (meta.is_file(), name) {
                    files.push((name, meta.len()));
                }
            }
            Ok(files)
        })
    }

    fn write(&self, name: String, offset: u64, data: Bytes) -> DiskFuture<'_, ()> {
        self.change(move |folder| {
            let mut file = OpenOptions::new().create(true).truncate(false).write(true).open(folder.join(name))?;
            // `set_len` would fill the gap with zeros.
            if file.metadata()?.len() < offset {
                return Err(io::Error::new(ErrorKind::UnexpectedEof, "the partial file was truncated or removed"));
            }

            file.set_len(offset)?;
            file.seek(SeekFrom::Start(offset))?;
            file.write_all(&data)
        })
    }

    fn read(&self, name: String, offset: u64, length: usize) -> DiskFuture<'_, Bytes> {
        self.run(move |folder| {
            let mut file = File::open(folder.join(name))?;
            file.seek(SeekFrom::Start(offset))?;
            let mut data = Vec::with_capacity(length.min(1 << 20));
            file.take(length as u64).read_to_end(&mut data)?;
            Ok(data.into())
        })
    }

    fn publish(&self, from: String, to: String) -> DiskFuture<'_, ()> {
        Box::pin(async move {
            // Syncing a large file is slow, so other uploads continue meanwhile.
            let name = from.clone();
            self.run(move |folder| File::open(folder.join(name))?.sync_all()).await?;

            self.change(move |folder| std::fs::rename(folder.join(from), folder.join(to))).await?;
            self.run(|folder| File::open(folder)?.sync_all()).await
        })
    }

    fn remove(&self, name: String) -> DiskFuture<'_, ()> {
        self.change(move |folder| match std::fs::remove_file(folder.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => File::open(folder)?.sync_all(),
        })
    }
}
