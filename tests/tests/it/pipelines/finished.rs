//! A topology whose input has ended frees its slots, and its results stay readable.

use std::fs;

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

/// Rejects the row with ID 2, and leaves an alert firing.
const ALERTING: &str = r#"
[spout.ids]
type = "generator"
count = 3
fields = { id = { type = "sequence" } }

[bolt.shares]
sql = "SELECT id, 6 / (id - 2) AS share FROM ids"

[bolt.large]
type = "alert"
input = "shares"
when = "share > 5"
message = "the share is {{ share }}"

[view.latest]
type = "table"
input = "large"
"#;

/// Has no state, and so no checkpoints.
const STATELESS: &str = r#"
[spout.ids]
type = "generator"
count = 3
fields = { id = { type = "sequence" } }

[sink.printed]
type = "stdout"
input = "ids"
"#;

#[test]
fn a_finished_topology_frees_its_slots_and_keeps_its_results() {
    let cluster = Whole::start(1, 1);
    let text = |line: &[&str]| cluster.text(line);
    let submit = |name: &str, body: &str| {
        let file = cluster.folder().join(format!("{name}.toml"));
        fs::write(&file, format!("name = '{name}'\n{body}")).unwrap();
        cluster.json(&["submit", file.to_str().unwrap(), "--wait"]).unwrap();
    };
    let finish = |count: usize| {
        wait_for("finished topologies without processes", || {
            let listed = cluster.json(&["topologies"])?.to_string();
            let is_done = listed.matches(r#""state":"finished""#).count() == count;
            (is_done && cluster.processes_on("worker-1").is_empty()).then_some(()).ok_or(listed + &text(&["status"]))
        });
    };
    submit("alerting", ALERTING);
    finish(1);
    // The second topology takes the freed slot.
    submit("stateless", STATELESS);
    finish(2);

    assert!(text(&["alerts"]).contains("the share is 6"), "{}", text(&["alerts"]));
    assert!(text(&["logs", "alerting"]).contains("rejected a record"), "{}", text(&["logs", "alerting"]));
    let printed = text(&["logs", "stateless"]).replace('\\', "");
    assert_eq!(printed.matches(r#"{"id":"#).count(), 3, "{printed}");
    let status = text(&["status"]);
    assert!(status.contains("shares has rejected 1 record") && !status.contains("stateless"), "{status}");
    assert!(text(&["why", "alerting"]).contains("has finished"));
    cluster.json(&["savepoint", "alerting", "--to", cluster.folder().join("savepoint").to_str().unwrap()]).unwrap();
    cluster.json(&["rebalance", "alerting", "--evenly", "--wait"]).unwrap();
    cluster.json(&["kill", "alerting", "--after", "0s", "--wait"]).unwrap();
    assert_eq!(cluster.json(&["status"]).unwrap()["health"], "green");
}

#[test]
fn a_finished_topology_without_checkpoints_resumes_after_its_last_row() {
    let cluster = Whole::start(1, 1);
    let input = cluster.folder().join("in.jsonl");
    let file = cluster.folder().join("copy.toml");
    let run = |sink: &str, flags: &[&str], last_row: &str| {
        let source = format!("type = 'file'\npath = '{}'\nshared = true\nfields = {{ n = 'int' }}", input.display());
        let body = format!("name = 'copy'\n[spout.rows]\n{source}\n[sink.{sink}]\ntype = 'stdout'\ninput = 'rows'");
        fs::write(&file, body).unwrap();
        cluster.json(&[&["submit", file.to_str().unwrap(), "--wait"], flags].concat()).unwrap();

        wait_for("the last row and the end of the slot", || {
            let has_ended = cluster.processes_on("worker-1").is_empty();
            let logs = cluster.text(&["logs", "copy"]).replace('\\', "");
            if has_ended && logs.contains(last_row) { Ok(logs) } else { Err(logs) }
        })
    };

    fs::write(&input, "{\"n\":1}\n").unwrap();
    run("first", &[], r#"{"n":1}"#);

    fs::write(&input, "{\"n\":1}\n{\"n\":2}\n").unwrap();
    let logs = run("second", &["--update"], r#"{"n":2}"#);

    assert_eq!(logs.matches(r#"{"n":1}"#).count(), 1, "{logs}");
    assert!(!logs.contains("ERROR"), "{logs}");
}
