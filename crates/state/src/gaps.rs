//! The ranges of map entries that scans have found to be empty.
//!
//! A removed entry leaves a tombstone until all runs are merged. A map that is used as a queue collects many of them
//! in a row, and each scan would step over them all.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// A scan records or skips a gap once it has stepped over this many removed entries in a row.
const MIN_STEPS: usize = if cfg!(test) { 2 } else { 16 };
/// Beyond this size, all gaps are forgotten. The ones that are still in use are then found again.
const MAX_BYTES: usize = 1 << 20;
/// The assumed memory of a gap, apart from its bounds.
const GAP_BYTES: usize = 96;

/// Disjoint ranges of stored keys in which no entry exists. Each lies within one key's map.
#[derive(Default)]
pub(crate) struct Gaps {
    /// The end of each gap, which is not part of it, by its start.
    ends: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

/// The removed entries that a scan has stepped over since the last one that exists.
#[derive(Default)]
pub(crate) struct Streak {
    steps: usize,
    /// The part of the streak that is worth recording. `end` is empty until there is one.
    start: Vec<u8>,
    end: Vec<u8>,
}

impl Streak {
    /// Returns the key at which the scan continues after [`Gaps::step`] has returned `true`.
    pub fn end(&self) -> &[u8] {
        &self.end
    }
}

impl Gaps {
    /// Adds a removed entry to a streak. Returns `true` if the streak has reached a gap, and now includes it.
    #[inline]
    pub fn step(&self, streak: &mut Streak, key: &[u8]) -> bool {
        streak.steps += 1;
        if streak.steps < MIN_STEPS {
            return false;
        }

        if streak.steps == MIN_STEPS {
            key.clone_into(&mut streak.start);
        }
        if let Some((_, end)) = self.find(key) {
            end.clone_into(&mut streak.end);
            return true;
        }

        // No key lies between a key and its extension by a zero.
        key.clone_into(&mut streak.end);
        streak.end.push(0);
        false
    }

    /// Ends a streak, and records it if it is long.
    #[inline]
    pub fn finish(&mut self, streak: &mut Streak) {
        if streak.steps >= MIN_STEPS {
            self.merge(std::mem::take(&mut streak.start), std::mem::take(&mut streak.end));
        }
        streak.steps = 0;
    }

    /// Records that an entry is being written. Every write to a map must call this.
    #[inline]
    pub fn fill(&mut self, key: &[u8]) {
        if !self.ends.is_empty() {
            self.split(key);
        }
    }

    /// Returns the start and the end of the gap that contains a key.
    fn find(&self, key: &[u8]) -> Option<(&Vec<u8>, &Vec<u8>)> {
        let (start, end) = self.ends.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        (key < end.as_slice()).then_some((start, end))
    }

    fn split(&mut self, key: &[u8]) {
        let Some((start, _)) = self.find(key) else { return };
        let start = start.clone();

        let end = self.remove(&start);
        self.insert(start, key.to_vec());
        self.insert([key, &[0]].concat(), end);
    }

    /// Adds a gap in place of those that it overlaps.
    fn merge(&mut self, mut start: Vec<u8>, mut end: Vec<u8>) {
        if let Some((earlier, _)) = self.find(&start) {
            start.clone_from(earlier);
        }

        while let Some((inner, _)) = self.ends.range::<[u8], _>((Included(&*start), Excluded(&*end))).next() {
            let inner = inner.clone();
            end = end.max(self.remove(&inner));
        }
        self.insert(start, end);
    }

    fn insert(&mut self, start: Vec<u8>, end: Vec<u8>) {
        if start >= end {
            return;
        }
        if self.bytes > MAX_BYTES {
            *self = Self::default();
        }

        self.bytes += GAP_BYTES + start.len() + end.len();
        self.ends.insert(start, end);
    }

    /// Removes a gap, and returns its end.
    fn remove(&mut self, start: &[u8]) -> Vec<u8> {
        let end = self.ends.remove(start).expect("the gap has just been found");
        self.bytes -= GAP_BYTES + start.len() + end.len();
        end
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    /// Scans the keys from `from` to 199, of which those in `live` exist. Returns them, and the number of steps.
    fn scan(gaps: &mut Gaps, live: &BTreeSet<u8>, from: u8) -> (Vec<u8>, usize) {
        let mut streak = Streak::default();
        let mut resume = vec![from];
        let mut found = Vec::new();
        let mut steps = 0;

        for key in 0..200 {
            if [key].as_slice() < resume.as_slice() {
                continue;
            }

            steps += 1;
            if live.contains(&key) {
                gaps.finish(&mut streak);
                found.push(key);
            } else if gaps.step(&mut streak, &[key]) {
                resume = streak.end().to_vec();
            }
        }

        gaps.finish(&mut streak);
        (found, steps)
    }

    #[test]
    fn a_repeated_scan_skips_removed_entries_but_no_others() {
        let mut gaps = Gaps::default();
        let mut live = BTreeSet::new();

        for round in 0..2_000_u64 {
            let [key, from, action, ..] = xxh3_64(&round.to_le_bytes()).to_le_bytes().map(|byte| byte % 200);
            if action % 2 == 0 {
                gaps.fill(&[key]);
                live.insert(key);
            } else if let Some(next) = live.range(key..).next().copied() {
                live.remove(&next);
            }

            let expected = Vec::from_iter(live.range(from..).copied());
            assert_eq!(scan(&mut gaps, &live, from).0, expected, "round {round}");

            let (found, steps) = scan(&mut gaps, &live, from);
            assert_eq!(found, expected, "round {round}");
            assert!(steps <= (expected.len() + 1) * (MIN_STEPS + 1), "{steps} steps in round {round}");
        }
    }
}
