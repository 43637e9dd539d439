//! Builds health issues, and detects those of a topology: failing slots or tuples, lost state and failed upgrades.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_control::leader::{SlotReport, SlotReports};
use squall_control::{Audit, Deployed, Event, EventKind, Line, RollbackReason, State, UpgradeStep};
use squall_proto::v1;
use squall_types::cluster::{Revision, SlotId, TopologyName, UnixMillis, WorkerName};
use squall_types::{Code, Message, codes};

use crate::soft_state::Roots;

/// Time for which a state loss or failed upgrade is reported.
const LOST: Duration = Duration::from_secs(10 * 60);

/// Returns the revision of the last event that is too old to report. An event whose timestamp came from a fast clock
/// expires when the clock rewind that followed it does.
fn last_expired(state: &State, now: UnixMillis) -> Revision {
    let events = state.events_since(state.oldest_event()).into_iter().flatten();
    events.filter(|event| event.at.plus(LOST) < now).last().map_or(Revision::ZERO, |event| event.revision)
}

/// Returns the recent losses of keyed state, by topology.
///
/// A rollback to the standby version cancels the new version's losses, because the standby's state is intact.
fn recent_losses(state: &State, now: UnixMillis) -> BTreeMap<&TopologyName, Vec<(&SlotId, &Line, &Event)>> {
    let expired = last_expired(state, now);
    let mut lost: BTreeMap<&TopologyName, Vec<(&SlotId, &Line, &Event)>> = BTreeMap::new();
    let (mut switched, mut undone) = (BTreeMap::new(), BTreeMap::<&TopologyName, Vec<&SlotId>>::new());
    for event in state.events_since(state.oldest_event()).into_iter().flatten() {
        match &event.what {
            // Skip the losses of a version that was rolled back, even if they are recorded after the rollback.
            EventKind::Audited(Audit::StateLost { topology, slot, components })
                if event.revision > expired && undone.get(topology).is_none_or(|slots| !slots.contains(&slot)) =>
            {
                lost.entry(topology).or_default().push((slot, components, event));
            }
            EventKind::TopologyUpgrading { name, to, ran_ms, .. } => match to {
                Some(UpgradeStep::Switch) => _ = switched.insert(name, event.revision),
                Some(UpgradeStep::Undo(_)) if ran_ms.is_some() => {
                    let since = switched.remove(name).unwrap_or(Revision::ZERO);
                    let cancelled = lost.entry(name).or_default().extract_if(.., |(_, _, it)| it.revision > since);
                    undone.insert(name, cancelled.map(|(slot, ..)| slot).collect());
                }
                _ => _ = undone.remove(name),
            },
            // Forget the topology, because a later one may have the same name.
            EventKind::TopologyForgotten(name) => {
                lost.remove(name);
                undone.remove(name);
            }
            _ => {}
        }
    }
    lost
}

/// Reports each topology that recently lost keyed state, with the latest loss and the number of losses.
pub(crate) fn losses(state: &State, now: UnixMillis, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    let lost = recent_losses(state, now).into_iter();
    let lost = lost.filter(|(name, _)| only.is_none_or(|only| only == *name) && state.topology(name).is_some());
    let lost = lost.filter_map(|(name, losses)| {
        let (slot, components, event) = losses.last()?;
        Some((name, (losses.len(), format!("{components} in slot {slot} at {}", event.at.utc()))))
    });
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
    lost.map(concern).collect()
}

/// Reports each topology whose latest upgrade was recently rolled back.
pub(crate) fn undone(state: &State, now: UnixMillis, only: Option<&TopologyName>, sees_rows: bool) -> Vec<v1::Concern> {
    let mut latest: BTreeMap<&TopologyName, String> = BTreeMap::new();
    let expired = last_expired(state, now);
    let events = state.events_since(state.oldest_event()).into_iter().flatten();
    for event in events.filter(|event| event.revision > expired) {
        match &event.what {
            EventKind::TopologyUpgrading { name, to, .. } => match to {
                // A manual rollback, or one caused by a kill, is expected and needs no report.
                Some(UpgradeStep::Undo(RollbackReason::Manual | RollbackReason::Killed)) | None => {
                    _ = latest.remove(name);
                }
                Some(UpgradeStep::Undo(_)) if sees_rows => _ = latest.insert(name, event.text()),
                Some(UpgradeStep::Undo(_)) => _ = latest.insert(name, event.redacted_text()),
                Some(UpgradeStep::Drain | UpgradeStep::Transfer | UpgradeStep::Switch | UpgradeStep::Finish) => {}
            },
            EventKind::TopologySubmitted { name, .. } => _ = latest.remove(name),
            _ => {}
        }
    }
    latest.retain(|name, _| only.is_none_or(|only| only == *name) && state.topology(name).is_some());
    let concern = |(name, text): (&TopologyName, String)| {
        let next_step = format!(
            "fix the new version and deploy it again; squall events --about 'topology {name}' lists the \
                 upgrade's steps"
        );
        amber(format!("topology {name}"), codes::UPGRADE_UNDONE, text, next_step)
    };
    latest.into_iter().map(concern).collect()
}

/// Reports a quarantined worker, if the leader has moved stuck topologies off it.
pub(crate) fn healed(state: &State, name: &WorkerName, sees_rows: bool) -> Option<v1::Concern> {
    // The leader records its moves directly after the quarantine.
    let mut moved = None;
    for event in state.events_since(state.oldest_event()).into_iter().flatten() {
        match &event.what {
            EventKind::WorkerQuarantined { name: worker, .. } if worker == name => moved = None,
            EventKind::Audited(Audit::Healing { topology, worker, cause }) if worker == name => {
                moved = Some((topology, cause));
            }
            _ => {}
        }
    }

    let (topology, cause) = moved?;
    let cause = if sees_rows { cause.as_str() } else { Message::HIDDEN };
    let cause = format!("the worker is quarantined, because {topology} made no progress on it: {cause}");
    let next_step = format!("repair the worker, then run: squall undrain {name}; squall balance moves work back to it");
    Some(amber(format!("worker {name}"), codes::WORKER_AMBER, cause, next_step))
}

/// Returns a failing slot's last error, without the count and the delay that differ between slots.
pub(crate) fn last_failure(report: &SlotReport) -> Option<&str> {
    let error = report.text.split_once(", last: ").map_or(&*report.text, |(_, error)| error);
    report.is_failing().then(|| error.rsplit_once("; next start in ").map_or(error, |(error, _)| error))
}

/// Reports a slot whose process keeps failing or cannot start.
pub(crate) fn failing(slot: &SlotId, topology: &Deployed, reported: &SlotReports) -> Option<v1::Concern> {
    let report = reported.of_version(slot, topology).filter(|report| report.is_failing())?;
    let is_down_everywhere = is_down_everywhere(topology, reported);
    let back = if topology.versions().nth(1).is_some() {
        format!(", or: squall rollback {}", topology.name())
    } else {
        String::new()
    };
    let is_applied = topology.shape().origin().is_some_and(|origin| origin.has_text);
    let fix =
        if is_applied { "fix the pipeline and apply it again" } else { "fix the program and submit it with --update" };

    let topology = topology.name();
    let cause = format!("slot {slot}: {}", report.text);
    let next_step = format!("squall logs {topology} shows the latest output; {fix}{back}");
    let concern = if is_down_everywhere { red } else { amber };
    Some(concern(format!("topology {topology}"), codes::SLOT_FAILING, cause, next_step))
}

/// Returns whether a topology has failed processes and no running one.
pub(crate) fn is_down_everywhere(topology: &Deployed, reported: &SlotReports) -> bool {
    let slots: BTreeSet<_> = topology.slots().collect();
    let reports: Vec<_> = slots.into_iter().filter_map(|slot| reported.of_version(slot, topology)).collect();
    let runs = |report: &&SlotReport| report.is_running();
    reports.iter().any(|report| report.failures > 0) && !reports.iter().any(runs)
}

/// Reports recent state losses and failed upgrades, for one topology or for all.
pub(crate) fn recent(state: &State, now: UnixMillis, only: Option<&TopologyName>, sees_rows: bool) -> Vec<v1::Concern> {
    [losses(state, now, only), undone(state, now, only, sees_rows)].concat()
}

/// Reports a topology if at least 10% of its finished tuples failed.
pub(crate) fn failing_tuples(name: &TopologyName, roots: Roots) -> Option<v1::Concern> {
    let Roots { ended, failed } = roots;
    (failed > 0 && failed.saturating_mul(10) >= ended).then(|| {
        let cause =
            format!("{failed} of the {ended} rows that finished in the last second failed, timed out or were lost");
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

/// Returns the topology that an issue is about.
pub(crate) fn topology_of(concern: &v1::Concern) -> Option<&str> {
    if concern.topology.is_empty() { concern.subject.strip_prefix("topology ") } else { Some(&concern.topology) }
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
    v1::Concern { health: health.into(), subject, code: code.to_string(), cause, next_step, ..v1::Concern::default() }
}

#[cfg(test)]
mod tests {
    use squall_control::Command;

    use super::*;
    use crate::testing::{History, slot, topology};

    fn loses(history: &mut History, number: u16) {
        let (topology, slot, components) = (topology("words"), slot("w", number), Line::lossy("count"));
        history.done(Command::Audit(Audit::StateLost { topology, slot, components }));
    }

    fn reported(history: &History) -> String {
        losses(&history.state, history.now, None).into_iter().map(|it| it.cause).collect()
    }

    fn running() -> History {
        let mut history = History::new(1);
        history.registers("w", 1, "w:7500");
        history.submits("words", None);
        history.assigns("words", &[slot("w", 0)]);
        history
    }

    #[test]
    fn a_rollback_to_the_standby_cancels_only_the_new_versions_losses() {
        let mut history = running();
        loses(&mut history, 0);
        let before = reported(&history);
        history.upgrades("words", &[slot("w", 1)]);
        for step in [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch] {
            history.steps("words", step);
        }
        loses(&mut history, 1);
        assert!(reported(&history).contains("2 times"));
        history.steps("words", UpgradeStep::Undo(RollbackReason::Manual));
        loses(&mut history, 1);
        assert!(before.contains("once") && reported(&history) == before);
        history.steps("words", UpgradeStep::Finish);
        loses(&mut history, 1);
        assert!(reported(&history).contains("2 times"));
    }

    #[test]
    fn a_loss_under_a_clock_that_was_ahead_expires_after_the_rewind() {
        let mut history = running();
        let now = history.now;
        history.now = now.plus(Duration::from_secs(86_400));
        loses(&mut history, 0);
        history.done(Command::RewindClock(now));
        assert_eq!([now, now.plus(LOST * 2)].map(|at| losses(&history.state, at, None).len()), [1, 0]);
    }
}
