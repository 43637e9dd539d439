//! Recognizes an object that is a longer copy of an earlier version, so that only its new records are read.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall_formats::{Cursor, Decoder, Reader, Step};
use xxhash_rust::xxh3::Xxh3;

/// Identifies the content of one version of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub size: u64,
    hash: u64,
}

impl Fingerprint {
    /// Returns the fingerprint of at most the first `size` bytes of a file.
    pub fn of(file: &File, size: u64) -> io::Result<Self> {
        let (mut hasher, mut buffer, mut done) = (Xxh3::new(), vec![0; size.min(64 << 10) as usize], 0);
        loop {
            let wanted = (size - done).min(buffer.len() as u64) as usize;
            let count = file.read_at(&mut buffer[..wanted], done)?;
            if count == 0 {
                return Ok(Self { size: done, hash: hasher.digest() });
            }
            hasher.update(&buffer[..count]);
            done += count as u64;
        }
    }

    /// Returns `true` if `file` starts with this content.
    pub fn is_prefix_of(self, file: &File) -> bool {
        Self::of(file, self.size).is_ok_and(|found| found == self)
    }
}

/// The versions that have been opened, by object name.
#[derive(Default)]
pub(super) struct Versions(HashMap<String, Vec<Fingerprint>>);

impl Versions {
    pub fn add(&mut self, name: &str, version: Fingerprint) {
        self.0.entry(name.to_owned()).or_default().push(version);
    }

    /// Records a new version. Returns the size of the longest earlier one with which it starts, or 0.
    pub fn replace(&mut self, name: &str, version: Fingerprint, file: &File) -> u64 {
        let mut earlier = self.0.insert(name.to_owned(), vec![version]).unwrap_or_default();
        earlier.sort_unstable_by_key(|it| it.size);
        earlier.into_iter().rfind(|it| it.is_prefix_of(file)).map_or(0, |it| it.size)
    }

    /// Forgets deleted objects once they are the majority. `listed` is the number of existing ones.
    pub fn prune(&mut self, listed: usize, is_listed: impl Fn(&str) -> bool) {
        if self.0.len() > 2 * listed + 1_000 {
            self.0.retain(|name, _| is_listed(name));
        }
    }
}

/// Returns a reader that passes over the records in the first `skipped` bytes of `file`.
pub(super) fn read_after(mut file: Arc<File>, name: &str, decoder: &Decoder, skipped: u64) -> io::Result<Reader> {
    let (mut end, mut unterminated) = (Cursor::default(), None);
    if skipped > 0 {
        let mut earlier = Reader::new(file.clone().take(skipped), name, decoder);
        // An error is where the earlier version was cut off, and so where its reading has stopped.
        while let Ok(Step::Chunk(chunk)) = earlier.next(false) {
            (end, unterminated) = (chunk.end(), chunk.unterminated());
        }
        file.rewind()?;
    }
    Ok(match unterminated {
        // A last record without a line ending may have been half written, so it is read again if it has grown.
        Some(start) => Reader::resume(file, name, decoder, start).unless_returned(end),
        None => Reader::resume(file, name, decoder, end),
    })
}
