//! Decides which checkpoint files and which checkpoints of killed topologies the masters keep.
//!
//! The name of a checkpoint's file begins with its lineage. A killed topology's files stay in its folder, where a new
//! topology of the same name neither sees them nor pays for them.

use std::time::Duration;

use squall_control::registry::{Deletion, KilledCheckpoint};
use squall_control::{HeadSummary, State};
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use squall_types::cluster::{TopologyName, UnixMillis};
use squall_types::rejected::FileId;

use crate::stores::rejected::index_of;

/// The number of hexadecimal digits in a lineage.
const LINEAGE_DIGITS: usize = 16;

/// Returns the lineage that a file belongs to, or `None` for a file such as a hold.
pub(crate) fn lineage_of(name: &str) -> Option<u64> {
    let (digits, _) = name.split_once('-').filter(|(digits, _)| digits.len() == LINEAGE_DIGITS)?;
    u64::from_str_radix(digits, 16).ok()
}

/// Returns `true` if a file belongs to the checkpoint of a killed topology.
pub(crate) fn is_of_killed(state: &State, name: &str) -> bool {
    lineage_of(name).is_some_and(|lineage| state.killed_checkpoints().iter().any(|it| it.lineage == lineage))
}

/// Selects the files in a topology's folder that no checkpoint needs, now or later.
///
/// A topology writes its head before any file of that lineage. The files must therefore have been listed before `state`
/// was current.
pub(super) fn unused(state: &State, topology: &TopologyName, names: &[String]) -> Vec<String> {
    let head = state.topology_cell(topology, HEAD_KEY).map(|cell| HeadSummary::of(&cell.value));

    let is_live = |name: &str| match &head {
        None => false,
        Some(None) => true,
        Some(Some(head)) => lineage_of(name).is_none_or(|lineage| lineage == head.lineage),
    };
    let (rejected, others): (Vec<_>, Vec<_>) = names.iter().cloned().partition(|name| FileId::parse(name).is_some());
    let mut unused = unused_rejected(state, topology, rejected);
    unused.extend(others.into_iter().filter(|name| !is_live(name) && !is_of_killed(state, name)));
    unused
}

/// Selects the garbage among files of rejected records.
fn unused_rejected(state: &State, topology: &TopologyName, names: Vec<String>) -> Vec<String> {
    if names.is_empty() || state.topology(topology).is_none() {
        return names;
    }

    // A later release may have written an index that this master cannot read.
    let Ok((index, version)) = index_of(state, topology) else { return Vec::new() };
    index.unused(version, &names).into_iter().cloned().collect()
}

/// Returns the checkpoints of killed topologies that must go now. `killed` is sorted by age, oldest first.
///
/// If `needs_room` is set, only the oldest goes, because that may be enough.
pub(super) fn due(
    killed: &[KilledCheckpoint],
    now: UnixMillis,
    keep_for: Duration,
    needs_room: bool,
) -> Vec<(u64, Deletion)> {
    let expired = killed.iter().filter(|it| it.killed_at.plus(keep_for) <= now);
    let mut due: Vec<_> = expired.map(|it| (it.lineage, Deletion::Expired)).collect();

    if due.is_empty() && needs_room {
        due.extend(killed.first().map(|it| (it.lineage, Deletion::NoRoom)));
    }
    due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_checkpoints_files_have_a_lineage() {
        assert_eq!(lineage_of("00000000000000ff-7-1-manifest-0"), Some(255));
        for name in ["hold-7-1800000000000", "ff-7-1-manifest-0", "00000000000000ff"] {
            assert_eq!(lineage_of(name), None, "{name}");
        }
    }

    #[test]
    fn checkpoints_go_when_they_expire_or_one_at_a_time_for_room() {
        let killed = [1, 2, 3].map(|number| KilledCheckpoint {
            topology: "sales".parse().unwrap(),
            lineage: number,
            killed_at: UnixMillis::new(number * 1_000),
            head: [].into(),
        });
        let at = |millis, needs_room| due(&killed, UnixMillis::new(millis), Duration::from_secs(10), needs_room);

        assert_eq!(at(10_999, false), []);
        assert_eq!(at(10_999, true), [(1, Deletion::NoRoom)]);
        assert_eq!(at(12_000, true), [(1, Deletion::Expired), (2, Deletion::Expired)]);
    }
}
