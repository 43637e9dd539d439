//! Commits the output that a killed run has staged for PostgreSQL, Kafka, Redis and S3.

use std::fs;
use std::path::Path;

use serde_json::Value;
use squall_test_servers::{Broker, Kafka, Postgres, S3};

use super::files::{entries, name};
use super::rows::{Files, Row, read_output};
use super::{brokers, released, resume_command};

struct Servers {
    postgres: Postgres,
    kafka: Kafka,
    redis: Broker,
    s3: S3,
}

impl Servers {
    /// Resumes a case until its input ends. Returns the rows of its files, and of the objects below `prefix`.
    fn resume(&self, case: &str, prefix: &str) -> Vec<Row> {
        let folder = tempfile::tempdir().unwrap();
        let mut command = resume_command(&released(case), "state", folder.path());
        command.env("SQUALL_SECRET_DB", self.postgres.url());
        command.arg(format!("--param=kafka={}", self.kafka.brokers()));
        command.arg(format!("--param=redis={}", self.redis.address()));
        command.arg(format!("--param=s3={}", self.s3.endpoint()));

        let output = command.env("SQUALL_SECRET_S3", S3::SECRET_ACCESS_KEY).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let out = folder.path().join("out");
        self.s3.download(prefix, &out.join("objects"));
        read_output(&out, Files::Finished)
    }

    fn upload(&self, path: &Path, key: &str) {
        if path.is_dir() {
            entries(path).iter().for_each(|path| self.upload(path, &format!("{key}/{}", name(path))));
        } else {
            self.s3.put(key, fs::read(path).unwrap());
        }
    }

    /// Returns the messages of a topic in a format of `kcat`, sorted.
    fn messages(&self, topic: &str, format: &str) -> Vec<String> {
        let lines = self.kafka.kcat(&["-C", "-e", "-Z", "-X", "fetch.wait.max.ms=10", "-t", topic, "-f", format], "");

        sorted(lines.lines().map(str::to_owned))
    }

    fn redis(&self, commands: &str) -> String {
        self.redis.client("redis-cli", &[], commands)
    }
}

fn sorted(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<_> = lines.collect();
    lines.sort();
    lines
}

fn price_change(event: &Value) -> String {
    format!("{} to {}", event["before"]["price"], event["after"]["price"])
}

/// The cases share the servers, because starting them takes longer than the cases.
#[test]
fn staged_output_and_positions_fit_the_servers() {
    let servers = std::thread::scope(|scope| {
        // SeaweedFS mostly waits while it starts.
        let s3 = scope.spawn(S3::start);

        Servers {
            postgres: Postgres::start(),
            kafka: brokers::start_kafka(),
            redis: Broker::redis(),
            s3: s3.join().unwrap(),
        }
    });

    staged_upserts_and_deletions_are_committed(&servers);
    staged_parts_are_committed(&servers);
    brokers::the_sources_continue_from_their_positions(&servers.kafka);
}

/// The checkpoint updates row 1, deletes row 2 and adds row 4. The rest of the input deletes row 3 and adds row 5.
fn staged_upserts_and_deletions_are_committed(servers: &Servers) {
    let marker = fs::read_to_string(released("servers/marker.txt")).unwrap();
    let marker = marker.trim_end().replace('|', "', '");
    servers.postgres.psql(&format!(
        "CREATE TABLE prices (id bigint PRIMARY KEY, price numeric, day date);
         INSERT INTO prices VALUES (1, 1.25), (2, 2.25), (3, 3.25);
         CREATE TABLE squall_commits (writer text PRIMARY KEY, checkpoint bigint NOT NULL, rejected text NOT NULL,
                                      committed_at timestamptz NOT NULL);
         INSERT INTO squall_commits VALUES ('{marker}', now())"
    ));
    servers.redis("HSET prices:1 price 1.25\nHSET prices:2 price 2.25\nHSET prices:3 price 3.25\n");
    servers.upload(&released("servers/bucket/prices"), "prices");
    servers.kafka.create_topic("prices", 1);
    servers.kafka.create_topic("log", 1);

    let objects = servers.resume("servers", "prices");

    let table = servers.postgres.psql("SELECT * FROM prices ORDER BY id");
    assert_eq!(table, "1|1.75|2024-03-01\n4|4.25|2024-03-04\n5|5.25|2024-03-05");

    let hashes = servers.redis("DBSIZE\nHGET prices:1 price\nHGET prices:4 day\nHGET prices:5 price\n");
    assert_eq!(hashes, "3\n1.75\n2024-03-04\n5.25\n");

    let upserts = [
        r#"1 {"id":1,"price":1.75,"day":"2024-03-01"}"#,
        "2 NULL",
        "3 NULL",
        r#"4 {"id":4,"price":4.25,"day":"2024-03-04"}"#,
        r#"5 {"id":5,"price":5.25,"day":"2024-03-05"}"#,
    ];
    assert_eq!(servers.messages("prices", "%k %s\n"), upserts);

    let changes = ["1.25 to 1.75", "2.25 to null", "3.25 to null", "null to 4.25", "null to 5.25"];
    let log = servers.messages("log", "%s\n");
    assert_eq!(sorted(log.iter().map(|line| price_change(&serde_json::from_str(line).unwrap()))), changes);

    // The earlier changes were in a hidden object.
    let all_changes = changes.into_iter().chain(["null to 1.25", "null to 2.25", "null to 3.25"]);
    assert_eq!(sorted(objects.iter().map(|(_, event)| price_change(event))), sorted(all_changes.map(str::to_owned)));
}

/// The checkpoint has all 300 rows. The rest of the input changes none of them.
fn staged_parts_are_committed(servers: &Servers) {
    servers.postgres.psql("CREATE TABLE parts (id bigint PRIMARY KEY, text text)");
    servers.kafka.create_topic("parts", 1);

    let rows = servers.resume("parts", "parts");

    let ids = sorted((1..=300).map(|id| id.to_string()));
    let table = servers.postgres.psql("SELECT id FROM parts WHERE text = repeat('x', 100000)");
    assert_eq!(sorted(table.lines().map(str::to_owned)), ids);
    assert_eq!(sorted(servers.redis("KEYS parts:*\n").lines().map(|key| key.replace("parts:", ""))), ids);
    assert_eq!(servers.messages("parts", "%k\n"), ids);

    for (sink, length) in [("single", 100_000), ("objects", 2_000)] {
        let text = "x".repeat(length);
        let written = rows.iter().filter(|(name, event)| name == sink && event["after"]["text"] == text);
        assert_eq!(sorted(written.map(|(_, event)| event["after"]["id"].to_string())), ids, "{sink}");
    }
}
