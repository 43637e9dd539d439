//! Converts histograms, event times and issues to and from their wire form.

use std::cmp::Reverse;

use squall_types::{Code, Mark, Spread, Timestamp};

use crate::v1;

impl From<&Spread> for v1::Spread {
    fn from(spread: &Spread) -> Self {
        let (sizes, counts) = spread.sizes().map(|(size, count)| (u32::from(size), count)).unzip();
        Self { sizes, counts }
    }
}

/// The conversion cannot fail: unknown buckets count as the largest one.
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
        Self { watermark: mark.watermark().map(Timestamp::micros), idle: mark.is_idle() }
    }
}

impl v1::EventTime {
    /// Returns the watermark or idle mark, or `None` if the message holds neither.
    pub fn mark(&self) -> Option<Mark> {
        let watermark = self.watermark.map(Timestamp::from_micros);
        if self.idle { Some(Mark::Idle(watermark)) } else { watermark.map(Mark::Watermark) }
    }
}

impl v1::ComponentStats {
    /// Returns a source's unread records or bytes.
    pub fn unread(&self) -> Option<u64> {
        self.gauges.get("lag").filter(|_| self.is_spout).map(|lag| u64::try_from(*lag).unwrap_or(0))
    }

    /// Returns a source's unread input and uncommitted rows, or the rows of a checkpoint that a sink has yet to commit.
    /// No row counts twice, so the sum over all components is the topology's lag.
    pub fn lag(&self) -> Option<u64> {
        if self.is_spout {
            return self.unread().map(|unread| unread.saturating_add(self.pending));
        }
        self.gauges.get(crate::live::STAGED_METRIC).map(|rows| u64::try_from(*rows).unwrap_or(0))
    }
}

impl v1::ComponentIssue {
    /// Returns the most severe issue of each code, most severe first.
    pub fn worst<'a>(issues: impl IntoIterator<Item = &'a Self>) -> Vec<&'a Self> {
        let mut issues: Vec<_> = issues.into_iter().collect();
        issues.sort_by_key(|issue| (issue.code, Reverse(issue.severity())));
        issues.dedup_by_key(|issue| issue.code);
        issues.sort_by_key(|issue| Reverse(issue.severity()));
        issues
    }

    /// Returns red or amber, whatever the slot has sent.
    pub fn severity(&self) -> v1::Health {
        self.health().max(v1::Health::Amber)
    }

    /// Returns the error code, or an empty string if the number is not one.
    pub fn code_name(&self) -> String {
        u16::try_from(self.code).map_or_default(|number| Code::new(number).to_string())
    }

    /// Converts the issue to one of its topology, with texts that are safe for terminals.
    pub fn concern(&self, topology: &str, component: &str) -> v1::Concern {
        const LONGEST: usize = 2 << 10;
        let printable = |text: &str| text[..text.floor_char_boundary(LONGEST)].replace(char::is_control, " ");
        v1::Concern {
            health: self.severity().into(),
            subject: format!("topology {topology}"),
            code: self.code_name(),
            cause: printable(&format!("component {component}: {}", self.cause)),
            next_step: printable(&self.next_step),
            ..v1::Concern::default()
        }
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
