//! Runs scripts against Kafka, PostgreSQL and MySQL.

use squall_test_servers::{Kafka, Mysql, Postgres, wait_for};

use super::dialect::FLINK;
use super::results::{CSV_IN, CSV_OUT, run};
use super::valid;

/// Debezium's events, each after its key. The last deletion has overtaken its row.
const CHANGES_OF_EQUAL_ROWS: &str = r#"{"shop":1}={"op":"c","after":{"id":1,"n":5}}
{"shop":1}={"op":"c","after":{"id":2,"n":5}}
{"shop":1}={"op":"c","after":{"id":3,"n":5}}
={"op":"c","after":{"id":4,"n":5}}
{"shop":1}={"op":"u","before":{"id":3,"n":5},"after":{"id":3,"n":6}}
={"op":"d","before":{"id":4,"n":5}}
={"op":"d","before":{"id":5,"n":7}}
={"op":"c","after":{"id":5,"n":7}}
"#;

#[test]
fn topics_are_read_as_in_flink_and_arroyo() {
    let kafka = Kafka::start();
    for (topic, messages) in [
        ("raw", "a={\"id\":1}\n\"a\"={\"id\":2}\n{}={\"id\":3}\nb={\"id\":4}\nb=\na={\"id\":5}\n"),
        ("as.json", "{\"id\":1}={\"id\":10}\n{\"id\":1}={\"id\":20}\n"),
        ("out", ""),
        ("log", CHANGES_OF_EQUAL_ROWS),
    ] {
        kafka.create_topic(topic, 1);
        kafka.kcat(&["-P", "-Z", "-K", "=", "-t", topic], messages);
    }

    let common = format!("'properties.bootstrap.servers' = '{}', 'format' = 'json'", kafka.brokers());
    let bounded = format!("{common}, 'scan.bounded.mode' = 'latest-offset'");
    let read = |columns: &str, options: &str, query: &str| {
        run(&format!("CREATE TABLE t ({columns}) WITH ({bounded}, {options}); CREATE TABLE o {CSV_OUT} AS {query}"), "")
    };

    let upserts = "'connector' = 'upsert-kafka', 'key.fields-prefix' = 'k_', 'value.fields-include' = 'EXCEPT_KEY'";
    let raw = format!("{upserts}, 'topic' = 'raw', 'key.format' = 'raw'");
    assert_eq!(read("k_id STRING PRIMARY KEY, id INT", &raw, "SELECT * FROM t"), [r#""""a""",2"#, "a,5", "{},3"]);

    let json = format!("{upserts}, 'topic' = 'as.json', 'key.format' = 'json'");
    assert_eq!(read("k_id INT PRIMARY KEY, id INT", &json, "SELECT * FROM t"), ["1,20"]);

    let both = "'connector' = 'kafka', 'topic' = 'raw;as.json'";
    let sums = read("id INT, topic STRING METADATA", both, "SELECT topic, sum(id) FROM t GROUP BY topic");
    assert_eq!(sums, ["as.json,30", "raw,15"]);

    // A pattern must match the whole name, so `o` is not `log`.
    let pattern = r"'connector' = 'kafka', 'topic-pattern' = 'r.w|\w+\.json|o'";
    assert_eq!(read("id INT, topic STRING METADATA", pattern, "SELECT topic, sum(id) FROM t GROUP BY topic"), sums);

    // The table has no key, and its rows differ only in a column that it does not declare.
    let log = format!(
        "CREATE TABLE t (n INT) WITH ({}, 'connector' = 'kafka', 'topic' = 'log');
         CREATE TABLE o {CSV_OUT} AS SELECT * FROM t",
        bounded.replace("'json'", "'debezium-json'")
    );
    assert_eq!(run(&log, ""), ["5", "5", "6"]);

    // Each row is in two windows of the first query, and in three of the second.
    let insert = |size: u32| {
        format!(
            "INSERT INTO metrics SELECT window.end, {size}, total FROM (SELECT sum(id) AS total,
               hop(interval '1 minute', '{size} minute') AS window FROM big GROUP BY window);"
        )
    };
    let arroyo = format!(
        "CREATE TABLE events (id INT PRIMARY KEY)
           WITH ({bounded}, connector = 'kafka', topic = 'raw', type = 'source', 'source.offset' = 'earliest');
         CREATE TABLE metrics (time TIMESTAMP, size INT, total INT) WITH ({common}, connector = 'kafka', topic = 'out', type = 'sink');
         CREATE VIEW big AS SELECT * FROM events WHERE id > 3;
         CREATE TABLE o {CSV_OUT} AS SELECT * FROM big; {}{}", insert(2), insert(3)
    );
    assert_eq!(run(&arroyo, ""), ["4", "5"]);

    let totals = "SELECT size, sum(total) FROM t GROUP BY size";
    assert_eq!(read("size INT, total INT", "'connector' = 'kafka', 'topic' = 'out'", totals), ["2,18", "3,27"]);
}

#[test]
fn headers_keys_and_raw_numbers_have_flinks_bytes() {
    let kafka = Kafka::start();
    for topic in ["numbers", "totals"] {
        kafka.create_topic(topic, 1);
    }
    let server = format!("'properties.bootstrap.servers' = '{}'", kafka.brokers());
    let numbers = format!(
        "CREATE TABLE numbers (k SMALLINT, n INT, headers MAP<STRING, BYTES> METADATA)
         WITH ('connector' = 'kafka', 'topic' = 'numbers', {server}, 'format' = 'raw', 'key.format' = 'raw',
           'key.fields' = 'k', 'value.fields-include' = 'EXCEPT_KEY', 'scan.bounded.mode' = 'latest-offset');"
    );

    // The numbers' bytes are the letters `AB` and `abcd`.
    let write = format!(
        "{FLINK} CREATE TABLE s (kind STRING, ts TIMESTAMP(3), m DECIMAL(5, 2)) {CSV_IN}; {numbers}
         CREATE TABLE totals (ts TIMESTAMP(3), m DECIMAL(5, 2), total BIGINT, PRIMARY KEY (ts, m) NOT ENFORCED)
         WITH ('connector' = 'upsert-kafka', 'topic' = 'totals', {server}, 'key.format' = 'json', 'value.format' = 'json',
           'value.json.timestamp-format.standard' = 'ISO-8601');
         INSERT INTO numbers SELECT 16706, 1633837924, MAP['type', CAST(kind AS BYTES)] FROM s;
         INSERT INTO totals SELECT ts, m, COUNT(*) FROM s GROUP BY ts, m;
         CREATE TABLE o {CSV_OUT} AS SELECT kind FROM s"
    );
    run(&write, "order,2026-03-01 10:00:00,100\nrefund,2026-03-01 10:00:00,100\n");

    let read = |topic: &str, form: &str| kafka.kcat(&["-C", "-e", "-q", "-t", topic, "-f", form], "");
    let mut messages = Vec::from_iter(read("numbers", "%k %s %h\n").lines().map(str::to_owned));
    messages.sort();
    assert_eq!(messages, ["AB abcd type=order", "AB abcd type=refund"]);

    let upsert = r#"{"ts":"2026-03-01 10:00:00","m":1E+2} {"ts":"2026-03-01T10:00:00","m":100.00,"total":2}"#;
    assert_eq!(read("totals", "%k %s\n").lines().last(), Some(upsert));

    let query = "SELECT k, n FROM numbers WHERE CAST(headers['type'] AS STRING) = 'order'";
    assert_eq!(run(&format!("{FLINK} {numbers} CREATE TABLE o {CSV_OUT} AS {query}"), ""), ["16706,1633837924"]);
}

#[test]
fn totals_with_a_uuid_are_upserted_by_a_json_key() {
    let kafka = Kafka::start();
    kafka.create_topic("totals", 1);

    let script = format!(
        "{FLINK} CREATE TABLE s (k STRING) {CSV_IN};
         CREATE TABLE totals (k STRING PRIMARY KEY NOT ENFORCED, n BIGINT, id STRING) WITH ('connector' = 'upsert-kafka',
           'topic' = 'totals', 'properties.bootstrap.servers' = '{}', 'key.format' = 'json', 'value.format' = 'csv');
         INSERT INTO totals SELECT k, COUNT(*), UUID() FROM s GROUP BY k;
         CREATE TABLE o {CSV_OUT} AS SELECT k FROM s",
        kafka.brokers()
    );
    run(&script, "a\na\n");

    let messages = kafka.kcat(&["-C", "-e", "-q", "-t", "totals", "-f", "%k %s\n"], "");
    let uuid = messages.lines().last().and_then(|last| last.strip_prefix(r#"{"k":"a"} a,2,"#));
    assert_eq!(uuid.map(str::len), Some(36), "{messages}");
}

#[test]
fn postgres_tables_round_decimals_and_take_the_chosen_group() {
    let postgres = Postgres::start();
    postgres.psql(
        "CREATE TABLE rates (k int PRIMARY KEY, r numeric, l numeric[]); INSERT INTO rates VALUES (1, 1.005, '{0.999,NULL}');
         CREATE TABLE copy (LIKE rates INCLUDING ALL); CREATE TABLE latest (k int PRIMARY KEY, total int)",
    );
    let table = |name: &str, columns: &str, connector: &str| {
        format!(
            "CREATE TABLE {name} (k INT PRIMARY KEY, {columns})
             WITH ('connector' = '{connector}', 'url' = '{}', 'table-name' = '{name}');",
            postgres.url()
        )
    };
    let decimals = "r DECIMAL(5, 2), l ARRAY<DECIMAL(5, 2)>";

    let script = format!(
        "CREATE TABLE s (k INT, day INT, v INT) {CSV_IN}; {}{}
         CREATE TABLE o {CSV_OUT} AS SELECT DISTINCT r, l[1] FROM s JOIN rates USING (k);
         INSERT INTO latest SELECT DISTINCT ON (k) k, sum(v) FROM s GROUP BY k, day ORDER BY k, day DESC",
        table("rates", decimals, "jdbc"),
        table("latest", "total INT", "jdbc")
    );
    assert_eq!(run(&script, "1,1,10\n1,3,20\n1,2,30\n"), ["1.01,1.00"]);
    assert_eq!(postgres.psql("SELECT * FROM latest"), "1|20");

    let tables = table("rates", decimals, "postgres-cdc") + &table("copy", decimals, "jdbc");
    let topology = valid(&(tables + "INSERT INTO copy SELECT * FROM rates")).local(2, false).unwrap().build().unwrap();
    let runner = squall::Runner::new(topology).without_signals();
    let stopper = runner.stopper();
    let running = std::thread::spawn(move || runner.run().unwrap());

    let await_row = |expected: &str| {
        let read = || postgres.psql("SELECT r::float8, l::float8[] FROM copy");
        wait_for(expected, || Some(read()).filter(|found| found != expected).map_or(Ok(()), Err));
    };

    await_row("1.01|{1,NULL}");
    postgres.psql("UPDATE rates SET r = -2 / 3::numeric(60, 50)");
    await_row("-0.67|{1,NULL}");

    stopper.stop();
    assert!(running.join().unwrap().is_success());
}

#[test]
fn mysql_tables_are_joined_and_upserted() {
    let mysql = Mysql::start();
    mysql.sql(
        "CREATE TABLE Rates (k int PRIMARY KEY, `order` decimal(9, 3)); INSERT INTO Rates VALUES (1, 1.005);
         CREATE TABLE Totals (k int PRIMARY KEY, total int)",
    );
    let table = |name: &str, columns: &str| {
        format!(
            "CREATE TABLE {name} (k INT, {columns}, PRIMARY KEY (k) NOT ENFORCED) WITH ('connector' = 'jdbc',
               'url' = 'jdbc:mysql://{}/test?useSSL=false', 'username' = 'root', 'table-name' = '{name}');",
            mysql.address()
        )
    };

    let script = format!(
        "CREATE TABLE s (k INT, v INT) {CSV_IN}; {}{}
         CREATE TABLE o {CSV_OUT} AS SELECT DISTINCT `order` FROM s JOIN Rates USING (k);
         INSERT INTO Totals SELECT k, sum(v) FROM s GROUP BY k",
        table("Rates", "`order` DECIMAL(5, 2)"),
        table("Totals", "total INT")
    );
    assert_eq!(run(&script, "1,10\n2,20\n1,30\n"), ["1.01"]);
    assert_eq!(mysql.sql("SELECT * FROM Totals ORDER BY k"), "1|40\n2|20");
}

#[test]
fn the_keys_of_arroyo_and_risingwave_stay_in_their_partitions() {
    let kafka = Kafka::start();
    let keys = String::from_iter((0..20).map(|number| format!("key-{number}\n")));
    let partitions = |topic: &str| {
        let placed = kafka.kcat(&["-C", "-e", "-q", "-f", "%k %p\n", "-t", topic], "");
        std::collections::BTreeSet::from_iter(placed.lines().map(str::to_owned))
    };

    // Like these systems, kcat leaves the partitioner to librdkafka.
    kafka.create_topic("expected", 5);
    kafka.kcat(&["-P", "-K", "=", "-t", "expected"], keys.replace('\n', "=1\n"));

    for dialect in ["arroyo", "risingwave", "squall"] {
        kafka.create_topic(dialect, 5);
        let script = format!(
            "SET 'squall.dialect' = '{dialect}';
             CREATE TABLE s (k TEXT) {CSV_IN};
             CREATE TABLE o {CSV_OUT} AS SELECT * FROM s;
             CREATE TABLE t WITH (connector = 'kafka', topic = '{dialect}', bootstrap_servers = '{}', format = 'json',
               'sink.key_field' = 'k') AS SELECT * FROM s",
            kafka.brokers()
        );
        run(&script, &keys);

        assert_eq!(partitions(dialect).len(), 20);
        assert_eq!(partitions(dialect) == partitions("expected"), dialect != "squall", "{dialect}");
    }
}
