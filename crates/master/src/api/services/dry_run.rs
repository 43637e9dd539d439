//! Previews a change by applying it to a copy of the state and running the planner on the copy.

use std::sync::Arc;

use squall_control::leader::planning::{self, StandbyPlacement};
use squall_control::plan::{self, Move};
use squall_control::{Command, Deployed, Envelope, Outcome, Refusal, State, Submit, Target, Upgrade};
use squall_proto::v1::{self, plan_request::What};
use squall_types::cluster::{Platform, RequestId, TopologyName, UnixMillis};
use squall_types::codes;

use super::rollback::{self, Undo};
use super::upgrade::{self, UpgradeOptions};
use super::{checkpoint_rules, costs, edits, empty_start, enabling, read, rebalance, staged_rows, state_moves};
use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::health::uncommitted::Uncommitted;
use crate::soft_state::View;

/// Previews a change. The preview quotes no rows unless the caller `sees_rows`.
pub(crate) async fn plan(core: &Arc<Core>, what: What, sees_rows: bool) -> Answer<v1::PlanResponse> {
    preview(core, None, what, sees_rows).await
}

/// Previews a change that follows the command `first`, for a caller with the operate role.
pub(super) async fn plan_after(core: &Arc<Core>, first: Option<Command>, what: What) -> Answer<v1::PlanResponse> {
    preview(core, first, what, true).await
}

async fn preview(
    core: &Arc<Core>,
    first: Option<Command>,
    mut what: What,
    sees_rows: bool,
) -> Answer<v1::PlanResponse> {
    let notes = match &mut what {
        What::Submit(header) => {
            empty_start::check_new(core, header).await?;
            let reviewed = edits::review(core, header).await?;

            let mut notes = reviewed.notes();
            if let Some(review) = reviewed.review.filter(|review| review.rebuilds) {
                let name = read::topology(&header.description)?.name;
                notes.extend(edits::history_notes(&review, &name, &core.leading()?.view().await?));
            }
            notes
        }
        What::Rollback(request) => {
            staged_rows::review_rollback(core, request).await?;
            edits::review_rollback(core, request).await?;
            Vec::new()
        }
        What::Rebalance(_) | What::Kill(_) | What::Drain(_) => Vec::new(),
    };

    let _alone = core.dry_run.acquire().await.expect("the semaphore is never closed");
    let view = core.leading()?.view().await?.for_caller(sees_rows);
    let (at, requests) = (core.cluster_time(), [core.own().request, core.own().request]);
    let mut state = core.read().clone();
    if let Some(first) = first {
        // The leader may have taken this step already. If it is still missing, the preview is refused.
        let _ = apply(&mut state, first, core.own().request, at);
    }

    let mut response = core.env.run_blocking(move || planned(&state, &view, what, at, requests)).await?;
    response.costs.extend(notes);
    Ok(response)
}

fn planned(
    state: &State,
    view: &View,
    what: What,
    at: UnixMillis,
    [first, second]: [RequestId; 2],
) -> Answer<v1::PlanResponse> {
    if let What::Rollback(request) = &what
        && let Some(undone) = undone(state, request)?
    {
        return match rollback::undo(state, view, &read::earlier(request)?.0, request, at) {
            Undo::Resume(warning) => Ok(v1::PlanResponse { costs: Vec::from_iter(warning), ..undone }),
            Undo::HandBack(it) => {
                Ok(v1::PlanResponse { revision: undone.revision, ..upgraded(&it.after, view, &it.upgrade, at)? })
            }
        };
    }
    let (mut in_place, mut costs) = (Vec::new(), Vec::new());
    let version = version_of(state, &what)?;
    if let Some(it) = &version {
        empty_start::check_in_place(state, &it.name, it.options)?;
        checkpoint_rules::admit(state, &it.name, &it.to, it.options)?;
    }
    if let Some(it) = version.as_ref().filter(|it| it.options.update)
        && let Some(old) = enabling::predecessor(state, &it.name, &it.to)
    {
        // Only check for a refusal here. The preview lists lost state separately.
        enabling::plan(state, &view.reported, old, false)?;
    }
    costs.extend(version.as_ref().and_then(|it| checkpoint_rules::one_way(state, &it.name, &it.to)));
    let command = match version {
        Some(it) if upgrade::is_blue_green(state, &it.name, it.has_program, it.options) => {
            let standby_period = if costs.is_empty() { it.options.standby_period } else { std::time::Duration::ZERO };
            let mut response =
                upgraded(state, view, &UpgradeOptions { standby_period, ..it.options }.to(it.name, it.to), at)?;
            response.costs.extend(costs);
            return Ok(response);
        }
        Some(it) => {
            let old = state.topology(&it.name).filter(|old| old.slots().next().is_some());
            if checkpoint_rules::restores_checkpoints(state, &it.name, &it.to) {
                costs.extend(old.map(costs::from_checkpoint));
            } else {
                in_place = lost_in_place(state, &it);
                costs.extend(old.map(costs::in_place));
            }
            it.in_place()
        }
        None => command(what)?,
    };
    let (mut ends, mut uncommitted) = (Vec::new(), None);
    let mut changed = state.clone();
    apply(&mut changed, command.clone(), first, at)?;
    if let Command::Kill { name, .. } = command {
        if let Some(topology) = state.topology(&name) {
            (ends, costs) = (ended(topology, "its topology is killed"), vec![costs::kill(topology)]);
            uncommitted = Uncommitted::of(state, view, topology).map(|it| it.concern(topology));
            costs.extend(crate::health::rejected::kill_obstacle(state, topology).map(|(cause, _)| cause));
        }
        // The preview shows the state after the topology's removal.
        apply(&mut changed, Command::FinishKill(name), second, at)?;
    }
    let input = planning::input(&changed, &view.workers, at);
    let plan = planning::checked_plan(&input)?;
    let mut response = response(state.revision().get(), &changed, &plan);
    for it in response.moves.iter_mut().filter(|it| it.component.is_empty()) {
        // The changed state no longer has this executor, so look up its component in the current one.
        let was = it.topology.parse().ok().and_then(|name: TopologyName| state.topology(&name));
        it.component = was.map_or_else(String::new, |was| component_of(was, it));
    }
    response.moves.extend(ends);
    response.concerns.extend(uncommitted);
    response.states.extend(in_place);
    for (name, goal) in &plan.assignments {
        response.states.extend(state_moves::moved(state, &changed, name, goal));
        costs.extend(costs::places(state, &changed, name, goal));
    }
    costs.dedup();
    Ok(v1::PlanResponse { costs, ..response })
}

/// Returns the outcome that a command would have now, or its refusal.
pub(super) fn outcome(core: &Core, command: Command) -> Answer<Outcome> {
    let request = core.own().request;
    let at = core.cluster_time();
    let mut state = core.read().clone();
    apply(&mut state, command, request, at)
}

fn apply(state: &mut State, command: Command, request: RequestId, at: UnixMillis) -> Answer<Outcome> {
    let envelope = Envelope { request, at, actor: None, origin: None, expected: None, command };
    let outcome = state.apply(state.revision().next(), &envelope);
    outcome.reply.clone().map(|_| outcome).map_err(Fault::from)
}

/// The version that a change would create.
struct Versioned {
    name: TopologyName,
    to: Target,
    has_program: bool,
    options: UpgradeOptions,
}

impl Versioned {
    fn submitted(submit: Submit, has_program: bool, options: UpgradeOptions) -> Self {
        Self { name: submit.name.clone(), to: Target::Submitted(submit), has_program, options }
    }

    /// Returns the command that deploys the version in place of the current one.
    fn in_place(self) -> Command {
        match self.to {
            Target::Submitted(submit) => Command::Submit(Box::new(submit)),
            Target::Earlier(to) => Command::Rollback { name: self.name, to },
        }
    }
}

/// Returns the version that a change would create: a submission, a rollback, or a rebalance to more executors than
/// tasks.
fn version_of(state: &State, what: &What) -> Answer<Option<Versioned>> {
    match what {
        What::Submit(header) => {
            let options = UpgradeOptions::of(header.options.as_ref());
            let has_program = !header.package.is_empty();
            let (mut submit, _) = read::submit(header.clone())?;
            upgrade::prepare(state, &mut submit, options)?;
            // The package and attachments are not uploaded for a plan, so leave them out.
            let mut description = read::checked(read::topology(&submit.description)?)?.describe();
            Platform::of(&submit.description).into_iter().flatten().for_each(|it| it.add_to(&mut description));
            squall_control::Origin::of(&submit.description).iter().for_each(|it| it.add_to(&mut description));
            let description = description.to_string().into();
            Ok(Some(Versioned::submitted(Submit { package: None, description, ..submit }, has_program, options)))
        }
        What::Rebalance(request) => {
            let options = rebalance::upgrade_options(request);
            let grown = rebalance::with_enough_tasks(state, &read::rebalance(request.clone())?)?;
            Ok(grown.map(|submit| Versioned::submitted(submit, true, options)))
        }
        What::Rollback(request) => {
            let (name, to) = read::earlier(request)?;
            let has_program = upgrade::has_package(state, &name, to);
            let (to, _) = rollback::target(state, &name, to, request.reset_parallelism)?;
            Ok(Some(Versioned { name, to, has_program, options: UpgradeOptions::of_rollback(request) }))
        }
        What::Kill(_) | What::Drain(_) => Ok(None),
    }
}

/// Lists the keyed state that an update in place would lose.
fn lost_in_place(state: &State, version: &Versioned) -> Vec<v1::StateMove> {
    let topology = state.topology(&version.name).filter(|_| version.options.update);
    topology
        .map_or_else(Vec::new, |it| state_moves::lost(it, "the old processes stop first, so the state starts empty"))
}

/// Previews the rollback of an upgrade in progress, which discards the new version and its state.
fn undone(state: &State, request: &v1::RollbackRequest) -> Answer<Option<v1::PlanResponse>> {
    let (name, to) = read::earlier(request)?;
    let Some((_, old)) = upgrade::to_undo(state, &name, to, false)? else { return Ok(None) };
    let (Some(topology), Some(standby)) = (state.topology(&name), state.standby(&name)) else { return Ok(None) };
    let new = if standby.is_new() { standby.other() } else { topology };
    let runs = |version| format!("version {} stops, and version {version} continues", new.current().version);
    // Before the switch, the new version has no state of its own.
    let since = format!("version {old} resumes from its state at the switchover");
    let is_kept = standby.is_new() || standby.other().has_checkpoints();
    let states = if is_kept { Vec::new() } else { state_moves::lost(new, &since) };
    let (revision, moves) = (state.revision().get(), ended(new, &runs(old)));
    Ok(Some(v1::PlanResponse { revision, moves, states, ..v1::PlanResponse::default() }))
}

/// Previews an upgrade: the new version's placement, and the state that it takes over.
fn upgraded(state: &State, view: &View, upgrade: &Upgrade, at: UnixMillis) -> Answer<v1::PlanResponse> {
    let StandbyPlacement { candidate, assignment, plan } = planning::place_standby(state, &view.workers, upgrade, at)?;
    if !assignment.unplaced.is_empty() {
        let unplaced = convert::count(assignment.unplaced.len());
        return Err(Refusal::NoRoomForStandby { name: upgrade.name.clone(), unplaced }.into());
    }
    let old = state.topology(&upgrade.name);
    let from = old.map_or(0, |it| it.current().version.get());
    let again = match &upgrade.to {
        Target::Earlier(to) => old.and_then(|it| it.earlier_version(*to).ok()),
        Target::Submitted(_) => None,
    };
    let again = again.map_or_else(String::new, |it| format!(", a copy of version {},", it.version));
    let to = format!("{}{again}", candidate.current().version);
    let moved = assignment.places.iter().map(|(executor, slot)| v1::Move {
        topology: upgrade.name.to_string(),
        component: convert::component(&candidate, *executor),
        first_task: executor.first.get().into(),
        last_task: executor.last.get().into(),
        from: None,
        to: Some(convert::slot(slot)),
        reason: format!("version {to} starts alongside version {from}, which stops once the new version is healthy"),
    });
    let mut others = plan;
    others.assignments.retain(|name, _| !name.is_beside());
    others.moves.retain(|it| !it.topology.is_beside());
    let mut response = response(state.revision().get(), state, &others);
    response.moves.splice(0..0, moved);
    if let Some(old) = old {
        response.states = state_moves::inherited(old, &candidate);
        response.costs = vec![costs::standby(old, &assignment, upgrade.standby_period)];
    }
    Ok(response)
}

fn command(what: What) -> Answer<Command> {
    Ok(match what {
        What::Submit(header) => Command::Submit(Box::new(read::submit(header)?.0)),
        What::Kill(name) => Command::Kill { name: read::parsed("kill", &name)?, wait: Some(std::time::Duration::ZERO) },
        What::Rebalance(request) => Command::Rebalance(read::rebalance(request)?),
        What::Drain(worker) => Command::Drain(read::parsed("drain", &worker)?),
        What::Rollback(request) => {
            let (name, to) = read::earlier(&request)?;
            Command::Rollback { name, to }
        }
    })
}

/// Lists the removal of each executor of a version that ends.
fn ended(topology: &Deployed, reason: &str) -> Vec<v1::Move> {
    let executors = convert::executors(topology).into_iter().filter(|executor| executor.slot.is_some());
    let end = |executor: v1::Executor| v1::Move {
        topology: topology.name().to_string(),
        component: executor.component,
        first_task: executor.first_task,
        last_task: executor.last_task,
        from: executor.slot,
        to: None,
        reason: reason.to_owned(),
    };
    executors.map(end).collect()
}

fn response(revision: u64, state: &State, plan: &plan::Plan) -> v1::PlanResponse {
    let mut unplaced = Vec::new();
    for (name, assignment) in &plan.assignments {
        let Some(topology) = state.topology(name) else { continue };
        unplaced.extend(assignment.unplaced.iter().map(|(id, reason)| v1::Executor {
            slot: None,
            reason: Some(convert::unplaced(topology, *id, reason)),
            ..convert::executor(topology, *id)
        }));
    }
    let concern = |stuck: &plan::Stuck| {
        let why = stuck.why.to_string();
        let (cause, next_step) = why.split_once("; ").unwrap_or((&why, ""));
        let (executor, name) = (stuck.executor, &stuck.topology);
        let component = state.topology(name).map_or_default(|it| convert::component(it, executor));
        v1::Concern {
            health: v1::Health::Amber.into(),
            subject: format!("worker {}", stuck.slot.worker),
            code: codes::UNPLACED.to_string(),
            cause: format!("executor {component}{executor} of {name} would stay on the worker: {cause}"),
            next_step: next_step.to_owned(),
            ..v1::Concern::default()
        }
    };
    v1::PlanResponse {
        revision,
        moves: plan.moves.iter().map(move_to_proto).collect(),
        unplaced,
        concerns: plan.stuck.iter().map(concern).collect(),
        ..v1::PlanResponse::default()
    }
}

/// Returns the component of the executor that a move is about.
fn component_of(topology: &Deployed, it: &v1::Move) -> String {
    let executors = convert::executors(topology).into_iter();
    let same = |executor: &v1::Executor| (executor.first_task, executor.last_task) == (it.first_task, it.last_task);
    executors.into_iter().find(same).map_or_else(String::new, |executor| executor.component)
}

fn move_to_proto(change: &Move) -> v1::Move {
    v1::Move {
        topology: change.topology.to_string(),
        component: change.component.as_ref().map_or_else(String::new, ToString::to_string),
        first_task: change.executor.first.get().into(),
        last_task: change.executor.last.get().into(),
        from: change.from.as_ref().map(convert::slot),
        to: change.to.as_ref().map(convert::slot),
        reason: change.reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use squall_control::{RollbackReason, UpgradeStep};

    use super::*;
    use crate::testing::{History, blob, slot};

    #[test]
    fn rolling_back_an_upgrade_ends_the_new_version_and_discards_its_state() {
        let mut history = History::new(1);
        history.registers("w", 1, "w:7500");
        history.stores(blob(1), &[1]);
        history.submits("words", Some(blob(1)));
        history.assigns("words", &[slot("w", 0)]);
        let request = v1::RollbackRequest { name: "words".to_owned(), ..v1::RollbackRequest::default() };
        let undone = |history: &History| undone(&history.state, &request);
        assert_eq!(undone(&history).unwrap(), None, "there is none");
        history.upgrades("words", &[slot("w", 1)]);
        let planned = undone(&history).unwrap().unwrap();
        assert!(!planned.moves.is_empty() && planned.states.is_empty(), "{planned:?}");
        for ended in planned.moves {
            assert_eq!((ended.from.map(|slot| slot.number), ended.to), (Some(1), None));
            assert_eq!(ended.reason, "version 2 stops, and version 1 continues");
        }
        [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch]
            .into_iter()
            .for_each(|stride| history.steps("words", stride));
        let planned = undone(&history).unwrap().unwrap();
        assert_eq!(planned.moves[0].reason, "version 2 stops, and version 1 continues");
        assert_eq!(planned.states[0].text, "version 1 resumes from its state at the switchover");
        history.steps("words", UpgradeStep::Undo(RollbackReason::Manual));
        assert!(undone(&history).is_err(), "it is being undone");
    }
}
