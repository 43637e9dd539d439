//! Compares `squall run` with the plain client of each server. All times include start-up.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{Offset, TopicPartitionList};
use squall_test_servers::{Kafka, Mysql, Postgres};

use crate::error::Error;
use crate::harness::{Figures, figures};

pub(crate) const ROWS: u64 = 3_000_000;
pub(crate) const FIELDS: &str = r#"fields = { id = "int", device = "text", temp = "float", at = "timestamp" }"#;

/// Returns [`ROWS`] lines, each formatted from an ID, a device, a temperature and a time.
pub(crate) fn lines(format: impl Fn(&mut String, u64, u64, u64, &str) -> std::fmt::Result) -> Result<String, Error> {
    let mut text = String::new();
    let mut line = |id| format(&mut text, id, id % 1_000, id % 97, "2026-01-31T12:00:00Z");
    (0..ROWS).try_for_each(&mut line).map_err(failed)?;
    Ok(text)
}

pub(crate) fn failed(error: impl ToString) -> Error {
    Error::Connector(error.to_string())
}

/// Runs a pipeline file in `folder` and returns the elapsed seconds.
pub(crate) fn run_file(folder: &Path, text: &str) -> Result<f64, Error> {
    std::fs::write(folder.join("bench.toml"), format!("name = \"bench\"\n{text}")).map_err(failed)?;
    let (mut squall, began) = (Command::new(squall_tests::binary::squall()), Instant::now());
    let output = squall.args(["run", "bench.toml"]).current_dir(folder).output().map_err(failed)?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr)));
    }
    Ok(began.elapsed().as_secs_f64())
}

pub(crate) fn expect_rows(expected: u64, found: &str) -> Result<(), Error> {
    if found == expected.to_string() { Ok(()) } else { Err(failed(format!("expected {expected} rows, found {found}"))) }
}

pub(crate) fn rates(seconds: f64, base_seconds: f64) -> Figures {
    figures([("mrows_s", ROWS as f64 / 1e6 / seconds), ("mrows_s_base", ROWS as f64 / 1e6 / base_seconds)])
}

/// Decodes and filters one partition of JSON messages, against an `rdkafka` loop that only counts them.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn kafka_source(_: f64) -> Result<Figures, Error> {
    let (kafka, folder) = (Kafka::start(), tempfile::tempdir().map_err(failed)?);
    kafka.create_topic("bench", 1);
    let messages = lines(|text, id, device, temp, at| {
        writeln!(text, r#"{{"id":{id},"device":"sensor-{device}","temp":{temp}.5,"at":"{at}"}}"#)
    })?;
    kafka.kcat(&["-P", "-t", "bench"], messages);
    // The first pass warms up the broker.
    bare_loop(&kafka)?;
    let base_seconds = bare_loop(&kafka)?;
    let file = format!(
        "[spout.messages]\ntype = \"kafka\"\nbrokers = \"{}\"\ntopic = \"bench\"\nbounded = true\n{FIELDS}\n\
         [bolt.few]\nsql = \"SELECT * FROM messages WHERE device = 'sensor-0'\"\n\
         [sink.out]\ntype = \"file\"\ninput = \"few\"\npath = \"out.jsonl\"\n",
        kafka.brokers()
    );
    let seconds = run_file(folder.path(), &file)?;
    let written = std::fs::read_to_string(folder.path().join("out.jsonl")).map_err(failed)?;
    expect_rows(ROWS / 1_000, &written.lines().count().to_string())?;
    Ok(rates(seconds, base_seconds))
}

fn bare_loop(kafka: &Kafka) -> Result<f64, Error> {
    let (mut config, began) = (kafka.client_config(), Instant::now());
    // With the default backoff of a second, the loop would mostly sleep.
    config.set("group.id", "bench").set("enable.auto.commit", "false").set("fetch.queue.backoff.ms", "5");
    let consumer: BaseConsumer = config.create().map_err(failed)?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset("bench", 0, Offset::Beginning).map_err(failed)?;
    consumer.assign(&partitions).map_err(failed)?;
    for _ in 0..ROWS {
        consumer.poll(Duration::from_secs(30)).ok_or_else(|| failed("no message for 30 s"))?.map_err(failed)?;
    }
    Ok(began.elapsed().as_secs_f64())
}

/// Appends a CSV file to a table without indexes, against `psql`'s `\copy` of the same file.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn postgres_append(_: f64) -> Result<Figures, Error> {
    let (postgres, folder) = (Postgres::start(), tempfile::tempdir().map_err(failed)?);
    let rows = lines(|text, id, device, temp, at| writeln!(text, "{id},sensor-{device},{temp}.5,{at}"))?;
    let path = folder.path().join("rows.csv");
    std::fs::write(&path, format!("id,device,temp,at\n{rows}")).map_err(failed)?;
    for table in ["by_psql", "by_squall"] {
        postgres.psql(&format!("CREATE TABLE {table} (id bigint, device text, temp float8, at timestamptz)"));
    }
    let began = Instant::now();
    postgres.psql(&format!("\\copy by_psql FROM '{}' CSV HEADER", path.display()));
    let base_seconds = began.elapsed().as_secs_f64();
    postgres.psql("CHECKPOINT");
    let file = format!(
        "[spout.lines]\ntype = \"file\"\npath = \"rows.csv\"\n{FIELDS}\n\
         [sink.out]\ntype = \"postgres\"\ninput = \"lines\"\nurl = \"{}?sslmode=disable\"\ntable = \"by_squall\"\n",
        postgres.url()
    );
    let seconds = run_file(folder.path(), &file)?;
    expect_rows(ROWS, &postgres.psql("SELECT count(*) FROM by_squall"))?;
    Ok(rates(seconds, base_seconds))
}

/// Appends a CSV file to a table without indexes, against multi-row inserts of the same rows by `mysql`.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn mysql_append(_: f64) -> Result<Figures, Error> {
    let mysql = Mysql::start();
    let create = "CREATE TABLE readings (id bigint, device varchar(20), temp double, at datetime(6))";
    let count = "SELECT count(*) FROM readings";

    mysql.sql(create);
    let script = inserts()?;
    let began = Instant::now();
    mysql.sql(&script);
    let base_seconds = began.elapsed().as_secs_f64();
    expect_rows(ROWS, &mysql.sql(count))?;

    // The first table's pages would otherwise be written during the second run.
    mysql.sql(&format!("DROP TABLE readings; {create}"));
    let folder = tempfile::tempdir().map_err(failed)?;
    let rows = lines(|text, id, device, temp, at| writeln!(text, "{id},sensor-{device},{temp}.5,{at}"))?;
    std::fs::write(folder.path().join("rows.csv"), format!("id,device,temp,at\n{rows}")).map_err(failed)?;

    let file = format!(
        "[spout.lines]\ntype = \"file\"\npath = \"rows.csv\"\n{FIELDS}\n\
         [sink.out]\ntype = \"mysql\"\ninput = \"lines\"\nurl = \"{}?ssl-mode=disabled\"\ntable = \"readings\"\n",
        mysql.url()
    );
    let seconds = run_file(folder.path(), &file)?;
    expect_rows(ROWS, &mysql.sql(count))?;
    Ok(rates(seconds, base_seconds))
}

/// Returns a script that inserts the rows of [`lines`], in transactions of about a sink's batch.
fn inserts() -> Result<String, Error> {
    const STATEMENT_ROWS: usize = 1_000;
    const TRANSACTION_STATEMENTS: usize = 30;

    let rows =
        lines(|text, id, device, temp, _| writeln!(text, "({id},'sensor-{device}',{temp}.5,'2026-01-31 12:00')"))?;
    let rows = Vec::from_iter(rows.lines());

    let mut script = String::new();
    for transaction in rows.chunks(STATEMENT_ROWS * TRANSACTION_STATEMENTS) {
        script.push_str("BEGIN;\n");
        for statement in transaction.chunks(STATEMENT_ROWS) {
            writeln!(script, "INSERT INTO readings VALUES {};", statement.join(",")).map_err(failed)?;
        }
        script.push_str("COMMIT;\n");
    }
    Ok(script)
}
