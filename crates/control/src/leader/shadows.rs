//! Keeps a rebuild's shadow on live workers, and releases the files of one that was abandoned.

use squall_types::cluster::checkpoint_files::SHADOW_KEY;
use squall_types::cluster::{SlotId, TopologyName};

use super::cells;
use super::planning::replace_standby;
use super::protocol::Context;
use super::workers::Workers;
use crate::{Command, Deployed, MoveShadow, State};

/// Returns the command that moves a shadow away from the slots that it `must_leave`, if there is room elsewhere.
pub(super) fn relocate(
    cx: Context<'_>,
    workers: &Workers,
    name: &TopologyName,
    must_leave: impl Fn(&SlotId) -> bool,
) -> Option<Command> {
    let standby = cx.state.standby(name).filter(|it| it.is_new() && it.other().slots().any(&must_leave))?;
    let assignment = replace_standby(cx.state, workers, name, cx.cluster_time)?;

    let shadow = MoveShadow { name: name.clone(), since: standby.since(), assignment };
    Some(Command::MoveShadow(Box::new(shadow)))
}

/// Returns the command that empties the head of a shadow whose version was rolled back. The running version then deletes
/// its files.
pub(super) fn release(state: &State, topology: &Deployed) -> Option<Command> {
    state.topology_cell(topology.name(), SHADOW_KEY).filter(|cell| !cell.value.is_empty())?;

    let was_rolled_back = state.next_version(topology) > topology.current().version.next();
    if !was_rolled_back || state.standby(topology.name()).is_some() {
        return None;
    }
    cells::write(state, topology, SHADOW_KEY, Vec::new())
}
