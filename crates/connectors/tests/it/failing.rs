//! Cases for database sinks with `on_error = "fail"`.

use std::process::Command;

use serde_json::{Value, json};

use crate::job::{Job, with};

/// A database server, as the cases use it.
pub struct Database<'a> {
    /// The options of a sink, except for its table.
    pub sink: Value,
    pub sql: &'a (dyn Fn(&str) -> String + Sync),
    /// The clause of `ALTER TABLE` that makes the column `n` a `bigint`.
    pub widen: &'a str,
}

impl Database<'_> {
    /// Creates a table, and a job whose second row is too large for it.
    fn job(&self, table: &str, key: &[&str]) -> Job {
        let primary = if key.is_empty() { "" } else { "PRIMARY KEY" };
        (self.sql)(&format!("CREATE TABLE {table} (id int {primary}, n smallint)"));

        let sink = with(self.sink.clone(), json!({ "table": table, "key": key, "on_error": "fail" }));
        let job = Job::writing(json!({ "id": "int", "n": "int" }), sink);
        job.feed("{\"id\":1,\"n\":1}\n{\"id\":2,\"n\":70000}\n{\"id\":3,\"n\":3}\n");
        job
    }

    fn rows(&self, table: &str) -> String {
        (self.sql)(&format!("SELECT * FROM {table} ORDER BY id"))
    }

    /// Asserts that the job fails until the column is widened, and then writes each row once.
    fn assert_continues(&self, job: &mut Job, table: &str, before: &str) {
        for _ in 0..2 {
            let error = job.run().unwrap_err().to_lowercase();
            assert!(error.contains("bad record") && error.contains("out of range"), "{error}");
            assert_eq!(self.rows(table), before, "{table}");
        }

        (self.sql)(&format!("ALTER TABLE {table} {}", self.widen));
        job.run().unwrap();
        assert_eq!(self.rows(table), "1|1\n2|70000\n3|3", "{table}");
    }
}

pub fn a_sink_that_fails_continues_with_its_row(database: &Database<'_>) {
    for (table, checkpoints) in [("fails_in_checkpoint", true), ("fails_in_batch", false)] {
        let mut job = database.job(table, &[]);
        job.spec.checkpoints = checkpoints;
        job.spec.durable = true;
        database.assert_continues(&mut job, table, "");
    }
}

/// Release 0.5.0 committed the other rows, and listed the refused one in the marker, as `skip` still does.
pub fn a_refusal_in_the_marker_is_tried_again(database: &Database<'_>) {
    for (table, key) in [("stored_appends", &[][..]), ("stored_upserts", &["id"])] {
        let mut job = database.job(table, key);
        job.spec.checkpoints = true;
        job.spec.durable = true;
        job.run().unwrap_err();

        let copy = |job: &Job, from: &str, to: &str| {
            assert!(Command::new("cp").arg("-a").args([job.path(from), job.path(to)]).status().unwrap().success());
        };
        let restore = |job: &Job| {
            std::fs::remove_dir_all(job.path("state")).unwrap();
            copy(job, "uncommitted", "state");
        };
        copy(&job, "state", "uncommitted");
        job.spec.sink["on_error"] = "skip".into();
        job.run().unwrap();

        restore(&job);
        job.spec.sink["on_error"] = "fail".into();
        database.assert_continues(&mut job, table, "1|1\n3|3");

        // A crash after that commit repeats it.
        restore(&job);
        job.run().unwrap();
        assert_eq!(database.rows(table), "1|1\n2|70000\n3|3", "{table}");
    }
}
