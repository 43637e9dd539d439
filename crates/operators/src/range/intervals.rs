//! A set of intervals that can grow between searches.

use std::ops::RangeInclusive;

/// The newest entries are sorted once there are this many.
const SHORTEST_RUN: usize = 32;

struct Entry<T> {
    start: f64,
    end: f64,
    /// The greatest end in the entry's subtree.
    reach: f64,
    item: T,
}

impl<T> Entry<T> {
    fn overlaps(&self, interval: &RangeInclusive<f64>) -> bool {
        self.start <= *interval.end() && *interval.start() <= self.end
    }
}

/// Items with intervals, whose bounds are not NaN.
///
/// The entries form one *run* for each bit of their number, longest first. A run is sorted by start, and is a binary tree
/// whose root is its middle entry.
pub(crate) struct Intervals<T>(Vec<Entry<T>>);

impl<T> Intervals<T> {
    /// The size of an entry, without its item's heap memory.
    pub const ENTRY_BYTES: usize = size_of::<Entry<T>>();

    pub fn new() -> Self {
        Self(Vec::new())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn insert(&mut self, interval: RangeInclusive<f64>, item: T) {
        let (start, end) = interval.into_inner();
        self.0.push(Entry { start, end, reach: end, item });

        let count = self.0.len();
        if count.is_multiple_of(SHORTEST_RUN) {
            let run = &mut self.0[count & (count - 1)..];
            // The stable sort merges the runs that are already in order.
            run.sort_by(|a, b| a.start.total_cmp(&b.start));
            set_reach(run);
        }
    }

    /// Returns the items that start no later than `interval` ends, and end no earlier than it starts, in any order.
    pub fn overlapping(&self, interval: &RangeInclusive<f64>) -> Vec<&T> {
        let mut found = Vec::new();
        let mut rest = self.0.as_slice();

        while rest.len() >= SHORTEST_RUN {
            let (run, later) = rest.split_at(1 << rest.len().ilog2());
            search(run, interval, &mut found);
            rest = later;
        }

        found.extend(rest.iter().filter(|entry| entry.overlaps(interval)).map(|entry| &entry.item));
        found
    }
}

/// Sets the reach of each entry in a tree, and returns that of the root.
fn set_reach<T>(tree: &mut [Entry<T>]) -> f64 {
    let (before, [root, after @ ..]) = tree.split_at_mut(tree.len() / 2) else { return f64::NEG_INFINITY };
    root.reach = root.end.max(set_reach(before)).max(set_reach(after));
    root.reach
}

fn search<'a, T>(tree: &'a [Entry<T>], interval: &RangeInclusive<f64>, found: &mut Vec<&'a T>) {
    let (before, [root, after @ ..]) = tree.split_at(tree.len() / 2) else { return };
    if root.reach < *interval.start() {
        return;
    }

    search(before, interval, found);
    if root.overlaps(interval) {
        found.push(&root.item);
    }
    if root.start <= *interval.end() {
        search(after, interval, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_equal_those_of_a_list_while_the_set_grows() {
        let interval = |seed: usize| {
            let random = xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes());
            let start = (random % 100) as f64;
            match random / 100 % 20 {
                0 => f64::NEG_INFINITY..=start,
                1 => start..=f64::INFINITY,
                length => start..=start + length as f64 - 6.0,
            }
        };

        let mut set = Intervals::new();
        for item in 0..400 {
            set.insert(interval(item), item);

            let wanted = interval(item + 1_000);
            let overlaps = |it: &usize| interval(*it).start() <= wanted.end() && wanted.start() <= interval(*it).end();
            let mut found: Vec<_> = set.overlapping(&wanted).into_iter().copied().collect();
            found.sort_unstable();
            assert_eq!(found, Vec::from_iter((0..=item).filter(overlaps)));
        }
    }
}
