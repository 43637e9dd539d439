//! Tests masters that are restored from a backup while slots unknown to that backup are running.

use squall_tests::until;
use squall_tests::whole::{SOON, Signal, Whole};

use squall_tests::books::Oracle;
use squall_tests::program;

/// Waits until `squall status` lists a process from before the restore, or no longer does if `listed` is `false`.
async fn lists(cluster: &Whole, process: i32, listed: bool) {
    let said = || async {
        let status = cluster.json(&["status"])?.to_string();
        let found = status.contains("SQ8022") && status.contains(&format!("(process {process})"));
        if found == listed { Ok(()) } else { Err(status) }
    };
    until("the list of processes of before", SOON, said).await;
}

#[tokio::test]
async fn slots_newer_than_the_backup_keep_running_until_they_are_stopped() {
    let cluster = Whole::start(1, 1);
    let backup = cluster.folder().join("backup").display().to_string();
    cluster.json(&["masters", "backup", &backup]).expect("it is written");
    let oracle = Oracle::submit(&cluster);
    let slot = cluster.running("oracle").await.pop_first().expect("it has one");
    oracle.makes_progress().await;

    cluster.kill("master-1");
    let master = cluster.member("master-1");
    let data = master.data_dir.display().to_string();
    std::fs::remove_dir_all(&master.data_dir).expect("it is there");
    let disk = ["--data-dir", &data, "--name", "master-1", "--listen", &master.address, "--masters", &master.address];
    let restored = cluster.squall(&[&["masters", "restore", &backup], &disk[..]].concat());
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    let _again = cluster.start_all_again(&["master-1".to_owned()]);

    lists(&cluster, slot.pid, true).await;
    oracle.goes_on(1_000).await;
    cluster.json(&["submit", &program("slow").display().to_string()]).expect("it is taken");
    let beside = cluster.running("slow").await.pop_first().expect("it has one");
    assert_ne!(beside.number, slot.number);

    let process = rustix::process::Pid::from_raw(slot.pid).expect("pids aren't 0");
    rustix::process::kill_process(process, Signal::TERM).expect("it runs");
    lists(&cluster, slot.pid, false).await;
    oracle.is_whole().await;
}
