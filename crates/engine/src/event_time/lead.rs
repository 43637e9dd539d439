//! Decides when a split must wait for the window or join that it feeds.
//!
//! The bolt's watermark is the lowest of its inputs in all slots. Sources can therefore stay in step by watching that
//! watermark, without messages of their own.

use std::collections::VecDeque;

use squall_types::Timestamp;

/// The number of records that the splits of a task may read past their allowed lead without waiting, together and each
/// at least. This keeps sparse data flowing, and lets the bolt work on one part of a backlog while the next is read.
const TASK_FREE_RECORDS: usize = 32_768;
const MIN_FREE_RECORDS: usize = 2_048;
/// A split may read at most this many bytes beyond the bolt's watermark.
const MAX_BYTES: u64 = 64 << 20;
/// Batches with fewer records than this share one entry.
const ENTRY_RECORDS: u64 = 256;
const MAX_ENTRIES: usize = 4_096;
/// The period over which a bolt's pace is measured.
const PERIOD_NS: u64 = 2_000_000_000;

/// The rows that a split has read beyond a bolt's watermark.
#[derive(Debug, Default)]
pub struct Lead {
    /// One entry per batch: the split's watermark after the batch, and the totals read before it.
    entries: VecDeque<(Timestamp, u64, u64)>,
    records: u64,
    bytes: u64,
}

impl Lead {
    /// Records a batch, after which the split has this watermark.
    pub fn read(&mut self, watermark: Timestamp, records: usize, bytes: usize) {
        match self.entries.back_mut().filter(|(_, before, _)| self.records - before < ENTRY_RECORDS) {
            Some(last) => last.0 = watermark,
            None => self.entries.push_back((watermark, self.records, self.bytes)),
        }
        if self.entries.len() > MAX_ENTRIES {
            self.entries.pop_front();
        }
        self.records += records as u64;
        self.bytes += bytes as u64;
    }

    /// Returns the number of records that each of a task's splits may read past its allowed lead.
    pub fn free_records(splits: usize) -> usize {
        (TASK_FREE_RECORDS / splits.max(1)).max(MIN_FREE_RECORDS)
    }

    /// Returns `true` if the split must wait for a bolt that has this watermark and accepts rows up to `limit`. `splits`
    /// is the number of the task's splits.
    pub fn is_ahead(&self, watermark: Timestamp, limit: Timestamp, splits: usize) -> bool {
        let first_after = |time| self.entries.get(self.entries.partition_point(|(at, ..)| *at <= time));
        first_after(limit).is_some_and(|(_, records, _)| self.records - records >= Self::free_records(splits) as u64)
            || first_after(watermark).is_some_and(|(.., bytes)| self.bytes - bytes >= MAX_BYTES)
    }
}

/// Measures whether a bolt's watermark is catching up with the clock.
///
/// Splits wait only for a bolt that is catching up. Waiting for a stalled bolt would spread its delay to other sources.
/// It could also deadlock, if the bolt is itself waiting for a split that is idle, unreachable or behind a barrier.
#[derive(Debug, Default)]
pub struct Pace {
    /// The start of the current period, and the watermark then.
    since: Option<(u64, Timestamp)>,
    is_slow: bool,
}

impl Pace {
    /// Returns `true` if, in the last period, the watermark advanced at least a fifth faster than the clock.
    pub fn is_catching_up(&mut self, watermark: Timestamp, now_ns: u64) -> bool {
        let (since_ns, before) = *self.since.get_or_insert((now_ns, watermark));
        let elapsed_ns = now_ns - since_ns;
        let gained_us = watermark.micros().saturating_sub(before.micros());
        let is_fast = gained_us > 0 && gained_us.unsigned_abs() >= elapsed_ns.max(PERIOD_NS) / 1_000 * 6 / 5;
        if is_fast || elapsed_ns >= PERIOD_NS {
            (self.since, self.is_slow) = (Some((now_ns, watermark)), !is_fast);
        }
        !self.is_slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_millis(seconds * 1_000)
    }

    #[test]
    fn the_lead_is_bounded_in_records_beyond_the_limit_and_in_bytes_beyond_the_watermark() {
        let (mut small, mut large) = (Lead::default(), Lead::default());
        for second in 1..=10 {
            small.read(at(second), 1_000, 1_000);
            large.read(at(second), 1_000, 10 << 20);
        }
        assert_eq!([7, 8].map(|limit| small.is_ahead(at(0), at(limit), 100)), [true, false]);
        assert_eq!([1, 2].map(|limit| small.is_ahead(at(0), at(limit), 4)), [true, false]);
        assert_eq!([3, 4].map(|watermark| large.is_ahead(at(watermark), at(100), 1)), [true, false]);
    }

    #[test]
    fn a_bolt_that_only_keeps_pace_with_the_clock_is_not_waited_for() {
        let mut pace = Pace::default();
        let steps = [(0, 0), (1, 1), (2, 2), (3, 3), (4, 100), (5, 100), (6, 100)];
        let waits = steps.map(|(now, watermark)| pace.is_catching_up(at(watermark), now * 1_000_000_000));
        assert_eq!(waits, [true, true, false, false, true, true, false]);
    }
}
