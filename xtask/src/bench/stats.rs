//! Computes the median, minimum and maximum of a few rounds.

/// The statistics of a metric over several rounds.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub struct Stats {
    /// The middle value, or the mean of the middle two.
    pub median: f64,
    /// The lowest value.
    pub min: f64,
    /// The highest value.
    pub max: f64,
}

impl Stats {
    /// Computes the statistics. Returns `None` if there are no values.
    pub fn of(values: &[f64]) -> Option<Self> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let middle = sorted.len() / 2;
        let median =
            if sorted.len() % 2 == 1 { sorted[middle] } else { f64::midpoint(sorted[middle - 1], sorted[middle]) };
        Some(Self { median, min, max })
    }
}

#[cfg(test)]
mod tests {
    use super::Stats;

    #[test]
    fn the_median_of_an_odd_count_is_the_middle_value() {
        assert_eq!(Stats::of(&[9.0, 1.0, 10.0, 2.0, 3.0]), Some(Stats { median: 3.0, min: 1.0, max: 10.0 }));
    }

    #[test]
    fn the_median_of_an_even_count_is_the_mean_of_the_middle_two() {
        assert_eq!(Stats::of(&[4.0, 1.0, 2.0, 40.0]), Some(Stats { median: 3.0, min: 1.0, max: 40.0 }));
    }

    #[test]
    fn handles_one_value_and_no_values() {
        assert_eq!(Stats::of(&[7.0]), Some(Stats { median: 7.0, min: 7.0, max: 7.0 }));
        assert_eq!(Stats::of(&[]), None);
    }
}
