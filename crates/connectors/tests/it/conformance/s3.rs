//! S3 and partitioned folders as subjects. DuckDB reads what the sinks write.

use std::cell::{Cell, RefCell};

use serde_json::{Value, json};
use squall_test_servers::{S3, duckdb};

use super::subjects::{following, parse_ids};
use super::{Server, Subject, check, fields};
use crate::job::{Job, with};
use crate::s3::options;

struct Service(RefCell<S3>);

impl Server for Service {
    fn address(&self) -> String {
        self.0.borrow().address()
    }

    fn password(&self) -> &'static str {
        S3::SECRET_ACCESS_KEY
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

impl Service {
    fn login(&self, password: &str) -> Option<Value> {
        let server = self.0.borrow();
        let ca_file = &server.certificates().ca;
        Some(json!({ "endpoint": server.tls_endpoint(), "ca_file": ca_file, "secret_access_key": password }))
    }
}

fn prefix(options: &Value) -> &str {
    options["url"].as_str().unwrap().split('/').nth(3).unwrap()
}

/// The source, and the number of objects that it was sent.
struct Source<'a>(&'a Service, Cell<u32>);

impl Subject for Source<'_> {
    fn component(&self) -> &'static str {
        "source"
    }

    fn measures_lag(&self) -> bool {
        true
    }

    fn tasks(&self) -> Option<u32> {
        Some(3)
    }

    fn create(&self, name: &str) -> Job {
        let more = json!({ "fields": fields(), "follow": true, "poll_interval": "200ms" });
        Job::reading(options(&self.0.0.borrow(), &format!("{name}/"), more))
    }

    fn send(&self, job: &Job, lines: &str) {
        let number = self.1.replace(self.1.get() + 1);
        self.0.0.borrow().put(&format!("{}/{number:04}.jsonl", prefix(&job.spec.source)), lines);
    }

    fn login(&self, password: &str) -> Option<Value> {
        self.0.login(password)
    }
}

/// The Parquet sink, to S3 or else to a local folder. A row's id is also its time, in seconds.
struct Sink<'a>(Option<&'a Service>);

impl Subject for Sink<'_> {
    fn component(&self) -> &'static str {
        "sink"
    }

    fn create(&self, name: &str) -> Job {
        // That case freezes the server between two commits, so each must finish its files.
        let roll_size = if name.starts_with("checkpoints_repeated") { "1B" } else { "128MiB" };
        let partition = json!({ "field": "at", "by": "hour" });
        let sink =
            json!({ "format": "parquet", "partition": partition, "roll_interval": "300ms", "roll_size": roll_size });
        let mut job = following(match self.0 {
            Some(service) => options(&service.0.borrow(), &format!("{name}/"), sink),
            None => with(sink, json!({ "type": "file", "path": "out/" })),
        });
        job.spec.source["fields"]["at"] = json!({ "type": "timestamp", "path": "id", "unit": "s" });
        job
    }

    fn received(&self, job: &Job) -> Vec<i64> {
        let (folder, pattern) = (job.path("out"), job.path("out/*/*/*.parquet"));
        self.0.inspect(|service| drop(service.0.borrow().download(prefix(&job.spec.sink), &folder)));
        if glob::glob(pattern.to_str().unwrap()).unwrap().next().is_none() {
            return Vec::new();
        }
        parse_ids(&duckdb(&folder, "SELECT id FROM '*/*/*.parquet'"))
    }

    fn bad_record(&self) -> (String, &'static str) {
        ("{\"id\":null}\n".to_owned(), "partition column `at`")
    }

    fn login(&self, password: &str) -> Option<Value> {
        self.0?.login(password)
    }
}

#[test]
fn source_and_sink() {
    let service = Service(RefCell::new(S3::start()));
    super::deleted::check(&Source(&service, Cell::new(0)), |_| service.0.borrow().delete("deleted_input/0000.jsonl"));
    super::faults::longer_copy_is_not_read_again(&Source(&service, Cell::new(0)), |job, lines| {
        service.0.borrow().put(&format!("{}/log.jsonl", prefix(&job.spec.source)), lines);
    });
    check(Some(&service), &[&Source(&service, Cell::new(0)), &Sink(Some(&service))]);
}

#[test]
fn partitioned_folder() {
    super::bad_record(&[&Sink(None)]);
    super::slot_killed(None, &[&Sink(None)]);
    super::checkpoints::check(None, &[&Sink(None)]);
}
