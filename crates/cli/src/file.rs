//! Reads files of settings, and creates output files without overwriting existing ones or leaving partial downloads.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, PersistError};

use crate::error::CliError;

/// The size limit of a file of settings.
const MAX_SETTINGS_BYTES: u64 = 256 << 10;

/// Reads a configuration file, or another small file of settings.
///
/// # Errors
/// Fails if the file cannot be read, is too large or is not UTF-8.
pub fn read_settings(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_SETTINGS_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_SETTINGS_BYTES {
        let message = format!("the file is larger than {} KiB, the limit for settings", MAX_SETTINGS_BYTES >> 10);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    io::read_to_string(bytes.as_slice())
}

/// Creates a new file. Only the owner can read a `secret` file.
///
/// # Errors
/// Fails if the file exists or cannot be created.
pub fn create(path: &Path, secret: bool) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(if secret { 0o600 } else { 0o644 }).open(path)
}

/// Reads a key, a token or a certificate.
///
/// # Errors
/// Fails like [`read_settings`].
pub fn read_text(path: &Path) -> Result<String, CliError> {
    read_settings(path).map_err(|source| CliError::File { what: "read", path: path.to_owned(), source })
}

/// Creates or replaces a file in one durable step. Only the owner can read a `secret` file.
///
/// # Errors
/// Fails on an I/O error.
pub fn replace(path: &Path, text: &str, secret: bool) -> Result<(), CliError> {
    let write = || {
        let folder = std::path::absolute(path)?.with_file_name("");
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(if secret { 0o600 } else { 0o644 });
        let mut file = tempfile::Builder::new().permissions(permissions).tempfile_in(&folder)?;

        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(folder)?.sync_all()
    };
    write().map_err(|source| CliError::File { what: "write", path: path.to_owned(), source })
}

/// Makes a new file's name survive a power cut, and warns if that fails.
pub fn sync_name(path: &Path) {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if let Err(error) = File::open(parent).and_then(|folder| folder.sync_all()) {
        crate::output::write_stderr(&format!("warning: cannot sync the folder of {}: {error}\n", path.display()));
    }
}

/// A temporary file that is moved to its target path when complete, or deleted on drop.
pub struct PartialFile {
    file: NamedTempFile,
    target: PathBuf,
    written: u64,
}

impl PartialFile {
    /// Creates a temporary file next to `target`. Only the owner can read a `secret` file.
    ///
    /// # Errors
    /// Fails if `target` exists or the file cannot be created.
    pub fn begin(target: &Path, secret: bool) -> io::Result<Self> {
        if target.symlink_metadata().is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let dir = target.file_name().and(target.parent()).ok_or(io::ErrorKind::InvalidFilename)?;
        let file =
            tempfile::Builder::new().prefix(".squall-").suffix(".part").make_in(dir, |path| create(path, secret))?;
        Ok(Self { file, target: target.to_owned(), written: 0 })
    }

    /// Returns the number of bytes written.
    pub const fn written(&self) -> u64 {
        self.written
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.as_file().write_all(bytes)?;
        self.written += bytes.len() as u64;
        Ok(())
    }

    /// Returns a handle for writes at any offset, which [`written`](Self::written) does not count.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn handle(&self) -> io::Result<File> {
        self.file.as_file().try_clone()
    }

    /// Truncates the file.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn start_over(&mut self) -> io::Result<()> {
        self.file.as_file().set_len(0)?;
        self.file.rewind()?;
        self.written = 0;
        Ok(())
    }

    /// Moves the file to its target path and returns its size.
    ///
    /// # Errors
    /// Fails if the target now exists, or on an I/O error.
    pub fn keep(self) -> io::Result<u64> {
        self.file.as_file().sync_all()?;
        let size = self.file.as_file().metadata()?.len();

        if let Err(PersistError { error, file }) = self.file.persist_noclobber(&self.target) {
            if error.kind() == io::ErrorKind::AlreadyExists {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            // Some file systems support neither exclusive renames nor hard links.
            reserve_and_rename(file, &self.target)?;
        }
        Ok(size)
    }
}

/// Moves a file with a plain rename. It first creates `target`, so that the rename replaces nobody else's file.
fn reserve_and_rename(file: NamedTempFile, target: &Path) -> io::Result<()> {
    create(target, true)?;

    if let Err(failure) = file.persist(target) {
        // Ignore this error, because the first one is the cause.
        let _ = std::fs::remove_file(target);
        return Err(failure.error);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    fn names(dir: &Path) -> Vec<OsString> {
        std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    #[test]
    fn a_file_appears_complete_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("state.bin");
        let mut partial = PartialFile::begin(&target, true).unwrap();
        partial.write(b"wrong").unwrap();
        drop(partial);
        assert!(names(dir.path()).is_empty());

        let mut partial = PartialFile::begin(&target, true).unwrap();
        partial.write(b"wrong again").unwrap();
        partial.start_over().unwrap();
        partial.write(b"right").unwrap();
        assert!(!target.exists());
        assert_eq!(partial.keep().unwrap(), 5);
        assert_eq!((std::fs::read(&target).unwrap(), names(dir.path()).len()), (b"right".to_vec(), 1));
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt as _;
            assert_eq!(target.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn an_existing_file_is_never_replaced_even_if_created_meanwhile() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("x");
        let mut partial = PartialFile::begin(&target, false).unwrap();
        partial.write(b"new").unwrap();
        std::fs::write(&target, "old").unwrap();
        assert_eq!(partial.keep().unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(PartialFile::begin(&target, false).err().unwrap().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!((std::fs::read(&target).unwrap(), names(dir.path()).len()), (b"old".to_vec(), 1));
    }

    #[test]
    fn a_plain_rename_replaces_no_file_either() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("x");
        let rename = |text: &str| {
            let mut file = NamedTempFile::new_in(dir.path()).unwrap();
            file.write_all(text.as_bytes()).unwrap();
            reserve_and_rename(file, &target)
        };

        rename("old").unwrap();
        assert_eq!(rename("new").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!((std::fs::read(&target).unwrap(), names(dir.path()).len()), (b"old".to_vec(), 1));
    }
}
