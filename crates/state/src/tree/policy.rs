//! Decides which runs to merge.

/// Runs are merged in groups of about this many. More would slow reads, and fewer would upload each entry more often.
const FAN_IN: usize = 8;
/// More runs than this are merged whatever their sizes.
const MANY_RUNS: usize = 24;

/// Returns the number of runs to merge, from the newest, or 0. `has_oldest` is `true` if `sizes` ends with the oldest
/// run.
pub(super) fn runs_to_merge(sizes: &[usize], has_oldest: bool) -> usize {
    let total: usize = sizes.iter().sum();
    // Overwritten and removed entries then take at most about half of the space.
    if has_oldest && sizes.len() > 2 && sizes.last().is_some_and(|oldest| total >= 2 * oldest) {
        return sizes.len();
    }
    let (mut sum, mut largest, mut count) = (0, 0, 0);
    for (number, size) in sizes.iter().enumerate() {
        (sum, largest) = (sum + size, largest.max(*size));
        if number + 1 >= FAN_IN && sum >= largest * FAN_IN / 2 {
            count = number + 1;
        }
    }
    if count == 0 && sizes.len() > MANY_RUNS { FAN_IN } else { count }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_changes_to_a_large_state_are_rewritten_a_few_times_and_leave_few_runs() {
        let (mut sizes, mut written) = (vec![100], 0);
        for _ in 0..1_000 {
            sizes.insert(0, 1);
            written += 1;
            while let count @ 1.. = runs_to_merge(&sizes, true) {
                let merged = sizes.drain(..count).sum::<usize>().min(100);
                sizes.insert(0, merged);
                written += merged;
            }
            assert!(sizes.len() <= 16, "{sizes:?}");
        }
        assert!(written < 4_000, "{written}");
    }
}
