//! Records that a folder sink has finished a file, so that a recovery can tell it from a lost one.
//!
//! A reader may remove a finished file at once. The sink therefore creates the empty file `.squall/WRITER/N.done` before
//! it renames the file of checkpoint `N`. Only the newest checkpoint's commit is ever repeated, so older markers are
//! deleted.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use squall::CommitId;

use super::identity::parent;
use super::output::{create_folder, sync_parent};

/// The marker of one task at one checkpoint.
pub(super) struct DoneMarker {
    pub path: PathBuf,
    checkpoint: u64,
}

impl DoneMarker {
    /// Returns the marker for the commit `id` to the file `hidden`.
    pub fn new(hidden: &Path, id: &CommitId) -> Self {
        let writer = format!("squall-{}-{}-{}", id.lineage(), id.component(), id.task_index()).replace('/', "_");
        let checkpoint = id.checkpoint();
        Self { path: parent(hidden).join(format!(".squall/{writer}/{checkpoint}.done")), checkpoint }
    }

    /// Creates the marker durably, and deletes those of earlier checkpoints.
    pub fn create(&self) -> io::Result<()> {
        create_folder(parent(&self.path))?;
        File::create(&self.path)?.sync_all()?;
        sync_parent(&self.path)?;
        for entry in fs::read_dir(parent(&self.path))? {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(|name| name.strip_suffix(".done")?.parse::<u64>().ok());
            if number.is_some_and(|number| number < self.checkpoint)
                && let Err(error) = fs::remove_file(entry.path())
                && error.kind() != ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(())
    }
}
