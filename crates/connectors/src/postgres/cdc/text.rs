//! Converts values from PostgreSQL's text form.

use std::borrow::Cow;

use squall::{DataType, Str, Value};

/// A longer value is rejected.
const MAX_VALUE_BYTES: usize = 8 << 20;
/// A rejected row shows this much of an invalid value.
const SHOWN_BYTES: usize = 256;

/// One column of a row that the server has sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cell<'a> {
    Null,
    /// A value that is stored out of line (TOAST), and that an update has not changed.
    Unchanged,
    Text(Cow<'a, [u8]>),
}

/// Splits a line of `COPY TO` in text format.
pub(super) fn copy_cells(line: &[u8]) -> impl Iterator<Item = Cell<'_>> {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let (has_escapes, mut start) = (memchr::memchr(b'\\', line).is_some(), 0);
    memchr::memchr_iter(b'\t', line).chain([line.len()]).map(move |end| {
        match &line[std::mem::replace(&mut start, end + 1)..end] {
            br"\N" => Cell::Null,
            cell if has_escapes && cell.contains(&b'\\') => Cell::Text(Cow::Owned(unescape(cell))),
            cell => Cell::Text(Cow::Borrowed(cell)),
        }
    })
}

fn unescape(cell: &[u8]) -> Vec<u8> {
    let (mut text, mut bytes) = (Vec::with_capacity(cell.len()), cell.iter().copied());
    while let Some(byte) = bytes.next() {
        text.push(match (byte == b'\\').then(|| bytes.next()).flatten() {
            Some(b'b') => 0x08,
            Some(b'f') => 0x0c,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(b'v') => 0x0b,
            other => other.unwrap_or(byte),
        });
    }
    text
}

/// Describes the values that a field of this type cannot hold or would alter, although it suits their column.
pub(super) fn lost_values(data_type: DataType) -> Option<&'static str> {
    match data_type {
        DataType::Timestamp | DataType::Date => Some("infinity or years outside 1 to 9999"),
        DataType::Decimal { .. } => Some("NaN"),
        DataType::Numeric => Some("NaN, infinity, trailing zeros or over 38 digits"),
        DataType::Json | DataType::Nested(_) => Some("JSON's null or the exact form of numbers"),
        _ => data_type.item().map(|_| "several dimensions or a lower bound"),
    }
}

/// Returns the start of an invalid value, for its rejected row.
pub(super) fn shown(text: &[u8]) -> Value {
    Value::Str(Str::new(&String::from_utf8_lossy(&text[..text.len().min(SHOWN_BYTES)])))
}

/// Converts a value. The error is the reason why it does not fit `data_type`.
#[inline]
pub(super) fn parse(text: &[u8], data_type: DataType) -> Result<Value, String> {
    if text.len() > MAX_VALUE_BYTES {
        return Err(format!("the value is longer than {} MiB", MAX_VALUE_BYTES >> 20));
    }
    let text = std::str::from_utf8(text).map_err(|_| "the value is not UTF-8")?;
    let common = match data_type {
        DataType::Text => Some(Value::Str(Str::new(text))),
        DataType::Int => text.parse().ok().map(Value::Int),
        DataType::Float => text.parse().ok().map(Value::Float),
        _ => None,
    };
    common.map_or_else(|| parse_other(text, data_type), Ok)
}

/// Like [`parse`], but builds the most common values in place, which is faster than returning them.
#[inline]
pub(super) fn parse_into(text: &[u8], data_type: DataType, value: &mut Value) -> Result<(), String> {
    if data_type == DataType::Int
        && let Some(number) = short_int(text)
    {
        *value = Value::Int(number);
    } else {
        *value = parse(text, data_type)?;
    }
    Ok(())
}

/// Like [`parse`], but rounds decimals to the scale of their type.
pub(super) fn parse_rounded(text: &[u8], data_type: DataType) -> Result<Value, String> {
    fn round(texts: &Value, data_type: DataType) -> Result<Value, String> {
        match texts {
            Value::Str(text) => squall_formats::parse_rounded(text, data_type),
            Value::List(items) => {
                items.iter().map(|item| round(item, data_type)).collect::<Result<_, _>>().map(Value::List)
            }
            _ => Ok(Value::Null),
        }
    }

    parse(text, data_type).or_else(|reason| {
        let rounded = match data_type.item() {
            Some(item) => round(&parse(text, DataType::TextList)?, item),
            None => round(&parse(text, DataType::Text)?, data_type),
        };
        rounded.or(Err(reason))
    })
}

/// Parses up to 18 digits, which cannot overflow.
#[inline]
fn short_int(text: &[u8]) -> Option<i64> {
    let add = |sum: i64, digit: &u8| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0'));
    if (1..=18).contains(&text.len()) { text.iter().try_fold(0, add) } else { None }
}

fn parse_other(text: &str, data_type: DataType) -> Result<Value, String> {
    match (data_type, data_type.item()) {
        (_, Some(item)) => list(text, item),
        (DataType::Json | DataType::Nested(_), _) => squall_formats::parse_json(text, data_type),
        (DataType::Bytes, _) => bytes(text).ok_or_else(|| "the value is not in hex format".to_owned()),
        (DataType::Timestamp | DataType::Date, _) if text.ends_with("infinity") || text.ends_with(" BC") => {
            Err(format!("{text} is outside the years 1 to 9999; declare the field as text"))
        }
        _ if matches!(text, "NaN" | "Infinity" | "-Infinity") => {
            Err(format!("{text} does not fit in {data_type}; declare the field as float or text"))
        }
        _ => squall_formats::parse_text(text, data_type),
    }
}

fn bytes(text: &str) -> Option<Value> {
    let digit = |digit: u8| char::from(digit).to_digit(16);
    let byte = |pair: &[u8]| Some((digit(pair[0])? * 16 + digit(*pair.get(1)?)?) as u8);
    let bytes: Option<Vec<u8>> = text.strip_prefix(r"\x")?.as_bytes().chunks(2).map(byte).collect();
    bytes.map(|bytes| Value::Bytes(bytes.into()))
}

/// Converts an array such as `{1,NULL,"a b"}`.
fn list(text: &str, item_type: DataType) -> Result<Value, String> {
    let invalid = || "the value is not an array with one dimension; declare the field as text".to_owned();
    // An array that does not start at index 1 begins with its bounds, as in `[0:1]={5,6}`.
    let braced = if text.starts_with('[') { text.split_once('=').ok_or_else(invalid)?.1 } else { text };
    let inner = braced.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).ok_or_else(invalid)?;
    let (mut items, mut bytes) = (Vec::new(), inner.bytes().peekable());
    while bytes.peek().is_some() {
        let (mut item, mut is_quoted, mut was_quoted) = (Vec::new(), false, false);
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => (is_quoted, was_quoted) = (!is_quoted, true),
                b'\\' => item.extend(bytes.next()),
                b',' if !is_quoted => break,
                b'{' if !is_quoted => return Err(invalid()),
                _ => item.push(byte),
            }
        }
        items.push(if item == b"NULL" && !was_quoted { Value::Null } else { parse(&item, item_type)? });
    }
    Ok(Value::List(items.into()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn values_that_no_field_can_hold_are_refused() {
        let ints = DataType::list_of(DataType::Int).unwrap();
        for (text, data_type) in [
            ("{{1},{2}}", ints),
            ("{1.5}", ints),
            ("NaN", DataType::Numeric),
            ("-infinity", DataType::Timestamp),
            ("0044-03-15 BC", DataType::Date),
            (r"\x0", DataType::Bytes),
            ("x".repeat(MAX_VALUE_BYTES + 1).as_str(), DataType::Text),
        ] {
            assert!(parse(text.as_bytes(), data_type).is_err(), "{text:.20}");
        }
        assert_eq!(parse(b"[0:1]={5,NULL}", ints), Ok(Value::List([Value::Int(5), Value::Null].into())));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_text_survives_copy_and_arrays(texts in prop::collection::vec(r#"(NULL|\\N|[\\"{},=\t\né ]{0,5})"#, 1..5)) {
            let escaped = texts.iter().map(|it| it.replace('\\', r"\\").replace('\t', r"\t").replace('\n', r"\n"));
            let line = Vec::from_iter(escaped).join("\t") + "\n";
            let cells = Vec::from_iter(texts.iter().map(|text| Cell::Text(text.as_bytes().into())));
            prop_assert_eq!(Vec::from_iter(copy_cells(line.as_bytes())), cells);

            let quoted = texts.iter().map(|it| format!("\"{}\"", it.replace('\\', r"\\").replace('"', "\\\"")));
            let array = format!("{{{}}}", Vec::from_iter(quoted).join(","));
            let items = Value::List(texts.iter().map(|text| text.as_str().into()).collect());
            prop_assert_eq!(parse(array.as_bytes(), DataType::TextList), Ok(items));
        }
    }
}
