//! Tests the stored positions, attachments and secrets that a slot receives from its cluster.

use std::path::Path;

use serde_json::{Value, json};
use squall_tests::whole::{SOON, Whole, kill};
use squall_tests::{program, until};

const SAVED: &str = "after-first-record";

fn submit(cluster: &Whole, more: &[&str]) -> Result<Value, String> {
    run(cluster, &["submit"], more)
}

fn run(cluster: &Whole, command: &[&str], more: &[&str]) -> Result<Value, String> {
    let (program, log) = (program("recorder").display().to_string(), format!("log={}", path(cluster, "starts")));
    cluster.json(&[command, &[&program, "--set", &log, "--max-slots", "1"], more].concat())
}

fn path(cluster: &Whole, name: &str) -> String {
    cluster.folder().join(name).display().to_string()
}

fn write(cluster: &Whole, name: &str, content: &str) -> String {
    let path = path(cluster, name);
    std::fs::write(&path, content).expect("the folder is writable");
    path
}

fn starts(cluster: &Whole) -> Vec<Value> {
    let text = std::fs::read_to_string(path(cluster, "starts")).unwrap_or_default();
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Runs `action`, and returns the record of the source's next start.
async fn next_start<T>(cluster: &Whole, action: impl FnOnce() -> T) -> Value {
    let before = starts(cluster).len();
    action();
    until("the source to start", SOON, || async { starts(cluster).into_iter().nth(before).ok_or("it has not") }).await
}

/// Returns `true` once the masters have stored the position, which the worker then copies.
fn has_copy(data_dir: &Path) -> bool {
    let entries = |folder: &Path| std::fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    let files = entries(&data_dir.join("cells")).flat_map(|folder| entries(&folder).collect::<Vec<_>>());
    let mut copies =
        files.filter(|file| file.extension().is_none_or(|it| it != "new")).filter_map(|file| std::fs::read(file).ok());
    copies.any(|bytes| String::from_utf8_lossy(&bytes).contains(SAVED))
}

#[tokio::test]
async fn a_position_survives_outages_moves_and_updates_but_not_a_kill() {
    let cluster = Whole::secured(1, 2);
    assert_eq!(next_start(&cluster, || submit(&cluster, &[]).unwrap()).await["from"], "beginning");
    let slot = cluster.running("recorder").await.pop_first().unwrap();
    let data_dir = &cluster.member(&slot.worker).data_dir;
    until("a saved position", SOON, || async { has_copy(data_dir).then_some(()).ok_or("none") }).await;

    cluster.kill("master-1");
    assert_eq!(next_start(&cluster, || kill(slot.pid)).await["from"], SAVED, "the worker's copy serves");

    let _master = cluster.start_all_again(&["master-1".to_owned()]);
    cluster.slots_that("the new process", "recorder", |slots| slots.iter().all(|it| it.pid != slot.pid)).await;
    let moved = next_start(&cluster, || cluster.json(&["drain", &slot.worker]).unwrap()).await;
    assert_eq!(moved["from"], SAVED, "the other worker has no copy, so the masters serve");
    let updated = next_start(&cluster, || submit(&cluster, &["--update", "--in-place"]).unwrap()).await;
    assert_eq!(updated["from"], SAVED);

    cluster.json(&["kill", "recorder", "--wait"]).unwrap();
    assert_eq!(next_start(&cluster, || submit(&cluster, &[]).unwrap()).await["from"], "beginning");
}

#[tokio::test]
async fn attachments_follow_their_version_through_updates_rollbacks_and_rebalances() {
    let cluster = Whole::secured(1, 1);
    let (first, empty) = (write(&cluster, "a.csv", "first"), format!("empty={}", write(&cluster, "e", "")));
    let names = r#"attachments=["a.csv", "empty", "../lock"]"#;
    let attach = ["--set", names, "--attach", &first, "--attach", &empty];
    run(&cluster, &["plan", "submit"], &attach).unwrap();
    assert!(!cluster.json(&["blobs", "list"]).unwrap().to_string().contains("\"id\""), "a plan uploads nothing");
    let original = json!(["first", "", null]);
    assert_eq!(next_start(&cluster, || submit(&cluster, &attach).unwrap()).await["attachments"], original);

    write(&cluster, "a.csv", "second");
    let update = ["--update", "--in-place", "--set", names, "--attach", &first];
    let updated = next_start(&cluster, || submit(&cluster, &update).unwrap()).await;
    assert_eq!(updated["attachments"], json!(["second", null, null]));
    // More executors than tasks makes the leader write a new description.
    for command in [&["rollback", "recorder"][..], &["rebalance", "recorder", "--parallelism", "discard=3"]] {
        let started = next_start(&cluster, || cluster.json(&[command, &["--in-place"]].concat()).unwrap()).await;
        assert_eq!(started["attachments"], original, "{command:?}");
    }
    let refused = submit(&cluster, &["--update", "--attach", &format!(".env={first}")]).unwrap_err();
    assert!(refused.contains("invalid attachment name"), "{refused}");
}

#[tokio::test]
async fn a_slot_resolves_only_the_secrets_that_its_worker_allows() {
    let allowed = tempfile::tempdir().unwrap();
    let folder = allowed.path().display().to_string();
    let cluster = Whole::with_worker(&["--secrets-environment", "PATH", "--secrets-folders", &folder], None);
    let (inside, link) = (allowed.path().join("key"), allowed.path().join("link"));
    std::fs::write(&inside, "hunter2\n").unwrap();
    std::os::unix::fs::symlink(write(&cluster, "outside", "private"), &link).unwrap();
    let secrets =
        format!("secrets={}", json!([{ "env": "PATH" }, { "file": inside }, { "env": "HOME" }, { "file": link }]));
    let resolved = next_start(&cluster, || submit(&cluster, &["--set", &secrets]).unwrap()).await["secrets"].take();
    assert_eq!([&resolved[0], &resolved[1]], [&json!(std::env::var("PATH").unwrap()), &json!("hunter2")]);
    assert!(resolved[2].as_str().unwrap().contains("`secrets.environment`"), "{resolved}");
    assert!(resolved[3].as_str().unwrap().contains("`secrets.folders`"), "{resolved}");
}

#[tokio::test]
async fn a_development_cluster_resolves_secrets_without_configuration() {
    let cluster = Whole::start(1, 1);
    let secrets = format!("secrets={}", json!([{ "env": "PATH" }, { "file": write(&cluster, "key", "hunter2") }]));
    let started = next_start(&cluster, || submit(&cluster, &["--set", &secrets]).unwrap()).await;
    assert_eq!(started["secrets"], json!([std::env::var("PATH").unwrap(), "hunter2"]));
}
