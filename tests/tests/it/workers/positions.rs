//! Tests the source positions that the masters store for topologies without checkpoints.

use std::fs;
use std::io::Write as _;

use squall_tests::until;
use squall_tests::whole::{SOON, Whole};

use super::guard::is;

const PIPELINE: &str = r#"
name = "copy"
params = { folder = "" }
parallelism = 1
checkpoints.enabled = false
spout.rows = { type = "file", path = "${folder}/in.jsonl", follow = true, shared = true, fields = { id = "int" } }
sink.out = { type = "file", input = "rows", path = "${folder}/out.jsonl", shared = true }
"#;

/// Appends a row to the input, and returns the output once it has that row.
async fn copy_row(cluster: &Whole, id: u64) -> String {
    let row = format!("{{\"id\":{id}}}\n");
    let mut input = fs::File::options().append(true).open(cluster.folder().join("in.jsonl")).expect("it exists");
    input.write_all(row.as_bytes()).expect("the folder is writable");

    until("the row is copied", SOON, || async {
        let output = fs::read_to_string(cluster.folder().join("out.jsonl")).unwrap_or_default();
        if output.contains(&row) { Ok(output) } else { Err(output) }
    })
    .await
}

#[tokio::test]
async fn a_source_repeats_no_row_after_its_worker_was_stopped() {
    let cluster = Whole::start(1, 1);
    let file = cluster.folder().join("copy.toml").display().to_string();
    fs::write(&file, PIPELINE).unwrap();
    fs::write(cluster.folder().join("in.jsonl"), "").unwrap();
    cluster.json(&["submit", &file, "--param", &format!("folder={}", cluster.folder().display())]).unwrap();
    copy_row(&cluster, 1).await;

    cluster.terminate("worker-1");
    is(&cluster, "worker-1", "left").await;

    let _daemon = cluster.start_all_again(&["worker-1".to_owned()]);
    assert_eq!(copy_row(&cluster, 2).await, "{\"id\":1}\n{\"id\":2}\n");
}
