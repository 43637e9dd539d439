//! Chooses the next change to a topology that scales automatically.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::ComponentId;
use squall_types::cluster::UnixMillis;
use squall_types::topology::Checked;

use super::advice::{Advice, Analysis, BUSY, number};
use super::load::Load;
use super::{Change, Decision, DecisionKind, HIGH, Limit, Policy, Trial};
use crate::{Deployed, Line, Scaling};

/// A scaling step has failed if it achieves less than this share of the expected gain in throughput.
const LEAST_GAIN: f64 = 0.1;
/// A scaling step is judged only within this many windows after it. After that, the input may have changed.
const TRIAL_WINDOWS: u32 = 10;
/// The minimum time for which components do not grow after a failed step. It doubles with each recent failure.
const BACKOFF: Duration = Duration::from_secs(600);

/// A scaling step that did not achieve its expected gain.
struct Failed<'a> {
    at: UnixMillis,
    trial: &'a Trial,
    step: &'a BTreeMap<ComponentId, Change>,
    /// Whether the component still has the parallelism that the failed step gave it.
    is_in_place: bool,
}

/// Returns the steps that have failed since an operator last changed the settings, oldest first.
fn failed_steps(record: &Scaling) -> impl Iterator<Item = Failed<'_>> {
    let decisions = record.decisions();
    decisions.iter().enumerate().filter_map(move |(index, it)| {
        let DecisionKind::Hold { trial, step } = &it.decision.kind else { return None };
        let is_in_place = decisions[index..].iter().all(|later| !later.decision.changes.contains_key(&trial.component));
        (it.revision > record.configured()).then_some(Failed { at: it.at, trial, step, is_in_place })
    })
}

/// Returns `true` if a throughput, in rows per second, passes the trial.
fn has_gained(trial: &Trial, rows: f64) -> bool {
    let (before, expected) = (trial.before as f64, trial.expected as f64);
    rows * 60.0 - before >= (expected - before) * LEAST_GAIN
}

/// Returns the components that must not grow, because an earlier step did not raise their throughput.
///
/// No executors are added while those of a failed step are still running: if more throughput became possible, they
/// would already show it.
pub(super) fn backed_off(topology: &Checked, record: &Scaling, now: UnixMillis, load: &Load) -> BTreeSet<ComponentId> {
    let still_fails = |trial: &Trial| {
        topology.index_of(&trial.component).is_some_and(|index| !has_gained(trial, load.components[index].rows))
    };
    let pending = (0_u32..).zip(failed_steps(record)).filter(|(earlier, it)| {
        now < it.at.plus(BACKOFF * (1_u32 << earlier)) || it.is_in_place && still_fails(it.trial)
    });
    pending.flat_map(|(_, it)| it.step.keys().cloned()).collect()
}

/// Brings components that are outside their ranges back into them.
pub(super) fn clamp(topology: &Checked, policy: &Policy) -> Option<Decision> {
    let sizes = topology.components().iter().map(|it| (&it.id, it.parallelism));
    decision(DecisionKind::Clamp, changes(topology, policy, sizes), "the parallelism was outside its range")
}

/// Suspends growth if the component that grew last is still the bottleneck and is barely faster. The step is not
/// reverted yet, because the topology has a backlog.
pub(super) fn hold(policy: &Policy, record: &Scaling, now: UnixMillis, analysis: &Analysis) -> Option<Decision> {
    let last = record.decisions().last().filter(|it| it.revision > record.configured())?;
    let DecisionKind::Grow(Some(trial)) = &last.decision.kind else { return None };
    let advice = analysis.advice_for(&trial.component)?;
    let is_current = now.since(last.at) < policy.window * TRIAL_WINDOWS
        && last.decision.changes.get(&trial.component).is_some_and(|it| it.to == advice.executors);
    // A lack of cores does not fail the step, because its executors become useful once a worker joins.
    let is_bottleneck = analysis.has_backlog && advice.measured >= BUSY && advice.limit != Some(Limit::Cores);
    if !is_current || !is_bottleneck || has_gained(trial, advice.rows) {
        return None;
    }
    let [before, after, expected] = [trial.before as f64 / 60.0, advice.rows, trial.expected as f64 / 60.0].map(number);
    let reason = format!("the last step gained nothing: {before} rows/s before, {after} after, {expected} expected");
    let kind = DecisionKind::Hold { trial: trial.clone(), step: last.decision.changes.clone() };
    Some(Decision { kind, changes: BTreeMap::new(), reason: Line::lossy(&reason) })
}

/// Reverts a failed step once the backlog has ended, if the previous number of executors can handle the load.
pub(super) fn undo(topology: &Checked, policy: &Policy, record: &Scaling, analysis: &Analysis) -> Option<Decision> {
    let fits = |(id, change): (&ComponentId, &Change)| {
        analysis.advice_for(id).is_some_and(|it| {
            it.executors == change.to && it.utilization * f64::from(change.to) <= BUSY * f64::from(change.from)
        })
    };
    let failed = failed_steps(record).find(|it| !analysis.has_backlog && it.is_in_place && it.step.iter().all(fits))?;
    let sizes = failed.step.iter().map(|(id, change)| (id, change.from));
    let reason = "an earlier step gained nothing, and the backlog has ended";
    decision(DecisionKind::Undo, changes(topology, policy, sizes), reason)
}

/// Removes the executors that the latest steps added only for a backlog. `began` is the start of the measurements.
pub(super) fn give_back(
    topology: &Checked,
    policy: &Policy,
    record: &Scaling,
    began: UnixMillis,
    analysis: &Analysis,
) -> Option<Decision> {
    // After an election or a restart, a low load says nothing about an old step.
    record.decisions().last().filter(|last| began.since(last.at) < policy.window * TRIAL_WINDOWS)?;

    let mut before = BTreeMap::new();
    let mut grew_at = began;
    for step in record.decisions().iter().rev().take_while(|it| it.revision > record.configured()) {
        match step.decision.kind {
            DecisionKind::Grow(_) => {
                before.extend(step.decision.changes.iter().map(|(id, change)| (id, change.from)));
                grew_at = step.at;
            }
            DecisionKind::Spread { .. } => {}
            // The input comes in bursts, so the executors would soon be needed again.
            DecisionKind::Shrink if grew_at.since(step.at) < policy.shrink_after => return None,
            DecisionKind::Shrink | DecisionKind::Undo | DecisionKind::Clamp | DecisionKind::Hold { .. } => break,
        }
    }

    let mut surplus = Vec::new();
    for advice in analysis.advice.iter().filter(|it| it.utilization < BUSY) {
        let Some(from) = before.get(&advice.components[0]) else { continue };
        let size = advice.needed.max(*from);

        // A smaller change is not worth a rebalance, and may only be noise.
        if advice.executors.saturating_sub(size) >= advice.executors.div_ceil(4).max(2) {
            surplus.push((advice, size));
        }
    }

    let reason = format!("the backlog has ended; {:.1} executors are busy", surplus.first()?.0.work);
    let sizes = surplus.iter().flat_map(|(advice, size)| advice.components.iter().map(move |id| (id, *size)));
    decision(DecisionKind::Shrink, changes(topology, policy, sizes), &reason)
}

/// Grows the units that were overloaded in each part of the window, so that a spike changes nothing.
pub(super) fn grow(topology: &Deployed, policy: &Policy, whole: &Analysis, parts: &[Analysis]) -> Option<Decision> {
    let mut growing = Vec::new();
    for (unit, advice) in whole.advice.iter().enumerate().filter(|(_, it)| wants_more(policy, it)) {
        let mut parts = parts.iter().map(|part| &part.advice[unit]);
        if parts.clone().all(|it| it.utilization > HIGH) {
            // Skip the first part of the window, in which the load may only have begun.
            parts.next();
            let recent = parts.min_by_key(|it| it.recommended);
            growing.push(recent.filter(|it| it.recommended > advice.recommended).unwrap_or(advice));
        }
    }
    let worst = *growing.iter().max_by(|a, b| a.utilization.total_cmp(&b.utilization))?;
    // Under a hard limit, grow only one unit, because each was sized as if it had all the free room to itself.
    if topology.options().hard_cpu || topology.options().hard_memory {
        growing = vec![worst];
    }
    let expected = worst.demand / worst.predicted.max(1.0);
    let trial = (whole.has_backlog && expected > worst.rows * 1.2).then(|| Trial {
        component: worst.components[0].clone(),
        before: (worst.rows * 60.0) as u64,
        expected: (expected * 60.0) as u64,
    });
    let sizes = growing.iter().flat_map(|it| it.components.iter().map(|id| (id, it.recommended)));
    decision(DecisionKind::Grow(trial), changes(topology.shape().checked(), policy, sizes), &worst.arithmetic())
}

/// Returns `true` if a unit scales automatically and should grow.
pub(super) fn wants_more(policy: &Policy, advice: &Advice) -> bool {
    advice.recommended > advice.executors && policy.ranges.contains_key(&advice.components[0])
}

/// The units whose load has stayed low. Each has the time at which its load fell, and the highest recommendation since.
#[derive(Debug, Default)]
pub(super) struct Underused(BTreeMap<ComponentId, (Duration, Advice)>);

impl Underused {
    /// Records the latest advice. During a backlog, the advice never recommends fewer executors.
    pub fn observe(&mut self, now: Duration, policy: &Policy, analysis: &Analysis) {
        let mut before = std::mem::take(&mut self.0);
        for advice in analysis.advice.iter().filter(|it| it.recommended < it.executors) {
            let id = &advice.components[0];
            if policy.ranges.contains_key(id) {
                let (since, highest) = before.remove(id).unwrap_or_else(|| (now, advice.clone()));
                let highest = if advice.recommended >= highest.recommended { advice.clone() } else { highest };
                self.0.insert(id.clone(), (since, highest));
            }
        }
    }

    /// Returns a decision that shrinks the units which have been underused for long enough. The decision is postponed
    /// if another unit has been underused for at least half of the required time, so that one change can shrink both.
    pub fn shrink(&self, now: Duration, topology: &Checked, policy: &Policy) -> Option<Decision> {
        let halfway = policy.shrink_after / 2..policy.shrink_after;
        if self.0.values().any(|(since, _)| halfway.contains(&(now - *since))) {
            return None;
        }
        let due = self.0.values().filter(|(since, _)| now - *since >= policy.shrink_after).map(|(_, advice)| advice);
        let first = due.clone().next()?;
        let sizes = due.flat_map(|it| it.components.iter().map(move |id| (id, it.next_smaller)));
        let period = squall_types::duration::format(policy.shrink_after);
        let reason = format!("the load was low for {period}; {}", first.arithmetic());
        decision(DecisionKind::Shrink, changes(topology, policy, sizes), &reason)
    }
}

/// Spreads the executors, unless that was already tried with the same workers and the same parallelism.
pub(super) fn spread(record: &Scaling, workers: u64, imbalance: &str) -> Option<Decision> {
    let kind = DecisionKind::Spread { workers };
    let mut since_resize = record.decisions().iter().rev().take_while(|it| it.decision.changes.is_empty());
    let is_new = since_resize.all(|it| it.decision.kind != kind || it.revision < record.configured());
    is_new.then(|| Decision { kind, changes: BTreeMap::new(), reason: Line::lossy(imbalance) })
}

/// Clamps each proposed parallelism to its component's range, and returns those that differ from the current
/// parallelism.
fn changes<'a>(
    topology: &Checked,
    policy: &Policy,
    sizes: impl Iterator<Item = (&'a ComponentId, u32)>,
) -> BTreeMap<ComponentId, Change> {
    let change = |(id, size): (&ComponentId, u32)| {
        let component = topology.component(topology.index_of(id)?);
        let (from, to) = (component.parallelism, policy.ranges.get(id)?.fit(size, component.tasks));
        (from != to).then(|| (id.clone(), Change { from, to }))
    };
    sizes.filter_map(change).collect()
}

fn decision(kind: DecisionKind, changes: BTreeMap<ComponentId, Change>, reason: &str) -> Option<Decision> {
    (!changes.is_empty()).then(|| Decision { kind, changes, reason: Line::lossy(reason) })
}
