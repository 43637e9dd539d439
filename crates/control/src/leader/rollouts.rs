//! Gives the new value of a secret to one topology after another, and takes it back from one that then does not work.
//!
//! Invariants:
//! - a wrong value pauses one working topology, and then the roll-out waits;
//! - the leader restarts a topology for a new value only if it has checkpoints, or has nothing to lose;
//! - a topology that a server refuses tries its other value, ever less often.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::Backoff;
use squall_types::cluster::{Revision, SecretName, TopologyName};

use super::assessment::Assessments;
use super::opening::{CONFIRM, Opening, OpeningTimer, Progress};
use super::protocol::Context;
use crate::registry::{RegistryCommand, SecretStep, SecretSteps, SecretUse, UseStage};
use crate::{Command, Deployed, Lifecycle, Line, State};

/// The pause between the attempts of a topology that works with neither value.
const RETRY: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(10 * 60));
/// The time within which an update follows the step that gives it a value.
const UPDATE_FOLLOWS: Duration = Duration::from_secs(10);

type Steps = BTreeMap<SecretName, SecretStep>;

/// This leader's record of the current stage of a [`SecretUse`].
struct Watch {
    since: Revision,
    began: Duration,
    timer: OpeningTimer,
    /// The time since which the components that use the secret have been unable to open.
    failing_since: Option<Duration>,
}

/// The attempts of a topology that does not work.
#[derive(Default)]
struct Attempts {
    count: u32,
    next: Duration,
}

/// Decides the steps of all roll-outs.
#[derive(Default)]
pub(super) struct Rollouts {
    watches: BTreeMap<(TopologyName, SecretName), Watch>,
    attempts: BTreeMap<TopologyName, Attempts>,
}

/// Returns `true` if the leader will restart a topology for a secret, once it is that topology's turn.
pub(super) fn awaits_turn(state: &State, topology: &Deployed) -> bool {
    let mut uses = state.secret_uses(topology.name());
    uses.any(|(secret, used)| used.stage == UseStage::Waiting && !state.is_rollout_paused(secret))
        && topology.restarts_for_secrets()
}

impl Rollouts {
    /// Returns the steps that are due.
    pub fn steps(&mut self, cx: Context<'_>, assessments: &Assessments) -> Vec<Command> {
        let state = cx.state;
        let names: BTreeSet<_> = state.rollouts().values().flat_map(BTreeMap::keys).collect();
        self.attempts.retain(|name, _| names.contains(name));

        let topologies: Vec<_> =
            names.into_iter().filter_map(|name| state.topology(name)).filter(|it| is_steady(state, it)).collect();
        let is_watched = |name: &TopologyName| topologies.iter().any(|it| it.name() == name);
        self.watches.retain(|(name, secret), _| is_watched(name) && state.rollouts().contains_key(secret));

        let mut commands = Vec::new();
        for topology in &topologies {
            commands.extend(self.review(cx, topology, assessments));
        }

        // A new turn depends on the results of the others, so it waits until they are in the state.
        if commands.is_empty() {
            commands.extend(next_turn(state, &topologies, assessments));
        }
        commands
    }

    /// Judges a topology's trials, or lets it try its other values if it does not work.
    fn review(&mut self, cx: Context<'_>, topology: &Deployed, assessments: &Assessments) -> Option<Command> {
        let name = topology.name();
        let mut results = Steps::new();
        let mut tries = Steps::new();

        for (secret, used) in cx.state.secret_uses(name) {
            if topology.is_finished() || topology.refers_to(secret) == Some(false) {
                results.insert(secret.clone(), SecretStep::Skip);
                continue;
            }

            let opening = opening_of(assessments, topology, secret);
            let watch = self.watch(cx.now, name, secret, used, opening);
            match used.stage {
                UseStage::OnTrial | UseStage::Unproven | UseStage::Returning => {
                    results.extend(judge(cx, topology, used, watch, opening).map(|step| (secret.clone(), step)));
                }
                UseStage::Waiting | UseStage::Failed(_) | UseStage::Passed => {
                    let has_lasted = watch.failing_since.is_some_and(|since| cx.now >= since + CONFIRM);
                    let is_refused = matches!(opening, Opening::Pending(it) if it.is_refusal);

                    // A secret can hold an address, so a topology that has failed with the new one tries it again once
                    // the old one is gone.
                    if has_lasted && (is_refused || used.stage.is_failed()) {
                        tries.insert(secret.clone(), SecretStep::Try);
                    }
                }
            }
        }

        if !results.is_empty() {
            let restarts =
                results.values().any(|it| matches!(it, SecretStep::Fail(_))) && !topology.has_unsaved_state();
            return Some(command(cx.state, topology, results, restarts));
        }

        let attempts = self.attempts.entry(name.clone()).or_default();
        if tries.is_empty() || cx.now < attempts.next || is_on_trial(cx.state, name) || !topology.restarts_for_secrets()
        {
            return None;
        }
        attempts.next = cx.now + RETRY.delay_after(attempts.count);
        attempts.count = attempts.count.saturating_add(1);
        Some(command(cx.state, topology, tries, true))
    }

    fn watch(
        &mut self,
        now: Duration,
        topology: &TopologyName,
        secret: &SecretName,
        used: &SecretUse,
        opening: &Opening,
    ) -> &mut Watch {
        let fresh = || Watch { since: used.since, began: now, timer: OpeningTimer::default(), failing_since: None };
        let watch = self.watches.entry((topology.clone(), secret.clone())).or_insert_with(fresh);
        if watch.since != used.since {
            *watch = fresh();
        }

        watch.failing_since = matches!(opening, Opening::Pending(_)).then(|| watch.failing_since.unwrap_or(now));
        watch
    }
}

/// Returns the result of a trial, once there is one.
fn judge(
    cx: Context<'_>,
    topology: &Deployed,
    used: &SecretUse,
    watch: &mut Watch,
    opening: &Opening,
) -> Option<SecretStep> {
    let restarted = cx.state.controls(topology.name()).restarted.unwrap_or_default();
    let has_value = restarted.max(topology.current().revision) >= used.since;
    if used.stage == UseStage::OnTrial && !has_value {
        return (cx.now >= watch.began + UPDATE_FOLLOWS).then_some(SecretStep::Withdraw);
    }

    // An unproven value can stay for days, in which a failover is no fault of that value.
    if used.stage == UseStage::Unproven && *opening == Opening::Starting {
        return None;
    }

    match watch.timer.observe(cx.now, topology, opening) {
        Progress::Undecided => None,
        Progress::Unproven => (used.stage != UseStage::Unproven).then_some(SecretStep::Defer),
        Progress::Passed => Some(SecretStep::Pass),
        Progress::Failed(cause) => Some(SecretStep::Fail(Line::lossy(&cause))),
    }
}

/// Returns the command that gives one waiting topology its new values.
fn next_turn(state: &State, topologies: &[&Deployed], assessments: &Assessments) -> Option<Command> {
    // Two secrets may work only together, such as a user and its password. So a roll-out also waits for the trials of
    // other secrets in its topologies, and a topology tries all its new values at once.
    let is_ready = |secret: &SecretName| {
        let mut users = state.rollouts()[secret].keys();
        !state.is_rollout_paused(secret) && !users.any(|name| is_on_trial(state, name))
    };
    let ready: BTreeSet<_> = state.rollouts().keys().filter(|secret| is_ready(secret)).collect();

    let mut best: Option<(Rank, &Deployed)> = None;
    for topology in topologies {
        let mut uses = state.secret_uses(topology.name());
        let Some((secret, _)) = uses.find(|(secret, used)| used.stage == UseStage::Waiting && ready.contains(secret))
        else {
            continue;
        };

        let has_failed = state.secret_uses(topology.name()).any(|(_, used)| used.stage.is_failed());
        let rank = match opening_of(assessments, topology, secret) {
            Opening::Starting => continue,
            Opening::Opened | Opening::Unproven if has_failed => Rank::HasFailedWithAnother,
            Opening::Opened => Rank::CanProve,
            Opening::Unproven => Rank::CannotProve,
            Opening::Pending(_) => Rank::DoesNotWork,
        };
        if best.as_ref().is_none_or(|(best, _)| rank < *best) && topology.restarts_for_secrets() {
            best = Some((rank, topology));
        }
    }

    let (_, topology) = best?;
    let mut steps = Steps::new();
    for (secret, used) in state.secret_uses(topology.name()) {
        if used.stage.is_failed() || (used.stage == UseStage::Waiting && ready.contains(secret)) {
            steps.insert(secret.clone(), SecretStep::Try);
        }
    }
    Some(command(state, topology, steps, true))
}

/// The order in which topologies try a value.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    HasFailedWithAnother,
    CanProve,
    CannotProve,
    DoesNotWork,
}

fn opening_of<'a>(assessments: &'a Assessments, topology: &Deployed, secret: &SecretName) -> &'a Opening {
    assessments.of(topology.name()).secrets.get(secret).unwrap_or(&Opening::Starting)
}

fn is_on_trial(state: &State, name: &TopologyName) -> bool {
    state.secret_uses(name).any(|(_, used)| matches!(used.stage, UseStage::OnTrial | UseStage::Returning))
}

/// Returns `true` if nothing else is changing a topology. A restart would undo an upgrade or a migration.
fn is_steady(state: &State, topology: &Deployed) -> bool {
    !topology.is_restored()
        && !matches!(topology.lifecycle(), Lifecycle::Killed { .. })
        && state.standby(topology.name()).is_none()
        && state.migration(topology.name()).is_none()
}

fn command(state: &State, topology: &Deployed, steps: Steps, restarts: bool) -> Command {
    let steps = SecretSteps { topology: topology.name().clone(), seen: state.revision(), steps, restarts };
    RegistryCommand::StepSecrets(steps).into()
}
