//! Resolves the local times that occur twice when clocks go back, from the order of the input.
//!
//! A conversion gives the earlier instant. Of the two, a row takes the one that continues a regular series, or else the
//! one that is nearer to the previous row. Its other times take the one that is nearer to its first.

use std::collections::BTreeMap;
use std::time::SystemTime;

use jiff::tz::{Offset, TimeZone};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use squall::{Timestamp, Value};

use crate::convert::Converter;

const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3_600 * SECOND;
/// No zone puts its clocks back by more than this.
const MAX_SHIFT: i64 = 3 * HOUR;
/// The number of records at the end of a chunk from which the next chunk learns the order.
pub(super) const TAIL: usize = 8;

/// The times of the last rows of a split, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recent {
    time: i64,
    /// The distance from the row before.
    step: i64,
    /// Whether the last two steps are equal.
    is_regular: bool,
}

impl Recent {
    fn at(time: i64) -> Self {
        Self { time, step: 0, is_regular: false }
    }

    /// Returns the start of a live split, whose previous rows are unknown but were probably recent.
    pub fn now() -> Self {
        Self::at((Timestamp::from_micros(0) + SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()).micros())
    }

    /// Forgets the series, for a position from which the last row may be read again.
    pub fn irregular(self) -> Self {
        Self::at(self.time)
    }

    fn then(self, time: i64) -> Self {
        let step = time.saturating_sub(self.time);
        Self { time, step, is_regular: step == self.step }
    }

    /// Returns `true` if a time that is either `earlier` or `later` is the later one.
    fn prefers_later(self, earlier: i64, later: i64) -> bool {
        let next = self.time.saturating_add(self.step);
        if self.is_regular && (next == earlier || next == later) {
            return next == later;
        }
        let distance = self.time.abs_diff(later);
        // A distant row is no evidence, as in unsorted input.
        distance <= self.time.abs_diff(earlier) && distance <= later.abs_diff(earlier)
    }
}

/// The state of one decoder.
#[derive(Default)]
pub(crate) struct Order {
    pub recent: Option<Recent>,
    /// Set by a row whose first time occurs twice.
    pub was_ambiguous: bool,
    /// Whether rows are decoded only for their times, so that the filter and the other fields are skipped.
    pub is_probe: bool,
    /// The last hour that was found to have no repeated time.
    plain_hour: Option<i64>,
}

/// The timestamp fields of a source whose zone changes its offset.
pub(crate) struct LocalTimes {
    zone: TimeZone,
    /// The first field gives the order of rows.
    pub fields: Vec<usize>,
    /// The order of each split of a source of messages.
    splits: Mutex<BTreeMap<u64, Option<Recent>>>,
}

impl LocalTimes {
    /// Returns `None` if there are no `fields`, or if no time can occur twice in `zone`.
    pub fn new(zone: TimeZone, mut fields: Vec<usize>, event_time: Option<usize>) -> Option<Self> {
        fields.sort_by_key(|field| Some(*field) != event_time);
        let has_transitions = zone.following(jiff::Timestamp::MIN).next().is_some();
        (has_transitions && !fields.is_empty()).then(|| Self { zone, fields, splits: Mutex::default() })
    }

    fn offset(&self, micros: i64) -> Offset {
        jiff::Timestamp::from_microsecond(micros).map_or(Offset::UTC, |at| self.zone.to_offset(at))
    }

    /// Returns `true` if clocks go back so close to `recent` that the next row may need it.
    pub fn needs(&self, recent: Recent) -> bool {
        self.offset(recent.time.saturating_sub(MAX_SHIFT)) > self.offset(recent.time.saturating_add(MAX_SHIFT))
    }

    /// Replaces the order of a split of messages with the result of `advance`, and returns the previous one.
    pub fn advance(&self, split: u64, advance: impl FnOnce(Option<Recent>) -> Option<Recent>) -> Option<Recent> {
        let mut splits = self.splits.lock();
        let recent = splits.entry(split).or_insert_with(|| Some(Recent::now()));
        std::mem::replace(recent, advance(*recent))
    }

    /// Corrects the times of a converted row. `convert` converts one of its fields again.
    pub fn resolve(
        &self,
        row: &mut [Value],
        order: &mut Order,
        converters: &[Converter],
        mut convert: impl FnMut(usize, &Converter) -> Option<Timestamp>,
    ) {
        let mut reference = order.recent;
        for (index, &field) in self.fields.iter().enumerate() {
            let Some(mut time) = row[field].as_timestamp().map(Timestamp::micros) else { continue };
            if let Some(offset) = self.next_offset(time, order) {
                // A time that has its own offset gives the same instant again.
                let converter = Converter { zone: Some(TimeZone::fixed(offset)), ..converters[field].clone() };
                let later = convert(field, &converter).map(Timestamp::micros);
                if let Some(later) = later.filter(|later| *later > time && self.offset(*later) == offset) {
                    order.was_ambiguous |= index == 0;
                    if reference.is_some_and(|it| it.prefers_later(time, later)) {
                        (time, row[field]) = (later, Value::Timestamp(Timestamp::from_micros(later)));
                    }
                }
            }
            if index == 0 {
                order.recent = Some(order.recent.map_or(Recent::at(time), |it| it.then(time)));
                reference = Some(Recent::at(time));
            }
        }
    }

    /// Returns the new offset if clocks go back soon after `time`.
    fn next_offset(&self, time: i64, order: &mut Order) -> Option<Offset> {
        let hour = time.div_euclid(HOUR);
        if order.plain_hour == Some(hour) {
            return None;
        }
        let start = hour.saturating_mul(HOUR);
        let next = self.offset(start.saturating_add(HOUR + MAX_SHIFT));
        if next < self.offset(start) {
            return Some(next);
        }
        order.plain_hour = Some(hour);
        None
    }
}
