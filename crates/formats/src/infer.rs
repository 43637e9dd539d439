//! Infers the format and the fields of a file from its first records.

use std::fs::File;
use std::path::Path;

use jiter::Jiter;

use crate::convert::{number, time};
use crate::decode::csv::{Splitter, fold, is_padded};
use crate::decode::json;
use crate::error::quote;
use crate::read::input::Input;
use crate::read::layout::{self, BOM, DELIMITERS, HEADER_LINES, MAX_HEAD};
use crate::read::scan::{Framing, Scanner};
use crate::{DecodeOptions, Field, FieldType, Fields, Format, ReadError, TimeUnit};

const MAX_RECORDS: usize = 1_000;
const MAX_FIELDS: usize = 200;
/// The number of characters of a path that its field name is made from.
const MAX_NAME: usize = 64;
/// Objects below this depth become one `json` field.
const FLATTENED_DEPTH: usize = 3;

/// The result of [`infer`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Sample {
    /// Options that read the file. The format is always set, and field names are lower-case SQL identifiers.
    pub options: DecodeOptions,
    /// Guesses and ambiguities that the user should check.
    pub notes: Vec<String>,
}

/// Infers decoding options from the first 1,000 records or 1 MiB of a file.
///
/// # Errors
/// Fails if the file cannot be read, is empty or is not UTF-8 text.
pub fn infer(path: &Path) -> Result<Sample, ReadError> {
    let name = path.display().to_string();
    let (head, end) = read_head(path).map_err(|error| ReadError::Io { name: name.clone(), error })?;
    let head = head.strip_prefix(BOM).unwrap_or(&head);
    let fail = |reason: &str| ReadError::Content { position: name.clone(), reason: reason.to_owned() };
    let lines = records(head, Framing::Lines, end);
    if head.trim_ascii().is_empty() {
        return Err(fail("the sample is empty; use a file with at least one record"));
    }
    if head.contains(&0) || str::from_utf8(head).is_err_and(|error| error.error_len().is_some()) {
        return Err(fail("the sample is not UTF-8 text; convert it, or declare the fields and set `encoding`"));
    }
    let implied = Format::of_path(path);
    let mut options = DecodeOptions::new(Format::Json, Fields::new());
    let mut columns = if implied == Some(Format::Csv) { Vec::new() } else { json_columns(head, end) };
    if columns.is_empty() {
        if implied == Some(Format::Json) {
            return Err(fail("the first 1 MiB of the sample has no valid JSON object with a field"));
        }
        options.format = Some(Format::Csv);
        columns = csv_columns(head, end, implied.is_some(), lines.len(), &mut options);
    }
    if columns.is_empty() {
        let options = DecodeOptions::new(Format::Text, Fields::new().with("line", FieldType::Text));
        return Ok(Sample { options, notes: Vec::new() });
    }
    let mut notes = Vec::new();
    if !options.columns.is_empty() {
        notes.push("the first line is not a header; name the columns in `columns` and `fields`".to_owned());
    }
    if columns.len() > MAX_FIELDS {
        notes.push(format!("only the first {MAX_FIELDS} fields are declared"));
    }
    for column in columns.iter().take(MAX_FIELDS) {
        let name = identifier(&column.path, &options.fields);
        let mut field = column.field(&name, &mut notes);
        if name != column.path && (options.format == Some(Format::Json) || fold(&name) != fold(&column.path)) {
            field.path = vec![column.path.clone()];
        }
        options.fields = options.fields.with(name, field);
    }
    Ok(Sample { options, notes })
}

/// Returns the start of the file's text, and whether that is all of it.
fn read_head(path: &Path) -> std::io::Result<(Vec<u8>, bool)> {
    let mut input = Input::new(Box::new(File::open(path)?), None, None, true);
    let (mut head, mut length) = (vec![0; MAX_HEAD], 0);
    while length < MAX_HEAD {
        match input.read(&mut head[length..], false)? {
            0 => break,
            count => length += count,
        }
    }
    head.truncate(length);
    Ok((head, length < MAX_HEAD))
}

fn records(head: &[u8], framing: Framing, end: bool) -> Vec<&str> {
    let mut scanner = Scanner::new(framing, 0, 1);
    let records = std::iter::from_fn(|| scanner.next(head, end)).filter_map(|it| str::from_utf8(&head[it.range]).ok());
    records.filter(|record| !record.trim().is_empty()).take(MAX_RECORDS).collect()
}

/// The values seen at one path.
struct Observed {
    path: String,
    values: Vec<(FieldType, String)>,
}

impl Observed {
    fn field(&self, name: &str, notes: &mut Vec<String>) -> Field {
        let all = |kinds: &[FieldType]| self.values.iter().all(|(kind, _)| kinds.contains(kind));
        let Some((first, example)) = self.values.first() else { return Field::new(FieldType::Text) };
        let kind = match *first {
            kind if all(&[kind]) => kind,
            _ if all(&[FieldType::Int, FieldType::Float]) => FieldType::Float,
            _ if self.values.iter().any(|(kind, _)| *kind == FieldType::Json) => FieldType::Json,
            _ => FieldType::Text,
        };
        if matches!(kind, FieldType::Int | FieldType::Float)
            && let Some(unit) = self.epoch_unit(name)
        {
            notes.push(format!("`{name}` looks like an epoch time ({example}); check its `unit`"));
            return Field::new(FieldType::Timestamp).unit(unit);
        }
        if kind == FieldType::Text {
            let with_comma = |text: &str| [',', '.'].iter().any(|&mark| number::float(text, Some(mark)).is_ok());
            if self.values.iter().all(|(_, text)| time::is_ambiguous_date(text)) {
                let help = "to read it as a timestamp, change its type and set its `format`";
                notes.push(format!("`{name}` has ambiguous dates such as {}; {help}", quote(example)));
            } else if let Some((_, example)) = self.values.iter().find(|(_, text)| text.contains(','))
                && self.values.iter().all(|(_, text)| with_comma(text))
            {
                let help = "to read it as a float, change its type and set `decimal_separator`";
                notes.push(format!("`{name}` has ambiguous numbers such as {}; {help}", quote(example)));
            }
        }
        Field::new(kind)
    }

    /// Returns the unit that puts every value between the years 2001 and 2096, if the name suggests a time.
    fn epoch_unit(&self, name: &str) -> Option<TimeUnit> {
        let words = ["time", "timestamp", "ts", "at", "date", "epoch", "created", "updated"];
        name.split('_').find(|word| words.contains(word))?;
        let units =
            [(TimeUnit::Seconds, 1e9), (TimeUnit::Millis, 1e12), (TimeUnit::Micros, 1e15), (TimeUnit::Nanos, 1e18)];
        let fits =
            |low: f64| self.values.iter().all(|it| it.1.parse().is_ok_and(|n: f64| (low..4.0 * low).contains(&n)));
        units.into_iter().find(|(_, low)| fits(*low)).map(|(unit, _)| unit)
    }
}

/// Returns the type of a CSV cell or an unquoted JSON scalar.
fn classify(text: &str) -> FieldType {
    let digits = text.trim_start_matches('-').as_bytes();
    // Postal codes and phone numbers lose digits as numbers.
    let is_code = matches!(digits, [b'0', b'0'..=b'9', ..] | [b'+', ..]);
    if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") {
        FieldType::Bool
    } else if is_code || text.parse::<f64>().is_ok() {
        match text.parse::<i64>() {
            Ok(_) if !is_code => FieldType::Int,
            Err(_) if !is_code && text.contains('.') && number::float(text, None).is_ok() => FieldType::Float,
            Err(_) if !is_code && text.contains("e-") => FieldType::Float,
            _ => FieldType::Text,
        }
    } else if text.len() <= 64 && text.contains(|c: char| c.is_ascii_digit()) && time::any(text, None).is_ok() {
        FieldType::Timestamp
    } else {
        FieldType::Text
    }
}

fn json_columns(head: &[u8], end: bool) -> Vec<Observed> {
    let mut columns: Vec<Observed> = Vec::new();
    let records = records(head, layout::json(head, true).unwrap_or(Framing::Lines), end);
    let is_valid = |record: &&&str| json::leaves(record, 1, &mut Vec::new(), &mut |_, _| {}).is_ok();
    let valid: Vec<&&str> = records.iter().filter(is_valid).collect();
    if valid.len() * 2 < records.len() {
        return columns;
    }
    let mut observe = |keys: &[String], value: &str| {
        let path = json::format_path(keys);
        let known = columns.iter().position(|column| column.path == path);
        if known.is_none() && (columns.len() > MAX_FIELDS || json::parse_path(&path).as_deref() != Some(keys)) {
            return;
        }
        let at = known.unwrap_or_else(|| {
            columns.push(Observed { path, values: Vec::new() });
            columns.len() - 1
        });
        columns[at].values.extend(match Jiter::new(value.as_bytes()).next_str() {
            Ok("") => None,
            Ok(text) if classify(text) == FieldType::Timestamp => Some((FieldType::Timestamp, text.to_owned())),
            Ok(text) => Some((FieldType::Text, text.to_owned())),
            Err(_) if value == "null" => None,
            Err(_) if value.starts_with(['{', '[']) => Some((FieldType::Json, String::new())),
            Err(_) => Some((classify(value), value.to_owned())),
        });
    };
    for record in valid {
        // The record was validated above.
        let _ = json::leaves(record, FLATTENED_DEPTH, &mut Vec::new(), &mut observe);
    }
    // A value that is an object in some records is covered by the fields inside it, or must be JSON.
    let paths: Vec<String> = columns.iter().map(|column| column.path.clone()).collect();
    columns.retain_mut(|column| {
        let is_parent = paths.iter().any(|it| it.strip_prefix(&column.path).is_some_and(|rest| rest.starts_with('.')));
        let keep = !is_parent || !column.values.is_empty();
        column.values.extend(is_parent.then(|| (FieldType::Json, String::new())));
        keep
    });
    columns
}

/// Splits the sample with the delimiter that gives the most rows of one width. Returns nothing if it is not a table.
fn csv_columns(head: &[u8], end: bool, is_csv: bool, lines: usize, options: &mut DecodeOptions) -> Vec<Observed> {
    let table = |delimiter: u8| {
        let mut splitter = Splitter::new(delimiter);
        let split = |record: &str| {
            splitter.padded = is_padded(record, delimiter);
            splitter.split(record).iter().map(|cell| cell.trim().to_owned()).collect()
        };
        let mut rows: Vec<Vec<String>> = records(head, Framing::Csv(delimiter), end).into_iter().map(split).collect();
        let widths: Vec<usize> = rows.iter().map(Vec::len).collect();
        let width =
            widths.iter().copied().max_by_key(|width| (widths.iter().filter(|it| *it == width).count(), *width));
        rows.retain(|row| Some(row.len()) == width);
        (delimiter, width.unwrap_or(0), rows)
    };
    let tables = DELIMITERS.into_iter().rev().map(table);
    let Some((delimiter, width, rows)) = tables.max_by_key(|(_, width, rows)| (*width > 1, rows.len(), *width)) else {
        return Vec::new();
    };
    let filled = |row: &Vec<String>| row.iter().filter(|cell| !cell.is_empty()).count();
    let most = rows.iter().map(filled).max().unwrap_or(0);
    let first = rows.iter().take(HEADER_LINES).position(|row| filled(row) * 2 > most).unwrap_or(0);
    let Some(header) = rows.get(first) else { return Vec::new() };
    let has_header = header.iter().all(|cell| classify(cell) == FieldType::Text);
    if !is_csv && (width < 2 || !has_header || rows.len() < 2 || rows.len() * 2 <= lines) {
        return Vec::new();
    }
    if !has_header {
        options.columns = (1..=width).map(|number| format!("column_{number}")).collect();
        options.delimiter = (delimiter != b',').then_some(char::from(delimiter));
    }
    let names = if has_header { header } else { &options.columns };
    let column = |(index, name): (usize, &String)| {
        let cells = rows[first + usize::from(has_header)..].iter().map(|row| &row[index]);
        let values = cells.filter(|cell| !cell.is_empty()).map(|cell| (classify(cell), cell.clone())).collect();
        Observed { path: name.clone(), values }
    };
    let is_unique = |name: &String| !name.is_empty() && names.iter().filter(|it| *it == name).count() == 1;
    names.iter().enumerate().filter(|(_, name)| is_unique(name)).map(column).collect()
}

/// Makes a lower-case ASCII name, not yet in `taken`, that SQL accepts without quotes.
fn identifier(path: &str, taken: &Fields) -> String {
    let (mut name, mut previous) = (String::new(), '_');
    for c in path.chars().take(MAX_NAME) {
        let starts_word = !previous.is_alphanumeric() || (previous.is_lowercase() && c.is_uppercase());
        if c.is_ascii_alphanumeric() {
            name.extend((starts_word && !name.is_empty()).then_some('_'));
            name.extend(c.to_lowercase());
        }
        previous = c;
    }
    if !name.starts_with(char::is_alphabetic) {
        name = format!("field_{name}").trim_end_matches('_').to_owned();
    }
    let numbered = (2..).map(|number| format!("{name}_{number}"));
    let mut names = std::iter::once(name.clone()).chain(numbered);
    names.find(|name| taken.iter().all(|(other, _)| other != name)).unwrap_or_default()
}
