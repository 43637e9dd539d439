//! Warnings about results that differ from Flink's.

use super::{KAFKA, topic, valid};

fn warnings(script: &str) -> String {
    valid(script).outline().warnings.join("\n")
}

#[test]
fn expressions_are_compared_only_with_flink() {
    for (expression, warning) in [
        ("REGEXP_REPLACE(k, ',', '')", "only the first match"),
        ("CAST(d AS INT)", "drops the fraction"),
        ("TRY_CAST(sum(d) AS BIGINT)", "drops the fraction"),
        ("SUBSTRING(k FROM 0 FOR 1)", "reads 0 as 1"),
        ("SUBSTR(k, -1)", "from the end"),
        ("CAST(ts AS STRING)", "DATE_FORMAT"),
        ("CAST(n > 1 AS VARCHAR)", "TRUE"),
        ("LOG(n)", "base 10"),
    ] {
        let of = |option| warnings(&format!("{}SELECT {expression} FROM s", topic("d DECIMAL(5, 2)", option)));
        assert!(of("").contains(warning), "{expression}: {}", of(""));
        assert!(!of("type = 'source'").contains("Flink"), "{expression}");
    }

    let same = "SELECT REGEXP_REPLACE(k, ',', '', 'g'), CAST(k AS INT), CAST(FLOOR(d) AS INT), CAST(n AS STRING),
        SUBSTR(k, 1), YEAR(ts), UNIX_TIMESTAMP(ts), LOG(2, n) FROM s";
    assert_eq!(warnings(&(topic("d DOUBLE", "") + same)), "");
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
