//! Recognizes a file across renames and restarts, and tells it from a truncated or newer one.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use squall_formats::Cursor;
use xxhash_rust::xxh3::xxh3_64;

/// The number of leading bytes, and of last read bytes, that are hashed.
pub(super) const HEAD: usize = 1024;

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
    /// The end and the hash of the last bytes that were read, if `head` does not cover them. They tell a copy of the
    /// file from another file with the same first lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tail: Option<(u64, u32)>,
    /// The number of bytes that were read from the disk. A shorter file has been truncated.
    pub size: u64,
    pub cursor: Cursor,
    /// The start of the last record, if the file ended without a line ending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unterminated: Option<Cursor>,
    /// Whether the source has found data in the file and has not reached its end since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unread: bool,
    /// Whether a writer has appended to the file while it was followed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_grown: bool,
}

impl Position {
    /// Returns the position of a path whose file has not been opened.
    pub fn unopened(has_unread: bool) -> Self {
        Self { has_unread, ..Self::default() }
    }

    /// Returns the start of a file.
    pub fn start(metadata: &Metadata) -> Self {
        Self { inode: Some(inode(metadata)), head: (0, xxh3_64(&[])), ..Self::default() }
    }

    /// Returns this position in another file, which [`verify`](Self::verify) accepts if it is a copy of the original.
    pub fn in_copy(self, metadata: &Metadata) -> Self {
        Self { inode: Some(inode(metadata)), ..self }
    }

    /// Returns the position before a chunk that ends here, and that was read from `before`.
    pub fn before_chunk(self, before: &Self) -> Self {
        Self { cursor: before.cursor, unterminated: before.unterminated, has_unread: true, ..self }
    }

    /// Returns `true` if the file still holds the bytes that were read, and extends the hashes if the file has grown.
    pub fn verify(&mut self, file: &File, metadata: &Metadata) -> io::Result<bool> {
        let mut head = [0; HEAD];
        let length = file.read_at(&mut head, 0)?;
        if self.inode != Some(inode(metadata)) || metadata.len() < self.size || !self.has_head(&head[..length]) {
            return Ok(false);
        }
        if let Some((end, hash)) = self.tail
            && hash_before(file, end)? != hash
        {
            return Ok(false);
        }
        self.head = (length, xxh3_64(&head[..length]));
        if self.size > HEAD as u64 && self.tail.is_none_or(|(end, _)| end != self.size) {
            self.tail = Some((self.size, hash_before(file, self.size)?));
        }
        Ok(true)
    }

    /// Returns `true` if `head`, the start of some content, has the first bytes of the file.
    pub fn has_head(&self, head: &[u8]) -> bool {
        head.get(..self.head.0).is_some_and(|head| xxh3_64(head) == self.head.1)
    }

    /// Returns `true` if `last`, the [`HEAD`] bytes of some content before `size`, are the last bytes that were read.
    pub fn has_tail(&self, last: &[u8]) -> bool {
        self.tail.is_none_or(|tail| tail == (self.size, xxh3_64(last) as u32))
    }

    /// Returns `true` if the file at `path` can be read, and has the bytes before this position.
    pub fn is_in(&self, path: &Path) -> bool {
        let verify = |file: File| {
            let metadata = file.metadata()?;
            self.in_copy(&metadata).verify(&file, &metadata)
        };
        path.is_file() && File::open(path).and_then(verify).unwrap_or(false)
    }

    /// Returns `true` if a file that failed [`verify`](Self::verify) may be an unfinished copy of the original.
    pub fn may_be_copied_to(&self, file: &File, metadata: &Metadata) -> io::Result<bool> {
        let mut head = [0; HEAD];
        let length = file.read_at(&mut head, 0)?;
        let has_head = head[..length].get(..self.head.0).is_none_or(|head| xxh3_64(head) == self.head.1);
        Ok(has_head && metadata.len() < self.size)
    }
}

fn hash_before(file: &File, end: u64) -> io::Result<u32> {
    let mut bytes = [0; HEAD];
    let length = file.read_at(&mut bytes, end.saturating_sub(HEAD as u64))?;
    Ok(xxh3_64(&bytes[..length]) as u32)
}

/// Returns the folder that contains `path`.
pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Finds renamed files. It reads each folder once, because many files of a large folder may be deleted together.
#[derive(Default)]
pub(super) struct Locator(RefCell<HashMap<PathBuf, HashMap<Inode, PathBuf>>>);

impl Locator {
    /// Finds a file that was at `path`, there or under another name in the same folder.
    ///
    /// The file must be older than this locator's first search, or it may be missed.
    pub fn locate(&self, path: &Path, wanted: Inode) -> Option<PathBuf> {
        let identify = |path: &Path| fs::metadata(path).ok().filter(Metadata::is_file).map(|it| inode(&it));
        if identify(path) == Some(wanted) {
            return Some(path.to_owned());
        }
        let read_folder = || {
            let paths = fs::read_dir(parent(path)).into_iter().flatten().flatten().map(|entry| entry.path());
            paths.filter_map(|path| Some((identify(&path)?, path))).collect()
        };
        let mut folders = self.0.borrow_mut();
        let files = folders.entry(parent(path).to_owned()).or_insert_with(read_folder);
        if identify(files.get(&wanted)?) != Some(wanted) {
            // The file has been renamed or deleted since the folder was read.
            *files = read_folder();
        }
        files.get(&wanted).cloned()
    }
}
