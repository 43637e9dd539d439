//! Records that a folder sink has finished a file, so that a recovery can tell it from a lost one.
//!
//! A reader may remove a finished file at once. The sink therefore creates the empty file `.squall/WRITER/N.done` before
//! it renames the file of checkpoint `N`. Only the newest checkpoint's commit is ever repeated, so older markers are
//! deleted. The remaining one shows if the folder has output that is newer than a restored checkpoint.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use squall::{CommitId, SinkError};

use super::identity::parent;
use super::output::{create_folder, sync_parent};
use crate::OUTPUT_AHEAD;

/// The marker of one task at one checkpoint.
pub(super) struct DoneMarker {
    pub path: PathBuf,
    checkpoint: u64,
}

impl DoneMarker {
    /// Returns the marker for the commit `id` to the file `hidden`.
    pub fn new(hidden: &Path, id: &CommitId) -> Self {
        Self::in_folder(parent(hidden), id)
    }

    /// Returns the marker for the commit `id` to a sink's folder.
    pub fn in_folder(folder: &Path, id: &CommitId) -> Self {
        let writer = format!("squall-{}-{}-{}", id.lineage(), id.component(), id.task_index()).replace('/', "_");
        let checkpoint = id.checkpoint();
        Self { path: folder.join(format!(".squall/{writer}/{checkpoint}.done")), checkpoint }
    }

    /// Returns the checkpoints and the paths of the task's markers.
    fn existing(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let entries = match fs::read_dir(parent(&self.path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };
        let number = |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_suffix(".done")?.parse().ok();
        Ok(entries.iter().filter_map(|entry| Some((number(entry)?, entry.path()))).collect())
    }

    /// Fails if a later checkpoint has finished a file, or if this one has although its commit `is_new`.
    pub fn check_not_behind(&self, is_new: bool) -> Result<(), SinkError> {
        let existing = self
            .existing()
            .map_err(|error| SinkError::retry(format!("cannot read {}: {error}", parent(&self.path).display())))?;
        match existing.into_iter().map(|(number, _)| number).max() {
            Some(newest) if newest > self.checkpoint || newest == self.checkpoint && is_new => {
                Err(SinkError::fatal(format!(
                    "{} shows the output of checkpoint {newest}, but this task is at checkpoint {}, so it would write rows \
                 twice; see `squall explain {OUTPUT_AHEAD}`",
                    parent(&self.path).display(),
                    self.checkpoint - u64::from(is_new)
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns `true` if this checkpoint or a later one has finished a file.
    pub fn is_reached(&self) -> io::Result<bool> {
        Ok(self.existing()?.iter().any(|(number, _)| *number >= self.checkpoint))
    }

    /// Creates the marker durably, and deletes those of earlier checkpoints.
    pub fn create(&self) -> io::Result<()> {
        create_folder(parent(&self.path))?;
        File::create(&self.path)?.sync_all()?;
        sync_parent(&self.path)?;
        for (number, path) in self.existing()? {
            if number < self.checkpoint
                && let Err(error) = fs::remove_file(path)
                && error.kind() != ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(())
    }
}
