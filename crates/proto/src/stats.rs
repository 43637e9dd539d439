//! Converts histograms and event times to and from their wire form.

use squall_types::{Mark, Spread, Timestamp};

use crate::v1;

impl From<&Spread> for v1::Spread {
    fn from(spread: &Spread) -> Self {
        let (sizes, counts) = spread.sizes().map(|(size, count)| (u32::from(size), count)).unzip();
        Self { sizes, counts }
    }
}

/// Whatever has come is a spread: sizes that there are none of count as the largest.
impl From<&v1::Spread> for Spread {
    fn from(sent: &v1::Spread) -> Self {
        let mut spread = Self::default();
        for (size, count) in sent.sizes.iter().zip(&sent.counts) {
            spread.put(u16::try_from(*size).unwrap_or(u16::MAX), *count);
        }
        spread
    }
}

impl From<Mark> for v1::EventTime {
    fn from(mark: Mark) -> Self {
        Self { watermark: mark.watermark().map(Timestamp::micros), idle: matches!(mark, Mark::Idle(_)) }
    }
}

impl v1::EventTime {
    /// Returns the watermark or idle mark, or `None` if the message holds neither.
    pub fn mark(&self) -> Option<Mark> {
        let watermark = self.watermark.map(Timestamp::from_micros);
        if self.idle { Some(Mark::Idle(watermark)) } else { watermark.map(Mark::Watermark) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_spread_comes_through_as_it_was(values: Vec<u64>) {
            let mut spread = Spread::default();
            values.iter().for_each(|value| spread.add(*value, 2));
            prop_assert_eq!(Spread::from(&v1::Spread::from(&spread)), spread);
        }

        #[test]
        fn anything_can_be_read_as_one(sizes: Vec<u32>, counts: Vec<u64>) {
            let spread = Spread::from(&v1::Spread { sizes, counts });
            prop_assert!(spread.sizes().all(|(size, count)| size < Spread::SIZES && count > 0));
        }
    }
}
