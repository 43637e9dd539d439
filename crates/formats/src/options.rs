//! The options that connectors embed to choose and configure a format.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{Column, OnError};

use crate::{Decoder, FieldType, Fields, FormatError, Pushdown, SchemaRegistryOptions, Size};

/// The format of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Format {
    /// JSON objects.
    #[default]
    Json,
    /// Delimiter-separated values.
    Csv,
    /// One field of text for each line or message.
    Text,
    /// One field of bytes for each line or message.
    Bytes,
    /// Apache Avro, in container files or in messages. Only the Kafka sink writes it.
    Avro,
    /// Apache Parquet. Only the file and S3 connectors read and write it.
    Parquet,
    /// Changes as JSON objects with `before`, `after` and `op`.
    #[serde(rename = "debezium-json")]
    DebeziumJson,
    /// Lines of text, whose fields are the named groups of `pattern`.
    Regex,
    /// Protocol Buffers, in messages. Only the Kafka sink writes it.
    Protobuf,
    /// Changes as Avro messages with `before`, `after` and `op`. No sink writes it.
    #[serde(rename = "debezium-avro")]
    DebeziumAvro,
}

/// The form of decimals in Debezium's JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum DecimalEncoding {
    /// The digits as a binary integer in base64, which is Debezium's default.
    Base64,
    /// The number as a string, from `decimal.handling.mode=string`.
    String,
}

impl Format {
    /// Returns `true` if records are Debezium's change events.
    pub fn is_debezium(self) -> bool {
        matches!(self, Self::DebeziumJson | Self::DebeziumAvro)
    }

    pub(crate) fn is_json(self) -> bool {
        matches!(self, Self::Json | Self::DebeziumJson)
    }

    /// Returns the format that a file name implies, ignoring `.gz` and `.zst`.
    pub fn of_path(path: &Path) -> Option<Self> {
        match extension(path)?.as_str() {
            "csv" | "tsv" => Some(Self::Csv),
            "json" | "jsonl" | "ndjson" => Some(Self::Json),
            "avro" => Some(Self::Avro),
            "parquet" => Some(Self::Parquet),
            _ => None,
        }
    }
}

fn extension(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_string_lossy().to_lowercase();
    let name = name.strip_suffix(".gz").or(name.strip_suffix(".zst")).unwrap_or(&name);
    name.rsplit_once('.').map(|(_, extension)| extension.to_owned())
}

pub(crate) fn is_tsv(path: &Path) -> bool {
    extension(path).is_some_and(|it| it == "tsv")
}

/// Options for decoding records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DecodeOptions {
    /// The format of the records. The default is `json`, unless a file ends in `.csv`, `.tsv`, `.avro` or `.parquet`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub format: Option<Format>,
    /// The names and types of the fields. Required except for `text`, `bytes` and `regex`.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    #[schemars(extend("x-role" = "shape"))]
    pub fields: Fields,
    /// For `regex`: a regular expression with named groups, or `apache`, `nginx`, `apache-error`, `nginx-error`,
    /// `syslog` or `logfmt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub pattern: Option<String>,
    /// For `avro` and `protobuf` messages: the `.avsc` or `.proto` file that has their schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub schema_file: Option<PathBuf>,
    /// For `protobuf`: the name of the message in `schema_file`, if it has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub message_type: Option<String>,
    /// The time zone of timestamps that have none, such as `Europe/Paris` or `+02:00`. The default is UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub timezone: Option<String>,
    /// The CSV delimiter. By default, a file's header or first row decides between comma, semicolon, tab and `|`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub delimiter: Option<char>,
    /// The CSV quote character, or `""` for none. The default is `"`; in TSV, quotes that are not well formed are text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub quote: Option<String>,
    /// The CSV escape character, such as a backslash. By default, only doubling escapes a quote.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub escape: Option<char>,
    /// The path of a JSON array whose elements are the records, such as `data`. Messages are never split.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub records: Option<String>,
    /// The names of the CSV columns in order, for input that has no header.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-role" = "shape"))]
    pub columns: Vec<String>,
    /// The number of lines to skip at the start of each CSV file. Titles above a header usually need no option.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub skip_rows: Option<u32>,
    /// The number of rows to skip below the header of each CSV file, such as rows of units.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub skip_rows_after_header: Option<u32>,
    /// The decimal separator of numbers in text, `.` or `,`. Setting it also allows thousands separators.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub decimal_separator: Option<char>,
    /// For `debezium-json` without schemas: the form of decimals. By default, each field's values decide.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub decimal_encoding: Option<DecimalEncoding>,
    /// Text values that mean null, such as `["NA", "-"]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-role" = "shape"))]
    pub null_values: Vec<String>,
    /// The character encoding, such as `windows-1252`. The default is UTF-8, or UTF-16 after a byte order mark.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "shape"))]
    pub encoding: Option<String>,
    /// The size above which a record is rejected.
    #[schemars(extend("x-role" = "tuning"))]
    pub max_record_size: Size,
}

impl Default for DecodeOptions {
    fn default() -> Self {
        Self {
            format: None,
            fields: Fields::new(),
            pattern: None,
            schema_file: None,
            message_type: None,
            timezone: None,
            delimiter: None,
            quote: None,
            escape: None,
            records: None,
            columns: Vec::new(),
            skip_rows: None,
            skip_rows_after_header: None,
            decimal_separator: None,
            decimal_encoding: None,
            null_values: Vec::new(),
            encoding: None,
            max_record_size: Size(16 << 20),
        }
    }
}

impl DecodeOptions {
    /// Creates options with defaults for everything but the format and the fields.
    pub fn new(format: Format, fields: Fields) -> Self {
        Self { format: Some(format), fields, ..Self::default() }
    }

    /// Returns these options with the format that `path` implies, unless one is set.
    #[must_use]
    pub fn for_path(&self, path: &Path) -> Self {
        Self { format: self.format.or_else(|| Format::of_path(path)), ..self.clone() }
    }

    /// Validates the options and returns the columns of decoded rows.
    ///
    /// # Errors
    /// Returns every invalid option.
    pub fn check(&self) -> Result<Vec<Column>, Vec<FormatError>> {
        self.check_for(SourceOptions::stream())
    }

    /// Like [`check`](Self::check), for a source of messages.
    ///
    /// # Errors
    /// Returns every invalid option.
    pub fn check_with_registry(
        &self,
        registry: Option<&SchemaRegistryOptions>,
    ) -> Result<Vec<Column>, Vec<FormatError>> {
        self.check_for(SourceOptions::messages(registry))
    }

    /// Like [`check`](Self::check), for any kind of source.
    ///
    /// # Errors
    /// Returns every invalid option.
    pub fn check_for(&self, source: SourceOptions<'_>) -> Result<Vec<Column>, Vec<FormatError>> {
        Decoder::for_source(self, source, &Pushdown::default()).map(|_| self.effective_fields().columns())
    }

    /// Returns the declared fields, or the format's default field.
    pub(crate) fn effective_fields(&self) -> Cow<'_, Fields> {
        match self.format {
            Some(Format::Text) if self.fields.is_empty() => Cow::Owned(Fields::new().with("line", FieldType::Text)),
            Some(Format::Bytes) if self.fields.is_empty() => Cow::Owned(Fields::new().with("data", FieldType::Bytes)),
            Some(Format::Regex) if self.fields.is_empty() => {
                Cow::Owned(self.pattern.as_deref().map_or_default(crate::pattern::default_fields))
            }
            _ => Cow::Borrowed(&self.fields),
        }
    }
}

/// The properties of a source that decide which formats it can read.
#[derive(Clone, Copy, Debug)]
pub struct SourceOptions<'a> {
    pub(crate) has_messages: bool,
    pub(crate) registry: Option<&'a SchemaRegistryOptions>,
    pub(crate) key: Option<&'a [String]>,
    pub(crate) has_message_keys: bool,
    pub(crate) is_keyless: bool,
    pub(crate) has_several_tables: bool,
    pub(crate) holds: bool,
}

impl<'a> SourceOptions<'a> {
    /// Describes a source that cuts files or streams into records with a [`Reader`](crate::Reader).
    pub fn stream() -> Self {
        Self {
            has_messages: false,
            registry: None,
            key: None,
            has_message_keys: false,
            is_keyless: false,
            has_several_tables: false,
            holds: true,
        }
    }

    /// Describes a source of messages. It must pass them to [`Decoder::prepare`] before it decodes them.
    pub fn messages(registry: Option<&'a SchemaRegistryOptions>) -> Self {
        Self { has_messages: true, registry, ..Self::stream() }
    }

    /// Sets the option `key` of a source that can follow a table. Unless it is empty, each row ends with a
    /// [`Change`](squall::Change).
    #[must_use]
    pub fn keyed_by(self, key: &'a [String]) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Reads Debezium's events of a table without a key. An update or a deletion then retracts its whole old row.
    #[must_use]
    pub fn keyless(self) -> Self {
        Self { is_keyless: true, ..self }
    }

    /// Declares that the source combines the events of several tables. The truncation of one is then rejected.
    #[must_use]
    pub fn of_several_tables(self) -> Self {
        Self { has_several_tables: true, ..self }
    }

    /// Allows a `key` in any format. The source then calls [`Decoder::upsert`].
    #[must_use]
    pub fn with_message_keys(self) -> Self {
        Self { has_message_keys: true, ..self }
    }

    /// Sets the source's policy for bad records, if the user has chosen one.
    ///
    /// Without a policy, [`Decoder::prepare`] holds a record whose schema is missing or unusable, or that is
    /// ambiguous. With one, such a record is bad.
    #[must_use]
    pub fn on_error(self, on_error: Option<OnError>) -> Self {
        Self { holds: on_error.is_none(), ..self }
    }
}

/// Options for encoding rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct EncodeOptions {
    /// The format of the records. The default is `csv` for `.csv` and `.tsv` files, and otherwise `json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "written_formats")]
    #[schemars(extend("x-role" = "shape"))]
    pub format: Option<Format>,
    /// The CSV delimiter. The default is a tab for `.tsv` files, and otherwise a comma.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-role" = "tuning"))]
    pub delimiter: Option<char>,
    /// Whether CSV files start with a row of column names.
    #[schemars(extend("x-role" = "tuning"))]
    pub header: bool,
    /// Whether to put `'` before CSV text that a spreadsheet would run as a formula.
    #[schemars(extend("x-role" = "tuning"))]
    pub escape_formulas: bool,
}

fn written_formats(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "type": "string", "enum": ["json", "csv", "text", "bytes", "parquet", "debezium-json"] })
}

impl Default for EncodeOptions {
    fn default() -> Self {
        Self { format: None, delimiter: None, header: true, escape_formulas: false }
    }
}

impl EncodeOptions {
    /// Creates options with defaults for everything but the format.
    pub fn new(format: Format) -> Self {
        Self { format: Some(format), ..Self::default() }
    }

    /// Returns these options with the format and delimiter that `path` implies, unless they are set.
    #[must_use]
    pub fn for_path(&self, path: &Path) -> Self {
        // No sink writes Avro files.
        let format = self.format.or_else(|| Format::of_path(path).filter(|format| *format != Format::Avro));
        let tabs = format == Some(Format::Csv) && is_tsv(path);
        Self { format, delimiter: self.delimiter.or(tabs.then_some('\t')), ..self.clone() }
    }
}

/// Validates the `delimiter` option.
pub(crate) fn delimiter(delimiter: Option<char>, format: Format) -> Result<Option<u8>, FormatError> {
    match delimiter {
        None => Ok(None),
        Some(_) if format != Format::Csv => Err(csv_only("delimiter")),
        Some(c) if c.is_ascii() && !matches!(c, '"' | '\r' | '\n') => Ok(Some(c as u8)),
        Some(c) => Err(FormatError::new(
            "delimiter",
            format!("{c:?} cannot be the delimiter; use an ASCII character other than a quote or a line break"),
        )),
    }
}

pub(crate) fn no_parquet() -> FormatError {
    let message = "Parquet cannot be used here; only `s3` and `file` sources, `file` tables, and sinks to S3 or a folder \
                   support it, in a build with the feature `s3`, such as that of `cargo install --locked --path crates/cli`";
    FormatError::new("format", message)
}

pub(crate) fn csv_only(key: &str) -> FormatError {
    FormatError::new(key, format!("`{key}` applies only to CSV; remove it or set `format = \"csv\"`"))
}
