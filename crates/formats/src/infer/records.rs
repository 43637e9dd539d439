//! Collects the values in a chunk of records.

use std::borrow::Cow;

use super::class::Context;
use super::json::Walker;
use super::observed::Columns;
use super::{log, table};
use crate::decode::csv::{Header, fold};
use crate::dialect::Splitter;
use crate::{Chunk, Format};

/// The findings in some records.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    pub columns: Columns,
    /// Whether a record is UTF-8 with characters beyond ASCII.
    pub has_utf8: bool,
    pub has_invalid_utf8: bool,
}

impl Findings {
    /// Adds the values of a chunk to `columns`. `is_transcoded` is set if the input is assumed to be Windows-1252.
    pub fn of(chunk: &Chunk, format: Format, mut columns: Columns, is_transcoded: bool) -> Self {
        let text = simdutf8::basic::from_utf8(chunk.data()).ok();
        let mut has_utf8 = text.is_some_and(|text| !text.is_ascii() && (!is_transcoded || was_utf8(text)));
        let mut has_invalid_utf8 = false;

        let whole = chunk.records.iter().skip(usize::from(chunk.oversized.is_some()));
        let records = whole.filter(|record| record.defect.is_none()).map(|record| {
            if let Some(line) = text.and_then(|text| text.get(record.range.clone())) {
                return Cow::Borrowed(line.trim_start_matches('\u{feff}'));
            }
            let line = String::from_utf8_lossy(&chunk.data()[record.range.clone()]);
            match &line {
                Cow::Borrowed(line) => has_utf8 |= !line.is_ascii(),
                Cow::Owned(_) => has_invalid_utf8 = true,
            }
            line
        });

        match (format, &chunk.header) {
            (Format::Csv, Some(header)) => observe_rows(records, header, &mut columns),
            (Format::Json, _) => {
                let mut walker = Walker::default();
                records.for_each(|record| walker.observe(&record, &mut columns));
            }
            (Format::Regex, _) => records.for_each(|line| log::observe(&line, &mut columns)),
            _ => {}
        }
        Self { columns, has_utf8, has_invalid_utf8 }
    }

    /// Returns `true` if the later findings may change an option.
    pub fn merge(&mut self, later: Self) -> bool {
        let encodings = [self.has_utf8, self.has_invalid_utf8];
        self.has_utf8 |= later.has_utf8;
        self.has_invalid_utf8 |= later.has_invalid_utf8;

        self.columns.merge(later.columns) || encodings != [self.has_utf8, self.has_invalid_utf8]
    }
}

/// Returns `true` if text that was decoded as Windows-1252 is also valid as UTF-8.
fn was_utf8(text: &str) -> bool {
    let (bytes, _, is_lossy) = encoding_rs::WINDOWS_1252.encode(text);
    !is_lossy && str::from_utf8(&bytes).is_ok()
}

fn observe_rows<'a>(records: impl Iterator<Item = Cow<'a, str>>, header: &Header, columns: &mut Columns) {
    let context = Context::of_cells(header.dialect.delimiter);
    let paths = table::paths(&header.names);

    let mut open = Vec::new();
    let mut unnamed = Vec::new();
    for (cell, path) in paths.iter().enumerate() {
        // Another file may spell a name differently, which the decoder accepts.
        let respelled = || columns.all.iter().position(|it| !paths.contains(&it.path) && fold(&it.path) == fold(path));
        match columns.find(path).or_else(respelled) {
            Some(index) if columns.all[index].is_settled => {}
            Some(index) => open.push((cell, index)),
            None if cell >= header.width => unnamed.push(cell),
            None => open.extend(columns.index(path).map(|index| (cell, index))),
        }
    }
    if open.is_empty() && unnamed.is_empty() {
        // The iterator also checks the encoding.
        return records.for_each(drop);
    }

    let mut splitter = Splitter::default();
    for record in records.filter(|record| *record != header.line) {
        let Ok(cells) = splitter.split(&record, header.dialect) else { continue };
        if header.check(&cells).is_err() {
            continue;
        }

        open.iter().for_each(|&(cell, index)| columns.all[index].add(cells.get(cell), context));
        for &cell in unnamed.iter().filter(|cell| !cells.get(**cell).trim().is_empty()) {
            columns.add(&paths[cell], cells.get(cell), context);
        }
    }
}
