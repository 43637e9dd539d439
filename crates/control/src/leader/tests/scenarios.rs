//! Scenarios that involve several parts of the leader.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_types::cluster::WorkerIncarnation;

use super::Cluster;
use super::history::{blob, slot, topology, worker};
use crate::leader::{Event, Job, Verdict};
use crate::{Advance, Command, EventKind, Line, Stage, UNUSED_BLOB_RETENTION};

#[test]
fn a_submitted_topology_is_placed_and_its_slots_learn_each_others_addresses() {
    let cluster = Cluster::running(&["w1", "w2"]);
    assert!(cluster.topology("words").is_assignment_current());
    for place in cluster.slots("words") {
        let desired = cluster.workers[&place.worker].desired.as_ref().unwrap();
        let peers = &desired.slots[0].peers;
        assert_eq!(peers.len(), cluster.slots("words").len());
        assert!(peers.iter().all(|it| it.incarnation > 0 && it.address.starts_with(it.slot.worker.as_str())));
    }
}

#[test]
fn a_steady_cluster_plans_and_proposes_nothing() {
    let mut cluster = Cluster::running(&["w1", "w2"]);
    let before = (cluster.plans, cluster.history.state.revision());
    cluster.run_for(20);
    assert_eq!((cluster.plans, cluster.history.state.revision()), before);
}

#[test]
fn an_activation_starts_no_plan_for_a_topology_that_is_placed() {
    let mut cluster = Cluster::running(&["w1", "w2"]);
    let plans = cluster.plans;

    cluster.history.done(Command::Deactivate(topology("words")));
    cluster.run_for(1);
    cluster.history.done(Command::Activate(topology("words")));
    cluster.run_for(1);

    assert_eq!(cluster.plans, plans);
}

#[test]
fn an_empty_cluster_needs_no_timer_until_a_package_expires() {
    let mut cluster = Cluster::new(&[]);
    cluster.run_for(1);
    assert_eq!((cluster.leader.deadline(), cluster.leader.needs_ticks(&cluster.history.state)), (None, false));
    cluster.history.stores(blob(1), &[1]);
    cluster.run_for(1);
    assert!(cluster.leader.deadline() >= Some(UNUSED_BLOB_RETENTION));
    cluster.run_for(UNUSED_BLOB_RETENTION.as_secs());
    assert_eq!((cluster.history.state.blobs().len(), cluster.leader.deadline()), (0, None));
}

#[test]
fn a_dead_workers_executors_fail_over_and_the_loss_is_recorded_once() {
    let mut cluster = Cluster::running(&["w1", "w2", "w3"]);
    let dead = cluster.bolt_slot().worker;
    cluster.workers.remove(&dead);
    cluster.run_for(2);
    assert_eq!(cluster.bolt_slot().worker, dead, "the timeout has not passed");
    cluster.run_for(3);
    assert!(cluster.slots("words").iter().all(|it| it.worker != dead));
    assert_eq!((cluster.topology("words").slots().count(), cluster.losses()), (2, 1));
}

#[test]
fn slots_keep_their_executors_if_their_daemon_dies_with_the_leader() {
    let mut cluster = Cluster::running(&["w1", "w2"]);
    let slots = cluster.slots("words");

    cluster.kill_daemon(&cluster.bolt_slot().worker);
    cluster.elect();
    cluster.run_for(20);
    assert_eq!((cluster.slots("words"), cluster.losses()), (slots.clone(), 0));

    cluster.orphans.clear();
    cluster.run_for(5);
    assert_ne!(cluster.slots("words"), slots);
    assert_eq!(cluster.losses(), 1);
}

#[test]
fn the_loss_of_one_slot_is_recorded_while_its_daemon_is_down() {
    for has_election in [false, true] {
        let mut cluster = Cluster::running(&["w1"]);
        cluster.history.submits("other", None);
        cluster.run_for(1);
        cluster.join("w2", 4, &[]);
        let lost = cluster.bolt_slot();
        let others = cluster.slots("other");

        cluster.kill_daemon(&worker("w1"));
        assert!(cluster.orphans.remove(&format!("w1:{}", lost.number)));
        if has_election {
            cluster.elect();
        }
        cluster.run_for(20);

        assert_eq!(cluster.bolt_slot().worker, worker("w2"));
        assert_eq!(cluster.slots("other"), others);
        assert_eq!(cluster.losses(), 1);
    }
}

#[test]
fn a_slots_address_is_recorded_once() {
    let mut cluster = Cluster::running(&["w1"]);
    let slot = cluster.bolt_slot();
    let revision = cluster.history.state.revision();

    cluster.elect();
    cluster.run_for(5);

    assert_eq!(cluster.history.state.slot_address(&slot).unwrap().address.as_str(), format!("w1:{}", slot.number));
    assert_eq!(cluster.history.state.revision(), revision);
}

#[test]
fn a_process_that_restarts_between_two_terms_is_recorded_as_a_loss() {
    let mut cluster = Cluster::running(&["w1"]);
    cluster.elect();
    cluster.run_for(1);
    assert_eq!(cluster.losses(), 0);
    cluster.workers.get_mut(&worker("w1")).unwrap().slots.clear();
    cluster.elect();
    cluster.run_for(1);
    assert_eq!(cluster.losses(), 1);
}

#[test]
fn a_drain_migrates_executors_even_if_the_leader_changes() {
    for changes_leader in [false, true] {
        let mut cluster = Cluster::running(&["w1", "w2"]);
        let (drained, assignments) = (cluster.bolt_slot().worker, cluster.assignments());
        cluster.history.done(Command::Drain(drained.clone()));
        cluster.handle(Vec::new());
        assert!(cluster.history.state.migration(&topology("words")).is_some());
        assert!(!cluster.status.is_settled(&cluster.history.state, &drained));
        if changes_leader {
            cluster.elect();
        }
        cluster.run_for(2);
        assert_eq!(cluster.history.state.slots_on(&drained).count(), 0);
        assert!(cluster.status.is_settled(&cluster.history.state, &drained));
        assert_eq!((cluster.assignments(), cluster.losses()), (assignments, 0));
    }
}

#[test]
fn a_migration_that_is_not_prepared_is_undone_and_retried_after_a_pause() {
    let mut cluster = Cluster::running(&["w1"]);
    cluster.join("w2", 4, &[]);
    cluster.workers.get_mut(&worker("w2")).unwrap().is_frozen = true;
    cluster.history.done(Command::Drain(worker("w1")));
    cluster.run_for(31);
    let is_undone = |event: &EventKind| matches!(event, EventKind::TopologyMoving { to: Some(Advance::Undo), .. });
    assert_eq!((cluster.count_events(is_undone), cluster.history.state.migrations().count()), (1, 0));
    cluster.workers.get_mut(&worker("w2")).unwrap().is_frozen = false;
    cluster.run_for(2);
    assert_eq!(cluster.slots("words"), [slot("w2", 0)].into());
}

#[test]
fn a_job_proposes_nothing_while_its_last_proposal_is_in_flight() {
    let mut cluster = Cluster::running(&["w1"]);
    cluster.join("w2", 4, &[]);
    cluster.history.done(Command::Drain(worker("w1")));
    cluster.handle(Vec::new());
    cluster.held = Some(Vec::new());
    cluster.history.submits("other", None);
    cluster.run_for(2);
    let held = cluster.held.take().unwrap();
    assert_eq!(held.iter().map(|it| it.job).collect::<Vec<_>>(), [Job::Plan, Job::Migrate]);
    cluster.handle(held.into_iter().map(|it| Event::Proposed { job: it.job, succeeded: false }).collect());
    cluster.run_for(2);
    assert_eq!(cluster.slots("words"), [slot("w2", 0)].into(), "failed proposals are made again");
    assert!(cluster.topology("other").is_assignment_current());
}

#[test]
fn a_request_for_a_plan_is_handled_only_by_a_plan_that_starts_after_it() {
    let mut cluster = Cluster::running(&["w1"]);
    cluster.handle(vec![Event::PlanRequested(1)]);
    assert_eq!(cluster.status.handled, 1, "nothing needs a plan");
    cluster.held = Some(Vec::new());
    cluster.history.submits("second", None);
    cluster.handle(vec![Event::PlanRequested(2)]);
    cluster.history.submits("third", None);
    cluster.handle(vec![Event::PlanRequested(3)]);
    for handled in 1..=2 {
        assert_eq!(cluster.status.handled, handled);
        let proposal = cluster.held.as_mut().unwrap().remove(0);
        let event = cluster.commit(proposal);
        cluster.handle(vec![event]);
    }
    assert_eq!(cluster.status.handled, 3);
    assert!(cluster.topology("third").is_assignment_current());
}

/// Runs `a` on w1 and `b` on w2, and then swaps the workers' tags, so that each topology needs the other's worker.
fn swapped_tags(slots: u16) -> Cluster {
    let mut cluster = Cluster::new(&[]);
    for (name, host) in [("a", "w1"), ("b", "w2")] {
        cluster.join(host, slots, &[name]);
        cluster.history.submits_edited(name, None, &["counts"], |it| {
            (0..2).for_each(|index| it["components"][index]["tags"] = serde_json::json!([name]));
        });
    }
    cluster.run_for(1);
    for (host, tag) in [("w1", "b"), ("w2", "a")] {
        let mut registration = cluster.history.state.workers()[&worker(host)].registration.clone();
        registration.incarnation = WorkerIncarnation::new(registration.incarnation.get() + 1);
        registration.tags = [Line::lossy(tag)].into();
        cluster.history.done(Command::RegisterWorker { name: worker(host), registration });
    }
    cluster.run_for(2);
    cluster
}

#[test]
fn topologies_that_need_each_others_slots_migrate_through_free_ones() {
    let cluster = swapped_tags(2);
    assert_eq!([cluster.slots("a"), cluster.slots("b")], [slot("w2", 1), slot("w1", 1)].map(|it| BTreeSet::from([it])));
    assert_eq!((cluster.assignments(), cluster.losses(), cluster.status.blocked.len()), (2, 0, 0));
}

#[test]
fn topologies_that_need_each_others_slots_keep_running_until_one_is_added() {
    let mut cluster = swapped_tags(1);
    assert_eq!([cluster.slots("a"), cluster.slots("b")], [slot("w1", 0), slot("w2", 0)].map(|it| BTreeSet::from([it])));
    let blocked: Vec<_> = cluster.status.blocked.iter().map(|it| (it.topology.as_str(), it.holder.as_str())).collect();
    assert_eq!(blocked, [("a", "b"), ("b", "a")]);
    cluster.join("w2", 2, &["a"]);
    cluster.run_for(2);
    assert_eq!([cluster.slots("a"), cluster.slots("b")], [slot("w2", 1), slot("w1", 0)].map(|it| BTreeSet::from([it])));
    assert_eq!((cluster.assignments(), cluster.losses(), cluster.status.blocked.len()), (2, 0, 0));
}

#[test]
fn an_upgrade_finishes_after_its_standby_period_unless_the_new_version_is_worse() {
    for (verdict, version) in [(Verdict::Passed, 2), (Verdict::Worse("it fails".to_owned()), 1)] {
        let mut cluster = Cluster::running(&["w1"]);
        cluster.history.upgrades("words", &[slot("w1", 3)]);
        cluster.run_for(2);
        assert_eq!(cluster.history.state.standby(&topology("words")).unwrap().stage(), Stage::Wait);
        cluster.assessment.verdict = verdict;
        cluster.run_for(60);
        assert!(cluster.history.state.standby(&topology("words")).is_none());
        assert_eq!(cluster.topology("words").current().version.get(), version);
    }
}

#[test]
fn a_killed_topology_is_removed_as_soon_as_its_slots_are_idle() {
    let mut cluster = Cluster::running(&["w1", "w2"]);
    cluster.history.done(Command::Kill { name: topology("words"), wait: Some(Duration::from_secs(30)) });
    cluster.run_for(1);
    assert!(cluster.history.state.topologies().is_empty());
    assert!(cluster.workers.values().all(|it| it.slots.is_empty()));
}

#[test]
fn a_killed_topology_outlasts_its_wait_while_it_may_have_uncommitted_output() {
    let mut cluster = Cluster::new(&["w1"]);
    cluster.history.submits_with_checkpoints("words");
    cluster.run_for(1);
    cluster.assessment.may_have_uncommitted_output = true;
    cluster.workers.values_mut().for_each(|it| it.is_frozen = true);
    cluster.history.done(Command::Kill { name: topology("words"), wait: Some(Duration::from_secs(2)) });
    cluster.run_for(10);
    assert_eq!(cluster.history.state.topologies().len(), 1);
    cluster.assessment.may_have_uncommitted_output = false;
    cluster.run_for(1);
    assert!(cluster.history.state.topologies().is_empty());
}

#[test]
fn a_topology_whose_input_has_ended_is_finished_once_its_results_are_saved() {
    let mut cluster = Cluster::running(&["w1"]);
    (cluster.has_input_ended, cluster.assessment.has_problem, cluster.results) = (true, true, None);
    cluster.run_for(10);
    assert_eq!(cluster.collections, 0, "a component has a problem");
    cluster.assessment.has_problem = false;
    cluster.run_for(2);
    assert_eq!(cluster.collections, 0, "the slots linger");
    cluster.run_for(25);
    assert_eq!((cluster.collections, cluster.topology("words").is_finished()), (1, false));
    cluster.results = Some(vec![("result".to_owned(), vec![7])]);
    cluster.run_for(10);
    assert_eq!((cluster.collections, cluster.topology("words").is_finished()), (2, true));
    assert_eq!(*cluster.history.state.topology_cell(&topology("words"), "result").unwrap().value, [7]);
    assert!(cluster.workers[&worker("w1")].slots.is_empty());
}

#[test]
fn a_worker_that_is_removed_from_the_cluster_is_forgotten() {
    let mut cluster = Cluster::new(&["w1"]);
    cluster.workers.clear();
    cluster.history.done(Command::ForgetWorker(worker("w1")));
    cluster.run_for(1);
    assert_eq!(cluster.forgotten, [worker("w1")]);
    assert!(!cluster.leader.needs_ticks(&cluster.history.state));
}
