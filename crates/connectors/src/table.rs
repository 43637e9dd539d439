//! A lookup table that is read from a file.

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Value};
use squall_formats::{DecodeOptions, read_all};

use crate::registry::{OptionError, TableConnector};

/// A table whose rows are the records of one file.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FileTableOptions {
    /// The file to read. It may be compressed with gzip or zstd.
    pub path: PathBuf,
    /// The format and the fields.
    #[serde(flatten)]
    pub decode: DecodeOptions,
}

impl TableConnector for FileTableOptions {
    const TYPE: &'static str = "file";

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let checked = self.decode.for_path(&self.path).check();
        checked.map_err(|errors| errors.into_iter().map(|error| OptionError::new(error.key, error.message)).collect())
    }

    fn local_path(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn load(&self) -> Result<Vec<Vec<Value>>, String> {
        read_all(&self.path, &self.decode.for_path(&self.path)).map_err(|error| error.to_string())
    }
}
