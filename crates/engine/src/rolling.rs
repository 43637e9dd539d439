//! Sliding event-time counts and top-k rankings, for windows that store aggregates instead of tuples.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::{Code, Timestamp};

/// The maximum number of slots in a window.
const MAX_SLOTS: u64 = 4_096;

/// An invalid combination of window length and slide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WindowError {
    /// The slide is under a microsecond.
    #[error("a window's slide must be at least 1 µs")]
    NoSlide,
    /// The length is not a multiple of the slide.
    #[error("a window of {length:?} is not a whole number of slides of {slide:?}")]
    NotWhole {
        /// The requested length.
        length: Duration,
        /// The requested slide.
        slide: Duration,
    },
    /// The window spans more than 4,096 slides.
    #[error("the window spans {slots} slides, but the maximum is 4,096")]
    TooManySlots {
        /// The number of slides in the requested length.
        slots: u64,
    },
}

impl WindowError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        Code::new(2311)
    }
}

/// The length and slide of a sliding window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowSpec {
    slide_us: i64,
    slots: i64,
}

impl WindowSpec {
    /// Creates a window of `length` that advances by `slide`. Equal values create a tumbling window.
    ///
    /// # Errors
    /// Fails unless `slide` is a positive whole number of microseconds that divides `length` into at most 4,096 parts.
    pub fn new(length: Duration, slide: Duration) -> Result<Self, WindowError> {
        let slide_us = i64::try_from(slide.as_micros()).unwrap_or(i64::MAX);
        if slide_us == 0 {
            return Err(WindowError::NoSlide);
        }
        let whole = length.as_nanos().is_multiple_of(slide.as_nanos()) && slide.subsec_nanos().is_multiple_of(1_000);
        let slots = u64::try_from(length.as_nanos() / slide.as_nanos()).unwrap_or(u64::MAX);
        match slots {
            _ if !whole || slots == 0 => Err(WindowError::NotWhole { length, slide }),
            1..=MAX_SLOTS => Ok(Self { slide_us, slots: slots as i64 }),
            _ => Err(WindowError::TooManySlots { slots }),
        }
    }

    /// Returns the index of the slide-wide bucket that contains a time. Bucket k covers the times after (k − 1) ·
    /// slide, up to and including k · slide.
    fn slot(&self, at: Timestamp) -> i64 {
        let (slot, rest) = (at.micros().div_euclid(self.slide_us), at.micros().rem_euclid(self.slide_us));
        // At a slide of 1 µs every instant is its own slot, so this can't overflow.
        slot + i64::from(rest > 0)
    }

    /// Returns the end of the first window that contains `at`, which is `at` rounded up to a multiple of the slide.
    pub fn end_of(&self, at: Timestamp) -> Timestamp {
        self.end(self.slot(at))
    }

    fn end(&self, slot: i64) -> Timestamp {
        Timestamp::from_micros(slot.saturating_mul(self.slide_us))
    }

    /// Returns the interval by which the window advances.
    pub fn slide(&self) -> Duration {
        Duration::from_micros(self.slide_us.unsigned_abs())
    }

    /// Returns the last slot before the window that ends with `slot`.
    fn before(&self, slot: i64) -> i64 {
        slot.saturating_sub(self.slots)
    }
}

/// A count over a sliding window, stored in buckets one slide wide. Empty buckets use no memory.
///
/// A window that ends at `now` covers `(now - length, now]`, with `now` rounded up to a multiple of the slide. Counts
/// later than `now` are retained and evict nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rolling {
    /// Pairs of a slot and its non-zero count, in slot order.
    slots: VecDeque<(i64, u64)>,
    /// The last slot that has expired.
    passed: Option<i64>,
    /// Whether `advance_to` has been called. If so, only expired slots are evicted.
    advanced: bool,
}

impl Rolling {
    /// Adds `n` at time `at`. Returns `false`, and counts nothing, if that time has already expired.
    ///
    /// [`advance_to`](Self::advance_to) determines which times have expired. Until its first call, only the newest two
    /// windows' worth of buckets are retained.
    pub fn add(&mut self, at: Timestamp, n: u64, spec: &WindowSpec) -> bool {
        let slot = spec.slot(at);
        if Some(slot) <= self.passed {
            return false;
        }
        if n > 0 {
            self.count(slot, n);
        }
        while !self.advanced && self.slots.len() as i64 > 2 * spec.slots {
            self.passed = self.slots.pop_front().map(|(slot, _)| slot);
        }
        Some(slot) > self.passed
    }

    fn count(&mut self, slot: i64, n: u64) {
        // Searches from the back, because rows arrive nearly in order.
        let place = self.slots.iter().rposition(|&(other, _)| other <= slot);
        match place {
            Some(place) if self.slots[place].0 == slot => {
                self.slots[place].1 = self.slots[place].1.saturating_add(n);
            }
            Some(place) => self.slots.insert(place + 1, (slot, n)),
            None => self.slots.push_front((slot, n)),
        }
    }

    /// Evicts counts that no window ending at or after `now` contains. Moving backwards has no effect.
    pub fn advance_to(&mut self, now: Timestamp, spec: &WindowSpec) {
        self.advanced = true;
        self.passed = self.passed.max(Some(spec.before(spec.slot(now))));
        while self.slots.front().is_some_and(|&(slot, _)| Some(slot) <= self.passed) {
            self.slots.pop_front();
        }
    }

    /// Returns the count of the window that ends at `now`.
    pub fn total(&self, now: Timestamp, spec: &WindowSpec) -> u64 {
        let last = spec.slot(now);
        let inside = spec.before(last)..last;
        let end = self.slots.partition_point(|(slot, _)| *slot <= last);
        let slots = self.slots.range(..end).rev();
        slots.take_while(|(slot, _)| *slot > inside.start).fold(0, |sum, (_, n)| sum.saturating_add(*n))
    }

    /// Returns the end of the first non-empty window that ends at or after both `from` and the time passed to
    /// [`advance_to`](Self::advance_to). Use it to skip empty windows in sparse data.
    pub fn next_end(&self, from: Timestamp, spec: &WindowSpec) -> Option<Timestamp> {
        let open = self.passed.filter(|_| self.advanced).map(|passed| passed.saturating_add(spec.slots));
        let first = spec.slot(from).max(open.unwrap_or(i64::MIN));
        let before = spec.before(first);
        let counted = self.slots.iter().find(|(slot, _)| *slot > before);
        counted.map(|&(slot, _)| spec.end(slot.max(first)))
    }

    /// Returns `true` if every window ending at or after `now` is empty, so the key can be removed.
    pub fn is_empty_at(&self, now: Timestamp, spec: &WindowSpec) -> bool {
        let before = spec.before(spec.slot(now));
        self.slots.back().is_none_or(|&(slot, _)| slot <= before)
    }
}

/// The `k` keys with the highest counts, with ties broken by ascending key. Insertion order does not matter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopK<K> {
    k: usize,
    /// Best first.
    ranked: Vec<(K, u64)>,
}

impl<K: Ord + Clone> TopK<K> {
    /// Creates an empty ranking of at most `k` keys.
    pub fn new(k: usize) -> Self {
        Self { k, ranked: Vec::new() }
    }

    /// Adds a candidate. A key offered repeatedly retains its highest count. The key is cloned only if it ranks.
    pub fn offer(&mut self, key: &K, count: u64) {
        let worst = self.ranked.last().filter(|_| self.ranked.len() >= self.k);
        if self.k == 0 || worst.is_some_and(|(other, least)| !better((key, count), (other, *least))) {
            return;
        }
        if let Some(place) = self.ranked.iter().position(|(other, _)| other == key) {
            if self.ranked[place].1 >= count {
                return;
            }
            self.ranked.remove(place);
        }
        let place = self.ranked.partition_point(|(other, most)| better((other, *most), (key, count)));
        self.ranked.insert(place, (key.clone(), count));
        self.ranked.truncate(self.k);
    }

    /// Returns the keys and their counts, highest first.
    pub fn ranked(&self) -> &[(K, u64)] {
        &self.ranked
    }
}

fn better<K: Ord>(one: (&K, u64), other: (&K, u64)) -> bool {
    one.1 > other.1 || one.1 == other.1 && one.0 < other.0
}

#[cfg(test)]
mod tests;
