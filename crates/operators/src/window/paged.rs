//! Limits the number of panes or sessions in a key's value, because a value is decoded and written whole.
//!
//! The others are entries of the key's map. An operation first moves those that it needs back into the value, so
//! [`Windows`] always works in memory. Invariant: the value has the key's earliest pane or session.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use squall::{MapState, Scope, SortKey, StateStore, Value, ValueState};
use squall_sql::physical::Aggregation;

use super::{Wanted, Windows};
use crate::keyed::{Keyed, Stored};
use crate::memory_tables;

/// A value with more panes or sessions moves some to the map.
const MAX_INLINE: usize = 128;
/// It then keeps this many of the earliest, which close next, and of the latest, which take most rows.
const KEEP_EARLIEST: usize = 16;
const KEEP_LATEST: usize = 48;
/// The most entries that are read at once.
const MAX_PAGE: usize = 256;

/// The value of one key.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Paged<W> {
    pub inline: W,
    /// The number of entries in the key's map, and an upper bound of their positions.
    stored: usize,
    highest: i64,
}

impl<W: Windows> Paged<W> {
    /// Returns the number of panes or sessions, including those in the map.
    pub fn count(&self) -> usize {
        self.inline.count() + self.stored
    }

    /// Returns `true` if the key's map has entries.
    pub fn has_entries(&self) -> bool {
        self.stored > 0
    }

    /// Removes the panes or sessions that must move to the map. The caller passes them to [`Tables::store`].
    pub fn unload(&mut self, calls: &Aggregation) -> Vec<W::Entry> {
        let Some(surplus) = self.surplus(calls) else { return Vec::new() };
        let entries = self.inline.unload(surplus);
        let positions = entries.iter().map(|entry| W::locate(entry).0);
        self.highest = positions.chain(self.has_entries().then_some(self.highest)).max().unwrap_or(0);
        self.stored += entries.len();
        entries
    }

    fn surplus(&self, calls: &Aggregation) -> Option<Range<usize>> {
        let count = Some(self.inline.count()).filter(|count| *count > MAX_INLINE)?;
        let pinned = self.inline.pinned(calls);
        (count > pinned + MAX_INLINE).then_some(pinned + KEEP_EARLIEST..count - KEEP_LATEST)
    }
}

/// The values and the maps of all keys.
pub(super) struct Tables<W: Windows> {
    pub values: ValueState<Paged<W>>,
    pub entries: MapState<W::Entry>,
}

impl<W: Windows> Tables<W> {
    /// Moves entries from a key's map into its value, and returns the value.
    pub fn load<'a>(
        &self,
        out: &'a mut impl Scope,
        key: &[Value],
        wanted: &[Option<Wanted>],
        calls: &Aggregation,
    ) -> Stored<&'a mut Paged<W>> {
        let highest = self.values.get(out, key)?.map_or(i64::MIN, |paged| paged.highest);
        for wanted in wanted.iter().flatten().filter(|wanted| wanted.from <= highest) {
            self.load_range(out, key, *wanted, calls)?;
        }
        self.values.get_or_insert_with(out, key, Paged::default)
    }

    fn load_range(&self, out: &mut impl Scope, key: &[Value], wanted: Wanted, calls: &Aggregation) -> Stored {
        let (mut next, mut limit) = (Some(wanted.from), 2);
        while let Some(from) = next.take() {
            let page = self.entries.scan(out, key, SortKey::new().int(from).., limit)?;
            let is_full = page.len() == limit;
            for (sort, entry) in page {
                let (position, start) = W::locate(&entry);
                self.entries.remove(out, key, &sort)?;
                let paged = self.values.get_or_insert_with(out, key, Paged::default)?;
                paged.stored -= 1;
                paged.inline.load(entry, calls);
                if start >= wanted.until {
                    return Ok(());
                }
                next = is_full.then_some(position + 1);
            }
            limit = MAX_PAGE.min(limit * 4);
        }
        Ok(())
    }

    /// Writes the result of [`Paged::unload`] to the key's map.
    pub fn store(&self, out: &mut impl Scope, key: &[Value], entries: &[W::Entry]) -> Stored {
        entries.iter().try_for_each(|it| self.entries.insert(out, key, &SortKey::new().int(W::locate(it).0), it))
    }
}

/// Converts a key group of release 0.2.0, and returns its number of panes or sessions.
pub(super) fn convert<W: Windows>(old: &mut StateStore, out: &mut impl Scope, keyed: Keyed<Paged<W>>) -> Stored<usize> {
    memory_tables::move_timers(old, out, memory_tables::TIMERS, keyed.timers())?;
    let mut count = 0;
    for (key, inline) in memory_tables::take::<W>(old, out, memory_tables::STATE)? {
        count += inline.count();
        keyed.values().insert(out, &key, Paged { inline, stored: 0, highest: 0 })?;
    }
    Ok(count)
}
