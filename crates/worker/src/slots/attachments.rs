//! Exposes a topology's attachments to a slot, as links into the package cache.
//!
//! A slot may run as another user and owns its directory, so the worker must not write below it. The links are
//! therefore in `N.attachments`, next to the slot's directory `N`, which gets one link to that folder.

use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use squall_types::cluster::{Attachments, BlobId};

/// Replaces the attachments of the slot in `folder` with `files`, given by name and cached path.
pub(super) fn link(folder: &Path, files: &[(String, PathBuf)]) -> io::Result<()> {
    let (links, entry) = (links(folder), folder.join(Attachments::FOLDER));
    remove(&entry)?;
    remove(&links)?;
    if files.is_empty() {
        return Ok(());
    }
    std::fs::create_dir(&links)?;
    std::fs::set_permissions(&links, std::fs::Permissions::from_mode(0o755))?;
    files.iter().try_for_each(|(name, path)| symlink(path, links.join(name)))?;
    symlink(links, entry)
}

/// Returns the blobs that the slot in `folder` was started with. They must stay cached while it runs.
pub(crate) fn linked_blobs(folder: &Path) -> impl Iterator<Item = BlobId> + use<> {
    let entries = std::fs::read_dir(links(folder)).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.path().read_link().ok()?.file_name()?.to_str()?.parse().ok())
}

fn links(folder: &Path) -> PathBuf {
    folder.with_added_extension(Attachments::FOLDER)
}

/// Removes whatever is at `path`, without following links.
fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_sees_only_the_attachments_of_its_latest_start() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, id) = (dir.path().join("0"), BlobId::from_bytes([1; 32]));
        let cached = dir.path().join(id.to_string());
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(&cached, "rows").unwrap();
        let read = |name: &str| std::fs::read_to_string(folder.join(Attachments::FOLDER).join(name)).ok();
        link(&folder, &[("a.csv".to_owned(), cached.clone())]).unwrap();
        link(&folder, &[("b.csv".to_owned(), cached.clone())]).unwrap();
        assert_eq!((read("a.csv"), read("b.csv")), (None, Some("rows".to_owned())));
        assert_eq!(linked_blobs(&folder).collect::<Vec<_>>(), [id]);
        link(&folder, &[]).unwrap();
        assert_eq!((read("b.csv"), linked_blobs(&folder).count()), (None, 0));
        assert!(cached.exists());
    }
}
