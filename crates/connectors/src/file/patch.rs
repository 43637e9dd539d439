//! Writes the bytes of a checkpoint to a file exactly once.
//!
//! A checkpoint holds the bytes and the offset at which they belong. They reach the file only after the checkpoint is
//! committed, so writing them again, even from a replaced process, changes nothing. This needs no lock, and a reader
//! never sees rows that are rolled back.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use squall::SinkError;

use super::output::io_error;
use crate::OUTPUT_AHEAD;

/// A large patch is written in pieces of this size, and the disk works on this many while the next one is copied.
const PIECE_BYTES: usize = if cfg!(test) { 2 } else { 8 << 20 };
const PIECES_IN_FLIGHT: u64 = 4;

/// Logs a warning.
pub(super) type Warn<'a> = &'a dyn Fn(&str);

/// Bytes that continue a file.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Patch {
    pub path: PathBuf,
    inode: u64,
    pub offset: u64,
    /// Shared, so that a clone is cheap. Release 0.2.0 stored a list of numbers, which this reads too.
    #[serde(serialize_with = "serialize_shared", deserialize_with = "deserialize_shared")]
    bytes: Arc<Vec<u8>>,
    /// Whether the file is in a folder of rolled files.
    pub is_segment: bool,
    /// Whether the bytes complete a file in a folder.
    pub is_last: bool,
    /// Whether another patch of the same checkpoint follows. Only a commit can tell, so this is not stored.
    #[serde(skip)]
    pub has_successor: bool,
}

fn serialize_shared<S: Serializer>(bytes: &Arc<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

fn deserialize_shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<Vec<u8>>, D::Error> {
    serde_bytes::deserialize(deserializer).map(Arc::new)
}

impl Patch {
    /// Creates the patch that appends `rows` to a file whose earlier patches are all applied. A device or a pipe has no
    /// length, so it gets no header. `rows` is emptied only on success.
    pub fn new(path: &Path, file: &File, header: &[u8], rows: &mut Vec<u8>) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let offset = metadata.len();
        let prefix = match offset {
            _ if !metadata.is_file() => &[],
            0 => header,
            _ if rows.is_empty() || has_at(file, offset - 1, b"\n")? => &[],
            _ => &b"\n"[..],
        };
        // The next checkpoint's rows are likely to need about as much room, and growing would copy them.
        let next = Vec::with_capacity(rows.len() + rows.len() / 2);
        let mut bytes = std::mem::replace(rows, next);
        if !prefix.is_empty() {
            bytes.splice(..0, prefix.iter().copied());
        }
        Ok(Self {
            path: path.to_owned(),
            inode: metadata.ino(),
            offset,
            bytes: Arc::new(bytes),
            is_segment: false,
            is_last: false,
            has_successor: false,
        })
    }

    /// Returns the patch that appends `rows` after this one, which need not be applied yet.
    pub fn followed_by(&self, rows: &[u8]) -> Self {
        Self { path: self.path.clone(), offset: self.end(), bytes: Arc::new(rows.into()), ..*self }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the file's length after the patch.
    pub fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    /// Applies the patch to a single file that the sink does not have open.
    ///
    /// A file that is missing or has been replaced is left alone: it was moved away after it was written.
    pub fn apply_elsewhere(&self, warn: Warn<'_>) -> Result<(), SinkError> {
        let io = |error| io_error(&self.path, &error);
        let Some(file) = open_existing(&self.path).map_err(io)? else { return Ok(()) };
        if file.metadata().map_err(io)?.ino() == self.inode { self.apply(&file, warn) } else { Ok(()) }
    }

    /// Fails if the file that the patch was made for continues after it.
    pub fn check_end(&self, file: &Metadata) -> Result<(), SinkError> {
        if !file.is_file() || file.ino() != self.inode || file.len() <= self.end() {
            return Ok(());
        }
        Err(SinkError::fatal(format!(
            "{} has {} bytes, but the checkpoint ends at byte {}, so rows could be written twice; see \
             `squall explain {OUTPUT_AHEAD}`",
            self.path.display(),
            file.len(),
            self.end()
        )))
    }

    /// Writes and syncs the bytes. `file` must not be in append mode.
    pub fn apply(&self, mut file: &File, warn: Warn<'_>) -> Result<(), SinkError> {
        let io = |error| io_error(&self.path, &error);
        let metadata = file.metadata().map_err(io)?;
        if !metadata.is_file() {
            return io::Write::write_all(&mut file, &self.bytes).map_err(io);
        }
        let (length, size) = (metadata.len(), self.bytes.len() as u64);
        let present = length.saturating_sub(self.offset).min(size) as usize;
        if length >= self.offset && was_begun_at(file, self.offset, &self.bytes[..present]).map_err(io)? {
            if !self.has_successor {
                self.check_end(&metadata)?;
            }
            // Bytes that are present are written too, because after a failed sync they may only be in the page cache.
            write_at(file, &self.bytes, self.offset).map_err(io)?;
        } else if length < size || !has_at(file, length - size, &self.bytes).map_err(io)? {
            let path = self.path.display();
            warn(&format!("{path} was truncated or replaced; appending the rows of the last checkpoint"));
            write_at(file, &self.bytes, length).map_err(io)?;
        }
        if size > 0 { file.sync_data().map_err(io) } else { Ok(()) }
    }
}

/// Writes bytes that the caller will sync.
fn write_at(file: &File, bytes: &[u8], start: u64) -> io::Result<()> {
    let mut end = start;
    for piece in bytes.chunks(PIECE_BYTES) {
        if end > start {
            start_writeback(file, end.saturating_sub(PIECES_IN_FLIGHT * PIECE_BYTES as u64).max(start)..end);
        }
        file.write_all_at(piece, end)?;
        end += piece.len() as u64;
    }
    Ok(())
}

/// Starts to write the dirty pages of a range to the disk, and frees its clean ones. It is only a hint: the next sync
/// reports a failed writeback.
fn start_writeback(file: &File, range: Range<u64>) {
    let length = NonZeroU64::new(range.end - range.start);
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, range.start, length, rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = (file, length);
}

/// Opens a file for patches. Returns `None` if it does not exist.
pub(super) fn open_existing(path: &Path) -> io::Result<Option<File>> {
    match File::options().read(true).write(true).open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Returns `true` if the file holds `expected` at `offset`.
fn has_at(file: &File, offset: u64, expected: &[u8]) -> io::Result<bool> {
    let mut found = vec![0; expected.len()];
    file.read_exact_at(&mut found, offset)?;
    Ok(found == expected)
}

/// Like [`has_at`], but also accepts zeros, which a power cut can leave in place of bytes that were not synced.
fn was_begun_at(file: &File, offset: u64, expected: &[u8]) -> io::Result<bool> {
    let mut found = vec![0; expected.len()];
    file.read_exact_at(&mut found, offset)?;
    Ok(found.iter().zip(expected).all(|(found, expected)| found == expected || *found == 0))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::fs;

    use super::*;

    #[test]
    fn a_patch_gives_the_same_file_from_any_point_of_a_crash() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "head\nold").unwrap();
        let patch = Patch::new(file.path(), file.as_file(), b"head\n", &mut b"a\nb\n".to_vec()).unwrap();
        let whole = "head\nold\na\nb\n";
        for written in "head\nold".len()..=whole.len() {
            fs::write(file.path(), &whole[..written]).unwrap();
            patch.apply(file.as_file(), &|warning| panic!("{warning}")).unwrap();
            assert_eq!(fs::read_to_string(file.path()).unwrap(), whole);
        }

        fs::write(file.path(), format!("{whole}later\n")).unwrap();
        let error = patch.apply(file.as_file(), &|_| {}).unwrap_err();
        assert!(error.is_fatal() && error.to_string().contains("SQ9011"), "{error}");
        assert!(fs::read_to_string(file.path()).unwrap().ends_with("later\n"));
    }

    #[test]
    fn a_patch_that_stores_a_list_of_numbers_is_read() {
        let old = b"\x01\x86\xa4path\xa1f\xa5inode\x01\xa6offset\x02\xa5bytes\x93\x61\xcc\xc8\x0a\
                    \xaais_segment\xc2\xa7is_last\xc2";
        let patch: Patch = squall::decode_value(old).unwrap();
        assert_eq!(*patch.bytes, [97, 200, 10]);
    }

    #[test]
    fn a_patch_replaces_the_zeros_that_a_power_cut_left() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "old\n").unwrap();
        let patch = Patch::new(file.path(), file.as_file(), b"", &mut b"a\nb\n".to_vec()).unwrap();
        fs::write(file.path(), "old\na\n\0\0").unwrap();
        patch.apply(file.as_file(), &|warning| panic!("{warning}")).unwrap();
        assert_eq!(fs::read_to_string(file.path()).unwrap(), "old\na\nb\n");
    }

    #[test]
    fn a_truncated_file_gets_the_rows_once_and_no_hole() {
        let (file, warnings) = (tempfile::NamedTempFile::new().unwrap(), Cell::new(0));
        fs::write(file.path(), "a long old line\n").unwrap();
        let patch = Patch::new(file.path(), file.as_file(), b"", &mut b"a\n".to_vec()).unwrap();
        fs::write(file.path(), "").unwrap();
        for _ in 0..2 {
            patch.apply(file.as_file(), &|_| warnings.set(warnings.get() + 1)).unwrap();
        }
        assert_eq!((fs::read_to_string(file.path()).unwrap().as_str(), warnings.get()), ("a\n", 1));
    }
}
