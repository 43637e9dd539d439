//! Ends the wait of a killed topology early, once all tuples from its spouts have finished.

use std::time::Duration;

use squall_types::cluster::SlotId;

use super::assessment::Assessments;
use super::protocol::Context;
use super::reports::SlotReports;
use crate::{Command, Deployed, Lifecycle};

pub(super) fn is_killed(topology: &Deployed) -> bool {
    matches!(topology.lifecycle(), Lifecycle::Killed { .. })
}

/// Returns a command that ends the wait of each killed topology whose slots have all become idle.
pub(super) fn commands(cx: Context<'_>, reports: &SlotReports, assessments: &Assessments) -> Vec<Command> {
    let is_idle = |topology: &&Deployed| {
        let is_waiting = matches!(topology.lifecycle(), Lifecycle::Killed { stops_at } if cx.cluster_time < stops_at);
        // A topology that cannot take its first checkpoint never reports a last one, and has no output to lose.
        let has_no_output = topology.has_checkpoints() && !assessments.of(topology.name()).may_have_uncommitted_output;
        // A process that is down has no tuples in flight.
        let is_slot_idle = |slot: &SlotId| {
            let report = reports.of_version(slot, topology);
            report.is_some_and(|it| it.is_down() || has_no_output || it.upgraded >= topology.revision())
        };
        // A topology that has a program but no slots has nothing in flight. A topology without a program or slots keeps
        // its full wait.
        let can_be_idle = topology.current().package.is_some() || topology.slots().next().is_some();
        is_waiting && can_be_idle && cx.state.migration(topology.name()).is_none() && topology.slots().all(is_slot_idle)
    };
    let kill = |topology: &Deployed| Command::Kill { name: topology.name().clone(), wait: Some(Duration::ZERO) };
    cx.state.topologies().values().filter(is_idle).map(kill).collect()
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::Revision;

    use super::*;
    use crate::leader::SlotReport;
    use crate::leader::tests::history::{History, blob, running, slot, topology, worker};

    /// Returns `true` if the wait ends after `seconds`, when the first slots report these completed steps.
    fn ends_early(history: &History, seconds: u64, steps: &[u64]) -> bool {
        let report =
            |(number, step): (u16, &u64)| SlotReport { upgraded: Revision::new(*step), ..running(number, "words") };
        let mut reports = SlotReports::default();
        reports.update(&worker("w"), &(0..).zip(steps).map(report).collect::<Vec<_>>());
        let cluster_time = history.now.plus(Duration::from_secs(seconds));
        let cx = Context { state: &history.state, now: Duration::ZERO, cluster_time };
        let commands = commands(cx, &reports, &Assessments::default());
        commands == [Command::Kill { name: topology("words"), wait: Some(Duration::ZERO) }]
    }

    #[test]
    fn the_wait_ends_once_all_slots_report_that_they_are_idle() {
        let mut history = History::new(1);
        history.registers("w", 1, "w:7500");
        history.submits("words", None);
        history.assigns("words", &[slot("w", 0), slot("w", 1)]);
        assert!(!ends_early(&history, 0, &[u64::MAX; 2]), "it is not killed");
        history.done(Command::Kill { name: topology("words"), wait: Some(Duration::from_secs(30)) });
        let killed = history.state.topology(&topology("words")).unwrap().revision().get();
        assert!(!ends_early(&history, 1, &[killed, killed - 1]), "one report is about an earlier step");
        assert!(!ends_early(&history, 1, &[killed]), "one slot has not reported");
        assert!(ends_early(&history, 1, &[killed, killed]));
        assert!(!ends_early(&history, 30, &[killed, killed]), "the wait is already over");
    }

    #[test]
    fn a_topology_without_slots_does_not_wait() {
        let mut history = History::new(1);
        history.stores(blob(1), &[1]);
        history.submits("words", Some(blob(1)));
        history.done(Command::Kill { name: topology("words"), wait: Some(Duration::from_secs(30)) });
        assert!(ends_early(&history, 0, &[]));
    }
}
