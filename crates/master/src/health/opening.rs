//! Decides from a version's metrics whether the components that a change affects have opened.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use squall_control::leader::trial::{is_compared, is_opening};
use squall_control::leader::{Obstacle, Opening, SlotReport};
use squall_control::registry::UseStage;
use squall_control::{Deployed, Lifecycle, Stage, State};
use squall_proto::live::declared_name;
use squall_proto::v1;
use squall_types::cluster::SecretName;
use squall_types::{ProblemKind, codes};

use super::components::printable;
use super::progress::{is_rebuilding, unapplied};
use crate::pipelines::options::Options;
use crate::soft_state::{ComponentProgress, VersionProgress, View};

/// The effect of a change on one component.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// It has other options or secrets, so it must open.
    Changed,
    /// It has the same options, but another release runs it. Only a server that does not answer is excused.
    Upgraded,
    /// It has the same options. Only a fatal error counts, such as a table that lacks a new column.
    Unchanged,
    /// It is not judged.
    None,
}

/// The two versions of an upgrade that has switched.
struct Update<'a> {
    state: &'a State,
    old: &'a Deployed,
    new: &'a Deployed,
    old_options: Options<'a>,
    new_options: Options<'a>,
}

impl<'a> Update<'a> {
    /// Returns `None` unless a pipeline's new version is on trial.
    fn of(state: &'a State, new: &'a Deployed) -> Option<Self> {
        let old = state.standby(new.name()).filter(|it| it.stage() == Stage::Wait)?.other();
        if new.shape().origin().is_none() || !is_compared(new) {
            return None;
        }
        Some(Self { state, old, new, old_options: Options::of(old), new_options: Options::of(new) })
    }

    fn effect(&self, component: &str) -> Effect {
        let mut secrets = self.state.secret_uses(self.new.name());
        let tries_secret =
            secrets.any(|(name, it)| it.stage == UseStage::OnTrial && self.new_options.uses(component, name));

        if tries_secret || self.new_options.is_changed(&self.old_options, component) {
            Effect::Changed
        } else if self.old.current().package == self.new.current().package {
            Effect::Unchanged
        } else {
            Effect::Upgraded
        }
    }
}

/// Judges the components of a version that is on trial. Once it has opened, only the unproven ones count.
pub(super) fn of_update(state: &State, view: &View, topology: &Deployed) -> Opening {
    let progress = view.progress_of(topology);
    if !is_opening(state, topology) {
        let Some((update, progress)) = unproven_update(state, topology, progress) else { return Opening::Opened };
        let effect = |name: &str, it: &ComponentProgress| match update.effect(name) {
            Effect::Changed if it.is_proven == Some(false) && !would_lose_state(topology, progress) => Effect::Changed,
            _ => Effect::None,
        };
        return examine(view, topology, &effect);
    }

    let Some(update) = Update::of(state, topology) else { return Opening::Opened };
    let is_down = |slot| view.reported.of_version(slot, update.old).is_some_and(SlotReport::is_down);
    if update.old.slots().all(is_down) || progress.is_some_and(|it| would_lose_state(topology, it)) {
        return Opening::Opened;
    }

    let opening = examine(view, topology, &|name, _| update.effect(name));
    if matches!(opening, Opening::Opened | Opening::Unproven)
        && let Some(obstacle) = new_doubt(view, &update)
    {
        return Opening::Pending(obstacle);
    }
    opening
}

/// Returns the doubt of an edited component, unless that component already had one.
fn new_doubt(view: &View, update: &Update<'_>) -> Option<Obstacle> {
    let before = view.progress_of(update.old);

    for (name, component) in &view.progress_of(update.new)?.components {
        let Some(doubt) = &component.doubt else { continue };
        let had_doubt = before.and_then(|it| it.components.get(name)).is_some_and(|it| it.doubt.is_some());

        if !had_doubt && update.new_options.is_changed(&update.old_options, name) {
            let shown = printable(declared_name(update.new.shape().checked(), name));
            let doubt = printable(doubt);
            let cause = format!("{shown} may have a mistyped name: {doubt}; if it is right, pass --ignore-failures");
            return Some(Obstacle { cause, is_final: false, is_refusal: false });
        }
    }
    None
}

/// Returns `true` if a rollback would lose the state of rows that the new version has already consumed.
fn would_lose_state(new: &Deployed, progress: &VersionProgress) -> bool {
    let has_acked = |it: &ComponentProgress| it.is_spout && it.tuples.recent.finished > it.tuples.recent.failed;
    new.has_unsaved_state() && progress.components.values().any(has_acked)
}

/// Returns the update, if the new version has a component that needs a row to prove itself.
fn unproven_update<'a>(
    state: &'a State,
    topology: &'a Deployed,
    progress: Option<&'a VersionProgress>,
) -> Option<(Update<'a>, &'a VersionProgress)> {
    let progress = progress.filter(|it| it.components.values().any(|it| it.is_proven == Some(false)))?;
    Some((Update::of(state, topology)?, progress))
}

/// Names the components of a version on trial that have new options or secrets, and have had no row to prove them.
pub(crate) fn unproven(state: &State, view: &View, topology: &Deployed) -> Vec<String> {
    let mut names = Vec::new();
    if let Some((update, progress)) = unproven_update(state, topology, view.progress_of(topology)) {
        for (name, component) in &progress.components {
            if component.is_proven == Some(false) && update.effect(name) == Effect::Changed {
                names.push(printable(declared_name(topology.shape().checked(), name)));
            }
        }
    }
    names
}

/// Returns `true` if a component that an update has not changed cannot reach its server. No rows may then complete,
/// through no fault of the new version.
pub(super) fn has_outage(state: &State, topology: &Deployed, progress: &VersionProgress) -> bool {
    let update = LazyCell::new(|| Update::of(state, topology));
    progress.components.iter().any(|(name, component)| {
        component.problem.as_ref().is_some_and(is_outage)
            && update.as_ref().is_some_and(|update| update.effect(name) != Effect::Changed)
    })
}

fn is_outage(problem: &v1::TaskProblem) -> bool {
    !problem.fatal && matches!(problem.problem_kind(), ProblemKind::Unreachable(_) | ProblemKind::Silent)
}

/// Judges the components that use each secret with a roll-out.
pub(super) fn of_secrets(state: &State, view: &View, topology: &Deployed) -> BTreeMap<SecretName, Opening> {
    let options = LazyCell::new(|| Options::of(topology));

    let mut openings = BTreeMap::new();
    for (secret, _) in state.secret_uses(topology.name()) {
        let effect = |name: &str, _: &_| if options.uses(name, secret) { Effect::Changed } else { Effect::None };
        let opening = match store_failure(view, topology) {
            Some(obstacle) if options.is_shared(secret) => Opening::Pending(obstacle),
            _ => examine(view, topology, &effect),
        };
        openings.insert(secret.clone(), opening);
    }
    openings
}

/// Describes a failure of a checkpoint store in a bucket. A slot does not report its kind, and a revoked key is one.
fn store_failure(view: &View, topology: &Deployed) -> Option<Obstacle> {
    topology.shape().checked().topology().checkpoints.as_ref()?.store.url()?;

    let is_own = |it: &&v1::Concern| it.topology == topology.name().as_str();
    let mut issues = view.concerns.values().flatten().filter(is_own);
    let issue = issues.find(|it| it.code.parse() == Ok(codes::CHECKPOINT_STORE_FAILED)).map(|it| &it.cause);

    let mut coordinators = view.checkpoints.iter().filter(|it| topology.slots().any(|slot| *slot == it.slot));
    let permanent = coordinators.find(|it| it.stats.permanent).map(|it| &it.stats.last_error);

    let cause = permanent.or(issue).filter(|_| unapplied(topology, view).is_empty())?;
    Some(Obstacle { cause: printable(cause), is_final: permanent.is_some(), is_refusal: true })
}

/// Judges a version's current processes.
fn examine(view: &View, version: &Deployed, effect: &dyn Fn(&str, &ComponentProgress) -> Effect) -> Opening {
    if version.slots().next().is_none() || !unapplied(version, view).is_empty() {
        return Opening::Starting;
    }

    let progress = view.progress_of(version).filter(|it| !it.components.is_empty());
    for slot in version.slots() {
        let Some(report) = view.reported.of_version(slot, version) else { return Opening::Starting };
        if report.is_down() || report.failed_generations >= SlotReport::FAILING {
            let cause = format!("slot {slot} keeps failing: {}", printable(&report.text));
            return Opening::Pending(Obstacle { cause, is_final: true, is_refusal: false });
        }
        if !report.is_running() || progress.and_then(|it| it.reporting.get(slot)) != Some(&report.incarnation) {
            return Opening::Starting;
        }
    }
    let Some(progress) = progress else { return Opening::Starting };

    let is_paused = version.lifecycle() != Lifecycle::Active;
    let sources_wait = is_paused || is_rebuilding(version, view);
    let mut obstacles = Vec::new();
    let mut is_starting = false;
    let mut is_unproven = false;

    for (name, component) in &progress.components {
        let effect = effect(name, component);
        let is_opening = progress.opening.contains(name);
        let shown = printable(declared_name(version.shape().checked(), name));

        is_starting |= component.is_stopped;
        if component.is_stopped || effect == Effect::None {
            continue;
        }

        if let Some(problem) = &component.problem {
            let is_excused = component.is_spout && is_paused && !problem.fatal;
            obstacles.extend(obstacle(&shown, component, problem, effect).filter(|_| !is_excused));
            is_unproven |= is_excused;
        } else if is_opening && component.is_spout && sources_wait {
            is_unproven = true;
        } else if is_opening && effect == Effect::Changed {
            obstacles.push(Obstacle { cause: format!("{shown} has not opened"), is_final: false, is_refusal: false });
        } else {
            is_starting |= is_opening;
            is_unproven |= effect == Effect::Changed && component.is_proven == Some(false);
        }
    }

    match obstacles.into_iter().min_by_key(|it| (!it.is_final, !it.is_refusal)) {
        Some(obstacle) => Opening::Pending(obstacle),
        None if is_starting => Opening::Starting,
        None if is_unproven => Opening::Unproven,
        None => Opening::Opened,
    }
}

/// Returns the obstacle that a component's problem is, unless the change is not to blame for it.
fn obstacle(name: &str, component: &ComponentProgress, problem: &v1::TaskProblem, effect: Effect) -> Option<Obstacle> {
    let kind = problem.problem_kind();
    let is_refusal = matches!(kind, ProblemKind::Refused | ProblemKind::HostRefused);

    let counts = problem.fatal || effect == Effect::Changed || (effect == Effect::Upgraded && is_refusal);
    let is_first_refusal = is_refusal && effect == Effect::Changed && component.is_proven == Some(false);
    counts.then(|| Obstacle {
        cause: format!("{name} does not work: {}", printable(&problem.cause)),
        is_final: problem.fatal || is_first_refusal,
        // Programs before release 0.5 give no kind, and report a wrong password as a fatal error.
        is_refusal: is_refusal || (problem.fatal && kind == ProblemKind::Unknown),
    })
}
