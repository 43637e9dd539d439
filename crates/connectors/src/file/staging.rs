//! The hidden folder in which a sink keeps large output until its commit.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use squall::{StagingArea, StagingFuture};

use super::output::{create_folder, sync_parent};

/// The staging area's place below a sink's folder or prefix.
pub(crate) const FOLDER: &str = ".squall/staged/";

struct StagingFolder(PathBuf);

/// Returns the staging area of the sinks that write to a folder.
pub(super) fn below(folder: &Path) -> Arc<dyn StagingArea> {
    Arc::new(StagingFolder(folder.join(FOLDER)))
}

impl StagingArea for StagingFolder {
    fn location(&self) -> String {
        self.0.to_string_lossy().into_owned()
    }

    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> StagingFuture<'a, ()> {
        Box::pin(async move {
            create_folder(&self.0)?;

            // Other users may have no access to the output itself.
            let path = self.0.join(name);
            let mut file = File::options().write(true).create_new(true).mode(0o640).open(&path)?;
            file.write_all(&content)?;
            file.sync_data()?;
            sync_parent(&path)
        })
    }

    fn get<'a>(&'a self, location: &'a str, name: &'a str) -> StagingFuture<'a, Bytes> {
        Box::pin(async move { fs::read(Path::new(location).join(name)).map(Bytes::from) })
    }

    fn names(&self) -> StagingFuture<'_, Vec<String>> {
        Box::pin(async move {
            match fs::read_dir(&self.0) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
                entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
            }
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> StagingFuture<'a, ()> {
        Box::pin(async move {
            match fs::remove_file(self.0.join(name)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed,
            }
        })
    }
}
