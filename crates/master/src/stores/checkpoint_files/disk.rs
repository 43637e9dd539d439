//! This master's copies of checkpoint files.
//!
//! ```text
//! checkpoints/TOPOLOGY.HASH/NAME:  content | xxh3-64 of the content, little-endian
//! ```
//!
//! The hash of the topology's name keeps folders distinct on file systems that ignore case.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::{FileRange, FileResult, ListFiles, PutFile};
use squall_types::cluster::TopologyName;
use squall_types::cluster::checkpoint_files::{MAX_LARGE_FILE_BYTES, is_valid_name};
use squall_types::codes;
use tempfile::NamedTempFile;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::index::{Files, MIN_FILE_BYTES};
use super::journal::{Journal, MAX_CONTENT_BYTES};
use crate::api::fault::{Answer, Fault};

/// Checkpoints leave this many bytes of the disk free for the Raft log, or a twentieth of the disk if that is less.
const RESERVED_BYTES: u64 = 512 << 20;
/// The number of empty files that are accepted beyond the quota.
const SPARE_FILES: u64 = 16;
/// One step of a scrub ends after this many intact files, or this many bytes.
const SCRUB_FILES: usize = 4;
const SCRUB_BYTES: usize = 4 << 20;
const CHECKSUM_BYTES: u64 = 8;
/// A file is reported once this many attempts to delete it have failed.
const REPORTED_ATTEMPTS: u32 = 3;

type Index = BTreeMap<TopologyName, Files>;

/// The limits of a master's checkpoint files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskLimits {
    /// The bytes that each topology may store.
    pub quota: u64,
    /// Limits writes, so that they leave disk bandwidth for the Raft log.
    pub bytes_per_second: u64,
}

impl From<&crate::config::Limits> for DiskLimits {
    fn from(limits: &crate::config::Limits) -> Self {
        Self { quota: limits.checkpoints.get(), bytes_per_second: limits.checkpoint_writes.get() }
    }
}

/// The failed attempts to delete a file.
struct Undeleted {
    attempts: u32,
    last_error: String,
}

/// A master's folder of checkpoint files. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Disk(Arc<Folder>);

struct Folder {
    path: PathBuf,
    limits: DiskLimits,
    /// The lineages of killed topologies, whose files do not count towards the quota.
    exempt: Mutex<BTreeSet<u64>>,
    /// Recovered when the index is loaded.
    journal: Journal,
    /// Loaded on first use.
    index: Mutex<Option<Index>>,
    /// The files that could not be deleted. They stay in the index, so whoever lists them tries again.
    undeleted: Mutex<BTreeMap<PathBuf, Undeleted>>,
    /// The earliest time of the next write.
    next_write: tokio::sync::Mutex<Instant>,
}

impl Disk {
    /// Creates the store of a master. It touches the disk only when it is used.
    pub(crate) fn new(data_dir: &Path, limits: DiskLimits) -> Self {
        let (path, next_write) = (data_dir.join("checkpoints"), Instant::now().into());
        let journal = Journal::new(path.clone());
        Self(Arc::new(Folder {
            path,
            limits,
            exempt: Mutex::default(),
            journal,
            index: Mutex::default(),
            undeleted: Mutex::default(),
            next_write,
        }))
    }

    pub(crate) fn limits(&self) -> DiskLimits {
        self.0.limits
    }

    /// Performs an operation on this disk. A damaged file is reported as missing, unless only a range is read.
    pub(crate) async fn access(&self, topology: &TopologyName, operation: Kind) -> Answer<FileResult> {
        validate(&operation)?;
        if let Kind::Put(PutFile { data, .. }) = &operation {
            let mut next = self.0.next_write.lock().await;
            if *next > Instant::now() {
                tokio::time::sleep_until(*next).await;
            }
            *next = Instant::now() + Duration::from_secs_f64(data.len() as f64 / self.0.limits.bytes_per_second as f64);
        }
        let topology = topology.clone();
        self.blocking(move |folder| match operation {
            Kind::Put(PutFile { name, data }) => folder.put(&topology, name, &data).map(|()| FileResult::default()),
            Kind::Get(name) => Ok(FileResult { data: folder.get(&topology, &name)?, ..FileResult::default() }),
            Kind::GetRange(range) => {
                Ok(FileResult { data: folder.get_range(&topology, &range)?, ..FileResult::default() })
            }
            Kind::List(request) => folder.list(&topology, &request),
            Kind::Delete(files) => folder.delete(&topology, &files.names).map(|()| FileResult::default()),
        })
        .await
    }

    /// Sets the lineages whose files do not count towards the quota.
    pub(super) fn exempt(&self, lineages: BTreeSet<u64>) {
        *self.0.exempt.lock() = lineages;
    }

    /// Returns `true` if the disk is too full to take files.
    pub(super) fn is_low(&self) -> bool {
        self.0.path.parent().is_some_and(|data_dir| matches!(space_if_low(data_dir), Ok(Some(_))))
    }

    /// Describes a file whose deletion keeps failing, if there is one.
    pub(super) fn cleanup_error(&self) -> Option<String> {
        let undeleted = self.0.undeleted.lock();
        let (path, file) = undeleted.iter().find(|(_, file)| file.attempts >= REPORTED_ATTEMPTS)?;
        Some(format!("{}: {}", path.display(), file.last_error))
    }

    /// Returns the number of files, or 0 if none has been accessed.
    pub(super) fn file_count(&self) -> usize {
        // The lock is held for a long time only during the first scan.
        self.0.index.try_lock().map_or(0, |index| index.iter().flat_map(Index::values).map(Files::len).sum())
    }

    /// Returns the names of all files, by topology.
    pub(super) async fn inventory(&self) -> Answer<BTreeMap<TopologyName, Vec<String>>> {
        if !self.0.path.exists() {
            return Ok(BTreeMap::new());
        }
        let names = |index: &mut Index| {
            index.iter().map(|(topology, files)| (topology.clone(), files.names_after("").collect())).collect()
        };
        self.blocking(move |folder| folder.with_index(names)).await
    }

    /// Verifies the next few files in `queue`, which is refilled when it is empty. A damaged or missing file is no longer
    /// listed afterwards, so another master or the topology replaces it.
    pub(super) async fn scrub(&self, queue: &mut Vec<(TopologyName, String)>) -> Answer<()> {
        if queue.is_empty() {
            for (topology, names) in self.inventory().await? {
                queue.extend(names.into_iter().map(|name| (topology.clone(), name)));
            }
        }
        let mut intact = 0;
        let mut bytes = 0;
        while intact < SCRUB_FILES
            && bytes < SCRUB_BYTES
            && let Some((topology, name)) = queue.pop()
        {
            if let Some(data) = self.access(&topology, Kind::Get(name)).await?.data {
                intact += 1;
                bytes += data.len();
            }
        }
        Ok(())
    }

    /// Deletes files that no checkpoint needs, and the topology's folder if it is then empty.
    pub(super) async fn remove(&self, topology: TopologyName, names: Vec<String>) -> Answer<()> {
        self.blocking(move |folder| {
            folder.delete(&topology, &names)?;
            folder.with_index(|index| {
                if fs::remove_dir(folder.of(&topology)).is_ok() {
                    index.remove(&topology);
                }
            })
        })
        .await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Folder) -> io::Result<T> + Send + 'static,
    ) -> Answer<T> {
        let folder = self.0.clone();
        let result = tokio::task::spawn_blocking(move || work(&folder)).await;
        result.map_err(io::Error::other).flatten().map_err(|error| fault(&error))
    }
}

impl Folder {
    fn of(&self, topology: &TopologyName) -> PathBuf {
        self.path.join(folder_name(topology))
    }

    fn with_index<T>(&self, work: impl FnOnce(&mut Index) -> T) -> io::Result<T> {
        let mut index = self.index.lock();
        match &mut *index {
            Some(index) => Ok(work(index)),
            None => Ok(work(index.insert(self.scan()?))),
        }
    }

    /// Builds the index, and deletes the temporary files that a crash left behind.
    fn scan(&self) -> io::Result<Index> {
        self.journal.recover()?;

        let mut index = Index::new();
        if !self.path.try_exists()? {
            return Ok(index);
        }
        for folder in fs::read_dir(&self.path)? {
            let folder = folder?.path();
            let topology = folder.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
            let Some(topology) = topology.filter(|topology| self.of(topology) == folder) else { continue };
            let files = index.entry(topology).or_default();
            for file in fs::read_dir(folder)? {
                let file = file?;
                match file.file_name().to_str() {
                    Some(name) if is_valid_name(name) => {
                        files.insert(name.to_owned(), file.metadata()?.len().saturating_sub(CHECKSUM_BYTES));
                    }
                    Some(name) if name.ends_with(".tmp") => fs::remove_file(file.path())?,
                    Some(_) | None => {}
                }
            }
        }
        Ok(index)
    }

    /// Returns the bytes that count towards a topology's quota once a file is written, or 0 if that file is exempt.
    fn usage(&self, topology: &TopologyName, name: &str, size: u64) -> io::Result<u64> {
        let exempt = self.exempt.lock();
        self.with_index(|index| index.get(topology).unwrap_or(&Files::default()).usage_with(name, size, &exempt))
    }

    fn put(&self, topology: &TopologyName, name: String, data: &[u8]) -> io::Result<()> {
        let (folder, size) = (self.of(topology), data.len() as u64);
        let used = self.usage(topology, &name, size)?;
        // Allow a few empty files beyond the quota, because a savepoint's hold is one and must stay possible at the
        // limit.
        if used > self.limits.quota + if data.is_empty() { SPARE_FILES * MIN_FILE_BYTES } else { 0 } {
            let limit = self.limits.quota >> 20;
            let message =
                format!("the checkpoints of {topology} have reached the masters' limits.checkpoints of {limit} MiB");
            return Err(io::Error::new(ErrorKind::QuotaExceeded, message));
        }
        if !folder.is_dir() {
            create_private(&folder)?;
            folder.ancestors().skip(1).take(2).try_for_each(sync)?;
        }
        if let Some(free) = space_if_low(&folder)?.filter(|_| !data.is_empty()) {
            return Err(io::Error::new(
                ErrorKind::StorageFull,
                format!("a master's disk has only {} MiB left", free >> 20),
            ));
        }

        let checksum = xxh3_64(data).to_le_bytes();
        let path = format!("{}/{name}", folder_name(topology));
        if data.len() <= MAX_CONTENT_BYTES && self.journal.put(path, [data, &checksum[..]].concat()) {
            return self.with_index(|index| index.entry(topology.clone()).or_default().insert(name, size));
        }

        let mut file = NamedTempFile::with_suffix_in(".tmp", &folder)?;
        file.write_all(data)?;
        file.write_all(&checksum)?;
        file.as_file().sync_all()?;
        file.persist(folder.join(&name))?;

        self.with_index(|index| index.entry(topology.clone()).or_default().insert(name, size))?;
        sync(&folder)
    }

    fn get(&self, topology: &TopologyName, name: &str) -> io::Result<Option<Bytes>> {
        if !self.contains(topology, name)? {
            return Ok(None);
        }
        let path = self.of(topology).join(name);
        match fs::read(&path) {
            Ok(bytes) => {
                let intact = bytes.split_last_chunk().filter(|(data, sum)| xxh3_64(data) == u64::from_le_bytes(**sum));
                if let Some(length) = intact.map(|(data, _)| data.len()) {
                    return Ok(Some(Bytes::from(bytes).slice(..length)));
                }
                let (code, path) = (codes::CHECKPOINT_DAMAGED, path.display());
                tracing::error!(%code, %path, "deleting a damaged copy of a checkpoint file");
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        // Delete the damaged file, so that maintenance copies it from another master.
        self.delete(topology, &[name.to_owned()]).map(|()| None)
    }

    fn get_range(&self, topology: &TopologyName, request: &FileRange) -> io::Result<Option<Bytes>> {
        let Some(size) = self.with_index(|index| index.get(topology)?.size(&request.name))? else { return Ok(None) };
        let mut data = vec![0; request.range().end.min(size).saturating_sub(request.offset) as usize];

        let file = File::open(self.of(topology).join(&request.name));
        match file.and_then(|file| file.read_exact_at(&mut data, request.offset)) {
            Ok(()) => Ok(Some(data.into())),
            // Another master may have an intact copy, and the scrub replaces this one.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn list(&self, topology: &TopologyName, request: &ListFiles) -> io::Result<FileResult> {
        self.with_index(|index| {
            let Some(files) = index.get(topology) else { return FileResult::default() };
            request.page(files.names_after(&request.after))
        })
    }

    fn delete(&self, topology: &TopologyName, names: &[String]) -> io::Result<()> {
        // Recover first, or the journal would restore these files.
        self.with_index(|_| ())?;

        for name in names {
            let path = self.of(topology).join(name);
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != ErrorKind::NotFound
            {
                if self.contains(topology, name)? {
                    self.record_undeleted(path, &error);
                }
                return Err(error);
            }

            self.undeleted.lock().remove(&path);
            self.with_index(|index| index.get_mut(topology).map(|files| files.remove(name)))?;
            self.journal.forget(&format!("{}/{name}", folder_name(topology)));
        }
        Ok(())
    }

    fn record_undeleted(&self, path: PathBuf, error: &io::Error) {
        let mut undeleted = self.undeleted.lock();
        let attempts = undeleted.get(&path).map_or(1, |file| file.attempts.saturating_add(1));
        undeleted.insert(path, Undeleted { attempts, last_error: error.to_string() });
    }

    fn contains(&self, topology: &TopologyName, name: &str) -> io::Result<bool> {
        self.with_index(|index| index.get(topology).is_some_and(|files| files.size(name).is_some()))
    }
}

/// Returns the free bytes of a folder's disk, if they are all reserved for the Raft log.
fn space_if_low(folder: &Path) -> io::Result<Option<u64>> {
    let disk = rustix::fs::statvfs(folder)?;
    let [free, total] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    Ok((free < RESERVED_BYTES.min(total / 20)).then_some(free))
}

fn folder_name(topology: &TopologyName) -> String {
    format!("{topology}.{:016x}", xxh3_64(topology.as_str().as_bytes()))
}

/// Refuses an operation with an unsafe name or too much data.
pub(crate) fn validate(operation: &Kind) -> Answer<()> {
    let names = match operation {
        Kind::Put(PutFile { data, .. }) if data.len() > MAX_LARGE_FILE_BYTES => {
            return Err(Fault::field("data", "a checkpoint file holds at most 10 MiB"));
        }
        Kind::Put(PutFile { name, .. }) | Kind::Get(name) | Kind::GetRange(FileRange { name, .. }) => {
            std::slice::from_ref(name)
        }
        Kind::List(_) => &[],
        Kind::Delete(files) => &files.names,
    };
    let invalid = || Fault::field("name", "expected 1 to 128 lowercase ASCII letters, digits and hyphens");
    names.iter().all(|name| is_valid_name(name)).then_some(()).ok_or_else(invalid)
}

/// Creates a folder that only the master's user can read, because checkpoints contain the topology's data.
fn create_private(folder: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(folder)
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(if folder.as_os_str().is_empty() { Path::new(".") } else { folder })?.sync_all()
}

fn fault(error: &io::Error) -> Fault {
    let (grpc, code, next_step) = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => (
            tonic::Code::ResourceExhausted,
            codes::CHECKPOINT_STORE_FULL,
            "free disk space on the masters, or raise limits.checkpoints",
        ),
        _ => (tonic::Code::Unavailable, codes::CHECKPOINT_STORE_FAILED, "check the master's disk"),
    };
    Fault::new(grpc, code, error, next_step)
}

#[cfg(test)]
mod tests {
    use squall_proto::internal::DeleteFiles;

    use super::*;

    fn topology() -> TopologyName {
        "a.b".parse().unwrap()
    }

    fn open(dir: &tempfile::TempDir, quota: u64) -> Disk {
        Disk::new(dir.path(), DiskLimits { quota, bytes_per_second: 128 << 20 })
    }

    async fn put(disk: &Disk, name: &str, size: usize) -> Result<(), squall_types::Code> {
        let put = Kind::Put(PutFile { name: name.to_owned(), data: vec![7; size].into() });
        disk.access(&topology(), put).await.map(drop).map_err(|fault| fault.code())
    }

    async fn list(disk: &Disk) -> Vec<String> {
        disk.access(&topology(), Kind::List(ListFiles::default())).await.unwrap().names
    }

    #[tokio::test]
    async fn a_restart_keeps_files_and_a_damaged_one_is_never_served() {
        let dir = tempfile::tempdir().unwrap();
        let disk = open(&dir, 1 << 20);
        for (name, size) in [("damaged", MAX_CONTENT_BYTES + 1), ("empty", 0), ("intact", 100)] {
            put(&disk, name, size).await.unwrap();
        }
        let folder = disk.0.of(&topology());
        fs::write(folder.join("damaged"), [7; 108]).unwrap();
        // A power cut can truncate a small file, because only the journal was synced.
        fs::write(folder.join("intact"), "").unwrap();
        fs::write(folder.join("3.tmp"), "unfinished").unwrap();
        let disk = open(&dir, 1 << 20);
        for (name, size) in [("damaged", None), ("empty", Some(0)), ("intact", Some(100)), ("missing", None)] {
            let read = disk.access(&topology(), Kind::Get(name.to_owned())).await.unwrap();
            assert_eq!(read.data, size.map(|size| vec![7; size].into()), "{name}");
        }
        assert_eq!(list(&disk).await, ["empty", "intact"]);

        for (range, size) in [(10..20, 10), (90..200, 10), (200..300, 0)] {
            let read = disk.access(&topology(), Kind::GetRange(FileRange::new("intact", &range))).await.unwrap();
            assert_eq!(read.data, Some(vec![7; size].into()), "{range:?}");
        }

        disk.remove(topology(), list(&disk).await).await.unwrap();
        assert!(!folder.exists() && disk.inventory().await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_scrub_finds_damaged_and_missing_files_that_nothing_reads() {
        let dir = tempfile::tempdir().unwrap();
        let disk = open(&dir, 1 << 20);
        let mut queue = Vec::new();
        for name in ["a", "b", "c", "d", "e", "f"] {
            put(&disk, name, 100).await.unwrap();
        }
        let folder = disk.0.of(&topology());
        fs::write(folder.join("a"), [7; 108]).unwrap();
        fs::remove_file(folder.join("f")).unwrap();
        disk.scrub(&mut queue).await.unwrap();
        assert_eq!(list(&disk).await, ["a", "b", "c", "d", "e"]);
        disk.scrub(&mut queue).await.unwrap();
        assert_eq!(list(&disk).await, ["b", "c", "d", "e"]);
    }

    #[tokio::test]
    async fn a_topology_cannot_exceed_its_quota_or_leave_its_folder() {
        let dir = tempfile::tempdir().unwrap();
        let disk = open(&dir, 2 * MIN_FILE_BYTES);
        for name in ["a", "b", "b"] {
            put(&disk, name, 1).await.unwrap();
        }
        assert_eq!(put(&disk, "c", 1).await, Err(codes::CHECKPOINT_STORE_FULL));
        assert_eq!(put(&disk, "hold", 0).await, Ok(()));
        disk.access(&topology(), Kind::Delete(DeleteFiles { names: ["a", "hold"].map(str::to_owned).into() }))
            .await
            .unwrap();
        assert_eq!(put(&disk, "c", 1).await, Ok(()));
        assert_eq!(put(&disk, "../c", 1).await, Err(codes::BAD_REQUEST));
        assert_eq!(put(&disk, "c", MAX_LARGE_FILE_BYTES + 1).await, Err(codes::BAD_REQUEST));
        assert_eq!(list(&disk).await, ["b", "c"]);
    }
}
