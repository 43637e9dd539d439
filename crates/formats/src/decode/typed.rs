//! Converts rows whose values already have types, as in Parquet, to the declared fields.

use squall::{DataType, Timestamp, Value};
use squall_types::Message;

use super::csv::Header;
use super::direct::set;
use super::{Converted, Decoder, KEPT_PREFIX, Output, Pushdown, RangeFilter, emit_in_place};
use crate::convert::{Converter, time};
use crate::{DecodeOptions, Format, FormatError, SourceOptions, options, write_json};

impl Decoder {
    /// Creates a decoder for [`typed_row`](Self::typed_row). Fields are matched with columns as in CSV.
    ///
    /// # Errors
    /// Returns every invalid option.
    pub fn typed(options: &DecodeOptions, pushdown: &Pushdown) -> Result<Self, Vec<FormatError>> {
        let no_encoding = || FormatError::new("encoding", "this format has no encoding; remove `encoding`");
        let errors = [
            options.delimiter.map(|_| options::csv_only("delimiter")),
            options.quote.as_ref().map(|_| options::csv_only("quote")),
            options.escape.map(|_| options::csv_only("escape")),
            options.columns.first().map(|_| options::csv_only("columns")),
            options.skip_rows.map(|_| options::csv_only("skip_rows")),
            options.skip_rows_after_header.map(|_| options::csv_only("skip_rows_after_header")),
            options.encoding.as_ref().map(|_| no_encoding()),
        ];
        let errors: Vec<_> = errors.into_iter().flatten().collect();
        if !errors.is_empty() {
            return Err(errors);
        }
        Self::for_source(
            &DecodeOptions { format: Some(Format::Csv), ..options.clone() },
            SourceOptions::stream(),
            pushdown,
        )
    }

    /// Returns, for each field, the indexes in `names` of the columns from which it is read. A field that is unused, or
    /// optional and missing, has none.
    ///
    /// # Errors
    /// Returns the cause if a field that is not optional has no column.
    pub fn select_columns(&self, names: &[&str]) -> Result<Vec<Vec<usize>>, String> {
        let plan = &self.plan;
        let Header { names, mut columns, .. } = Header::new(plan.message_header.dialect, "", names, &plan.paths);
        plan.presence.check_columns(&names, &columns)?;

        for (field, columns) in columns.iter_mut().enumerate() {
            if !plan.early.contains(&field) && !plan.late.contains(&field) {
                columns.clear();
            }
        }
        Ok(columns)
    }

    /// Returns `true` if a column of this type need not be read for a field, because it is unused and cannot be invalid.
    pub fn skips_column(&self, field: usize, column_type: DataType) -> bool {
        self.plan.only_checked.contains(&field) && self.plan.converters[field].data_type == column_type
    }

    /// Returns `true` if a field gets the values of a column of this type as they are, and accepts them all.
    pub fn keeps_column(&self, field: usize, column_type: DataType) -> bool {
        let converter = &self.plan.converters[field];
        converter.data_type == column_type && converter.is_plain() && !converter.required
    }

    /// Returns the filter for the statistics of a group of rows, if there is one.
    pub fn ranges(&self) -> Option<&RangeFilter> {
        self.plan.ranges.as_ref()
    }

    /// Returns `true` if the times of a field that have no zone are not in UTC.
    pub fn has_timezone(&self, field: usize) -> bool {
        self.plan.converters[field].zone.is_some()
    }

    /// Returns the instant at which the clocks of `timezone` showed `local`, a time without a zone that was read as UTC.
    pub fn in_timezone(&self, field: usize, local: Timestamp) -> Timestamp {
        let Some(zone) = &self.plan.converters[field].zone else { return local };
        time::any(local.to_string().trim_end_matches('Z'), Some(zone)).unwrap_or(local)
    }

    /// Decodes one row. `value` returns the value of a field, and `position` is called only if the row is rejected.
    pub fn typed_row<'a>(
        &mut self,
        value: impl Fn(usize) -> &'a Value,
        position: impl Fn() -> String,
        out: &mut impl Output,
    ) {
        let plan = &*self.plan;
        plan.folders.iter().for_each(|(field, _)| self.row[*field] = value(*field).clone());

        let size = || (0..plan.names.len()).map(|field| value(field).payload_bytes()).sum::<usize>();
        let is_too_large = size() > plan.max_record_size;
        let result = if is_too_large {
            let limit = crate::Size(plan.max_record_size as u64);
            Err(Message::public(format!("the record is larger than {limit}; raise `max_record_size`")))
        } else {
            emit_in_place(
                plan,
                &mut self.row,
                &mut self.order,
                out,
                #[inline(always)]
                |field, converter, slot| write(value(field), converter, slot),
            )
        };
        if let Err(reason) = result {
            let fields = plan.names.iter().enumerate().map(|(field, name)| (name.into(), value(field).clone()));
            let mut record = Vec::new();
            write_json(&Value::Map(std::sync::Arc::new(fields.collect())), &mut record);

            if is_too_large {
                out.oversized(&record[..record.len().min(KEPT_PREFIX)], position(), reason);
            } else {
                out.rejected(&record, position(), reason);
            }
        }
    }
}

/// Like [`convert`], but writes a number, a time or a text of the field's type straight into `slot`.
#[inline(always)]
fn write(value: &Value, converter: &Converter, slot: &mut Value) -> Converted {
    match (value, converter.data_type) {
        (Value::Int(number), DataType::Int) => set(slot, || Value::Int(*number)),
        (Value::Float(number), DataType::Float) => set(slot, || Value::Float(*number)),
        (Value::Timestamp(time), DataType::Timestamp) => set(slot, || Value::Timestamp(*time)),
        (Value::Str(text), DataType::Text) if converter.null_values.is_empty() => {
            set(slot, || Value::Str(text.clone()));
        }
        _ => *slot = convert(value, converter)?,
    }
    Ok(())
}

/// Returns `true` if a value is null or already has the field's type.
#[inline]
pub(super) fn has_type(value: &Value, converter: &Converter) -> bool {
    match (value, converter.data_type) {
        (Value::Null, _)
        | (Value::Bool(_), DataType::Bool | DataType::Json)
        | (Value::Int(_), DataType::Int | DataType::Json)
        | (Value::Float(_), DataType::Float)
        | (Value::Bytes(_), DataType::Bytes)
        | (Value::Timestamp(_), DataType::Timestamp) => true,
        (Value::Str(_), DataType::Text) => converter.null_values.is_empty(),
        _ => false,
    }
}

/// Keeps a value that has the field's type, and converts any other as if it had been read from CSV or JSON.
#[inline]
pub(super) fn convert(value: &Value, converter: &Converter) -> Result<Value, String> {
    match (value, converter.data_type) {
        _ if has_type(value, converter) => Ok(value.clone()),
        (Value::Str(text), DataType::Bytes) => Ok(Value::Bytes(text.as_bytes().into())),
        (Value::Str(text), _) => converter.text(text),
        (Value::List(_) | Value::Map(_), DataType::Nested(_)) => converter.nested(value, convert),
        (Value::List(items), DataType::List(_) | DataType::TextList) => {
            let converter =
                Converter { data_type: converter.data_type.item().unwrap_or(DataType::Json), ..converter.clone() };
            items.iter().map(|item| convert(item, &converter)).collect::<Result<_, _>>().map(Value::List)
        }
        (Value::Bytes(bytes), _) => match str::from_utf8(bytes) {
            Ok(text) => converter.text(text),
            Err(_) => Err("the value is not UTF-8; declare the field as bytes".to_owned()),
        },
        _ => {
            let mut json = Vec::new();
            write_json(value, &mut json);
            converter.json(&String::from_utf8_lossy(&json), true)
        }
    }
}
