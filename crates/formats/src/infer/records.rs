//! Collects the values in a chunk of records.

use std::borrow::Cow;
use std::sync::Arc;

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
    /// The name and the header of the first CSV input.
    first: Option<(Arc<str>, Arc<Header>)>,
}

impl Findings {
    pub fn new(columns: Columns) -> Self {
        Self { columns, first: None }
    }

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
        Self { columns, first: chunk.header.clone().map(|header| (chunk.name.clone(), header)) }
    }

    /// Returns `true` if the later findings may change an option.
    pub fn merge(&mut self, later: Self) -> bool {
        let mut is_changed = self.columns.merge(later.columns);
        let Some(other) = later.first else { return is_changed };

        let first = self.first.get_or_insert_with(|| other.clone()).clone();
        if first.1.names != other.1.names {
            is_changed |= self.mark_absent(&first.0, &first.1);
            is_changed |= self.mark_absent(&other.0, &other.1);
        }
        is_changed
    }

    /// Records the columns that the header of `input` lacks. Returns `true` if that is new for any.
    fn mark_absent(&mut self, input: &Arc<str>, header: &Header) -> bool {
        let paths = Vec::from_iter(self.columns.all.iter().map(|column| vec![column.path.clone()]));
        let found = Header::new(header.dialect, "", &header.names, &paths).columns;

        let mut is_changed = false;
        for (column, cells) in self.columns.all.iter_mut().zip(found) {
            if cells.is_empty() && column.absent_from.is_none() {
                column.absent_from = Some(input.clone());
                is_changed = true;
            }
        }
        is_changed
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
