//! Reads and writes Parquet files.

mod read;
mod values;
mod write;

pub(crate) use read::ParquetReader;
pub(crate) use write::{pack_row, write_file};
