//! Converts one CSV cell or JSON value to a typed [`Value`].

mod nested;
pub(crate) mod number;
pub(crate) mod time;

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::tz::TimeZone;
use jiter::{Jiter, JiterError, Peek};
use squall::{DataType, Str, Timestamp, Value};
use squall_types::{MAX_DEPTH, MAX_JSON_MEMORY, json_fits};

use self::number::Places;
use crate::error::quote;
use crate::{Size, TimeUnit};

pub(crate) const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Parses a timestamp in any unambiguous form. A time without a zone is UTC.
///
/// # Errors
/// Returns the reason if `text` is invalid or ambiguous.
pub fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    Converter::new(DataType::Timestamp).timestamp(text.trim())
}

/// Parses text as a value of `data_type`, as a quoted JSON string would be parsed.
///
/// # Errors
/// Returns the reason if `text` is not such a value.
pub fn parse_text(text: &str, data_type: DataType) -> Result<Value, String> {
    Converter::new(data_type).text(text)
}

/// Like [`parse_text`], but rounds decimals to the scale of their type.
///
/// # Errors
/// Returns the reason if `text` is not such a value.
pub fn parse_rounded(text: &str, data_type: DataType) -> Result<Value, String> {
    Converter { places: Places::Rounded, ..Converter::new(data_type) }.text(text)
}

/// Parses one JSON value as a value of `data_type`.
///
/// # Errors
/// Returns the reason if `json` is invalid or not such a value.
pub fn parse_json(json: &str, data_type: DataType) -> Result<Value, String> {
    let value = tree(json)?;
    if data_type == DataType::Json { Ok(value) } else { Converter::new(data_type).json(json.trim(), true) }
}

/// Returns the usual text of a UUID.
pub(crate) fn uuid(number: u128) -> String {
    let hex = format!("{number:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// The type of one field and the options that affect its conversion.
#[derive(Clone, Debug)]
pub(crate) struct Converter {
    pub data_type: DataType,
    pub format: Option<String>,
    pub unit: Option<TimeUnit>,
    pub zone: Option<TimeZone>,
    pub decimal: Option<char>,
    pub null_values: Vec<String>,
    pub required: bool,
    /// Whether a number with a leading zero or plus sign is rejected.
    pub rejects_codes: bool,
    pub places: Places,
    /// Whether a JSON key also matches in another case.
    pub ignores_case: bool,
    /// Whether an invalid value is null.
    pub is_lenient: bool,
    /// The memory that a parsed JSON value may take.
    pub max_memory: usize,
}

impl Converter {
    /// Returns `true` if no option changes the way in which a value is read.
    pub fn is_plain(&self) -> bool {
        self.null_values.is_empty() && self.format.is_none() && self.decimal.is_none()
    }

    pub fn new(data_type: DataType) -> Self {
        Self {
            data_type,
            format: None,
            unit: None,
            zone: None,
            decimal: None,
            null_values: Vec::new(),
            required: false,
            rejects_codes: false,
            places: Places::Exact,
            ignores_case: false,
            is_lenient: false,
            max_memory: MAX_JSON_MEMORY,
        }
    }

    /// Converts a CSV cell, a line, or the content of a JSON string.
    #[inline]
    pub fn text(&self, text: &str) -> Result<Value, String> {
        if self.null_values.is_empty() {
            match self.data_type {
                DataType::Text => return Ok(Value::Str(Str::packed(text))),
                DataType::Timestamp if self.format.is_none() => {
                    if let Some(time) = time::common(text, self.zone.as_ref()) {
                        return Ok(Value::Timestamp(time));
                    }
                }
                DataType::Date if self.format.is_none() => {
                    if let Some(day) = time::common_date(text) {
                        return Ok(Value::Timestamp(day));
                    }
                }
                _ => {}
            }
        }
        self.other_text(text)
    }

    /// Writes a number or a boolean in its most common form to `value`. Returns `false` for any other cell or JSON value.
    #[inline]
    pub fn common_cell(&self, cell: &str, value: &mut Value) -> bool {
        let written = match self.data_type {
            _ if !self.null_values.is_empty() || (self.rejects_codes && number::is_code(cell)) => None,
            DataType::Float if self.decimal != Some(',') => {
                number::short_decimal(cell).map(|it| *value = Value::Float(it))
            }
            // A short decimal is held as the nearest float, and has no negative zero.
            DataType::Numeric if self.decimal != Some(',') => {
                number::short_decimal(cell).map(|it| *value = Value::Float(it + 0.0))
            }
            DataType::Decimal { precision, scale }
                if self.decimal != Some(',') && number::fits(cell, precision, scale) =>
            {
                number::short_decimal(cell).map(|it| *value = Value::Float(it + 0.0))
            }
            DataType::Int => cell.parse().ok().map(|it| *value = Value::Int(it)),
            DataType::Bool => cell.parse().ok().map(|it| *value = Value::Bool(it)),
            _ => None,
        };
        written.is_some()
    }

    /// Like [`json`](Self::json), for a value that may be absent.
    #[inline(never)]
    pub fn any_json(&self, json: Option<&str>, escapes: bool) -> Result<Value, String> {
        json.map_or(Ok(Value::Null), |json| self.json(json, escapes))
    }

    fn other_text(&self, text: &str) -> Result<Value, String> {
        let trimmed = text.trim();
        if self.null_values.iter().any(|null| null == trimmed) {
            return Ok(Value::Null);
        }
        match self.data_type {
            DataType::Text => Ok(Value::Str(Str::packed(text))),
            DataType::Bytes => match BASE64_STANDARD.decode(trimmed) {
                Ok(bytes) => Ok(Value::Bytes(bytes.into())),
                Err(_) => Err(format!("{} is not base64; declare the field as text", quote(text))),
            },
            _ if trimmed.is_empty() || trimmed.eq_ignore_ascii_case("null") => Ok(Value::Null),
            _ if self.rejects_codes && number::is_code(trimmed) => Err(format!(
                "{} starts with a zero or a plus sign, which a number would lose; set `leading_zeros = true`, or \
                 declare the field as text",
                quote(text)
            )),
            DataType::Bool => boolean(trimmed).map(Value::Bool),
            DataType::Int => number::int(trimmed, self.decimal).map(Value::Int),
            DataType::Float => number::float(trimmed, self.decimal).map(Value::Float),
            DataType::Timestamp => self.timestamp(trimmed).map(Value::Timestamp),
            DataType::Date => self.date(trimmed).map(Value::Timestamp),
            DataType::Numeric | DataType::Decimal { .. } => {
                number::exact(trimmed, self.decimal, self.data_type, self.places)
            }
            _ => self.checked_tree(trimmed),
        }
    }

    /// Converts the text of a valid JSON value. `escapes` is `false` if the text is known to have no backslash.
    #[inline]
    pub fn json(&self, json: &str, escapes: bool) -> Result<Value, String> {
        match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(text) if self.data_type != DataType::Json && !(escapes && text.contains('\\')) => self.text(text),
            _ => self.other_json(json),
        }
    }

    fn other_json(&self, json: &str) -> Result<Value, String> {
        match (self.data_type, json.as_bytes().first()) {
            (_, None | Some(b'n')) => Ok(Value::Null),
            (DataType::Json, _)
            | (DataType::TextList | DataType::List(_), Some(b'['))
            | (DataType::Nested(_), Some(b'[' | b'{')) => self.checked_tree(json),
            (_, Some(b'"')) => self.text(Jiter::new(json.as_bytes()).next_str().map_err(|error| invalid(&error))?),
            (expected, Some(b'{' | b'[')) => Err(format!(
                "expected {expected}, found {}; declare the field as json, or set its `path` to a value inside",
                quote(json)
            )),
            (DataType::Bytes, _) => Err(format!("expected a base64 string, found {}", quote(json))),
            (DataType::Int, _) => number::int(json, None).map(Value::Int),
            (DataType::Float, _) => number::float(json, None).map(Value::Float),
            (DataType::Numeric | DataType::Decimal { .. }, _) => number::exact(json, None, self.data_type, self.places),
            _ => self.text(json),
        }
    }

    fn checked_tree(&self, json: &str) -> Result<Value, String> {
        if !json_fits(json, self.max_memory) {
            return Err(format!(
                "the value would take more than {} of memory; set `path` to a part of it, set `records` to read an \
                 array's elements one by one, or raise `max_record_size`",
                Size(self.max_memory as u64)
            ));
        }
        match self.data_type.item() {
            None if self.data_type.shape().is_some() => self.nested_json(&tree(json)?),
            None => Ok(tree(json)?),
            Some(data_type) if json.starts_with('[') => Ok(Self { data_type, ..self.clone() }.items(json)?),
            Some(data_type) => Err(format!("expected a JSON array of {data_type}, found {}", quote(json))),
        }
    }

    /// Converts each element of a JSON array.
    fn items(&self, json: &str) -> Result<Value, JsonError> {
        let (mut parser, mut items) = (Jiter::new(json.as_bytes()), Vec::new());
        let mut next = parser.next_array()?;
        while let Some(peek) = next {
            let start = parser.current_index();
            parser.known_skip(peek)?;
            let item = self.json(&String::from_utf8_lossy(parser.slice_to_current(start)), true);
            items.push(item.map_err(|reason| JsonError::Other(format!("item {}: {reason}", items.len() + 1)))?);
            next = parser.array_step()?;
        }
        parser.finish()?;
        Ok(Value::List(items.into()))
    }

    fn date(&self, text: &str) -> Result<Timestamp, String> {
        let time = self.timestamp(text).map_err(|reason| match reason.strip_suffix(time::INVALID) {
            Some(value) => format!("{value}is not a valid date; write it like 2026-03-04, or set the field's `format`"),
            None => reason,
        })?;
        if time.micros() % MICROS_PER_DAY == 0 {
            return Ok(time);
        }
        Err(format!("{} has a time of day; declare the field as timestamp, and cast it to date in SQL", quote(text)))
    }

    fn timestamp(&self, text: &str) -> Result<Timestamp, String> {
        let zone = self.zone.as_ref();
        match &self.format {
            Some(format) => time::with_format(text, format, zone).or_else(|error| {
                let number = self.unit.and_then(|unit| time::epoch(text, Some(unit)));
                number.unwrap_or_else(|| Err(format!("{} does not match `format` {format:?}: {error}", quote(text))))
            }),
            None => time::epoch(text, self.unit).unwrap_or_else(|| time::any(text, zone)),
        }
    }
}

fn boolean(text: &str) -> Result<bool, String> {
    let is_one_of = |words: [&str; 6]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_one_of(["true", "t", "yes", "y", "on", "1"]) {
        Ok(true)
    } else if is_one_of(["false", "f", "no", "n", "off", "0"]) {
        Ok(false)
    } else {
        Err(format!("{} is not true or false; declare the field as text, or list it in `null_values`", quote(text)))
    }
}

/// A reason why JSON cannot be read.
pub(crate) enum JsonError {
    Syntax(JiterError),
    TooDeep,
    Other(String),
}

impl From<JiterError> for JsonError {
    fn from(error: JiterError) -> Self {
        Self::Syntax(error)
    }
}

impl From<JsonError> for squall_types::Message {
    #[cold]
    fn from(error: JsonError) -> Self {
        Self::new("invalid JSON", error)
    }
}

impl From<JsonError> for String {
    fn from(error: JsonError) -> Self {
        match error {
            JsonError::Syntax(error) => invalid(&error),
            JsonError::TooDeep => format!("the JSON is nested more than {MAX_DEPTH} levels deep"),
            JsonError::Other(reason) => reason,
        }
    }
}

fn invalid(error: &JiterError) -> String {
    format!("invalid JSON at byte {}: {}", error.index + 1, error.error_type)
}

fn tree(json: &str) -> Result<Value, JsonError> {
    let mut parser = Jiter::new(json.as_bytes());
    let peek = parser.peek()?;
    let value = subtree(&mut parser, peek, MAX_DEPTH)?;
    parser.finish()?;
    Ok(value)
}

fn subtree(parser: &mut Jiter<'_>, peek: Peek, depth: usize) -> Result<Value, JsonError> {
    let depth = depth.checked_sub(1).ok_or(JsonError::TooDeep)?;
    Ok(match peek {
        Peek::Null => parser.known_null().map(|()| Value::Null)?,
        Peek::True | Peek::False => Value::Bool(parser.known_bool(peek)?),
        Peek::String => Value::Str(Str::new(parser.known_str()?)),
        Peek::Array => {
            let mut items = Vec::new();
            let mut next = parser.known_array()?;
            while let Some(peek) = next {
                items.push(subtree(parser, peek, depth)?);
                next = parser.array_step()?;
            }
            Value::List(items.into())
        }
        Peek::Object => {
            let mut entries = BTreeMap::new();
            let mut next = parser.known_object()?.map(Str::new);
            while let Some(key) = next {
                let peek = parser.peek()?;
                entries.insert(key, subtree(parser, peek, depth)?);
                next = parser.next_key()?.map(Str::new);
            }
            Value::Map(Arc::new(entries))
        }
        _ => {
            let start = parser.current_index();
            parser.known_skip(peek)?;
            let text = String::from_utf8_lossy(parser.slice_to_current(start));
            number::json(&text).map_err(JsonError::Other)?
        }
    })
}
