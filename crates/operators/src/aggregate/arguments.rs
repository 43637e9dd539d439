//! The arguments of aggregates that must be computed again after a removal.

use std::ops::Bound::{Excluded, Included};

use squall::{BoltContext, Collector, Declarer, MapState, Result, SortKey, Value};
use squall_sql::stage::Aggregate;

/// The number of arguments that are read at a time.
const PAGE: usize = 1_024;

/// The number of copies of each argument, by key and call. It is kept only for the calls that need it.
#[derive(Clone, Copy)]
pub(super) struct Arguments(MapState<i64>);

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

    /// Adds to the copies of an argument of the call at `index`. Returns their previous number.
    pub fn add(
        self,
        key: &[Value],
        (index, aggregate): (usize, &Aggregate),
        (value, copies): (&Value, i64),
        out: &mut Collector<'_>,
    ) -> Result<i64> {
        let sort = SortKey::new().int(index as i64).ordered(value, aggregate.extreme() == Some(true), false);
        let before = self.0.get(out, key, &sort)?.unwrap_or(0);
        match before + copies {
            0 => _ = self.0.remove(out, key, &sort)?,
            after => self.0.insert(out, key, &sort, &after)?,
        }
        Ok(before)
    }

    /// Visits the arguments of a call with their copies. For `min` and `max`, it visits only the one that is the result.
    pub fn for_each(
        self,
        key: &[Value],
        (index, aggregate): (usize, &Aggregate),
        out: &mut Collector<'_>,
        mut visit: impl FnMut(&Value, i64),
    ) -> Result {
        let (mut start, end) = (Included(SortKey::new().int(index as i64)), SortKey::new().int(index as i64 + 1));
        let (page, descending) = aggregate.extreme().map_or((PAGE, false), |is_greatest| (1, is_greatest));
        loop {
            let mut entries = self.0.scan(out, key, (start, Excluded(end.clone())), page)?;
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
