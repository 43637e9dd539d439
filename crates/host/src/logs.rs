//! Rotates the slot's log files. The slot does this itself, because the daemon may be down. An index next
//! to each file records its length over time, so lines can be found by time whatever their format.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use squall_proto::slot;

/// If a log has grown by less than 1/8,192 of its size limit, an index entry is added at most once in this interval.
const SELDOM: Duration = Duration::from_secs(10);
const SHARES: u64 = 8_192;
/// Once an index has this many entries, another is added only if the log has grown.
const MAX_ENTRIES: u32 = 16_384;

/// Redirects one of the process's descriptors to a file.
type Take = fn(&File) -> rustix::io::Result<()>;

/// A slot's logs.
#[derive(Debug)]
pub(super) struct Logs {
    folder: PathBuf,
    /// The size limit of each file.
    pub bytes: u64,
    /// The number of rotated files to keep for each.
    pub files: u32,
    out: LastIndexEntry,
    err: LastIndexEntry,
    public: LastIndexEntry,
}

/// The last entry in a file's index.
#[derive(Debug, Default)]
struct LastIndexEntry {
    length: u64,
    count: u32,
    at: Option<Instant>,
}

impl Logs {
    pub(super) fn of(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            bytes: 0,
            files: 0,
            out: LastIndexEntry::default(),
            err: LastIndexEntry::default(),
            public: LastIndexEntry::default(),
        }
    }

    /// Rotates the files that are too large, and indexes their lengths at the wall-clock time `now_ms`.
    pub(super) fn maintain(&mut self, now_ms: u64) {
        let (bytes, files) = (self.bytes, self.files);
        let out: Take = |file| rustix::stdio::dup2_stdout(file);
        let err: Take = |file| rustix::stdio::dup2_stderr(file);
        // No descriptor keeps the public log open.
        let public: Take = |_| Ok(());
        let streams = [
            (slot::STDOUT, &mut self.out, out),
            (slot::STDERR, &mut self.err, err),
            (slot::PUBLIC_LOG, &mut self.public, public),
        ];
        for (name, moments, take) in streams {
            let path = self.folder.join(name);
            let Ok(length) = std::fs::metadata(&path).map(|it| it.len()) else { continue };
            // On a full disk the entry is skipped, and lines are found by earlier entries.
            let _ = moments.note(&path, length, now_ms, bytes / SHARES);
            if bytes > 0 && length > bytes {
                *moments = LastIndexEntry::default();
                if let Err(error) = rotate_now(&path, files, take) {
                    tracing::warn!(error = error.to_string(), "{name} can't be rotated");
                }
            }
        }
    }
}

impl LastIndexEntry {
    fn note(&mut self, log: &Path, length: u64, now_ms: u64, share: u64) -> io::Result<()> {
        let grown = length.saturating_sub(self.length);
        let late = self.count < MAX_ENTRIES && self.at.is_none_or(|at| at.elapsed() >= SELDOM);
        if grown == 0 || (grown < share && !late) {
            return Ok(());
        }
        let mut record = now_ms.to_le_bytes().to_vec();
        record.extend(length.to_le_bytes());
        File::options().create(true).append(true).open(slot::times_of(log))?.write_all(&record)?;
        (self.length, self.count, self.at) = (length, self.count + 1, Some(Instant::now()));
        Ok(())
    }
}

fn rotate_now(path: &Path, kept: u32, take: Take) -> io::Result<()> {
    rotate(path, kept)?;
    Ok(take(&File::options().create(true).append(true).open(path)?)?)
}

/// Executes the steps of a [rotation](slot::rotation).
fn rotate(log: &Path, kept: u32) -> io::Result<()> {
    for (from, to) in slot::rotation(log, kept) {
        let done = to.map_or_else(|| std::fs::remove_file(&from), |to| std::fs::rename(&from, to));
        done.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_records_growth_and_rarely_records_small_growth() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut moments) = (dir.path().join("log"), LastIndexEntry::default());
        for (now, length) in [(1, 0), (2, 5), (3, 6), (4, 5 + 10), (5, 5 + 10)] {
            moments.note(&path, length, now, 10).unwrap();
        }
        let bytes = std::fs::read(slot::times_of(&path)).unwrap();
        let numbers: Vec<_> = bytes.chunks(8).map(|it| u64::from_le_bytes(it.try_into().unwrap())).collect();
        assert_eq!(numbers, [2, 5, 4, 15]);
    }
}
