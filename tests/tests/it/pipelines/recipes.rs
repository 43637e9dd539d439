//! Runs the commands of `docs/recipes` as written, with only the servers' addresses replaced.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use squall_test_servers::{Kafka, OpenSearch, Postgres, wait_for};
use tempfile::TempDir;

use super::changes::recorder::Recorder;

pub const SEARCH_INDEX: &str = include_str!("../../../../docs/recipes/search-index.md");

/// Returns the first `N` fenced blocks of a page.
pub fn blocks<const N: usize>(page: &str) -> [&str; N] {
    let mut blocks = page.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap().1);
    std::array::from_fn(|_| blocks.next().expect("the recipe has too few blocks"))
}

/// A working directory with a recipe's files.
struct Folder(TempDir);

impl Folder {
    fn with(files: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(folder.path().join(name), text).unwrap();
        }
        std::os::unix::fs::symlink(squall_tests::binary::squall(), folder.path().join("squall")).unwrap();
        Self(folder)
    }

    fn shell(&self, script: &str) -> Command {
        let folder = self.0.path();
        let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).env_clear().env("PATH", path).env("HOME", folder);
        shell.current_dir(folder).stdin(Stdio::null());
        shell
    }

    /// Starts a script whose last line keeps running, and writes to the file `log`.
    fn start(&self, script: &str) -> Running {
        let (setup, command) = script.trim_end().rsplit_once('\n').unwrap();
        let mut shell = self.shell(&format!("{setup}\nexec {command}"));
        Running(shell.stderr(File::create(self.0.path().join("log")).unwrap()).spawn().unwrap())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.0.path().join("log")).unwrap()
    }

    /// Runs a script, asserts that it succeeds, and returns its stdout.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let output = self.shell(script).output().unwrap();
        assert!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}

/// Kills its process when dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn errors_per_hour() {
    let [log, pipeline, command, results] = blocks(include_str!("../../../../docs/recipes/errors-per-hour.md"));
    let output = Folder::with(&[("access.log", log), ("errors.toml", pipeline)]).run(command);
    // Different keys can come from different tasks, in any order.
    let mut rows: Vec<_> = output.lines().collect();
    rows[1..].sort_unstable();
    assert_eq!(rows, results.lines().collect::<Vec<_>>());
}

#[test]
fn notify_on_entry() {
    let hook = Recorder::start(|_| String::new());
    let page = include_str!("../../../../docs/recipes/notify-on-entry.md").replace("localhost:8080", &hook.address());
    let [pipeline, command, first, more, second] = blocks(&page);

    let folder = Folder::with(&[("leaders.toml", pipeline)]);
    let await_requests = |expected: &str| {
        wait_for("the notifications", || {
            let mut bodies = Vec::from_iter(hook.exchanges().into_iter().map(|it| it.request));
            bodies.sort();
            if bodies.iter().eq(expected.lines()) { Ok(()) } else { Err(format!("{bodies:?}\n{}", folder.log())) }
        });
    };

    let _run = folder.start(command);
    await_requests(first);
    folder.run(more);
    await_requests(&format!("{first}{second}"));
}

pub fn search_index(postgres: &Postgres, search: &OpenSearch) {
    let shop = super::cdc::Database::create(postgres, "shop");
    let page =
        SEARCH_INDEX.replace("postgres://localhost/shop", &shop.url).replace("localhost:9200", &search.address());
    let [table, pipeline, command, changes, query, results] = blocks(&page);
    shop.psql(table);

    let folder = Folder::with(&[("search.toml", pipeline)]);
    let await_index = |is_expected: &dyn Fn(&str) -> bool| {
        wait_for("the index", || match folder.run(query) {
            found if is_expected(&found) => Ok(()),
            found => Err(format!("{found}\n{}", folder.log())),
        });
    };

    let _run = folder.start(command);
    await_index(&|found| found.contains("teapot"));
    shop.psql(changes);
    await_index(&|found| found == results.trim_end());
}

pub fn latest_value(postgres: &Postgres) {
    let [readings, table, pipeline, command, results] =
        blocks(include_str!("../../../../docs/recipes/latest-value.md"));
    postgres.psql(table);
    let folder = Folder::with(&[("readings.csv", readings), ("latest.toml", pipeline)]);
    folder.run(&command.replace("postgres://localhost/plant", &postgres.url()));
    assert_eq!(postgres.psql("SELECT device, temp FROM latest ORDER BY device"), results.trim_end());
}

pub fn live_table(postgres: &Postgres) {
    let shop = super::cdc::Database::create(postgres, "shop");
    let page = include_str!("../../../../docs/recipes/live-table.md").replace("postgres://localhost/shop", &shop.url);
    let [tables, new, query, command, changes, results, cleanup] = blocks(&page);
    shop.psql(tables);
    let folder = Folder::with(&[("query", query)]);
    folder.run(&format!("{new}cat query >> shop.toml"));
    let (log, mut shell) = (folder.0.path().join("log"), folder.shell(&format!("exec {command}")));
    shell.env("SQUALL_SECRET_DB", &shop.url).stdout(Stdio::null()).stderr(File::create(&log).unwrap());
    let run = Running(shell.spawn().unwrap());
    shop.wait_until("SELECT count(*) = 2 FROM totals", || fs::read_to_string(&log).unwrap());
    shop.psql(changes);
    wait_for("the totals", || match shop.psql("SELECT * FROM totals ORDER BY customer") {
        rows if rows == results.trim_end() => Ok(()),
        rows => Err(format!("{rows}\n{}", fs::read_to_string(&log).unwrap())),
    });
    drop(run);
    wait_for("the slot to be dropped", || postgres.try_psql_at(&shop.url, cleanup));
}

pub fn kafka_to_chart(kafka: &Kafka) {
    let page = include_str!("../../../../docs/recipes/kafka-to-chart.md").replace("localhost:9092", &kafka.brokers());
    let [produce, pipeline, command] = blocks(&page);
    kafka.create_topic("views", 1);
    let folder = Folder::with(&[("views.toml", pipeline)]);
    folder.run(produce);
    let log = folder.0.path().join("log");
    let _run = Running(folder.shell(&format!("exec {command}")).stderr(File::create(&log).unwrap()).spawn().unwrap());
    wait_for("the first minute in the chart", || {
        let log = fs::read_to_string(&log).unwrap();
        let address = log.split_once("dashboard: http://").and_then(|(_, url)| url.split_once('/')).ok_or(&*log)?.0;
        let rows = view_rows(address).map_err(|error| format!("{error}\n{log}"))?;
        let expected = [json!(["2026-01-31T12:00:00Z", "/home", 2]), json!(["2026-01-31T12:00:00Z", "/cart", 1])];
        if expected.iter().all(|row| rows.contains(row)) { Ok(()) } else { Err(format!("{rows:?}\n{log}")) }
    });
}

/// Returns the rows of the first `view` event from the dashboard at `address`.
fn view_rows(address: &str) -> std::io::Result<Vec<Value>> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    write!(stream, "GET /api/v1/topologies/views/views HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    for line in BufReader::new(stream).lines().take(40) {
        let event: Value = serde_json::from_str(line?.trim_start_matches("data:")).unwrap_or_default();
        if let Some(rows) = event["rows"].as_array() {
            return Ok(rows.clone());
        }
    }
    Ok(Vec::new())
}
