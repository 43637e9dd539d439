//! Implements [`Store`] on S3.
//!
//! ```text
//! PREFIX/cells/KEY   version u64, little-endian | value
//! PREFIX/files/NAME  the file
//! PREFIX/probe       written to test conditional writes
//! ```
//!
//! A swap reads the cell and replaces it on the condition that its ETag is unchanged.

use std::future::Future;
use std::sync::{Arc, OnceLock};

use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{Error, ObjectStore as _, ObjectStoreExt as _, PutMode, UpdateVersion};
use parking_lot::Mutex;
use squall_types::cluster::checkpoint_files::{MAX_FILE_BYTES, is_valid_name};
use squall_types::codes;
use tokio::runtime::Runtime;
use tokio::sync::OnceCell;

use super::S3Store;
use super::client::{self, Keys};
use crate::store::{Bytes, Cell, Store, StoreError, StoreFuture, Swap};

/// A client of one prefix. Requests run on its own thread, so that signing and TLS delay no rows or heartbeats.
pub(super) struct Bucket {
    shared: Arc<Shared>,
    runtime: OnceLock<std::io::Result<Runtime>>,
}

struct Shared {
    settings: S3Store,
    /// The client, which is replaced when the keys change.
    session: Mutex<Option<Arc<Session>>>,
}

struct Session {
    url: String,
    keys: Keys,
    client: AmazonS3,
    prefix: Path,
    /// Set once the service has passed the test of conditional writes.
    probed: OnceCell<()>,
}

impl Bucket {
    /// Creates a client from valid settings.
    pub(super) fn new(settings: S3Store) -> Self {
        Self { shared: Arc::new(Shared { settings, session: Mutex::default() }), runtime: OnceLock::new() }
    }

    fn run<T: Send + 'static, F: Future<Output = Result<T, StoreError>> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Session>) -> F + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let runtime = self.runtime.get_or_init(|| {
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).thread_name("squall-s3").enable_all().build()
        });
        let runtime = runtime.as_ref().map(|runtime| runtime.handle().clone());
        let runtime = runtime.map_err(|error| StoreError::permanent(format!("cannot start the S3 client: {error}")));
        let shared = self.shared.clone();
        Box::pin(async move {
            let task = runtime?.spawn(async move { work(shared.session()?).await });
            task.await.map_err(StoreError::unavailable)?
        })
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        self.runtime.take().into_iter().flatten().for_each(Runtime::shutdown_background);
    }
}

impl Shared {
    fn session(&self) -> Result<Arc<Session>, StoreError> {
        let keys = Keys::resolve(&self.settings)?;
        let mut current = self.session.lock();
        if let Some(session) = current.as_ref().filter(|session| session.keys == keys) {
            return Ok(session.clone());
        }
        let (_, prefix) = self.settings.bucket_and_prefix().unwrap_or_default();
        let prefix = Path::parse(prefix).map_err(StoreError::permanent)?;
        let (url, client) = (
            self.settings.url.clone(),
            client::build(&self.settings, &keys, client::transport(&self.settings, None)?)?,
        );
        Ok(current.insert(Arc::new(Session { url, keys, client, prefix, probed: OnceCell::new() })).clone())
    }
}

impl Session {
    fn cell(&self, key: &str) -> Path {
        key.split('/').fold(self.prefix.clone().join("cells"), Path::join)
    }

    fn files(&self) -> Path {
        self.prefix.clone().join("files")
    }

    fn failed(&self, error: &Error) -> StoreError {
        self.keys.explain(&self.url, error)
    }

    fn damaged(&self, path: &Path) -> StoreError {
        let message = format!("the object {path} in {} is damaged", self.url);
        StoreError::permanent(message).with_code(codes::CHECKPOINT_DAMAGED)
    }

    /// Returns an object's content and ETag.
    async fn read(&self, path: &Path) -> Result<Option<(Bytes, Option<String>)>, StoreError> {
        match self.client.get(path).await {
            Ok(object) if object.meta.size > MAX_FILE_BYTES as u64 => Err(self.damaged(path)),
            Ok(object) => {
                let e_tag = object.meta.e_tag.clone();
                Ok(Some((object.bytes().await.map_err(|error| self.failed(&error))?, e_tag)))
            }
            Err(error @ Error::NotFound { .. }) if !error.to_string().contains("NoSuchBucket") => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    async fn read_cell(&self, path: &Path) -> Result<Option<(Cell, Option<String>)>, StoreError> {
        let Some((bytes, e_tag)) = self.read(path).await? else { return Ok(None) };
        let version = u64::from_le_bytes(*bytes.first_chunk().ok_or_else(|| self.damaged(path))?);
        Ok(Some((Cell::new(version, bytes.slice(8..)), e_tag)))
    }

    /// Writes an object. Returns `false` if the condition does not hold.
    async fn write(&self, path: &Path, data: Bytes, mode: PutMode) -> Result<bool, StoreError> {
        let is_conditional = mode != PutMode::Overwrite;
        match self.client.put_opts(path, data.into(), mode.into()).await {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) if is_conditional => Ok(false),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Checks that the service refuses writes whose condition fails. Some services ignore conditions.
    async fn probe(&self) -> Result<(), StoreError> {
        let (path, data) = (self.prefix.clone().join("probe"), Bytes::from_static(b"squall"));
        self.write(&path, data.clone(), PutMode::Overwrite).await?;
        let other = UpdateVersion { e_tag: Some(format!("\"{:032}\"", 0)), version: None };
        for mode in [PutMode::Create, PutMode::Update(other)] {
            if self.write(&path, data.clone(), mode).await? {
                let message = format!("{} ignores conditional writes, so it cannot hold checkpoints safely", self.url);
                return Err(StoreError::permanent(message));
            }
        }
        Ok(())
    }

    async fn swap(&self, path: &Path, expected: Option<u64>, value: Bytes) -> Result<Swap, StoreError> {
        self.probed.get_or_try_init(|| self.probe()).await?;
        let current = self.read_cell(path).await?;
        if current.as_ref().map(|(cell, _)| cell.version) != expected {
            return Ok(Swap::Conflict);
        }
        let mode =
            current.map_or(PutMode::Create, |(_, e_tag)| PutMode::Update(UpdateVersion { e_tag, version: None }));
        let version = expected.map_or(1, |version| version.wrapping_add(1));
        let data = [&version.to_le_bytes()[..], &value].concat();
        Ok(if self.write(path, data.into(), mode).await? { Swap::Stored(version) } else { Swap::Conflict })
    }
}

impl Store for Bucket {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        let key = key.to_owned();
        self.run(|s3| async move { Ok(s3.read_cell(&s3.cell(&key)).await?.map(|(cell, _)| cell)) })
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        let key = key.to_owned();
        self.run(move |s3| async move { s3.swap(&s3.cell(&key), expected, value).await })
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        let name = name.to_owned();
        self.run(|s3| async move { s3.write(&s3.files().join(name), data, PutMode::Overwrite).await.map(drop) })
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        let name = name.to_owned();
        self.run(|s3| async move { Ok(s3.read(&s3.files().join(name)).await?.map(|(data, _)| data)) })
    }

    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        self.run(|s3| async move {
            let listed = s3.client.list_with_delimiter(Some(&s3.files())).await.map_err(|error| s3.failed(&error))?;
            let names = listed.objects.iter().filter_map(|object| object.location.filename());
            Ok(names.filter(|name| is_valid_name(name)).map(str::to_owned).collect())
        })
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        let names = names.to_vec();
        self.run(|s3| async move {
            let paths: Vec<_> = names.into_iter().map(|name| Ok(s3.files().join(name))).collect();
            let deleted = s3.client.delete_stream(futures_util::stream::iter(paths).boxed());
            // Some services report an object that is already gone.
            let is_present =
                |result: &Result<Path, Error>| std::future::ready(!matches!(result, Err(Error::NotFound { .. })));
            deleted.filter(is_present).try_collect::<Vec<Path>>().await.map(drop).map_err(|error| s3.failed(&error))
        })
    }
}
