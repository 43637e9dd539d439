//! A Flink script runs between Kafka and PostgreSQL, and keeps its state through edits.

use std::collections::BTreeMap;
use std::fs;

use squall_proto::v1::pipeline_change::Action;
use squall_proto::v1::{GetPipelineRequest, PipelineRequest};
use squall_test_servers::{Kafka, Postgres, wait_for};
use squall_tests::whole::Whole;

use super::compile::connect;

const SCHEMA: &str = "CREATE ROLE shop LOGIN SUPERUSER PASSWORD 'hunter''1';
CREATE TABLE shops (id int PRIMARY KEY, cityName text);
INSERT INTO shops VALUES (1, 'Oslo'), (2, 'Rome');
CREATE TABLE revenue (cityName text PRIMARY KEY, total numeric);";

const SCRIPT: &str = "SET 'squall.dialect' = 'squall';
SET 'squall.deploy.keep_old' = '0s';
CREATE TABLE orders (
  shop INT, price DECIMAL(8, 2), pt AS PROCTIME(), place BIGINT METADATA FROM 'offset' VIRTUAL,
  ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND
) WITH (
  'connector' = 'kafka', 'topic' = 'orders', 'properties.bootstrap.servers' = 'BROKERS', 'properties.group.id' = 'g',
  'value.format' = 'json', 'key.format' = 'json', 'key.fields' = 'shop', 'value.fields-include' = 'EXCEPT_KEY'
);
CREATE TABLE shops (id INT, cityName STRING) WITH (
  'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:PORT/postgres?stringtype=unspecified',
  'table-name' = 'shops', 'username' = 'shop', 'password' = 'hunter''1'
);
CREATE TABLE revenue (cityName STRING, total DECIMAL(12, 2), PRIMARY KEY (cityName) NOT ENFORCED) WITH (
  'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:PORT/postgres?user=shop&password=hunter%271',
  'table-name' = 'revenue'
);
CREATE TABLE changes (id INT PRIMARY KEY NOT ENFORCED, cityname STRING) WITH (
  'connector' = 'postgres-cdc', 'hostname' = '127.0.0.1', 'port' = 'PORT', 'database-name' = 'postgres',
  'schema-name' = 'public', 'table-name' = 'shops', 'username' = 'shop', 'password' = 'hunter''1', 'slot.name' = 's'
);
CREATE TABLE cities (id INT PRIMARY KEY NOT ENFORCED, city STRING) WITH (
  'connector' = 'upsert-kafka', 'topic' = 'cities', 'properties.bootstrap.servers' = 'BROKERS',
  'key.format' = 'json', 'value.format' = 'json', 'value.fields-include' = 'EXCEPT_KEY'
);
CREATE TABLE minutes (since TIMESTAMP(3), place BIGINT) WITH (
  'connector' = 'kafka', 'topic' = 'minutes', 'properties.bootstrap.servers' = 'BROKERS', 'format' = 'csv'
);

INSERT INTO cities SELECT * FROM changes;
INSERT INTO minutes SELECT window_start, max(place)
FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(ts), INTERVAL '1' MINUTE)) GROUP BY window_start, window_end;
INSERT INTO revenue SELECT cityName, sum(price)
FROM orders AS o JOIN shops FOR SYSTEM_TIME AS OF o.pt AS s ON s.id = o.shop WHERE price < 500 GROUP BY cityName;
";

#[track_caller]
fn await_text(expected: &str, read: impl Fn() -> String) {
    wait_for(expected, || Some(read()).filter(|found| found != expected).map_or(Ok(()), Err));
}

/// Returns the last value of each key in a topic.
fn latest(kafka: &Kafka, topic: &str) -> String {
    let messages = kafka.kcat(&["-C", "-e", "-q", "-Z", "-K", "=", "-t", topic], "");
    let last = BTreeMap::from_iter(messages.lines().filter_map(|line| line.split_once('=')));
    Vec::from_iter(last.iter().map(|(key, value)| format!("{key}={value}"))).join(" ")
}

#[tokio::test]
async fn a_script_is_applied_stored_and_edited() {
    let kafka = Kafka::start();
    let postgres = Postgres::start();
    let cluster = Whole::start(1, 2);
    postgres.psql(SCHEMA);
    ["orders", "cities", "minutes"].iter().for_each(|topic| kafka.create_topic(topic, 1));

    let folder = cluster.folder().join("repo");
    let script =
        SCRIPT.replace("BROKERS", &kafka.brokers()).replace("PORT", postgres.address().rsplit(':').next().unwrap());
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("schema.sql"), SCHEMA).unwrap();

    let apply = |script: &str, flags: &[&str]| {
        fs::write(folder.join("shop.sql"), script).unwrap();
        let output = cluster.squall(&[&["apply", folder.to_str().unwrap()], flags].concat());
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && !printed.contains("hunter"), "{printed}");
        printed
    };
    let order = |shop: u32, price: &str, time: &str| {
        let message = format!("{{\"shop\":{shop}}}={{\"price\":{price},\"ts\":\"2020-01-01 {time}\"}}\n");
        kafka.kcat(&["-P", "-t", "orders", "-K", "="], message);
    };
    let revenue = || postgres.psql("SELECT * FROM revenue ORDER BY 1");

    fs::write(folder.join("shop.sql"), script.split_once('\n').unwrap().1).unwrap();
    let refusal = cluster.squall(&["apply", folder.to_str().unwrap()]);
    let printed = String::from_utf8([refusal.stdout, refusal.stderr].concat()).unwrap();
    assert!(!refusal.status.success() && printed.contains("SQ9015"), "{printed}");

    order(1, "100.10", "00:00:01");
    order(2, "5", "00:00:02");
    assert!(apply(&script, &[]).contains("\"create\""));
    await_text("Oslo|100.10\nRome|5.00", revenue);
    await_text(r#"{"id":1}={"city":"Oslo"} {"id":2}={"city":"Rome"}"#, || latest(&kafka, "cities"));

    // The stored text has no password, and stands for the same pipeline.
    let mut client = connect(&cluster).await;
    let version = GetPipelineRequest { name: "shop".to_owned(), ..Default::default() };
    let text = client.get(version.clone()).await.unwrap().into_inner().text;
    assert!(text.contains("'password' = \"<hidden 1>\"") && !text.contains("hunter"), "{text}");
    let plan = client.plan(PipelineRequest { text, based_on: Some(version), ..Default::default() }).await;
    assert_eq!(plan.unwrap().into_inner().action(), Action::None);

    // A new filter would drop the first order if the topic were read again.
    let edited = script.replace("price < 500", "cents < 5000").replace(" pt AS", " cents AS price * 100, pt AS");
    let diff = apply(&edited, &["--from-now-on"]);
    assert!(diff.contains("+FROM orders AS o") && diff.contains("from-now-on"), "{diff}");

    order(1, "60", "00:00:03");
    order(1, "0.20", "00:01:30");
    postgres.psql("DELETE FROM shops WHERE id = 2");
    await_text("Oslo|100.30\nRome|5.00", revenue);
    await_text("NULL=2020-01-01 00:00:00,2", || latest(&kafka, "minutes"));
    await_text(r#"{"id":1}={"city":"Oslo"} {"id":2}=NULL"#, || latest(&kafka, "cities"));

    cluster.json(&["kill", "shop"]).unwrap();
    cluster.json(&["submit", concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/revenue.sql")]).unwrap();
    assert!(!cluster.running("revenue").await.is_empty());
}
