//! Finds the encoding, the format and the layout of an input from its first bytes.

use std::borrow::Cow;
use std::io::{Cursor, Read};

use squall::RecordBatch;
use squall_types::strip_bom_bytes;

use super::disorder::{Disorder, Meter, time_field};
use super::hints::Hints;
use super::sample::Sample;
use super::{json, log, table};
use crate::decode::plan;
use crate::read::input::Input;
use crate::read::layout::{self, MAX_HEAD};
use crate::read::scan::{Framing, Scanner};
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

        let bytes = strip_bom_bytes(&self.bytes);
        // Fixed-width exports leave a few NULs in text.
        if memchr::memchr_iter(0, bytes).count() * 50 > bytes.len() {
            return Err(fail(
                "the sample is not text, or is UTF-16 without a byte order mark; save it as UTF-8, or set `encoding`",
            ));
        }

        // The decoder rejects each record that is not UTF-8, so the replacement characters reach no row.
        let text = String::from_utf8_lossy(bytes);
        if text.trim().is_empty() {
            return Err(fail("the sample is empty; use a file with at least one record"));
        }

        let implied = hints.options.format.or(Format::of_path(self.name.as_ref()).filter(|_| !self.has_messages));
        let may_be_json = !matches!(implied, Some(Format::Csv | Format::Text));
        let document = &text[layout::comments(text.as_bytes()).len()..];
        if may_be_json && layout::has_preamble(document.as_bytes()) == Some(true) {
            return Err(fail(layout::PREAMBLE));
        }
        if may_be_json && json::recognize(document, self.is_whole, !self.has_messages, &mut sample) {
            return Ok((sample, Vec::new()));
        }
        if implied == Some(Format::Json) {
            return Err(fail("the first 1 MiB of the sample has no valid JSON object with a field; check `records`"));
        }
        if implied.is_none() && log::recognize(&text, &mut sample) {
            return Ok((sample, Vec::new()));
        }

        if implied != Some(Format::Text) {
            let mut lines = Scanner::new(Framing::Lines, 0, 1);
            let skipped = hints.options.skip_rows.unwrap_or(0);
            if !(0..skipped).all(|_| lines.next(text.as_bytes(), true).is_some())
                || text[lines.start..].trim().is_empty()
            {
                return Err(fail("the sample has no rows after those that `skip_rows` skips; lower it"));
            }

            let path = self.name.as_ref();
            let input =
                table::Text { text: &text[lines.start..], line: lines.start_line, end: self.is_whole, path, hints };
            if let Some(names) = input.layout(implied.is_some(), &mut sample.options, &mut sample.notes)? {
                let is_replaced = matches!(text, Cow::Owned(_));
                if is_replaced && names.iter().any(|name| name.contains(char::REPLACEMENT_CHARACTER)) {
                    return Err(fail(
                        "the header is not valid UTF-8; save the file as UTF-8, or set `encoding`, such as \"windows-1252\"",
                    ));
                }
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
