//! Compares the S3 connector with bare loops over `object_store` and `parquet`, on SeaweedFS.

use std::fmt::Write as _;
use std::hint::black_box;
use std::path::Path;
use std::time::Instant;

use object_store::path::Path as Key;
use object_store::{ObjectStoreExt as _, PutPayload};
use parquet::basic::Compression;
use parquet::column::reader::get_typed_column_reader;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::file::properties::WriterProperties;
use parquet::file::reader::{FileReader as _, RowGroupReader, SerializedFileReader};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use squall_test_servers::{S3, duckdb};
use squall_types::Timestamp;

use crate::connectors::{FIELDS, ROWS, expect_rows, failed, lines, rates, run_file};
use crate::error::Error;
use crate::harness::Figures;

/// The sink's batch size with acks, so that both sides write equal objects.
const OBJECT_ROWS: usize = 32_768;
const SCHEMA: &str = "message schema { optional int64 id; optional binary device (STRING); optional double temp; \
                      optional int64 at (TIMESTAMP(MICROS, true)); }";

fn options(server: &S3, prefix: &str) -> String {
    format!(
        "type = \"s3\"\nurl = \"s3://{}/{prefix}/\"\nformat = \"parquet\"\nendpoint = \"{}\"\n\
         access_key_id = \"{}\"\nsecret_access_key = \"{}\"\n",
        S3::BUCKET,
        server.endpoint(),
        S3::ACCESS_KEY_ID,
        S3::SECRET_ACCESS_KEY
    )
}

fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)
}

fn write_input(folder: &Path) -> Result<(), Error> {
    let rows = lines(|text, id, device, temp, at| writeln!(text, "{id},sensor-{device},{temp}.5,{at}"))?;
    std::fs::write(folder.join("rows.csv"), format!("id,device,temp,at\n{rows}")).map_err(failed)
}

fn write_column<T: DataType>(group: &mut SerializedRowGroupWriter<'_, Vec<u8>>, values: &[T::T]) -> Result<(), Error> {
    let mut column = group.next_column().map_err(failed)?.ok_or_else(|| failed("too many columns"))?;
    column.typed::<T>().write_batch(values, Some(&vec![1; values.len()]), None).map_err(failed)?;
    column.close().map_err(failed)
}

fn encode(lines: &[&str]) -> Result<Vec<u8>, Error> {
    let (mut ids, mut devices, mut temps, mut times) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for line in lines {
        let mut cells = line.split(',');
        let mut cell = || cells.next().unwrap_or_default();
        ids.push(cell().parse::<i64>().map_err(failed)?);
        devices.push(ByteArray::from(cell()));
        temps.push(cell().parse::<f64>().map_err(failed)?);
        times.push(cell().parse::<Timestamp>().map_err(failed)?.micros());
    }
    let schema = parse_message_type(SCHEMA).map_err(failed)?;
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut file = SerializedFileWriter::new(Vec::new(), schema.into(), properties.into()).map_err(failed)?;
    let mut group = file.next_row_group().map_err(failed)?;
    write_column::<Int64Type>(&mut group, &ids)?;
    write_column::<ByteArrayType>(&mut group, &devices)?;
    write_column::<DoubleType>(&mut group, &temps)?;
    write_column::<Int64Type>(&mut group, &times)?;
    group.close().map_err(failed)?;
    file.into_inner().map_err(failed)
}

/// Converts the input to Parquet objects below `prefix`, and returns the elapsed seconds.
fn bare_write(server: &S3, folder: &Path, prefix: &str) -> Result<f64, Error> {
    let (runtime, client, began) = (runtime()?, server.client(), Instant::now());
    let text = std::fs::read_to_string(folder.join("rows.csv")).map_err(failed)?;
    for (number, lines) in text.lines().skip(1).collect::<Vec<_>>().chunks(OBJECT_ROWS).enumerate() {
        let key = Key::from(format!("{prefix}/{number:04}.parquet"));
        runtime.block_on(client.put(&key, PutPayload::from(encode(lines)?))).map_err(failed)?;
    }
    Ok(began.elapsed().as_secs_f64())
}

fn read_column<T: DataType>(group: &dyn RowGroupReader, index: usize) -> Result<u64, Error> {
    let mut reader = get_typed_column_reader::<T>(group.get_column_reader(index).map_err(failed)?);
    let mut values = Vec::new();
    reader.read_records(OBJECT_ROWS, Some(&mut Vec::new()), None, &mut values).map_err(failed)?;
    Ok(black_box(values).len() as u64)
}

/// Downloads and decodes the objects below `prefix`, and returns the elapsed seconds.
fn bare_read(server: &S3, prefix: &str) -> Result<f64, Error> {
    let (runtime, client, began, mut rows) = (runtime()?, server.client(), Instant::now(), 0);
    for name in server.keys(prefix) {
        let key = Key::from(format!("{prefix}/{name}"));
        let content = runtime.block_on(async { client.get(&key).await?.bytes().await }).map_err(failed)?;
        let file = SerializedFileReader::new(content).map_err(failed)?;
        let group = file.get_row_group(0).map_err(failed)?;
        rows += read_column::<Int64Type>(&*group, 0)?;
        read_column::<ByteArrayType>(&*group, 1)?;
        read_column::<DoubleType>(&*group, 2)?;
        read_column::<Int64Type>(&*group, 3)?;
    }
    expect_rows(ROWS, &rows.to_string())?;
    Ok(began.elapsed().as_secs_f64())
}

/// Converts a CSV file to Parquet objects with acks, against a loop that parses, encodes and uploads the same objects.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn sink(_: f64) -> Result<Figures, Error> {
    let (server, folder) = (S3::start(), tempfile::tempdir().map_err(failed)?);
    write_input(folder.path())?;
    // The first pass warms up the server.
    bare_write(&server, folder.path(), "warm")?;
    let base_seconds = bare_write(&server, folder.path(), "bare")?;
    let file = format!(
        "[spout.lines]\ntype = \"file\"\npath = \"rows.csv\"\n{FIELDS}\n[sink.out]\ninput = \"lines\"\n{}",
        options(&server, "squall")
    );
    let seconds = run_file(folder.path(), &file)?;
    server.download("squall", folder.path());
    expect_rows(ROWS, &duckdb(folder.path(), "SELECT count(*) FROM '*.parquet'"))?;
    Ok(rates(seconds, base_seconds))
}

/// Reads and filters Parquet objects, against a loop that downloads them and only decodes their columns.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn source(_: f64) -> Result<Figures, Error> {
    let (server, folder) = (S3::start(), tempfile::tempdir().map_err(failed)?);
    write_input(folder.path())?;
    bare_write(&server, folder.path(), "rows")?;
    bare_read(&server, "rows")?;
    let base_seconds = bare_read(&server, "rows")?;
    let file = format!(
        "[spout.objects]\n{}{FIELDS}\n\
         [bolt.few]\nsql = \"SELECT * FROM objects WHERE device = 'sensor-0'\"\n\
         [sink.out]\ntype = \"file\"\ninput = \"few\"\npath = \"out.jsonl\"\n",
        options(&server, "rows")
    );
    let seconds = run_file(folder.path(), &file)?;
    let written = std::fs::read_to_string(folder.path().join("out.jsonl")).map_err(failed)?;
    expect_rows(ROWS / 1_000, &written.lines().count().to_string())?;
    Ok(rates(seconds, base_seconds))
}
