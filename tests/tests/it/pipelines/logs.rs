//! `squall logs` while pipelines move, finish and take over each other's slots.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use squall_proto::slot;
use squall_test_servers::wait_for;
use squall_tests::whole::{SlotProcess, Whole};

fn append(path: &Path, line: &str) {
    let mut file = File::options().create(true).append(true).open(path).unwrap();
    file.write_all(format!("{line}\n").as_bytes()).unwrap();
}

/// Adds a row to a pipeline's input, and returns the input's path.
fn send(cluster: &Whole, name: &str, text: &str) -> PathBuf {
    let input = cluster.folder().join(format!("{name}.jsonl"));
    append(&input, &format!(r#"{{"text":"{text}"}}"#));
    input
}

/// Submits a pipeline that prints its input, which ends with the row `row of NAME`.
fn submit(cluster: &Whole, name: &str, follow: bool) {
    let input = send(cluster, name, &format!("row of {name}"));
    let body = format!(
        "name = '{name}'
        spout.rows = {{ type = 'file', path = '{}', shared = true, follow = {follow}, fields.text = 'text' }}
        sink.printed = {{ type = 'stdout', input = 'rows' }}",
        input.display()
    );

    let file = cluster.folder().join(format!("{name}.toml"));
    fs::write(&file, body).unwrap();
    cluster.json(&["submit", file.to_str().unwrap(), "--wait"]).unwrap();
}

fn run_to_the_end(cluster: &Whole, name: &str) {
    submit(cluster, name, false);
    wait_for("the end of the pipeline", || {
        let listed = cluster.json(&["topologies"])?.to_string();
        listed.contains(r#""state":"finished""#).then_some(()).ok_or(listed)
    });
}

fn await_text(file: &Path, wanted: &str) -> String {
    wait_for(wanted, || {
        let text = fs::read_to_string(file).unwrap();
        if text.contains(wanted) { Ok(text) } else { Err(text) }
    })
}

fn running_slot(cluster: &Whole, name: &str) -> SlotProcess {
    wait_for("a running slot", || {
        cluster.slots(name)?.into_iter().find(|slot| slot.state == "running").ok_or_else(|| "none runs".to_owned())
    })
}

fn log_file(cluster: &Whole, worker: &str, file: &str) -> PathBuf {
    cluster.member(worker).data_dir.join("slots/0").join(file)
}

#[test]
fn a_follower_does_not_print_the_next_topology_of_a_slot() {
    let cluster = Whole::start(1, 2);
    submit(&cluster, "first", true);
    let worker = running_slot(&cluster, "first").worker;

    let file = cluster.folder().join("followed");
    let _following = cluster.start_verb(&["logs", "first", "-f"], &file);
    await_text(&file, "row of first");

    cluster.json(&["drain", &worker, "--wait"]).unwrap();
    wait_for("a free slot", || cluster.processes_on(&worker).is_empty().then_some(()).ok_or_else(String::new));
    cluster.json(&["undrain", &worker]).unwrap();
    run_to_the_end(&cluster, "second");
    await_text(&log_file(&cluster, &worker, slot::STDOUT), "row of second");

    send(&cluster, "first", "the last row");
    let text = await_text(&file, "the last row");
    assert!(!text.contains("row of second"), "{text}");
}

#[test]
fn a_follower_gets_the_first_lines_after_a_failover_and_the_last_lines_before_it() {
    let cluster = Whole::start(1, 2);
    submit(&cluster, "rows", true);
    let lost = running_slot(&cluster, "rows");

    let file = cluster.folder().join("followed");
    let _following = cluster.start_verb(&["logs", "rows", "-f", "--tail", "1", "--component", "printed"], &file);
    await_text(&file, "row of rows");

    cluster.kill_node(&lost.worker, std::slice::from_ref(&lost));
    let other = if lost.worker == "worker-1" { "worker-2" } else { "worker-1" };
    await_text(&file, &format!("starting topology=rows slot={other}"));

    append(&log_file(&cluster, &lost.worker, slot::STDOUT), "an unsent line");
    let _restarted = cluster.start_all_again(&[lost.worker]);
    await_text(&file, "an unsent line");
}

#[tokio::test]
async fn the_tail_of_a_finished_topology_is_not_repeated_after_an_election() {
    let cluster = Whole::start(3, 1);
    run_to_the_end(&cluster, "rows");

    let file = cluster.folder().join("followed");
    let _following = cluster.start_verb(&["logs", "rows", "-f", "--tail", "5"], &file);
    await_text(&file, "row of rows");

    let log = log_file(&cluster, "worker-1", slot::STDOUT);
    append(&log, "before the election");
    await_text(&file, "before the election");

    cluster.kill(&cluster.leader().await);
    append(&log, "after the election");
    let text = await_text(&file, "after the election");
    assert_eq!(text.matches("row of rows").count(), 1, "{text}");
}

#[test]
fn a_tail_may_exceed_the_size_of_a_message() {
    let cluster = Whole::start(1, 1);
    let long = "x".repeat(50_000);
    for _ in 0..120 {
        send(&cluster, "rows", &long);
    }
    run_to_the_end(&cluster, "rows");

    let output = cluster.squall(&["logs", "rows", "--tail", "101"]);

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches(&long).count(), 100);
}

#[test]
fn the_logs_of_a_finished_topology_on_a_dead_worker_are_reported_missing() {
    let cluster = Whole::start(1, 1);
    run_to_the_end(&cluster, "rows");
    cluster.kill("worker-1");

    let file = cluster.folder().join("followed");
    let _following = cluster.start_verb(&["logs", "rows", "-f"], &file);
    let output = cluster.squall(&["logs", "rows"]);

    let warning = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(warning.contains("no reachable worker has logs of rows") && warning.contains("worker-1"), "{warning}");

    let _restarted = cluster.start_all_again(&["worker-1".to_owned()]);
    await_text(&file, "row of rows");
}
