//! Finds the evidence for healing in the slots' metrics and the workers' reports.
//!
//! Released programs describe a broken link only as text, so this module reads those texts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall_control::leader::{Diagnoses, Diagnosis, Fault, SlotReports, SlotState, Symptom};
use squall_control::{Deployed, State};
use squall_proto::live::declared_name;
use squall_proto::v1;
use squall_types::cluster::{SlotId, WorkerName};
use squall_types::{Code, codes};

use super::components::printable;
use crate::api::convert::settings::guarantees;
use crate::soft_state::{DaemonReport, is_in_snapshot};

/// The error code for a slot that has paused because its disk is full.
const DISK_FULL: Code = Code::new(2318);
/// A disk with less free space than this is the reason why a slot does not start.
const FULL_BELOW_BYTES: u64 = 1 << 20;

/// The leader's knowledge of workers and slots.
pub(crate) struct Evidence<'a> {
    pub reported: &'a SlotReports,
    pub issues: &'a BTreeMap<WorkerName, Vec<v1::Concern>>,
    pub daemons: &'a BTreeMap<WorkerName, Arc<DaemonReport>>,
    /// The recent metrics of the slots' current processes.
    pub metrics: BTreeMap<&'a SlotId, &'a v1::SlotStats>,
}

impl Evidence<'_> {
    /// Diagnoses all topologies.
    pub(crate) fn diagnose(&self, state: &State) -> Diagnoses {
        state.topologies().iter().map(|(name, topology)| (name.clone(), self.of_topology(topology))).collect()
    }

    fn of_topology(&self, topology: &Deployed) -> Diagnosis {
        let mut diagnosis = Diagnosis { is_up: true, ..Diagnosis::default() };

        for slot in topology.slots().collect::<BTreeSet<_>>() {
            let mut faults = self.reported_by_worker(topology, slot);
            let stats = self.metrics.get(slot).filter(|it| it.topology == topology.name().as_str());
            let components = stats.map_or(&[][..], |it| &it.components);
            diagnosis.is_up &= !components.is_empty() && components.iter().all(|it| !it.opening);

            if let Some(checkpoints) = stats.and_then(|it| it.checkpoints.as_ref()) {
                diagnosis.is_up &= checkpoints.waiting_for.is_empty();

                // The text is `slot WORKER/NUMBER (CAUSE)` while a slot has not accepted its session.
                let waiting = checkpoints.waiting_for.strip_prefix("slot ").and_then(|it| it.split_once(" ("));
                faults.extend(waiting.and_then(|(peer, _)| self.broken_link(topology, slot, peer)));
            }

            for component in components {
                let problem = component.problem.as_ref().filter(|it| !it.fatal);
                if problem.is_some() || is_in_snapshot(component) {
                    diagnosis.progress = diagnosis.progress.wrapping_add(work_done(component));
                }

                let name = declared_name(topology.shape().checked(), &component.component);
                faults.extend(problem.map(|it| (Fault::Server, printable(&format!("{name}: {}", it.cause)))));
            }

            let symptom = |(fault, cause)| Symptom { worker: slot.worker.clone(), fault, cause };
            diagnosis.symptoms.extend(faults.into_iter().map(symptom));
        }

        diagnosis.can_restart = !diagnosis.symptoms.is_empty() && can_restart(topology);
        diagnosis
    }

    /// Returns the faults of a slot that its worker's heartbeats show.
    fn reported_by_worker(&self, topology: &Deployed, slot: &SlotId) -> Vec<(Fault, String)> {
        let mut faults = Vec::new();
        let full_disk = || (Fault::Disk, format!("the disk of {} is full", slot.worker));

        let usage = self.daemons.get(&slot.worker).and_then(|it| it.usage.as_ref());
        let is_full = usage.is_some_and(|it| it.disk_size_bytes > 0 && it.disk_available_bytes < FULL_BELOW_BYTES);
        if is_full && self.reported.of_version(slot, topology).is_some_and(|it| it.state == SlotState::Waiting) {
            faults.push(full_disk());
        }

        for issue in self.issues.get(&slot.worker).into_iter().flatten() {
            let Some(text) = issue.cause.strip_prefix(&format!("slot {} of {}", slot.number, topology.name())) else {
                continue;
            };

            if issue.code.parse() == Ok(DISK_FULL) && text.starts_with(':') {
                faults.push(full_disk());
            } else if issue.code.parse() == Ok(codes::CHECKPOINT_STORE_FAILED) && topology.has_checkpoints() {
                faults.extend(text.strip_prefix(": ").map(|cause| (Fault::Server, printable(cause))));
            } else if issue.code.parse() == Ok(codes::SLOT_UNREACHED) && text.starts_with(' ') {
                // The text lists each peer as `WORKER/NUMBER at ADDRESS (CAUSE)`.
                faults.extend(text.split(' ').filter_map(|word| self.broken_link(topology, slot, word)));
            }
        }
        faults
    }

    /// Returns the fault for a peer that `slot` cannot reach, if that peer is listening on another worker.
    fn broken_link(&self, topology: &Deployed, slot: &SlotId, peer: &str) -> Option<(Fault, String)> {
        let (worker, number) = peer.split_once('/')?;
        let peer = SlotId { worker: worker.parse().ok()?, number: number.parse().ok()? };

        let report = self.reported.of_version(&peer, topology)?;
        let is_listening = !report.address.is_empty() && report.state != SlotState::Stopping;
        let is_peer = peer.worker != slot.worker && topology.slots().any(|it| *it == peer);

        (is_listening && is_peer)
            .then(|| (Fault::Link(peer.worker.clone()), format!("slot {slot} cannot reach {peer}")))
    }
}

/// Returns the number of records that a source has read, a sink has written, or another bolt has taken.
fn work_done(component: &v1::ComponentStats) -> u64 {
    if component.is_spout {
        component.counters.get("records").copied().unwrap_or(component.emitted)
    } else {
        component.counters.get("written").copied().unwrap_or(component.executed)
    }
}

/// Returns `true` if a topology recovers all its state and rows after a crash.
fn can_restart(topology: &Deployed) -> bool {
    let guarantees = guarantees(topology);
    let checked = topology.shape().checked();

    // Only a pipeline states its guarantees. A program without checkpoints can keep state anywhere.
    let is_stateless = !guarantees.is_empty() && checked.components().iter().all(|it| it.keeps.is_empty());
    (topology.has_checkpoints() || is_stateless) && guarantees.iter().all(|it| it.level != "best effort")
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_control::leader::SlotReport;

    use super::*;
    use crate::health::issues::amber;
    use crate::testing::{History, running, slot, topology, worker};

    /// Diagnoses `words`, which has a slot on `a` and one on `b`. The arguments are the reports of the first.
    fn diagnose(
        edit: impl FnOnce(&mut serde_json::Value),
        issue: Option<(Code, &str)>,
        stats: v1::SlotStats,
    ) -> Diagnosis {
        let mut history = History::new(1);
        let mut reported = SlotReports::default();
        for name in ["a", "b"] {
            history.registers(name, 1, "w:7500");
            reported.update(&worker(name), &[SlotReport { address: "w:1".to_owned(), ..running(0, "words") }]);
        }
        history.submits_edited("words", None, &[], edit);
        history.assigns("words", &[slot("a", 0), slot("b", 0)]);

        let issue = issue.map(|(code, cause)| amber("worker a".to_owned(), code, cause, ""));
        let issues = [(worker("a"), Vec::from_iter(issue))].into();
        let first = slot("a", 0);
        let stats = v1::SlotStats { topology: "words".to_owned(), ..stats };

        let metrics = [(&first, &stats)].into();
        let evidence = Evidence { reported: &reported, issues: &issues, daemons: &BTreeMap::new(), metrics };
        evidence.diagnose(&history.state).remove(&topology("words")).unwrap()
    }

    fn faults(issue: Option<(Code, &str)>, waiting_for: &str) -> Vec<Fault> {
        let checkpoints = Some(v1::CheckpointStats { waiting_for: waiting_for.to_owned(), ..Default::default() });
        let diagnosis = diagnose(|_| {}, issue, v1::SlotStats { checkpoints, ..Default::default() });
        diagnosis.symptoms.into_iter().map(|it| it.fault).collect()
    }

    fn retrying_sink(fatal: bool) -> v1::SlotStats {
        let sink = v1::ComponentStats {
            component: "count".to_owned(),
            executed: 99,
            counters: [("written".to_owned(), 7)].into(),
            problem: Some(v1::TaskProblem { task: 2, fatal, cause: "no answer".to_owned() }),
            ..Default::default()
        };
        v1::SlotStats { components: vec![sink], ..Default::default() }
    }

    #[test]
    fn links_and_disks_are_read_from_the_reports_of_the_right_slot() {
        let link = [Fault::Link(worker("b"))];
        let unreached = |cause| faults(Some((codes::SLOT_UNREACHED, cause)), "");

        assert_eq!(unreached("slot 0 of words cannot reach c/0 at h:1 (refused), b/0 at h:2 (timed out)"), link);
        assert_eq!(unreached("slot 0 of words-2 cannot reach b/0 at h:2 (timed out)"), []);
        assert_eq!(unreached("slot 1 of words cannot reach b/0 at h:2 (timed out)"), []);

        assert_eq!(faults(None, "slot b/0 (it has not answered)"), link);
        assert_eq!(faults(None, "slot b/0 to restore its state and connect"), []);
        assert_eq!(faults(None, "the checkpoint store"), []);

        assert_eq!(faults(Some((DISK_FULL, "slot 0 of words: the topology is paused")), ""), [Fault::Disk]);
    }

    #[test]
    fn a_silent_checkpoint_store_is_a_server_that_the_worker_cannot_reach() {
        let with_checkpoints =
            |description: &mut serde_json::Value| description["checkpoints"] = json!({ "interval": "1s" });
        let issue = Some((codes::CHECKPOINT_STORE_FAILED, "slot 0 of words: no answer"));

        let symptom = Symptom { worker: worker("a"), fault: Fault::Server, cause: "no answer".to_owned() };
        assert_eq!(diagnose(with_checkpoints, issue, v1::SlotStats::default()).symptoms, [symptom]);
        assert_eq!(faults(issue, ""), []);
    }

    #[test]
    fn a_retrying_sink_is_a_symptom_and_only_its_writes_are_progress() {
        let diagnosis = diagnose(|_| {}, None, retrying_sink(false));
        let cause = "count: no answer".to_owned();

        assert_eq!(diagnosis.symptoms, [Symptom { worker: worker("a"), fault: Fault::Server, cause }]);
        assert_eq!(diagnosis.progress, 7);
        assert_eq!(diagnose(|_| {}, None, retrying_sink(true)).symptoms, []);
    }

    #[test]
    fn only_a_topology_that_recovers_everything_can_restart() {
        for (has_checkpoints, level, expected) in [
            (true, None, true),
            (true, Some("exactly once"), true),
            (true, Some("best effort"), false),
            (false, Some("at least once"), true),
            (false, Some("best effort"), false),
            (false, None, false),
        ] {
            let edit = |description: &mut serde_json::Value| {
                if has_checkpoints {
                    description["checkpoints"] = json!({ "interval": "1s" });
                }
                if let Some(level) = level {
                    description["config"]["squall.guarantees"] = json!({ "count": { "level": level, "reasons": [] } });
                }
            };
            let diagnosis = diagnose(edit, None, retrying_sink(false));
            assert_eq!(diagnosis.can_restart, expected, "{has_checkpoints} {level:?}");
        }
    }
}
