//! The source and sink of files that are written whole and never change: S3 objects, and local files that are
//! partitioned or in Parquet.
//!
//! The `s3` and `file` connectors supply the storage, as an [`Origin`] and a [`Target`].

mod journal;
mod layout;
mod reading;
mod sink;
mod source;

use std::fs::File;

use bytes::Bytes;
pub use layout::{Partition, Period};
pub(crate) use sink::SinkSettings;
pub(crate) use source::{SourceFactory, check_decoding};
use squall::HealthReporter;

use crate::outage::Fault;

/// The most objects that a source reads, because the positions of a source must fit in 1 MiB.
pub(crate) const MAX_OBJECTS: usize = 4_000;

/// One version of an object.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub name: String,
    pub size: u64,
    /// A value that changes with the content, such as an ETag.
    pub version: Option<String>,
}

/// The objects that a source reads.
pub(crate) trait Origin: Clone + Send + Sync + 'static {
    /// Returns a copy with its own connections, which reports slow requests to `health`.
    fn reporting_to(&self, health: HealthReporter) -> Self;

    /// Returns the message for a bounded source that has nothing to read.
    fn no_match(&self) -> String;

    /// Returns `true` if an object with this name would be listed if it existed. It does no I/O.
    fn would_list(&self, name: &str) -> bool;

    /// Lists the objects. It may stop once it has more than [`MAX_OBJECTS`].
    async fn list(&self) -> Result<Vec<Object>, Fault>;

    /// Returns the content of an object, or `None` if it has been deleted or replaced.
    async fn open(&self, object: &Object) -> Result<Option<File>, Fault>;
}

/// The folder or prefix to which a sink writes. Names are relative to it. Every call can be repeated.
pub(crate) trait Target: Clone + Send + Sync + 'static {
    /// Returns a copy with its own connections, which reports slow requests to `health`.
    fn reporting_to(&self, health: HealthReporter) -> Self;

    /// Returns the path or URL, with a `/` at the end.
    fn location(&self) -> String;

    /// Returns a target with the same settings at another location.
    fn at(&self, location: &str) -> Self;

    /// Creates or replaces an object, atomically and durably.
    fn put(&self, name: &str, content: Bytes) -> impl Future<Output = Result<(), Fault>> + Send;

    fn get(&self, name: &str) -> impl Future<Output = Result<Bytes, Fault>> + Send;

    /// Returns the file names of the objects that are directly in `folder`.
    fn names(&self, folder: &str) -> impl Future<Output = Result<Vec<String>, Fault>> + Send;

    /// Deletes an object if it exists.
    fn delete(&self, name: &str) -> impl Future<Output = Result<(), Fault>> + Send;
}
