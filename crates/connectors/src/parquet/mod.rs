//! Reads and writes Parquet files.

mod dictionary;
mod nulls;
mod read;
mod statistics;
#[cfg(test)]
mod tests;
mod types;
mod values;
mod write;

pub(crate) use read::{ParquetReader, read_into};
pub(crate) use types::column_type;
pub(crate) use write::{pack_row, write_file};
