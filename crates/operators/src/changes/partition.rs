//! The stored rows of the partitions of an `OVER`, in their sort order.

use std::collections::BTreeMap;
use std::ops::Bound::Excluded;
use std::ops::RangeBounds;

use squall::{Collector, MapState, Result, SortKey, Value};
use squall_sql::physical::{OverWindow, Ranking};
use squall_state::SortKeyReader;

use super::frames::{Ranks, are_peers};

/// The number of rows that are read at a time.
const PAGE: usize = 1_024;

/// A row and its number of copies.
#[derive(Clone)]
pub(super) struct Entry {
    pub row: Vec<Value>,
    pub copies: i64,
}

pub(super) type Entries = BTreeMap<SortKey, Entry>;

/// Changes of the copies of encoded rows, in the order of the rows. None is zero.
pub(super) struct Net(Vec<(SortKey, i64)>);

impl Net {
    /// Sums the changes of equal rows.
    pub fn of(mut changes: Vec<(SortKey, i64)>) -> Self {
        changes.sort_unstable();
        changes.dedup_by(|(sort, copies), (kept, sum)| {
            let is_same = sort == kept;
            if is_same {
                *sum += *copies;
            }
            is_same
        });

        changes.retain(|(_, copies)| *copies != 0);
        Self(changes)
    }

    /// Returns the first row.
    pub fn first(&self) -> Option<&SortKey> {
        self.0.first().map(|(sort, _)| sort)
    }

    pub fn has_removals(&self) -> bool {
        self.0.iter().any(|(_, copies)| *copies < 0)
    }

    pub fn into_changes(self) -> Vec<(SortKey, i64)> {
        self.0
    }
}

fn entry(over: &OverWindow, (sort, copies): (SortKey, i64)) -> (SortKey, Entry) {
    let row = decode(over, &sort).collect();
    (sort, Entry { row, copies })
}

/// Encodes a whole row. Its other columns break ties in ascending order.
pub(super) fn sort_key(over: &OverWindow, row: &[Value]) -> SortKey {
    encode(over, row, SortKey::with_room_for(row))
}

/// Replaces the content of `buffer` with a row's [`sort_key`].
pub(super) fn encode(over: &OverWindow, row: &[Value], buffer: SortKey) -> SortKey {
    order_key(over, row, buffer).values(&row[over.order.len().min(row.len())..])
}

/// Replaces the content of `buffer` with the start of a row's [`sort_key`], which has the columns of `ORDER BY`.
pub(super) fn order_key(over: &OverWindow, row: &[Value], buffer: SortKey) -> SortKey {
    let keys = row.iter().zip(&over.order);
    keys.fold(buffer.cleared(), |sort, (value, order)| sort.ordered(value, order.descending, order.nulls_first))
}

/// Returns the values of the row that [`sort_key`] has encoded.
pub(super) fn decode<'a>(over: &'a OverWindow, sort: &'a [u8]) -> impl Iterator<Item = Value> {
    let mut reader = SortKeyReader::new(sort);
    let mut orders = over.order.iter();
    std::iter::from_fn(move || match orders.next() {
        Some(order) => reader.ordered(order.descending),
        None => reader.value(),
    })
}

/// Returns each copy of the entries, with its sort key. Beyond the limit, it omits the copies of a row.
pub(super) fn rows<'a>(over: &OverWindow, entries: &'a Entries) -> (Vec<&'a SortKey>, Vec<&'a [Value]>) {
    let most = over.limit.filter(|limit| limit.ranking == Ranking::Row).map_or(i64::MAX, |limit| limit.last as i64);
    let copies = |(sort, entry): (&'a SortKey, &'a Entry)| {
        (0..entry.copies.min(most)).map(move |_| (sort, entry.row.as_slice()))
    };
    entries.iter().flat_map(copies).unzip()
}

/// Removes the entries whose rank is beyond the limit. Returns `true` if no later row can be within it.
pub(super) fn cut(over: &OverWindow, entries: &mut Entries) -> bool {
    let Some(limit) = over.limit else { return false };
    let (mut ranks, mut previous) = (Ranks::default(), None);
    let beyond = entries.iter().find(|(_, entry)| {
        ranks.advance(previous.replace(&entry.row).is_some_and(|previous| are_peers(over, previous, &entry.row)));
        let is_beyond = ranks.exceed(over.limit);
        (1..entry.copies.min(limit.last as i64 + 1)).for_each(|_| ranks.advance(true));
        is_beyond
    });
    let beyond = beyond.map(|(sort, _)| sort.clone());
    beyond.map(|sort| entries.split_off(&sort)).is_some()
}

/// The number of copies of each row, by partition and sort key.
#[derive(Clone, Copy)]
pub(super) struct Partitions(pub MapState<i64>);

impl Partitions {
    /// Reads the rows in `range` that are within the limit.
    pub fn load(
        self,
        over: &OverWindow,
        key: &[Value],
        range: impl RangeBounds<SortKey>,
        out: &mut Collector<'_>,
    ) -> Result<Entries> {
        let mut entries = Entries::new();
        let mut start = range.start_bound().cloned();
        let mut page = over.limit.map_or(PAGE, |limit| limit.last + 1);

        loop {
            let stored = self.0.scan(out, key, (start, range.end_bound().cloned()), page)?;
            let last = stored.last().filter(|_| stored.len() == page).map(|(sort, _)| sort.clone());
            entries.extend(stored.into_iter().filter(|(_, copies)| *copies > 0).map(|stored| entry(over, stored)));
            match (cut(over, &mut entries), last) {
                (false, Some(last)) => (start, page) = (Excluded(last), 2 * page),
                _ => return Ok(entries),
            }
        }
    }

    /// Removes and returns all rows of a partition, including the removals that have no row here.
    pub fn drain(self, over: &OverWindow, key: &[Value], out: &mut Collector<'_>) -> Result<Entries> {
        let mut entries = Entries::new();
        for (sort, copies) in self.0.scan(out, key, .., usize::MAX)? {
            self.0.remove(out, key, &sort)?;
            let row = decode(over, &sort).collect();
            entries.insert(sort, Entry { row, copies });
        }
        Ok(entries)
    }

    /// Adds to the copies of each row.
    pub fn add(self, key: &[Value], changes: &Net, out: &mut Collector<'_>) -> Result {
        let stored = self.0.get_ascending(out, key, changes.0.iter().map(|(sort, _)| sort))?;
        for ((sort, change), stored) in changes.0.iter().zip(stored) {
            let copies = stored.unwrap_or(0) + change;
            self.0.replace(out, key, sort, stored.is_some(), (copies != 0).then_some(&copies))?;
        }
        Ok(())
    }

    /// Adds rows to a partition whose rows are never removed, and keeps only those within the limit. `stored` are its
    /// current rows. Returns the new ones.
    pub fn append(
        self,
        over: &OverWindow,
        key: &[Value],
        stored: &Entries,
        added: Net,
        out: &mut Collector<'_>,
    ) -> Result<Entries> {
        let mut added = Entries::from_iter(added.0.into_iter().map(|change| entry(over, change)));
        for (sort, entry) in stored {
            added.entry(sort.clone()).and_modify(|it| it.copies += entry.copies).or_insert_with(|| entry.clone());
        }
        cut(over, &mut added);
        for sort in stored.keys().filter(|sort| !added.contains_key(*sort)) {
            self.0.remove(out, key, sort)?;
        }
        for (sort, entry) in
            added.iter().filter(|(sort, entry)| stored.get(*sort).is_none_or(|it| it.copies != entry.copies))
        {
            self.0.insert(out, key, sort, &entry.copies)?;
        }
        Ok(added)
    }
}
