//! Checks the input path before the topology starts.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use squall::Code;

/// The input cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The input cannot be opened.
    #[error("cannot open {}", path.display())]
    Open {
        /// The input path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The input is a directory.
    #[error("{} is a directory, not a file of posts", path.display())]
    Directory {
        /// The input path.
        path: PathBuf,
    },
}

impl OpenError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Open { .. } => Code::new(3101),
            Self::Directory { .. } => Code::new(3102),
        }
    }
}

/// Returns `true` for `-`, which is standard input, and for other streams, such as named pipes.
pub fn is_piped(path: &Path) -> bool {
    path == Path::new("-") || fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir())
}

/// Checks that `path` is a pipe or a readable file. A pipe is not opened, because closing it would end its writer.
///
/// # Errors
/// Fails if the file cannot be opened or is a directory.
pub fn check_input(path: &Path) -> Result<(), OpenError> {
    let failed = |source| OpenError::Open { path: path.to_owned(), source };
    if path.to_str().is_none() {
        return Err(failed(io::Error::other("the file name is not UTF-8")));
    }
    if !is_piped(path) && File::open(path).and_then(|file| file.metadata()).map_err(failed)?.is_dir() {
        return Err(OpenError::Directory { path: path.to_owned() });
    }
    Ok(())
}
