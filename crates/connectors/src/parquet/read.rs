//! Reads a Parquet file in batches of rows.

use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use squall::{RecordBatch, Value};
use squall_formats::{Decoder, Output, Table, typed_value};
use squall_types::vector::{Block, Vector};

use super::nulls::coalesce;
use super::statistics::GroupFilter;
use super::types::{self, Place, column_type};
use super::values::{self, Values};

/// The size of a row is unknown until it is read, so batches start small and grow towards these limits.
const FIRST_ROWS: usize = 16;
const MAX_ROWS: usize = 8_192;
/// The memory of a batch in the form of rows. Its columns take far less.
const BATCH_BYTES: usize = 2 << 20;

/// Consecutive rows of a file.
pub(crate) struct Columns {
    name: Arc<str>,
    /// The number of rows before these.
    start: u64,
    /// The values of each field.
    fields: Block,
    /// Whether the filter drops all rows. Their values were then not read.
    is_dropped: bool,
    /// An estimate of the memory that the job and its result hold.
    pub bytes: usize,
}

impl Columns {
    /// Converts the rows. Rejected ones have the position `NAME:ROW`, counted from 1.
    pub(crate) fn decode(self, decoder: &mut Decoder) -> RecordBatch {
        if self.is_dropped {
            let mut batch = RecordBatch::new(decoder.width());
            (0..self.fields.rows()).for_each(|_| batch.skip(None));
            return batch;
        }
        if let Some(block) = decoder.typed_block(&self.fields) {
            return decoder.batch_of(&block);
        }

        let mut batch = decoder.batch(self.fields.rows(), 0);
        self.decode_rows(decoder, &mut batch);
        batch.finish()
    }

    fn decode_rows(&self, decoder: &mut Decoder, out: &mut impl Output) {
        let mut row = Vec::new();
        for index in 0..self.fields.rows() {
            row.clear();
            row.extend(self.fields.columns().iter().map(|column| typed_value(column, index)));

            let position = || format!("{}:{}", self.name, self.start + index as u64 + 1);
            decoder.typed_row(|field| &row[field], position, out);
        }
    }
}

/// Adds the rows of a file to a table.
pub(crate) fn read_into(path: &Path, mut decoder: Decoder, table: &mut Table) -> Result<(), String> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| format!("cannot read {name}: {error}"))?;

    let mut reader = ParquetReader::new(file, &name, &decoder, 0)?;
    while let Some(columns) = reader.next()? {
        columns.decode_rows(&mut decoder, table);
        table.check(&name).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Reads the columns that a decoder uses.
pub(crate) struct ParquetReader {
    file: SerializedFileReader<File>,
    name: Arc<str>,
    decoder: Decoder,
    /// The alternative columns of each field.
    selected: Vec<Vec<Place>>,
    filter: Option<GroupFilter>,
    /// The readers of those columns in the current row group, unless the filter drops all its rows.
    readers: Option<Vec<Vec<Values>>>,
    /// The fields that come from the path of the file.
    folders: Vec<(usize, Value)>,
    next_group: usize,
    /// The number of rows up to the end of the current row group.
    group_end: u64,
    /// The number of rows that were read or passed over.
    row: u64,
    /// The first row to return.
    from: u64,
    batch_rows: usize,
}

/// Runs a call of the library, which panics on some damaged files.
fn guarded<T>(name: &str, call: impl FnOnce() -> Result<T>) -> Result<T, String> {
    let cause = match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the file is damaged".to_owned(),
    };
    Err(format!("cannot read {name} as Parquet: {cause}"))
}

/// Opens a file. The footer has no checksum, so its row counts are compared: a wrong one would drop rows.
fn read_footer(file: File) -> Result<SerializedFileReader<File>> {
    let file = SerializedFileReader::new(file)?;
    let total = file.metadata().file_metadata().num_rows();
    let in_groups = file.metadata().row_groups().iter().map(RowGroupMetaData::num_rows).fold(0, i64::saturating_add);
    if in_groups < total {
        return Err(ParquetError::General(format!("the file has {total} rows, but its row groups have {in_groups}")));
    }
    Ok(file)
}

impl ParquetReader {
    /// Reads the footer. The first `from` rows are skipped.
    pub(crate) fn new(file: File, name: &str, decoder: &Decoder, from: u64) -> Result<Self, String> {
        let file = guarded(name, || read_footer(file))
            .map_err(|error| format!("{error}; replace it with a complete Parquet file, or remove it"))?;
        let columns = guarded(name, || Ok(file.metadata().file_metadata().schema().get_fields()))?;
        let places = types::places(columns);
        let names: Vec<_> = places.iter().map(|place| place.path.as_str()).collect();
        let selected = decoder.select_columns(&names).map_err(|reason| format!("{name}: {reason}"))?;
        let mut selected: Vec<Vec<Place>> =
            selected.iter().map(|all| all.iter().map(|index| places[*index].clone()).collect()).collect();
        for (field, alternatives) in selected.iter_mut().enumerate() {
            let is_valid =
                |it: &Place| column_type(&columns[it.column]).is_some_and(|it| decoder.skips_column(field, it));
            if alternatives.iter().all(|place| place.keys.is_empty() && is_valid(place)) {
                alternatives.clear();
            }
        }

        let folders = decoder.folder_values(name).map_err(|reason| format!("cannot read {name}: {reason}"))?;
        let filter = GroupFilter::new(decoder, file.metadata().file_metadata().schema_descr(), &selected);
        Ok(Self {
            file,
            name: name.into(),
            decoder: decoder.clone(),
            selected,
            filter,
            readers: None,
            folders,
            next_group: 0,
            group_end: 0,
            row: 0,
            from,
            batch_rows: FIRST_ROWS,
        })
    }

    /// Returns the number of rows that were read or skipped.
    pub(crate) fn row(&self) -> u64 {
        self.row
    }

    /// Returns the part of the file that has been read, from 0 to 1.
    pub(crate) fn progress(&self) -> f64 {
        self.row as f64 / self.file.metadata().file_metadata().num_rows().max(1) as f64
    }

    /// Returns the next rows, or `None` at the end of the file. The reader is unusable after an error.
    pub(crate) fn next(&mut self) -> Result<Option<Columns>, String> {
        guarded(&self.name.clone(), || {
            while self.enter_group()? {
                let end = if self.row < self.from { self.from } else { self.group_end };
                let most = if self.readers.is_some() { self.batch_rows } else { MAX_ROWS };
                let columns = self.read((end - self.row).min(most as u64) as usize)?;
                if columns.start >= self.from {
                    return Ok(Some(columns));
                }
            }
            Ok(None)
        })
    }

    /// Moves to a row group that has rows to return. Returns `false` if there is none.
    fn enter_group(&mut self) -> Result<bool> {
        while self.row.max(self.from) >= self.group_end {
            if self.next_group == self.file.num_row_groups() {
                return Ok(false);
            }
            let group = self.file.get_row_group(self.next_group)?;
            (self.row, self.next_group) = (self.group_end, self.next_group + 1);
            self.group_end = self.row.saturating_add(u64::try_from(group.metadata().num_rows())?);
            let open =
                |places: &Vec<Place>| places.iter().map(|it| values::open(&*group, it.column, &it.keys)).collect();
            let is_needed = self.filter.as_ref().is_none_or(|filter| filter.may_pass(group.metadata()));
            self.readers = is_needed.then(|| self.selected.iter().map(open).collect::<Result<_>>()).transpose()?;
        }
        Ok(true)
    }

    fn read(&mut self, rows: usize) -> Result<Columns> {
        let start = self.row;
        let mut fields = Block::new(rows, self.selected.len());
        let Some(readers) = &mut self.readers else {
            self.row += rows as u64;
            let bytes = rows * size_of::<Value>();
            return Ok(Columns { name: self.name.clone(), start, fields, is_dropped: true, bytes });
        };

        let schema = self.file.metadata().file_metadata().schema().get_fields();
        for (index, (alternatives, columns)) in readers.iter_mut().zip(&self.selected).enumerate() {
            for (number, (reader, place)) in alternatives.iter_mut().zip(columns).enumerate() {
                let mut values = reader(rows)?;
                if values.rows() != rows {
                    return Err(ParquetError::EOF("a column has fewer rows than its row group".to_owned()));
                }
                if self.decoder.has_timezone(index) && values::is_local_time(&schema[place.column]) {
                    values = Vector::from_iter((0..rows).map(|row| match values.value(row) {
                        Value::Timestamp(time) => Value::Timestamp(self.decoder.in_timezone(index, time)),
                        other => other,
                    }));
                }
                fields.set(index, if number == 0 { values } else { coalesce(&fields.columns()[index], &values) });
            }
        }
        for (field, value) in &self.folders {
            fields.set(*field, Vector::constant(value.clone(), rows));
        }

        let bytes = fields.bytes() + rows * self.decoder.width() * size_of::<Value>();
        self.batch_rows = (BATCH_BYTES * rows / bytes.max(1)).clamp(1, MAX_ROWS.min(self.batch_rows * 4));
        self.row += rows as u64;
        Ok(Columns { name: self.name.clone(), start, fields, is_dropped: false, bytes })
    }
}
