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
    let refusal = project.run(&doubled, "", 1);
    assert!(refusal.contains("SQ5044") && refusal.contains("--reset totals"), "{refusal}");
    assert!(project.run(&renamed(&doubled), "", 1).contains("SQ2946"));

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
    assert!(project.run(&filtered, "", 1).contains("--reset sales"));

    project.run(&renamed(&text), "", 0);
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
