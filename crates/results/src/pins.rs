//! Limits the files and indexes that slow readers keep from being deleted.
//!
//! A reader *pins* the segments of its checkpoint that the served one no longer has.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use squall_component::checkpoint::format::SegmentId;
use tokio::sync::watch;

use crate::catalog::Snapshot;
use crate::limits::{Limits, Usage};
use crate::table::Table;

/// Readers may always pin this much, if the limits of the server have room for it.
const MIN_PINNED_BYTES: u64 = 256 << 20;

/// A checkpoint that has been served.
struct Loaded {
    tables: Vec<Weak<Table>>,
    recall: watch::Sender<bool>,
    /// Whether an earlier round has found it replaced. Most readers are done before the next.
    was_replaced: bool,
}

/// The checkpoints that readers may still hold, oldest first.
#[derive(Default)]
pub(crate) struct Pins(Mutex<Vec<Loaded>>);

/// Returns the size of the segments that readers may pin, if the served results have this usage.
fn room(limits: &Limits, served: Usage) -> u64 {
    // The indexes of pinned segments are as large, in proportion, as those of the served ones.
    let free_memory = limits.index_memory().saturating_sub(served.memory);
    let by_memory = served.disk.checked_div(served.memory).map_or(u64::MAX, |ratio| free_memory * ratio.max(1));
    let by_disk = limits.disk.saturating_sub(served.disk);

    MIN_PINNED_BYTES.max(2 * served.disk).min(by_disk).min(by_memory)
}

/// The segments that exist, and the room for further ones.
struct Kept {
    segments: BTreeSet<SegmentId>,
    room: u64,
}

impl Kept {
    /// Adds the segments of a checkpoint, if those that are new fit.
    fn add(&mut self, segments: impl Iterator<Item = SegmentId>) -> bool {
        let new = BTreeSet::from_iter(segments.filter(|id| !self.segments.contains(id)));
        let Some(room) = self.room.checked_sub(new.iter().map(|(bytes, _)| *bytes as u64).sum()) else { return false };

        self.room = room;
        self.segments.extend(new);
        true
    }
}

impl Pins {
    /// Records a checkpoint that is about to be served.
    pub fn add(&self, snapshot: &Snapshot) {
        let tables = snapshot.tables.values().flatten().map(Arc::downgrade).collect();
        self.0.lock().push(Loaded { tables, recall: snapshot.recall.clone(), was_replaced: false });
    }

    /// Recalls the oldest of the replaced checkpoints, until the others fit beside those that are `served`.
    pub fn enforce(&self, served: &[Arc<Snapshot>], usage: Usage, limits: &Limits) {
        let mut loaded = self.0.lock();
        loaded.retain(|it| it.tables.iter().any(|table| table.strong_count() > 0));

        let tables = served.iter().flat_map(|snapshot| snapshot.tables.values().flatten());
        let segments = tables.flat_map(|table| table.runs.segment_ids()).collect();
        let mut kept = Kept { segments, room: room(limits, usage) };

        for checkpoint in loaded.iter_mut().rev() {
            let is_served = served.iter().any(|snapshot| snapshot.recall.same_channel(&checkpoint.recall));
            if !std::mem::replace(&mut checkpoint.was_replaced, !is_served) || is_served {
                continue;
            }

            let tables = Vec::from_iter(checkpoint.tables.iter().filter_map(Weak::upgrade));
            if !kept.add(tables.iter().flat_map(|table| table.runs.segment_ids())) {
                checkpoint.recall.send_replace(true);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_segment_counts_once_however_many_checkpoints_have_it() {
        let mut kept = Kept { segments: BTreeSet::from([(100, 1)]), room: 30 };
        assert!(kept.add([(100, 1), (20, 2)].into_iter()));
        assert!(!kept.add([(20, 2), (11, 3)].into_iter()));
        assert!(kept.add([(100, 1), (20, 2), (10, 4)].into_iter()));
    }

    #[test]
    fn readers_pin_twice_the_results_within_the_limits_of_disk_and_memory() {
        let query_time = Duration::from_secs(30);
        let limits = Limits { memory: 300 << 20, disk: 10_000 << 20, query_time, query_rows: 1, queries: 1 };
        let room = |disk: u64, memory: u64| room(&limits, Usage { disk: disk << 20, memory: memory << 20 }) >> 20;

        assert_eq!([room(0, 0), room(100, 1), room(1_000, 10)], [256, 256, 2_000]);
        assert_eq!([room(9_000, 10), room(900, 90)], [1_000, 100]);
    }
}
