//! Results on a cluster. Their pipelines follow tables of PostgreSQL, which also gives the expected answers.

mod bank;
mod catalog;
mod clients;
mod nominal;
mod rows;
mod sessions;
mod source;
mod subscriber;
mod tokens;

use std::process::Command;

use serde_json::Value;
use squall_test_servers::wait_for;
use squall_tests::whole::{Member, Whole};

use super::site::Site;

const CUSTOMERS: &str = r#"
CREATE SCHEMA shop;
CREATE TABLE shop.customers AS
SELECT n::bigint AS id, 'O''Neil \ é ' || n AS name, n % 3 = 0 AS vip, n / 8.0::float8 AS score,
       nullif(n * 1.25, 2.5)::numeric(12, 2) AS credit, timestamptz '2024-01-01 00:00Z' + n * interval '1.5 s' AS since,
       date '1990-01-01' + n AS born, int4send(n) AS photo
FROM generate_series(1, 3000) n;
ALTER TABLE shop.customers ADD PRIMARY KEY (id);
"#;

const SHOP: &str = r#"
name = "shop"
parallelism = 2

[source.customers]
type = "postgres-cdc"
url = POSTGRES
table = "shop.customers"
key = ["id"]

[source.customers.fields]
id = "int"
name = "text"
vip = "bool"
score = "float"
credit = "decimal(12,2)"
since = "timestamp"
born = "date"
photo = "bytes"

[bolt.counts]
sql = "SELECT vip, count(*) AS n FROM customers GROUP BY vip"

[result.customers]

[result.counts]
"#;

fn masters(site: &Site) -> Vec<&Member> {
    site.cluster.members().iter().filter(|member| member.role == "master").collect()
}

fn url(master: &Member) -> String {
    assert!(!master.postgres.is_empty(), "psql would try the system's own server");
    format!("postgresql://reader@{}/squall", master.postgres)
}

/// Runs a script with psql on a master's result server.
fn psql(site: &Site, master: &Member, sql: &str) -> Result<String, String> {
    site.postgres.try_psql_at(&url(master), sql)
}

/// Waits until a master gives the same answer as PostgreSQL.
#[track_caller]
fn await_equal(site: &Site, master: &Member, sql: &str) {
    let expected = site.postgres.psql(sql);
    wait_for(sql, || match psql(site, master, sql) {
        Ok(found) if found == expected => Ok(()),
        found => Err(format!("{found:?} is not {expected:?}\n{}", site.status())),
    });
}

/// Returns a request for a path below `/api/v1/results`.
fn curl(master: &Member, path: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-q", "--silent", "--noproxy", "*", "--no-buffer", "--max-time", "60"]);
    curl.arg(format!("http://{}/api/v1/results{path}", master.http));
    curl
}

fn json(curl: &mut Command) -> Value {
    let body = curl.output().unwrap().stdout;
    serde_json::from_slice(&body).unwrap_or_else(|_| panic!("not JSON: {}", String::from_utf8_lossy(&body)))
}

/// Returns the pids of a master's result servers.
fn servers(master: &Member) -> Vec<i32> {
    let found = Command::new("pgrep").args(["-P", &master.pid.to_string()]).output().unwrap();
    String::from_utf8(found.stdout).unwrap().lines().map(|pid| pid.parse().unwrap()).collect()
}

/// Updates a pipeline, as soon as its previous update has finished.
fn update(site: &Site, name: &str, text: &str, flags: &[&str]) {
    let flags = [&["--update", "--keep-old", "0s"], flags].concat();
    wait_for("the previous update", || match site.try_submit(name, text, &flags) {
        Err(refusal) if refusal.contains("SQ5029") => Err(refusal),
        other => Ok(other),
    })
    .unwrap();
}

fn start_shop(site: &Site) {
    site.postgres.psql(CUSTOMERS);
    site.submit("shop", SHOP, &[]);
    for master in masters(site) {
        await_equal(site, master, "SELECT count(*) FROM shop.customers");
    }
}

#[tokio::test]
async fn every_master_serves_results_through_failures_and_edits() {
    let site = Site::new(Whole::start(3, 3));
    site.cluster.leader().await;
    assert!(masters(&site).into_iter().all(|master| servers(master).is_empty()), "a server runs without results");

    start_shop(&site);
    clients::psql_gets_the_answers_of_postgres(&site);
    clients::drivers_get_the_answers_of_postgres(&site);
    clients::grafanas_queries_are_answered(&site);
    clients::http_reads_keys_and_pages(&site);
    clients::refusals_leave_the_server_running(&site);
    source::a_result_without_a_key_has_at_most_one_row(&site);
    source::a_copy_has_every_value_and_survives_a_replacement(&site);
    bank::money_adds_up_through_kills_and_edits(&site).await;
}
