//! Reads a slot's stdout or stderr log line by line, across rotated files.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use squall_proto::slot;
use squall_proto::v1::LogMark;

use super::open;

const CHUNK_BYTES: usize = 64 << 10;
/// Longer lines are truncated.
const MAX_LINE_BYTES: usize = 64 << 10;
/// The maximum number of bytes read from a log's timestamp index.
const MAX_INDEX_BYTES: u64 = 4 << 20;
/// The maximum number of rotated files to look for.
const MAX_FILES: u32 = 1_000;

/// A cursor in a log.
pub(super) struct Reader {
    log: PathBuf,
    at: Option<OpenFile>,
    /// The incomplete last line.
    rest: Vec<u8>,
    /// Whether the remainder of a truncated line is being skipped.
    skipping: bool,
    from: Start,
    /// The position after the last complete line.
    mark: Option<LogMark>,
}

/// The position at which reading starts.
#[derive(Clone, Copy)]
enum Start {
    /// Start at the first output written since this Unix time in milliseconds.
    Since(u64),
    /// Start at an earlier reader's position.
    Mark(LogMark),
}

struct OpenFile {
    file: File,
    inode: u64,
    offset: u64,
}

impl OpenFile {
    fn mark(&self) -> LogMark {
        LogMark { file: self.inode, offset: self.offset }
    }
}

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Read {
    Lines(Vec<String>),
    /// The reader has reached the current end of the log.
    End,
}

impl Reader {
    /// Creates a reader that starts at the oldest file and skips output written before `since_ms`.
    pub(super) fn new(log: PathBuf, since_ms: u64) -> Self {
        Self::from(log, Start::Since(since_ms))
    }

    /// Creates a reader that resumes at `mark`, or at the oldest file if the marked file is gone.
    pub(super) fn after(log: PathBuf, mark: LogMark) -> Self {
        Self::from(log, Start::Mark(mark))
    }

    fn from(log: PathBuf, from: Start) -> Self {
        Self { log, at: None, rest: Vec::new(), skipping: false, from, mark: None }
    }

    /// Creates a reader that returns only new output.
    pub(super) fn at_end(log: PathBuf) -> Self {
        let at = open(&log).ok().and_then(|mut file| {
            let offset = file.seek(SeekFrom::End(0)).ok()?;
            Some(OpenFile { inode: file.metadata().ok()?.ino(), file, offset })
        });
        Self { mark: at.as_ref().map(OpenFile::mark), at, ..Self::new(log, 0) }
    }

    /// Returns the position from which another reader can resume without missing or repeating a line.
    pub(super) const fn mark(&self) -> Option<LogMark> {
        self.mark
    }

    /// Returns the inode of the file that is open.
    pub(super) fn inode(&self) -> Option<u64> {
        self.at.as_ref().map(|at| at.inode)
    }

    /// Reads the next lines.
    pub(super) fn read(&mut self) -> io::Result<Read> {
        loop {
            let Some(at) = &mut self.at else {
                let Some(at) = self.next_file(None)? else { return Ok(Read::End) };
                self.mark = Some(at.mark());
                self.at = Some(at);
                continue;
            };
            let mut chunk = vec![0; CHUNK_BYTES];
            let read = at.file.read(&mut chunk)?;
            if read > 0 {
                if let Some(end) = chunk[..read].iter().rposition(|byte| *byte == b'\n') {
                    self.mark = Some(LogMark { offset: at.offset + end as u64 + 1, ..at.mark() });
                }
                at.offset += read as u64;
                let lines = self.split_lines(&chunk[..read]);
                if !lines.is_empty() {
                    return Ok(Read::Lines(lines));
                }
                continue;
            }
            let inode = at.inode;
            match self.next_file(Some(inode))? {
                Some(next) => self.at = Some(next),
                None => return Ok(Read::End),
            }
        }
    }

    /// Takes the text after the last newline.
    pub(super) fn rest(&mut self) -> Option<String> {
        let rest = std::mem::take(&mut self.rest);
        (!rest.is_empty()).then(|| String::from_utf8_lossy(&rest).into_owned())
    }

    fn split_lines(&mut self, bytes: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (text, ended) = part.strip_suffix(b"\n").map_or((part, false), |text| (text, true));
            let room = MAX_LINE_BYTES - self.rest.len();
            if !self.skipping {
                self.rest.extend_from_slice(&text[..text.len().min(room)]);
                self.skipping = text.len() > room;
            }
            if ended {
                let cut = if std::mem::take(&mut self.skipping) { " … (cut)" } else { "" };
                let line = std::mem::take(&mut self.rest);
                let line = line.strip_suffix(b"\r").unwrap_or(&line);
                lines.push(format!("{}{cut}", String::from_utf8_lossy(line)));
            }
        }
        lines
    }

    /// Opens the file that follows inode `after`, or the oldest file if `after` is `None` or has been deleted.
    fn next_file(&self, after: Option<u64>) -> io::Result<Option<OpenFile>> {
        let newest_first: Vec<_> = std::iter::once(self.log.clone())
            .chain((1..=MAX_FILES).map(|number| slot::earlier(&self.log, number)))
            .map_while(|path| open(&path).ok().map(|file| (path, file)))
            .map(|(path, file)| {
                file.metadata().map(|it| (path, it.len(), OpenFile { inode: it.ino(), file, offset: 0 }))
            })
            .collect::<Result<_, _>>()?;
        let mut oldest_first = newest_first.into_iter().rev().collect::<Vec<_>>();
        if let Some(index) = after.and_then(|inode| oldest_first.iter().position(|(_, _, at)| at.inode == inode)) {
            oldest_first.drain(..=index);
        }
        if let (None, Start::Mark(mark)) = (after, self.from) {
            let is_marked =
                |(_, length, at): &(PathBuf, u64, OpenFile)| at.inode == mark.file && *length >= mark.offset;
            oldest_first.drain(..oldest_first.iter().position(is_marked).unwrap_or(0));
        }
        let Some((path, length, mut at)) = oldest_first.into_iter().next() else { return Ok(None) };
        at.offset = match self.from {
            // The index lacks the last lines of a file that was rotated, or whose process has ended.
            Start::Since(since_ms) if is_older(&at.file, since_ms) => length,
            Start::Since(since_ms) => written_before(&path, since_ms),
            // Check the length too, because a later file may reuse the inode of a deleted one.
            Start::Mark(mark) if after.is_none() && at.inode == mark.file && length >= mark.offset => mark.offset,
            Start::Mark(_) => 0,
        };
        at.file.seek(SeekFrom::Start(at.offset))?;
        Ok(Some(at))
    }
}

/// Returns `true` if a file was last written before `since_ms`.
fn is_older(file: &File, since_ms: u64) -> bool {
    let modified = file.metadata().and_then(|it| it.modified()).ok();
    let modified = modified.and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    modified.is_some_and(|it| it < Duration::from_millis(since_ms))
}

/// Returns the last length that the timestamp index recorded for a log before `since_ms`.
fn written_before(log: &Path, since_ms: u64) -> u64 {
    let read = || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        open(&slot::times_of(log))?.take(MAX_INDEX_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let number = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_le_bytes);
    let bytes = if since_ms > 0 { read().unwrap_or_default() } else { Vec::new() };
    let timestamps = bytes.as_chunks::<16>().0.iter().map(|it| (number(&it[..8]), number(&it[8..])));
    timestamps.take_while(|(at, _)| *at < since_ms).last().map_or(0, |(_, length)| length)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn lines(reader: &mut Reader) -> Vec<String> {
        let mut all = Vec::new();
        while let Read::Lines(lines) = reader.read().unwrap() {
            all.extend(lines);
        }
        all
    }

    fn add(path: &Path, text: &str) {
        File::options().create(true).append(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
    }

    #[test]
    fn reads_from_the_oldest_file_across_rotations() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        add(&slot::earlier(&log, 2), "1\n2\n");
        add(&slot::earlier(&log, 1), "3\n");
        add(&log, "4\nha");
        let mut reader = Reader::new(log.clone(), 0);
        assert_eq!(lines(&mut reader), ["1", "2", "3", "4"]);
        add(&log, "lf\n");
        for number in [2, 1] {
            std::fs::rename(slot::earlier(&log, number), slot::earlier(&log, number + 1)).unwrap();
        }
        std::fs::rename(&log, slot::earlier(&log, 1)).unwrap();
        add(&log, "5\nend");
        assert_eq!(lines(&mut reader), ["half", "5"]);
        assert_eq!((reader.rest(), reader.rest()), (Some("end".to_owned()), None));
    }

    #[test]
    fn skips_output_before_the_start_time() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        add(&log, "aa\nbb\ncc\n");
        let mut timestamps = Vec::new();
        for number in [1_000_u64, 3, 2_000, 6, 3_000, 9] {
            timestamps.extend(number.to_le_bytes());
        }
        std::fs::write(slot::times_of(&log), timestamps).unwrap();
        for (since, found) in
            [(0, vec!["aa", "bb", "cc"]), (1_000, vec!["aa", "bb", "cc"]), (1_001, vec!["bb", "cc"]), (9_000, vec![])]
        {
            assert_eq!(lines(&mut Reader::new(log.clone(), since)), found, "{since}");
        }
    }

    #[test]
    fn skips_old_lines_that_the_index_does_not_cover() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        add(&log, "old\n");
        File::open(&log).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(5)).unwrap();
        assert_eq!(lines(&mut Reader::new(log.clone(), 5_000)), ["old"]);

        let mut reader = Reader::new(log.clone(), 5_001);
        assert_eq!(lines(&mut reader), [""; 0]);

        add(&log, "new\n");
        assert_eq!(lines(&mut reader), ["new"]);
    }

    #[test]
    fn a_reader_at_the_end_returns_only_new_lines() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        add(&log, "old\n");
        let mut reader = Reader::at_end(log.clone());
        assert_eq!(lines(&mut reader), [""; 0]);
        add(&log, "new\n");
        assert_eq!(lines(&mut reader), ["new"]);
    }

    #[test]
    fn resumes_from_a_mark_across_rotations() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        add(&slot::earlier(&log, 1), "1\n");
        add(&log, "2\nha");
        let mut reader = Reader::new(log.clone(), 0);
        assert_eq!(lines(&mut reader), ["1", "2"]);
        let mark = reader.mark().unwrap();
        add(&log, "lf\n");
        super::super::rotate(&log, 4).unwrap();
        add(&log, "3\n");
        let mut next = Reader::after(log.clone(), mark);
        assert_eq!(lines(&mut next), ["half", "3"]);
        assert_eq!(lines(&mut Reader::after(log.clone(), next.mark().unwrap())), [""; 0]);
        // The marked file was deleted, or its inode was reused.
        for gone in [LogMark { file: 0, offset: 3 }, LogMark { offset: 1_000, ..mark }] {
            assert_eq!(lines(&mut Reader::after(log.clone(), gone)), ["1", "2", "half", "3"]);
        }
    }

    #[test]
    fn a_file_that_reuses_the_marked_inode_is_read_in_full() {
        let dir = tempfile::tempdir().unwrap();
        let (log, later) = (dir.path().join("log"), dir.path().join("later"));
        add(&log, "1\n");
        add(&later, "2\n3\n");
        let mut reader = Reader::after(log.clone(), LogMark { file: later.metadata().unwrap().ino(), offset: 2 });
        assert_eq!(lines(&mut reader), ["1"]);
        std::fs::rename(&log, slot::earlier(&log, 1)).unwrap();
        std::fs::rename(&later, &log).unwrap();
        assert_eq!(lines(&mut reader), ["2", "3"]);
    }

    #[test]
    fn truncates_long_lines_and_reads_only_regular_files() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        add(&log, &format!("{}\nshort\n", "x".repeat(200_000)));
        let read = lines(&mut Reader::new(log.clone(), 0));
        assert_eq!((read.len(), read[0].len(), read[1].as_str()), (2, MAX_LINE_BYTES + " … (cut)".len(), "short"));
        let linked = dir.path().join("linked");
        std::os::unix::fs::symlink(&log, &linked).unwrap();
        assert_eq!(lines(&mut Reader::new(linked, 0)), [""; 0]);
        assert_eq!(lines(&mut Reader::new(dir.path().to_owned(), 0)), [""; 0]);
    }
}
