//! An idle pipeline takes no checkpoints, and still commits new rows, rolls files and gives savepoints.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

const PIPELINE: &str = r#"
name = "NAME"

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
fn await_idle(cluster: &Whole, name: &str) {
    let mut last = (serde_json::Value::Null, Instant::now());
    wait_for("checkpoints to pause", || {
        let listed = cluster.json(&["checkpoints", name])?["checkpoints"].clone();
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

fn pauses_and_resumes_checkpoints(cluster: &Whole, name: &str, slots: usize) {
    let path = cluster.folder().join(name);
    fs::create_dir(&path).unwrap();
    let folder = path.to_str().unwrap();
    let mut input = File::create(format!("{folder}/in.jsonl")).unwrap();
    let file = format!("{folder}/quiet.toml");
    fs::write(&file, PIPELINE.replace("NAME", name).replace("FOLDER", folder)).unwrap();
    cluster.json(&["submit", &file, "--max-slots", &slots.to_string(), "--wait"]).unwrap();
    assert_eq!(cluster.slots(name).unwrap().len(), slots);

    for id in 1..=2 {
        input.write_all(format!("{{\"id\":1}}\n{{\"id\":{id}}}\n").as_bytes()).unwrap();
        await_rows(&path, id);
        await_idle(cluster, name);
    }
    wait_for("a green status", || {
        let status = cluster.json(&["status"])?;
        if status["health"] == "green" { Ok(()) } else { Err(status.to_string()) }
    });

    cluster.json(&["savepoint", name, "--to", &format!("{folder}/active")]).unwrap();
    cluster.json(&["deactivate", name, "--wait"]).unwrap();
    cluster.json(&["savepoint", name, "--to", &format!("{folder}/inactive")]).unwrap();
    cluster.json(&["activate", name, "--wait"]).unwrap();

    await_idle(cluster, name);
    cluster.json(&["kill", name, "--wait"]).unwrap();
    await_rows(&path, 2);
}

#[test]
fn an_idle_pipeline_skips_checkpoints_in_one_slot_or_two() {
    let cluster = Whole::start(1, 2);
    std::thread::scope(|scope| {
        scope.spawn(|| pauses_and_resumes_checkpoints(&cluster, "one", 1));
        scope.spawn(|| pauses_and_resumes_checkpoints(&cluster, "two", 2));
    });
}
