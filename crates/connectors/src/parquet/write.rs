//! Writes Parquet files.
//!
//! A Parquet file cannot grow, so rows wait in a packed form that can: each value is a byte that says whether it is
//! present, followed by its little-endian content. Strings, lists and maps start with their length as a `u32`. A
//! record is its members in order, and a map's key has no such byte. Checkpoints store this form, so it must not change.

use std::sync::Arc;

use bytes::Buf as _;
use parquet::basic::{Compression, ConvertedType, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::errors::{ParquetError, Result};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{Type, TypePtr};
use squall::{Column, DataType, Decimal, FromValue as _, Value};
use squall_types::Shape;

/// A row group ends at either limit, which bounds the memory of writers and readers.
const GROUP_ROWS: usize = 128 << 10;
const GROUP_BYTES: usize = 16 << 20;
/// The size of a Parquet page must fit in an `i32`.
const MAX_ROW_BYTES: usize = 1 << 30;
const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Returns the precision and the scale with which a decimal type is written. Parquet has no decimal without a scale.
fn digits(data_type: DataType) -> (u8, u8) {
    if let DataType::Decimal { precision, scale } = data_type { (precision, scale) } else { (38, 18) }
}

/// Appends a row in packed form. Returns the reason, and appends nothing, if it does not fit the columns.
pub(crate) fn pack_row(columns: &[Column], row: &[Value], out: &mut Vec<u8>) -> Result<(), String> {
    let start = out.len();
    let mismatch = columns.iter().zip(row).find(|(column, value)| !pack(column.data_type, value, out));
    let reason = match mismatch {
        Some((Column { name, data_type, .. }, value)) if data_type.is_decimal() && value.as_f64().is_some() => {
            let (precision, scale) = digits(*data_type);
            format!(
                "{value} in the column `{name}` does not fit in decimal({precision}, {scale}); cast it to another type"
            )
        }
        Some((Column { name, data_type: data_type @ DataType::Nested(_), .. }, _)) => {
            format!("a member of the column `{name}` does not fit {data_type}; change that type, or cast it to json")
        }
        Some((Column { name, data_type, .. }, value)) => {
            format!("the column `{name}` has the type {data_type}, but the value is a {}", value.type_name())
        }
        None if out.len() - start > MAX_ROW_BYTES => "the row is larger than 1GiB".to_owned(),
        None => return Ok(()),
    };
    out.truncate(start);
    Err(reason)
}

/// Returns `false` if the value has another type.
fn pack(data_type: DataType, value: &Value, out: &mut Vec<u8>) -> bool {
    out.push(u8::from(!value.is_null()));
    match (data_type, value) {
        (_, Value::Null) => {}
        (DataType::Bool, Value::Bool(truth)) => out.push(u8::from(*truth)),
        (DataType::Int, Value::Int(number)) => out.extend_from_slice(&number.to_le_bytes()),
        (DataType::Float, Value::Int(number)) => out.extend_from_slice(&(*number as f64).to_le_bytes()),
        (DataType::Float, Value::Float(number)) => out.extend_from_slice(&number.to_le_bytes()),
        (DataType::Timestamp | DataType::Date, Value::Timestamp(time)) => {
            out.extend_from_slice(&time.micros().to_le_bytes());
        }
        (DataType::Numeric | DataType::Decimal { .. }, _) => {
            let (precision, scale) = digits(data_type);
            let number = Decimal::from_value(value).and_then(|number| number.round(scale.into()));
            let Some(unscaled) = number.filter(|it| it.fits(precision, scale)).and_then(|it| it.unscaled(scale)) else {
                return false;
            };
            out.extend_from_slice(&unscaled.to_le_bytes());
        }
        (DataType::Text, Value::Str(text)) => pack_bytes(text.as_bytes(), out),
        (DataType::Bytes, Value::Bytes(bytes)) => pack_bytes(bytes, out),
        (DataType::Json, _) => {
            let mut json = Vec::new();
            squall_formats::write_json(value, &mut json);
            pack_bytes(&json, out);
        }
        (DataType::TextList | DataType::List(_), Value::List(items)) => {
            out.extend_from_slice(&(items.len() as u32).to_le_bytes());
            return data_type.item().is_some_and(|item_type| items.iter().all(|item| pack(item_type, item, out)));
        }
        _ => return data_type.shape().is_some_and(|shape| pack_nested(shape, value, out)),
    }
    true
}

fn pack_nested(shape: &Shape, value: &Value, out: &mut Vec<u8>) -> bool {
    let member = |data_type: DataType, json: &Value, out: &mut Vec<u8>| {
        data_type.decode_member(json).is_some_and(|value| pack(data_type, &value, out))
    };

    match (shape, value) {
        (Shape::Record(members), Value::Map(entries)) => {
            // The file would lose an undeclared key of a verbatim field.
            let values = || members.iter().map(|it| entries.get(it.name.as_str()));
            values().flatten().count() == entries.len()
                && members
                    .iter()
                    .zip(values())
                    .all(|(it, json)| member(it.data_type, json.unwrap_or(&Value::Null), out))
        }
        (Shape::List(item_type), Value::List(items)) => {
            out.extend_from_slice(&(items.len() as u32).to_le_bytes());
            items.iter().all(|item| member(*item_type, item, out))
        }
        (Shape::Map(value_type), Value::Map(entries)) => {
            out.extend_from_slice(&(entries.len() as u32).to_le_bytes());
            entries.iter().all(|(key, value)| {
                pack_bytes(key.as_bytes(), out);
                member(*value_type, value, out)
            })
        }
        _ => false,
    }
}

fn pack_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// The position of a value in its column, as Parquet encodes it.
#[derive(Clone, Copy, Default)]
struct Levels {
    /// The number of optional and repeated fields around the value that are present.
    definition: i16,
    /// The depth of the list or map in which the value starts a further entry, or 0 if it starts a row.
    repetition: i16,
    /// The number of lists and maps around the value.
    depth: i16,
}

/// Returns the number of leaf columns that store a type.
fn leaves(data_type: DataType) -> usize {
    match data_type.shape() {
        None => 1,
        Some(Shape::List(item)) => leaves(*item),
        Some(Shape::Map(value)) => 1 + leaves(*value),
        Some(Shape::Record(members)) => members.iter().map(|member| leaves(member.data_type)).sum(),
    }
}

/// Moves a row or the members of a record from `packed` to their leaf columns. Returns `None` if they are cut off.
fn unpack_members(members: &[Column], levels: Levels, mut buffers: &mut [Buffer], packed: &mut &[u8]) -> Option<()> {
    members
        .iter()
        .try_for_each(|it| unpack(it.data_type, levels, buffers.split_off_mut(..leaves(it.data_type))?, packed))
}

fn unpack(data_type: DataType, mut levels: Levels, buffers: &mut [Buffer], packed: &mut &[u8]) -> Option<()> {
    if packed.try_get_u8().ok()? == 0 {
        buffers.iter_mut().for_each(|buffer| buffer.push_levels(levels));
        return Some(());
    }
    levels.definition += 1;

    let (entry_type, has_keys) = match (data_type.shape(), data_type.any_item()) {
        (Some(Shape::Record(members)), _) => return unpack_members(members, levels, buffers, packed),
        (Some(Shape::Map(value)), _) => (*value, true),
        (_, Some(item)) => (item, false),
        _ => return buffers[0].unpack_content(data_type, levels, packed),
    };
    let count = packed.try_get_u32_le().ok()?;
    if count == 0 {
        buffers.iter_mut().for_each(|buffer| buffer.push_levels(levels));
    }

    levels.definition += 1;
    levels.depth += 1;
    for _ in 0..count {
        if has_keys {
            buffers[0].unpack_content(DataType::Text, levels, packed)?;
        }
        unpack(entry_type, levels, &mut buffers[usize::from(has_keys)..], packed)?;
        levels.repetition = levels.depth;
    }
    Some(())
}

/// One leaf column of a row group. Only the values of its type are used.
#[derive(Default)]
struct Buffer {
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    bools: Vec<bool>,
    days: Vec<i32>,
    ints: Vec<i64>,
    decimals: Vec<FixedLenByteArray>,
    floats: Vec<f64>,
    arrays: Vec<ByteArray>,
}

impl Buffer {
    fn push_levels(&mut self, levels: Levels) {
        self.definitions.push(levels.definition);
        self.repetitions.push(levels.repetition);
    }

    fn unpack_content(&mut self, data_type: DataType, levels: Levels, packed: &mut &[u8]) -> Option<()> {
        self.push_levels(levels);
        match data_type {
            DataType::Bool => self.bools.push(packed.try_get_u8().ok()? != 0),
            DataType::Int | DataType::Timestamp => self.ints.push(packed.try_get_i64_le().ok()?),
            DataType::Date => self.days.push(packed.try_get_i64_le().ok()?.div_euclid(MICROS_PER_DAY) as i32),
            DataType::Float => self.floats.push(packed.try_get_f64_le().ok()?),
            DataType::Numeric | DataType::Decimal { .. } => {
                self.decimals.push(packed.try_get_i128_le().ok()?.to_be_bytes().to_vec().into());
            }
            _ => {
                let length = packed.try_get_u32_le().ok()? as usize;
                self.arrays.push(packed.split_off(..length)?.into());
            }
        }
        Some(())
    }

    fn write(&self, writer: &mut ColumnWriter<'_>) -> Result<usize> {
        let definitions = Some(&self.definitions[..]);
        let repetitions = Some(&self.repetitions[..]);
        match writer {
            ColumnWriter::BoolColumnWriter(writer) => writer.write_batch(&self.bools, definitions, repetitions),
            ColumnWriter::Int32ColumnWriter(writer) => writer.write_batch(&self.days, definitions, repetitions),
            ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
                writer.write_batch(&self.decimals, definitions, repetitions)
            }
            ColumnWriter::Int64ColumnWriter(writer) => writer.write_batch(&self.ints, definitions, repetitions),
            ColumnWriter::DoubleColumnWriter(writer) => writer.write_batch(&self.floats, definitions, repetitions),
            ColumnWriter::ByteArrayColumnWriter(writer) => writer.write_batch(&self.arrays, definitions, repetitions),
            _ => Err(ParquetError::General("the schema has an unexpected type".to_owned())),
        }
    }
}

fn field(name: &str, data_type: DataType) -> Result<TypePtr> {
    let (physical, logical) = match data_type {
        DataType::Bool => (Physical::BOOLEAN, None),
        DataType::Int => (Physical::INT64, None),
        DataType::Float => (Physical::DOUBLE, None),
        DataType::Timestamp => (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS))),
        DataType::Text => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        DataType::Json => (Physical::BYTE_ARRAY, Some(LogicalType::Json)),
        DataType::Date => (Physical::INT32, Some(LogicalType::Date)),
        DataType::Numeric | DataType::Decimal { .. } => {
            let (precision, scale) = digits(data_type);
            return Type::primitive_type_builder(name, Physical::FIXED_LEN_BYTE_ARRAY)
                .with_repetition(Repetition::OPTIONAL)
                .with_length(16)
                .with_converted_type(ConvertedType::DECIMAL)
                .with_logical_type(Some(LogicalType::decimal(scale.into(), precision.into())))
                .with_precision(precision.into())
                .with_scale(scale.into())
                .build()
                .map(Arc::new);
        }
        DataType::TextList | DataType::List(_) | DataType::Nested(_) => return nested_field(name, data_type),
        _ => (Physical::BYTE_ARRAY, None),
    };
    let builder = Type::primitive_type_builder(name, physical).with_repetition(Repetition::OPTIONAL);
    builder.with_logical_type(logical).build().map(Arc::new)
}

fn nested_field(name: &str, data_type: DataType) -> Result<TypePtr> {
    let repeated = |name, fields| {
        let entry = Type::group_type_builder(name).with_repetition(Repetition::REPEATED).with_fields(fields);
        entry.build().map(|entry| vec![Arc::new(entry)])
    };

    let (logical, fields) = match data_type.shape() {
        Some(Shape::Record(members)) => (None, fields_of(members)?),
        Some(Shape::Map(value)) => {
            let key = Type::primitive_type_builder("key", Physical::BYTE_ARRAY).with_repetition(Repetition::REQUIRED);
            let key = key.with_logical_type(Some(LogicalType::String)).build()?;
            (Some(LogicalType::Map), repeated("key_value", vec![Arc::new(key), field("value", *value)?])?)
        }
        _ => {
            let item = field("element", data_type.any_item().unwrap_or(DataType::Text))?;
            (Some(LogicalType::List), repeated("list", vec![item])?)
        }
    };

    let group = Type::group_type_builder(name).with_repetition(Repetition::OPTIONAL);
    group.with_logical_type(logical).with_fields(fields).build().map(Arc::new)
}

fn fields_of(columns: &[Column]) -> Result<Vec<TypePtr>> {
    columns.iter().map(|column| field(&column.name, column.data_type)).collect()
}

/// Converts packed rows to a file.
pub(crate) fn write_file(columns: &[Column], mut packed: &[u8]) -> Result<Vec<u8>> {
    let fields = fields_of(columns)?;
    let schema = Type::group_type_builder("schema").with_fields(fields).build()?;
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut file = SerializedFileWriter::new(Vec::new(), schema.into(), properties.into())?;
    while !packed.is_empty() {
        let mut buffers: Vec<_> =
            columns.iter().flat_map(|it| 0..leaves(it.data_type)).map(|_| Buffer::default()).collect();
        let (mut rows, end) = (0, packed.len().saturating_sub(GROUP_BYTES));
        while rows < GROUP_ROWS && packed.len() > end {
            let cut_off = || ParquetError::EOF("the packed rows are cut off".to_owned());
            unpack_members(columns, Levels::default(), &mut buffers, &mut packed).ok_or_else(cut_off)?;
            rows += 1;
        }
        let (mut group, mut buffers) = (file.next_row_group()?, buffers.into_iter());
        while let (Some(mut column), Some(buffer)) = (group.next_column()?, buffers.next()) {
            buffer.write(column.untyped())?;
            column.close()?;
        }
        group.close()?;
    }
    file.into_inner()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use squall::Timestamp;
    use squall_formats::{DecodeOptions, Decoder, FieldType, Fields, Format, Pushdown};

    use super::super::ParquetReader;
    use super::*;

    const TYPES: [FieldType; 7] = {
        use FieldType as T;
        [T::Bool, T::Int, T::Float, T::Text, T::Bytes, T::Timestamp, T::Json]
    };

    fn fields() -> Fields {
        TYPES.iter().enumerate().fold(Fields::new(), |fields, (index, kind)| fields.with(format!("c{index}"), *kind))
    }

    fn write(rows: &[Vec<Value>]) -> Vec<u8> {
        let (mut columns, mut packed) = (fields().columns(), Vec::new());
        columns[6].data_type = DataType::TextList;
        rows.iter().for_each(|row| pack_row(&columns, row, &mut packed).unwrap());
        write_file(&columns, &packed).unwrap()
    }

    fn read(content: &[u8], from: u64) -> Result<Vec<Vec<Value>>, String> {
        let mut decoder = Decoder::typed(&DecodeOptions::new(Format::Parquet, fields()), &Pushdown::default()).unwrap();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(content).unwrap();
        let mut reader = ParquetReader::new(file, "file", &decoder, from)?;
        let mut rows = Vec::new();
        while let Some(columns) = reader.next()? {
            rows.extend(columns.decode(&mut decoder).rows().map(<[Value]>::to_vec));
        }
        Ok(rows)
    }

    fn row() -> impl Strategy<Value = Vec<Value>> {
        let nullable = |value: BoxedStrategy<Value>| prop::option::of(value).prop_map(Option::unwrap_or_default);
        let text = || nullable(".{0,30}".prop_map(|text: String| Value::Str(text.into())).boxed());
        let values = [
            any::<bool>().prop_map(Value::Bool).boxed(),
            any::<i64>().prop_map(Value::Int).boxed(),
            prop::num::f64::ANY.prop_map(Value::Float).boxed(),
            text().boxed(),
            any::<Vec<u8>>().prop_map(|bytes| Value::Bytes(bytes.into())).boxed(),
            any::<i64>().prop_map(|micros| Value::Timestamp(Timestamp::from_micros(micros))).boxed(),
            prop::collection::vec(text(), 0..3).prop_map(|items| Value::List(items.into())).boxed(),
        ];
        Vec::from(values.map(nullable))
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn rows_are_read_back_from_any_position(rows in prop::collection::vec(row(), 0..60), from in 0..60_usize) {
            let from = from.min(rows.len());
            prop_assert_eq!(&read(&write(&rows), from as u64).unwrap()[..], &rows[from..]);
        }

        #[test]
        fn a_damaged_file_never_causes_a_panic_or_extra_rows(
            rows in prop::collection::vec(row(), 1..10),
            place: prop::sample::Index,
            byte: u8,
        ) {
            let mut content = write(&rows);
            prop_assert!(read(&content[..place.index(content.len())], 0).is_err());
            *place.get_mut(&mut content) = byte;
            prop_assert!(read(&content, 0).unwrap_or_default().len() <= rows.len());
        }
    }

    #[test]
    fn a_position_can_be_in_a_later_row_group() {
        let row = |id: usize| [vec![Value::Null, Value::Int(id as i64)], vec![Value::Null; 5]].concat();
        let rows: Vec<_> = (0..GROUP_ROWS + 10).map(row).collect();
        assert_eq!(read(&write(&rows), GROUP_ROWS as u64 + 3).unwrap(), rows[GROUP_ROWS + 3..]);
    }

    #[test]
    fn a_pushdown_drops_rows_and_unused_columns() {
        let row = |id, text| [vec![Value::Null, Value::Int(id), Value::Null, text], vec![Value::Null; 3]].concat();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&write(&[row(1, "a".into()), row(2, "b".into())])).unwrap();
        let filter: squall_formats::Filter = Arc::new(|row| row[1] == Value::Int(2));
        let pushdown = Pushdown { used: Some([1].into()), filter: Some((vec![1], filter)), ..Pushdown::default() };
        let mut decoder = Decoder::typed(&DecodeOptions::new(Format::Parquet, fields()), &pushdown).unwrap();
        let columns = ParquetReader::new(file, "file", &decoder, 0).unwrap().next().unwrap().unwrap();
        let batch = columns.decode(&mut decoder);
        assert_eq!((batch.records(), batch.rows().flatten().cloned().collect()), (2, row(2, Value::Null)));
    }

    #[test]
    fn a_row_with_a_wrong_type_leaves_no_bytes() {
        let (columns, mut packed) = ([Column::new("a", DataType::Int), Column::new("b", DataType::Int)], Vec::new());
        let reason = pack_row(&columns, &[Value::Int(1), Value::Float(0.5)], &mut packed).unwrap_err();
        assert_eq!((reason.as_str(), packed.len()), ("the column `b` has the type int, but the value is a float", 0));
    }
}
