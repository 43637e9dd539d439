//! Previews and applies actions. The master's services validate them and check the viewer's role.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use http::StatusCode;
use squall_api::model::all;
use squall_daemon::{Clock as _, Machine, Random};
use squall_proto::v1;
use squall_proto::v1::plan_request::What;
use squall_types::cluster::RequestId;

use crate::auth::Viewer;
use crate::backend::Channel;
use crate::extract::Body;
use crate::failure::Failure;
use crate::types::{Action, ActionRequest, Done, LogLevel, Preview};

/// A preview's request ID is accepted for this long. The masters remember IDs for two minutes.
const PREVIEW_LIFETIME: Duration = Duration::from_secs(100);

/// An action as a gRPC request.
enum Call {
    Activate(v1::ActivateRequest),
    Deactivate(v1::DeactivateRequest),
    Rebalance(v1::RebalanceRequest),
    Rollback(v1::RollbackRequest),
    Kill(v1::KillRequest),
    Restart(v1::RestartRequest),
    SetLogLevel(v1::SetLogLevelRequest),
    Drain(v1::DrainRequest),
    Undrain(v1::UndrainRequest),
}

pub(super) async fn preview(viewer: Viewer, Body(action): Body<Action>) -> Result<Json<Preview>, Failure> {
    let channel = viewer.channel()?;
    // The revision is read first, so that a change during planning makes the action fail.
    let expected_revision = Some(action.target_revision(&channel).await?);
    let what = match action.call(None)? {
        Call::Rebalance(request) => Some(What::Rebalance(request)),
        Call::Rollback(request) => Some(What::Rollback(request)),
        Call::Kill(request) => Some(What::Kill(request.name)),
        Call::Drain(request) => Some(What::Drain(request.worker)),
        Call::Activate(_) | Call::Deactivate(_) | Call::Restart(_) | Call::SetLogLevel(_) | Call::Undrain(_) => None,
    };
    let plan = match what {
        Some(_) => channel.topologies().plan(v1::PlanRequest { what }).await?.into_inner(),
        None => v1::PlanResponse::default(),
    };
    Ok(Json(Preview {
        summary: action.summary(),
        command: action.command(),
        effects: effects(&plan),
        moves: all(&plan.moves),
        unplaced: all(&plan.unplaced),
        concerns: all(&plan.concerns),
        request_id: new_request_id(),
        expected_revision,
    }))
}

pub(super) async fn apply(viewer: Viewer, Body(request): Body<ActionRequest>) -> Result<Json<Done>, Failure> {
    let ActionRequest { action, request_id, expected_revision } = request;
    let request_id = request_id.unwrap_or_else(new_request_id);
    if request_id.parse::<RequestId>().is_ok_and(|id| Machine.now().since(id.made_at()) > PREVIEW_LIFETIME) {
        return Err(Failure::expired_preview());
    }
    let channel = viewer.channel()?;
    let (mut topologies, mut cluster) = (channel.topologies(), channel.cluster());
    let mut warnings = Vec::new();
    let mut submitted = |response: v1::SubmitResponse| {
        warnings = response.warnings;
        response.applied.unwrap_or_default()
    };

    let (state, applied) = match action.call(Some(v1::Mutation { request_id, expected_revision }))? {
        Call::Activate(it) => ("active", topologies.activate(it).await?.into_inner()),
        Call::Deactivate(it) => ("inactive", topologies.deactivate(it).await?.into_inner()),
        Call::Rebalance(it) => ("rebalancing", topologies.rebalance(it).await?.get_ref().applied.unwrap_or_default()),
        Call::Rollback(it) => ("rolling back", submitted(topologies.rollback(it).await?.into_inner())),
        Call::Kill(it) => ("killed", topologies.kill(it).await?.into_inner()),
        Call::Restart(it) => ("restarting", submitted(topologies.restart(it).await?.into_inner())),
        Call::SetLogLevel(it) => ("logging at the new level", topologies.set_log_level(it).await?.into_inner()),
        Call::Drain(it) => ("draining", cluster.drain(it).await?.into_inner()),
        Call::Undrain(it) => ("schedulable again", cluster.undrain(it).await?.into_inner()),
    };
    viewer.app.sampler.invalidate();
    let done = format!("{} is {state}", action.target());
    Ok(Json(Done { done, revision: applied.revision, repeated: applied.repeated, warnings }))
}

fn new_request_id() -> String {
    let random: &dyn Random = &Machine;
    RequestId::new(Machine.now(), u128::from_le_bytes(random.bytes())).to_string()
}

/// Returns a plan's effects on running topologies and keyed state.
pub(super) fn effects(plan: &v1::PlanResponse) -> Vec<String> {
    plan.costs.iter().cloned().chain(state_effects(&plan.states)).collect()
}

/// Returns one sentence for each distinct effect on keyed state.
fn state_effects(states: &[v1::StateMove]) -> impl Iterator<Item = String> {
    let mut components = BTreeMap::<&str, Vec<String>>::new();
    for it in states {
        let effect = if it.text.is_empty() { "would migrate" } else { &it.text };
        let name = format!("{}/{} ({} of {} key groups)", it.topology, it.component, it.groups, it.of);
        components.entry(effect).or_default().push(name);
    }
    components.into_iter().map(|(effect, names)| format!("state of {}: {effect}", names.join(", ")))
}

impl Action {
    /// Returns the name of the topology or worker.
    fn target(&self) -> &str {
        match self {
            Self::Activate { topology }
            | Self::Deactivate { topology }
            | Self::Rebalance { topology, .. }
            | Self::Rollback { topology, .. }
            | Self::Restart { topology }
            | Self::LogLevel { topology, .. }
            | Self::Kill { topology, .. } => topology,
            Self::Drain { worker } | Self::Undrain { worker } => worker,
        }
    }

    async fn target_revision(&self, channel: &Channel) -> Result<u64, Failure> {
        let name = self.target().to_owned();
        if matches!(self, Self::Drain { .. } | Self::Undrain { .. }) {
            let workers = channel.cluster().workers(v1::WorkersRequest {}).await?.into_inner().workers;
            let worker = workers.iter().find(|worker| worker.name == name);
            return worker.map(|worker| worker.revision).ok_or_else(|| Failure::unknown_worker(&name));
        }
        let topology = channel.topologies().get(v1::GetTopologyRequest { name }).await?.into_inner();
        Ok(topology.summary.unwrap_or_default().revision)
    }

    fn call(&self, mutation: Option<v1::Mutation>) -> Result<Call, Failure> {
        let name = self.target().to_owned();
        Ok(match self {
            Self::Activate { .. } => Call::Activate(v1::ActivateRequest { mutation, name }),
            Self::Deactivate { .. } => Call::Deactivate(v1::DeactivateRequest { mutation, name }),
            Self::Rebalance { parallelism, evenly: false, .. } if parallelism.is_empty() => {
                let cause = "a rebalance needs `parallelism` or `evenly`".to_owned();
                return Err(Failure::invalid(StatusCode::BAD_REQUEST, cause));
            }
            Self::Rebalance { parallelism, evenly, .. } => {
                let (parallelism, evenly) = (parallelism.clone().into_iter().collect(), *evenly);
                Call::Rebalance(v1::RebalanceRequest { mutation, name, parallelism, evenly, ..Default::default() })
            }
            Self::Rollback { version, .. } => {
                let version = version.unwrap_or(0);
                Call::Rollback(v1::RollbackRequest { mutation, name, version, ..Default::default() })
            }
            Self::Kill { wait_ms, .. } => Call::Kill(v1::KillRequest { mutation, name, wait_ms: *wait_ms }),
            Self::Restart { .. } => Call::Restart(v1::RestartRequest { mutation, name }),
            Self::LogLevel { level, .. } => {
                let level = if *level == LogLevel::Default { "" } else { level.name() };
                Call::SetLogLevel(v1::SetLogLevelRequest { mutation, name, level: level.to_owned() })
            }
            Self::Drain { .. } => Call::Drain(v1::DrainRequest { mutation, worker: name }),
            Self::Undrain { .. } => Call::Undrain(v1::UndrainRequest { mutation, worker: name }),
        })
    }

    fn summary(&self) -> String {
        let name = self.target();
        match self {
            Self::Activate { .. } => format!("Resume the spouts of {name}."),
            Self::Deactivate { .. } => {
                format!("Pause the spouts of {name}. Tuples in flight finish, and state is kept.")
            }
            Self::Rebalance { evenly: true, .. } => format!("Spread the executors of {name} evenly over the workers."),
            Self::Rebalance { .. } => format!("Change the parallelism of {name}."),
            Self::Rollback { version: Some(version @ 1..), .. } => format!("Roll {name} back to version {version}."),
            Self::Rollback { .. } => format!("Roll {name} back to its previous version."),
            Self::Kill { .. } => format!("Stop {name} and remove it from the cluster. This cannot be undone."),
            Self::Restart { .. } => format!("Replace the processes of {name}, and keep its state."),
            Self::LogLevel { level, .. } => {
                format!("Make {name} log at the {} level, without a restart.", level.name())
            }
            Self::Drain { .. } => format!("Move all executors off {name}, and stop scheduling on it."),
            Self::Undrain { .. } => format!("Resume scheduling on {name}. Executors do not move back by themselves."),
        }
    }

    /// Returns the CLI command. Call this after the master has accepted the names, which then need no quoting.
    fn command(&self) -> String {
        let (verb, options) = match self {
            Self::Activate { .. } => ("activate", String::new()),
            Self::Deactivate { .. } => ("deactivate", String::new()),
            Self::Rebalance { parallelism, evenly, .. } => {
                let counts = parallelism.iter().map(|(component, count)| format!(" --parallelism {component}={count}"));
                ("rebalance", counts.chain(evenly.then(|| " --evenly".to_owned())).collect())
            }
            Self::Rollback { version, .. } => {
                ("rollback", version.filter(|it| *it > 0).map_or_default(|it| format!("@{it}")))
            }
            Self::Kill { wait_ms, .. } => ("kill", wait_ms.map_or_default(|ms| format!(" --after {ms}ms"))),
            Self::Restart { .. } => ("restart", String::new()),
            Self::LogLevel { level, .. } => ("log-level", format!(" {}", level.name())),
            Self::Drain { .. } => ("drain", String::new()),
            Self::Undrain { .. } => ("undrain", String::new()),
        };
        format!("squall {verb} {}{options}", self.target())
    }
}
