//! Durable storage for small values, such as the positions of sources.
//!
//! A store holds *cells*: named byte strings with a version, changed by compare-and-swap. A local run uses a
//! [`DirectoryStore`]. In a cluster, the masters keep the cells.

mod directory;
mod memory;

use std::future::Future;
use std::pin::Pin;

pub use bytes::Bytes;
pub use directory::DirectoryStore;
pub use memory::MemoryStore;

/// The maximum size of a cell's value.
pub const MAX_CELL_BYTES: usize = 1 << 20;

/// The result of a store operation.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// A set of cells that belongs to one topology.
///
/// The futures are polled on a tokio runtime and must not block. The caller may drop them, in which case a swap may or
/// may not take effect.
pub trait Store: Send + Sync + 'static {
    /// Returns the cell with this key, or `None` if it has never been written.
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>>;

    /// Durably replaces the cell's value if its version is `expected`. `None` expects that the cell does not exist.
    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap>;
}

/// A stored value and its version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cell {
    /// A number that increases with every swap.
    pub version: u64,
    /// The stored bytes.
    pub value: Bytes,
}

impl Cell {
    /// Creates a cell.
    pub fn new(version: u64, value: Bytes) -> Self {
        Self { version, value }
    }
}

/// The outcome of [`Store::swap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Swap {
    /// The value is durable and has this version.
    Stored(u64),
    /// The cell has a different version and was not changed.
    Conflict,
}

/// A store operation failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    message: String,
    permanent: bool,
}

impl StoreError {
    /// Creates an error for a condition that may pass, such as a lost quorum or a full disk.
    pub fn unavailable(message: impl ToString) -> Self {
        Self { message: message.to_string(), permanent: false }
    }

    /// Creates an error that retrying cannot fix, such as a damaged cell.
    pub fn permanent(message: impl ToString) -> Self {
        Self { message: message.to_string(), permanent: true }
    }

    /// Returns `true` if retrying cannot help.
    pub fn is_permanent(&self) -> bool {
        self.permanent
    }
}
