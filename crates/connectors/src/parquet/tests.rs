//! Reads files that the library writes with different page layouts.

use std::io::Write as _;
use std::sync::Arc;

use parquet::data_type::{ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::file::properties::{WriterProperties, WriterVersion};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use squall::{RecordBatch, Timestamp, Value};
use squall_formats::{Decoder, Pushdown, RangeFilter};

use super::ParquetReader;

const SCHEMA: &str = "message m { optional binary a (STRING); required binary b (STRING); optional int64 c; \
                      optional double d; optional int64 e (TIMESTAMP(MILLIS, true)); }";
/// The row with this number has text that is not UTF-8.
const INVALID: i64 = 1_000;

fn text(number: i64) -> String {
    format!("{number}é").repeat(number as usize % 12)
}

fn write_column<T: DataType>(
    group: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
    rows: &[Option<i64>],
    value: impl Fn(i64) -> T::T,
) {
    let values: Vec<_> = rows.iter().flatten().copied().map(value).collect();
    let levels: Vec<_> = rows.iter().map(|row| i16::from(row.is_some())).collect();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<T>().write_batch(&values, Some(&levels), None).unwrap();
    column.close().unwrap();
}

/// Returns a file in which every column is derived from the row's number.
fn write(rows: &[Option<i64>], properties: WriterProperties) -> Vec<u8> {
    let schema = parse_message_type(SCHEMA).unwrap();
    let mut file = SerializedFileWriter::new(Vec::new(), schema.into(), properties.into()).unwrap();
    let bytes = |number| ByteArray::from(if number == INVALID { vec![0xff] } else { text(number).into_bytes() });
    for rows in rows.chunks(300) {
        let mut group = file.next_row_group().unwrap();
        write_column::<ByteArrayType>(&mut group, rows, bytes);
        write_column::<ByteArrayType>(&mut group, &Vec::from_iter(rows.iter().map(|row| row.or(Some(1)))), bytes);
        write_column::<Int64Type>(&mut group, rows, |number| -number);
        write_column::<DoubleType>(&mut group, rows, |number| number as f64 / 2.0);
        write_column::<Int64Type>(&mut group, rows, |number| number);
        group.close().unwrap();
    }
    file.into_inner().unwrap()
}

fn expected(row: Option<i64>) -> Vec<Value> {
    vec![
        row.map_or(Value::Null, |number| Value::Str(text(number).into())),
        Value::Str(text(row.unwrap_or(1)).into()),
        row.map_or(Value::Null, |number| Value::Int(-number)),
        row.map_or(Value::Null, |number| Value::Float(number as f64 / 2.0)),
        row.map_or(Value::Null, |number| Value::Timestamp(Timestamp::from_micros(number * 1_000))),
    ]
}

fn read(content: &[u8], from: usize) -> Result<RecordBatch, String> {
    read_with(content, from, options())
}

fn options() -> serde_json::Value {
    json!({ "fields": { "a": "text", "b": "text", "c": "int", "d": "float", "e": "timestamp" } })
}

fn read_with(content: &[u8], from: usize, options: serde_json::Value) -> Result<RecordBatch, String> {
    read_for(content, from, options, &Pushdown::default())
}

fn read_for(
    content: &[u8],
    from: usize,
    options: serde_json::Value,
    pushdown: &Pushdown,
) -> Result<RecordBatch, String> {
    let mut decoder = Decoder::typed(&serde_json::from_value(options).unwrap(), pushdown).unwrap();
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(content).unwrap();
    let mut reader = ParquetReader::new(file, "f", &decoder, from as u64)?;
    let mut batch = RecordBatch::new(decoder.width());
    while let Some(columns) = reader.next()? {
        let part = columns.decode(&mut decoder);
        part.rows().for_each(|row| batch.push(row.to_vec()));
        part.rejected().iter().for_each(|bad| batch.reject(&bad.record, bad.position.clone(), bad.reason.clone()));
        (part.len() + part.rejected().len()..part.records()).for_each(|_| batch.skip(None));
    }
    Ok(batch)
}

/// A small limit makes the writer abandon its dictionary in the middle of a row group.
fn layouts() -> impl Strategy<Value = WriterProperties> {
    (any::<bool>(), prop::option::weighted(0.9, 1..4_000_usize), 1..80_usize).prop_map(|(is_v2, limit, page_rows)| {
        WriterProperties::builder()
            .set_writer_version(if is_v2 { WriterVersion::PARQUET_2_0 } else { WriterVersion::PARQUET_1_0 })
            .set_dictionary_enabled(limit.is_some())
            .set_dictionary_page_size_limit(limit.unwrap_or(1))
            .set_write_batch_size(page_rows)
            .set_data_page_row_count_limit(page_rows)
            .build()
    })
}

fn rows() -> impl Strategy<Value = Vec<Option<i64>>> {
    prop::sample::select(vec![0.001, 0.5, 0.999])
        .prop_flat_map(|present| prop::collection::vec(prop::option::weighted(present, 0..150_i64), 1..700))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_layout_gives_the_same_rows(rows in rows(), layout in layouts(), resume: prop::sample::Index) {
        let content = write(&rows, layout);
        for from in [0, resume.index(rows.len())] {
            let found: Vec<_> = read(&content, from).unwrap().rows().map(<[Value]>::to_vec).collect();
            prop_assert_eq!(found, Vec::from_iter(rows[from..].iter().copied().map(expected)));
        }
    }

    #[test]
    fn a_damaged_byte_never_drops_rows(rows in rows(), layout in layouts(), at: prop::sample::Index, bit in 0..8) {
        let mut content = write(&rows, layout);
        *at.get_mut(&mut content) ^= 1_u8 << bit;
        match read(&content, 0) {
            Ok(batch) => prop_assert_eq!(batch.records(), rows.len()),
            Err(error) => prop_assert!(error.starts_with("cannot read f as Parquet"), "{}", error),
        }
    }
}

#[test]
fn an_invalid_dictionary_entry_rejects_only_its_rows() {
    let batch = read(&write(&[1, INVALID, 2, INVALID].map(Some), WriterProperties::default()), 0).unwrap();
    assert_eq!(Vec::from_iter(batch.rows()), [expected(Some(1)), expected(Some(2))]);
    assert_eq!(Vec::from_iter(batch.rejected().iter().map(|row| &row.position)), ["f:2", "f:4"]);
}

#[test]
fn options_apply_to_columns_that_already_have_their_type() {
    let mut rows = vec![Some(1); 250];
    (rows[200], rows[220]) = (None, Some(11));
    let content = write(&rows, WriterProperties::default());
    let rejected = |options| {
        let batch = read_with(&content, 0, options).unwrap();
        Vec::from_iter(batch.rejected().iter().map(|row| row.position.clone()))
    };
    let mut required = options();
    required["fields"]["a"] = json!({ "type": "text", "required": true });
    assert_eq!(rejected(required.clone()), ["f:201"]);
    required["null_values"] = json!([text(11)]);
    assert_eq!(rejected(required), ["f:201", "f:221"]);

    let mut limited = options();
    limited["max_record_size"] = json!("64B");
    assert_eq!(rejected(limited), ["f:221"]);
}

#[test]
fn a_missing_column_is_an_error_unless_its_field_is_optional() {
    let content = write(&[Some(1)], WriterProperties::default());
    let read = |field| read_with(&content, 0, json!({ "fields": { "c": "int", "total": field } }));

    let error = read(json!("int")).err().unwrap();
    assert!(error.starts_with("f: there is no column for the field `total`"), "{error}");

    let batch = read(json!({ "type": "int", "required": false })).unwrap();
    assert_eq!(Vec::from_iter(batch.rows()), [[Value::Int(-1), Value::Null]]);
}

#[test]
fn a_row_group_outside_the_filter_is_skipped_unless_a_field_could_reject_its_rows() {
    let mut rows = Vec::from_iter((1..=900).map(Some));
    rows[899] = None;
    let content = write(&rows, WriterProperties::default());

    // Each group has 300 rows, and only the second lacks both nulls and these values.
    let first = [Value::Int(-300), Value::Int(-1)];
    let times = [1_000, 300_000].map(|micros| Value::Timestamp(Timestamp::from_micros(micros)));
    let ranges: RangeFilter = Arc::new(move |extremes| {
        extremes[2].is_none() || (extremes[2].as_ref() == Some(&first) && extremes[4].as_ref() == Some(&times))
    });
    let pushdown = Pushdown { ranges: Some(ranges), ..Pushdown::default() };

    let batch = read_for(&content, 100, options(), &pushdown).unwrap();
    assert_eq!(batch.records(), 800);
    assert_eq!(
        Vec::from_iter(batch.rows()),
        Vec::from_iter([&rows[100..300], &rows[600..]].concat().into_iter().map(expected))
    );

    let mut converting = options();
    converting["fields"]["d"] = json!("text");
    assert_eq!(read_for(&content, 0, converting, &pushdown).unwrap().len(), 900);
}
