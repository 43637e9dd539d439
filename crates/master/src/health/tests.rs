//! Tests of cluster status and health issues.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_control::leader::SlotReports;
use squall_control::{Command, RollbackReason, UpgradeStep};
use squall_raft::MemberRole as Vote;
use squall_types::cluster::{ClusterId, Revision};

use super::*;
use crate::health::issues::{losses, undone};
use crate::soft_state::{Roots, VersionProgress};
use crate::testing::{History, blob, id, leading, running, slot, topology, voters, worker};

fn local() -> MasterIdentity {
    MasterIdentity {
        id: id(1),
        name: "m1".parse().unwrap(),
        address: "m1:7400".to_owned(),
        cluster: ClusterId::new(7).unwrap(),
    }
}

fn view(workers: &[(&str, WorkerStatus)]) -> View {
    let seen = |status| WorkerView {
        status,
        silent: Duration::ZERO,
        lost: std::collections::BTreeSet::new(),
        kept: std::collections::BTreeSet::new(),
        leaving: false,
        usage: [].into(),
        blame: Default::default(),
    };
    let workers: BTreeMap<_, _> = workers.iter().map(|(name, status)| (worker(name), seen(*status))).collect();
    View { workers, ..View::default() }
}

/// Returns a view in which `words` runs in slot 0 of a worker and has recent metrics.
fn reporting(name: &str, mut view: View) -> View {
    view.reported.update(&worker(name), &[running(0, "words")]);
    view.tickets.insert(worker(name), String::new());
    view.progress.insert(("words".to_owned(), 1), VersionProgress::replay(&slot(name, 0), &[(0, 0, 0)]));
    view
}

/// Returns the severity, subject and code of each health issue.
fn health_issues(
    history: &History,
    raft: &Status,
    view: Option<&View>,
    stale: bool,
) -> Vec<(v1::Health, String, String)> {
    let local = local();
    let status = ClusterSnapshot { local: &local, state: &history.state, raft, view, stale, now: history.now }.status();
    let worst = status.concerns.iter().map(v1::Concern::health).max().unwrap_or(v1::Health::Green);
    assert_eq!(status.health(), worst);
    assert!(status.concerns.iter().all(|it| !it.cause.is_empty() && !it.next_step.is_empty()), "{status:?}");
    status.concerns.into_iter().map(|it| (it.health(), it.subject, it.code)).collect()
}

fn concern(health: v1::Health, subject: &str, code: &str) -> (v1::Health, String, String) {
    (health, subject.to_owned(), code.to_owned())
}

#[test]
fn a_healthy_cluster_is_green() {
    let mut history = History::new(3);
    history.registers("w1", 1, "w1:7500");
    history.stores(blob(1), &[1, 2, 3]);
    history.submits("words", Some(blob(1)));
    history.assigns("words", &[slot("w1", 0)]);
    let well = reporting("w1", view(&[("w1", WorkerStatus::Open)]));
    assert_eq!(health_issues(&history, &leading(&voters(3)), Some(&well), false), []);
}

#[test]
fn an_expired_quarantine_is_not_listed() {
    let mut history = History::new(1);
    history.registers("w1", 1, "w1:7500");
    let until = history.now.plus(Duration::from_secs(60));
    history.done(Command::Quarantine { worker: worker("w1"), until: Some(until), strikes: 1 });

    let local = local();
    let raft = leading(&voters(1));
    for (status, now, expected) in [
        (Some(WorkerStatus::Quarantined), history.now, until.get()),
        (Some(WorkerStatus::Open), until, 0),
        (Some(WorkerStatus::Draining), history.now, until.get()),
        (Some(WorkerStatus::Draining), until, 0),
        (None, history.now, until.get()),
        (None, until, 0),
        // This master's clock differs from the cluster time.
        (Some(WorkerStatus::Quarantined), until, until.get()),
        (Some(WorkerStatus::Open), history.now, 0),
    ] {
        let seen = status.map(|status| view(&[("w1", status)]));
        let state = &history.state;
        let snapshot = ClusterSnapshot { local: &local, state, raft: &raft, view: seen.as_ref(), stale: false, now };

        assert_eq!(snapshot.workers().workers[0].quarantined_until_ms, expected, "{status:?} at {now:?}");
    }
}

#[test]
fn a_topology_without_recent_metrics_of_its_current_process_is_not_green() {
    let mut history = History::new(1);
    history.registers("w1", 1, "w1:7500");
    history.stores(blob(1), &[1]);
    history.submits("words", Some(blob(1)));
    history.assigns("words", &[slot("w1", 0)]);
    let well = reporting("w1", view(&[("w1", WorkerStatus::Open)]));
    let mut restarted = well.clone();
    let report = SlotReport { incarnation: 2, ..well.reported.at(&slot("w1", 0)).unwrap().clone() };
    restarted.reported.update(&worker("w1"), &[report]);
    for (view, reason) in [
        (View { progress: BTreeMap::new(), ..well.clone() }, "its process has just started or is not responding"),
        (restarted, "its process has just started or is not responding"),
        (View { tickets: BTreeMap::new(), ..well.clone() }, "its worker is not connected"),
        (View { reported: SlotReports::default(), ..well }, "its worker has not started it yet"),
        (View::default(), "no leader has heard from its worker"),
    ] {
        let concerns = topology_issues(&history.state, &view, history.now, None);
        let summary = convert::summary(history.state.topology(&topology("words")).unwrap(), &view.reported);
        assert_eq!(convert::with_issues(summary, &concerns).health(), v1::Health::Amber, "{reason}");
        assert_eq!(concerns[0].cause, format!("slot w1/0 sends no metrics, so its state is unknown: {reason}"));
    }
}

#[test]
fn the_issue_of_a_slot_is_listed_once_and_counts_for_its_topology() {
    let mut history = History::new(1);
    history.registers("w1", 1, "w1:7500");
    history.stores(blob(1), &[1]);
    history.submits("words", Some(blob(1)));
    history.assigns("words", &[slot("w1", 0)]);
    let mut seen = reporting("w1", view(&[("w1", WorkerStatus::Open)]));
    let issue = v1::Concern {
        topology: "words".to_owned(),
        slot: Some((&slot("w1", 0)).into()),
        ..amber("worker w1".to_owned(), codes::SLOT_OUT_OF_MEMORY, "slot 0 of words was killed", "wait")
    };
    seen.concerns.insert(worker("w1"), vec![issue]);
    let expected = concern(v1::Health::Amber, "worker w1", "SQ8032");
    assert_eq!(health_issues(&history, &leading(&voters(1)), Some(&seen), false), [expected]);
    let concerns = topology_issues(&history.state, &seen, history.now, Some(&topology("words")));
    let summary = convert::summary(history.state.topology(&topology("words")).unwrap(), &seen.reported);
    assert_eq!(convert::with_issues(summary, &concerns).health(), v1::Health::Amber);
}

#[test]
fn a_topology_with_many_failing_tuples_is_amber() {
    let mut history = History::new(3);
    history.registers("w1", 1, "w1:7500");
    history.stores(blob(1), &[1, 2, 3]);
    history.submits("words", Some(blob(1)));
    history.assigns("words", &[slot("w1", 0)]);
    let mut seen = reporting("w1", view(&[("w1", WorkerStatus::Open)]));
    for (ended, failed, is_amber) in [(0, 0, false), (1_000, 99, false), (1_000, 100, true), (1, 1, true)] {
        seen.roots = [("words".to_owned(), Roots { ended, failed })].into();
        let concerns = health_issues(&history, &leading(&voters(3)), Some(&seen), false);
        let amber = concern(v1::Health::Amber, "topology words", "SQ8020");
        assert_eq!(concerns, if is_amber { vec![amber] } else { vec![] }, "{failed} of {ended}");
    }
}

#[test]
fn a_rejected_daemon_is_reported() {
    let mut history = History::new(3);
    history.registers("w1", 5, "w1:7500");
    let mut seen = view(&[("w1", WorkerStatus::Dead)]);
    seen.rejected = [(worker("w1"), "incarnation 4 is stale".to_owned())].into();
    let concerns = health_issues(&history, &leading(&voters(3)), Some(&seen), false);
    let amber = |code| concern(v1::Health::Amber, "worker w1", code);
    assert_eq!(concerns, [amber("SQ6518"), amber("SQ5011")]);
}

#[test]
fn a_topology_without_a_program_is_red_once_it_is_placed() {
    let mut history = History::new(3);
    history.registers("w1", 1, "w1:7500");
    history.submits("words", None);
    let well = view(&[("w1", WorkerStatus::Open)]);
    assert_eq!(health_issues(&history, &leading(&voters(3)), Some(&well), false), [], "it isn't placed yet");
    history.assigns("words", &[slot("w1", 0)]);
    let red = concern(v1::Health::Red, "topology words", "SQ6528");
    assert_eq!(health_issues(&history, &leading(&voters(3)), Some(&well), false), [red]);
}

#[test]
fn masters_that_are_silent_behind_or_not_voters_are_amber() {
    let mut history = History::new(3);
    let mut raft = leading(&voters(3));
    let mut progress = raft.progress.to_vec();
    progress[0].recent_active = false;
    raft.commit = Revision::new(1_000 + FAR_BEHIND + 1);
    raft.progress = progress.into();
    let amber = |name: &str| concern(v1::Health::Amber, name, "SQ6517");
    assert_eq!(health_issues(&history, &raft, Some(&view(&[])), false), [amber("master m2"), amber("master m3")]);

    let memberships = history.state.members().iter().map(|(id, it)| {
        (*id, squall_control::RaftMember { voter: it.membership.name.as_str() != "m3", ..it.membership.clone() })
    });
    let memberships = memberships.collect();
    history.state.members_changed(history.state.revision().next(), &memberships);
    let learner = leading(&[(1, Vote::Voter), (2, Vote::Voter), (3, Vote::Learner)]);
    assert_eq!(health_issues(&history, &learner, Some(&view(&[])), false), [amber("master m3")]);
}

#[test]
fn a_cluster_without_a_leader_is_red_and_advises_recovery() {
    let history = History::new(3);
    let mut raft = leading(&voters(3));
    (raft.role, raft.leader, raft.progress) = (Role::Follower, None, [].into());
    assert_eq!(health_issues(&history, &raft, None, true), [concern(v1::Health::Red, "cluster", "SQ6521")]);
    let local = local();
    let known = ClusterSnapshot {
        local: &local,
        state: &history.state,
        raft: &raft,
        view: None,
        stale: true,
        now: history.now,
    };
    assert!(known.concerns()[0].next_step.contains("squall masters recover"));
    raft.role = Role::Removed;
    assert_eq!(health_issues(&history, &raft, None, true), [concern(v1::Health::Red, "master m1", "SQ6527")]);
}

#[test]
fn an_unhealthy_worker_is_amber_and_one_that_left_only_while_it_has_slots() {
    let mut history = History::new(1);
    (1..=4).for_each(|number| history.registers(&format!("w{number}"), 1, "w:7500"));
    history.stores(blob(1), &[1]);
    history.submits("words", Some(blob(1)));
    history.assigns("words", &[slot("w3", 0)]);
    let seen = view(&[
        ("w1", WorkerStatus::Unreported),
        ("w2", WorkerStatus::Left),
        ("w3", WorkerStatus::Left),
        ("w4", WorkerStatus::Unreachable),
    ]);
    let amber = |name: &str| concern(v1::Health::Amber, name, "SQ6518");
    let silent = concern(v1::Health::Amber, "topology words", "SQ8029");
    assert_eq!(
        health_issues(&history, &leading(&voters(1)), Some(&seen), false),
        [amber("worker w3"), silent, amber("worker w4")]
    );
}

#[test]
fn a_missing_copy_is_amber_and_a_needed_package_without_copies_is_red() {
    let mut history = History::new(2);
    history.stores(blob(1), &[1]);
    history.stores(blob(2), &[]);
    history.stores(blob(3), &[]);
    history.submits("words", Some(blob(2)));
    let health_issues = health_issues(&history, &leading(&voters(2)), Some(&view(&[])), false);
    let lost = concern(v1::Health::Red, &format!("blob {}", blob(2).short()), "SQ6520");
    let two_masters = concern(v1::Health::Amber, "cluster", "SQ6517");
    assert_eq!(health_issues, [lost, two_masters, concern(v1::Health::Amber, "master m2", "SQ6520")]);
}

#[test]
fn a_plan_that_violates_a_rule_is_red() {
    let broken = View { violations: vec!["a rule".to_owned()], ..view(&[]) };
    let health_issues = health_issues(&History::new(1), &leading(&voters(1)), Some(&broken), false);
    assert_eq!(health_issues, [concern(v1::Health::Red, "cluster", "SQ6508")]);
}

#[test]
fn lost_state_is_reported_for_ten_minutes() {
    let mut history = History::new(1);
    history.registers("w1", 1, "w1:7500");
    history.submits("words", None);
    history.assigns("words", &[slot("w1", 0)]);
    let lost = || losses(&history.state, history.now, None);
    assert_eq!(lost(), []);
    let command = squall_control::leader::losses::of_slot(
        &history.state,
        &slot("w1", 0),
        &topology("words"),
        &SlotReports::default(),
    )
    .unwrap();
    history.done(command.clone());
    history.done(command);
    let shown = losses(&history.state, history.now, Some(&topology("words")));
    let [concern] = shown.as_slice() else { panic!("{shown:?}") };
    assert_eq!((concern.subject.as_str(), concern.code.as_str()), ("topology words", "SQ8013"));
    assert!(concern.cause.contains("2 times, most recently: count in slot w1/0"), "{}", concern.cause);
    assert_eq!(losses(&history.state, history.now, Some(&topology("others"))), []);
    history.now = history.now.plus(std::time::Duration::from_secs(601));
    assert_eq!(losses(&history.state, history.now, None), []);
}

#[test]
fn a_topology_does_not_inherit_the_issues_of_an_earlier_one_with_its_name() {
    let mut history = History::new(1);
    history.registers("w1", 1, "w1:7500");
    history.submits("words", None);
    history.assigns("words", &[slot("w1", 0)]);
    let lost = squall_control::leader::losses::of_slot(
        &history.state,
        &slot("w1", 0),
        &topology("words"),
        &SlotReports::default(),
    );
    history.done(lost.unwrap());
    history.upgrades("words", &[slot("w1", 1)]);
    history.steps("words", UpgradeStep::Undo(RollbackReason::Lost(slot("w1", 1))));
    let concerns = |history: &History| {
        let (state, now) = (&history.state, history.now);
        (losses(state, now, None).len(), undone(state, now, None, true).len())
    };
    assert_eq!(concerns(&history), (1, 1));
    history.done(Command::Kill { name: topology("words"), wait: Some(Duration::ZERO) });
    history.done(Command::FinishKill(topology("words")));
    history.submits("words", None);
    assert_eq!(concerns(&history), (0, 0));
}

#[test]
fn a_topology_that_waits_for_another_ones_slot_is_amber() {
    let mut history = History::new(1);
    history.submits("words", None);
    let blocked = vec![Blocked { topology: topology("words"), slot: slot("w1", 0), holder: topology("other") }];
    let view = View { blocked, ..View::default() };
    let issues = |name| topology_issues(&history.state, &view, history.now, Some(&topology(name)));
    let [issue] = &issues("words")[..] else { panic!("expected one issue") };
    assert_eq!(issue.health(), v1::Health::Amber);
    assert!(issue.cause.contains("topology other holds slot w1/0") && issue.next_step.contains("worker w1"));
    assert_eq!(issues("other"), []);
}
