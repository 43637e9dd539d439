//! Reads and writes local files.
//!
//! The source has one reading thread for each task. It cuts files into chunks, which the decoding pool turns into batches.
//! Each path is a split, until there are so many that they share the splits of a `pool`.

mod archive;
mod done;
pub(crate) mod facts;
pub(crate) mod feed;
pub(crate) mod folder;
mod identity;
pub(crate) mod lag;
pub(crate) mod lane;
mod lister;
mod listing;
pub(crate) mod losses;
#[cfg(feature = "s3")]
pub(crate) mod objects;
mod output;
mod patch;
pub(crate) mod pool;
mod reading;
mod rotation;
mod sample;
mod segments;
mod single;
mod sink;
mod source;
pub(crate) mod staging;
mod tail;
mod wait;
mod walk;

pub use sample::{PARTIAL_NOTE, Surveyed, sample, sample_fields, survey};
pub use sink::{FileSinkOptions, IfExists};
pub use source::FileSourceOptions;
use squall_formats::FormatError;

use crate::connector::OptionError;

pub(crate) fn option_error(error: FormatError) -> OptionError {
    OptionError::new(error.key, error.message)
}
