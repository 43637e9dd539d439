//! Conversion of values, paths, pushdown, messages, warnings and options.

use std::sync::Arc;

use serde_json::{Value as Json, json};
use squall::{RecordBatch, Timestamp, Value};
use squall_formats::{DecodeOptions, Decoder, Output, Pushdown};

use crate::support::{decoder, options, read, read_in_pieces, rows};

/// Decodes one JSON value. Returns the result as JSON, or the reason for rejecting it.
fn convert(field: &Json, mut options: Json, value: &str) -> Result<String, String> {
    options["fields"] = json!({ "v": field });
    let batch = read(options, format!("{{\"v\":{value}}}"));
    rows(&batch).pop().ok_or_else(|| batch.rejected()[0].reason.clone())
}

#[track_caller]
fn check(field: Json, options: Json, accepted: &[(&str, &str)], rejected: &[(&str, &str)]) {
    for (value, expected) in accepted {
        assert_eq!(convert(&field, options.clone(), value).as_deref(), Ok(*expected), "{value}");
    }
    for (value, expected) in rejected {
        let result = convert(&field, options.clone(), value);
        assert!(result.as_ref().is_err_and(|reason| reason.contains(expected)), "{value}: {result:?}");
    }
}

#[test]
fn integers_are_exact_or_rejected() {
    let big = "9007199254740993";
    let accepted =
        [(big, big), ("9007199254740993.0", big), ("1e3", "1000"), ("\" +7 \"", "7"), ("\"\"", "null"), ("-0", "0")];
    let rejected = [
        ("9223372036854775808", "declare the field as text"),
        ("9.007199254740993e15", "exactly"),
        ("1.5", "float"),
        ("1.00000000000000000001", "float"),
        ("\"1,234\"", "`decimal_separator`"),
        ("\"NA\"", "`null_values`"),
        ("true", "not a number"),
        ("[1]", "json"),
    ];
    check(json!("int"), json!({}), &accepted, &rejected);
    let huge = "18446744073709551616";
    check(json!("text"), json!({}), &[(huge, "\"18446744073709551616\""), ("1.50", "\"1.50\"")], &[]);
    check(json!("json"), json!({}), &[("[18446744073709551616,1]", "[18446744073709551616,1]")], &[]);
}

#[test]
fn separators_in_numbers_need_an_option() {
    let ambiguous = [("\"1,5\"", "`decimal_separator`"), ("\"1.234.567\"", "`decimal_separator`"), ("1e999", "large")];
    check(json!("float"), json!({}), &[("\"1.5\"", "1.5"), ("NaN", "\"NaN\""), ("2", "2.0")], &ambiguous);
    let comma = [("\"-1.234,5\"", "-1234.5"), ("\"1 234,5\"", "1234.5"), ("\"1.234\"", "1234.0"), ("1.234", "1.234")];
    check(json!("float"), json!({ "decimal_separator": "," }), &comma, &[("\"1.5\"", "not a number")]);
    let point = json!({ "decimal_separator": ".", "null_values": ["NA"] });
    check(json!("int"), point, &[("\"1,234\"", "1234"), ("\"NA\"", "null")], &[("\"1,5\"", "not a number")]);
}

#[test]
fn other_types_convert() {
    check(json!("bool"), json!({}), &[("true", "true"), ("\"No\"", "false"), ("1", "true")], &[("2", "true or false")]);
    check(json!("bytes"), json!({}), &[("\"AP8=\"", "\"AP8=\"")], &[("\"!\"", "base64"), ("1234", "base64")]);
    let text = [(r#""a\n\u00e9\ud83d\ude00""#, "\"a\\né😀\""), ("\"null\"", "\"null\""), ("null", "null")];
    check(json!("text"), json!({}), &text, &[("{}", "`path`"), (r#""\ud83d""#, "invalid JSON")]);
    check(json!("json"), json!({}), &[("\"1\"", "\"1\""), ("{\"a\": [1.5, null]}", "{\"a\":[1.5,null]}")], &[]);
}

#[test]
fn unambiguous_timestamps_need_no_option() {
    let forms = [
        "2026-03-04T10:00:00Z",
        "2026-03-04 10:00:00",
        "2026-03-04t10:00:00.000z",
        "2026-03-04T10:00",
        "2026-03-04T10:00:00+0000",
        "2026-03-04T12:30:00+02:30",
        "2026-03-04 05:00:00-05",
        "2026-03-04 11:00:00 +0100",
        "2026-03-04 10:00:00 UTC",
        "20260304T100000Z",
        "2026/03/04 10:00:00",
        "2026-03-04 10:00:00 AM",
        "Wed, 04 Mar 2026 10:00:00 GMT",
        "Wed, 4 Mar 2026 11:00:00 +0100",
        "Wed Mar 04 10:00:00 +0000 2026",
        "04/Mar/2026:03:00:00 -0700",
    ];
    for form in forms {
        check(json!("timestamp"), json!({}), &[(&format!("{form:?}"), "\"2026-03-04T10:00:00Z\"")], &[]);
    }
    let accepted = [
        ("\"2026-03-04\"", "\"2026-03-04T00:00:00Z\""),
        ("\"2026-03-04 1:30 PM\"", "\"2026-03-04T13:30:00Z\""),
        ("\"2026-03-04T10:00:00.123456789Z\"", "\"2026-03-04T10:00:00.123456Z\""),
        ("\"1969-12-31T23:59:59.9999999Z\"", "\"1969-12-31T23:59:59.999999Z\""),
    ];
    let rejected = [
        ("\"03/04/2026\"", "ambiguous; set the field's `format`"),
        ("\"03/04/26 10:00\"", "ambiguous; set the field's `format`"),
        ("1772618400", "`unit`"),
        ("\"1772618400000\"", "`unit`"),
        ("\"2026-02-30T10:00:00Z\"", "not a valid timestamp"),
        ("\"Wed, 04 Mar 2026 10:00:00 CET\"", "not a valid timestamp"),
    ];
    check(json!("timestamp"), json!({}), &accepted, &rejected);
}

#[test]
fn timestamp_options_resolve_ambiguity() {
    let ten = "\"2026-03-04T10:00:00Z\"";
    let paris = json!({ "timezone": "Europe/Paris" });
    let summer = ("\"2026-07-04 12:00:00\"", "\"2026-07-04T10:00:00Z\"");
    check(json!("timestamp"), paris.clone(), &[("\"2026-03-04 11:00:00\"", ten), (ten, ten), summer], &[]);
    check(json!("timestamp"), json!({ "timezone": "-02:00" }), &[("\"2026-03-04 08:00\"", ten)], &[]);
    let field = json!({ "type": "timestamp", "format": "%d/%m/%Y %H:%M" });
    check(field, paris, &[("\"04/03/2026 11:00\"", ten)], &[(ten, "does not match `format`")]);
    for (unit, number) in [("s", "1772618400.0"), ("ms", "\"1772618400000\""), ("ns", "1772618400000000999")] {
        check(json!({ "type": "timestamp", "unit": unit }), json!({}), &[(number, ten), (ten, ten)], &[]);
    }
    check(json!({ "type": "timestamp", "unit": "s" }), json!({}), &[], &[("1772618400000", "`unit`")]);
}

#[test]
fn the_last_day_of_the_year_9999_is_valid() {
    let last = "\"9999-12-31T23:59:59Z\"";
    let forms = [last, "\"9999-12-31 23:59:59\"", "\"9999/12/31 23:59:59\"", "\"Fri, 31 Dec 9999 23:59:59 GMT\""];
    check(json!("timestamp"), json!({}), &forms.map(|form| (form, last)), &[]);
    check(json!("timestamp"), json!({}), &[("\"9999-12-31\"", "\"9999-12-31T00:00:00Z\"")], &[]);
    let paris = json!({ "timezone": "Europe/Paris" });
    let field = json!({ "type": "timestamp", "format": "%d.%m.%Y" });
    check(field, paris, &[("\"31.12.9999\"", "\"9999-12-30T23:00:00Z\"")], &[]);
    let seconds = json!({ "type": "timestamp", "unit": "s" });
    check(seconds, json!({}), &[("253402300799", last)], &[("253402300800", "outside the years")]);
}

#[test]
fn a_year_needs_four_digits_unless_the_format_has_two() {
    let field = |format| json!({ "type": "timestamp", "format": format });
    let accepted = [("\"04.03.2026\"", "\"2026-03-04T00:00:00Z\""), ("\"01.01.0001\"", "\"0001-01-01T00:00:00Z\"")];
    check(field("%d.%m.%Y"), json!({}), &accepted, &[("\"04.03.26\"", "`%y`"), ("\"04.03.202\"", "four digits")]);
    check(field("%F"), json!({}), &[], &[("\"26-03-04\"", "four digits")]);
    check(field("%d.%m.%y"), json!({}), &[("\"04.03.26\"", "\"2026-03-04T00:00:00Z\"")], &[]);
}

#[test]
fn the_first_present_path_wins() {
    let fields = json!({
        "a.b": "int",
        "tag": { "type": "text", "path": "tags[1].\"x.y\"" },
        "text": { "type": "text", "path": ["long.text", "text"] },
        "whole": { "type": "json", "path": "long" },
    });
    let input = r#"{"text":"short","long":{"text":"long"},"a.b":1}
        {"long":{"text":null},"text":"short","tags":[0,{"x.y":"t"}],"a":{"b":2}}
        {"long":3,"tags":{}}"#;
    let expected = [r#"1,null,"long",{"text":"long"}"#, r#"null,"t","short",{"text":null}"#, "null,null,null,3"];
    assert_eq!(rows(&read(json!({ "fields": fields }), input)), expected);
}

#[derive(Default)]
struct Calls(Vec<String>);

impl Output for Calls {
    fn row(&mut self, values: impl Iterator<Item = Value>) {
        let mut batch = RecordBatch::new(5);
        batch.push(values);
        self.0.extend(rows(&batch));
    }

    fn skipped(&mut self, time: Option<Timestamp>) {
        self.0.push(format!("skipped {:?}", time.map(Timestamp::micros)));
    }

    fn rejected(&mut self, _: &[u8], position: String, _: squall_types::Message) {
        self.0.push(format!("rejected {position}"));
    }
}

#[test]
fn pushdown_converts_only_what_is_needed() {
    let fields = json!({ "a": "int", "b": "int", "c": "int", "t": { "type": "timestamp", "unit": "us" } });
    let pushdown = Pushdown {
        used: Some([1].into()),
        filter: Some((vec![0, 4], Arc::new(|row| row[0] == row[4]))),
        event_time: Some(3),
        ..Pushdown::default()
    };
    let mut decoder = Decoder::new(&options(json!({ "fields": fields })), &pushdown).unwrap();
    let mut calls = Calls::default();
    for message in [r#"{"a":1,"b":2,"c":"bad"}"#, r#"{"a":0,"b":"bad","t":5}"#, r#"{"a":1,"b":"bad"}"#, ""] {
        decoder.message(message.as_bytes(), &[Value::Int(1)], || "here".to_owned(), &mut calls);
    }
    decoder.null_message(&[Value::Null], &mut calls);
    let expected = ["1,2,null,null,1", "skipped Some(5)", "rejected here", "rejected here", "null,null,null,null,null"];
    assert_eq!(calls.0, expected);
}

#[test]
fn a_message_is_one_record() {
    let decode = |options: Json, message: &[u8]| {
        let mut decoder = decoder(options);
        let mut batch = RecordBatch::new(decoder.width());
        decoder.message(message, &[], String::new, &mut batch);
        assert_eq!(batch.records(), 1);
        rows(&batch).pop().unwrap_or_else(|| batch.rejected()[0].reason.clone())
    };
    assert_eq!(
        decode(json!({ "format": "csv", "fields": { "a": "int", "b": "text" } }), b"1,\"x\ny\"\n"),
        "1,\"x\\ny\""
    );
    assert_eq!(decode(json!({ "format": "text" }), b""), "\"\"");
    assert_eq!(decode(json!({ "format": "text", "encoding": "latin1" }), b"\xE9\n"), "\"é\\n\"");
    assert_eq!(decode(json!({ "fields": { "a": "int" } }), "\u{feff}{\n\"a\":1}".as_bytes()), "1");
    assert!(decode(json!({ "format": "bytes", "max_record_size": 2 }), b"abc").contains("larger than 2B"));
}

#[test]
fn a_field_that_no_record_has_gets_one_warning() {
    let fields = json!({ "id": "int", "rare": "int", "temprature": "float" });
    let decoder = decoder(json!({ "fields": fields }));
    assert_eq!(decoder.warnings(), [""; 0]);

    read_in_pieces(&mut decoder.clone(), b"{\"id\":null,\"temperature\":1}\n{\"rare\":1}", 99).unwrap();
    let warnings = decoder.warnings();
    assert!(matches!(&warnings[..], [it] if it.contains("`temprature`") && it.contains("mean \"temperature\"")));
    assert_eq!(decoder.warnings(), [""; 0]);
}

#[test]
fn a_field_can_be_required_or_optional() {
    let fields = json!({ "a": { "type": "int", "required": true }, "b": { "type": "int", "required": false } });
    let mut decoder = decoder(json!({ "fields": fields }));
    let mut batch = read_in_pieces(&mut decoder, b"{\"a\":1}\n{\"a\":null}\n{}", 99).unwrap();
    decoder.null_message(&[], &mut batch);
    assert_eq!(rows(&batch), ["1,null", "null,null"]);
    assert_eq!(batch.rejected().iter().filter(|it| it.reason.contains("required")).count(), 2);
    assert_eq!(decoder.warnings(), [""; 0]);
}

#[test]
fn an_object_in_an_unused_text_field_is_still_rejected() {
    let pushdown = Pushdown { used: Some([].into()), ..Pushdown::default() };
    let mut decoder = Decoder::new(&options(json!({ "fields": { "a": "text" } })), &pushdown).unwrap();
    let batch = read_in_pieces(&mut decoder, b"{\"a\":\"x\"}\n{\"a\":{}}", 99).unwrap();
    assert_eq!((rows(&batch), batch.rejected().len()), (vec!["null".to_owned()], 1));
}

#[test]
fn all_invalid_options_are_reported() {
    let fields = json!({
        "a": { "type": "int", "unit": "s" },
        "b": { "type": "timestamp", "format": "%H:%M" },
        "c": { "type": "text", "path": "a..b" },
    });
    let invalid = json!({ "fields": fields, "timezone": "Mars", "encoding": "x", "delimiter": ";", "columns": ["a"] });
    let keys = |json| options(json).check().unwrap_err().into_iter().map(|error| error.key).collect::<Vec<_>>();
    assert_eq!(keys(invalid), ["columns", "fields", "fields", "fields", "delimiter", "timezone", "encoding"]);
    assert_eq!(keys(json!({})), ["fields"]);
    let error = serde_json::from_str::<DecodeOptions>(r#"{"fields":{"a":"string"}}"#).unwrap_err();
    assert!(error.to_string().contains("expected one of `bool`"), "{error}");
}

#[test]
fn fields_keep_their_declared_order() {
    let text = r#"{"fields":{"z":"int","a":{"type":"text","path":["b"]}},"max_record_size":"16MiB"}"#;
    let options: DecodeOptions = serde_json::from_str(text).unwrap();
    assert_eq!(options.check().unwrap()[0].name, "z");
    assert_eq!(serde_json::to_string(&options).unwrap(), text);
}
