//! The scripts that need Flink's treatment of time.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::time::{Duration, Instant};

use serde_json::json;
use squall::Timestamp;
use squall_control::edit::{Choices, PLAN, review};
use squall_test_servers::Kafka;
use squall_types::topology::Topology;

use super::dialect::FLINK;
use super::results::{CSV_IN, CSV_OUT, run};
use super::{JDBC, KAFKA, compile, parse, portable, valid};

const MINUTE: &str = "INTERVAL '1' MINUTE";
const LAST: &str = "CREATE VIEW l AS SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY ts DESC) AS r FROM s) WHERE r = 1;";

/// Creates the rows 1 to 3, moves the first to `b`, and deletes the second.
const CHANGES: &str = r#"{"op":"c","after":{"id":1,"k":"a","n":1}}
{"op":"c","after":{"id":2,"k":"a","n":2}}
{"op":"c","after":{"id":3,"k":"a","n":4}}
{"op":"u","before":{"id":1,"k":"a","n":1},"after":{"id":1,"k":"b","n":8}}
{"op":"d","before":{"id":2,"k":"a","n":2}}
"#;

/// Returns a script whose sink `o` only appends, and whose inputs do not end.
fn script(statements: &str) -> String {
    let columns = "id INT, k STRING, pt AS PROCTIME(), n INT";
    format!(
        "{FLINK}
         CREATE TABLE s ({columns}, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ({KAFKA}, 'format' = 'json');
         CREATE TABLE c ({columns}, ts AS TO_TIMESTAMP_LTZ(n, 3), WATERMARK FOR ts AS ts) WITH ({KAFKA}, 'format' = 'json');
         CREATE TABLE db ({columns}, PRIMARY KEY (id) NOT ENFORCED) WITH ({KAFKA}, 'format' = 'debezium-json');
         CREATE TABLE dim (k STRING, name STRING) WITH ({JDBC});
         CREATE TABLE o (k STRING, n BIGINT) WITH ({KAFKA}, 'format' = 'json');
         {statements}"
    )
}

fn count(input: &str, time: &str) -> String {
    format!("INSERT INTO o SELECT k, COUNT(*) FROM {input} GROUP BY k, TUMBLE({time}, {MINUTE});")
}

#[test]
fn these_results_only_append() {
    let window =
        format!("CREATE VIEW w AS SELECT k, COUNT(*) AS n, PROCTIME() AS t FROM s GROUP BY k, TUMBLE(ts, {MINUTE});");
    let joined = "CREATE VIEW j AS SELECT s.k, PROCTIME() t FROM s JOIN c ON s.id = c.id;";
    let first = |input: &str, time: &str| {
        format!(
            "INSERT INTO o SELECT k, n FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY {time}) AS r FROM {input}) WHERE r = 1"
        )
    };

    for statements in [
        count("c", "pt") + &count("c", "ts"),
        count("s", "pt") + &count("s", "ts"),
        count("c", "PROCTIME()"),
        first("c", "pt"),
        first("c", "PROCTIME()"),
        window.clone() + &count("w", "t"),
        window.clone() + &first("w", "t"),
        window + "INSERT INTO o SELECT name, n FROM w JOIN dim FOR SYSTEM_TIME AS OF w.t ON w.k = dim.k",
        joined.to_owned() + &count("j", "t"),
        joined.to_owned() + "INSERT INTO o SELECT j.k, n FROM j JOIN db FOR SYSTEM_TIME AS OF j.t ON j.k = db.k",
        count("db", "pt"),
        LAST.to_owned() + &count("l", "ts"),
        LAST.to_owned() + &count("l", "pt"),
        LAST.replace("FROM s", "FROM c") + &count("l", "ts"),
    ] {
        // A master checks the portable form again.
        assert!(portable(&script(&statements)).contains("[sink.o]"), "{statements}");
    }
}

#[test]
fn a_lookup_join_stores_the_results_of_a_change_log() {
    let join = "SELECT id, name FROM db LEFT JOIN dim FOR SYSTEM_TIME AS OF db.pt ON db.k = dim.k";
    let plan = compile(&script(join)).deployment.description.to_string();
    assert!(plan.contains("kept results"), "{plan}");

    let warnings = valid(&script(join)).outline().warnings.concat();
    assert!(!warnings.contains("has no column"), "{warnings}");
}

#[test]
fn an_edit_cannot_start_or_stop_keeping_results_unnoticed() {
    let plan = |query: &str| {
        let topology: Topology = serde_json::from_value(compile(&script(query)).deployment.description).unwrap();
        PLAN.get(&topology.config).unwrap()
    };
    let lookup = "SELECT id, name FROM db JOIN dim FOR SYSTEM_TIME AS OF db.pt ON db.k = dim.k";
    let unrefreshed = format!("SET 'squall.table.dim.refresh' = 'never'; {lookup}");

    for (without, with) in [("SELECT id FROM db", "SELECT id, UUID() AS u FROM db"), (&unrefreshed, lookup)] {
        for (old, new) in [(without, with), (with, without)] {
            assert!(review(&plan(old), &plan(new), Choices::default()).is_err(), "{old} -> {new}");
        }
    }
}

#[test]
fn only_a_query_that_needs_flinks_time_gets_it() {
    let statements = format!("{LAST} {} SELECT k, COUNT(*) FROM l GROUP BY k, TUMBLE(ts, {MINUTE})", count("l", "ts"));
    let document = portable(&script(&statements));

    assert_eq!(document.matches("flink_time").count(), 1, "{document}");
    assert!(document.contains("[bolt.l]"), "{document}");
}

#[test]
fn the_true_cause_is_reported() {
    let error = |statements: &str| parse(&script(statements)).err().expect("an error").to_string();

    let misspelled = error(&count("db", "pt").replace("COUNT(*)", "SUM(m)"));
    assert!(misspelled.contains("unknown column \"m\"") && !misspelled.contains("column \"pt\""), "{misspelled}");
    assert!(error("INSERT INTO o SELECT k, COUNT(pt) FROM db GROUP BY k").contains("only appends"));
}

#[test]
fn a_change_log_has_a_processing_time() {
    let read = |query: &str| {
        let script = format!(
            "{FLINK} CREATE TABLE db (id INT PRIMARY KEY NOT ENFORCED, k STRING, pt AS PROCTIME(), n INT) {};
             CREATE TABLE o {CSV_OUT} AS {query}",
            CSV_IN.replace("csv", "debezium-json")
        );
        run(&script, CHANGES)
    };

    let recent = "> TIMESTAMP '2020-01-01 00:00:00'";
    assert_eq!(read(&format!("SELECT id, pt {recent} AS ok FROM db")), ["1,true", "3,true"]);
    assert_eq!(
        read(&format!("SELECT k, SUM(n), CURRENT_TIMESTAMP {recent} FROM db GROUP BY k")),
        ["a,4,true", "b,8,true"]
    );
    assert_eq!(read("SELECT k, SUM(n) FROM db GROUP BY k, TUMBLE(pt, INTERVAL '9999' DAY(4))"), ["a,4", "b,8"]);
}

#[test]
fn each_query_can_read_the_clock_in_any_clause() {
    let total = "SELECT k, SUM(n), CURRENT_TIMESTAMP FROM db GROUP BY k;";
    portable(&script(&total.repeat(2)));

    let recent = "WHERE ts > CURRENT_TIMESTAMP - INTERVAL '1' DAY";
    portable(&script(&format!("SELECT k, COUNT(*), CURRENT_TIMESTAMP FROM s {recent} GROUP BY k")));
    portable(&script("SELECT k FROM s GROUP BY k HAVING MAX(ts) > CURRENT_TIMESTAMP"));
    portable(&script("SELECT CURRENT_DATE, COUNT(*) FROM db GROUP BY CURRENT_DATE"));
}

#[test]
fn a_removal_repeats_the_comparison_of_its_row_with_the_clock() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let file = "'connector' = 'filesystem', 'format' = 'debezium-json'";
    let pipeline = valid(&format!(
        "{FLINK} CREATE TABLE db (id INT PRIMARY KEY NOT ENFORCED, ts TIMESTAMP(3)) WITH ({file}, 'path' = '{0}/in.jsonl');
         CREATE TABLE o (total INT) WITH ({file}, 'path' = '{0}/out');
         INSERT INTO o SELECT SUM(id) FROM db WHERE ts > CURRENT_TIMESTAMP - INTERVAL '1' DAY",
        folder.display()
    ));

    let mut input = fs::File::create(folder.join("in.jsonl")).unwrap();
    let mut run_on = |today: i64, op: &str, rows: &[(i64, i64)]| {
        let image = if op == "d" { "before" } else { "after" };
        for (id, day) in rows {
            let event = json!({ "op": op, image: { "id": id, "ts": format!("1970-01-{day} 12:00:00") } });
            writeln!(input, "{event}").unwrap();
        }

        let epoch = Some(Timestamp::from_millis((today - 1) * 86_400_000));
        let runner = squall::Runner::new(pipeline.local(2, true).unwrap().build().unwrap()).without_signals();
        let runner = runner.options(squall::Options { epoch, ..Default::default() }).state_dir(folder.join("state"));
        assert!(runner.run().unwrap().is_success());
    };
    run_on(20, "c", &[(1, 10), (2, 20), (4, 20)]);
    run_on(30, "d", &[(1, 10), (2, 20)]);

    let files = fs::read_dir(folder.join("out")).unwrap().map(|entry| entry.unwrap().path());
    let log: String = files.filter(|path| path.is_file()).map(|path| fs::read_to_string(path).unwrap()).collect();
    let total = |line: &str| line.parse::<serde_json::Value>().unwrap()["after"]["total"].as_i64();
    assert_eq!(BTreeSet::from_iter(log.lines().filter_map(total)), [4, 6].into(), "{log}");
}

#[test]
fn the_result_of_a_window_has_a_processing_time() {
    let script = format!(
        "{FLINK} CREATE TABLE s (k STRING, ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts) {CSV_IN};
         CREATE VIEW w AS SELECT k, COUNT(*) AS n, PROCTIME() AS t FROM s GROUP BY k, TUMBLE(ts, {MINUTE});
         CREATE TABLE o {CSV_OUT} AS SELECT k, COUNT(*), SUM(n) FROM w GROUP BY k, TUMBLE(t, INTERVAL '9999' DAY(4))"
    );
    assert_eq!(run(&script, "a,1\na,2\nb,3\na,60000\n"), ["a,2,3", "b,1,1"]);
}

#[test]
fn kafka_gets_the_last_window_of_a_quiet_topic_at_its_end() {
    let kafka = Kafka::start();
    kafka.create_topic("s", 2);
    kafka.create_topic("o", 1);
    kafka.kcat(&["-P", "-t", "s", "-p", "0"], "{\"k\":\"a\"}\n");

    let server =
        format!("'connector' = 'kafka', 'format' = 'json', 'properties.bootstrap.servers' = '{}'", kafka.brokers());
    let pipeline = valid(&format!(
        "{FLINK} CREATE TABLE s (k STRING, pt AS PROCTIME())
           WITH ({server}, 'topic' = 's', 'scan.startup.mode' = 'earliest-offset');
         CREATE TABLE o (n BIGINT) WITH ({server}, 'topic' = 'o', 'sink.delivery-guarantee' = 'at-least-once');
         INSERT INTO o SELECT COUNT(*) FROM s GROUP BY TUMBLE(pt, INTERVAL '1' SECOND)"
    ));
    let runner = squall::Runner::new(pipeline.local(2, false).unwrap().build().unwrap()).without_signals();
    let stopper = runner.stopper();
    let began = Instant::now();
    let running = std::thread::spawn(move || runner.run());

    let written =
        || Some(kafka.kcat(&["-C", "-e", "-q", "-t", "o"], "")).filter(|rows| !rows.is_empty()).ok_or("no rows");
    let rows = squall_test_servers::wait_for("the window", written);
    // A partition becomes idle only after this time.
    assert!(began.elapsed() < Duration::from_secs(30));

    stopper.stop();
    assert!(running.join().unwrap().unwrap().is_success());
    assert_eq!(rows, "{\"n\":1}\n");
}

#[test]
fn kafka_gets_the_windows_over_the_last_rows_and_counts_a_table_without_a_key() {
    let kafka = Kafka::start();
    let events = [(1, "a", "00:01"), (2, "a", "00:02"), (3, "b", "00:03"), (3, "a", "00:04"), (9, "z", "05:00")];
    let events = events.map(|(id, k, at)| format!("{{\"id\":{id},\"k\":\"{k}\",\"ts\":\"2020-01-01 00:{at}\"}}\n"));
    for (topic, messages) in [("s", events.concat().as_str()), ("log", CHANGES), ("o", "")] {
        kafka.create_topic(topic, 1);
        kafka.kcat(&["-P", "-t", topic], messages);
    }
    let topic = |name: &str| {
        format!("'connector' = 'kafka', 'topic' = '{name}', 'properties.bootstrap.servers' = '{}'", kafka.brokers())
    };
    let start = "'scan.startup.mode' = 'earliest-offset'";

    let keyless = format!(
        "{FLINK} CREATE TABLE log (id INT, k STRING, n INT)
           WITH ({}, {start}, 'format' = 'debezium-json', 'scan.bounded.mode' = 'latest-offset');
         CREATE TABLE o {CSV_OUT} AS SELECT COUNT(*), CURRENT_TIMESTAMP IS NULL FROM log",
        topic("log")
    );
    assert_eq!(run(&keyless, ""), ["2,false"]);

    let pipeline = valid(&format!(
        "{FLINK} CREATE TABLE s (id INT, k STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ({}, {start}, 'format' = 'json');
         CREATE TABLE o (k STRING, n BIGINT) WITH ({}, 'format' = 'json', 'sink.delivery-guarantee' = 'at-least-once');
         {LAST} {}",
        topic("s"),
        topic("o"),
        count("l", "ts")
    ));
    let runner = squall::Runner::new(pipeline.local(2, false).unwrap().build().unwrap()).without_signals();
    let stopper = runner.stopper();
    let running = std::thread::spawn(move || runner.run());

    let written =
        || Some(kafka.kcat(&["-C", "-e", "-q", "-t", "o"], "")).filter(|rows| !rows.is_empty()).ok_or("no rows");
    let rows = squall_test_servers::wait_for("the first window", written);
    stopper.stop();
    assert!(running.join().unwrap().unwrap().is_success());
    assert_eq!(rows, "{\"k\":\"a\",\"n\":3}\n");
}
