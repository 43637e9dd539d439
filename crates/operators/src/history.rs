//! A record of what idleness has closed or expired.
//!
//! A watermark above its floor can go back. The rows that then come are on time, and the bolt must know whether it has
//! already emitted or dropped something that they belong to.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use squall::{BoltContext, Collector, Declarer, KeyGroup, MapState, Result, SortKey, Timestamp, Value, ValueState};

use crate::keyed::{Stored, watermark};

/// The default time for which a span is kept after the watermark has passed it.
pub(crate) const KEEP_CLOSED: Duration = Duration::from_secs(24 * 3_600);
/// A key group with more spans forgets its older ones. A split that stays idle would otherwise multiply the state.
const MAX_SPANS: usize = 128;
/// Spans this close to a group's newest, plus twice the bolt's reach, are kept however many there are.
const RECENT: i64 = 60_000_000;
/// The number of entries of the index that are read at once.
const PAGE: usize = 64;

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

/// Describes the spans of one key group.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Group {
    /// The highest end of a span that was dropped.
    forgotten: i64,
    /// No span ends earlier than `oldest`, or later than `newest`.
    oldest: i64,
    newest: i64,
    count: usize,
    /// The count at which the older spans are next dropped.
    limit: usize,
}

impl Default for Group {
    fn default() -> Self {
        Self { forgotten: i64::MIN, oldest: i64::MAX, newest: i64::MIN, count: 0, limit: MAX_SPANS }
    }
}

/// The ends up to which a sweep drops spans.
#[derive(Clone, Copy)]
struct Sweep {
    aged: i64,
    /// Applies only while the group has too many spans.
    excess: i64,
}

impl Sweep {
    /// Returns `true` if the group's oldest spans, which end at `end`, must be dropped.
    fn drops(self, group: &Group, end: i64) -> bool {
        // Spans with the same end go together.
        end <= self.aged || end <= self.excess && (group.count >= MAX_SPANS * 3 / 4 || end <= group.forgotten)
    }
}

struct Tables<T> {
    groups: ValueState<Group>,
    spans: ValueState<Vec<Span<T>>>,
    /// An entry for each end of a key's spans, which sorts by the end and then the key.
    ends: MapState<()>,
}

fn position(end: i64, key: &[Value]) -> SortKey {
    SortKey::new().int(end).values(key)
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Tables<T> {
    /// Drops spans of the current key group, oldest first.
    fn forget(&self, out: &mut Collector<'_>, group: &mut Group, sweep: Sweep) -> Stored {
        let mut from = Some(Bound::Included(position(group.oldest, &[])));
        group.oldest = i64::MAX;
        while let Some(start) = from.take() {
            let page = self.ends.scan(out, &[], (start, Bound::Unbounded), PAGE)?;
            from = page.get(PAGE - 1).map(|(sort, ())| Bound::Excluded(sort.clone()));
            for (sort, ()) in page {
                let mut parts = sort.reader();
                let end = parts.int().unwrap_or(i64::MIN);
                if !sweep.drops(group, end) {
                    group.oldest = end;
                    return Ok(());
                }
                let key: Vec<_> = std::iter::from_fn(|| parts.value()).collect();
                let spans = self.spans.get_or_insert_with(out, &key, Vec::new)?;
                group.count -= spans.extract_if(.., |span| span.end == end).count();
                group.forgotten = group.forgotten.max(end);
                if spans.is_empty() {
                    self.spans.remove(out, &key)?;
                }
                self.ends.remove(out, &[], &sort)?;
            }
        }
        Ok(())
    }
}

/// For each key, the spans of event time in which new rows would meet something that is no longer in the bolt's state.
pub(crate) struct History<T> {
    tables: Tables<T>,
    keep_for: Duration,
    recent: i64,
    /// The key groups that have a record, or `None` until the first sweep has found those that the task has inherited.
    groups: Option<BTreeSet<KeyGroup>>,
}

impl<T: Serialize + DeserializeOwned + Send + 'static> History<T> {
    pub fn declare(streams: &mut Declarer) {
        streams.value_state::<Group>("history_groups").value_state::<Vec<Span<T>>>("history_spans");
        streams.map_state::<()>("history_ends");
    }

    /// Opens the history of a bolt whose open state covers `reach` microseconds.
    pub fn open(context: &mut BoltContext<'_>, keep_for: Option<Duration>, reach: i64) -> Result<Self> {
        let tables = Tables {
            groups: context.value_state("history_groups")?.compact(),
            spans: context.value_state("history_spans")?.compact(),
            ends: context.map_state("history_ends")?.compact(),
        };
        let recent = reach.saturating_mul(2).saturating_add(RECENT);

        Ok(Self { tables, keep_for: keep_for.unwrap_or(KEEP_CLOSED), recent, groups: None })
    }

    /// Returns the current key group's record if the watermark can go back to before `end`.
    fn needed<'a>(&mut self, out: &'a mut Collector<'_>, end: i64) -> Stored<Option<&'a mut Group>> {
        if out.watermark_floor().is_none_or(|floor| end <= floor.micros()) {
            return Ok(None);
        }
        self.groups.iter_mut().for_each(|groups| _ = groups.insert(out.key_group()));
        self.tables.groups.get_or_insert_with(out, &[], Group::default).map(Some)
    }

    /// Records a span of a key, if it can still matter. It replaces a span with the same times, and extends one that it
    /// touches if `joins` accepts that one's value.
    pub fn record(
        &mut self,
        out: &mut Collector<'_>,
        key: &[Value],
        mut span: Span<T>,
        joins: impl Fn(&T) -> bool,
    ) -> Stored {
        if self.needed(out, span.end)?.is_none() {
            return Ok(());
        }
        let tables = &self.tables;
        let spans = tables.spans.get_or_insert_with(out, key, Vec::new)?;
        let fits = |old: &Span<T>| {
            (old.start, old.end) == (span.start, span.end) && !joins(&span.value)
                || old.start <= span.end && span.start <= old.end && joins(&old.value)
        };
        let (replaced, end) = match spans.iter().rposition(fits) {
            Some(at) => {
                (span.start, span.end) = (span.start.min(spans[at].start), span.end.max(spans[at].end));
                (Some(std::mem::replace(&mut spans[at], span).end), spans[at].end)
            }
            None => {
                let end = span.end;
                spans.push(span);
                (None, end)
            }
        };
        if let Some(unused) = replaced.filter(|old| spans.iter().all(|span| span.end != *old)) {
            tables.ends.remove(out, &[], &position(unused, key))?;
        }
        tables.ends.insert(out, &[], &position(end, key), &())?;
        let group = tables.groups.get_or_insert_with(out, &[], Group::default)?;
        (group.oldest, group.newest) = (group.oldest.min(end), group.newest.max(end));
        group.count += usize::from(replaced.is_none());
        Ok(())
    }

    /// Records that something up to `end` has closed without a span.
    pub fn skip(&mut self, out: &mut Collector<'_>, end: i64) -> Stored {
        self.needed(out, end)?.into_iter().for_each(|group| group.forgotten = group.forgotten.max(end));
        Ok(())
    }

    /// Looks for a span of a key that overlaps `start..end` and whose value `matches`.
    pub fn find<'a>(
        &self,
        out: &'a mut Collector<'_>,
        key: &[Value],
        (start, end): (i64, i64),
        matches: impl Fn(&T) -> bool,
    ) -> Stored<Found<'a, T>> {
        let (tables, may_exist) = (&self.tables, self.groups.as_ref().is_none_or(|it| it.contains(&out.key_group())));
        let group = if may_exist { tables.groups.get(out, &[])?.copied() } else { None };
        let Some(group) = group else { return Ok(Found::Nothing) };
        let is_match = |span: &Span<T>| span.start < end && start < span.end && matches(&span.value);
        // Only a match counts as a write.
        let at = tables.spans.get(out, key)?.and_then(|spans| spans.iter().rposition(is_match));
        Ok(match at {
            Some(at) => Found::Span(&mut tables.spans.get_or_insert_with(out, key, Vec::new)?[at].value),
            None if start < group.forgotten => Found::Forgotten,
            None => Found::Nothing,
        })
    }

    /// Drops the spans that the floor has passed, and those beyond the limits. Call it for each watermark.
    pub fn sweep(&mut self, out: &mut Collector<'_>) -> Stored {
        let (known, tables) = (self.groups.take(), &self.tables);
        let mut groups = BTreeSet::new();
        match known {
            Some(known) => groups = known,
            None => tables.groups.for_each(out, |group, _, _| _ = groups.insert(group))?,
        }
        let (watermark, current) = (watermark(out), out.key_group());
        let floor = out.watermark_floor().map_or(watermark, Timestamp::micros);
        let aged = floor.max((Timestamp::from_micros(watermark) - self.keep_for).micros());
        for number in groups.clone() {
            out.set_key_group(number);
            let mut group = tables.groups.get(out, &[])?.copied().unwrap_or_default();
            // Rows that were accepted since a rewind rely on the spans above the watermark.
            let is_full = group.count > group.limit;
            let excess = if is_full { group.newest.saturating_sub(self.recent).min(watermark) } else { i64::MIN };
            if is_full || group.oldest <= aged {
                tables.forget(out, &mut group, Sweep { aged, excess })?;
                group.limit = MAX_SPANS.max(group.count + group.count / 4);
                tables.groups.insert(out, &[], group)?;
            }
            if group.count == 0 && group.forgotten <= floor {
                tables.groups.remove(out, &[])?;
                groups.remove(&number);
            }
        }
        out.set_key_group(current);
        self.groups = Some(groups);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a group with one span for each of the ascending ends, after it has been limited.
    fn limited(ends: &[i64]) -> Group {
        let mut group = Group { count: ends.len(), ..Group::default() };
        let sweep = Sweep { aged: i64::MIN, excess: ends[ends.len() - 1] - 100 };
        for end in ends {
            if !sweep.drops(&group, *end) {
                return Group { oldest: *end, ..group };
            }
            (group.count, group.forgotten) = (group.count - 1, *end);
        }
        group
    }

    #[test]
    fn the_older_spans_are_forgotten_but_recent_ones_are_kept_however_many() {
        let spread = limited(&Vec::from_iter((1..=5_000).map(|end| end * 10)));
        assert!(spread.count < MAX_SPANS && spread.forgotten == spread.oldest - 10);
        let recent = limited(&Vec::from_iter((0..5_000).map(|number| 1_000 + number / 50)));
        assert_eq!((recent.count, recent.forgotten), (5_000, i64::MIN));
    }
}
