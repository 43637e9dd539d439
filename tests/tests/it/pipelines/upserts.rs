//! Changes on their way from Debezium's events through a query to a keyed Kafka topic, and back.

use std::fs;
use std::process::Command;

use squall_test_servers::Kafka;

const EVENTS: &str = r#"{"op":"r","after":{"id":1,"shop":"a","total":"BOI="}}
{"op":"c","after":{"id":2,"shop":"b","total":"ZA=="}}
{"op":"c","after":{"id":3,"shop":"a","total":"ZA=="}}
"#;
/// The last order of the shop `b` moves to another one.
const LATER: &str = r#"{"op":"u","after":{"id":2,"shop":"c","total":"ZA=="}}
{"op":"d","before":{"id":3}}
"#;

const WRITER: &str = r#"name = "writer"
[spout.orders]
type = "file"
path = "events.jsonl"
format = "debezium-json"
fields = { id = "int", shop = "text", total = "decimal(8,2)" }
key = ["id"]
[bolt.totals]
sql = "SELECT shop, sum(total) AS total FROM orders GROUP BY shop"
[sink.out]
type = "kafka"
input = "totals"
brokers = "BROKERS"
topic = "totals"
key = ["shop"]
emit = "upsert"
"#;

const READER: &str = r#"name = "reader"
[spout.totals]
type = "kafka"
brokers = "BROKERS"
topic = "totals"
bounded = true
fields = { shop = "text", total = "decimal(8,2)" }
key = ["shop"]
[sink.out]
type = "stdout"
input = "totals"
format = "csv"
emit = "final"
"#;

pub fn a_topic_follows_an_updating_result(kafka: &Kafka) {
    kafka.create_topic("totals", 2);
    let folder = tempfile::tempdir().unwrap();
    let run = |pipeline: &str, arguments: &[&str]| {
        fs::write(folder.path().join("t.toml"), pipeline.replace("BROKERS", &kafka.brokers())).unwrap();
        let mut squall = Command::new(squall_tests::binary::squall());
        let output = squall.current_dir(folder.path()).args(["run", "t.toml"]).args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    for events in [EVENTS.to_owned(), format!("{EVENTS}{LATER}")] {
        fs::write(folder.path().join("events.jsonl"), events).unwrap();
        run(WRITER, &["--state", "state"]);
    }
    let sizes = kafka.kcat(&["-C", "-e", "-t", "totals", "-f", "%k %S\n"], "");
    assert_eq!(sizes.lines().rfind(|line| line.starts_with('b')), Some("b -1"), "{sizes}");
    let table = run(READER, &[]);
    let mut rows = Vec::from_iter(table.lines().skip(1));
    rows.sort_unstable();
    assert_eq!(rows, ["a,12.50", "c,1.00"]);
}
