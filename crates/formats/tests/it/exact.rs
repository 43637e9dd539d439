//! Decimals, dates and lists, from text and back.

use squall::Value;
use squall_formats::{FieldType, parse_json, write_text, write_typed_json};

/// Reads a JSON value as a field of the named type, and returns it as JSON and as a CSV cell.
fn round_trip(kind: &str, json: &str) -> Result<[String; 2], String> {
    let kind: FieldType = serde_json::from_value(kind.into()).map_err(|error| error.to_string())?;
    assert_eq!(serde_json::from_value::<FieldType>(serde_json::to_value(kind).expect("a type")).expect("a type"), kind);
    let value: Value = parse_json(json, kind.into())?;
    let written = [write_typed_json, write_text].map(|write| {
        let mut out = Vec::new();
        write(&value, kind.into(), &mut out);
        String::from_utf8(out).expect("valid text")
    });
    Ok(written)
}

#[test]
fn values_keep_every_digit() {
    let long = "[0.12345678901234567891,18446744073709551616,0.30000000000000004]";
    for (kind, input, json, cell) in [
        ("decimal(10,2)", "-0.1", "-0.10", "-0.10"),
        ("decimal(38, 3)", "\" 12345678901234567890.5\"", "12345678901234567890.500", "12345678901234567890.500"),
        ("decimal", "1.50e-7", "0.00000015", "0.00000015"),
        ("date", "\"4 Mar 2026\"", "\"2026-03-04\"", "2026-03-04"),
        ("int[]", "[1, null, \"3\"]", "[1,null,3]", "[1,null,3]"),
        ("decimal(3, 1)[]", "\"[2]\"", "[2.0]", "[2.0]"),
        ("date[]", "[\"2026-03-04\"]", "[\"2026-03-04\"]", "[\"2026-03-04\"]"),
        ("text[]", "[]", "[]", "[]"),
        ("json", long, long, long),
    ] {
        assert_eq!(round_trip(kind, input), Ok([json, cell].map(str::to_owned)), "{kind}");
    }
}

#[test]
fn nothing_is_rounded() {
    for (kind, input, reason) in [
        ("decimal(10, 2)", "0.125", "does not fit in decimal(10, 2)"),
        ("decimal(3, 2)", "10", "does not fit"),
        ("decimal", "1e40", "more than 38 digits"),
        ("decimal", "\"1,5\"", "decimal_separator"),
        ("decimal(39, 0)", "1", "precision from 1 to 38"),
        ("date", "\"2026-03-04 10:00:00\"", "time of day"),
        ("date", "\"2026-02-30\"", "\" is not a valid date"),
        ("int[]", "[1, 1.5]", "item 2"),
        ("int[]", "1", "expected a JSON array"),
    ] {
        let error = round_trip(kind, input).unwrap_err();
        assert!(error.contains(reason), "{kind}: {error}");
    }
}
