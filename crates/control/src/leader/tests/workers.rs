//! Scenarios in which workers report something other than running slots.

use std::time::Duration;

use squall_types::cluster::Platform;

use super::Cluster;
use super::history::{running, slot, topology, worker};
use crate::leader::planning::{PlanError, place_standby};
use crate::leader::{Context, Event, SlotReport, SlotState, Workers, platforms};
use crate::plan::WorkerStatus;
use crate::{Command, Options, Submit, Target, Upgrade};

fn context(cluster: &Cluster) -> Context<'_> {
    Context { state: &cluster.history.state, now: cluster.now, cluster_time: cluster.history.now }
}

fn workers(cluster: &Cluster) -> Workers {
    cluster.leader.workers(context(cluster))
}

fn heartbeat(name: &str, slots: Vec<SlotReport>, leaving: bool) -> Event {
    Event::Heartbeat { worker: worker(name), slots, witnessed: Vec::new(), leaving }
}

#[test]
fn a_leaving_worker_is_drained_without_a_command() {
    let mut cluster = Cluster::running(&["w1"]);
    cluster.join("w2", 4, &[]);
    cluster.handle(vec![heartbeat("w1", vec![running(0, "words")], true)]);
    assert_eq!(workers(&cluster)[&worker("w1")].status, WorkerStatus::Draining);
    assert_eq!(cluster.leader.liveness(context(&cluster))[&worker("w1")].status, WorkerStatus::Open);
    let migration = cluster.history.state.migration(&topology("words")).unwrap();
    assert!(migration.other.places.values().all(|it| it.worker == worker("w2")));
}

#[test]
fn a_worker_that_cannot_be_drained_is_settled() {
    let mut cluster = Cluster::running(&["w1"]);
    assert!(!cluster.status.is_settled(&cluster.history.state, &worker("w1")));
    cluster.history.done(Command::Drain(worker("w1")));
    cluster.run_for(1);
    assert_eq!(cluster.status.stuck.len(), 2);
    assert!(cluster.status.is_settled(&cluster.history.state, &worker("w1")));
}

#[test]
fn a_worker_is_not_settled_while_another_may_still_report_to_a_new_leader() {
    let mut cluster = Cluster::running(&["w1"]);
    cluster.join("w2", 4, &[]);
    cluster.workers.remove(&worker("w2"));
    cluster.history.done(Command::Drain(worker("w1")));

    cluster.elect();
    assert_eq!(cluster.status.stuck.len(), 2);
    assert!(!cluster.status.is_settled(&cluster.history.state, &worker("w1")));

    cluster.run_for(10);
    assert!(cluster.status.is_settled(&cluster.history.state, &worker("w1")));
}

#[test]
fn a_worker_that_leaves_with_its_executors_loses_their_state_at_once() {
    let mut cluster = Cluster::running(&["w1"]);
    cluster.join("w2", 4, &[]);
    cluster.workers.remove(&worker("w1"));
    cluster.handle(vec![Event::Left(worker("w1")), Event::Disconnected(worker("w1"))]);
    assert_eq!(workers(&cluster)[&worker("w1")].status, WorkerStatus::Left);
    assert_eq!((cluster.slots("words"), cluster.losses()), ([slot("w2", 0)].into(), 1));
}

#[test]
fn a_slot_that_an_earlier_epoch_occupies_gets_no_executors() {
    let mut cluster = Cluster::new(&["w1"]);
    let kept = SlotReport { state: SlotState::Kept, ..running(0, "earlier") };
    cluster.handle(vec![heartbeat("w1", vec![kept], false)]);
    assert_eq!(workers(&cluster)[&worker("w1")].kept, [0].into());
    cluster.history.submits("words", None);
    cluster.handle(Vec::new());
    assert_eq!(cluster.slots("words"), [slot("w1", 1)].into());
}

#[test]
fn the_last_worker_keeps_its_executors_because_no_other_can_confirm_its_death() {
    let mut cluster = Cluster::running(&["w1"]);
    cluster.workers.clear();
    cluster.run_for(10);
    assert_eq!(workers(&cluster)[&worker("w1")].status, WorkerStatus::Unreachable);
    assert_eq!((cluster.slots("words"), cluster.losses()), ([slot("w1", 0)].into(), 0));
    cluster.join("w2", 4, &[]);
    cluster.run_for(10);
    assert_eq!((cluster.slots("words"), cluster.losses()), ([slot("w2", 0)].into(), 1));
}

#[test]
fn a_stall_of_the_host_is_counted_and_is_not_a_workers_silence() {
    let mut cluster = Cluster::running(&["w1", "w2"]);
    let slots = cluster.slots("words");
    assert_eq!(cluster.leader.stalls(), 0);
    cluster.now += Duration::from_secs(60);
    cluster.handle(vec![Event::Tick]);
    assert_eq!(cluster.leader.stalls(), 1);
    assert!(workers(&cluster).values().all(|it| it.status == WorkerStatus::Open));
    assert_eq!(cluster.slots("words"), slots);
}

#[test]
fn a_disconnected_worker_is_sent_nothing_and_gets_its_whole_state_when_it_returns() {
    let mut cluster = Cluster::running(&["w1"]);
    let is_active = |cluster: &Cluster| cluster.workers[&worker("w1")].desired.as_ref().unwrap().slots[0].active;
    cluster.handle(vec![Event::Disconnected(worker("w1"))]);
    cluster.history.done(Command::Deactivate(topology("words")));
    cluster.run_for(1);
    assert!(is_active(&cluster));
    let event = cluster.connect(worker("w1"));
    cluster.handle(vec![event]);
    assert!(!is_active(&cluster));
}

#[test]
fn a_worker_runs_its_own_platform_and_those_that_it_is_tagged_with() {
    let [x86, arm] = ["linux-x86_64", "linux-aarch64"].map(|name| name.parse::<Platform>().unwrap());
    let (host, emulated) = (platforms::host_tag(&x86), arm.tag());
    assert_eq!(platforms::host_of(host.as_str()), Some(x86.clone()));
    assert_eq!(platforms::host_of("gpu"), None);
    let runs = |tags: &[&str], program| platforms::runs(tags.iter().copied(), program);
    assert!(runs(&[host.as_str()], &x86));
    assert!(!runs(&[host.as_str()], &arm));
    assert!(runs(&[host.as_str(), &emulated], &arm));
    assert!(runs(&["gpu"], &arm), "an earlier release reports no platform");
}

#[test]
fn a_new_version_is_placed_in_slots_of_its_own() {
    let mut cluster = Cluster::running(&["w1"]);
    let submit = Submit {
        name: topology("words"),
        description: cluster.topology("words").current().description.clone(),
        package: None,
        config: [].into(),
        options: Options::default(),
        inactive: false,
        update: true,
    };
    let to = Target::Submitted(submit);
    let mut upgrade = Upgrade { name: topology("words"), to, assignment: None, standby_period: Duration::ZERO };
    let place =
        |upgrade: &Upgrade| place_standby(&cluster.history.state, &workers(&cluster), upgrade, cluster.history.now);
    let unknown = Upgrade { name: topology("other"), ..upgrade.clone() };
    assert!(matches!(place(&unknown), Err(PlanError::Refused(_))));
    let assignment = place(&upgrade).unwrap().assignment;
    assert!(assignment.unplaced.is_empty() && assignment.places.values().all(|it| *it == slot("w1", 1)));
    upgrade.assignment = Some(assignment);
    cluster.history.done(Command::Upgrade(Box::new(upgrade)));
    cluster.run_for(2);
    assert_eq!((cluster.slots("words"), cluster.losses()), ([slot("w1", 1)].into(), 0));
}
