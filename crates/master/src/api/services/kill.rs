//! Kills a topology, unless that could lose output that is only in its checkpoints, or rejected records.

use std::time::Duration;

use squall_control::{Command, Deployed, Outcome};
use squall_types::cluster::TopologyName;
use squall_types::codes;

use crate::api::fault::{Answer, Fault};
use crate::core::{Core, ProposalMeta};
use crate::health::rejected::kill_obstacle;
use crate::health::uncommitted::Uncommitted;

/// Kills a topology. A wait of zero forces the kill.
pub(super) async fn kill(
    core: &Core,
    meta: ProposalMeta,
    name: TopologyName,
    wait: Option<Duration>,
) -> Answer<Outcome> {
    let has_checkpoints = core.read().topology(&name).is_some_and(Deployed::has_checkpoints);
    let is_forced = wait == Some(Duration::ZERO);
    if has_checkpoints && !is_forced {
        let view = core.leading()?.view().await?;
        let now = core.cluster_time();
        let state = core.read();
        let is_repeated = matches!(state.answered(meta.request, now), Ok(Some(_)));
        let topology = state.topology(&name).filter(|_| !is_repeated);
        if let Some(uncommitted) = topology.and_then(|topology| Uncommitted::of(&state, &view, topology)) {
            return Err(uncommitted.refusal());
        }
    }
    if !is_forced {
        let now = core.cluster_time();
        let state = core.read();
        let is_repeated = matches!(state.answered(meta.request, now), Ok(Some(_)));
        let topology = state.topology(&name).filter(|_| !is_repeated);
        if let Some((cause, next_step)) = topology.and_then(|topology| kill_obstacle(&state, topology)) {
            return Err(Fault::new(tonic::Code::FailedPrecondition, codes::KILL_DELETES_REJECTED, cause, next_step));
        }
    }
    let outcome = core.decide(meta, Command::Kill { name: name.clone(), wait }).await?;
    // A forced kill removes the topology at once, because the leader would wait for the sinks. If they are healthy, the
    // leader may already have removed it.
    if has_checkpoints
        && is_forced
        && let Err(fault) = core.decide(core.own(), Command::FinishKill(name)).await
    {
        tracing::debug!(code = %fault.code(), "a forced kill did not remove its topology: {}", fault.failure().cause);
    }
    Ok(outcome)
}
