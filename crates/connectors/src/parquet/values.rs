//! Reads the values of one top-level column of a row group.

use std::sync::Arc;

use parquet::basic::{ConvertedType, LogicalType, TimeUnit};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::{AsBytes, ByteArray, ByteArrayType, DataType, Decimal, Int96};
use parquet::errors::{ParquetError, Result};
use parquet::file::reader::RowGroupReader;
use parquet::record::Field;
use parquet::record::reader::TreeBuilder;
use parquet::schema::types::{ColumnDescPtr, SchemaDescriptor, Type, TypePtr};
use squall::{Str, Timestamp, Value};
use squall_types::MAX_DEPTH;
use squall_types::vector::{DIGITS_LIMIT, Data, MAX_SCALE, Texts, Vector};

use super::dictionary::{self, Dictionary};
use super::nulls::with_nulls;

pub(super) const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Returns the values of the next rows, up to the given number.
pub(super) type Values = Box<dyn FnMut(usize) -> Result<Vector>>;

/// Opens the top-level column with this index, or the member inside it to which `keys` lead.
pub(super) fn open(group: &dyn RowGroupReader, index: usize, keys: &[String]) -> Result<Values> {
    let schema = group.metadata().schema_descr();
    let root = &schema.root_schema().get_fields()[index];
    let leaves: Vec<_> = (0..schema.num_columns()).filter(|&leaf| schema.get_column_root_idx(leaf) == index).collect();
    for column in leaves.iter().map(|&leaf| schema.column(leaf)) {
        let problem = match column.converted_type() {
            ConvertedType::INTERVAL => "has the type INTERVAL, which is not supported".to_owned(),
            _ if column.path().parts().len() > MAX_DEPTH => format!("is nested more than {MAX_DEPTH} levels deep"),
            _ => continue,
        };
        return Err(ParquetError::General(format!("the column {:?} {problem}; remove its field", root.name())));
    }
    match leaves[..] {
        [leaf] if root.is_primitive() && schema.column(leaf).max_rep_level() == 0 => flat(group, leaf),
        _ => nested(group, root.clone(), keys.to_vec()),
    }
}

/// Returns `true` if a top-level column holds dates, or timestamps without a time zone.
///
/// `INT96` and the older timestamp annotations are instants by convention.
pub(super) fn is_local_time(column: &Type) -> bool {
    match column.get_basic_info().logical_type_ref() {
        Some(LogicalType::Timestamp(kind)) => !kind.is_adjusted_to_u_t_c,
        _ => column.get_basic_info().converted_type() == ConvertedType::DATE,
    }
}

/// Chooses the conversion once for the column. The common types bypass the library's much slower [`Field`].
fn flat(group: &dyn RowGroupReader, leaf: usize) -> Result<Values> {
    use ConvertedType::{
        DATE, DECIMAL, ENUM, INT_8, INT_16, INT_32, INT_64, JSON, NONE, TIMESTAMP_MICROS, TIMESTAMP_MILLIS, UTF8,
    };

    let column = group.metadata().schema_descr().column(leaf);
    let converted = column.converted_type();
    let is_int = matches!(converted, INT_8 | INT_16 | INT_32 | INT_64)
        || (converted == NONE && column.logical_type_ref().is_none());
    let scale = u8::try_from(column.type_scale()).ok().filter(|scale| converted == DECIMAL && *scale <= MAX_SCALE);
    let widen = |numbers: Vec<i32>| Vec::from_iter(numbers.into_iter().map(i64::from));

    Ok(match (group.get_column_reader(leaf)?, scale) {
        (ColumnReader::BoolColumnReader(reader), _) => read(reader, |truths| Ok(Vector::new(Data::Bools(truths)))),
        (ColumnReader::Int32ColumnReader(reader), Some(scale)) => {
            read(reader, move |it| Ok(decimals(widen(it), scale)))
        }
        (ColumnReader::Int32ColumnReader(reader), None) => match converted {
            _ if is_int => read(reader, move |numbers| Ok(Vector::new(Data::Ints(widen(numbers))))),
            DATE => read(reader, move |days| Ok(timestamps(widen(days), MICROS_PER_DAY))),
            _ => read(reader, each(move |number| value(&Field::convert_int32(&column, number), column.self_type()))),
        },
        (ColumnReader::Int64ColumnReader(reader), Some(scale)) => {
            read(reader, move |digits| Ok(decimals(digits, scale)))
        }
        (ColumnReader::Int64ColumnReader(reader), None) => match converted {
            _ if is_int => read(reader, |numbers| Ok(Vector::new(Data::Ints(numbers)))),
            TIMESTAMP_MILLIS => read(reader, |millis| Ok(timestamps(millis, 1_000))),
            TIMESTAMP_MICROS => read(reader, |micros| Ok(timestamps(micros, 1))),
            NONE => read(reader, each(move |number| int64(number, column.self_type()))),
            _ => read(reader, each(move |number| value(&Field::convert_int64(&column, number), column.self_type()))),
        },
        (ColumnReader::Int96ColumnReader(reader), _) => {
            read(reader, each(|time: Int96| timestamp(time.to_micros(), 1)))
        }
        (ColumnReader::FloatColumnReader(reader), _) => read(reader, each(|number: f32| Value::Float(number.into()))),
        (ColumnReader::DoubleColumnReader(reader), _) => read(reader, |numbers| Ok(Vector::new(Data::Floats(numbers)))),
        (ColumnReader::ByteArrayColumnReader(reader), _) if matches!(converted, UTF8 | ENUM | JSON) => {
            read_text(reader, dictionary::open(group, leaf)?)
        }
        (ColumnReader::ByteArrayColumnReader(reader), _) => read(reader, move |it| byte_arrays(&column, scale, it)),
        (ColumnReader::FixedLenByteArrayColumnReader(reader), _) => {
            read(reader, move |it| byte_arrays(&column, scale, it))
        }
    })
}

fn each<T>(convert: impl Fn(T) -> Value) -> impl Fn(Vec<T>) -> Result<Vector> {
    move |present| Ok(present.into_iter().map(&convert).collect())
}

/// Returns decimals with these digits. If one is too long for a column of numbers, all become text.
fn decimals(digits: Vec<i64>, scale: u8) -> Vector {
    if digits.iter().all(|digits| digits.unsigned_abs() < DIGITS_LIMIT.unsigned_abs()) {
        return Vector::new(Data::Decimals { digits, scale });
    }
    digits.into_iter().map(|digits| Value::from(decimal_text(digits.into(), scale))).collect()
}

fn read<T: DataType>(
    mut reader: ColumnReaderImpl<T>,
    convert: impl Fn(Vec<T::T>) -> Result<Vector> + 'static,
) -> Values {
    Box::new(move |count| read_batch(&mut reader, count, &convert))
}

/// Reads up to `count` rows. `convert` gets the values that are not null.
fn read_batch<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    count: usize,
    convert: impl FnOnce(Vec<T::T>) -> Result<Vector>,
) -> Result<Vector> {
    let (mut levels, mut present) = (Vec::with_capacity(count), Vec::with_capacity(count));
    let (rows, ..) = reader.read_records(count, Some(&mut levels), None, &mut present)?;
    let present = convert(present)?;
    Ok(if present.rows() == rows { present } else { with_nulls(&present, &levels) })
}

/// Reads text through its dictionary for as long as the pages use it, and then continues with `reader`.
fn read_text(mut reader: ColumnReaderImpl<ByteArrayType>, dictionary: Option<Dictionary>) -> Values {
    let mut dictionary = dictionary.map(|it| {
        let entries: Arc<[Value]> = it.entries.iter().map(text).chain([Value::Null]).collect();
        (entries, it.indexes)
    });
    let mut rows_read = 0;
    Box::new(move |count| {
        if let Some((entries, indexes)) = &mut dictionary {
            let entries = entries.clone();
            let column = read_batch(indexes, count, |indexes| {
                let indexes = indexes.into_iter().map(i32::cast_unsigned).collect();
                Ok(Vector::new(Data::Dictionary { entries, indexes }))
            })?;
            if column.rows() == count {
                rows_read += count;
                return Ok(column);
            }
            dictionary = None;
            reader.skip_records(rows_read)?;
        }
        read_batch(&mut reader, count, |arrays| {
            let texts = Texts::new(arrays.iter().map(ByteArray::data));
            Ok(Vector::new(texts.map_or_else(|| Data::Values(arrays.iter().map(text).collect()), Data::Texts)))
        })
    })
}

/// Reads a list, map or struct with the library's record reader, which is much slower than its column readers.
fn nested(group: &dyn RowGroupReader, root: TypePtr, keys: Vec<String>) -> Result<Values> {
    let projection = Type::group_type_builder("schema").with_fields(vec![root.clone()]).build()?;
    let mut rows = TreeBuilder::new().as_iter(Arc::new(SchemaDescriptor::new(projection.into())), group)?;
    Ok(Box::new(move |count| {
        let first =
            |row: parquet::record::Row| row.get_column_iter().next().map_or(Value::Null, |it| value(it.1, &root));
        let inner = |whole: Value| {
            keys.iter().try_fold(&whole, |it, key| it.as_map()?.get(key.as_str())).cloned().unwrap_or_default()
        };
        rows.by_ref().take(count).map(|row| row.map(first).map(inner)).collect()
    }))
}

pub(super) fn timestamp(count: i64, micros_per_unit: i64) -> Value {
    Value::Timestamp(Timestamp::from_micros(count.saturating_mul(micros_per_unit)))
}

fn timestamps(counts: Vec<i64>, micros_per_unit: i64) -> Vector {
    let times = counts.into_iter().map(|count| Timestamp::from_micros(count.saturating_mul(micros_per_unit)));
    Vector::new(Data::Timestamps(times.collect()))
}

/// Converts an `INT64` that the library has left as a number. It does not know nanoseconds.
pub(super) fn int64(number: i64, column: &Type) -> Value {
    match column.get_basic_info().logical_type_ref() {
        Some(LogicalType::Timestamp(kind)) => match kind.unit {
            TimeUnit::MILLIS => timestamp(number, 1_000),
            TimeUnit::MICROS => timestamp(number, 1),
            TimeUnit::NANOS => timestamp(number.div_euclid(1_000), 1),
        },
        Some(LogicalType::Time(kind)) => {
            let micros = if kind.unit == TimeUnit::NANOS { number / 1_000 } else { number };
            Value::Str(Field::TimeMicros(micros).to_string().into())
        }
        _ => Value::Int(number),
    }
}

fn binary(data: &[u8], column: &Type) -> Value {
    if column.get_basic_info().logical_type_ref() != Some(&LogicalType::Uuid) || data.len() != 16 {
        return Value::Bytes(data.into());
    }
    let hex = |part: &[u8]| part.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    Value::Str([0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex(&data[part])).join("-").into())
}

/// Descends through groups with one member, such as the layers of a list, to a leaf or a group with several.
fn innermost(mut kind: &Type) -> &Type {
    while let Type::GroupType { fields, .. } = kind
        && let [only] = &fields[..]
    {
        kind = only;
    }
    kind
}

/// Returns the type of the member `index` of a struct or map entry that has `count` members.
fn member(kind: &Type, index: usize, count: usize) -> &Type {
    match innermost(kind) {
        Type::GroupType { fields, .. } if count > 1 => fields.get(index).map_or(kind, |field| field),
        _ => kind,
    }
}

/// Invalid text stays as bytes, so that only its row is rejected.
fn text(array: &ByteArray) -> Value {
    let data = array.data();
    str::from_utf8(data).map_or_else(|_| Value::Bytes(data.into()), |text| Value::Str(Str::packed(text)))
}

/// `scale` is set if the column holds decimals.
fn byte_arrays(
    column: &ColumnDescPtr,
    scale: Option<u8>,
    arrays: Vec<impl Into<ByteArray> + AsBytes>,
) -> Result<Vector> {
    if let Some(scale) = scale
        && let Some(digits) = arrays.iter().map(|array| i64::try_from(unscaled(array.as_bytes())?).ok()).collect()
    {
        return Ok(decimals(digits, scale));
    }

    let fields = arrays.into_iter().map(|array| Field::convert_byte_array(column, array.into()));
    fields.map(|field| Ok(value(&field?, column.self_type()))).collect()
}

/// Converts a value of the library. Numbers that fit neither an int nor a float become text, so that no digit is lost.
fn value(field: &Field, kind: &Type) -> Value {
    match field {
        Field::Null => Value::Null,
        Field::Bool(truth) => Value::Bool(*truth),
        Field::Byte(number) => Value::Int((*number).into()),
        Field::Short(number) => Value::Int((*number).into()),
        Field::Int(number) => Value::Int((*number).into()),
        Field::Long(number) => int64(*number, innermost(kind)),
        Field::UByte(number) => Value::Int((*number).into()),
        Field::UShort(number) => Value::Int((*number).into()),
        Field::UInt(number) => Value::Int((*number).into()),
        Field::ULong(number) => {
            i64::try_from(*number).map_or_else(|_| Value::Str(number.to_string().into()), Value::Int)
        }
        Field::Float16(number) => Value::Float(number.to_f64()),
        Field::Float(number) => Value::Float((*number).into()),
        Field::Double(number) => Value::Float(*number),
        Field::Decimal(number) => {
            Value::Str(decimal(number).unwrap_or_else(|| field.to_string().trim_end_matches('.').to_owned()).into())
        }
        Field::Str(text) => Value::Str(text.into()),
        Field::Bytes(array) => binary(array.data(), innermost(kind)),
        Field::Date(days) => timestamp((*days).into(), MICROS_PER_DAY),
        Field::TimestampMillis(millis) => timestamp(*millis, 1_000),
        Field::TimestampMicros(micros) => timestamp(*micros, 1),
        Field::TimeMillis(_) | Field::TimeMicros(_) => Value::Str(field.to_string().into()),
        Field::Group(row) => {
            let members = row.get_column_iter().enumerate();
            let members = members.map(|(index, it)| (it.0.into(), value(it.1, member(kind, index, row.len()))));
            Value::Map(Arc::new(members.collect()))
        }
        Field::ListInternal(list) => Value::List(list.elements().iter().map(|it| value(it, kind)).collect()),
        Field::MapInternal(map) => {
            let key = |key: &Field| if let Field::Str(text) = key { Str::new(text) } else { key.to_string().into() };
            Value::Map(Arc::new(
                map.entries().iter().map(|entry| (key(&entry.0), value(&entry.1, member(kind, 1, 2)))).collect(),
            ))
        }
    }
}

/// Formats a decimal of up to 128 bits.
fn decimal(number: &Decimal) -> Option<String> {
    Some(decimal_text(unscaled(number.data())?, u8::try_from(number.scale()).ok()?))
}

/// Reads a big-endian two's complement of up to 128 bits.
#[inline]
fn unscaled(data: &[u8]) -> Option<i128> {
    let sign = if data.first().filter(|_| data.len() <= 16)? & 0x80 == 0 { 0 } else { -1 };
    Some(data.iter().fold(sign, |sum: i128, byte| (sum << 8) | i128::from(*byte)))
}

fn decimal_text(unscaled: i128, scale: u8) -> String {
    let scale = usize::from(scale);
    let digits = format!("{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{}{whole}{}{fraction}", if unscaled < 0 { "-" } else { "" }, if scale > 0 { "." } else { "" })
}
