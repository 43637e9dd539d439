//! The daemons' view of an S3 service. The binary supplies the client, so that the daemons build without one.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::BoxFuture;

/// The result of a request.
pub type Reply<T> = BoxFuture<Result<T, S3Error>>;

/// A failed request. The message has neither a key nor a signature.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct S3Error(pub String);

/// The place of a bucket, and its credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct BucketAccess {
    /// `s3://BUCKET/PREFIX`.
    pub url: String,
    /// The address of the service, unless it is Amazon S3.
    pub endpoint: Option<String>,
    /// The region, unless it is the default.
    pub region: Option<String>,
    /// The ID and the secret of the access key. `None` uses the machine's role.
    pub key: Option<(String, String)>,
}

/// The request that a signed URL allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Read the object.
    Get,
    /// Write the object.
    Put,
}

/// One page of a listing.
pub struct Page {
    /// The key and the size of each object.
    pub objects: Vec<(String, u64)>,
    /// The token of the next page, unless this is the last.
    pub next: Option<String>,
}

/// A client of any S3 service.
pub trait S3: Send + Sync + 'static {
    /// Creates the client of a bucket. Nothing is contacted.
    ///
    /// # Errors
    /// Fails if the settings are invalid.
    fn open(&self, access: &BucketAccess) -> Result<Arc<dyn Bucket>, S3Error>;

    /// Writes the object of a signed URL.
    fn put(&self, url: String, data: Bytes) -> Reply<()>;

    /// Reads the object of a signed URL, or a range of it. Returns `None` only if the service says that it has no such key.
    fn get(&self, url: String, range: Option<Range<u64>>) -> Reply<Option<Bytes>>;
}

/// A client that has the credentials of one bucket. Keys are relative to the prefix in its URL.
pub trait Bucket: Send + Sync + 'static {
    /// Returns a URL that allows one kind of request for a few minutes.
    fn sign(&self, verb: Verb, key: String) -> Reply<String>;

    /// Lists the objects whose keys begin with `prefix`.
    fn list(&self, prefix: String, page: Option<String>) -> Reply<Page>;

    /// Deletes an object, unless it is already gone.
    fn delete(&self, key: String) -> Reply<()>;
}

/// The [`S3`] of a build without a client.
pub struct NoS3;

fn unsupported() -> S3Error {
    S3Error("this program has no S3 client; build it with the cargo feature `s3`".to_owned())
}

impl S3 for NoS3 {
    fn open(&self, _: &BucketAccess) -> Result<Arc<dyn Bucket>, S3Error> {
        Err(unsupported())
    }

    fn put(&self, _: String, _: Bytes) -> Reply<()> {
        Box::pin(std::future::ready(Err(unsupported())))
    }

    fn get(&self, _: String, _: Option<Range<u64>>) -> Reply<Option<Bytes>> {
        Box::pin(std::future::ready(Err(unsupported())))
    }
}

/// Limits the time of a request.
///
/// # Errors
/// Fails if the request does, or takes longer than `limit`.
pub async fn within<T>(limit: std::time::Duration, reply: Reply<T>) -> Result<T, S3Error> {
    let late = |_| S3Error(format!("no answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, reply).await.map_err(late)?
}

/// Writes an object with one signed URL, and reads it back with another.
///
/// # Errors
/// Fails if a request does, or the object has another content.
pub async fn write_and_read(s3: &dyn S3, put_url: String, get_url: String) -> Result<(), S3Error> {
    const LIMIT: std::time::Duration = std::time::Duration::from_secs(4);
    const CONTENT: Bytes = Bytes::from_static(b"This object shows that a Squall cluster can use the bucket.\n");

    within(LIMIT, s3.put(put_url, CONTENT)).await.map_err(|error| S3Error(format!("cannot write: {error}")))?;

    // Checkpoints are read in ranges.
    let read = within(LIMIT, s3.get(get_url, Some(5..11))).await;
    let read = read.map_err(|error| S3Error(format!("cannot read: {error}")))?;
    if read.as_deref() != CONTENT.get(5..11) {
        return Err(S3Error("a new object is missing, or has another content".to_owned()));
    }
    Ok(())
}
