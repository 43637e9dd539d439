//! Protobuf, Avro without a registry, and the encoder of both. Expected messages are written out by hand.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value as Json, json};
use squall::{RecordBatch, Value};
use squall_formats::{Decoder, Format, Pushdown, SchemaEncoder, SchemaRegistryOptions, infer, read_all};
use squall_test_servers::SchemaRegistry;

use crate::support::{decoder, options, positions, read, read_in_pieces, rows};

const ORDER: &str = r#"syntax = "proto3";
package shop;
import "google/protobuf/timestamp.proto";
import "google/protobuf/struct.proto";
import "google/protobuf/wrappers.proto";
import "google/type/date.proto";
import "confluent/meta.proto";
import "confluent/type/decimal.proto";
message Other {}
message Order {
  enum State { NEW = 0; PAID = 1; }
  message Line { sint32 count = 1; }
  int64 id = 1 [(confluent.field_meta) = { doc: "The key" }];
  string name = 2;
  optional float share = 3;
  State state = 4;
  repeated int32 sizes = 5;
  google.protobuf.Timestamp at = 6;
  map<string, Line> lines = 7;
  Order parent = 8;
  uint64 big = 9;
  confluent.type.Decimal price = 10;
  google.type.Date day = 11;
  google.protobuf.Struct doc = 12;
  google.protobuf.BoolValue gift = 13;
  oneof payment { bytes card = 14; string bank = 15; }
}"#;

fn config() -> Config {
    Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}

fn file(folder: &Path, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    let path = folder.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, content).unwrap();
    path
}

fn open(declared: Json, registry: Option<&SchemaRegistryOptions>) -> Decoder {
    Decoder::with_registry(&options(declared), registry, &Pushdown::default()).unwrap()
}

fn orders(fields: Json) -> Decoder {
    let folder = tempfile::tempdir().unwrap();
    let path = file(folder.path(), "order.proto", ORDER);
    open(json!({ "format": "protobuf", "schema_file": path, "message_type": "Order", "fields": fields }), None)
}

/// Returns the row of a message, or the reason for rejecting it.
fn decode(decoder: &mut Decoder, message: &[u8]) -> Result<String, String> {
    let mut batch = RecordBatch::new(decoder.width());
    decoder.load_schema(message).unwrap();
    decoder.message(message, &[], String::new, &mut batch);
    assert_eq!(batch.records(), 1);
    rows(&batch).pop().ok_or_else(|| batch.rejected()[0].reason.clone())
}

/// Returns the values of a JSON record, and their text.
fn row_of(fields: &Json, record: &str) -> (Vec<Value>, String) {
    let batch = read(json!({ "fields": fields }), record);
    let values = batch.rows().next().unwrap_or_else(|| panic!("{:?}", batch.rejected())).to_vec();
    (values, rows(&batch).remove(0))
}

fn encoder(
    format: Format,
    schema: Option<(&str, Option<&str>)>,
    registry: Option<&SchemaRegistryOptions>,
    fields: &Json,
) -> Result<SchemaEncoder, String> {
    let (folder, columns) = (tempfile::tempdir().unwrap(), options(json!({ "fields": fields })).check().unwrap());
    let path = schema.map(|(text, _)| file(folder.path(), "schema", text));
    let encoder = SchemaEncoder::new(format, path.as_deref(), schema.and_then(|it| it.1), registry, &columns);
    let encoder = encoder.map_err(|error| error.message)?.unwrap();
    encoder.load_schema().map(|()| encoder).map_err(|error| error.message)
}

fn encode(encoder: &SchemaEncoder, row: &[Value]) -> Result<Vec<u8>, String> {
    let mut message = Vec::new();
    encoder.row(row, &mut message).map(|()| message).map_err(|error| error.to_string())
}

fn registry<const N: usize>(answers: [(&str, Json); N]) -> (SchemaRegistry, SchemaRegistryOptions) {
    let server = SchemaRegistry::start(answers.map(|(path, it)| (path.to_owned(), it.to_string())).into(), false);
    let mut options = SchemaRegistryOptions::new(server.url());
    options.subject = Some("t-value".to_owned());
    (server, options)
}

#[test]
fn protobuf_is_read_and_written_as_its_specification_says() {
    let fields =
        json!({ "at": "timestamp", "id": "int", "name": "text", "share": "float", "sizes": "int[]", "state": "text" });
    let message = b"\x08\x96\x01\x12\x02\xc3\xa9\x1d\xcd\xcc\xcc\x3d\x20\x01\x2a\x03\x01\xac\x02\x32\x02\x08\x3c";
    let record = r#"{"at":"1970-01-01T00:01:00Z","id":150,"name":"é","share":0.1,"sizes":[1,300],"state":"PAID"}"#;
    let ((row, text), mut decoder) = (row_of(&fields, record), orders(fields.clone()));
    assert_eq!(decode(&mut decoder, message), Ok(text.clone()));
    let encoder = encoder(Format::Protobuf, Some((ORDER, Some("shop.Order"))), None, &fields).unwrap();
    assert_eq!(encode(&encoder, &row).unwrap(), message);

    // A registry's prefix and an unknown field are passed over, and an absent field has its default.
    assert_eq!(decode(&mut decoder, &[b"\0\0\0\0\x07\x02\x02", &message[..], b"\xf8\x07\x01"].concat()), Ok(text));
    assert_eq!(decode(&mut decoder, b"").unwrap(), r#"null,0,"",null,[],"NEW""#);
}

#[test]
fn nested_and_well_known_protobuf_types_survive_a_round_trip() {
    let fields = json!({
        "big": "decimal", "card": "bytes", "day": "date", "doc": "json", "gift": "bool", "lines": "json",
        "price": "decimal(20,2)",
    });
    let record = r#"{"big":18446744073709551615,"card":"AP8=","day":"1969-12-31","doc":{"a":[1.5,null,"x",{"b":true}]},
        "gift":false,"lines":{"k":{"count":-2}},"price":-123456789012345678.25}"#;
    let (row, text) = row_of(&fields, record);
    let encoder = encoder(Format::Protobuf, Some((ORDER, Some("Order"))), None, &fields).unwrap();
    assert_eq!(decode(&mut orders(fields), &encode(&encoder, &row).unwrap()), Ok(text));
}

#[test]
fn rows_and_columns_that_do_not_fit_a_schema_are_refused() {
    let record = |fields: Json| json!({ "type": "record", "name": "R", "fields": fields }).to_string();
    let cents = json!({ "type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2 });
    let avro = record(json!([{ "name": "id", "type": "int" }, { "name": "price", "type": ["null", cents] }]));
    let (avro, proto) = ((Format::Avro, (&*avro, None)), (Format::Protobuf, (ORDER, Some("Order"))));
    for ((format, schema), fields, record, cause) in [
        (proto, json!({ "nmae": "text" }), "{}", "no field `nmae`"),
        (proto, json!({ "id": "float" }), r#"{"id":1.5}"#, "field `id`: expected an integer"),
        (proto, json!({ "state": "text" }), r#"{"state":"LOST"}"#, "a value of State"),
        (proto, json!({ "bank": "text", "card": "text" }), r#"{"bank":"a","card":"b"}"#, "only one of"),
        (proto, json!({ "parent": "json" }), r#"{"parent":{"x":1}}"#, "no field \"x\""),
        ((Format::Protobuf, (ORDER, None)), json!({ "id": "int" }), "{}", "one of Other, Order"),
        ((Format::Protobuf, ("message {", None)), json!({ "id": "int" }), "{}", ":1:9"),
        (avro, json!({ "price": "float" }), "{}", "`id` cannot be null"),
        (avro, json!({ "id": "int" }), "{}", "the value is null"),
        (avro, json!({ "id": "int" }), r#"{"id":2147483648}"#, "range"),
        (avro, json!({ "id": "int", "price": "float" }), r#"{"id":1,"price":0.125}"#, "decimal(4, 2)"),
        (avro, json!({ "id": "int", "price": "float" }), r#"{"id":1,"price":100}"#, "decimal(4, 2)"),
    ] {
        let result =
            encoder(format, Some(schema), None, &fields).and_then(|it| encode(&it, &row_of(&fields, record).0));
        assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{cause}: {result:?}");
    }
}

#[test]
fn bad_protobuf_is_rejected_within_limits() {
    let mut decoder = orders(json!({ "all": { "type": "json", "path": "$" } }));
    let deep = (0..40).fold(Vec::new(), |inner, _| [vec![0x42, inner.len() as u8], inner].concat());
    let many = [b"\x2a\x80\x80\x80\x01", &vec![1; 1 << 21][..]].concat();
    for (message, cause) in [
        (&b"\x12\x05a"[..], "truncated"),
        (b"\x12\x01\xff", "UTF-8"),
        (b"\x32\x0a\x08\xff\xff\xff\xff\xff\xff\xff\xff\x7f", "out of range"),
        (b"\0\0\0\0\x07\0", "the type Other"),
        (&deep, "32 levels"),
        (&[0x7b; 10_000], "32 levels"),
        (&many, "1048576 values"),
    ] {
        let result = decode(&mut decoder, message);
        assert!(result.as_ref().is_err_and(|reason| reason.contains(cause)), "{cause}: {result:?}");
    }
    // `decode` asserts that each message gives one row or one rejection.
    let bytes = vec(prop_oneof![0..4_u8, (1..16_u8).prop_map(|tag| (tag << 3) | 2), any::<u8>()], 0..24);
    let result = TestRunner::new(config()).run(&bytes, |message| {
        prop_assert!(!decode(&mut decoder.clone(), &message).unwrap_or_else(|reason| reason).is_empty());
        Ok(())
    });
    result.unwrap();
}

#[test]
fn protobuf_imports_come_from_folders_or_from_the_registry() {
    let money = "syntax = 'proto3'; message Money { int32 cents = 1; }";
    let bill = "syntax = 'proto3'; import 'shop/money.proto';
        message Bill { map<string, int32> m = 1; message Line { Money cost = 1; } }";
    let declared = json!({ "format": "protobuf", "fields": { "cents": { "type": "int", "path": "cost.cents" } } });
    let folder = tempfile::tempdir().unwrap();
    file(folder.path(), "shop/money.proto", money);
    let mut from_file = declared.clone();
    from_file["schema_file"] = json!(file(folder.path(), "shop/bill.proto", bill));
    from_file["message_type"] = json!("Bill.Line");
    assert_eq!(decode(&mut open(from_file, None), b"\x0a\x02\x08\x05").unwrap(), "5");

    let references = json!([{ "name": "shop/money.proto", "subject": "money", "version": 1 }]);
    let root = json!({ "id": 7, "schemaType": "PROTOBUF", "schema": bill, "references": references });
    let (_server, registry) = registry([
        ("/schemas/ids/7", root.clone()),
        ("/subjects/t-value/versions/latest", root),
        ("/subjects/money/versions/1", json!({ "schemaType": "PROTOBUF", "schema": money })),
    ]);
    let (fields, message) = (json!({ "cost": "json" }), b"\0\0\0\0\x07\x04\0\0\x0a\x02\x08\x05");
    let mut decoder = open(declared, Some(&registry));
    assert_eq!(decode(&mut decoder, message).unwrap(), "5");
    assert!(decode(&mut decoder, b"\0\0\0\0\x07\x02\x02").unwrap_err().contains("does not have"));

    let columns = options(json!({ "fields": fields })).check().unwrap();
    let encoder = SchemaEncoder::new(Format::Protobuf, None, Some("Bill.Line"), Some(&registry), &columns);
    let encoder = encoder.unwrap().unwrap();
    encoder.load_schema().unwrap();
    assert_eq!(encode(&encoder, &row_of(&fields, r#"{"cost":{"cents":5}}"#).0).unwrap(), message);
}

#[test]
fn an_avro_schema_is_derived_and_registered_and_any_row_survives_it() {
    let (_server, registry) = registry([]);
    let fields = json!({
        "a": "int", "b": "text", "c": "float", "d": "timestamp", "e": "decimal(30,4)", "f": "date", "g": "int[]",
        "h": "bool", "i": "bytes", "j": "decimal",
    });
    let encoder = encoder(Format::Avro, None, Some(&registry), &fields).unwrap();
    let decoder = open(json!({ "format": "avro", "fields": fields }), Some(&registry));
    let values = (any::<i64>(), "[a\"é😀]{0,4}", -1e9..1e9_f64, -1_000_000_000_000_000..1_000_000_000_000_000_i64);
    let result = TestRunner::new(Config { cases: 48, ..config() }).run(&values, |(a, b, c, d)| {
        let (d, e) = (squall::Timestamp::from_micros(d).to_string(), format!("{a}.0625"));
        let h = (a % 3 > 0).then_some(a % 2 == 0);
        let record =
            json!({ "a": a, "b": b, "c": c, "d": d, "e": e, "f": &d[..10], "g": [a, null], "h": h, "i": "AP8=", "j": e });
        let (row, text) = row_of(&fields, &record.to_string());
        prop_assert_eq!(decode(&mut decoder.clone(), &encode(&encoder, &row).unwrap()), Ok(text));
        Ok(())
    });
    result.unwrap();
}

const READING: &str = r#"{"type":"record","name":"Reading","fields":[{"name":"deviceId","type":["null","string"]},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;

#[test]
fn an_avro_schema_file_needs_no_registry() {
    let (folder, fields) = (tempfile::tempdir().unwrap(), json!({ "at": "timestamp", "deviceId": "text" }));
    let (row, text) = row_of(&fields, r#"{"deviceId":"a","at":"1970-01-01T00:00:01Z"}"#);
    let encoder = encoder(Format::Avro, Some((READING, None)), None, &fields).unwrap();
    assert_eq!(encode(&encoder, &row).unwrap(), b"\x02\x02a\xd0\x0f");
    let path = file(folder.path(), "reading.avsc", READING);
    let mut decoder = open(json!({ "format": "avro", "schema_file": path, "fields": fields }), None);
    assert_eq!(decode(&mut decoder, b"\x02\x02a\xd0\x0f"), Ok(text));
}

/// Returns a container file with two blocks of three records. The second record's time is out of range.
fn container(codec: &str) -> Vec<u8> {
    let sized = |bytes: &[u8]| [&[(2 * bytes.len()) as u8 | 0x80, (bytes.len() >> 6) as u8], bytes].concat();
    let records = b"\x02\x02a\xd0\x0f\0\xfe\xff\xff\xff\xff\xff\xff\xff\x7f\0\0";
    let mut block = Vec::new();
    match codec {
        "deflate" => _ = flate2::read::DeflateEncoder::new(&records[..], Default::default()).read_to_end(&mut block),
        "zstandard" => block = zstd::encode_all(&records[..], 1).unwrap(),
        "snappy" => {
            let mut crc = flate2::Crc::new();
            crc.update(records);
            block = [snap::raw::Encoder::new().compress_vec(records).unwrap(), crc.sum().to_be_bytes().into()].concat();
        }
        _ => block = records.to_vec(),
    }
    let metadata = ["avro.schema", READING, "avro.codec", codec].map(|text| sized(text.as_bytes())).concat();
    let block = [&[6][..], &sized(&block), &[7; 16]].concat();
    [&b"Obj\x01\x04"[..], &metadata, &[0], &[7; 16], &block, &block].concat()
}

#[test]
fn avro_files_are_read_in_every_codec_and_their_fields_are_inferred() {
    let folder = tempfile::tempdir().unwrap();
    let sample = infer(&file(folder.path(), "a", container("null"))).unwrap();
    let declared = serde_json::to_string(&sample.options).unwrap();
    assert!(declared.contains(r#"{"device_id":{"type":"text","path":["deviceId"]},"at":"timestamp"}"#), "{declared}");
    let fields = json!({ "at": "timestamp", "deviceId": "text" });
    for codec in ["null", "deflate", "snappy", "zstandard"] {
        let batch = read(json!({ "format": "avro", "fields": fields }), container(codec));
        assert_eq!(rows(&batch), [r#""1970-01-01T00:00:01Z","a""#, r#""1970-01-01T00:00:00Z",null"#].repeat(2));
        assert_eq!(positions(&batch), ["in:2", "in:5"], "{codec}");
    }
    for (content, cause) in [
        (container("xz"), "codec \"xz\""),
        (container("null")[..40].to_vec(), "ends early"),
        (b"{}\n{}\n".to_vec(), "not an Avro"),
    ] {
        let error =
            read_all(&file(folder.path(), "b.avro", content), &options(json!({ "fields": fields }))).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn a_damaged_avro_file_gives_all_its_records_or_an_error() {
    let (original, decoder) = (container("null"), decoder(json!({ "format": "avro", "fields": { "at": "json" } })));
    let result = TestRunner::new(config()).run(&(0..original.len(), any::<u8>()), |(at, byte)| {
        let mut damaged = original.clone();
        damaged[at] = byte;
        let read = read_in_pieces(&mut decoder.clone(), &damaged, usize::MAX);
        prop_assert!(read.ok().is_none_or(|batch| batch.records() == 6));
        Ok(())
    });
    result.unwrap();
}

const TYPES: [&str; 14] = [
    "text",
    "bool",
    "int",
    "float",
    "bytes",
    "timestamp",
    "date",
    "decimal",
    "decimal(20,2)",
    "json",
    "text[]",
    "int[]",
    "timestamp[]",
    "json[]",
];

/// Returns the options of a source with one field, which has any type, one of `paths`, and options that change values.
fn declarations(paths: &'static [&'static str]) -> impl Strategy<Value = Json> {
    let nulls = prop_oneof![3 => Just(json!([])), 1 => Just(json!(["true", "NaN", "1", "", "AA=="]))];
    let zone = prop::option::of(Just("Asia/Tokyo"));
    (select(&TYPES[..]), select(paths), nulls, zone).prop_map(|(kind, path, nulls, zone)| {
        json!({ "fields": { "x": { "type": kind, "path": path } }, "null_values": nulls, "timezone": zone })
    })
}

/// Asserts that `message` gives the same row as `expected` holds, or is rejected for the same reason.
fn assert_same(declared: Json, message: &[u8], expected: &RecordBatch) {
    let mut batch = RecordBatch::new(1);
    open(declared, None).message(message, &[], String::new, &mut batch);

    let reasons = |batch: &RecordBatch| Vec::from_iter(batch.rejected().iter().map(|it| it.reason.clone()));
    assert_eq!(Vec::from_iter(batch.rows()), Vec::from_iter(expected.rows()));
    assert_eq!(reasons(&batch), reasons(expected));
}

const MIXED: &str = r#"{"type":"record","name":"Mixed","fields":[{"name":"text","type":"string"},
    {"name":"flag","type":["null","boolean"]},{"name":"long","type":"long"},{"name":"double","type":"double"},
    {"name":"raw","type":"bytes"},{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}},
    {"name":"day","type":{"type":"int","logicalType":"date"}},
    {"name":"local","type":{"type":"long","logicalType":"local-timestamp-millis"}},
    {"name":"times","type":{"type":"array","items":{"type":"long","logicalType":"timestamp-millis"}}}]}"#;

fn avro_long(number: i64) -> Vec<u8> {
    let mut zigzag = ((number << 1) ^ (number >> 63)).cast_unsigned();
    let mut bytes = Vec::new();
    while zigzag >= 0x80 {
        bytes.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    bytes.push(zigzag as u8);
    bytes
}

fn avro_bytes(bytes: &[u8]) -> Vec<u8> {
    [&avro_long(bytes.len() as i64), bytes].concat()
}

/// Encodes a record of [`MIXED`].
fn mixed(text: &str, long: i64, double: f64, millis: i64) -> Vec<u8> {
    let flag = if long % 3 == 0 { vec![0] } else { vec![2, u8::from(long % 2 == 0)] };
    let times = [avro_long(2), avro_long(0), avro_long(millis), avro_long(0)].concat();
    [
        avro_bytes(text.as_bytes()),
        flag,
        avro_long(long),
        double.to_le_bytes().into(),
        avro_bytes(text.as_bytes()),
        avro_bytes(&(i128::from(long) * 10).to_be_bytes()),
        avro_long(millis / 86_400_000),
        avro_long(millis),
        times,
    ]
    .concat()
}

/// Reads a record of [`MIXED`] from a container file.
fn read_mixed_file(declared: &Json, record: &[u8]) -> RecordBatch {
    let metadata = [avro_bytes(b"avro.schema"), avro_bytes(MIXED.as_bytes())].concat();
    let content = [&b"Obj\x01\x02"[..], &metadata, &[0], &[7; 16], &[2], &avro_bytes(record), &[7; 16]].concat();
    read_in_pieces(&mut decoder(declared.clone()), &content, usize::MAX).unwrap()
}

#[test]
fn an_avro_message_gives_the_same_row_as_a_file() {
    const PATHS: &[&str] =
        &["$", "text", "flag", "long", "double", "raw", "price", "day", "local", "times", "times[1]", "text.none"];
    let folder = tempfile::tempdir().unwrap();
    let path = file(folder.path(), "mixed.avsc", MIXED);

    let text = r#"[a1"é\\ \x00]{0,4}|AP8=|\[1\]|true|2026-03-04"#;
    let long = prop_oneof![-2..3_i64, any::<i64>()];
    let double = prop_oneof![Just(f64::NAN), Just(1.0), -1e9..1e9_f64, any::<f64>()];
    let millis = (-300_000_000_000..250_000_000_000_i64, select(&[0, 500, 123][..]));
    let cases = (declarations(PATHS), text, long, double, millis);

    let mut runner = TestRunner::new(Config { cases: 1_000, ..config() });
    let result = runner.run(&cases, |(mut declared, text, long, double, (seconds, millis))| {
        let record = mixed(&text, long, double, seconds * 1_000 + millis);
        declared["format"] = json!("avro");
        let expected = read_mixed_file(&declared, &record);

        declared["schema_file"] = json!(path);
        assert_same(declared, &record, &expected);
        Ok(())
    });
    result.unwrap();
}

/// Saved positions are offsets in this text.
#[test]
fn the_json_of_an_avro_file_is_stable() {
    let declared = json!({ "format": "avro", "fields": { "text": "int" } });
    let batch = read_mixed_file(&declared, &mixed("é\"", 4, 1.0, 1_500));

    let expected = concat!(
        r#"{"text":"é\"","flag":true,"long":4,"double":1.0,"raw":"w6ki","price":0.40,"day":"1970-01-01","#,
        r#""local":"1970-01-01T00:00:01.5","times":["1970-01-01T00:00:00Z","1970-01-01T00:00:01.5Z"]}"#,
    );
    assert_eq!(String::from_utf8_lossy(&batch.rejected()[0].record), expected);
}

#[test]
fn a_protobuf_message_gives_the_same_row_as_its_json() {
    const PATHS: &[&str] = &[
        "$",
        "id",
        "name",
        "share",
        "state",
        "sizes",
        "sizes[1]",
        "at",
        "lines",
        "lines.k.count",
        "parent.id",
        "big",
        "price",
        "day",
        "doc",
        "doc.a[2].b",
        "gift",
        "card",
    ];
    let record = concat!(
        r#"{"id":1,"name":"[1]","share":0.1,"state":"PAID","sizes":[1,300],"at":"1970-01-01T00:01:00.500Z","#,
        r#""lines":{"k":{"count":-2}},"parent":null,"big":18446744073709551615,"price":-123456789012345678.25,"#,
        r#""day":"1969-12-31","doc":{"a":[1.5,null,{"b":true}]},"gift":true,"card":"AA==","bank":null}"#,
    );
    let fields = json!({
        "at": "timestamp", "big": "decimal", "card": "bytes", "day": "date", "doc": "json", "gift": "bool", "id": "int",
        "lines": "json", "name": "text", "price": "decimal(20,2)", "share": "float", "sizes": "int[]", "state": "text",
    });
    let encoder = encoder(Format::Protobuf, Some((ORDER, Some("Order"))), None, &fields).unwrap();
    let message = encode(&encoder, &row_of(&fields, record).0).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = file(folder.path(), "order.proto", ORDER);

    let result = TestRunner::new(Config { cases: 128, ..config() }).run(&declarations(PATHS), |mut declared| {
        let expected = read(declared.clone(), record);
        declared["format"] = json!("protobuf");
        declared["schema_file"] = json!(path);
        declared["message_type"] = json!("Order");
        assert_same(declared, &message, &expected);
        Ok(())
    });
    result.unwrap();
}

#[test]
fn only_declared_fields_are_decoded_but_all_are_suggested() {
    let time_out_of_range = b"\x32\x0a\x08\xff\xff\xff\xff\xff\xff\xff\xff\x7f";
    assert_eq!(decode(&mut orders(json!({ "id": "int" })), time_out_of_range).unwrap(), "0");

    let mut decoder = orders(json!({ "nmae": "text" }));
    assert_eq!(decode(&mut decoder, b"").unwrap(), "null");
    assert!(decoder.warnings()[0].contains(r#"did you mean "name"?"#));
}

#[test]
fn nested_types_are_written_read_and_inferred_with_a_registry() {
    let proto = "syntax = 'proto3'; message Order { message Line { double n = 1; Line next = 2; }
                 repeated Line l = 1; map<string, bytes> m = 2; }";
    let avro =
        json!({ "l": "record(n decimal(20, 2), at timestamp, d date[], r record(b bytes))[]", "m": "map(bytes)" });
    let protobuf = json!({ "l": "record(n float, next json)[]", "m": "map(bytes)" });
    let record = r#"{"l":[{"n":123456789012345678.25,"at":"2026-01-31T00:00:00.5Z","d":["2026-01-31"],"r":{}}],"m":{"k":"AP8="}}"#;

    for (format, schema, fields) in [(Format::Avro, None, avro), (Format::Protobuf, Some((proto, None)), protobuf)] {
        let (_server, registry) = registry([]);
        let (row, text) = row_of(&fields, record);
        let message = encode(&encoder(format, schema, Some(&registry), &fields).unwrap(), &row).unwrap();
        assert_eq!(
            decode(&mut open(json!({ "format": format, "fields": fields }), Some(&registry)), &message),
            Ok(text)
        );

        assert_eq!(inferred(vec![message], &registry), (fields, 1));
    }
}

/// Returns the fields that some messages have, and the number of times that they were read.
fn inferred(messages: Vec<Vec<u8>>, registry: &SchemaRegistryOptions) -> (Json, usize) {
    struct Topic {
        messages: Vec<Vec<u8>>,
        next: usize,
        passes: usize,
    }

    impl squall_formats::Messages for Topic {
        fn next_value(&mut self) -> Option<Vec<u8>> {
            self.next += 1;
            self.messages.get(self.next - 1).cloned()
        }

        fn rewind(&mut self) {
            self.next = 0;
            self.passes += 1;
        }
    }

    let mut topic = Topic { messages, next: 0, passes: 1 };
    let sample = squall_formats::infer_messages(&mut topic, "t", Some(registry), &squall_formats::Hints::default());
    (json!(sample.unwrap().options.fields), topic.passes)
}

#[test]
fn inference_sees_a_late_schema_and_reads_all_values_only_if_a_message_has_no_schema() {
    let schema = |name: &str| {
        let record = json!({ "type": "record", "name": "R", "fields": [{ "name": name, "type": "string" }] });
        json!({ "schema": record.to_string() })
    };
    let (_server, registry) = registry([("/schemas/ids/1", schema("a")), ("/schemas/ids/2", schema("b"))]);
    let message = |id: u8, text: &str| [&[0, 0, 0, 0, id, 2 * text.len() as u8], text.as_bytes()].concat();

    // The times fill the head, and the next value is no time.
    let mut messages = vec![message(1, "2026-01-31T00:00:00Z"); 50_000];
    messages.extend([message(1, "never"), message(2, "new")]);
    assert_eq!(inferred(messages.clone(), &registry), (json!({ "a": "text", "b": "text" }), 1));

    messages.push(br#"{"c":1}"#.to_vec());
    let (fields, passes) = inferred(messages, &registry);
    assert_eq!((&fields["a"], passes), (&json!("text"), 2), "{fields}");
}
