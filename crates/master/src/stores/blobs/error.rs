//! Errors from storing and reading packages.

use std::io::{self, ErrorKind};

use squall_types::cluster::BlobId;
use squall_types::{Code, Retry, codes};

use crate::config::Size;

/// What goes wrong with packages.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// The disk is full.
    #[error("not enough disk space on this master for package {}", .0.short())]
    NoRoom(BlobId, #[source] io::Error),
    /// The bytes aren't those that the name is the hash of.
    #[error("checksum mismatch for package {}: the upload has SHA-256 {found}", wanted.short())]
    Mismatch {
        /// The name.
        wanted: BlobId,
        /// The hash of what came.
        found: BlobId,
    },
    /// What is on the disk isn't what was put there.
    #[error("package {} is corrupt on this master's disk; the corrupt copy was removed", .0.short())]
    Damaged(BlobId),
    /// An upload starts elsewhere than where the last one stopped.
    #[error("the upload of package {} must resume at byte {received}, not {offset}", id.short())]
    Offset {
        /// Which package.
        id: BlobId,
        /// How much is there.
        received: u64,
        /// Where the upload would go on.
        offset: u64,
    },
    /// More came than was announced, or less.
    #[error("size mismatch for package {}: expected {announced} bytes, received {received}", id.short())]
    Length {
        /// Which package.
        id: BlobId,
        /// How much should have come.
        announced: u64,
        /// How much came.
        received: u64,
    },
    /// Somebody else is at it.
    #[error("package {} is already being uploaded", .0.short())]
    Busy(BlobId),
    /// It isn't here.
    #[error("package {} not found on this master", .0.short())]
    Missing(BlobId),
    /// It is larger than is taken.
    #[error("package {} is {size} bytes, over the limit of {limit}", id.short())]
    TooLarge {
        /// Which package.
        id: BlobId,
        /// How large it is.
        size: u64,
        /// The most that is taken.
        limit: Size,
    },
    /// The disk does something else than it should.
    #[error("disk I/O failed on this master")]
    Disk(#[source] io::Error),
}

impl BlobError {
    /// What an error of the disk means for this package.
    pub(super) fn of(id: BlobId, error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => Self::NoRoom(id, error),
            ErrorKind::NotFound => Self::Missing(id),
            _ => Self::Disk(error),
        }
    }

    /// The error's stable code.
    pub const fn code(&self) -> Code {
        match self {
            Self::NoRoom(..) => codes::BLOB_NO_ROOM,
            Self::Mismatch { .. } => codes::BLOB_MISMATCH,
            Self::Damaged(_) => codes::BLOB_DAMAGED,
            Self::Offset { .. } | Self::Length { .. } | Self::Busy(_) => codes::BLOB_OFFSET,
            Self::Missing(_) => codes::BLOB_MISSING,
            Self::TooLarge { .. } => codes::BLOB_TOO_LARGE,
            Self::Disk(_) => codes::BLOB_DISK,
        }
    }

    /// What to do next.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NoRoom(..) => "free space in that master's data_dir: kill unused topologies, or use a larger disk",
            Self::Mismatch { .. } => {
                "upload the package again; if the error repeats, check whether the file changes during the upload"
            }
            Self::Damaged(_) => "try again: this master fetches a new copy from another master; also check its disk",
            Self::Offset { .. } | Self::Length { .. } => {
                "query the number of bytes received and resume from there, or restart the upload"
            }
            Self::Busy(_) => "wait for the other upload, then try again",
            Self::Missing(_) => "list packages with `squall blobs`; unreferenced packages are deleted after an hour",
            Self::TooLarge { .. } => {
                "shrink the package (use a stripped release build), or raise limits.package on all masters"
            }
            Self::Disk(_) => "check the disk that holds data_dir, and the system log",
        }
    }

    /// Whether the same may work when tried again.
    pub const fn retry(&self) -> Retry {
        match self {
            Self::NoRoom(..)
            | Self::Mismatch { .. }
            | Self::Length { .. }
            | Self::TooLarge { .. }
            | Self::Disk(_)
            | Self::Offset { .. } => Retry::No,
            Self::Damaged(_) | Self::Busy(_) | Self::Missing(_) => Retry::Later,
        }
    }
}
