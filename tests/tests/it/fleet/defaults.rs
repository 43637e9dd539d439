//! The defaults that depend on the rest of a pipeline, and their notes in status.

use std::fs::{self, File};
use std::io::Write as _;

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

const FILE: &str = r#"name = "t"
deploy = { keep_old = "1ms" }

[spout.s]
type = "file"
path = "FOLDER/in.jsonl"
follow = true
fields = { n = "int", at = "timestamp" }
event_time = { field = "at", max_delay = "0s", idle_after = "100ms" }

[bolt]
mean.sql = "SELECT avg(n) AS mean FROM TUMBLE(s, at, INTERVAL '1 second') GROUP BY window_end"
recent.sql = "SELECT count(*) AS n FROM s WHERE at > now() - INTERVAL '1 day'"

[sink]
means = { type = "file", input = "mean", path = "FOLDER/means.jsonl" }
counts = { type = "file", input = "recent", path = "FOLDER/counts.jsonl", format = "debezium-json" }
"#;

#[test]
fn a_window_waits_for_a_stalled_producer_and_updates_keep_the_clock() {
    let cluster = Whole::start(1, 2);
    let folder = cluster.folder();
    let path = folder.join("t.toml");
    let file = path.to_str().unwrap();
    let text = FILE.replace("FOLDER", folder.to_str().unwrap());

    let mut input = File::create(folder.join("in.jsonl")).unwrap();
    let mut send = |n: u32, second: &str| writeln!(input, r#"{{"n":{n},"at":"2020-01-01T00:00:{second}Z"}}"#).unwrap();

    fs::write(&path, text.replace(", format = \"debezium-json\"", "")).unwrap();
    for command in ["apply", "submit"] {
        let output = cluster.squall(&[command, file]);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!output.status.success() && printed.contains("follow_clock = false"), "{printed}");
    }

    // The clock would close this row's window as soon as the source is idle.
    send(10, "00.999");
    fs::write(&path, &text).unwrap();
    cluster.json(&["apply", file]).unwrap();
    wait_for("the note", || {
        let notes = cluster.json(&["status"]).unwrap()["notes"].to_string();
        if notes.contains("`s` is idle, and its last windows wait") { Ok(()) } else { Err(notes) }
    });

    send(20, "00.999");
    send(0, "01.000");
    wait_for("the mean of both rows", || {
        let means = fs::read_to_string(folder.join("means.jsonl")).unwrap_or_default();
        if means == "{\"mean\":15.0}\n" { Ok(()) } else { Err(means) }
    });

    let planned = cluster.json(&["plan", "submit", "--update", file]).unwrap().to_string();
    assert!(!planned.contains("follow_clock"), "{planned}");
}
