//! One result or source in one checkpoint, and scans of its rows.

use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use squall_component::checkpoint::format::{ResultEntry, ResultRuns};
use squall_engine::groups::KeyGroups;
use squall_engine::hash::key_hash;
use squall_sql::NominalType;
use squall_state::{ReadOnlyMap, Run, Segment};
use squall_types::result::{DROPPED_TABLE, FORMAT, Header, Layout, ROWS_TABLE};
use squall_types::{KeyGroup, Timestamp, Value};
use tokio::sync::OnceCell;

use crate::error::{Error, Kind, Result};

/// The most entries that one step of a scan examines, so that it ends soon even if it finds no row.
const STEP_ENTRIES: usize = 8_192;

/// The place of a source's segment in the server's cache. It is empty until the segment is downloaded.
pub(crate) type SegmentSlot = Arc<OnceCell<Arc<Segment>>>;

/// The rows of a result or a source. They never change.
pub(crate) struct Table {
    pub entry: ResultEntry,
    pub layout: Layout,
    /// The nominal type of each column.
    pub nominal: Vec<NominalType>,
    pub bytes: u64,
    /// Empty for a source.
    pub runs: ResultRuns,
    pub rows: StoredRows,
    dropped: OnceLock<Result<u64>>,
    /// The cache counts the segments of a source for as long as a table holds their slots.
    _slots: Vec<SegmentSlot>,
}

/// The way in which a bolt stores rows.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum RowFormat {
    /// Entries of a map, each with a [`Header`] and the values.
    Result,
    /// A value for each key, with the row's values, its number of copies and its invalid columns.
    Source,
}

impl RowFormat {
    /// Returns the header of an entry, and the bytes that begin with its encoded values.
    #[inline]
    pub fn decode(self, value: &[u8]) -> Result<(Header, &[u8])> {
        match self {
            Self::Result => decode(value).ok_or_else(damaged),
            Self::Source => decode_source_row(value).ok_or_else(damaged),
        }
    }
}

/// The map that has the rows of a table.
pub(crate) struct StoredRows {
    pub map: ReadOnlyMap,
    pub key_groups: u16,
    pub format: RowFormat,
}

impl StoredRows {
    /// Opens the rows in the runs of a bolt's tasks.
    pub fn open(format: RowFormat, tasks: Vec<Vec<Run>>, key_groups: u16) -> Self {
        let map = match format {
            RowFormat::Result => ReadOnlyMap::new(ROWS_TABLE, tasks),
            RowFormat::Source => ReadOnlyMap::of_values(ROWS_TABLE, tasks),
        };
        Self { map, key_groups, format }
    }

    /// Returns the group of a key, and the key as the bolt stores it.
    pub fn locate<'a>(&self, key: &'a [Value]) -> (KeyGroup, &'a [Value]) {
        let key = if key.is_empty() { const { &[Value::Null] } } else { key };
        let positions = Vec::from_iter(0..key.len() as u16);
        (KeyGroups::new(self.key_groups, 1).group_of(key_hash(key, &positions)), key)
    }
}

/// Returns the layout of a result, if this release can read it.
pub(crate) fn layout_of(entry: &ResultEntry) -> Result<Layout> {
    let is_valid = |layout: &Layout| {
        let mut positions = layout.key.iter().chain(&layout.order).chain(&layout.identity);
        layout.format == FORMAT && positions.all(|position| *position < layout.columns.len())
    };

    serde_json::from_value(entry.layout.clone()).ok().filter(is_valid).ok_or_else(|| {
        let cause = format!("the result `{}` was written by a newer release than this server's", entry.name);
        Error::new(Kind::UnknownFormat, cause, "upgrade the masters")
    })
}

#[cold]
fn damaged() -> Error {
    Error::failed("a stored row is damaged")
}

/// Decodes the start of a stored value, which follows the tag of the compact format. Also returns the rest.
fn decode<T: serde::de::DeserializeOwned>(value: &[u8]) -> Option<(T, &[u8])> {
    postcard::take_from_bytes(value.strip_prefix(&[0])?).ok()
}

/// Decodes the entry of a source. One whose row the source has not emitted counts as removed.
fn decode_source_row(value: &[u8]) -> Option<(Header, &[u8])> {
    let row = value.strip_prefix(&[0])?;
    let (width, mut rest) = postcard::take_from_bytes::<usize>(row).ok()?;
    for _ in 0..width {
        rest = postcard::take_from_bytes::<Skipped<'_>>(rest).ok()?.1;
    }

    let (copies, invalid_columns) = postcard::from_bytes::<(i64, usize)>(rest).ok()?;
    Some((Header { stamp: 0, is_removed: copies <= 0 || invalid_columns > 0, written_ms: 0 }, row))
}

/// An encoded [`Value`] that is skipped. Its text is neither checked nor copied.
#[derive(Deserialize)]
#[expect(dead_code, reason = "the fields only tell the decoder how much to skip")]
enum Skipped<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Str(&'a [u8]),
    Bytes(&'a [u8]),
    Timestamp(Timestamp),
    List(Vec<Self>),
    Map(Vec<(&'a [u8], Self)>),
}

/// Decodes the values of a row for which `used` is set. It can be shorter than the row.
#[inline]
pub(crate) fn decode_columns(encoded: &[u8], used: &[bool], row: &mut [Value]) -> Result<()> {
    fn take<'a, T: Deserialize<'a>>(encoded: &mut &'a [u8]) -> Option<T> {
        let (value, rest) = postcard::take_from_bytes(encoded).ok()?;
        *encoded = rest;
        Some(value)
    }

    let mut rest = encoded;
    take(&mut rest).filter(|width: &usize| *width == row.len()).ok_or_else(damaged)?;
    for (is_used, value) in used.iter().zip(row) {
        if *is_used {
            *value = take(&mut rest).ok_or_else(damaged)?;
        } else {
            take::<Skipped<'_>>(&mut rest).ok_or_else(damaged)?;
        }
    }
    Ok(())
}

/// Decodes the values that a scan has returned, or several such rows one after another.
pub(crate) fn take_row(encoded: &mut &[u8]) -> Result<Vec<Value>> {
    let (row, rest) = postcard::take_from_bytes(encoded).map_err(|_| damaged())?;
    *encoded = rest;
    Ok(row)
}

impl Table {
    pub fn new(entry: ResultEntry, layout: Layout, runs: ResultRuns, key_groups: u16, bytes: u64) -> Self {
        let nominal = NominalType::load(&entry.layout, layout.columns.len());
        let rows = StoredRows { map: runs.map_after(ROWS_TABLE, 0), key_groups, format: RowFormat::Result };
        Self { entry, layout, nominal, bytes, runs, rows, dropped: OnceLock::new(), _slots: Vec::new() }
    }

    /// Creates a table that describes a source, and has no rows.
    pub fn outline(entry: ResultEntry, layout: Layout, key_groups: u16, bytes: u64) -> Self {
        Self::new(entry, layout, ResultRuns::default(), key_groups, bytes)
    }

    /// Returns a copy of a source's outline that has the rows in the runs of these tasks.
    pub fn with_source_rows(&self, tasks: Vec<Vec<Run>>, slots: Vec<SegmentSlot>) -> Self {
        let key_groups = self.rows.key_groups;
        Self {
            rows: StoredRows::open(RowFormat::Source, tasks, key_groups),
            _slots: slots,
            ..Self::outline(self.entry.clone(), self.layout.clone(), key_groups, self.bytes)
        }
    }

    /// Returns the latest checkpoint with a removal that the table no longer knows, or 0. It may read files.
    pub fn forgotten_until(&self) -> Result<u64> {
        let read = || {
            let map = self.runs.map_after(DROPPED_TABLE, 0);
            let mut highest = Some(0);

            for group in 0..self.rows.key_groups {
                let mut visit = |_: &[u8], value: &[u8]| {
                    highest = highest.zip(decode::<u64>(value)).map(|(known, (stamp, _))| known.max(stamp));
                    false
                };
                map.scan_key(KeyGroup::new(group), &[], &[], &mut visit).map_err(Error::failed)?;
            }
            highest.ok_or_else(damaged)
        };
        self.dropped.get_or_init(read).clone()
    }
}

/// The entries that a scan returns.
enum Selection {
    All,
    Key(Vec<Value>),
    /// The rows and markers that are newer than a checkpoint, and the runs that can have them.
    After(u64, ReadOnlyMap),
}

/// A scan in progress. Its steps may read files.
pub(crate) struct Scan {
    table: Arc<Table>,
    selection: Selection,
    /// The place of the last entry that was examined.
    pub place: Vec<u8>,
    pub is_done: bool,
}

impl Scan {
    /// Scans the rows of one key in their order, or else all rows.
    pub fn rows(table: Arc<Table>, key: Option<Vec<Value>>) -> Self {
        let selection = key.map_or(Selection::All, Selection::Key);
        Self { table, selection, place: Vec::new(), is_done: false }
    }

    /// Scans the rows that have been written or removed after a checkpoint.
    pub fn changes(table: Arc<Table>, known: u64) -> Self {
        let selection = Selection::After(known, table.runs.map_after(ROWS_TABLE, known));
        Self { table, selection, place: Vec::new(), is_done: false }
    }

    pub fn layout(&self) -> &Layout {
        &self.table.layout
    }

    /// Visits some more entries with their encoded values, until `visit` returns `false`.
    pub fn step(&mut self, mut visit: impl FnMut(Header, &[u8]) -> Result<bool>) -> Result<()> {
        let mut examined = 0;
        let mut outcome = Ok(true);
        let mut last = Vec::new();

        let mut examine = |place: &[u8], value: &[u8]| {
            outcome = self.table.rows.format.decode(value).and_then(|(header, row)| match self.selection {
                Selection::After(known, _) if header.stamp <= known => Ok(true),
                Selection::All | Selection::Key(_) if header.is_removed => Ok(true),
                _ => visit(header, row),
            });

            examined += 1;
            let continues = outcome == Ok(true) && examined < STEP_ENTRIES;
            if !continues {
                last = place.to_vec();
            }
            continues
        };

        let scanned = match &self.selection {
            Selection::All => self.table.rows.map.scan(&self.place, &mut examine),
            Selection::After(_, map) => map.scan(&self.place, &mut examine),
            Selection::Key(key) => {
                let (group, key) = self.table.rows.locate(key);
                self.table.rows.map.scan_key(group, key, &self.place, &mut examine)
            }
        };
        scanned.map_err(Error::failed)?;
        outcome?;

        self.is_done = last.is_empty();
        self.place = last;
        Ok(())
    }

    /// Runs `work` on a thread that may block.
    pub async fn aside<T: Send + 'static>(
        mut self,
        work: impl FnOnce(&mut Self) -> Result<T> + Send + 'static,
    ) -> Result<(Self, T)> {
        let done = tokio::task::spawn_blocking(move || work(&mut self).map(|output| (self, output)));
        done.await.map_err(Error::failed)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_has_only_the_rows_that_it_has_emitted() {
        let row = vec![Value::Int(9), Value::List(["a".into()].into()), Value::Null];
        let decode = |copies: i64, invalid: &[(usize, &str)]| {
            let mut value = vec![0];
            postcard::to_extend(&(&row, copies, invalid), &mut value).unwrap();

            let (header, mut encoded) = RowFormat::Source.decode(&value).unwrap();
            (!header.is_removed).then(|| take_row(&mut encoded).unwrap())
        };

        assert_eq!(decode(1, &[]).as_ref(), Some(&row));
        assert_eq!([decode(0, &[]), decode(1, &[(2, "not an int")])], [None, None]);
        assert!(RowFormat::Source.decode(&[0, 3]).is_err());
    }
}
