//! Forms that public scripts for Flink, Arroyo and RisingWave have.
//!
//! The defaults of Arroyo and RisingWave are those in their sources: `arroyo-planner/src/types.rs`, and RisingWave's
//! `common/src/cast/mod.rs` and `connector/src/sink/encoder/json.rs`.

use std::fs;

use super::dialect::FLINK;
use super::results::{CSV_IN, CSV_OUT, run};
use super::{parse, topic, valid};

fn json(table: &str) -> String {
    table.replace("csv", "json")
}

#[test]
fn a_session_zone_converts_instants_and_the_bounds_of_their_windows() {
    let script = |zone: &str, query: &str| {
        format!(
            "{FLINK} SET 'table.local-time-zone' = '{zone}';
             CREATE TABLE s (ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts) {CSV_IN};
             CREATE TABLE o (local TIMESTAMP(3), text STRING) {CSV_OUT};
             INSERT INTO o {query}"
        )
    };
    let windows = |length: &str| {
        format!(
            "SELECT window_start, CAST(window_end AS STRING) FROM TABLE(TUMBLE(TABLE s, DESCRIPTOR(ts), INTERVAL {length}))
             GROUP BY window_start, window_end"
        )
    };

    for zone in ["Asia/Shanghai", "GMT+08:00"] {
        let rows = run(&script(zone, "SELECT ts, DATE_FORMAT(ts, 'HH:mm') FROM s"), "90000\n");
        assert_eq!(rows, ["1970-01-01 08:01:30,08:01"]);
    }
    let rows = run(&script("Asia/Shanghai", &windows("'1' MINUTE")), "90000\n");
    assert_eq!(rows, ["1970-01-01 08:01:00,1970-01-01 08:02:00.000"]);

    let refusal = |text: &str| parse(text).err().unwrap().to_string();
    assert!(refusal(&script("Asia/Shanghai", &windows("'1' DAY"))).contains("does not follow the session's time zone"));
    assert!(refusal(&script("Asia/Shanghay", &windows("'1' MINUTE"))).contains("time zone"));
    assert!(refusal(&script("Asia/Shanghai", "SELECT ts, '' FROM s").replace(FLINK, "")).contains("only to Flink's"));
}

#[test]
fn partitioned_files_are_written_and_read_again() {
    let lake = tempfile::tempdir().unwrap();
    let table = format!(
        "CREATE TABLE lake (shop STRING, n INT, `hour` INT) PARTITIONED BY (shop, `hour`) WITH ('connector' = 'filesystem',
           'path' = '{}', 'format' = 'csv', 'sink.partition-commit.delay' = '0s');",
        lake.path().display()
    );

    let copy = format!("CREATE TABLE o {CSV_OUT} AS SELECT n FROM s");
    let write = format!(
        "CREATE TABLE s (shop STRING, n INT, h INT) {CSV_IN}; {table} INSERT INTO lake SELECT * FROM s; {copy}"
    );
    run(&write, "a/b,1,7\n,2,8\n");

    let file = fs::read_dir(lake.path().join("shop=a%2Fb/hour=7")).unwrap().next().unwrap().unwrap();
    assert_eq!(fs::read_to_string(file.path()).unwrap(), "1\n");
    assert_eq!(run(&format!("{table} CREATE TABLE o {CSV_OUT} AS SELECT * FROM lake"), ""), [",2,8", "a/b,1,7"]);

    assert!(lake.path().join("shop=__HIVE_DEFAULT_PARTITION__/hour=8").is_dir());
    run(&format!("{FLINK} {write}"), ",3,9\n");
    assert!(lake.path().join("shop=__DEFAULT_PARTITION__/hour=9").is_dir());
}

#[test]
fn flinks_window_time_is_a_whole_millisecond() {
    let script = format!(
        "{FLINK} CREATE TABLE s (ts TIMESTAMP(3), WATERMARK FOR ts AS ts) {CSV_IN};
         CREATE TABLE o (last TIMESTAMP(6), n BIGINT) {CSV_OUT};
         INSERT INTO o SELECT window_time, COUNT(*) FROM TABLE(TUMBLE(TABLE s, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
         GROUP BY window_start, window_end, window_time"
    );
    assert_eq!(run(&script, "2026-03-01 00:00:05\n"), ["2026-03-01 00:00:59.999,1"]);
}

#[test]
fn constant_rows_are_inserted() {
    let table = format!("CREATE TABLE o (name STRING, age INT, paid DECIMAL(5, 2)) {CSV_OUT};");
    let inserts = "INSERT INTO o VALUES ('it''s', 35, 1.5), ('b', NULL, 2); INSERT INTO o (age) SELECT 1 + 2;
                   INSERT INTO o VALUES ('c', NULL, NULL)";

    for dialect in ["", FLINK] {
        assert_eq!(run(&format!("{dialect} {table} {inserts}"), ""), [",3,", "b,,2.00", "c,,", "it's,35,1.50"]);
    }
}

#[test]
fn other_forms_are_accepted() {
    let timed = topic("pt AS PROCTIME(), WATERMARK FOR ts AS ts", "");
    let by_arrival = timed.clone() + "SELECT count(*) FROM s GROUP BY TUMBLE(pt, INTERVAL '1' MINUTE)";
    assert!(valid(&by_arrival).outline().warnings.concat().contains("ignores its WATERMARK"));

    let names = |text: &str| Vec::from_iter(valid(text).outline().components.into_iter().map(|it| it.name));
    let matched = topic("", "").replace("'topic' = 't'", "'topic-pattern' = '(a.*|b)'") + "SELECT k FROM s";
    assert!(names(&matched).contains(&"s".to_owned()));
    let copied =
        matched.replace("SELECT k FROM s", &topic("", "").replace("TABLE s", "TABLE o").replace("'t'", "'all'"));
    let warnings = valid(&format!("{copied} INSERT INTO o SELECT * FROM s")).outline().warnings.concat();
    assert!(warnings.contains("`o` writes `all`, which matches the pattern of `s`"), "{warnings}");
    assert!(parse(&matched.replace("(a", "((a")).err().unwrap().to_string().contains("invalid regular expression"));

    let unquoted = "SET state.checkpoints.dir = s3a://bucket/checkpoints;";
    assert!(names(&format!("{unquoted} {timed} SELECT k FROM s; SELECT n FROM s")).contains(&"select-2".to_owned()));

    let generated = format!(
        "CREATE TABLE g (buyer ROW<name STRING, age INT>) WITH ('connector' = 'datagen', 'number-of-rows' = '1',
           'fields.buyer.name.length' = '3', 'fields.buyer.age.min' = '5', 'fields.buyer.age.max' = '5');
         CREATE TABLE o {CSV_OUT} AS SELECT char_length(buyer.name), buyer.age FROM g"
    );
    assert_eq!(run(&generated, ""), ["3,5"]);
}

#[test]
fn an_unused_arrival_time_does_not_prevent_a_rebuild() {
    let clock_features = |query: &str| {
        let script = format!("CREATE TABLE s (k STRING, pt AS PROCTIME()) {CSV_IN}; {query}");
        serde_json::to_string(&valid(&script).plan().unwrap()).unwrap().matches("proctime()").count()
    };

    assert_eq!(clock_features("SELECT k, count(*) FROM s GROUP BY k"), 0);
    assert!(clock_features("SELECT k, max(pt) FROM s GROUP BY k") > 0);
}

#[test]
fn an_invalid_field_is_null_where_the_dialect_says_so() {
    let source = json(CSV_IN).replace(')', ", 'json.ignore-parse-errors' = 'true')");
    let script = format!("CREATE TABLE s (n INT, k STRING) {source}; CREATE TABLE o {CSV_OUT} AS SELECT * FROM s;");
    let input = "{\"n\":\"x\",\"k\":\"a\"}\nnot JSON\n{\"n\":1,\"k\":\"b\"}\n";

    assert_eq!(run(&format!("{script} {FLINK}"), input), [",a", "1,b"]);
    assert_eq!(run(&script, input), ["1,b"]);
}

#[test]
fn risingwave_guesses_units_folds_names_and_writes_its_own_forms() {
    let script = format!(
        "SET 'squall.dialect' = 'risingwave';
         CREATE SOURCE s (userId INT, at TIMESTAMP, zoned TIMESTAMPTZ, day DATE, price DECIMAL) {};
         CREATE SINK o FROM s {}",
        json(CSV_IN),
        json(CSV_OUT)
    );
    let input = r#"{"userId":"x","at":1767225600,"zoned":1767225600500000,"day":1,"price":2.5}"#;

    let expected =
        r#"{"userid":null,"at":1767225600000,"zoned":"2026-01-01T00:00:00.500000Z","day":719164,"price":"2.5"}"#;
    assert_eq!(run(&script, input), [expected]);
}

#[test]
fn arroyo_reads_a_number_in_the_unit_of_its_column() {
    let script = format!(
        "SET 'squall.dialect' = 'arroyo';
         CREATE TABLE s (a TIMESTAMP, b TIMESTAMP(3), c TIMESTAMP(0)) {};
         CREATE TABLE o {} AS SELECT a, b, c AS Whole FROM s",
        json(CSV_IN),
        json(CSV_OUT)
    );

    let expected = r#"{"a":"1970-01-01T00:00:01.000200","b":"1970-01-01T00:00:01.200","whole":"1970-01-01T00:00:01"}"#;
    assert_eq!(run(&script, r#"{"a":1000200000,"b":1200,"c":1}"#), [expected]);
}

#[test]
fn a_change_log_without_a_primary_key_gets_a_warning() {
    let warnings = |key: &str| {
        let table = topic(key, "").replace("'json'", "'debezium-json'");
        let script = format!("{FLINK} SET 'table.exec.source.cdc-events-duplicate' = 'true'; {table} SELECT * FROM s");
        valid(&script).outline().warnings.concat()
    };

    assert!(warnings("").contains("must have the whole old row"));
    assert!(!warnings("PRIMARY KEY (k) NOT ENFORCED").contains("PRIMARY KEY"));
}
