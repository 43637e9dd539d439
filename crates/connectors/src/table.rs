//! A lookup table that is read from a file.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Value};
use squall_formats::{DecodeOptions, Decoder, Pushdown, Table, read_into};

use crate::connector::{OptionError, TableConnector};
use crate::file::option_error;

/// A file counts as complete once it has not changed for this long.
const QUIET: Duration = Duration::from_millis(500);
/// The longest wait for a file that keeps changing.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// A table whose rows are the records of one file.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FileTableOptions {
    /// The file to read. It may be compressed with gzip or zstd.
    #[schemars(extend("x-role" = "target"))]
    pub path: PathBuf,
    /// The format and the fields.
    #[serde(flatten)]
    pub decode: DecodeOptions,
}

impl TableConnector for FileTableOptions {
    const TYPE: &'static str = "file";

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let options = self.decode.for_path(&self.path);
        #[cfg(feature = "s3")]
        if options.format == Some(squall_formats::Format::Parquet) {
            return crate::object::check_decoding(&options);
        }

        options.check().map_err(|errors| errors.into_iter().map(option_error).collect())
    }

    fn local_path(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn load(&self) -> Result<Vec<Vec<Value>>, String> {
        let read = || read_file(&self.path, &self.decode, &Pushdown::default(), usize::MAX);
        read_when_complete(&self.path, read, std::thread::sleep)
    }
}

/// Reads all rows of a file.
///
/// # Errors
/// Returns the cause if the file cannot be read, a record is bad, or the rows take more than about `max_bytes`.
pub fn read_file(
    path: &Path,
    options: &DecodeOptions,
    pushdown: &Pushdown,
    max_bytes: usize,
) -> Result<Vec<Vec<Value>>, String> {
    let options = options.for_path(path);
    let mut table = Table::new(max_bytes);

    #[cfg(feature = "s3")]
    if options.format == Some(squall_formats::Format::Parquet) {
        let decoder = Decoder::typed(&options, pushdown).map_err(|mut errors| errors.swap_remove(0).to_string())?;
        crate::parquet::read_into(path, decoder, &mut table)?;
        return Ok(table.rows);
    }

    let decoder = Decoder::new(&options, pushdown).map_err(|error| error.to_string())?;
    read_into(path, decoder, &mut table).map_err(|error| error.to_string())?;
    Ok(table.rows)
}

/// Returns the result of a `read` during and around which the file did not change.
fn read_when_complete<T>(
    path: &Path,
    read: impl Fn() -> Result<T, String>,
    mut sleep: impl FnMut(Duration),
) -> Result<T, String> {
    let stamp = || path.metadata().ok().filter(Metadata::is_file).map(|it| (it.ino(), it.len(), it.modified().ok()));
    let began = Instant::now();
    loop {
        // The error for a missing file comes from the read. A pipe can be read only once.
        let Some(before @ (.., modified)) = stamp() else { return read() };
        let result = read();
        let age = modified.and_then(|modified| modified.elapsed().ok()).unwrap_or_default();
        sleep(QUIET.saturating_sub(age));
        if stamp() == Some(before) {
            return result;
        }
        if began.elapsed() >= MAX_WAIT {
            return Err(format!("{} is still being written; write a new file and rename it", path.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_file_is_not_loaded_while_it_is_being_written() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut pieces = ["a\n", "b", "b\n"].into_iter();
        let write_more = |_| file.as_file().write_all(pieces.next().unwrap_or_default().as_bytes()).unwrap();
        let read = || Ok(fs::read_to_string(file.path()).unwrap());
        assert_eq!(read_when_complete(file.path(), read, write_more).unwrap(), "a\nbb\n");
    }
}
