//! Reads a column of byte arrays as its dictionary and an index for each row, so that each entry is converted once.
//!
//! The library exposes the indexes only through Arrow. A data page holds indexes whatever the column's type, so this
//! module reads the pages as an `INT32` column whose dictionary is 0, 1, 2 and so on.

use std::iter::once;
use std::sync::Arc;

use parquet::basic::Encoding;
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type};
use parquet::errors::{ParquetError, Result};
use parquet::file::reader::RowGroupReader;
use parquet::schema::types::{ColumnDescriptor, Type};

/// The dictionary-encoded part of a column chunk.
pub(super) struct Dictionary {
    pub entries: Vec<ByteArray>,
    /// This reader ends at the first page with another encoding. Writers switch when the dictionary grows too large.
    pub indexes: ColumnReaderImpl<Int32Type>,
}

/// Opens a column that is not repeated. Returns `None` if it has no dictionary, or one with more entries than rows.
pub(super) fn open(group: &dyn RowGroupReader, leaf: usize) -> Result<Option<Dictionary>> {
    let chunk = group.metadata().column(leaf);
    if !chunk.encodings().any(has_indexes) {
        return Ok(None);
    }
    let mut pages = group.get_column_page_reader(leaf)?;
    let Some(Page::DictionaryPage { buf, num_values, encoding, is_sorted }) = pages.get_next_page()? else {
        return Ok(None);
    };
    // An entry takes at least four bytes. The check keeps a damaged count from causing a huge allocation.
    if num_values as usize > buf.len() / 4 {
        return Err(ParquetError::EOF("a dictionary has fewer entries than its header states".to_owned()));
    }
    if i64::from(num_values) > chunk.num_values() {
        return Ok(None);
    }
    let entry_page = Page::DataPage {
        buf,
        num_values,
        encoding: Encoding::PLAIN,
        def_level_encoding: Encoding::RLE,
        rep_level_encoding: Encoding::RLE,
        statistics: None,
    };
    let mut entries = Vec::new();
    reader::<ByteArrayType>(0, once(Ok(entry_page)))?.read_records(num_values as usize, None, None, &mut entries)?;

    let buf = (0..num_values).flat_map(u32::to_le_bytes).collect();
    let identity = Page::DictionaryPage { buf, num_values, encoding, is_sorted };
    let index_pages = pages.take_while(|page| page.as_ref().map_or(true, |page| has_indexes(page.encoding())));
    let indexes = reader(chunk.column_descr().max_def_level(), once(Ok(identity)).chain(index_pages))?;
    Ok(Some(Dictionary { entries, indexes }))
}

fn has_indexes(encoding: Encoding) -> bool {
    matches!(encoding, Encoding::PLAIN_DICTIONARY | Encoding::RLE_DICTIONARY)
}

/// Returns a reader that decodes `pages` as values of the type `T`.
fn reader<T: DataType>(
    max_def_level: i16,
    pages: impl Iterator<Item = Result<Page>> + Send + 'static,
) -> Result<ColumnReaderImpl<T>> {
    let kind = Type::primitive_type_builder("dictionary", T::get_physical_type()).build()?;
    let column = ColumnDescriptor::new(Arc::new(kind), max_def_level, 0, "dictionary".into());
    Ok(ColumnReaderImpl::new(Arc::new(column), Box::new(Pages(pages))))
}

/// Passes pages to a column reader. The reader peeks or skips only to skip records, or in a repeated column.
struct Pages<I>(I);

impl<I: Iterator<Item = Result<Page>>> Iterator for Pages<I> {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Result<Page>> {
        self.0.next()
    }
}

impl<I: Iterator<Item = Result<Page>> + Send> PageReader for Pages<I> {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        self.next().transpose()
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        Err(ParquetError::General("dictionary indexes can only be read in order".to_owned()))
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.get_next_page().map(drop)
    }
}
