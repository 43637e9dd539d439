//! The file in a master's data directory that holds the key of the stored secrets. It is in neither the log nor backups.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use squall_control::registry::SecretKeyId;
use squall_daemon::SealingKey;

/// A master's copy of the key. Each access reads the file, so an operator can supply it while the master runs.
#[derive(Clone)]
pub struct KeyFile {
    data_dir: PathBuf,
}

impl KeyFile {
    /// Refers to the file in a data directory.
    pub fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned() }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.data_dir.join("secrets.key")
    }

    /// Returns the key, or `None` if the file is missing or damaged.
    pub fn read(&self) -> Option<SealingKey> {
        SealingKey::parse(&std::fs::read_to_string(self.path()).ok()?)
    }

    /// Returns the key if it has this ID.
    pub(crate) fn get(&self, id: SecretKeyId) -> Option<SealingKey> {
        self.read().filter(|key| key.id() == id.0)
    }

    /// Stores a key durably, for the owner only. Another key is kept beside it, because an old backup may need that.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn write(&self, key: &SealingKey) -> io::Result<()> {
        std::fs::create_dir_all(&self.data_dir)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.data_dir)?;
        file.write_all(key.reveal().as_bytes())?;
        file.as_file().sync_all()?;

        if let Some(other) = self.read().filter(|other| other.id() != key.id()) {
            std::fs::rename(self.path(), self.path().with_added_extension(format!("{:016x}", other.id())))?;
        }
        file.persist(self.path())?;
        std::fs::File::open(&self.data_dir)?.sync_all()
    }
}
