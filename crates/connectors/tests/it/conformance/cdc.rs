//! The `postgres-cdc` source as a subject. It always runs with checkpoints, and each job has a table and a slot.

use std::cell::RefCell;

use serde_json::{Value, json};
use squall_test_servers::Postgres;

use super::subjects::postgres::Database;
use super::{Server, Subject, check, fields};
use crate::job::Job;

/// The rows in a transaction. A barrier must wait for all of them, even under a rate limit.
const TRANSACTION: usize = 20;

struct Source<'a>(&'a Database);

impl Subject for Source<'_> {
    fn component(&self) -> &'static str {
        "source"
    }

    fn create(&self, name: &str) -> Job {
        let server = self.0.0.borrow();
        server.psql(&format!("CREATE TABLE {name} (id numeric PRIMARY KEY, text text)"));
        let mut job = Job::reading(json!({
            "type": "postgres-cdc", "url": server.url(), "table": name, "fields": fields(), "key": ["id"],
            "slot": name, "publication": name,
        }));
        (job.spec.durable, job.spec.checkpoints) = (true, true);
        // The empty snapshot is taken first, so that the case reads only the rows that it sends.
        job.start();
        job.wait_until("the snapshot", |job| job.metric("acked") == Some(1));
        job.stop();
        job
    }

    fn send(&self, job: &Job, lines: &str) {
        let (table, lines) = (job.spec.source["table"].as_str().unwrap(), Vec::from_iter(lines.lines()));
        let insert = |rows: &[&str]| {
            format!(
                "INSERT INTO {table} SELECT * FROM json_populate_recordset(NULL::{table}, '[{}]');\n",
                rows.join(",")
            )
        };
        self.0.0.borrow().psql(&lines.chunks(TRANSACTION).map(insert).collect::<String>());
    }

    fn bad_record(&self) -> (String, &'static str) {
        ("{\"id\": 0.5}\n".to_owned(), "`id`")
    }

    fn measures_lag(&self) -> bool {
        true
    }

    fn login(&self, password: &str) -> Option<Value> {
        Some(json!({ "url": format!("postgres://reader:{password}@{}/postgres", self.0.address()) }))
    }
}

#[test]
fn postgres_cdc() {
    let database = Database(RefCell::new(Postgres::start()));
    database.0.borrow().psql(&format!("CREATE ROLE reader LOGIN SUPERUSER PASSWORD '{}'", database.password()));
    check(Some(&database), &[&Source(&database)]);
}
