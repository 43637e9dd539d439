//! Keeps a replay within the records and the event time that the old version had reached.

use std::collections::{BTreeMap, VecDeque};

use squall_types::{Mark, Timestamp};

use super::erased::{DynSource, Position};
use super::{ReplayedSplit, SourceEvent, SplitHandle};

/// The next step after a replay has lost input.
pub(super) const REPLAY_FAILED: &str = "the rebuild cannot finish, so restore the input or return to the old version";

/// The progress of one replayed split.
struct Count {
    read: u64,
    total: u64,
    stops_itself: bool,
    /// The position of the batch that has the last record. It may lie beyond that record.
    last_position: Option<String>,
}

/// The bounds of one task's replay.
pub(super) struct Limits {
    /// By split ID, for the splits of all tasks.
    counts: BTreeMap<String, Count>,
    /// The task's old watermark.
    pub watermark: Timestamp,
    /// The lowest time to which the old watermark could go back.
    pub floor: Timestamp,
}

impl Limits {
    pub fn new(splits: &[ReplayedSplit<Position>], watermark: Timestamp, floor: Timestamp) -> Self {
        let count = |it: &ReplayedSplit<_>| Count {
            read: 0,
            total: it.records,
            stops_itself: it.stops_itself,
            last_position: None,
        };
        Self { counts: splits.iter().map(|split| (split.id.clone(), count(split))).collect(), watermark, floor }
    }

    /// Returns the number of records in these splits.
    pub fn total(&self, ids: &[String]) -> u64 {
        ids.iter().filter_map(|id| self.counts.get(id)).map(|count| count.total).sum()
    }

    /// Returns `true` if a split that the task has saved at this position has been read to its end.
    pub fn is_finished_at(&self, id: &str, position: &str) -> bool {
        self.counts.get(id).is_some_and(|count| count.last_position.as_deref() == Some(position))
    }

    /// Lowers a mark to the old version's. A split that the replay has finished gets more rows afterwards.
    pub fn lower(&self, mark: Mark) -> Mark {
        match mark {
            Mark::Floor(at) => Mark::Floor(at.min(self.floor)),
            other => other.map_watermark(|at| at.min(self.watermark)),
        }
    }

    /// Ends each split among the `events` of one poll after its last old record. `ids` are the task's splits by handle.
    ///
    /// # Errors
    /// Fails if a split ends too early.
    pub fn apply(
        &mut self,
        events: &mut VecDeque<(SplitHandle, SourceEvent<Position>)>,
        ids: &[String],
        source: &mut dyn DynSource,
    ) -> Result<(), String> {
        for (split, event) in std::mem::take(events) {
            let id = &ids[split.0];
            let count = self.counts.get_mut(id).expect("only replayed splits are assigned");

            match event {
                // Idleness would close windows by today's clock.
                SourceEvent::CaughtUp | SourceEvent::Gone => {}
                event if count.stops_itself => events.push_back((split, event)),
                _ if count.read == count.total => source.pause(split, true),
                SourceEvent::Batch(position, mut batch) => {
                    batch.truncate(usize::try_from(count.total - count.read).unwrap_or(usize::MAX));
                    count.read += batch.records() as u64;
                    if count.read == count.total {
                        count.last_position = Some(position.encode()?.to_string());
                    }

                    events.push_back((split, SourceEvent::Batch(position, batch)));
                    events.extend((count.read == count.total).then_some((split, SourceEvent::Finished)));
                }
                SourceEvent::Behind => events.push_back((split, SourceEvent::Behind)),
                SourceEvent::Finished | SourceEvent::Restarted => {
                    return Err(format!(
                        "{id} has only {} of its {} records; {REPLAY_FAILED}",
                        count.read, count.total
                    ));
                }
            }
        }
        Ok(())
    }
}
