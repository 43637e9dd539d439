//! Stores packages on this master's disk, each named by the SHA-256 of its content.
//!
//! An upload is written to `ID.part` and renamed once it is complete, verified and synced. A package found at startup
//! is verified again before it is first served.
//!
//! Invariants: a published file is complete; a package has one upload at a time; an interrupted upload can resume; a
//! full disk fails only the upload that filled it.

mod disk;
mod error;
mod files;
mod store;
#[cfg(test)]
mod tests;
mod transfer;

pub use disk::{BlobDisk, DiskFuture};
pub use error::BlobError;
pub use files::FileDisk;
pub use store::{BlobStore, StoredBlob};
pub use transfer::{Download, Upload};
