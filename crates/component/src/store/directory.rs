//! A store that keeps checkpoint files in the folder `checkpoints`, and each cell in a file of this format:
//!
//! ```text
//! magic "SQCL" | format u16 (1) | version u64 | value | xxh3 of all before, u64
//! ```
//!
//! Numbers are little-endian. Every write creates a temporary file, syncs it and renames it. Only a cell can refer to a
//! checkpoint file, so the folder of those files is synced once, before a cell is written.

use std::fmt::Write as _;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use squall_types::cluster::checkpoint_files::{HEAD_KEY, is_valid_name};
use squall_types::codes;
use squall_types::rejected::FileId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::{Cell, MAX_CELL_BYTES, Store, StoreError, StoreFuture, Swap};

/// The magic number and the format.
const PREFIX: &[u8] = b"SQCL\x01\x00";
/// Longer file names are shortened and end in a hash.
const MAX_NAME: usize = 160;
/// The folder of checkpoint files. It is created by the first write.
const FILES: &str = "checkpoints";
/// The start of the name of a temporary file.
const UNFINISHED_PREFIX: &str = "unfinished.";
/// The cell with the name of the topology that uses the directory.
const NAME_KEY: &str = "topology/name";
/// An empty cell that exists if the directory was created for a run with checkpoints.
const MODE_KEY: &str = "topology/uses-checkpoints";
/// The time that the previous run gets to release the directory.
const LOCK_PATIENCE: Duration = Duration::from_secs(2);

/// A [`Store`] in a local directory. It locks the directory until it is dropped.
#[derive(Clone, Debug)]
pub struct DirectoryStore(Arc<Directory>);

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// The locked file. The mutex makes swaps atomic within the process.
    lock: Mutex<File>,
}

impl Directory {
    fn file(&self, name: &str) -> Result<PathBuf, StoreError> {
        let invalid = || StoreError::permanent(format!("invalid checkpoint file name {name:?}"));
        is_valid_name(name).then(|| self.path.join(FILES).join(name)).ok_or_else(invalid)
    }

    fn create_files_folder(&self) -> io::Result<()> {
        let folder = self.path.join(FILES);
        if !folder.is_dir() {
            create_private(&folder)?;
            sync(&self.path)?;
        }
        Ok(())
    }

    fn put_file(&self, file: &Path, pieces: &[Bytes]) -> io::Result<()> {
        self.create_files_folder()?;
        replace(file, pieces)
    }

    fn link_file(&self, file: &Path, original: &Path) -> io::Result<()> {
        self.create_files_folder()?;
        fs::hard_link(original, file)?;
        File::open(file)?.sync_all()
    }

    /// Makes the names of the checkpoint files durable.
    fn sync_files(&self) -> io::Result<()> {
        match sync(&self.path.join(FILES)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            synced => synced,
        }
    }
}

/// Locks `file`, and waits for [`LOCK_PATIENCE`] if it is locked. A run that has ended can still hold the lock for a
/// moment, because nothing waits for the thread of a killed sink.
fn lock_patiently(file: &File) -> Result<(), TryLockError> {
    let began = Instant::now();
    loop {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) if began.elapsed() < LOCK_PATIENCE => {
                std::thread::sleep(Duration::from_millis(5));
            }
            locked => return locked,
        }
    }
}

/// Creates a folder that only its owner can read, because checkpoints contain the topology's data.
fn create_private(folder: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(folder)
}

/// Creates a directory and its missing parents, so that they survive a power cut.
fn create_durably(directory: &Path) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    let missing = directory.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    fs::create_dir_all(&directory)?;
    directory.ancestors().skip(1).take(missing).try_for_each(sync)
}

/// Returns the names in a directory's folder of checkpoint files.
fn list(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory.join(FILES)) {
        Ok(entries) => entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Deletes the temporary files that a crash left behind.
fn delete_unfinished(directory: &Path) -> io::Result<()> {
    let is_unfinished = |name: &&String| {
        name.strip_suffix(".tmp").and_then(|rest| rest.split_once('.')).is_some_and(|(name, _)| is_valid_name(name))
    };
    for name in list(directory)?.iter().filter(is_unfinished) {
        fs::remove_file(directory.join(FILES).join(name))?;
    }

    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(|name| name.starts_with(UNFINISHED_PREFIX) && name.ends_with(".tmp"))
        {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

impl DirectoryStore {
    /// Opens the directory, creating it if needed. Blocks for up to two seconds if another run is using it.
    ///
    /// # Errors
    /// Fails if the directory is not writable, another run is using it, or it has lost its list of checkpoints.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StoreError> {
        let path = path.into();
        let failed = |error: io::Error| {
            StoreError::permanent(format!("cannot use {} as the state directory: {error}", path.display()))
        };
        create_durably(&path).map_err(failed)?;
        let lock = File::options().create(true).truncate(false).write(true).open(path.join("lock")).map_err(failed)?;
        match lock_patiently(&lock) {
            Ok(()) => {
                delete_unfinished(&path).map_err(failed)?;
                // Refuse files without a head. The head is always written first, so it was lost, and a run would start
                // empty and delete the files.
                let is_of_checkpoint = |name: &String| is_valid_name(name) && FileId::parse(name).is_none();
                let has_files = list(&path).map_err(failed)?.iter().any(is_of_checkpoint);
                if has_files && !path.join(file_name(HEAD_KEY)).try_exists().map_err(failed)? {
                    let message = format!(
                        "{} has checkpoint files, but no list of them; restore the whole directory with its .cell \
                         files, or delete it to start over",
                        path.display()
                    );
                    return Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_DAMAGED));
                }
                Ok(Self(Arc::new(Directory { path, lock: Mutex::new(lock) })))
            }
            Err(TryLockError::Error(error)) => Err(failed(error)),
            Err(TryLockError::WouldBlock) => Err(StoreError::permanent(format!(
                "the state directory {} is in use by another run; stop that run or use another directory",
                path.display()
            ))),
        }
    }

    /// Opens a directory that a run may be using, to read from it.
    ///
    /// # Errors
    /// Fails if the directory does not exist.
    #[doc(hidden)]
    pub fn observe(path: impl Into<PathBuf>) -> Result<Self, StoreError> {
        let path = path.into();
        let unlocked = File::open(&path).map_err(|error| failed("open", &path, &error))?;
        Ok(Self(Arc::new(Directory { path, lock: Mutex::new(unlocked) })))
    }

    /// Records that the directory belongs to the topology with this name, if it has no such record yet.
    ///
    /// # Errors
    /// Fails if the directory belongs to a topology with another name, or the record cannot be read or written.
    pub async fn bind(&self, topology: &str) -> Result<(), StoreError> {
        let Some(owner) = self.get(NAME_KEY).await? else {
            // The directory is locked, so no other run can write the cell first.
            return self.swap(NAME_KEY, None, Bytes::copy_from_slice(topology.as_bytes())).await.map(drop);
        };
        if owner.value == topology.as_bytes() {
            return Ok(());
        }
        let (path, owner) = (self.0.path.display(), String::from_utf8_lossy(&owner.value));
        let message = format!(
            "the state directory {path} belongs to topology {owner:?}, not {topology:?}; use another directory, and \
             to continue from its checkpoint, run `squall savepoint --state {path}` and pass the file to --from"
        );
        Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_STORE_MISMATCH))
    }

    /// Returns `true` if the directory was created for a run with checkpoints. If it has no saved progress yet, records
    /// and returns `if_new`. Returns `false` for a directory from a release that did not record this.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written.
    pub fn uses_checkpoints(&self, if_new: bool) -> Result<bool, StoreError> {
        let (path, file) = (&self.0.path, self.0.path.join(file_name(MODE_KEY)));
        if read(&file)?.is_some() {
            return Ok(true);
        }
        let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let is_progress = |entry: &fs::DirEntry| {
            entry.path().extension().is_some_and(|it| it == "cell") && entry.file_name() != *file_name(NAME_KEY)
        };
        if !if_new || entries.map_err(|error| failed("list", path, &error))?.iter().any(is_progress) {
            return Ok(false);
        }
        write_cell(path, &file, &encode(1, &[]))?;
        Ok(true)
    }

    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Directory) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let directory = self.0.clone();
        Box::pin(async move {
            tokio::task::spawn_blocking(move || work(&directory)).await.map_err(StoreError::unavailable)?
        })
    }
}

impl Store for DirectoryStore {
    fn state_folder(&self) -> Option<PathBuf> {
        Some(self.0.path.join("runs"))
    }

    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        let file = self.0.path.join(file_name(key));
        self.blocking(move |_| read(&file))
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        let file = self.0.path.join(file_name(key));
        self.blocking(move |directory| {
            if value.len() > MAX_CELL_BYTES {
                return Err(StoreError::permanent(format!("a cell holds at most {MAX_CELL_BYTES} bytes")));
            }
            let _lock = directory.lock.lock();
            if read(&file)?.map(|cell| cell.version) != expected {
                return Ok(Swap::Conflict);
            }
            let version = expected.map_or(1, |version| version + 1);
            directory.sync_files().map_err(|error| failed("sync", &directory.path.join(FILES), &error))?;
            write_cell(&directory.path, &file, &encode(version, &value))?;
            Ok(Swap::Stored(version))
        })
    }

    fn early_interval(&self) -> Option<std::time::Duration> {
        Some(std::time::Duration::ZERO)
    }

    fn is_local(&self) -> bool {
        true
    }

    fn takes_large_files(&self) -> bool {
        true
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.put_large_file(name, vec![data])
    }

    fn put_large_file<'a>(&'a self, name: &'a str, pieces: Vec<Bytes>) -> StoreFuture<'a, ()> {
        let file = self.0.file(name);
        self.blocking(move |directory| {
            let file = file?;
            directory.put_file(&file, &pieces).map_err(|error| failed("write", &file, &error))
        })
    }

    fn link_file<'a>(&'a self, name: &'a str, path: &'a Path) -> StoreFuture<'a, ()> {
        let file = self.0.file(name);
        let original = path.to_owned();
        self.blocking(move |directory| {
            let file = file?;
            directory.link_file(&file, &original).map_err(|error| failed("link", &file, &error))
        })
    }

    fn get_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> StoreFuture<'a, Option<Bytes>> {
        let file = self.0.file(name);
        self.blocking(move |_| {
            let file = file?;
            match read_range(&file, &range) {
                Ok(data) => Ok(Some(data.into())),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(failed("read", &file, &error)),
            }
        })
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        let file = self.0.file(name);
        self.blocking(move |_| {
            let file = file?;
            match fs::read(&file) {
                Ok(data) => Ok(Some(data.into())),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(failed("read", &file, &error)),
            }
        })
    }

    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        self.blocking(|directory| {
            let names = list(&directory.path).map_err(|error| failed("list", &directory.path, &error))?;
            Ok(names.into_iter().filter(|name| is_valid_name(name)).collect())
        })
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        let files: Result<Vec<_>, _> = names.iter().map(|name| self.0.file(name)).collect();
        self.blocking(move |_| {
            files?.iter().try_for_each(|file| match fs::remove_file(file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("delete", file, &error)),
                Ok(()) | Err(_) => Ok(()),
            })
        })
    }
}

fn read_range(path: &Path, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
    file.seek(SeekFrom::Start(range.start))?;

    let mut data = Vec::with_capacity(length as usize);
    file.take(length).read_to_end(&mut data)?;
    Ok(data)
}

fn failed(verb: &str, path: &Path, error: &io::Error) -> StoreError {
    StoreError::io(format_args!("cannot {verb} {}", path.display()), error)
}

/// Maps a key to a name that stays inside the directory and is unique on case-insensitive file systems.
fn file_name(key: &str) -> String {
    let mut name = String::new();
    for byte in key.bytes() {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' => name.push(char::from(byte)),
            b'/' => name.push('+'),
            _ => _ = write!(name, "%{byte:02x}"),
        }
    }
    if name.len() > MAX_NAME {
        name.truncate(MAX_NAME);
        _ = write!(name, "~{:032x}", xxh3_128(key.as_bytes()));
    }
    name + ".cell"
}

fn encode(version: u64, value: &[u8]) -> Vec<u8> {
    let mut bytes = [PREFIX, &version.to_le_bytes(), value].concat();
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<Cell> {
    let (body, checksum) = bytes.split_last_chunk()?;
    let (version, value) = body.strip_prefix(PREFIX)?.split_first_chunk()?;
    let intact = xxh3_64(body) == u64::from_le_bytes(*checksum);
    intact.then(|| Cell::new(u64::from_le_bytes(*version), Bytes::copy_from_slice(value)))
}

fn read(file: &Path) -> Result<Option<Cell>, StoreError> {
    match fs::read(file) {
        Ok(bytes) => decode(&bytes).map(Some).ok_or_else(|| {
            StoreError::permanent(format!(
                "{} is damaged or was written by a newer release; restore it, or delete it to start over",
                file.display()
            ))
            .with_code(codes::CHECKPOINT_DAMAGED)
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", file, &error)),
    }
}

/// A file of this size is removed from the page cache once it is durable.
#[cfg(target_os = "linux")]
const UNCACHED_BYTES: usize = 256 << 10;

fn write_cell(directory: &Path, file: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    let written = replace(file, &[bytes]).and_then(|()| sync(directory));
    written.map_err(|error| failed("write", file, &error))
}

/// Replaces a file atomically. The change is durable once its directory is synced.
fn replace(file: &Path, pieces: &[impl AsRef<[u8]>]) -> io::Result<()> {
    let mut out = tempfile::Builder::new()
        .prefix(UNFINISHED_PREFIX)
        .suffix(".tmp")
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(file.with_file_name(""))?;
    for piece in pieces {
        out.write_all(piece.as_ref())?;
    }
    out.as_file().sync_all()?;
    // Large files are rarely read again. Freeing their pages lets the next write reuse them, and keeps input cached.
    #[cfg(target_os = "linux")]
    if pieces.iter().map(|piece| piece.as_ref().len()).sum::<usize>() >= UNCACHED_BYTES {
        let _ = rustix::fs::fadvise(out.as_file(), 0, None, rustix::fs::Advice::DontNeed);
    }
    out.persist(file)?;
    Ok(())
}

fn sync(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_swap_needs_the_current_version_and_survives_reopening() {
        let directory = tempfile::tempdir().unwrap();
        let store = DirectoryStore::open(directory.path().join("new")).unwrap();
        assert_eq!(store.get("a/b").await.unwrap(), None);
        assert_eq!(store.swap("a/b", Some(1), "x".into()).await.unwrap(), Swap::Conflict);
        assert_eq!(store.swap("a/b", None, "x".into()).await.unwrap(), Swap::Stored(1));
        assert_eq!(store.swap("a/b", None, "y".into()).await.unwrap(), Swap::Conflict);
        assert_eq!(store.swap("a/b", Some(1), "z".into()).await.unwrap(), Swap::Stored(2));
        assert!(store.swap("big", None, vec![0; MAX_CELL_BYTES + 1].into()).await.unwrap_err().is_permanent());
        drop(store);
        let store = DirectoryStore::open(directory.path().join("new")).unwrap();
        assert_eq!(store.get("a/b").await.unwrap(), Some(Cell::new(2, "z".into())));
    }

    #[tokio::test]
    async fn files_survive_reopening_and_unfinished_ones_do_not() {
        let directory = tempfile::tempdir().unwrap();
        let store = DirectoryStore::open(directory.path()).unwrap();
        assert!(store.list_files().await.unwrap().is_empty());
        store.swap(HEAD_KEY, None, "head".into()).await.unwrap();
        for name in ["a", "b", "b"] {
            store.put_file(name, name.into()).await.unwrap();
        }
        assert!(store.put_file("../lock", "x".into()).await.unwrap_err().is_permanent());
        store.delete_files(&["a".to_owned(), "missing".to_owned()]).await.unwrap();
        drop(store);
        for name in ["c.7.tmp", "notes.txt"] {
            fs::write(directory.path().join(FILES).join(name), "x").unwrap();
        }
        let store = DirectoryStore::open(directory.path()).unwrap();
        assert_eq!(store.list_files().await.unwrap(), ["b"]);
        assert_eq!((store.get_file("a").await.unwrap(), store.get_file("b").await.unwrap()), (None, Some("b".into())));
        let mut on_disk = list(directory.path()).unwrap();
        on_disk.sort();
        assert_eq!(on_disk, ["b", "notes.txt"]);
        #[cfg(unix)]
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&directory.path().join(FILES).metadata().unwrap()) & 0o077, 0);
    }

    #[tokio::test]
    async fn checkpoint_files_without_a_head_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let store = DirectoryStore::open(directory.path()).unwrap();
        store.put_file("a", "a".into()).await.unwrap();
        drop(store);
        assert_eq!(DirectoryStore::open(directory.path()).unwrap_err().code(), codes::CHECKPOINT_DAMAGED);
    }

    #[test]
    fn a_full_disk_has_its_own_code_and_is_retried() {
        let error = failed("write", Path::new("a"), &io::ErrorKind::StorageFull.into());
        assert_eq!((error.code(), error.is_permanent()), (codes::CHECKPOINT_STORE_FULL, false));
    }

    #[test]
    fn a_directory_has_one_user_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let _first = DirectoryStore::open(directory.path()).unwrap();
        assert!(DirectoryStore::open(directory.path()).unwrap_err().to_string().contains("in use by another run"));
    }

    #[test]
    fn a_run_waits_for_the_previous_one_to_release_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let first = DirectoryStore::open(directory.path()).unwrap();

        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(Duration::from_millis(50));
                drop(first);
            });
            DirectoryStore::open(directory.path()).unwrap();
        });
    }

    #[test]
    fn every_truncation_and_changed_byte_is_detected() {
        let bytes = encode(7, b"value");
        assert_eq!(decode(&bytes), Some(Cell::new(7, "value".into())));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!((decode(&bytes[..at]), decode(&changed)), (None, None));
        }
    }

    #[test]
    fn keys_map_to_distinct_plain_file_names() {
        assert_eq!(file_name("../A+b"), "%2e%2e+%41%2bb.cell");
        let long = "é".repeat(300);
        let names = [file_name(&format!("{long}a")), file_name(&format!("{long}b"))];
        assert!(names[0] != names[1] && names[0].len() < 255);
    }
}
