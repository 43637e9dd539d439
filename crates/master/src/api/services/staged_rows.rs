//! Prevents a rollback to a version that could not write the rows that a sink has staged.
//!
//! An edit or a newer release can hold back the rows of a sink until their checkpoint is durable, where the earlier
//! version wrote them at once. That version then cannot restore a checkpoint whose rows the sink has not written yet.

use squall_control::{Deployed, State};
use squall_proto::v1;
use squall_types::cluster::{TopologyName, TopologyVersion};
use squall_types::topology::settings::WRITE_AFTER_CHECKPOINT;
use squall_types::topology::{Component, Topology};
use squall_types::{ComponentId, codes};

use super::read;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;

/// Returns a warning if `new` has such a sink. The old version must then not stay on standby, because the failure of that
/// sink would be the reason to resume it.
pub(super) fn one_way(old: &Deployed, new: &Deployed) -> Option<String> {
    let sinks = newly_deferred(new.shape().checked().components(), old.shape().checked().components());
    let sink = sinks.first().filter(|_| old.has_checkpoints())?;

    Some(format!(
        "sink {sink} now writes after each checkpoint, so version {} does not stay on standby once the new one has opened",
        old.current().version
    ))
}

/// Fails if such a sink reports a problem. A healthy one writes its rows before the current version stops.
pub(super) async fn review_rollback(core: &Core, request: &v1::RollbackRequest) -> Answer<()> {
    let (name, to) = read::earlier(request)?;
    let sinks = sinks_at_risk(&core.read(), &name, to);
    if sinks.is_empty() || request.discard_state {
        return Ok(());
    }

    let view = core.leading()?.view().await?;
    for report in &view.components {
        let is_at_risk = report.topology == name.as_str() && sinks.iter().any(|id| id.as_str() == report.component);
        if is_at_risk && report.problem.is_some() {
            let cause = format!(
                "sink {} has a problem, and the earlier version may be unable to write the rows that it holds",
                report.component
            );
            let next_step = "fix the problem that squall status shows, and then roll back";
            return Err(Fault::new(tonic::Code::FailedPrecondition, codes::CHECKPOINT_INCOMPATIBLE, cause, next_step));
        }
    }
    Ok(())
}

/// Returns the sinks that hold back their rows, and did not in the version to which the rollback returns.
fn sinks_at_risk(state: &State, name: &TopologyName, to: Option<TopologyVersion>) -> Vec<ComponentId> {
    let Some(topology) = state.topology(name) else { return Vec::new() };
    let earlier = match state.standby(name) {
        // The new version has not started to run.
        Some(standby) if standby.is_new() => None,
        Some(standby) => Some(standby.other().current()),
        None => topology.earlier_version(to).ok(),
    };
    let Some(earlier) = earlier else { return Vec::new() };

    // A description that cannot be read must not block the way back.
    let Ok(earlier) = serde_json::from_str::<Topology>(&earlier.description) else { return Vec::new() };
    newly_deferred(&topology.shape().checked().topology().components, &earlier.components)
}

fn newly_deferred(current: &[Component], earlier: &[Component]) -> Vec<ComponentId> {
    let is_deferred = |component: &Component| WRITE_AFTER_CHECKPOINT.get(&component.config) == Some(true);

    let mut sinks = Vec::new();
    for component in current {
        if is_deferred(component) && earlier.iter().any(|it| it.id == component.id && !is_deferred(it)) {
            sinks.push(component.id.clone());
        }
    }
    sinks
}
