//! An idle pipeline takes no checkpoints, and still commits new rows, rolls files and gives savepoints.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

const PIPELINE: &str = r#"
name = "quiet"

[checkpoints]
interval = "100ms"

[spout.ids]
type = "file"
path = "FOLDER/in.jsonl"
follow = true
fields = { id = "int" }

[bolt.unique_ids]
type = "dedupe"
input = "ids"
key = ["id"]
within = "24h"

[sink.files]
type = "file"
input = "unique_ids"
path = "FOLDER/out/"
roll_interval = "4s"
"#;

/// Waits until the list of checkpoints has not changed for 20 intervals.
fn await_idle(cluster: &Whole) {
    let mut last = (serde_json::Value::Null, Instant::now());
    wait_for("checkpoints to pause", || {
        let listed = cluster.json(&["checkpoints", "quiet"])?["checkpoints"].clone();
        if listed != last.0 {
            last = (listed, Instant::now());
        }
        (last.1.elapsed() >= Duration::from_secs(2)).then_some(()).ok_or_else(|| last.0.to_string())
    });
}

/// Waits until the rolled files have this many rows.
fn await_rows(folder: &Path, expected: usize) {
    wait_for("rolled files", || {
        let files = fs::read_dir(folder.join("out")).map_err(|error| error.to_string())?.flatten();
        let rolled = files.filter(|file| file.file_name().to_string_lossy().starts_with("part-"));
        let text: String = rolled.filter_map(|file| fs::read_to_string(file.path()).ok()).collect();
        (text.lines().count() == expected).then_some(()).ok_or(text)
    });
}

fn pauses_and_resumes_checkpoints(workers: usize) {
    let cluster = Whole::start(1, workers);
    let folder = cluster.folder().to_str().unwrap();
    let mut input = File::create(format!("{folder}/in.jsonl")).unwrap();
    let file = format!("{folder}/quiet.toml");
    fs::write(&file, PIPELINE.replace("FOLDER", folder)).unwrap();
    cluster.json(&["submit", &file, "--wait"]).unwrap();
    assert_eq!(cluster.slots("quiet").unwrap().len(), workers);

    for id in 1..=2 {
        input.write_all(format!("{{\"id\":1}}\n{{\"id\":{id}}}\n").as_bytes()).unwrap();
        await_rows(cluster.folder(), id);
        await_idle(&cluster);
    }
    wait_for("a green status", || {
        let status = cluster.json(&["status"])?;
        if status["health"] == "green" { Ok(()) } else { Err(status.to_string()) }
    });

    cluster.json(&["savepoint", "quiet", "--to", &format!("{folder}/active")]).unwrap();
    cluster.json(&["deactivate", "quiet", "--wait"]).unwrap();
    cluster.json(&["savepoint", "quiet", "--to", &format!("{folder}/inactive")]).unwrap();
    cluster.json(&["activate", "quiet", "--wait"]).unwrap();

    await_idle(&cluster);
    cluster.json(&["kill", "quiet", "--wait"]).unwrap();
    await_rows(cluster.folder(), 2);
}

#[test]
fn an_idle_pipeline_in_one_slot_skips_checkpoints() {
    pauses_and_resumes_checkpoints(1);
}

#[test]
fn an_idle_pipeline_in_two_slots_skips_checkpoints() {
    pauses_and_resumes_checkpoints(2);
}
