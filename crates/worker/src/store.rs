//! Locks the worker's data directory, and reads and writes the persisted state in it.

use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use squall_daemon::releases::OldPrograms;
use squall_daemon::{Sha256, replace_file};

use crate::core::PersistedState;
use crate::error::WorkerError;
use crate::user::SlotUser;

/// The header of the state file. A new format must change the number.
const MAGIC: &str = "squall-worker 1";
const STATE_FILE: &str = "memory";
/// The longest Unix socket path that all supported systems accept.
const MAX_SOCKET_PATH: usize = 100;

/// A worker's data directory, locked by this process.
#[derive(Debug)]
pub(crate) struct Store {
    folder: PathBuf,
    _lock: File,
}

impl Store {
    /// Creates the directory if needed, and locks it.
    ///
    /// Set `user` if slots run as another user. Its group can then reach the slot directories and packages, which may
    /// hold secrets, but nothing else.
    pub(crate) fn open(folder: &Path, user: Option<SlotUser>) -> Result<Self, WorkerError> {
        let disk = |source| WorkerError::Disk { path: folder.to_owned(), source: std::sync::Arc::new(source) };
        let existed = folder.is_dir();
        std::fs::create_dir_all(folder.join("slots")).map_err(disk)?;
        std::fs::create_dir_all(folder.join("packages")).map_err(disk)?;
        std::fs::create_dir_all(folder.join("keys")).map_err(disk)?;
        std::fs::create_dir_all(folder.join("cells")).map_err(disk)?;
        let mode = if user.is_some() { 0o711 } else { 0o700 };
        for part in [folder.join("slots"), folder.join("packages")] {
            user.map_or(Ok(()), |user| std::os::unix::fs::chown(&part, None, Some(user.gid))).map_err(disk)?;
            set_mode(&part, mode & 0o770).map_err(disk)?;
        }
        // Never remove permissions from an existing directory, because it may be shared, like `/tmp`.
        let before = std::fs::metadata(folder).map_err(disk)?.permissions().mode();
        set_mode(folder, if existed { before | mode & 0o011 } else { mode }).map_err(disk)?;
        make_private(&folder.join("keys")).map_err(disk)?;
        make_private(&folder.join("cells")).map_err(disk)?;
        let folder = folder.canonicalize().map_err(disk)?;
        let store = folder.join("lock");
        let lock = File::options().create(true).truncate(false).write(true).open(&store);
        let lock = lock.map_err(WorkerError::disk(&store))?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(WorkerError::InUse(folder)),
            Err(error) => return Err(WorkerError::disk(&store)(error.into())),
        }
        let store = Self { folder, _lock: lock };
        let socket = store.slot(u16::MAX).join(squall_proto::slot::SOCKET);
        if socket.as_os_str().len() > MAX_SOCKET_PATH {
            return Err(WorkerError::PathTooLong(socket));
        }
        Ok(store)
    }

    /// Returns the folder of the package cache.
    pub(crate) fn packages(&self) -> PathBuf {
        self.folder.join("packages")
    }

    /// Returns the folder for local copies of cells.
    pub(crate) fn cells(&self) -> PathBuf {
        self.folder.join("cells")
    }

    /// Returns the folder for the logs of finished topologies. It is created when it is first needed.
    pub(crate) fn archived_logs(&self) -> PathBuf {
        self.folder.join("finished-logs")
    }

    /// Returns the folder for slot certificates.
    pub(crate) fn keys(&self) -> PathBuf {
        self.folder.join("keys")
    }

    /// Returns a slot's folder.
    pub(crate) fn slot(&self, number: u16) -> PathBuf {
        self.folder.join("slots").join(number.to_string())
    }

    /// Returns the file that names the topology that owns a slot's logs. Slots cannot write to it.
    pub(crate) fn owner(&self, number: u16) -> PathBuf {
        self.folder.join("slots").join(format!("{number}.owner"))
    }

    /// Returns the numbers of the slots that have a folder.
    pub(crate) fn slots(&self) -> Result<Vec<u16>, WorkerError> {
        let folder = self.folder.join("slots");
        let entries = std::fs::read_dir(&folder).map_err(WorkerError::disk(&folder))?;
        let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        Ok(numbers.collect())
    }

    fn file(&self) -> PathBuf {
        self.folder.join(STATE_FILE)
    }

    /// Reads the persisted state, or returns the default if there is none.
    pub(crate) fn read(&self) -> Result<PersistedState, WorkerError> {
        let path = self.file();
        match std::fs::read_to_string(&path) {
            Ok(text) => decode(&text).map_err(|what| WorkerError::Damaged { path, what }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(PersistedState::default()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(WorkerError::Damaged { path, what: "invalid UTF-8" })
            }
            Err(error) => Err(WorkerError::disk(path)(error)),
        }
    }

    /// Like [`read`](Self::read), but fails if a slot is to run a cached program that is too old for this release.
    pub(crate) fn read_at_start(&self) -> Result<PersistedState, WorkerError> {
        let state = self.read()?;

        let mut old = OldPrograms::default();
        for slot in state.wanted.values() {
            if let Some(package) = slot.program.package
                && let Ok(file) = std::fs::metadata(self.packages().join(package.to_string()))
                && let Ok(topology) = serde_json::from_str(&slot.description)
            {
                old.check(&topology, file.len());
            }
        }

        old.into_result().map_err(WorkerError::OldPrograms)?;
        Ok(state)
    }

    /// Writes and deletes a small file. Returns the error, unless the disk is only full.
    pub(crate) fn write_error(&self) -> Option<String> {
        let path = self.folder.join("write-check");
        let error = std::fs::write(&path, b"\n").err();
        let error = error.or(std::fs::remove_file(&path).err())?;

        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        (!is_full).then(|| format!("cannot write to {}: {error}", self.folder.display()))
    }

    /// Replaces the persisted state atomically.
    pub(crate) fn write(&self, state: &PersistedState) -> io::Result<()> {
        replace_file(&self.file(), encode(state).as_bytes())?;
        File::open(&self.folder)?.sync_all()
    }
}

/// Restricts a folder to its owner, because topology settings may contain secrets.
pub(crate) fn make_private(folder: &Path) -> io::Result<()> {
    set_mode(folder, 0o700)
}

/// Returns the masters that the worker with this data directory has learned of, even while it runs.
pub fn known_masters(data_dir: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(data_dir.join(STATE_FILE)).unwrap_or_default();
    decode(&text).map_or_default(|state| state.masters)
}

fn set_mode(folder: &Path, mode: u32) -> io::Result<()> {
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(mode))
}

fn encode(state: &PersistedState) -> String {
    let body = serde_json::to_string(state).expect("numbers, names and texts are JSON");
    format!("{MAGIC} {}\n{body}\n", checksum(&body))
}

fn decode(text: &str) -> Result<PersistedState, &'static str> {
    let (head, body) = text.split_once('\n').ok_or("the file is truncated")?;
    let sum = head.strip_prefix(MAGIC).ok_or("unknown format, possibly from a newer release")?;
    let body = body.strip_suffix('\n').ok_or("the file is truncated")?;
    if sum.trim() != checksum(body) {
        return Err("checksum mismatch");
    }
    serde_json::from_str(body).map_err(|_| "unknown format, possibly from a newer release")
}

fn checksum(body: &str) -> String {
    Sha256::of(body.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample_state() -> PersistedState {
        let mut state = PersistedState::default();
        state.begin_incarnation(7);
        state.next_slot_incarnation(3, None);
        state.masters = vec!["a:1".to_owned()];
        state
    }

    #[test]
    fn state_starts_empty_and_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), None).unwrap();
        assert_eq!(store.read().unwrap(), PersistedState::default());
        store.write(&sample_state()).unwrap();
        assert_eq!(store.read().unwrap(), sample_state());
    }

    #[test]
    fn any_flipped_or_missing_byte_is_detected() {
        let text = encode(&sample_state());
        assert_eq!(decode(&text), Ok(sample_state()));
        for at in 0..text.len() {
            assert!(decode(&text[..at]).is_err(), "cut at {at}");
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            let flipped = String::from_utf8(bytes).unwrap();
            assert!(decode(&flipped) != Ok(sample_state()) || at < 4, "flipped at {at}");
        }
    }

    proptest! {
        #[test]
        fn malformed_json_is_rejected_without_a_panic(at: prop::sample::Index, cut in 0_usize..4, other in "[\\[\\]{}\",:0-9a-z-]{0,4}") {
            let body = serde_json::to_string(&sample_state()).unwrap();
            let at = at.index(body.len());
            let changed = format!("{}{other}{}", &body[..at], &body[(at + cut).min(body.len())..]);
            // Use a valid checksum, so that the JSON parser sees the input.
            let read = decode(&format!("{MAGIC} {}\n{changed}\n", checksum(&changed)));
            prop_assert!(read.is_ok() || read == Err("unknown format, possibly from a newer release"));
        }
    }

    #[test]
    fn a_slot_with_a_binary_of_release_0_4_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let archive =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../pipeline/tests/released/0.4.0/cluster/node.tar.gz");
        let mut tar = std::process::Command::new("tar");
        assert!(tar.args(["--no-same-owner", "-xzf"]).arg(archive).current_dir(&dir).status().unwrap().success());

        // The archive lacks that binary, and the other topologies run a script.
        let store = Store::open(&dir.path().join("n1/worker"), None).unwrap();
        let slots = store.read_at_start().unwrap().wanted;

        let counts = slots.values().find(|slot| slot.program.topology.as_str() == "counts").unwrap();
        let binary = store.packages().join(counts.program.package.unwrap().to_string());
        std::fs::File::create(binary).unwrap().set_len(2 << 20).unwrap();

        let error = store.read_at_start().unwrap_err().to_string();
        assert!(error.ends_with(": counts (run `squall upgrade`)"), "{error}");
    }

    #[test]
    fn the_data_directory_is_locked_exclusively() {
        let dir = tempfile::tempdir().unwrap();
        let first = Store::open(dir.path(), None).unwrap();
        let error = Store::open(dir.path(), None).unwrap_err();
        assert_eq!(error.code().to_string(), "SQ8002");
        drop(first);
        assert!(Store::open(dir.path(), None).is_ok());
    }

    #[test]
    fn a_path_too_long_for_sockets_is_rejected_on_open() {
        let dir = tempfile::tempdir().unwrap();
        let error = Store::open(&dir.path().join("x".repeat(90)), None).unwrap_err();
        assert!(matches!(error, WorkerError::PathTooLong(_)), "{error:?}");
    }
}
