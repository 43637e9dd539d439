//! Writes a folder of rolled files under checkpoints.
//!
//! A hidden file is created empty when its first rows are staged. It grows by one [`Patch`] per checkpoint, and loses
//! its dot after the last. A commit never creates a file. A file that has neither name was removed by a reader if it
//! has a [`DoneMarker`], and is lost otherwise.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use squall::{CommitId, SinkError};

use super::done::DoneMarker;
use super::folder::{FolderSettings, finished_path};
use super::output::{Output, io_error, sync_parent};
use super::patch::{Patch, Warn, open_existing};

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
    /// The last commit to the unfinished file, and the file's length after it.
    committed: Option<(CommitId, u64)>,
    /// Whether this instance has staged a checkpoint, and whether it has begun to commit one of those.
    has_staged: bool,
    has_committed: bool,
}

impl Segments {
    pub fn new(settings: FolderSettings, task: u32) -> Self {
        let writer = format!("{task}-c{}", std::process::id());
        Self {
            settings,
            writer,
            last_name: 0,
            current: None,
            is_pending: false,
            committed: None,
            has_staged: false,
            has_committed: false,
        }
    }

    /// Returns the patch for `rows`. It names the unfinished file even without rows, so that a recovery finishes it.
    pub fn stage(&mut self, header: &[u8], rows: &mut Vec<u8>) -> io::Result<Option<Patch>> {
        self.has_staged = true;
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
        let found = file.metadata()?.len();
        if self.committed.as_ref().is_some_and(|(_, length)| found < *length) {
            let cause = format!("the unfinished file {} was truncated, and has lost committed rows", path.display());
            return Err(io::Error::new(ErrorKind::InvalidData, cause));
        }
        let mut patch = Patch::new(path, file, header, rows)?;
        patch.is_segment = true;
        patch.is_last = self.is_filled_by(&patch) || since.elapsed() >= self.settings.roll_interval;
        self.is_pending = true;
        Ok(Some(patch))
    }

    /// Returns the time until the unfinished file must be rolled, if there is one.
    pub fn roll_due_in(&self) -> Option<Duration> {
        self.current.as_ref().map(|(.., since)| self.settings.roll_interval.saturating_sub(since.elapsed()))
    }

    /// Returns `true` if a patch fills its file.
    pub fn is_filled_by(&self, patch: &Patch) -> bool {
        patch.end() >= self.settings.roll_size
    }

    /// Fails if the folder has output that the restored checkpoint does not cover. Call it before each commit.
    pub fn check_not_behind(&mut self, id: &CommitId, patch: Option<&Patch>) -> Result<(), SinkError> {
        if !self.has_committed {
            // A run that was refused leaves an empty file, and a checkpoint whose number another run has used.
            let is_unwritten =
                |it: &Patch| it.is_segment && it.offset == 0 && fs::metadata(&it.path).is_ok_and(|it| it.len() == 0);
            let is_new = self.has_staged || patch.is_some_and(is_unwritten);
            DoneMarker::in_folder(&self.settings.path, id).check_not_behind(is_new)?;
            self.has_committed = self.has_staged;
        }
        Ok(())
    }

    /// Applies a patch. The file of an earlier generation is then finished, because no task continues it.
    pub fn commit(&mut self, id: &CommitId, patch: &Patch, warn: Warn<'_>) -> Result<(), SinkError> {
        let io = |error| io_error(&patch.path, &error);
        let Some((_, file, _)) = self.current.as_ref().filter(|(path, ..)| *path == patch.path) else {
            return recover(id, patch, warn);
        };
        patch.apply(file, warn)?;
        if patch.has_successor {
            return Ok(());
        }
        (self.is_pending, self.committed) = (false, Some((id.clone(), patch.end())));
        if patch.is_last { self.close().map_err(io) } else { Ok(()) }
    }

    /// Finishes the current file, unless a recovery may still add rows to it.
    pub fn close(&mut self) -> io::Result<()> {
        if let (Some((path, ..)), Some((id, _)), false) = (&self.current, &self.committed, self.is_pending) {
            finish(path, &DoneMarker::new(path, id))?;
            (self.current, self.committed) = (None, None);
        }
        Ok(())
    }
}

/// Repeats the commit of an earlier generation and finishes its file. Fails if committed rows are lost.
pub(super) fn recover(id: &CommitId, patch: &Patch, warn: Warn<'_>) -> Result<(), SinkError> {
    let (path, marker) = (&patch.path, DoneMarker::new(&patch.path, id));
    let io = |error| io_error(path, &error);
    if !marker.path.try_exists().map_err(io)?
        && let Some(file) = open_either(path).map_err(io)?
    {
        if file.metadata().map_err(io)?.len() < patch.offset {
            return Err(io(lost("the file was truncated", &marker)));
        }
        patch.apply(&file, warn)?;
    }
    if patch.has_successor { Ok(()) } else { finish(path, &marker).map_err(io) }
}

/// Finishes the file of a committed patch, if the topology that wrote it was lost before it did so. Fails if committed
/// rows are lost.
pub(super) fn finish_abandoned(id: &CommitId, patch: &Patch) -> io::Result<()> {
    let hidden = &patch.path;
    let marker = DoneMarker::new(hidden, id);
    let mut output = match File::options().read(true).append(true).open(hidden).and_then(Output::new) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return if marker.is_reached()? { Ok(()) } else { finish(hidden, &marker) };
        }
        output => output?,
    };
    if output.length < patch.end() && !marker.is_reached()? {
        return Err(lost("the file was truncated", &marker));
    }

    // A later commit may have been interrupted.
    let is_csv = hidden.extension().is_some_and(|it| it == "csv");
    output.cut_torn_tail(patch.end().min(output.length), is_csv)?;
    finish(hidden, &marker)
}

/// Opens a file under its hidden or its finished name.
fn open_either(hidden: &Path) -> io::Result<Option<File>> {
    open_existing(hidden)?.map_or_else(|| open_existing(&finished_path(hidden)), |file| Ok(Some(file)))
}

/// Creates the marker and removes the dot from a file's name. The call can be repeated.
fn finish(hidden: &Path, marker: &DoneMarker) -> io::Result<()> {
    // The marker is checked last, because another generation may be finishing the file at the same time.
    if !(hidden.try_exists()? || finished_path(hidden).try_exists()? || marker.path.try_exists()?) {
        return Err(lost("the file was deleted or is on another machine", marker));
    }
    marker.create()?;
    match fs::rename(hidden, finished_path(hidden)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => sync_parent(hidden),
    }
}

fn lost(cause: &str, marker: &DoneMarker) -> io::Error {
    let message = format!(
        "{cause}, so committed rows are missing; restore it, or create the empty file {} to continue without the rows",
        marker.path.display()
    );
    io::Error::new(ErrorKind::InvalidData, message)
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
        fs::read_dir(folder).unwrap().flatten().filter(|it| it.path().is_file()).map(file).collect()
    }

    fn commit(segments: &mut Segments, checkpoint: u64, patch: &Patch) -> Result<(), SinkError> {
        segments.commit(&CommitId::new("a", "out", 0, checkpoint), patch, &|warning| panic!("{warning}"))
    }

    /// Commits one row and stages another for the next checkpoint.
    fn two_rows(segments: &mut Segments, checkpoint: u64) -> Patch {
        let first = segments.stage(b"n\n", &mut b"1\n".to_vec()).unwrap().unwrap();
        commit(segments, checkpoint, &first).unwrap();
        segments.stage(b"n\n", &mut b"2\n".to_vec()).unwrap().unwrap()
    }

    #[test]
    fn a_recovery_finishes_the_file_and_a_replaced_task_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let mut old = open(folder.path());
        let second = two_rows(&mut old, 1);
        old.close().unwrap();
        assert_eq!(files(folder.path()), [("n\n1\n".to_owned(), true)]);

        commit(&mut open(folder.path()), 2, &second).unwrap();
        commit(&mut old, 2, &second).unwrap();
        assert!(old.stage(b"n\n", &mut b"3\n".to_vec()).is_err());
        commit(&mut open(folder.path()), 2, &second).unwrap();
        assert_eq!(files(folder.path()), [("n\n1\n2\n".to_owned(), false)]);
    }

    #[test]
    fn a_successor_finishes_a_lost_topologys_file_without_its_incomplete_record() {
        let folder = tempfile::tempdir().unwrap();
        let mut lost = open(folder.path());
        let second = two_rows(&mut lost, 1);
        fs::write(&second.path, "n\n1\n2\n3\n4").unwrap();

        let id = CommitId::new("a", "out", 0, 2);
        for _ in 0..2 {
            finish_abandoned(&id, &second).unwrap();
            assert_eq!(files(folder.path()), [("n\n1\n2\n3\n".to_owned(), false)]);
        }

        // Only the marker tells a file that a reader has taken from a lost one.
        fs::remove_file(finished_path(&second.path)).unwrap();
        finish_abandoned(&id, &second).unwrap();
        fs::remove_dir_all(folder.path().join(".squall")).unwrap();
        assert!(finish_abandoned(&id, &second).unwrap_err().to_string().contains("committed rows are missing"));
    }

    #[test]
    fn a_reader_may_remove_a_finished_file_and_only_the_newest_marker_remains() {
        let folder = tempfile::tempdir().unwrap();
        let mut segments = open(folder.path());
        for checkpoint in [2, 4] {
            let last = two_rows(&mut segments, checkpoint - 1);
            commit(&mut segments, checkpoint, &last).unwrap();
            segments.close().unwrap();
            fs::remove_file(finished_path(&last.path)).unwrap();
            commit(&mut open(folder.path()), checkpoint, &last).unwrap();
        }
        assert_eq!(files(folder.path()), []);
        assert_eq!(files(&folder.path().join(".squall/squall-a-out-0")).len(), 1);
    }

    #[test]
    fn a_truncated_or_deleted_unfinished_file_stops_the_sink() {
        let folder = tempfile::tempdir().unwrap();
        let mut old = open(folder.path());
        let second = two_rows(&mut old, 1);
        commit(&mut old, 2, &second).unwrap();
        let recover = || commit(&mut open(folder.path()), 2, &second);

        fs::write(&second.path, "n\n").unwrap();
        assert!(old.stage(b"n\n", &mut b"3\n".to_vec()).is_err_and(|error| error.to_string().contains("truncated")));
        assert!(recover().unwrap_err().to_string().contains("truncated"));

        fs::remove_file(&second.path).unwrap();
        assert!(old.close().unwrap_err().to_string().contains("was deleted"));
        let (error, marker) = (recover().unwrap_err(), folder.path().join(".squall/squall-a-out-0/2.done"));
        assert!(error.is_fatal() && error.to_string().contains(marker.to_str().unwrap()), "{error}");
        fs::create_dir_all(marker.parent().unwrap()).unwrap();
        fs::write(marker, "").unwrap();
        recover().unwrap();
    }
}
