//! Remembers the IDs of a stream's oldest entries while a deleted entry lies ahead of the group.
//!
//! Redis records only the highest ID that `XDEL` has removed, so the deletion of a lower one shows only in the length
//! of the stream. A trim changes the length too. These IDs tell how many entries a trim has removed.

use std::collections::VecDeque;

use super::trimming::{EntryId, Observation};

/// The IDs then take 16 MiB.
const MAX_IDS: usize = 1 << 20;

/// The IDs of consecutive entries, from the first of the stream.
#[derive(Default)]
pub(super) struct Head {
    ids: VecDeque<EntryId>,
}

impl Head {
    pub(super) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Returns the ID after which more entries must be listed, if any.
    pub(super) fn continues_at(&self, observation: &Observation) -> Option<EntryId> {
        let last = self.ids.back().copied().unwrap_or_default();
        let stream = &observation.stream;

        let has_more = last < stream.deleted && stream.continues_after(last);
        (observation.has_deletion_ahead() && has_more && self.ids.len() < MAX_IDS).then_some(last)
    }

    pub(super) fn push(&mut self, id: EntryId) {
        self.ids.push_back(id);
    }

    pub(super) fn clear(&mut self) {
        self.ids = VecDeque::new();
    }

    /// Drops the IDs that no later observation needs.
    pub(super) fn advance(&mut self, observation: &Observation) {
        match observation.stream.entries {
            Some((first, _)) if observation.has_deletion_ahead() => {
                let trimmed = self.ids.partition_point(|id| *id < first);
                self.ids.drain(..trimmed);
            }
            _ => self.clear(),
        }
    }

    /// Counts the entries from `start` to before `end`. Returns `None` if they are not listed, or if any of them lies
    /// after `delivered`.
    pub(super) fn count_delivered(&self, start: EntryId, end: EntryId, delivered: EntryId) -> Option<u64> {
        let start = self.ids.binary_search(&start).ok()?;
        let end = self.ids.binary_search(&end).ok()?;

        if end > start && self.ids[end - 1] > delivered {
            return None;
        }
        end.checked_sub(start).map(|count| count as u64)
    }
}
