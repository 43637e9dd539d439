//! The `Topologies` gRPC service: submits, inspects, changes and kills topologies.

use std::sync::Arc;

use squall_control::leader::Verdict;
use squall_control::registry::RegistryCommand;
use squall_control::{
    Autoscale, Command, Deployed, Outcome, RollbackReason, Stage, State, Submit, Target, UpgradeStep,
};
use squall_daemon::redact::Redaction;
use squall_proto::v1::{self, topologies_server::Topologies};
use squall_types::cluster::{Revision, TopologyName, TopologyVersion, UnixMillis};
use squall_types::codes;
use tonic::{Request, Response, Status, Streaming};

use super::enabling::{self, Enabling};
use super::rollback::{self, HandBack, Undo};
use super::{
    checkpoint_rules, contracts, dry_run, edits, empty_start, logs, overrides, read, rebalance, scaling, staged_rows,
    state_moves, upgrade, waiting_secrets,
};
use crate::api::convert::{self, usage};
use crate::api::fault::{Answer, Fault};
use crate::core::{Core, ProposalMeta};
use crate::health::trial;
use crate::health::{self, causes, progress};
use crate::soft_state::View;
use crate::stores::packages;

/// The `Topologies` service.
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

    /// Reads a topology after a read barrier, or from the local state if there is no leader.
    async fn latest<T>(
        &self,
        name: &str,
        stale: bool,
        show: impl FnOnce(&State, &Deployed) -> T,
    ) -> Result<Response<T>, Status> {
        let name: TopologyName = read::parsed("name", name)?;
        if !stale {
            self.0.barrier().await?;
        }
        let state = self.0.read();
        let unknown = || if stale { unknown_or_stale(&name) } else { state.unknown_topology(&name).into() };
        let topology = state.topology(&name).ok_or_else(unknown)?;
        Ok(Response::new(show(&state, topology)))
    }

    /// Submits a topology or a new version of it. Returns the outcome, and warnings about lost state.
    pub(super) async fn submit_as(
        &self,
        meta: ProposalMeta,
        submit: Submit,
        options: upgrade::UpgradeOptions,
    ) -> Answer<(Outcome, Vec<String>)> {
        let (name, has_package) = (submit.name.clone(), submit.package.is_some());
        let to = Target::Submitted(submit);
        self.admit(&meta, &name, &to, options)?;
        let is_blue_green = upgrade::is_blue_green(&self.0.read(), &name, has_package, options);
        self.deploy(meta, &name, to, options, is_blue_green).await
    }

    /// Starts a version alongside the current one or in its place. Returns the outcome, and warnings about lost state.
    async fn deploy(
        &self,
        meta: ProposalMeta,
        name: &TopologyName,
        to: Target,
        mut options: upgrade::UpgradeOptions,
        is_blue_green: bool,
    ) -> Answer<(Outcome, Vec<String>)> {
        let Enabling { mark, losses, mut warnings } = if options.update {
            self.plan_enabling_checkpoints(&meta, name, &to, is_blue_green).await?
        } else {
            Enabling::default()
        };

        let adopt = {
            let state = self.0.read();
            let old = state.topology(name).filter(|_| options.update);
            let new = old.and_then(|_| state.candidate(&options.to(name.clone(), to.clone())).ok().flatten());

            let defers = || staged_rows::one_way(old?, new.as_ref()?);
            if let Some(warning) = checkpoint_rules::one_way(&state, name, &to).or_else(defers) {
                options.standby_period = std::time::Duration::ZERO;
                warnings.push(warning);
            }
            old.zip(new.as_ref()).and_then(|(old, new)| waiting_secrets::adopt(&state, old, Some(new)))
        };
        for command in mark.into_iter().chain(adopt) {
            self.0.decide(self.0.own(), command).await?;
        }

        let outcome = match to {
            to if is_blue_green => upgrade::begin(&self.0, meta, options.to(name.clone(), to)).await?,
            Target::Earlier(to) => self.0.decide(meta, Command::Rollback { name: name.clone(), to }).await?,
            Target::Submitted(submit) => self.0.decide(meta, Command::Submit(Box::new(submit))).await?,
        };
        for loss in losses {
            // The version is already deployed, so the call must succeed even if a loss cannot be recorded. The call's
            // warnings also report the loss.
            if let Err(fault) = self.0.decide(self.0.own(), loss).await {
                tracing::warn!(code = %fault.code(), "cannot record a loss of state: {}", fault.failure().cause);
            }
        }
        Ok((outcome, warnings))
    }

    /// Plans the extra work of an update that turns checkpoints on, unless the request has already been answered.
    async fn plan_enabling_checkpoints(
        &self,
        meta: &ProposalMeta,
        name: &TopologyName,
        to: &Target,
        is_blue_green: bool,
    ) -> Answer<Enabling> {
        if enabling::predecessor(&self.0.read(), name, to).is_none() {
            return Ok(Enabling::default());
        }
        let view = self.0.leading()?.view().await?;
        let now = self.0.cluster_time();
        let state = self.0.read();
        let is_repeated = matches!(state.answered(meta.request, now), Ok(Some(_)));
        let old = enabling::predecessor(&state, name, to).filter(|_| !is_repeated);
        old.map_or_else(|| Ok(Enabling::default()), |old| enabling::plan(&state, &view.reported, old, is_blue_green))
    }

    /// Applies the rules for checkpoints to a new version, unless the request has already been answered.
    fn admit(
        &self,
        meta: &ProposalMeta,
        name: &TopologyName,
        to: &Target,
        options: upgrade::UpgradeOptions,
    ) -> Answer<()> {
        let now = self.0.cluster_time();
        let state = self.0.read();
        if matches!(state.answered(meta.request, now), Ok(Some(_))) {
            return Ok(());
        }
        empty_start::check_in_place(&state, name, options)?;
        checkpoint_rules::admit(&state, name, to, options)
    }

    /// Waits for the planner, and returns the executors that it left unplaced.
    async fn unplaced(&self, name: &TopologyName) -> Vec<v1::Executor> {
        if let Ok(leading) = self.0.leading() {
            leading.wait_for_plan().await;
        }
        let state = self.0.read();
        let mut unplaced = state.topology(name).map_or_default(convert::unplaced_executors);
        // An executor that a migration is about to place does not count.
        unplaced.retain(|it| it.reason.is_some() || state.migration(name).is_none());
        unplaced
    }

    /// Rolls back the upgrade in progress, whose stage began at `since` and whose old version is `old`.
    async fn undo(
        &self,
        meta: ProposalMeta,
        name: &TopologyName,
        request: v1::RollbackRequest,
        (since, old): (Revision, TopologyVersion),
    ) -> Answer<Response<v1::SubmitResponse>> {
        let view = self.0.leading()?.view().await?;
        let (now, wall_time) = (self.0.cluster_time(), self.0.wall_time());
        let (state, topology) = (self.0.read().clone(), name.clone());
        // Transferring state back takes two commands. Do not start if the second would be refused for its revision, or
        // is a duplicate.
        let is_expected = meta.expected.is_none_or(|it| Some(it) == state.topology(name).map(Deployed::revision));
        let warning = if is_expected && state.answered(meta.request, wall_time)?.is_none() {
            match self.0.env.run_blocking(move || rollback::undo(&state, &view, &topology, &request, now)).await {
                Undo::Resume(warning) => warning,
                Undo::HandBack(hand_back) => {
                    let HandBack { finish, upgrade, warnings, .. } = *hand_back;
                    self.0.decide(self.0.renewed(meta.clone()), finish).await?;
                    let outcome = upgrade::begin(&self.0, meta, upgrade).await?;
                    return Ok(self.submitted(&outcome, name, warnings).await);
                }
            }
        } else {
            None
        };
        let command = Command::StepUpgrade { name: name.clone(), since, to: UpgradeStep::Undo(RollbackReason::Manual) };
        let outcome = self.0.decide(meta, command).await?;
        if convert::version(&outcome) > 0 {
            // This is a retry of the request that began the upgrade.
            return Ok(self.submitted(&outcome, name, Vec::new()).await);
        }
        Ok(Response::new(v1::SubmitResponse {
            applied: Some(convert::applied(&outcome)),
            name: name.to_string(),
            version: old.get(),
            warnings: Vec::from_iter(warning),
            ..v1::SubmitResponse::default()
        }))
    }

    pub(super) async fn submitted(
        &self,
        outcome: &Outcome,
        name: &TopologyName,
        mut warnings: Vec<String>,
    ) -> Response<v1::SubmitResponse> {
        warnings.extend(state_moves::warnings(&self.0.read(), name));
        if self.0.read().topology(name).is_some_and(Deployed::is_restored) {
            warnings.push(format!("{name} was restored from a backup, and starts only after `squall activate {name}`"));
        }
        let beside = self.0.read().standby(name).is_some();
        // Undoing an upgrade creates no version, so report the current one.
        let current = || self.0.read().topology(name).map_or(0, |it| it.current().version.get());
        Response::new(v1::SubmitResponse {
            applied: Some(convert::applied(outcome)),
            version: Some(convert::version(outcome)).filter(|version| *version > 0).unwrap_or_else(current),
            unplaced: self.unplaced(name).await,
            name: name.to_string(),
            beside,
            warnings,
        })
    }
}

/// Describes the standby version of a topology that is being upgraded.
fn standby(state: &State, view: &View, name: &TopologyName, now: UnixMillis) -> Option<v1::Beside> {
    let standby = state.standby(name)?;
    // Without a standby period, the upgrade ends in a moment and clients should wait for that.
    let is_ending = standby.stage() == Stage::Wait && standby.standby_period().is_zero();
    let on_trial = is_ending || trial::judge(state, view, name, now) != Verdict::Passed;
    let shadow = crate::health::shadows::progress(state, view, state.topology(name)?);
    Some(v1::Beside { on_trial, shadow, ..convert::standby(standby, &view.reported) })
}

/// Returns the error for a topology that is missing from a state that may be stale.
fn unknown_or_stale(name: &TopologyName) -> Fault {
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
        let mut header = parts.header().await?;
        let meta = read::meta(header.mutation.clone(), context)?;
        let options = upgrade::UpgradeOptions::of(header.options.as_ref());
        empty_start::check_new(&self.0, &header).await?;
        let contract = contracts::check_submitted(&self.0.read(), &header.description)?;
        let reviewed = edits::review(&self.0, &mut header).await?;
        let shared = super::pipelines::sharing::check_description(&self.0.read(), &header.description)?;
        let (mut submit, size) = read::submit(header)?;
        let warnings = upgrade::prepare(&self.0.read(), &mut submit, options)?;
        if let Some(id) = submit.package {
            let by = ProposalMeta { actor: meta.actor.clone(), origin: meta.origin.clone(), ..self.0.own() };
            packages::put_if_missing(&self.0, by, id, size, &mut parts).await?;
        }
        let name = submit.name.clone();
        let (outcome, lost) = self.submit_as(meta, submit, options).await?;
        Ok(self.submitted(&outcome, &name, [warnings, reviewed.warnings(), shared, contract, lost].concat()).await)
    }

    async fn plan(&self, request: Request<v1::PlanRequest>) -> Result<Response<v1::PlanResponse>, Status> {
        self.0.barrier().await?;
        let sees_rows = read::context(&request)?.sees_rows();
        let what = request.into_inner().what.ok_or_else(|| Fault::field("what", "a change to plan is required"))?;
        let effects = contracts::check_preview(&self.0.read(), &what)?;

        let mut plan = dry_run::plan(&self.0, what, sees_rows).await?;
        plan.costs.extend(effects);
        Ok(Response::new(plan))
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
        let issues = health::topology_issues(&state, &view, now, None);
        let summary = |topology: &Deployed| v1::TopologySummary {
            usage: usage::of_topology(&view, topology),
            idle: view.checkpoints.iter().any(|it| it.topology == topology.name().as_str() && it.stats.idle),
            ..convert::with_issues(convert::summary(topology, &view.reported), &issues)
        };
        let topologies = state.topologies().values().map(summary).collect();
        Ok(Response::new(v1::ListTopologiesResponse { topologies, revision: state.revision().get(), stale }))
    }

    async fn get(&self, request: Request<v1::GetTopologyRequest>) -> Result<Response<v1::Topology>, Status> {
        let context = read::context(&request)?;
        let (stale, sees_values) = (context.stale, context.caller.require_role(self.0.settings_role).is_ok());
        let redaction = if sees_values { Redaction::LikelySecrets } else { Redaction::AllValues };
        let view = if stale { View::default() } else { self.0.leading()?.view().await? };
        let view = view.for_caller(context.sees_rows());
        let (name, now) = (request.into_inner().name, self.0.cluster_time());
        // Everything that `--wait` compares must come from the same state.
        let read = |state: &State, topology: &Deployed| {
            let name = topology.name();
            let progress = v1::Topology {
                moving: convert::is_moving(state, name),
                beside: standby(state, &view, name, now),
                unapplied: progress::unapplied(topology, &view),
                opening: progress::opening(topology, &view),
                unproven: health::opening::unproven(state, &view, topology),
                rebuilding: topology.lifecycle() == squall_control::Lifecycle::Active
                    && progress::is_rebuilding(topology, &view),
                log_level: state.controls(name).log_level.map_or_default(|level| level.to_string()),
                scaling: Some(scaling::describe(state, &view, topology, context.sees_rows())),
                ..v1::Topology::default()
            };
            (topology.clone(), progress, health::topology_issues(state, &view, now, Some(name)))
        };
        let (topology, progress, issues) = self.latest(&name, stale, read).await?.into_inner();
        // Redacting a large description takes long enough to delay heartbeats.
        let show = move || {
            let v1::Topology { moving, beside, unapplied, scaling, opening, rebuilding, log_level, unproven, .. } =
                progress;
            let mut shown = convert::topology(&topology, &view.reported, redaction);
            shown.parallelism.extend(overrides::parallelism(&topology));
            shown.summary = shown.summary.take().map(|summary| convert::with_issues(summary, &issues));
            shown.summary.iter_mut().for_each(|summary| summary.usage = usage::of_topology(&view, &topology));
            usage::add_to_slots(&view, &mut shown.slots);
            shown.concerns = causes::order(None, [shown.concerns, issues].concat());
            v1::Topology {
                stale,
                moving,
                beside,
                unapplied,
                scaling,
                opening,
                rebuilding,
                log_level,
                unproven,
                ..shown
            }
        };
        Ok(Response::new(self.0.env.run_blocking(show).await))
    }

    async fn activate(&self, request: Request<v1::ActivateRequest>) -> Result<Response<v1::Applied>, Status> {
        let name = read::parsed("name", &request.get_ref().name)?;
        checkpoint_rules::admit_restored(&self.0.read(), &name)?;
        self.change(request, |it| Ok((it.mutation, Command::Activate(name)))).await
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
        let options = rebalance::upgrade_options(&request);
        let rebalance = read::rebalance(request)?;
        let name = rebalance.name.clone();
        let grown = rebalance::with_enough_tasks(&self.0.read(), &rebalance)?;
        self.0.read().topology(&name).map(|it| super::storm_jar::require_pause(it, &rebalance)).transpose()?;

        let autoscaling_paused = self.0.read().overrules_autoscaling(&rebalance);
        let outcome = match grown {
            Some(submit) => {
                let outcome = self.submit_as(meta.clone(), submit, options).await?.0;
                if autoscaling_paused {
                    let pause = Autoscale { name: name.clone(), ranges: [].into(), paused: Some(true) };
                    self.0.decide(self.0.renewed(meta), Command::Autoscale(pause)).await?;
                }
                outcome
            }
            None => self.0.decide(meta, Command::Rebalance(rebalance)).await?,
        };
        Ok(Response::new(v1::RebalanceResponse {
            applied: Some(convert::applied(&outcome)),
            unplaced: self.unplaced(&name).await,
            version: convert::version(&outcome),
            beside: self.0.read().standby(&name).is_some(),
            autoscaling_paused,
        }))
    }

    async fn autoscale(
        &self,
        request: Request<v1::AutoscaleRequest>,
    ) -> Result<Response<v1::AutoscaleResponse>, Status> {
        let context = read::context(&request)?;
        let request = request.into_inner();
        let mut meta = read::meta(request.mutation.clone(), context)?;
        let change = scaling::change(request)?;
        let more_tasks = scaling::with_more_tasks(&self.0.read(), &change)?;
        let mut version = 0;
        if let Some(submit) = more_tasks {
            // The request's ID goes to the last command, so that a retry completes the change.
            let first = ProposalMeta { expected: meta.expected.take(), ..self.0.renewed(meta.clone()) };
            version = convert::version(&self.submit_as(first, submit, rebalance::SAME_PROGRAM).await?.0);
        }
        let outcome = self.0.decide(meta, Command::Autoscale(change)).await?;
        Ok(Response::new(v1::AutoscaleResponse { applied: Some(convert::applied(&outcome)), version }))
    }

    async fn kill(&self, request: Request<v1::KillRequest>) -> Result<Response<v1::Applied>, Status> {
        let context = read::context(&request)?;
        let request = request.into_inner();
        let name = read::parsed("name", &request.name)?;
        let meta = read::meta(request.mutation, context)?;
        let outcome = super::kill::kill(&self.0, meta, name, read::wait(request.wait_ms)).await?;
        Ok(Response::new(convert::applied(&outcome)))
    }

    async fn restart(&self, request: Request<v1::RestartRequest>) -> Result<Response<v1::SubmitResponse>, Status> {
        let meta = read::meta(request.get_ref().mutation.clone(), read::context(&request)?)?;
        let name = read::parsed("name", &request.get_ref().name)?;
        self.0.barrier().await?;

        // The loss of its processes would roll back a version whose predecessor is on standby.
        if let Some(finish) = upgrade::await_trial(&self.0, &name).await? {
            upgrade::end_standby(&self.0, &name, finish).await?;
        }

        let topology = self.latest(name.as_str(), false, |_, it| it.clone()).await?.into_inner();
        if topology.is_restored() {
            let cause = format!("{name} was restored from a backup, and has no processes");
            let next_step = format!("squall activate {name}");
            return Err(Fault::new(tonic::Code::FailedPrecondition, codes::BAD_REQUEST, cause, next_step).into());
        }
        if topology.is_finished() {
            return Err(Fault::field("name", format!("{name} has finished; kill it and submit it again")).into());
        }

        let (outcome, warnings) = if topology.has_checkpoints() || state_moves::keyed(&topology).next().is_none() {
            let adopt = waiting_secrets::adopt(&self.0.read(), &topology, None);
            if let Some(adopt) = adopt {
                self.0.decide(self.0.own(), adopt).await?;
            }
            (self.0.decide(meta, RegistryCommand::Restart(name.clone()).into()).await?, Vec::new())
        } else {
            // The state exists only in the processes, so they hand it to a copy of their version.
            let copy = rebalance::version(&topology, overrides::with_tasks(&topology, &[].into())?, None)?;
            self.submit_as(meta, copy, rebalance::SAME_PROGRAM).await?
        };
        Ok(self.submitted(&outcome, &name, warnings).await)
    }

    async fn set_log_level(&self, request: Request<v1::SetLogLevelRequest>) -> Result<Response<v1::Applied>, Status> {
        let command = |it: v1::SetLogLevelRequest| {
            let level = (!it.level.is_empty()).then(|| read::parsed("level", &it.level)).transpose()?;
            Ok((it.mutation, RegistryCommand::SetLogLevel(read::parsed("name", &it.name)?, level).into()))
        };
        self.change(request, command).await
    }

    async fn versions(&self, request: Request<v1::VersionsRequest>) -> Result<Response<v1::VersionsResponse>, Status> {
        let context = read::context(&request)?;
        let (stale, sees_values) = (context.stale, context.caller.require_role(self.0.settings_role).is_ok());
        let redaction = if sees_values { Redaction::LikelySecrets } else { Redaction::AllValues };
        let v1::VersionsRequest { name, describe } = request.into_inner();
        let topology = self.latest(&name, stale, |_: &State, it: &Deployed| it.clone()).await?.into_inner();
        let show = move || v1::VersionsResponse { stale, ..convert::versions(&topology, describe, redaction) };
        Ok(Response::new(self.0.env.run_blocking(show).await))
    }

    async fn rollback(&self, request: Request<v1::RollbackRequest>) -> Result<Response<v1::SubmitResponse>, Status> {
        let context = read::context(&request)?;
        let request = request.into_inner();
        let (name, to) = read::earlier(&request)?;
        let meta = read::meta(request.mutation.clone(), context)?;
        self.0.repair_time(Some(meta.request.made_at())).await?;
        let now = self.0.cluster_time();
        let again = matches!(self.0.read().answered(meta.request, now), Ok(Some(_)));
        let undone = upgrade::to_undo(&self.0.read(), &name, to, again)?;
        let contract = if again { Vec::new() } else { contracts::check_rollback(&self.0.read(), &request)? };
        if !again {
            staged_rows::review_rollback(&self.0, &request).await?;
        }
        if let Some(undone) = undone {
            return Ok(self.undo(meta, &name, request, undone).await?);
        }
        if !again {
            edits::review_rollback(&self.0, &request).await?;
        }

        let options = upgrade::UpgradeOptions::of_rollback(&request);
        self.admit(&meta, &name, &Target::Earlier(to), options)?;
        let (is_blue_green, (target, warnings)) = {
            let state = self.0.read();
            let is_blue_green = upgrade::is_blue_green(&state, &name, upgrade::has_package(&state, &name, to), options);
            (is_blue_green, rollback::target(&state, &name, to, request.reset_parallelism)?)
        };
        let (outcome, lost) = self.deploy(meta, &name, target, options, is_blue_green).await?;
        Ok(self.submitted(&outcome, &name, [warnings, contract, lost].concat()).await)
    }

    async fn logs(&self, request: Request<v1::LogsRequest>) -> Result<Response<logs::Lines>, Status> {
        let sees_rows = read::context(&request)?.sees_rows();
        Ok(Response::new(logs::lines(&self.0, request.into_inner(), sees_rows).await?))
    }

    async fn stats(&self, request: Request<v1::StatsRequest>) -> Result<Response<v1::StatsResponse>, Status> {
        let sees_rows = read::context(&request)?.sees_rows();
        let name = request.into_inner().topology;
        let topology = if name.is_empty() { None } else { Some(read::parsed::<TopologyName>("topology", &name)?) };
        if let Some(name) = &topology {
            self.0.barrier().await?;
            let state = self.0.read();
            state.topology(name).ok_or_else(|| Fault::from(state.unknown_topology(name)))?;
        }
        let counted = self.0.leading()?.slot_metrics(topology, sees_rows).await?;
        Ok(Response::new(v1::StatsResponse { slots: counted.slots, silent: counted.silent }))
    }
}
