//! The indexes of a join's large keys. They are built from its state on demand, and are not stored.
//!
//! An index has every stored row of its key and side that can match. It may also have rows that were removed or have
//! expired, so the join reads each row that it finds from its state.

use std::ops::RangeInclusive;

use hashbrown::HashMap;
use squall::{Result, Scope, SortKey, Value};
use squall_sql::physical::{JoinRange, PairJoin};
use squall_state::IndexMemory;

use super::{Intervals, MIN_INDEXED_ROWS};

/// An index costs a few scans to build, so a key gets one after this many.
const SCANS_BEFORE_INDEX: u32 = 16;
/// A scan is cheaper than reading more than one in this many rows by their locations.
const MIN_SELECTIVITY: usize = 4;
/// The assumed overhead of an allocation.
const ALLOCATION_BYTES: usize = 16;

/// The place of a row in a join's state. Locations sort in the order of a scan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Location {
    pub sort: SortKey,
    /// The row's position in that entry, if the entry is a page.
    pub offset: usize,
}

struct Index {
    rows: Intervals<Location>,
    /// The number of rows that may be added before the index is built again, which drops the rows that are gone.
    room: usize,
    memory: IndexMemory,
}

impl Index {
    /// Returns `false` if there is no memory for the row.
    fn insert(&mut self, range: &JoinRange, is_left: bool, location: Location, row: &[Value]) -> bool {
        let Some(interval) = range.interval(is_left, row) else { return true };
        let bytes = Intervals::<Location>::ENTRY_BYTES + location.sort.len() + ALLOCATION_BYTES;

        self.rows.insert(interval, location);
        self.memory.grow(bytes)
    }
}

/// One side of a key that has many rows.
struct LargeKey {
    scans: u32,
    index: Option<Index>,
    memory: IndexMemory,
}

/// The indexes of one task. If memory runs out, it drops them all, and the keys that are still in use get new ones.
pub(crate) struct RangeIndexes {
    /// `None` if the join has no inequality to search by.
    range: Option<JoinRange>,
    /// The keys of the left and the right side.
    sides: [HashMap<Box<[Value]>, LargeKey>; 2],
}

impl RangeIndexes {
    pub fn new(join: &PairJoin) -> Self {
        Self::by(JoinRange::find(&join.conditions, join.left_width))
    }

    pub fn by(range: Option<JoinRange>) -> Self {
        Self { range, sides: Default::default() }
    }

    fn clear(&mut self) {
        self.sides = Default::default();
    }

    /// Records that the join has scanned this many rows of a side.
    pub fn record_scan(&mut self, key: &[Value], is_left: bool, rows: usize, out: &mut impl Scope) {
        if self.range.is_none() || rows < MIN_INDEXED_ROWS {
            return;
        }

        let keys = &mut self.sides[usize::from(!is_left)];
        if let Some(known) = keys.get_mut(key) {
            known.scans = known.scans.saturating_add(1);
            return;
        }

        let mut key: Box<[Value]> = key.into();
        Value::release_sparse_blocks(&mut key);
        let key_bytes = size_of_val(&*key) + key.iter().map(Value::payload_bytes).sum::<usize>();
        let mut memory = IndexMemory::new(out);
        if memory.grow(size_of::<LargeKey>() + key_bytes + ALLOCATION_BYTES) {
            keys.insert(key, LargeKey { scans: 1, index: None, memory });
        } else {
            self.clear();
        }
    }

    /// Returns `true` if a side's new rows must be passed to [`insert`](Self::insert).
    pub fn has_index(&self, key: &[Value], is_left: bool) -> bool {
        self.sides[usize::from(!is_left)].get(key).is_some_and(|known| known.index.is_some())
    }

    /// Adds a row to the index of its key and side, if there is one.
    pub fn insert(&mut self, key: &[Value], is_left: bool, location: Location, row: &[Value]) {
        let Some(range) = &self.range else { return };
        let Some(known) = self.sides[usize::from(!is_left)].get_mut(key) else { return };

        known.index.take_if(|index| index.room == 0);
        if let Some(index) = &mut known.index {
            index.room -= 1;
            if !index.insert(range, is_left, location, row) {
                self.clear();
            }
        }
    }

    /// Returns the locations of a row's possible partners in ascending order, or `None` if the caller must scan.
    ///
    /// `read_partners` is called if an index is due. It must visit every stored row of the key's other side.
    pub fn search(
        &mut self,
        key: &[Value],
        is_left: bool,
        row: &[Value],
        read_partners: impl FnOnce(&mut dyn FnMut(Location, &[Value])) -> Result,
    ) -> Result<Option<Vec<Location>>> {
        self.search_by(key, is_left, |range| range.interval(is_left, row), read_partners)
    }

    /// Like [`search`](Self::search), for the partners that overlap any interval.
    pub fn search_by(
        &mut self,
        key: &[Value],
        is_left: bool,
        interval: impl FnOnce(&JoinRange) -> Option<RangeInclusive<f64>>,
        read_partners: impl FnOnce(&mut dyn FnMut(Location, &[Value])) -> Result,
    ) -> Result<Option<Vec<Location>>> {
        let Some(range) = &self.range else { return Ok(None) };
        let Some(known) = self.sides[usize::from(is_left)].get_mut(key) else { return Ok(None) };

        if known.index.is_none() && known.scans >= SCANS_BEFORE_INDEX {
            let memory = known.memory.sibling();
            let mut index = Index { rows: Intervals::new(), room: MIN_INDEXED_ROWS, memory };
            let mut fits = true;
            read_partners(&mut |location, partner| {
                index.room += 1;
                fits = fits && index.insert(range, !is_left, location, partner);
            })?;

            if !fits {
                self.clear();
                return Ok(None);
            }
            known.index = Some(index);
        }

        let Some(index) = &known.index else { return Ok(None) };
        let mut found = interval(range).map_or_default(|it| index.rows.overlapping(&it));
        if found.len() * MIN_SELECTIVITY > index.rows.len() {
            return Ok(None);
        }

        // A row that was removed and added again is in the index twice.
        found.sort_unstable();
        found.dedup();
        Ok(Some(found.into_iter().cloned().collect()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use squall::{Column, DataType, KeyGroup};
    use squall_sql::physical::Operator;
    use squall_sql::{Catalog, StreamSchema};
    use squall_state::{Pool, PoolOptions, Store};

    use super::*;

    fn indexes(condition: &str) -> RangeIndexes {
        indexes_in(&Pool::new(PoolOptions::default()), condition)
    }

    fn indexes_in(pool: &Arc<Pool>, condition: &str) -> RangeIndexes {
        let mut catalog = Catalog::default();
        catalog.streams.insert("t".into(), StreamSchema::new(vec![Column::new("v", DataType::Int)]));
        let query = squall_sql::plan(&format!("SELECT a.v FROM t a JOIN t b ON {condition}"), &catalog).unwrap();
        let Operator::Pair(join) = &query.lowered().nodes[2].operator else { panic!("not a join") };

        let mut store = Store::new(Arc::clone(pool), 0);
        let mut indexes = RangeIndexes::new(join);
        (0..SCANS_BEFORE_INDEX).for_each(|_| indexes.record_scan(&[], false, 100, &mut (&mut store, KeyGroup::NONE)));
        indexes
    }

    fn location(offset: usize) -> Location {
        Location { sort: SortKey::new(), offset }
    }

    /// Searches the right rows 0 to 99 for the partners of the left row 3.
    fn partners(indexes: &mut RangeIndexes) -> Option<Vec<usize>> {
        let found = indexes.search(&[], true, &[Value::Int(3)], |visit| {
            (0..100).for_each(|number| visit(location(number), &[Value::Int(number as i64)]));
            Ok(())
        });
        Some(found.unwrap()?.iter().map(|it| it.offset).collect())
    }

    #[test]
    fn a_search_returns_only_the_rows_within_the_bounds() {
        assert_eq!(partners(&mut indexes("a.v BETWEEN b.v AND b.v + 1")), Some(vec![2, 3]));
        assert_eq!(partners(&mut indexes("a.v <> b.v AND b.v > a.v + 0.5 AND (2 * a.v >= b.v)")), Some(vec![4, 5, 6]));
        assert_eq!(partners(&mut indexes("b.v <= a.v - 2")), Some(vec![0, 1]));

        for condition in ["b.v > a.v", "a.v NOT BETWEEN b.v AND b.v + 1", "a.v + b.v < 5", "a.v::text > b.v::text"] {
            assert_eq!(partners(&mut indexes(condition)), None, "{condition}");
        }
    }

    #[test]
    fn an_index_that_exceeds_the_budget_is_dropped() {
        let pool = Pool::new(PoolOptions { memory: 36_000, ..PoolOptions::default() });
        let limited = || indexes_in(&pool, "a.v BETWEEN b.v AND b.v");

        let mut first = limited();
        assert_eq!(partners(&mut first), Some(vec![3]));
        assert_eq!(partners(&mut limited()), None);

        (100..150).for_each(|number| first.insert(&[], false, location(number), &[Value::Int(50)]));
        assert_eq!(partners(&mut first), None);
        assert_eq!(partners(&mut limited()), Some(vec![3]));
    }
}
