//! Carries the positions of unassigned splits from one checkpoint to the next.
//!
//! A barrier can reach a source before it has discovered its restored splits, and a listing can omit a split for a
//! while. Dropping such a position would read the split again.

use std::collections::{BTreeMap, BTreeSet};

use squall_component::checkpoint::format::{Manifest, SplitEntry, TaskEntry};
use squall_component::checkpoint::storage::Claim;
use squall_types::topology::Checked;
use squall_types::topology::rebuild::{Mode, PART};

/// The positions of unassigned splits are dropped once a source has more than this many.
const MAX_UNASSIGNED: usize = 1_000;

/// The restored positions that no task has taken over yet, by component and split.
#[derive(Debug, Default)]
pub(super) struct Unassigned(BTreeMap<String, BTreeMap<String, SplitEntry>>);

impl Unassigned {
    /// Starts with all splits of the restored entries.
    pub fn of<'a>(entries: impl Iterator<Item = &'a TaskEntry>) -> Self {
        let mut unassigned = Self::default();
        for entry in entries.filter(|entry| !entry.splits.is_empty()) {
            unassigned.0.entry(entry.component.clone()).or_default().extend(entry.splits.clone());
        }
        unassigned
    }

    /// Starts with the splits of the checkpoints from which a generation's sources continue.
    pub fn of_claim(claim: &Claim, topology: &Checked) -> Self {
        let replayed = claim.head_start().map_or(&[][..], |it| it.manifest.tasks());
        if claim.round().is_some() {
            return Self::of(replayed.iter());
        }

        let is_computed = |task: &&TaskEntry| {
            let component = topology.index_of_stored(&task.component).map(|index| topology.component(index));
            component.and_then(|it| PART.get(&it.config)).is_some_and(|part| part.mode == Mode::Compute)
        };
        let restored = claim.restored().into_iter().flat_map(Manifest::tasks);
        Self::of(restored.chain(replayed.iter().filter(is_computed)))
    }

    /// Adds the splits that are missing from `entries` to their component's first entry.
    pub fn carry_over(&mut self, entries: &mut [TaskEntry], all_assigned: bool) {
        self.0.retain(|component, splits| {
            let of_component = entries.iter().filter(|entry| entry.component == *component);
            let assigned: BTreeSet<&String> = of_component.flat_map(|entry| entry.splits.keys()).collect();
            splits.retain(|id, _| !assigned.contains(id));
            if all_assigned && !assigned.is_empty() && splits.len() > MAX_UNASSIGNED {
                // One split stays, so that a rebuild notices that the history is incomplete.
                let has_records = |split: &SplitEntry| split.history.as_ref().is_none_or(|it| it.records > 0);
                *splits = std::mem::take(splits).into_iter().filter(|(_, it)| has_records(it)).take(1).collect();
            }
            if let Some(first) = entries.iter_mut().find(|entry| entry.component == *component) {
                first.splits.extend(splits.clone());
            }
            !splits.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(splits: impl IntoIterator<Item = usize>, position: &str) -> TaskEntry {
        let split = SplitEntry { position: position.to_owned(), ..SplitEntry::default() };
        let splits = splits.into_iter().map(|id| (id.to_string(), split.clone())).collect();
        TaskEntry { component: "in".to_owned(), splits, ..TaskEntry::default() }
    }

    #[test]
    fn a_restored_position_is_kept_until_a_task_reports_the_split() {
        let mut unassigned = Unassigned::of([entry([0], "5"), entry([1], "5")].iter());
        let mut entries = [entry([], ""), entry([1], "9")];
        unassigned.carry_over(&mut entries, false);
        assert_eq!(entries, [entry([0], "5"), entry([1], "9")]);
        let mut entries = [entry([], ""), entry([0, 1], "9")];
        unassigned.carry_over(&mut entries, true);
        assert_eq!(entries, [entry([], ""), entry([0, 1], "9")]);
    }

    #[test]
    fn many_unlisted_splits_are_dropped_only_after_all_tasks_have_their_splits() {
        let mut unassigned = Unassigned::of([entry(0..2_000, "5")].iter());
        for (all_assigned, kept) in [(false, 2_000), (true, 2)] {
            let mut entries = [entry([0], "9")];
            unassigned.carry_over(&mut entries, all_assigned);
            assert_eq!(entries[0].splits.len(), kept);
        }
    }
}
