//! The output of each format.

use serde_json::{Value as Json, json};
use squall::{Column, DataType, Timestamp, Value};
use squall_formats::{Encoder, parse_json};

fn encoder(options: Json, types: &[DataType]) -> Encoder {
    let columns: Vec<Column> = types.iter().map(|&it| Column::new(it.name(), it)).collect();
    Encoder::new(&serde_json::from_value(options).expect("valid options"), &columns).expect("valid options")
}

fn line(encoder: &Encoder, row: &[Value]) -> String {
    let mut out = Vec::new();
    encoder.line(row, &mut out).expect("a valid row");
    String::from_utf8(out).expect("UTF-8")
}

#[test]
fn every_type_is_written() {
    let types = [DataType::Float, DataType::Text, DataType::Bytes, DataType::Timestamp, DataType::Json, DataType::Int];
    let row = [
        Value::Float(f64::NEG_INFINITY),
        Value::Str("a\"\n".into()),
        Value::Bytes([0, 255].into()),
        Value::Timestamp(Timestamp::from_millis(1_500)),
        parse_json("{\"k\":[true,2.0]}", DataType::Json).unwrap(),
        Value::Null,
    ];
    let expected = concat!(
        r#"{"float":"-Infinity","text":"a\"\n","bytes":"AP8=","timestamp":"1970-01-01T00:00:01.500Z","#,
        r#""json":{"k":[true,2.0]},"int":null}"#,
        "\n"
    );
    assert_eq!(line(&encoder(json!({}), &types), &row), expected);
    let csv = encoder(json!({ "format": "csv" }), &types);
    assert_eq!(csv.header().unwrap(), b"float,text,bytes,timestamp,json,int");
    assert_eq!(line(&csv, &row), "-Infinity,\"a\"\"\n\",AP8=,1970-01-01T00:00:01.500Z,\"{\"\"k\"\":[true,2.0]}\",\n");
}

#[test]
fn formulas_are_escaped_on_request() {
    let types = [DataType::Text, DataType::Int];
    let escaping = encoder(json!({ "format": "csv", "escape_formulas": true }), &types);
    let row = |text: &str| [Value::Str(text.into()), Value::Int(-1)];
    for text in ["=1+1", "+1", "-1", "@A1", " =1"] {
        assert_eq!(line(&escaping, &row(text)), format!("'{text},-1\n"));
        assert_eq!(line(&encoder(json!({ "format": "csv" }), &types), &row(text)), format!("{text},-1\n"));
    }
    assert_eq!(line(&escaping, &row("\t=1")), "\"'\t=1\",-1\n");
    assert_eq!(line(&escaping, &row("a;=1")), "\"a;=1\",-1\n");
}

#[test]
fn a_text_value_cannot_add_lines() {
    let (encoder, mut out) = (encoder(json!({ "format": "text" }), &[DataType::Text]), b"kept\n".to_vec());
    assert!(encoder.line(&[Value::Str("a\nb".into())], &mut out).is_err());
    assert!(encoder.line(&[], &mut out).is_err());
    assert_eq!(out, b"kept\n");
}
