//! A rolling upgrade of a whole cluster. It starts on the released build under `cargo xtask upgrade`, and otherwise on
//! this one.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::process::Command;

use serde_json::Value;
use squall_tests::books::Oracle;
use squall_tests::whole::{SOON, Started, Whole};
use squall_tests::{binary, until};

use super::guard::is;

/// Emits the running count of each key.
const PIPELINE: &str = r#"
name = "counts"
params = { folder = "" }
checkpoints = { interval = "200ms" }
spout.rows = { type = "file", path = "${folder}/in.jsonl", follow = true, shared = true, fields = { key = "int" } }
bolt.counts = { sql = "SELECT key, count(*) AS n FROM rows GROUP BY key" }
sink.out = { type = "file", input = "counts", path = "${folder}/out.jsonl", shared = true }
"#;
const KEYS: u64 = 50;

/// Restarts each daemon with the binary under test, and calls `check` after each. The daemons stop when the result is
/// dropped.
async fn upgrade_daemons(cluster: &Whole, mut check: impl AsyncFnMut()) -> Vec<Started> {
    let mut upgraded = Vec::new();
    for member in cluster.members() {
        cluster.kill(&member.name);
        if member.role == "worker" {
            is(cluster, &member.name, "cut-off").await;
        }
        upgraded.push(cluster.start_all_again(std::slice::from_ref(&member.name)));
        for worker in ["worker-1", "worker-2"] {
            is(cluster, worker, "alive").await;
        }
        check().await;
    }
    upgraded
}

/// Appends one row for each key, and waits until the output has every count up to `rounds`, once and in order.
async fn count_again(cluster: &Whole, rounds: &mut u64) {
    *rounds += 1;
    let rows: String = (0..KEYS).map(|key| format!("{{\"key\":{key}}}\n")).collect();
    let mut input = fs::File::options().append(true).open(cluster.folder().join("in.jsonl")).expect("it exists");
    input.write_all(rows.as_bytes()).expect("the folder is writable");
    let expected: BTreeMap<_, Vec<_>> = (0..KEYS).map(|key| (key, (1..=*rounds).collect())).collect();
    until("exact running counts", SOON, || async {
        let mut counts = BTreeMap::<u64, Vec<u64>>::new();
        for line in fs::read_to_string(cluster.folder().join("out.jsonl")).unwrap_or_default().lines() {
            let row: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
            let field = |name| row[name].as_u64().expect("both fields are counts");
            counts.entry(field("key")).or_default().push(field("n"));
        }
        if counts == expected { Ok(()) } else { Err(format!("{counts:?}")) }
    })
    .await;
}

#[tokio::test]
async fn a_pipeline_with_checkpoints_counts_exactly_through_the_upgrade() {
    let released = binary::of_before().unwrap_or_else(binary::squall);
    let cluster = Whole::start_with(&released, 1, 2);
    let file = cluster.folder().join("counts.toml").display().to_string();
    fs::write(&file, PIPELINE).unwrap();
    fs::write(cluster.folder().join("in.jsonl"), "").unwrap();
    let submit = ["submit", &file, "--param", &format!("folder={}", cluster.folder().display())];
    let connect = ["--connect", &cluster.member("master-1").address];
    let submitted = Command::new(released).args(connect).args(submit).output().unwrap();
    assert!(submitted.status.success(), "{submitted:?}");
    let mut rounds = 0;
    count_again(&cluster, &mut rounds).await;

    let _daemons = upgrade_daemons(&cluster, async || count_again(&cluster, &mut rounds).await).await;

    until("the pipeline moves to this release", SOON, || async { cluster.json(&["upgrade"]) }).await;
    assert_eq!(cluster.json(&["topologies"]).unwrap()["topologies"][0]["release"], env!("CARGO_PKG_VERSION"));
    count_again(&cluster, &mut rounds).await;

    // This also ends the standby period, which `submit` would not do.
    cluster.json(&["restart", "counts", "--wait"]).unwrap();
    let updated = cluster.squall(&[&submit[..], &["--update", "--wait"]].concat());
    assert!(updated.status.success(), "{updated:?}");
    count_again(&cluster, &mut rounds).await;
}

#[tokio::test]
async fn daemons_and_then_the_topology_are_upgraded_without_losing_state() {
    let cluster = Whole::start_with(&binary::of_before().unwrap_or_else(binary::squall), 3, 2);
    let oracle = Oracle::submit_of_before(&cluster);
    let slots = cluster.running("oracle").await;
    let _daemons = upgrade_daemons(&cluster, async || oracle.makes_progress().await).await;
    assert_eq!(cluster.running("oracle").await, slots, "no slot restarts");

    let updated = oracle.of_today().version(&cluster, &["--update", "--wait"]);
    assert!(updated.status.success(), "{updated:?}");
    oracle.makes_progress().await;
    cluster.json(&["deactivate", "oracle"]).unwrap();
    oracle.is_counted().await;
    oracle.is_whole().await;
}
