//! Decides which runs to merge.

/// Runs are merged in groups of about this many. More would slow reads, and fewer would upload each entry more often.
const FAN_IN: usize = 12;
/// More runs than this are merged whatever their sizes.
const MANY_RUNS: usize = 32;
/// A merge of up to this size costs little, so it is neither avoided nor postponed.
const CHEAP_BYTES: usize = 16 << 20;
/// State above `CHEAP_BYTES` may take up to this much more space, and up to twice as much, before all runs are merged.
/// Otherwise state of which most changes each second would be rewritten after every other checkpoint.
const SLACK_BYTES: usize = 256 << 20;
/// A larger merge waits until the task has written this fraction of its size. A restored task thus does not begin by
/// rewriting and uploading the runs whose merge its predecessor had not finished.
const WRITTEN_FRACTION: usize = 8;

/// The bytes of a run, and the number of keys that it adds.
pub(super) type Size = (usize, i64);

/// Returns the number of runs to merge, from the newest, or 0. `has_oldest` is `true` if `sizes` ends with the oldest
/// run. `written` is the size of the changes since the task started.
pub(super) fn runs_to_merge(sizes: &[Size], has_oldest: bool, written: usize) -> usize {
    let has_many = sizes.len() > MANY_RUNS;
    let most = if has_many { usize::MAX } else { written.saturating_mul(WRITTEN_FRACTION).max(CHEAP_BYTES) };
    let total: usize = sizes.iter().map(|(bytes, _)| bytes).sum();
    let live = live_bytes(sizes);
    let slack = if live > CHEAP_BYTES { SLACK_BYTES.min(live.saturating_mul(2)) } else { 0 };
    let has_enough = sizes.len() > 2 || sizes.len() == 2 && total > CHEAP_BYTES && keys(sizes) < sizes[1].1 / 2;
    // Apart from the slack, overwritten and removed entries then take at most about half of the space.
    if has_oldest && has_enough && total <= most && total.saturating_sub(slack) / 2 >= live {
        return sizes.len();
    }
    let (mut sum, mut largest, mut count) = (0, 0, 0);
    for (number, (bytes, _)) in sizes.iter().enumerate() {
        (sum, largest) = (sum + bytes, largest.max(*bytes));
        if number + 1 >= FAN_IN && sum >= largest * FAN_IN * 3 / 4 && sum <= most {
            count = number + 1;
        }
    }
    if count == 0 && has_many { FAN_IN } else { count }
}

/// Estimates the size of all runs after a merge. Keys are assumed to be as large as those of the oldest run, so state
/// that only grows is not rewritten as a whole, and state that has shrunk is.
fn live_bytes(sizes: &[Size]) -> usize {
    let ((bytes, oldest), all) = (sizes.last().copied().unwrap_or_default(), keys(sizes));
    if bytes <= CHEAP_BYTES || oldest <= 0 {
        return bytes;
    }
    (bytes as f64 * all.max(0) as f64 / oldest as f64) as usize
}

fn keys(sizes: &[Size]) -> i64 {
    sizes.iter().map(|(_, keys)| keys).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Adds 1,000 runs of 1 MiB to one of 100 MiB and 100 keys. Each adds `keys`. Returns the MiB written, and the
    /// greatest number of runs.
    fn simulate(keys: i64) -> (usize, usize) {
        let (mut sizes, mut written, mut most) = (vec![(100 * MIB, 100)], 0, 0);
        for step in 1..=1_000 {
            sizes.insert(0, (MIB, keys));
            written += 1;
            while let count @ 1.. = runs_to_merge(&sizes, true, step * MIB) {
                let (bytes, added) = sizes.drain(..count).fold((0, 0), |sum, run| (sum.0 + run.0, sum.1 + run.1));
                let bytes = if sizes.is_empty() { added as usize * MIB } else { bytes };
                sizes.insert(0, (bytes, added));
                written += bytes / MIB;
            }
            most = most.max(sizes.len());
        }
        (written, most)
    }

    #[test]
    fn changes_and_new_keys_are_written_a_few_times_and_leave_few_runs() {
        for (keys, most) in [(0, 3_000), (1, 4_000)] {
            let (written, runs) = simulate(keys);
            assert!(written < most && runs <= MANY_RUNS, "{keys}: {written} {runs}");
        }
    }

    #[test]
    fn only_overwritten_keys_cause_a_merge_of_all_runs() {
        let runs = |added| [(150 * MIB, added), (150 * MIB, added), (100 * MIB, 100)];
        assert_eq!([0, 150].map(|added| runs_to_merge(&runs(added), true, 300 * MIB)), [3, 0]);
    }

    #[test]
    fn removing_most_keys_frees_their_space() {
        let runs = |removed: i64| [(MIB, -removed), (100 * MIB, 100)];
        assert_eq!([10, 90].map(|removed| runs_to_merge(&runs(removed), true, 100 * MIB)), [0, 2]);
    }

    #[test]
    fn a_restored_task_postpones_a_large_merge_unless_it_has_many_runs() {
        let merged = |runs, written| runs_to_merge(&vec![(10 * MIB, 10); runs], false, written * MIB);
        assert_eq!([merged(12, 1), merged(12, 15), merged(40, 0)], [0, 12, 40]);
    }
}
