//! A cluster and the servers that its pipelines use.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fs;

use squall_test_servers::{Kafka, Postgres, wait_for};
use squall_tests::whole::{SlotProcess, Whole};

/// Starting these takes longer than most cases, so a test runs several cases on one site.
pub struct Site {
    // Declared first, so that the slots stop before their servers.
    pub cluster: Whole,
    pub postgres: Postgres,
    kafka: OnceCell<Kafka>,
}

impl Site {
    /// Starts PostgreSQL beside a cluster.
    pub fn new(cluster: Whole) -> Self {
        Self { cluster, postgres: Postgres::start(), kafka: OnceCell::new() }
    }

    /// Returns the broker, which starts at the first call.
    pub fn kafka(&self) -> &Kafka {
        self.kafka.get_or_init(Kafka::start)
    }

    pub fn kill_kafka(&mut self) {
        self.kafka.get_mut().unwrap().kill();
    }

    /// Submits a pipeline file with further flags.
    ///
    /// In the file, `POSTGRES` stands for a secret with the database's URL, and `BROKERS` for the broker's address.
    pub fn submit(&self, name: &str, text: &str, flags: &[&str]) {
        self.try_submit(name, text, flags).unwrap();
    }

    /// Like [`submit`](Self::submit), but returns a refusal.
    pub fn try_submit(&self, name: &str, text: &str, flags: &[&str]) -> Result<(), String> {
        let secret = self.cluster.folder().join("url");
        fs::write(&secret, self.postgres.url()).unwrap();
        let mut text = text.replace("POSTGRES", &format!("{{ file = {secret:?} }}"));
        if text.contains("BROKERS") {
            text = text.replace("BROKERS", &format!("{:?}", self.kafka().brokers()));
        }

        let file = self.cluster.folder().join(format!("{name}.toml"));
        fs::write(&file, text).unwrap();
        self.cluster.json(&[&["submit", file.to_str().unwrap()], flags].concat()).map(drop)
    }

    /// Waits until a topology runs on three workers, and returns its slots.
    pub async fn await_three_workers(&self, name: &str) -> Vec<SlotProcess> {
        let is_spread = |slots: &BTreeSet<SlotProcess>| {
            let workers: BTreeSet<_> = slots.iter().map(|slot| &slot.worker).collect();
            workers.len() == 3 && slots.iter().all(|slot| slot.state == "running")
        };
        self.cluster.slots_that("slots on three workers", name, is_spread).await.into_iter().collect()
    }

    /// Sends `KEY=VALUE` lines with `kcat`.
    pub fn produce(&self, topic: &str, lines: &str) {
        self.kafka().kcat(&["-P", "-t", topic, "-K", "=", "-X", "enable.idempotence=true"], lines);
    }

    pub fn status(&self) -> String {
        self.cluster.text(&["status"])
    }

    #[track_caller]
    pub fn await_result(&self, query: &str, expected: &str) {
        wait_for(&format!("`{query}` to return\n{expected}\n"), || match self.postgres.psql(query) {
            found if found == expected => Ok(()),
            found => Err(format!("it returns\n{found}\n{}", self.status())),
        });
    }

    /// Waits until the output of a command, such as `status` or `events`, passes a test.
    #[track_caller]
    pub fn await_output(&self, command: &str, condition: &str, test: impl Fn(&str) -> bool) {
        wait_for(condition, || {
            let output = self.cluster.text(&[command]);
            if test(&output) { Ok(()) } else { Err(output) }
        });
    }
}
