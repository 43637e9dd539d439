//! Tests that a topology continues, and loses no acked message, whichever process is killed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use squall_tests::until;
use squall_tests::whole::{SOON, SlotProcess, Whole, kill};
use squall_types::Timestamp;

use squall_tests::books::Oracle;

fn on<'a>(slots: impl IntoIterator<Item = &'a SlotProcess>, worker: &str) -> SlotProcess {
    slots.into_iter().find(|slot| slot.worker == worker).expect("the worker has a slot").clone()
}

#[tokio::test]
async fn a_slot_that_is_killed_comes_back_in_its_place() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let victim = on(&before, "worker-1");
    kill(victim.pid);
    let after = cluster
        .slots_that("another life of the slot", "oracle", |slots| {
            slots.iter().all(|slot| slot.state == "running") && on(slots, "worker-1").incarnation > victim.incarnation
        })
        .await;
    assert_eq!(on(&after, "worker-2"), on(&before, "worker-2"), "the other slot is not touched");
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

#[tokio::test]
async fn slots_outlive_their_daemon_and_the_next_one_takes_them_over() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    cluster.kill("worker-1");
    oracle.goes_on(1_000).await;
    let mut again = cluster.start_again("worker-1");
    let taken = |slots: &BTreeSet<SlotProcess>| *slots == before;
    cluster.slots_that("the same processes", "oracle", taken).await;
    oracle.goes_on(1_000).await;
    oracle.is_whole().await;
    again.kill().expect("it runs");
    again.wait().expect("it has ended");
}

#[tokio::test]
async fn the_work_of_a_node_that_dies_moves_to_another() {
    let cluster = Whole::start(3, 3);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let slots: Vec<_> = before.iter().cloned().collect();
    cluster.kill_node("worker-2", &slots);
    cluster
        .slots_that("no slot on the dead node", "oracle", |slots| {
            slots.iter().all(|slot| slot.state == "running" && slot.worker != "worker-2")
        })
        .await;
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

/// Starts a cluster with the oracle. The returned list of masters has the leader first.
async fn with_a_leader() -> (Whole, Oracle, Vec<String>) {
    let cluster = Whole::start(3, 3);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    let leader = cluster.leader().await;
    let masters = cluster.members().iter().filter(|it| it.role == "master").map(|it| it.name.clone());
    let (mut first, others): (Vec<_>, Vec<_>) = masters.partition(|name| *name == leader);
    first.extend(others);
    (cluster, oracle, first)
}

#[tokio::test]
async fn a_paused_topology_stays_paused_through_failures() {
    let (cluster, oracle, masters) = with_a_leader().await;
    let says = |verb| assert!(cluster.squall(&[verb, "oracle"]).status.success());
    says("deactivate");
    oracle.is_counted().await;
    let paused = oracle.seen_by_length();
    kill_both(&cluster, &masters[0], "worker-2");
    let elsewhere =
        |slots: &BTreeSet<SlotProcess>| slots.iter().all(|slot| slot.state == "running" && slot.worker != "worker-2");
    let slots = cluster.slots_that("its work on others", "oracle", elsewhere).await;
    let victim = on(&slots, "worker-1");
    kill(victim.pid);
    let anew =
        |slots: &BTreeSet<SlotProcess>| elsewhere(slots) && on(slots, "worker-1").incarnation > victim.incarnation;
    cluster.slots_that("another life of the slot", "oracle", anew).await;
    assert_eq!(oracle.seen_by_length(), paused, "nothing is emitted");
    says("activate");
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

/// Kills a master and a worker with its slots, as if they shared a node.
fn kill_both(cluster: &Whole, master: &str, worker: &str) {
    let slots: Vec<_> = cluster.slots("oracle").expect("masters answer").into_iter().collect();
    assert!(slots.iter().any(|slot| slot.worker == worker), "{worker} has something to lose");
    cluster.kill(master);
    cluster.kill_node(worker, &slots);
}

async fn is_made_good(cluster: &Whole, lost: &str) {
    let elsewhere =
        |slots: &BTreeSet<SlotProcess>| slots.iter().all(|slot| slot.state == "running" && slot.worker != lost);
    cluster.slots_that("no slot on the dead node", "oracle", elsewhere).await;
}

#[tokio::test]
async fn slots_outlive_a_daemon_that_dies_with_the_leader() {
    let (cluster, oracle, masters) = with_a_leader().await;
    let before = cluster.running("oracle").await;
    let worker = on(&before, "worker-2").worker;

    cluster.kill(&masters[0]);
    cluster.kill(&worker);
    super::guard::is(&cluster, &worker, "cut-off").await;
    oracle.makes_progress().await;

    let _daemon = cluster.start_all_again(&[worker]);
    cluster.slots_that("the same processes", "oracle", |slots| *slots == before).await;
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

#[tokio::test]
async fn the_cluster_recovers_when_the_leaders_node_dies() {
    let (cluster, oracle, masters) = with_a_leader().await;
    kill_both(&cluster, &masters[0], "worker-2");
    let died = Instant::now();
    is_made_good(&cluster, "worker-2").await;
    println!("made good after {:?}", died.elapsed());
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

/// Returns the time of a worker's `worker-dead` event, and the silence that the event reports.
async fn recorded_death(cluster: &Whole, worker: &str) -> (Timestamp, Duration) {
    let about = format!("worker {worker}");
    let recorded = || async {
        let events = cluster.squall(&["events", "--about", &about]);
        let lines = String::from_utf8_lossy(&events.stdout).into_owned();
        let dead = lines.lines().find(|line| line.contains("worker-dead")).ok_or_else(|| lines.clone())?;
        let millis = dead.split(" or slots for ").nth(1).and_then(|rest| rest.split(" ms").next());
        let silent = millis.and_then(|millis| millis.parse().ok()).map(Duration::from_millis);
        let event: serde_json::Value = serde_json::from_str(dead).map_err(|error| error.to_string())?;
        let at = event["at"].as_str().and_then(|at| at.parse().ok());
        at.zip(silent).ok_or_else(|| dead.to_owned())
    };
    until("a worker's death on record", SOON, recorded).await
}

#[tokio::test]
async fn silence_from_before_the_election_counts_where_live_workers_have_witnessed_it() {
    /// The time for which no leader can be elected. The wait is fixed because its length is under test.
    const OUTAGE: Duration = Duration::from_secs(3);
    let (cluster, oracle, masters) = with_a_leader().await;
    kill_both(&cluster, &masters[0], "worker-2");
    cluster.pause(&masters[1]);
    tokio::time::sleep(OUTAGE).await;
    let nobody_led_before = Timestamp::from_millis(squall_tests::cluster::now().get().cast_signed());
    cluster.resume(&masters[1]);
    let (died, silent) = recorded_death(&cluster, "worker-2").await;
    let led_for_at_most = died.since(nobody_led_before);
    assert!(silent > led_for_at_most, "{silent:?} of silence, and the leader has led for at most {led_for_at_most:?}");
    is_made_good(&cluster, "worker-2").await;
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

#[tokio::test]
async fn without_masters_slots_run_on_and_a_killed_one_comes_back() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    cluster.kill("master-1");
    oracle.goes_on(1_000).await;
    kill(on(&before, "worker-1").pid);
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

#[tokio::test]
async fn a_worker_that_comes_and_goes_is_given_new_work_last() {
    let cluster = Whole::start(1, 2);
    let incarnation = || async {
        let workers = cluster.json(&["workers"])?;
        let found = workers["workers"].as_array().into_iter().flatten().find(|it| it["name"] == "worker-1").cloned();
        found.filter(|it| it["state"] == "alive").ok_or_else(|| workers.to_string())
    };
    let mut seen = until("the worker", SOON, incarnation).await;
    cluster.kill("worker-1");
    let mut again = cluster.start_all_again(&["worker-1".to_owned()]);
    for comeback in 1..=3 {
        let newer = || async {
            let now = incarnation().await?;
            if now["incarnation"].as_u64() > seen["incarnation"].as_u64() { Ok(now) } else { Err(now.to_string()) }
        };
        seen = until("the worker's next life", SOON, newer).await;
        if comeback < 3 {
            drop(again);
            again = cluster.start_all_again(&["worker-1".to_owned()]);
        }
    }
    let trusted_less = || async {
        let now = incarnation().await?;
        if now["quarantined_until"].is_string() { Ok(()) } else { Err(now.to_string()) }
    };
    until("a quarantine", SOON, trusted_less).await;
    Oracle::submit(&cluster);
    let slots = cluster.running("oracle").await;
    assert!(slots.iter().all(|slot| slot.worker == "worker-2"), "{slots:?}");
}

#[tokio::test]
async fn a_resubmitted_topology_does_not_inherit_earlier_losses() {
    let cluster = Whole::start(1, 2);
    let lost = || cluster.text(&["events"]).matches("state-lost").count();
    let oracle = Oracle::submit(&cluster);
    let before: Vec<_> = cluster.running("oracle").await.into_iter().collect();
    oracle.makes_progress().await;
    cluster.kill_node("worker-1", &before);
    is_made_good(&cluster, "worker-1").await;
    let _again = cluster.start_all_again(&["worker-1".to_owned()]);
    oracle.makes_progress().await;
    assert!(cluster.squall(&["kill", "oracle", "--after", "1h", "--wait"]).status.success());
    let known = lost();
    assert!(known > 0, "a process with counts was killed");
    let submitted = oracle.version(&cluster, &[]);
    assert!(submitted.status.success(), "{submitted:?}");
    let slots = cluster.running("oracle").await;
    assert!(slots.iter().any(|slot| slot.worker == "worker-1"), "the place of the one before");
    oracle.makes_progress().await;
    assert_eq!(lost(), known);
}
