//! Records the checkpoints and failures that each topology's coordinator reports.

use std::collections::BTreeMap;

use squall_proto::v1;

use crate::types::{CheckpointFailure, CheckpointHistory, CommittedCheckpoint};

const MAX_COMMITTED: usize = 300;
const MAX_FAILURES: usize = 20;
/// Longer causes are truncated.
const MAX_CAUSE_BYTES: usize = 1 << 10;

/// Returns the report of a topology's newest generation. During an upgrade, both versions report one.
pub(super) fn latest<'s>(slots: &'s [v1::SlotStats], topology: &str) -> Option<&'s v1::CheckpointStats> {
    let reports = slots.iter().filter(|slot| slot.topology == topology).filter_map(|slot| slot.checkpoints.as_ref());
    reports.max_by_key(|it| it.generation)
}

/// The history of each topology, and the count of rollbacks in its previous report.
#[derive(Default)]
pub(super) struct CheckpointLog(BTreeMap<String, (CheckpointHistory, u64)>);

impl CheckpointLog {
    /// Records what has changed since the last call, and drops removed topologies.
    pub fn observe(&mut self, slots: &[v1::SlotStats], at_ms: u64, exists: impl Fn(&str) -> bool) {
        for name in slots.iter().filter(|slot| slot.checkpoints.is_some()).map(|slot| &slot.topology) {
            let Some(report) = latest(slots, name) else { continue };
            // Rollbacks from before the first report have no known time.
            let (history, rollbacks) =
                self.0.entry(name.clone()).or_insert_with(|| (CheckpointHistory::default(), report.rollbacks));
            if std::mem::replace(rollbacks, report.rollbacks) < report.rollbacks {
                let cause = report.last_error[..report.last_error.floor_char_boundary(MAX_CAUSE_BYTES)].to_owned();
                let checkpoint = history.committed.last().map_or(0, |it| it.number);
                push(&mut history.failures, CheckpointFailure { at_ms, checkpoint, cause }, MAX_FAILURES);
            }
            let last = history.committed.last();
            if report.number > 0 && last.is_none_or(|it| it.number != report.number) {
                let committed = CommittedCheckpoint {
                    number: report.number,
                    generation: report.generation,
                    // The charts need ascending times.
                    at_ms: at_ms.saturating_sub(report.age_ms).max(last.map_or(0, |it| it.at_ms + 1)),
                    bytes: report.bytes,
                    duration_ms: report.duration_ms,
                    pause_ms: report.pause_ms,
                };
                push(&mut history.committed, committed, MAX_COMMITTED);
            }
        }
        self.0.retain(|name, _| exists(name));
    }

    pub fn history(&self, topology: &str) -> CheckpointHistory {
        self.0.get(topology).map_or_default(|(history, _)| history.clone())
    }
}

fn push<T>(items: &mut Vec<T>, item: T, limit: usize) {
    if items.len() == limit {
        items.remove(0);
    }
    items.push(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(number: u64, rollbacks: u64) -> [v1::SlotStats; 1] {
        let last_error = "lost".to_owned();
        let checkpoints = v1::CheckpointStats { number, rollbacks, age_ms: 5, last_error, ..Default::default() };
        [v1::SlotStats { topology: "t".to_owned(), checkpoints: Some(checkpoints), ..Default::default() }]
    }

    #[test]
    fn each_checkpoint_and_new_rollback_is_recorded_once() {
        let mut log = CheckpointLog::default();
        for (at_ms, number, rollbacks) in [(10, 0, 3), (20, 1, 3), (30, 1, 4), (40, 1, 4), (50, 0, 0), (60, 3, 0)] {
            log.observe(&report(number, rollbacks), at_ms, |_| true);
        }
        let CheckpointHistory { committed, failures } = log.history("t");
        assert_eq!(committed.iter().map(|it| (it.number, it.at_ms)).collect::<Vec<_>>(), [(1, 15), (3, 55)]);
        assert_eq!(
            failures.iter().map(|it| (it.at_ms, it.checkpoint, &*it.cause)).collect::<Vec<_>>(),
            [(30, 1, "lost")]
        );
        (4..1_000).for_each(|number| log.observe(&report(number, 0), 60, |_| true));
        assert_eq!(log.history("t").committed.len(), MAX_COMMITTED);
        log.observe(&[], 70, |_| false);
        assert!(log.history("t").committed.is_empty());
    }
}
