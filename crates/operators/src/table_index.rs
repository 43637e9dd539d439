//! The rows of a lookup table, by join key.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;
use squall::Value;
use squall_sql::physical::{JoinRange, Lookup};
use squall_types::vector::{Data, Vector};

use crate::keys::Keys;
use crate::range::{Intervals, MIN_INDEXED_ROWS};
use crate::transform::Checked;

/// A table's rows by join key. Rows with a null in the key match nothing and are left out.
pub(crate) struct Index {
    keys: Keys,
    /// The rows of each key are adjacent, and in the order of the table.
    rows: Vec<Vec<Value>>,
    /// The position of each key's first row. Two more items make an empty range for an unknown key.
    starts: Vec<u32>,
    range: Option<JoinRange>,
    /// The positions of each large key's rows by their intervals, if the join has a range.
    intervals: HashMap<usize, Intervals<usize>>,
    columns: Vec<OnceLock<Vector>>,
}

impl Index {
    pub fn new(table: Vec<Vec<Value>>, lookup: &Lookup, range: Option<JoinRange>) -> Checked<Self> {
        let mut keys = Keys::default();
        let mut numbered = Vec::with_capacity(table.len());
        for (number, row) in (1_u64..).zip(table) {
            if row.len() != lookup.width {
                let width = lookup.width;
                return Err(format!("row {number} has {} values, but the table has {width} columns", row.len()));
            }

            let key = lookup.table_keys.iter().map(|item| item.eval(&row)).collect::<Checked<Vec<_>>>();
            let key = key.map_err(|reason| format!("row {number}: {reason}"))?;
            if !key.iter().any(Value::is_null) {
                numbered.push((keys.number(key.iter()), row));
            }
        }
        numbered.sort_by_key(|(key, _)| *key);
        keys.index_ints();

        let mut starts = Vec::with_capacity(keys.len() + 2);
        for (position, (key, _)) in (0..).zip(&numbered) {
            starts.resize(key + 1, position);
        }
        starts.resize(keys.len() + 2, numbered.len() as u32);

        let rows = numbered.into_iter().map(|(_, row)| row).collect();
        let columns = vec![OnceLock::new(); lookup.width];
        let mut index = Self { keys, rows, starts, range, intervals: HashMap::new(), columns };
        index.add_intervals();
        Ok(index)
    }

    fn add_intervals(&mut self) {
        let Some(range) = &self.range else { return };

        for key in 0..self.keys.len() {
            let rows = self.rows_of(key);
            if rows.len() < MIN_INDEXED_ROWS {
                continue;
            }

            let mut positions = Intervals::new();
            for (position, row) in rows.iter().enumerate() {
                if let Some(interval) = range.interval(false, row) {
                    positions.insert(interval, position);
                }
            }
            self.intervals.insert(key, positions);
        }
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.rows.len()
    }

    /// Returns the number of each row's key. Keys that the table lacks share one, which has no rows.
    pub fn numbers(&self, keys: &[Arc<Vector>]) -> Vec<u32> {
        self.keys.find_all(keys)
    }

    /// Returns the positions of the rows whose key has this number.
    #[inline]
    pub fn positions(&self, key: usize) -> Range<u32> {
        self.starts[key]..self.starts[key + 1]
    }

    #[inline]
    fn rows_of(&self, key: usize) -> &[Vec<Value>] {
        let Range { start, end } = self.positions(key);
        &self.rows[start as usize..end as usize]
    }

    /// Returns the values of a column by position, followed by a null for the rows that have no match.
    pub fn column(&self, column: usize) -> &Vector {
        self.columns[column].get_or_init(|| {
            let values = || self.rows.iter().map(|row| &row[column]).chain([&Value::Null]);
            if !values().all(|value| matches!(value, Value::Str(_) | Value::Null)) {
                return values().cloned().collect();
            }

            // Tables repeat their texts, and a function or a key of a dictionary is computed once for each entry.
            let mut texts = Keys::default();
            let indexes = values().map(|value| texts.number(std::iter::once(value)) as u32).collect();
            let entries = (0..texts.len()).map(|number| texts.get(number)[0].clone()).collect();
            Vector::new(Data::Dictionary { entries, indexes })
        })
    }

    /// Returns the rows that may match a stream's row with this key, in the order of the table.
    #[inline]
    pub fn candidates<'a>(&'a self, key: &[Value], row: &[Value]) -> impl Iterator<Item = &'a Vec<Value>> + use<'a> {
        let key = self.keys.find(key).unwrap_or_else(|| self.keys.len());
        let rows = self.rows_of(key);
        let found = self.search(key, row);
        let scanned = if found.is_some() { &[] } else { rows };

        scanned.iter().chain(found.into_iter().flatten().map(move |position| &rows[*position]))
    }

    /// Returns the positions of the candidates among their key's rows, or `None` if all of those are candidates.
    fn search(&self, key: usize, row: &[Value]) -> Option<Vec<&usize>> {
        let range = self.range.as_ref()?;
        let positions = self.intervals.get(&key)?;

        let mut found = range.interval(true, row).map_or_default(|it| positions.overlapping(&it));
        found.sort_unstable();
        Some(found)
    }
}
