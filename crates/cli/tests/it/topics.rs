//! Commands that read Kafka.

use serde_json::json;
use squall_test_servers::{Kafka, Postgres, SchemaRegistry, wait_for};

use crate::pipeline::{Folder, Running, column};
use crate::sql::{output, sql};

#[test]
fn a_kafka_url_is_sampled_and_read() {
    let kafka = Kafka::start();
    let folder = Folder::with(&[]);
    let url = |rest: &str| format!("kafka://{}/{rest}", kafka.brokers());
    let query =
        |query: String, code| output(sql(&folder, "-o csv", &query).env("SQUALL_SECRET_K", Kafka::PASSWORD), code);
    ["orders", "avro", "rows", "empty"].iter().for_each(|topic| kafka.create_topic(topic, 2));

    let padded = format!("{}\n", json!({ "n": 1, "pad": "x".repeat(2_000) }));
    kafka.kcat(&["-P", "-t", "orders", "-p", "0"], padded.repeat(600) + "{\"n\":2,\"tip\":0.1}\n");
    kafka.kcat(&["-P", "-t", "orders", "-p", "1", "-k", "north"], "{\"n\":3}\n");
    let orders = url("orders?bounded=true&key_column=shop");
    let totals = format!("SELECT sum(orders.n) AS n, max(tip) AS tip, max(shop) AS shop FROM '{orders}'");
    assert_eq!(query(totals, 0), ("n,tip,shop\n605,0.1,north\n".to_owned(), String::new()));
    assert_eq!(query(format!("SELECT n FROM '{}' WHERE n = 3 LIMIT 1", url("orders")), 0).0, "n\n3\n");

    folder.run(&format!("new shop --from {orders}"), 0);
    assert_eq!(column(&folder.run("run shop.toml", 0).0, "n").iter().sum::<i64>(), 605);

    kafka.kcat(&["-P", "-t", "rows"], "a;1\nb;2\n");
    let login = format!("sasl.mechanism=PLAIN&sasl.username={}&sasl.password.env=SQUALL_SECRET_K", Kafka::USER);
    let tls = format!("tls.ca_file={}", kafka.certificates().ca.display());
    let rows = format!("kafka://{}/rows?bounded&{login}&{tls}", kafka.sasl_brokers());
    assert_eq!(query(format!("SELECT sum(n) FROM read_csv('{rows}', columns => ['k', 'n'])"), 0).0, "sum\n3\n");

    let schema = json!({ "type": "record", "name": "R", "fields": [{ "name": "id", "type": "int" }] }).to_string();
    let answers = [("/schemas/ids/1".to_owned(), json!({ "schema": schema }).to_string())];
    let registry = SchemaRegistry::start(answers.into(), false);
    kafka.kcat(&["-P", "-t", "avro"], "\0\0\0\0\x01\x0e\n");
    let avro = url(&format!("avro?bounded&schema_registry.url={}", registry.url()));
    assert_eq!(query(format!("SELECT * FROM '{avro}'"), 0).0, "id\n7\n");

    // A message without a schema, after more than the sample's head, makes inference read the topic again.
    kafka.kcat(&["-P", "-t", "avro", "-p", "0"], "\0\0\0\0\x01\x02\n".repeat(130_000) + "{\"id\":2,\"new\":5}\n");
    assert_eq!(query(format!("SELECT sum(id) AS id, max(new) AS new FROM '{avro}'"), 0).0, "id,new\n130009,5\n");

    let declared = format!("SELECT count(n) FROM read_json('{}', types => {{'n': 'int'}})", url("empty?bounded"));
    assert_eq!(query(declared, 0).0, "count\n0\n");
    for (rest, cause) in [
        ("empty", "no messages"),
        ("absent", "does not exist"),
        ("avro", "schema_registry.url"),
        ("orders?group=g", "unknown parameter"),
        ("orders?sasl.password=hunter2", "cannot hold a password"),
    ] {
        let from_query = query(format!("SELECT * FROM '{}'", url(rest)), 2).1;
        let from_new = folder.run(&format!("new other --from {}", url(rest)), 1).1;
        for error in [from_query, from_new] {
            assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
        }
    }
}

#[test]
fn a_change_that_matches_no_row_is_reported() {
    let kafka = Kafka::start();
    kafka.create_topic("log", 1);
    let script = format!(
        "CREATE TABLE t (n INT) WITH ('connector' = 'kafka', 'topic' = 'log', 'format' = 'debezium-json',
           'squall.keyless' = 'true', 'properties.bootstrap.servers' = '{}', 'scan.bounded.mode' = 'latest-offset'); SELECT * FROM t",
        kafka.brokers()
    );
    let run = |event: &str| {
        kafka.kcat(&["-P", "-t", "log"], event);
        Folder::with(&[("t.sql", &script)]).run("run t.sql", 0).1
    };

    assert!(run(r#"{"op":"d","before":{"n":1}}"#).contains("SQ9014"));
    assert!(!run(r#"{"op":"c","after":{"n":1}}"#).contains("SQ9014"));
}

#[test]
fn a_lookup_waits_for_the_backlog_of_a_topic_and_for_a_snapshot() {
    let kafka = Kafka::start();
    kafka.create_topic("owners", 2);
    let owners = Vec::from_iter((1..=100).map(|id| json!({ "id": id, "owner": "ann" }).to_string()));
    kafka.kcat(&["-P", "-t", "owners"], owners.join("\n"));

    let postgres = Postgres::start();
    postgres.psql("CREATE TABLE sites (id int PRIMARY KEY, site text)");
    postgres.psql("INSERT INTO sites SELECT n, 'oslo' FROM generate_series(1, 100) AS n");

    let file = format!(
        r#"name = "t"
        source.orders = {{ type = "file", path = "orders.jsonl", follow = true, fields = {{ id = "int" }} }}
        source.topic = {{ type = "kafka", brokers = "{}", topic = "owners", fields = {{ id = "int", owner = "text" }} }}
        source.sites = {{ type = "postgres-cdc", url = "{}", table = "sites", key = ["id"], fields = {{ id = "int", site = "text" }} }}
        bolt.owners.sql = "SELECT id, max(owner) AS owner FROM topic GROUP BY id"
        bolt.owned.sql = "SELECT o.id, a.owner FROM orders o LEFT JOIN owners FOR SYSTEM_TIME AS OF proctime() a ON a.id = o.id"
        bolt.sited.sql = "SELECT o.id, s.site FROM orders o LEFT JOIN sites FOR SYSTEM_TIME AS OF proctime() s ON s.id = o.id"
        sink.with_owner = {{ type = "file", input = "owned", path = "owned.jsonl" }}
        sink.with_site = {{ type = "file", input = "sited", path = "sited.jsonl" }}"#,
        kafka.brokers(),
        postgres.url()
    );
    let orders = Vec::from_iter((1..=100).map(|id| json!({ "id": id }).to_string())).join("\n") + "\n";

    for command in ["run t.toml", "run t.toml --state state"] {
        let folder = Folder::with(&[("t.toml", &file), ("orders.jsonl", &orders)]);
        let _run = Running(folder.command(command).spawn().unwrap());

        let read = |name: &str| std::fs::read_to_string(folder.path(name)).unwrap_or_default();
        let joined = wait_for("all orders", || {
            let joined = read("owned.jsonl") + &read("sited.jsonl");
            if joined.matches('\n').count() == 200 { Ok(joined) } else { Err(joined) }
        });
        assert_eq!((joined.matches("ann").count(), joined.matches("oslo").count()), (100, 100), "{command}");
    }
}
