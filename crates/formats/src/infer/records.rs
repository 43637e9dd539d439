//! Collects the values in a chunk of records.

use std::borrow::Cow;

use squall_types::strip_bom_bytes;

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
}

impl Findings {
    /// Adds the values of a chunk to `columns`.
    pub fn of(chunk: &Chunk, format: Format, mut columns: Columns) -> Self {
        let whole = chunk.records.iter().skip(usize::from(chunk.oversized.is_some()));
        let records = whole.filter(|record| record.defect.is_none());
        let records = records.map(|record| {
            let bytes = strip_bom_bytes(&chunk.data()[record.range.clone()]);
            simdutf8::basic::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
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
        Self { columns }
    }

    /// Returns `true` if the later findings may change an option.
    pub fn merge(&mut self, later: Self) -> bool {
        self.columns.merge(later.columns)
    }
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
