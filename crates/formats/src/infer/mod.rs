//! Infers the format and the fields of an input from its first records.

mod column;
mod disorder;
mod json;
mod log;
mod name;
mod table;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use squall::RecordBatch;

use self::column::{MAX_FIELDS, Observed};
pub use self::disorder::Disorder;
use self::disorder::{Meter, time_field};
use crate::read::input::Input;
use crate::read::layout::{BOM, MAX_HEAD};
use crate::{DecodeOptions, Decoder, Field, FieldType, Fields, Format, Output as _, Pushdown, ReadError, Reader, Step};

/// The result of [`infer`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Sample {
    /// Options that read the file. The format is always set, and field names are lower-case SQL identifiers.
    pub options: DecodeOptions,
    /// Guesses and ambiguities that the user should check.
    pub notes: Vec<String>,
    /// The order of the first timestamp field, if it was measured.
    pub disorder: Option<Disorder>,
}

impl Sample {
    /// Declares a field for each column of a format that records types, such as Parquet.
    pub fn of_columns(format: Format, columns: &[(String, FieldType)]) -> Self {
        let mut sample = Self::empty(format);
        let names: Vec<String> = columns.iter().map(|(name, _)| name.clone()).collect();
        for (path, (_, kind)) in table::paths(&names).iter().zip(columns) {
            let name = name::identifier(path, &sample.options.fields);
            sample.declare(name, path, Field::new(*kind), &names);
        }
        sample
    }

    /// Adds the fields of another file of the same source, and widens the types in which the two differ.
    pub fn merge(&mut self, other: Self, other_name: &str) {
        self.disorder = None;
        let without_fields = |options: &DecodeOptions| DecodeOptions { fields: Fields::new(), ..options.clone() };
        if without_fields(&self.options) != without_fields(&other.options) {
            let help = "compare them with a topology made from that file alone";
            return self.notes.push(format!("{other_name} needs other options than the first file; {help}"));
        }
        let mut fields: Vec<(String, Field)> =
            self.options.fields.iter().map(|(name, field)| (name.to_owned(), field.clone())).collect();
        let source = |name: &str, field: &Field| field.path.first().cloned().unwrap_or_else(|| name.to_owned());
        let mut added = Vec::new();
        for (name, field) in other.options.fields.iter() {
            let path = source(name, field);
            match fields.iter_mut().find(|(name, field)| source(name, field) == path) {
                Some((_, known)) if (known.kind, known.unit) == (field.kind, field.unit) => {}
                Some((_, known)) => {
                    (known.kind, known.unit) = (column::widen(known.kind, field.kind), None);
                    known.leading_zeros = known.leading_zeros.filter(|_| known.kind == FieldType::Float);
                }
                None => added.push((path, field.clone())),
            }
        }
        self.options.fields = fields.into_iter().fold(Fields::new(), |all, (name, field)| all.with(name, field));
        for (path, field) in added {
            let name = name::identifier(&path, &self.options.fields);
            self.notes.push(format!("`{name}` is in {other_name}, but not in the first file"));
            self.declare(name, &path, field, &[]);
        }
        let notes: Vec<String> = other.notes.into_iter().filter(|note| !self.notes.contains(note)).collect();
        self.notes.extend(notes);
    }

    fn empty(format: Format) -> Self {
        Self { options: DecodeOptions::new(format, Fields::new()), notes: Vec::new(), disorder: None }
    }

    /// Adds a field. It gets a `path` unless its name alone selects the right column of `header`.
    fn declare(&mut self, name: String, path: &str, mut field: Field, header: &[String]) {
        if name != path && !table::is_same_column(header, &name, path) {
            field.path = vec![path.to_owned()];
        }
        self.options.fields = std::mem::take(&mut self.options.fields).with(name, field);
    }

    /// Declares a field for each column. `header` is empty for JSON.
    fn declare_all(&mut self, mut columns: Vec<Observed>, header: &[String]) {
        if columns.len() > MAX_FIELDS {
            self.notes.push(format!("only the first {MAX_FIELDS} fields are declared"));
            columns.truncate(MAX_FIELDS);
        }
        self.options.null_values = column::take_null_markers(&mut columns, &mut self.notes);
        for column in &columns {
            let name = name::identifier(&column.path, &self.options.fields);
            let field = column.field(&name, &mut self.notes);
            self.declare(name, &column.path, field, header);
        }
    }

    /// Reads the sample with the inferred options, measures its order, and notes the records that they reject.
    fn verify(&mut self, name: &str, head: Vec<u8>, end: bool) -> Result<(), ReadError> {
        let mut decoder = Decoder::new(&self.options, &Pushdown::default())?;
        let (mut reader, mut batch) =
            (Reader::new(io::Cursor::new(head), name, &decoder), RecordBatch::new(decoder.width()));
        while let Step::Chunk(chunk) = reader.next(!end)? {
            decoder.chunk(&chunk, &mut batch);
        }
        self.disorder = time_field(&self.options).map(|field| {
            let mut meter = Meter::new(field);
            batch.rows().for_each(|row| meter.row(row.iter().cloned()));
            Disorder { max_delay: meter.max_delay, is_complete: end }
        });
        if let Some(first) = batch.rejected().first() {
            let (count, all, position, reason) =
                (batch.rejected().len(), batch.records(), &first.position, &first.reason);
            self.notes.push(format!("{count} of {all} sampled records will be rejected; {position}: {reason}"));
        }
        Ok(())
    }
}

/// Infers decoding options from the first 1,000 records or 1 MiB of a file.
///
/// # Errors
/// Fails if the file cannot be read, is empty or is not text.
pub fn infer(path: &Path) -> Result<Sample, ReadError> {
    let name = path.display().to_string();
    infer_stream(File::open(path).map_err(|error| ReadError::Io { name: name.clone(), error })?, &name)
}

/// Like [`infer`], for a stream. An extension in `name` implies the format.
///
/// # Errors
/// Fails if the stream cannot be read, is empty or is not text.
pub fn infer_stream(mut stream: impl Read + Send + 'static, name: &str) -> Result<Sample, ReadError> {
    let unreadable = |error| ReadError::Io { name: name.to_owned(), error };
    let fail = |reason: &str| ReadError::Content { position: name.to_owned(), reason: reason.to_owned() };
    let mut magic = Vec::new();
    stream.by_ref().take(4).read_to_end(&mut magic).map_err(unreadable)?;
    let (is_avro, stream) = (magic == b"Obj\x01", io::Cursor::new(magic).chain(stream));
    if is_avro {
        let mut sample = Sample::empty(Format::Avro);
        for (column, kind) in avro_columns(stream).map_err(unreadable)? {
            let name = name::identifier(&column, &sample.options.fields);
            sample.declare(name, &crate::decode::json::format_path(&[column]), Field::new(kind), &[]);
        }
        return if sample.options.fields.is_empty() {
            Err(fail("the Avro file's schema is not a record"))
        } else {
            Ok(sample)
        };
    }
    let (head, end) = read_head(stream).map_err(unreadable)?;
    let mut sample = Sample::empty(Format::Json);
    let text = decode(head.strip_prefix(BOM).unwrap_or(&head), head.starts_with(BOM), &mut sample)
        .ok_or_else(|| fail("the sample is not text, or is UTF-16 without a byte order mark; save it as UTF-8"))?;
    if text.trim().is_empty() {
        return Err(fail("the sample is empty; use a file with at least one record"));
    }
    let implied = Format::of_path(name.as_ref());
    let Sample { options, notes, .. } = &mut sample;
    let columns = if implied == Some(Format::Csv) { Vec::new() } else { json::columns(&text, end, options, notes) };
    if !columns.is_empty() {
        sample.declare_all(columns, &[]);
    } else if implied == Some(Format::Json) {
        return Err(fail("the first 1 MiB of the sample has no valid JSON object with a field"));
    } else if implied.is_some() || !log::recognize(&text, &mut sample) {
        let Sample { options, notes, .. } = &mut sample;
        match table::columns(&text, end, name.as_ref(), options, notes) {
            Some((columns, header)) => sample.declare_all(columns, &header),
            None => {
                (options.format, options.fields) = (Some(Format::Text), Fields::new().with("line", FieldType::Text));
            }
        }
    }
    if let Err(error) = sample.verify(name, head, end) {
        sample.notes.push(format!("these options do not read the sample yet; {error}"));
    }
    Ok(sample)
}

#[cfg(feature = "avro")]
fn avro_columns(stream: impl Read) -> io::Result<Vec<(String, FieldType)>> {
    crate::schema::Container::new(stream).map(|file| file.columns())
}

#[cfg(not(feature = "avro"))]
fn avro_columns(_: impl Read) -> io::Result<Vec<(String, FieldType)>> {
    Err(io::Error::other("this is an Avro file, which needs a build with the cargo feature `avro`"))
}

/// Returns the start of the decompressed input, and whether that is all of it.
fn read_head(stream: impl Read + Send + 'static) -> io::Result<(Vec<u8>, bool)> {
    let mut input = Input::new(Box::new(stream), None, None, Format::Text);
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

/// Decodes text as UTF-8, or else as Windows-1252. Returns `None` for binary data.
fn decode(bytes: &[u8], has_bom: bool, sample: &mut Sample) -> Option<String> {
    // Fixed-width exports leave a few NULs in text.
    let nuls = memchr::memchr_iter(0, bytes).count();
    if nuls * 50 > bytes.len() || nuls > 0 && str::from_utf8(bytes).is_err_and(|error| error.error_len().is_some()) {
        return None;
    }
    let text = String::from_utf8_lossy(bytes).into_owned();
    let is_utf8 = !str::from_utf8(bytes).is_err_and(|error| error.error_len().is_some());
    // Text in another encoding rarely forms valid UTF-8 sequences, so a majority of them means damaged UTF-8.
    let invalid = text.matches(char::REPLACEMENT_CHARACTER).count();
    if is_utf8 || has_bom || text.chars().filter(|c| !c.is_ascii()).count() > 2 * invalid {
        return Some(text);
    }
    let text = encoding_rs::WINDOWS_1252.decode_without_bom_handling(bytes).0.into_owned();
    let controls = text.chars().filter(|c| c.is_control() && !c.is_whitespace()).count();
    sample.options.encoding = Some("windows-1252".to_owned());
    sample
        .notes
        .push("the text is not UTF-8 and is read as Windows-1252; if letters look wrong, change `encoding`".to_owned());
    (controls * 20 <= bytes.len()).then_some(text)
}
