//! Builds health issues, and detects those of a topology: failing slots or tuples, lost state and failed upgrades.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_control::{Audit, Deployed, EventKind, RollbackReason, State, UpgradeStep};
use squall_proto::v1;
use squall_types::cluster::{SlotId, TopologyName, UnixMillis};
use squall_types::{Code, codes};

use crate::soft_state::{Roots, SlotReports};

/// Consecutive failures after which a slot is reported as failing.
const FAILING: u32 = 3;

/// Time for which a state loss or failed upgrade is reported.
const LOST: Duration = Duration::from_secs(10 * 60);

/// Reports each topology that recently lost keyed state, with the latest loss and the number of losses.
pub(crate) fn losses(state: &State, now: UnixMillis, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    let mut lost: BTreeMap<&TopologyName, (usize, String)> = BTreeMap::new();
    let events = state.events_since(state.oldest_event()).into_iter().flatten();
    for event in events.filter(|event| event.at.plus(LOST) >= now) {
        match &event.what {
            EventKind::Audited(Audit::StateLost { topology, slot, components }) => {
                let entry = lost.entry(topology).or_default();
                entry.0 += 1;
                entry.1 = format!("{components} in slot {slot} at {}", event.at.utc());
            }
            // Another may have its name since.
            EventKind::TopologyForgotten(name) => drop(lost.remove(name)),
            _ => {}
        }
    }
    lost.retain(|name, _| only.is_none_or(|only| only == *name) && state.topology(name).is_some());
    let concern = |(topology, (times, last)): (&TopologyName, (usize, String))| {
        let times = if times == 1 { "once".to_owned() } else { format!("{times} times, most recently") };
        let cause = format!(
            "STATE_LOST: keyed state was lost with a slot's process ({times}: {last}); the affected key groups \
             restarted empty"
        );
        let next_step = format!(
            "rebuild the state from its source if needed; squall events --about 'topology {topology}' lists all losses"
        );
        amber(format!("topology {topology}"), codes::STATE_LOST, cause, next_step)
    };
    lost.into_iter().map(concern).collect()
}

/// Reports each topology whose latest upgrade was recently rolled back.
pub(crate) fn undone(state: &State, now: UnixMillis, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    let mut latest: BTreeMap<&TopologyName, String> = BTreeMap::new();
    let events = state.events_since(state.oldest_event()).into_iter().flatten();
    for event in events.filter(|event| event.at.plus(LOST) >= now) {
        match &event.what {
            EventKind::TopologyUpgrading { name, to, .. } => match to {
                // By hand, or with the topology: that is no surprise.
                Some(UpgradeStep::Undo(RollbackReason::ByHand | RollbackReason::Killed)) | None => {
                    _ = latest.remove(name);
                }
                Some(UpgradeStep::Undo(_)) => _ = latest.insert(name, event.text()),
                Some(UpgradeStep::Drain | UpgradeStep::Hand | UpgradeStep::Switch | UpgradeStep::Finish) => {}
            },
            EventKind::TopologySubmitted { name, .. } => _ = latest.remove(name),
            _ => {}
        }
    }
    latest.retain(|name, _| only.is_none_or(|only| only == *name) && state.topology(name).is_some());
    let concern = |(name, text): (&TopologyName, String)| {
        let next_step = format!(
            "fix the new version and submit it again; squall events --about 'topology {name}' lists the \
                 upgrade's steps"
        );
        amber(format!("topology {name}"), codes::UPGRADE_UNDONE, text, next_step)
    };
    latest.into_iter().map(concern).collect()
}

/// Returns whether a slot's process keeps failing.
pub(crate) const fn is_failing(report: &v1::SlotReport) -> bool {
    report.failures >= FAILING
}

/// Returns whether a failing slot is currently down, and so has lost its state.
pub(crate) fn is_down(report: &v1::SlotReport) -> bool {
    is_failing(report) && report.state() != v1::SlotState::Running
}

/// Reports a slot whose process keeps failing or cannot start.
pub(crate) fn failing(slot: &SlotId, topology: &Deployed, reported: &SlotReports) -> Option<v1::Concern> {
    let report = reported.of_version(slot, topology).filter(|report| is_failing(report))?;
    let runs_nowhere = runs_nowhere(topology, reported);
    let back = if topology.versions().nth(1).is_some() {
        format!(", or: squall rollback {}", topology.name())
    } else {
        String::new()
    };
    let topology = topology.name();
    let cause = format!("slot {slot}: {}", report.text);
    let next_step =
        format!("squall logs {topology} shows the latest output; fix the program and submit it with --update{back}");
    let concern = if runs_nowhere { red } else { amber };
    Some(concern(format!("topology {topology}"), codes::SLOT_FAILING, cause, next_step))
}

/// Returns whether a topology has failed processes and no running one.
pub(crate) fn runs_nowhere(topology: &Deployed, reported: &SlotReports) -> bool {
    let slots: BTreeSet<_> = topology.slots().collect();
    let reports: Vec<_> = slots.into_iter().filter_map(|slot| reported.of_version(slot, topology)).collect();
    let runs = |report: &&v1::SlotReport| report.state() == v1::SlotState::Running;
    reports.iter().any(|report| report.failures > 0) && !reports.iter().any(runs)
}

/// Reports recent state losses and failed upgrades, for one topology or for all.
pub(crate) fn recent(state: &State, now: UnixMillis, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    [losses(state, now, only), undone(state, now, only)].concat()
}

/// Reports a topology if at least 10% of its finished tuples failed.
pub(crate) fn failing_tuples(name: &TopologyName, roots: Roots) -> Option<v1::Concern> {
    let Roots { ended, failed } = roots;
    (failed > 0 && failed.saturating_mul(10) >= ended).then(|| {
        let cause =
            format!("{failed} of the {ended} tuples that finished in the last second failed, timed out or were lost");
        let next_step = format!("squall top {name} shows which component fails; squall logs {name} shows its errors");
        amber(format!("topology {name}"), codes::TUPLES_FAIL, cause, next_step)
    })
}

/// Reports a topology that is placed but has no package.
pub(crate) fn without_program(topology: &Deployed) -> Option<v1::Concern> {
    let is_placed = topology.assignment().is_some_and(|it| !it.places.is_empty());
    (is_placed && topology.current().package.is_none()).then(|| {
        let cause = "the topology was submitted without a program, so its slots have nothing to run";
        let next_step = "submit its program: squall submit BINARY --update";
        red(format!("topology {}", topology.name()), codes::NO_PROGRAM, cause, next_step)
    })
}

pub(crate) fn amber(
    subject: String,
    code: Code,
    cause: impl Into<String>,
    next_step: impl Into<String>,
) -> v1::Concern {
    concern(v1::Health::Amber, subject, code, cause.into(), next_step.into())
}

pub(crate) fn red(subject: String, code: Code, cause: impl Into<String>, next_step: impl Into<String>) -> v1::Concern {
    concern(v1::Health::Red, subject, code, cause.into(), next_step.into())
}

fn concern(health: v1::Health, subject: String, code: Code, cause: String, next_step: String) -> v1::Concern {
    v1::Concern { health: health.into(), subject, code: code.to_string(), cause, next_step }
}
