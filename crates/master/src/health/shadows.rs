//! The progress of a rebuild that runs beside the old version.

use squall_control::{Deployed, Lifecycle, State};
use squall_proto::v1;
use squall_types::codes;

use super::components::printable;
use super::issues::amber;
use crate::soft_state::View;

/// Returns the progress of a topology's new version, while that replays the history.
pub(crate) fn progress(state: &State, view: &View, topology: &Deployed) -> Option<v1::ShadowStats> {
    let standby = state.standby(topology.name()).filter(|_| state.is_replaying(topology.name()))?.other();
    if standby.lifecycle() != Lifecycle::Active {
        return None;
    }

    let reported = standby.slots().find_map(|slot| view.shadows.get(slot));
    Some(reported.cloned().unwrap_or_default())
}

/// Reports a rebuild, with the deletions that its switch would make.
pub(super) fn concern(state: &State, view: &View, topology: &Deployed) -> Option<v1::Concern> {
    let progress = progress(state, view, topology)?;
    let name = topology.name();
    let version = state.standby(name)?.other().current().version;

    let cancel = format!("`squall rollback {name}` cancels the edit");
    let next_step = if progress.cannot_catch_up {
        format!("apply the edit with a higher `parallelism`, or add workers; {cancel}")
    } else {
        format!("wait; the running version keeps writing, and {cancel}")
    };

    let cause = format!("version {version} is rebuilding: {}", printable(&progress.to_string()));
    Some(amber(format!("topology {name}"), codes::REBUILDING, cause, next_step))
}
