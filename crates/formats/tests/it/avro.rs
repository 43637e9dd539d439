//! Avro with a schema registry. `../reference` has messages from Python's `confluent-kafka`, and their script.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value as Json, json};
use squall::{Column, DataType, OnError, RecordBatch};
use squall_formats::{
    Decoder, EncodeOptions, Encoder, Format, Pushdown, SchemaEncoder, SchemaRegistryOptions, SourceOptions,
};
use squall_test_servers::{Port, SchemaRegistry};

use crate::support::{options, rows};

fn reference(key: &str) -> Json {
    serde_json::from_str::<Json>(include_str!("../reference/avro.json")).expect("valid JSON")[key].take()
}

fn message(name: &str) -> Vec<u8> {
    BASE64_STANDARD.decode(reference("messages")[name].as_str().expect("a message")).expect("base64")
}

/// Starts a registry with the reference schemas, and some with small ids for bad input.
fn registry(is_secure: bool) -> SchemaRegistry {
    let record = |kind: Json| json!({ "type": "record", "name": "R", "fields": [{ "name": "id", "type": kind }] });
    let mut answers = reference("registry");
    answers["/schemas/ids/1"] = json!({ "schema": record(json!({ "type": "array", "items": "null" })).to_string() });
    answers["/schemas/ids/2"] = json!({ "schema": record(json!(["null", "R"])).to_string() });
    answers["/schemas/ids/3"] = json!({ "schema": "syntax = \"proto3\";", "schemaType": "PROTOBUF" });
    answers["/schemas/ids/4"] = json!({ "schema": "{" });
    answers["/schemas/ids/5"] = json!({ "schema": record(json!("string")).to_string() });
    let times =
        json!([{ "type": "int", "logicalType": "date" }, { "type": "long", "logicalType": "timestamp-millis" }]);
    answers["/schemas/ids/6"] = json!({ "schema": record(times).to_string() });
    let answers = answers.as_object().expect("an object").iter().map(|(path, it)| (path.clone(), it.to_string()));
    SchemaRegistry::start(answers.collect(), is_secure)
}

fn decoder(registry: Json, fields: Json) -> Decoder {
    let registry: SchemaRegistryOptions = serde_json::from_value(registry).expect("valid options");
    let options = options(json!({ "format": "avro", "fields": fields }));
    Decoder::with_registry(&options, Some(&registry), &Pushdown::default()).expect("valid options")
}

fn decode(decoder: &mut Decoder, messages: &[Vec<u8>]) -> RecordBatch {
    let mut batch = RecordBatch::new(decoder.width());
    for message in messages {
        decoder.load_schema(message).expect("the registry answers");
        decoder.message(message, &[], String::new, &mut batch);
    }
    batch
}

#[test]
fn versions_of_a_schema_give_the_same_columns_and_are_fetched_once() {
    let registry = registry(false);
    let fields = json!({ "id": "int", "note": "text", "site": "text", "temp": { "type": "float", "path": ["celsius", "temp"] } });
    let mut decoder = decoder(json!({ "url": registry.url() }), fields);
    let (messages, expected) =
        (["v1", "v2"].map(message), [r#"1,"old",null,20.5"#, r#"9007199254740993,null,"Oslo",21.25"#]);
    assert_eq!(rows(&decode(&mut decoder, &messages)), expected);
    registry.set_down(true);
    assert_eq!(rows(&decode(&mut decoder.clone(), &messages)), expected);
    assert_eq!(registry.requests(), 2);
}

#[test]
fn every_type_is_converted() {
    let (registry, at) = (registry(false), r#""2026-03-04T10:00:00.500Z""#);
    for (path, kind, expected) in [
        ("flag", "bool", "true"),
        ("text", "text", r#""a \"b\"\né""#),
        ("nan", "float", r#""NaN""#),
        ("raw", "bytes", r#""AP8=""#),
        ("pair", "bytes", r#""aGk=""#),
        ("state", "text", r#""OFF""#),
        ("none", "int", "null"),
        ("either", "text", r#""x""#),
        ("tags", "json", r#"["a","b"]"#),
        ("tags[1]", "text", r#""b""#),
        ("counts", "json", r#"{"a":1,"b":2}"#),
        ("price", "text", r#""-12345678901234567890.50""#),
        ("uuid", "text", r#""00000000-0000-0000-0000-000000000001""#),
        ("day", "timestamp", r#""1969-12-31T00:00:00Z""#),
        ("clock", "text", r#""10:30:00.25""#),
        ("millis", "timestamp", at),
        ("micros", "timestamp", r#""2026-03-04T10:00:00.000001Z""#),
        ("local", "timestamp", at),
    ] {
        let mut decoder = decoder(json!({ "url": registry.url() }), json!({ "x": { "type": kind, "path": path } }));
        let batch = decode(&mut decoder, &[message("types")]);
        assert_eq!(rows(&batch), [expected], "{path}: {:?}", batch.rejected());
    }
}

/// Returns a decoder that converts only the `used` fields.
fn projecting(registry: &SchemaRegistry, fields: &Json, used: Option<&[usize]>) -> Decoder {
    let pushdown = Pushdown { used: used.map(|used| used.iter().copied().collect()), ..Pushdown::default() };
    let options = options(json!({ "format": "avro", "fields": fields }));
    Decoder::with_registry(&options, Some(&SchemaRegistryOptions::new(registry.url())), &pushdown).unwrap()
}

fn registry_of(fields: &Json) -> SchemaRegistry {
    let schema = json!({ "type": "record", "name": "R", "fields": fields }).to_string();
    SchemaRegistry::start([("/schemas/ids/1".to_owned(), json!({ "schema": schema }).to_string())].into(), false)
}

#[test]
fn a_field_has_the_same_value_when_all_others_are_skipped() {
    let registry = registry(false);
    let whole = json!({ "all": { "type": "json", "path": "$" } });
    let whole = decode(&mut projecting(&registry, &whole, None), &[message("types")]);
    let whole: serde_json::Map<String, Json> = serde_json::from_str(&rows(&whole)[0]).unwrap();
    let fields = Json::from_iter(whole.keys().map(|name| (name.clone(), "json")));
    assert!(whole.len() > 15, "{whole:?}");

    for (index, (name, expected)) in whole.iter().enumerate() {
        let batch = decode(&mut projecting(&registry, &fields, Some(&[index])), &[message("types")]);
        let row: Vec<Json> = serde_json::from_str(&format!("[{}]", rows(&batch)[0])).unwrap();
        assert_eq!(&row[index], expected, "{name}");
    }
}

#[test]
fn an_invalid_value_rejects_a_message_only_if_its_field_is_used() {
    let registry = registry_of(&json!([{ "name": "a", "type": "string" }, { "name": "b", "type": "int" }]));
    let fields = json!({ "a": "text", "b": "int" });
    let messages = [vec![0, 0, 0, 0, 1, 2, 0xFF, 14], vec![0, 0, 0, 0, 1, 2, b'x', 16], vec![0, 0, 0, 0, 1, 8, b'x']];

    let batch = decode(&mut projecting(&registry, &fields, Some(&[1])), &messages);
    assert_eq!(rows(&batch), ["null,7", "null,8"]);
    assert!(batch.rejected()[0].reason.contains("ends early"), "{:?}", batch.rejected());

    let batch = decode(&mut projecting(&registry, &fields, None), &messages);
    assert_eq!(rows(&batch), [r#""x",8"#]);
    assert!(batch.rejected()[0].reason.contains("UTF-8"), "{:?}", batch.rejected());
}

#[test]
fn a_map_can_have_sized_blocks_and_repeat_a_key() {
    let map = json!({ "type": "map", "values": "int" });
    let registry = registry_of(&json!([{ "name": "m", "type": map }, { "name": "n", "type": "int" }]));
    let fields = json!({ "m": "json", "n": "int" });
    // A block of two entries in six bytes, and a block of one.
    let messages = [b"\0\0\0\0\x01\x03\x0c\x02b\x02\x02a\x04\x02\x02b\x06\0\x0e".to_vec()];

    assert_eq!(rows(&decode(&mut projecting(&registry, &fields, None), &messages)), [r#"{"a":2,"b":3},7"#]);
    assert_eq!(rows(&decode(&mut projecting(&registry, &fields, Some(&[1])), &messages)), ["null,7"]);
}

#[test]
fn a_decimal_has_the_text_and_the_value_that_the_library_gives_it() {
    let scales = [0, 2, 38, 45];
    let field = |scale: i64| {
        let kind = json!({ "type": "bytes", "logicalType": "decimal", "precision": 50, "scale": scale });
        json!({ "name": format!("d{scale}"), "type": kind })
    };
    let registry = registry_of(&json!(scales.map(field)));
    let texts = projecting(&registry, &Json::from_iter(scales.map(|scale| (format!("d{scale}"), "text"))), None);
    let numbers = projecting(&registry, &json!({ "d2": "decimal" }), None);

    let digits = prop_oneof![Just(vec![0]), prop::collection::vec(any::<u8>(), 1..20)];
    let config = Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() };
    let result = TestRunner::new(config).run(&digits, |digits| {
        let value = [&[2 * digits.len() as u8], &digits[..]].concat();
        let messages = [[vec![0, 0, 0, 0, 1], value.repeat(scales.len())].concat()];
        let expected = scales.map(|scale| {
            apache_avro::BigDecimal::new(apache_avro::Decimal::new(&digits).unwrap().into(), scale).to_plain_string()
        });

        let quoted = expected.each_ref().map(|text| format!("{text:?}"));
        prop_assert_eq!(rows(&decode(&mut texts.clone(), &messages)), [quoted.join(",")]);

        let number = decode(&mut numbers.clone(), &messages).rows().next().map(|row| row[0].clone());
        prop_assert_eq!(number, squall_formats::parse_text(&expected[1], DataType::Numeric).ok());
        Ok(())
    });
    result.unwrap();
}

#[test]
fn the_last_day_of_the_year_9999_is_valid() {
    let registry = registry(false);
    let framed = |branch: u8, number: u64| {
        let (mut message, mut zigzag) = (vec![0, 0, 0, 0, 6, 2 * branch], 2 * number);
        while zigzag >= 0x80 {
            message.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        [message, vec![zigzag as u8]].concat()
    };
    let mut decoder = decoder(json!({ "url": registry.url() }), json!({ "id": "timestamp" }));
    let batch = decode(&mut decoder, &[framed(0, 2_932_896), framed(1, 253_402_300_799_999)]);
    assert_eq!(rows(&batch), [r#""9999-12-31T00:00:00Z""#, r#""9999-12-31T23:59:59.999Z""#], "{:?}", batch.rejected());
}

#[test]
fn references_to_other_subjects_are_followed() {
    let registry = registry(false);
    let fields = json!({ "cost": { "type": "float", "path": "item.cost.amount" } });
    let batch = decode(&mut decoder(json!({ "url": registry.url() + "/" }), fields), &[message("order")]);
    assert_eq!(rows(&batch), ["1.125"], "{:?}", batch.rejected());
}

#[test]
fn names_and_defaults_that_registries_accept_are_accepted() {
    let state = json!({ "type": "enum", "name": "on-off", "symbols": ["is-on"], "default": "unknown" });
    let fields = json!([
        { "name": "id", "type": "int", "default": "none" },
        { "name": "old-state", "type": ["null", state], "default": 5 },
        { "name": "default", "type": "my-shop.v1.on-off" },
        { "name": "tiny", "type": { "type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 10 } },
    ]);
    let schema = json!({ "type": "record", "name": "R", "namespace": "my-shop.v1", "fields": fields }).to_string();
    let answers = [("/schemas/ids/1".to_owned(), json!({ "schema": schema }).to_string())];
    let registry = SchemaRegistry::start(answers.into(), false);
    let fields = json!({ "default": "text", "id": "int", "old-state": "text", "tiny": "text" });
    let batch =
        decode(&mut decoder(json!({ "url": registry.url() }), fields), &[vec![0, 0, 0, 0, 1, 14, 2, 0, 0, 2, 1]]);
    assert_eq!(rows(&batch), [r#""is-on",7,"is-on","0.0000000001""#], "{:?}", batch.rejected());
}

#[test]
fn the_subject_selects_a_schema_context() {
    let record = |name: &str, kind: &str| {
        json!({ "type": "record", "name": name, "fields": [{ "name": "id", "type": kind }] }).to_string()
    };
    let references = json!([{ "name": "Inner", "subject": "inner", "version": 1 }]);
    let in_context = json!({ "schema": record("R", "Inner"), "subject": ":.eu:t-value", "references": references });
    let answers = [
        ("/schemas/ids/1", json!({ "schema": record("R", "int") })),
        ("/schemas/ids/1?subject=t-value", in_context),
        ("/subjects/:.eu:inner/versions/1", json!({ "schema": record("Inner", "int") })),
    ];
    let registry = SchemaRegistry::start(answers.map(|(path, it)| (path.to_owned(), it.to_string())).into(), false);
    for (subject, expected) in [("t-value", r#"{"id":7}"#), ("other-value", "7")] {
        let mut decoder = decoder(json!({ "url": registry.url(), "subject": subject }), json!({ "id": "json" }));
        assert_eq!(rows(&decode(&mut decoder, &[vec![0, 0, 0, 0, 1, 14]])), [expected]);
    }
}

#[test]
fn bad_messages_are_rejected_with_a_reason() {
    let registry = registry(false);
    let mut decoder = decoder(json!({ "url": registry.url() }), json!({ "id": "json" }));
    let framed = |id: u8, data: &[u8]| [&[0, 0, 0, 0, id], data].concat();
    // The length 2^27.
    let huge = [0x80, 0x80, 0x80, 0x80, 0x01];
    for (message, expected) in [
        (Vec::new(), "zero byte and a schema id"),
        (br#"{"id":1}"#.to_vec(), "zero byte and a schema id"),
        (vec![0, 0, 1], "zero byte and a schema id"),
        (message("v1")[..12].to_vec(), "invalid Avro for schema 300"),
        ([message("v1"), vec![0, 0]].concat(), "2 bytes follow the record"),
        (framed(5, &huge), "ends early"),
        (framed(1, &huge), "64 MiB"),
        (framed(5, &[1]), "negative"),
        (framed(5, &[2, 0xFF]), "UTF-8"),
        (framed(2, &[4]), "no such branch"),
        (framed(2, &[2; 10_000]), "32"),
    ] {
        let batch = decode(&mut decoder, &[message]);
        assert!(batch.rejected().iter().any(|it| it.reason.contains(expected)), "{expected}: {:?}", batch.rejected());
    }
}

#[test]
fn a_missing_or_unusable_schema_holds_its_message_unless_on_error_is_set() {
    let registry = registry(false);
    let holding = decoder(json!({ "url": registry.url() }), json!({ "id": "json" }));
    let registered = SchemaRegistryOptions::new(registry.url());
    let source = SourceOptions::messages(Some(&registered)).on_error(Some(OnError::Reject));
    let declared = options(json!({ "format": "avro", "fields": { "id": "json" } }));
    let mut rejecting = Decoder::for_source(&declared, source, &Pushdown::default()).unwrap();

    for (id, cause, is_setup) in [(99, "has no schema 99", false), (3, "no message", true), (4, "not valid JSON", true)]
    {
        let message = vec![0, 0, 0, 0, id, 0];
        let error = holding.load_schema(&message).unwrap_err();
        assert!(error.is_setup == is_setup && error.message.contains(cause), "{error}");

        let requests = registry.requests();
        let batch = decode(&mut rejecting, &[message.clone(), message]);
        assert!(batch.rejected()[1].reason.contains(cause), "{:?}", batch.rejected());
        assert_eq!(registry.requests(), requests + 1, "the answer is cached");
    }
}

#[test]
fn a_held_message_is_read_once_its_schema_is_registered() {
    let registry = SchemaRegistry::start(Default::default(), false);
    let mut decoder = decoder(json!({ "url": registry.url() }), json!({ "id": "int" }));
    let message = vec![0, 0, 0, 0, 1, 2, 14];
    assert!(decoder.load_schema(&message).is_err());

    let mut options = SchemaRegistryOptions::new(registry.url());
    options.subject = Some("t".to_owned());
    let encoder = SchemaEncoder::new(Format::Avro, None, None, Some(&options), &[Column::new("id", DataType::Int)]);
    encoder.unwrap().unwrap().load_schema().unwrap();
    assert_eq!(rows(&decode(&mut decoder, &[message])), ["7"]);
}

#[test]
fn a_damaged_message_gives_one_row_or_one_rejection() {
    let (registry, original) = (registry(false), message("types"));
    let decoder = decoder(json!({ "url": registry.url() }), json!({ "all": { "type": "json", "path": "$" } }));
    let changes = prop::collection::vec((5..original.len(), any::<u8>()), 1..4);
    let config = Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() };
    let result = TestRunner::new(config).run(&changes, |changes| {
        let mut damaged = original.clone();
        changes.into_iter().for_each(|(at, byte)| damaged[at] = byte);
        let batch = decode(&mut decoder.clone(), &[damaged]);
        prop_assert_eq!(rows(&batch).len() + batch.rejected().len(), 1);
        Ok(())
    });
    result.unwrap();
}

#[test]
fn an_outage_is_an_error_to_retry() {
    let (registry, unused, fields) = (registry(false), Port::reserve(), json!({ "id": "int" }));
    let load = |url: String| decoder(json!({ "url": url }), fields.clone()).load_schema(&message("v1")).unwrap_err();
    assert!(!load(format!("http://{}", unused.address())).is_setup);
    let wrong_path = load(registry.url() + "/typo");
    assert!(wrong_path.is_setup && wrong_path.message.contains("check `url`"), "{wrong_path}");

    let mut decoder = decoder(json!({ "url": registry.url() }), fields.clone());
    registry.set_down(true);
    let error = decoder.load_schema(&message("v1")).unwrap_err();
    assert!(!error.is_setup && error.message.contains("503"), "{error}");
    registry.set_down(false);
    assert_eq!(rows(&decode(&mut decoder, &[message("v1")])), ["1"]);
}

#[test]
fn tls_and_basic_authentication_work() {
    let registry = registry(true);
    let files = registry.certificates();
    let open = |password: &str, ca_file: &std::path::Path| {
        let (url, username) = (registry.url(), SchemaRegistry::USER);
        let options = json!({ "url": url, "username": username, "password": password, "ca_file": ca_file });
        decoder(options, json!({ "id": "int" }))
    };
    assert_eq!(rows(&decode(&mut open(SchemaRegistry::PASSWORD, &files.ca), &[message("v1")])), ["1"]);
    for (password, ca_file, expected) in [("hunter2", &files.ca, "401"), ("hunter2", &files.other_ca, "certificate")] {
        let error = open(password, ca_file).load_schema(&message("v1")).unwrap_err();
        assert!(error.is_setup && error.message.contains(expected) && !error.message.contains(password), "{error}");
    }
}

#[test]
fn invalid_options_name_their_key() {
    let key = |format: &str, registry: Json| {
        let registry: Option<SchemaRegistryOptions> = serde_json::from_value(registry).unwrap();
        let options = options(json!({ "format": format, "fields": { "id": "int" } }));
        options.check_with_registry(registry.as_ref()).unwrap_err().remove(0).key
    };
    assert_eq!(key("avro", Json::Null), "format");
    assert_eq!(key("csv", json!({ "url": "http://127.0.0.1" })), "schema_registry");
    assert_eq!(key("avro", json!({ "url": "127.0.0.1:8081" })), "schema_registry.url");
    assert_eq!(key("avro", json!({ "url": "http://me:pw@127.0.0.1" })), "schema_registry.url");
    assert_eq!(key("avro", json!({ "url": "http://127.0.0.1", "password": "pw" })), "schema_registry.password");
    assert_eq!(key("avro", json!({ "url": "http://127.0.0.1", "ca_file": "ca.pem" })), "schema_registry.ca_file");
    for format in [Format::Avro, Format::DebeziumAvro] {
        assert!(Encoder::new(&EncodeOptions::new(format), &[Column::new("id", DataType::Int)]).is_err());
    }
}
