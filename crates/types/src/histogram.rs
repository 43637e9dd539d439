//! A compact, mergeable histogram.

use std::collections::BTreeMap;

/// A histogram. Each bucket's width is at most an eighth of the values in it, so quantiles are accurate to 7 %.
///
/// The sum of two histograms equals one that recorded the values of both. Histograms from several processes can
/// therefore be merged, and an earlier one subtracted from a later one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spread {
    counts: BTreeMap<u16, u64>,
}

/// The number of buckets between two consecutive powers of two.
const STEPS: u64 = 8;

/// Returns the index of the bucket that contains `value`.
fn size_of(value: u64) -> u16 {
    let Some(power) = value.checked_ilog2().filter(|power| *power >= STEPS.ilog2()) else { return value as u16 };
    let shift = power - STEPS.ilog2();
    (u64::from(shift + 1) * STEPS + (value >> shift) - STEPS) as u16
}

/// Returns the middle value of a bucket.
fn middle_of(size: u16) -> u64 {
    let size = u64::from(size);
    if size < 2 * STEPS {
        return size;
    }
    let shift = (size / STEPS - 1).min(60);
    let low = (STEPS + size % STEPS) << shift;
    low.saturating_add((1_u64 << shift) / 2)
}

impl Spread {
    /// The number of buckets.
    pub const SIZES: u16 = 496;

    /// Records `value` `count` times.
    pub fn add(&mut self, value: u64, count: u64) {
        self.put(size_of(value), count);
    }

    /// Adds `count` to a bucket, indexed as in [`sizes`](Self::sizes). An index out of range selects the last bucket.
    pub fn put(&mut self, size: u16, count: u64) {
        if count > 0 {
            let known = self.counts.entry(size.min(Self::SIZES - 1)).or_default();
            *known = known.saturating_add(count);
        }
    }

    /// Iterates over bucket indices and their counts, in ascending order.
    pub fn sizes(&self) -> impl Iterator<Item = (u16, u64)> {
        self.counts.iter().map(|(size, count)| (*size, *count))
    }

    /// Returns the middle value of each bucket that is not empty, with its count, in ascending order.
    pub fn values(&self) -> impl Iterator<Item = (u64, u64)> {
        self.sizes().map(|(size, count)| (middle_of(size), count))
    }

    /// Adds the values of `other`.
    pub fn merge(&mut self, other: &Self) {
        other.sizes().for_each(|(size, count)| self.put(size, count));
    }

    /// Returns the values recorded since `earlier`, or all values if `earlier` is not an earlier state of this
    /// histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let had = |size| earlier.counts.get(&size).copied().unwrap_or(0);
        if earlier.sizes().any(|(size, count)| self.counts.get(&size).copied().unwrap_or(0) < count) {
            return self.clone();
        }
        let left = self.sizes().map(|(size, count)| (size, count - had(size)));
        Self { counts: left.filter(|(_, count)| *count > 0).collect() }
    }

    /// Returns the number of values.
    pub fn count(&self) -> u64 {
        self.counts.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns the approximate quantile for `share`, from 0 to 1, or `None` if the histogram is empty.
    pub fn quantile(&self, share: f64) -> Option<u64> {
        let wanted = (self.count() as f64 * share.clamp(0.0, 1.0)).ceil().max(1.0) as u64;
        let mut seen = 0_u64;
        let found = self.sizes().find(|(_, count)| {
            seen = seen.saturating_add(*count);
            seen >= wanted
        });
        found.or_else(|| self.sizes().last()).map(|(size, _)| middle_of(size))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(values: &[u64]) -> Spread {
        let mut spread = Spread::default();
        values.iter().for_each(|value| spread.add(*value, 1));
        spread
    }

    #[test]
    fn small_values_are_exact_and_the_maximum_is_in_the_last_bucket() {
        for value in 0..16 {
            assert_eq!(middle_of(size_of(value)), value);
        }
        assert_eq!(size_of(u64::MAX), Spread::SIZES - 1);
        assert_eq!(of(&[]).quantile(0.5), None);
        assert_eq!(of(&[7]).quantile(0.0), Some(7));
    }

    #[test]
    fn values_are_the_middles_of_their_buckets() {
        let values: Vec<_> = of(&[1_000, 3, 3, 1_001]).values().collect();
        assert_eq!(values, [(3, 2), (992, 2)]);
    }

    #[test]
    fn an_index_out_of_range_selects_the_last_bucket() {
        let mut spread = Spread::default();
        spread.put(u16::MAX, 3);
        assert_eq!(spread.sizes().collect::<Vec<_>>(), [(Spread::SIZES - 1, 3)]);
    }

    #[test]
    fn counts_saturate() {
        let mut spread = Spread::default();
        spread.add(1, u64::MAX);
        spread.add(1, 1);
        spread.add(9, u64::MAX);
        assert_eq!(spread.sizes().collect::<Vec<_>>(), [(1, u64::MAX), (9, u64::MAX)]);
        assert_eq!((spread.count(), spread.quantile(0.5), spread.quantile(1.0)), (u64::MAX, Some(1), Some(1)));
        spread.merge(&spread.clone());
        assert_eq!(spread.count(), u64::MAX);
    }

    #[test]
    fn each_bucket_contains_its_middle_value() {
        for size in 0..Spread::SIZES {
            assert_eq!(size_of(middle_of(size)), size);
        }
    }

    proptest! {
        #[test]
        fn buckets_ascend_and_are_accurate_to_seven_percent(one: u64, other: u64) {
            prop_assert_eq!(one <= other, size_of(one) <= size_of(other) && (one <= other));
            let about = middle_of(size_of(one)) as f64;
            prop_assert!((about - one as f64).abs() <= one as f64 * 0.07, "{} for {}", about, one);
        }

        #[test]
        fn a_quantile_is_near_the_true_one(mut values in prop::collection::vec(0_u64..1_000_000, 1..200), share in 0.0..1.0_f64) {
            values.sort_unstable();
            let at = ((values.len() as f64 * share).ceil() as usize).max(1) - 1;
            let about = of(&values).quantile(share).unwrap() as f64;
            prop_assert!((about - values[at] as f64).abs() <= values[at] as f64 * 0.07 + 1e-9);
        }

        #[test]
        fn merge_adds_and_since_subtracts(a: Vec<u64>, b: Vec<u64>) {
            let (first, second) = (of(&a), of(&b));
            let mut sum = first.clone();
            sum.merge(&second);
            prop_assert_eq!(&sum, &of(&[a, b].concat()));
            prop_assert_eq!(sum.since(&first), second);
        }

        /// Merging the deltas that processes report gives the total, whose quantiles lie between those of its parts.
        #[test]
        fn merged_deltas_equal_the_total(
            rounds in prop::collection::vec(prop::collection::vec((any::<u64>(), 0_u64..1_000), 0..8), 1..6),
            share in -0.5..1.5_f64,
        ) {
            let (mut counted, mut sent, mut received) = (Spread::default(), Spread::default(), Spread::default());
            for (value, count) in rounds.iter().flatten() {
                counted.add(*value, *count);
                let mut round = Spread::default();
                counted.since(&sent).sizes().for_each(|(size, count)| round.put(size, count));
                prop_assert_eq!(round.count(), *count);
                let middle = |of: &Spread| of.quantile(share);
                let before = middle(&received);
                received.merge(&round);
                let bounds = [before, middle(&round)].into_iter().flatten();
                prop_assert!(middle(&received) >= bounds.clone().min() && middle(&received) <= bounds.max());
                sent = counted.clone();
            }
            prop_assert_eq!(&received, &counted);
            prop_assert_eq!(counted.count(), rounds.iter().flatten().map(|(_, count)| count).sum::<u64>());
        }

        #[test]
        fn quantiles_are_monotonic(values: Vec<u64>, one in 0.0..=1.0_f64, other in 0.0..=1.0_f64) {
            let spread = of(&values);
            let about = |value: Option<&u64>| value.map(|value| middle_of(size_of(*value)));
            prop_assert!(spread.quantile(one.min(other)) <= spread.quantile(one.max(other)));
            prop_assert_eq!(spread.quantile(0.0), about(values.iter().min()));
            prop_assert_eq!(spread.quantile(1.0), about(values.iter().max()));
        }

        #[test]
        fn subtracting_an_unrelated_histogram_keeps_all_values(a in prop::collection::vec(0_u64..99, 1..9)) {
            let mut later = of(&a);
            later.add(1_000, 1);
            prop_assert_eq!(of(&a).since(&later), of(&a));
        }
    }
}
