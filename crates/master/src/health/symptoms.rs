//! Finds the evidence for healing in the slots' metrics and the workers' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall_control::leader::{Diagnoses, Diagnosis, Fault, SlotReport, SlotReports, SlotState, Symptom};
use squall_control::{Deployed, State};
use squall_proto::live::declared_name;
use squall_proto::v1;
use squall_types::cluster::{SlotId, WorkerName};
use squall_types::{Code, ProblemKind, codes};

use super::components::printable;
use super::issues::last_failure;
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
        let mut stops_process = false;

        for slot in topology.slots().collect::<BTreeSet<_>>() {
            let mut faults = self.reported_by_worker(topology, slot);
            let stats = self.metrics.get(slot).filter(|it| it.topology == topology.name().as_str());
            let components = stats.map_or(&[][..], |it| &it.components);
            diagnosis.is_up &= !components.is_empty() && components.iter().all(|it| !it.opening);

            if let Some(checkpoints) = stats.and_then(|it| it.checkpoints.as_ref()) {
                diagnosis.is_up &= checkpoints.waiting_for.is_empty();
                faults.extend(checkpoints.unanswered.as_ref().and_then(|peer| self.broken_link(topology, slot, peer)));
            }

            for component in components {
                let fault = component.problem.as_ref().and_then(|problem| Some((fault_of(problem)?, &problem.cause)));
                if fault.is_some() || is_in_snapshot(component) {
                    diagnosis.progress = diagnosis.progress.wrapping_add(work_done(component));
                }

                let name = declared_name(topology.shape().checked(), &component.component);
                faults.extend(fault.map(|(fault, cause)| (fault, printable(&format!("{name}: {cause}")))));
            }

            // A slot without a process has already lost whatever a move would lose.
            let has_process = self.reported.of_version(slot, topology).is_none_or(|it| !is_without_process(it));
            stops_process |= has_process && !faults.is_empty();

            let symptom = |(fault, cause)| Symptom { worker: slot.worker.clone(), fault, cause };
            diagnosis.symptoms.extend(faults.into_iter().map(symptom));
        }

        diagnosis.can_restart = !diagnosis.symptoms.is_empty() && (!stops_process || topology.can_restart());
        diagnosis
    }

    /// Returns the faults of a slot that its worker's heartbeats show.
    fn reported_by_worker(&self, topology: &Deployed, slot: &SlotId) -> Vec<(Fault, String)> {
        let mut faults = Vec::new();
        let report = self.reported.of_version(slot, topology);
        let is_waiting = report.is_some_and(|it| it.state == SlotState::Waiting);
        let full_disk = || (Fault::Disk, format!("the disk of {} is full", slot.worker));

        if let Some(usage) = self.daemons.get(&slot.worker).and_then(|it| it.usage.as_ref()) {
            if !usage.write_error.is_empty() {
                faults.push((Fault::Disk, printable(&usage.write_error)));
            } else if is_waiting && usage.disk_size_bytes > 0 && usage.disk_available_bytes < FULL_BELOW_BYTES {
                faults.push(full_disk());
            }
        }

        if let Some(report) = report.filter(|it| it.is_down()) {
            faults.push((Fault::Start, printable(last_failure(report).unwrap_or_default())));
        }

        for issue in self.issues.get(&slot.worker).into_iter().flatten() {
            let code = issue.code.parse();
            if code == Ok(codes::PACKAGE_NOT_HAD) && is_waiting {
                faults.push((Fault::Start, printable(&issue.cause)));
            }

            let is_own = issue.topology == topology.name().as_str() && issue.slot == Some(slot.into());
            if !is_own {
                continue;
            }

            if code == Ok(DISK_FULL) {
                faults.push(full_disk());
            } else if code == Ok(codes::CHECKPOINT_STORE_FAILED) && topology.has_checkpoints() {
                faults.push((Fault::Server, printable(&issue.cause)));
            } else if code == Ok(codes::SLOT_UNREACHED) {
                faults.extend(issue.peers.iter().filter_map(|peer| self.broken_link(topology, slot, peer)));
            }
        }
        faults
    }

    /// Returns the fault for a peer that `slot` cannot reach, if that peer is listening on another worker.
    fn broken_link(&self, topology: &Deployed, slot: &SlotId, peer: &v1::Slot) -> Option<(Fault, String)> {
        let peer = peer.id()?;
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

/// Returns the fault that a component's problem shows, or `None` if only an operator can cure it.
fn fault_of(problem: &v1::TaskProblem) -> Option<Fault> {
    match problem.problem_kind() {
        ProblemKind::HostRefused => Some(Fault::Server),
        _ if problem.fatal => None,
        ProblemKind::Refused => Some(Fault::Refused),
        // Another worker's probe of a local address would reach another server.
        ProblemKind::Unreachable(address) if !address.is_machine_local() => Some(Fault::Unreachable(address)),
        _ => Some(Fault::Server),
    }
}

fn is_without_process(report: &SlotReport) -> bool {
    report.is_down() || report.state == SlotState::Waiting
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_types::{ServerAddress, TaskId};

    use super::*;
    use crate::health::issues::amber;
    use crate::testing::{History, running, slot, topology, worker};

    /// Diagnoses `words`, which has a slot on `a` and one on `b`. The arguments are the reports of the first.
    fn diagnose(
        edit: impl FnOnce(&mut serde_json::Value),
        issue: Option<v1::Concern>,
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

        let issues = [(worker("a"), Vec::from_iter(issue))].into();
        let first = slot("a", 0);
        let stats = v1::SlotStats { topology: "words".to_owned(), ..stats };

        let metrics = [(&first, &stats)].into();
        let evidence = Evidence { reported: &reported, issues: &issues, daemons: &BTreeMap::new(), metrics };
        evidence.diagnose(&history.state).remove(&topology("words")).unwrap()
    }

    /// Returns an issue of the first slot.
    fn issue(code: Code) -> v1::Concern {
        v1::Concern {
            topology: "words".to_owned(),
            slot: Some((&slot("a", 0)).into()),
            ..amber("worker a".to_owned(), code, "slot 0 of words: no answer", "")
        }
    }

    fn faults(issue: Option<v1::Concern>, unanswered: Option<v1::Slot>) -> Vec<Fault> {
        let checkpoints = Some(v1::CheckpointStats { unanswered, ..Default::default() });
        let diagnosis = diagnose(|_| {}, issue, v1::SlotStats { checkpoints, ..Default::default() });
        diagnosis.symptoms.into_iter().map(|it| it.fault).collect()
    }

    fn retrying_sink(fatal: bool) -> v1::SlotStats {
        failing_sink(fatal, &ProblemKind::Unknown)
    }

    fn failing_sink(fatal: bool, kind: &ProblemKind) -> v1::SlotStats {
        let sink = v1::ComponentStats {
            component: "count".to_owned(),
            executed: 99,
            counters: [("written".to_owned(), 7)].into(),
            problem: Some(v1::TaskProblem::new(TaskId::new(2), fatal, kind, "no answer".to_owned())),
            ..Default::default()
        };
        v1::SlotStats { components: vec![sink], ..Default::default() }
    }

    #[test]
    fn links_and_disks_are_read_from_the_reports_of_the_right_slot() {
        let link = [Fault::Link(worker("b"))];
        let peers: Vec<v1::Slot> = vec![(&slot("c", 0)).into(), (&slot("b", 0)).into()];
        let unreached = v1::Concern { peers, ..issue(codes::SLOT_UNREACHED) };
        let of_other_topology = v1::Concern { topology: "words-2".to_owned(), ..unreached.clone() };
        let of_other_slot = v1::Concern { slot: Some((&slot("a", 1)).into()), ..unreached.clone() };

        assert_eq!(faults(Some(unreached), None), link);
        assert_eq!(faults(Some(of_other_topology), None), []);
        assert_eq!(faults(Some(of_other_slot), None), []);

        assert_eq!(faults(None, Some((&slot("b", 0)).into())), link);
        assert_eq!(faults(None, None), []);

        assert_eq!(faults(Some(issue(DISK_FULL)), None), [Fault::Disk]);
    }

    #[test]
    fn a_silent_checkpoint_store_is_a_server_that_the_worker_cannot_reach() {
        let with_checkpoints =
            |description: &mut serde_json::Value| description["checkpoints"] = json!({ "interval": "1s" });
        let issue = Some(issue(codes::CHECKPOINT_STORE_FAILED));

        let symptom =
            Symptom { worker: worker("a"), fault: Fault::Server, cause: "slot 0 of words: no answer".to_owned() };
        assert_eq!(diagnose(with_checkpoints, issue.clone(), v1::SlotStats::default()).symptoms, [symptom]);
        assert_eq!(faults(issue, None), []);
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
    fn the_kind_of_a_problem_decides_its_fault() {
        let address = |host| ServerAddress::new(host, 5432).unwrap();
        for (fatal, kind, expected) in [
            (false, ProblemKind::Unreachable(address("db")), Some(Fault::Unreachable(address("db")))),
            (false, ProblemKind::Unreachable(address("127.0.0.1")), Some(Fault::Server)),
            (false, ProblemKind::Silent, Some(Fault::Server)),
            (false, ProblemKind::Refused, Some(Fault::Refused)),
            (true, ProblemKind::Refused, None),
            (true, ProblemKind::HostRefused, Some(Fault::Server)),
        ] {
            let mut symptoms = diagnose(|_| {}, None, failing_sink(fatal, &kind)).symptoms;
            assert_eq!(symptoms.pop().map(|it| it.fault), expected, "{kind:?}");
        }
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
