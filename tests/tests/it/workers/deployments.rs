//! Updates, rollbacks and kills do what their commands report.

use std::process::{Command, Output};

use squall_tests::books::Oracle;
use squall_tests::whole::{SOON, Whole, kill};
use squall_tests::{program, until};

/// Checks a command's exit status and returns its stderr.
#[track_caller]
fn stderr(output: &Output, succeeds: bool) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.success(), succeeds, "{stderr}");
    stderr
}

fn described(cluster: &Whole) -> serde_json::Value {
    cluster.json(&["describe", "oracle"]).unwrap()
}

#[tokio::test]
async fn an_update_that_fails_every_tuple_is_rolled_back_or_else_red() {
    let cluster = Whole::start(1, 1);
    let oracle = Oracle::submit_at(&cluster, 200);
    cluster.running("oracle").await;
    oracle.goes_on(20).await;
    let failing = ["--update", "--wait", "--set", "fails=true"];
    let error = stderr(&oracle.version(&cluster, &failing), false);
    assert!(error.contains("rows failed in pass, up from 0%: this version is broken"), "{error}");
    assert_eq!(described(&cluster)["summary"]["version"], 1);
    oracle.goes_on(20).await;

    stderr(&oracle.version(&cluster, &[&failing[..], &["--ignore-failures"]].concat()), true);
    let is_red = || async {
        let topology = described(&cluster);
        let is_named = topology["concerns"].to_string().contains("bolt pass has failed every row");
        if topology["summary"]["health"] == "red" && is_named { Ok(()) } else { Err(topology["concerns"].to_string()) }
    };
    until("the topology is red", SOON, is_red).await;
    assert_eq!(cluster.squall(&["status", "--check"]).status.code(), Some(7));
}

#[tokio::test]
async fn a_rebalance_and_the_keyed_state_survive_an_update_and_its_rollback() {
    let cluster = Whole::start(1, 1);
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    stderr(&cluster.squall(&["rebalance", "oracle", "--parallelism", "count=6", "--wait"]), true);
    let executors = || {
        let topology = described(&cluster);
        topology["executors"].as_array().unwrap().iter().filter(|it| it["component"] == "count").count()
    };
    let warnings = stderr(&oracle.version(&cluster, &["--update", "--keep-old", "1h", "--wait"]), true);
    assert!(warnings.contains("count keeps parallelism 6") && executors() == 6, "{warnings}");
    oracle.makes_progress().await;
    let warnings = stderr(&cluster.squall(&["rollback", "oracle", "--wait"]), true);
    assert!(!warnings.contains("discarded") && executors() == 6, "{warnings}");
    stderr(&cluster.squall(&["deactivate", "oracle", "--wait"]), true);
    oracle.is_counted().await;
    stderr(
        &oracle.version(&cluster, &["--update", "--in-place", "--start-empty", "--reset-parallelism", "--wait"]),
        true,
    );
    assert_eq!(executors(), 4);
}

#[tokio::test]
async fn a_worker_follows_a_desired_state_of_more_than_4_mib() {
    let cluster = Whole::with_worker(&["--slots-count", "6"], None);
    let oracle = Oracle::submit(&cluster);
    let output = Command::new(program("oracle")).arg("--describe").output().unwrap();
    let mut description: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let (file, binary) = (cluster.folder().join("large.json"), program("oracle").display().to_string());
    description["config"] = serde_json::json!({ "dir": cluster.folder(), "rate": 0, "secret": "x".repeat(900_000) });
    for number in 0..5 {
        description["name"] = format!("large-{number}").into();
        std::fs::write(&file, description.to_string()).unwrap();
        stderr(&cluster.squall(&["submit", &binary, "--description", file.to_str().unwrap(), "--wait"]), true);
    }
    oracle.makes_progress().await;
    stderr(&cluster.squall(&["deactivate", "oracle", "--wait"]), true);
    oracle.is_counted().await;
}

#[tokio::test]
async fn kill_leaves_no_process_even_if_a_slot_died_while_its_daemon_was_down() {
    let cluster = Whole::start(1, 1);
    let oracle = Oracle::submit(&cluster);
    stderr(
        &oracle.version(&cluster, &["--update", "--in-place", "--start-empty", "--set", "spawns=true", "--wait"]),
        true,
    );
    let slots = cluster.running("oracle").await;
    let file = cluster.folder().join("books/children");
    let children = || std::fs::read_to_string(&file).unwrap_or_default().lines().map(str::to_owned).collect::<Vec<_>>();
    let has = |count| async move { if children().len() >= count { Ok(()) } else { Err(children().join(" ")) } };
    until("both spouts have a child", SOON, || has(2)).await;

    cluster.kill("worker-1");
    let error = stderr(&cluster.squall(&["deactivate", "oracle", "--wait", "--wait-timeout", "500ms"]), false);
    assert!(error.contains("its worker has not applied the change"), "{error}");
    slots.iter().for_each(|slot| kill(slot.pid));
    let _daemon = cluster.start_all_again(&["worker-1".to_owned()]);
    stderr(&cluster.squall(&["activate", "oracle", "--wait"]), true);
    until("the new spouts have children", SOON, || has(4)).await;

    stderr(&cluster.squall(&["kill", "oracle", "--after", "0s", "--wait"]), true);
    // A zombie has no command line.
    let is_alive =
        |pid: &String| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.starts_with(b"sleep"));
    assert_eq!((cluster.processes_on("worker-1"), children().into_iter().find(is_alive)), (Vec::new(), None));
}

#[tokio::test]
async fn a_program_for_another_cpu_is_explained_and_never_started() {
    use std::os::unix::fs::PermissionsExt as _;
    let cluster = Whole::start(1, 1);
    let (binary, file) = (cluster.folder().join("mainframe"), cluster.folder().join("oracle.json"));
    std::fs::write(&binary, [&b"\x7fELF\x02\x02"[..], &[0; 12], &[0, 22], b"(\n"].concat()).unwrap();
    std::fs::set_permissions(&binary, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::write(&file, Command::new(program("oracle")).arg("--describe").output().unwrap().stdout).unwrap();
    let submit = ["submit", binary.to_str().unwrap(), "--description", file.to_str().unwrap()];
    let error = stderr(&cluster.squall(&submit[..2]), false);
    assert!(error.contains("it is built for linux-s390x, but this machine is"), "{error}");
    stderr(&cluster.squall(&submit), true);
    let is_explained = || async {
        let status = cluster.json(&["status"])?.to_string();
        if status.contains("the program is built for linux-s390x") { Ok(()) } else { Err(status) }
    };
    until("status explains the platform", SOON, is_explained).await;
    assert!(cluster.processes_on("worker-1").is_empty());
}
