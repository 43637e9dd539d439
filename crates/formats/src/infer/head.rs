//! Finds the encoding, the format and the layout of an input from its first bytes.

use std::io::{Cursor, Read};

use squall::RecordBatch;

use super::disorder::{Disorder, Meter, time_field};
use super::hints::Hints;
use super::sample::Sample;
use super::{json, log, table};
use crate::decode::plan;
use crate::read::input::Input;
use crate::read::layout::{BOM, MAX_HEAD};
use crate::{DecodeOptions, Decoder, FieldType, Fields, Format, Output as _, Pushdown, ReadError, Reader, Step};

/// The start of a decompressed input.
#[derive(Debug)]
pub(super) struct Head {
    pub name: String,
    bytes: Vec<u8>,
    pub is_whole: bool,
    /// Whether the bytes have been converted from an encoding that the user has set.
    is_converted: bool,
    /// Whether each line is a message, which is never split into several records.
    has_messages: bool,
}

impl Head {
    pub fn read(stream: impl Read + Send + 'static, name: &str, hints: &Hints) -> Result<Self, ReadError> {
        let encoding = hints.options.encoding.as_deref().map(plan::encoding).transpose()?;
        let mut input = Input::new(Box::new(stream), None, encoding, Format::Text);

        let mut bytes = vec![0; MAX_HEAD];
        let mut length = 0;
        while length < MAX_HEAD {
            match input.read(&mut bytes[length..], false) {
                Ok(0) => break,
                Ok(count) => length += count,
                Err(error) => return Err(ReadError::Io { name: name.to_owned(), error }),
            }
        }
        bytes.truncate(length);

        let is_converted = encoding.is_some();
        Ok(Self { name: name.to_owned(), bytes, is_whole: length < MAX_HEAD, is_converted, has_messages: false })
    }

    pub fn of_messages(lines: Vec<u8>, name: &str) -> Self {
        Self { name: name.to_owned(), bytes: lines, is_whole: true, is_converted: false, has_messages: true }
    }

    /// Returns the options, and the paths of the columns if the input is CSV.
    pub fn layout(&self, hints: &Hints) -> Result<(Sample, Vec<String>), ReadError> {
        let fail = |reason: &str| ReadError::Content { position: self.name.clone(), reason: reason.to_owned() };
        let mut sample = Sample::empty(Format::Json);
        sample.options = DecodeOptions { format: Some(Format::Json), fields: Fields::new(), ..hints.options.clone() };

        let is_known = hints.options.encoding.is_some() || self.bytes.starts_with(BOM);
        let text = decode(self.bytes.strip_prefix(BOM).unwrap_or(&self.bytes), is_known, &mut sample).ok_or_else(|| {
            fail("the sample is not text, or is UTF-16 without a byte order mark; save it as UTF-8, or set `encoding`")
        })?;
        if text.trim().is_empty() {
            return Err(fail("the sample is empty; use a file with at least one record"));
        }

        let implied = hints.options.format.or(Format::of_path(self.name.as_ref()).filter(|_| !self.has_messages));
        let may_be_json = !matches!(implied, Some(Format::Csv | Format::Text));
        if may_be_json && json::recognize(&text, self.is_whole, !self.has_messages, &mut sample) {
            return Ok((sample, Vec::new()));
        }
        if implied == Some(Format::Json) {
            return Err(fail("the first 1 MiB of the sample has no valid JSON object with a field; check `records`"));
        }
        if implied.is_none() && log::recognize(&text, &mut sample) {
            return Ok((sample, Vec::new()));
        }

        if implied != Some(Format::Text) {
            let input = table::Text { text: &text, end: self.is_whole, path: self.name.as_ref(), hints };
            if let Some(names) = input.layout(implied.is_some(), &mut sample.options, &mut sample.notes)? {
                return Ok((sample, table::paths(&names)));
            }
        }
        sample.options.format = Some(Format::Text);
        sample.options.fields = Fields::new().with("line", FieldType::Text);
        Ok((sample, Vec::new()))
    }

    fn decoder(&self, options: &DecodeOptions) -> Result<Decoder, ReadError> {
        let encoding = options.encoding.clone().filter(|_| !self.is_converted);
        Ok(Decoder::new(&DecodeOptions { encoding, ..options.clone() }, &Pushdown::default())?)
    }

    pub fn reader(&self, options: &DecodeOptions) -> Result<Reader, ReadError> {
        Ok(Reader::new(Cursor::new(self.bytes.clone()), &self.name, &self.decoder(options)?))
    }

    /// Reads the head with the inferred options, measures its order, and notes the records that they reject.
    pub fn verify(&self, sample: &mut Sample) -> Result<(), ReadError> {
        let mut decoder = self.decoder(&sample.options)?;
        let mut reader = Reader::new(Cursor::new(self.bytes.clone()), &self.name, &decoder);
        let mut batch = RecordBatch::new(decoder.width());
        while let Step::Chunk(chunk) = reader.next(!self.is_whole)? {
            decoder.chunk(&chunk, &mut batch);
        }

        sample.disorder = time_field(&sample.options).map(|field| {
            let mut meter = Meter::new(field);
            batch.rows().for_each(|row| meter.row(row.iter().cloned()));
            Disorder { max_delay: meter.max_delay, is_complete: self.is_whole }
        });
        if let Some(first) = batch.rejected().first() {
            let share = format!("{} of {}", batch.rejected().len(), batch.records());
            sample
                .notes
                .push(format!("{share} sampled records will be rejected; {}: {}", first.position, first.reason));
        }
        Ok(())
    }
}

pub(super) fn assume_windows_1252(sample: &mut Sample) {
    let note = "the text is not UTF-8 and is read as Windows-1252; if letters look wrong, change `encoding`";
    sample.options.encoding = Some("windows-1252".to_owned());
    sample.notes.push(note.to_owned());
}

/// Decodes text as UTF-8, or else as Windows-1252. Returns `None` for binary data.
fn decode(bytes: &[u8], is_known: bool, sample: &mut Sample) -> Option<String> {
    // Fixed-width exports leave a few NULs in text.
    let nuls = memchr::memchr_iter(0, bytes).count();
    if nuls * 50 > bytes.len() || nuls > 0 && str::from_utf8(bytes).is_err_and(|error| error.error_len().is_some()) {
        return None;
    }
    let text = String::from_utf8_lossy(bytes).into_owned();
    let is_utf8 = !str::from_utf8(bytes).is_err_and(|error| error.error_len().is_some());
    // Text in another encoding rarely forms valid UTF-8 sequences, so a majority of them means damaged UTF-8.
    let invalid = text.matches(char::REPLACEMENT_CHARACTER).count();
    if is_utf8 || is_known || text.chars().filter(|c| !c.is_ascii()).count() > 2 * invalid {
        return Some(text);
    }
    let text = encoding_rs::WINDOWS_1252.decode_without_bom_handling(bytes).0.into_owned();
    let controls = text.chars().filter(|c| c.is_control() && !c.is_whitespace()).count();
    assume_windows_1252(sample);
    (controls * 20 <= bytes.len()).then_some(text)
}
