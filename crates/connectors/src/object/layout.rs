//! Assigns rows to partitions, and encodes them as files.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use squall::{Column, DataType, SinkError, Timestamp, Value};
use squall_formats::{EncodeOptions, Encoder, Format};

use super::by_columns::ByColumns;
use crate::columns::find_column;
use crate::connector::OptionError;
use crate::file::folder::extension;
use crate::file::option_error;

const MICROS_PER_HOUR: i64 = 3_600_000_000;
/// The years 0000 to 9999, in microseconds.
const YEARS: Range<i64> = -62_167_219_200_000_000..253_402_300_800_000_000;

/// The span of time that one partition covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Period {
    /// Folders such as `date=2026-01-31`.
    Day,
    /// Folders such as `date=2026-01-31/hour=08`.
    Hour,
}

/// Divides a sink's files into folders by time, in UTC.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Partition {
    /// The timestamp column that selects a row's folder.
    pub field: String,
    /// The span of time that one folder covers.
    pub by: Period,
}

impl Partition {
    /// Partitions by the timestamp column `field`.
    pub fn new(field: impl Into<String>, by: Period) -> Self {
        Self { field: field.into(), by }
    }
}

/// Encoded rows by partition. Each key is a folder with a `/` at the end, or empty if there are no partitions.
///
/// Release 0.2.0 staged the rows as a list of numbers, which `ByteBuf` reads too.
pub(super) type Partitions = BTreeMap<String, ByteBuf>;

/// The way encoded rows become a file. Checkpoints store it, because the next version may have other options.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum FileFormat {
    Lines { extension: String, header: Vec<u8> },
    Parquet(Vec<Column>),
}

impl FileFormat {
    pub(super) fn extension(&self) -> &str {
        match self {
            Self::Lines { extension, .. } => extension,
            Self::Parquet(_) => "parquet",
        }
    }

    pub(super) fn file(&self, rows: &[u8]) -> Result<Bytes, SinkError> {
        match self {
            Self::Lines { header, .. } => Ok([header, rows].concat().into()),
            Self::Parquet(columns) => crate::parquet::write_file(columns, rows)
                .map(Bytes::from)
                .map_err(|error| SinkError::fatal(format!("cannot encode a Parquet file: {error}"))),
        }
    }
}

/// Collects the encoded rows of a batch.
#[derive(Clone)]
pub(super) struct Layout {
    pub format: FileFormat,
    pub columns: Vec<Column>,
    /// `None` for Parquet.
    encoder: Option<Encoder>,
    /// The column and its period.
    partition: Option<(usize, Period)>,
    by_columns: ByColumns,
    /// The rows by the folders of their columns, and by the start of their period.
    rows: BTreeMap<(String, i64), Vec<u8>>,
}

impl Layout {
    pub(super) fn new(
        encode: &EncodeOptions,
        partition: Option<&Partition>,
        by_columns: ByColumns,
        input: &[Column],
    ) -> Result<Self, OptionError> {
        let written = Vec::from_iter(by_columns.others(input).cloned());

        let (format, encoder) = if encode.format == Some(Format::Parquet) {
            // This refuses the options that apply only to CSV.
            let mut as_json = encode.clone();
            as_json.format = Some(Format::Json);
            Encoder::new(&as_json, &written).map_err(option_error)?;
            (FileFormat::Parquet(written), None)
        } else {
            let encoder = Encoder::new(encode, &written).map_err(option_error)?;
            let header = encoder.header().map_or_default(|line| [line, vec![b'\n']].concat());
            (FileFormat::Lines { extension: extension(encoder.format()).to_owned(), header }, Some(encoder))
        };
        let partition = partition.map(|it| Ok::<_, OptionError>((partition_column(it, input)?, it.by))).transpose()?;
        Ok(Self { format, columns: input.to_vec(), encoder, partition, by_columns, rows: BTreeMap::new() })
    }

    /// Adds a row, or returns the reason for rejecting it.
    pub(super) fn push(&mut self, row: &[Value]) -> Result<(), String> {
        let start = match self.partition.map(|(column, period)| (column, row[column].as_timestamp(), period)) {
            None => 0,
            Some((_, Some(time), period)) if YEARS.contains(&time.micros()) => {
                let length = if period == Period::Day { 24 * MICROS_PER_HOUR } else { MICROS_PER_HOUR };
                time.micros() - time.micros().rem_euclid(length)
            }
            Some((column, ..)) => {
                let (name, value) = (&self.columns[column].name, &row[column]);
                return Err(format!("the partition column `{name}` needs a time in the years 0 to 9999, not {value}"));
            }
        };
        let out = self.rows.entry((self.by_columns.folder(row)?, start)).or_default();
        let row = if self.by_columns.is_empty() { row } else { &Vec::from_iter(self.by_columns.others(row).cloned()) };

        match (&self.encoder, &self.format) {
            (Some(encoder), _) => encoder.line(row, out).map_err(|error| error.to_string()),
            (None, FileFormat::Parquet(columns)) => crate::parquet::pack_row(columns, row, out),
            (None, FileFormat::Lines { .. }) => Err("the format has no encoder".to_owned()),
        }
    }

    /// Removes and returns the rows.
    pub(super) fn take(&mut self) -> Partitions {
        let folder = |start: i64| {
            let time = Timestamp::from_micros(start).to_string();
            match self.partition {
                None => String::new(),
                Some((_, Period::Day)) => format!("date={}/", &time[..10]),
                Some((_, Period::Hour)) => format!("date={}/hour={}/", &time[..10], &time[11..13]),
            }
        };
        let rows = std::mem::take(&mut self.rows).into_iter().filter(|(_, rows)| !rows.is_empty());
        rows.map(|((outer, start), rows)| (outer + &folder(start), rows.into())).collect()
    }
}

fn partition_column(partition: &Partition, input: &[Column]) -> Result<usize, OptionError> {
    let keys: &[&str] = if partition.by == Period::Day { &["date"] } else { &["date", "hour"] };
    if let Some(key) = keys.iter().find(|key| input.iter().any(|column| column.name.eq_ignore_ascii_case(key))) {
        let message = format!("readers would replace the column `{key}` with the folder's `{key}=`; rename the column");
        return Err(OptionError::new("partition", message));
    }
    find_column("partition", &partition.field, input, &[DataType::Timestamp])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_goes_to_the_folder_of_its_time_or_is_rejected() {
        let input = [Column::new("at", DataType::Timestamp)];
        let partition = Partition::new("at", Period::Hour);
        let mut layout =
            Layout::new(&EncodeOptions::default(), Some(&partition), ByColumns::default(), &input).unwrap();
        let at = |micros| [Value::Timestamp(Timestamp::from_micros(micros))];
        for micros in [YEARS.start, -1, 0, MICROS_PER_HOUR - 1, YEARS.end - 1] {
            layout.push(&at(micros)).unwrap();
        }
        for row in [at(YEARS.start - 1), at(YEARS.end), at(i64::MIN), [Value::Null]] {
            assert!(layout.push(&row).unwrap_err().contains("`at` needs a time"));
        }
        let folders = ["0000-01-01/hour=00", "1969-12-31/hour=23", "1970-01-01/hour=00", "9999-12-31/hour=23"];
        assert_eq!(layout.take().into_keys().collect::<Vec<_>>(), folders.map(|it| format!("date={it}/")));
    }
}
