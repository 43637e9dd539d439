//! Keeps the difference between a rebuilt result and the one that the old version has written.
//!
//! After each complete comparison, the table `written` has the new result, and `waiting` has the rows that turn the old
//! one into it. A comparison reads only the keys that have changed in either result since the one before.

use squall_state::Changed;
use squall_types::topology::rebuild::Difference;
use squall_types::{KeyGroup, Value};

use super::Outbox;
use super::tables::{Result, Scan, UNKNOWN, Written};

/// The number of arrived rows that one step compares.
const ROWS_AT_ONCE: usize = 256;

pub(super) struct Comparison {
    difference: Difference,
    pub has_arrivals: bool,
    arrivals: Option<Scan>,
    /// The last key of the old version that has been compared, inside a key group.
    last: Option<Vec<Value>>,
}

impl Comparison {
    pub fn new(difference: Difference) -> Self {
        Self { difference, has_arrivals: false, arrivals: None, last: None }
    }
}

/// The effect of a rebuild on one key of the target.
#[derive(Debug, PartialEq, Eq)]
enum Effect {
    Keep,
    Write,
    Delete,
}

/// Decides the effect from the hashes of the key's rows in the two results.
fn effect(difference: Difference, old: Option<u64>, new: Option<u64>) -> Effect {
    match (difference, old, new) {
        (Difference::ChangedRows, _, Some(_)) if old == new => Effect::Keep,
        (_, _, Some(_)) => Effect::Write,
        (Difference::Ignored, _, None) | (_, None, None) => Effect::Keep,
        (_, Some(_), None) => Effect::Delete,
    }
}

impl Outbox {
    /// Compares some keys before a barrier. Returns `false` if no more need to be.
    ///
    /// If `may_pause`, it leaves the old version's remaining key groups to the next barrier.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn compare(&mut self, may_pause: bool) -> Result<bool> {
        let Some(mut comparison) = self.comparison.take() else { return Ok(false) };
        let has_more = if comparison.has_arrivals {
            self.compare_arrivals(&mut comparison).map(|()| true)
        } else if may_pause && comparison.last.is_none() {
            Ok(false)
        } else {
            self.compare_old_changes(&mut comparison)
        };

        self.comparison = Some(comparison);
        has_more
    }

    /// Ends the rebuild, if there is one, at a barrier. The waiting rows are then the writer's to take.
    pub fn end_comparison(&mut self) {
        self.entry.deleted = if self.comparison.take().is_some() { self.entry.deletions } else { 0 };
        self.store.follow(None);
    }

    fn compare_arrivals(&mut self, comparison: &mut Comparison) -> Result {
        let tables = self.tables()?;
        let scan = comparison.arrivals.get_or_insert_with(|| Scan::new(self.layout.groups.clone()));

        for _ in 0..ROWS_AT_ONCE {
            let Some((group, key)) = scan.next(&mut self.store, tables.arrived)? else {
                comparison.arrivals = None;
                comparison.has_arrivals = false;
                break;
            };

            let scope = &mut (&mut self.store, group);
            let new = tables.arrived.remove(scope, &key)?.filter(|row| !self.layout.is_deletion(row));
            let old = tables.written.followed(scope, &key)?;
            self.settle(comparison.difference, (group, &key), old, new)?;
        }
        Ok(())
    }

    fn compare_old_changes(&mut self, comparison: &mut Comparison) -> Result<bool> {
        let tables = self.tables()?;
        let Some(group) = self.store.followed().and_then(|it| it.groups.clone().next()) else { return Ok(false) };
        let group = KeyGroup::new(group);

        let changes = tables.written.followed_changes(&mut (&mut self.store, group), comparison.last.as_deref())?;
        comparison.last = changes.last().map(|change| change.key.clone());
        if let Some(followed) = self.store.followed().filter(|_| changes.is_empty()) {
            followed.groups.start += 1;
        }

        for Changed { key, after, .. } in changes {
            let new = tables.written.get(&mut (&mut self.store, group), &key)?.and_then(|it| it.1.clone());
            self.settle(comparison.difference, (group, &key), after, new)?;
        }
        Ok(true)
    }

    /// Records a key's row in the new result, and the row that its target needs.
    fn settle(
        &mut self,
        difference: Difference,
        (group, key): (KeyGroup, &[Value]),
        old: Option<Written>,
        new: Option<Vec<Value>>,
    ) -> Result {
        let hash = new.as_ref().map(|row| self.layout.hash_of(row));
        let waiting = match effect(difference, old.map(|it| it.0), hash) {
            Effect::Keep => None,
            Effect::Write => new.clone(),
            Effect::Delete => self.layout.deletion_of(key),
        };

        if self.entry.remembers.is_some() {
            let tables = self.tables()?;
            let scope = &mut (&mut self.store, group);
            // A further rebuild may begin before the target has the waiting row.
            let hash = if waiting.is_some() { Some(UNKNOWN) } else { hash };
            match hash {
                Some(hash) => tables.written.insert(scope, key, Written(hash, new))?,
                None => drop(tables.written.remove(scope, key)?),
            }
        }
        self.set_waiting(group, key, waiting).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_that_the_old_version_wrote_is_deleted() {
        for difference in [Difference::AllRows, Difference::ChangedRows] {
            assert_eq!(effect(difference, Some(1), None), Effect::Delete);
            assert_eq!(effect(difference, Some(UNKNOWN), None), Effect::Delete);
            assert_eq!(effect(difference, None, None), Effect::Keep);
        }
        assert_eq!(effect(Difference::Ignored, Some(1), None), Effect::Keep);
    }

    #[test]
    fn an_equal_row_is_skipped_only_if_the_rebuild_writes_changes() {
        assert_eq!(effect(Difference::ChangedRows, Some(1), Some(1)), Effect::Keep);
        assert_eq!(effect(Difference::ChangedRows, Some(1), Some(2)), Effect::Write);
        assert_eq!(effect(Difference::ChangedRows, None, Some(2)), Effect::Write);
        assert_eq!(effect(Difference::AllRows, Some(1), Some(1)), Effect::Write);
    }
}
