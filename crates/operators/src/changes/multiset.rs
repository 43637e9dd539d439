//! The arguments of a percentile or of `mode`, arranged so that a change and a result take logarithmic time.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use squall::Value;
use squall_sql::physical::Aggregate;

/// An argument that sorts in the order of its aggregate.
#[derive(Clone)]
pub(super) struct Sorted(pub Aggregate, pub Value);

impl Ord for Sorted {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.compare_arguments(&self.1, &other.1)
    }
}

impl PartialOrd for Sorted {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Sorted {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Sorted {}

/// Changes the copies of an item, and removes it if none remain. Returns their new number.
pub(super) fn add_copies<T: Ord + Clone>(items: &mut BTreeMap<T, i64>, item: &T, change: i64) -> i64 {
    let copies = *items.entry(item.clone()).and_modify(|copies| *copies += change).or_insert(change);
    if copies == 0 {
        items.remove(item);
    }
    copies
}

/// The copies of each argument, split after the position of a percentile.
#[derive(Default)]
pub(super) struct Percentile {
    lower: BTreeMap<Sorted, i64>,
    upper: BTreeMap<Sorted, i64>,
    lower_count: i64,
    count: i64,
}

impl Percentile {
    pub fn add(&mut self, argument: &Sorted, copies: i64) {
        self.count += copies;

        if self.lower.last_key_value().is_some_and(|(last, _)| argument <= last) {
            self.lower_count += copies;
            add_copies(&mut self.lower, argument, copies);
        } else {
            add_copies(&mut self.upper, argument, copies);
        }
    }

    /// Returns `None` if there are no arguments.
    pub fn result(&mut self, aggregate: &Aggregate) -> Option<Value> {
        let position = aggregate.percentile_position(self.count as usize)? as i64;

        while self.lower_count <= position {
            let (argument, copies) = self.upper.pop_first()?;
            self.lower.insert(argument, copies);
            self.lower_count += copies;
        }
        while self.lower_count - self.lower.last_key_value()?.1 > position {
            let (argument, copies) = self.lower.pop_last()?;
            self.upper.insert(argument, copies);
            self.lower_count -= copies;
        }

        let (at, _) = self.lower.last_key_value()?;
        let next = self.upper.keys().next().filter(|_| self.lower_count == position + 1).unwrap_or(at);
        Some(aggregate.select(self.count as usize, &at.1, &next.1))
    }
}

/// The copies of each argument, and the arguments by frequency.
#[derive(Default)]
pub(super) struct Mode {
    copies: BTreeMap<Sorted, i64>,
    ranking: BTreeSet<(Reverse<i64>, Sorted)>,
}

impl Mode {
    pub fn add(&mut self, argument: &Sorted, copies: i64) {
        let after = add_copies(&mut self.copies, argument, copies);

        self.ranking.remove(&(Reverse(after - copies), argument.clone()));
        if after > 0 {
            self.ranking.insert((Reverse(after), argument.clone()));
        }
    }

    /// Returns `None` if there are no arguments.
    pub fn result(&self) -> Option<Value> {
        self.ranking.first().map(|(_, Sorted(aggregate, argument))| aggregate.select(1, argument, argument))
    }
}
