//! Tables that change, or stop taking rows, under a running sink.

use serde_json::{Value, json};
use squall_test_servers::Mysql;

use super::{by_id, cure, wait_for_problem, writer};
use crate::job::{Job, id_lines};

/// Starts a job that follows its input, and waits until it has written the row `first`.
fn running(server: &Mysql, table: &str, fields: Value, more: Value, first: Value) -> Job {
    let mut job = writer(server, table, fields, more, &[first]);
    job.spec.source["follow"] = true.into();
    job.spec.checkpoints = true;
    job.spec.durable = true;

    job.start();
    wait_for_rows(&job, 1);
    job
}

#[track_caller]
fn wait_for_rows(job: &Job, count: i64) {
    job.wait_until("the rows", |job| job.metric("sink.written") == Some(count) && job.problem("sink").is_none());
}

pub fn a_new_unique_index_holds_the_next_batch(server: &Mysql) {
    server.sql("CREATE TABLE indexed (id int PRIMARY KEY, n int)");
    let mut job = running(server, "indexed", json!({ "id": "int", "n": "int" }), by_id(), json!({ "id": 1, "n": 7 }));

    server.sql("ALTER TABLE indexed ADD UNIQUE (n)");
    job.feed("{\"id\":2,\"n\":7}\n");
    server.sql(cure(&wait_for_problem(&job, "can match a row with another key")));

    wait_for_rows(&job, 2);
    job.stop();
    assert_eq!(server.sql("SELECT * FROM indexed ORDER BY id"), "1|7\n2|7");
}

pub fn rows_are_held_while_the_table_is_at_fault(server: &Mysql) {
    server.sql(
        "CREATE TABLE faulty (n tinyint AUTO_INCREMENT PRIMARY KEY, id int);
         CREATE USER tenant@localhost; GRANT CREATE, SELECT, INSERT, UPDATE ON squall_commits TO tenant@localhost;
         GRANT SELECT, INSERT ON faulty TO tenant@localhost",
    );
    let url = json!({ "url": format!("mysql://tenant@{}/test", server.address()) });
    let mut job = running(server, "faulty", json!({ "id": "int" }), url, json!({ "id": 0 }));

    let exhausted = "has run out of numbers";
    let mut count = 1;
    for (fault, cause, repair) in [
        ("ALTER TABLE faulty AUTO_INCREMENT = 125", exhausted, "ALTER TABLE faulty MODIFY n bigint AUTO_INCREMENT"),
        ("ALTER TABLE faulty ADD owner int NOT NULL", "NOT NULL without a default", "ALTER TABLE faulty DROP owner"),
        (
            "REVOKE INSERT ON faulty FROM tenant@localhost",
            "INSERT command denied",
            "GRANT INSERT ON faulty TO tenant@localhost",
        ),
    ] {
        server.sql(fault);
        job.feed(&id_lines(count..count + 20));
        wait_for_problem(&job, cause);

        server.sql(repair);
        count += 20;
        wait_for_rows(&job, count);
    }

    job.stop();
    let counts = server.sql("SELECT count(*), count(DISTINCT id) FROM faulty");
    assert_eq!((counts.as_str(), job.rejected()), ("61|61", vec![]));
}

pub fn staged_values_of_a_dropped_column_wait_for_a_place(server: &Mysql) {
    server.sql("CREATE TABLE replaced (id int PRIMARY KEY, former text)");
    let fields = json!({ "id": "int", "former": "text" });
    let mut job = running(server, "replaced", fields, by_id(), json!({ "id": 1, "former": "a" }));

    server.sql("ALTER TABLE replaced DROP former, ADD latter text");
    job.feed("{\"id\":2,\"former\":\"b\"}\n");
    wait_for_problem(&job, "has no column `former`");

    job.spec.source["fields"] = json!({ "id": "int", "latter": "text" });
    job.start();
    job.feed("{\"id\":3,\"latter\":\"c\"}\n");
    server.sql(cure(&wait_for_problem(&job, "an earlier version of the topology staged")));

    wait_for_rows(&job, 1);
    job.stop();
    assert_eq!(server.sql("SELECT id, former, latter FROM replaced ORDER BY id"), "1|NULL|NULL\n2|b|NULL\n3|NULL|c");
}

pub fn a_closed_idle_connection_is_replaced_silently(server: &Mysql) {
    server.sql("CREATE TABLE resting (id int); CREATE USER idler@localhost; GRANT ALL ON test.* TO idler@localhost");
    let url = json!({ "url": format!("mysql://idler@{}/test", server.address()) });
    let mut job = running(server, "resting", json!({ "id": "int" }), url, json!({ "id": 0 }));

    let connection = server.sql("SELECT id FROM information_schema.processlist WHERE user = 'idler'");
    server.sql(&format!("KILL {connection}"));
    job.feed(&id_lines([1]));

    wait_for_rows(&job, 2);
    job.stop();
    assert_eq!(server.sql("SELECT id FROM resting ORDER BY id"), "0\n1");
    assert!(!job.log().contains("cannot write"), "{}", job.log());
}
