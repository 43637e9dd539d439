//! Health issues about work that is not getting done: tuples that never complete, lag that grows, and changes that never apply.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_control::leader::trial::{MIN_PENDING, ack_deadline};
use squall_control::leader::{SlotReport, SlotState};
use squall_control::plan::WorkerStatus;
use squall_control::{Deployed, Lifecycle, State};
use squall_proto::live::declared_name;
use squall_proto::v1;
use squall_types::cluster::{SlotId, TopologyName, WorkerName};
use squall_types::codes;
use squall_types::topology::rebuild::REBUILD;

use super::components::printable;
use crate::health::issues::{amber, failing_tuples, red};
use crate::soft_state::{ComponentProgress, Count, Outcomes, Trend, VersionProgress, View};

/// A component is failing once it has had failures and no success for this long.
const FAILING: Duration = Duration::from_secs(3);
/// A failing component with no new or pending rows for this long is idle.
const IDLE: Duration = Duration::from_secs(10);
/// The fewest records that a component must have rejected, with none accepted, before it is reported.
const MIN_REJECTED: u64 = 10;
/// The time that a worker may take to apply a desired state.
const APPLY: Duration = Duration::from_secs(10);

/// Returns the issues about the tuples of all topologies, or of one.
pub(crate) fn tuples(state: &State, view: &View, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    let topologies = state.topologies().values().filter(|it| only.is_none_or(|only| only == it.name()));
    let issue = |topology: &Deployed| {
        let name = topology.name();
        let progress = view.progress_of(topology).filter(|_| topology.lifecycle() == Lifecycle::Active);
        let cause = |it| failing(it).or_else(|| blocked(topology, it)).or_else(|| stuck(topology, it));
        match progress.and_then(cause) {
            Some(cause) => {
                let next_step = format!("squall top {name} shows where rows stop; squall logs {name} shows errors");
                Some(red(format!("topology {name}"), codes::NO_PROGRESS, cause, next_step))
            }
            None => {
                let failing = view.roots.get(name.as_str()).and_then(|roots| failing_tuples(name, *roots));
                failing.or_else(|| rejecting(topology, progress?))
            }
        }
    };
    topologies.filter_map(issue).collect()
}

/// Describes a component whose tuples all fail. A bolt is preferred, because it is closer to the cause.
fn failing(progress: &VersionProgress) -> Option<String> {
    let is_failing = |it: &ComponentProgress| {
        let has_input = it.pending > 0 || it.since_failure.is_some_and(|since| since < IDLE);
        // While most roots are pending, they may still be acked in one batch.
        let most_have_failed = it.tuples.recent.failed >= it.pending;
        it.failing_for >= FAILING && it.since_success >= FAILING && has_input && most_have_failed
    };
    let (name, it) = progress.components.iter().filter(|(_, it)| is_failing(it)).min_by_key(|(_, it)| it.is_spout)?;
    let (name, seconds) = (printable(name), it.failing_for.as_secs());
    Some(match it.is_spout {
        true => format!("every row of spout {name} has failed or timed out for {seconds} s"),
        false => format!("bolt {name} has failed every row for {seconds} s{}", after_colon(&it.last_error)),
    })
}

/// Reports a component that rejects or skips all its input. Its tuples succeed, but it produces no results.
fn rejecting(deployed: &Deployed, progress: &VersionProgress) -> Option<v1::Concern> {
    let topology = deployed.name();
    let all = |trend: Trend, count: Count| {
        let Outcomes { finished, failed } = trend.recent;
        (failed >= MIN_REJECTED && failed == finished && count.since.is_some_and(|since| since < IDLE))
            .then_some(failed)
    };
    progress.components.iter().find_map(|(name, it)| {
        let (name, reason) = (printable(name), after_colon(&it.last_rejection));
        let (verb, count, next_step) = match all(it.records, it.rejected) {
            Some(count) => (
                "rejected",
                count,
                format!("squall tap {topology} {name} --stream rejected shows the records and the reasons"),
            ),
            None => ("skipped", all(it.skips, it.skipped)?, "check that its format and query fit its input".to_owned()),
        };
        let name = declared_name(deployed.shape().checked(), &name);
        let cause = format!("{name} has {verb} all of its last {count} records{reason}");
        Some(amber(format!("topology {topology}"), codes::TUPLES_FAIL, cause, next_step))
    })
}

/// Describes the furthest downstream bolt that takes none of its queued rows. This detects a stall in a topology
/// without acks.
fn stuck(version: &Deployed, progress: &VersionProgress) -> Option<String> {
    let checked = ack_deadline(version).is_none().then_some(version.shape().checked())?;
    let deadline = checked.topology().message_timeout.max(MIN_PENDING);
    if waits_for_slow_sink(progress, deadline) {
        return None;
    }
    checked.topological_order().iter().rev().find_map(|index| {
        let name = &checked.component(*index).id;
        let stuck_for = Some(progress.components.get(name.as_str())?.stuck_for).filter(|it| *it >= deadline)?;
        Some(format!("bolt {name} has rows queued, and has taken none for {} s", stuck_for.as_secs()))
    })
}

/// Returns `true` if a slow sink is still working through its queue.
fn waits_for_slow_sink(progress: &VersionProgress, deadline: Duration) -> bool {
    progress.components.values().any(|it| it.since_slow_write.is_some_and(|since| since < deadline))
}

/// Reports the sources of an active topology whose lag keeps growing.
pub(super) fn lag(topology: &Deployed, progress: &VersionProgress) -> Vec<v1::Concern> {
    let name = topology.name();
    let concern = |(spout, it): (&String, &ComponentProgress)| {
        let growth = it.lag_growth.filter(|_| topology.lifecycle() == Lifecycle::Active)?;
        let (spout, from, to) = (printable(spout), growth.from, growth.to);
        let cause = format!("spout {spout} is falling behind: its lag has grown from {from} to {to}");
        let next_step =
            format!("squall top {name} shows the bottleneck; give it more executors, or speed up its target");
        Some(amber(format!("topology {name}"), codes::LAG_GROWS, cause, next_step))
    };
    progress.components.iter().filter_map(concern).collect()
}

/// Formats a component's message as the end of a sentence.
pub(crate) fn after_colon(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {}", printable(message)) }
}

/// Describes a spout that has had pending roots and no ack for the message timeout.
pub(crate) fn blocked(version: &Deployed, progress: &VersionProgress) -> Option<String> {
    let deadline = ack_deadline(version)?;
    if waits_for_slow_sink(progress, deadline) {
        return None;
    }
    let (name, it) = progress.components.iter().find(|(_, it)| it.pending_for.min(it.since_success) >= deadline)?;
    let (name, seconds) = (printable(name), it.pending_for.as_secs());
    Some(format!("spout {name} has {} pending rows, and none has been acked for {seconds} s", it.pending))
}

/// Reports the live workers that do not apply their desired state.
pub(super) fn workers_behind(view: &View) -> Vec<v1::Concern> {
    use WorkerStatus::{Dead, Left, Unreachable};
    let is_live =
        |name: &WorkerName| view.workers.get(name).is_some_and(|it| !matches!(it.status, Unreachable | Dead | Left));
    let behind = view.applied.iter().filter(|(name, it)| it.behind_for >= APPLY && is_live(name));
    let issues = behind.map(|(name, it)| {
        let seconds = it.behind_for.as_secs();
        let cause = format!("the worker has not applied changes for {seconds} s; its slots follow older instructions");
        let next_step = "check the worker's log and disk; upgrade the worker if it is older than the masters";
        amber(format!("worker {name}"), codes::WORKER_BEHIND, cause, next_step)
    });
    issues.collect()
}

/// Describes each slot that has not applied the latest change to a topology.
pub(crate) fn unapplied(topology: &Deployed, view: &View) -> Vec<String> {
    let is_active = topology.lifecycle() == Lifecycle::Active;
    let reason = |slot: &SlotId| {
        if view.applied.get(&slot.worker).is_none_or(|it| it.revision < topology.revision()) {
            return Some(format!("slot {slot}: its worker has not applied the change"));
        }

        // After a restart, the issues of the previous process are shown until the new one sends metrics.
        let report = view.reported.of_version(slot, topology)?;
        let sender = view.progress_of(topology).and_then(|it| it.reporting.get(slot));
        let is_replaced = report.failures == 0 && sender.is_some_and(|sender| *sender != report.incarnation);
        if report.state == SlotState::Stopping || is_replaced {
            return Some(format!("slot {slot}: its process is being replaced"));
        }

        let action = if is_active { "started" } else { "stopped" };
        let active = report.active?;
        (active != is_active).then(|| format!("slot {slot}: its process has not {action} its spouts"))
    };
    let slots: BTreeSet<_> = topology.slots().filter(|_| topology.current().package.is_some()).collect();
    slots.into_iter().filter_map(reason).collect()
}

/// Returns the topologies that have a process on a worker, in a slot that is no longer assigned to them.
pub(super) fn stopping(state: &State, view: &View, worker: &WorkerName) -> Vec<String> {
    let is_stopping = |(slot, report): &(SlotId, &SlotReport)| {
        !matches!(report.state, SlotState::Waiting | SlotState::Kept)
            && state.slots().get(slot).is_none_or(|name| name.as_str() != report.topology)
    };
    let names = view.reported.on(worker).filter(is_stopping).map(|(_, report)| report.topology.clone());
    names.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns `true` if a pipeline has not reported the end of its latest rebuild.
pub(crate) fn is_rebuilding(topology: &Deployed, view: &View) -> bool {
    let wanted = REBUILD.get(&topology.shape().checked().topology().config).unwrap_or_default();
    topology.has_checkpoints() && view.progress_of(topology).map_or(0, |it| it.rebuild) < wanted.number
}

/// Names the slots whose current process has sent no metrics yet, and the components that are still opening. Until
/// there are none, a topology's health does not show whether it can work.
pub(crate) fn opening(topology: &Deployed, view: &View) -> Vec<String> {
    // The slots of a topology with checkpoints report no component until its first generation starts.
    let is_active = topology.lifecycle() == squall_control::Lifecycle::Active;
    let progress = view.progress_of(topology).filter(|it| !is_active || !it.components.is_empty());
    let has_metrics = |slot| {
        let incarnation = view.reported.of_version(slot, topology).map(|report| report.incarnation);
        progress.and_then(|it| it.reporting.get(slot)).is_some_and(|sender| Some(*sender) == incarnation)
    };

    let slots: std::collections::BTreeSet<_> =
        topology.slots().filter(|_| topology.current().package.is_some()).collect();
    let silent = slots.into_iter().filter(|slot| !has_metrics(*slot)).map(|slot| format!("slot {slot}"));

    // A new version tests its restore before the switch. Those tasks have stopped without opening anything.
    let mut components = BTreeSet::new();
    if let Some(progress) = progress {
        let stopped = progress.components.iter().filter(|(_, it)| is_active && it.is_stopped);
        components.extend(stopped.map(|(name, _)| name).chain(&progress.opening));
    }
    silent.chain(components.into_iter().map(|name| format!("component {}", printable(name)))).collect()
}

#[cfg(test)]
mod tests {
    use squall_control::Command;
    use squall_control::leader::WorkerView;

    use super::*;
    use crate::soft_state::Applied;
    use crate::testing::{History, blob, slot, topology, worker};

    fn running() -> History {
        let mut history = History::new(1);
        history.registers("w", 1, "w:7500");
        history.stores(blob(1), &[1]);
        history.submits("words", Some(blob(1)));
        history.assigns("words", &[slot("w", 0)]);
        history
    }

    #[test]
    fn a_topology_with_input_and_no_acks_is_red_and_an_idle_one_is_not() {
        let history = running();
        for (case, seconds, cause) in [
            ("idle", vec![(0, 0, 0); 99], None),
            ("busy", vec![(9, 0, 9); 99], None),
            ("some failures", vec![(1, 9, 0); 99], None),
            ("one burst of failures", [vec![(0, 9, 0)], vec![(0, 0, 0); 5]].concat(), None),
            ("failing, then idle", [vec![(0, 9, 0); 9], vec![(0, 0, 0); 10]].concat(), None),
            ("recovered", [vec![(0, 9, 0); 9], vec![(1, 0, 0)]].concat(), None),
            ("idle, then one pending", [vec![(0, 0, 0); 99], vec![(0, 0, 1); 29]].concat(), None),
            ("acks come in batches", (1..=9).map(|second| (0, 1, second * 99)).collect(), None),
            ("failing", vec![(0, 9, 0); 4], Some("every row of spout words has failed or timed out for 3 s")),
            ("stuck", vec![(0, 0, 7); 31], Some("spout words has 7 pending rows, and none has been acked for 30 s")),
        ] {
            let progress = [(("words".to_owned(), 1), VersionProgress::replay(&slot("w", 0), &seconds))].into();
            let issues = tuples(&history.state, &View { progress, ..View::default() }, None);
            let issues: Vec<_> = issues.iter().map(|it| (it.health(), it.cause.as_str())).collect();
            assert_eq!(issues, Vec::from_iter(cause.map(|cause| (v1::Health::Red, cause))), "{case}");
        }
    }

    #[test]
    fn a_long_snapshot_is_blocked_only_if_it_stops_reading() {
        let history = running();
        let is_blocked = |rows_per_second: u64| {
            let progress = VersionProgress::replay_with(&slot("w", 0), &[(); 60], |spout, ()| {
                spout.pending = 9;
                spout.gauges.insert("in_snapshot".to_owned(), 1);
                *spout.counters.entry("records".to_owned()).or_default() += rows_per_second;
            });
            blocked(history.state.topology(&topology("words")).unwrap(), &progress).is_some()
        };

        assert!(!is_blocked(5));
        assert!(is_blocked(0));
    }

    #[test]
    fn a_component_that_rejects_all_its_input_is_amber() {
        let history = running();
        let cause = |count| Some(format!("words has rejected all of its last {count} records: division by zero"));
        for (case, seconds, cause) in [
            ("all", vec![(0, 5); 2], cause(10)),
            ("all, after a good start", [vec![(5, 0); 9], vec![(0, 5); 30]].concat(), cause(150)),
            ("most", vec![(1, 99); 9], None),
            ("a few", vec![(0, 1); 9], None),
            ("all, then idle", [vec![(0, 9); 9], vec![(0, 0); 10]].concat(), None),
            ("recovered", [vec![(0, 9); 9], vec![(1, 0)]].concat(), None),
        ] {
            let progress = [(("words".to_owned(), 1), VersionProgress::replay_records(&slot("w", 0), &seconds))].into();
            let issues = tuples(&history.state, &View { progress, ..View::default() }, None);
            let issues: Vec<_> = issues.into_iter().map(|it| (it.health(), it.cause)).collect();
            assert_eq!(issues, Vec::from_iter(cause.map(|cause| (v1::Health::Amber, cause))), "{case}");
        }
    }

    #[test]
    fn a_component_that_skips_all_its_input_or_falls_behind_is_amber() {
        let history = running();
        let progress = VersionProgress::replay_with(&slot("w", 0), &[(); 61], |spout, ()| {
            spout.acked += 10;
            spout.counters.extend(["records", "skipped"].map(|name| (name.to_owned(), spout.acked)));
            *spout.gauges.entry("lag".to_owned()).or_default() += 100;
        });
        let lag = lag(history.state.topology(&topology("words")).unwrap(), &progress);
        let view = View { progress: [(("words".to_owned(), 1), progress)].into(), ..View::default() };
        let causes: Vec<_> =
            [tuples(&history.state, &view, None), lag].concat().into_iter().map(|it| it.cause).collect();
        let behind = "spout words is falling behind: its lag has grown from 100 to 6100";
        assert_eq!(causes, ["words has skipped all of its last 300 records", behind]);
    }

    #[test]
    fn without_acks_a_bolt_that_takes_none_of_its_queued_rows_is_red() {
        let (mut history, name) = (running(), topology("words"));
        let description = &history.state.topology(&name).unwrap().current().description;
        let description = description.replace("at-least-once", "at-most-once").into();
        let (package, config, options) = (Some(blob(1)), [].into(), squall_control::Options::default());
        let submit =
            squall_control::Submit { name, description, package, config, options, inactive: false, update: true };
        history.done(Command::Submit(Box::new(submit)));
        let causes = |taken: u64, queued: u64| {
            let progress = VersionProgress::replay_with(&slot("w", 0), &[(); 31], |bolt, ()| {
                (bolt.component, bolt.is_spout) = ("count".to_owned(), false);
                (bolt.executed, bolt.queued_rows) = (bolt.executed + taken, queued);
            });
            let view = View { progress: [(("words".to_owned(), 2), progress)].into(), ..View::default() };
            tuples(&history.state, &view, None).into_iter().map(|it| it.cause).collect::<String>()
        };
        let stuck = "bolt count has rows queued, and has taken none for 30 s";
        assert_eq!([causes(0, 9), causes(1, 9), causes(0, 0)], [stuck, "", ""]);
    }

    #[test]
    fn a_topology_that_waits_for_a_slow_sink_is_not_red() {
        let history = running();
        for (case, sink, issues) in [
            ("slow", [vec![(900, 0)], vec![(0, 7); 59]].concat(), 0),
            ("stuck", [vec![(900, 7)], vec![(0, 0); 59]].concat(), 1),
            ("keeping up, so not the cause", vec![(7, 7); 60], 1),
        ] {
            let mut progress = VersionProgress::replay(&slot("w", 0), &[(0, 0, 900); 60]);
            progress.components.extend(VersionProgress::replay_sink(&slot("w", 0), &sink).components);
            let view = View { progress: [(("words".to_owned(), 1), progress)].into(), ..View::default() };
            assert_eq!(tuples(&history.state, &view, None).len(), issues, "{case}");
        }
    }

    #[test]
    fn a_change_is_applied_once_the_worker_and_the_process_confirm_it() {
        let (mut history, mut view) = (running(), View::default());
        let before = history.state.revision();
        history.done(Command::Deactivate(topology("words")));
        let mut unapplied = |revision, active| {
            let report = SlotReport { active, ..crate::testing::running(0, "words") };
            view.reported.update(&worker("w"), &[report]);
            view.applied.insert(worker("w"), Applied { revision, ..Applied::default() });
            unapplied(history.state.topology(&topology("words")).unwrap(), &view).concat()
        };
        assert_eq!(unapplied(before, None), "slot w/0: its worker has not applied the change");
        assert_eq!(unapplied(before.next(), Some(true)), "slot w/0: its process has not stopped its spouts");
        assert_eq!([unapplied(before.next(), Some(false)), unapplied(before.next(), None)], ["", ""]);
    }

    #[test]
    fn a_restart_is_applied_once_the_new_process_has_sent_metrics() {
        let history = running();
        let is_applied = |state, incarnation, sender| {
            let mut view = View::default();
            let report = SlotReport { state, incarnation, ..crate::testing::running(0, "words") };
            view.reported.update(&worker("w"), &[report]);
            view.applied.insert(worker("w"), Applied { revision: history.state.revision(), ..Applied::default() });

            let progress = VersionProgress { reporting: [(slot("w", 0), sender)].into(), ..VersionProgress::default() };
            view.progress.insert(("words".to_owned(), 1), progress);
            unapplied(history.state.topology(&topology("words")).unwrap(), &view).is_empty()
        };

        assert!(!is_applied(SlotState::Stopping, 1, 1));
        assert!(!is_applied(SlotState::Waiting, 0, 1));
        assert!(!is_applied(SlotState::Running, 2, 1));
        assert!(is_applied(SlotState::Running, 2, 2));
    }

    #[test]
    fn a_live_worker_that_stays_behind_is_reported() {
        let issues = |status, behind_for| {
            let seen = WorkerView {
                status,
                silent: Duration::ZERO,
                lost: [].into(),
                kept: [].into(),
                leaving: false,
                usage: [].into(),
                blame: Default::default(),
            };
            let applied = [(worker("w"), Applied { behind_for, ..Applied::default() })].into();
            workers_behind(&View { workers: [(worker("w"), seen)].into(), applied, ..View::default() }).len()
        };
        assert_eq!([issues(WorkerStatus::Open, APPLY), issues(WorkerStatus::Open, APPLY / 2)], [1, 0]);
        assert_eq!(issues(WorkerStatus::Dead, APPLY), 0);
    }
}
