//! Makes small files durable with one sync for all concurrent writers.
//!
//! A file is appended to the journal, and is then written to its usual path without a sync. After a power cut, the
//! journal restores it. A file stays in the journal until it is deleted.
//!
//! ```text
//! record  path length u32 | content length u32 | path | content | xxh3-64 of all before
//! ```
//!
//! Numbers are little-endian, and a path is relative to the root folder. A record without content marks a deletion.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

use parking_lot::Mutex;
use squall_daemon::replace_file;
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::xxh3_64;

/// The size limit of a file in the journal.
pub(crate) const MAX_CONTENT_BYTES: usize = 64 << 10;
/// The journal accepts no file while it holds this many bytes of existing files. This bounds the time of a compaction.
const MAX_LIVE_BYTES: usize = 64 << 20;
/// The journal is compacted once it exceeds twice the size of the existing files by this much.
const SLACK_BYTES: usize = 1 << 20;

/// A file that waits for the next sync.
struct Request {
    path: String,
    content: Vec<u8>,
    /// Receives a message if the file was stored, and is dropped otherwise.
    stored: SyncSender<()>,
}

/// The journal of the files below one folder. All methods block.
pub(super) struct Journal {
    /// Has at most one request for each blocked thread.
    queue: Mutex<Vec<Request>>,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    root: PathBuf,
    /// The open journal. It is `None` unless the journal's name is known to be durable.
    file: Option<File>,
    /// The end of the last complete record.
    end: usize,
    /// The place of the record of each existing file.
    live: BTreeMap<String, Range<usize>>,
    /// The size of those records.
    live_bytes: usize,
}

impl Journal {
    /// Creates the journal of `root`, which is stored next to that folder. Call [`recover`](Self::recover) first.
    pub(super) fn new(root: PathBuf) -> Self {
        Self { queue: Mutex::default(), log: Mutex::new(Log { root, ..Log::default() }) }
    }

    /// Reads the journal, and rewrites its files that are missing or incomplete.
    pub(super) fn recover(&self) -> io::Result<()> {
        let log = &mut *self.log.lock();
        let bytes = match fs::read(log.path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            bytes => bytes?,
        };

        let mut files = BTreeMap::new();
        log.end = 0;
        while let Some((path, content, length)) = decode(&bytes[log.end..]) {
            files.insert(path, (content, log.end..log.end + length));
            log.end += length;
        }

        for (path, (content, place)) in files {
            let target = log.root.join(path);
            // A folder is synced before its first file, so a missing one was removed with its topology.
            if content.is_empty() || !target.parent().is_some_and(Path::is_dir) {
                continue;
            }
            if !fs::read(&target).is_ok_and(|found| found == content) {
                tracing::debug!(path, "restoring a checkpoint file from the journal");
                replace(&target, content)?;
            }
            log.remember(path.to_owned(), place);
        }
        Ok(())
    }

    /// Stores a file that is not empty. Returns `false` if the journal is full or fails; the caller must then write and
    /// sync the file itself.
    pub(super) fn put(&self, path: String, content: Vec<u8>) -> bool {
        let (stored, result) = sync_channel(1);
        self.queue.lock().push(Request { path, content, stored });

        // The thread that gets the lock also commits the requests of those that wait for it.
        let mut log = self.log.lock();
        if result.try_recv().is_ok() {
            return true;
        }

        let requests = std::mem::take(&mut *self.queue.lock());
        if let Err(error) = log.commit(requests) {
            tracing::debug!(%error, "cannot use the journal of checkpoint files");
        }
        result.try_recv().is_ok()
    }

    /// Records that a file is deleted. After a power cut or an error, it may reappear until it is deleted again.
    pub(super) fn forget(&self, path: &str) {
        let mut log = self.log.lock();
        let Some(place) = log.live.remove(path) else { return };

        log.live_bytes -= place.len();
        if let Err(error) = log.append(&encode(path, &[])).and_then(|_| log.compact_if_due()) {
            tracing::debug!(%error, "cannot remove a checkpoint file from the journal");
        }
    }
}

impl Log {
    fn path(&self) -> PathBuf {
        self.root.with_extension("journal")
    }

    fn remember(&mut self, path: String, place: Range<usize>) {
        self.live_bytes += place.len();
        self.live_bytes -= self.live.insert(path, place).map_or(0, |replaced| replaced.len());
    }

    fn file(&mut self) -> io::Result<&File> {
        if let Some(file) = self.file.take() {
            return Ok(self.file.insert(file));
        }

        let file = open_private(&self.path(), self.end)?;
        File::open(self.root.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new(".")))?.sync_all()?;
        Ok(self.file.insert(file))
    }

    /// Writes a record without a sync, and returns its place.
    fn append(&mut self, record: &[u8]) -> io::Result<Range<usize>> {
        let start = self.end;
        self.file()?.write_all_at(record, start as u64)?;
        self.end += record.len();
        Ok(start..self.end)
    }

    fn commit(&mut self, requests: Vec<Request>) -> io::Result<()> {
        if requests.is_empty() || self.live_bytes >= MAX_LIVE_BYTES {
            return Ok(());
        }

        let places =
            requests.iter().map(|it| self.append(&encode(&it.path, &it.content))).collect::<io::Result<Vec<_>>>()?;
        if let Err(error) = self.file()?.sync_data() {
            // Unsynced records may be lost, and a gap would hide all later ones.
            self.end = self.live.values().map(|place| place.end).max().unwrap_or(0);
            self.file = None;
            return Err(error);
        }

        // The sync comes first, because a repeated request replaces a file that is already durable.
        for (request, place) in requests.into_iter().zip(places) {
            replace(&self.root.join(&request.path), &request.content)?;
            self.remember(request.path, place);
            let _ = request.stored.send(());
        }
        Ok(())
    }

    /// Replaces the journal with the records of the existing files, if that frees enough space.
    fn compact_if_due(&mut self) -> io::Result<()> {
        if !self.live.is_empty() && self.end < 2 * self.live_bytes + SLACK_BYTES {
            return Ok(());
        }

        let old = fs::read(self.path())?;
        let mut records = Vec::new();
        let mut live = BTreeMap::new();
        for (path, place) in &self.live {
            live.insert(path.clone(), records.len()..records.len() + place.len());
            records.extend_from_slice(old.get(place.clone()).ok_or(ErrorKind::UnexpectedEof)?);
        }

        replace_file(&self.path(), &records)?;

        self.file = None;
        self.end = records.len();
        self.live = live;
        Ok(())
    }
}

/// Opens or creates a file that only the master's user can read, and truncates it to `length`.
fn open_private(path: &Path, length: usize) -> io::Result<File> {
    let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    file.set_len(length as u64)?;
    Ok(file)
}

/// Writes a file without a sync. Readers never see a part of it.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = NamedTempFile::with_suffix_in(".tmp", path.with_file_name(""))?;
    file.write_all(content)?;
    file.persist(path)?;
    Ok(())
}

fn encode(path: &str, content: &[u8]) -> Vec<u8> {
    let lengths = [path.len(), content.len()].map(|length| (length as u32).to_le_bytes());
    let mut record = [lengths.as_flattened(), path.as_bytes(), content].concat();
    record.extend(xxh3_64(&record).to_le_bytes());
    record
}

/// Returns the path, content and length of the first record, or `None` if it is incomplete or damaged.
fn decode(bytes: &[u8]) -> Option<(&str, &[u8], usize)> {
    let (path_length, rest) = bytes.split_first_chunk()?;
    let (content_length, rest) = rest.split_first_chunk()?;
    let (path, rest) = rest.split_at_checked(u32::from_le_bytes(*path_length) as usize)?;
    let (content, rest) = rest.split_at_checked(u32::from_le_bytes(*content_length) as usize)?;

    let length = bytes.len() - rest.len();
    let is_intact = xxh3_64(&bytes[..length]) == u64::from_le_bytes(*rest.first_chunk()?);
    is_intact.then_some((std::str::from_utf8(path).ok()?, content, length + size_of::<u64>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Loses all unsynced files, as a power cut can, and recovers. Returns the names of the restored files too.
    fn after_power_cut(root: &Path) -> (Journal, Vec<String>) {
        let _ = fs::remove_dir_all(root);
        fs::create_dir(root).unwrap();
        let journal = Journal::new(root.to_owned());
        journal.recover().unwrap();

        let mut names: Vec<_> =
            fs::read_dir(root).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        (journal, names)
    }

    #[test]
    fn concurrent_writes_survive_compactions_and_a_power_cut() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("files");
        let (journal, _) = after_power_cut(&root);
        let write = |writer: &str| {
            for number in 1..=20 {
                assert!(journal.put(format!("{writer}{number}"), vec![number; MAX_CONTENT_BYTES]));
                journal.forget(&format!("{writer}{}", number - 1));
            }
        };
        assert!(journal.put("first".to_owned(), vec![1]));
        std::thread::scope(|scope| drop(["a", "b", "c"].map(|writer| scope.spawn(move || write(writer)))));

        assert!(fs::read(root.with_extension("journal")).unwrap().len() < 2 * SLACK_BYTES);
        assert_eq!(after_power_cut(&root).1, ["a20", "b20", "c20", "first"]);
        assert_eq!(fs::read(root.join("b20")).unwrap(), vec![20; MAX_CONTENT_BYTES]);
    }

    #[test]
    fn a_torn_record_hides_no_earlier_or_later_file() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("files");
        let torn = encode("b", b"2");
        for length in 0..torn.len() {
            fs::write(root.with_extension("journal"), [&encode("a", b"1"), &torn[..length]].concat()).unwrap();
            assert!(after_power_cut(&root).0.put("c".to_owned(), vec![3]));
            assert_eq!(after_power_cut(&root).1, ["a", "c"]);
        }
    }
}
