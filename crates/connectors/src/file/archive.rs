//! Recognizes a compressed file as the archive of a plain one, so that a rotation repeats no record.
//!
//! Names and inodes say nothing about the origin of an archive, so its content is compared in the way that
//! [`Position::verify`] compares a copy: by its first bytes and by the last bytes that were read.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use squall_formats::{Cursor, Decoder, Reader, Step, decompress, is_compressed};

use super::identity::{HEAD, Position};

/// The number of earlier files that are remembered.
const MAX_ORIGINALS: usize = 4_096;
/// An archive that cannot be read to its end counts as damaged once its length has not changed for this long.
const UNFINISHED: Duration = Duration::from_secs(5);

/// The last positions in the files that the source no longer reads.
#[derive(Default)]
pub(super) struct Originals(VecDeque<Position>);

impl Originals {
    pub fn add(&mut self, position: Position) {
        if position.cursor == Cursor::default() {
            return;
        }
        if self.0.len() == MAX_ORIGINALS {
            self.0.pop_front();
        }
        self.0.push_back(position);
    }

    pub fn iter(&self) -> impl Iterator<Item = Position> {
        self.0.iter().copied()
    }
}

/// The files of which an archive may be a copy.
#[derive(Default)]
pub(super) struct Candidates {
    /// The source has read each file up to its position.
    pub positions: Vec<Position>,
    /// The source will read these to their ends.
    pub files: Vec<Arc<File>>,
}

/// The progress in comparing a file with the [`Candidates`].
#[derive(Clone, Copy, Default)]
pub(super) enum Comparison {
    #[default]
    Pending,
    /// The file is an incomplete archive. It has had this length since this time.
    Unfinished(u64, Instant),
    Done,
}

impl Comparison {
    /// Returns the state after an attempt has found that the archive is incomplete, or `None` if it is damaged.
    pub fn after_failure(self, length: u64, now: Instant) -> Option<Self> {
        match self {
            Self::Unfinished(known, since) if known == length => {
                (now.duration_since(since) < UNFINISHED).then_some(self)
            }
            _ => Some(Self::Unfinished(length, now)),
        }
    }
}

/// The records at the start of an archive that the source reads elsewhere.
pub(super) struct Overlap {
    pub end: Cursor,
    /// The start of the last record, if it has no line ending.
    pub unterminated: Option<Cursor>,
}

/// Returns `true` if a file starts like an archive.
pub(super) fn is_archive(file: &File) -> io::Result<bool> {
    let mut mark = [0; 4];
    let length = file.read_at(&mut mark, 0)?;
    Ok(is_compressed(&mark[..length]))
}

/// Compares an archive with the files that `candidates` returns for the start of its content. Moves the file's offset.
///
/// # Errors
/// Fails if the archive is incomplete or damaged.
pub(super) fn overlap(
    mut archive: Arc<File>,
    name: &str,
    decoder: &Decoder,
    candidates: impl FnOnce(&[u8]) -> Candidates,
) -> io::Result<Option<Overlap>> {
    archive.rewind()?;
    let mut content = decompress(archive.clone());
    let mut head = Vec::new();
    content.by_ref().take(HEAD as u64).read_to_end(&mut head)?;

    let Candidates { mut positions, mut files } = candidates(&head);
    positions.retain(|position| position.cursor != Cursor::default() && position.has_head(&head));
    files.retain(|file| has_at(file, 0, &head));
    if positions.is_empty() && files.is_empty() {
        return Ok(None);
    }

    let mut scan = Scan { content: head.as_slice().chain(content), offset: 0, last: Vec::new() };
    positions.sort_by_key(|position| (position.size, position.cursor.offset));
    let mut furthest = None;
    for position in positions {
        scan.advance(position.size)?;
        if scan.offset == position.size && position.has_tail(&scan.last) {
            furthest = Some(Overlap { end: position.cursor, unterminated: position.unterminated });
        }
    }

    scan.advance(u64::MAX)?;
    if !files.iter().any(|file| has_at(file, scan.offset - scan.last.len() as u64, &scan.last)) {
        return Ok(furthest);
    }

    // The original has all of the content, and its own path reads it or reports its loss.
    archive.rewind()?;
    let mut reader = Reader::new(archive, name, decoder);
    let mut whole = None;
    while let Step::Chunk(chunk) = reader.next(false).map_err(io::Error::other)? {
        whole = Some(Overlap { end: chunk.end(), unterminated: chunk.unterminated() });
    }
    Ok(whole)
}

fn has_at(file: &File, offset: u64, expected: &[u8]) -> bool {
    let mut found = vec![0; expected.len()];
    file.read_exact_at(&mut found, offset).is_ok() && found == expected
}

/// One pass over the content of an archive.
struct Scan<R> {
    content: R,
    offset: u64,
    /// Up to [`HEAD`] bytes before `offset`.
    last: Vec<u8>,
}

impl<R: Read> Scan<R> {
    /// Moves to `target`, or to the end of the content if that comes first.
    fn advance(&mut self, target: u64) -> io::Result<()> {
        while self.offset < target {
            let wanted = (target - self.offset).min(256 << 10);
            let count = self.content.by_ref().take(wanted).read_to_end(&mut self.last)?;
            if count == 0 {
                break;
            }

            self.offset += count as u64;
            self.last.drain(..self.last.len().saturating_sub(HEAD));
        }
        Ok(())
    }
}
