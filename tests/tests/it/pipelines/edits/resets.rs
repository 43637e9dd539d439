//! Follows the advice of refusals for the sources whose position a server keeps.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use squall_test_servers::{Broker, Kafka, Postgres};

use super::{Database, Run, resume, wait_for_log, wait_for_rows};

/// `ttl` prevents a rebuild even if the source can be replayed.
const TOTALS: &str = r#"name = "t"
[source.sales]
SOURCE
fields = { shop = "text", cents = "int" }
[bolt.totals]
sql = "SELECT shop, sum(cents) AS total FROM sales GROUP BY shop"
ttl = "1h"
[sink.out]
type = "postgres"
url = { env = "DB" }
input = "totals"
table = "totals"
key = ["shop"]
"#;

const TOTAL: &str = "SELECT total FROM totals";

fn sale(cents: u32) -> String {
    format!("{{\"shop\":\"a\",\"cents\":{cents}}}")
}

fn create<'a>(server: &'a Postgres, name: &str, source: &str) -> (Database<'a>, Run) {
    let database = Database::create(server, name);
    database.psql("CREATE TABLE totals (shop text PRIMARY KEY, total bigint)");

    let run = Run::new(&TOTALS.replace("SOURCE", source), &[("DB", &database.url)]);
    (database, run)
}

/// Doubles the query of a pipeline whose source has the position `first` in `option`. `sell` sends a sale.
fn the_advised_reset_counts_every_sale(server: &Postgres, name: &str, source: &str, option: &str, sell: impl Fn(u32)) {
    let (database, mut run) = create(server, name, source);
    sell(900);
    sell(70);
    run.start();
    wait_for_rows(&database, &run, TOTAL, "970");
    run.stop();

    run.edit("sum(cents)", "sum(cents * 2)");
    resume(&mut run, "--reset sales");
    run.assert_fails(&format!("the server keeps the position of its `{option}`"));

    resume(&mut run, "--rebuild");
    run.assert_fails(&format!("give `sales` a new `{option}`"));
    assert!(run.log().contains("empty the target of `out`, and pass --reset sales"), "{}", run.log());
    assert_eq!(database.psql(TOTAL), "970");

    sell(5);
    run.edit("'first'", "'second'");
    database.psql("TRUNCATE totals");
    resume(&mut run, "--reset sales");
    wait_for_rows(&database, &run, TOTAL, "1950");
    run.stop();

    run.edit("'second'", "'first'");
    resume(&mut run, "--reset sales");
    run.assert_fails("that has never been used");
}

pub fn a_redis_stream_is_read_again(server: &Postgres, redis: &Broker) {
    let source = format!("type = 'redis'\nserver = '{}'\nstream = 'resets'\ngroup = 'first'", redis.address());
    let sell = |cents| drop(redis.client("redis-cli", &[], format!("XADD resets * shop a cents {cents}")));

    the_advised_reset_counts_every_sale(server, "reset_redis", &source, "group", sell);
}

pub fn a_topic_with_a_group_is_read_again(kafka: &Kafka, server: &Postgres) {
    kafka.create_topic("resets", 1);
    let source = format!("type = 'kafka'\nbrokers = '{}'\ntopic = 'resets'\ngroup = 'first'", kafka.brokers());
    let sell = |cents| drop(kafka.kcat(&["-P", "-t", "resets"], sale(cents)));

    the_advised_reset_counts_every_sale(server, "reset_kafka", &source, "group", sell);
}

/// Sends a request to JetStream, and asserts that it has succeeded.
pub(super) fn request(nats: &Broker, subject: &str, body: &str) {
    let mut socket = TcpStream::connect(nats.address()).unwrap();
    let length = body.len();
    write!(socket, "CONNECT {{}}\r\nSUB answer 1\r\nPUB {subject} answer {length}\r\n{body}\r\n").unwrap();

    let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
    let answer = lines.find(|line| line.starts_with('{')).unwrap();
    assert!(!answer.contains("\"error\""), "{answer}");
}

pub fn a_jetstream_stream_is_read_again(server: &Postgres) {
    let nats = Broker::nats(None);
    request(&nats, "$JS.API.STREAM.CREATE.resets", r#"{"name":"resets","subjects":["sales"]}"#);
    let source = format!("type = 'nats'\nservers = '{}'\nstream = 'resets'\nconsumer = 'first'", nats.address());
    let sell = |cents| request(&nats, "sales", &sale(cents));

    the_advised_reset_counts_every_sale(server, "reset_nats", &source, "consumer", sell);
}

pub fn an_mqtt_session_gives_only_its_queued_messages(server: &Postgres) {
    let mqtt = Broker::mosquitto("");
    let sell = |cents| mqtt.client("mosquitto_pub", &["-t", "sales", "-q", "1", "-m", &sale(cents)], "");

    // With a session, the broker queues the messages from before the pipeline has subscribed.
    mqtt.client("mosquitto_sub", &["-t", "sales", "-q", "1", "-c", "-i", "first", "-E"], "");
    let source = format!("type = 'mqtt'\nbroker = '{}'\ntopics = ['sales']\nclient_id = 'first'", mqtt.address());
    let (database, mut run) = create(server, "reset_mqtt", &source);
    sell(970);
    run.start();
    wait_for_rows(&database, &run, TOTAL, "970");
    run.stop();

    run.edit("sum(cents)", "sum(cents * 2)");
    resume(&mut run, "--rebuild");
    run.assert_fails("--reset sales, which leaves out the rows that `sales` has already read");

    sell(5);
    resume(&mut run, "--reset sales");
    wait_for_log(&run, "the results leave out the rows that `sales` has already read");
    wait_for_rows(&database, &run, TOTAL, "10");
}

pub fn a_replication_slot_takes_a_new_snapshot(server: &Postgres) {
    let source = "type = 'postgres-cdc'\nurl = { env = 'DB' }\ntable = 'sales'\nkey = ['cents']\nslot = 'resets'";
    let (database, mut run) = create(server, "reset_slot", source);
    database.psql("CREATE TABLE sales (shop text, cents int PRIMARY KEY); INSERT INTO sales VALUES ('a', 900)");
    run.edit("ttl = \"1h\"\n", "");
    run.start();
    wait_for_rows(&database, &run, TOTAL, "900");

    database.psql("INSERT INTO sales VALUES ('a', 70)");
    wait_for_rows(&database, &run, TOTAL, "970");
    run.stop();

    run.edit("sum(cents)", "sum(cents * 2)");
    resume(&mut run, "--from-now-on");
    run.assert_fails("empty the target of `out`, and pass --reset sales");

    database.psql("TRUNCATE totals");
    resume(&mut run, "--reset sales");
    wait_for_rows(&database, &run, TOTAL, "1940");
}
