//! Finds the scripts and other files that a pipeline names: in the current folder, or else beside the pipeline.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use squall_pipeline::{Attachment, Pipeline};

use crate::error::CliError;

/// A checked pipeline with its files.
pub struct Found {
    /// The folder in which the files were found. It is empty for the current one.
    pub folder: PathBuf,
    pub pipeline: Pipeline,
    /// The files to send, by name. Their paths include the folder in which they were found.
    pub files: BTreeMap<String, Attachment>,
}

impl Found {
    fn within(folder: &Path, parse: impl Fn() -> Result<Pipeline, CliError>) -> Result<Self, CliError> {
        let (pipeline, mut files) = within(folder, || {
            let pipeline = parse()?;
            let files = pipeline.files_to_submit();
            Ok((pipeline, files))
        })?;

        for attachment in files.values_mut() {
            if let Attachment::File(path) = attachment {
                *path = folder.join(&path);
            }
        }
        Ok(Self { folder: folder.to_owned(), pipeline, files })
    }

    /// Counts the files that exist. A missing table, or a missing argument of a command, does not fail the check.
    fn existing(&self) -> usize {
        self.files.values().filter(|it| !matches!(it, Attachment::File(path) if !path.exists())).count()
    }
}

/// Checks the pipeline at `path` with `parse`. All its files come from one folder, so that a script finds its modules.
pub(super) fn find(path: &Path, parse: impl Fn() -> Result<Pipeline, CliError>) -> Result<Found, CliError> {
    let here = Found::within(Path::new(""), &parse);
    let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) else { return here };

    match (here, Found::within(folder, &parse)) {
        (Ok(here), Ok(beside)) if beside.existing() > here.existing() => Ok(beside),
        (Err(_), Ok(beside)) => Ok(beside),
        // The files are there, so these are the problems that the user has to fix.
        (Err(CliError::InvalidFile(here)), Err(CliError::InvalidFile(beside)))
            if beside.problems().len() < here.problems().len() =>
        {
            Err(CliError::InvalidFile(beside))
        }
        (here, _) => here,
    }
}

/// Runs `work` with `folder` as the current folder, against which components resolve the paths of their files.
///
/// That folder belongs to the whole process. The command has a single thread for tasks, so none of them runs meanwhile.
pub(super) fn within<T>(folder: &Path, work: impl FnOnce() -> Result<T, CliError>) -> Result<T, CliError> {
    if folder.as_os_str().is_empty() {
        return work();
    }
    let enter = |path: &Path| {
        std::env::set_current_dir(path).map_err(|source| CliError::File {
            what: "enter",
            path: path.to_owned(),
            source,
        })
    };

    let before =
        std::env::current_dir().map_err(|source| CliError::System { what: "find the current folder", source })?;
    enter(folder)?;
    let result = work();
    enter(&before)?;
    result
}
