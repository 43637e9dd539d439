//! The stored arguments of aggregates that ignore duplicates, or that must be computed again after a removal.

use std::ops::Bound::{Excluded, Included};

use serde::{Deserialize, Serialize};
use squall::{BoltContext, Collector, Declarer, MapState, Result, SortKey, Value};
use squall_sql::physical::Aggregate;

/// The number of arguments that are read at a time.
const PAGE: usize = 1_024;

/// The number under which a group stores the arguments of one call. It stays the same if an update adds calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Slot(pub usize);

impl Slot {
    fn start(self) -> SortKey {
        SortKey::new().int(self.0 as i64)
    }

    fn end(self) -> SortKey {
        Self(self.0 + 1).start()
    }

    /// The result of `min` and of `max` sorts first.
    fn position(self, aggregate: &Aggregate, value: &Value) -> SortKey {
        self.start().ordered(value, aggregate.extreme() == Some(true), false)
    }
}

/// The number of copies of each argument, by key and by the *slot* of its call. It is kept only for the calls that need it.
#[derive(Clone, Copy)]
pub(super) struct Arguments(pub MapState<i64>);

impl Arguments {
    pub fn declare(streams: &mut Declarer) {
        streams.map_state::<i64>("arguments");
    }

    pub fn open(context: &mut BoltContext<'_>) -> Result<Self> {
        Ok(Self(context.map_state("arguments")?.compact()))
    }

    /// Removes all arguments of a key.
    pub fn clear(self, key: &[Value], out: &mut Collector<'_>) -> Result {
        for (sort, _) in self.0.scan(out, key, .., usize::MAX)? {
            self.0.remove(out, key, &sort)?;
        }
        Ok(())
    }

    /// Removes the arguments of one call.
    pub fn clear_slot(self, key: &[Value], slot: Slot, out: &mut Collector<'_>) -> Result {
        for (sort, _) in self.0.scan(out, key, slot.start()..slot.end(), usize::MAX)? {
            self.0.remove(out, key, &sort)?;
        }
        Ok(())
    }

    /// Stores one copy of an argument, unless it has any. Returns `true` if it had none.
    pub fn insert(
        self,
        key: &[Value],
        (slot, aggregate): (Slot, &Aggregate),
        value: &Value,
        out: &mut Collector<'_>,
    ) -> Result<bool> {
        let sort = slot.position(aggregate, value);
        let is_new = self.0.get(out, key, &sort)?.is_none();
        if is_new {
            self.0.insert_new(out, key, &sort, &1)?;
        }

        Ok(is_new)
    }

    /// Adds to the copies of an argument. Returns their previous number.
    pub fn add(
        self,
        key: &[Value],
        (slot, aggregate): (Slot, &Aggregate),
        (value, copies): (&Value, i64),
        out: &mut Collector<'_>,
    ) -> Result<i64> {
        let sort = slot.position(aggregate, value);
        let before = self.0.get(out, key, &sort)?.unwrap_or(0);
        self.replace(key, &sort, before, before + copies, out)?;
        Ok(before)
    }

    /// Changes the copies in an entry. One without copies is not stored.
    pub fn replace(self, key: &[Value], sort: &SortKey, before: i64, after: i64, out: &mut Collector<'_>) -> Result {
        Ok(self.0.replace(out, key, sort, before != 0, (after != 0).then_some(&after))?)
    }

    /// Visits the arguments of a call with their copies. For `min` and `max`, it visits only the one that is the result.
    pub fn for_each(
        self,
        key: &[Value],
        (slot, aggregate): (Slot, &Aggregate),
        out: &mut Collector<'_>,
        mut visit: impl FnMut(&Value, i64),
    ) -> Result {
        let mut start = Included(slot.start());
        let (page, descending) = aggregate.extreme().map_or((PAGE, false), |is_greatest| (1, is_greatest));
        loop {
            let mut entries = self.0.scan(out, key, (start, Excluded(slot.end())), page)?;
            for (sort, copies) in entries.iter().filter(|(_, copies)| *copies > 0) {
                let mut reader = sort.reader();
                let value = reader.int().and_then(|_| reader.ordered(descending));
                visit(&value.ok_or("a stored argument is malformed")?, *copies);
            }
            match entries.pop() {
                Some((last, copies)) if aggregate.extreme().is_none() || copies <= 0 => start = Excluded(last),
                _ => return Ok(()),
            }
        }
    }
}
