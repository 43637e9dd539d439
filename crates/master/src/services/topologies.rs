//! The `Topologies` gRPC service: submits, inspects, changes and kills topologies.

use std::sync::Arc;

use squall_control::{Command, Deployed, Outcome, RollbackReason, Submit, Target, UpgradeStep};
use squall_proto::v1::{self, topologies_server::Topologies};
use squall_types::cluster::TopologyName;
use squall_types::codes;
use tonic::{Request, Response, Status, Streaming};

use super::{checkpoint_rules, dry_run, logs, read, rebalance, upgrade};
use crate::convert;
use crate::core::{Core, ProposalMeta};
use crate::fault::{Answer, Fault};
use crate::health::components;
use crate::health_issues::recent;
use crate::packages;
use crate::soft_state::View;

/// Answers what operators ask about topologies.
#[derive(Clone)]
pub(crate) struct TopologiesService(pub Arc<Core>);

impl TopologiesService {
    async fn change<T>(
        &self,
        request: Request<T>,
        command: impl FnOnce(T) -> Answer<(Option<v1::Mutation>, Command)>,
    ) -> Result<Response<v1::Applied>, Status> {
        let context = read::context(&request)?;
        let (mutation, command) = command(request.into_inner())?;
        let outcome = self.0.decide(read::meta(mutation, context)?, command).await?;
        Ok(Response::new(convert::applied(&outcome)))
    }

    /// What this master knows of a topology, once that is the latest; or as it is, where no master leads.
    async fn latest<T>(
        &self,
        name: &str,
        stale: bool,
        show: impl FnOnce(&Deployed) -> T,
    ) -> Result<Response<T>, Status> {
        let name: TopologyName = read::parsed("name", name)?;
        if !stale {
            self.0.barrier().await?;
        }
        let state = self.0.read();
        let unknown = || if stale { perhaps_unknown(&name) } else { state.unknown_topology(&name).into() };
        let topology = state.topology(&name).ok_or_else(unknown)?;
        Ok(Response::new(show(topology)))
    }

    /// Submits a topology, as a version beside the one that runs where there is one, or in its place.
    async fn submit_as(&self, meta: ProposalMeta, submit: Submit, how: upgrade::UpgradeOptions) -> Answer<Outcome> {
        self.admit(&meta, &submit.name, &Target::Submitted(submit.clone()), how)?;
        if upgrade::is_beside(&self.0.read(), &submit.name, submit.package.is_some(), how) {
            upgrade::begin(&self.0, meta, how.to(submit.name.clone(), Target::Submitted(submit))).await
        } else {
            self.0.decide(meta, Command::Submit(Box::new(submit))).await
        }
    }

    /// Applies the rules for checkpoints to a new version, unless the request has already been answered.
    fn admit(&self, meta: &ProposalMeta, name: &TopologyName, to: &Target, how: upgrade::UpgradeOptions) -> Answer<()> {
        let now = self.0.cluster_time();
        let state = self.0.read();
        if matches!(state.answered(meta.request, now), Ok(Some(_))) {
            return Ok(());
        }
        checkpoint_rules::admit(&state, name, to, how)
    }

    /// The executors that a change left without a place, once the planner has looked at it.
    async fn unplaced(&self, name: &TopologyName) -> Vec<v1::Executor> {
        if let Ok(leading) = self.0.leading() {
            leading.planned().await;
        }
        let state = self.0.read();
        let mut unplaced = state.topology(name).map(convert::without_place).unwrap_or_default();
        // Those that are on their way have a place.
        unplaced.retain(|it| it.reason.is_some() || state.change(name).is_none());
        unplaced
    }

    async fn submitted(&self, outcome: &Outcome, name: &TopologyName) -> Response<v1::SubmitResponse> {
        // What a rollback undid made no version: the one that was there goes on.
        let current = || self.0.read().topology(name).map_or(0, |it| it.current().version.get());
        Response::new(v1::SubmitResponse {
            applied: Some(convert::applied(outcome)),
            version: Some(convert::version(outcome)).filter(|version| *version > 0).unwrap_or_else(current),
            unplaced: self.unplaced(name).await,
            name: name.to_string(),
            beside: self.0.read().beside(name).is_some(),
        })
    }
}

/// This master doesn't know it, and nobody knows whether that is the latest.
fn perhaps_unknown(name: &TopologyName) -> Fault {
    let cause = format!("the masters have no leader, and topology {name} is not in this master's local state");
    let next_step = "check `squall masters`: a majority of the masters must be running and connected";
    Fault::new(tonic::Code::Unavailable, codes::NO_LEADER_IN_TIME, cause, next_step)
}

#[tonic::async_trait]
impl Topologies for TopologiesService {
    type LogsStream = logs::Lines;

    async fn submit(
        &self,
        request: Request<Streaming<v1::SubmitRequest>>,
    ) -> Result<Response<v1::SubmitResponse>, Status> {
        let context = read::context(&request)?;
        let mut parts = packages::Parts::new(request.into_inner());
        let header = parts.header().await?;
        let meta = read::meta(header.mutation.clone(), context)?;
        let how = upgrade::UpgradeOptions::of(header.options.as_ref());
        let (submit, size) = read::submit(header)?;
        read::attachments(&self.0.read(), &submit.description)?;
        if let Some(id) = submit.package {
            let by = ProposalMeta { actor: meta.actor.clone(), origin: meta.origin.clone(), ..self.0.own() };
            packages::put_unless_there(&self.0, by, id, size, &mut parts).await?;
        }
        let name = submit.name.clone();
        let outcome = self.submit_as(meta, submit, how).await?;
        Ok(self.submitted(&outcome, &name).await)
    }

    async fn plan(&self, request: Request<v1::PlanRequest>) -> Result<Response<v1::PlanResponse>, Status> {
        self.0.barrier().await?;
        let what = request.into_inner().what.ok_or_else(|| Fault::field("what", "a change to plan is required"))?;
        Ok(Response::new(dry_run::plan(&self.0, what).await?))
    }

    async fn list(
        &self,
        request: Request<v1::ListTopologiesRequest>,
    ) -> Result<Response<v1::ListTopologiesResponse>, Status> {
        let stale = read::context(&request)?.stale;
        let view = if stale {
            View::default()
        } else {
            self.0.barrier().await?;
            self.0.leading()?.view().await?
        };
        let now = self.0.cluster_time();
        let state = self.0.read();
        let recent = [recent(&state, now, None), components::concerns(&state, &view, None)].concat();
        let summary = |topology: &Deployed| convert::judged(convert::summary(topology, &view.reported), &recent);
        let topologies = state.topologies().values().map(summary).collect();
        Ok(Response::new(v1::ListTopologiesResponse { topologies, revision: state.revision().get(), stale }))
    }

    async fn get(&self, request: Request<v1::GetTopologyRequest>) -> Result<Response<v1::Topology>, Status> {
        let stale = read::context(&request)?.stale;
        let view = if stale { View::default() } else { self.0.leading()?.view().await? };
        let (name, now) = (request.into_inner().name, self.0.cluster_time());
        let show = |topology: &Deployed| v1::Topology { stale, ..convert::topology(topology, &view.reported) };
        let mut answer = self.latest(&name, stale, show).await?;
        let beside = name.parse().ok().and_then(|name| self.0.read().beside(&name).cloned());
        answer.get_mut().moving = name.parse().is_ok_and(|name| convert::is_moving(&self.0.read(), &name));
        answer.get_mut().beside = beside.map(|beside| convert::beside(&beside, &view.reported));
        let concerns = |name| {
            let state = self.0.read();
            [recent(&state, now, Some(&name)), components::concerns(&state, &view, Some(&name))].concat()
        };
        let recent = name.parse().ok().map(concerns).unwrap_or_default();
        let topology = answer.get_mut();
        topology.summary = topology.summary.take().map(|summary| convert::judged(summary, &recent));
        topology.concerns.extend(recent);
        Ok(answer)
    }

    async fn activate(&self, request: Request<v1::ActivateRequest>) -> Result<Response<v1::Applied>, Status> {
        self.change(request, |it| Ok((it.mutation, Command::Activate(read::parsed("name", &it.name)?)))).await
    }

    async fn deactivate(&self, request: Request<v1::DeactivateRequest>) -> Result<Response<v1::Applied>, Status> {
        self.change(request, |it| Ok((it.mutation, Command::Deactivate(read::parsed("name", &it.name)?)))).await
    }

    async fn rebalance(
        &self,
        request: Request<v1::RebalanceRequest>,
    ) -> Result<Response<v1::RebalanceResponse>, Status> {
        let context = read::context(&request)?;
        let request = request.into_inner();
        let meta = read::meta(request.mutation.clone(), context)?;
        let how = rebalance::how(request.in_place);
        let rebalance = read::rebalance(request)?;
        let name = rebalance.name.clone();
        let grown = rebalance::grown(&self.0.read(), &rebalance)?;
        let outcome = match grown {
            Some(submit) => self.submit_as(meta, submit, how).await?,
            None => self.0.decide(meta, Command::Rebalance(rebalance)).await?,
        };
        Ok(Response::new(v1::RebalanceResponse {
            applied: Some(convert::applied(&outcome)),
            unplaced: self.unplaced(&name).await,
            version: convert::version(&outcome),
            beside: self.0.read().beside(&name).is_some(),
        }))
    }

    async fn kill(&self, request: Request<v1::KillRequest>) -> Result<Response<v1::Applied>, Status> {
        self.change(request, |it| {
            let name = read::parsed("name", &it.name)?;
            Ok((it.mutation, Command::Kill { name, wait: read::wait(it.wait_ms) }))
        })
        .await
    }

    async fn versions(&self, request: Request<v1::VersionsRequest>) -> Result<Response<v1::VersionsResponse>, Status> {
        let stale = read::context(&request)?.stale;
        let show = |topology: &Deployed| v1::VersionsResponse { stale, ..convert::versions(topology) };
        self.latest(&request.into_inner().name, stale, show).await
    }

    async fn rollback(&self, request: Request<v1::RollbackRequest>) -> Result<Response<v1::SubmitResponse>, Status> {
        let context = read::context(&request)?;
        let request = request.into_inner();
        let (name, to) = read::earlier(&request)?;
        let meta = read::meta(request.mutation, context)?;
        let how = upgrade::UpgradeOptions::back(request.in_place);
        let now = self.0.cluster_time();
        let undone = {
            let state = self.0.read();
            let again = matches!(state.answered(meta.request, now), Ok(Some(_)));
            upgrade::to_undo(&state, &name, to, again)?
        };
        if let Some((since, version)) = undone {
            let command =
                Command::StepUpgrade { name: name.clone(), since, to: UpgradeStep::Undo(RollbackReason::ByHand) };
            let outcome = self.0.decide(meta, command).await?;
            let applied = Some(convert::applied(&outcome));
            let (version, unplaced) = (version.get(), Vec::new());
            let name = name.to_string();
            return Ok(Response::new(v1::SubmitResponse { applied, version, unplaced, name, beside: false }));
        }
        self.admit(&meta, &name, &Target::Earlier(to), how)?;
        let beside = {
            let state = self.0.read();
            upgrade::is_beside(&state, &name, upgrade::has_package(&state, &name, to), how)
        };
        let outcome = if beside {
            upgrade::begin(&self.0, meta, how.to(name.clone(), Target::Earlier(to))).await?
        } else {
            self.0.decide(meta, Command::Rollback { name: name.clone(), to }).await?
        };
        Ok(self.submitted(&outcome, &name).await)
    }

    async fn logs(&self, request: Request<v1::LogsRequest>) -> Result<Response<logs::Lines>, Status> {
        Ok(Response::new(logs::lines(&self.0, request.into_inner()).await?))
    }

    async fn stats(&self, request: Request<v1::StatsRequest>) -> Result<Response<v1::StatsResponse>, Status> {
        let name = request.into_inner().topology;
        let topology = if name.is_empty() { None } else { Some(read::parsed::<TopologyName>("topology", &name)?) };
        if let Some(name) = &topology {
            self.0.barrier().await?;
            let state = self.0.read();
            state.topology(name).ok_or_else(|| Fault::from(state.unknown_topology(name)))?;
        }
        let counted = self.0.leading()?.counted(topology).await?;
        Ok(Response::new(v1::StatsResponse { slots: counted.slots, silent: counted.silent }))
    }
}
