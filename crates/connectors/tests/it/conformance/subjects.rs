//! The connectors that run the conformance cases.

use serde_json::{Value, json};

use super::{Subject, check, fields};
use crate::job::Job;

/// Returns a job that follows its input file into `sink`.
pub(super) fn following(sink: Value) -> Job {
    let mut job = Job::writing(fields(), sink);
    job.spec.source["follow"] = true.into();
    job
}

pub(super) fn parse_ids(lines: &str) -> Vec<i64> {
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

/// The file source, with the file sink as its other end.
struct Files;

impl Subject for Files {
    fn component(&self) -> &'static str {
        "source"
    }

    fn measures_lag(&self) -> bool {
        true
    }

    fn create(&self, _: &str) -> Job {
        following(json!({ "type": "file", "path": "out.json", "if_exists": "append" }))
    }
}

#[test]
fn files() {
    check(None, &[&Files]);
}

#[test]
fn replaced_file() {
    super::faults::longer_copy_is_not_read_again(&Files, |job, lines| {
        std::fs::write(job.path("copy"), lines).unwrap();
        std::fs::rename(job.path("copy"), job.path("in.json")).unwrap();
    });
}

#[test]
fn deleted_file() {
    super::deleted::check(&Files, |job| std::fs::remove_file(job.path("in.json")).unwrap());
}

#[cfg(feature = "kafka")]
mod kafka {
    use std::cell::RefCell;

    use squall_test_servers::Kafka;

    use super::super::{Server, loss};
    use super::*;

    struct Broker(RefCell<Kafka>);
    struct Source<'a>(&'a Broker);
    struct Sink<'a>(&'a Broker);

    impl Server for Broker {
        fn address(&self) -> String {
            self.0.borrow().brokers()
        }

        fn password(&self) -> &'static str {
            Kafka::PASSWORD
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

    impl Broker {
        fn options(&self, topic: &str) -> Value {
            // Only the broker knows this limit, which is below the client's.
            let limit = if topic.starts_with("checkpoints_repeated") { "2000" } else { "1048588" };
            let partitions = if topic == "lost_input" { 1 } else { 3 };
            self.0.borrow().create_topic_with(topic, partitions, &[("max.message.bytes", limit)]);
            json!({ "type": "kafka", "brokers": self.address(), "topic": topic })
        }

        #[cfg(all(feature = "avro", feature = "protobuf"))]
        fn publish(&self, job: &Job, messages: &[Vec<u8>]) {
            use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

            let producer: BaseProducer = self.0.borrow().client_config().create().unwrap();
            let topic = job.spec.source["topic"].as_str().unwrap();
            for message in messages {
                producer.send(BaseRecord::<(), _>::to(topic).payload(message)).unwrap();
            }
            producer.flush(std::time::Duration::from_secs(120)).unwrap();
        }

        fn login(&self, password: &str) -> Option<Value> {
            let kafka = self.0.borrow();
            let sasl = json!({ "mechanism": "SCRAM-SHA-256", "username": Kafka::USER, "password": password });
            Some(
                json!({ "brokers": kafka.sasl_brokers(), "tls": { "ca_file": kafka.certificates().ca }, "sasl": sasl }),
            )
        }
    }

    impl Subject for Source<'_> {
        fn component(&self) -> &'static str {
            "source"
        }

        fn create(&self, name: &str) -> Job {
            Job::reading(crate::job::with(self.0.options(name), json!({ "fields": fields() })))
        }

        fn send(&self, job: &Job, lines: &str) {
            self.0.0.borrow().kcat(&["-P", "-t", job.spec.source["topic"].as_str().unwrap()], lines);
        }

        fn login(&self, password: &str) -> Option<Value> {
            self.0.login(password)
        }
    }

    impl Subject for Sink<'_> {
        fn component(&self) -> &'static str {
            "sink"
        }

        fn create(&self, name: &str) -> Job {
            following(crate::job::with(self.0.options(name), json!({ "key": ["id"] })))
        }

        fn received(&self, job: &Job) -> Vec<i64> {
            let topic = job.spec.sink["topic"].as_str().unwrap();
            parse_ids(
                &self.0.0.borrow().kcat(&["-C", "-e", "-X", "fetch.wait.max.ms=10", "-f", "%k\n", "-t", topic], ""),
            )
        }

        fn bad_record(&self) -> (String, &'static str) {
            (super::super::lines(-1..0, &"x".repeat(2 << 20)), "too large")
        }

        fn refused_record(&self) -> String {
            super::super::lines(-1..0, &"x".repeat(3_000))
        }

        fn login(&self, password: &str) -> Option<Value> {
            self.0.login(password)
        }
    }

    #[test]
    fn source_and_sink() {
        let broker = Broker(RefCell::new(Kafka::start()));
        let faults = loss::Faults {
            expire: &|topic, left| broker.0.borrow().delete_records(topic, 0, 600 - left.cast_signed()),
            replace: &|topic| broker.0.borrow().recreate_topic(topic),
        };
        loss::check(&Source(&broker), &faults);
        #[cfg(all(feature = "avro", feature = "protobuf"))]
        super::super::formats::check(&Source(&broker), &|job, messages| broker.publish(job, messages));
        check(Some(&broker), &[&Source(&broker), &Sink(&broker)]);
    }

    #[cfg(all(feature = "avro", feature = "protobuf"))]
    mod soak {
        use super::super::super::formats;
        use super::*;

        #[test]
        #[ignore = "soak"]
        fn every_format_passes_every_case() {
            let broker = Broker(RefCell::new(Kafka::start()));
            formats::with_subjects(&Source(&broker), &|job, messages| broker.publish(job, messages), |subjects| {
                check(Some(&broker), subjects);
            });
        }
    }
}

#[cfg(feature = "postgres")]
pub(super) mod postgres {
    use std::cell::RefCell;

    use squall_test_servers::Postgres;

    use super::super::Server;
    use super::*;

    pub struct Database(pub RefCell<Postgres>);

    /// The sink with the given key, which may be empty.
    struct Sink<'a>(&'a Database, &'a [&'a str]);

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

    impl Subject for Sink<'_> {
        fn component(&self) -> &'static str {
            "sink"
        }

        fn create(&self, name: &str) -> Job {
            let (server, Self(_, key)) = (self.0.0.borrow(), self);
            let (table, index) = (format!("{name}_{}", key.len()), if key.is_empty() { "" } else { "PRIMARY KEY" });
            server.psql(&format!("CREATE TABLE {table} (id bigint {index} CHECK (id >= 0), text text)"));
            following(json!({ "type": "postgres", "url": server.url(), "table": table, "key": key }))
        }

        fn received(&self, job: &Job) -> Vec<i64> {
            parse_ids(&self.0.0.borrow().psql(&format!("SELECT id FROM {}", job.spec.sink["table"].as_str().unwrap())))
        }

        fn bad_record(&self) -> (String, &'static str) {
            (super::super::lines(-1..0, ""), "check constraint")
        }

        fn login(&self, password: &str) -> Option<Value> {
            Some(json!({ "url": format!("postgres://writer:{password}@{}/postgres", self.0.address()) }))
        }
    }

    #[test]
    fn append_and_upsert() {
        let database = Database(RefCell::new(Postgres::start()));
        database.0.borrow().psql(&format!("CREATE ROLE writer LOGIN SUPERUSER PASSWORD '{}'", database.password()));
        let sinks: [&dyn Subject; 2] = [&Sink(&database, &[]), &Sink(&database, &["id"])];
        super::super::faults::refusing_target_holds_rows(&sinks, |job, is_broken| {
            let change = match is_broken {
                true => "ADD extra int NOT NULL DEFAULT 0; ALTER TABLE {} ALTER extra DROP DEFAULT",
                false => "DROP extra",
            };
            let table = job.spec.sink["table"].as_str().unwrap();
            database.0.borrow().psql(&format!("ALTER TABLE {table} {}", change.replace("{}", table)));
        });
        check(Some(&database), &sinks);
    }
}
