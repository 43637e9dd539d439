//! Replays of Kafka topics.

use std::fs;
use std::process::Command;

use squall::{Clock, Timestamp};
use squall_test_servers::{Kafka, Postgres, wait_for};

use super::{Database, Run, resume, wait_for_log, wait_for_rows};

const WINDOWS: &str = r#"name = "t"
[spout.sales]
type = "kafka"
brokers = "BROKERS"
topic = "TOPIC"
fields = { cents = "int", at = "timestamp" }
event_time = { field = "at", max_delay = "0s", idle_after = "1s", advance_when_idle = false }
[bolt.sums]
sql = "SELECT window_start, sum(cents) AS total FROM TUMBLE(sales, at, INTERVAL '1 second') GROUP BY window_start"
[sink.keyed]
type = "postgres"
url = { env = "DB" }
input = "sums"
table = "keyed"
key = ["window_start"]
[sink.archive]
type = "postgres"
url = { env = "DB" }
input = "sums"
table = "archive"
"#;

const KEYED: &str = "SELECT total FROM keyed ORDER BY window_start";
const ARCHIVE: &str = "SELECT total FROM archive ORDER BY window_start";

/// Starts the pipeline on a topic whose second partition stays empty, so that only idleness lets windows close.
fn start<'a>(kafka: &Kafka, server: &'a Postgres, name: &str, text: &str) -> (Database<'a>, Run) {
    kafka.create_topic(name, 2);
    let database = Database::create(server, name);
    database.psql(
        "CREATE TABLE keyed (window_start timestamptz PRIMARY KEY, total int); CREATE TABLE archive (LIKE keyed)",
    );

    let mut run = Run::new(&text.replace("BROKERS", &kafka.brokers()).replace("TOPIC", name), &[("DB", &database.url)]);
    run.start();
    (database, run)
}

/// Sends sales, each with its cents and its seconds after `start`.
fn sell(kafka: &Kafka, topic: &str, start: Timestamp, sales: &[(i64, i64)]) {
    let line = |(cents, second): &(i64, i64)| {
        format!("{{\"cents\":{cents},\"at\":\"{}\"}}", Timestamp::from_millis(start.millis() + second * 1_000))
    };
    kafka.kcat(&["-P", "-t", topic, "-p", "0"], Vec::from_iter(sales.iter().map(line)).join("\n"));
}

/// Returns a time that is after all messages so far, and not after any later one.
fn time_between_messages() -> Timestamp {
    wait_until(Clock::system().now().millis() + 1)
}

fn wait_until(millis: i64) -> Timestamp {
    wait_for("the clock", || (Clock::system().now().millis() >= millis).then_some(()).ok_or(""));
    Timestamp::from_millis(millis)
}

pub fn exactly_one_version_emits_each_window(kafka: &Kafka, server: &Postgres) {
    let (database, mut run) = start(kafka, server, "windows", WINDOWS);
    let noon = "2020-01-01T12:00:00Z".parse().unwrap();
    sell(kafka, "windows", noon, &[(1, 0), (2, 1), (3, 2), (4, 3)]);
    wait_for_rows(&database, &run, ARCHIVE, "1 2 3");
    run.stop();

    database.psql("INSERT INTO keyed VALUES ('2019-01-01', 7)");
    sell(kafka, "windows", noon, &[(5, 3), (6, 4)]);
    run.edit("sum(cents)", "sum(cents * 10)");
    run.edit("GROUP", "WHERE cents <> 2 GROUP");
    resume(&mut run, "--rebuild --delete-stale");

    wait_for_rows(&database, &run, KEYED, "7 10 30 90");
    wait_for_rows(&database, &run, ARCHIVE, "1 2 3 90");
    wait_for_log(&run, "has 1 key that is not in the result");
}

pub fn a_reopened_window_delays_a_rebuild(kafka: &Kafka, server: &Postgres) {
    let raw = "[sink.raw]\ntype = 'file'\ninput = 'sales'\npath = 'raw.jsonl'\n";
    let (database, mut run) = start(kafka, server, "reopened", &(WINDOWS.replace("= false", "= true") + raw));
    let noon = "2020-01-01T12:00:00Z".parse().unwrap();
    sell(kafka, "reopened", noon, &[(1, 0)]);
    wait_for_rows(&database, &run, ARCHIVE, "1");
    run.stop();

    sell(kafka, "reopened", noon, &[(2, 0)]);
    run.edit("idle_after = \"1s\"", "idle_after = '1h'");
    run.start();
    wait_for("the second row", || {
        (fs::read_to_string(run.path("raw.jsonl")).unwrap().lines().count() == 2).then_some(()).ok_or_else(|| run.log())
    });
    run.stop();

    resume(&mut run, "--rebuild");
    run.assert_fails("`archive` has windows that opened again");

    run.edit("'1h'", "'1s'");
    run.start();
    wait_for_rows(&database, &run, KEYED, "3");
    run.stop();

    run.edit("sum(cents)", "sum(cents * 10)");
    resume(&mut run, "--rebuild");
    wait_for_rows(&database, &run, KEYED, "30");
    assert_eq!(database.psql("SELECT sum(total) FROM archive"), "3");
}

pub fn totals_before_since_are_reported(kafka: &Kafka, server: &Postgres) {
    let text = WINDOWS.replace("TUMBLE(sales, at, INTERVAL '1 second') GROUP BY window_start", "sales GROUP BY at");
    let (database, mut run) = start(kafka, server, "totals", &text.replace("SELECT ", "SELECT at AS "));
    let noon = "2020-01-01T12:00:00Z".parse().unwrap();
    sell(kafka, "totals", noon, &[(1, 0)]);
    let since = time_between_messages();
    sell(kafka, "totals", noon, &[(2, 1)]);
    wait_for_rows(&database, &run, KEYED, "1 2");
    run.stop();

    run.edit("sum(cents)", "sum(cents * 10)");
    resume(&mut run, &format!("--rebuild --since {since}"));
    wait_for_log(&run, "had no row after --since");
    wait_for_rows(&database, &run, KEYED, "1 20");
    assert!(run.stop().contains("empty the target, and repeat the rebuild"), "{}", run.log());

    database.psql("TRUNCATE keyed");
    resume(&mut run, &format!("--rebuild --since {since}"));
    wait_for_rows(&database, &run, KEYED, "20");
}

pub fn a_shortened_history_needs_since(kafka: &Kafka, server: &Postgres) {
    let (database, mut run) = start(kafka, server, "shortened", WINDOWS);
    let before = time_between_messages();
    sell(kafka, "shortened", before, &[(1, -2), (2, -1)]);
    let since = time_between_messages();
    sell(kafka, "shortened", before, &[(3, -1)]);

    // Event time does not pass the clock.
    wait_until(since.millis() + 3_000);
    sell(kafka, "shortened", since, &[(4, 1), (5, 2)]);
    wait_for_rows(&database, &run, KEYED, "1 5 4");
    run.stop();

    kafka.delete_records("shortened", 0, 1);
    run.edit("sum(cents)", "sum(cents * 10)");
    resume(&mut run, "--rebuild");
    run.assert_fails("offsets 0 to 0 of shortened/0 have been deleted");

    resume(&mut run, "--rebuild --since 1ms");
    run.assert_fails("an open window would lose rows");

    sell(kafka, "shortened", since, &[(6, 3)]);
    resume(&mut run, &format!("--rebuild --since {since}"));
    wait_for_rows(&database, &run, KEYED, "1 5 40 50");

    resume(&mut run, "--rebuild");
    run.assert_fails("is unknown");
}

/// Runs a pipeline over bounded topics in `folder`. Returns its output, or its errors.
fn run_once(kafka: &Kafka, folder: &tempfile::TempDir, text: &str, flags: &[&str]) -> Result<String, String> {
    fs::write(folder.path().join("t.toml"), text.replace("localhost:9092", &kafka.brokers())).unwrap();
    let mut squall = Command::new(squall_tests::binary::squall());
    let output = squall.current_dir(folder.path()).args(["run", "t.toml"]).args(flags).output().unwrap();

    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

pub fn a_source_starts_at_a_time(kafka: &Kafka) {
    kafka.create_topic_with("timed", 2, &[("cleanup.policy", "compact")]);
    kafka.kcat(&["-P", "-t", "timed", "-K=", "-p", "1"], "a={\"n\":1}");
    kafka.kcat(&["-P", "-t", "timed", "-K=", "-p", "0"], "b={\"n\":2}");
    let time = time_between_messages().to_string();
    kafka.kcat(&["-P", "-t", "timed", "-K=", "-p", "0"], "c={\"n\":3}");

    let folder = tempfile::tempdir().unwrap();
    let run = |start: &str, flags: &[&str]| {
        let text = format!(
            "name = 't'\n[spout.s]\ntype = 'kafka'\nbrokers = 'localhost:9092'\ntopic = 'timed'\nbounded = true\n\
             start_at = '{start}'\nfields = {{ n = 'int' }}\n[sink.out]\ntype = 'stdout'\ninput = 's'\n[checkpoints]\n"
        );
        run_once(kafka, &folder, &text, flags)
    };

    assert_eq!(run("24h", &[]).unwrap().lines().count(), 3);
    assert_eq!(run(&time, &["--state=state"]).unwrap(), "{\"n\":3}\n");
    assert_eq!(run("24h", &["--state=state"]).unwrap(), "");
    assert!(run("24h", &["--state=state", "--rebuild"]).unwrap_err().contains("is compacted"));
    assert_eq!(run("24h", &["--state=state", "--reset=s"]).unwrap().lines().count(), 3);
    assert!(run("yesterday", &[]).unwrap_err().contains("an age such as"));
}

pub fn a_rejected_message_is_sent_again(kafka: &Kafka) {
    let recipe = include_str!("../../../../../docs/recipes/resend-rejected.md");
    let files = Vec::from_iter(recipe.split("```toml\n").skip(1).map(|block| block.split("```").next().unwrap()));
    kafka.create_topic("orders", 1);
    kafka.kcat(&["-P", "-t", "orders", "-K="], b"k\xff={\"id\":1,\"name\":\"Ren\xe9\"}");

    let folder = tempfile::tempdir().unwrap();
    let reader = files[0].replace("rejected_bytes", "bounded = true\nrejected_bytes");
    assert_eq!(run_once(kafka, &folder, &reader, &["--state=state"]).unwrap(), "");
    run_once(kafka, &folder, files[1], &[]).unwrap();

    let corrected = reader.replace("bounded", "encoding = 'latin1'\nkey_column = 'k'\nkey_type = 'bytes'\nbounded");
    let rows = run_once(kafka, &folder, &corrected, &["--state=state"]).unwrap();
    assert_eq!(rows, "{\"id\":1,\"name\":\"René\",\"k\":\"a/8=\"}\n");
}
