//! Poolers, and URLs with several servers.

use serde_json::json;
use squall::Value;
use squall_connectors::postgres::load_table;
use squall_test_servers::{PgBouncer, Postgres};

use super::writer;
use crate::job::id_lines;

fn query(url: &str, query: &str, kind: &str) -> Result<Value, String> {
    let options = json!({ "url": url, "query": query, "fields": { "v": kind } });
    load_table(&serde_json::from_value(options).unwrap()).map(|rows| rows[0][0].clone())
}

/// Each process numbers its statements in the same way, so any that outlived its transaction would collide.
pub fn sinks_and_tables_work_through_a_transaction_pooler(server: &Postgres) {
    let pooler = PgBouncer::start(server);
    let mut jobs = Vec::new();
    for (number, key) in (0..).zip([json!([]), json!([]), json!(["id"]), json!(["id"])]) {
        let table = format!("pooled_{number}");
        server.psql(&format!("CREATE TABLE {table} (id int PRIMARY KEY CHECK (id >= 0))"));
        let mut job = writer(server, &table, json!({ "id": "int" }), json!({ "url": pooler.url(), "key": key }), &[]);
        (job.spec.source["follow"], job.spec.checkpoints) = (true.into(), number % 2 == 0);
        job.start();
        jobs.push((number, job));
    }
    for round in 0..3 {
        for (number, job) in &jobs {
            job.feed(&id_lines((0..10).map(|row| number * 100 + round * 10 + row).chain([-1])));
        }
        assert_eq!(query(&pooler.url(), &format!("SELECT {round} AS v"), "int"), Ok(Value::Int(round)));
        for (_, job) in &jobs {
            job.wait_until("the rows", |job| job.metric("sink.written") == Some(10 + round * 10));
        }
    }
    for (number, mut job) in jobs {
        job.stop();
        let stored = server.psql(&format!("SELECT count(*), min(id) / 100, max(id) / 100 FROM pooled_{number}"));
        assert_eq!((stored, job.rejected().len()), (format!("30|{number}|{number}"), 3));
        assert!(!job.log().contains("SQLSTATE 42P05") && !job.log().contains("SQLSTATE 26000"), "{}", job.log());
    }
    let left = "SELECT count(*) AS v FROM pg_prepared_statements";
    assert_eq!([(); 2].map(|()| query(&pooler.url(), left, "int").unwrap()), [Value::Int(0), Value::Int(0)]);
}

pub fn target_session_attrs_selects_a_server_by_role(server: &Postgres) {
    let standby = Postgres::start_standby();
    let (primary, standby) = (server.address(), standby.address());
    let is_standby = |hosts: &[&str], role: &str| {
        // A primary is recognized even if its sessions are read-only.
        let options = "options=-cdefault_transaction_read_only%3Don";
        let url = format!("postgres://postgres@{}/postgres?target_session_attrs={role}&{options}", hosts.join(","));
        query(&url, "SELECT pg_is_in_recovery() AS v", "bool").map(|found| found == Value::Bool(true))
    };
    assert_eq!(is_standby(&[&standby, &primary], "primary"), Ok(false));
    assert_eq!(is_standby(&[&primary, &standby], "standby"), Ok(true));
    assert_eq!(is_standby(&[&primary, &standby], "prefer-standby"), Ok(true));
    assert_eq!(is_standby(&[&primary], "prefer-standby"), Ok(false));
    assert!(is_standby(&[&standby], "primary").unwrap_err().contains("the server is a standby"));
}
