//! Rebuilds from the history of a Redis stream or a JetStream stream, in local runs.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::ops::RangeInclusive;

use serde_json::{Value, json};
use squall_test_servers::{Broker, wait_for};

use super::cdc::Run;

/// The rate leaves most messages unacknowledged at each checkpoint, and puts checkpoints inside batches.
const TOTALS: &str = r#"name = "t"
[source.sales]
SOURCE
rate = 300
fields = { cents = "int" }
[bolt.totals]
sql = "SELECT count(*) AS sales, sum(cents * 1) AS total FROM sales"
[sink.out]
type = "file"
input = "totals"
path = "out.jsonl"
"#;

/// It takes several pulls or pages to read this many.
const SALES: u64 = 5_000;

fn totals(source: &str) -> Run {
    Run::new(&TOTALS.replace("SOURCE", source), &[])
}

fn rebuild(run: &mut Run) {
    run.start_with(&["--state", "state", "--rebuild"]);
}

/// Returns the last number of sales and their total.
fn last_row(run: &Run) -> (u64, u64) {
    let output = std::fs::read_to_string(run.path("out.jsonl")).unwrap_or_default();
    let row = output.lines().rev().find_map(|line| serde_json::from_str::<Value>(line).ok()).unwrap_or_default();
    (row["sales"].as_u64().unwrap_or_default(), row["total"].as_u64().unwrap_or_default())
}

#[track_caller]
fn wait_for_sales(run: &Run, at_least: u64) {
    wait_for("more sales", || match last_row(run) {
        (sales, _) if sales >= at_least => Ok(()),
        row => Err(format!("{row:?}\n{}", run.log())),
    });
}

/// Waits until the server has nothing left to deliver, stops the run, and asserts that each sale has counted once.
#[track_caller]
fn assert_total(run: &mut Run, cents: RangeInclusive<u64>, factor: u64, unacknowledged: impl Fn() -> u64) {
    let expected = (cents.clone().count() as u64, cents.sum::<u64>() * factor);
    wait_for("the total", || match (last_row(run), unacknowledged()) {
        (row, 0) if row == expected => Ok(()),
        found => Err(format!("{found:?} instead of {expected:?}\n{}", run.log())),
    });

    let log = run.stop();
    assert_eq!(last_row(run), expected, "{log}");
}

/// Kills runs with different numbers of tasks in the middle of the sales from 1 on, and rebuilds twice.
fn rebuild_after_kills(run: &mut Run, tasks: [u32; 2], unacknowledged: impl Fn() -> u64) {
    run.edit("rate = 300", &format!("rate = 300\nparallelism = {}", tasks[0]));
    run.start();
    wait_for_sales(run, 100);
    run.kill();

    run.edit(&format!("parallelism = {}", tasks[0]), &format!("parallelism = {}", tasks[1]));
    let before = last_row(run).0;
    run.start();
    wait_for_sales(run, before + 100);
    run.kill();
    assert!(unacknowledged() > 0 && last_row(run).0 < SALES);

    run.edit("rate = 300\n", "");
    run.edit("cents * 1", "cents * 2");
    rebuild(run);
    assert_total(run, 1..=SALES, 2, &unacknowledged);

    run.edit("cents * 2", "cents * 3");
    rebuild(run);
    assert_total(run, 1..=SALES, 3, &unacknowledged);
}

#[track_caller]
fn assert_refused(run: &mut Run, cause: &str, option: &str) {
    let before = last_row(run);
    rebuild(run);
    run.assert_fails(cause);

    let next_step = format!("use --reset on the source, with new or emptied targets and a new `{option}`");
    assert!(run.log().contains(&next_step), "{}", run.log());
    assert_eq!(last_row(run), before);
}

#[test]
fn a_redis_stream_is_replayed_unless_entries_are_gone() {
    let redis = Broker::redis();
    let send = |commands: &str| redis.client("redis-cli", &[], commands);
    let pending = || send("XPENDING sales g").lines().next().unwrap().parse().unwrap();

    // The group starts after entries that the stream keeps.
    let mut commands = "XADD sales 0-1 cents 7000\nXADD sales 0-2 cents 8000\nXGROUP CREATE sales g $\n".to_owned();
    for cents in 1..=SALES {
        writeln!(commands, "XADD sales {cents}-0 cents {cents}").unwrap();
    }
    send(&commands);

    let server = redis.address();
    let mut run =
        totals(&format!("type = 'redis'\nserver = '{server}'\nstream = 'sales'\ngroup = 'g'\nclaim_after = '1s'"));
    rebuild_after_kills(&mut run, [3, 2], pending);

    send("XDEL sales 0-2\nXTRIM sales MINID 1");
    run.edit("cents * 3", "cents * 4");
    rebuild(&mut run);
    assert_total(&mut run, 1..=SALES, 4, pending);

    send("XTRIM sales MINID 2");
    assert_refused(&mut run, "the stream `sales` has been trimmed, and no longer has its entries from 1-0 on", "group");
    send("XDEL sales 40-0");
    assert_refused(&mut run, "because 40-0 was deleted", "group");
    send("DEL sales");
    assert_refused(&mut run, "or its group `g` was deleted", "group");
}

/// Publishes `messages` in the protocol's form, and then returns the answer to a request.
fn request_after(nats: &Broker, messages: &str, subject: &str, body: &Value) -> Value {
    let mut socket = TcpStream::connect(nats.address()).unwrap();
    let body = body.to_string();
    let request = format!("SUB answer 1\r\nPUB {subject} answer {}\r\n{body}\r\n", body.len());
    socket.write_all(format!("CONNECT {{\"verbose\":false}}\r\n{messages}{request}").as_bytes()).unwrap();

    let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
    let answer: Value = serde_json::from_str(&lines.find(|line| line.starts_with('{')).unwrap()).unwrap();
    assert!(answer["error"].is_null(), "{answer}");
    answer
}

fn api(nats: &Broker, subject: &str, body: &Value) -> Value {
    request_after(nats, "", &format!("$JS.API.{subject}"), body)
}

/// Stores each sale under `STREAM.own`, and then under `STREAM.other`.
fn sell(nats: &Broker, stream: &str, cents: RangeInclusive<u64>) {
    let mut messages = String::new();
    for cents in cents {
        let sale = json!({ "cents": cents }).to_string();
        for subject in ["own", "other"] {
            write!(messages, "PUB {stream}.{subject} {}\r\n{sale}\r\n", sale.len()).unwrap();
        }
    }
    request_after(nats, &messages, &format!("{stream}.other"), &json!({}));
}

fn nats_totals(nats: &Broker, stream: &str, options: &str) -> Run {
    totals(&format!("type = 'nats'\nservers = '{}'\nstream = '{stream}'\nconsumer = 'c'\n{options}", nats.address()))
}

#[test]
fn a_jetstream_stream_is_replayed_unless_messages_are_gone() {
    let nats = Broker::nats(None);
    api(&nats, "STREAM.CREATE.sales", &json!({ "name": "sales", "subjects": ["sales.*"] }));
    let pending = || api(&nats, "CONSUMER.INFO.sales.c", &json!({}))["num_ack_pending"].as_u64().unwrap();

    // The consumer starts after the sequences 1 to 5, and only it knows the filter.
    sell(&nats, "sales", 7_000..=7_001);
    let config = json!({
        "durable_name": "c",
        "deliver_policy": "new",
        "filter_subject": "sales.own",
        "ack_policy": "explicit",
        "ack_wait": 1_000_000_000,
        "max_ack_pending": -1,
    });
    api(&nats, "CONSUMER.DURABLE.CREATE.sales.c", &json!({ "stream_name": "sales", "config": config }));
    sell(&nats, "sales", 1..=SALES);

    let mut run = nats_totals(&nats, "sales", "");
    rebuild_after_kills(&mut run, [2, 1], pending);
    assert_eq!(api(&nats, "STREAM.INFO.sales", &json!({}))["state"]["consumer_count"], 1);

    api(&nats, "STREAM.MSG.DELETE.sales", &json!({ "seq": 3 }));
    run.edit("cents * 3", "cents * 4");
    rebuild(&mut run);
    assert_total(&mut run, 1..=SALES, 4, pending);

    api(&nats, "STREAM.MSG.DELETE.sales", &json!({ "seq": 40 }));
    assert_refused(&mut run, "the stream `sales` has deleted its message 40", "consumer");
    api(&nats, "STREAM.PURGE.sales", &json!({ "seq": 50 }));
    assert_refused(&mut run, "no longer has its messages 6 to 49", "consumer");
    api(&nats, "CONSUMER.DELETE.sales.c", &json!({}));
    assert_refused(&mut run, "or its consumer `c` was deleted", "consumer");

    api(&nats, "STREAM.CREATE.jobs", &json!({ "name": "jobs", "subjects": ["jobs.*"], "retention": "workqueue" }));
    sell(&nats, "jobs", 1..=2);
    let mut run = nats_totals(&nats, "jobs", "subject = 'jobs.own'");
    run.start();
    assert_total(&mut run, 1..=2, 1, || 0);
    assert_refused(&mut run, "is a work queue or an interest stream", "consumer");
}
