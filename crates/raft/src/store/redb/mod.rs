//! Production storage: one redb file, with one transaction per batch.

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Once;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use squall_types::cluster::MasterName;

use super::codec::{self, Corruption};
use super::{Batch, Contents, Disk, Entry, HardState, Identity, Log, Snapshot, StorageError};

/// Small, frequently written records.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// The table of snapshots. It is separate, because a write to a shared page would copy the whole snapshot.
const SNAPSHOTS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("snapshots");
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
const IDENTITY: &str = "identity";
const HARD: &str = "hard";
const SNAPSHOT: &str = "snapshot";
const TERM_BEFORE: &str = "term_before";

/// A master's Raft storage in one file.
///
/// redb panics on some kinds of corruption when it opens, writes or closes a database. These panics are caught, and the
/// file keeps its last complete transaction.
pub struct RedbDisk {
    /// The open database. It is `None` only during drop.
    database: Option<Database>,
}

impl Drop for RedbDisk {
    fn drop(&mut self) {
        let database = self.database.take();
        // Corruption found while closing loses no data, so ignore it.
        let _ = catch_corruption(|| {
            drop(database);
            Ok(())
        });
    }
}

/// Runs `work`, and reports a panic as a corrupt file.
fn catch_corruption<T>(work: impl FnOnce() -> Result<T, StorageError>) -> Result<T, StorageError> {
    without_panic(work).unwrap_or(Err(StorageError::Damaged { what: "the log file", flaw: Corruption::Database }))
}

impl RedbDisk {
    /// Opens or creates the file and reads its contents. Verifies all checksums and Raft's invariants.
    ///
    /// # Errors
    /// Fails if the file is corrupt, in use, from another master or from a newer release, or on an I/O error.
    pub fn open(path: &Path, name: &MasterName) -> Result<(Self, Contents), StorageError> {
        check_magic(path)?;
        let (disk, contents) = catch_corruption(|| Self::open_and_read(path))?;
        if let Some(found) = contents.identity.as_ref().map(|identity| &identity.name).filter(|found| *found != name) {
            return Err(StorageError::OtherMaster { found: found.clone(), expected: name.clone() });
        }
        if let Some(log) = &contents.log {
            log.validate()?;
        }
        Ok((disk, contents))
    }

    fn open_and_read(path: &Path) -> Result<(Self, Contents), StorageError> {
        let mut builder = Database::builder();
        // A small cache is enough, because the log is mirrored in memory.
        builder.set_cache_size(4 << 20);
        let database = builder.create(path).map_err(StorageError::from_redb)?;
        let disk = Self { database: Some(database) };
        let contents = disk.read()?;
        Ok((disk, contents))
    }

    fn database(&self) -> &Database {
        self.database.as_ref().expect("the database is only taken on drop")
    }

    fn read(&self) -> Result<Contents, StorageError> {
        let transaction = self.database().begin_read().map_err(StorageError::from_redb)?;
        let meta = match transaction.open_table(META) {
            Ok(meta) => meta,
            Err(TableError::TableDoesNotExist(_)) => return Ok(Contents::default()),
            Err(error) => return Err(StorageError::from_redb(error)),
        };
        let identity: Option<Identity> = get(&meta, IDENTITY, "the identity")?;
        let hard: Option<HardState> = get(&meta, HARD, "the vote")?;
        let snapshot: Option<Snapshot> = match transaction.open_table(SNAPSHOTS) {
            Ok(snapshots) => get(&snapshots, SNAPSHOT, "the snapshot")?,
            // Older releases stored the snapshot in the `meta` table.
            Err(TableError::TableDoesNotExist(_)) => get(&meta, SNAPSHOT, "the snapshot")?,
            Err(error) => return Err(StorageError::from_redb(error)),
        };
        let term_before: Option<u64> = get(&meta, TERM_BEFORE, "the Raft log")?;
        let missing = |what| StorageError::Damaged { what, flaw: Corruption::Missing };
        if identity.is_none() {
            return Err(missing("the identity"));
        }
        let Some(snapshot) = snapshot else {
            return Ok(Contents { identity, log: None, hard: hard.unwrap_or_default() });
        };
        let entries = transaction.open_table(ENTRIES).map_err(StorageError::from_redb)?;
        let entries = entries.iter().map_err(StorageError::from_redb)?.map(|row| {
            let (index, bytes) = row.map_err(StorageError::from_redb)?;
            let entry: Entry = decode(bytes.value(), "a log entry")?;
            if entry.index == index.value() { Ok(entry) } else { Err(missing("the Raft log")) }
        });
        let log = Log {
            hard: hard.ok_or_else(|| missing("the vote"))?,
            term_before: term_before.ok_or_else(|| missing("the Raft log"))?,
            snapshot,
            entries: entries.collect::<Result<_, _>>()?,
        };
        Ok(Contents { identity, hard: log.hard, log: Some(log) })
    }
}

impl Disk for RedbDisk {
    fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
        catch_corruption(|| self.commit(batch))
    }
}

impl RedbDisk {
    fn commit(&self, batch: &Batch) -> Result<(), StorageError> {
        // Quick repair is off. It would cost a second fsync per commit to save milliseconds of recovery after a crash.
        let transaction = self.database().begin_write().map_err(StorageError::from_redb)?;
        {
            let mut meta = transaction.open_table(META).map_err(StorageError::from_redb)?;
            put(&mut meta, IDENTITY, batch.identity.as_ref())?;
            put(&mut meta, HARD, batch.hard.as_ref())?;
            if let Some(snapshot) = &batch.snapshot {
                let mut snapshots = transaction.open_table(SNAPSHOTS).map_err(StorageError::from_redb)?;
                put(&mut snapshots, SNAPSHOT, Some(snapshot))?;
                // An older release looks for the snapshot here. Make it report a newer format instead of finding no
                // log.
                meta.insert(SNAPSHOT, &*codec::newer_format_marker()).map_err(StorageError::from_redb)?;
            }
            put(&mut meta, TERM_BEFORE, batch.first.map(|(_, term)| term).as_ref())?;
            let mut entries = transaction.open_table(ENTRIES).map_err(StorageError::from_redb)?;
            if batch.clear {
                entries.retain(|_, _| false).map_err(StorageError::from_redb)?;
            }
            if let Some(first) = batch.entries.first() {
                entries.retain_in(first.index.., |_, _| false).map_err(StorageError::from_redb)?;
            }
            for entry in &batch.entries {
                entries.insert(entry.index, &*codec::encode(entry)).map_err(StorageError::from_redb)?;
            }
            if let Some((first, _)) = batch.first {
                entries.retain_in(..first, |_, _| false).map_err(StorageError::from_redb)?;
            }
        }
        transaction.commit().map_err(StorageError::from_redb)
    }
}

thread_local! {
    /// Whether panics on this thread are expected, and must not be printed.
    static PANIC_EXPECTED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, and returns `None` if it panics. Panics on other threads are still printed.
fn without_panic<T>(work: impl FnOnce() -> T) -> Option<T> {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !PANIC_EXPECTED.get() {
                before(panic);
            }
        }));
    });
    PANIC_EXPECTED.set(true);
    let done = std::panic::catch_unwind(AssertUnwindSafe(work));
    PANIC_EXPECTED.set(false);
    done.ok()
}

/// The first bytes of a valid redb file.
const MAGIC: [u8; 4] = *b"redb";

fn check_magic(path: &Path) -> Result<(), StorageError> {
    let file = match std::fs::File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(StorageError::from_io(error)),
    };
    let mut start = Vec::new();
    std::io::Read::read_to_end(&mut std::io::Read::take(file, 64), &mut start).map_err(StorageError::from_io)?;
    if start.is_empty() || start.starts_with(&MAGIC) {
        Ok(())
    } else {
        Err(StorageError::Damaged { what: "the log file", flaw: Corruption::Database })
    }
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8], what: &'static str) -> Result<T, StorageError> {
    codec::decode(bytes).map_err(|flaw| StorageError::Damaged { what, flaw })
}

fn get<T: serde::de::DeserializeOwned>(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &'static str,
    what: &'static str,
) -> Result<Option<T>, StorageError> {
    let found = table.get(key).map_err(StorageError::from_redb)?;
    found.map(|bytes| decode(bytes.value(), what)).transpose()
}

fn put<T: serde::Serialize>(
    table: &mut redb::Table<'_, &str, &[u8]>,
    key: &str,
    record: Option<&T>,
) -> Result<(), StorageError> {
    if let Some(record) = record {
        table.insert(key, &*codec::encode(record)).map_err(StorageError::from_redb)?;
    }
    Ok(())
}
