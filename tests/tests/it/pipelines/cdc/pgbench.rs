//! Runs `examples/pgbench.toml` while pgbench writes, and compares its report with PostgreSQL's own answer.

use std::fs;
use std::process::{Child, Stdio};

use squall_test_servers::{Postgres, wait_for};
use squall_tests::whole::Whole;

use super::{Database, Run};

const EXAMPLE: &str = include_str!("../../../../../examples/pgbench.toml");
/// The name of the example's topology.
pub const NAME: &str = "pgbench";

const REPORT: &str = "
    SELECT t.tid, t.tbalance, count(*), sum(h.delta), sum(a.abalance)
    FROM pgbench_history h JOIN pgbench_accounts a USING (aid) JOIN pgbench_tellers t USING (tid) GROUP BY 1 ORDER BY 1";

/// The report, and every row that was ever written to it with only part of a transaction.
const REPORTS: &str = "
    CREATE TABLE tellers (tid int PRIMARY KEY, balance bigint, transfers bigint, moved bigint, held bigint);
    CREATE TABLE torn (LIKE tellers);
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO torn SELECT NEW.*; RETURN NULL; END';
    CREATE TRIGGER record AFTER INSERT OR UPDATE ON tellers FOR EACH ROW WHEN (NEW.balance <> NEW.moved)
    EXECUTE FUNCTION record()";

/// A running pgbench. Dropping it kills the process.
pub struct Load(Child);

impl Load {
    /// Starts transactions at `rate` per second, which go on until the server dies.
    pub fn start(source: &Postgres, rate: u32) -> Self {
        let mut pgbench = source.client("pgbench");
        pgbench.args(["--no-vacuum", "--client=3", "--time=3600", &format!("--rate={rate}")]);
        Self(
            pgbench
                .arg(Database::open(source, "bank").url)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Creates the databases `bank` and `reports`, and returns their URLs.
pub fn create(source: &Postgres, target: &Postgres) -> [String; 2] {
    let (bank, reports) = (Database::create(source, "bank"), Database::create(target, "reports"));
    let output = source.client("pgbench").args(["--initialize", "--init-steps=dtGp", &bank.url]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    bank.psql("ALTER TABLE pgbench_history REPLICA IDENTITY FULL");
    reports.psql(REPORTS);
    [bank.url, reports.url]
}

/// Returns the number of transfers that the source has committed.
fn committed_transfers(source: &Postgres) -> u64 {
    Database::open(source, "bank").psql("SELECT count(*) FROM pgbench_history").parse().unwrap()
}

/// Waits until the report has at least `wanted` transfers.
///
/// Each advance of the report starts a new wait. The time to work off a backlog depends on the machine, so only a
/// stall fails.
#[track_caller]
fn await_transfers(target: &Postgres, wanted: u64, context: impl Fn() -> String) {
    let reports = Database::open(target, "reports");
    loop {
        let reported: u64 = reports.psql("SELECT coalesce(sum(transfers), 0) FROM tellers").parse().unwrap();
        if reported >= wanted {
            return;
        }

        let describe = || format!("the report stalled at {reported} of {wanted} transfers\n{}", context());
        reports.wait_until(&format!("SELECT sum(transfers) > {reported} FROM tellers"), describe);
    }
}

/// Waits until the report has a transaction that has not yet begun.
#[track_caller]
pub fn await_progress(source: &Postgres, target: &Postgres, context: impl Fn() -> String) {
    await_transfers(target, committed_transfers(source) + 1, context);
}

/// Waits until the report equals the batch query, and asserts that it never showed part of a transaction.
#[track_caller]
pub fn verify(source: &Postgres, target: &Postgres, context: impl Fn() -> String) {
    await_transfers(target, committed_transfers(source), &context);

    let bank = Database::open(source, "bank");
    let reports = Database::open(target, "reports");
    wait_for("the report", || match (bank.psql(REPORT), reports.psql("SELECT * FROM tellers ORDER BY tid")) {
        (expected, found) if expected == found && !found.is_empty() => Ok(()),
        (expected, found) => Err(format!("expected\n{expected}\nfound\n{found}\n{}", context())),
    });
    assert_eq!(reports.psql("TABLE torn"), "", "the report showed part of a transaction");
}

pub fn the_example_equals_the_batch_query(server: &mut Postgres) {
    let [bank, reports] = create(server, server);
    let mut run = Run::new(EXAMPLE, &[("SQUALL_SECRET_BANK", &bank), ("SQUALL_SECRET_REPORTS", &reports)]);
    let load = Load::start(server, 100);
    for _ in 0..2 {
        run.start();
        await_progress(server, server, || run.log());
    }
    server.restart();
    drop(load);
    let load = Load::start(server, 100);
    await_progress(server, server, || run.log());
    drop(load);
    verify(server, server, || run.log());
}

/// Submits the example, with secrets in files that the workers may read.
pub fn submit(cluster: &Whole, urls: &[String; 2], edit: impl Fn(&str) -> String) {
    let mut text = edit(EXAMPLE).replace(r#"name = "pgbench""#, "name = \"pgbench\"\nparallelism = 3");
    for (variable, url) in ["SQUALL_SECRET_BANK", "SQUALL_SECRET_REPORTS"].into_iter().zip(urls) {
        let secret = cluster.folder().join(variable);
        fs::write(&secret, url).unwrap();
        text = text.replace(&format!("env = {variable:?}"), &format!("file = {secret:?}"));
    }
    let file = cluster.folder().join("pgbench.toml");
    fs::write(&file, text).unwrap();
    cluster.json(&["submit", file.to_str().unwrap()]).unwrap();
}

pub fn status(cluster: &Whole) -> String {
    cluster.text(&["status"])
}

pub fn a_kill_ends_a_snapshot_and_names_the_slot(cluster: &Whole, server: &Postgres) {
    submit(cluster, &create(server, server), |file| file.replace("key = [\"aid\"]", "key = [\"aid\"]\nrate = 100"));
    // The metrics that show the snapshot's progress also have the slot's name.
    wait_for("the snapshot", || {
        let top = cluster.json(&["top", NAME, "--once"])?.to_string();
        if top.contains("squall_pgbench_bank") { Ok(()) } else { Err(top) }
    });
    let output = cluster.squall(&["kill", NAME, "--after", "1s", "--wait"]);
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success()
            && warnings.contains("pg_drop_replication_slot('squall_pgbench_bank'); DROP PUBLICATION"),
        "{warnings}"
    );
    assert_eq!(Database::open(server, "reports").psql("SELECT count(*) FROM tellers"), "0");
}
