//! Tests a topology's lifecycle from submit to kill.

use std::time::Duration;

use squall_daemon::Sha256;
use squall_tests::until;
use squall_tests::whole::{SOON, Whole};
use squall_types::cluster::BlobId;

use squall_tests::books::Oracle;
use squall_tests::program;

#[tokio::test]
async fn a_submitted_topology_runs_on_all_workers_pauses_and_ends() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let slots = cluster.running("oracle").await;
    let workers: Vec<_> = slots.iter().map(|slot| slot.worker.as_str()).collect();
    assert_eq!(workers, ["worker-1", "worker-2"]);
    oracle.makes_progress().await;

    assert!(cluster.squall(&["deactivate", "oracle"]).status.success());
    let mut before = usize::MAX;
    let paused = || {
        let now = oracle.acked();
        let still = now == before;
        before = now;
        async move { if still { Ok(()) } else { Err(format!("{now} acked")) } }
    };
    until("no more messages", SOON, paused).await;
    assert!(cluster.squall(&["activate", "oracle"]).status.success());
    oracle.goes_on(1_000).await;

    // As in Storm, the wait is an upper limit: the topology ends as soon as nothing is in flight.
    let killed = cluster.squall(&["kill", "oracle", "--after", "1h", "--wait"]);
    assert!(killed.status.success(), "{}", String::from_utf8_lossy(&killed.stderr));
    let gone = || async {
        let alive = slots.iter().any(|slot| std::path::Path::new(&format!("/proc/{}", slot.pid)).exists());
        if alive { Err("a slot lives") } else { Ok(()) }
    };
    until("no process left", SOON + Duration::from_secs(5), gone).await;
    oracle.is_whole().await;
}

#[tokio::test]
async fn orphaned_slots_exit() {
    let cluster = Whole::start(1, 1);
    let oracle = Oracle::submit(&cluster);
    let slots = cluster.running("oracle").await;
    oracle.makes_progress().await;
    cluster.kill("worker-1");
    std::fs::remove_dir_all(&cluster.member("worker-1").data_dir).unwrap();
    let gone = || async {
        let alive = slots.iter().any(|slot| std::path::Path::new(&format!("/proc/{}", slot.pid)).exists());
        if alive { Err("a slot lives") } else { Ok(()) }
    };
    until("no process left", SOON, gone).await;
}

#[tokio::test]
async fn a_partial_or_corrupt_package_is_repaired() {
    let cluster = Whole::start(1, 2);
    let package = std::fs::read(program("oracle")).expect("it was built");
    let id = BlobId::from_bytes(Sha256::of(&package));
    let (half, damage) = (&package[..package.len() / 2], vec![7; package.len() / 3]);
    let place = |worker: &str| cluster.member(worker).data_dir.join("packages");
    std::fs::write(place("worker-1").join(format!("{id}.part")), half).expect("the folder can be written");
    std::fs::write(place("worker-2").join(format!("{id}.part")), damage).expect("the folder can be written");
    let oracle = Oracle::submit(&cluster);
    assert_eq!(cluster.running("oracle").await.len(), 2);
    oracle.makes_progress().await;
    for worker in ["worker-1", "worker-2"] {
        let names = std::fs::read_dir(place(worker)).expect("it is there").flatten().map(|it| it.file_name());
        assert_eq!(names.collect::<Vec<_>>(), [id.to_string().as_str()]);
    }
}
