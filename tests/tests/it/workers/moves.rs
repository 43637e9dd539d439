//! Tests that live migrations lose no acked message, whichever process is killed meanwhile.

use squall_tests::hold::{Hold, Point};
use squall_tests::until;
use squall_tests::whole::{SOON, Signal, SlotProcess, Started, Whole, kill, signal};

use squall_tests::books::Oracle;

/// Counts the migration events of one kind.
fn steps(cluster: &Whole, kind: &str) -> usize {
    events(cluster).matches(kind).count()
}

fn events(cluster: &Whole) -> String {
    cluster.text(&["events"])
}

/// Waits until the event has occurred `times` times, and returns all events so far.
async fn reaches(cluster: &Whole, kind: &str, times: usize) -> String {
    let reached = || async {
        let events = events(cluster);
        if events.matches(kind).count() >= times { Ok(events) } else { Err(events) }
    };
    until(kind, SOON, reached).await
}

fn rebalance(cluster: &Whole, sinks: u32) {
    let (sink, count) = (format!("sink={sinks}"), format!("count={sinks}"));
    let said = cluster.squall(&["rebalance", "oracle", "--parallelism", &sink, "--parallelism", &count]);
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
}

/// Stops the spouts, and checks that each message was counted once and that no loss was reported.
async fn has_kept_all(cluster: &Whole, oracle: &Oracle) {
    assert!(cluster.squall(&["deactivate", "oracle"]).status.success());
    oracle.is_counted().await;
    oracle.is_whole().await;
    assert_eq!(steps(cluster, "state-lost"), 0);
}

#[tokio::test]
async fn executors_are_split_and_joined_under_load_and_not_one_message_is_counted_wrong() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    for (turn, sinks) in (1..).zip([8, 4]) {
        rebalance(&cluster, sinks);
        reaches(&cluster, "move-finished", turn).await;
        oracle.makes_progress().await;
    }
    assert_eq!(steps(&cluster, "move-undone"), 0);
    assert_eq!(cluster.running("oracle").await, before, "no process was started anew");
    has_kept_all(&cluster, &oracle).await;
}

#[tokio::test]
async fn whatever_the_number_of_executors_no_keyed_state_is_lost() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let to = |verb: &[&str], component: &str, executors: u32| {
        let said = cluster.json(&[verb, &["oracle", "--parallelism", &format!("{component}={executors}")]].concat());
        said.unwrap_or_else(|said| panic!("{said}"))
    };
    let wait = &["rebalance", "--wait"];
    // There is a task for each executor. Tasks survive a move, and the next move can start immediately.
    for executors in [2, 4] {
        let said = to(wait, "pass", executors);
        assert_eq!((&said["version"], &said["unplaced"]), (&0.into(), &serde_json::json!([])), "{said}");
    }
    assert_eq!(cluster.running("oracle").await, before, "no process was started anew");
    let planned = to(&["plan", "rebalance"], "count", 10);
    let states = planned["states"].as_array().expect("they are listed");
    assert!(states.len() == 2 && states.iter().all(|it| it["text"] == ""), "{planned}");
    assert!(planned["moves"].as_array().into_iter().flatten().any(|it| it["component"] == "count"), "{planned}");
    // More executors than tasks needs a new version with more tasks, which takes over the state. The oracle's records
    // are per task, so the test resizes the last component.
    assert_eq!(to(wait, "count", 10)["version"], 2);
    assert_eq!(to(wait, "count", 5)["version"], 0);
    oracle.makes_progress().await;
    has_kept_all(&cluster, &oracle).await;
}

#[tokio::test]
async fn a_terminated_worker_hands_over_its_state_first() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    cluster.terminate("worker-1");
    reaches(&cluster, "worker-left", 1).await;
    let slots = cluster.running("oracle").await;
    assert!(slots.iter().all(|slot| slot.worker == "worker-2"), "{slots:?}");
    oracle.makes_progress().await;
    has_kept_all(&cluster, &oracle).await;
}

#[tokio::test]
async fn a_terminated_worker_hands_over_its_state_through_an_election() {
    let cluster = Whole::start(3, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;

    cluster.kill(&cluster.leader().await);
    cluster.terminate("worker-1");
    reaches(&cluster, "worker-left", 1).await;

    oracle.makes_progress().await;
    has_kept_all(&cluster, &oracle).await;
}

async fn logs(cluster: &Whole, text: &str) {
    let logged = || async {
        let log = std::fs::read_to_string(cluster.folder().join("log")).expect("the cluster has a log");
        if log.contains(text) { Ok(()) } else { Err("not logged") }
    };
    until(text, SOON, logged).await;
}

#[tokio::test]
async fn a_terminated_worker_keeps_its_state_until_the_masters_return() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;

    let master = cluster.leader().await;
    cluster.kill(&master);
    cluster.terminate("worker-1");
    logs(&cluster, "more to migrate the keyed state of oracle").await;

    let _master = cluster.start_all_again(&[master]);
    reaches(&cluster, "worker-left", 1).await;
    oracle.makes_progress().await;
    has_kept_all(&cluster, &oracle).await;
}

#[tokio::test]
async fn a_terminated_worker_keeps_its_state_until_another_has_room() {
    let cluster = Whole::start(1, 2);
    cluster.terminate("worker-2");
    reaches(&cluster, "worker-left", 1).await;

    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;

    let (mut worker, pid) = restart_first_worker(&cluster, "120s");
    reaches(&cluster, "worker-registered", 3).await;
    signal(pid, Signal::TERM);
    logs(&cluster, "no other worker has room; waiting").await;

    let _other = cluster.start_all_again(&["worker-2".to_owned()]);
    exits_with(&mut worker, 0).await;
    oracle.makes_progress().await;
    has_kept_all(&cluster, &oracle).await;
}

/// Replaces the daemon of `worker-1` with a child of the test, and returns the child and its pid.
fn restart_first_worker(cluster: &Whole, drain_timeout: &str) -> (Started, i32) {
    cluster.kill("worker-1");

    let mut command = cluster.restart_command("worker-1");
    let child = command.env("SQUALL_DRAIN_TIMEOUT", drain_timeout).spawn().expect("it starts");
    let pid = child.id().cast_signed();
    (Started::from(child), pid)
}

async fn exits_with(worker: &mut Started, code: i32) {
    let codes = until("the worker's exit", SOON, || std::future::ready(worker.exit_codes().ok_or("it runs"))).await;
    assert_eq!(codes, [code]);
}

#[tokio::test]
async fn a_worker_that_stops_with_unsaved_state_stops_its_slots_and_fails() {
    let cases = [("1s", Signal::TERM, None), ("1h", Signal::INT, None), ("1h", Signal::TERM, Some(Signal::TERM))];

    for (drain_timeout, first, second) in cases {
        let cluster = Whole::start(1, 1);
        let (mut worker, pid) = restart_first_worker(&cluster, drain_timeout);
        reaches(&cluster, "worker-registered", 2).await;

        let _oracle = Oracle::submit(&cluster);
        cluster.running("oracle").await;

        signal(pid, first);
        if let Some(second) = second {
            logs(&cluster, "send SIGTERM again").await;
            signal(pid, second);
        }

        exits_with(&mut worker, 1).await;
        assert!(cluster.processes_on("worker-1").is_empty());
        logs(&cluster, "error[SQ8013]: the worker stopped before it could migrate the keyed state of oracle").await;
        reaches(&cluster, "state-lost", 1).await;
    }
}

#[tokio::test]
async fn a_worker_that_is_terminated_before_it_reaches_a_master_keeps_the_state_of_adopted_slots() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;

    let master = cluster.leader().await;
    cluster.kill(&master);
    let (mut worker, pid) = restart_first_worker(&cluster, "120s");
    until("the worker listens", SOON, || tokio::net::TcpStream::connect(&cluster.member("worker-1").address)).await;

    signal(pid, Signal::TERM);
    logs(&cluster, "more to migrate the keyed state of oracle").await;

    let _master = cluster.start_all_again(&[master]);
    exits_with(&mut worker, 0).await;
    oracle.makes_progress().await;
    has_kept_all(&cluster, &oracle).await;
}

#[tokio::test]
async fn a_drained_worker_is_emptied_and_gets_work_again_on_request() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    let says = |line: &[&str]| {
        let said = cluster.squall(line);
        assert!(said.status.success(), "{line:?}: {}", String::from_utf8_lossy(&said.stderr));
    };
    says(&["drain", "worker-1"]);
    reaches(&cluster, "move-finished", 1).await;
    let slots = cluster.running("oracle").await;
    assert!(slots.iter().all(|slot| slot.worker == "worker-2"), "{slots:?}");
    says(&["undrain", "worker-1"]);
    says(&["rebalance", "oracle", "--evenly", "--wait"]);
    let slots = cluster.running("oracle").await;
    assert!(slots.iter().any(|slot| slot.worker == "worker-1"), "{slots:?}");
    oracle.makes_progress().await;
    // The spouts move too, without replaying any message.
    has_kept_all(&cluster, &oracle).await;
}

#[tokio::test]
async fn a_worker_that_comes_and_goes_gets_no_work_until_it_is_undrained() {
    let cluster = Whole::start(1, 2);
    let mut daemon = None;
    cluster.kill("worker-1");
    for comeback in 1..=3 {
        drop(daemon.take());
        daemon = Some(cluster.start_all_again(&["worker-1".to_owned()]));
        reaches(&cluster, "worker-registered", 2 + comeback).await;
    }
    reaches(&cluster, "worker-quarantined", 1).await;
    let _oracle = Oracle::submit(&cluster);
    let has_work = async || cluster.running("oracle").await.iter().any(|slot| slot.worker == "worker-1");
    assert!(!has_work().await);
    cluster.json(&["undrain", "worker-1"]).expect("it is known");
    cluster.json(&["rebalance", "oracle", "--evenly", "--wait"]).expect("it can be spread");
    assert!(has_work().await);
}

#[tokio::test]
async fn executors_can_be_split_before_their_death_is_detected() {
    let cluster = Whole::start(1, 3);
    let oracle = Oracle::submit(&cluster);
    let slots: Vec<_> = cluster.running("oracle").await.into_iter().collect();
    oracle.makes_progress().await;
    assert!(slots.iter().any(|slot| slot.worker == "worker-2"), "it has something to lose");
    cluster.kill_node("worker-2", &slots);
    rebalance(&cluster, 8);
    reaches(&cluster, "move-finished", 1).await;
    let slots = cluster.running("oracle").await;
    assert!(slots.iter().all(|slot| slot.worker != "worker-2"), "{slots:?}");
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

/// Starts a migration and holds it in the step that begins with the event `step`.
async fn hold_in(cluster: &Whole, oracle: &Oracle, step: &str, start: impl FnOnce()) -> Hold {
    let (point, next) =
        if step == "move-prepared" { (Point::Prepare, "move-switched") } else { (Point::Cleanup, "move-finished") };
    oracle.makes_progress().await;
    let hold = oracle.hold(point);
    start();
    hold.reached().await;
    let events = reaches(cluster, step, 1).await;
    assert!(!events.contains(next), "the step was not held: {events}");
    hold
}

/// The expected effect of a failure on keyed state.
enum KeyedState {
    Stays,
    MayBeLost,
}

/// Starts a rebalance, and kills the chosen victim between two steps of the migration. Restarted processes are stopped
/// when the test ends.
async fn survives<V, T>(
    masters: usize,
    step: &str,
    state: KeyedState,
    choose: impl FnOnce(&Whole) -> V,
    dies: impl AsyncFnOnce(&Whole, V) -> T,
) {
    let cluster = Whole::start(masters, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    let victim = choose(&cluster);
    let hold = hold_in(&cluster, &oracle, step, || rebalance(&cluster, 8)).await;
    let _again = dies(&cluster, victim).await;
    drop(hold);
    // Whether or not the first attempt is undone, the requested executors run in the end.
    reaches(&cluster, "move-finished", 1).await;
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    match state {
        KeyedState::Stays => has_kept_all(&cluster, &oracle).await,
        KeyedState::MayBeLost => _ = oracle.is_whole().await,
    }
}

fn a_slot(cluster: &Whole) -> i32 {
    let slots = cluster.slots("oracle").expect("masters say");
    slots.iter().find(|slot| slot.worker == "worker-1").expect("it has one").pid
}

async fn slot_dies(_: &Whole, slot: i32) {
    kill(slot);
}

#[tokio::test]
async fn a_slot_may_die_while_it_hands_over() {
    survives(1, "move-switched", KeyedState::MayBeLost, a_slot, slot_dies).await;
}

/// Drains a worker, and kills the new slot for its executors just after the given step of their migration.
async fn a_new_slot_dies(step: &str) {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit_in_one_slot(&cluster);
    let from = cluster.running("oracle").await.pop_first().expect("the topology has a slot").worker;
    let heir = if from == "worker-1" { "worker-2" } else { "worker-1" };
    let hold = hold_in(&cluster, &oracle, step, || assert!(cluster.squall(&["drain", &from]).status.success())).await;
    let started = || async { cluster.processes_on(heir).first().copied().ok_or("there is none") };
    let killed = until("the process that was started", SOON, started).await;
    kill(killed);
    drop(hold);
    reaches(&cluster, "move-finished", 1).await;
    let slots = cluster.running("oracle").await;
    assert!(slots.iter().all(|slot| slot.worker == heir && slot.pid != killed), "{slots:?}");
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

#[tokio::test]
async fn a_destination_slot_may_die_while_it_receives_state() {
    a_new_slot_dies("move-switched").await;
}

/// Kills a worker together with its slots, like a power cut.
async fn node_dies(cluster: &Whole, slots: Vec<SlotProcess>) {
    cluster.kill_node("worker-1", &slots);
}

fn all_slots(cluster: &Whole) -> Vec<SlotProcess> {
    let slots: Vec<_> = cluster.slots("oracle").expect("masters say").into_iter().collect();
    assert!(slots.iter().any(|slot| slot.worker == "worker-1"), "it has something to lose");
    slots
}

#[tokio::test]
async fn a_node_may_die_while_executors_hand_over() {
    survives(1, "move-switched", KeyedState::MayBeLost, all_slots, node_dies).await;
}

async fn it_dies(cluster: &Whole, name: String) {
    cluster.kill(&name);
}

#[tokio::test]
async fn the_leader_may_die_while_executors_hand_over() {
    survives(3, "move-switched", KeyedState::Stays, leader, it_dies).await;
}

#[tokio::test]
async fn all_masters_may_die_while_executors_hand_over_and_come_back() {
    survives(3, "move-switched", KeyedState::Stays, |_| (), async |cluster, ()| all_masters_die(cluster)).await;
}

#[tokio::test]
async fn a_workers_daemon_may_die_while_executors_hand_over_and_come_back() {
    survives(1, "move-switched", KeyedState::Stays, |_| (), a_daemon_dies).await;
}

fn all_masters_die(cluster: &Whole) -> Started {
    let masters: Vec<_> = cluster.members().iter().filter(|it| it.role == "master").map(|it| it.name.clone()).collect();
    masters.iter().for_each(|name| cluster.kill(name));
    cluster.start_all_again(&masters)
}

async fn a_daemon_dies(cluster: &Whole, (): ()) -> Started {
    cluster.kill("worker-1");
    cluster.start_all_again(&["worker-1".to_owned()])
}

/// Returns the leader's name.
fn leader(cluster: &Whole) -> String {
    let status = cluster.json(&["status"]).expect("masters say");
    status["leader"].as_str().expect("one leads").to_owned()
}

#[tokio::test]
async fn a_killed_topology_finishes_a_slow_cleanup() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let slots = cluster.running("oracle").await;
    let alive = || slots.iter().any(|slot| std::path::Path::new(&format!("/proc/{}", slot.pid)).exists());
    let hold = oracle.hold(Point::Cleanup);
    assert!(cluster.squall(&["kill", "oracle", "--after", "1s"]).status.success());
    hold.reached().await;
    // Longer than a worker waits for a slot that is not cleaning up.
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    assert!(alive(), "the slots were stopped during cleanup");
    drop(hold);
    until("the slots to exit", SOON, || async { if alive() { Err("still running") } else { Ok(()) } }).await;
}

/// Faults before the switch, when no state has moved yet.
mod soak {
    use super::*;

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_slot_may_die_while_a_move_is_prepared() {
        survives(1, "move-prepared", KeyedState::MayBeLost, a_slot, slot_dies).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_destination_slot_may_die_while_it_starts() {
        a_new_slot_dies("move-prepared").await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_node_may_die_while_a_move_is_prepared() {
        survives(1, "move-prepared", KeyedState::MayBeLost, all_slots, node_dies).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn the_leader_may_die_while_a_move_is_prepared() {
        survives(3, "move-prepared", KeyedState::Stays, leader, it_dies).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn all_masters_may_die_while_a_move_is_prepared_and_come_back() {
        let cluster = Whole::start(3, 2);
        let oracle = Oracle::submit(&cluster);
        cluster.running("oracle").await;
        oracle.makes_progress().await;
        let slots = cluster.slots("oracle").expect("masters answer");
        let hold = hold_in(&cluster, &oracle, "move-prepared", || rebalance(&cluster, 8)).await;
        let _again = all_masters_die(&cluster);
        drop(hold);
        reaches(&cluster, "move-finished", 1).await;
        assert_eq!(cluster.running("oracle").await, slots, "no process was started anew");
        oracle.makes_progress().await;
        has_kept_all(&cluster, &oracle).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_workers_daemon_may_die_while_a_move_is_prepared_and_come_back() {
        survives(1, "move-prepared", KeyedState::Stays, |_| (), a_daemon_dies).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_migration_waits_for_a_slow_prepare_and_status_names_the_component() {
        let cluster = Whole::start(1, 2);
        let oracle = Oracle::submit(&cluster);
        cluster.running("oracle").await;
        let hold = hold_in(&cluster, &oracle, "move-prepared", || rebalance(&cluster, 8)).await;
        // The leader's own limit on the step is 30 s, and started before the hold was reached.
        tokio::time::sleep(std::time::Duration::from_secs(32)).await;
        let status = cluster.text(&["status"]);
        assert!(status.contains("component sink is still preparing") && !status.contains("SQ8021"), "{status}");
        drop(hold);
        reaches(&cluster, "move-finished", 1).await;
        assert_eq!(steps(&cluster, "move-undone"), 0);
        oracle.makes_progress().await;
    }
}
