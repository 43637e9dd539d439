//! Tells the built-in operators their part in a [rebuild](crate::checkpoint::rebuild).

use std::ops::Range;
use std::time::Duration;

use squall_types::Timestamp;
use squall_types::topology::key_groups_of_task;

use super::BoltContext;
pub use crate::checkpoint::rebuild::Mode;
use crate::checkpoint::rebuild::{ceiling, mode_of, since_of};

/// Returns a bolt's behaviour until the first barrier, if it takes part in a rebuild.
pub fn mode(context: &BoltContext<'_>) -> Option<Mode> {
    mode_of(context.info)
}

/// Returns the start of the replay, if a bolt takes part in a rebuild from a shortened history.
pub fn since(context: &BoltContext<'_>) -> Option<Timestamp> {
    since_of(context.info)
}

/// Returns the watermark that a rebuilt bolt had in the old version, if it had one.
pub fn old_watermark(context: &BoltContext<'_>) -> Option<Timestamp> {
    context.info.rebuild.as_ref()?.watermark.map(|at| ceiling(Some(at)))
}

/// Returns the time after which a bolt must let a barrier pass and continue at the next one, if it runs in a shadow.
pub fn slice(context: &BoltContext<'_>) -> Option<Duration> {
    context.info.rebuild.as_ref()?.slice
}

/// Returns `true` if a bolt runs in a shadow, and must keep its net changes in its state until the switch.
pub fn holds_changes(context: &BoltContext<'_>) -> bool {
    context.info.rebuild.as_ref().is_some_and(|part| part.holds_changes && part.slice.is_some())
}

/// Returns the key groups in which a shadow may have [held](holds_changes) changes of a bolt.
pub fn held_groups(context: &BoltContext<'_>) -> Range<u16> {
    let info = context.info;
    let is_held = info.rebuild.as_ref().is_some_and(|part| part.holds_changes);
    let Some(topology) = info.topology.as_deref().filter(|_| is_held) else { return 0..0 };

    key_groups_of_task(topology.topology().key_groups, info.tasks as u16, info.index as u16)
}
