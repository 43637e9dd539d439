//! Infers the format and the fields of an input.

mod audit;
mod cast;
mod class;
mod column;
mod digits;
mod disorder;
mod head;
mod hints;
mod json;
mod log;
mod lookalike;
mod messages;
mod name;
mod notes;
mod observed;
mod order;
mod records;
mod sample;
mod structure;
mod survey;
mod table;

use std::fs::File;
use std::io::Read;
use std::path::Path;

pub use self::audit::Audit;
pub use self::disorder::Disorder;
pub use self::hints::Hints;
pub use self::messages::{Messages, infer_messages};
pub use self::order::TextOrder;
pub use self::sample::Sample;
pub use self::survey::Survey;
use crate::ReadError;

/// The number of records that decide the layout.
const MAX_RECORDS: usize = 1_000;

/// Infers decoding options from the first 1 MiB of a file. A [`Survey`] can read all of it.
///
/// # Errors
/// Fails if the file cannot be read, is empty or is not text.
pub fn infer(path: &Path) -> Result<Sample, ReadError> {
    let name = path.display().to_string();
    infer_stream(File::open(path).map_err(|error| ReadError::Io { name: name.clone(), error })?, &name)
}

/// Like [`infer`], for a stream. An extension in `name` implies the format.
///
/// # Errors
/// Fails if the stream cannot be read, is empty or is not text.
pub fn infer_stream(stream: impl Read + Send + 'static, name: &str) -> Result<Sample, ReadError> {
    Survey::new(stream, name, &Hints::default())?.sample()
}
