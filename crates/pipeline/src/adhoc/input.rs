//! The sources that are declared for the files, pipes and lookup tables that a query scans.

use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::time::Duration;

use squall::{Column, DataType};
use squall_connectors::file;
use squall_formats::{DecodeOptions, EncodeOptions, Encoder, Field, FieldType, Fields, Format, Sample, infer_stream};
use tempfile::NamedTempFile;

use super::pipe::{Pace, Sampled};
use crate::connectors::AnyTable;
use crate::document::write::{escape_placeholders, key, string};
use crate::source_text::{self, UNLIMITED};

/// The least `max_delay` of a live pipe.
const LIVE_DELAY: Duration = Duration::from_secs(5);
/// The first bytes of the formats that can only be read from a file, with their extensions.
const CONTAINERS: [(&[u8], &str); 2] = [(b"PAR1\x15", ".parquet"), (b"Obj\x01", ".avro")];

/// The place from which an input's rows come.
pub(super) enum Origin {
    File(String),
    /// A copy of a pipe in a format that needs a file.
    Spooled(NamedTempFile),
    /// A pipe, until the query has started.
    Pipe(Option<Sampled>),
    Table(Arc<dyn AnyTable>),
    /// No rows. The planner requires a stream even for a query that only has constants.
    Nothing,
}

/// A source that the query's topology declares.
pub(super) struct Input {
    pub id: String,
    pub origin: Origin,
    pub pace: Pace,
    pub options: DecodeOptions,
    /// The guesses of the inference.
    pub notes: Vec<String>,
    pub event_time: Option<String>,
    disorder: Duration,
}

impl Input {
    fn new(id: String, origin: Origin, options: DecodeOptions) -> Self {
        Self {
            id,
            origin,
            pace: Pace::Recorded,
            options,
            notes: Vec::new(),
            event_time: None,
            disorder: Duration::ZERO,
        }
    }

    fn sampled(id: String, origin: Origin, sample: Sample) -> Self {
        let disorder = sample.disorder.map_or(Duration::ZERO, |it| it.max_delay);
        Self { notes: sample.notes, disorder, ..Self::new(id, origin, sample.options) }
    }

    /// Infers the fields of a file, a folder or a pattern.
    pub fn of_files(id: String, path: &str) -> Result<Self, String> {
        file::sample_fields(path).map(|(path, sample)| Self::sampled(id, Origin::File(path), sample))
    }

    /// Infers the fields of a pipe. An extension in `name` implies the format.
    pub fn of_pipe(id: String, name: &str, mut pipe: Sampled, pace: Pace) -> Result<Self, String> {
        if let Some((_, extension)) = CONTAINERS.iter().find(|(magic, _)| pipe.sample().starts_with(magic)) {
            let copy =
                NamedTempFile::with_suffix(extension).and_then(|mut copy| io::copy(&mut pipe, &mut copy).map(|_| copy));
            let copy = copy.map_err(|error| format!("cannot copy {name} to a temporary file: {error}"))?;
            let (_, sample) = file::sample_fields(&copy.path().to_string_lossy())?;
            return Ok(Self::sampled(id, Origin::Spooled(copy), sample));
        }
        let sample = infer_stream(Cursor::new(pipe.sample().to_vec()), name).map_err(|error| error.to_string())?;
        Ok(Self { pace, ..Self::sampled(id, Origin::Pipe(Some(pipe)), sample) })
    }

    /// Declares a source for the rows of a lookup table.
    pub fn of_table(id: String, table: Arc<dyn AnyTable>, columns: &[Column]) -> Self {
        let fields = columns.iter().fold(Fields::new(), |all, it| all.with(&it.name, field_type(it.data_type)));
        Self::new(id, Origin::Table(table), DecodeOptions::new(Format::Json, fields))
    }

    pub fn nothing(id: String) -> Self {
        Self::new(id, Origin::Nothing, DecodeOptions::new(Format::Text, Fields::new().with("line", FieldType::Text)))
    }

    /// Makes a timestamp the event time if the query has windows or joins by time.
    ///
    /// It is the first that they name. Otherwise, a window that names none takes the first, and a join the only one.
    pub fn choose_event_time(&mut self, windows: &[Vec<String>], version_times: &[String]) {
        let columns = self.options.fields.columns();
        let times = || columns.iter().filter(|it| it.data_type == DataType::Timestamp).map(|it| &it.name);
        let named = windows.iter().flatten().chain(version_times).find(|name| times().any(|time| time == *name));
        // Such as `GROUP BY tumble(INTERVAL '1' HOUR)`, in which the only names are keywords.
        let names_nothing = |names: &Vec<String>| names.first().is_none_or(|first| first == "interval");
        let takes_first = windows.iter().any(names_nothing) || (!version_times.is_empty() && times().count() == 1);
        self.event_time = named.or_else(|| times().next().filter(|_| takes_first)).cloned();
    }

    /// Declares the fields that the query does not read as optional text, so that they are neither decoded nor able to
    /// reject a record.
    pub fn skip_unused(&mut self, used: &BTreeSet<usize>) {
        if !matches!(self.origin, Origin::File(_) | Origin::Pipe(_))
            || matches!(self.options.format, Some(Format::Parquet | Format::Avro))
        {
            return;
        }
        let mut fields = Fields::new();
        for (index, (name, field)) in self.options.fields.iter().enumerate() {
            if used.contains(&index) || self.event_time.as_deref() == Some(name) {
                fields = fields.with(name, field.clone());
            } else {
                self.notes.retain(|note| !note.contains(&format!("`{name}`")));
                // A JSON array or object is not valid text, so such a field is not looked up at all. A CSV header is
                // recognised by the names of its columns.
                let is_json = self.options.format == Some(Format::Json);
                let paths = if is_json { vec![format!("squall_unused_{index}")] } else { field.path.clone() };
                fields = fields.with(name, Field::new(FieldType::Text).paths(paths).optional());
            }
        }
        self.options.fields = fields;
    }

    /// Changes the type of a number field of a file. Returns `false` if nothing changes.
    pub fn widen(&mut self, name: &str, kind: FieldType) -> bool {
        let mut fields = Fields::new();
        for (own, field) in self.options.fields.iter() {
            let mut field = field.clone();
            let is_number = matches!(field.kind, FieldType::Int | FieldType::Float);
            if own == name && is_number && matches!(self.origin, Origin::File(_)) {
                field.kind = kind;
                field.leading_zeros = field.leading_zeros.filter(|_| kind != FieldType::Text);
            }
            fields = fields.with(own, field);
        }
        let is_changed = std::mem::replace(&mut self.options.fields, fields) != self.options.fields;
        // The note about sampled records that the field rejects no longer holds.
        self.notes.retain(|note| !is_changed || !note.contains(&format!("field `{name}`: ")));
        is_changed
    }

    /// Returns the sections that declare the source.
    pub fn section(&self) -> Result<String, String> {
        let file = |path: &str| format!("type = \"file\"\npath = {}", string(&escape_placeholders(path)));
        let kind = match &self.origin {
            Origin::File(path) => file(path),
            Origin::Spooled(copy) => file(&copy.path().to_string_lossy()),
            Origin::Pipe(_) | Origin::Table(_) | Origin::Nothing => "type = \"stdin\"".to_owned(),
        };
        let mut text = format!("\n[spout.{}]\n{kind}\n{}", key(&self.id), source_text::options(&self.options)?);
        if let Some(field) = &self.event_time {
            let limits = match self.pace {
                Pace::Live => format!("max_delay = \"{}s\"", self.disorder.saturating_mul(2).max(LIVE_DELAY).as_secs()),
                _ => format!("max_delay = \"{UNLIMITED}\", max_future = \"{UNLIMITED}\", advance_when_idle = false"),
            };
            text += &format!("event_time = {{ field = {}, {limits} }}\n", string(field));
        }
        Ok(text + &source_text::fields(&self.id, &self.options.fields, &self.notes)?)
    }

    /// Returns the bytes that the source reads in place of standard input, or `None` if it reads files.
    pub fn take_bytes(&mut self) -> Result<Option<Box<dyn Read + Send>>, String> {
        Ok(Some(match &mut self.origin {
            Origin::File(_) | Origin::Spooled(_) => return Ok(None),
            Origin::Pipe(pipe) => Box::new(pipe.take().ok_or("a pipe can be read only once")?),
            Origin::Nothing => Box::new(io::empty()),
            Origin::Table(table) => {
                let encoder = Encoder::new(&EncodeOptions::default(), &self.options.fields.columns());
                let (encoder, mut lines) = (encoder.map_err(|error| error.message)?, Vec::new());
                table.load()?.iter().try_for_each(|row| encoder.line(row, &mut lines)).map_err(|it| it.to_string())?;
                Box::new(Cursor::new(lines))
            }
        }))
    }
}

fn field_type(data_type: DataType) -> FieldType {
    match data_type {
        DataType::Bool => FieldType::Bool,
        DataType::Int => FieldType::Int,
        DataType::Float => FieldType::Float,
        DataType::Text => FieldType::Text,
        DataType::Bytes => FieldType::Bytes,
        DataType::Timestamp => FieldType::Timestamp,
        DataType::Date => FieldType::Date,
        DataType::Numeric => FieldType::Numeric,
        DataType::Decimal { precision, scale } => FieldType::Decimal { precision, scale },
        DataType::TextList => FieldType::TextList,
        DataType::List(item) => FieldType::List(item),
        _ => FieldType::Json,
    }
}
