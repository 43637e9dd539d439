//! Topologies leave workers on which they are stuck, and stay where moving does not help.

use squall_types::ServerAddress;

use super::*;
use crate::plan::WorkerStatus;

/// Starts topologies with checkpoints, `t0`, `t1` and so on, each with one slot on every listed worker.
fn running_on(workers: &[&str], placed: &[&str], count: u16) -> Cluster {
    let mut cluster = Cluster::new(workers);
    for number in 0..count {
        let name = format!("t{number}");
        let slots: Vec<_> = placed.iter().map(|worker| history::slot(worker, number)).collect();
        cluster.history.submits_with_checkpoints(&name);
        cluster.history.assigns(&name, &slots);
    }
    cluster.run_for(1);
    cluster
}

impl Cluster {
    /// Runs while `fault` gives the symptom of each slot, from its worker and the workers of its topology.
    fn suffer(&mut self, seconds: u64, base: &Diagnosis, fault: impl Fn(&str, &[&str]) -> Option<Fault>) {
        for _ in 0..seconds {
            let diagnose = |topology: &Deployed| {
                let workers: Vec<_> = topology.slots().map(|slot| slot.worker.as_str()).collect();
                let symptom = |name: &&str| {
                    Some(Symptom { worker: worker(name), fault: fault(name, &workers)?, cause: "stuck".to_owned() })
                };
                let symptoms = workers.iter().filter_map(symptom).collect();
                (topology.name().clone(), Diagnosis { symptoms, progress: base.progress * self.now.as_secs(), ..*base })
            };

            let diagnoses = self.history.state.topologies().values().map(diagnose).collect();
            self.handle(vec![Event::Diagnosed(diagnoses)]);
            self.run_for(1);
        }
    }

    fn load(&self, name: &str) -> usize {
        self.history.state.slots_on(&worker(name)).count()
    }

    fn moves(&self) -> usize {
        self.count_events(|event| matches!(event, EventKind::Audited(Audit::Healing { .. })))
    }

    fn blame(&self, name: &str) -> Blame {
        let cx = Context { state: &self.history.state, now: self.now, cluster_time: self.history.now };
        self.leader.workers(cx)[&worker(name)].blame.clone()
    }

    fn quarantined(&self) -> Vec<String> {
        let cx = Context { state: &self.history.state, now: self.now, cluster_time: self.history.now };
        let workers = self.leader.workers(cx).into_iter();
        workers.filter(|(_, it)| it.status == WorkerStatus::Quarantined).map(|(name, _)| name.to_string()).collect()
    }
}

const THREE: [&str; 3] = ["w1", "w2", "w3"];
const STUCK: Diagnosis = Diagnosis { symptoms: Vec::new(), progress: 0, is_up: true, can_restart: true };

/// Returns the fault of a worker that reaches no other.
fn cut_off(sick: &str) -> impl Fn(&str, &[&str]) -> Option<Fault> {
    move |own, all| (own != sick && all.contains(&sick)).then(|| Fault::Link(worker(sick)))
}

#[test]
fn a_full_disk_moves_all_topologies_at_once() {
    let mut cluster = running_on(&THREE, &["w1"], 3);
    cluster.suffer(14, &STUCK, |own, _| (own == "w1").then_some(Fault::Disk));
    assert_eq!(cluster.load("w1"), 3);

    cluster.suffer(3, &STUCK, |own, _| (own == "w1").then_some(Fault::Disk));
    assert_eq!(cluster.load("w1"), 0);
    assert_eq!(cluster.load("w2") + cluster.load("w3"), 3);
    assert_eq!(cluster.quarantined(), ["w1"]);
}

#[test]
fn one_topology_tries_a_server_from_another_worker_before_the_others_follow() {
    let mut cluster = running_on(&THREE, &["w1"], 4);
    let blocked = |own: &str, _: &[&str]| (own == "w1").then_some(Fault::Server);
    cluster.suffer(20, &STUCK, blocked);
    assert_eq!(cluster.load("w1"), 3);

    cluster.suffer(10, &STUCK, blocked);
    assert_eq!(cluster.load("w1"), 0);
    assert_eq!(cluster.quarantined(), [""; 0], "the server may have recovered by itself");
}

fn unreachable() -> Fault {
    Fault::Unreachable(ServerAddress::new("db", 5432).unwrap())
}

#[test]
fn a_worker_is_quarantined_for_as_long_as_only_it_cannot_connect() {
    let mut cluster = running_on(&THREE, &["w1"], 3);
    cluster.cut_off.insert(worker("w1"));
    let blocked = |own: &str, _: &[&str]| (own == "w1").then(unreachable);

    cluster.suffer(17, &STUCK, blocked);
    assert_eq!((cluster.load("w1"), cluster.quarantined()), (0, vec!["w1".to_owned()]));
    cluster.suffer(700, &STUCK, blocked);
    assert_eq!(cluster.quarantined(), ["w1"]);

    cluster.cut_off.clear();
    cluster.suffer(5, &STUCK, blocked);
    assert_eq!(cluster.quarantined(), [""; 0]);
}

#[test]
fn a_server_that_looks_silent_during_each_attempt_is_still_probed() {
    for (cut_off, quarantined) in [(&THREE[..1], vec!["w1"]), (&THREE[..], vec![])] {
        let mut cluster = running_on(&THREE, &["w1"], 1);
        cluster.cut_off = cut_off.iter().map(|name| worker(name)).collect();

        cluster.suffer(2, &STUCK, |own, _| (own == "w1").then(unreachable));
        cluster.suffer(30, &STUCK, |own, _| (own == "w1").then_some(Fault::Server));
        assert_eq!(cluster.moves(), quarantined.len());
        assert_eq!(cluster.quarantined(), quarantined);
    }
}

#[test]
fn a_quarantine_ends_when_no_topology_uses_the_server() {
    let mut cluster = running_on(&THREE, &["w1"], 1);
    cluster.cut_off.insert(worker("w1"));
    cluster.suffer(17, &STUCK, |own, _| (own == "w1").then(unreachable));
    assert_eq!(cluster.quarantined(), ["w1"]);

    cluster.history.done(Command::Kill { name: topology("t0"), wait: Some(Duration::ZERO) });
    cluster.suffer(3, &STUCK, |_, _| None);
    assert_eq!(cluster.quarantined(), [""; 0]);
}

#[test]
fn a_server_that_is_down_or_refuses_moves_nothing_even_as_it_comes_back() {
    for fault in [unreachable(), Fault::Refused] {
        let mut cluster = running_on(&THREE, &["w1"], 2);
        cluster.cut_off = THREE.map(worker).into();
        cluster.suffer(60, &STUCK, |_, _| Some(fault.clone()));

        // The components take a few seconds to retry.
        cluster.cut_off.clear();
        cluster.suffer(8, &STUCK, |_, _| Some(fault.clone()));
        cluster.suffer(30, &STUCK, |_, _| None);
        assert_eq!((cluster.moves(), cluster.quarantined()), (0, Vec::new()), "{fault:?}");
    }
}

#[test]
fn a_server_that_every_probe_reaches_is_tried_from_another_worker_without_a_quarantine() {
    let mut cluster = running_on(&THREE, &["w1"], 1);
    cluster.suffer(30, &STUCK, |own, _| (own == "w1").then(unreachable));

    assert_eq!((cluster.load("w1"), cluster.quarantined()), (0, Vec::new()));
    assert_eq!(cluster.blame("w1").avoided_by[&topology("t0")], Avoidance::Experiment);
}

#[test]
fn a_slot_that_does_not_start_is_tried_once_on_another_worker() {
    let mut cluster = running_on(&THREE, &["w1"], 1);
    cluster.suffer(30, &STUCK, |own, _| (own == "w1").then_some(Fault::Start));
    assert_eq!((cluster.load("w1"), cluster.quarantined()), (0, Vec::new()));
    assert_eq!(cluster.blame("w1").avoided_by[&topology("t0")], Avoidance::CannotStart("stuck".to_owned()));

    let mut broken = running_on(&THREE, &["w1"], 1);
    broken.suffer(300, &STUCK, |_, _| Some(Fault::Start));
    assert_eq!((broken.moves(), broken.blame("w1")), (1, Blame::default()));
}

#[test]
fn a_worker_that_cannot_write_is_quarantined_until_it_can_even_if_it_is_empty() {
    let mut cluster = running_on(&THREE, &["w2"], 1);
    cluster.handle(vec![Event::Writable(worker("w1"), false)]);
    cluster.suffer(1, &STUCK, |_, _| None);
    assert_eq!(cluster.quarantined(), ["w1"]);

    cluster.handle(vec![Event::Writable(worker("w1"), true)]);
    cluster.suffer(1, &STUCK, |_, _| None);
    assert_eq!(cluster.quarantined(), [""; 0]);
}

#[test]
fn a_dead_server_causes_few_moves_and_leaves_no_worker_in_quarantine() {
    let mut cluster = running_on(&THREE, &["w1"], 4);
    cluster.suffer(100, &STUCK, |_, _| Some(Fault::Server));
    assert_eq!(cluster.moves(), 1);
    assert_eq!(cluster.count_events(|event| matches!(event, EventKind::Audited(Audit::HealingFailed { .. }))), 1);
    assert_eq!(cluster.quarantined(), [""; 0]);

    cluster.suffer(600, &STUCK, |_, _| Some(Fault::Server));
    assert_eq!(cluster.moves(), 3);
}

#[test]
fn another_kind_of_fault_right_after_a_move_is_healed_too() {
    let mut cluster = running_on(&["w1", "w2", "w3", "w4", "w5"], &["w1"], 1);
    cluster.suffer(18, &STUCK, |own, _| (own == "w1").then_some(Fault::Disk));
    let second = cluster.topology("t0").slots().next().unwrap().worker.to_string();
    assert_ne!(second, "w1");

    cluster.suffer(20, &STUCK, |own, _| (own == second).then_some(Fault::Server));
    assert_eq!(cluster.load(&second), 0);
    assert_eq!(cluster.quarantined(), ["w1"]);
    assert_eq!(cluster.count_events(|event| matches!(event, EventKind::Audited(Audit::HealingFailed { .. }))), 0);
}

#[test]
fn a_topology_leaves_the_sick_end_of_a_link_whichever_is_tried_first() {
    for sick in ["w1", "w2"] {
        let mut cluster = running_on(&THREE, &["w1", "w2"], 1);
        cluster.suffer(45, &STUCK, cut_off(sick));

        let workers: Vec<_> = cluster.topology("t0").slots().map(|slot| slot.worker.as_str()).collect();
        assert!(workers.iter().all(|own| cut_off(sick)(own, &workers).is_none()), "{sick}: {workers:?}");
        assert!(cluster.moves() <= 2);
    }
}

#[test]
fn the_probes_of_neighbours_identify_the_sick_end_of_a_link() {
    for sick in ["w1", "w2"] {
        let mut cluster = running_on(&THREE, &["w1", "w2"], 1);
        cluster
            .witnessed
            .insert(worker("w3"), vec![Witnessed { worker: worker(sick), silent: Duration::from_secs(9) }]);
        cluster.suffer(20, &STUCK, cut_off(sick));

        assert_eq!(cluster.load(sick), 0);
        assert_eq!(cluster.quarantined(), [sick]);
    }
}

#[test]
fn nothing_moves_without_lasting_evidence_against_one_worker() {
    let on_first = |own: &str, _: &[&str]| (own == "w1").then_some(Fault::Server);
    let mut cluster = running_on(&THREE, &["w1", "w2"], 1);

    // Short pauses.
    for _ in 0..3 {
        cluster.suffer(12, &STUCK, on_first);
        cluster.suffer(6, &STUCK, |_, _| None);
    }
    // A problem that does not stop the work.
    cluster.suffer(30, &Diagnosis { progress: 1, ..STUCK }, on_first);
    // A server that neither worker reaches.
    cluster.suffer(30, &STUCK, |_, _| Some(Fault::Server));
    // A topology that would lose state or rows.
    cluster.suffer(30, &Diagnosis { can_restart: false, ..STUCK }, on_first);

    assert_eq!(cluster.moves(), 0);
    cluster.suffer(1, &STUCK, on_first);
    assert_eq!(cluster.moves(), 1);
}

#[test]
fn only_a_minority_of_the_workers_is_avoided() {
    let mut pair = running_on(&["w1", "w2"], &["w1"], 1);
    pair.suffer(30, &STUCK, |own, _| (own == "w1").then_some(Fault::Disk));
    assert_eq!(pair.moves(), 0);

    let mut cluster = running_on(&THREE, &["w1"], 1);
    cluster.history.submits_with_checkpoints("other");
    cluster.history.assigns("other", &[history::slot("w2", 0)]);
    for _ in 0..60 {
        cluster.suffer(1, &STUCK, |own, _| (own != "w3").then_some(Fault::Disk));
        assert!(cluster.quarantined().len() <= 1);
    }
}

#[test]
fn a_topology_stays_if_no_other_worker_has_a_slot() {
    let mut cluster = running_on(&THREE, &["w1"], 1);
    cluster.join("w2", 0, &[]);
    cluster.join("w3", 0, &[]);
    cluster.suffer(30, &STUCK, |_, _| Some(Fault::Disk));

    assert_eq!(cluster.load("w1"), 1);
    assert_eq!(cluster.moves(), 0);
}
