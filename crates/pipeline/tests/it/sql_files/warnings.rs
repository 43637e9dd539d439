//! Warnings about results that differ from Flink's.

use super::{KAFKA, topic, valid};

fn warnings(script: &str) -> String {
    valid(script).outline().warnings.join("\n")
}

#[test]
fn a_sink_names_the_declarations_that_it_does_not_follow() {
    for (options, warning) in [
        (
            "'format' = 'avro-confluent', 'avro-confluent.url' = 'http://127.0.0.1:1'",
            "`k` as optional, `n` as long, `ts` as timestamp-micros",
        ),
        ("'format' = 'json', 'json.encode.ignore-null-fields' = 'true'", "writes null fields"),
        ("'format' = 'json', 'sink.partitioner' = 'fixed'", "ignores `sink.partitioner`"),
    ] {
        let sink = format!("CREATE TABLE o (k STRING NOT NULL, n INT, ts TIMESTAMP(3)) WITH ({KAFKA}, {options});");
        let found = warnings(&format!("{}{sink} INSERT INTO o SELECT * FROM s", topic("", "").replace("'t'", "'s'")));
        assert!(found.contains(warning), "{found}");
    }
}

#[test]
fn state_that_is_named_by_its_query_is_reported() {
    let inserts = "CREATE TABLE o (n INT) WITH ('connector' = 'print');
        INSERT INTO o SELECT n FROM s; INSERT INTO o SELECT DISTINCT n FROM s";
    assert_eq!(warnings(&(topic("", "") + inserts)).matches("is named by its text").count(), 1);
}
