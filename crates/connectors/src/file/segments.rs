//! Writes a folder of rolled files under checkpoints.
//!
//! A hidden file is created empty when its first rows are staged. It grows by one [`Patch`] per checkpoint, and loses
//! its dot after the last. A commit never creates a file, so a file that has neither name was finished and then
//! removed by a reader.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Instant;

use squall::SinkError;

use super::folder::{FolderSettings, finished_path};
use super::output::sync_parent;
use super::patch::{Patch, Warn};
use super::sink::io_error;

/// One task's files.
pub(super) struct Segments {
    settings: FolderSettings,
    /// The task and the process, as part of a name. The letter tells a sink without checkpoints to leave the file alone.
    writer: String,
    last_name: i64,
    /// The unfinished file and the time of its creation.
    current: Option<(PathBuf, File, Instant)>,
    /// Whether a patch is staged but not committed.
    is_pending: bool,
}

impl Segments {
    pub fn new(settings: FolderSettings, task: u32) -> Self {
        let writer = format!("{task}-c{}", std::process::id());
        Self { settings, writer, last_name: 0, current: None, is_pending: false }
    }

    /// Returns the patch for `rows`. It names the unfinished file even without rows, so that a recovery finishes it.
    pub fn stage(&mut self, header: &[u8], rows: &[u8]) -> io::Result<Option<Patch>> {
        if self.current.is_none() && !rows.is_empty() {
            let path = self.settings.next_path(&mut self.last_name, &self.writer);
            fs::create_dir_all(&self.settings.path)?;
            let file = File::options().read(true).write(true).create_new(true).open(&path)?;
            sync_parent(&path)?;
            self.current = Some((path, file, Instant::now()));
        }
        let Some((path, file, since)) = &self.current else { return Ok(None) };
        if !path.try_exists()? {
            // Either the file was deleted, or a newer generation has finished it and this task must stop.
            let cause = format!("the unfinished file {} has disappeared, with its committed rows", path.display());
            return Err(io::Error::new(ErrorKind::InvalidData, cause));
        }
        let mut patch = Patch::new(path, file, header, rows)?;
        patch.is_segment = true;
        patch.is_last = patch.end() >= self.settings.roll_size || since.elapsed() >= self.settings.roll_interval;
        self.is_pending = true;
        Ok(Some(patch))
    }

    /// Applies a patch. The file of an earlier generation is then finished, because no task continues it.
    pub fn commit(&mut self, patch: &Patch, warn: Warn<'_>) -> Result<(), SinkError> {
        let io = |error| io_error(&patch.path, &error);
        let Some((_, file, _)) = self.current.as_ref().filter(|(path, ..)| *path == patch.path) else {
            return patch.apply_elsewhere(warn);
        };
        patch.apply(file, warn)?;
        self.is_pending = false;
        if patch.is_last { self.close().map_err(io) } else { Ok(()) }
    }

    /// Finishes the current file, unless a recovery may still add rows to it.
    pub fn close(&mut self) -> io::Result<()> {
        if let Some((path, ..)) = self.current.as_ref().filter(|_| !self.is_pending) {
            finish(path)?;
            self.current = None;
        }
        Ok(())
    }
}

/// Removes the dot from a file's name, unless that has been done.
pub(super) fn finish(hidden: &Path) -> io::Result<()> {
    match fs::rename(hidden, finished_path(hidden)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => sync_parent(hidden),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn open(folder: &Path) -> Segments {
        let (format, roll_interval) = (squall_formats::Format::Csv, Duration::MAX);
        Segments::new(FolderSettings { path: folder.to_owned(), format, roll_size: 100, roll_interval }, 0)
    }

    /// Returns the content of each file, and whether it is hidden.
    fn files(folder: &Path) -> Vec<(String, bool)> {
        let file =
            |it: fs::DirEntry| (fs::read_to_string(it.path()).unwrap(), it.file_name().as_encoded_bytes()[0] == b'.');
        fs::read_dir(folder).unwrap().flatten().map(file).collect()
    }

    #[test]
    fn a_recovery_finishes_the_file_and_a_replaced_task_changes_nothing() {
        let (folder, warn): (_, Warn<'_>) = (tempfile::tempdir().unwrap(), &|warning| panic!("{warning}"));
        let mut old = open(folder.path());
        let first = old.stage(b"n\n", b"1\n").unwrap().unwrap();
        old.commit(&first, warn).unwrap();
        let second = old.stage(b"n\n", b"2\n").unwrap().unwrap();
        old.close().unwrap();
        assert_eq!(files(folder.path()), [("n\n1\n".to_owned(), true)]);

        open(folder.path()).commit(&second, warn).unwrap();
        old.commit(&second, warn).unwrap();
        assert!(old.stage(b"n\n", b"3\n").is_err());
        open(folder.path()).commit(&second, warn).unwrap();
        assert_eq!(files(folder.path()), [("n\n1\n2\n".to_owned(), false)]);

        fs::remove_file(finished_path(&second.path)).unwrap();
        let warnings = std::cell::Cell::new(0);
        open(folder.path()).commit(&second, &|_| warnings.set(warnings.get() + 1)).unwrap();
        assert_eq!(warnings.get(), 1);
        assert_eq!(files(folder.path()), []);
    }
}
