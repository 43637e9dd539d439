//! The stored rows of keyed sources, and the groups that their keys identify.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use squall_test_servers::{Port, wait_for};

use super::{curl, json, masters, servers, url};
use crate::pipelines::site::Site;

const TABLES: &str = "
CREATE SCHEMA store;
CREATE TABLE store.clients (id bigint PRIMARY KEY, name text, since date, vip bool);
CREATE TABLE store.orders (id bigint PRIMARY KEY, client bigint, price numeric(12, 2), note text);
CREATE TABLE store.rates (day date, fee numeric(6, 2), at timestamptz, PRIMARY KEY (day, fee, at));
CREATE TABLE spent (id bigint PRIMARY KEY, name text, since date, vip bool, total numeric(14, 2));
INSERT INTO store.clients SELECT n, nullif('name ' || n % 7, 'name 0'), date '2020-01-01' + n, n % 2 = 0
    FROM generate_series(1, 40) n;
INSERT INTO store.orders SELECT n, n % 30, n * 0.25, md5(n::text) FROM generate_series(1, 3000) n;
INSERT INTO store.rates VALUES ('2026-01-31', 1.50, '2026-01-31 12:00Z'), ('2026-02-01', 2, '2026-01-31 12:00Z');
";

const CHANGES: &str = "
UPDATE store.clients SET name = 'renamed ' || id, vip = NOT vip WHERE id % 3 = 0;
UPDATE store.clients SET name = NULL WHERE id % 5 = 0;
UPDATE store.clients SET name = 'a' WHERE id % 10 = 0;
DELETE FROM store.clients WHERE id = 4;
UPDATE store.orders SET client = 35, note = 'moved' WHERE id % 9 = 0;
DELETE FROM store.orders WHERE id % 10 = 0;
";

const SPENT: &str =
    "SELECT c.*, sum(o.price) AS total FROM clients c LEFT JOIN orders o ON o.client = c.id GROUP BY c.id";

/// Has no result, and no query that reads `note`.
const STORE: &str = r#"
name = "store"
parallelism = 2

[source.clients]
type = "postgres-cdc"
url = { secret = "store" }
table = "store.clients"
key = ["id"]
fields = { id = "int", name = "text", since = "date", vip = "bool" }

[source.orders]
type = "postgres-cdc"
url = { secret = "store" }
table = "store.orders"
key = ["id"]
fields = { id = "int", client = "int", price = "decimal(12,2)", note = "text" }

[source.rates]
type = "postgres-cdc"
url = { secret = "store" }
table = "store.rates"
key = ["day", "fee", "at"]
fields = { day = "date", fee = "decimal(6,2)", at = "timestamp" }

[bolt.spent]
sql = "SPENT"

[bolt.fees]
sql = "SELECT day, fee, count(*) AS n FROM rates GROUP BY day, fee"

[sink.table]
type = "postgres"
input = "spent"
url = { secret = "store" }
table = "spent"
key = ["id"]
"#;

/// PostgreSQL gives the expected answers.
const QUERIES: [&str; 8] = [
    "SELECT * FROM store.orders WHERE id = 9",
    "SELECT note FROM store.orders WHERE id = 10",
    "SELECT count(*), sum(price), min(note) FROM store.orders",
    "SELECT id, note FROM store.orders WHERE id IN (1, 18, 20) OR id BETWEEN 2000 AND 2020 ORDER BY id",
    "SELECT id FROM store.orders WHERE id > 2980 ORDER BY id",
    "SELECT day, fee FROM store.rates WHERE day = '2026-01-31' AND fee = 1.5 AND at = '2026-01-31 12:00Z'",
    "SELECT c.id, upper(c.name), c.vip, count(*) FROM store.orders o JOIN store.clients c ON c.id = o.client
     GROUP BY c.id HAVING c.since > '2020-01-03' ORDER BY c.name, c.id",
    "SELECT table_name, column_name FROM information_schema.columns WHERE table_schema = 'store' ORDER BY 1, 2",
];

fn token(site: &Site, name: &str, flags: &[&str]) -> String {
    let created = site.cluster.json(&[&["tokens", "create", name], flags].concat()).unwrap();
    created["token"].as_str().unwrap().to_owned()
}

fn psql(site: &Site, token: &str, sql: &str) -> Result<String, String> {
    site.postgres.try_psql_at(&format!("{}?password={token}", url(masters(site)[0])), sql)
}

fn get(site: &Site, token: &str, path: &str) -> Value {
    json(curl(masters(site)[0], path).args(["-H", &format!("authorization: Bearer {token}")]))
}

fn await_sink(site: &Site) {
    let expected = site.postgres.psql(&format!("SET search_path = store; {SPENT} ORDER BY c.id"));
    site.await_result("SELECT * FROM spent ORDER BY id", &expected);
}

fn await_answers(site: &Site, token: &str) {
    for sql in QUERIES {
        let expected = site.postgres.psql(sql);
        wait_for(sql, || match psql(site, token, sql) {
            Ok(found) if found == expected => Ok(()),
            found => Err(format!("{found:?} is not {expected:?}")),
        });
    }
}

pub fn an_operator_reads_the_rows_of_sources(site: &Site) {
    site.postgres.psql(TABLES);
    site.cluster.set_secret("store", "store", &site.postgres.url());
    site.submit("store", &STORE.replace("SPENT", SPENT), &[]);
    await_sink(site);

    let has_server =
        |pid: &i32| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.contains("serve-results"));
    assert!(!servers(masters(site)[0]).iter().any(has_server), "a server runs although nobody has asked");
    wait_for("the server", || site.cluster.json(&["sql", "--cluster", "SELECT id FROM store.orders WHERE id = 9"]));
    assert!(site.cluster.text(&["sql", "--cluster", "SHOW TABLES"]).contains("store.rates"));

    let operator = token(site, "operator", &["--role", "operate"]);
    await_answers(site, &operator);
    site.postgres.psql(CHANGES);
    await_answers(site, &operator);
    await_sink(site);

    let row = json!({ "id": 9, "client": 35, "price": 2.25, "note": "moved" });
    assert_eq!(get(site, &operator, "/store/orders?id=9")["rows"], json!([row]));
    assert_eq!(get(site, &operator, "/store/orders?limit=10000")["rows"].as_array().unwrap().len(), 2700);
    assert!(get(site, &operator, "/store/orders/changes").to_string().contains("cannot be followed"));
    assert_eq!(psql(site, &operator, "SELECT note FROM ORDERS WHERE id = 9").unwrap(), "moved");

    only_a_whole_key_determines_columns(site, &operator);
    other_tokens_get_no_rows(site);
    state_shows_rows_and_finds_typed_keys(site, &row);
    site.cluster.json(&["kill", "store"]).unwrap();
}

fn only_a_whole_key_determines_columns(site: &Site, token: &str) {
    for sql in [
        "SELECT c.name FROM store.orders o JOIN store.clients c ON c.id = o.client GROUP BY o.client",
        "SELECT o.note FROM store.orders o JOIN store.clients c ON c.id = o.client GROUP BY c.id",
        "SELECT b.name FROM store.clients a JOIN store.clients b ON a.vip = b.vip GROUP BY a.id",
        "SELECT name FROM store.clients GROUP BY ROLLUP (id)",
        "SELECT name FROM store.clients GROUP BY id + 1",
        "SELECT at FROM store.rates GROUP BY day, fee",
    ] {
        assert!(site.postgres.try_psql(sql).unwrap_err().contains("GROUP BY"), "{sql}");
        assert!(psql(site, token, sql).unwrap_err().contains("must be in GROUP BY"), "{sql}");
    }
}

fn other_tokens_get_no_rows(site: &Site) {
    for (name, flags) in [("viewer", ["--role", "read"]), ("client", ["--results", "store.*"])] {
        let token = token(site, name, &flags);

        for sql in QUERIES.iter().filter(|sql| !sql.contains("information_schema")) {
            assert!(psql(site, &token, sql).unwrap_err().contains("permission denied"), "{name}: {sql}");
        }
        assert!(psql(site, &token, "SELECT * FROM orders").unwrap_err().contains("unknown result"));
        assert_eq!(psql(site, &token, "SELECT count(*) FROM pg_class WHERE oid >= 16384").unwrap(), "0");
        assert!(get(site, &token, "/store/orders?id=9").to_string().contains("permission denied"), "{name}");
    }
}

fn state_shows_rows_and_finds_typed_keys(site: &Site, order: &Value) {
    let entry = |bolt: &str, key: &[&str]| {
        let key = key.iter().flat_map(|value| ["--for-key", value]);
        let state = site.cluster.json(&Vec::from_iter(["state", "store", bolt].into_iter().chain(key))).unwrap();
        state["tables"][0]["entries"][0].clone()
    };

    assert_eq!(entry("orders", &["9"])["row"], *order);
    assert_eq!(entry("orders", &["10"]), Value::Null);
    assert_eq!(entry("rates", &["2026-01-31", "1.50", "2026-01-31T12:00:00Z"])["row"]["day"], "2026-01-31");
    assert_eq!(entry("fees", &["2026-01-31", "1.5"])["result"]["n"], 1);
    assert_eq!(entry("fees", &["2026-02-01", "2"])["result"]["n"], 1);
}

const PRICES: &str = r#"
name = "prices"

[source.items]
type = "file"
path = "items.jsonl"
follow = true
format = "debezium-json"
key = ["id"]
fields = { id = "int", n = "int" }

[bolt.total]
sql = "SELECT count(*) AS items, sum(n) AS n FROM items"

[view.shown]
type = "table"
input = "total"

[test.a_row_replaces_the_one_with_its_key]
input.items = [{ id = 1, n = 3 }, { id = 2, n = 10 }, { id = 1, n = 5 }, { id = 1, n = 5 }]
expect.total = [{ items = 2, n = 15 }]

[test.a_removal_needs_only_the_key]
input.items = [{ id = 1, n = 3 }, { id = 2, n = 10 }, { id = 1, _weight = -1 }, { id = 7, _weight = -1 }]
expect.total = [{ items = 1, n = 10 }]

[test.a_replaced_row_can_still_be_removed]
input.items = [{ id = 1, n = 3 }, { id = 1, n = 5 }, { id = 1, n = 3, _weight = -1 }]
expect.total = [{ items = 1, n = 5 }]
"#;

/// Kills a process when it is dropped.
struct Running(std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn a_later_row_replaces_the_one_with_its_key_in_a_test_and_in_a_local_run() {
    let folder = tempfile::tempdir().unwrap();
    let squall = |arguments: &[&str]| {
        let mut command = Command::new(squall_tests::binary::squall());
        command.args(arguments).current_dir(folder.path()).stdin(Stdio::null());
        command
    };
    fs::write(folder.path().join("prices.toml"), PRICES).unwrap();

    let event = |(id, n)| format!("{}\n", json!({ "op": "c", "before": null, "after": { "id": id, "n": n } }));
    fs::write(folder.path().join("items.jsonl"), [(1, 3), (2, 10), (1, 5)].map(event).concat()).unwrap();

    let tested = squall(&["test", "prices.toml"]).output().unwrap();
    assert!(tested.status.success(), "{tested:?}");

    let postgres = squall_test_servers::Postgres::start();
    let port = Port::reserve();
    let address = port.address();
    let number = port.number().to_string();
    let _run = Running(squall(&["run", "prices.toml", "--pg-port", &number]).spawn().unwrap());

    let url = format!("postgresql://reader@{address}/squall");
    wait_for("the rows", || match postgres.try_psql_at(&url, "SELECT * FROM items ORDER BY id") {
        Ok(rows) if rows == "1|5\n2|10" => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

const VERSIONS: &str = r#"
name = "versions"
view.shown = { type = "table", input = "counts" }
bolt.counts.sql = "SELECT c.id, c.name, count(*) FROM orders o JOIN clients WHEN c ON c.id = o.client GROUP BY c.id"

[source.orders]
type = "file"
path = "orders.jsonl"
event_time = { field = "at", max_delay = "1s" }
fields = { client = "int", at = "timestamp" }

[source.clients]
type = "file"
path = "clients.jsonl"
format = "debezium-json"
key = ["id"]
event_time = { field = "at", max_delay = "1s" }
fields = { id = "int", name = "text", at = "timestamp" }
"#;

/// Each order keeps the name that its client had, so one group can have several names.
#[test]
fn a_key_does_not_determine_the_columns_of_a_temporal_join() {
    let folder = tempfile::tempdir().unwrap();

    for time in ["o.at", "proctime()"] {
        let text = VERSIONS.replace("WHEN c", &format!("FOR SYSTEM_TIME AS OF {time} AS c"));
        fs::write(folder.path().join("versions.toml"), text).unwrap();

        let mut check = Command::new(squall_tests::binary::squall());
        let checked = check.args(["check", "versions.toml"]).current_dir(folder.path()).output().unwrap();
        assert!(String::from_utf8_lossy(&checked.stderr).contains("\"name\" must be in GROUP BY"), "{checked:?}");
    }
}
