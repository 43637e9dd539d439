//! A store that keeps each cell in a file.
//!
//! ```text
//! magic "SQCL" | format u16 (1) | version u64 | value | xxh3 of all before, u64
//! ```
//!
//! Numbers are little-endian. A swap writes a temporary file, syncs it, renames it and syncs the directory.

use std::fmt::Write as _;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::{Cell, MAX_CELL_BYTES, Store, StoreError, StoreFuture, Swap};

/// The magic number and the format.
const PREFIX: &[u8] = b"SQCL\x01\x00";
/// Longer file names are shortened and end in a hash.
const MAX_NAME: usize = 160;

/// A [`Store`] in a local directory. It locks the directory until it is dropped.
#[derive(Clone, Debug)]
pub struct DirectoryStore(Arc<Directory>);

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// The locked file. The mutex makes swaps atomic within the process.
    lock: Mutex<File>,
}

impl DirectoryStore {
    /// Opens the directory, creating it if needed.
    ///
    /// # Errors
    /// Fails if the directory is not writable or another run is using it.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StoreError> {
        let path = path.into();
        let failed = |error: io::Error| {
            StoreError::permanent(format!("cannot use {} as the state directory: {error}", path.display()))
        };
        fs::create_dir_all(&path).map_err(failed)?;
        let lock = File::options().create(true).truncate(false).write(true).open(path.join("lock")).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self(Arc::new(Directory { path, lock: Mutex::new(lock) }))),
            Err(TryLockError::Error(error)) => Err(failed(error)),
            Err(TryLockError::WouldBlock) => Err(StoreError::permanent(format!(
                "the state directory {} is in use by another run; stop that run or use another directory",
                path.display()
            ))),
        }
    }

    fn blocking<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Directory, &Path) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let (directory, name) = (self.0.clone(), file_name(key));
        Box::pin(async move {
            let task = tokio::task::spawn_blocking(move || work(&directory, &directory.path.join(name)));
            task.await.map_err(StoreError::unavailable)?
        })
    }
}

impl Store for DirectoryStore {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        self.blocking(key, |_, file| read(file))
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        self.blocking(key, move |directory, file| {
            if value.len() > MAX_CELL_BYTES {
                return Err(StoreError::permanent(format!("a cell holds at most {MAX_CELL_BYTES} bytes")));
            }
            let _lock = directory.lock.lock().unwrap_or_else(PoisonError::into_inner);
            if read(file)?.map(|cell| cell.version) != expected {
                return Ok(Swap::Conflict);
            }
            let version = expected.map_or(1, |version| version + 1);
            write(&directory.path, file, &encode(version, &value))
                .map_err(|error| StoreError::unavailable(format!("cannot write {}: {error}", file.display())))?;
            Ok(Swap::Stored(version))
        })
    }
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
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StoreError::unavailable(format!("cannot read {}: {error}", file.display()))),
    }
}

fn write(directory: &Path, file: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = file.with_extension("tmp");
    let mut out = File::create(&temporary)?;
    out.write_all(bytes)?;
    out.sync_all()?;
    fs::rename(&temporary, file)?;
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

    #[test]
    fn a_directory_has_one_user_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let _first = DirectoryStore::open(directory.path()).unwrap();
        assert!(DirectoryStore::open(directory.path()).unwrap_err().to_string().contains("in use by another run"));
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
