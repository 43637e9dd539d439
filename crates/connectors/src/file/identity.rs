//! Recognizes a file across renames and restarts, and tells it from a truncated or newer one.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use squall_formats::Cursor;
use xxhash_rust::xxh3::xxh3_64;

/// The number of leading bytes that are hashed.
const HEAD: usize = 1024;

/// A device and an inode.
pub(super) type Inode = (u64, u64);

pub(super) fn inode(metadata: &Metadata) -> Inode {
    (metadata.dev(), metadata.ino())
}

/// A position in one particular file. The default belongs to no file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub inode: Option<Inode>,
    /// The length and hash of the file's first bytes. They tell a reused inode from the original file.
    head: (usize, u64),
    /// The number of bytes that were read from the disk. A shorter file has been truncated.
    pub size: u64,
    pub cursor: Cursor,
    /// The start of the last record, if a bounded read found no line ending after it.
    #[serde(default)]
    pub unterminated: Option<Cursor>,
    /// Whether the source has found data in the file and has not reached its end since. Set only with checkpoints.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unread: bool,
}

impl Position {
    /// Returns the start of a file.
    pub fn start(metadata: &Metadata) -> Self {
        Self { inode: Some(inode(metadata)), head: (0, xxh3_64(&[])), ..Self::default() }
    }

    /// Returns this position in another file, which [`verify`](Self::verify) accepts if it is a copy of the original.
    pub fn in_copy(self, metadata: &Metadata) -> Self {
        Self { inode: Some(inode(metadata)), ..self }
    }

    /// Returns the position at an earlier `cursor` in the same file.
    pub fn at(self, cursor: Cursor) -> Self {
        Self { cursor, unterminated: None, ..self }
    }

    /// Returns `true` if the file still holds the bytes that were read, and extends the hash if the file has grown.
    pub fn verify(&mut self, file: &File, metadata: &Metadata) -> io::Result<bool> {
        let mut head = [0; HEAD];
        let length = file.read_at(&mut head, 0)?;
        let same = self.inode == Some(inode(metadata))
            && metadata.len() >= self.size
            && head[..length].get(..self.head.0).is_some_and(|head| xxh3_64(head) == self.head.1);
        if same {
            self.head = (length, xxh3_64(&head[..length]));
        }
        Ok(same)
    }
}

/// Returns the folder that contains `path`.
pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Finds a file that was at `path`, there or under another name in the same folder.
pub(super) fn locate(path: &Path, wanted: Inode) -> Option<PathBuf> {
    let is_wanted = |path: &PathBuf| fs::metadata(path).is_ok_and(|it| it.is_file() && inode(&it) == wanted);
    let sibling = || fs::read_dir(parent(path)).ok()?.flatten().map(|entry| entry.path()).find(is_wanted);
    Some(path.to_owned()).filter(is_wanted).or_else(sibling)
}
