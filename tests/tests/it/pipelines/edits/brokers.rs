//! Rebuilds from the streams of three brokers, into targets without transactions, while a worker is lost.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use squall_test_servers::{Broker, Kafka, wait_for};
use squall_tests::whole::{Whole, kill};

use super::resets::request;
use super::{apply, wait_for_value};

struct Brokers<'a> {
    cluster: &'a Whole,
    kafka: &'a Kafka,
    nats: Broker,
    redis: Broker,
    /// The server of the `redis` sink.
    target: Broker,
}

/// The cluster loses a worker.
pub fn run(cluster: &Whole, kafka: &Kafka) {
    let brokers = Brokers { cluster, kafka, nats: Broker::nats(None), redis: Broker::redis(), target: Broker::redis() };
    request(&brokers.nats, "$JS.API.STREAM.CREATE.sales", r#"{"name":"sales","subjects":["sales"]}"#);
    kafka.create_topic("brokers_in", 2);
    kafka.create_topic("brokers_out", 2);

    brokers.sell("a", 100);
    brokers.sell("a", -10);
    brokers.sell("b", -1);
    brokers.apply(", count(*) AS sales FROM sales", 1).unwrap();
    brokers.wait_for_totals(&[("a", 270), ("b", -3)]);

    brokers.a_rebuild_outlasts_a_worker();
    brokers.a_backlog_outlasts_its_process();
    cluster.json(&["kill", "brokers", "--after", "0s", "--wait"]).unwrap();
}

impl Brokers<'_> {
    fn a_rebuild_outlasts_a_worker(&self) {
        let shadow = || {
            let described = self.cluster.json(&["describe", "brokers"])?;
            let worker = described["upgrade"]["slots"][0]["slot"]["worker"].as_str().map(str::to_owned);
            worker.filter(|_| described.to_string().contains("SQ9040")).ok_or_else(|| described.to_string())
        };

        std::thread::scope(|scope| {
            // The replay cannot end while it lacks one of its inputs.
            self.kafka.freeze();
            let edit = scope.spawn(|| self.apply(" FROM sales WHERE cents > 0", 2));

            let lost = wait_for("the rebuild", shadow);
            let processes = self.cluster.processes_on(&lost);
            self.cluster.kill(&lost);
            processes.into_iter().for_each(kill);
            wait_for("another worker", || if shadow()? == lost { Err(lost.clone()) } else { Ok(()) });

            self.kafka.resume();
            self.sell("c", 1);
            self.sell("c", -5);
            edit.join().unwrap().unwrap();
        });

        self.wait_for_totals(&[("a", 300), ("c", 3)]);
        wait_for("the removal of a field", || match self.target.client("redis-cli", &[], "HEXISTS t:a sales") {
            answer if answer.trim() == "0" => Ok(()),
            answer => Err(answer),
        });
    }

    fn a_backlog_outlasts_its_process(&self) {
        self.target.freeze();
        self.sell("a", 1);
        self.sell("d", 2);
        self.wait_for_result(312);

        self.cluster.slots("brokers").unwrap().iter().for_each(|slot| kill(slot.pid));
        self.sell("e", 3);
        self.wait_for_result(321);

        self.target.resume();
        self.wait_for_totals(&[("a", 303), ("c", 3), ("d", 6), ("e", 9)]);
    }

    /// `rest` is the part of the query after its total.
    fn apply(&self, rest: &str, parallelism: u32) -> Result<String, String> {
        let fields = "fields = { shop = 'text', cents = 'int' }";
        let kafka = format!("type = 'kafka', brokers = '{}'", self.kafka.brokers());
        let text = format!(
            "source.k = {{ {kafka}, topic = 'brokers_in', {fields} }}
             source.n = {{ type = 'nats', servers = '{}', stream = 'sales', consumer = 'c', {fields} }}
             source.r = {{ type = 'redis', server = '{}', stream = 'sales', group = 'g', {fields} }}
             bolt.sales.sql = 'SELECT * FROM k UNION ALL SELECT * FROM n UNION ALL SELECT * FROM r'
             bolt.totals.sql = 'SELECT shop, sum(cents) AS total{rest} GROUP BY shop'
             bolt.totals.parallelism = {parallelism}
             result.totals = {{}}
             sink.topic = {{ {kafka}, input = 'totals', topic = 'brokers_out', key = ['shop'] }}
             sink.hashes = {{ type = 'redis', server = '{}', input = 'totals', hash = 't', key = ['shop'] }}",
            self.nats.address(),
            self.redis.address(),
            self.target.address(),
        );
        apply(self.cluster, "brokers", &text, &[])
    }

    /// Sends a sale through each broker.
    fn sell(&self, shop: &str, cents: i64) {
        let sale = json!({ "shop": shop, "cents": cents }).to_string();
        self.kafka.kcat(&["-P", "-t", "brokers_in"], &sale);
        request(&self.nats, "sales", &sale);
        self.redis.client("redis-cli", &[], format!("XADD sales * shop {shop} cents {cents}"));
    }

    fn wait_for_result(&self, sum: i64) {
        wait_for_value(self.cluster, "SELECT sum(total) AS v FROM brokers.totals", sum);
    }

    fn wait_for_totals(&self, totals: &[(&str, i64)]) {
        self.wait_for_result(totals.iter().map(|(_, total)| total).sum());

        let expected = BTreeMap::from_iter(totals.iter().map(|(shop, total)| ((*shop).to_owned(), *total)));
        wait_for("both targets", || match [self.in_topic(), self.in_hashes()] {
            found if found.iter().all(|it| *it == expected) => Ok(()),
            found => Err(format!("{found:?}\n{}", self.cluster.text(&["status"]))),
        });
    }

    /// Returns the totals that compaction would leave.
    fn in_topic(&self) -> BTreeMap<String, i64> {
        let messages = self.kafka.kcat(&["-C", "-e", "-q", "-Z", "-t", "brokers_out", "-f", "%k=%s\\n"], "");
        let mut totals = BTreeMap::new();

        for (shop, value) in messages.lines().filter_map(|line| line.split_once('=')) {
            if value == "NULL" {
                totals.remove(shop);
            } else {
                totals
                    .insert(shop.to_owned(), serde_json::from_str::<Value>(value).unwrap()["total"].as_i64().unwrap());
            }
        }
        totals
    }

    fn in_hashes(&self) -> BTreeMap<String, i64> {
        let redis = |command: String| self.target.client("redis-cli", &[], command).trim().to_owned();
        let mut totals = BTreeMap::new();

        for key in redis("KEYS t:*".to_owned()).lines() {
            // The key may have been deleted since.
            if let Ok(total) = redis(format!("HGET {key} total")).parse() {
                totals.insert(key["t:".len()..].to_owned(), total);
            }
        }
        totals
    }
}
