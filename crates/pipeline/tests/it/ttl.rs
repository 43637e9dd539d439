//! The option `ttl` across stops of a pipeline, and its warnings.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use squall::{Options, Runner, Timestamp};

use crate::{valid, with_query};

const FILE: &str = r#"name = "t"
params = { folder = "" }
spout.s = { type = "file", path = "${folder}/in.jsonl", follow = true, fields = { k = "text", n = "int" } }

[bolt.q]
ttl = "1h"
"#;

/// Resumes a pipeline on the given day, until it has read one more row.
fn run_on(day: u32, bolt: &str, folder: &Path) {
    let mut input = File::options().create(true).append(true).open(folder.join("in.jsonl")).unwrap();
    writeln!(input, "{}", json!({ "k": "x", "n": day })).unwrap();

    let format = if bolt.contains("ORDER BY") { "debezium-json" } else { "json" };
    let sink = format!("[sink.out]\ntype = 'file'\ninput = 'q'\npath = '${{folder}}/out.jsonl'\nformat = '{format}'");
    let pipeline =
        valid(&format!("{FILE}parallelism = {day}\n{bolt}\n{sink}"), &[("folder", folder.to_str().unwrap())]);
    let epoch = Some(Timestamp::from_millis((20_000 + i64::from(day)) * 86_400_000));
    let runner = Runner::new(pipeline.local(1, true).unwrap().build().unwrap())
        .options(Options { cores: 1, epoch, ..Options::default() })
        .state_dir(folder.join("state"))
        .without_signals();

    let mut stopper = Some(runner.stopper());
    let runner = runner.every(Duration::from_millis(5), move |progress| {
        let has_read = progress.snapshot.component("s").is_some_and(|source| source.total.emitted > 0);
        if let Some(stopper) = stopper.take_if(|_| has_read) {
            stopper.stop();
        }
    });
    let outcome = runner.run().unwrap();
    assert!(outcome.is_success(), "{}", outcome.report());
}

#[test]
fn stopped_time_does_not_count() {
    for (bolt, expected) in [
        ("sql = 'SELECT k, count(*) AS v FROM s GROUP BY k'", json!([1, 2, 3])),
        ("sql = 'SELECT b.n AS v FROM s a JOIN s b ON a.k = b.k WHERE a.n = 1'", json!([1, 2, 3])),
        ("sql = 'SELECT n AS v FROM s QUALIFY row_number() OVER (PARTITION BY k) = 1'", json!([1])),
        ("sql = 'SELECT k, n AS v FROM s QUALIFY row_number() OVER (PARTITION BY k ORDER BY n) = 1'", json!([1])),
        (
            "type = 'anomaly'\ninput = 's'\nkey = ['k']\nfeatures = ['n % 1']\nmin_rows = 2\noutput = 'v'",
            json!([null, null, 0.0]),
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        (1..=3).for_each(|day| run_on(day, bolt, folder.path()));

        let output = fs::read_to_string(folder.path().join("out.jsonl")).unwrap();
        let rows = output.lines().map(|line| line.parse::<Value>().unwrap());
        let values: Value = rows.map(|row| row.get("after").unwrap_or(&row)["v"].clone()).collect();
        assert_eq!(values, expected, "{bolt}");
    }
}

#[test]
fn the_outage_of_a_source_does_not_count() {
    let code = r#"
import time

def rows(position):
    if not position:
        yield {"k": "x"}, time.time()
        raise ConnectionError("on purpose")
    if time.time() < position + 8:
        raise ConnectionError("on purpose")
    yield {"k": "x"}, position
"#;
    let text = r#"name = "t"
params = { folder = "" }
spout.s = { type = "python", script = "${folder}/s.py", function = "rows", fields = { k = "text" } }
bolt.q = { sql = "SELECT k, count(*) AS n FROM s GROUP BY k", ttl = "6s" }
sink.out = { type = "file", input = "q", path = "${folder}/out.jsonl" }
"#;
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("s.py"), code).unwrap();

    let pipeline = valid(text, &[("folder", folder.path().to_str().unwrap())]);
    let runner = Runner::new(pipeline.local(1, true).unwrap().build().unwrap());
    let outcome = runner.state_dir(folder.path().join("state")).without_signals().run().unwrap();

    let output = fs::read_to_string(folder.path().join("out.jsonl")).unwrap();
    assert_eq!(output.lines().last(), Some(r#"{"k":"x","n":2}"#), "{}", outcome.report());
}

#[test]
fn check_warns_of_a_join_that_ttl_does_not_cover() {
    let warnings = |from: &str| {
        let sql = format!("SELECT a.k, c.n FROM {from} LEFT JOIN s c ON a.n = c.n");
        let file = with_query(&sql, "ttl = '1h'").replace("input = ", "emit = 'final'\ninput = ");
        valid(&file, &[]).outline().warnings.concat()
    };

    assert_eq!(warnings("s a"), "");
    assert!(warnings("s a JOIN s b ON a.k = b.k").contains("a bolt with its own `ttl`"));
    assert!(warnings("s a LEFT JOIN s b ON a.k = b.k").contains("until its input removes it"));
}
