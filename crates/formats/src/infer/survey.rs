//! Infers fields from any number of records.

use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::thread;

use super::class::{Class, Context};
use super::column::{Choice, Separator, nested_field};
use super::head::Head;
use super::hints::Hints;
use super::notes::{self, Kind, Note};
use super::observed::{Columns, MAX_FIELDS, Observed};
use super::records::Findings;
use super::sample::Sample;
use super::{json, name};
use crate::convert::time;
use crate::decode::folders;
use crate::error::quote;
use crate::{
    Chunk, DecodeOptions, Decoder, Field, FieldType, Fields, Format, FormatError, Pushdown, ReadError, Reader, Step,
    pool,
};

/// The most chunks that are examined at a time.
const MAX_PENDING: usize = 16;
/// The part of each input that the calling thread examines, so that small files start no threads.
const INLINE_BYTES: u64 = 256 << 10;

/// An inference in progress. The start of the first input decides the layout, and all records decide the fields.
#[derive(Clone, Debug)]
pub struct Survey {
    hints: Hints,
    /// The layout. It has fields only if they do not depend on the records.
    base: Sample,
    head: Option<Arc<Head>>,
    pub(super) findings: Findings,
    folders: Columns,
    bytes: u64,
}

impl Survey {
    /// Examines the first 1 MiB of an input. An extension in `name` implies the format.
    ///
    /// # Errors
    /// Fails if a hint is invalid, or the stream cannot be read, is empty or is not text.
    pub fn new(mut stream: impl Read + Send + 'static, name: &str, hints: &Hints) -> Result<Self, ReadError> {
        let unreadable = |error| ReadError::Io { name: name.to_owned(), error };
        let mut magic = Vec::new();
        stream.by_ref().take(4).read_to_end(&mut magic).map_err(unreadable)?;

        let is_avro = magic == b"Obj\x01";
        let stream = Cursor::new(magic).chain(stream);
        if is_avro {
            return Ok(Self::of_schema(Sample::of_avro(stream).map_err(unreadable)?, hints));
        }
        Self::of_head(Head::read(stream, name, hints)?, hints)
    }

    /// Starts from the fields of a format that records types.
    pub fn of_schema(base: Sample, hints: &Hints) -> Self {
        let findings = Findings::new(Columns::new(hints));
        Self { hints: hints.clone(), base, head: None, findings, folders: Columns::default(), bytes: 0 }
    }

    pub(super) fn of_head(head: Head, hints: &Hints) -> Result<Self, ReadError> {
        if let Some(Err(cause)) = hints.date_format.as_deref().map(time::check_format) {
            let message = format!("invalid `date_format`: {cause}; write a whole date, such as \"%d/%m/%Y\"");
            return Err(FormatError::new("date_format", message).into());
        }

        let (base, paths) = head.layout(hints)?;
        let mut survey = Self::of_schema(base, hints);
        for path in paths {
            survey.findings.columns.index(&path);
        }

        if survey.needs_records() {
            let mut reader = head.reader(&survey.framing())?;
            // `sample` reports a failure as a note.
            while let Ok(Step::Chunk(chunk)) = reader.next(!head.is_whole) {
                survey.findings.merge(survey.job(chunk)());
            }
        }
        survey.ignore(&hints.unused);
        survey.head = Some(Arc::new(head));
        Ok(survey)
    }

    /// Stops examining the values of the fields with these [headings](Sample::heading).
    pub fn ignore(&mut self, headings: &BTreeSet<String>) {
        for column in &mut self.findings.columns.all {
            // The decimal separator depends on all columns of such a file.
            let has_semicolons = column.number(|it| it.context == Context::SemicolonCell).is_some();
            column.is_ignored |= headings.contains(&column.path) && !has_semicolons;
            column.is_settled |= column.is_ignored;
        }
    }

    /// Returns `false` if a schema or a pattern fixes the fields.
    pub fn needs_records(&self) -> bool {
        self.base.options.fields.is_empty()
    }

    /// Returns `true` if the fields come from a schema in the input.
    pub fn has_schema(&self) -> bool {
        self.head.is_none()
    }

    /// Returns `true` if the input has had no values so far.
    pub fn is_empty(&self) -> bool {
        self.needs_records() && self.findings.columns.all.iter().all(|column| column.examples.is_empty())
    }

    /// Returns `true` if [`new`](Self::new) has seen all that matters of its input.
    pub fn covers_first_input(&self) -> bool {
        !self.needs_records() || self.head.as_ref().is_some_and(|head| head.is_whole)
    }

    /// Returns the bytes that [`read`](Self::read) has examined, after decompression.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds the schema of another file.
    pub fn merge_schema(&mut self, other: Self, other_name: &str) {
        self.base.merge(other.base, other_name);
    }

    /// Adds a field for each folder such as `year=2026` in the path of a file.
    pub fn add_folders(&mut self, path: &str) {
        for (key, value) in folders::pairs(path).filter(|_| self.base.options.format != Some(Format::Text)) {
            // Months, days and hours are padded so that they sort, and are not codes.
            let is_padded = matches!(value.as_bytes(), [b'0', b'0'..=b'9']);
            self.folders.add(key, &value[usize::from(is_padded)..], Context::Cell);
        }
    }

    /// Examines an input from its start, on all cores. `proceed` gets [`bytes`](Self::bytes) before each chunk.
    /// Returns `false` if it stops the reading.
    ///
    /// # Errors
    /// Fails if the input cannot be read with the layout of the first.
    pub fn read(
        &mut self,
        stream: impl Read + Send + 'static,
        name: &str,
        proceed: &dyn Fn(u64) -> bool,
    ) -> Result<bool, ReadError> {
        let known = self.findings.columns.all.len();
        let outcome = self.read_chunks(self.reader(stream, name)?, name, proceed);

        if name != self.name() {
            let added = self.findings.columns.all[known..].iter().map(|it| name::identifier(&it.path, &Fields::new()));
            self.base.notes.extend(added.map(|field| format!("`{field}` is in {name}, but not in the first file")));
        }
        outcome
    }

    fn read_chunks(
        &mut self,
        mut reader: Reader,
        name: &str,
        proceed: &dyn Fn(u64) -> bool,
    ) -> Result<bool, ReadError> {
        let start = self.bytes;
        let mut is_whole = true;
        let mut next_chunk = |bytes: &mut u64| -> Result<Option<Chunk>, ReadError> {
            let Step::Chunk(chunk) = reader.next(false)? else { return Ok(None) };
            is_whole = proceed(*bytes);
            *bytes = start + chunk.end().offset;
            Ok(is_whole.then_some(chunk))
        };

        while self.bytes - start < INLINE_BYTES {
            let Some(chunk) = next_chunk(&mut self.bytes)? else { return Ok(is_whole) };
            self.findings.merge(self.job(chunk)());
        }

        let waiting = thread::current();
        let queue = pool::ordered(usize::MAX / 2, move || waiting.unpark());
        let (jobs, results) = queue.map_err(|error: io::Error| ReadError::Io { name: name.to_owned(), error })?;
        let next = || loop {
            match results.try_next() {
                Some(findings) => break findings,
                None => thread::park(),
            }
        };

        let mut pending = 0;
        let outcome = loop {
            let chunk = match next_chunk(&mut self.bytes) {
                Ok(Some(chunk)) => chunk,
                other => break other.map(|_| is_whole),
            };
            if pending == MAX_PENDING {
                self.findings.merge(next());
                pending -= 1;
            }
            jobs.submit(0, self.job(chunk));
            pending += 1;
        };

        (0..pending).for_each(|_| _ = self.findings.merge(next()));
        outcome
    }

    /// Examines a stream as it arrives, and calls `report` whenever the result may have changed.
    ///
    /// # Errors
    /// Fails as [`read`](Self::read) does.
    pub fn watch(
        &mut self,
        stream: impl Read + Send + 'static,
        mut report: impl FnMut(Sample),
    ) -> Result<(), ReadError> {
        let mut reader = self.reader(stream, self.name())?;

        while let Step::Chunk(chunk) = reader.next(false)? {
            if self.findings.merge(self.job(chunk)()) {
                report(self.declare()?);
            }
        }
        Ok(())
    }

    fn name(&self) -> &str {
        self.head.as_ref().map_or("the input", |head| &head.name)
    }

    /// Returns options with which a reader finds the header and the records.
    fn framing(&self) -> DecodeOptions {
        let mut fields = Fields::new();
        for column in self.findings.columns.all.iter().filter(|_| self.base.options.format == Some(Format::Csv)) {
            fields = fields.with(&column.path, Field::new(FieldType::Text).optional());
        }
        if fields.is_empty() {
            fields = fields.with("any", FieldType::Text);
        }
        DecodeOptions { fields, ..self.base.options.clone() }
    }

    fn reader(&self, stream: impl Read + Send + 'static, name: &str) -> Result<Reader, ReadError> {
        Ok(Reader::new(stream, name, &Decoder::new(&self.framing(), &Pushdown::default())?))
    }

    fn job(&self, chunk: Chunk) -> impl FnOnce() -> Findings + use<> {
        let format = self.base.options.format.unwrap_or_default();
        let columns = self.findings.columns.blank();
        move || Findings::of(&chunk, format, columns)
    }

    /// Returns the options that read the records so far.
    ///
    /// # Errors
    /// Fails if the hints name an unknown column.
    pub fn sample(&self) -> Result<Sample, ReadError> {
        let mut sample = self.declare()?;
        sample.is_complete = self.covers_first_input();

        if let Some(Err(error)) = self.head.as_ref().map(|head| head.verify(&mut sample)) {
            sample.notes.push(format!("these options do not read the sample yet; {error}"));
        }
        Ok(sample)
    }

    pub(super) fn declare(&self) -> Result<Sample, ReadError> {
        let fail = |reason: String| ReadError::Content { position: self.name().to_owned(), reason };
        let mut sample = self.base.clone();

        if self.needs_records() {
            self.declare_columns(&mut sample);
        } else {
            sample.apply(&self.hints);
        }
        self.declare_folders(&mut sample);

        for (key, kind) in &self.hints.types {
            if sample.options.fields.iter().any(|(name, _)| name == key || sample.heading(name) == key) {
                continue;
            }
            if !self.needs_records() || sample.options.format == Some(Format::Csv) {
                let names = Vec::from_iter(sample.options.fields.iter().map(|(name, _)| name)).join(", ");
                return Err(fail(format!("`types` names the unknown column {}; the columns are {names}", quote(key))));
            }
            // A stream may get the key later.
            sample.declare(name::identifier(key, &sample.options.fields), key, Field::new(*kind), &[]);
        }

        self.offer_alternatives(&mut sample);
        Ok(sample)
    }

    fn offer_alternatives(&self, sample: &mut Sample) {
        if self.has_schema() {
            for column in sample.options.fields.columns() {
                let path = sample.heading(&column.name).to_owned();
                sample.offer_members(&path, column.data_type, json::FLATTENED_DEPTH - 1);
            }
        } else if sample.options.format == Some(Format::Json) {
            for (path, structure) in json::parents(&self.findings.columns) {
                if sample.offer(&path, self.with_options(nested_field(&structure))) {
                    sample.judge_members(&path, &[], &structure);
                    sample.add_notes(&path, notes::about_members(&path.escape_debug().to_string(), &structure));
                }
            }
        }
    }

    /// Makes a nested field convert its members if the user has set an option that applies to them.
    fn with_options(&self, field: Field) -> Field {
        let options = &self.hints.options;
        Field { verbatim: field.verbatim && options.timezone.is_none() && options.null_values.is_empty(), ..field }
    }

    fn declare_columns(&self, sample: &mut Sample) {
        let mut columns = self.findings.columns.all.clone();
        if sample.options.format == Some(Format::Json) {
            json::resolve_parents(&mut columns);
        }
        if let Some(path) = self.findings.columns.overflow.as_deref().map(quote) {
            let note = format!(
                "only the first {MAX_FIELDS} fields are declared, so `*` leaves out {path} and all later ones; \
                 to read one, name it in a query, or add it to `fields`"
            );
            sample.notes.push(note.clone());
            sample.omission = Some(note);
        }

        let given = sample.options.decimal_separator.map(Separator::Given);
        let separator = given.unwrap_or_else(|| Separator::guess(&columns, &mut sample.notes));
        if separator == Separator::Comma {
            sample.options.decimal_separator = Some(',');
        }

        let paths = Vec::from_iter(columns.iter().map(|column| column.path.clone()));
        let header = if sample.options.format == Some(Format::Csv) { &paths[..] } else { &[] };

        // The columns that a query asks for must not change the names of the others.
        let regular = columns.iter().take_while(|column| !column.is_extra).count();
        let mut names = name::identifiers(&paths[..regular]);
        for path in &paths[regular..] {
            names.push(name::identifier_among(path, &names));
        }

        for (column, name) in columns.iter().zip(&names) {
            let (field, notes) = self.field(column, name, separator);
            let is_grouped = column.number(|it| it.has_comma).is_some()
                && column.number(|it| it.comma.is_none()).is_some()
                && column.has_only(|class| !matches!(class, Class::Number(it) if it.point.is_none()));
            if is_grouped && field.kind != FieldType::Text {
                sample.options.decimal_separator.get_or_insert('.');
            }

            self.judge_order(sample, column, name, field.kind);
            if column.is_extra && self.hints.type_of(name, &column.path).is_none() {
                sample.offer_as(name.clone(), &column.path, field);
            } else {
                sample.declare(name.clone(), &column.path, field, header);
            }
            sample.add_notes(&column.path, notes);
        }
        sample.note_similar_names(&names, &paths);
    }

    fn declare_folders(&self, sample: &mut Sample) {
        for column in &self.folders.all {
            let name = name::identifier(&column.path, &Fields::new());
            if sample.options.fields.iter().any(|(known, _)| known == name) {
                continue;
            }

            let separator = Separator::Given(sample.options.decimal_separator.unwrap_or('.'));
            let (field, notes) = self.field(column, &name, separator);
            self.judge_order(sample, column, &name, field.kind);
            let field = Field { folder: Some(column.path.clone()), leading_zeros: None, ..field };
            sample.declare(name, &column.path, field, &[]);
            sample.add_notes(&column.path, notes);
        }
    }

    /// Records whether the order of a column's text misleads, unless the user has chosen its type.
    fn judge_order(&self, sample: &mut Sample, column: &Observed, name: &str, kind: FieldType) {
        match kind {
            _ if self.hints.type_of(name, &column.path).is_some() => {}
            FieldType::Text => sample.judge_text(&column.path, &[], &column.digits),
            FieldType::Nested(_) => sample.judge_members(&column.path, &[], &column.structure),
            _ => {}
        }
    }

    fn field(&self, column: &Observed, name: &str, separator: Separator) -> (Field, Vec<Note>) {
        let mut notes = Vec::new();
        let date_format = self.hints.date_format.as_deref();
        let choice = Choice { column, name, separator, date_format, notes: &mut notes };

        let mut field = choice.field(self.hints.type_of(name, &column.path));
        if let Some(input) = &column.absent_from {
            field = field.optional();
            // `read` notes the columns that the first input lacks.
            if **input != *self.name() {
                notes.push(Note::new(Kind::Guess, format!("`{name}` is not in {input}, so it is null there")));
            }
        }
        (self.with_options(field), notes)
    }
}
