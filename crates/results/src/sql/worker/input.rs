//! Reads the tables of a job, as typed rows.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

use squall_sql::physical::{Access, Bounds, StoredFacts};
use squall_sql::{NominalType, StreamSchema};
use squall_state::{KeyRanges, Pool, PoolOptions, Run, Segment, SegmentData, SegmentInfo, SortKey};
use squall_types::result::Layout;
use squall_types::{Column, Value};

use crate::error::{Error, Result};
use crate::sql::frames::{JobRun, JobSegment, JobTable};
use crate::table::{StoredRows, decode_columns};

/// A step reads at most this many entries, and about this many bytes. Each step must find its place in the runs again.
const STEP_ENTRIES: usize = 4_096;
const STEP_BYTES: usize = 1 << 20;

/// Receives a row.
pub(super) type Visit<'a> = &'a mut dyn FnMut(&[Value]) -> Result<()>;

/// A table of a job.
#[derive(Clone)]
pub(super) enum Table {
    Supplied { columns: Vec<Column>, rows: Arc<[Vec<Value>]> },
    Stored(Arc<Stored>),
}

pub(super) struct Stored {
    pub layout: Layout,
    pub nominal: Vec<NominalType>,
    pub rows: StoredRows,
    pub bytes: u64,
}

impl Table {
    pub fn open_all(tables: Vec<JobTable<'_>>, files: Vec<File>) -> Result<Vec<Self>> {
        let pool = Pool::new(PoolOptions::default());
        let mut files = files.into_iter();
        let mut opened = Vec::new();

        for table in tables {
            opened.push(match table {
                JobTable::Supplied { columns, rows } => {
                    Self::Supplied { columns: columns.into_owned(), rows: rows.into_owned().into() }
                }
                JobTable::Stored { layout, nominal, format, key_groups, bytes, tasks } => {
                    let open_runs =
                        |runs: Vec<_>| runs.into_iter().map(|run| open_run(run, &pool, &mut files)).collect();
                    let tasks = tasks.into_iter().map(open_runs).collect::<Result<_>>()?;

                    let rows = StoredRows::open(format, tasks, key_groups);
                    Self::Stored(Arc::new(Stored {
                        layout: layout.into_owned(),
                        nominal: nominal.into_owned(),
                        rows,
                        bytes,
                    }))
                }
            });
        }
        Ok(opened)
    }

    pub fn schema(&self) -> StreamSchema {
        match self {
            Self::Supplied { columns, .. } => StreamSchema::new(columns.clone()),
            Self::Stored(it) => StreamSchema::new(it.layout.columns.clone())
                .with_nominal_types(&it.nominal)
                .with_primary_key(it.layout.identity.clone()),
        }
    }

    pub fn facts(&self) -> Option<StoredFacts<'_>> {
        let Self::Stored(stored) = self else { return None };
        Some(StoredFacts { layout: &stored.layout, bytes: stored.bytes })
    }
}

fn open_run(run: JobRun, pool: &Arc<Pool>, files: &mut impl Iterator<Item = File>) -> Result<Run> {
    let mut segments = Vec::new();
    for JobSegment { bytes, checksum, groups, data } in run.segments {
        let data = match data {
            Some(data) => SegmentData::Memory(data.into_vec()),
            None => SegmentData::File(files.next().ok_or_else(|| Error::failed("a file of the query is missing"))?),
        };
        let info = SegmentInfo { bytes, checksum, groups, file: None, tables: Vec::new() };
        segments.push(Arc::new(Segment::with_data(pool, info, data)));
    }
    Ok(Run { segments, groups: run.groups, keys: 0 })
}

/// Reads the rows of a table in steps.
pub(super) enum Reader {
    Supplied { rows: Arc<[Vec<Value>]>, position: usize },
    Stored(StoredReader),
}

impl Reader {
    /// Visits some more rows. Returns `true` after the last.
    pub fn step(&mut self, visit: Visit<'_>) -> Result<bool> {
        match self {
            Self::Supplied { rows, position } => {
                for row in rows[*position..].iter().take(STEP_ENTRIES) {
                    visit(row)?;
                    *position += 1;
                }
                Ok(*position == rows.len())
            }
            Self::Stored(reader) => reader.step(visit),
        }
    }

    /// Replaces the part of a stored table that is read. No step may have been taken.
    pub fn restrict(&mut self, access: Access) {
        if let Self::Stored(reader) = self {
            reader.rest = Rest::of(access);
        }
    }
}

/// The parts of a table that have not been read completely.
enum Rest {
    All,
    Ranges(KeyRanges),
    /// The next key is the last.
    Keys(Vec<(Vec<Value>, Bounds)>),
}

impl Rest {
    fn of(access: Access) -> Self {
        match access {
            Access::All => Self::All,
            Access::Keys(keys) => Self::Keys(keys.into_iter().rev().collect()),
            Access::Ranges(ranges) => Self::Ranges(KeyRanges::new(
                ranges.iter().map(|(prefix, next)| (prefix.as_slice(), next.low.as_ref(), next.high.as_ref())),
            )),
        }
    }
}

pub(super) struct StoredReader {
    table: Arc<Stored>,
    rest: Rest,
    /// The place of the last entry that was read from the current part, or empty.
    place: Vec<u8>,
    /// For each column up to the last one in use, whether it is in use.
    used: Vec<bool>,
    /// The current row. Its unused columns are null.
    row: Vec<Value>,
}

/// The work that a step may still do.
struct Allowance {
    entries: usize,
    bytes: usize,
}

impl Allowance {
    fn spend(&mut self, bytes: usize) {
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    fn is_spent(&self) -> bool {
        self.entries == 0 || self.bytes == 0
    }
}

impl StoredReader {
    pub fn new(table: Arc<Stored>, access: Access, columns: &BTreeSet<usize>) -> Self {
        let used = (0..columns.last().map_or(0, |last| last + 1)).map(|column| columns.contains(&column)).collect();
        let row = vec![Value::Null; table.layout.columns.len()];
        Self { table, rest: Rest::of(access), place: Vec::new(), used, row }
    }

    fn step(&mut self, visit: Visit<'_>) -> Result<bool> {
        let mut allowance = Allowance { entries: STEP_ENTRIES, bytes: STEP_BYTES };

        while !allowance.is_spent() {
            self.read_part(&mut allowance, visit)?;
            if !self.place.is_empty() {
                break;
            }

            let Rest::Keys(keys) = &mut self.rest else { return Ok(true) };
            keys.pop();
            if keys.is_empty() {
                return Ok(true);
            }
            allowance.spend(0);
        }
        Ok(false)
    }

    /// Reads the current part until it ends, which empties `place`, or until the allowance is spent.
    fn read_part(&mut self, allowance: &mut Allowance, visit: Visit<'_>) -> Result<()> {
        let Self { table, rest, place, used, row } = self;
        let after = std::mem::take(place);

        // The rows of a key are in descending order, so none after the first that is too low is wanted.
        let lowest = match &*rest {
            Rest::Keys(keys) => table.layout.order.zip(keys.last().and_then(|(_, order)| order.low.as_ref())),
            Rest::All | Rest::Ranges(_) => None,
        };
        let mut read = |value: &[u8]| {
            let (header, encoded) = table.rows.format.decode(value)?;
            if header.is_removed {
                return Ok(true);
            }

            decode_columns(encoded, used, row)?;
            if lowest.is_some_and(|(column, low)| !row[column].is_null() && row[column] < *low) {
                return Ok(false);
            }
            visit(row).map(|()| true)
        };

        let mut failure = None;
        let mut examine = |at: &[u8], value: &[u8]| {
            match read(value) {
                Ok(true) => allowance.spend(value.len()),
                Ok(false) => return false,
                Err(error) => {
                    failure = Some(error);
                    return false;
                }
            }
            if allowance.is_spent() {
                place.extend_from_slice(at);
            }
            !allowance.is_spent()
        };

        let map = &table.rows.map;
        let scanned = match &*rest {
            Rest::All => map.scan(&after, &mut examine),
            Rest::Ranges(ranges) => map.scan_ranges(ranges, &after, &mut examine),
            Rest::Keys(keys) => {
                let Some((key, order)) = keys.last() else { return Ok(()) };
                let (group, key) = table.rows.locate(key);
                let start = order.high.as_ref().filter(|_| after.is_empty()).map(|high| {
                    // The scan leaves out the place after which it starts, so that must be before the highest row.
                    let sort = SortKey::new().ordered(high, true, true);
                    map.place(group, key, &sort[..sort.len() - 1])
                });
                map.scan_key(group, key, &start.unwrap_or(after), &mut examine)
            }
        };
        scanned.map_err(Error::failed)?;
        failure.map_or(Ok(()), Err)
    }
}
