//! Requests an admin token through a file in a master's data directory. Write access there already implies full
//! control.
//!
//! This creates the first token, or a new one when all are lost. The file holds only the secret's hash. The leader
//! finds it on any master during the member poll, and that master removes it once the token exists.
//!
//! Invariant: a file that other users could have written is rejected.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use squall_control::{SecretHash, TokenId};
use squall_types::cluster::UserName;

use super::Secret;

const FILE: &str = "wanted-token.json";
/// The size limit of the request file.
const LONGEST: u64 = 4_096;

/// A request for an admin token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The token's public id.
    pub id: TokenId,
    /// The token's user.
    pub user: UserName,
    /// The hash of the token's secret.
    pub hash: SecretHash,
}

#[derive(Serialize, Deserialize)]
struct Written {
    id: String,
    user: UserName,
    sha256: SecretHash,
}

/// Returns the path of the request file.
pub fn file(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}

impl Wanted {
    /// Creates a request for a token with this secret.
    pub fn new(user: UserName, secret: &Secret, number: u64) -> Self {
        Self { id: TokenId::new(number), user, hash: secret.hash() }
    }

    /// Writes the request, replacing any pending one. The file gets the directory's owner.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn ask(&self, data_dir: &Path) -> io::Result<()> {
        fs::create_dir_all(data_dir)?;
        let written = Written { id: self.id.to_string(), user: self.user.clone(), sha256: self.hash };
        let bytes = serde_json::to_vec(&written).map_err(io::Error::other)?;

        let mut draft = tempfile::NamedTempFile::new_in(data_dir)?;
        draft.write_all(&bytes)?;
        let owner = fs::metadata(data_dir)?;
        let mine = draft.as_file().metadata()?;
        if (owner.uid(), owner.gid()) != (mine.uid(), mine.gid()) {
            std::os::unix::fs::fchown(draft.as_file(), Some(owner.uid()), Some(owner.gid()))?;
        }

        draft.as_file().sync_all()?;
        draft.persist(file(data_dir))?;
        Ok(())
    }

    /// Reads the pending request, if there is one.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed, or if another user could have written it.
    pub fn read(data_dir: &Path) -> io::Result<Option<Self>> {
        let path = file(data_dir);
        let file = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let (meta, folder) = (file.metadata()?, fs::metadata(data_dir)?);
        if meta.mode() & 0o022 != 0 || ![folder.uid(), 0].contains(&meta.uid()) {
            let why = "the file is writable by other users, or its owner differs from the data directory's";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        let mut bytes = Vec::new();
        io::Read::read_to_end(&mut io::Read::take(file, LONGEST), &mut bytes)?;
        let written: Written = serde_json::from_slice(&bytes).map_err(io::Error::other)?;
        let id = written.id.parse().map_err(io::Error::other)?;
        Ok(Some(Self { id, user: written.user, hash: written.sha256 }))
    }

    /// Removes the request, once its token exists.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn remove(data_dir: &Path) -> io::Result<()> {
        fs::remove_file(file(data_dir))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::OpenOptionsExt as _;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn wanted(number: u64) -> Wanted {
        Wanted::new("ann".parse().unwrap(), &Secret::new([7; 32]), number)
    }

    #[test]
    fn a_request_is_read_until_it_is_removed_and_holds_no_secret() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = folder.path().join("data");
        assert!(Wanted::read(folder.path()).unwrap().is_none());
        wanted(1).ask(&data_dir).unwrap();
        wanted(2).ask(&data_dir).unwrap();
        assert_eq!(Wanted::read(&data_dir).unwrap(), Some(wanted(2)));
        assert_eq!(fs::metadata(file(&data_dir)).unwrap().mode() & 0o777, 0o600);
        assert!(!fs::read_to_string(file(&data_dir)).unwrap().contains(Secret::new([7; 32]).reveal()));
        Wanted::remove(&data_dir).unwrap();
        assert!(Wanted::read(&data_dir).unwrap().is_none());
        assert_eq!(fs::read_dir(&data_dir).unwrap().count(), 0, "no drafts are left");
    }

    #[test]
    fn a_request_that_others_could_have_written_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        wanted(1).ask(folder.path()).unwrap();
        let open = fs::Permissions::from_mode(0o622);
        fs::set_permissions(file(folder.path()), open).unwrap();
        assert_eq!(Wanted::read(folder.path()).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        for invalid in ["", "{}", "[1]", r#"{"id":"x","user":"a b","sha256":[]}"#] {
            fs::remove_file(file(folder.path())).unwrap();
            let mut draft = File::options().write(true).create_new(true).mode(0o600).open(file(folder.path())).unwrap();
            draft.write_all(invalid.as_bytes()).unwrap();
            assert!(Wanted::read(folder.path()).is_err(), "{invalid}");
        }
    }
}
