//! The rows of one key of a join.
//!
//! Each side appends its rows to a page in the key's value, so a key with few rows needs no map. A full page becomes an
//! entry of the key's map, whose sort key is its side, its earliest time and its number. The times of pages can overlap.

use std::ops::Bound;

use serde::{Deserialize, Serialize};
use squall::{MapState, Result, Scope, SortKey, Value};

use super::page::Page;

pub(super) const LEFT: usize = 0;
pub(super) const RIGHT: usize = 1;
/// A page of this size is full. A change of one row rewrites its page, which this keeps cheap.
const PAGE_BYTES: usize = 2 << 10;
/// The most pages that are read at once.
const MAX_READ: usize = 64;
/// The number of a side's open page, which is newer than those in the map.
pub(super) const OPEN: i64 = i64::MAX;

/// Bounds on the times in a side's full pages.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Extent {
    pub oldest: i64,
    newest: i64,
    /// The greatest distance between two times in one page.
    span: i64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Side {
    pub open: Page,
    /// `None` if the side has no full pages.
    pub full: Option<Extent>,
}

/// The value of one key.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Sides {
    pub sides: [Side; 2],
    /// The number of full pages so far.
    pages: i64,
    /// The time of the earliest timer.
    pub timer: Option<i64>,
}

impl Sides {
    /// Creates a value without rows.
    pub fn with_timer(timer: Option<i64>) -> Self {
        Self { timer, ..Self::default() }
    }

    /// Adds a row. If that fills its page, returns the entry that the caller must insert into the key's map.
    pub fn push(
        &mut self,
        side: usize,
        (time, matched): (i64, bool),
        row: &[Value],
    ) -> std::result::Result<Option<(SortKey, Page)>, super::page::EncodeError> {
        self.sides[side].open.push(time, matched, row).map(|()| self.take_full(side))
    }

    /// Removes a side's open page if it is full. Returns the entry that the caller must insert into the key's map.
    #[inline]
    pub fn take_full(&mut self, side: usize) -> Option<(SortKey, Page)> {
        let Side { open, full } = &mut self.sides[side];
        if open.size() < PAGE_BYTES {
            return None;
        }
        let (oldest, newest) = open.times()?;
        let before = full.unwrap_or(Extent { oldest, newest, span: 0 });
        let span = before.span.max(newest.saturating_sub(oldest));
        *full = Some(Extent { oldest: before.oldest.min(oldest), newest: before.newest.max(newest), span });
        self.pages += 1;
        Some((position(side, oldest).int(self.pages), std::mem::take(open)))
    }

    /// Records that a timer is needed at `at`. Returns `true` if none is due by then.
    pub fn arm(&mut self, at: i64) -> bool {
        let is_needed = self.timer.is_none_or(|timer| at < timer);
        if is_needed {
            self.timer = Some(at);
        }
        is_needed
    }
}

impl Extent {
    /// Returns the bounds after rows of any page have been given the later time `now`.
    pub fn renewed(self, now: i64) -> Self {
        let newest = self.newest.max(now);
        Self { newest, span: newest.saturating_sub(self.oldest), ..self }
    }

    /// Returns bounds on the earliest time of the pages that can have rows from `first` to `last`, if any can.
    pub fn overlapping(self, (first, last): (i64, i64)) -> Option<(i64, i64)> {
        (first <= self.newest && self.oldest <= last).then(|| (first.saturating_sub(self.span).max(self.oldest), last))
    }
}

/// Returns a sort key that precedes a side's pages from `time` on.
fn position(side: usize, time: i64) -> SortKey {
    SortKey::from(&[side as u8][..]).int(time)
}

/// Returns the earliest time and the number of a page.
fn locate(sort: &SortKey) -> Result<(i64, i64)> {
    let parts = SortKey::from(sort.get(1..).unwrap_or_default());
    let mut parts = parts.reader();
    Ok(parts.int().zip(parts.int()).ok_or("a stored page has no time")?)
}

/// The full pages of one side of one key.
#[derive(Clone, Copy)]
pub(super) struct FullPages<'a> {
    pub map: MapState<Page>,
    pub key: &'a [Value],
    pub side: usize,
}

impl FullPages<'_> {
    /// Calls `visit` with the number of each page whose earliest time is within bounds. It returns `true` if it has changed
    /// the page.
    pub fn visit<S: Scope>(
        self,
        times: (i64, i64),
        out: &mut S,
        mut visit: impl FnMut(i64, &mut Page, &mut S) -> Result<bool>,
    ) -> Result {
        self.visit_entries(times, out, |sort, page, out| visit(locate(sort)?.1, page, out))
    }

    /// Like [`visit`](Self::visit), but passes each page's sort key.
    pub fn visit_entries<S: Scope>(
        self,
        (first, last): (i64, i64),
        out: &mut S,
        mut visit: impl FnMut(&SortKey, &mut Page, &mut S) -> Result<bool>,
    ) -> Result {
        let mut from = Some(Bound::Included(position(self.side, first)));
        while let Some(start) = from.take() {
            let end = Bound::Excluded(position(self.side, last.saturating_add(1)));
            let pages = self.map.scan(out, self.key, (start, end), MAX_READ)?;
            from = pages.get(MAX_READ - 1).map(|(sort, _)| Bound::Excluded(sort.clone()));
            for (sort, mut page) in pages {
                if visit(&sort, &mut page, out)? {
                    self.map.insert(out, self.key, &sort, &page)?;
                }
            }
        }
        Ok(())
    }

    /// Removes the rows before `time`, after calling `visit` with each page that has one. Returns the new extent.
    pub fn remove_before(
        self,
        (extent, time): (Extent, i64),
        out: &mut impl Scope,
        mut visit: impl FnMut(i64, &Page) -> Result,
    ) -> Result<Option<Extent>> {
        // Most timers expire few rows, so the reads start small.
        let (mut from, mut limit, mut remaining) = (Some(Bound::Included(position(self.side, extent.oldest))), 2, None);
        let mut keep = |oldest: i64| remaining = Some(remaining.map_or(oldest, |known: i64| known.min(oldest)));
        'reads: while let Some(start) = from.take() {
            let pages = self.map.scan(out, self.key, (start, Bound::Excluded(position(self.side, i64::MAX))), limit)?;
            from = pages.get(limit - 1).map(|(sort, _)| Bound::Excluded(sort.clone()));
            for (sort, mut page) in pages {
                let (oldest, number) = locate(&sort)?;
                if oldest >= time {
                    keep(oldest);
                    break 'reads;
                }
                visit(number, &page)?;
                self.map.remove(out, self.key, &sort)?;
                if let Some(oldest) = page.remove_before(time) {
                    self.map.insert(out, self.key, &position(self.side, oldest).int(number), &page)?;
                    keep(oldest);
                }
            }
            limit = MAX_READ.min(limit * 4);
        }
        Ok(remaining.map(|oldest| Extent { oldest, ..extent }))
    }
}
