//! Starts an upgrade: places the new version alongside the running one and proposes the result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_control::RollbackReason;
use squall_control::leader::Verdict;
use squall_control::leader::planning::place_standby;
use squall_control::leader::platforms::{host_of, runs};
use squall_control::{Command, Line, Outcome, Stage, StandbyVersion, State, Submit, Target, Upgrade, UpgradeStep};
use squall_proto::v1;
use squall_types::cluster::{Platform, Revision, TopologyName, TopologyVersion};
use squall_types::codes;

use crate::api::fault::{Answer, Fault};
use crate::core::{Core, ProposalMeta};
use crate::health::trial;

/// The default standby period.
const DEFAULT_STANDBY: Duration = Duration::from_secs(60);
/// The longest standby period.
const MAX_STANDBY: Duration = Duration::from_secs(24 * 60 * 60);
/// The number of attempts to place a new version, if the cluster changes in between.
const MAX_ATTEMPTS: usize = 5;
/// The time for which a change waits for the previous update to succeed.
const TRIAL_WAIT: Duration = Duration::from_secs(6);
const TRIAL_POLL: Duration = Duration::from_millis(250);

/// Options for deploying a new version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UpgradeOptions {
    pub update: bool,
    /// Stops the old version first, and reuses its slots.
    pub in_place: bool,
    /// Accepts the loss of keyed state that `in_place` causes without checkpoints.
    pub start_empty: bool,
    pub standby_period: Duration,
    /// Discards the values that rebalances have set.
    pub reset_parallelism: bool,
}

impl Default for UpgradeOptions {
    fn default() -> Self {
        Self {
            update: false,
            in_place: false,
            start_empty: false,
            standby_period: DEFAULT_STANDBY,
            reset_parallelism: false,
        }
    }
}

impl UpgradeOptions {
    pub(crate) fn of(options: Option<&v1::SubmitOptions>) -> Self {
        options.map_or_else(Self::default, |options| Self {
            update: options.update,
            in_place: options.in_place,
            start_empty: options.start_empty,
            standby_period: options.keep_old_ms.map_or(DEFAULT_STANDBY, Duration::from_millis).min(MAX_STANDBY),
            reset_parallelism: options.reset_parallelism,
        })
    }

    /// Returns the options for a rollback.
    pub(crate) fn back(in_place: bool) -> Self {
        Self { update: true, in_place, ..Self::default() }
    }

    /// Returns the options that a request for a rollback sets.
    pub(crate) fn of_rollback(request: &v1::RollbackRequest) -> Self {
        Self { start_empty: request.discard_state, ..Self::back(request.in_place) }
    }

    pub(crate) fn to(self, name: TopologyName, to: Target) -> Upgrade {
        Upgrade { name, to, assignment: None, standby_period: self.standby_period }
    }
}

/// Checks a submission's platform and tags, reserves tasks for autoscaling, and carries rebalances over to it.
/// Returns warnings for the caller.
pub(crate) fn prepare(state: &State, submit: &mut Submit, options: UpgradeOptions) -> Answer<Vec<String>> {
    check_platform(state, submit)?;
    if submit.update && state.topology(&submit.name).is_some() {
        check_tags(state, &submit.description)?;
    }

    let mut warnings = super::scaling::reserve(submit)?;
    if let Some(running) = state.topology(&submit.name).filter(|_| options.update && !options.reset_parallelism) {
        warnings.extend(super::overrides::carry_over(running, submit)?);
    }
    Ok(warnings)
}

/// Returns `true` if a new version starts alongside a running one, rather than in its place.
pub(crate) fn is_blue_green(state: &State, name: &TopologyName, has_package: bool, options: UpgradeOptions) -> bool {
    let runs = state.topology(name).is_some_and(|it| it.current().package.is_some() && it.slots().next().is_some());
    // A Java bolt on standby would keep its ports, and write stale results on its ticks.
    let in_place = options.in_place || state.topology(name).is_some_and(super::storm_jar::runs);

    options.update && !in_place && has_package && runs
}

/// Returns `true` if the target version of a rollback has a program.
pub(crate) fn has_package(state: &State, name: &TopologyName, to: Option<TopologyVersion>) -> bool {
    let topology = state.topology(name);
    let earlier = topology.into_iter().flat_map(|it| it.versions().rev().skip(1));
    let wanted = |version: TopologyVersion| to.is_none_or(|to| version == to);
    earlier.into_iter().find(|it| wanted(it.version)).is_some_and(|it| it.package.is_some())
}

/// If an upgrade is in progress, returns the revision at which its stage began and the old version, which a rollback
/// restores.
///
/// Fails if the upgrade is already being undone, unless `again` marks a retry of the request that undid it.
pub(crate) fn to_undo(
    state: &State,
    name: &TopologyName,
    to: Option<TopologyVersion>,
    again: bool,
) -> Answer<Option<(Revision, TopologyVersion)>> {
    let (Some(standby), Some(topology)) = (state.standby(name), state.topology(name)) else { return Ok(None) };
    let versions = (topology.current().version, standby.other().current().version);
    let (old, new) = if standby.is_new() { versions } else { (versions.1, versions.0) };
    if to.is_some_and(|to| to != old) || standby.stage() == Stage::Return && !again {
        return Err(squall_control::Refusal::Upgrading { name: name.clone(), from: old, to: new }.into());
    }
    Ok(Some((StandbyVersion::since(standby), old)))
}

/// Checks a submission's platform. An update that no worker can run is refused, so the running version is kept.
fn check_platform(state: &State, submit: &Submit) -> Answer<()> {
    let platform = Platform::of(&submit.description).map_err(|error| Fault::field("description", error))?;
    let is_update = submit.update && state.topology(&submit.name).is_some();
    let Some(platform) = platform.filter(|_| is_update) else { return Ok(()) };
    let workers = || state.workers().values().map(|worker| worker.registration.tags.iter().map(Line::as_str));
    if state.workers().is_empty() || workers().any(|tags| runs(tags, &platform)) {
        return Ok(());
    }
    let hosts: BTreeSet<String> = workers().flatten().filter_map(host_of).map(|host| host.to_string()).collect();
    let hosts = Vec::from_iter(hosts).join(", ");
    let cause = format!("the program is built for {platform}, but the workers run {hosts}");
    let next_step = "build the program for the workers' platform; for a pipeline file, pass --runtime";
    Err(Fault::new(tonic::Code::FailedPrecondition, codes::WRONG_PLATFORM, cause, next_step))
}

/// Refuses a component with tags that no worker has, because waiting for room would not help.
pub(crate) fn check_tags(state: &State, description: &str) -> Answer<()> {
    let workers = || state.workers().values().map(|worker| &worker.registration.tags);
    for component in super::read::topology(description)?.components {
        let has_all = |tags: &BTreeSet<Line>| component.tags.iter().all(|tag| tags.iter().any(|it| it.as_str() == tag));
        if state.workers().is_empty() || workers().any(has_all) {
            continue;
        }

        let known: BTreeSet<_> = workers().flatten().map(Line::as_str).filter(|tag| host_of(tag).is_none()).collect();
        let known = if known.is_empty() { "none".to_owned() } else { Vec::from_iter(known).join(", ") };
        let wanted = Vec::from_iter(component.tags.iter().map(|tag| Line::lossy(tag).to_string())).join("` and `");

        let cause =
            format!("{} needs a worker with the tag `{wanted}`, but the workers' tags are: {known}", component.id);
        let next_step = "correct the tag, or first start a worker that has it";
        return Err(Fault::new(tonic::Code::FailedPrecondition, codes::UNPLACED, cause, next_step));
    }
    Ok(())
}

/// Places the new version and starts the upgrade.
pub(crate) async fn begin(core: &Arc<Core>, meta: ProposalMeta, mut upgrade: Upgrade) -> Answer<Outcome> {
    let mut tries = 0;
    loop {
        let view = core.leading()?.view().await?;
        let now = core.cluster_time();
        let (state, asked) = (core.read().clone(), upgrade.clone());
        let placed = core.env.run_blocking(move || place_standby(&state, &view.workers, &asked, now)).await;
        upgrade.assignment = match placed {
            Ok(placed) => Some(placed.assignment),
            // A retry gets its original response, even if the version can no longer be placed.
            Err(_) if matches!(core.read().answered(meta.request, now), Ok(Some(_))) => None,
            Err(error) => return Err(error.into()),
        };
        tries += 1;
        match core.decide(meta.clone(), Command::Upgrade(Box::new(upgrade.clone()))).await {
            Err(fault) if fault.code() == codes::STALE_ASSIGNMENT && tries < MAX_ATTEMPTS => {}
            outcome => return outcome,
        }
    }
}

/// Waits briefly for an update in progress to succeed. Returns the command that ends its standby period, if it has one.
pub(crate) async fn await_trial(core: &Core, name: &TopologyName) -> Answer<Option<Command>> {
    let began = tokio::time::Instant::now();
    while core.read().standby(name).is_some() {
        let view = core.leading()?.view().await?;
        let now = core.cluster_time();
        {
            let state = core.read();
            let Some((standby, topology)) = state.standby(name).zip(state.topology(name)) else { break };
            if standby.stage() == Stage::Wait && trial::judge(&state, &view, name, now) == Verdict::Passed {
                return Ok(Some(Command::StepUpgrade {
                    name: name.clone(),
                    since: standby.since(),
                    to: UpgradeStep::Finish,
                }));
            }
            if began.elapsed() > TRIAL_WAIT {
                let one = topology.current().version;
                let other = standby.other().current().version;
                return Err(squall_control::Refusal::Upgrading {
                    name: name.clone(),
                    from: one.min(other),
                    to: one.max(other),
                }
                .into());
            }
        }
        tokio::time::sleep(TRIAL_POLL).await;
    }
    Ok(None)
}

/// Like [`await_trial`], for an edit. That replaces a version which is still rebuilding.
pub(crate) async fn make_way(core: &Core, name: &TopologyName) -> Answer<Option<Command>> {
    let replaying = {
        let state = core.read();
        state.standby(name).filter(|_| state.is_replaying(name)).map(StandbyVersion::since)
    };

    match replaying {
        Some(since) => {
            Ok(Some(Command::StepUpgrade { name: name.clone(), since, to: UpgradeStep::Undo(RollbackReason::Manual) }))
        }
        None => await_trial(core, name).await,
    }
}

/// Proposes the command that [`await_trial`] has returned.
pub(crate) async fn end_standby(core: &Core, name: &TopologyName, finish: Command) -> Answer<()> {
    let finished = core.decide(core.own(), finish).await;

    // The period may have ended by itself in the meantime.
    if core.read().standby(name).is_none() { Ok(()) } else { finished.map(drop) }
}

#[cfg(test)]
mod tests {
    use squall_control::RollbackReason;

    use super::*;
    use crate::testing::{History, blob, slot, topology};

    #[test]
    fn an_upgrade_is_undone_only_once_but_a_retry_succeeds() {
        let (mut history, name) = (History::new(1), topology("words"));
        let to_undo = |history: &History, to: Option<u64>, again| {
            to_undo(&history.state, &name, to.map(TopologyVersion::new), again).map(|found| found.map(|it| it.1.get()))
        };
        history.registers("w", 1, "w:7500");
        history.stores(blob(1), &[1]);
        history.submits("words", Some(blob(1)));
        history.assigns("words", &[slot("w", 0)]);
        assert_eq!(to_undo(&history, None, false).unwrap(), None, "there is none");
        history.upgrades("words", &[slot("w", 1)]);
        assert_eq!(to_undo(&history, None, false).unwrap(), Some(1));
        assert_eq!(to_undo(&history, Some(1), false).unwrap(), Some(1));
        assert!(to_undo(&history, Some(2), false).is_err(), "that is the one which comes");
        for stride in
            [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch, UpgradeStep::Undo(RollbackReason::Manual)]
        {
            history.steps("words", stride);
        }
        assert!(to_undo(&history, None, false).is_err(), "it is being undone");
        assert_eq!(to_undo(&history, None, true).unwrap(), Some(1));
    }
}
