//! Follows a percentile or the `mode` of a large group, and reads only a few entries for each change.
//!
//! Each distinct argument has two entries with its copies. One is in the aggregate's order. Because a table can only be
//! scanned forwards, the other is in the reverse order for a percentile, and in descending frequency for `mode`.

use std::ops::Bound::{self, Excluded, Included};

use squall::{Collector, Result, SortKey, Value};
use squall_sql::physical::Aggregate;

use super::arguments::Arguments;
use crate::total::{Nearby, Selection};

/// The most entries that are read at a time.
const PAGE: i64 = 1_024;
/// A percentile reads ahead by one entry for this many arguments. The state's budget does not count these entries, so
/// they must take less memory than the table's filters.
const ARGUMENTS_PER_NEARBY: i64 = 1_024;
const MAX_NEARBY: i64 = 64;
const MALFORMED: &str = "the stored arguments of a percentile or mode are malformed";

/// The orders of the entries. Their numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Forward = 0,
    Backward = 1,
    Frequency = 2,
}

/// A change of the copies of an argument.
struct Change {
    /// The argument's sort key in the forward order.
    sort: SortKey,
    argument: Value,
    copies: i64,
}

/// One call's selection, with the table that has its arguments.
pub(super) struct Selector<'a> {
    table: Arguments,
    key: &'a [Value],
    aggregate: &'a Aggregate,
    selection: &'a mut Selection,
}

impl<'a> Selector<'a> {
    pub fn new(arguments: Arguments, key: &'a [Value], aggregate: &'a Aggregate, selection: &'a mut Selection) -> Self {
        Self { table: arguments, key, aggregate, selection }
    }

    /// Stores the pending changes, and selects the new result.
    pub fn settle(mut self, out: &mut Collector<'_>) -> Result {
        let pending = std::mem::take(&mut self.selection.pending);
        if pending.is_empty() {
            return Ok(());
        }

        let changes = self.net(pending);
        let stored = self.table.0.get_ascending(out, self.key, changes.iter().map(|change| &change.sort))?;
        for (change, before) in changes.into_iter().zip(stored) {
            self.add(change, before.unwrap_or(0), out)?;
        }

        if self.selection.count == 0 {
            *self.selection = Selection { number: self.selection.number, ..Selection::default() };
            return Ok(());
        }
        match self.aggregate.percentile_position(self.selection.count as usize) {
            Some(position) => self.select_position(position as i64, out),
            None => self.select_mode(out),
        }
    }

    /// Sums the changes of each argument, and sorts them, so that neighbours share reads and cache lines.
    fn net(&self, pending: Vec<(Value, i64)>) -> Vec<Change> {
        let change =
            |(argument, copies)| Change { sort: self.sort_key(Order::Forward, &argument, 0), argument, copies };
        let mut changes = Vec::from_iter(pending.into_iter().map(change));
        changes.sort_unstable_by(|a, b| a.sort.cmp(&b.sort));

        changes.dedup_by(|next, kept| {
            let is_same = next.sort == kept.sort;
            if is_same {
                kept.copies += next.copies;
            }
            is_same
        });
        changes.retain(|change| change.copies != 0);
        changes
    }

    /// Returns the first part of the sort keys in an order. It is negative, unlike the slots that share the table.
    fn prefix(&self, order: Order) -> i64 {
        -1 - 3 * self.selection.number - order as i64
    }

    fn is_descending(&self, order: Order) -> bool {
        self.aggregate.sorts_descending() != (order == Order::Backward)
    }

    /// Returns an argument's sort key. It depends on `copies` only in the order of frequency.
    fn sort_key(&self, order: Order, argument: &Value, copies: i64) -> SortKey {
        let mut sort = SortKey::with_room_for(std::slice::from_ref(argument)).int(self.prefix(order));
        if order == Order::Frequency {
            sort = sort.int(-copies);
        }
        sort.ordered(argument, self.is_descending(order), false)
    }

    /// Returns the sort key of the selected argument, which may have been removed.
    fn cursor(&self, order: Order) -> SortKey {
        self.sort_key(order, &self.selection.argument, self.selection.rank)
    }

    /// Returns up to `limit` entries from `start` on, and at least one unless there are none.
    fn entries(
        &mut self,
        order: Order,
        start: Bound<SortKey>,
        limit: i64,
        out: &mut Collector<'_>,
    ) -> Result<Vec<(SortKey, i64)>> {
        let end = self.prefix(order) + 1;
        let mut scan = |start, limit: i64| {
            self.table.0.scan(out, self.key, (start, Excluded(SortKey::new().int(end))), limit.min(PAGE) as usize)
        };

        let ahead = MAX_NEARBY.min(self.selection.count / ARGUMENTS_PER_NEARBY);
        let Some(nearby) = self.selection.nearby.get_mut(order as usize).filter(|_| limit < ahead) else {
            return Ok(scan(start, limit)?);
        };

        if nearby.entries_from(&start).is_empty() {
            *nearby = Nearby::new(start.clone(), scan(start.clone(), ahead)?);
        }
        Ok(nearby.entries_from(&start).iter().take(limit as usize).cloned().collect())
    }

    /// Returns between one and `limit` arguments from `start` on, with their copies.
    fn read(
        &mut self,
        order: Order,
        start: Bound<SortKey>,
        limit: i64,
        out: &mut Collector<'_>,
    ) -> Result<Vec<(Value, i64)>> {
        let entries = self.entries(order, start, limit, out)?;

        let decode = |(sort, copies): (SortKey, i64)| {
            let mut reader = sort.reader();
            reader.int()?;
            if order == Order::Frequency {
                reader.int()?;
            }
            Some((reader.ordered(self.is_descending(order))?, copies))
        };
        let arguments: Option<Vec<_>> = entries.into_iter().map(decode).collect();
        arguments.filter(|it| !it.is_empty()).ok_or_else(|| MALFORMED.into())
    }

    fn write(&mut self, sort: &SortKey, before: i64, after: i64, out: &mut Collector<'_>) -> Result {
        for nearby in &mut self.selection.nearby {
            nearby.write(sort, after);
        }

        self.table.replace(self.key, sort, before, after, out)
    }

    /// Applies a change to an argument that has `before` copies.
    fn add(&mut self, Change { sort, argument, copies }: Change, before: i64, out: &mut Collector<'_>) -> Result {
        let after = before + copies;
        self.write(&sort, before, after, out)?;
        self.selection.count += copies;

        if self.aggregate.is_mode() {
            let ranked = self.sort_key(Order::Frequency, &argument, after);
            self.write(&self.sort_key(Order::Frequency, &argument, before), before, 0, out)?;
            self.write(&ranked, 0, after, out)?;

            // No entry precedes the cursor, so a scan from there does not step over the earlier modes' removed entries.
            if ranked < self.cursor(Order::Frequency) {
                self.selection.argument = argument;
                self.selection.rank = after;
            }
            return Ok(());
        }

        self.write(&self.sort_key(Order::Backward, &argument, 0), before, after, out)?;
        if self.selection.argument.is_null() {
            self.selection.argument = argument;
        } else if self.aggregate.compare_arguments(&argument, &self.selection.argument).is_lt() {
            self.selection.rank += copies;
        }
        Ok(())
    }

    fn select_mode(&mut self, out: &mut Collector<'_>) -> Result {
        let start = Included(self.cursor(Order::Frequency));
        let (argument, copies) = self.read(Order::Frequency, start, 1, out)?.swap_remove(0);

        self.selection.result = self.aggregate.select(1, &argument, &argument);
        self.selection.argument = argument;
        self.selection.rank = copies;
        Ok(())
    }

    /// Moves the cursor backwards until at most `position` arguments precede it.
    fn rewind(&mut self, position: i64, out: &mut Collector<'_>) -> Result {
        while self.selection.rank > position {
            let start = Excluded(self.cursor(Order::Backward));
            for (argument, copies) in self.read(Order::Backward, start, self.selection.rank - position, out)? {
                if self.selection.rank > position {
                    self.selection.argument = argument;
                    self.selection.rank -= copies;
                }
            }
        }
        Ok(())
    }

    fn select_position(&mut self, position: i64, out: &mut Collector<'_>) -> Result {
        self.rewind(position, out)?;

        // An interpolated percentile also needs the next argument.
        let count = self.selection.count;
        let next = (position + 1).min(count - 1);
        let mut passed = self.selection.rank;
        let mut start = Included(self.cursor(Order::Forward));

        loop {
            for (argument, copies) in self.read(Order::Forward, start, next - passed + 1, out)? {
                if passed <= position {
                    self.selection.argument.clone_from(&argument);
                    self.selection.rank = passed;
                }

                passed += copies;
                if passed > next {
                    self.selection.result = self.aggregate.select(count as usize, &self.selection.argument, &argument);
                    return Ok(());
                }
            }
            start = Excluded(self.cursor(Order::Forward));
        }
    }
}
