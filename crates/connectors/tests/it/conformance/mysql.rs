//! The MySQL sink as a subject.

use std::cell::RefCell;

use serde_json::{Value, json};
use squall_test_servers::Mysql;

use super::subjects::{following, parse_ids};
use super::{Server, Subject, check, faults, lines};
use crate::job::Job;

struct Database(RefCell<Mysql>);

impl Database {
    fn sql(&self, sql: &str) -> String {
        self.0.borrow().sql(sql)
    }
}

impl Server for Database {
    fn address(&self) -> String {
        self.0.borrow().address()
    }

    fn password(&self) -> &'static str {
        "correct-horse"
    }

    fn kill(&self) {
        self.0.borrow_mut().kill();
    }

    fn restart(&self) {
        self.0.borrow_mut().restart();
    }

    fn freeze(&self) {
        self.0.borrow().freeze();
    }

    fn resume(&self) {
        self.0.borrow().resume();
    }
}

struct Sink<'a> {
    database: &'a Database,
    /// Empty to append.
    key: &'a [&'a str],
}

fn table_of(job: &Job) -> &str {
    job.spec.sink["table"].as_str().unwrap()
}

impl Subject for Sink<'_> {
    fn component(&self) -> &'static str {
        "sink"
    }

    fn create(&self, name: &str) -> Job {
        let table = format!("{name}_{}", self.key.len());
        let index = if self.key.is_empty() { "" } else { "PRIMARY KEY" };
        self.database.sql(&format!("CREATE TABLE {table} (id bigint {index}, text text, CHECK (id >= 0))"));

        let url = self.database.0.borrow().url();
        following(json!({ "type": "mysql", "url": url, "table": table, "key": self.key }))
    }

    fn received(&self, job: &Job) -> Vec<i64> {
        parse_ids(&self.database.sql(&format!("SELECT id FROM {}", table_of(job))))
    }

    fn bad_record(&self) -> (String, &'static str) {
        let reason = if self.database.0.borrow().is_mariadb() { "CONSTRAINT" } else { "Check constraint" };
        (lines(-1..0, ""), reason)
    }

    fn login(&self, password: &str) -> Option<Value> {
        Some(json!({ "url": format!("mysql://writer:{password}@{}/test", self.database.address()) }))
    }
}

fn check_server(server: Mysql) {
    let database = Database(RefCell::new(server));
    database.sql(&format!(
        "CREATE USER writer@localhost IDENTIFIED BY '{}'; GRANT ALL ON test.* TO writer@localhost",
        database.password()
    ));

    let sinks: [&dyn Subject; 2] =
        [&Sink { database: &database, key: &[] }, &Sink { database: &database, key: &["id"] }];
    faults::refusing_target_holds_rows(&sinks, |job, is_broken| {
        let change = if is_broken { "ADD extra int NOT NULL" } else { "DROP extra" };
        database.sql(&format!("ALTER TABLE {} {change}", table_of(job)));
    });
    check(Some(&database), &sinks);
}

#[test]
fn append_and_upsert() {
    check_server(Mysql::start());
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "soak"]
    fn append_and_upsert_on_mariadb() {
        check_server(Mysql::start_mariadb());
    }
}
