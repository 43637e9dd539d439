//! A record of what idleness has closed or expired.
//!
//! A watermark above its floor can go back. The rows that then come are on time, and the bolt must know whether it has
//! already emitted or dropped something that they belong to.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use squall::{BoltContext, Collector, Declarer, Result, StateHandle, Timestamp, Value};

use crate::keyed::watermark;

/// The default time for which a span is kept after the watermark has passed it.
pub(crate) const KEEP_CLOSED: Duration = Duration::from_secs(24 * 3_600);
/// A key group with more spans forgets its older ones. A split that stays idle would otherwise multiply the state.
const MAX_SPANS: usize = 128;
/// Spans this close to a group's newest, plus twice the bolt's reach, are kept however many there are.
const RECENT: i64 = 60_000_000;
/// The key of a group's record.
const SLOT: &u8 = &0;

/// The times from `start` up to `end`, in microseconds.
#[derive(Serialize, Deserialize)]
pub(crate) struct Span<T> {
    pub start: i64,
    pub end: i64,
    pub value: T,
}

/// The result of a search.
pub(crate) enum Found<'a, T> {
    Nothing,
    Span(&'a mut T),
    /// A matching span may have been dropped.
    Forgotten,
}

/// The spans of one key group.
#[derive(Serialize, Deserialize)]
struct Group<T> {
    keys: BTreeMap<Box<[Value]>, Vec<Span<T>>>,
    /// The highest end of a span that was dropped.
    forgotten: i64,
    /// No span ends earlier.
    oldest: i64,
    count: usize,
    /// The count at which the older spans are next dropped.
    limit: usize,
}

impl<T> Default for Group<T> {
    fn default() -> Self {
        Self { keys: BTreeMap::new(), forgotten: i64::MIN, oldest: i64::MAX, count: 0, limit: MAX_SPANS }
    }
}

impl<T> Group<T> {
    /// Drops the spans that end at or before `until`.
    fn forget(&mut self, until: i64) {
        let (mut oldest, mut count) = (i64::MAX, 0);
        self.keys.retain(|_, spans| {
            spans
                .extract_if(.., |span| span.end <= until)
                .for_each(|span| self.forgotten = self.forgotten.max(span.end));
            oldest = spans.iter().fold(oldest, |oldest, span| oldest.min(span.end));
            count += spans.len();
            !spans.is_empty()
        });
        (self.oldest, self.count, self.limit) = (oldest, count, MAX_SPANS.max(count + count / 4));
    }

    /// Returns the end up to which spans must be dropped to limit their number.
    fn excess(&self, recent: i64) -> i64 {
        let mut ends: Vec<_> = self.keys.values().flatten().map(|span| span.end).collect();
        ends.sort_unstable();
        let cut = ends.len().checked_sub(MAX_SPANS * 3 / 4).and_then(|at| ends.get(at)).zip(ends.last());
        cut.map_or(i64::MIN, |(cut, newest)| newest.saturating_sub(recent).min(*cut))
    }
}

/// For each key, the spans of event time in which new rows would meet something that is no longer in the bolt's state.
pub(crate) struct History<T> {
    handle: Option<StateHandle<u8, Group<T>>>,
    keep_for: Duration,
    recent: i64,
    /// `false` if no group has a record. A new task may have inherited some.
    may_exist: bool,
}

impl<T: Serialize + DeserializeOwned + Send + 'static> History<T> {
    /// Creates the history of a bolt whose open state covers `reach` microseconds.
    pub fn new(keep_for: Option<Duration>, reach: i64) -> Self {
        let recent = reach.saturating_mul(2).saturating_add(RECENT);
        Self { handle: None, keep_for: keep_for.unwrap_or(KEEP_CLOSED), recent, may_exist: true }
    }

    pub fn declare(&self, streams: &mut Declarer) {
        streams.keyed_state::<u8, Group<T>>("history");
    }

    pub fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.handle = Some(context.keyed_state("history")?);
        Ok(())
    }

    fn handle(&self) -> &StateHandle<u8, Group<T>> {
        self.handle.as_ref().expect("the bolt is prepared")
    }

    /// Returns the current key group's record if the watermark can go back to before `end`.
    fn needed<'a>(&mut self, out: &'a mut Collector<'_>, end: i64) -> Option<&'a mut Group<T>> {
        out.watermark_floor().filter(|floor| floor.micros() < end)?;
        self.may_exist = true;
        Some(out.state(self.handle()).get_or_default(SLOT))
    }

    /// Records a span of a key, if it can still matter. It replaces a span with the same times, and extends one that it
    /// touches if `joins` accepts that one's value.
    pub fn record(&mut self, out: &mut Collector<'_>, key: &[Value], span: Span<T>, joins: impl Fn(&T) -> bool) {
        let Some(group) = self.needed(out, span.end) else { return };
        group.oldest = group.oldest.min(span.end);
        let spans = group.keys.entry(key.into()).or_default();
        let fits = |old: &&mut Span<T>| {
            (old.start, old.end) == (span.start, span.end) && !joins(&span.value)
                || old.start <= span.end && span.start <= old.end && joins(&old.value)
        };
        match spans.iter_mut().rev().find(fits) {
            Some(old) => *old = Span { start: old.start.min(span.start), end: old.end.max(span.end), ..span },
            None => {
                spans.push(span);
                group.count += 1;
            }
        }
    }

    /// Records that something up to `end` has closed without a span.
    pub fn skip(&mut self, out: &mut Collector<'_>, end: i64) {
        self.needed(out, end).into_iter().for_each(|group| group.forgotten = group.forgotten.max(end));
    }

    /// Looks for a span of a key that overlaps `start..end` and whose value `matches`.
    pub fn find<'a>(
        &self,
        out: &'a mut Collector<'_>,
        key: &[Value],
        (start, end): (i64, i64),
        matches: impl Fn(&T) -> bool,
    ) -> Found<'a, T> {
        let group = if self.may_exist { out.state(self.handle()).get_mut(SLOT) } else { None };
        let Some(group) = group else { return Found::Nothing };
        let mut spans = group.keys.get_mut(key).into_iter().flatten();
        match spans.rfind(|span| span.start < end && start < span.end && matches(&span.value)) {
            Some(span) => Found::Span(&mut span.value),
            None if start < group.forgotten => Found::Forgotten,
            None => Found::Nothing,
        }
    }

    /// Drops the spans that the floor has passed, and those beyond the limits. Call it for each watermark.
    pub fn sweep(&mut self, out: &mut Collector<'_>) {
        if !std::mem::take(&mut self.may_exist) {
            return;
        }
        let watermark = watermark(out);
        let floor = out.watermark_floor().map_or(watermark, Timestamp::micros);
        let aged = floor.max((Timestamp::from_micros(watermark) - self.keep_for).micros());
        let mut remain = false;
        for table in out.state_groups(self.handle()) {
            let Some(group) = table.get_mut(SLOT) else { continue };
            // Rows that were accepted since a rewind rely on the spans above the watermark.
            let is_full = group.count > group.limit;
            let until = if is_full { group.excess(self.recent).min(watermark).max(aged) } else { aged };
            if is_full || group.oldest <= until {
                group.forget(until);
            }
            if group.keys.is_empty() && group.forgotten <= floor {
                table.remove(SLOT);
            } else {
                remain = true;
            }
        }
        self.may_exist = remain;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a group with one span for each end, after it has been limited.
    fn limited(ends: impl Iterator<Item = i64>) -> Group<()> {
        let spans = ends.zip(0..).map(|(end, key)| ([Value::Int(key)].into(), vec![Span { start: 0, end, value: () }]));
        let mut group = Group { keys: spans.collect(), ..Group::default() };
        group.forget(group.excess(100));
        group
    }

    #[test]
    fn the_older_spans_are_forgotten_but_recent_ones_are_kept_however_many() {
        let spread = limited((1..=5_000).map(|end| end * 10));
        assert!(spread.count < MAX_SPANS && spread.forgotten == spread.oldest - 10);
        let recent = limited((0..5_000).map(|number| 1_000 + number % 100));
        assert_eq!((recent.count, recent.forgotten), (5_000, i64::MIN));
    }
}
