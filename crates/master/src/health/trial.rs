//! Compares a new version with the one on standby, to decide whether an upgrade has succeeded.

use squall_control::leader::trial::{OBSERVE, ack_deadline, is_compared, is_opening};
use squall_control::leader::{Opening, Verdict};
use squall_control::{Deployed, Stage, State};
use squall_types::cluster::{SlotId, TopologyName, UnixMillis};

use super::components::printable;
use super::opening;
use super::progress::{after_colon, blocked};
use crate::soft_state::{ComponentProgress, Outcomes, Trend, VersionProgress, View};

/// The rise in the failure rate that counts as worse.
const MARGIN: f64 = 0.1;
/// The fewest additional failures that count as worse.
const MIN_FAILURES: f64 = 5.0;

/// Selects the outcomes of a component that are compared.
type Measure = fn(&ComponentProgress) -> Trend;
const TUPLES: Measure = |it| it.tuples;
const RECORDS: Measure = |it| it.records;

/// Judges the current version of a topology whose previous version is on standby.
pub(crate) fn judge(state: &State, view: &View, name: &TopologyName, now: UnixMillis) -> Verdict {
    let verdict = compare(state, view, name, now);
    let Some(topology) = state.topology(name).filter(|_| verdict == Verdict::Passed) else { return verdict };

    let is_pending =
        is_opening(state, topology) || matches!(opening::of_update(state, view, topology), Opening::Pending(_));
    if is_pending { Verdict::Unproven } else { Verdict::Passed }
}

/// Compares the rows of the two versions.
fn compare(state: &State, view: &View, name: &TopologyName, now: UnixMillis) -> Verdict {
    let standby = state.standby(name).filter(|it| it.stage() == Stage::Wait && !it.standby_period().is_zero());
    let Some((standby, new)) = standby.zip(state.topology(name)) else { return Verdict::Passed };
    if !is_compared(new) {
        return Verdict::Passed;
    }
    let old = standby.other();
    let is_down = |slot| view.reported.of_version(slot, old).is_some_and(|it| !it.is_running());
    // If the old version is down, it sends no metrics to compare with, and the new version cannot be worse.
    if old.slots().all(is_down) {
        return Verdict::Passed;
    }
    let Some((before, after)) = view.progress_of(old).zip(view.progress_of(new)) else {
        return Verdict::Unknown;
    };
    // If the old version was failing too, as in an outage, the new one is not blamed for a lack of acks.
    let was_failing =
        before.components.iter().any(|(name, it)| it.is_spout && baseline(before, name, TUPLES) >= 1.0 - MARGIN);
    // Also excuse a version whose checkpoint is held for rejected records, because that delays all acks.
    let has_outage = opening::has_outage(state, new, after);
    let is_exempt =
        was_failing || has_outage || is_opening(state, new) || old.has_checkpoints() && rejects_more(before, after);
    if let Some(reason) = worse(before, after).or_else(|| blocked(new, after).filter(|_| !is_exempt)) {
        return Verdict::Worse(reason);
    }
    let is_steady = |slot: &SlotId| {
        view.reported.of_version(slot, new).is_some_and(|report| {
            report.is_running() && !report.lifecycle_busy && after.steady.get(slot) == Some(&report.incarnation)
        })
    };
    let has_started = now.since(standby.since_at()) >= OBSERVE && state.migration(name).is_none();
    // Between generations, a version with checkpoints has no pending rows and looks idle.
    let is_recovering = view.checkpoints.iter().any(|it| {
        (it.stats.failures > 0 || !it.stats.waiting_for.is_empty()) && new.slots().any(|slot| *slot == it.slot)
    });
    if has_started
        && !is_recovering
        && new.slots().all(is_steady)
        && (has_outage || !awaits_success(new, before, after))
    {
        Verdict::Passed
    } else {
        Verdict::Unproven
    }
}

/// Returns `true` if a topology's current version has no metrics, or rejects more records than its standby version.
pub(super) fn may_reject_more(state: &State, view: &View, topology: &Deployed) -> bool {
    let before = state.standby(topology.name()).and_then(|standby| view.progress_of(standby.other()));
    view.progress_of(topology).is_none_or(|after| before.is_some_and(|before| rejects_more(before, after)))
}

/// Returns `true` if a component rejects clearly more records than it did in the old version, or has rejected every
/// record so far.
fn rejects_more(before: &VersionProgress, after: &VersionProgress) -> bool {
    after.components.iter().any(|(name, it)| {
        let (Outcomes { finished, failed }, baseline) = (it.records.recent, baseline(before, name, RECORDS));
        exceeds(it.records, 0, baseline) || failed > 0 && failed == finished && baseline < 1.0 - MARGIN
    })
}

/// Returns a component's failure rate in the old version. For a new component, returns the old version's highest
/// failure rate.
fn baseline(before: &VersionProgress, name: &str, measure: Measure) -> f64 {
    let rate = |it: &ComponentProgress| measure(it).recent.failure_rate().max(measure(it).latest.failure_rate());
    before.components.get(name).map_or_else(|| before.components.values().map(rate).fold(0.0, f64::max), rate)
}

/// Returns `true` if a component has had input but no success, although it had some in the old version.
fn awaits_success(new: &Deployed, before: &VersionProgress, after: &VersionProgress) -> bool {
    after.components.iter().any(|(name, it)| {
        let has_no_success = |measure: Measure, has_pending: bool| {
            let Outcomes { finished, failed } = measure(it).recent;
            (failed > 0 || has_pending) && finished == failed && baseline(before, name, measure) < 1.0 - MARGIN
        };
        has_no_success(TUPLES, it.pending > 0 && ack_deadline(new).is_some()) || has_no_success(RECORDS, false)
    })
}

/// Describes a component that is failing in the new version and was not in the old one.
fn worse(before: &VersionProgress, after: &VersionProgress) -> Option<String> {
    let fatal = after.components.iter().find_map(|(name, it)| Some((name, it.fatal()?)));
    if let Some((name, cause)) = fatal.filter(|_| before.components.values().all(|it| it.fatal().is_none())) {
        return Some(format!("component {} failed: {}", printable(name), printable(cause)));
    }
    let describe = |measure: Measure, name: &str, it: &ComponentProgress, outcome: &str, cause: &str| {
        let (Outcomes { finished, failed }, percent) = (measure(it).recent, baseline(before, name, measure) * 100.0);
        format!("{failed} of {finished} {outcome} in {}, up from {percent:.0}%{}", printable(name), after_colon(cause))
    };
    // Failures can arrive long before acks, for example with a sink that batches, so pending roots count too.
    let failing =
        after.components.iter().filter(|(name, it)| exceeds(it.tuples, it.pending, baseline(before, name, TUPLES)));
    if let Some((name, it)) = failing.min_by_key(|(_, it)| it.is_spout) {
        return Some(describe(TUPLES, name, it, "rows failed", &it.last_error));
    }
    let (name, it) =
        after.components.iter().find(|(name, it)| exceeds(it.records, 0, baseline(before, name, RECORDS)))?;
    Some(describe(RECORDS, name, it, "records were rejected", &it.last_rejection))
}

/// Returns `true` if the failure rate is clearly above `baseline`, even if all pending rows succeed.
fn exceeds(trend: Trend, pending: u64, baseline: f64) -> bool {
    let total = trend.recent.finished.saturating_add(pending) as f64;
    // Twice the square root is at least four standard deviations, so chance alone does not roll a version back.
    let allowed = (MARGIN * total).max(2.0 * total.sqrt()).max(MIN_FAILURES);
    trend.recent.failed as f64 - baseline * total >= allowed && trend.latest.failure_rate() >= baseline + MARGIN
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use squall_control::leader::{SlotReport, SlotState};
    use squall_control::{Advance, Command, UpgradeStep};
    use squall_types::cluster::TopologyVersion;

    use super::*;
    use crate::testing::{History, running, slot, topology, worker};

    /// Returns the verdict on a version that has run for one second per sample.
    fn verdict<T>(old: &[T], new: &[T], replay: fn(&SlotId, &[T]) -> VersionProgress) -> Verdict {
        let (mut history, name, mut view) = (History::new(1), topology("words"), View::default());
        history.registers("w", 1, "w:7500");
        history.submits("words", None);
        history.assigns("words", &[slot("w", 0)]);
        history.upgrades("words", &[slot("w", 1)]);
        for step in [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch] {
            history.steps("words", step);
        }
        let parent = history.state.topology(&name).unwrap().parent();
        history.done(Command::Advance { name: name.clone(), parent, to: Advance::Finish });
        let report = SlotReport { topology_version: TopologyVersion::new(2), ..running(1, "words") };
        let state = if old.is_empty() { SlotState::Waiting } else { SlotState::Running };
        let standby = SlotReport { state, ..running(0, "words") };
        view.reported.update(&worker("w"), &[standby, report]);
        view.progress.insert(("words".to_owned(), 1), replay(&slot("w", 0), old));
        view.progress.insert(("words".to_owned(), 2), replay(&slot("w", 1), new));
        judge(&history.state, &view, &name, history.now.plus(Duration::from_secs(new.len() as u64)))
    }

    #[test]
    fn a_version_is_worse_only_if_it_fails_clearly_more_than_its_predecessor() {
        let (good, flaky, broken) = (vec![(100, 0, 5); 9], vec![(70, 30, 5); 9], vec![(0, 100, 5); 9]);
        let worse = |reason: &str| Verdict::Worse(reason.to_owned());
        for (case, old, new, expected) in [
            ("as good", &good, good.clone(), Verdict::Passed),
            ("replaces a crash loop", &Vec::new(), broken.clone(), Verdict::Passed),
            ("idle", &good, vec![(0, 0, 0); 9], Verdict::Passed),
            ("as flaky", &flaky, vec![(68, 32, 5); 9], Verdict::Passed),
            ("the same outage", &[good.clone(), vec![(0, 100, 5)]].concat(), broken.clone(), Verdict::Passed),
            ("a long outage", &broken, vec![(0, 100, 5); 40], Verdict::Passed),
            ("acks come in batches", &good, (1..=9).map(|second| (0, 1, second * 99)).collect(), Verdict::Unproven),
            ("recovered", &good, [vec![(0, 500, 5)], good.clone()].concat(), Verdict::Passed),
            ("few tuples", &good, vec![(1, 1, 0); 3], Verdict::Passed),
            ("just started", &good, vec![(100, 0, 5); 2], Verdict::Unproven),
            ("no ack yet", &good, vec![(0, 0, 5); 9], Verdict::Unproven),
            ("its only tuples failed", &good, vec![(0, 1, 0); 3], Verdict::Unproven),
            ("all fail", &good, broken.clone(), worse("900 of 900 rows failed in words, up from 0%")),
            ("more fail", &flaky, vec![(40, 60, 5); 9], worse("540 of 900 rows failed in words, up from 30%")),
            (
                "stuck",
                &good,
                vec![(0, 0, 5); 31],
                worse("spout words has 5 pending rows, and none has been acked for 30 s"),
            ),
        ] {
            assert_eq!(verdict(old, &new, VersionProgress::replay), expected, "{case}");
        }
    }

    #[test]
    fn a_version_is_worse_if_it_rejects_clearly_more_records() {
        let reason = "900 of 900 records were rejected in words, up from 2%: division by zero";
        for (case, old, new, expected) in [
            ("all are rejected", [(98, 2); 9], vec![(0, 100); 9], Verdict::Worse(reason.to_owned())),
            ("the input is as messy", [(70, 30); 9], vec![(68, 32); 9], Verdict::Passed),
            ("the input is all bad", [(0, 100); 9], vec![(0, 100); 9], Verdict::Passed),
            ("its only records were rejected", [(100, 0); 9], vec![(0, 1); 3], Verdict::Unproven),
        ] {
            assert_eq!(verdict(&old, &new, VersionProgress::replay_records), expected, "{case}");
        }
    }

    #[test]
    fn a_version_is_suspect_while_it_rejects_more_or_has_no_metrics() {
        let (mut history, name, mut view) = (History::new(1), topology("words"), View::default());
        history.registers("w", 1, "w:7500");
        history.submits_with_checkpoints("words");
        history.assigns("words", &[slot("w", 0)]);
        history.upgrades("words", &[slot("w", 1)]);
        let is_suspect = |history: &History, view: &View| {
            may_reject_more(&history.state, view, history.state.topology(&name).unwrap())
        };
        for step in [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch] {
            history.steps("words", step);
        }
        view.progress.insert(("words".to_owned(), 1), VersionProgress::replay_records(&slot("w", 0), &[(90, 10); 9]));
        for (records, expected) in [((88, 12), false), ((50, 50), true), ((0, 1), true)] {
            view.progress
                .insert(("words".to_owned(), 2), VersionProgress::replay_records(&slot("w", 1), &[records; 3]));
            assert_eq!(is_suspect(&history, &view), expected, "{records:?}");
        }
        assert!(is_suspect(&history, &View::default()));
    }
}
