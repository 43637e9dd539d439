//! The disk interface of the package store.

use std::future::Future;
use std::io;
use std::pin::Pin;

use bytes::Bytes;

/// The result of an asynchronous disk operation.
pub type DiskFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// A directory of files. The simulation's implementation loses unsynced data in a crash.
///
/// A change whose future is dropped takes effect either before the next change or never.
pub trait BlobDisk: Send + Sync + 'static {
    /// Lists all files with their sizes.
    fn list(&self) -> DiskFuture<'_, Vec<(String, u64)>>;

    /// Truncates a file to `offset` and appends `data`. Creates the file if necessary.
    fn write(&self, name: String, offset: u64, data: Bytes) -> DiskFuture<'_, ()>;

    /// Reads `length` bytes from `offset`, or fewer at the end of the file.
    fn read(&self, name: String, offset: u64, length: usize) -> DiskFuture<'_, Bytes>;

    /// Renames a file durably: its content is synced before the rename, and the rename before this returns.
    fn publish(&self, from: String, to: String) -> DiskFuture<'_, ()>;

    /// Removes a file, if it exists.
    fn remove(&self, name: String) -> DiskFuture<'_, ()>;
}
