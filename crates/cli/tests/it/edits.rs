//! Edits between local runs with `--state`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

/// Totals over a log.
const LOG: &str = r#"name = "t"
[spout.sales]
type = "file"
path = "in.jsonl"
fields = { shop = "text", cents = "int" }
[bolt.totals]
sql = "SELECT shop, sum(cents) AS total FROM sales GROUP BY shop"
[sink.out]
type = "file"
input = "totals"
path = "out.jsonl"
"#;

struct Project(TempDir);

impl Project {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn feed(&self, lines: &[&str]) {
        let mut file = std::fs::File::options().create(true).append(true).open(self.0.path().join("in.jsonl")).unwrap();
        lines.iter().for_each(|line| writeln!(file, "{line}").unwrap());
    }

    /// Runs a command with `text` as `t.toml`, and returns its stdout and stderr.
    #[track_caller]
    fn squall(&self, line: &str, text: &str, code: i32) -> String {
        std::fs::write(self.0.path().join("t.toml"), text).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_squall"));
        command.env_clear().env("HOME", "/nowhere").current_dir(self.0.path()).stdin(Stdio::null());

        let output = command.args(line.split_whitespace()).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "squall {line}: {printed}");
        printed
    }

    #[track_caller]
    fn run(&self, text: &str, flags: &str, code: i32) -> String {
        self.squall(&format!("run t.toml --state state {flags}"), text, code)
    }

    fn rows(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.0.path().join("out.jsonl")).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Returns the last total of each shop, from rows or from change events.
    fn totals(&self) -> String {
        let mut totals = BTreeMap::new();
        for row in self.rows() {
            let row = row.get("after").unwrap_or(&row);
            totals.extend(row["shop"].as_str().map(|shop| (shop.to_owned(), row["total"].clone())));
        }
        Vec::from_iter(totals.iter().map(|(shop, total)| format!("{shop}={total}"))).join(" ")
    }
}

fn renamed(text: &str) -> String {
    text.replace("sales", "orders").replace("totals", "sums").replace("sink.out", "sink.written")
}

#[test]
fn renames_keep_the_totals_and_a_reset_computes_them_again() {
    let project = Project::new();
    project.feed(&[r#"{"shop":"a","cents":10}"#, r#"{"shop":"b","cents":20}"#]);
    project.run(LOG, "", 0);

    project.feed(&[r#"{"shop":"a","cents":1}"#]);
    assert!(project.run(&renamed(LOG), "", 0).contains("`orders` continues where `sales` stopped"));
    assert_eq!(project.totals(), "a=11 b=20");
    assert!(project.squall("state --state state sums --for-key a", LOG, 0).contains("11"));

    let doubled = LOG.replace("sum(cents)", "sum(cents * 2)");
    let refusal = project.run(&doubled, "--from-now-on", 1);
    assert!(refusal.contains("SQ5044") && refusal.contains("--reset totals"), "{refusal}");
    assert!(project.run(&renamed(&doubled), "--from-now-on", 1).contains("SQ2946"));

    project.run(&renamed(&doubled), "--reset orders", 0);
    assert_eq!(project.totals(), "a=22 b=40");

    project.feed(&[r#"{"shop":"b","cents":1}"#]);
    project.run(&doubled, "", 0);
    assert_eq!(project.totals(), "a=22 b=42");
}

#[test]
fn a_query_over_changes_can_be_renamed_but_not_changed() {
    let text = LOG
        .replace("fields = { ", "format = 'debezium-json'\nkey = ['id']\nfields = { id = 'int', ")
        .replace("path = \"out.jsonl\"", "path = 'out.jsonl'\nformat = 'debezium-json'");
    let project = Project::new();
    project.feed(&[
        r#"{"op":"c","after":{"id":1,"shop":"a","cents":100}}"#,
        r#"{"op":"c","after":{"id":2,"shop":"a","cents":5}}"#,
    ]);
    project.run(&text, "", 0);

    project.feed(&[r#"{"op":"d","before":{"id":1}}"#]);
    let filtered = text.replace("GROUP BY", "WHERE cents < 50 GROUP BY");
    let refusal = project.run(&filtered, "", 1);
    assert!(refusal.contains("--rebuild") && refusal.contains("--reset out"), "{refusal}");

    project.run(&renamed(&text), "", 0);
    assert_eq!(project.totals(), "a=5");

    project.feed(&[r#"{"op":"c","after":{"id":3,"shop":"b","cents":60}}"#]);
    std::fs::write(project.0.path().join("out.jsonl"), "").unwrap();
    project.run(&renamed(&filtered), "--rebuild --reset written", 0);
    assert_eq!(project.totals(), "a=5");
}

#[test]
fn a_renamed_source_keeps_its_positions_without_checkpoints() {
    let text = LOG.replace("sum(cents)", "cents").replace(" GROUP BY shop", "") + "[checkpoints]\nenabled = false\n";
    let project = Project::new();

    for text in [text.clone(), renamed(&text), renamed(&text), text] {
        project.feed(&[r#"{"shop":"a","cents":10}"#]);
        project.run(&text, "", 0);
    }
    assert_eq!(project.rows().len(), 4);
}

const ARCHIVE: &str = "[sink.archive]\ntype = 'file'\ninput = 'sales'\npath = 'archive.jsonl'\n";

#[test]
fn a_rebuild_computes_all_totals_again_and_repeats_no_archived_row() {
    let text = format!("{LOG}{ARCHIVE}");
    let project = Project::new();
    project.feed(&[r#"{"shop":"a","cents":10}"#, r#"{"shop":"a","cents":1}"#, r#"{"shop":"b","cents":20}"#]);
    project.run(&text, "", 0);

    let doubled = text.replace("sum(cents)", "sum(cents * 2)") + &ARCHIVE.replace("archive", "second");
    assert!(project.run(&doubled, "--from-now-on", 1).contains("--rebuild"));

    project.feed(&[r#"{"shop":"c","cents":5}"#]);
    project.run(&doubled, "--rebuild", 0);
    assert_eq!((project.totals().as_str(), project.rows().len()), ("a=22 b=40 c=10", 6));

    project.feed(&[r#"{"shop":"c","cents":1}"#]);
    project.run(&doubled, "", 0);
    project.run(&renamed(&doubled.replace("* 2", "* 3")), "--rebuild", 0);
    assert_eq!(project.totals(), "a=33 b=60 c=18");

    let read = |name| std::fs::read_to_string(project.0.path().join(name)).unwrap();
    assert_eq!(["archive.jsonl", "second.jsonl"].map(read), ["in.jsonl"; 2].map(read));
}

#[test]
fn a_revision_in_the_file_has_no_effect() {
    let text = LOG.replace("sum(cents)", "sum(ceil(cents * 1.1))");
    let project = Project::new();
    project.feed(&[r#"{"shop":"a","cents":100}"#]);
    assert!(project.run(&format!("sql_revision = 1\n{text}"), "", 0).contains("`sql_revision` has no effect"));

    project.feed(&[r#"{"shop":"a","cents":100}"#]);
    assert!(!project.run(&text, "", 0).contains("--rebuild"));
    assert_eq!(project.totals(), "a=220.0");
}

#[test]
fn each_version_of_a_list_of_values_is_written_once() {
    let folder = Project::new();
    let script = |values: &str| {
        format!(
            "SET 'pipeline.name' = 'seed';
             CREATE TABLE o (n INT) WITH ('connector' = 'filesystem', 'path' = 'out', 'squall.path' = 'out.jsonl',
               'format' = 'json'); INSERT INTO o VALUES {values}"
        )
    };
    let written = || Vec::from_iter(folder.rows().iter().map(|row| row["n"].as_i64().unwrap()));

    for (values, flags) in
        [("(1), (2)", ""), ("(1),  (2)", ""), ("(1), (2)", "--rebuild"), ("(0), (1), (3)", ""), ("(7)", "")]
    {
        folder.run(&script(values), flags, 0);
    }
    assert_eq!(written(), [1, 2, 0, 1, 3, 7]);
}

#[test]
fn a_stop_discards_a_rebuild() {
    let project = Project::new();
    project.feed(&[r#"{"shop":"a","cents":10}"#; 3]);
    project.run(LOG, "", 0);

    // The replay ends after the stop, but before its timeout.
    let slow = LOG.replace("sum(cents)", "sum(cents * 2)").replace("fields", "rate = 1\nfields");
    project.run(&slow, "--rebuild --for 1ms --drain-timeout 4s", 1);

    project.run(LOG, "", 0);
    assert_eq!(project.totals(), "a=30");
}

#[test]
fn a_rebuild_refuses_a_file_that_has_changed() {
    let project = Project::new();
    project.feed(&[r#"{"shop":"a","cents":10}"#]);
    project.run(LOG, "", 0);

    std::fs::write(project.0.path().join("in.jsonl"), "{\"shop\":\"a\",\"cents\":70}\n").unwrap();
    assert!(project.run(LOG, "--rebuild", 1).contains("has been changed"));

    // The source takes it for the next file at that path.
    project.run(LOG, "", 0);
    assert!(project.run(LOG, "--rebuild", 1).contains("was rotated or rewritten"));
    assert_eq!(project.totals(), "a=80");
}

#[test]
fn a_rebuild_fires_and_resolves_only_the_alerts_that_differ() {
    let alert = "[bolt.high]\ntype = 'alert'\ninput = 'totals'\nkey = ['shop']\nwhen = 'total > 10'\n";
    let text = LOG.replace("input = \"totals\"", "input = 'high'") + alert;
    let project = Project::new();
    project.feed(&[r#"{"shop":"a","cents":20}"#, r#"{"shop":"b","cents":30}"#, r#"{"shop":"c","cents":6}"#]);
    project.run(&text, "", 0);

    project.run(
        &text.replace("sum(cents)", "sum(cents * 2)").replace("GROUP", "WHERE cents < 30 GROUP"),
        "--rebuild",
        0,
    );
    let mut events = Vec::from_iter(project.rows().iter().map(|row| format!("{} {}", row["shop"], row["state"])));
    events.sort();
    assert_eq!(events.join(",").replace('"', ""), "a firing,b firing,b resolved,c firing");
}
