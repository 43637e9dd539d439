//! Tests that blue-green upgrades keep all acked messages and keyed state, whether they succeed or fail.

use std::collections::BTreeSet;
use std::process::Output;

use squall_tests::books::Oracle;
use squall_tests::hold::Point;
use squall_tests::program;
use squall_tests::until;
use squall_tests::whole::{SOON, SlotProcess, Whole, kill};

/// The events of a cluster, as text.
fn events(cluster: &Whole) -> String {
    cluster.text(&["events"])
}

async fn happens(cluster: &Whole, kind: &str, times: usize) {
    until(kind, SOON, || async {
        let said = events(cluster);
        if said.matches(kind).count() >= times { Ok(()) } else { Err(said) }
    })
    .await;
}

fn version(cluster: &Whole) -> u64 {
    let described = cluster.json(&["describe", "oracle"]).expect("masters say");
    described["summary"]["version"].as_u64().expect("it has one")
}

fn taken(said: &Output) {
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
}

/// Stops the spouts, and checks that each message was counted exactly once across both versions.
async fn is_counted(cluster: &Whole, oracle: &Oracle) {
    taken(&cluster.squall(&["deactivate", "oracle"]));
    oracle.is_counted().await;
    oracle.is_whole().await;
}

/// Returns the leader's name.
fn leader(cluster: &Whole) -> String {
    let status = cluster.json(&["status"]).expect("masters say");
    status["leader"].as_str().expect("one leads").to_owned()
}

/// Submits a faulty version, and checks that the old version continues unaffected.
async fn doesnt_make_it(flaw: &str, why: &str) {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let said = oracle.version(&cluster, &["--update", "--wait", "--set", flaw]);
    assert!(!said.status.success());
    let said = String::from_utf8_lossy(&said.stderr).into_owned();
    assert!(said.contains("was rolled back: ") && said.contains(why), "{said}");
    assert!(cluster.json(&["describe", "oracle"]).expect("it is there").to_string().contains("SQ5032"));
    oracle.makes_progress().await;
    assert_eq!((version(&cluster), cluster.running("oracle").await), (1, before));
    is_counted(&cluster, &oracle).await;
    assert!(!events(&cluster).contains("state-lost"));
}

#[tokio::test]
async fn a_version_that_cant_be_prepared_is_undone() {
    doesnt_make_it("refuses=true", "keeps failing").await;
}

#[tokio::test]
async fn a_version_that_cannot_restore_the_state_is_rolled_back() {
    doesnt_make_it("misreads=true", "SQ2307").await;
}

#[tokio::test]
async fn a_version_with_other_tables_is_refused_by_plan_and_by_submit() {
    let cluster = Whole::start(1, 1);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    let described =
        std::process::Command::new(program("oracle")).arg("--describe").output().expect("it describes itself");
    let said = String::from_utf8(described.stdout).expect("it is text");
    let other = said.replace(r#""value": "enum""#, r#""value": "{count: i64}""#);
    assert_ne!(said, other, "a counter keeps a table");
    let file = cluster.folder().join("other.json");
    std::fs::write(&file, other).expect("there is room for a file");
    let described = ["--description", file.to_str().expect("it is text"), "--update"];
    let program = program("oracle").display().to_string();
    for verb in [&["plan", "submit"][..], &["submit"]] {
        let refused = cluster.squall(&[verb, &[&program], &described].concat());
        let why = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(why.contains("SQ5031") && why.contains("stores i64 → enum"), "{why}");
    }
    assert_eq!((version(&cluster), cluster.running("oracle").await), (1, before));
    oracle.makes_progress().await;
}

#[tokio::test]
async fn a_version_that_dies_once_it_runs_is_undone_to_the_state_at_the_switch() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    assert!(!oracle.version(&cluster, &["--update", "--wait", "--set", "dies=true"]).status.success());
    let status = cluster.json(&["status"]).unwrap().to_string();
    assert!(status.contains("SQ5032") && !status.contains("STATE_LOST"), "{status}");
    happens(&cluster, "upgrade-finished", 1).await;
    assert!(events(&cluster).contains("version 1 resumes"), "{}", events(&cluster));
    assert_eq!((version(&cluster), cluster.running("oracle").await), (1, before));
    oracle.makes_progress().await;
    // The new version has emitted nothing, so there is nothing that was undone.
    is_counted(&cluster, &oracle).await;
}

#[tokio::test]
async fn a_manual_rollback_works_while_the_old_version_is_on_standby() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    taken(&oracle.version(&cluster, &["--update", "--keep-old", "1h", "--wait"]));
    oracle.makes_progress().await;
    let refused = oracle.version(&cluster, &["--update"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("SQ5029"));
    let rollback = cluster.json(&["rollback", "oracle", "--discard-state", "--wait"]).unwrap();
    assert!(rollback["warnings"].to_string().contains("are discarded"), "{rollback}");
    happens(&cluster, "upgrade-finished", 1).await;
    assert_eq!((version(&cluster), cluster.running("oracle").await), (1, before.clone()));
    oracle.makes_progress().await;
    oracle.is_whole().await;
    // Its log is still readable, and shows a clean shutdown.
    let said = cluster.text(&["logs", "oracle"]);
    let elsewhere = |line: &&str| {
        before.iter().all(|it| !line.contains(&format!("\"number\":{},\"worker\":\"{}\"", it.number, it.worker)))
    };
    assert!(said.lines().filter(elsewhere).count() > 0, "{said}");
    // The number of a version that was rolled back is never reused.
    taken(&oracle.version(&cluster, &["--update", "--keep-old", "1h", "--wait"]));
    assert_eq!(version(&cluster), 3);
}

#[tokio::test]
async fn a_worker_is_drained_though_the_old_version_waits() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    taken(&oracle.version(&cluster, &["--update", "--keep-old", "1h", "--wait"]));
    taken(&cluster.squall(&["drain", "worker-1", "--wait", "--wait-timeout", "30s"]));
    let slots = cluster.running("oracle").await;
    assert!(slots.iter().all(|slot| slot.worker == "worker-2"), "{slots:?}");
    oracle.makes_progress().await;
    is_counted(&cluster, &oracle).await;
    assert!(!events(&cluster).contains("state-lost"));
}

#[tokio::test]
async fn a_program_with_an_older_sdk_outlives_its_daemon_moves_and_is_replaced_in_place() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit_of_before(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    cluster.kill("worker-1");
    let _again = cluster.start_all_again(&["worker-1".to_owned()]);
    let drain = cluster.json(&["drain", "worker-2", "--wait", "--wait-timeout", "30s"]);
    assert!(drain.is_ok(), "{drain:?}\n{}\n{:?}", events(&cluster), cluster.squall(&["logs", "oracle"]));
    let slots = cluster.running("oracle").await;
    assert!(slots.len() == 1 && slots.is_subset(&before), "{slots:?}");
    oracle.makes_progress().await;
    taken(&cluster.squall(&["undrain", "worker-2"]));
    taken(&oracle.of_today().version(&cluster, &["--update", "--in-place", "--start-empty", "--wait"]));
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

/// The process to kill.
#[derive(Clone, Copy)]
enum Victim {
    Leader,
    OldSlot,
    NewSlot,
}

impl Victim {
    /// Returns the victim's process. `old` holds the slots of the old version.
    async fn process(self, cluster: &Whole, old: &BTreeSet<SlotProcess>) -> i32 {
        let is_old = |pid: &i32| old.iter().any(|slot| slot.pid == *pid);
        match self {
            Self::Leader => cluster.pid(&leader(cluster)),
            Self::OldSlot => old.first().expect("it has one").pid,
            Self::NewSlot => {
                let started =
                    || async { cluster.processes_on("worker-1").into_iter().find(|pid| !is_old(pid)).ok_or("none") };
                until("a process of the new version", SOON, started).await
            }
        }
    }
}

/// A step of an upgrade.
struct Step {
    /// The events that start and end the step.
    events: [&'static str; 2],
    /// The point that keeps the step from ending. `None` for the standby period, which a long `--keep-old` holds.
    hold: Option<Point>,
}

/// Kills a process during a step. Whether the upgrade then completes or rolls back, no acked message is missing.
async fn survives(victim: Victim, Step { events: [step, next], hold }: Step) {
    let cluster = Whole::start(if matches!(victim, Victim::Leader) { 3 } else { 1 }, 2);
    let oracle = Oracle::submit(&cluster);
    let old = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let hold = hold.map(|point| oracle.hold(point));
    taken(&oracle.version(&cluster, &["--update", "--keep-old", if hold.is_some() { "1s" } else { "1h" }]));
    happens(&cluster, step, 1).await;
    if let Some(hold) = &hold {
        hold.reached().await;
    }
    let process = victim.process(&cluster, &old).await;
    assert!(!events(&cluster).contains(next), "the step was not held: {}", events(&cluster));
    kill(process);
    match (hold, victim) {
        (Some(hold), _) => drop(hold),
        // Draining a worker ends the standby period, as does losing a standby slot.
        (None, Victim::Leader) => taken(&cluster.squall(&["drain", "worker-1", "--wait"])),
        (None, Victim::OldSlot | Victim::NewSlot) => {}
    }
    until("the end of the upgrade", SOON, || async {
        let said = events(&cluster);
        let over = ["upgrade-finished", "upgrade-undone"].map(|kind| said.matches(kind).count());
        if over.iter().sum::<usize>() >= 1 { Ok(()) } else { Err(said) }
    })
    .await;
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    match victim {
        Victim::Leader => is_counted(&cluster, &oracle).await,
        Victim::OldSlot | Victim::NewSlot => _ = oracle.is_whole().await,
    }
}

const PREPARED: Step = Step { events: ["upgrade-begun", "upgrade-draining"], hold: Some(Point::Prepare) };
const AT_REST: Step = Step { events: ["upgrade-draining", "upgrade-handing"], hold: Some(Point::Ack) };
const HANDS_OVER: Step = Step { events: ["upgrade-handing", "upgrade-switched"], hold: Some(Point::Snapshot) };
const OLD_WAITS: Step = Step { events: ["upgrade-switched", "upgrade-finished"], hold: None };

#[tokio::test]
async fn a_slot_of_the_old_version_may_die_while_it_hands_over() {
    survives(Victim::OldSlot, HANDS_OVER).await;
}

#[tokio::test]
async fn a_slot_of_the_new_version_may_die_while_it_takes_over() {
    survives(Victim::NewSlot, HANDS_OVER).await;
}

#[tokio::test]
async fn the_leader_may_die_while_keyed_state_is_transferred() {
    survives(Victim::Leader, HANDS_OVER).await;
}

#[tokio::test]
async fn versions_authenticate_each_other_by_certificate_under_tls() {
    let cluster = Whole::secured(1, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    taken(&oracle.version(&cluster, &["--update", "--keep-old", "1s", "--wait"]));
    happens(&cluster, "upgrade-finished", 1).await;
    oracle.makes_progress().await;
    is_counted(&cluster, &oracle).await;
}

#[tokio::test]
async fn without_spare_capacity_a_new_version_is_refused_or_replaces_the_old_one() {
    let cluster = Whole::with_worker(&["--slots-count", "1"], None);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let refused = oracle.version(&cluster, &["--update"]);
    let refused = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.contains("SQ5030") && refused.contains("--in-place"), "{refused}");
    assert_eq!((version(&cluster), cluster.running("oracle").await), (1, before));
    taken(&oracle.version(&cluster, &["--update", "--in-place", "--start-empty", "--wait"]));
    assert_eq!(version(&cluster), 2);
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

/// Replaces the oracle in place with a version that fails to prepare, so that its processes crash repeatedly.
fn crashes(cluster: &Whole, oracle: &Oracle) {
    let said = oracle.version(cluster, &["--update", "--in-place", "--start-empty", "--wait", "--set", "refuses=true"]);
    let said = (said.status.success(), String::from_utf8_lossy(&said.stderr).into_owned());
    assert!(!said.0 && said.1.contains("this version isn't to run"), "{said:?}");
    assert!(cluster.json(&["describe", "oracle"]).expect("it is there").to_string().contains("SQ8009"));
}

#[tokio::test]
async fn a_crash_looping_version_can_be_replaced_or_rolled_back() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    crashes(&cluster, &oracle);
    taken(&oracle.version(&cluster, &["--update", "--keep-old", "1s", "--wait"]));
    oracle.makes_progress().await;
    happens(&cluster, "upgrade-finished", 1).await;
    crashes(&cluster, &oracle);
    taken(&cluster.squall(&["rollback", "oracle", "--wait"]));
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

#[tokio::test]
async fn a_new_version_continues_the_old_versions_counts() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let plan =
        cluster.json(&["plan", "submit", &program("oracle").display().to_string(), "--update"]).expect("it can be");
    let states = plan["states"].as_array().expect("they are listed").iter();
    let states: Vec<_> =
        states.map(|it| (it["component"].as_str().unwrap_or_default(), it["groups"].as_u64())).collect();
    assert_eq!(states, [("sink", Some(1_024)), ("count", Some(1_024))]);
    assert_eq!(plan["moves"].as_array().map(Vec::len), Some(14), "{plan}");
    taken(&oracle.version(&cluster, &["--update", "--keep-old", "2s", "--wait"]));
    assert_eq!(version(&cluster), 2);
    oracle.makes_progress().await;
    happens(&cluster, "upgrade-finished", 1).await;
    let after = cluster.running("oracle").await;
    assert!(after.iter().all(|slot| before.iter().all(|old| old.pid != slot.pid)), "{before:?} {after:?}");
    assert!(!events(&cluster).contains("state-lost"));
    // A rollback carries the state over in the same way.
    let plan = cluster.json(&["plan", "rollback", "oracle"]).expect("it can be");
    let reason = plan["moves"][0]["reason"].as_str().unwrap_or_default();
    assert!(reason.starts_with("version 3, a copy of version 1, starts alongside version 2"), "{plan}");
    taken(&cluster.squall(&["rollback", "oracle", "--wait"]));
    assert_eq!(version(&cluster), 3);
    oracle.makes_progress().await;
    is_counted(&cluster, &oracle).await;
}

/// Faults before and after the transfer of state.
mod soak {
    use super::*;

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_slot_of_the_new_version_may_die_while_it_is_prepared() {
        survives(Victim::NewSlot, PREPARED).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_slot_of_the_old_version_may_die_while_it_drains() {
        survives(Victim::OldSlot, AT_REST).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_slot_of_the_old_version_may_die_while_it_waits() {
        survives(Victim::OldSlot, OLD_WAITS).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn the_leader_may_die_while_a_version_is_prepared() {
        survives(Victim::Leader, PREPARED).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn the_leader_may_die_while_the_old_version_drains() {
        survives(Victim::Leader, AT_REST).await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn the_leader_may_die_while_the_old_version_waits() {
        survives(Victim::Leader, OLD_WAITS).await;
    }
}
